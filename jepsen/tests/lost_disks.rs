//! Tests nodes that restart with their old configuration but an empty disk.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::fs;

use jepsen::api_requests::{EXECUTIONS, submit};
use jepsen::cluster::Cluster;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::json;

const SECRET: &str = "peer_secret = \"5f1c0e7ab2d94c3886e1f0a7d2b4c95e\"\n";

async fn wait_for_log(cluster: &Cluster, node: usize, words: &str) {
    let said = wait::until(words, TIMEOUT, || async {
        cluster.log_has(node, words).then_some(())
    })
    .await;
    assert!(said.is_ok(), "{words}: {}", cluster.log_tail(node));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_every_disk_in_turn_loses_no_write() {
    let mut cluster = Cluster::start(3, SECRET).await.expect("a cluster");
    let api = cluster.api().expect("a client");
    submit(&api, &json!({"execution_id": "first", "kind": "k"}))
        .await
        .expect("a write");
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    let last = (leader + 2) % 3;
    let config = fs::read_to_string(cluster.config(last)).expect("its file");
    fs::write(
        cluster.config(last),
        format!("auto_replace = false\n{config}"),
    )
    .expect("written");
    for node in [leader, (leader + 1) % 3, last] {
        // Wait until a peer has recorded the node's data directory id. Before that, a new disk could not be detected.
        let line = format!("node {} ", cluster.id(node));
        let knows = |other| {
            fs::read_to_string(cluster.data_dir(other).join("births"))
                .is_ok_and(|text| text.contains(&line))
        };
        wait::until("a witness", TIMEOUT, || async {
            (0..3).any(knows).then_some(())
        })
        .await
        .expect("known");
        cluster.kill(node);
        fs::remove_dir_all(cluster.data_dir(node)).expect("removed");
        cluster.spawn(node).expect("a process");
        if node == last {
            let (name, url) = (cluster.id(node).to_string(), cluster.url(leader));
            wait_for_log(&cluster, node, &format!("punctual cluster replace {name}")).await;
            let is_shown = || async {
                let (_, status, _) = Cluster::run(&["--server", &url, "status"]).ok()?;
                let text = format!("Node {name} is being replaced");
                status.contains(&text).then_some(())
            };
            wait::until("the replacement in status", TIMEOUT, is_shown)
                .await
                .expect("shown");
            let replaced = || async {
                let (code, ..) =
                    Cluster::run(&["--server", &url, "cluster", "replace", &name]).ok()?;
                (code == 0 || cluster.log_has(node, "this node is now a voter")).then_some(())
            };
            wait::until("the command", TIMEOUT, replaced)
                .await
                .expect("replaced");
        }
        wait_for_log(&cluster, node, "this node is now a voter").await;
    }
    // A script can still name a node by its `node_id`, also if that node is the leader already.
    let (name, url) = (cluster.id(last).to_string(), cluster.url(last));
    for _ in 0..2 {
        let transferred = || async {
            let (code, out, _) =
                Cluster::run(&["--server", &url, "cluster", "transfer", "--to", &name]).ok()?;
            (code == 0 && out.contains(&format!("000{name} is the leader"))).then_some(())
        };
        wait::until("a transfer", TIMEOUT, transferred)
            .await
            .expect("transferred");
    }
    // Two of the replacement nodes form a majority, even after a restart.
    cluster.kill(0);
    cluster.kill(1);
    cluster.spawn(1).expect("a process");
    let kept = api
        .retry(Method::GET, &format!("{EXECUTIONS}/first"), None, TIMEOUT)
        .await;
    kept.expect("an answer").success().expect("it is kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_form_no_new_cluster_while_a_node_is_down_and_rejoin_later() {
    let mut cluster = Cluster::start(3, SECRET).await.expect("a cluster");
    let api = cluster.api().expect("a client");
    submit(&api, &json!({"execution_id": "first", "kind": "k"}))
        .await
        .expect("a write");
    (0..3).for_each(|node| cluster.kill(node));
    let aside = cluster.dir().join("aside");
    fs::remove_dir_all(cluster.data_dir(0)).expect("removed");
    fs::rename(cluster.data_dir(1), &aside).expect("moved");
    cluster.spawn(0).expect("a process");
    cluster.spawn(1).expect("a process");
    wait_for_log(&cluster, 0, "is empty and waits").await;
    assert!(
        cluster
            .leader_of(&[0, 1], std::time::Duration::from_secs(1))
            .await
            .is_err()
    );
    // Put the second node's data back, as if its disk had only been unmounted.
    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(1)).expect("removed");
    fs::rename(aside, cluster.data_dir(1)).expect("moved");
    cluster.spawn(1).expect("a process");
    cluster.spawn(2).expect("a process");
    wait_for_log(&cluster, 0, "this node is now a voter").await;
    let kept = api
        .retry(Method::GET, &format!("{EXECUTIONS}/first"), None, TIMEOUT)
        .await;
    kept.expect("an answer").success().expect("it is kept");
}
