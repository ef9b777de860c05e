//! Tests permissions for requests that are forwarded between nodes.

use super::*;
use punctual_api::access::first_token::maintain_access;

#[tokio::test]
async fn the_leader_authorizes_forwarded_requests() {
    let (leader, root) = guarded().await;
    // This follower has its own empty state, so it knows no tokens and does not forward the request.
    let follower = following_with(&leader, "", AuthMode::Required).await;
    let denied = ask(&follower, &root, "PUT", "/v1/queues/q", "{}").await;
    assert_eq!(denied.must(503).code(), "no_leader");
    // If a follower requires no tokens, the leader accepts its forwarded requests without one.
    let trusting = following_with(&leader, "", AuthMode::Optional).await;
    trusting.ask("PUT", "/v1/queues/q", "{}").await.must(201);
    // A client cannot use the internal `credential` header.
    let forged = [("credential", "vouched")];
    let denied = leader.ask_with("PUT", "/v1/queues/q2", "{}", &forged).await;
    denied.must(401);
}

/// Sends a request with `token` to one of the two nodes.
async fn ask_node(
    nodes: &TwoNodeFixture,
    node: usize,
    token: &str,
    call: &str,
    body: &str,
) -> TestResponse {
    let (method, target) = call.split_once(' ').unwrap();
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    send_checked(
        &nodes.apis[node],
        request(method, target, body.as_bytes(), &headers),
    )
    .await
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_announces_one_admin_token_and_all_nodes_authorize_alike() {
    let nodes = TwoNodeFixture::with_login(1, AuthMode::Required).await;
    let told = Arc::new(Mutex::new(Vec::new()));
    let maintenance = nodes.apis.iter().map(|api| {
        let told = Arc::clone(&told);
        let announce = Box::new(move |token: &str| told.lock().push(token.to_owned()));
        let first = BootstrapToken {
            given: None,
            announce,
        };
        maintain_access(Arc::clone(api), first)
    });
    let maintenance = futures::future::join_all(maintenance);
    let calls = async {
        nodes.cluster.pass(10_000).await;
        let root = told.lock().clone();
        let [root] = root.as_slice() else {
            panic!("{} tokens were told", root.len());
        };
        let body = r#"{"token": "v", "roles": ["viewer"]}"#;
        let create = |node, body| ask_node(&nodes, node, root, "POST /v1/tokens", body);
        let made = create(1, body).await.must(201);
        let viewer = made.body["secret"].as_str().unwrap();
        for node in [1, 0] {
            ask_node(&nodes, node, viewer, "GET /v1/queues", "")
                .await
                .must(200);
            ask_node(&nodes, node, viewer, "PUT /v1/queues/q", "{}")
                .await
                .must(403);
        }
        // Access to a queue named in the body is checked on the node that handles the request, which also records the
        // denial.
        let body = r#"{"token": "w", "roles": ["worker"], "queues": ["a"]}"#;
        let made = create(0, body).await.must(201);
        let worker = made.body["secret"].as_str().unwrap();
        let claim = r#"{"worker_id": "w", "wait_ms": 0, "queues": ["b"]}"#;
        ask_node(&nodes, 1, worker, "POST /v1/leases:claim", claim)
            .await
            .must(403);
        ask_node(&nodes, 0, root, "DELETE /v1/tokens/v", "")
            .await
            .must(204);
        for node in [1, 0] {
            ask_node(&nodes, node, viewer, "GET /v1/queues", "")
                .await
                .must(401);
        }
        // Records from either node reach the audit log within a minute.
        nodes.cluster.pass(70_000).await;
        let audit = "GET /v1/audit?object=access,token";
        let audit = ask_node(&nodes, 0, root, audit, "").await.must(200);
        let items = audit.body["items"].as_array().unwrap();
        let is = |item: &&Value, actor: &str, action: &str| {
            item["actor"] == actor && item["action"] == action
        };
        let count = |actor, action| items.iter().filter(|i| is(i, actor, action)).count();
        assert_eq!(count("admin", "token.put"), 2, "{items:#?}");
        assert_eq!(count("admin", "token.revoke"), 1, "{items:#?}");
        assert_eq!(count("v", "access.denied"), 2, "{items:#?}");
        assert_eq!(count("w", "access.denied"), 1, "{items:#?}");
        let own = "GET /v1/tokens:self";
        let own = ask_node(&nodes, 1, root, own, "").await.must(200);
        assert!(own.body["last_used_at"].is_string(), "{}", own.body);
    };
    tokio::select! {
        _ = maintenance => panic!("maintenance never ends"),
        () = calls => {}
    }
}
