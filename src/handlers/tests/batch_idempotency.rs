//! Tests that batch items with their own idempotency keys behave like single submissions.

use serde_json::{Value, json};

use super::two_nodes::{EXECUTIONS, TwoNodeFixture};
use crate::testing::TestNode;

const BATCH: &str = "/v1/tenants/default/executions:batch";

fn item(n: u64) -> Value {
    json!({"kind": "a", "queue": "q", "payload": {"n": n}})
}

#[tokio::test(start_paused = true)]
async fn an_item_is_retried_alone_or_in_another_batch_without_running_twice() {
    let nodes = TwoNodeFixture::two(520).await;
    let alone = nodes
        .keyed(0, "POST", EXECUTIONS, &item(1), Some("A"))
        .await;
    let body = json!({"items": [item(1), item(2), item(2), item(3)], "idempotency_keys": ["A", "B", "B", null]});
    let batch = nodes.ask(1, "POST", BATCH, &body).await.must(200);
    let items = &batch.body["items"];
    assert_eq!(items[0]["execution_id"], alone.body["execution_id"]);
    assert_eq!(items[1]["execution_id"], items[2]["execution_id"]);
    let replayed = [0, 1, 2, 3].map(|i| items[i]["replayed"] == true);
    assert_eq!(replayed, [true, false, true, false]);

    let retried = nodes
        .keyed(0, "POST", EXECUTIONS, &item(2), Some("B"))
        .await;
    assert_eq!(retried.body["execution_id"], items[1]["execution_id"]);
    assert_eq!(retried.header("idempotency-replayed"), "true");

    let body = json!({"items": [item(9), item(2)], "idempotency_keys": ["A", "B"]});
    let other = nodes.ask(0, "POST", BATCH, &body).await.must(200);
    let conflict = &other.body["items"][0]["result"]["problem"];
    assert_eq!(conflict["code"], "idempotency_conflict");
    assert_eq!(conflict["blocker"], alone.body["execution_id"]);
    assert_eq!(
        other.body["items"][1]["execution_id"],
        items[1]["execution_id"]
    );
    assert_eq!(nodes.claim(0, "w", 10, 1_000).await.len(), 3);
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn full_results_are_the_responses_of_single_submissions() {
    let api = TestNode::leading();
    let body =
        json!({"items": [item(1), {"priority": 99}], "idempotency_keys": ["A", "B"]}).to_string();
    let prefer = [("prefer", "return=representation")];
    let full = api.ask_with("POST", BATCH, &body, &prefer).await.must(200);
    let key = [("idempotency-key", "A")];
    let single = item(1).to_string();
    let alone = api.ask_with("POST", EXECUTIONS, &single, &key).await;
    let items = &full.body["items"];
    assert_eq!(items[0]["execution"], alone.body);
    assert_eq!(items[0]["etag"], alone.header("etag"));
    assert_eq!(items[1]["result"]["status"], 422);
    let plain = api.ask("POST", BATCH, &body).await.must(200);
    assert_eq!(plain.body["items"][0].get("execution"), None);
}

#[tokio::test(start_paused = true)]
async fn keys_that_do_not_fit_reject_the_batch_before_anything_is_stored() {
    let api = TestNode::leading();
    let header = [("idempotency-key", "H")];
    for (keys, headers, pointer) in [
        (json!(["A"]), &[][..], "/idempotency_keys"),
        (json!(["A", "has a blank"]), &[], "/idempotency_keys/1"),
        (json!(["A", "B"]), &header, "/idempotency_keys"),
    ] {
        let body = json!({"items": [item(1), item(2)], "idempotency_keys": keys}).to_string();
        let response = api.ask_with("POST", BATCH, &body, headers).await.must(422);
        assert_eq!(response.pointer(), pointer);
    }
    assert!(api.pages(EXECUTIONS, 10).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_compact_response_expands_to_the_full_one() {
    let api = TestNode::leading();
    let urgent = json!({"kind": "a", "queue": "q", "priority": 9});
    let unique = json!({"kind": "a", "queue": "q", "unique": {"key": "u", "on_conflict": "return_existing"}});
    let items = json!([
        item(1),
        item(2),
        item(3),
        urgent,
        urgent,
        item(4),
        item(4),
        item(5),
        unique,
        unique
    ]);
    let keys = ["A", "B", "C", "D", "E", "F", "F", "G", "H", "I"];
    let body = json!({"items": items, "idempotency_keys": keys}).to_string();
    let prefer = [("prefer", "return=representation; compact")];
    let compact = api.ask_with("POST", BATCH, &body, &prefer).await.must(200);
    // A retry ignores `Prefer: compact`, so repeating the request gives the full response to compare with.
    let full = api.ask_with("POST", BATCH, &body, &prefer).await.must(200);
    let (mut left_out, mut executions) = (Vec::new(), Vec::new());
    for result in compact.body["items"].as_array().unwrap() {
        let mut execution = result["execution"].clone();
        executions.push(execution.clone());
        for (i, id) in result["next_ids"]
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
        {
            left_out.push(executions.len());
            execution["execution_id"] = id.clone();
            execution["revision"] = result["next_revisions"][i].clone();
            executions.push(execution.clone());
        }
    }
    let expected = full.body["items"].as_array().unwrap().iter();
    assert_eq!(
        executions,
        expected
            .map(|result| result["execution"].clone())
            .collect::<Vec<_>>()
    );
    assert_eq!(left_out, [1, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_for_an_unknown_tenant_fails_as_a_whole() {
    let api = TestNode::leading();
    let path = "/v1/tenants/nobody/executions:batch";
    for item in [item(1), json!({"kind": ""})] {
        let body = json!({"items": [item], "idempotency_keys": ["A"]}).to_string();
        let response = api.ask("POST", path, &body).await.must(404);
        assert_eq!(response.code(), "tenant_not_found");
    }
}

#[tokio::test(start_paused = true)]
async fn each_item_has_its_own_trace_context() {
    let api = TestNode::leading();
    let trace = |digit: &str| format!("00-{}-{}-01", digit.repeat(32), digit.repeat(16));
    let shared = trace("c");
    let headers = [
        ("prefer", "return=representation; compact"),
        ("traceparent", shared.as_str()),
    ];
    let items = [item(1), item(2), item(3), item(4)];
    let body = json!({"items": items, "traceparents": [null, trace("a"), trace("b"), "invalid"]});
    let response = api
        .ask_with("POST", BATCH, &body.to_string(), &headers)
        .await
        .must(200);
    let stored =
        [0, 1, 2, 3].map(|i| response.body["items"][i]["execution"]["traceparent"].clone());
    assert_eq!(
        stored,
        ["c", "a", "b", "c"].map(|digit| json!(trace(digit)))
    );

    let body = json!({"items": items, "traceparents": [trace("a")]}).to_string();
    let rejected = api.ask("POST", BATCH, &body).await.must(422);
    assert_eq!(rejected.pointer(), "/traceparents");
}
