//! Tests that a write takes effect at most once, however late its abandoned attempt arrives.

use std::sync::Arc;

use futures::FutureExt;

use crate::testing::schema_check::send_checked;
use crate::testing::user::{ask, created, guarded};
use crate::testing::{TestNode, TestResponse, request};
use punctual_api::Api;
use punctual_api::routes::{RepeatWith, ServedBy};

/// One call of a client, whose attempts differ only in their epoch.
struct Write<'a>(&'a str, &'a str, &'a str, &'a str);

impl Write<'_> {
    async fn attempt(&self, api: &Arc<Api>, epoch: u64) -> TestResponse {
        let Self(token, method, path, body) = self;
        let (bearer, epoch) = (format!("Bearer {token}"), format!("{:032x}.{epoch}", 7));
        let headers = [
            ("authorization", bearer.as_str()),
            ("idempotency-key", "k"),
            ("x-write-epoch", &epoch),
        ];
        send_checked(api, request(method, path, body.as_bytes(), &headers)).await
    }
}

#[tokio::test]
async fn a_late_original_fails_after_its_repeat_was_rejected_also_on_another_leader() {
    let (node, root) = guarded().await;
    let delete = Write(&root, "DELETE", "/v1/queues/q", "");
    delete.attempt(&node.api, 900).await.must(404);
    ask(&node, &root, "PUT", "/v1/queues/q", "{}")
        .await
        .must(201);
    for api in [&node.api, &node.second_api()] {
        assert_eq!(delete.attempt(api, 0).await.must(409).code(), "stale_epoch");
    }
    // Errors are not stored, so the caller can still use the key again.
    delete.attempt(&node.api, 900).await.must(204);
}

#[tokio::test]
async fn a_repeat_gets_the_outcome_of_an_original_whose_client_has_disconnected() {
    let (node, root) = guarded().await;
    ask(&node, &root, "PUT", "/v1/queues/q", "{}")
        .await
        .must(201);
    let delete = Write(&root, "DELETE", "/v1/queues/q", "");
    assert!(delete.attempt(&node.api, 0).now_or_never().is_none());
    delete.attempt(&node.api, 1).await.must(204);
}

#[tokio::test]
async fn an_original_that_waits_inside_the_leader_is_rejected_too() {
    let (node, root) = guarded().await;
    let lock = node.api.locks.hold("queue q".to_owned()).await;
    let put = Write(&root, "PUT", "/v1/queues/q", "{}");
    let mut waiting = Box::pin(put.attempt(&node.api, 0));
    assert!(futures::poll!(&mut waiting).is_pending());
    Write(&root, "PUT", "/v1/queues/other", "{}")
        .attempt(&node.api, 1)
        .await
        .must(201);
    drop(lock);
    assert_eq!(waiting.await.code(), "stale_epoch");
}

