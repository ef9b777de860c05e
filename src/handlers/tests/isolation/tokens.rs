//! Tests that a token derived from another token is audited under its parent's name, and expires with the parent's
//! secret.

use serde_json::{Value, json};

use super::{post, tenant_token};
use crate::testing::TestNode;
use crate::tests::access::{ask, guarded};
use punctual_base::time::Millis;

async fn secret(node: &TestNode, token: &str, path: &str, body: Value) -> String {
    let made = post(node, token, path, body).await.must(201);
    made.body["secret"].as_str().unwrap().to_owned()
}

async fn derive_token(node: &TestNode, parent: &str) -> String {
    secret(
        node,
        parent,
        "/v1/tokens:mint",
        json!({"expires_in": "3650d"}),
    )
    .await
}

async fn is_valid(node: &TestNode, token: &str) -> bool {
    ask(node, token, "GET", "/v1/tokens:self", "").await.status == 200
}

#[tokio::test]
async fn the_audit_log_names_the_parent_of_a_derived_token() {
    let (node, root) = guarded().await;
    let parent = tenant_token(&node, &root, "a-1").await;
    for (name, actor) in [
        ("ada", "a-1/ada"),
        ("a-10", "a-1/a-10"),
        ("a-1.ci", "a-1.ci"),
    ] {
        let child = secret(&node, &parent, "/v1/tokens:mint", json!({"token": name})).await;
        let schedule = json!({"schedule_id": name, "rule": {"every": "1h"}});
        let created = post(&node, &child, "/v1/tenants/a-1/schedules", schedule).await;
        created.must(201);
        let audit = ask(&node, &root, "GET", "/v1/audit?object=schedule", "").await;
        assert_eq!(audit.must(200).body["items"][0]["actor"], actor);
    }
}

#[tokio::test]
async fn derived_tokens_expire_with_the_rotated_secret() {
    let (node, root) = guarded().await;
    let rotate = async |keep: &str| {
        secret(
            &node,
            &root,
            "/v1/tokens/a-1:rotate",
            json!({"keep_old": keep}),
        )
        .await
    };
    let first = tenant_token(&node, &root, "a-1").await;
    let before = derive_token(&node, &first).await;
    let second = rotate("1m").await;
    let (during, fresh) = (
        derive_token(&node, &first).await,
        derive_token(&node, &second).await,
    );
    assert!(is_valid(&node, &before).await && is_valid(&node, &during).await);
    node.wait(Millis::minutes(1));
    assert!(!is_valid(&node, &before).await && !is_valid(&node, &during).await);
    assert!(is_valid(&node, &fresh).await);
    rotate("0s").await;
    assert!(!is_valid(&node, &fresh).await);
    rotate("1h").await;
    assert!(!is_valid(&node, &fresh).await);
}
