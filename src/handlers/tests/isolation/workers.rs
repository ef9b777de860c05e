//! Tests that a worker belongs to the tenants of its token, and that other tenants cannot affect it.

use serde_json::{Value, json};

use super::{post, tenant_token};
use crate::testing::{TestNode, TestResponse, each, request};
use crate::tests::access::{ask, created, guarded};
use punctual_api::access::Credential;
use punctual_api::dispatch::RequestOrigin;
use punctual_api::request::Request;

fn claim_body(worker: &str) -> Value {
    json!({"worker_id": worker, "queues": ["q"], "wait_ms": 0, "slots": 1})
}

async fn claim(node: &TestNode, token: &str, worker: &str) -> Value {
    let claimed = post(node, token, "/v1/leases:claim", claim_body(worker)).await;
    claimed.must(200).body
}

/// Requests jobs without a token, as a node's built-in worker does.
async fn claim_as_node(node: &TestNode) -> Value {
    let body = claim_body("node-1").to_string();
    let request = Request {
        credential: Credential::Vouched,
        ..request("POST", "/v1/leases:claim", body.as_bytes(), &[])
    };
    let reply = node.api.respond(request, RequestOrigin::Node).await;
    TestResponse::of(reply).must(200).body
}

async fn submit(node: &TestNode, root: &str, tenant: &str) {
    let path = format!("/v1/tenants/{tenant}/executions");
    let work = json!({"kind": "k", "queue": "q"});
    post(node, root, &path, work).await.must(201);
}

fn tenants(claimed: &Value) -> Vec<&str> {
    each(claimed["leases"].as_array().unwrap(), "tenant")
}

#[tokio::test]
async fn a_tenant_cannot_see_or_stop_other_workers() {
    let (node, root) = guarded().await;
    let a = tenant_token(&node, &root, "a-1").await;
    let b = tenant_token(&node, &root, "b-1").await;
    claim(&node, &a, "mine").await;
    claim(&node, &b, "theirs").await;
    claim(&node, &root, "shared").await;
    claim_as_node(&node).await;
    let listed = ask(&node, &a, "GET", "/v1/workers", "").await.must(200);
    let listed = listed.body["items"].as_array().unwrap();
    assert_eq!(each(listed, "worker_id"), ["mine"]);
    for (worker, status) in [
        ("theirs", 404),
        ("shared", 404),
        ("node-1", 404),
        ("mine", 200),
    ] {
        let path = format!("/v1/workers/{worker}");
        let drained = ask(&node, &a, "POST", &format!("{path}:drain"), "").await;
        drained.must(status);
        ask(&node, &a, "DELETE", &path, "").await.must(status);
    }
    assert_eq!(claim(&node, &b, "theirs").await["drain"], false);
}

#[tokio::test]
async fn only_an_operator_can_drain_the_worker_of_a_node() {
    let (node, root) = guarded().await;
    claim_as_node(&node).await;
    for (role, status) in [("worker", 404), ("operator", 200)] {
        let body = json!({"token": role, "roles": ["viewer", role]}).to_string();
        let token = created(&node, &root, &body).await;
        let drained = ask(&node, &token, "POST", "/v1/workers/node-1:drain", "").await;
        drained.must(status);
        assert_eq!(claim_as_node(&node).await["drain"], status == 200);
    }
    let audit = ask(&node, &root, "GET", "/v1/audit?object=worker", "")
        .await
        .must(200);
    let records = audit.body["items"].as_array().unwrap();
    assert_eq!(
        (each(records, "actor"), each(records, "id")),
        (vec!["operator"], vec!["node-1"])
    );
}

#[tokio::test]
async fn tenants_that_use_the_same_worker_id_do_not_affect_each_other() {
    let (node, root) = guarded().await;
    let a = tenant_token(&node, &root, "a-1").await;
    let b = tenant_token(&node, &root, "b-1").await;
    submit(&node, &root, "a-1").await;
    submit(&node, &root, "b-1").await;
    assert_eq!(tenants(&claim(&node, &a, "w").await), ["a-1"]);
    assert_eq!(tenants(&claim(&node, &b, "w").await), ["b-1"]);
    let first = ask(&node, &root, "GET", "/v1/workers?page_size=1", "").await;
    let cursor = first.body["next_cursor"].as_str().unwrap();
    let second = ask(
        &node,
        &root,
        "GET",
        &format!("/v1/workers?cursor={cursor}"),
        "",
    )
    .await;
    assert_eq!(second.body["items"][0]["leased"], 1);
    let drained = ask(&node, &a, "POST", "/v1/workers/w:drain", "").await;
    drained.must(200);
    assert_eq!(claim(&node, &a, "w").await["drain"], true);
    assert_eq!(claim(&node, &b, "w").await["drain"], false);
    let signed_off = ask(&node, &a, "DELETE", "/v1/workers/w", "").await;
    assert_eq!(signed_off.must(200).body["released"], 1);
    assert_eq!(node.api.replica.memory().leases.len(), 1);
}

#[tokio::test]
async fn a_tenant_cannot_use_up_the_slots_of_a_shared_worker() {
    let (node, root) = guarded().await;
    let a = tenant_token(&node, &root, "a-1").await;
    submit(&node, &root, "a-1").await;
    assert_eq!(tenants(&claim(&node, &a, "node-1").await), ["a-1"]);
    submit(&node, &root, "b-1").await;
    submit(&node, &root, "b-1").await;
    assert_eq!(tenants(&claim_as_node(&node).await), ["b-1"]);
    assert!(tenants(&claim_as_node(&node).await).is_empty());
}

