//! Tests how HTTP jobs are validated, stored and shown.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_api::http_jobs::{HttpWorker, set_http_worker};
use punctual_wire::http_call::{DELIVERY_ID_LABEL, KIND, LABEL};
use punctual_wire::{HttpCall, Warning};

const PING: &str = "/v1/tenants/default/schedules/ping";
const EXECUTIONS: &str = "/v1/tenants/default/executions";

fn hook() -> Value {
    json!({"url": "https://example.com/hook", "method": "POST", "body": {"a": 1.5}, "timeout": "5s",
           "headers": {"x-team": "ops"}, "expect": [200, 202]})
}

#[tokio::test]
async fn an_http_job_goes_only_to_http_workers_and_is_shown_as_written() {
    let node = TestNode::leading();
    let body = json!({"rule": {"every": "1m"}, "requires": {"zone": "a"}, "http": hook()});
    let made = node.ask("PUT", PING, &body.to_string()).await.must(201);
    assert_eq!(
        (&made.body["http"], &made.body["kind"]),
        (&hook(), &json!(KIND))
    );
    assert_eq!(made.body["requires"], json!({"zone": "a"}));
    assert_eq!(made.body.get("payload"), None);

    // Writing back the schedule that was just read, with `PUT` or `PATCH`, changes nothing.
    let read = node.ask("GET", PING, "").await.must(200).body;
    for method in ["PUT", "PATCH"] {
        let again = node.ask(method, PING, &read.to_string()).await.must(200);
        assert_eq!(again.header("x-outcome"), "unchanged", "{method}");
    }
    let patch = r#"{"http":{"timeout":null,"url":"https://example.com/b"}}"#;
    let patched = node.ask("PATCH", PING, patch).await.must(200).body;
    assert_eq!(patched["http"]["url"], "https://example.com/b");
    assert_eq!(patched["http"].get("timeout"), None);
    assert_eq!(patched["http"]["body"], json!({"a": 1.5}));

    let fired = node
        .ask("POST", &format!("{PING}:trigger"), "{}")
        .await
        .must(201)
        .body;
    let id = fired["execution_id"].as_str().unwrap();
    let execution = node
        .ask("GET", &format!("{EXECUTIONS}/{id}"), "")
        .await
        .must(200)
        .body;
    assert_eq!(execution["kind"], KIND);
    assert_eq!(
        execution["requires"],
        json!({"zone": "a", LABEL.0: LABEL.1})
    );
    assert_eq!(execution["payload"]["http"], patched["http"]);

    // A patch cannot set a payload while the schedule still has `http`.
    let half = r#"{"payload":{"to":"x"}}"#;
    let refused = node.ask("PATCH", PING, half).await.must(422);
    assert_eq!(
        (refused.code(), refused.pointer()),
        ("invalid_request", "/payload")
    );
    let whole = r#"{"http":null,"kind":"mail","payload":{"to":"x"}}"#;
    let mail = node.ask("PATCH", PING, whole).await.must(200).body;
    assert_eq!(mail["requires"], json!({"zone": "a"}));
    assert_eq!(
        (&mail["payload"], mail.get("http")),
        (&json!({"to": "x"}), None)
    );
}

#[tokio::test]
async fn an_http_job_can_be_submitted_in_either_form() {
    let node = TestNode::leading();
    let short = json!({"http": hook()});
    let long = json!({"kind": KIND, "payload": {"http": hook()}});
    let mut seen = Vec::new();
    for body in [short, long] {
        let made = node
            .ask("POST", EXECUTIONS, &body.to_string())
            .await
            .must(201)
            .body;
        let id = made["execution_id"].as_str().unwrap();
        let target = format!("{EXECUTIONS}/{id}");
        let made = node.ask("GET", &target, "").await.must(200).body;
        seen.push(json!([made["kind"], made["payload"], made["requires"]]));
    }
    assert_eq!(seen[0], json!([KIND, {"http": hook()}, {LABEL.0: LABEL.1}]));
    assert_eq!(seen[0], seen[1]);
}

