//! Tests that one tenant's token cannot affect another tenant's workers, tokens, secrets or share of the node.

mod hidden;
mod load;
mod tokens;
mod workers;

use serde_json::{Value, json};

use super::access::{ask, created};
use crate::testing::{Answered, Node};

/// Creates a token that is limited to one tenant and named after it. Returns its secret.
async fn tenant_token(node: &Node, root: &str, tenant: &str) -> String {
    let roles = ["producer", "worker", "operator"];
    let body = json!({"token": tenant, "roles": roles, "tenants": [tenant]});
    created(node, root, &body.to_string()).await
}

async fn post(node: &Node, token: &str, path: &str, body: Value) -> Answered {
    ask(node, token, "POST", path, &body.to_string()).await
}