#[tokio::test]
async fn an_execution_with_the_same_id_in_another_tenant_does_not_block_reports() {
    let (node, root) = guarded().await;
    let mut held = Vec::new();
    for tenant in ["a-1", "b-1"] {
        let token = tenant_token(&node, &root, tenant).await;
        let work = json!({"execution_id": "nightly", "kind": "k", "queue": "q"});
        let path = format!("/v1/tenants/{tenant}/executions");
        post(&node, &token, &path, work).await.must(201);
        let fencing_token = claim(&node, &token, "w").await["leases"][0]["fencing_token"].clone();
        let lease =
            json!({"execution_id": "nightly", "attempt": 1, "fencing_token": fencing_token});
        held.push((token, json!({"worker_id": "w", "leases": [lease]})));
    }
    for (caller, lease, left) in [(0, 1, 2), (1, 1, 1), (0, 0, 0)] {
        let body = held[lease].1.clone();
        post(&node, &held[caller].0, "/v1/leases:complete", body)
            .await
            .must(200);
        assert_eq!(node.api.replica.memory().leases.len(), left);
    }
}

#[tokio::test]
async fn a_full_queue_names_only_the_blockers_of_the_same_tenant() {
    let (node, root) = guarded().await;
    ask(&node, &root, "PUT", "/v1/queues/q", r#"{"max_leased": 2}"#)
        .await
        .must(201);
    for (tenant, id) in [("b-1", "theirs"), ("a-1", "running"), ("a-1", "waiting")] {
        let work = json!({"execution_id": id, "kind": "k", "queue": "q"});
        let path = format!("/v1/tenants/{tenant}/executions");
        post(&node, &root, &path, work).await.must(201);
        claim(&node, &root, id).await;
    }
    let path = "/v1/tenants/a-1/executions/waiting:explain";
    let explained = ask(&node, &root, "GET", path, "").await.must(200);
    assert_eq!(
        explained.body["waiting_for"]["blockers"],
        json!(["running"])
    );
}

#[tokio::test]
async fn slow_http_jobs_of_one_tenant_leave_slots_for_others() {
    let (node, root) = guarded().await;
    let submit = async |tenant: &str, count: usize| {
        let items = vec![json!({"http": {"url": "https://example.com/"}}); count];
        let path = format!("/v1/tenants/{tenant}/executions:batch");
        post(&node, &root, &path, json!({"items": items}))
            .await
            .must(200);
    };
    let claim = async |free: u32| {
        let labels = json!({"runs": "http-calls"});
        let body =
            json!({"worker_id": "w", "queues": ["*"], "labels": labels, "max": free, "wait_ms": 0});
        post(&node, &root, "/v1/leases:claim", body)
            .await
            .must(200)
            .body
    };
    submit("a-1", 30).await;
    assert_eq!(tenants(&claim(20).await), ["a-1"; 18]);
    assert!(tenants(&claim(2).await).is_empty());
    submit("b-1", 1).await;
    assert_eq!(tenants(&claim(2).await), ["b-1"]);
}

#[tokio::test]
async fn http_jobs_whose_reports_are_delayed_do_not_raise_a_tenants_share() {
    let (node, root) = guarded().await;
    let items = vec![json!({"http": {"url": "https://example.com/"}}); 30];
    let path = "/v1/tenants/a-1/executions:batch";
    post(&node, &root, path, json!({"items": items}))
        .await
        .must(200);
    // The second claim offers all slots again, as a worker does once its first jobs have ended.
    for (free, granted) in [(10, 9), (20, 9)] {
        let labels = json!({"runs": "http-calls"});
        let body = json!({"worker_id": "w", "queues": ["*"], "labels": labels, "max": free, "slots": 20, "wait_ms": 0});
        let claimed = post(&node, &root, "/v1/leases:claim", body).await;
        assert_eq!(tenants(&claimed.must(200).body).len(), granted);
    }
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_part_of_shared_workers_and_queues() {
    let (node, root) = guarded().await;
    let a = tenant_token(&node, &root, "a-1").await;
    let b = tenant_token(&node, &root, "b-1").await;
    let get =
        async |token: &str, path: &str| ask(&node, token, "GET", path, "").await.must(200).body;
    claim(&node, &a, "mine").await;
    claim(&node, &b, "theirs").await;
    submit(&node, &root, "a-1").await;
    submit(&node, &root, "b-1").await;
    let body = json!({"worker_id": "shared", "queues": ["q", "default"], "max": 2, "kinds": ["k"], "labels": {"for": "b-1"}});
    let claimed = post(&node, &root, "/v1/leases:claim", body).await;
    assert_eq!(tenants(&claimed.must(200).body).len(), 2);
    submit(&node, &root, "b-1").await;

    let listed = get(&a, "/v1/workers?shared=true").await;
    let listed = listed["items"].as_array().unwrap();
    assert_eq!(each(listed, "worker_id"), ["shared"]);
    assert_eq!(listed[0]["leased"], 1);
    assert_eq!(listed[0]["queues"], json!(["q"]));
    assert!(listed[0]["kinds"].is_null() && !listed[0].to_string().contains("b-1"));
    for (token, ready, leased) in [(&a, 0, 1), (&b, 1, 1), (&root, 1, 2)] {
        let stats = get(token, "/v1/queues/q/stats").await;
        let backlog = &stats["backlog"];
        assert!(
            backlog["ready"] == ready && backlog["leased"] == leased,
            "{stats}"
        );
        assert_eq!(stats["oldest_due_at"].is_null(), ready == 0);
        assert_eq!(
            &get(token, "/v1/queues/q").await["status"]["backlog"],
            backlog
        );
        assert_eq!(
            &get(token, "/v1/queues").await["items"][1]["status"]["backlog"],
            backlog
        );
    }
}
