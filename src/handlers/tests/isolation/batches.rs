//! Tests that batches respect their tenant's quota and their caller's queues.

use serde_json::json;

use super::post;
use crate::tests::access::{ask, created, guarded};

const TENANT: &str = "/v1/tenants/a-1";
const BATCHES: &str = "/v1/tenants/a-1/batches";

#[tokio::test]
async fn the_quota_of_open_executions_also_limits_open_batches() {
    let (node, root) = guarded().await;
    let quota = r#"{"open_executions_max": 2}"#;
    ask(&node, &root, "PUT", TENANT, quota).await.must(200);
    for status in [201, 201, 429] {
        post(&node, &root, BATCHES, json!({})).await.must(status);
    }
}

#[tokio::test]
async fn a_token_steers_a_batch_only_if_it_can_access_every_member() {
    let (node, root) = guarded().await;
    let token =
        json!({"token": "web", "roles": ["producer"], "tenants": ["a-1"], "queues": ["web*"]});
    let web = created(&node, &root, &token.to_string()).await;
    for (first, further, status) in [
        ("web-x", 0, 200),
        ("payroll", 0, 403),
        ("web-x", 40, 200),
        ("payroll", 40, 403),
    ] {
        let batch = post(&node, &web, BATCHES, json!({"queue": "web"}))
            .await
            .must(201);
        let id = batch.body["batch_id"].as_str().unwrap();
        let path = format!("{TENANT}/executions?batch={id}");
        for queue in [first.to_owned()]
            .into_iter()
            .chain((0..further).map(|n| format!("web-{n}")))
        {
            post(&node, &root, &path, json!({"kind": "k", "queue": queue}))
                .await
                .must(201);
        }
        for action in ["retry", "cancel"] {
            let path = format!("{BATCHES}/{id}:{action}");
            ask(&node, &web, "POST", &path, "").await.must(status);
        }
    }
}
