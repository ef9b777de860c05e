//! Tests what an invitation grants, and when it ends.

mod people;

use serde_json::{Value, json};

use crate::testing::user::{ask, created, guarded};
use crate::testing::{TestNode, TestResponse};
use punctual_api::access::AuthMode;
use punctual_api::invitations::{InvitationText, Inviter};
use punctual_base::time::Millis;

const PATH: &str = "/v1/invitations";
const NODE: &str = r#"{"purpose": "node"}"#;
const HOST: &str = r#"{"purpose": "host", "host": "DB1"}"#;

pub(super) fn add_authority(node: &TestNode) {
    node.api.inviter.get_or_init(|| Inviter {
        certificate: "the certificate".into(),
        fingerprint: "the fingerprint".into(),
        authority: "the key".into(),
        http_calls: String::new().into(),
        settings: String::new().into(),
        last_node: Box::new(|| Some(7)),
    });
}

async fn cluster() -> (TestNode, String) {
    let (node, root) = guarded().await;
    add_authority(&node);
    (node, root)
}

fn machine(number: u8) -> String {
    format!("punctual_{number:064x}")
}

async fn invite(node: &TestNode, admin: &str, body: &str) -> Value {
    ask(node, admin, "POST", PATH, body).await.must(201).body
}

async fn redeem(node: &TestNode, invitation: &Value, number: u8) -> TestResponse {
    let body = json!({"invitation": invitation["secret"], "token": machine(number)});
    node.ask("POST", "/v1/invitations:redeem", &body.to_string())
        .await
}

async fn own_token(node: &TestNode, secret: &str) -> TestResponse {
    ask(node, secret, "GET", "/v1/tokens:self", "").await
}

