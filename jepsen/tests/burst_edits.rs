//! Tests that changes to a burst's schedules take effect after the leader has read their rows ahead, across flushes,
//! changes of leader and a snapshot install.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use jepsen::api_requests::{SCHEDULES, claim, status_field, stop_and_verify};
use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use jiff::Timestamp;
use reqwest::Method;
use serde_json::{Value, json};

use crate::disks::compared;
use crate::snapshots::{SMALL_LOG, fill, purged_beyond};

/// The leader reads ahead for 1,000 or more timers, between 25 and 20 seconds before they are due.
const COUNT: u64 = 1_200;

struct Burst {
    api: Api,
    due: Timestamp,
    /// The version in the payload of each schedule that should run.
    expected: BTreeMap<u64, u64>,
}

impl Burst {
    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Value {
        let response = self.api.retry(method, path, body, TIMEOUT).await;
        response.expect("a response").success().expect(path)
    }

    fn define(&mut self, n: u64, version: u64) -> Value {
        self.expected.insert(n, version);
        let rule = json!({"every": "1h", "anchor": self.due.to_string()});
        json!({"kind": "k", "queue": "q", "rule": rule, "payload": [n, version]})
    }

    async fn load(&mut self, numbers: Range<u64>, version: u64) {
        let items = numbers.map(|n| {
            let mut item = self.define(n, version);
            item["schedule_id"] = format!("s{n}").into();
            item
        });
        let body = json!({"items": items.collect::<Vec<_>>()});
        self.send(Method::POST, &format!("{SCHEDULES}:batch"), Some(&body))
            .await;
    }

    /// Pauses, deletes, recreates and edits schedules in turn.
    async fn change(&mut self, numbers: Range<u64>) {
        for n in numbers {
            let path = format!("{SCHEDULES}/s{n}");
            self.expected.remove(&n);
            match n % 4 {
                0 => {
                    _ = self
                        .send(Method::POST, &format!("{path}:pause"), None)
                        .await
                }
                1 | 2 => _ = self.send(Method::DELETE, &path, None).await,
                _ => {}
            }
            if n % 4 >= 2 {
                let body = self.define(n, 1);
                self.send(Method::PUT, &path, Some(&body)).await;
            }
        }
    }

    async fn assert_reads(&self, node: usize, numbers: Range<u64>) {
        for n in numbers {
            let path = format!("{SCHEDULES}/s{n}");
            let read = || async {
                let response = self.api.at(node, Method::GET, &path, None).await.ok()?;
                (response.ok() || response.status == 404).then_some(response.body)
            };
            let (body, _) = wait::until(&path, TIMEOUT, read).await.expect("a read");
            let version = body["payload"][1]
                .as_u64()
                .filter(|_| body["status"]["state"] != "paused");
            assert_eq!(version, self.expected.get(&n).copied(), "{body}");
        }
    }

    /// Writes the node's buffer to its store.
    async fn flush(&self, node: usize) {
        let taken = self
            .api
            .at(node, Method::POST, "/v1/cluster:snapshot", None);
        assert!(taken.await.expect("a response").ok());
    }

    async fn make_leader(&self, id: u64) {
        let moved = || async {
            let (path, body) = ("/v1/cluster:transfer-leadership", json!({"to": id}));
            (self.api.post(path, &body).await.ok()?.body["leader"] == id).then_some(())
        };
        wait::until("a transfer", TIMEOUT, moved)
            .await
            .expect("a new leader");
    }

    async fn wait_until_due_in(&self, seconds: i64) {
        let left = || self.due.as_second() - Timestamp::now().as_second();
        assert!(left() > seconds, "the machine is too slow for this test");
        let reached = || async { (left() <= seconds).then_some(()) };
        wait::until("the next step", TIMEOUT, reached)
            .await
            .expect("a running clock");
    }

    async fn assert_runs(&self) {
        let mut runs = BTreeMap::new();
        loop {
            let wait_ms = if runs.len() < self.expected.len() {
                8_000
            } else {
                1_000
            };
            let leases = claim(&self.api, "q", "w", 200, wait_ms, 600_000)
                .await
                .expect("leases");
            if leases.is_empty() {
                return assert_eq!(runs, self.expected);
            }
            for lease in leases {
                let [n, version] =
                    [0, 1].map(|at| lease["payload"][at].as_u64().expect("a number"));
                assert_eq!(runs.insert(n, version), None, "s{n} ran twice");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schedules_that_change_just_before_a_burst_run_once_as_last_saved() {
    // Only the test may change the leader, or another node would read ahead.
    let config = format!(
        "{SMALL_LOG}[raft]\nheartbeat = \"250ms\"\nelection_min = \"1500ms\"\nelection_max = \"2500ms\"\n"
    );
    let mut cluster = Cluster::linked(3, &config)
        .await
        .expect("a cluster that starts");
    let mut burst = Burst {
        api: cluster
            .api()
            .expect("a client")
            .with_timeout(Duration::from_secs(20)),
        due: Timestamp::from_second(Timestamp::now().as_second() + 38).expect("a time"),
        expected: BTreeMap::new(),
    };
    burst.make_leader(1).await;
    burst.load(0..COUNT / 2, 0).await;
    burst.load(COUNT / 2..COUNT, 0).await;
    burst.flush(0).await;

    // These changes are probably still in the buffer when the older rows are read ahead.
    burst.wait_until_due_in(26).await;
    burst.change(0..8).await;
    burst.wait_until_due_in(19).await;
    burst.change(8..16).await;
    burst.assert_reads(0, 0..16).await;
    burst.flush(0).await;
    burst.assert_reads(0, 0..16).await;
    burst.load(COUNT..COUNT + 200, 0).await;
    burst.change(COUNT..COUNT + 4).await;
    burst.make_leader(2).await;
    burst.change(16..24).await;
    burst.assert_reads(0, 16..24).await;

    // Node 1 keeps its rows in memory, but gets the next changes only in a snapshot.
    let links = cluster.links().expect("proxies");
    links.cut(1, 2);
    links.cut(1, 3);
    let second = Api::new(vec![cluster.url(1)]).expect("a client");
    let all = std::mem::replace(&mut burst.api, second);
    burst.change(24..32).await;
    let missed = status_field(&burst.api, 0, "last_log_index").await;
    fill(&burst.api, "filler", 2).await;
    purged_beyond(&burst.api, 0, missed.expect("a log")).await;
    links.heal();
    burst.api = all;
    burst.assert_reads(0, 0..32).await;
    assert!(cluster.log_has(0, "receiving a snapshot"));
    burst.make_leader(1).await;

    burst.wait_until_due_in(0).await;
    burst.assert_runs().await;
    stop_and_verify(&mut cluster, &[0, 1, 2])
        .await
        .expect("sound data on every node");
    for other in [1, 2] {
        let (code, report) = compared(&cluster.data_dir(0), &cluster.data_dir(other));
        assert_eq!(code, 0, "{report}");
    }
}
