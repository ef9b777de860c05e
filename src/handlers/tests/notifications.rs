//! Tests the notification settings of schedules and executions.

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_wire::http_call::KIND;

const BILLING: &str = "/v1/tenants/default/schedules/billing";
const EXECUTIONS: &str = "/v1/tenants/default/executions";

#[tokio::test]
async fn notification_settings_are_shown_and_can_be_written_back() {
    let node = TestNode::leading();
    let call = json!({"url": "https://example.com/hook", "headers": {"x-team": "ops"}});
    let on = json!(["dead_lettered", "not_succeeded_within:1d2h"]);
    let body = json!({"rule": {"every": "1d"}, "notify": {"on": on, "http": call}});
    let made = node
        .ask("PUT", BILLING, &body.to_string())
        .await
        .must(201)
        .body;
    let expected = json!({"on": on, "queue": "default", "http": call, "at_most_every": "5m"});
    assert_eq!(made["notify"], expected);
    let again = node.ask("PUT", BILLING, &made.to_string()).await.must(200);
    assert_eq!(again.header("x-outcome"), "unchanged");

    let worker = r#"{"notify":{"http":null,"kind":"page","queue":"alerts","at_most_every":"0s"}}"#;
    let patched = node.ask("PATCH", BILLING, worker).await.must(200).body;
    let expected = json!({"on": on, "queue": "alerts", "kind": "page", "at_most_every": "0s"});
    assert_eq!(patched["notify"], expected);
    let none = node
        .ask("PATCH", BILLING, r#"{"notify":null}"#)
        .await
        .must(200)
        .body;
    assert_eq!(none["notify"], json!({}));
}

#[tokio::test]
async fn a_submission_can_only_notify_about_its_end() {
    let node = TestNode::leading();
    let body =
        json!({"kind": "a", "notify": {"on": ["failed"], "http": {"url": "https://example.com/"}}});
    let made = node
        .ask("POST", EXECUTIONS, &body.to_string())
        .await
        .must(201)
        .body;
    let target = format!("{EXECUTIONS}/{}", made["execution_id"].as_str().unwrap());
    let made = node.ask("GET", &target, "").await.must(200).body;
    assert_eq!(made["notify"]["http"]["url"], "https://example.com/");
    let body = r#"{"kind":"a","notify":{"on":["succeeded","skipped"]}}"#;
    let refused = node.ask("POST", EXECUTIONS, body).await.must(422);
    assert_eq!(refused.pointer(), "/notify/on/1");
}

/// Invalid values of `notify`, each with the JSON pointer of the expected error.
const WRONG: &[(&str, &str)] = &[
    (r#"{"queue":"a"}"#, "/notify/on"),
    (r#"{"on":[]}"#, "/notify/on"),
    (r#"{"on":["dead"]}"#, "/notify/on/0"),
    (r#"{"on":["not_succeeded"]}"#, "/notify/on/0"),
    (r#"{"on":["not_succeeded_within:soon"]}"#, "/notify/on/0"),
    (r#"{"on":["not_succeeded_within:1s"]}"#, "/notify/on/0"),
    (r#"{"on":["failed"],"queue":"A b"}"#, "/notify/queue"),
    (
        r#"{"on":["failed"],"at_most_every":"99d"}"#,
        "/notify/at_most_every",
    ),
    (r#"{"on":["failed"],"http":{}}"#, "/notify/http/url"),
    (
        r#"{"on":["failed"],"http":{"url":"https://a/","body":1}}"#,
        "/notify/http/body",
    ),
    (
        r#"{"on":["failed"],"kind":"a","http":{"url":"https://a/"}}"#,
        "/notify/kind",
    ),
];

#[tokio::test]
async fn invalid_notification_settings_are_rejected_with_their_field() {
    let node = TestNode::leading();
    for (notify, pointer) in WRONG {
        let notify: Value = serde_json::from_str(notify).unwrap();
        let body = json!({"rule": {"every": "1h"}, "notify": notify}).to_string();
        let refused = node.ask("PUT", BILLING, &body).await.must(422);
        assert_eq!(refused.pointer(), *pointer, "{body}: {:#}", refused.body);
    }
    let good = json!({"rule": {"every": "1h"}, "notify": {"on": ["failed"], "kind": KIND,
                      "http": {"url": "https://a/"}}});
    node.ask("PUT", BILLING, &good.to_string()).await.must(201);
}
