//! Tests the permissions of every route, with every role, inside and outside a token's tenants and queues.

mod forwarded_requests;
mod host_records;
mod invited_hosts;
mod matrix;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

use super::forwarding::following_with;
use super::two_nodes::TwoNodeFixture;
use crate::testing::schema_check::send_checked;
pub(super) use crate::testing::user::{ask, created, guarded};
use crate::testing::{TestNode, TestResponse, each, request};
use matrix::MATRIX;
use punctual_api::access::{AuthMode, BootstrapToken};
use punctual_api::routes::Route;

const ROLES: [&str; 5] = ["viewer", "producer", "worker", "operator", "admin"];

fn target(route: &Route, tenant: &str, queue: &str) -> String {
    let filled = route
        .pattern
        .replace("{tenant}", tenant)
        .replace("{queue}", queue);
    let names = [
        "schedule",
        "calendar",
        "channel",
        "execution",
        "operation",
        "worker",
        "token",
        "key",
        "kind",
    ];
    let names = names.iter().fold(filled, |path, name| {
        path.replace(&format!("{{{name}}}"), "none")
    });
    names.replace("{node}", "9")
}

/// The response's permission error code, or "let in" if it has none.
fn verdict(answer: &TestResponse) -> &str {
    match answer.code() {
        code @ ("unauthenticated" | "forbidden") => code,
        _ => "let in",
    }
}

