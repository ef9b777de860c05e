//! Tests lists with `view=basic` and `view=full`, and sending the listed objects back in write requests.

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse};

const SCHEDULES: &str = "/v1/tenants/default/schedules";
const DAILY: &str = "/v1/tenants/default/schedules/daily";
const BATCH: &str = "/v1/tenants/default/schedules:batch";
const EXECUTIONS: &str = "/v1/tenants/default/executions";
const BODY: &str = r#"{"rule":{"cron":"0 9 * * *","time_zone":"Europe/Berlin"},"queue":"mail",
    "payload":{"z":1.10,"a":12345678901234567890123},"labels":{"team":"x"},"overlap":{"policy":"skip"}}"#;

async fn with_schedule() -> TestNode {
    let node = TestNode::leading();
    node.ask("PUT", DAILY, BODY).await.must(201);
    node
}

/// The text of the only item of a list.
async fn only_item(node: &TestNode, list: &str) -> String {
    let page = node.ask("GET", list, "").await.must(200);
    assert_eq!(page.body["items"].as_array().unwrap().len(), 1);
    let text = String::from_utf8(page.reply.body.to_vec()).unwrap();
    let item = text.strip_prefix("{\"items\":[").unwrap();
    item.rsplit_once("],").unwrap().0.to_owned()
}

fn only_problem(answer: &TestResponse) -> &Value {
    &answer.body["items"][0]["result"]["problem"]["errors"][0]
}

#[tokio::test]
async fn a_basic_view_says_so_and_cannot_erase_a_payload() {
    let node = with_schedule().await;
    let basic = only_item(&node, SCHEDULES).await;
    let item: Value = serde_json::from_str(&basic).unwrap();
    assert_eq!(
        (item.get("payload"), &item["view"]),
        (None, &json!("basic"))
    );

    let refused = node.ask("PUT", DAILY, &basic).await.must(422);
    assert_eq!(refused.pointer(), "/payload");
    let detail = refused.body["errors"][0]["detail"].as_str().unwrap();
    assert!(detail.contains("?view=full"), "{detail}");
    let batch = format!("{{\"items\":[{basic}]}}");
    let refused = node.ask("POST", BATCH, &batch).await.must(200);
    assert_eq!(only_problem(&refused)["pointer"], "/payload");
    let fresh = json!({"rule": {"every": "1h"}, "view": "basic"}).to_string();
    let refused = node.ask("POST", SCHEDULES, &fresh).await.must(422);
    assert_eq!(refused.pointer(), "/payload");

    // A patch keeps the fields that it omits.
    let patched = node.ask("PATCH", DAILY, &basic).await.must(200);
    assert_eq!(patched.header("x-outcome"), "unchanged");
    assert_eq!(patched.body["payload"]["z"], json!(1.1));
}

#[tokio::test]
async fn a_basic_execution_says_so_and_is_no_submission() {
    let node = TestNode::leading();
    let body = r#"{"kind":"k","execution_id":"e","payload":{"to":"x"}}"#;
    let made = node.ask("POST", EXECUTIONS, body).await.must(201);
    let listed = node.ask("GET", EXECUTIONS, "").await.must(200).body["items"][0].clone();
    for shown in [&made.body, &listed] {
        assert_eq!(
            (shown.get("payload"), &shown["view"]),
            (None, &json!("basic"))
        );
    }
    let full = node
        .ask("GET", &format!("{EXECUTIONS}/e"), "")
        .await
        .must(200);
    assert_eq!(
        (&full.body["payload"], full.body.get("view")),
        (&json!({"to": "x"}), None)
    );

    let again = json!({"kind": listed["kind"], "view": listed["view"]});
    let refused = node.ask("POST", EXECUTIONS, &again.to_string()).await;
    assert_eq!(refused.must(422).pointer(), "/payload");
    let batch = json!({"items": [again]}).to_string();
    let target = format!("{EXECUTIONS}:batch");
    let refused = node.ask("POST", &target, &batch).await.must(200);
    assert_eq!(only_problem(&refused)["pointer"], "/items/0/payload");
}