/// Invalid HTTP jobs, each with the JSON pointer of the expected error. `URL` is a placeholder for a valid address.
const WRONG: &[(&str, &str)] = &[
    (r#"{"http":{}}"#, "/http/url"),
    (r#"{"http":{"url":"ftp://a/"}}"#, "/http/url"),
    (r#"{"http":{"url":"https://u:s3cret@a/"}}"#, "/http/url"),
    (r#"{"http":{"url":"URL","method":"a b"}}"#, "/http/method"),
    (
        r#"{"http":{"url":"URL","headers":{"Host":"${b}"}}}"#,
        "/http/headers/Host",
    ),
    (
        r#"{"http":{"url":"URL","headers":{"a b":"c"}}}"#,
        "/http/headers/a b",
    ),
    (
        r#"{"http":{"url":"URL","headers":{"a":"b\nc"}}}"#,
        "/http/headers/a",
    ),
    (r#"{"http":{"url":"URL","timeout":"0s"}}"#, "/http/timeout"),
    (
        r#"{"http":{"url":"URL","expect":[200,20]}}"#,
        "/http/expect/1",
    ),
    (r#"{"http":{"url":"URL","retries":3}}"#, "/http/retries"),
    (r#"{"http":{"url":"URL"},"kind":"mail"}"#, "/kind"),
    (r#"{"http":{"url":"URL"},"payload":1}"#, "/payload"),
    (
        r#"{"kind":"http-call","requires":{"runs":"http-calls"}}"#,
        "/payload",
    ),
    (
        r#"{"kind":"http-call","payload":{"http":{"uri":"URL"}}}"#,
        "/payload/http/uri",
    ),
    (
        r#"{"kind":"http-call","payload":{"http":{"url":"a"}}}"#,
        "/payload/http/url",
    ),
];

#[tokio::test]
async fn an_invalid_http_job_is_rejected_with_its_field() {
    let node = TestNode::leading();
    for (body, pointer) in WRONG {
        let body = body.replace("URL", "https://example.com/");
        let scheduled = body.replacen('{', r#"{"rule":{"every":"1h"},"#, 1);
        for (method, target, body) in [("POST", EXECUTIONS, &body), ("PUT", PING, &scheduled)] {
            let refused = node.ask(method, target, body).await.must(422);
            assert_eq!(refused.pointer(), *pointer, "{body}: {:#}", refused.body);
            assert!(!refused.body.to_string().contains("s3cret"), "{body}");
        }
    }
}

/// Claims jobs of the HTTP kind, with or without the label that marks an HTTP worker.
async fn claimed(node: &TestNode, is_http_worker: bool) -> Vec<Value> {
    let mut claim =
        json!({"worker_id": "w", "queues": ["*"], "kinds": [KIND], "max": 10, "wait_ms": 0});
    if is_http_worker {
        claim["labels"] = json!({LABEL.0: LABEL.1});
    }
    let answer = node
        .ask("POST", "/v1/leases:claim", &claim.to_string())
        .await;
    answer.must(200).body["leases"].as_array().unwrap().clone()
}

#[tokio::test]
async fn an_applications_own_work_of_the_same_kind_is_left_to_its_workers() {
    let node = TestNode::leading();
    let payloads = [
        json!({"customer": 1}),
        json!(null),
        json!({"http": true}),
        json!({"http": {}, "id": 1}),
    ];
    for payload in &payloads {
        let body = json!({"kind": KIND, "payload": payload}).to_string();
        node.ask("POST", EXECUTIONS, &body).await.must(201);
    }
    let schedule = json!({"rule": {"every": "1h"}, "kind": KIND, "payload": payloads[0]});
    node.ask("PUT", PING, &schedule.to_string()).await.must(201);
    let patched = node.ask("PATCH", PING, r#"{"priority":7}"#).await.must(200);
    assert_eq!(patched.body["payload"], payloads[0]);
    assert!(claimed(&node, true).await.is_empty());
    assert_eq!(claimed(&node, false).await.len(), payloads.len());
}

#[tokio::test]
async fn delivery_ids_name_the_cluster_differ_between_tenants_and_contain_no_dot() {
    let node = TestNode::leading();
    node.ask("PUT", "/v1/tenants/acme", "{}").await.must(201);
    let cluster = format!("{:016x}-", node.api.replica.memory().cluster.id);
    let mut seen = std::collections::BTreeSet::new();
    for target in [EXECUTIONS, "/v1/tenants/acme/executions"] {
        for id in [json!(null), json!("s.1")] {
            let body = json!({"execution_id": id, "http": hook()}).to_string();
            node.ask("POST", target, &body).await.must(201);
            let lease = claimed(&node, true).await.remove(0);
            let id = lease["labels"][DELIVERY_ID_LABEL].as_str().unwrap();
            assert!(id.starts_with(&cluster) && !id.contains('.'), "{id}");
            assert!(seen.insert(id.to_owned()), "{id}");
            let item = json!({"execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"]});
            let report = json!({"worker_id": "w", "leases": [item]}).to_string();
            node.ask("POST", "/v1/leases:complete", &report)
                .await
                .must(200);
        }
    }
}

#[tokio::test]
async fn retry_after_lengthens_the_backoff_up_to_a_day_and_never_shortens_it() {
    const DAY: u64 = 86_400_000;
    for (asked, expected) in [(0, 2_500..=7_500), (DAY, DAY..=DAY), (9 * DAY, DAY..=DAY)] {
        let node = TestNode::leading();
        let body = json!({"execution_id": "e", "http": hook()}).to_string();
        node.ask("POST", EXECUTIONS, &body).await.must(201);
        let token = claimed(&node, true).await[0]["fencing_token"].clone();
        let item = json!({"execution_id": "e", "attempt": 1, "fencing_token": token, "retry_in_ms": asked});
        let report = json!({"worker_id": "w", "leases": [item]}).to_string();
        node.ask("POST", "/v1/leases:fail", &report).await.must(200);
        let read = node.ask("GET", &format!("{EXECUTIONS}/e"), "").await.body;
        let delay = read["attempts"][0]["delay_ms"].as_u64().unwrap();
        assert!(expected.contains(&delay), "{asked}: {delay}");
    }
}

/// A fake HTTP worker that is not running, and reports every request as undeliverable.
struct StoppedHttpWorker;

impl HttpWorker for StoppedHttpWorker {
    fn is_running(&self) -> bool {
        false
    }

    fn check(&self, _: &str, _: &HttpCall) -> Vec<Warning> {
        vec![Warning {
            code: "undeliverable".into(),
            detail: "url: no".into(),
        }]
    }
}

#[tokio::test]
async fn saving_what_cannot_be_delivered_warns_and_a_missing_worker_is_not_ready() {
    let node = TestNode::leading();
    set_http_worker(&node.api, Some(Arc::new(StoppedHttpWorker)));
    let notify = json!({"http": {"url": "https://example.com/"}});
    let mut body = json!({"http": hook(), "notify": notify});
    let submitted = node
        .ask("POST", EXECUTIONS, &body.to_string())
        .await
        .must(201)
        .body;
    let details = [0, 1].map(|i| submitted["warnings"][i]["detail"].clone());
    assert_eq!(details, ["http.url: no", "notify.http.url: no"]);
    body["rule"] = json!({"every": "1d"});
    let saved = node
        .ask("PUT", PING, &body.to_string())
        .await
        .must(201)
        .body;
    assert_eq!(saved["status"]["warnings"], submitted["warnings"]);
    let manifest = json!({"kind": "Schedule", "name": "default/other", "spec": body});
    let plan = json!({"collection": "c", "manifests": [manifest]}).to_string();
    let planned = node.ask("POST", "/v1/plans", &plan).await.body;
    assert_eq!(
        planned["warnings"][0]["detail"], "default/other: http.url: no",
        "{planned}"
    );
    let brake = json!({"notify": notify}).to_string();
    let saved = node.ask("PUT", "/v1/kinds/mail/brake", &brake).await.body;
    assert_eq!(saved["warnings"][0], submitted["warnings"][1], "{saved}");
    let ready = node.ask("GET", "/readyz", "").await.must(503).body;
    assert!(ready["status"].as_str().unwrap().contains("http_worker"));
}

#[tokio::test]
async fn without_any_http_worker_saving_warns() {
    let node = TestNode::leading();
    set_http_worker(&node.api, None);
    let body = json!({"http": hook()}).to_string();
    let submitted = node.ask("POST", EXECUTIONS, &body).await.body;
    assert_eq!(submitted["warnings"][0]["code"], "no_http_worker");
    claimed(&node, true).await;
    let submitted = node.ask("POST", EXECUTIONS, &body).await.body;
    assert_eq!(submitted.get("warnings"), None);
}

#[tokio::test]
async fn a_list_of_secrets_survives_edits_and_keeps_the_job_from_older_workers() {
    let node = TestNode::leading();
    let http = json!({"url": "https://example.com/", "secrets": []});
    let body = json!({"rule": {"every": "1h"}, "http": http, "notify": {"http": http}});
    node.ask("PUT", PING, &body.to_string()).await.must(201);
    let edit = r#"{"http":{"headers":null}}"#;
    let shown = node.ask("PATCH", PING, edit).await.must(200).body;
    assert_eq!([&shown["http"], &shown["notify"]["http"]], [&http; 2]);
    assert_eq!(shown["requires"], json!({}));
    let fired = node
        .ask("POST", &format!("{PING}:trigger"), "{}")
        .await
        .must(201)
        .body;
    let path = format!("{EXECUTIONS}/{}", fired["execution_id"].as_str().unwrap());
    let job = node.ask("GET", &path, "").await.must(200).body;
    assert_eq!(job["requires"]["http-secrets"], "listed");
    for wrong in [
        r#"{"http":{"secrets":["../key"]}}"#,
        r#"{"http":{"headers":{":secrets":"[]"}}}"#,
    ] {
        node.ask("PATCH", PING, wrong).await.must(422);
    }
}

#[tokio::test]
async fn the_payload_of_a_trigger_cannot_bypass_the_list_of_secrets() {
    let node = TestNode::leading();
    let plain = json!({"url": "https://example.com/${key}"});
    let listed = json!({"url": "https://example.com/${key}", "secrets": []});
    let trigger = async |own: &Value, given: &Value| {
        node.ask(
            "PUT",
            PING,
            &json!({"rule": {"every": "1h"}, "http": own}).to_string(),
        )
        .await;
        let body = json!({"payload": {"http": given}}).to_string();
        node.ask("POST", &format!("{PING}:trigger"), &body).await
    };
    trigger(&plain, &listed).await.must(422);
    let fired = trigger(&listed, &plain).await.must(201).body;
    let path = format!("{EXECUTIONS}/{}", fired["execution_id"].as_str().unwrap());
    assert_eq!(
        node.ask("GET", &path, "").await.body["payload"]["http"],
        listed
    );
}

#[tokio::test]
async fn newer_options_survive_edits_and_keep_the_job_from_older_workers() {
    for (field, value) in [
        ("require_complete_response", json!(true)),
        ("headers", json!({"Host": "shop.example.com"})),
    ] {
        let node = TestNode::leading();
        let http = json!({"url": "https://example.com/", field: value});
        let body = json!({"rule": {"every": "1h"}, "http": http});
        node.ask("PUT", PING, &body.to_string()).await.must(201);
        let shown = node
            .ask("PATCH", PING, r#"{"priority":1}"#)
            .await
            .must(200)
            .body;
        assert_eq!((&shown["http"], &shown["requires"]), (&http, &json!({})));
        let fired = node
            .ask("POST", &format!("{PING}:trigger"), "{}")
            .await
            .body;
        let path = format!("{EXECUTIONS}/{}", fired["execution_id"].as_str().unwrap());
        let job = node.ask("GET", &path, "").await.body;
        assert_eq!(job["requires"]["http-options"], "extended");
    }
}
