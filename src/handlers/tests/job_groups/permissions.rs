//! Tests access to chains, batches and hosts with tokens that are limited to some queues or tenants.

use serde_json::{Value, json};

use super::{TENANT, text};
use crate::testing::each;
use crate::testing::user::TestUser;
use crate::tests::access::created;

async fn limited(admin: &TestUser, name: &str, field: &str, allowed: &str) -> TestUser {
    let token = json!({"token": name, "roles": ["operator", "worker"], field: [allowed]});
    TestUser(
        admin.0.clone(),
        created(&admin.0, &admin.1, &token.to_string()).await,
    )
}

#[tokio::test]
async fn batches_and_parents_in_other_queues_do_not_exist() {
    let admin = TestUser::admin().await;
    let team = limited(&admin, "team", "queues", "mine").await;
    let batches = format!("{TENANT}/batches");
    let theirs = admin
        .ask("POST", &batches, json!({"queue": "theirs"}))
        .await
        .must(201);
    let id = text(&theirs.body["batch_id"]);
    for (method, rest) in [
        ("GET", ""),
        ("GET", "/members"),
        ("POST", ":seal"),
        ("POST", ":cancel"),
        ("POST", ":retry"),
    ] {
        let response = team
            .ask(method, &format!("{batches}/{id}{rest}"), Value::Null)
            .await;
        assert_eq!(response.code(), "batch_not_found", "{rest}");
    }
    let add = format!("{TENANT}/executions?batch={id}");
    team.ask("POST", &add, json!({"kind": "k", "queue": "mine"}))
        .await
        .must(404);
    assert_eq!(team.get(&batches).await["items"], json!([]));
    team.ask("POST", &batches, json!({"queue": "theirs"}))
        .await
        .must(403);
    let elsewhere = json!({"queue": "mine", "on_end": {"kind": "k", "queue": "theirs"}});
    team.ask("POST", &batches, elsewhere).await.must(403);

    let path = |name: &str| format!("{TENANT}/schedules/{name}");
    for queue in ["mine", "theirs"] {
        admin
            .ask(
                "PUT",
                &path(queue),
                json!({"queue": queue, "rule": {"every": "1h"}}),
            )
            .await
            .must(201);
    }
    let after = |queue: &str, parent: &str| json!({"queue": queue, "after_schedules": [parent]});
    let response = team.ask("PUT", &path("spy"), after("mine", "theirs")).await;
    assert_eq!(response.must(422).pointer(), "/after_schedules/0");
    admin
        .ask("PUT", &path("hidden"), after("theirs", "mine"))
        .await
        .must(201);
    let chain = team.get(&path("mine/chain")).await;
    assert_eq!(
        each(chain["schedules"].as_array().unwrap(), "schedule_id"),
        ["mine"]
    );
}

#[tokio::test]
async fn include_upstream_needs_access_to_every_ancestor() {
    let admin = TestUser::admin().await;
    let team = limited(&admin, "team", "queues", "mine").await;
    let path = |name: &str| format!("{TENANT}/schedules/{name}");
    let root = json!({"queue": "theirs", "rule": {"every": "1h"}});
    admin.ask("PUT", &path("root"), root).await.must(201);
    let middle = json!({"queue": "mine", "after_schedules": ["root"]});
    admin.ask("PUT", &path("middle"), middle).await.must(201);
    let alert = json!({"queue": "mine", "after_schedules": ["middle"], "run_if": "failed", "include_upstream": true});
    let response = team.ask("PUT", &path("alert"), alert).await;
    assert_eq!(response.code(), "queue_not_allowed");
}

#[tokio::test(start_paused = true)]
async fn a_tenant_retires_only_its_own_hosts() {
    let admin = TestUser::admin().await;
    let (a, b) = (
        limited(&admin, "a", "tenants", "a-1").await,
        limited(&admin, "b", "tenants", "b-1").await,
    );
    for (who, host) in [(&a, "own"), (&b, "other"), (&admin, "shared")] {
        let claim = json!({"worker_id": host, "queues": ["default"], "wait_ms": 0, "labels": {"host": host}});
        who.ask("POST", "/v1/leases:claim", claim).await.must(200);
    }
    // The leader records hosts in the background.
    for _ in 0..5 {
        admin.0.wait(punctual_base::time::Millis::secs(1));
        admin.0.cluster.pass(1_000).await;
        admin.0.settled().await;
    }
    let hosts = "/v1/tenants/a-1/hosts";
    let listed = a.get(hosts).await;
    let listed = listed["items"].as_array().unwrap();
    assert_eq!(each(listed, "host"), ["own", "shared"]);
    assert_eq!(
        (&listed[0]["labels"], &listed[1]["labels"]),
        (&json!({"host": "own"}), &json!({}))
    );
    for (who, host, status) in [
        (&a, "other", 404),
        (&a, "shared", 403),
        (&a, "own?dry_run", 204),
        (&a, "own", 204),
        (&admin, "shared", 204),
    ] {
        who.ask("DELETE", &format!("{hosts}/{host}"), Value::Null)
            .await
            .must(status);
    }
    assert_eq!(admin.get(hosts).await["items"], json!([]));
}
