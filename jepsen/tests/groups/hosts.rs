//! Tests runs on every host with twenty `punctual worker` processes, one per host. One is dead, one restarts, and one
//! joins late.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Stdio};

use jepsen::api_requests::{EXECUTIONS, SCHEDULES, put_schedule, stop_and_verify};
use jepsen::cluster::{Cluster, command};
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use serde_json::json;

use super::{BATCHES, get, kill_leader, list, post_once, text};

const DEAD: usize = 0;
const RESTARTS: usize = 1;
const LATE: usize = 19;

fn host(number: usize) -> String {
    format!("web-{number:02}")
}

/// A worker process, which is killed when this is dropped.
struct Worker(Child);

impl Worker {
    /// Starts a worker whose jobs append their execution id to a file named after the host.
    fn start(cluster: &Cluster, number: usize) -> Self {
        let urls: Vec<_> = (0..cluster.size()).map(|node| cluster.url(node)).collect();
        let child = command()
            .args(["worker", "--server", &urls.join(","), "--queue", "hosts"])
            .args(["--label", &format!("host={}", host(number))])
            .args(["--label", "role=web", "--quiet", "--", "sh", "-c"])
            .arg("echo \"$PUNCTUAL_EXECUTION_ID\" >> \"$0\"")
            .arg(cluster.dir().join(host(number)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Self(child.expect("a worker"))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}

async fn wait_for_items(api: &Api, path: &str, count: usize) {
    let is_complete = || async { (list(api, path).await.len() >= count).then_some(()) };
    let what = format!("{count} items at {path}");
    wait::until(&what, TIMEOUT, is_complete)
        .await
        .expect("items");
}

/// Triggers a run on every host, and waits until the server has determined its hosts. Returns the run's id.
async fn start_run(api: &Api, hosts: usize) -> String {
    wait_for_items(api, "/v1/tenants/default/hosts?page_size=100", hosts).await;
    let run = post_once(api, &format!("{SCHEDULES}/rotate-logs:trigger"), None).await;
    let id = text(&run["execution_id"]);
    let is_listed = || async {
        let batches = list(api, &format!("{BATCHES}?schedule=rotate-logs")).await;
        let own = batches.iter().find(|batch| batch["batch_id"] == id);
        own.filter(|batch| batch["counts"]["total"] == hosts)
            .map(drop)
    };
    wait::until("hosts", TIMEOUT, is_listed)
        .await
        .expect("a batch");
    id.to_owned()
}

/// Checks that the first `hosts` hosts each ran once, except the dead one. Returns the execution of each host that ran.
async fn check_run(api: &Api, run: &str, hosts: usize) -> Vec<(String, String)> {
    let members = list(api, &format!("{BATCHES}/{run}/members?page_size=100")).await;
    let states = members
        .iter()
        .map(|m| (text(&m["host"]).to_owned(), text(&m["state"])));
    let expected = (0..hosts).map(|n| (host(n), if n == DEAD { "missed" } else { "succeeded" }));
    assert_eq!(states.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    let run = get(api, &format!("{EXECUTIONS}/{run}")).await;
    assert_eq!(run["state"], "expired", "{run}");
    assert!(
        text(&run["result"]["message"]).contains(&host(DEAD)),
        "{run}"
    );
    let ran = members
        .iter()
        .filter(|member| member["state"] == "succeeded");
    ran.map(|m| (text(&m["host"]).into(), text(&m["execution_id"]).into()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_known_host_runs_once_or_is_missed_while_leaders_are_killed() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster");
    let api = cluster.api().expect("a client");
    // The start timeout must outlast an election on a busy machine. The dead host makes the test wait for all of it.
    let each = json!({
        "rule": {"every": "365d"}, "queue": "hosts", "each": "host", "requires": {"role": "web"},
        "max_parallel": 8, "timeouts": {"start": "25s"}, "overlap": {"policy": "allow"},
    });
    let after = json!({"after_schedules": ["rotate-logs"], "run_if": "ended", "queue": "after"});
    for (id, body) in [("rotate-logs", each), ("summary", after)] {
        put_schedule(&api, id, &body).await.expect("a schedule");
    }
    let mut workers: BTreeMap<_, _> = (0..LATE).map(|n| (n, Worker::start(&cluster, n))).collect();
    wait_for_items(&api, "/v1/tenants/default/hosts?page_size=100", LATE).await;

    // Kill two workers, so that the next leader does not hear from them before the run starts.
    workers.retain(|number, _| ![DEAD, RESTARTS].contains(number));
    kill_leader(&mut cluster).await;
    let first = start_run(&api, LATE).await;
    workers.extend([RESTARTS, LATE].map(|n| (n, Worker::start(&cluster, n))));
    let second = start_run(&api, LATE + 1).await;
    kill_leader(&mut cluster).await;

    let follow_ups = format!("{EXECUTIONS}?queue=after");
    wait_for_items(&api, &follow_ups, 2).await;
    let mut expected = BTreeSet::new();
    expected.extend(check_run(&api, &first, LATE).await);
    expected.extend(check_run(&api, &second, LATE + 1).await);
    let mut ran = BTreeSet::new();
    for host in (0..=LATE).map(host) {
        let ids = std::fs::read_to_string(cluster.dir().join(&host)).unwrap_or_default();
        ran.extend(ids.lines().map(|id| (host.clone(), id.to_owned())));
    }
    assert_eq!(ran, expected);
    assert_eq!(list(&api, &follow_ups).await.len(), 2);
    drop(workers);
    stop_and_verify(&mut cluster, &[0, 1, 2])
        .await
        .expect("sound data");
}
