//! Tests that a follower behind a slow link catches up, from the log and from a snapshot.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use jepsen::api_requests::{status_field, submit};
use jepsen::cluster::Cluster;
use jepsen::wait::{self, TIMEOUT};
use serde_json::json;

use crate::snapshots::{SMALL_LOG, fill, purged_beyond};

/// 1 Mbit/s.
const BYTES_PER_SECOND: u64 = 125_000;

/// Text that RocksDB cannot compress.
fn noise(seed: u64, length: usize) -> String {
    let step = |it: &u64| Some(it.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let numbers = std::iter::successors(Some(seed), step).take(length);
    let letter = |it: u64| char::from(b'#' + u8::try_from((it >> 40) % 57).expect("small"));
    numbers.map(letter).collect()
}

async fn catch_up(by_snapshot: bool) {
    let settings = if by_snapshot { SMALL_LOG } else { "" };
    let mut cluster = Cluster::linked(3, settings).await.expect("a cluster");
    let api = cluster.api().expect("a client");
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    let (slow, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(slow);
    // Each entry takes two seconds on the link, which is longer than the usual timeout.
    for seed in 0..if by_snapshot { 6 } else { 3 } {
        let job = json!({"kind": "k", "delay": "30d", "payload": noise(seed, 250_000)});
        submit(&api, &job).await.expect("a submission");
    }
    if by_snapshot {
        let index = status_field(&api, leader, "last_log_index").await;
        fill(&api, "tail", 2).await;
        purged_beyond(&api, leader, index.expect("a log")).await;
    }
    // Without the other follower, writes resume only once the slow one has caught up.
    cluster.kill(other);
    let links = cluster.links().expect("links");
    links.limit(cluster.id(leader), cluster.id(slow), BYTES_PER_SECOND);
    cluster.spawn(slow).expect("a restart");
    let wanted = status_field(&api, leader, "last_log_index").await;
    let wanted = wanted.expect("a log");
    let has_all = || async {
        let applied = status_field(&api, slow, "applied_index").await?;
        (applied >= wanted).then_some(())
    };
    let waited = wait::until("the follower to catch up", TIMEOUT, has_all).await;
    eprintln!("caught up after {:?}", waited.expect("progress").1);
    assert_eq!(cluster.log_has(slow, "receiving a snapshot"), by_snapshot);
    let job = json!({"kind": "k"});
    submit(&api, &job).await.expect("a write with two nodes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_at_one_megabit_catches_up_from_the_log() {
    catch_up(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_at_one_megabit_catches_up_from_a_snapshot() {
    catch_up(true).await;
}
