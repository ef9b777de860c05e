//! Tests graceful shutdowns: the leader transfers leadership before exiting, so a rolling restart barely delays jobs.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::time::Duration;

use jepsen::api_requests::put_schedule;
use jepsen::cluster::Cluster;
use jepsen::lease_checks::each_second_once;
use jepsen::recording_workers::RecordingWorkers;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::json;
use tokio::time::Instant;

/// The failover time that the README promises after a crash. A graceful shutdown must take much less.
const GAP: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_told_to_stop_hands_over_and_firing_goes_on() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    // Stagger thirty schedules across each second, so that the length of a gap is measured accurately.
    for i in 0..30 {
        let anchor = format!("2026-01-01T00:00:00.{:03}Z", i * 33);
        let body =
            json!({"rule": {"every": "1s", "anchor": anchor}, "queue": "ticks", "kind": "tick"});
        put_schedule(&api, &format!("tick-{i}"), &body)
            .await
            .expect("a schedule");
    }
    let watchers = RecordingWorkers::start(&api, "ticks", 6);
    for round in 0..3 {
        let before = watchers.seen().await.len();
        let more = || async { (watchers.seen().await.len() >= before + 60).then_some(()) };
        wait::until("two seconds of firing", TIMEOUT, more)
            .await
            .expect("firing");
        let leader = cluster.leader(TIMEOUT).await.expect("a leader");
        let others: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
        let told = Instant::now();
        cluster.signal(leader, "TERM").expect("a signal");
        let new = cluster.leader_of(&others, TIMEOUT).await.expect("a leader");
        let led = told.elapsed();
        let code = cluster.exited(leader, TIMEOUT).await.expect("it ends");
        assert_eq!(code, 0, "{}", cluster.log_tail(leader));
        let ended = told.elapsed();
        let again = || async {
            let seen = watchers.seen().await;
            let fresh = seen
                .iter()
                .filter(|s| s.at > told + led && s.completion == "ok");
            (fresh.count() >= 30).then_some(())
        };
        let waited = wait::until("a second of firing under the new leader", TIMEOUT, again).await;
        if let Err(error) = waited {
            let status = api.at(new, Method::GET, "/v1/cluster", None).await;
            let queue = api
                .at(new, Method::GET, "/v1/queues/ticks/stats", None)
                .await;
            panic!(
                "{error}\n{}\n{status:?}\n{queue:?}",
                watchers.failed_claims().await
            );
        }
        let mut at: Vec<Instant> = watchers.seen().await.iter().map(|s| s.at).collect();
        at.retain(|at| *at + Duration::from_secs(2) > told);
        at.sort_unstable();
        let gap = at
            .windows(2)
            .map(|w| w[1] - w[0])
            .max()
            .expect("two leases");
        eprintln!(
            "round {round}: node {} led {led:?} after SIGTERM of the leader, which ended after {ended:?}; \
             longest time without a lease {gap:?}",
            new + 1
        );
        assert!(gap < GAP, "{gap:?}");
        cluster.spawn(leader).expect("a node that starts again");
        cluster.ready(TIMEOUT).await.expect("ready again");
    }
    let seen = watchers.finish().await;
    each_second_once(&seen, 30).expect("each second once");
}
