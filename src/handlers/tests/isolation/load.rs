//! Tests that a tenant at one of its limits gets 429, while other tenants are served as usual.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{post, tenant_token};
use crate::testing::TestNode;
use crate::tests::access::{ask, guarded};
use punctual_api::tenant_shares::RequestLimit;

/// The statuses of one request from tenant `a-1`, which has used up `limit`, and of the same request from `b-1`.
async fn at_limit(
    limit: fn(&TestNode) -> &RequestLimit,
    method: &str,
    path: &str,
    body: Value,
) -> [u16; 2] {
    let (node, root) = guarded().await;
    let _used_up = limit(&node).take("a-1", usize::MAX).await.unwrap();
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let mut statuses = [0; 2];
    for (status, tenant) in statuses.iter_mut().zip(["a-1", "b-1"]) {
        let parent = tenant_token(&node, &root, tenant).await;
        let path = path.replace("{tenant}", tenant);
        *status = ask(&node, &parent, method, &path, &body).await.status;
    }
    statuses
}

#[tokio::test(start_paused = true)]
async fn expensive_requests_use_the_threads_of_their_own_tenant() {
    let schedule = json!({"rule": {"every": "1h"}});
    let large = json!({"kind": "k", "payload": "x".repeat(10_000)});
    for (method, path, body, wanted) in [
        (
            "POST",
            "/v1/schedules:preview",
            schedule.clone(),
            [429, 200],
        ),
        (
            "PUT",
            "/v1/tenants/{tenant}/schedules/s",
            schedule,
            [429, 201],
        ),
        (
            "GET",
            "/v1/tenants/{tenant}/executions",
            Value::Null,
            [429, 200],
        ),
        ("GET", "/v1/forecast", Value::Null, [429, 200]),
        ("GET", "/v1/overview", Value::Null, [429, 200]),
        ("POST", "/v1/tenants/{tenant}/executions", large, [429, 201]),
        (
            "POST",
            "/v1/tenants/{tenant}/executions",
            json!({"kind": "k"}),
            [201, 201],
        ),
    ] {
        let statuses = at_limit(|node| &node.api.shares.threads, method, path, body).await;
        assert_eq!(statuses, wanted, "{method} {path}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_reports_and_dry_runs_are_limited_for_each_tenant() {
    let (path, work) = ("/v1/tenants/{tenant}/executions", json!({"kind": "k"}));
    let writes = at_limit(|node| &node.api.shares.writes, "POST", path, work.clone());
    assert_eq!(writes.await, [429, 201]);
    let path = format!("{path}?dry_run");
    let dry_runs = at_limit(|node| &node.api.shares.dry_runs, "POST", &path, work);
    assert_eq!(dry_runs.await, [429, 200]);
    let lease = json!({"execution_id": "e", "attempt": 1, "fencing_token": 1});
    let renew = json!({"worker_id": "w", "leases": [lease]});
    let reports = at_limit(
        |node| &node.api.shares.reports,
        "POST",
        "/v1/leases:renew",
        renew,
    );
    assert_eq!(reports.await, [429, 200]);
}

#[tokio::test]
async fn deriving_a_token_does_not_give_a_tenant_more_waiting_claims() {
    let (node, root) = guarded().await;
    let body = json!({"token": "a", "roles": ["worker"], "tenants": ["a-*"]});
    let parent = post(&node, &root, "/v1/tokens", body).await.must(201);
    let parent = parent.body["secret"].as_str().unwrap();
    let child = post(
        &node,
        parent,
        "/v1/tokens:mint",
        json!({"tenants": ["a-1"]}),
    )
    .await;
    let other = tenant_token(&node, &root, "b-1").await;
    let share = Arc::from("a-*");
    let take = || node.api.shares.waiting.try_take(Some(&share)).ok();
    let _used_up: Vec<_> = std::iter::from_fn(take).collect();
    let claim = json!({"worker_id": "w", "queues": ["q"], "wait_ms": 0});
    for (token, status) in [(child.body["secret"].as_str().unwrap(), 429), (&other, 200)] {
        post(&node, token, "/v1/leases:claim", claim.clone())
            .await
            .must(status);
    }
}

#[tokio::test]
async fn an_oversized_spec_is_rejected_before_it_is_parsed() {
    let node = TestNode::leading();
    // If the spec were parsed, the error would be about the unknown field instead of the size.
    let spec = json!({"unknown": "x".repeat(1 << 20)});
    let plan = json!({"collection": "c", "manifests": [{"kind": "Schedule", "name": "default/a", "spec": spec}]});
    let rejected = node
        .ask("POST", "/v1/plans", &plan.to_string())
        .await
        .must(422);
    assert_eq!(rejected.pointer(), "/manifests/0/spec");
    assert_eq!(rejected.body["errors"][0]["code"], "too_long");
}
