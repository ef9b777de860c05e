//! Tests mutual TLS between nodes.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::fs;

use jepsen::api_requests::{EXECUTIONS, submit};
use jepsen::cluster::Cluster;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_certificates_replicate_and_keep_out_one_without() {
    let dir = tempfile::tempdir().expect("a directory");
    let (own, key) = (dir.path().join("peer.pem"), dir.path().join("key.pem"));
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    fs::write(&own, made.cert.pem()).expect("written");
    fs::write(&key, made.signing_key.serialize_pem()).expect("written");
    let tls =
        format!("[peer_tls]\nca_file = {own:?}\ncertificate_file = {own:?}\nkey_file = {key:?}\n");
    let mut cluster = Cluster::start(3, &tls).await.expect("a cluster");
    let api = cluster.api().expect("a client");
    // Use a payload too large for a single TLS write.
    let payload = "x".repeat(200_000);
    let body = json!({"execution_id": "large", "kind": "k", "queue": "q", "payload": payload});
    submit(&api, &body).await.expect("a submission");
    let path = format!("{EXECUTIONS}/large");
    for node in 0..3 {
        let has_it = || async {
            let found = api.at(node, Method::GET, &path, None).await.ok()?;
            (found.body["payload"] == payload).then_some(())
        };
        wait::until("the payload", TIMEOUT, has_it)
            .await
            .expect("replicated");
    }

    cluster.kill(2);
    let config = fs::read_to_string(cluster.config(2)).expect("its configuration");
    fs::write(cluster.config(2), config.replace(&tls, "")).expect("written");
    cluster.spawn(2).expect("a process");
    let is_told = || async {
        cluster
            .log_has(0, "rejected a connection from another node: TLS failed")
            .then_some(())
    };
    wait::until("a refusal", TIMEOUT, is_told)
        .await
        .expect("a line in the log");
}
