//! Tests which connections are closed at the memory and connection limits.

use super::*;

fn exchange(all: &Arc<Connections>) -> (Opened, Exchange) {
    let opened = all.open();
    let exchange = Exchange::new(Arc::clone(&opened), Arc::clone(all));
    (opened, exchange)
}

async fn is_cut(opened: &Opened) -> bool {
    let soon = Duration::from_millis(1);
    tokio::time::timeout(soon, opened.until_cut()).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn the_largest_slow_transfer_gives_way_when_there_is_no_room() {
    let all = Arc::new(Connections::default());
    let (slow, leaving) = exchange(&all);
    leaving.holds(ROOM_BYTES / 2);
    let (worked_on, made) = exchange(&all);
    made.holds(ROOM_BYTES / 2);
    made.work(Work::Answers);
    let (new, next) = exchange(&all);
    drop(leaving);
    let dropping = async move { slow.until_cut().await };
    let began = Instant::now();
    let (room, ()) = tokio::join!(next.waits_to_hold(1 << 20), dropping);
    assert!(room.is_ok() && began.elapsed() >= PATIENCE, "{room:?}");
    assert!(!is_cut(&worked_on).await);
    next.holds(ROOM_BYTES / 2);
    let refused = exchange(&all).1.waits_to_hold(1 << 20).await;
    assert_eq!(refused.unwrap_err().code, Code::TooManyRequests);
    drop((worked_on, new));
    assert_eq!(all.room.held.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stream_gives_way_without_the_connection_that_carries_it() {
    let all = Arc::new(Connections::default());
    let carrier = all.open();
    let stream = |bytes| {
        let stream = all.open_stream(&carrier);
        let exchange = Exchange::new(Arc::clone(&stream), Arc::clone(&all));
        exchange.work(Work::Answers);
        assert_eq!(carrier.quiet_for(), Duration::ZERO);
        exchange.answers(Bytes::from(vec![0; bytes]));
        stream
    };
    let (unread, read) = (stream(ROOM_BYTES / 2), stream(PIECE + 1));
    tokio::time::advance(PATIENCE).await;
    assert!(carrier.quiet_for() >= PATIENCE);
    let sizes = std::iter::from_fn(|| read.piece()).map(|piece| piece.unwrap().len());
    assert_eq!(sizes.collect::<Vec<_>>(), [PIECE, 1]);
    assert_eq!(carrier.quiet_for(), Duration::ZERO);
    assert_eq!(unread.piece().unwrap().unwrap().len(), PIECE);
    let (_new, next) = exchange(&all);
    assert!(next.waits_to_hold(ROOM_BYTES * 3 / 4).await.is_ok());
    assert!(
        unread.piece().unwrap().is_err(),
        "not the end of the answer"
    );
    assert!(!is_cut(&carrier).await);
}

#[tokio::test(start_paused = true)]
async fn the_quietest_connection_is_closed_unless_it_is_owed_an_answer() {
    let all = Arc::new(Connections::default());
    let (owed, first) = exchange(&all);
    first.work(Work::Waits);
    let mut idle = Vec::new();
    for _ in 0..3 {
        tokio::time::advance(Duration::from_secs(1)).await;
        idle.push(all.open());
    }
    all.close_quietest();
    assert!(is_cut(&idle[0]).await);
    assert!(!is_cut(&idle[1]).await && !is_cut(&owed).await);
}
