//! Tests a node that starts with a wrong wall clock, which is corrected later.

#![cfg(target_os = "linux")]
#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::fs;

use jepsen::api_requests::submit;
use jepsen::cluster::{Cluster, command};
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};

fn crash(cluster: &mut Cluster) {
    cluster.kill(0);
    let mut node = command();
    node.env("LD_PRELOAD", cluster.dir().join("clocks.so"))
        .env("AHEAD", cluster.dir().join("ahead"));
    cluster.spawn_as(0, node, &[]).expect("a process");
}

/// Waits until the `confirmed` flag of the leader's clock has the given value, and returns the clock status.
async fn clock(api: &Api, confirmed: bool) -> Value {
    let look = || async {
        let answer = api.at(0, Method::GET, "/v1/cluster", None).await.ok()?;
        Some(answer.body["clock"].clone()).filter(|clock| clock["confirmed"] == confirmed)
    };
    wait::until("the clock to be judged", TIMEOUT, look)
        .await
        .expect("judged")
        .0
}

async fn accept(api: &Api) -> Value {
    clock(api, false).await;
    api.retry(Method::POST, "/v1/cluster:accept-clock", None, TIMEOUT)
        .await
        .expect("an answer");
    clock(api, true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_makes_a_node_forget_neither_its_time_nor_a_correction() {
    let mut cluster = Cluster::start(1, "").await.expect("a node");
    cluster.compile_preload("clocks").await.expect("a library");
    let api = cluster.api().expect("a client");
    submit(&api, &json!({"kind": "k"})).await.expect("a write");
    let kept = || async {
        cluster
            .data_dir(0)
            .join("trusted-time")
            .exists()
            .then_some(())
    };
    wait::until("trusted time", TIMEOUT, kept)
        .await
        .expect("kept");
    let ahead = cluster.dir().join("ahead");
    fs::write(&ahead, [0; 7_200]).expect("written");
    crash(&mut cluster);
    assert_eq!(accept(&api).await["corrected_ms"], 0, "as an outage");
    fs::write(&ahead, "").expect("written");
    let by = accept(&api).await["corrected_ms"]
        .as_i64()
        .expect("a number");
    assert!(by.abs_diff(-7_200_000) < 60_000, "{by}");
    crash(&mut cluster);
    // The time saved just before the crash may be from before or after the correction. `accept-clock` handles both.
    api.retry(Method::POST, "/v1/cluster:accept-clock", None, TIMEOUT)
        .await
        .expect("an answer");
    assert_eq!(clock(&api, true).await["corrected_ms"], by);
}