#[tokio::test]
async fn repeated_writes_of_tokens_take_effect_once_and_return_a_valid_secret() {
    let (node, root) = guarded().await;
    let old = created(&node, &root, r#"{"token": "old", "roles": ["viewer"]}"#).await;
    let own = async |secret: &str| ask(&node, secret, "GET", "/v1/tokens:self", "").await;
    for write in [
        Write(
            &root,
            "POST",
            "/v1/tokens",
            r#"{"token": "new", "roles": ["viewer"]}"#,
        ),
        Write(&root, "POST", "/v1/tokens:mint", "{}"),
        Write(
            &root,
            "POST",
            "/v1/tokens/old:rotate",
            r#"{"keep_old": "1h"}"#,
        ),
    ] {
        let first = write.attempt(&node.api, 0).await.must(201).body;
        for _ in 0..2 {
            let repeat = write.attempt(&node.second_api(), 0).await.must(201).body;
            let token = own(repeat["secret"].as_str().unwrap()).await.must(200).body;
            assert_eq!(token["token"], first["token"]["token"]);
        }
    }
    // A second rotation would have ended this secret early.
    own(&old).await.must(200);
    let stranger = Write(&old, "POST", "/v1/tokens:mint", "{}");
    stranger.attempt(&node.api, 0).await.must(409);
    let revoke = Write(&root, "DELETE", "/v1/tokens/new", "");
    for epoch in 0..2 {
        revoke.attempt(&node.api, epoch).await.must(204);
    }
}

#[tokio::test]
async fn without_an_epoch_a_token_route_ignores_its_key() {
    let (node, root) = guarded().await;
    let bearer = format!("Bearer {root}");
    let headers = [("authorization", bearer.as_str()), ("idempotency-key", "k")];
    let mint = async || {
        node.ask_with("POST", "/v1/tokens:mint", "{}", &headers)
            .await
            .must(201)
    };
    assert_ne!(
        mint().await.body["token"]["token"],
        mint().await.body["token"]["token"]
    );
}

#[tokio::test]
async fn a_repeat_revokes_no_newer_lease_and_moves_the_clock_no_further() {
    let (node, root) = guarded().await;
    let job = r#"{"execution_id": "e", "kind": "k", "retry": {"initial_backoff": "0s"}}"#;
    ask(&node, &root, "POST", "/v1/tenants/default/executions", job)
        .await
        .must(201);
    let revoke = Write(
        &root,
        "POST",
        "/v1/leases:revoke",
        r#"{"leases": [{"execution_id": "e"}]}"#,
    );
    for epoch in 0..2 {
        node.lease("e").await;
        assert_eq!(revoke.attempt(&node.api, epoch).await.body["revoked"], 1);
    }
    assert_eq!(node.api.replica.memory().leases.len(), 1);
    let advance = Write(&root, "POST", "/v1/dev/clock:advance", r#"{"by": "1s"}"#);
    let first = advance.attempt(&node.api, 1).await.must(200);
    assert_eq!(advance.attempt(&node.api, 2).await.body, first.body);
}

#[tokio::test]
async fn a_malformed_epoch_is_rejected_and_only_the_leader_serves_writes_with_an_epoch() {
    let node = TestNode::leading();
    let headers = [("x-write-epoch", "1")];
    let rejected = node.ask_with("PUT", "/v1/queues/q", "{}", &headers).await;
    assert_eq!(rejected.pointer(), "header:x-write-epoch");
    let routes = node.api.routes().iter();
    let local =
        routes.filter(|it| it.repeat.with == RepeatWith::Key && it.access != ServedBy::Leader);
    assert_eq!(local.map(|it| it.id).collect::<Vec<_>>(), ["advanceClock"]);
}

#[tokio::test]
async fn only_the_caller_that_ended_its_own_token_gets_that_outcome_again() {
    let (node, root) = guarded().await;
    let unknown = format!("punctual_{:064x}", 1);
    for (name, method, action, body, status) in [
        ("a", "DELETE", "", "", 204),
        ("b", "POST", ":rotate", r#"{"keep_old": "0s"}"#, 201),
    ] {
        let own = created(
            &node,
            &root,
            &format!(r#"{{"token": "{name}", "roles": ["admin"]}}"#),
        )
        .await;
        let path = format!("/v1/tokens/{name}{action}");
        for api in [&node.api, &node.second_api()] {
            let done = Write(&own, method, &path, body)
                .attempt(api, 0)
                .await
                .must(status);
            if let Some(secret) = done.body["secret"].as_str() {
                ask(&node, secret, "GET", "/v1/tokens", "").await.must(200);
            }
        }
        for other in [
            Write(&unknown, method, &path, body),
            Write(&own, method, &format!("{path}?dry_run=true"), body),
            Write(&own, method, &format!("/v1/tokens/root{action}"), body),
        ] {
            other.attempt(&node.api, 0).await.must(401);
        }
        let (bearer, other_client) = (format!("Bearer {own}"), format!("{:032x}.0", 8));
        let headers = [
            ("authorization", bearer.as_str()),
            ("idempotency-key", "k"),
            ("x-write-epoch", &other_client),
        ];
        for sent in [&headers[..2], &headers[..]] {
            node.ask_with(method, &path, body, sent).await.must(401);
        }
    }
}

#[tokio::test]
async fn an_unverified_sign_in_stores_no_epoch() {
    let (node, root) = guarded().await;
    let exchange = Write(&root, "POST", "/v1/sso:exchange", r#"{"jwt": "a"}"#);
    exchange.attempt(&node.api, 9).await.must(409);
    Write(&root, "PUT", "/v1/queues/q", "{}")
        .attempt(&node.api, 0)
        .await
        .must(201);
}
