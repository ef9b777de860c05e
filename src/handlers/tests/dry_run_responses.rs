//! Tests that a dry run returns the same response as the real write, except for values that cannot be known in advance.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use serde_json::Value;

use super::access::{ask, guarded};
use crate::testing::TestNode;
use punctual_api::access::Permission;
use punctual_api::routes::{Route, RouteMatch};
use punctual_base::ids::ExecutionId;
use punctual_base::time::Clock;

const RATE: &str = r#"{"rate":{"count":5,"per":"1s"}}"#;
const MUTE: &str = r#"{"duration":"2h"}"#;

/// The write requests to compare with their dry runs: method, path and body. Each comes after the requests that it
/// depends on. [`UNCOMPARED`] lists the other writes.
pub(super) const WRITES: &[(&str, &str, &str)] = &[
    ("POST", "/v1/problems/{problem}:acknowledge", ""),
    (
        "POST",
        "/v1/problems:acknowledge",
        r#"{"cause":"missed_host"}"#,
    ),
    ("PUT", "/v1/tenants/acme", r#"{"weight":2}"#),
    ("PUT", "/v1/tenants/acme", r#"{"weight":3}"#),
    ("POST", "/v1/tenants/acme:pause", r#"{"reason":"audit"}"#),
    ("POST", "/v1/tenants/acme:resume", ""),
    (
        "PUT",
        "/v1/tenants/acme/keys/k",
        r#"{"max_leased":2,"rate":{"count":5,"per":"1s"}}"#,
    ),
    ("PUT", "/v1/queues/q", r#"{"max_leased":7}"#),
    ("PUT", "/v1/tenants/acme/calendars/c", "{}"),
    ("DELETE", "/v1/tenants/acme/calendars/c", ""),
    (
        "PUT",
        "/v1/tenants/acme/channels/c",
        r#"{"type":"slack","url":"${url}"}"#,
    ),
    ("PUT", "/v1/tenants/acme/notify", r#"{"channels":["c"]}"#),
    ("PUT", "/v1/queues/q/notify", r#"{"channels":["c"]}"#),
    ("POST", "/v1/tenants/acme/channels/c:mute", MUTE),
    ("POST", "/v1/tenants/acme/channels/c:unmute", ""),
    ("DELETE", "/v1/tenants/acme/channels/c", ""),
    ("PUT", "/v1/tzdata", super::calendars::BERLIN_AS_UTC),
    ("POST", "/v1/tenants/acme/keys/k:pause", ""),
    ("POST", "/v1/tenants/acme/keys/k:resume", r#"{"ramp":"1m"}"#),
    ("PUT", "/v1/cluster/throttle", RATE),
    ("PUT", "/v1/tenants/acme/throttle", RATE),
    ("PUT", "/v1/queues/q/throttle", RATE),
    ("PUT", "/v1/queues/q/dead-letter-limit", r#"{"max":5}"#),
    (
        "PUT",
        "/v1/tenants/acme/indexed-labels",
        r#"{"labels":["a"]}"#,
    ),
    ("PUT", "/v1/queues/q/log-limit", r#"{"max_bytes":5}"#),
    ("PUT", "/v1/kinds/other/throttle", RATE),
    ("PUT", "/v1/tenants/acme/keys/k/throttle", RATE),
    ("PUT", "/v1/queues/q/brake", "{}"),
    ("PUT", "/v1/kinds/other/brake", r#"{"mode":"manual"}"#),
    ("PUT", "/v1/tenants/acme/keys/k/brake", r#"{"window":5}"#),
    ("PUT", "/v1/queues/q", r#"{"max_leased":7}"#),
    ("POST", "/v1/queues/q:pause", r#"{"reason":"slow"}"#),
    ("POST", "/v1/queues/q:resume", ""),
    ("POST", "/v1/kinds/mail:pause", r#"{"reason":"gateway"}"#),
    ("POST", "/v1/kinds/mail:resume", ""),
    (
        "PUT",
        "/v1/tenants/acme/schedules/s",
        r#"{"rule":{"cron":"0 9 * * *"},"queue":"fresh","labels":{"a":"b"}}"#,
    ),
    (
        "PUT",
        "/v1/tenants/acme/schedules/s",
        r#"{"rule":{"cron":"0 8 * * *"},"queue":"q","payload":{"a":{"b":1.0}}}"#,
    ),
    (
        "PATCH",
        "/v1/tenants/acme/schedules/s",
        r#"{"priority":9,"payload":{"a":{"c":2}}}"#,
    ),
    ("PATCH", "/v1/tenants/acme/schedules/s", r#"{"priority":9}"#),
    (
        "POST",
        "/v1/tenants/acme/schedules",
        r#"{"schedule_id":"t","rule":{"every":"1h"},"overlap":{"policy":"skip"}}"#,
    ),
    ("POST", "/v1/tenants/acme/schedules/s:trigger", ""),
    ("POST", "/v1/tenants/acme/schedules/s:mute", MUTE),
    ("POST", "/v1/tenants/acme/schedules/s:unmute", ""),
    (
        "POST",
        "/v1/tenants/acme/schedules/s:pause",
        r#"{"reason":"holiday"}"#,
    ),
    (
        "POST",
        "/v1/tenants/acme/schedules/s:resume",
        r#"{"catch_up":"latest"}"#,
    ),
    // This request names one new schedule several times, then an existing schedule, and an invalid one.
    (
        "POST",
        "/v1/tenants/acme/schedules:batch",
        r#"{"items":[{"schedule_id":"u","rule":{"every":"1h"}},{"schedule_id":"u","rule":{"every":"2h"}},
            {"schedule_id":"u","rule":{"every":"2h"}},{"schedule_id":"s","rule":{"every":"3h"}},
            {"schedule_id":"x","rule":{"cron":"nonsense"}}]}"#,
    ),
    ("DELETE", "/v1/tenants/acme/schedules/s", ""),
    (
        "POST",
        "/v1/tenants/acme/executions",
        r#"{"execution_id":"e","kind":"a","queue":"q","delay":"1h","labels":{"a":"b"},"unique":{"key":"k"}}"#,
    ),
    (
        "POST",
        "/v1/tenants/acme/executions",
        r#"{"kind":"a","queue":"new","concurrency_key":"k"}"#,
    ),
    // The second item returns the execution that the first item created, even in a dry run.
    (
        "POST",
        "/v1/tenants/acme/executions:batch",
        r#"{"items":[{"kind":"a","unique":{"key":"m","on_conflict":"return_existing"}},
            {"kind":"a","unique":{"key":"m","on_conflict":"return_existing"}},{"kind":"a","execution_id":"e"}]}"#,
    ),
    ("POST", "/v1/tenants/acme/executions/e:cancel", ""),
    ("POST", "/v1/tenants/acme/executions/e:cancel", ""),
    ("DELETE", "/v1/tenants/acme/executions/e", ""),
    (
        "POST",
        "/v1/tenants/default/executions/later:reschedule",
        r#"{"delay":"2h"}"#,
    ),
    (
        "POST",
        "/v1/tenants/default/dead-letters:replay",
        r#"{"execution_ids":["later"]}"#,
    ),
    ("POST", "/v1/tenants/default/executions/later:retry_now", ""),
    ("POST", "/v1/tenants/default/executions/dead:replay", ""),
    ("POST", "/v1/tenants/default/executions/dead:replay", ""),
    (
        "POST",
        "/v1/tenants/default/dead-letters:discard",
        r#"{"execution_ids":["dead","later","dead"]}"#,
    ),
    (
        "POST",
        "/v1/operations",
        r#"{"action":"cancel","filter":{"queue":"none"}}"#,
    ),
    (
        "PUT",
        "/v1/tenants/acme/schedules/b",
        r#"{"rule":{"cron":"0 * * * *"},"overlap":{"policy":"skip"}}"#,
    ),
    // This backfill keeps running for the next requests, because no worker runs its first execution.
    (
        "POST",
        "/v1/tenants/acme/schedules/b:backfill",
        r#"{"from":"2026-02-01T00:00:00Z","to":"2026-02-01T03:00:00Z"}"#,
    ),
    ("POST", "/v1/operations/{operation}:pause", ""),
    ("POST", "/v1/operations/{operation}:resume", ""),
    ("POST", "/v1/operations/{operation}:abort", ""),
    (
        "POST",
        "/v1/plans",
        r#"{"collection":"c","manifests":[{"kind":"Queue","name":"managed"}]}"#,
    ),
    (
        "POST",
        "/v1/plans/{plan}:approve",
        r#"{"plan_hash":"{plan}"}"#,
    ),
    (
        "POST",
        "/v1/plans/{plan}:apply",
        r#"{"plan_hash":"{plan}"}"#,
    ),
    ("POST", "/v1/plans:rollback", r#"{"plan":"{plan}"}"#),
    (
        "POST",
        "/v1/plans/{plan}:reject",
        r#"{"plan_hash":"{plan}"}"#,
    ),
    (
        "POST",
        "/v1/plans/{plan}:reopen",
        r#"{"plan_hash":"{plan}"}"#,
    ),
    ("POST", "/v1/drift:fix", r#"{"collection":"c"}"#),
    (
        "POST",
        "/v1/tenants/acme/batches",
        r#"{"on_end":{"kind":"a"}}"#,
    ),
    ("POST", "/v1/tenants/acme/batches/{batch}:retry", ""),
    ("POST", "/v1/tenants/acme/batches/{batch}:seal", ""),
    ("POST", "/v1/tenants/acme/batches", "{}"),
    ("POST", "/v1/tenants/acme/batches/{batch}:cancel", ""),
    ("PUT", "/v1/queues/unused", "{}"),
    ("DELETE", "/v1/queues/unused", ""),
    ("PUT", "/v1/feed", "{}"),
    ("PUT", "/v1/tenants/leaving", "{}"),
    ("DELETE", "/v1/tenants/leaving", ""),
    ("POST", "/v1/cluster:pause", r#"{"reason":"move"}"#),
    ("POST", "/v1/cluster:resume", ""),
];

/// Removes the fields of a response that a dry run cannot know: generated ids, revisions, log indexes, times, metrics
/// and progress. Also removes the occurrences and samples that only a dry run shows.
fn comparable(value: &mut Value) {
    let is_generated = |id: &Value| {
        let id = id.as_str().unwrap_or_default();
        id.is_empty() || ExecutionId::new(id).is_ok_and(|id| id.minted_tenant().is_some())
    };
    match value {
        Value::Array(items) => items.iter_mut().for_each(comparable),
        Value::Object(members) => {
            // A sealed or cancelled batch may end before the response is written.
            if members.contains_key("follow_ups") {
                members.remove("state");
            }
            members.retain(|name, value| match name.as_str() {
                "revision" | "incarnation" | "upcoming" | "since" | "state_since" | "log_time"
                | "figures" | "operation" | "sample" | "done" | "left" | "executions"
                | "waits_for" | "hold_until" | "muted_until" | "moves" | "replanning" => false,
                "execution_id" | "batch_id" => !is_generated(value),
                name => !name.ends_with("_at") && !name.ends_with("_index"),
            });
            members.values_mut().for_each(comparable);
        }
        _ => {}
    }
}

/// Creates a dead letter and a delayed execution.
async fn submitted(node: &TestNode) {
    for body in [
        r#"{"execution_id":"dead","kind":"a","retry":{"max_attempts":1}}"#,
        r#"{"execution_id":"later","kind":"a","delay":"1h"}"#,
    ] {
        let executions = "/v1/tenants/default/executions";
        node.ask("POST", executions, body).await.must(201);
    }
    node.lease("dead").await;
    let revoke = r#"{"leases":[{"execution_id":"dead"}]}"#;
    node.ask("POST", "/v1/leases:revoke", revoke)
        .await
        .must(200);
}

#[tokio::test]
async fn a_dry_run_returns_the_same_response_as_the_write() {
    let node = TestNode::leading();
    submitted(&node).await;
    let problems = node.ask("GET", "/v1/problems", "").await.body;
    let routes = node.api.routes();
    let may_change = |route: &&Route| {
        route.method != "GET"
            && route.right() != Permission::Read
            // These routes need an identity provider: see `tests/sso`.
            && !route.pattern.starts_with("/v1/sso")
            // These routes need a certificate authority: see `invitations`.
            && !route.pattern.starts_with("/v1/invitations")
            && route.id != "testPolicy"
            // This route waits for a delivery: see `channels`.
            && route.id != "testChannel"
            // This route needs lost work: see `problems::alerts::reruns`.
            && route.id != "rerunProblem"
            // These routes need a restore: see `restore_hold` and `restore_record`.
            && !["continueRestore", "acknowledgeRestore"].contains(&route.id)
            // This route needs a worker: see `job_groups::permissions`.
            && route.id != "retireHost"
            // These routes need a provider: see `providers`.
&& !["reportStep", "reportScan", "requestScan", "steerResource", "acceptDrift"].contains(&route.id)
            && !route.pattern.ends_with(":preview")
    };
    let dry = routes
        .iter()
        .filter(may_change)
        .filter(|route| UNCOMPARED.iter().all(|(id, ..)| *id != route.id));
    let mut left: BTreeSet<&str> = dry.map(|route| route.id).collect();
    let mut plan = String::new();
    let (mut operation, mut batch) = (String::new(), String::new());
    for (method, target, body) in WRITES {
        let target = &target
            .replace("{problem}", problems["items"][0]["id"].as_str().unwrap())
            .replace("{operation}", &operation)
            .replace("{batch}", &batch);
        let (target, body) = (
            &target.replace("{plan}", &plan),
            &body.replace("{plan}", &plan),
        );
        let RouteMatch::Route(route, _) = routes.find(method, target) else {
            panic!("{method} {target} is no call");
        };
        left.remove(route.id);
        let name = format!("{method} {target} {body}");
        let mut dry = node
            .ask(method, &format!("{target}?dry_run=true"), body)
            .await;
        let mut real = node.ask(method, target, body).await;
        assert!(real.status < 300, "{name}: {:#}", real.body);
        let status = match real.status {
            201 => 200,
            status => status,
        };
        assert_eq!(dry.status, status, "{name}");
        assert_eq!(dry.header("x-dry-run"), "true", "{name}");
        assert_eq!(dry.header("x-outcome"), real.header("x-outcome"), "{name}");
        for header in ["etag", "x-log-index"] {
            assert_eq!(dry.header(header), "", "{name}: nobody can use it");
        }
        if let Some(name) = real.body["operation"].as_str() {
            operation = name.to_owned();
        }
        batch = real.body["batch_id"].as_str().unwrap_or_default().into();
        plan = real.body["plan_hash"].as_str().unwrap_or_default().into();
        comparable(&mut dry.body);
        comparable(&mut real.body);
        assert_eq!(dry.body, real.body, "{name}");
    }
    assert!(left.is_empty(), "calls without a case: {left:?}");
}

#[tokio::test]
async fn a_dry_run_shows_no_id_or_revision_that_the_write_will_not_have() {
    let node = TestNode::leading();
    let body = r#"{"rule":{"every":"1h"}}"#;
    let made = node
        .ask("PUT", "/v1/tenants/default/schedules/s", body)
        .await;
    let revision = made.must(201).body["revision"].clone();
    let target = "/v1/tenants/default/schedules/s?dry_run=true";
    let same = node.ask("PUT", target, body).await.must(200).body;
    assert_eq!(same["revision"], revision, "it stays");
    let other = r#"{"rule":{"every":"2h"}}"#;
    let other = node.ask("PUT", target, other).await.must(200).body;
    assert_eq!(other["revision"], Value::Null);
    let items = r#"{"items":[{"kind":"a"},{"kind":"a","execution_id":"chosen"}]}"#;
    let target = "/v1/tenants/default/executions:batch?dry_run=true";
    let items = node.ask("POST", target, items).await.must(200).body;
    assert_eq!(items["items"][0]["execution_id"], Value::Null);
    assert_eq!(items["items"][1]["execution_id"], "chosen");
    let target = "/v1/tenants/default/executions?dry_run=true";
    let one = node.ask("POST", target, r#"{"kind":"a"}"#).await.must(200);
    assert_eq!(one.body["execution_id"], "");
    let target = "/v1/tenants/default/schedules?dry_run=true";
    let one = node.ask("POST", target, body).await.must(200);
    assert_eq!(one.body["schedule_id"], Value::Null);
}

#[tokio::test]
async fn a_dry_run_of_a_pause_is_rejected_if_the_pause_would_be() {
    let node = TestNode::leading();
    for i in 0..1_000 {
        let pause = format!("/v1/kinds/k{i}:pause");
        node.ask("POST", &pause, "").await.must(200);
    }
    for target in ["/v1/kinds/k:pause?dry_run=true", "/v1/kinds/k:pause"] {
        let refused = node.ask("POST", target, "").await.must(403);
        assert_eq!(refused.code(), "quota_reached", "{target}");
    }
}

/// The worker, token and cluster endpoints, whose dry runs are not compared with real writes. Each has a route id, a
/// body, and text expected in the response. `LEASE` is a placeholder for an active lease.
const UNCOMPARED: &[(&str, &str, &str)] = &[
    (
        "claim",
        r#"{"worker_id":"w","queues":["default"]}"#,
        r#""leases":[]"#,
    ),
    (
        "claimFromQueue",
        r#"{"worker_id":"w","reports":[{"action":"complete",LEASE}]}"#,
        "succeeded",
    ),
    (
        "appendLogs",
        r#"{"worker_id":"w","logs":[{"offset":0,"text":"a",LEASE}]}"#,
        r#""next_offset":1"#,
    ),
    ("renewLeases", REPORT, "leased"),
    ("completeLeases", REPORT, "succeeded"),
    ("failLeases", REPORT, "backing_off"),
    ("releaseLeases", REPORT, "ready"),
    (
        "reportLeases",
        r#"{"worker_id":"w","leases":[{"action":"complete",LEASE}]}"#,
        "succeeded",
    ),
    (
        "revokeLeases",
        r#"{"leases":[{"execution_id":"e"}]}"#,
        r#""revoked":1"#,
    ),
    ("drainWorker", "", r#""draining":true"#),
    ("signOffWorker", "", r#""released":1"#),
    ("createToken", NEW_TOKEN, r#""secret":"""#),
    ("mintToken", NEW_TOKEN, r#""secret":"""#),
    ("rotateToken", "", r#""secret":"""#),
    (
        "addMember",
        r#"{"node":4,"peer":"h:1","api":"http://h"}"#,
        "h:1",
    ),
    ("removeMember", "", ""),
    ("transferLeadership", "", "false"),
    ("acceptClock", "", "confirmed"),
    ("takeSnapshot", "", ""),
    ("confirmBackupsOff", "", r#""expected":false"#),
    ("confirmUploadsOff", "", r#""scheduled":true"#),
    ("requestBackup", "", r#""scheduled":true"#),
    ("advanceClock", r#"{"by":"1d"}"#, "2026-03-02"),
    ("revokeToken", "", ""),
];
const REPORT: &str = r#"{"worker_id":"w","leases":[{LEASE}]}"#;
const NEW_TOKEN: &str = r#"{"token":"new","roles":["viewer"]}"#;

#[tokio::test]
async fn dry_runs_of_workers_tokens_and_members_change_nothing() {
    let (node, root) = guarded().await;
    super::expected_backups::add_schedule(&node);
    for (target, body) in [
        (
            "/v1/tenants/default/executions",
            r#"{"execution_id":"e","kind":"a"}"#,
        ),
        (
            "/v1/tenants/default/executions",
            r#"{"execution_id":"f","kind":"a"}"#,
        ),
        ("/v1/tokens", r#"{"token":"t","roles":["viewer"]}"#),
    ] {
        ask(&node, &root, "POST", target, body).await.must(201);
    }
    let token = node.lease("e").await;
    let lease = format!(r#""execution_id":"e","attempt":1,"fencing_token":{token}"#);
    node.wait(punctual_base::time::Millis::secs(1));
    let image = || {
        let draining: Vec<_> = node
            .api
            .leader
            .workers()
            .iter()
            .map(|w| w.draining)
            .collect();
        let state = node.api.replica.memory();
        let tokens: Vec<_> = state.tokens.values().map(|row| row.revision).collect();
        (
            state.leases.clone(),
            (
                state.cluster.backup_requested_at,
                state.cluster.uploads_expected,
            ),
            tokens,
            draining,
            node.clock.wall(),
            node.consensus.changes.load(Ordering::SeqCst),
        )
    };
    let before = image();
    for (id, body, words) in UNCOMPARED {
        let route = node
            .api
            .routes()
            .iter()
            .find(|route| route.id == *id)
            .expect(id);
        let names = [
            ("{queue}", "default"),
            ("{worker}", "w"),
            ("{token}", "t"),
            ("{node}", "2"),
        ];
        let target = names.iter().fold(
            format!("{}?dry_run=true", route.pattern),
            |path, (name, value)| path.replace(name, value),
        );
        let dry = ask(
            &node,
            &root,
            route.method,
            &target,
            &body.replace("LEASE", &lease),
        )
        .await;
        assert!(
            dry.header("x-dry-run") == "true" && dry.body.to_string().contains(words),
            "{id}: {}",
            dry.body
        );
        assert_eq!(image(), before, "{id}");
    }
}
