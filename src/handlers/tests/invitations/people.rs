//! Tests what a person's invitation grants, and when its sessions end.

use serde_json::{Value, json};

use super::{PATH, cluster, invite, machine, own_token, redeem};
use crate::testing::user::{ask, created, guarded};
use crate::testing::{TestNode, TestResponse, each};
use punctual_api::invitations::InvitationText;
use punctual_base::time::Millis;

fn person(fields: &Value) -> String {
    json!({"purpose": "person", "person": fields}).to_string()
}

fn ada() -> String {
    person(&json!({"token": "ada", "roles": ["operator"], "tenants": ["default"]}))
}

async fn sign_in(node: &TestNode, invitation: &Value, number: u8) -> TestResponse {
    let body = json!({"invitation": invitation["link"], "token": machine(number), "session": true});
    node.ask("POST", "/v1/invitations:redeem", &body.to_string())
        .await
}

#[tokio::test]
async fn a_person_never_gets_a_nodes_settings_or_more_than_was_granted() {
    let (node, root) = cluster().await;
    let invitation = invite(&node, &root, &ada()).await;
    let edited = |person: Option<&str>| {
        let mut text = InvitationText::decode(invitation["secret"].as_str().unwrap()).unwrap();
        text.person = person.map(str::to_owned);
        json!({"secret": text.encode()})
    };
    for name in [None, Some("root")] {
        redeem(&node, &edited(name), 1).await.must(401);
    }
    for _ in 0..2 {
        let settings = redeem(&node, &invitation, 1).await.must(200).body;
        for field in ["authority", "node", "cluster_name", "http_calls", "backup"] {
            assert!(settings[field].is_null(), "{settings}");
        }
        assert_eq!(settings["peers"], json!([]));
        redeem(&node, &invitation, 2).await.must(401);
    }
    let own = own_token(&node, &machine(1)).await.must(200).body;
    assert_eq!(
        json!([
            own["parent"],
            own["roles"],
            own["tenants"],
            own["payloads"],
            own["expires_at"]
        ]),
        json!(["ada", ["operator"], ["default"], false, null])
    );
    ask(&node, &machine(1), "POST", PATH, &ada())
        .await
        .must(403);
    let audit = ask(&node, &root, "GET", "/v1/audit", "")
        .await
        .body
        .to_string();
    assert!(
        audit.contains("invites the person ada") && audit.contains("signed in by invitation"),
        "{audit}"
    );
}

