//! Tests that a token limited to some queues cannot access a tenant's other queues through any endpoint.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use crate::testing::{TestNode, each};
use punctual_api::routes::Route;

const TENANT: &str = "/v1/tenants/a-1";

/// The tenant routes whose path names no execution or schedule. Each has a test for the names in its body, for its list
/// filtering, or for being tenant-wide. Add a new route here and to one of those tests.
const OTHERS: &[&str] = &[
    // These routes name queues, schedules or executions in their bodies.
    "createSchedule",
    "discardDeadLetters",
    "putSchedules",
    "replayDeadLetters",
    "submitExecution",
    "submitExecutions",
    // Tested in `job_groups::permissions`.
    "cancelBatch",
    "createBatch",
    "getBatch",
    "listBatchMembers",
    "listBatches",
    "listHosts",
    "retireHost",
    "retryBatch",
    "sealBatch",
    // These routes return filtered lists.
    "groupDeadLetters",
    "listDeadLetters",
    "listExecutions",
    "listSchedules",
    // Tested in `schedule_groups`.
    "listScheduleGroups",
    // These routes are tenant-wide. Writes need a token for all queues; reads do not.
    "deleteCalendar",
    "getCalendar",
    "listCalendarGenerations",
    "listCalendars",
    "putCalendar",
    "deleteChannel",
    "getChannel",
    "listChannels",
    "putChannel",
    "testChannel",
    "muteChannel",
    "unmuteChannel",
    "getTenantNotify",
    "putTenantNotify",
    "getIndexedLabels",
    "putIndexedLabels",
    "getKey",
    "getKeyBrake",
    "getKeyThrottle",
    "getTenantThrottle",
    "listKeys",
    "pauseKey",
    "resumeKey",
    "putKeyThrottle",
    "putTenantThrottle",
    "getTenant",
    "deleteTenant",
    "pauseTenant",
    "putKey",
    "putKeyBrake",
    "putTenant",
    "resumeTenant",
    "tenantUsage",
];

/// Creates a token with every role except admin. It can access the tenant's queues `a-*`, but not `b-q`.
async fn scoped_token(node: &TestNode, root: &str) -> String {
    let body = r#"{"token": "t", "roles": ["viewer", "producer", "worker", "operator"], "payloads": true,
        "tenants": ["a-1"], "queues": ["a-*"]}"#;
    created(node, root, body).await
}

/// Creates an execution and a schedule, both called `name`, in a queue.
async fn make(node: &TestNode, root: &str, name: &str, queue: &str) {
    let work = json!({"execution_id": name, "kind": "k", "queue": queue, "delay": "1h", "unique": {"key": name}});
    let path = format!("{TENANT}/executions");
    ask(node, root, "POST", &path, &work.to_string())
        .await
        .must(201);
    let schedule = json!({"queue": queue, "rule": {"every": "1h"}, "payload": name});
    let path = format!("{TENANT}/schedules/{name}");
    ask(node, root, "PUT", &path, &schedule.to_string())
        .await
        .must(201);
}

/// Reads the execution and the schedule called `name`.
async fn read_both(node: &TestNode, root: &str, name: &str) -> [Value; 2] {
    let mut both = [Value::Null, Value::Null];
    for (place, what) in both.iter_mut().zip(["executions", "schedules"]) {
        let path = format!("{TENANT}/{what}/{name}");
        *place = ask(node, root, "GET", &path, "").await.must(200).body;
    }
    both
}

fn names_object(route: &Route) -> bool {
    route
        .path_names()
        .any(|name| matches!(name, "execution" | "schedule"))
}

fn body_of(route: &Route) -> &'static str {
    match route.id {
        "putSchedule" => r#"{"queue": "a-q", "rule": {"every": "2h"}}"#,
        "backfillSchedule" => r#"{"from": "2026-03-01T00:00:00Z", "to": "2026-03-01T00:30:00Z"}"#,
        "muteSchedule" => r#"{"duration": "1h"}"#,
        "patchSchedule" => r#"{"priority": 7}"#,
        "rescheduleExecution" => r#"{"delay": "1s"}"#,
        _ if route.body.is_some() => "{}",
        _ => "",
    }
}

#[tokio::test]
async fn an_object_of_another_queue_in_the_path_is_not_found() {
    let (node, root) = guarded().await;
    let token = scoped_token(&node, &root).await;
    let below = |route: &&Route| route.pattern.starts_with("/v1/tenants/{tenant}");
    let rows: Vec<&Route> = node.api.routes().iter().filter(below).collect();
    let others = rows.iter().filter(|route| !names_object(route));
    let others: BTreeSet<_> = others.map(|route| route.id).collect();
    assert_eq!(others, OTHERS.iter().copied().collect());
    for (i, route) in rows.iter().filter(|route| names_object(route)).enumerate() {
        let (mine, theirs) = (format!("mine-{i}"), format!("theirs-{i}"));
        make(&node, &root, &mine, "a-q").await;
        make(&node, &root, &theirs, "b-q").await;
        let before = read_both(&node, &root, &theirs).await;
        let say = async |name: &str| {
            let path = route.pattern.replace("{tenant}", "a-1");
            let path = path
                .replace("{execution}", name)
                .replace("{schedule}", name);
            ask(&node, &token, route.method, &path, body_of(route)).await
        };
        let denied = say(&theirs).await;
        let id = route.id;
        if route.method == "PUT" {
            assert_eq!(denied.code(), "queue_not_allowed", "{id}: {}", denied.body);
        } else {
            let absent = say("none").await.must(404);
            assert_eq!(denied.status, 404, "{id}: {}", denied.body);
            assert_eq!(denied.body, absent.body, "{id}");
        }
        assert_eq!(read_both(&node, &root, &theirs).await, before, "{id}");
        let reached = say(&mine).await;
        let is_about_rights = matches!(reached.status, 401 | 403 | 404);
        assert!(!is_about_rights, "{id}: {}", reached.body);
    }
}

