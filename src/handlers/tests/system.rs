//! Tests the endpoints for queues, tenants, keys, workers, the cluster, health, metrics and the manual clock.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use crate::testing::TestNode;

#[tokio::test]
async fn a_queue_is_made_changed_paused_and_deleted() {
    let node = TestNode::leading();
    let path = "/v1/queues/email";
    let made = node.ask("PUT", path, r#"{"max_leased":5}"#).await.must(201);
    assert_eq!(made.body["max_leased"], 5);
    assert_eq!(made.body["order"], "fair_first");
    let same = node
        .ask("PUT", path, &made.body.to_string())
        .await
        .must(200);
    assert_eq!(same.header("x-outcome"), "unchanged");
    let stale = node
        .ask("PUT", path, r#"{"revision":"1.0"}"#)
        .await
        .must(412);
    assert_eq!(stale.code(), "revision_mismatch");
    node.ask_with("PUT", path, "{}", &[("if-none-match", "*")])
        .await
        .must(412);
    let paused = node
        .ask("POST", "/v1/queues/email:pause", r#"{"reason":"night"}"#)
        .await
        .must(200);
    assert_eq!(paused.body["status"]["paused"]["reason"], "night");
    let resumed = node
        .ask("POST", "/v1/queues/email:resume", "")
        .await
        .must(200);
    assert_eq!(resumed.body["status"]["paused"], Value::Null);
    let until = r#"{"until":"2020-01-01T00:00:00Z"}"#;
    let past = node
        .ask("POST", "/v1/queues/email:pause", until)
        .await
        .must(422);
    assert_eq!(past.pointer(), "/until");
    node.ask("DELETE", path, "").await.must(204);
    node.ask("GET", path, "").await.must(404);
    for call in ["/v1/queues/email:pause", "/v1/queues/email:resume"] {
        assert_eq!(
            node.ask("POST", call, "").await.must(404).code(),
            "queue_not_found"
        );
    }
    let protected = node.ask("DELETE", "/v1/queues/default", "").await.must(409);
    assert_eq!(protected.code(), "protected");
}

#[tokio::test]
async fn a_queue_in_use_stays() {
    let node = TestNode::leading();
    let body = r#"{"kind":"a","queue":"busy"}"#;
    node.ask("POST", "/v1/tenants/default/executions", body)
        .await
        .must(201);
    let answer = node.ask("DELETE", "/v1/queues/busy", "").await.must(409);
    assert_eq!(answer.code(), "queue_in_use");
    let dry = node
        .ask("DELETE", "/v1/queues/busy?dry_run=true", "")
        .await
        .must(409);
    assert_eq!(dry.code(), "queue_in_use");
    let schedule = r#"{"rule":{"every":"1h"},"queue":"named"}"#;
    node.ask("PUT", "/v1/tenants/default/schedules/hourly", schedule)
        .await
        .must(201);
    let answer = node.ask("DELETE", "/v1/queues/named", "").await.must(409);
    let detail = answer.body["detail"].as_str().unwrap();
    assert!(
        detail.contains("schedule hourly of tenant default"),
        "{detail}"
    );
}

#[tokio::test]
async fn statistics_name_the_oldest_due_time() {
    let node = TestNode::leading();
    for due in ["2026-03-01T07:00:00Z", "2026-03-01T06:00:00Z"] {
        let body =
            json!({"kind": "a", "due_at": due, "priority": if due.contains("06") { 1 } else { 9 }});
        node.ask("POST", "/v1/tenants/default/executions", &body.to_string())
            .await
            .must(201);
    }
    let stats = node
        .ask("GET", "/v1/queues/default/stats", "")
        .await
        .must(200);
    assert_eq!(stats.body["oldest_due_at"], "2026-03-01T06:00:00.000Z");
    assert_eq!(stats.body["oldest_wait_ms"], 7_200_000);
    assert_eq!(stats.body["tenants"][0]["tenant"], "default");
    assert_eq!(stats.body["tenants"][0]["backlog"]["ready"], 2);
}

#[tokio::test]
async fn quota_errors_name_the_quota_and_the_current_usage() {
    let node = TestNode::leading();
    node.ask("PUT", "/v1/queues/small", r#"{"max_pending":1}"#)
        .await
        .must(201);
    let body = r#"{"kind":"a","queue":"small"}"#;
    node.ask("POST", "/v1/tenants/default/executions", body)
        .await
        .must(201);
    let full = node
        .ask("POST", "/v1/tenants/default/executions", body)
        .await
        .must(429);
    assert_eq!(full.code(), "quota_exceeded");
    let named = ["quota", "limit", "current", "scope"].map(|k| full.body[k].clone());
    assert_eq!(
        named,
        [json!("max_pending"), json!(1), json!(1), json!("queue")]
    );
    assert_eq!(full.header("retry-after"), "1");
    node.ask("PUT", "/v1/tenants/small", r#"{"schedules_max":0}"#)
        .await
        .must(201);
    let rule = r#"{"rule":{"every":"1h"}}"#;
    let full = node
        .ask("PUT", "/v1/tenants/small/schedules/a", rule)
        .await
        .must(403);
    assert_eq!(
        (full.code(), &full.body["quota"]),
        ("quota_reached", &json!("schedules_max"))
    );
    node.ask(
        "PUT",
        "/v1/queues/private",
        r#"{"allowed_tenants":["small"]}"#,
    )
    .await
    .must(201);
    let body = r#"{"kind":"a","queue":"private"}"#;
    let refused = node
        .ask("POST", "/v1/tenants/default/executions", body)
        .await
        .must(403);
    assert_eq!(refused.code(), "queue_not_allowed");
}

#[tokio::test]
async fn tenants_are_made_paused_listed_and_measured() {
    let node = TestNode::leading();
    let made = node
        .ask("PUT", "/v1/tenants/acme", r#"{"weight":3}"#)
        .await
        .must(201);
    assert_eq!(made.body["weight"], 3);
    let again = node
        .ask("PUT", "/v1/tenants/acme", r#"{"weight":3}"#)
        .await
        .must(200);
    assert_eq!(again.header("x-outcome"), "unchanged");
    let paused = node
        .ask("POST", "/v1/tenants/acme:pause", "")
        .await
        .must(200);
    assert!(paused.body["status"]["paused"].is_object());
    node.ask("POST", "/v1/tenants/acme:resume", "")
        .await
        .must(200);
    let list = node
        .ask("GET", "/v1/tenants?page_size=1", "")
        .await
        .must(200);
    assert_eq!(list.body["items"][0]["tenant"], "acme");
    let cursor = list.body["next_cursor"].as_str().unwrap();
    let rest = node
        .ask("GET", &format!("/v1/tenants?cursor={cursor}"), "")
        .await
        .must(200);
    assert_eq!(rest.body["items"][0]["tenant"], "default");
    let rule = r#"{"rule":{"every":"1h"}}"#;
    node.ask("PUT", "/v1/tenants/acme/schedules/a", rule)
        .await
        .must(201);
    let usage = node
        .ask("GET", "/v1/tenants/acme/usage", "")
        .await
        .must(200);
    assert_eq!(usage.body["schedules"], 1);
    node.ask("PUT", "/v1/tenants/No", "{}").await.must(400);
    node.ask("GET", "/v1/tenants/nobody", "").await.must(404);
    let dry = node
        .ask("PUT", "/v1/tenants/new?dry_run=true", "{}")
        .await
        .must(200);
    assert_eq!(dry.header("x-dry-run"), "true");
    node.ask("GET", "/v1/tenants/new", "").await.must(404);
}

#[tokio::test]
async fn keys_have_limits_and_usage() {
    let node = TestNode::leading();
    let path = "/v1/tenants/default/keys/customer%2F7:a";
    assert_eq!(
        node.ask("GET", path, "").await.must(404).code(),
        "key_not_found"
    );
    let put = node.ask("PUT", path, r#"{"max_leased":2}"#).await.must(200);
    assert_eq!(put.body["key"], "customer/7:a");
    let got = node.ask("GET", path, "").await.must(200);
    assert_eq!(
        (&got.body["max_leased"], &got.body["leased"]),
        (&json!(2), &json!(0))
    );
    let wrong = node.ask("PUT", path, r#"{"key":"other"}"#).await.must(422);
    assert_eq!(wrong.pointer(), "/key");
}

#[tokio::test]
async fn a_key_without_limits_shows_its_ready_jobs() {
    let node = TestNode::leading();
    let path = "/v1/tenants/default/keys/k";
    for key in ["k", "k", "other"] {
        let body = json!({"kind": "a", "concurrency_key": key}).to_string();
        node.ask("POST", "/v1/tenants/default/executions", &body)
            .await
            .must(201);
    }
    let got = node.ask("GET", path, "").await.must(200);
    assert_eq!(
        (
            &got.body["ready"],
            &got.body["leased"],
            &got.body["max_leased"]
        ),
        (&json!(2), &json!(0), &Value::Null)
    );
    let none = node.ask("GET", "/v1/tenants/default/keys/none", "").await;
    assert_eq!(none.must(404).code(), "key_not_found");
}

/// HTTP clients normalise paths like `/keys/..`, so a key or worker with such a name could not be addressed.
#[tokio::test]
async fn names_that_cannot_appear_in_a_url_are_rejected() {
    let node = TestNode::leading();
    for name in [".", ".."] {
        for (call, body, pointer) in [
            (
                "/v1/tenants/default/executions",
                json!({"kind": "a", "concurrency_key": name}),
                "/concurrency_key",
            ),
            (
                "/v1/tenants/default/schedules",
                json!({"schedule_id": "s", "rule": {"every": "1h"}, "concurrency_key": name}),
                "/concurrency_key",
            ),
            (
                "/v1/leases:claim",
                json!({"worker_id": name, "queues": ["default"], "wait_ms": 0}),
                "/worker_id",
            ),
        ] {
            let refused = node.ask("POST", call, &body.to_string()).await.must(422);
            assert_eq!(refused.pointer(), pointer);
        }
        let unique = json!({"kind": "a", "unique": {"key": name}}).to_string();
        node.ask("POST", "/v1/tenants/default/executions", &unique)
            .await
            .must(201);
    }
}

#[tokio::test]
async fn worker_requests_return_a_result_for_every_item_in_order() {
    let node = TestNode::leading();
    let item = |i: u64| json!({"execution_id": "e", "attempt": 1, "fencing_token": i});
    let leases: Vec<Value> = (1..=600).map(item).collect();
    let body = json!({"worker_id": "w", "leases": leases}).to_string();
    for call in ["renew", "complete", "fail", "release"] {
        let answer = node
            .ask("POST", &format!("/v1/leases:{call}"), &body)
            .await
            .must(200);
        let results = answer.body["results"].as_array().unwrap();
        assert_eq!(results.len(), 600, "{call}");
        assert_eq!(results[599]["fencing_token"], 600);
        assert_eq!(
            results[0],
            json!({
                "execution_id": "e", "attempt": 1, "fencing_token": 1, "status": "lease_lost", "reason": "unknown",
            })
        );
        assert_eq!(answer.body["server_time"], "2026-03-01T08:00:00.000Z");
    }
    let claim = r#"{"worker_id":"w","queues":["a","b"],"kinds":["x"],"wait_ms":0,"slots":3,
        "reports":[{"action":"complete","execution_id":"e","attempt":1,"fencing_token":4}]}"#;
    let answer = node.ask("POST", "/v1/leases:claim", claim).await.must(200);
    assert_eq!(answer.body["reports"][0]["reason"], "unknown");
    let workers = node.ask("GET", "/v1/workers", "").await.must(200);
    let seen = &workers.body["items"][0];
    assert_eq!(
        (&seen["worker_id"], &seen["queues"]),
        (&json!("w"), &json!(["a", "b"]))
    );
}

#[tokio::test]
async fn a_revoked_lease_says_why_in_its_attempt_and_in_the_audit_log() {
    let node = TestNode::leading();
    let execution = "/v1/tenants/default/executions/e";
    let submit = r#"{"kind":"k","execution_id":"e"}"#;
    node.ask("POST", "/v1/tenants/default/executions", submit)
        .await
        .must(201);
    let token = node.lease("e").await;
    let body = |leases: Value| json!({"leases": leases, "reason": "it \"hangs\""}).to_string();
    let other =
        json!([{"execution_id": "e", "fencing_token": token + 1}, {"execution_id": "none"}]);
    let revoke = "/v1/leases:revoke";
    let none = node.ask("POST", revoke, &body(other)).await.must(200);
    assert_eq!(none.body["revoked"], 0);
    let named = json!([{"execution_id": "e"}, {"execution_id": "e", "fencing_token": token}]);
    let one = node.ask("POST", revoke, &body(named)).await.must(200);
    assert_eq!(one.body["revoked"], 1, "one lease ends once");
    let shown = node.ask("GET", execution, "").await.must(200);
    assert_eq!(shown.body["state"], "backing_off");
    assert_eq!(shown.body["lease_losses"], 1);
    let attempt = &shown.body["attempts"][0];
    assert_eq!(attempt["outcome"], "revoked");
    assert_eq!(attempt["error"], "it \"hangs\"");
    let audit = node
        .ask("GET", "/v1/audit?object=lease", "")
        .await
        .must(200);
    let records = audit.body["items"].as_array().unwrap();
    assert_eq!(records.len(), 1);
    assert_eq!(records[0]["action"], "lease.revoke");
    assert_eq!(records[0]["reason"], "it \"hangs\"");
    assert_eq!(records[0]["actor"], "anonymous");
    assert_eq!(records[0]["request_id"], "test");
}

#[tokio::test]
async fn the_cluster_shows_its_members_and_changes_them() {
    let node = TestNode::leading();
    let shown = node.ask("GET", "/v1/cluster", "").await.must(200);
    assert_eq!(
        (&shown.body["leader"], &shown.body["in_office"]),
        (&json!(1), &json!(true))
    );
    assert_eq!(shown.body["feature_level"], punctual_base::record::level());
    assert_eq!(shown.body["totals"]["tenants"], 1);
    let measurements = shown.body["figures"].as_array().unwrap();
    assert!(
        measurements
            .iter()
            .any(|f| f["name"] == "leader_offices_total"),
        "{measurements:#?}"
    );
    let add = r#"{"node":2,"peer":"b:7071","api":"http://b:7070"}"#;
    node.ask("POST", "/v1/cluster/members", add).await.must(200);
    let bare = node
        .ask("POST", "/v1/cluster/members", "{}")
        .await
        .must(422);
    assert_eq!(bare.body["errors"].as_array().unwrap().len(), 3);
    node.ask("POST", "/v1/cluster/members/2:remove", "")
        .await
        .must(204);
    let last = node
        .ask("POST", "/v1/cluster/members/1:remove", "")
        .await
        .must(409);
    assert_eq!(last.code(), "membership_refused");
    node.ask("POST", "/v1/cluster/members/x:remove", "")
        .await
        .must(400);
    let moved = node
        .ask("POST", "/v1/cluster:transfer-leadership", "")
        .await
        .must(200);
    assert_eq!(moved.body["transferred"], true);
    node.ask("POST", "/v1/cluster:snapshot", "").await.must(204);
    let paused = node
        .ask("POST", "/v1/cluster:pause", r#"{"reason":"move"}"#)
        .await
        .must(200);
    assert_eq!(paused.body["paused"]["reason"], "move");
    node.ask("POST", "/v1/cluster:resume", "").await.must(200);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_nobody_confirms_is_shown_until_an_operator_accepts_it() {
    let node = TestNode::leading();
    let confirmed = async || {
        let shown = node.ask("GET", "/v1/cluster", "").await.must(200);
        shown.body["clock"]["confirmed"].clone()
    };
    assert_eq!(confirmed().await, true);
    // Write something first, because a cluster without any writes trusts its wall clock even after a jump.
    node.ask("PUT", "/v1/queues/q", "{}").await.must(201);
    node.cluster.jump(0, 7_200_000);
    node.cluster.pass(1_000).await;
    assert_eq!(confirmed().await, false);
    let ready = node.ask("GET", "/readyz", "").await.must(503);
    assert_eq!(ready.body["status"], "not ok: clock");
    let accepted = node.ask("POST", "/v1/cluster:accept-clock", "").await;
    assert_eq!(accepted.must(200).body["confirmed"], true);
    assert_eq!(confirmed().await, true);
    node.ask("GET", "/readyz", "").await.must(200);
}

#[tokio::test]
async fn health_readiness_and_metrics_are_served() {
    let node = TestNode::leading();
    let work = r#"{"kind":"k","execution_id":"e","due_at":"2026-03-01T07:59:58Z"}"#;
    node.ask("POST", "/v1/tenants/default/executions", work)
        .await
        .must(201);
    let token = node.lease("e").await;
    let lease = json!({"execution_id": "e", "attempt": 1, "fencing_token": token});
    let done = json!({"worker_id": "w", "leases": [lease]}).to_string();
    node.ask("POST", "/v1/leases:complete", &done)
        .await
        .must(200);
    assert_eq!(
        node.ask("GET", "/healthz", "").await.must(200).body["status"],
        "ok"
    );
    node.ask("GET", "/readyz", "").await.must(200);
    let text = |answer: crate::testing::TestResponse| {
        String::from_utf8(answer.reply.body.to_vec()).unwrap()
    };
    let metrics = text(node.ask("GET", "/metrics", "").await.must(200));
    for line in [
        "punctual_executions_finished_total{queue=\"default\",state=\"succeeded\",reason=\"completed\"} 1",
        "punctual_executions{queue=\"default\",state=\"ready\"} 0",
        "# TYPE punctual_lateness_seconds histogram",
        "punctual_lateness_seconds_bucket{queue=\"default\",tenant=\"default\",le=\"0.5\"} 0",
        "punctual_lateness_seconds_bucket{queue=\"default\",tenant=\"default\",le=\"+Inf\"} 1",
        "punctual_lateness_seconds_sum{queue=\"default\",tenant=\"default\"} 2.0",
        "punctual_data_dir_free_bytes 1073741824",
        "punctual_raft_is_leader 1",
        "punctual_http_requests_total{route=\"readiness\",status=\"2xx\"} 1",
        "punctual_http_requests_total{route=\"readiness\",status=\"5xx\"} 0",
        "punctual_http_refusals_total{code=\"internal\"} 0",
    ] {
        assert!(metrics.lines().any(|l| l == line), "{line} in\n{metrics}");
    }
    node.cluster.depose();
    let rebuilding = node.ask("GET", "/readyz", "").await.must(503);
    assert_eq!(rebuilding.body["status"], "not ok: office");
    node.api.begin_stop();
    let stopping = node.ask("GET", "/readyz", "").await.must(503);
    assert!(
        stopping.body["status"]
            .as_str()
            .unwrap()
            .contains("accepting")
    );
    node.consensus.status.lock().running = false;
    node.ask("GET", "/healthz", "").await.must(503);
}

#[tokio::test]
async fn a_nearly_full_disk_takes_no_new_work_and_lets_the_rest_end() {
    let node = TestNode::leading();
    let (executions, schedule) = (
        "/v1/tenants/default/executions",
        "/v1/tenants/default/schedules/s",
    );
    let rule = r#"{"rule":{"every":"1h"},"kind":"a"}"#;
    for id in ["e1", "e2"] {
        let body = format!(r#"{{"execution_id":"{id}","kind":"a"}}"#);
        node.ask("POST", executions, &body).await.must(201);
    }
    node.ask("PUT", schedule, rule).await.must(201);
    let token = node.lease("e1").await;

    node.free.store((1 << 20) - 1, Ordering::SeqCst);
    let refused = node
        .ask("POST", executions, r#"{"kind":"a"}"#)
        .await
        .must(507);
    assert_eq!(
        (refused.code(), refused.header("retry-after")),
        ("disk_reserve", "10")
    );
    for (method, target, body) in [
        ("PUT", schedule.to_owned(), rule),
        ("POST", format!("{schedule}:trigger"), ""),
        ("POST", format!("{executions}:batch"), r#"{"items":[]}"#),
    ] {
        let refused = node.ask(method, &target, body).await.must(507);
        assert_eq!(refused.code(), "disk_reserve", "{method} {target}");
    }
    // A dry run is still allowed, because it writes nothing.
    let dry = format!("{executions}?dry_run");
    node.ask("POST", &dry, r#"{"kind":"a"}"#).await.must(200);
    let done = format!(
        r#"{{"worker_id":"w","leases":[{{"execution_id":"e1","attempt":1,"fencing_token":{token}}}]}}"#
    );
    node.ask("POST", "/v1/leases:complete", &done)
        .await
        .must(200);
    let cancel = format!("{executions}/e2:cancel");
    node.ask("POST", &cancel, "").await.must(200);
    for target in [format!("{executions}/e2"), schedule.to_owned()] {
        node.ask("DELETE", &target, "").await.must(204);
    }

    node.free.store(1 << 20, Ordering::SeqCst);
    node.ask("POST", executions, r#"{"kind":"a"}"#)
        .await
        .must(201);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_serves_no_stale_read_before_it_has_caught_up() {
    let node = TestNode::leading();
    let stale = "/v1/queues?consistency=stale";
    node.ask("GET", stale, "").await.must(200);
    node.consensus.status.lock().recovered = false;
    let refused = node.ask("GET", stale, "").await.must(503);
    assert_eq!(refused.code(), "index_not_reached");
    node.ask("GET", "/v1/queues", "").await.must(200);
    let cluster = "/v1/cluster?consistency=stale";
    node.ask("GET", cluster, "").await.must(200);
    node.consensus.status.lock().recovered = true;
    node.ask("GET", stale, "").await.must(200);
}

#[tokio::test]
async fn retries_are_previewed_with_their_jitter() {
    let node = TestNode::leading();
    let body =
        r#"{"retry":{"max_attempts":4,"initial_backoff":"10s","jitter":0.1,"max_backoff":"30s"}}"#;
    let answer = node
        .ask("POST", "/v1/retries:preview", body)
        .await
        .must(200);
    let rows: Vec<_> = answer.body["delays"]
        .as_array()
        .unwrap()
        .iter()
        .map(|d| ["delay_ms", "min_ms", "max_ms", "total_ms"].map(|k| d[k].as_u64().unwrap()))
        .collect();
    assert_eq!(
        rows,
        [
            [10_000, 9_000, 11_000, 10_000],
            [20_000, 18_000, 22_000, 30_000],
            [30_000, 27_000, 30_000, 60_000],
        ]
    );
    let wrong = node
        .ask("POST", "/v1/retries:preview", r#"{"retry":{"jitter":2}}"#)
        .await
        .must(422);
    assert_eq!(wrong.pointer(), "/retry/jitter");
}

#[tokio::test]
async fn the_development_clock_moves_only_forward_and_within_limits() {
    let node = TestNode::leading();
    let moved = node
        .ask("POST", "/v1/dev/clock:advance", r#"{"by":"3d"}"#)
        .await
        .must(200);
    assert_eq!(moved.body["now"], "2026-03-04T08:00:00.000Z");
    for body in [r#"{"by":"0s"}"#, r#"{"by":"500d"}"#, r#"{"by":3}"#] {
        let answer = node
            .ask("POST", "/v1/dev/clock:advance", body)
            .await
            .must(422);
        assert_eq!(answer.pointer(), "/by");
    }
}
