//! Tests the tokens of single sign-on sessions. `tests/sso` tests how an identity is verified.

use std::sync::Arc;
use std::time::Duration;

mod combined_groups;

use super::access::{ask, guarded};
use crate::sso::start_session;
use crate::testing::{TestNode, TestResponse};
use punctual_api::access::CallerPermissions;
use punctual_api::access::first_token::has_admin;
use punctual_api::request::{Call, Request};
use punctual_base::ids::TokenId;
use punctual_base::time::Millis;
use punctual_model::access::Role;
use punctual_model::command::Actor;
use punctual_oidc::{Grant, Identity};

const NAME: &str = "ci:repo:acme/app";
const PATH: &str = "/v1/tokens/ci%3Arepo%3Aacme%2Fapp";

async fn session(node: &TestNode, role: Role, hours: u64) -> String {
    session_with(node, grant(role), Vec::new(), hours).await
}

pub(super) fn grant(role: Role) -> Grant {
    Grant {
        roles: vec![role],
        tenants: None,
        queues: None,
        payloads: false,
        collections: Vec::new(),
        providers: Vec::new(),
    }
}

async fn session_with(node: &TestNode, grant: Grant, groups: Vec<Grant>, hours: u64) -> String {
    secret_of(&sign_in(node, Request::default(), grant, groups, hours).await)
}

fn secret_of(response: &TestResponse) -> String {
    response.body["secret"].as_str().unwrap().to_owned()
}

pub(super) async fn sign_in(
    node: &TestNode,
    request: Request,
    grant: Grant,
    groups: Vec<Grant>,
    hours: u64,
) -> TestResponse {
    let call = Call {
        request,
        path: Default::default(),
        query: Vec::new(),
        actor: Actor::Named(NAME.to_owned()),
        rights: Arc::new(CallerPermissions::everything()),
        dry_run: None,
    };
    let identity = Identity {
        name: TokenId::of_identity(NAME).unwrap(),
        grant,
        groups,
        lifetime: Duration::from_secs(hours * 3_600),
    };
    let purpose = node.api.epoch_context(&call, None).unwrap();
    let reply = start_session(&node.api, &call, purpose, identity)
        .await
        .unwrap();
    TestResponse::of(reply)
}

async fn status(node: &TestNode, secret: &str) -> u16 {
    ask(node, secret, "GET", "/v1/tokens:self", "").await.status
}

#[tokio::test]
async fn each_session_keeps_its_own_roles_and_expiry_under_one_name() {
    let (node, root) = guarded().await;
    let long = session(&node, Role::Operator, 3).await;
    let short = session(&node, Role::Viewer, 1).await;
    let pause = "/v1/queues/default:pause";
    ask(&node, &short, "POST", pause, "").await.must(403);
    ask(&node, &long, "POST", pause, "").await.must(200);
    let audit = ask(&node, &root, "GET", "/v1/audit?object=queue", "").await;
    assert_eq!(audit.body["items"][0]["actor"], NAME);
    node.wait(Millis::hours(2));
    assert_eq!(
        (status(&node, &short).await, status(&node, &long).await),
        (401, 200)
    );
    node.wait(Millis::hours(1));
    assert_eq!(status(&node, &long).await, 401);
}

#[tokio::test]
async fn an_admin_can_end_all_sessions_but_cannot_get_a_secret_for_the_name() {
    let (node, root) = guarded().await;
    let secret = session(&node, Role::Operator, 1).await;
    ask(&node, &root, "POST", &format!("{PATH}:rotate"), "")
        .await
        .must(403);
    let same = format!(r#"{{"token": "{NAME}", "roles": ["viewer"]}}"#);
    ask(&node, &root, "POST", "/v1/tokens", &same)
        .await
        .must(422);
    ask(&node, &root, "DELETE", PATH, "").await.must(204);
    assert_eq!(status(&node, &secret).await, 401);
}

#[tokio::test]
async fn an_admin_session_does_not_count_as_the_clusters_admin_token() {
    let (node, _) = guarded().await;
    let secret = session(&node, Role::Admin, 1).await;
    assert!(has_admin(&node.api));
    ask(&node, &secret, "DELETE", "/v1/tokens/root", "")
        .await
        .must(204);
    assert!(!has_admin(&node.api));
}

#[tokio::test]
async fn the_session_past_the_limit_replaces_the_oldest() {
    let (node, _) = guarded().await;
    let oldest = session(&node, Role::Worker, 1).await;
    node.wait(Millis::secs(1));
    let second = session(&node, Role::Worker, 1).await;
    for _ in 2..punctual_base::limits::SESSIONS_MAX.max {
        session(&node, Role::Worker, 1).await;
    }
    assert_eq!(status(&node, &oldest).await, 200);
    session(&node, Role::Worker, 1).await;
    assert_eq!(
        (status(&node, &oldest).await, status(&node, &second).await),
        (401, 200)
    );
}

#[tokio::test]
async fn a_node_without_an_issuer_says_what_to_configure() {
    let (node, _) = guarded().await;
    for (method, path, body) in [
        ("GET", "/v1/sso", ""),
        (
            "POST",
            "/v1/sso:redeem",
            r#"{"code": "a", "code_verifier": "b"}"#,
        ),
        ("POST", "/v1/sso:exchange", r#"{"jwt": "a"}"#),
    ] {
        assert_eq!(
            node.ask(method, path, body).await.must(409).code(),
            "sso_not_configured"
        );
    }
    let long = format!(r#"{{"jwt": "{}"}}"#, "a".repeat(40_000));
    assert_eq!(
        node.ask("POST", "/v1/sso:exchange", &long).await.pointer(),
        "/jwt"
    );
}

#[tokio::test]
async fn a_repeated_sign_in_gets_the_same_session_while_that_lasts() {
    let (node, _) = guarded().await;
    let attempt = async |epoch: u64| {
        let epoch = format!("{:032x}.{epoch}", 7);
        let headers = [("idempotency-key", "k"), ("x-write-epoch", &epoch)];
        let request = crate::testing::request("POST", "/v1/sso:exchange", b"{}", &headers);
        let secret = secret_of(&sign_in(&node, request, grant(Role::Worker), Vec::new(), 1).await);
        ask(&node, &secret, "GET", "/v1/tokens:self", "")
            .await
            .must(200)
            .body["token"]
            .clone()
    };
    let first = attempt(0).await;
    assert_eq!(attempt(1).await, first);
    node.wait(Millis::hours(2));
    assert_ne!(attempt(2).await, first);
}
