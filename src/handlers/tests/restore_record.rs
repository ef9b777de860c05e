//! Tests the record that a restore leaves, and that a held cluster sends no message.

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse, each, request};
use punctual_api::access::AuthMode;
use punctual_api::dispatch::RequestOrigin;
use punctual_base::time::{Clock as _, Millis};

const ACKNOWLEDGE: &str = "/v1/cluster/restore:acknowledge";

async fn restored(old: &TestNode, is_held: bool) -> TestNode {
    old.settled().await;
    let wall = old.clock.wall().plus(Millis::hours(12));
    let new = TestNode::over(old.cluster.restored(wall, is_held), AuthMode::Off);
    new.settled().await;
    new
}

async fn send(node: &TestNode, method: &str, path: &str, body: &str) -> Value {
    let response = node.ask(method, path, body).await;
    assert!(response.status < 300, "{path}: {:#}", response.body);
    response.body
}

#[tokio::test]
async fn a_restore_is_a_warning_and_no_problem_until_it_is_acknowledged() {
    let old = TestNode::leading();
    // A cluster's time begins with its first write.
    send(&old, "PUT", "/v1/queues/mail", "{}").await;
    assert_eq!(
        send(&old, "POST", ACKNOWLEDGE, "").await["acknowledged"],
        false
    );
    let node = restored(&old, false).await;
    let overview = async || send(&node, "GET", "/v1/overview", "").await;
    send(&node, "POST", &format!("{ACKNOWLEDGE}?dry_run=true"), "").await;
    let shown = overview().await;
    assert_eq!(shown["concerns"], json!([]));
    assert_eq!(shown["warnings"][0]["code"], "cluster_restored");
    let metrics = crate::metrics::metrics_text(&node.api, true).unwrap();
    let counts = metrics
        .lines()
        .filter(|it| it.starts_with("punctual_problems{"));
    assert_eq!(Vec::from_iter(counts.map(|it| it.ends_with(" 0"))), [true]);

    assert_eq!(
        send(&node, "POST", ACKNOWLEDGE, "").await["acknowledged"],
        true
    );
    assert_eq!(overview().await["warnings"], Value::Null);
    node.cluster.check();

    let again = restored(&node, false).await;
    let shown = send(&again, "GET", "/v1/overview", "").await;
    assert_eq!(shown["warnings"][0]["code"], "cluster_restored");
    let audit = send(&again, "GET", "/v1/audit", "").await;
    let actions = each(audit["items"].as_array().unwrap(), "action");
    assert_eq!(
        actions
            .iter()
            .filter(|it| **it == "cluster.restore")
            .count(),
        2
    );
}

#[tokio::test]
async fn a_second_restore_keeps_a_lost_period_that_nobody_has_reviewed() {
    for (is_acknowledged, from) in [(false, "T08:00"), (true, "T20:00")] {
        let old = TestNode::leading();
        send(&old, "PUT", "/v1/queues/mail", "{}").await;
        let first = restored(&old, false).await;
        send(&first, "PUT", "/v1/queues/reports", "{}").await;
        if is_acknowledged {
            send(&first, "POST", ACKNOWLEDGE, "").await;
        }
        let second = restored(&first, false).await;
        let shown = send(&second, "GET", "/v1/overview", "").await;
        let detail = shown["warnings"][0]["detail"].as_str().unwrap();
        let start = format!("writes between 2026-03-01{from}");
        assert!(detail.contains(&start), "{detail}");
    }
}

#[tokio::test]
async fn a_message_from_the_backup_waits_for_the_end_of_the_hold() {
    let old = TestNode::leading();
    let channel = json!({"type": "webhook", "url": "https://hooks.example/ops"});
    send(
        &old,
        "PUT",
        "/v1/tenants/default/channels/ops",
        &channel.to_string(),
    )
    .await;
    let notify = json!({"channels": ["ops"], "on": ["failed"]});
    let job = json!({"kind": "mail", "retry": {"max_attempts": 1}, "notify": notify});
    send(
        &old,
        "POST",
        "/v1/tenants/default/executions",
        &job.to_string(),
    )
    .await;
    let claim = async |node: &TestNode, kind: &str| {
        // Only a node's built-in worker gets a message.
        let (label, value) = punctual_wire::http_call::LABEL;
        let labels = json!({label: value});
        let body = json!({"worker_id": "w", "queues": ["*"], "kinds": [kind], "labels": labels, "wait_ms": 20});
        let claim = request("POST", "/v1/leases:claim", body.to_string().as_bytes(), &[]);
        let claimed = TestResponse::of(node.api.respond(claim, RequestOrigin::Node).await);
        claimed.must(200).body["leases"][0].clone()
    };
    let lease = claim(&old, "mail").await;
    let item = json!({"execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"]});
    let report = json!({"worker_id": "w", "leases": [item]});
    send(&old, "POST", "/v1/leases:fail", &report.to_string()).await;

    for is_held in [true, false] {
        let node = restored(&old, is_held).await;
        let message = claim(&node, punctual_model::channel::KIND).await;
        assert_eq!(message.is_null(), is_held, "{message}");
    }
}
