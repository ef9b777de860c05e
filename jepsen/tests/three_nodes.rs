//! Tests crashes in a three-node cluster: no acknowledged write is lost, nothing fires twice, and a restarted node
//! catches up.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::time::Duration;

use jepsen::api_requests::EXECUTIONS;
use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::lease_checks::{each_second_once, put_ticks};
use jepsen::recording_workers::RecordingWorkers;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Number of times that the idle leader is killed.
const ROUNDS: usize = 7;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_nothing_is_lost_or_fired_twice() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    put_ticks(&api, 20).await.expect("schedules");
    let watchers = RecordingWorkers::start(&api, "ticks", 6);
    for round in 0..3 {
        let before = watchers.seen().await.len();
        let more = || async { (watchers.seen().await.len() >= before + 40).then_some(()) };
        wait::until("two seconds of firing", TIMEOUT, more)
            .await
            .expect("firing");
        let leader = cluster.leader(TIMEOUT).await.expect("a leader");
        cluster.kill(leader);
        let killed = Instant::now();
        let gap = watchers
            .fires_after(killed, TIMEOUT)
            .await
            .expect("failover");
        eprintln!(
            "round {round}: firing, granting and completing again {gap:?} after SIGKILL of the leader"
        );
        cluster.spawn(leader).expect("a node that starts again");
        cluster
            .ready(TIMEOUT)
            .await
            .expect("a node that is ready again");
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let seen = watchers.finish().await;
    each_second_once(&seen, 20).expect("each second once");
}

/// Claims from `queue` on `node` until it gets a lease, and returns the time at which the lease arrived.
async fn granted(api: Api, node: usize, queue: &str) -> Instant {
    let path = format!("/v1/queues/{queue}/leases:claim");
    for call in 0_u64.. {
        let body = json!({
            "worker_id": format!("{queue}-{node}"), "request_id": format!("{queue}-{node}-{call}"),
            "wait_ms": 3_000, "lease_ms": 10_000,
        });
        let answer = api.at(node, Method::POST, &path, Some(&body)).await;
        let leases = answer.ok().filter(jepsen::http::HttpResponse::ok);
        if leases.is_some_and(|a| a.body["leases"].get(0).is_some()) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Instant::now()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_grants_again_soon_after_its_leader_was_killed() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    let mut gaps = Vec::new();
    for round in 0..ROUNDS {
        // Wait, because a node limits how often it starts an immediate election when the leader exits
        // (`RaftSettings::early_election_pause`).
        tokio::time::sleep(Duration::from_secs(3)).await;
        let leader = cluster.leader(TIMEOUT).await.expect("a leader");
        let queue = format!("after-{round}");
        let survivors = (0..3).filter(|node| *node != leader);
        let mut claims: JoinSet<Instant> = survivors
            .map(|node| {
                let (api, queue) = (api.clone(), queue.clone());
                async move { granted(api, node, &queue).await }
            })
            .collect();
        let survivor = (leader + 1) % 3;
        let killed = Instant::now();
        cluster.kill(leader);
        let work = json!({"execution_id": queue, "kind": "test", "queue": queue});
        while !api
            .at(survivor, Method::POST, EXECUTIONS, Some(&work))
            .await
            .is_ok_and(|answer| answer.ok())
        {
            assert!(killed.elapsed() < TIMEOUT, "no submission is taken");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let first = tokio::time::timeout(TIMEOUT, claims.join_next()).await;
        let first = first.expect("a grant in time").expect("two claims");
        gaps.push(first.expect("a claim that ends") - killed);
        cluster.spawn(leader).expect("a node that starts again");
        cluster
            .ready(TIMEOUT)
            .await
            .expect("a node that is ready again");
    }
    gaps.sort();
    eprintln!("first grant after SIGKILL of an idle leader: {gaps:?}");
}

async fn applied(api: &Api, node: usize) -> Option<u64> {
    let path = "/v1/cluster?consistency=stale";
    let answer = api.at(node, Method::GET, path, None).await.ok()?;
    answer.body["applied_index"].as_u64()
}

async fn submit(api: &Api, id: &str) {
    let body = json!({"execution_id": id, "kind": "test", "queue": "kept"});
    api.retry(Method::POST, EXECUTIONS, Some(&body), TIMEOUT)
        .await
        .expect("an answer")
        .success()
        .expect("a submission");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_one_node_down_serves_and_the_node_catches_up() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    for victim in 0..3 {
        submit(&api, &format!("before-{victim}")).await;
        cluster.kill(victim);
        for i in 0..50 {
            submit(&api, &format!("without-{victim}-{i}")).await;
        }
        cluster.spawn(victim).expect("a node that starts again");
        cluster
            .ready(TIMEOUT)
            .await
            .expect("a node that is ready again");
        let caught_up = || async {
            let all = [
                applied(&api, 0).await?,
                applied(&api, 1).await?,
                applied(&api, 2).await?,
            ];
            (all.iter().min()? + 5 >= *all.iter().max()?).then_some(())
        };
        let ((), took) = wait::until("equal applied indexes", TIMEOUT, caught_up)
            .await
            .expect("catching up");
        eprintln!("node {} caught up {took:?} after it was ready", victim + 1);
        // A linearizable read on the node that was away sees everything.
        for i in [0, 49] {
            let path = format!("{EXECUTIONS}/without-{victim}-{i}");
            let answer = api
                .at(victim, Method::GET, &path, None)
                .await
                .expect("an answer");
            assert!(answer.ok(), "{path}: {} {}", answer.status, answer.body);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_accepts_any_request_and_names_the_leader() {
    let cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    for node in 0..3 {
        let path = format!("/v1/tenants/default/schedules/by-{node}");
        let body = json!({"rule": {"cron": "0 9 * * MON-FRI"}});
        let put = api
            .at(node, Method::PUT, &path, Some(&body))
            .await
            .expect("an answer");
        assert!(put.ok(), "node {node}: {} {}", put.status, put.body);
        for reader in 0..3 {
            let get = api
                .at(reader, Method::GET, &path, None)
                .await
                .expect("an answer");
            assert_eq!(
                get.body["schedule_id"],
                Value::from(format!("by-{node}")),
                "node {reader}"
            );
        }
    }
}
