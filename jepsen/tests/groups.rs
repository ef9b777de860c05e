//! Tests chained schedules, batches and runs on every host, on real nodes whose leaders are killed.

#![allow(clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod batches;
mod chains;
mod hosts;

use std::sync::atomic::{AtomicU64, Ordering};

use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};

const BATCHES: &str = "/v1/tenants/default/batches";

/// A new value for a request id or an idempotency key.
fn unique() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("request-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Sends a request to one node after another, until one of them accepts or rejects it.
async fn send(
    api: &Api,
    method: Method,
    path: &str,
    body: Option<&Value>,
    headers: &[(&str, &str)],
) -> Value {
    let mut node = 0;
    let attempt = || {
        node += 1;
        let request = api.at_with(node, method.clone(), path, body, headers);
        async {
            request.await.ok().filter(|response| {
                !response.status.is_server_error()
                    && response.status.as_u16() != 429
                    && response.body["code"] != "idempotency_in_progress"
            })
        }
    };
    let (response, _) = wait::until(path, TIMEOUT, attempt)
        .await
        .expect("a response");
    response.success().expect(path)
}

async fn get(api: &Api, path: &str) -> Value {
    send(api, Method::GET, path, None, &[]).await
}

/// Sends a POST request that is safe to repeat, with retries.
async fn post(api: &Api, path: &str, body: &Value) -> Value {
    send(api, Method::POST, path, Some(body), &[]).await
}

/// Sends a POST request with an idempotency key, so that it takes effect only once despite retries.
async fn post_once(api: &Api, path: &str, body: Option<&Value>) -> Value {
    let key = unique();
    send(api, Method::POST, path, body, &[("idempotency-key", &key)]).await
}

/// All items of a list. `path` must have a query.
async fn list(api: &Api, path: &str) -> Vec<Value> {
    let (mut items, mut next) = (Vec::new(), path.to_owned());
    loop {
        let page = get(api, &next).await;
        items.extend(page["items"].as_array().expect("a page").clone());
        match page["next_cursor"].as_str() {
            Some(cursor) => next = format!("{path}&cursor={cursor}"),
            None => return items,
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Claims up to `max` jobs of the default queue. If the response is lost, the repeated request returns the same leases.
async fn claim(api: &Api, max: u32) -> Vec<Value> {
    let body = json!({
        "worker_id": "test", "request_id": unique(), "max": max, "wait_ms": 0, "lease_ms": 600_000,
    });
    let claimed = post(api, "/v1/queues/default/leases:claim", &body).await;
    claimed["leases"].as_array().expect("leases").clone()
}

/// Completes or fails `leases`, as `action` says. The fields in `more` are added to each report.
async fn report(api: &Api, action: &str, leases: &[Value], more: &Value) {
    let item = |lease: &Value| {
        let mut item = more.clone();
        for field in ["execution_id", "attempt", "fencing_token"] {
            item[field] = lease[field].clone();
        }
        item
    };
    let items: Vec<_> = leases.iter().map(item).collect();
    let body = json!({"worker_id": "test", "leases": items});
    let reported = post(api, &format!("/v1/leases:{action}"), &body).await;
    for result in reported["results"].as_array().expect("results") {
        assert_eq!(result["status"], "ok", "{result}");
    }
}

/// Kills the leader with SIGKILL, and starts it again.
async fn kill_leader(cluster: &mut Cluster) {
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    cluster.kill(leader);
    cluster.spawn(leader).expect("a process");
    cluster.ready(TIMEOUT).await.expect("a new leader");
}
