//! Tests a rolling upgrade. One binary imitates both releases with `--rehearse-upgrade`.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::collections::BTreeSet;

use jepsen::api_requests::{SCHEDULES, status_field, submit};
use jepsen::cluster::Cluster;
use jepsen::http::{Api, HttpResponse};
use jepsen::lease_checks::{check_exclusive_leases, each_second_once, put_ticks};
use jepsen::recording_workers::RecordingWorkers;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};

const BEFORE: &[&str] = &["--rehearse-upgrade", "before"];
const AFTER: &[&str] = &["--rehearse-upgrade", "after"];
/// The advice that an outdated node logs, whether it or a peer detects the problem.
const ADVICE: &str = "upgrade this node";

/// The cluster's data version (feature level), or `None` unless all three nodes report the same one.
async fn level(api: &Api) -> Option<u64> {
    let mut seen = BTreeSet::new();
    for node in 0..3 {
        seen.insert(status_field(api, node, "feature_level").await?);
    }
    seen.pop_first().filter(|_| seen.is_empty())
}

async fn reaches(api: &Api, wanted: u64) {
    let there = || async { (level(api).await? == wanted).then_some(()) };
    let ((), took) = wait::until("the feature level on every node", TIMEOUT, there)
        .await
        .expect("it rises");
    eprintln!("feature level {wanted} on every node after {took:?}");
}

/// Number of members that support the data version (feature level) `wanted`, according to the leader.
async fn readers(cluster: &Cluster, api: &Api, wanted: u64) -> Option<usize> {
    let leader = cluster.leader(TIMEOUT).await.ok()?;
    let path = "/v1/cluster?consistency=stale";
    let answer = api.at(leader, Method::GET, path, None).await.ok()?;
    let members = answer.body["members"].as_array()?;
    let reads = |member: &&Value| member["feature_level"] == wanted;
    Some(members.iter().filter(reads).count())
}

/// Writes a schedule with a field that only the next release supports.
async fn put_newer(api: &Api, query: &str) -> HttpResponse {
    let body = json!({
        "rule": {"every": "1h"}, "queue": "later", "kind": "k", "pause_after_failures": 3,
    });
    let path = format!("{SCHEDULES}/newer{query}");
    api.retry(Method::PUT, &path, Some(&body), TIMEOUT)
        .await
        .expect("an answer")
}

async fn restart(cluster: &mut Cluster, node: usize, flags: &[&str]) {
    cluster.signal(node, "TERM").expect("a signal");
    let code = cluster.exited(node, TIMEOUT).await.expect("it ends");
    assert_eq!(code, 0, "{}", cluster.log_tail(node));
    cluster.spawn_with(node, flags).expect("a node that starts");
}

async fn fires_on(watchers: &RecordingWorkers, count: usize) {
    let before = watchers.seen().await.len();
    let more = || async { (watchers.seen().await.len() >= before + count).then_some(()) };
    wait::until("firing", TIMEOUT, more).await.expect("firing");
}

/// Submits 20 jobs with ids unique to `round`, and adds the ids to `names`.
async fn submit_jobs(api: &Api, round: usize, names: &mut BTreeSet<String>) {
    for n in 0..20 {
        let id = format!("job-{round}-{n}");
        let body = json!({"execution_id": id, "queue": "jobs", "kind": "k"});
        submit(api, &body).await.expect("acknowledged");
        names.insert(id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_upgraded_one_by_one_under_load_and_none_goes_back() {
    let mut cluster = Cluster::start_with(3, BEFORE).await.expect("a cluster");
    let api = cluster.api().expect("a client");
    let old = || async {
        api.get("/v1/cluster").await.ok()?.body["members"][0]["feature_level"].as_u64()
    };
    let (old, _) = wait::until("what a node reads", TIMEOUT, old)
        .await
        .expect("a level");
    reaches(&api, old).await;

    put_ticks(&api, 10).await.expect("schedules");
    let watchers = RecordingWorkers::start(&api, "ticks", 3);
    let workers = RecordingWorkers::start(&api, "jobs", 2);
    let mut jobs = BTreeSet::new();
    for node in 0..3 {
        for query in ["", "?dry_run=true"] {
            let refused = put_newer(&api, query).await;
            assert_eq!(refused.body["code"], "upgrade_unfinished", "{refused:?}");
        }
        assert_eq!(level(&api).await, Some(old));
        restart(&mut cluster, node, AFTER).await;
        submit_jobs(&api, node, &mut jobs).await;
        cluster.ready(TIMEOUT).await.expect("ready again");
        let told = || async { (readers(&cluster, &api, old + 1).await? == node + 1).then_some(()) };
        wait::until("the leader to know the upgraded nodes", TIMEOUT, told)
            .await
            .expect("it knows");
        // Wait about two seconds, in which the leader checks twice whether it may raise the data version (feature
        // level).
        fires_on(&watchers, 20).await;
    }
    reaches(&api, old + 1).await;
    let taken = put_newer(&api, "").await;
    assert!(taken.ok(), "{taken:?}");

    assert_downgrade_fails(&mut cluster).await;
    assert_old_node_cannot_join(&mut cluster, &api).await;

    let all = || async {
        let seen = workers.seen().await;
        let done = seen.iter().filter(|s| s.completion == "ok");
        let done: BTreeSet<String> = done.map(|s| s.execution.clone()).collect();
        (done == jobs).then_some(())
    };
    wait::until("every acknowledged execution to be done", TIMEOUT, all)
        .await
        .expect("nothing is lost");
    check_exclusive_leases(&workers.finish().await).expect("nothing is done twice");
    each_second_once(&watchers.finish().await, 10).expect("each second once");
}

/// Asserts that the old release does not start on data that the new release has upgraded.
async fn assert_downgrade_fails(cluster: &mut Cluster) {
    cluster.signal(2, "TERM").expect("a signal");
    cluster.exited(2, TIMEOUT).await.expect("it ends");
    cluster.spawn_with(2, BEFORE).expect("a process");
    let code = cluster
        .exited(2, TIMEOUT)
        .await
        .expect("it stops by itself");
    assert_ne!(code, 0);
    assert!(cluster.log_has(2, ADVICE), "{}", cluster.log_tail(2));
    cluster.spawn_with(2, AFTER).expect("a node that starts");
    cluster.ready(TIMEOUT).await.expect("ready again");
}

/// Asserts that an empty node of the old release cannot join. It has no data to check, so the cluster must reject it.
async fn assert_old_node_cannot_join(cluster: &mut Cluster, api: &Api) {
    let joining = cluster.prepare_joining(4, "").await.expect("files");
    cluster.spawn_with(joining, BEFORE).expect("a process");
    let body = json!({"node": 4, "peer": cluster.peer(joining), "api": cluster.url(joining)});
    let refused = || async {
        let path = "/v1/cluster/members";
        let answer = api
            .retry(Method::POST, path, Some(&body), TIMEOUT)
            .await
            .ok()?;
        let detail = answer.body["detail"].as_str()?.to_owned();
        detail.contains("too old").then_some(())
    };
    wait::until("the new node to be refused", TIMEOUT, refused)
        .await
        .expect("refused");
    // An incoming connection never makes a node exit, so the node keeps running and only logs the advice.
    let said = || async { cluster.log_has(joining, ADVICE).then_some(()) };
    wait::until("the advice in its log", TIMEOUT, said)
        .await
        .expect("advice");
}
