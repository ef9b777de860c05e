//! Records whether each node serves requests, and what `/readyz` and `punctual status` say about it.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use super::site::Site;
use super::{Case, LastingFault};
use crate::chaos::client::Request;
use crate::chaos::history::{HistoryOp, Outcome};
use crate::chaos::sleep_ms;

/// The timeout of a health check, as in the guide's HAProxy example.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between probes. They share the CPU with the clients whose delays the run measures.
const PAUSE_MS: i64 = 1000;

/// Records the result of `probe` again and again. It maps node ids to whether they seem healthy.
async fn repeat(site: &Site<'_>, f: &str, probe: impl AsyncFn() -> Value) {
    let history = &site.run.history;
    loop {
        let mut call = history.begin(HistoryOp::new("harness", "", f, json!({})));
        call.response = probe().await;
        call.outcome = Outcome::Ok;
        history.end(call);
        sleep_ms(PAUSE_MS).await;
    }
}

async fn watch_node(site: &Site<'_>, case: Case, place: usize) {
    let id = format!("n{}", place + 1);
    let succeeds = async |request: Request| site.run.servers.at(place, &request).await.is_ok();
    // Such a node may serve from memory for a while, but its operator needs to know.
    let has_no_disk = place == 0 && case.fault == LastingFault::DiskHang;
    let serves = async || {
        let job = json!({"kind": "probe", "delay": "1d"});
        json!({&id: !has_no_disk && succeeds(Request::post("/v1/tenants/default/executions", job)).await})
    };
    let is_ready = async || {
        let response = tokio::time::timeout(READY_TIMEOUT, succeeds(Request::get("/readyz"))).await;
        json!({&id: response.unwrap_or(false)})
    };
    tokio::join!(
        repeat(site, "serves", serves),
        repeat(site, "readyz", is_ready)
    );
}

/// Probes all nodes until it is dropped.
pub(super) async fn watch(site: &Site<'_>, case: Case) {
    let size = site.nodes.all.len();
    let status = async || {
        let said = site.cli("status").await.unwrap_or_default().to_lowercase();
        let unnamed =
            (1..=size).map(|id| (format!("n{id}"), !said.contains(&format!("node {id}"))));
        let mut result = Value::from_iter(unnamed);
        result["said"] = said.into();
        result
    };
    tokio::join!(
        repeat(site, "status", status),
        join_all((0..size).map(|place| watch_node(site, case, place)))
    );
}
