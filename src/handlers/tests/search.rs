//! Tests searching for executions by id and end time, and how long they are retained.

use serde_json::json;

use super::two_nodes::EXECUTIONS;
use crate::testing::{TestNode, each};
use punctual_base::time::Millis;

async fn submit(node: &TestNode, id: &str, queue: &str, cancels: bool) {
    let body = json!({"execution_id": id, "kind": "a", "queue": queue});
    node.ask("POST", EXECUTIONS, &body.to_string())
        .await
        .must(201);
    if cancels {
        node.ask("POST", &format!("{EXECUTIONS}/{id}:cancel"), "")
            .await
            .must(200);
    }
}

async fn found(node: &TestNode, query: &str) -> String {
    each(
        &node.pages(&format!("{EXECUTIONS}?{query}"), 1).await,
        "execution_id",
    )
    .join(" ")
}

#[tokio::test]
async fn executions_are_found_by_prefix_and_by_their_end() {
    let node = TestNode::leading();
    for (id, cancels) in [
        ("inv-1", true),
        ("inv-2", true),
        ("job", true),
        ("inv", false),
        ("inv-3", false),
        ("in", false),
    ] {
        submit(&node, id, "q", cancels).await;
        node.wait(Millis::minutes(1));
    }
    assert_eq!(found(&node, "prefix=inv").await, "inv-3 inv inv-2 inv-1");
    assert_eq!(found(&node, "contains=NV-").await, "inv-3 inv-2 inv-1");
    assert_eq!(found(&node, "contains=A&prefix=j").await, "job");
    assert_eq!(found(&node, "contains=z").await, "");
    assert_eq!(
        found(&node, "finished_from=2026-03-01T08:01:00Z").await,
        "job inv-2"
    );
    assert_eq!(
        found(&node, "finished_to=2026-03-01T08:01:00Z").await,
        "inv-1"
    );
    for (list, from, to) in [
        (EXECUTIONS, "due_from", "due_to"),
        (EXECUTIONS, "finished_from", "finished_to"),
        ("/v1/audit", "since", "until"),
    ] {
        let target = format!("{list}?{from}=2026-03-02T00:00:00Z&{to}=2026-03-01T00:00:00Z");
        assert_eq!(
            node.ask("GET", &target, "").await.must(400).pointer(),
            format!("query:{from}")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenants_retention_holds_where_the_queue_has_none() {
    let node = TestNode::leading();
    let put = node
        .ask(
            "PUT",
            "/v1/tenants/default",
            r#"{"retention":{"other":"1h"}}"#,
        )
        .await;
    assert_eq!(put.must(200).body["retention"]["other"], "1h");
    node.ask("PUT", "/v1/queues/own", r#"{"retention":{"other":"1d"}}"#)
        .await
        .must(201);
    submit(&node, "short", "q", true).await;
    submit(&node, "long", "own", true).await;
    node.wait(Millis::hours(2));
    // Write something, because the time that retention uses advances only with new Raft entries.
    node.ask("PUT", "/v1/queues/later", "{}").await.must(201);
    assert_eq!(found(&node, "kind=a").await, "long");
}

#[tokio::test]
async fn defaults_are_served_with_the_limits() {
    let limits = TestNode::leading()
        .ask("GET", "/v1/limits", "")
        .await
        .must(200)
        .body;
    let served = ["QueueRetention.succeeded", "query.page_size", "query.hold"]
        .map(|name| &limits["defaults"][name]);
    assert_eq!(json!(served), json!(["3d", 100, "1d"]));
}

#[tokio::test]
async fn unlisted_executions_appear_only_when_a_filter_asks_for_them() {
    let node = TestNode::leading();
    submit(&node, "job", "q", false).await;
    let ping = json!({"execution_id": "ping", "kind": "a", "queue": "c", "labels": {"punctual.unlisted": ""}});
    node.ask("POST", EXECUTIONS, &ping.to_string())
        .await
        .must(201);
    assert_eq!(found(&node, "state=ready").await, "job");
    assert_eq!(found(&node, "queue=c").await, "ping");
    node.wait(Millis::hours(1));
    let problems = node
        .ask("GET", "/v1/problems", "")
        .await
        .must(200)
        .body
        .to_string();
    assert!(
        problems.contains("queue q") && !problems.contains("queue c"),
        "{problems}"
    );
}

#[tokio::test]
async fn a_transient_job_leaves_no_history_unless_another_job_waits_for_it() {
    let node = TestNode::leading();
    let labels = json!({"punctual.transient": ""});
    for body in [
        json!({"execution_id": "message", "kind": "a", "labels": labels}),
        json!({"execution_id": "parent", "kind": "a", "labels": labels}),
        json!({"execution_id": "child", "kind": "b", "after": ["parent"]}),
    ] {
        node.ask("POST", EXECUTIONS, &body.to_string())
            .await
            .must(201);
    }
    for id in ["message", "parent"] {
        node.ask("POST", &format!("{EXECUTIONS}/{id}:cancel"), "")
            .await
            .must(200);
    }
    assert_eq!(found(&node, "kind=a").await, "parent");
}