#[tokio::test]
async fn an_object_of_another_queue_in_the_body_is_inaccessible() {
    let (node, root) = guarded().await;
    let token = scoped_token(&node, &root).await;
    make(&node, &root, "mine", "a-q").await;
    make(&node, &root, "theirs", "b-q").await;
    let before = read_both(&node, &root, "theirs").await;
    let post = async |path: &str, body: Value| {
        let path = format!("{TENANT}/{path}");
        ask(&node, &token, "POST", &path, &body.to_string()).await
    };
    let ids = json!({"execution_ids": ["mine", "theirs", "none"]});
    let replayed = post("dead-letters:replay", ids.clone()).await.must(200);
    assert_eq!(replayed.body["items"][1]["result"]["status"], 404);
    let discarded = post("dead-letters:discard", ids).await.must(200);
    let code = |i: usize| &discarded.body["items"][i]["result"]["problem"]["code"];
    assert_eq!(code(0), "not_final");
    assert_eq!((code(1), code(2)), (&json!("execution_not_found"), code(1)));
    let item = |id: &str| json!({"schedule_id": id, "queue": "a-q", "rule": {"every": "3h"}});
    let batch = json!({"items": [item("mine"), item("theirs")]});
    let put = post("schedules:batch", batch).await.must(200);
    let status = |i: usize| put.body["items"][i]["result"]["status"].as_u64();
    assert_eq!((status(0), status(1)), (Some(200), Some(403)));
    let taken = post("schedules", item("theirs")).await.must(403);
    assert_eq!(taken.code(), "queue_not_allowed");
    // The unique key is held by an execution in an inaccessible queue.
    for (on_conflict, status) in [("reject", 409), ("replace", 409), ("return_existing", 200)] {
        let unique = json!({"key": "theirs", "on_conflict": on_conflict});
        let work = json!({"kind": "k", "queue": "a-q", "unique": unique});
        let held = post("executions", work).await.must(status);
        assert!(!held.body.to_string().contains("b-q"), "{}", held.body);
    }
    let unique = json!({"key": "mine", "on_conflict": "replace"});
    let work = json!({"kind": "k", "queue": "a-q", "unique": unique});
    post("executions", work).await.must(201);
    assert_eq!(read_both(&node, &root, "theirs").await, before);
}

#[tokio::test]
async fn lists_of_a_tenant_leave_out_other_queues() {
    let (node, root) = guarded().await;
    let token = scoped_token(&node, &root).await;
    make(&node, &root, "mine", "a-q").await;
    make(&node, &root, "theirs", "b-q").await;
    for (path, name) in [("executions", "execution_id"), ("schedules", "schedule_id")] {
        let path = format!("{TENANT}/{path}");
        for (who, wanted) in [(&token, vec!["mine"]), (&root, vec!["theirs", "mine"])] {
            let page = ask(&node, who, "GET", &path, "").await.must(200);
            let items = page.body["items"].as_array().unwrap();
            let shown: BTreeSet<_> = each(items, name).into_iter().collect();
            assert_eq!(shown, wanted.into_iter().collect(), "{path}");
        }
        let asked = format!("{path}?queue=b-q");
        let page = ask(&node, &token, "GET", &asked, "").await.must(200);
        assert_eq!(page.body["items"], json!([]), "{asked}");
    }
}

#[tokio::test]
async fn dead_letters_of_other_queues_are_not_counted() {
    let (node, root) = guarded().await;
    let body = r#"{"token": "t", "roles": ["viewer"], "tenants": ["default"], "queues": ["a-*"]}"#;
    let some = created(&node, &root, body).await;
    for queue in ["a-q", "b-q"] {
        let work = json!({"execution_id": queue, "kind": "k", "queue": queue, "retry": {"max_attempts": 1}});
        let path = "/v1/tenants/default/executions";
        let made = ask(&node, &root, "POST", path, &work.to_string()).await;
        made.must(201);
        node.lease(queue).await;
        let revoked = json!({"leases": [{"execution_id": queue}]}).to_string();
        let revoked = ask(&node, &root, "POST", "/v1/leases:revoke", &revoked).await;
        assert_eq!(revoked.must(200).body["revoked"], 1);
    }
    for (token, queues) in [(&some, vec!["a-q"]), (&root, vec!["a-q", "b-q"])] {
        let path = "/v1/tenants/default/dead-letters/groups";
        let found = ask(&node, token, "GET", path, "").await.must(200);
        let groups = found.body["items"].as_array().unwrap();
        let mut shown = each(groups, "queue");
        shown.sort_unstable();
        assert_eq!(shown, queues, "{}", found.body);
    }
}

#[tokio::test]
async fn pausing_a_tenant_needs_access_to_all_its_queues() {
    let (node, root) = guarded().await;
    let some = scoped_token(&node, &root).await;
    let body = r#"{"token": "all", "roles": ["operator"], "tenants": ["a-1"]}"#;
    let all = created(&node, &root, body).await;
    for (method, path, body) in [
        ("POST", ":pause", ""),
        ("PUT", "/keys/k", r#"{"max_leased": 1}"#),
        ("POST", "/keys/k:pause", ""),
        ("POST", "/keys/k:resume", ""),
        ("POST", ":resume", ""),
    ] {
        let path = format!("{TENANT}{path}");
        let denied = ask(&node, &some, method, &path, body).await.must(403);
        assert_eq!(denied.code(), "forbidden");
        ask(&node, &all, method, &path, body).await.must(200);
    }
}
