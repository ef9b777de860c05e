//! Tests adding, removing and replacing nodes while the cluster is in use.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use jepsen::api_requests::submit;
use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::lease_checks::{each_second_once, put_ticks};
use jepsen::port::Port;
use jepsen::recording_workers::RecordingWorkers;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::json;

/// Runs `punctual cluster …` against one node. Returns the exit code and combined output.
fn cluster(url: &str, words: &[&str]) -> (i32, String) {
    let words = [&["--server", url, "cluster"], words].concat();
    let (code, out, errors) = Cluster::run(&words).expect("a command");
    (code, format!("{out}{errors}"))
}

/// Starts an empty node, and adds it to the cluster with a request to node `by`.
async fn add(nodes: &mut Cluster, by: usize, node: usize) {
    nodes.spawn(node).expect("a process");
    let (id, url) = (nodes.id(node).to_string(), nodes.url(by));
    let (peer, api) = (nodes.peer(node), nodes.url(node));
    let words = ["add-member", "--node", &id, "--peer", &peer, "--api", &api];
    // Retry, because the new node takes a moment to start listening.
    let added = || async { (cluster(&url, &words).0 == 0).then_some(()) };
    wait::until("a node to be added", TIMEOUT, added)
        .await
        .expect("added");
}

/// The number of voters, as reported by `node`.
async fn voters(api: &Api, node: usize) -> Option<usize> {
    let path = "/v1/cluster";
    let answer = api.at(node, Method::GET, path, None).await.ok()?;
    let members = answer.body["members"].as_array()?;
    Some(members.iter().filter(|m| m["voter"] == true).count())
}

async fn fires_on(watchers: &RecordingWorkers) {
    let before = watchers.seen().await.len();
    let more = || async { (watchers.seen().await.len() >= before + 20).then_some(()) };
    wait::until("firing", TIMEOUT, more).await.expect("firing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_grows_to_five_and_back_and_no_occurrence_is_lost_or_doubled() {
    let port = Port::reserve().expect("a port");
    let listens = format!("peer_listen = \"{}\"\n", port.address);
    let mut nodes = Cluster::start(1, &listens).await.expect("a node");
    for id in 2..=5 {
        nodes.prepare_joining(id, "").await.expect("files");
    }
    let api = nodes.api().expect("a client of all five");
    put_ticks(&api, 5).await.expect("schedules");
    let watchers = RecordingWorkers::start(&api, "ticks", 3);
    for node in 1..5 {
        add(&mut nodes, 0, node).await;
        assert_eq!(voters(&api, 0).await, Some(node + 1));
        fires_on(&watchers).await;
    }
    // Five nodes survive the loss of two, including the leader.
    let leader = nodes.leader(TIMEOUT).await.expect("a leader");
    let lost = [leader, (leader + 1) % 5];
    for node in lost {
        nodes.kill(node);
    }
    fires_on(&watchers).await;
    for node in lost {
        nodes.spawn(node).expect("a process");
    }
    nodes.ready(TIMEOUT).await.expect("ready again");
    // Remove all nodes but the first. Unless the first node leads, this also tests removing the leader.
    for node in (1..5).rev() {
        let id = nodes.id(node).to_string();
        let (code, said) = cluster(&nodes.url(0), &["remove-member", &id]);
        assert_eq!(code, 0, "{said}");
        let left = || async { (voters(&api, 0).await? == node).then_some(()) };
        wait::until("the others to go on", TIMEOUT, left)
            .await
            .expect("one voter less");
        nodes.kill(node);
        fires_on(&watchers).await;
    }
    let (code, said) = cluster(&nodes.url(0), &["remove-member", "1"]);
    assert!(code == 4 && said.contains("last voter"), "{code}: {said}");
    each_second_once(&watchers.finish().await, 5).expect("each second once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_replaced_and_a_living_one_not_removed_in_its_place() {
    let mut nodes = Cluster::start(3, "").await.expect("a cluster");
    let api = nodes.api().expect("a client");
    let leader = nodes.leader(TIMEOUT).await.expect("a leader");
    let (dead, living) = ((leader + 1) % 3, (leader + 2) % 3);
    nodes.kill(dead);
    let url = nodes.url(leader);
    let (gone, wrong) = (nodes.id(dead).to_string(), nodes.id(living).to_string());
    let (code, said) = cluster(&url, &["remove-member", &wrong]);
    assert!(
        code == 4 && said.contains(&format!("(node {gone})")),
        "{code}: {said}"
    );
    let body = json!({"execution_id": "after", "kind": "k", "queue": "q"});
    submit(&api, &body).await.expect("the cluster still works");

    let (code, said) = cluster(&url, &["remove-member", &gone]);
    assert_eq!(code, 0, "{said}");
    let new = nodes.prepare_joining(4, "").await.expect("files");
    add(&mut nodes, leader, new).await;
    // Check that the new node votes: with the leader dead, the majority depends on it.
    nodes.kill(leader);
    let api = nodes.api().expect("a client");
    let path = "/v1/tenants/default/executions/after";
    let kept = api.retry(Method::GET, path, None, TIMEOUT).await;
    assert!(kept.expect("an answer").ok());
    let body = json!({"execution_id": "later", "kind": "k", "queue": "q"});
    submit(&api, &body).await.expect("two of three are enough");
}
