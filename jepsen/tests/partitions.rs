//! Tests network partitions between real nodes, using proxies that hold back traffic.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::time::Duration;

use jepsen::api_requests::{EXECUTIONS, agree, local_state, status_field, submit};
use jepsen::cluster::Cluster;
use jepsen::http::{Api, HttpResponse};
use jepsen::lease_checks::{each_second_once, put_ticks};
use jepsen::recording_workers::RecordingWorkers;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

/// The failover time that the README promises, plus a margin for a busy machine.
const FAILOVER: Duration = Duration::from_secs(10);
/// Longer Raft timeouts, for tests that assert that the leader does not change, even on a busy machine.
const SLOW_RAFT: &str =
    "[raft]\nheartbeat = \"100ms\"\nelection_min = \"500ms\"\nelection_max = \"800ms\"\n";
/// Maximum time for a node without a majority to reject a request.
const REJECT_WITHIN: Duration = Duration::from_secs(6);

/// Asserts that `node` promptly rejects a request with 503 and `Retry-After`. Returns the error code and the elapsed
/// time.
async fn rejected(
    api: &Api,
    node: usize,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> (String, Duration) {
    let begun = Instant::now();
    let call = api.at(node, method, path, body);
    let answer: HttpResponse = timeout(REJECT_WITHIN, call)
        .await
        .expect("an answer in time")
        .expect("an answer");
    let code = answer.body["code"].as_str().unwrap_or_default().to_owned();
    assert_eq!(answer.status, 503, "{path}: {}", answer.body);
    assert!(
        answer.number("retry-after").is_some(),
        "{path}: Retry-After"
    );
    (code, begun.elapsed())
}

/// Asserts that a node without a majority responds with 503, except to stale reads, which must report their age.
async fn assert_minority(api: &Api, node: usize) {
    let new = json!({"kind": "k", "queue": "minority"});
    let wanted = json!({"worker_id": "w", "queues": ["ticks"], "wait_ms": 20_000});
    for (method, path, body) in [
        (Method::POST, EXECUTIONS, Some(&new)),
        (Method::POST, "/v1/leases:claim", Some(&wanted)),
        (Method::GET, "/v1/tenants/default/executions/before", None),
        (Method::GET, "/v1/tenants/default/schedules", None),
    ] {
        let (code, took) = rejected(api, node, method, path, body).await;
        eprintln!(
            "node {} without a majority: {path}: {code} after {took:?}",
            node + 1
        );
    }
    let path = "/v1/tenants/default/executions/before?consistency=stale";
    let stale = api.at(node, Method::GET, path, None).await;
    let stale = stale.expect("an answer");
    assert!(stale.ok(), "{}", stale.body);
    assert!(stale.number("x-applied-index").is_some());
    assert!(
        stale
            .number("x-applied-age-ms")
            .is_some_and(|age| age > 1_000)
    );
}

/// Starts a cluster with ten every-second schedules and an execution named `before`. Also returns a client and the
/// leader's index.
async fn ticking(extra: &str) -> (Cluster, Api, usize) {
    let cluster = Cluster::linked(3, extra)
        .await
        .expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    put_ticks(&api, 10).await.expect("schedules");
    submit(
        &api,
        &json!({"execution_id": "before", "kind": "k", "queue": "q"}),
    )
    .await
    .expect("a submission");
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    (cluster, api, leader)
}

async fn assert_healed(cluster: &Cluster, api: &Api, watchers: RecordingWorkers) {
    let healed = Instant::now();
    cluster.links().expect("links").heal();
    let serves = || async {
        for node in 0..3 {
            let path = "/v1/tenants/default/executions/before";
            let read = api.at(node, Method::GET, path, None).await.ok()?;
            read.ok().then_some(())?;
        }
        Some(())
    };
    wait::until("every node to serve", FAILOVER, serves)
        .await
        .expect("healing without help");
    eprintln!("every node serves {:?} after the healing", healed.elapsed());
    watchers
        .fires_after(Instant::now(), FAILOVER)
        .await
        .expect("firing again");
    let seen = watchers.finish().await;
    each_second_once(&seen, 10).expect("each second once");
    // Pause the cluster, so that nothing fires while the nodes are compared.
    let paused = api
        .retry(Method::POST, "/v1/cluster:pause", None, TIMEOUT)
        .await;
    paused.expect("an answer").success().expect("a pause");
    agree(api, &[0, 1, 2], TIMEOUT)
        .await
        .expect("equal indexes");
    // A paused cluster still updates its skip counts every second, so retry until all three reads fall between updates.
    let same = || async {
        let lists = tokio::try_join!(
            local_state(api, 0),
            local_state(api, 1),
            local_state(api, 2)
        );
        let (first, second, third) = lists.expect("lists");
        (first == second && first == third).then_some(())
    };
    wait::until("equal lists", TIMEOUT, same)
        .await
        .expect("nodes that agree");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_is_replaced_and_rejects_everything() {
    let (cluster, api, old) = ticking("").await;
    let others: Vec<usize> = (0..3).filter(|n| *n != old).collect();
    let connected = Api::new(others.iter().map(|n| cluster.url(*n)).collect()).expect("a client");
    let watchers = RecordingWorkers::start(&connected, "ticks", 4);
    watchers
        .fires_after(Instant::now(), FAILOVER)
        .await
        .expect("firing again");
    let links = cluster.links().expect("links");
    for other in &others {
        links.cut(cluster.id(old), cluster.id(*other));
    }
    let cut = Instant::now();
    // Send a write immediately, while the isolated node still believes that it is leader.
    let body = json!({"kind": "k", "queue": "minority"});
    let early = rejected(&api, old, Method::POST, EXECUTIONS, Some(&body));
    let ((code, told), gap) = tokio::join!(early, watchers.fires_after(cut, FAILOVER));
    let gap = gap.expect("firing again");
    eprintln!(
        "leader cut off: others complete again after {gap:?}; a write to it: {code} after {told:?}"
    );
    let new = cluster.leader_of(&others, TIMEOUT).await.expect("a leader");
    assert!(others.contains(&new));
    assert_minority(&api, old).await;
    let ready = api
        .at(old, Method::GET, "/readyz", None)
        .await
        .expect("an answer");
    assert_eq!(ready.status, 503, "a node without a majority is not ready");
    assert_healed(&cluster, &api, watchers).await;
    // None of the writes that the old leader rejected took effect.
    let all = local_state(&api, 0).await.expect("lists");
    let late = all
        .iter()
        .filter(|x| x["queue"] == "minority" && x["execution_id"].is_string());
    assert_eq!(late.count(), 0, "the majority never had it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_cut_off_says_so_and_comes_back() {
    let (cluster, api, leader) = ticking(SLOW_RAFT).await;
    let follower = (leader + 1) % 3;
    let rest: Vec<usize> = (0..3).filter(|n| *n != follower).collect();
    let connected = Api::new(rest.iter().map(|n| cluster.url(*n)).collect()).expect("a client");
    let watchers = RecordingWorkers::start(&connected, "ticks", 4);
    watchers
        .fires_after(Instant::now(), FAILOVER)
        .await
        .expect("firing again");
    let links = cluster.links().expect("links");
    for other in &rest {
        links.cut(cluster.id(follower), cluster.id(*other));
    }
    let term = status_field(&api, leader, "term").await;
    assert_minority(&api, follower).await;
    // `cluster status` still shows the isolated node's own view.
    let url = cluster.url(follower);
    let (code, shown, errors) =
        Cluster::run(&["--server", &url, "cluster", "status"]).expect("the command line");
    assert!(code == 0 && shown.contains("leader"), "{shown}{errors}");
    watchers
        .fires_after(Instant::now(), FAILOVER)
        .await
        .expect("firing again");
    assert_healed(&cluster, &api, watchers).await;
    assert_eq!(
        status_field(&api, leader, "term").await,
        term,
        "it deposed nobody"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_in_a_one_way_partition_is_replaced() {
    for is_deaf in [true, false] {
        let (cluster, api, old) = ticking("").await;
        let others: Vec<usize> = (0..3).filter(|n| *n != old).collect();
        let connected = Api::new(others.iter().map(|n| cluster.url(*n)).collect());
        let watchers = RecordingWorkers::start(&connected.expect("a client"), "ticks", 4);
        watchers
            .fires_after(Instant::now(), FAILOVER)
            .await
            .expect("firing again");
        let links = cluster.links().expect("links");
        for other in &others {
            let (from, to) = match is_deaf {
                true => (cluster.id(*other), cluster.id(old)),
                false => (cluster.id(old), cluster.id(*other)),
            };
            links.cut_one_way(from, to);
        }
        let gap = watchers
            .fires_after(Instant::now(), FAILOVER)
            .await
            .expect("firing again");
        let what = if is_deaf {
            "hears nobody"
        } else {
            "is heard by nobody"
        };
        eprintln!("leader {what}: others complete again after {gap:?}");
        let new = cluster.leader_of(&others, TIMEOUT).await.expect("a leader");
        assert_ne!(new, old);
        assert_healed(&cluster, &api, watchers).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_link_to_one_follower_causes_no_delay_or_election() {
    let (cluster, api, leader) = ticking(SLOW_RAFT).await;
    let slow = (leader + 1) % 3;
    let watchers = RecordingWorkers::start(&api, "ticks", 4);
    watchers
        .fires_after(Instant::now(), FAILOVER)
        .await
        .expect("firing again");
    let term = status_field(&api, leader, "term").await;
    let by = Duration::from_millis(40);
    cluster
        .links()
        .expect("links")
        .delay(cluster.id(leader), cluster.id(slow), by);
    let direct = Api::new(vec![cluster.url(leader)]).expect("a client");
    let mut times = Vec::new();
    for i in 0..50 {
        let begun = Instant::now();
        submit(
            &direct,
            &json!({"execution_id": format!("s{i}"), "kind": "k", "queue": "q"}),
        )
        .await
        .expect("a write");
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let median = times[times.len() / 2];
    eprintln!("writes with one follower {by:?} away, each way: the median is {median:?}");
    assert!(
        median < 2 * by,
        "the near follower is a majority with the leader"
    );
    assert_eq!(
        status_field(&api, leader, "term").await,
        term,
        "nobody was deposed"
    );
    assert_healed(&cluster, &api, watchers).await;
}
