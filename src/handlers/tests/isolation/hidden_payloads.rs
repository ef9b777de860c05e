//! Tests that a token that may not read payloads cannot obtain them by patching a schedule.

use serde_json::json;

use super::{post, tenant_token};
use crate::tests::access::{ask, guarded};

const SCHEDULES: &str = "/v1/tenants/a-1/schedules";

#[tokio::test]
async fn a_patch_neither_quotes_hidden_text_nor_sends_it_elsewhere() {
    let (node, root) = guarded().await;
    let blind = tenant_token(&node, &root, "a-1").await;
    let secret = json!({"url": "https://example.com/", "headers": {"authorization": "HIDDEN"}});
    for (id, field, value) in [
        ("call", "http", secret.clone()),
        (
            "job",
            "payload",
            json!({"HIDDEN": 1, "http": {"body": "HIDDEN"}}),
        ),
        ("alert", "notify", json!({"http": secret})),
        ("plain", "priority", json!(1)),
    ] {
        let schedule = json!({"schedule_id": id, "rule": {"every": "1h"}, field: value});
        post(&node, &root, SCHEDULES, schedule).await.must(201);
    }
    let mine = json!({"url": "https://example.org/"});
    let replaced = json!({"url": "https://example.org/", "headers": null});
    let other_site = json!({"headers": {"Host": "example.org"}});
    for (id, patch, status) in [
        ("call", json!({"http": other_site}), 403),
        ("alert", json!({"notify": {"http": other_site}}), 403),
        ("call", json!({"http": mine}), 403),
        ("call", json!({"notify": {"http": mine}}), 403),
        ("call", json!({"http": replaced}), 200),
        (
            "call",
            json!({"http": {"timeout": "5s"}, "priority": 2}),
            200,
        ),
        ("job", json!({"kind": "http-call"}), 403),
        (
            "job",
            json!({"kind": "http-call", "payload": {"http": mine}}),
            403,
        ),
        ("job", json!({"notify": {"http": mine}}), 403),
        ("job", json!({"payload": {"more": 1}, "kind": "other"}), 200),
        ("alert", json!({"notify": {"http": mine}}), 403),
        ("alert", json!({"notify": {"at_most_every": "1h"}}), 200),
        ("plain", json!({"notify": {"http": mine}}), 200),
    ] {
        let (path, patch) = (format!("{SCHEDULES}/{id}?dry_run=true"), patch.to_string());
        let answer = ask(&node, &blind, "PATCH", &path, &patch).await;
        assert_eq!(answer.status, status, "{id} {patch}: {}", answer.body);
        assert!(!answer.body.to_string().contains("HIDDEN"), "{id} {patch}");
    }
    let (path, patch) = (
        format!("{SCHEDULES}/call"),
        json!({"http": mine}).to_string(),
    );
    let reader = json!({"token": "r", "roles": ["producer"], "payloads": true}).to_string();
    let reader = crate::tests::access::created(&node, &root, &reader).await;
    ask(&node, &reader, "PATCH", &path, &patch).await.must(200);
}
