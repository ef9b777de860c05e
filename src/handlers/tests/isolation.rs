//! Tests that one tenant's token cannot affect another tenant's workers, tokens, secrets or share of the node.

mod batches;
mod hidden_payloads;
mod load;
mod tokens;
mod workers;

use serde_json::{Value, json};

use super::access::{ask, created};
use crate::testing::{TestNode, TestResponse};

/// Creates a token that is limited to one tenant and named after it. Returns its secret.
async fn tenant_token(node: &TestNode, root: &str, tenant: &str) -> String {
    let roles = ["producer", "worker", "operator"];
    let body = json!({"token": tenant, "roles": roles, "tenants": [tenant]});
    created(node, root, &body.to_string()).await
}

async fn post(node: &TestNode, token: &str, path: &str, body: Value) -> TestResponse {
    ask(node, token, "POST", path, &body.to_string()).await
}