#[tokio::test]
async fn only_its_creator_gets_the_same_invitation_from_a_repeat() {
    let (node, root) = cluster().await;
    let other = created(&node, &root, r#"{"token": "ann", "roles": ["admin"]}"#).await;
    let attempt = async |token: &str, key: &str| {
        let (bearer, epoch) = (format!("Bearer {token}"), format!("{:032x}.0", 7));
        let headers = [
            ("authorization", bearer.as_str()),
            ("idempotency-key", key),
            ("x-write-epoch", &epoch),
        ];
        node.ask_with("POST", PATH, HOST, &headers).await
    };
    let first = attempt(&root, "k").await.must(201).body;
    assert_ne!(
        attempt(&root, "l").await.must(201).body["secret"],
        first["secret"]
    );
    node.wait(Millis::secs(5));
    assert_eq!(attempt(&root, "k").await.must(201).body, first);
    attempt(&other, "k").await.must(409);
    redeem(&node, &first, 1).await.must(200);
    node.wait(Millis::hours(1));
    attempt(&root, "k").await.must(409);
}

#[tokio::test]
async fn a_host_gets_only_a_token_for_its_queue() {
    let (node, root) = cluster().await;
    let invitation = invite(&node, &root, HOST).await;
    let mut edited = InvitationText::decode(invitation["secret"].as_str().unwrap()).unwrap();
    edited.host = None;
    redeem(&node, &json!({"secret": edited.encode()}), 1)
        .await
        .must(401);
    let settings = redeem(&node, &invitation, 1).await.must(200).body;
    assert!(
        ["authority", "node", "http_calls"]
            .iter()
            .all(|it| settings[it].is_null()),
        "{settings}"
    );
    let token = own_token(&node, &machine(1)).await.must(200).body;
    assert_eq!(
        json!([token["roles"], token["tenants"], token["queues"]]),
        json!([["worker"], ["default"], ["cron-db1"]])
    );

    // A mistaken tenant must not take the queue from a working host.
    ask(&node, &root, "PUT", "/v1/tenants/other", "{}")
        .await
        .must(201);
    ask(
        &node,
        &root,
        "POST",
        PATH,
        &HOST.replace('}', r#", "tenant": "other"}"#),
    )
    .await
    .must(409);

    // A new machine with the same name ends the old one's tokens, and the old invitation cannot bring them back.
    let derived = ask(&node, &machine(1), "POST", "/v1/tokens:mint", "{}")
        .await
        .must(201)
        .body;
    redeem(&node, &invite(&node, &root, HOST).await, 2)
        .await
        .must(200);
    redeem(&node, &invitation, 1).await.must(401);
    own_token(&node, &machine(1)).await.must(401);
    own_token(&node, derived["secret"].as_str().unwrap())
        .await
        .must(401);
}

#[tokio::test]
async fn only_the_first_machine_can_use_an_invitation_and_repeat_its_request() {
    let (node, root) = cluster().await;
    let invitation = invite(&node, &root, NODE).await;
    let check =
        json!({"invitation": invitation["secret"], "token": machine(9), "check_only": true});
    let checked = node
        .ask("POST", "/v1/invitations:redeem", &check.to_string())
        .await
        .must(200);
    assert!(checked.body["authority"].is_null());
    let body = json!({"invitation": invitation["secret"], "token": machine(9)}).to_string();
    let dry = node
        .ask("POST", "/v1/invitations:redeem?dry_run", &body)
        .await;
    assert!(dry.body["authority"].is_null());
    for _ in 0..2 {
        let settings = redeem(&node, &invitation, 1).await.must(200).body;
        assert_eq!(
            json!([settings["node"], settings["authority"]]),
            json!([8, "the key"])
        );
        redeem(&node, &invitation, 2).await.must(401);
    }
    let next = invite(&node, &machine(1), NODE).await;
    assert_eq!(redeem(&node, &next, 2).await.body["node"], 9);
    let needless = invite(&node, &root, NODE).await;
    assert!(redeem(&node, &needless, 2).await.must(200).body["authority"].is_null());
    redeem(&node, &needless, 3).await.must(401);
    let audit = ask(&node, &root, "GET", "/v1/audit", "")
        .await
        .must(200)
        .body;
    assert!(
        audit.to_string().contains("a machine uses the invitation"),
        "{audit}"
    );
}

#[tokio::test]
async fn an_invitation_ends_with_a_revocation_with_its_creator_and_after_an_hour() {
    let (node, root) = cluster().await;
    let admin = created(&node, &root, r#"{"token": "ann", "roles": ["admin"]}"#).await;
    let session = ask(&node, &admin, "POST", "/v1/tokens:mint", "{}")
        .await
        .must(201)
        .body;
    let orphaned = invite(&node, session["secret"].as_str().unwrap(), NODE).await;
    let (revoked, expiring) = (
        invite(&node, &root, NODE).await,
        invite(&node, &root, NODE).await,
    );
    let item = format!(
        "/v1/tokens/{}",
        revoked["invitation"]["id"].as_str().unwrap()
    );
    ask(&node, &root, "POST", &format!("{item}:rotate"), "")
        .await
        .must(404);
    for (target, invitation) in [("/v1/tokens/ann", &orphaned), (&item, &revoked)] {
        ask(&node, &root, "DELETE", target, "").await.must(204);
        redeem(&node, invitation, 1).await.must(401);
    }
    let dry = ask(&node, &root, "POST", &format!("{PATH}?dry_run"), HOST)
        .await
        .must(200);
    assert_eq!(dry.body["secret"], "");
    assert_eq!(
        ask(&node, &root, "GET", PATH, "").await.body["items"],
        json!([expiring["invitation"]])
    );
    node.wait(Millis::secs(3_601));
    node.settled().await;
    redeem(&node, &expiring, 1).await.must(401);
}

#[tokio::test]
async fn inviting_needs_a_token_a_valid_name_and_consent_to_existing_jobs() {
    let node = TestNode::with_login(AuthMode::Optional);
    let root = node.first_token().await;
    ask(&node, &root, "POST", PATH, NODE).await.must(409);
    add_authority(&node);
    node.ask("POST", PATH, NODE).await.must(401);
    for name in ["", "*", "-x", "a b", "a\nUSERS=*"] {
        ask(
            &node,
            &root,
            "POST",
            PATH,
            &json!({"purpose": "host", "host": name}).to_string(),
        )
        .await
        .must(422);
    }
    let job = r#"{"execution_id": "early", "kind": "a", "queue": "cron-db1"}"#;
    node.ask("POST", "/v1/tenants/default/executions", job)
        .await
        .must(201);
    let rejected = ask(&node, &root, "POST", PATH, HOST).await.must(409);
    assert!(
        rejected.body.to_string().contains("job early"),
        "{}",
        rejected.body
    );
    invite(
        &node,
        &root,
        &HOST.replace('}', r#", "accept_existing_jobs": true}"#),
    )
    .await;
}

#[tokio::test]
async fn a_token_names_the_holder_who_created_or_invited_it() {
    let (node, root) = cluster().await;
    let ann = created(&node, &root, r#"{"token": "ann", "roles": ["admin"]}"#).await;
    let derived = ask(&node, &ann, "POST", "/v1/tokens:mint", r#"{"token": "ci"}"#).await;
    let derived = derived.must(201).body["secret"].clone();
    let derived = derived.as_str().unwrap();
    created(&node, derived, r#"{"token": "spare", "roles": ["admin"]}"#).await;
    let invitation = invite(&node, derived, HOST).await;
    redeem(&node, &invitation, 1).await.must(200);
    let rotated = ask(&node, &root, "POST", "/v1/tokens/spare:rotate", "{}").await;
    rotated.must(201);
    let list = ask(&node, &root, "GET", "/v1/tokens", "").await.must(200);
    let items = list.body["items"].as_array().unwrap();
    let field = |name| crate::testing::each(items, name);
    assert_eq!(field("token"), ["ann", "ci", "cron-db1", "root", "spare"]);
    assert_eq!(field("created_by"), ["root", "ann", "ann", "", "ann"]);
}
