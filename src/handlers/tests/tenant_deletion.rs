//! Tests deleting a tenant: the waiting period before data is removed, aborting the deletion, and the data that
//! remains.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::two_nodes::{TwoNodeFixture, reference};
use crate::testing::each;
use punctual_store::{Direction, Family, KeyRange};

const T: &str = "/v1/tenants/t";

/// Creates the tenant `t` with a schedule, a concurrency key, a dead letter, a lease and 150 ready executions.
async fn with_tenant(seed: u64) -> TwoNodeFixture {
    let nodes = TwoNodeFixture::two(seed).await;
    let item = |n| json!({"execution_id": format!("e{n}"), "kind": "a", "queue": "q", "payload": "private", "retry": {"max_attempts": 1}});
    let items: Vec<_> = (0..152).map(item).collect();
    for (method, rest, body) in [
        ("PUT", "", json!({})),
        ("PUT", "/keys/private", json!({"max_leased": 1})),
        ("PUT", "/keys/private/brake", json!({})),
        (
            "PUT",
            "/schedules/s",
            json!({"rule": {"every": "5s"}, "payload": "private"}),
        ),
        ("POST", "/executions:batch", json!({"items": items})),
    ] {
        nodes.good(&format!("{method} {T}{rest}"), &body).await;
    }
    let mut lease = reference(&nodes.claim(0, "w", 2, 1_000).await[0]);
    lease["error"] = json!({"type": "private"});
    nodes.report("w", "fail", &[lease]).await;
    nodes
}

async fn delete(nodes: &TwoNodeFixture, hold: &str) -> String {
    let begun = nodes
        .ask(1, "DELETE", &format!("{T}?hold={hold}"), &Value::Null)
        .await
        .must(202);
    format!(
        "/v1/operations/{}",
        begun.body["operation"].as_str().unwrap()
    )
}

#[tokio::test(start_paused = true)]
async fn during_the_hold_nothing_changes_and_an_abort_brings_the_tenant_back() {
    let nodes = with_tenant(1).await;
    nodes
        .ask(0, "DELETE", "/v1/tenants/default", &Value::Null)
        .await
        .must(409);
    nodes
        .ask(0, "DELETE", &format!("{T}?hold=91d"), &Value::Null)
        .await
        .must(400);
    let operation = delete(&nodes, "1m").await;
    assert_eq!(delete(&nodes, "0s").await, operation);
    for (method, rest, body) in [
        ("PUT", "", json!({})),
        ("POST", ":resume", json!({})),
        ("POST", "/executions", json!({"kind": "a"})),
        ("PUT", "/schedules/new", json!({"rule": {"every": "5s"}})),
    ] {
        let refused = nodes.ask(0, method, &format!("{T}{rest}"), &body).await;
        assert_eq!(refused.must(409).code(), "tenant_deleting", "{rest}");
    }
    assert!(nodes.claim(0, "w", 1, 50_000).await.is_empty());
    nodes
        .good(&format!("POST {operation}:abort"), &Value::Null)
        .await;
    nodes.cluster.pass(20_000).await;
    assert_eq!(nodes.claim(0, "w", 200, 1_000).await.len(), 150);
    nodes
        .good(&format!("GET {T}/schedules/s"), &Value::Null)
        .await;
}

#[tokio::test(start_paused = true)]
async fn after_the_hold_all_but_the_audit_log_is_deleted_despite_a_leader_change() {
    let nodes = with_tenant(2).await;
    nodes.submit("e0").await;
    let operation = format!("GET {}", delete(&nodes, "6s").await);
    let read = async |call: &str| nodes.good(call, &Value::Null).await;
    nodes.cluster.pass(5_900).await;
    while read(&operation).await["done"] == 0 {
        nodes.cluster.pass(20).await;
    }
    assert_eq!(read(&operation).await["state"], "running");
    nodes.cluster.elect(1);
    nodes.cluster.pass(10_000).await;
    assert_eq!(read(&operation).await["state"], "done");
    nodes.ask(0, "GET", T, &Value::Null).await.must(404);
    let (view, ..) = nodes.cluster.replica().view();
    for family in [Family::Meta, Family::Live, Family::History] {
        let mut look = |key: &[u8], bytes: &[u8]| {
            let is_private = String::from_utf8_lossy(&[key, bytes].concat()).contains("private");
            assert!(!is_private || key[9] == b'A', "{family:?} {key:?}");
            std::ops::ControlFlow::Continue(())
        };
        view.scan(
            family,
            &KeyRange::prefix(&[]),
            Direction::Forward,
            &mut look,
        )
        .unwrap();
    }
    let audit = read("GET /v1/audit?tenant=t&object=tenant,schedule").await;
    assert_eq!(
        each(audit["items"].as_array().unwrap(), "action"),
        [
            "tenant.removed",
            "schedule.delete",
            "tenant.delete",
            "tenant.put"
        ]
    );
    nodes.good(&format!("PUT {T}"), &json!({})).await;
    assert_eq!(
        read(&format!("GET {T}/executions")).await["items"],
        json!([])
    );
    assert_eq!(nodes.claim(0, "w", 5, 1_000).await[0]["tenant"], "default");
    nodes.cluster.check();
}

#[tokio::test]
async fn a_tenant_cannot_call_its_own_deletion_off() {
    let (node, root) = guarded().await;
    let own = created(
        &node,
        &root,
        r#"{"token":"o","roles":["operator"],"tenants":["a-1"]}"#,
    )
    .await;
    let begun = ask(&node, &root, "DELETE", "/v1/tenants/a-1", "")
        .await
        .must(202);
    let abort = format!(
        "/v1/operations/{}:abort",
        begun.body["operation"].as_str().unwrap()
    );
    ask(&node, &own, "POST", &abort, "").await.must(403);
    ask(&node, &root, "POST", &abort, "").await.must(200);
}
