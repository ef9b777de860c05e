//! Tests a single real node: acknowledged writes survive SIGKILL, and a stale fencing token is rejected.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use jepsen::bench::load::run_parallel;
use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const EXECUTIONS: &str = "/v1/tenants/default/executions";

async fn submit(api: &Api, id: &str, queue: &str) -> Result<(), String> {
    let body = json!({"execution_id": id, "kind": "test", "queue": queue, "payload": {"id": id}});
    api.post(EXECUTIONS, &body).await?.success().map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_work_survives_kill_nine() {
    let mut cluster = Cluster::start(1, "").await.expect("a node that starts");
    for round in 0..3 {
        let api = cluster.api().expect("a client");
        let acked: Arc<Mutex<Vec<String>>> = Arc::default();
        let (caller, log) = (api.clone(), Arc::clone(&acked));
        let load = run_parallel(100_000, 16, move |i| {
            let (api, log) = (caller.clone(), Arc::clone(&log));
            async move {
                let id = format!("r{round}-{i}");
                submit(&api, &id, "kept").await?;
                log.lock().map_err(|e| e.to_string())?.push(id);
                Ok(())
            }
        });
        let killer = async {
            let enough = || async { (acked.lock().ok()?.len() > 300).then_some(()) };
            wait::until("300 acknowledged submissions", TIMEOUT, enough)
                .await
                .expect("progress");
            cluster.kill(0);
        };
        let (load, ()) = tokio::join!(load, killer);
        assert!(load.is_err(), "the load ends because its node is gone");
        cluster.spawn(0).expect("a node that starts again");
        let back = cluster
            .ready(TIMEOUT)
            .await
            .expect("a node that is ready again");
        let acked = acked.lock().expect("no panic").clone();
        eprintln!(
            "round {round}: {} acknowledged, ready again after {back:?}",
            acked.len()
        );
        let api = cluster.api().expect("a client");
        for id in &acked {
            let answer = api
                .get(&format!("{EXECUTIONS}/{id}"))
                .await
                .expect("an answer");
            assert!(
                answer.ok(),
                "{id} was acknowledged and is lost: {} {}",
                answer.status,
                answer.body
            );
        }
    }
}

/// Opens a connection and sends nothing. Returns when the node closes the connection or exits.
async fn silent(address: String) {
    if let Ok(mut stream) = TcpStream::connect(address).await {
        let _closed = stream.read(&mut [0]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_survives_more_idle_connections_than_its_file_limit() {
    let mut cluster = Cluster::start(1, "").await.expect("a node that starts");
    cluster.kill(0);
    cluster.spawn_limited(0, 256).expect("a process");
    cluster.ready(TIMEOUT).await.expect("a node that is ready");
    let api = cluster.api().expect("a client");
    submit(&api, "before", "kept").await.expect("a submission");
    let address = cluster.url(0).replace("http://", "");
    let mut crowd = JoinSet::new();
    for _ in 0..300 {
        crowd.spawn(silent(address.clone()));
    }
    // The connection limit is reached, so the node closes the connections that have been idle longest.
    for _ in 48..300 {
        crowd.join_next().await;
    }
    // Use a new client. The node also closed the first client's connection, so a request on it could fail.
    let api = cluster.api().expect("a client");
    let during = submit(&api, "during", "kept").await;
    during.expect("a submission in the crowd");
    drop(crowd);
    cluster
        .ready(TIMEOUT)
        .await
        .expect("new connections work again");
    for id in ["before", "during"] {
        let path = format!("{EXECUTIONS}/{id}");
        assert!(api.get(&path).await.expect("an answer").ok(), "{id}");
    }
    assert!(cluster.log_has(0, "connections_max = 16384 is lowered to"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_may_open_too_few_files_says_so_instead_of_starting() {
    let mut cluster = Cluster::start(1, "").await.expect("a node that starts");
    cluster.kill(0);
    cluster.spawn_limited(0, 100).expect("a process");
    assert_eq!(cluster.exited(0, TIMEOUT).await, Ok(1));
    let said = cluster.log_tail(0);
    for words in ["may open 100 files", "ulimit -n", "LimitNOFILE"] {
        assert!(said.contains(words), "{said}");
    }
}

async fn claim_one(api: &Api, queue: &str, worker: &str, lease_ms: u64) -> Value {
    let path = format!("/v1/queues/{queue}/leases:claim");
    let body = json!({"worker_id": worker, "max": 1, "wait_ms": 20_000, "lease_ms": lease_ms});
    let answer = api
        .post(&path, &body)
        .await
        .expect("an answer")
        .success()
        .expect("a claim");
    answer["leases"][0].clone()
}

async fn complete(api: &Api, worker: &str, lease: &Value) -> Value {
    let item = json!({
        "execution_id": lease["execution_id"], "attempt": lease["attempt"],
        "fencing_token": lease["fencing_token"],
    });
    let body = json!({"worker_id": worker, "leases": [item]});
    let answer = api
        .post("/v1/leases:complete", &body)
        .await
        .expect("an answer");
    answer.success().expect("a well-formed report")["results"][0].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_token_is_rejected_after_another_worker_got_the_job() {
    let cluster = Cluster::start(1, "").await.expect("a node that starts");
    let api = cluster.api().expect("a client");
    let body = json!({
        "execution_id": "once", "kind": "test", "queue": "stale",
        "retry": {"initial_backoff": "0s", "max_attempts": 5},
    });
    api.post(EXECUTIONS, &body)
        .await
        .expect("an answer")
        .success()
        .expect("a submission");
    let first = claim_one(&api, "stale", "slow", 1_000).await;
    let second = claim_one(&api, "stale", "quick", 30_000).await;
    assert_eq!(first["execution_id"], "once");
    assert_eq!(
        second["execution_id"], "once",
        "the lost lease is given to another worker"
    );
    assert!(
        second["fencing_token"].as_u64() > first["fencing_token"].as_u64(),
        "tokens grow"
    );
    let late = complete(&api, "slow", &first).await;
    assert_eq!(
        (&late["status"], &late["reason"]),
        (&json!("lease_lost"), &json!("lease_expired"))
    );
    let done = complete(&api, "quick", &second).await;
    assert_eq!(
        (&done["status"], &done["state"]),
        (&json!("ok"), &json!("succeeded"))
    );
    let again = complete(&api, "quick", &second).await;
    assert_eq!(
        (&again["status"], &again["replayed"]),
        (&json!("ok"), &json!(true))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_cleanly_on_sigterm_and_verifies_offline() {
    let mut cluster = Cluster::start(1, "").await.expect("a node that starts");
    let api = cluster.api().expect("a client");
    let rule = json!({"rule": {"every": "1s"}, "queue": "ticks"});
    api.put("/v1/tenants/default/schedules/tick", &rule)
        .await
        .expect("an answer")
        .success()
        .expect("a schedule");
    for i in 0..50 {
        submit(&api, &format!("v{i}"), "verify")
            .await
            .expect("a submission");
    }
    let lease = claim_one(&api, "verify", "w", 60_000).await;
    assert_eq!(complete(&api, "w", &lease).await["status"], "ok");
    cluster.signal(0, "TERM").expect("a signal");
    let code = cluster.exited(0, TIMEOUT).await.expect("a node that stops");
    assert_eq!(code, 0, "{}", cluster.log_tail(0));
    let out = std::process::Command::new(jepsen::cluster::binary())
        .args(["store", "verify", "--data-dir"])
        .arg(cluster.data_dir(0))
        .output()
        .expect("the verifier runs");
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    assert!(
        out.status.success(),
        "{text}\n{}",
        String::from_utf8_lossy(&out.stderr)
    );
    cluster.spawn(0).expect("a node that starts again");
    cluster
        .ready(TIMEOUT)
        .await
        .expect("a node that is ready again");
    let api = cluster.api().expect("a client");
    let answer = api
        .at(0, Method::GET, &format!("{EXECUTIONS}/v7"), None)
        .await
        .expect("an answer");
    assert!(answer.ok());
}
