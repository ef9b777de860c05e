//! Provides the API requests that the black-box tests share: reading nodes' state, submitting jobs, and acting as a
//! worker.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::{Api, HttpResponse};
use crate::wait;

/// The API path of the default tenant's executions.
pub const EXECUTIONS: &str = "/v1/tenants/default/executions";
/// The API path of the default tenant's schedules.
pub const SCHEDULES: &str = "/v1/tenants/default/schedules";

/// Reads a numeric field, such as `applied_index`, from a node's own view of the cluster status.
pub async fn status_field(api: &Api, node: usize, name: &str) -> Option<u64> {
    let path = "/v1/cluster?consistency=stale";
    let answer = api.at(node, Method::GET, path, None).await.ok()?;
    answer.body.get(name)?.as_u64()
}

/// Waits until `nodes` have all applied the same log index, and returns it. Nothing may be written meanwhile.
///
/// # Errors
/// Fails if `deadline` passes.
pub async fn agree(api: &Api, nodes: &[usize], deadline: Duration) -> Result<u64, String> {
    let same = || async {
        let mut found = None;
        for node in nodes {
            let applied = status_field(api, *node, "applied_index").await?;
            if found.is_some_and(|found| found != applied) {
                return None;
            }
            found = Some(applied);
        }
        found
    };
    let (index, _) = wait::until("equal applied indexes", deadline, same).await?;
    Ok(index)
}

/// Lists one node's local state (`consistency=stale`): schedules, executions with payloads, queues and tenants.
///
/// # Errors
/// Fails if a request fails.
pub async fn local_state(api: &Api, node: usize) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for list in [
        format!("{SCHEDULES}?view=full"),
        format!("{EXECUTIONS}?view=full"),
        "/v1/queues?".to_owned(),
        "/v1/tenants?".to_owned(),
    ] {
        let mut cursor = String::new();
        loop {
            let path = format!("{list}&consistency=stale&page_size=200{cursor}");
            let page = api.at(node, Method::GET, &path, None).await?.success()?;
            all.extend(page["items"].as_array().cloned().unwrap_or_default());
            match page["next_cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
    }
    Ok(all)
}

/// Submits an execution, retrying on each node in turn. Give `body` an execution id to make the retries safe.
///
/// # Errors
/// Fails on a timeout, or if the request is rejected.
pub async fn submit(api: &Api, body: &Value) -> Result<Value, String> {
    let answer = api
        .retry(Method::POST, EXECUTIONS, Some(body), wait::TIMEOUT)
        .await?;
    answer.success()
}

/// Creates or replaces a schedule, with retries.
///
/// # Errors
/// See [`submit`].
pub async fn put_schedule(api: &Api, id: &str, body: &Value) -> Result<Value, String> {
    let path = format!("{SCHEDULES}/{id}");
    let answer = api
        .retry(Method::PUT, &path, Some(body), wait::TIMEOUT)
        .await?;
    answer.success()
}

/// Claims up to `max` executions from `queue`, waiting up to `wait_ms`. The result may be empty.
///
/// # Errors
/// Fails on a timeout, or if the request is rejected.
pub async fn claim(
    api: &Api,
    queue: &str,
    worker: &str,
    max: u32,
    wait_ms: u64,
    lease_ms: u64,
) -> Result<Vec<Value>, String> {
    let path = format!("/v1/queues/{queue}/leases:claim");
    let body = json!({
        "worker_id": worker, "max": max, "wait_ms": wait_ms, "lease_ms": lease_ms,
    });
    let answer = api
        .retry(Method::POST, &path, Some(&body), wait::TIMEOUT)
        .await?;
    let leases = answer.success()?;
    Ok(leases["leases"].as_array().cloned().unwrap_or_default())
}

/// Sends the lease request `call`, such as `complete` or `renew`, to `node`. Returns the full response.
///
/// # Errors
/// Fails if no response arrives.
pub async fn report(
    api: &Api,
    node: usize,
    call: &str,
    worker: &str,
    lease: &Value,
) -> Result<HttpResponse, String> {
    let item = json!({
        "execution_id": lease["execution_id"], "attempt": lease["attempt"],
        "fencing_token": lease["fencing_token"],
    });
    let body = json!({"worker_id": worker, "leases": [item]});
    let path = format!("/v1/leases:{call}");
    api.at(node, Method::POST, &path, Some(&body)).await
}

/// Completes a lease on any node that accepts the request, and returns the lease's result.
///
/// # Errors
/// Fails if no node accepts it in time.
pub async fn complete(api: &Api, worker: &str, lease: &Value) -> Result<Value, String> {
    let done = || async {
        for node in 0..api.count() {
            let answer = report(api, node, "complete", worker, lease).await;
            if let Some(answer) = answer.ok().filter(HttpResponse::ok) {
                return Some(answer.body["results"][0].clone());
            }
        }
        None
    };
    let (result, _) = wait::until("a report to be taken", wait::TIMEOUT, done).await?;
    Ok(result)
}

/// Stops `nodes` with SIGTERM, and checks each node's data offline with `store verify`.
///
/// # Errors
/// Fails if a node does not exit cleanly, or its data is inconsistent.
pub async fn stop_and_verify(cluster: &mut Cluster, nodes: &[usize]) -> Result<(), String> {
    for node in nodes {
        cluster.signal(*node, "TERM")?;
    }
    for node in nodes {
        let code = cluster.exited(*node, wait::TIMEOUT).await?;
        if code != 0 {
            return Err(format!(
                "node {} ended with {code}\n{}",
                cluster.id(*node),
                cluster.log_tail(*node)
            ));
        }
    }
    for node in nodes {
        let (code, report) = cluster.verify(*node)?;
        if code != 0 || report["sound"] != true {
            return Err(format!("node {}: {report}", cluster.id(*node)));
        }
    }
    Ok(())
}
