//! Tests what requests get when a part of the memory budget is used up.

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse, request};
use punctual_api::dispatch::RequestOrigin;
use punctual_api::memory::{MemoryPermit, Part};

const SUBMIT: &str = "/v1/tenants/default/executions";
const BATCH: &str = "/v1/tenants/default/executions:batch";

async fn send(node: &TestNode, method: &str, target: &str, body: Value) -> TestResponse {
    node.cluster.leader().await;
    let headers = [("prefer", "return=representation")];
    let request = request(method, target, body.to_string().as_bytes(), &headers);
    TestResponse::of(node.api.respond(request, RequestOrigin::Client).await)
}

/// Claims jobs, and returns a report with the fields of `extra` for each.
async fn claim(node: &TestNode, extra: &Value) -> Vec<Value> {
    let claim = json!({"worker_id": "w", "max": 250, "wait_ms": 10_000});
    let claimed = send(node, "POST", "/v1/queues/default/leases:claim", claim)
        .await
        .must(200);
    let report = |lease: &Value| {
        let mut report = extra.clone();
        for field in ["execution_id", "attempt", "fencing_token"] {
            report[field] = lease[field].clone();
        }
        report
    };
    claimed.body["leases"]
        .as_array()
        .unwrap()
        .iter()
        .map(report)
        .collect()
}

async fn report(node: &TestNode, action: &str, leases: Vec<Value>) -> Value {
    let body = json!({"worker_id": "w", "leases": leases});
    send(node, "POST", &format!("/v1/leases:{action}"), body)
        .await
        .must(200)
        .body
}

fn fill(node: &TestNode, part: Part) -> Vec<MemoryPermit> {
    let pool = node.api.leader.budget().unwrap().pool(part);
    std::iter::from_fn(|| pool.try_take(&None, 8_192)).collect()
}

#[tokio::test(start_paused = true)]
async fn work_drains_while_other_requests_get_429() {
    let node = TestNode::with_memory_limit();
    send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(201);
    let full = [Part::Requests, Part::Waiting].map(|part| fill(&node, part));
    let rejected = send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(429);
    assert_eq!(rejected.header("retry-after"), "1");
    let began = tokio::time::Instant::now();
    let done = report(&node, "complete", claim(&node, &json!({})).await).await;
    assert_eq!(done["results"][0]["state"], "succeeded");
    assert!(claim(&node, &json!({})).await.is_empty());
    assert_eq!(began.elapsed().as_secs(), 0);
    drop(full);
    send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(201);
}

#[tokio::test(start_paused = true)]
async fn a_large_batch_response_is_shortened_and_says_so() {
    let node = TestNode::with_memory_limit();
    let job = json!({"kind": "k", "unique": {"key": "u", "on_conflict": "return_existing"}});
    send(&node, "POST", SUBMIT, job.clone()).await.must(201);
    let error = json!({"error": {"type": "E", "message": "x".repeat(16_000)}});
    report(&node, "fail", claim(&node, &error).await).await;
    let batch = send(&node, "POST", BATCH, json!({"items": vec![job; 1_000]}))
        .await
        .must(200);
    assert!(batch.reply.body.len() < 5 << 20);
    assert_eq!(batch.body["warnings"][0]["code"], "response_shortened");
    let items = &batch.body["items"];
    assert_eq!(
        items[999]["execution_id"],
        items[0]["execution"]["execution_id"]
    );
}

#[tokio::test(start_paused = true)]
async fn leases_are_renewed_when_their_progress_does_not_fit() {
    let node = TestNode::with_memory_limit();
    send(
        &node,
        "POST",
        BATCH,
        json!({"items": vec![json!({"kind": "k"}); 1_000]}),
    )
    .await
    .must(200);
    let progress = json!({"progress": "x".repeat(16_000)});
    let mut warnings = Vec::new();
    for _ in 0..4 {
        let renewed = report(&node, "renew", claim(&node, &progress).await).await;
        assert_eq!(renewed["results"][249]["status"], "ok");
        warnings.push(renewed["warnings"][0]["code"].clone());
    }
    assert!(warnings[0].is_null());
    assert_eq!(warnings[3], "progress_not_stored");
    let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
    assert_eq!(problems["items"][0]["cause"], "memory");
}

#[tokio::test(start_paused = true)]
async fn large_definitions_stop_at_their_part_and_operators_can_still_edit() {
    let node = TestNode::with_memory_limit();
    let names: Vec<_> = (0..1_000).map(|n| format!("{n:0128}")).collect();
    let mut statuses = Vec::new();
    for n in 0..30 {
        let spec = json!({"allowed_tenants": names});
        statuses.push(
            send(&node, "PUT", &format!("/v1/queues/q{n}"), spec)
                .await
                .status,
        );
    }
    assert_eq!((statuses[0], statuses[29]), (201, 429));
    send(&node, "PUT", "/v1/queues/q0", json!({}))
        .await
        .must(200);
}