#[tokio::test]
async fn every_route_is_allowed_or_denied_by_role_and_scope() {
    let (node, root) = guarded().await;
    let matrix: BTreeMap<_, _> = MATRIX.iter().copied().collect();
    let routed: BTreeSet<_> = node.api.routes().iter().map(|route| route.id).collect();
    assert_eq!(matrix.keys().copied().collect::<BTreeSet<_>>(), routed);
    let mut tokens = Vec::new();
    for role in ROLES {
        let whole = format!(r#"{{"token": "{role}", "roles": ["{role}"], "payloads": true}}"#);
        tokens.push((role, false, created(&node, &root, &whole).await));
        if role != "admin" {
            let bound = format!(
                r#"{{"token": "{role}-a", "roles": ["{role}"], "payloads": true, "tenants": ["a-*"], "queues": ["a-*"]}}"#
            );
            tokens.push((role, true, created(&node, &root, &bound).await));
        }
    }
    for route in node.api.routes().iter() {
        let who = matrix[route.id];
        let body = if route.body.is_some() { "{}" } else { "" };
        let path = target(route, "a-1", "a-q");
        let nobody = node.ask(route.method, &path, body).await;
        let wanted = if who == "-" {
            "let in"
        } else {
            "unauthenticated"
        };
        assert_eq!(verdict(&nobody), wanted, "{} without a token", route.id);
        for (role, is_bound, token) in &tokens {
            let answer = ask(&node, token, route.method, &path, body).await;
            let has_role = matches!(who, "-" | "*") || who.contains(&role[..1]);
            let may = has_role && !(*is_bound && who.ends_with('!'));
            let wanted = if may { "let in" } else { "forbidden" };
            let case = format!("{} as {role}, bound: {is_bound}: {}", route.id, answer.body);
            assert_eq!(verdict(&answer), wanted, "{case}");
            for (name, code) in [
                ("{tenant}", "tenant_not_found"),
                ("{queue}", "queue_not_found"),
            ] {
                if !is_bound || !route.pattern.contains(name) {
                    continue;
                }
                // An inaccessible object gets the same response whether or not it exists.
                let beyond = ask(
                    &node,
                    token,
                    route.method,
                    &target(route, "b-1", "b-q"),
                    body,
                )
                .await;
                let absent = ask(
                    &node,
                    token,
                    route.method,
                    &target(route, "c-1", "c-q"),
                    body,
                )
                .await;
                assert_eq!((beyond.status, beyond.code()), (404, code), "{case}");
                assert_eq!(beyond.body, absent.body, "{case}");
            }
        }
    }
}

#[tokio::test]
async fn a_token_is_valid_until_it_is_revoked_or_expires() {
    let (node, root) = guarded().await;
    let short = created(
        &node,
        &root,
        r#"{"token": "s", "roles": ["viewer"], "expires_in": "1m"}"#,
    )
    .await;
    let see = |token: String| {
        let node = &node;
        async move { ask(node, &token, "GET", "/v1/queues", "").await.status }
    };
    assert_eq!(see(short.clone()).await, 200);
    node.wait(punctual_base::time::Millis::minutes(1));
    assert_eq!(see(short).await, 401);
    let old = created(&node, &root, r#"{"token": "r", "roles": ["viewer"]}"#).await;
    let path = "/v1/tokens/r:rotate";
    let new = ask(&node, &root, "POST", path, r#"{"keep_old": "1m"}"#)
        .await
        .must(201);
    let new = new.body["secret"].as_str().unwrap().to_owned();
    assert_eq!((see(old.clone()).await, see(new.clone()).await), (200, 200));
    node.wait(punctual_base::time::Millis::minutes(1));
    assert_eq!((see(old).await, see(new.clone()).await), (401, 200));
    ask(&node, &root, "DELETE", "/v1/tokens/r", "")
        .await
        .must(204);
    assert_eq!(see(new).await, 401);
}

#[tokio::test]
async fn a_derived_token_cannot_exceed_or_outlive_its_parent() {
    let (node, root) = guarded().await;
    let parent = r#"{"token": "p", "roles": ["producer", "viewer"], "tenants": ["a-*"], "expires_in": "1h"}"#;
    let parent = created(&node, &root, parent).await;
    for more in [
        r#"{"roles": ["operator"]}"#,
        r#"{"tenants": ["a*"]}"#,
        r#"{"tenants": ["b-1"]}"#,
        r#"{"payloads": true}"#,
    ] {
        let denied = ask(&node, &parent, "POST", "/v1/tokens:mint", more)
            .await
            .must(403);
        assert_eq!(denied.code(), "forbidden", "{more}");
    }
    let less = r#"{"roles": ["viewer"], "tenants": ["a-1"]}"#;
    let made = ask(&node, &parent, "POST", "/v1/tokens:mint", less)
        .await
        .must(201);
    let child = made.body["secret"].as_str().unwrap().to_owned();
    assert_eq!(made.body["token"]["parent"], "p");
    let own = ask(&node, &parent, "GET", "/v1/tokens:self", "")
        .await
        .must(200);
    assert_eq!(made.body["token"]["expires_at"], own.body["expires_at"]);
    ask(&node, &child, "POST", "/v1/tokens:mint", "{}")
        .await
        .must(403);
    ask(&node, &child, "DELETE", "/v1/tokens/p", "")
        .await
        .must(404);
    ask(&node, &parent, "DELETE", "/v1/tokens/p", "")
        .await
        .must(204);
    ask(&node, &child, "GET", "/v1/tokens:self", "")
        .await
        .must(401);
}

#[tokio::test]
async fn token_scope_also_applies_to_names_in_the_body() {
    let (node, root) = guarded().await;
    let bound = r#"{"token": "t", "roles": ["producer", "worker", "operator"], "tenants": ["a-*"], "queues": ["a-*"]}"#;
    let token = created(&node, &root, bound).await;
    let work = "/v1/tenants/a-1/executions";
    for (method, path, body) in [
        ("POST", work, r#"{"kind": "k", "queue": "b-q"}"#),
        (
            "PUT",
            "/v1/tenants/a-1/schedules/s",
            r#"{"queue": "b-q", "rule": {"every": "1h"}}"#,
        ),
        (
            "POST",
            "/v1/leases:claim",
            r#"{"worker_id": "w", "queues": ["a-q", "b-q"], "wait_ms": 0}"#,
        ),
    ] {
        let answer = ask(&node, &token, method, path, body).await.must(403);
        assert_eq!(answer.code(), "queue_not_allowed", "{path}");
    }
    let items = r#"{"items": [{"kind": "k", "queue": "a-q"}, {"kind": "k", "queue": "b-q"}]}"#;
    let batch = "/v1/tenants/a-1/executions:batch";
    let answer = ask(&node, &token, "POST", batch, items).await.must(200);
    let status = |i: usize| answer.body["items"][i]["result"]["status"].as_u64();
    assert_eq!(
        (status(0), status(1)),
        (Some(201), Some(403)),
        "{}",
        answer.body
    );
    let theirs = r#"{"kind": "k", "queue": "a-q"}"#;
    let made = ask(&node, &root, "POST", "/v1/tenants/b-1/executions", theirs).await;
    made.must(201);
    let claim = r#"{"worker_id": "w", "queues": ["a-q"], "wait_ms": 0, "max": 10}"#;
    let claimed = ask(&node, &token, "POST", "/v1/leases:claim", claim).await;
    let claimed = claimed.must(200).body;
    assert_eq!(
        each(claimed["leases"].as_array().unwrap(), "tenant"),
        ["a-1"]
    );
    let revoke = r#"{"leases": [{"tenant": "b-1", "execution_id": "x"}]}"#;
    ask(&node, &token, "POST", "/v1/leases:revoke", revoke)
        .await
        .must(404);
    ask(&node, &token, "GET", "/v1/audit?tenant=b-1", "")
        .await
        .must(404);
}

#[tokio::test]
async fn lists_show_only_accessible_items() {
    let (node, root) = guarded().await;
    for queue in ["a-q", "b-q"] {
        let path = format!("/v1/queues/{queue}");
        let body = r#"{"weights": {"a-1": 2, "b-1": 3}}"#;
        ask(&node, &root, "PUT", &path, body).await.must(201);
    }
    let bound = r#"{"token": "t", "roles": ["viewer"], "tenants": ["a-*"], "queues": ["a-*"]}"#;
    let token = created(&node, &root, bound).await;
    for (path, count) in [("/v1/tenants", 1), ("/v1/queues", 1), ("/v1/audit", 2)] {
        let answer = ask(&node, &token, "GET", path, "").await.must(200);
        assert_eq!(
            answer.body["items"].as_array().unwrap().len(),
            count,
            "{}",
            answer.body
        );
        assert!(!answer.body.to_string().contains("b-"), "{}", answer.body);
    }
}

/// The author and reason of a pause are shown only to callers who may read the paused object.
#[tokio::test]
async fn an_explanation_reveals_no_more_than_other_endpoints() {
    let (node, root) = guarded().await;
    let bound = r#"{"token": "t", "roles": ["viewer"], "tenants": ["a-*"], "queues": ["a-*"]}"#;
    let token = created(&node, &root, bound).await;
    let executions = "/v1/tenants/a-1/executions";
    for queue in ["a-q", "b-q"] {
        let body = format!(r#"{{"kind": "k", "queue": "{queue}", "execution_id": "{queue}"}}"#);
        let made = ask(&node, &root, "POST", executions, &body).await;
        made.must(201);
    }
    let why = async |token: &str| {
        let path = format!("{executions}/a-q:explain");
        let answer = ask(&node, token, "GET", &path, "").await.must(200);
        let conditions = answer.body["gates"].as_array().unwrap().clone();
        conditions
            .into_iter()
            .filter(|condition| condition["by"].is_string() && condition["reason"] == "s3cret")
            .count()
    };
    for (pause, seen) in [
        ("/v1/queues/a-q:pause", 1),
        ("/v1/tenants/a-1:pause", 2),
        ("/v1/cluster:pause", 2),
        ("/v1/kinds/k:pause", 2),
    ] {
        let reason = r#"{"reason": "s3cret"}"#;
        ask(&node, &root, "POST", pause, reason).await.must(200);
        assert_eq!(why(&token).await, seen, "{pause}");
    }
    assert_eq!(why(&root).await, 4);
    for (path, code) in [
        (
            "/v1/tenants/a-1/executions/b-q:explain",
            "execution_not_found",
        ),
        ("/v1/queues/b-q:explain", "queue_not_found"),
    ] {
        let others = ask(&node, &token, "GET", path, "").await;
        assert_eq!(others.must(404).code(), code);
    }
}

#[tokio::test]
async fn payloads_are_shown_only_where_the_token_says_so() {
    let (node, root) = guarded().await;
    let schedule = r#"{"rule": {"every": "1h"}, "payload": "s3cret"}"#;
    ask(
        &node,
        &root,
        "PUT",
        "/v1/tenants/a-1/schedules/none",
        schedule,
    )
    .await
    .must(201);
    let work = r#"{"kind": "k", "execution_id": "none", "payload": "s3cret"}"#;
    ask(&node, &root, "POST", "/v1/tenants/a-1/executions", work)
        .await
        .must(201);
    for (name, sees) in [("blind", false), ("sees", true)] {
        let body = format!(r#"{{"token": "{name}", "roles": ["producer"], "payloads": {sees}}}"#);
        let token = created(&node, &root, &body).await;
        let mut shown = BTreeSet::new();
        for route in node.api.routes().iter() {
            // Include `PATCH`, because a producer token may patch a schedule whose payload it cannot read.
            let is_read = route.method == "GET" || route.method == "PATCH";
            if !is_read || !route.pattern.contains("{tenant}") {
                continue;
            }
            let full = if route.params.iter().any(|p| p.name == "view") {
                "?view=full"
            } else {
                ""
            };
            let path = format!("{}{full}", target(route, "a-1", "default"));
            let body = if route.method == "PATCH" {
                r#"{"priority": 7}"#
            } else {
                ""
            };
            let answer = ask(&node, &token, route.method, &path, body).await;
            if answer.body.to_string().contains("s3cret") {
                shown.insert(route.id);
            }
        }
        assert_eq!(!shown.is_empty(), sees, "{name} saw payloads in {shown:?}");
    }
}

#[tokio::test]
async fn tokens_are_still_checked_when_authentication_is_optional() {
    let node = TestNode::with_login(AuthMode::Optional);
    node.ask("PUT", "/v1/tenants/a-1", "{}").await.must(201);
    let made = node
        .ask(
            "POST",
            "/v1/tokens",
            r#"{"token": "v", "roles": ["viewer"]}"#,
        )
        .await;
    let token = made.must(201).body["secret"].as_str().unwrap().to_owned();
    ask(&node, &token, "GET", "/v1/queues", "").await.must(200);
    ask(&node, &token, "PUT", "/v1/queues/q", "{}")
        .await
        .must(403);
    let unknown = format!("punctual_{}", "0".repeat(64));
    ask(&node, &unknown, "GET", "/v1/queues", "")
        .await
        .must(401);
}

#[tokio::test]
async fn a_token_for_some_queues_can_notify_a_channel_but_no_other_queues_workers() {
    let (node, root) = guarded().await;
    let channel = r#"{"type": "webhook", "url": "https://example.com/"}"#;
    ask(&node, &root, "PUT", "/v1/tenants/a-1/channels/ops", channel)
        .await
        .must(201);
    let token = r#"{"token": "app", "roles": ["producer"], "queues": ["app"]}"#;
    let token = created(&node, &root, token).await;
    for (notify, status) in [
        (r#""channels": ["ops"]"#, 201),
        (r#""channels": ["ops"], "queue": "other""#, 403),
        (r#""channels": ["ops"], "kind": "command""#, 403),
        (r#""on": ["failed"]"#, 403),
    ] {
        for (noun, rule) in [
            ("executions", ""),
            ("schedules", r#""rule": {"every": "1h"},"#),
        ] {
            let body = format!(r#"{{{rule} "kind": "k", "queue": "app", "notify": {{{notify}}}}}"#);
            let path = format!("/v1/tenants/a-1/{noun}");
            ask(&node, &token, "POST", &path, &body).await.must(status);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_explains_why_the_token_in_its_own_file_is_rejected() {
    let (node, _) = guarded().await;
    let [own, other] = ["a", "b"].map(|digit| format!("punctual_{}", digit.repeat(64)));
    let first = BootstrapToken {
        given: Some(own.clone()),
        announce: Box::new(|_| {}),
    };
    let task = punctual_api::access::first_token::maintain_access(Arc::clone(&node.api), first);
    let _endless = tokio::time::timeout(std::time::Duration::from_secs(2), task).await;
    for (token, is_explained) in [(own, true), (other, false)] {
        let denied = ask(&node, &token, "GET", "/v1/queues", "").await.must(401);
        assert_eq!(
            denied.body.to_string().contains("admin_token_file"),
            is_explained
        );
    }
}