#[tokio::test]
async fn an_invitation_never_replaces_or_changes_a_token() {
    let (node, root) = cluster().await;
    let bob = created(&node, &root, r#"{"token": "bob", "roles": ["viewer"]}"#).await;
    sign_in(&node, &invite(&node, &root, &ada()).await, 1)
        .await
        .must(200);
    let tokens = async || ask(&node, &root, "GET", "/v1/tokens", "").await.body;
    let before = tokens().await;
    for (status, fields) in [
        (409, json!({"token": "bob", "roles": ["viewer"]})),
        (409, json!({"token": "root"})),
        (409, json!({"token": "ada", "roles": ["admin"]})),
        (409, json!({"token": "ada", "roles": ["operator"]})),
        (
            409,
            json!({"token": "ada", "roles": ["operator"], "tenants": ["default"], "expires_in": "1d"}),
        ),
        (422, json!({"token": "eve"})),
        (
            422,
            json!({"token": "e".repeat(punctual_base::limits::NAME_CHARACTERS.longest()), "roles": ["viewer"]}),
        ),
        (422, Value::Null),
    ] {
        ask(&node, &root, "POST", PATH, &person(&fields))
            .await
            .must(status);
    }
    let as_node = ada().replace(r#""purpose":"person""#, r#""purpose":"node""#);
    ask(&node, &root, "POST", PATH, &as_node).await.must(422);
    let eve = person(&json!({"token": "eve", "roles": ["viewer"]}));
    let dry = ask(&node, &root, "POST", &format!("{PATH}?dry_run"), &eve).await;
    assert!(dry.must(200).body["link"].is_null());
    invite(&node, &root, &ada()).await;
    assert_eq!(tokens().await, before);
    own_token(&node, &bob).await.must(200);
    own_token(&node, &machine(1)).await.must(200);
}

#[tokio::test]
async fn a_link_lasts_a_day_and_a_session_30_days_also_without_an_authority() {
    let (node, root) = guarded().await;
    let (first, unused) = (
        invite(&node, &root, &ada()).await,
        invite(&node, &root, &ada()).await,
    );
    node.wait(Millis::hours(23));
    sign_in(&node, &first, 1).await.must(200);
    node.wait(Millis::hours(1));
    sign_in(&node, &unused, 2).await.must(401);
    node.wait(Millis::hours(30 * 24 - 2));
    own_token(&node, &machine(1)).await.must(200);
    node.wait(Millis::hours(1));
    own_token(&node, &machine(1)).await.must(401);

    let again = invite(&node, &root, &person(&json!({"token": "ada"}))).await;
    sign_in(&node, &again, 2).await.must(200);
    assert_eq!(
        own_token(&node, &machine(2)).await.body["roles"],
        json!(["operator"])
    );

    let guest = person(&json!({"token": "guest", "roles": ["viewer"], "expires_in": "2d"}));
    sign_in(&node, &invite(&node, &root, &guest).await, 3)
        .await
        .must(200);
    redeem(&node, &invite(&node, &root, &guest).await, 4)
        .await
        .must(200);
    node.wait(Millis::days(2));
    for device in [3, 4] {
        own_token(&node, &machine(device)).await.must(401);
    }
}

#[tokio::test]
async fn revoking_or_rotating_a_person_ends_the_sessions_and_open_links() {
    for (method, target, body, status) in [
        ("DELETE", "/v1/tokens/ada", "", 204),
        ("POST", "/v1/tokens/ada:rotate", "{}", 201),
    ] {
        let (node, root) = cluster().await;
        let used = invite(&node, &root, &ada()).await;
        sign_in(&node, &used, 1).await.must(200);
        redeem(&node, &invite(&node, &root, &ada()).await, 2)
            .await
            .must(200);
        let open = invite(&node, &root, &ada()).await;
        let ended = ask(&node, &root, method, target, body).await;
        assert_eq!(ended.body["secret"].as_str().unwrap_or_default(), "");
        ended.must(status);
        // Inviting the same person again must not make the old links and sessions valid again.
        sign_in(&node, &invite(&node, &root, &ada()).await, 4)
            .await
            .must(200);
        sign_in(&node, &used, 1).await.must(401);
        sign_in(&node, &open, 3).await.must(401);
        for device in [1, 2] {
            own_token(&node, &machine(device)).await.must(401);
        }
    }
}

#[tokio::test]
async fn the_list_of_tokens_can_be_filtered() {
    let (node, root) = cluster().await;
    let ann = created(&node, &root, r#"{"token": "ann", "roles": ["admin"]}"#).await;
    sign_in(&node, &invite(&node, &ann, &ada()).await, 1)
        .await
        .must(200);
    for (query, wanted) in [
        ("derived=false", &["ada", "ann", "root"][..]),
        ("derived=false&contains=a", &["ada", "ann"]),
        ("created_by=ann", &["ada"]),
        ("parent=ada", &["ada."]),
        ("derived=true", &["ada."]),
    ] {
        let page = ask(&node, &root, "GET", &format!("/v1/tokens?{query}"), "")
            .await
            .must(200);
        let names = each(page.body["items"].as_array().unwrap(), "token");
        let starts = Vec::from_iter(names.iter().map(|it| it.get(..4).unwrap_or(it)));
        assert_eq!(starts, wanted, "{query}");
    }
    ask(&node, &root, "GET", "/v1/tokens?derived=maybe", "")
        .await
        .must(400);
}