#[tokio::test]
async fn a_full_item_is_written_back_unchanged_and_copied_to_another_cluster() {
    let node = with_schedule().await;
    let full = only_item(&node, &format!("{SCHEDULES}?view=full")).await;
    let batch = format!("{{\"items\":[{full}]}}");
    let again = node.ask("PUT", DAILY, &full).await.must(200);
    assert_eq!(again.header("x-outcome"), "unchanged");
    let again = node.ask("POST", BATCH, &batch).await.must(200);
    assert_eq!(again.body["items"][0]["outcome"], "unchanged");

    // A schedule can be copied to another cluster despite its `revision` field. The first write creates it, and a
    // second one changes nothing.
    for (method, target, body) in [("PUT", DAILY, &full), ("POST", BATCH, &batch)] {
        let other = TestNode::leading();
        other.ask("PUT", "/v1/queues/q", "{}").await.must(201);
        for outcome in ["created", "unchanged"] {
            let dry = format!("{target}?dry_run=true");
            for target in [dry.as_str(), target] {
                let answer = other.ask(method, target, body).await;
                assert!(answer.status < 300, "{target}: {:#}", answer.body);
                let done = match method {
                    "PUT" => answer.header("x-outcome"),
                    _ => answer.body["items"][0]["outcome"].as_str().unwrap(),
                };
                assert_eq!(done, outcome, "{target}");
            }
        }
        let copy = other.ask("GET", DAILY, "").await.must(200);
        let text = String::from_utf8(copy.reply.body.to_vec()).unwrap();
        assert!(
            text.contains(r#""payload":{"z":1.10,"a":12345678901234567890123}"#),
            "{text}"
        );
        for field in ["rule", "queue", "labels", "overlap", "retry", "misfire"] {
            let original = serde_json::from_str::<Value>(&full).unwrap();
            assert_eq!(copy.body[field], original[field], "{field}");
        }
        // The revision still prevents overwriting a change made on the other cluster.
        let edit = r#"{"priority":9}"#;
        other.ask("PATCH", DAILY, edit).await.must(200);
        let stale = other.ask("PUT", DAILY, &full).await.must(412);
        assert_eq!(stale.code(), "revision_mismatch");
    }
}

#[tokio::test]
async fn a_patch_merges_a_payload_or_replaces_it_as_it_was_sent() {
    let node = with_schedule().await;
    let payload = |answer: &TestResponse| {
        let text = String::from_utf8(answer.reply.body.to_vec()).unwrap();
        let (_, rest) = text.split_once("\"payload\":").unwrap();
        rest.split_once(",\"priority\"").unwrap().0.to_owned()
    };
    let patch = r#"{"payload":{"y":null,"b":2.50}}"#;
    let merged = node.ask("PATCH", DAILY, patch).await.must(200);
    assert_eq!(
        payload(&merged),
        r#"{"a":12345678901234567890123,"b":2.50,"z":1.10}"#
    );
    let target = format!("{DAILY}?payload=replace");
    let replaced = node.ask("PATCH", &target, patch).await.must(200);
    assert_eq!(payload(&replaced), r#"{"y":null,"b":2.50}"#);
    let kept = node
        .ask("PATCH", &target, r#"{"priority":1}"#)
        .await
        .must(200);
    assert_eq!(payload(&kept), r#"{"y":null,"b":2.50}"#);
    let gone = node.ask("PATCH", &target, r#"{"payload":null}"#).await;
    assert_eq!(payload(&gone.must(200)), "null");
    let wrong = format!("{DAILY}?payload=drop");
    let wrong = node.ask("PATCH", &wrong, patch).await.must(400);
    assert_eq!(wrong.pointer(), "query:payload");
}
