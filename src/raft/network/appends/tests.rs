//! Tests how many appends are in flight, and what their responses mean.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft_rt_tokio::TokioRuntime;
use tokio::time::{Instant, sleep_until};

use super::*;
use crate::NodeAddress;
use crate::network::NetworkFactory;
use crate::settings::RaftSettings;
use crate::stop_hook::StopHandle;
use crate::transport::{PeerError, PeerTransport};
use crate::types::from_record;
use punctual_base::fault::Fault;
use punctual_store::log::{LogBody, LogRecord, LogVote};

/// The follower reports a conflict for an append that follows this entry.
const MISSING: u64 = 1_000;

/// A follower that responds to every append after a second.
struct DistantFollower;

impl PeerTransport for DistantFollower {
    fn call(
        &self,
        _: u64,
        _: &NodeAddress,
        _: ConnectionKind,
        request: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let reply = match Request::decode(&request) {
            Ok(Request::Append { prev, .. }) if prev == Some(position(MISSING)) => Reply::Conflict,
            _ => Reply::Appended(None),
        };
        Box::pin(async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(reply.encode())
        })
    }
}

fn position(index: u64) -> Position {
    Position {
        term: 5,
        leader: 1,
        index,
    }
}

/// An append of `count` entries of `bytes` each, which follow entry `prev`.
fn append(prev: u64, count: u64, bytes: usize) -> AppendEntriesRequest<TypeConfig<TokioRuntime>> {
    let entry = |number| LogRecord {
        position: position(prev + number),
        body: LogBody::Batch(vec![0; bytes].into()),
    };
    AppendEntriesRequest {
        vote: from_vote(&LogVote {
            term: 5,
            leader: 1,
            committed: true,
        }),
        prev_log_id: Some(from_position(&position(prev))),
        leader_commit: None,
        entries: (1..=count)
            .map(|it| from_record(entry(it)).unwrap())
            .collect(),
    }
}

/// Sends the appends at this feature level. Describes each response, with the second at which it arrived.
async fn send(
    level: u16,
    appends: Vec<AppendEntriesRequest<TypeConfig<TokioRuntime>>>,
) -> Vec<String> {
    let mut network = NetworkFactory::<TokioRuntime>::new(
        Arc::new(DistantFollower),
        RaftSettings::default(),
        StopHandle::new(Arc::new(|fault: &Fault| panic!("{fault}"))),
    );
    network.level = Arc::new(move || level);
    let address = NodeAddress {
        peer: "follower:1".into(),
        api: String::new(),
    };
    let (client, began) = (
        network.client(2, &address, ConnectionKind::Log),
        Instant::now(),
    );
    let describe = |response: AppendResponse<TokioRuntime>| {
        let result = match response {
            Ok(Ok(last)) => format!("has {}", last.unwrap().index),
            Ok(Err(_)) => "conflict".to_owned(),
            Err(_) => "error".to_owned(),
        };
        format!("{} s: {result}", began.elapsed().as_secs())
    };
    let responses = client.send_appends(futures::stream::iter(appends));
    responses.map(describe).collect().await
}

#[tokio::test(start_paused = true)]
async fn appends_are_pipelined_from_level_8() {
    let appends = || (0..3).map(|prev| append(prev, 1, 10)).collect();
    assert_eq!(
        send(7, appends()).await,
        ["1 s: has 1", "2 s: has 2", "3 s: has 3"]
    );
    assert_eq!(
        send(8, appends()).await,
        ["1 s: has 1", "1 s: has 2", "1 s: has 3"]
    );
}

#[tokio::test(start_paused = true)]
async fn the_number_and_size_of_appends_in_flight_are_limited() {
    for (bytes, expected) in [(10, 32), (6_000, 3), (100_000, 1)] {
        let responses = send(8, (0..40).map(|prev| append(prev, 1, bytes)).collect()).await;
        let at_once = responses.iter().filter(|it| it.starts_with("1 s"));
        assert_eq!((at_once.count(), responses.len()), (expected, 40));
    }
}

#[tokio::test(start_paused = true)]
async fn no_append_follows_one_that_was_cut_short() {
    let appends = vec![append(0, 1, 10), append(1, 2, 30_000), append(3, 1, 10)];
    assert_eq!(send(8, appends).await, ["1 s: has 1", "1 s: has 2"]);
}

#[tokio::test(start_paused = true)]
async fn only_an_append_that_cannot_have_overtaken_another_reports_a_conflict() {
    let from = |first: u64| (first..first + 3).map(|prev| append(prev, 1, 10)).collect();
    assert_eq!(send(8, from(MISSING)).await, ["1 s: conflict"]);
    assert_eq!(
        send(8, from(MISSING - 1)).await,
        ["1 s: has 1000", "1 s: error"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_commit_index_rides_with_the_next_entries_or_goes_a_moment_later() {
    let began = Instant::now();
    let made = [(0, "a"), (5, ""), (5, "b"), (10, ""), (20, "c"), (30, "")];
    let made = futures::stream::iter(made).then(|(ms, entries)| async move {
        sleep_until(began + Duration::from_millis(ms)).await;
        entries
    });
    let sent = skip_empty_appends(Box::pin(made), |entries| entries.is_empty());
    let sent: Vec<_> = sent
        .map(|it| (began.elapsed().as_millis(), it))
        .collect()
        .await;
    assert_eq!(sent, [(0, "a"), (5, "b"), (11, ""), (20, "c"), (30, "")]);
}
