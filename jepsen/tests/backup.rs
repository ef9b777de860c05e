//! Tests disaster recovery: takes a backup under load, destroys the cluster, restores it, and compares the result with
//! the acknowledged writes.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use jepsen::api_requests::{
    EXECUTIONS, SCHEDULES, agree, claim, complete, put_schedule, stop_and_verify, submit,
};
use jepsen::bench::load::run_parallel;
use jepsen::cluster::{Cluster, TOKEN, binary};
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};

fn cli(words: &[&str]) -> (i32, Value, String) {
    let words = [words, &["-o", "json"]].concat();
    let (code, out, errors) = Cluster::run(&words).expect("the command line runs");
    (code, serde_json::from_str(&out).unwrap_or_default(), errors)
}

/// How many executions the schedule `tick` made.
async fn created(api: &Api) -> u64 {
    let path = format!("{SCHEDULES}/tick");
    let answer = api.retry(Method::GET, &path, None, TIMEOUT).await;
    let found = answer.expect("an answer").success().expect("the schedule");
    found["status"]["created_count"].as_u64().unwrap_or(0)
}

/// The acknowledged submissions: each execution as returned by the API, and the log index of its write.
type AcknowledgedWrites = Arc<Mutex<Vec<(Value, u64)>>>;

/// Submits until the nodes are gone. Nobody claims the queue, so each execution stays as it is.
async fn load(api: &Api, acked: &AcknowledgedWrites) {
    let (api, acked) = (api.clone(), Arc::clone(acked));
    let _ends_when_the_nodes_are_gone = run_parallel(100_000, 8, move |i| {
        let (api, acked) = (api.clone(), Arc::clone(&acked));
        async move {
            let body = json!({"kind": "k", "queue": "kept", "payload": {"n": i}});
            let answer = api.at(i % 3, Method::POST, EXECUTIONS, Some(&body)).await?;
            let index = answer.number("x-log-index").ok_or("no index")?;
            let mut made = answer.success()?;
            // Responses to writes omit the payload, and indicate that with the `view` field.
            made["payload"] = body["payload"].clone();
            made.as_object_mut().ok_or("no object")?.remove("view");
            acked.lock().map_err(|e| e.to_string())?.push((made, index));
            Ok(())
        }
    })
    .await;
}

/// Takes a backup under load, and then destroys every node. Returns the backup's path and log index.
async fn back_up_and_destroy(
    cluster: &mut Cluster,
    shelf: &Path,
    acked: &AcknowledgedWrites,
) -> (String, u64) {
    let enough =
        |count: usize| move || async move { (acked.lock().ok()?.len() > count).then_some(()) };
    wait::until("200 submissions", TIMEOUT, enough(200))
        .await
        .expect("progress");
    let (server, shelf) = (cluster.url(1), shelf.to_string_lossy().into_owned());
    let taking = tokio::task::spawn_blocking(move || {
        cli(&["--server", &server, "backup", "create", &shelf])
    });
    let (code, made, errors) = taking.await.expect("no panic");
    assert_eq!(code, 0, "{errors}");
    let now = acked.lock().expect("no panic").len();
    wait::until("200 more", TIMEOUT, enough(now + 200))
        .await
        .expect("progress");
    for i in 0..3 {
        cluster.kill(i);
        std::fs::remove_dir_all(cluster.data_dir(i)).expect("destroyed");
    }
    let path = made["path"].as_str().expect("a path").to_owned();
    (path, made["log_index"].as_u64().expect("an index"))
}

/// Asserts that all writes acknowledged up to `index` exist unchanged, and that no later write exists.
async fn assert_exact(api: &Api, acked: &[(Value, u64)], index: u64) {
    let mut kept = 0;
    for (made, at) in acked {
        let id = made["execution_id"].as_str().expect("an id");
        let path = format!("{EXECUTIONS}/{id}");
        let answer = api.at(0, Method::GET, &path, None).await;
        let answer = answer.expect("an answer");
        if *at <= index {
            assert_eq!(answer.body, *made, "of {at}; the backup ends at {index}");
            kept += 1;
        } else {
            assert_eq!(
                answer.status, 404,
                "{id} of {at}; the backup ends at {index}"
            );
        }
    }
    let lost = acked.len() - kept;
    eprintln!("{kept} submissions before the backup are there, {lost} after it are not");
    assert!(kept > 200 && lost > 0);
}

/// Adds two empty nodes to the restored node, reusing the old node ids. Returns the indexes of all three.
async fn grow(cluster: &mut Cluster) -> Vec<usize> {
    let mut nodes = vec![0];
    for id in [2, 3] {
        let node = cluster.prepare_joining(id, "").await.expect("prepared");
        cluster.spawn(node).expect("a process");
        let added = || async { (add(cluster, node).0 == 0).then_some(()) };
        wait::until("a node to be added", TIMEOUT, added)
            .await
            .expect("added");
        nodes.push(node);
    }
    nodes
}

