//! Tests how very large or deeply nested values affect responses that contain many items.

mod memory_limit;
mod state_limits;
mod stored_rows;

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_wire::limits;

const TENANT: &str = "/v1/tenants/default";

/// A payload just below the size limit.
fn large_payload() -> Value {
    json!("x".repeat(limits::PAYLOAD_BYTES.longest() - 2))
}

/// Checks that thirty large items are listed completely, in pages that respect the byte limit.
async fn check(node: &TestNode, list: &str) {
    let sign = if list.contains('?') { '&' } else { '?' };
    let target = format!("{list}{sign}view=full&page_size=1000");
    let first = node.ask("GET", &target, "").await.must(200);
    let (most, length) = (limits::PAGE_BYTES.longest(), first.reply.body.len());
    assert!(length > most / 2 && length <= most, "{list}: {length}");
    assert!(first.body["next_cursor"].is_string(), "{list}");
    let all = node.pages(&format!("{list}{sign}view=full"), 1_000).await;
    assert_eq!(all.len(), 30, "{list}");
    let basic = format!("{list}{sign}page_size=1000");
    let basic = node.ask("GET", &basic, "").await.must(200);
    let items = basic.body["items"].as_array().unwrap();
    assert_eq!(
        items.len(),
        30,
        "{list}: payloads that are not shown take no room"
    );
}

#[tokio::test]
async fn pages_have_a_byte_limit() {
    let node = TestNode::leading();
    for n in 0..30 {
        let body =
            json!({"kind": "a", "execution_id": format!("e{n:02}"), "payload": large_payload()});
        let target = format!("{TENANT}/executions");
        node.ask("POST", &target, &body.to_string()).await.must(201);
        let body = json!({"rule": {"every": "1h"}, "payload": large_payload()}).to_string();
        let target = format!("{TENANT}/schedules/s{n:02}");
        node.ask("PUT", &target, &body).await.must(201);
        let body = json!({"rule": {"every": "1h"}, "priority": n % 10, "payload": large_payload()});
        let target = format!("{TENANT}/schedules/edited");
        let put = node.ask("PUT", &target, &body.to_string()).await;
        assert!(put.status < 300, "{:#}", put.body);
    }
    check(&node, &format!("{TENANT}/executions")).await;
    check(&node, &format!("{TENANT}/schedules/edited/generations")).await;
    node.ask("DELETE", &format!("{TENANT}/schedules/edited"), "")
        .await
        .must(204);
    check(&node, &format!("{TENANT}/schedules")).await;
    for n in 0..30 {
        let target = format!("{TENANT}/executions/e{n:02}:cancel");
        node.ask("POST", &target, "").await.must(200);
    }
    check(&node, &format!("{TENANT}/executions?state=cancelled")).await;
}

#[tokio::test]
async fn pages_of_in_memory_items_have_a_byte_limit() {
    let node = TestNode::leading();
    let names = (0..1_000).map(|n| format!("{n:0128}"));
    let spec = json!({"allowed_tenants": names.collect::<Vec<_>>()}).to_string();
    for n in 0..40 {
        let target = format!("/v1/queues/q{n:02}");
        node.ask("PUT", &target, &spec).await.must(201);
    }
    let first = node
        .ask("GET", "/v1/queues?page_size=1000", "")
        .await
        .must(200);
    assert!(first.reply.body.len() <= limits::PAGE_BYTES.longest() + 1_024);
    assert!(first.body["next_cursor"].is_string());
    // The count includes the built-in queue `default`.
    assert_eq!(node.pages("/v1/queues", 1_000).await.len(), 41);
}

/// One claim response contains jobs from many clients, so one unparsable payload would break them all.
#[tokio::test]
async fn json_that_common_parsers_reject_is_rejected_in_every_free_form_field() {
    let node = TestNode::leading();
    let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
    let deep = nested(65);
    let schedule = r#"{"rule":{"every":"1h"}}"#;
    let target = format!("{TENANT}/schedules/s");
    node.ask("PUT", &target, schedule).await.must(201);
    let item = r#""execution_id":"e","attempt":1,"fencing_token":1"#;
    for (call, body, pointer) in [
        (
            "POST /v1/tenants/default/executions",
            r#"{"kind":"a","payload":@}"#.to_owned(),
            "/payload",
        ),
        (
            "PUT /v1/tenants/default/schedules/t",
            r#"{"rule":{"every":"1h"},"payload":@}"#.to_owned(),
            "/payload",
        ),
        (
            "PATCH /v1/tenants/default/schedules/s",
            r#"{"payload":@}"#.to_owned(),
            "/payload",
        ),
        (
            "POST /v1/tenants/default/schedules/s:trigger",
            r#"{"payload":@}"#.to_owned(),
            "/payload",
        ),
        (
            "POST /v1/leases:complete",
            format!(r#"{{"worker_id":"w","leases":[{{{item},"result":@}}]}}"#),
            "/leases/0/result",
        ),
        (
            "POST /v1/leases:renew",
            format!(r#"{{"worker_id":"w","leases":[{{{item},"progress":@}}]}}"#),
            "/leases/0/progress",
        ),
    ] {
        let (method, target) = call.split_once(' ').unwrap();
        for (value, code) in [
            (deep.as_str(), "too_deep"),
            (r#"{"a":"\ud800"}"#, "invalid"),
            ("[1e999]", "invalid"),
        ] {
            let answer = node
                .ask(method, target, &body.replace('@', value))
                .await
                .must(422);
            assert_eq!(answer.pointer(), pointer, "{call} {value}");
            assert_eq!(answer.body["errors"][0]["code"], code, "{call} {value}");
        }
        let good = body.replace('@', &nested(64));
        let answer = node.ask(method, target, &good).await;
        assert!(answer.status < 300, "{call}: {:#}", answer.body);
    }
}
