//! Tests power cuts. After SIGKILL the kernel still writes unsynced data, so these tests also truncate files to their
//! synced length.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jepsen::api_requests::EXECUTIONS;
use jepsen::cluster::{Cluster, binary};
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinSet;

/// Starts an empty cluster with a preloaded library that records every sync.
async fn watched(size: usize) -> Cluster {
    let mut cluster = Cluster::start(size, "").await.expect("a cluster");
    cluster
        .compile_preload("power_cut")
        .await
        .expect("a library");
    let all: Vec<usize> = (0..size).collect();
    for i in &all {
        cluster.kill(*i);
        fs::remove_dir_all(cluster.data_dir(*i)).expect("removed");
    }
    switch_on(&mut cluster, &all).await;
    cluster
}

async fn switch_on(cluster: &mut Cluster, nodes: &[usize]) {
    for i in nodes {
        let mut command = Command::new(binary());
        command.env("LD_PRELOAD", cluster.dir().join("power_cut.so"));
        command.env("SYNCED", cluster.dir());
        cluster.spawn_as(*i, command, &[]).expect("a process");
    }
    cluster.ready(TIMEOUT).await.expect("ready");
}

/// The synced length of each file, by inode.
fn synced_lengths(cluster: &Cluster) -> BTreeMap<u64, u64> {
    let journal = fs::read_to_string(cluster.dir().join("journal")).expect("syncs are noted");
    let mut lengths = BTreeMap::new();
    for (inode, length) in journal.lines().filter_map(|line| line.split_once(' ')) {
        let known: &mut u64 = lengths.entry(inode.parse().expect("a number")).or_default();
        *known = (*known).max(length.parse().expect("a number"));
    }
    lengths
}

/// Truncates files to their synced length, and returns the number of bytes removed. This is enough because a node only
/// appends to files or replaces them whole.
fn drop_unsynced(path: &Path, synced: &BTreeMap<u64, u64>) -> u64 {
    let found = fs::metadata(path).expect("it is there");
    if found.is_dir() {
        let entries = fs::read_dir(path).expect("a directory").flatten();
        return entries
            .map(|entry| drop_unsynced(&entry.path(), synced))
            .sum();
    }
    let kept = synced
        .get(&found.ino())
        .map_or(0, |len| found.len().min(*len));
    let file = fs::File::options().write(true).open(path).expect("a file");
    file.set_len(kept).expect("cut");
    found.len() - kept
}

async fn cut_under_load(cluster: &mut Cluster, nodes: &[usize]) {
    let acked: Arc<Mutex<Vec<String>>> = Arc::default();
    let mut writers = JoinSet::new();
    let api = cluster.api().expect("a client");
    for writer in 0..8 {
        let (api, acked, round) = (api.clone(), Arc::clone(&acked), nodes.len());
        writers.spawn(async move {
            for n in 0..u32::MAX {
                let id = format!("e-{round}-{writer}-{n}");
                let body = json!({"execution_id": id, "kind": "k", "queue": "q"});
                let answer = api.at(writer, Method::POST, EXECUTIONS, Some(&body)).await;
                if answer.is_ok_and(|answer| answer.ok()) {
                    acked.lock().expect("no panic").push(id);
                }
            }
        });
    }
    let enough = || async { (acked.lock().ok()?.len() >= 200).then_some(()) };
    wait::until("200 submissions", TIMEOUT, enough)
        .await
        .expect("progress");
    // Stall syncs first, so that any response that wrongly does not wait for its sync has time to reach the client.
    let pids = nodes.iter().filter_map(|i| cluster.pid(*i));
    let stalls: Vec<_> = pids
        .map(|pid| cluster.dir().join(format!("stall-{pid}")))
        .collect();
    for stall in &stalls {
        fs::write(stall, "").expect("written");
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    writers.shutdown().await;
    let mut dropped = 0;
    for (i, stall) in nodes.iter().zip(stalls) {
        cluster.kill(*i);
        fs::remove_file(stall).expect("removed");
        dropped += drop_unsynced(&cluster.data_dir(*i), &synced_lengths(cluster));
    }
    switch_on(cluster, nodes).await;
    let acked = acked.lock().expect("no panic").clone();
    for id in &acked {
        let path = format!("{EXECUTIONS}/{id}");
        let found = api.retry(Method::GET, &path, None, TIMEOUT).await;
        assert!(
            found.expect("an answer").ok(),
            "{id} was acknowledged and is lost"
        );
    }
    eprintln!(
        "{nodes:?}: {dropped} bytes dropped, {} acknowledged, none lost",
        acked.len()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_node_loses_nothing_in_a_power_cut() {
    cut_under_load(&mut watched(1).await, &[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_in_a_power_cut_of_the_leader_or_of_all() {
    let mut cluster = watched(3).await;
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    cut_under_load(&mut cluster, &[leader]).await;
    cut_under_load(&mut cluster, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_syncs_hang_gives_way_and_returns() {
    let cluster = watched(3).await;
    let old = cluster.leader(TIMEOUT).await.expect("a leader");
    let api = cluster
        .api()
        .expect("a client")
        .with_timeout(Duration::from_secs(2));
    let stall = cluster
        .dir()
        .join(format!("stall-{}", cluster.pid(old).expect("running")));
    fs::write(&stall, "").expect("written");
    let (other, job) = ((old + 1) % 3, json!({"kind": "k"}));
    let gave_way = || async {
        let submitted = api
            .at(other, Method::POST, EXECUTIONS, Some(&job))
            .await
            .ok()?;
        let status = api.at(other, Method::GET, "/v1/cluster", None).await.ok()?;
        let ready = api.at(old, Method::GET, "/readyz", None).await.ok()?;
        let is_replaced = status.body["leader"].as_u64()? != cluster.id(old);
        (submitted.ok() && is_replaced && ready.body["status"] == "not ok: disk").then_some(())
    };
    wait::until("another leader", TIMEOUT, gave_way)
        .await
        .expect("progress");
    fs::remove_file(stall).expect("removed");
    cluster.ready(TIMEOUT).await.expect("ready again");
}