fn add(cluster: &Cluster, node: usize) -> (i32, Value, String) {
    let id = cluster.id(node).to_string();
    let (server, peer, url) = (cluster.url(0), cluster.peer(node), cluster.url(node));
    cli(&[
        "--server",
        &server,
        "cluster",
        "add-member",
        "--node",
        &id,
        "--peer",
        &peer,
        "--api",
        &url,
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_was_destroyed_goes_on_from_its_backup() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    let tick = json!({"rule": {"every": "1s"}, "queue": "ticks", "kind": "tick"});
    put_schedule(&api, "tick", &tick).await.expect("a schedule");
    let body = json!({"execution_id": "running", "kind": "k", "queue": "q", "retry": {"initial_backoff": "1s"}});
    submit(&api, &body).await.expect("a submission");
    let old = claim(&api, "q", "w", 1, 5_000, 600_000)
        .await
        .expect("a lease")
        .remove(0);

    let acked = AcknowledgedWrites::default();
    let shelf = cluster.dir().join("backups");
    let ((), (backup, index)) = tokio::join!(
        load(&api, &acked),
        back_up_and_destroy(&mut cluster, &shelf, &acked)
    );
    let (code, checked, errors) = cli(&["backup", "verify", &backup]);
    assert_eq!((code, &checked["sound"]), (0, &json!(true)), "{errors}");

    let config = cluster.config(0).to_string_lossy().into_owned();
    let (code, made, errors) = cli(&["backup", "restore", &backup, "--config", &config]);
    assert_eq!(code, 0, "{errors}");
    assert_eq!(made["leased"][0]["execution_id"], "running", "{made}");
    let (again, _, errors) = cli(&["backup", "restore", &backup, "--config", &config]);
    assert!(again == 1 && errors.contains("not empty"), "{errors}");
    cluster.spawn(0).expect("a process");
    cluster.ready(TIMEOUT).await.expect("a node that serves");
    let acked = acked.lock().expect("no panic").clone();
    assert_exact(&api, &acked, index).await;

    // The lease from before the backup is rejected, and another worker gets the job with a higher fencing token.
    let word = complete(&api, "w", &old).await.expect("an answer");
    let expired = (&json!("lease_lost"), &json!("lease_expired"));
    assert_eq!((&word["status"], &word["reason"]), expired, "{word}");
    let new = claim(&api, "q", "v", 1, 15_000, 60_000)
        .await
        .expect("a lease")
        .remove(0);
    assert_eq!(
        (&new["execution_id"], &new["attempt"]),
        (&json!("running"), &json!(2))
    );
    let token = |lease: &Value| lease["fencing_token"].as_u64().expect("a token");
    let highest = acked.iter().map(|(_, at)| *at).max().unwrap_or(0);
    assert!(token(&new) > highest.max(token(&old)), "{new}");
    let before = created(&api).await;
    let fires = || async { (created(&api).await > before + 1).then_some(()) };
    wait::until("the schedule to fire on", TIMEOUT, fires)
        .await
        .expect("fired");

    let nodes = grow(&mut cluster).await;
    let path = format!("{SCHEDULES}/tick");
    let deleted = api.at(0, Method::DELETE, &path, None).await;
    assert!(deleted.expect("an answer").ok(), "nothing is written now");
    let api = cluster.api().expect("a client");
    agree(&api, &nodes, TIMEOUT).await.expect("equal indexes");
    stop_and_verify(&mut cluster, &nodes)
        .await
        .expect("sound data on every node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_does_not_fit_leaves_nothing_behind() {
    let cluster = Cluster::start(1, "").await.expect("a node that starts");
    let api = cluster.api().expect("a client");
    submit(&api, &json!({"kind": "k"}))
        .await
        .expect("a submission");
    let shelf = cluster.dir().join("backups");
    // Limit files to one block, to imitate a full disk.
    let shell = "trap '' XFSZ; ulimit -f 1; exec \"$0\" \"$@\"";
    let out = Command::new("sh")
        .args(["-c", shell])
        .arg(binary())
        .args(["--server", &cluster.url(0), "backup", "create"])
        .arg(&shelf)
        .env("PUNCTUAL_TOKEN", TOKEN)
        .output()
        .expect("a shell");
    let errors = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1), "{errors}");
    assert!(errors.contains("File too large"), "{errors}");
    assert_eq!(std::fs::read_dir(&shelf).expect("a directory").count(), 0);
}
