//! Tests which connections are closed at the memory and connection limits.

use super::*;

fn exchange(all: &Arc<Connections>) -> (ConnectionGuard, ActiveRequest) {
    let opened = all.open();
    let exchange = ActiveRequest::new(Arc::clone(&opened), Arc::clone(all));
    (opened, exchange)
}

async fn is_cut(opened: &ConnectionGuard) -> bool {
    let soon = Duration::from_millis(1);
    tokio::time::timeout(soon, opened.until_cut()).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn the_largest_slow_transfer_is_aborted_when_the_buffers_are_full() {
    let all = Arc::new(Connections::default());
    let (slow, leaving) = exchange(&all);
    leaving.set_buffered(BUFFER_BYTES_MAX / 2);
    let (worked_on, made) = exchange(&all);
    made.set_buffered(BUFFER_BYTES_MAX / 2);
    made.work(RequestMode::Immediate);
    let (new, next) = exchange(&all);
    drop(leaving);
    let dropping = async move { slow.until_cut().await };
    let began = Instant::now();
    let (reserved, ()) = tokio::join!(next.reserve_buffer(1 << 20), dropping);
    assert!(
        reserved.is_ok() && began.elapsed() >= SLOW_AFTER,
        "{reserved:?}"
    );
    assert!(!is_cut(&worked_on).await);
    next.set_buffered(BUFFER_BYTES_MAX / 2);
    let refused = exchange(&all).1.reserve_buffer(1 << 20).await;
    assert_eq!(refused.unwrap_err().code, Code::TooManyRequests);
    drop((worked_on, new));
    assert_eq!(all.buffers.held.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_aborted_without_closing_its_connection() {
    let all = Arc::new(Connections::default());
    let carrier = all.open();
    let stream = |bytes| {
        let stream = all.open_stream(&carrier);
        let exchange = ActiveRequest::new(Arc::clone(&stream), Arc::clone(&all));
        exchange.work(RequestMode::Immediate);
        assert_eq!(carrier.quiet_for(), Duration::ZERO);
        exchange.set_response(Bytes::from(vec![0; bytes]));
        stream
    };
    let (unread, read) = (stream(BUFFER_BYTES_MAX / 2), stream(CHUNK_BYTES + 1));
    tokio::time::advance(SLOW_AFTER).await;
    assert!(carrier.quiet_for() >= SLOW_AFTER);
    let sizes = std::iter::from_fn(|| read.next_chunk()).map(|piece| piece.unwrap().len());
    assert_eq!(sizes.collect::<Vec<_>>(), [CHUNK_BYTES, 1]);
    assert_eq!(carrier.quiet_for(), Duration::ZERO);
    assert_eq!(unread.next_chunk().unwrap().unwrap().len(), CHUNK_BYTES);
    let (_new, next) = exchange(&all);
    assert!(next.reserve_buffer(BUFFER_BYTES_MAX * 3 / 4).await.is_ok());
    assert!(
        unread.next_chunk().unwrap().is_err(),
        "not the end of the answer"
    );
    assert!(!is_cut(&carrier).await);
}

#[tokio::test(start_paused = true)]
async fn the_longest_idle_connection_is_closed_unless_it_awaits_a_response() {
    let all = Arc::new(Connections::default());
    let (owed, first) = exchange(&all);
    first.work(RequestMode::LongPoll);
    let mut idle = Vec::new();
    for _ in 0..3 {
        tokio::time::advance(Duration::from_secs(1)).await;
        idle.push(all.open());
    }
    all.close_quietest();
    assert!(is_cut(&idle[0]).await);
    assert!(!is_cut(&idle[1]).await && !is_cut(&owed).await);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_loses_its_memory_to_another_tenant() {
    let node = punctual_handlers::testing::TestNode::with_memory_limit();
    let budget = node.api.budget();
    let all = Arc::new(Connections::default());
    let (stalled, (_next, upload)) = (exchange(&all), exchange(&all));
    let (a, b, began) = (Some("a".into()), Some("b".into()), Instant::now());
    stalled.1.reserve_body(budget, &a, 8 << 20).await.unwrap();
    let closing = async move {
        stalled.0.until_cut().await;
        drop(stalled);
    };
    tokio::select! {
        _ = futures::future::join(all.enforce(budget), closing) => unreachable!(),
        reserved = upload.reserve_body(budget, &b, 8 << 20) => reserved.unwrap(),
    }
    assert!(began.elapsed() >= SLOW_AFTER);
}
