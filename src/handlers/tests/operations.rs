//! Tests bulk operations from start to finish, with the real leader.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::each;

const OPERATIONS: &str = "/v1/operations";
const SCHEDULES: &str = "/v1/tenants/default/schedules";

/// Submits executions to queue `q` and fails them permanently.
async fn dead(nodes: &TwoNodeFixture, ids: &[&str]) {
    for id in ids {
        let body =
            json!({"execution_id": id, "kind": "a", "queue": "q", "retry": {"max_attempts": 1}});
        nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
    }
    let leases = nodes.claim(0, "w", 10, 1_000).await;
    let items: Vec<Value> = leases.iter().map(reference).collect();
    assert_eq!(items.len(), ids.len());
    nodes.report("w", "fail", &items).await;
}

pub(super) async fn begin(nodes: &TwoNodeFixture, body: &Value) -> Value {
    nodes.good(&format!("POST {OPERATIONS}"), body).await
}

fn path(operation: &Value) -> String {
    let id = operation["operation"].as_str().expect("a name");
    format!("{OPERATIONS}/{id}")
}

/// Waits until the operation stops running, and returns it.
pub(super) async fn ended(nodes: &TwoNodeFixture, operation: &Value) -> Value {
    let call = format!("GET {}", path(operation));
    for _ in 0..100 {
        let now = nodes.good(&call, &Value::Null).await;
        if now["state"] != "running" {
            return now;
        }
        nodes.cluster.pass(100).await;
    }
    panic!("it goes on: {:#}", nodes.good(&call, &Value::Null).await);
}

fn docs_example(mark: &str) -> Value {
    example(
        include_str!("../../../docs/guides/bulk-operations.md"),
        mark,
    )
}

/// The first JSON code block after the text `mark` in a documentation page.
pub(super) fn example(page: &str, mark: &str) -> Value {
    let (_, rest) = page.split_once(mark).expect("the mark is on the page");
    let (_, rest) = rest.split_once("```json\n").expect("a block of JSON");
    let (block, _) = rest.split_once("```").expect("the end of the block");
    serde_json::from_str(block).expect("JSON")
}

/// The example of docs/guides/bulk-operations.md.
#[tokio::test(start_paused = true)]
async fn dead_letters_are_replayed_as_the_docs_show() {
    let nodes = TwoNodeFixture::two(600).await;
    dead(&nodes, &["d1", "d2", "d3"]).await;
    let mut body = docs_example("POST /v1/operations");
    body["filter"] = json!({"queue": "q"});
    let dry = format!("{OPERATIONS}?dry_run=true");
    let would = nodes.ask(1, "POST", &dry, &body).await.must(200).body;
    assert_eq!(
        (&would["matched"], &would["at_least"]),
        (&json!(3), &json!(false))
    );
    assert_eq!(would["sample"], json!(["d3", "d2", "d1"]));
    assert_eq!(would["operation"], Value::Null);
    let none = nodes.good(&format!("GET {OPERATIONS}"), &Value::Null).await;
    assert_eq!(none["items"], json!([]));
    let made = nodes.keyed(1, "POST", OPERATIONS, &body, Some("K")).await;
    let made = made.must(201).body;
    let again = nodes.keyed(0, "POST", OPERATIONS, &body, Some("K")).await;
    assert_eq!(again.must(201).body["operation"], made["operation"]);
    let canaries = nodes.claim(0, "w", 10, 2_000).await;
    assert_eq!(canaries.len(), 2, "the canaries of the page");
    let items: Vec<Value> = canaries.iter().map(reference).collect();
    nodes.report("w", "complete", &items).await;
    let last = nodes.claim(0, "w", 10, 2_000).await;
    let items: Vec<Value> = last.iter().map(reference).collect();
    nodes.report("w", "fail", &items).await;
    let done = ended(&nodes, &made).await;
    assert_eq!(
        (
            &done["state"],
            &done["done"],
            &done["left"],
            &done["reason"]
        ),
        (&json!("done"), &json!(3), &json!(0), &body["reason"])
    );
    let counted = json!({"made": 3, "open": 0, "tried": 3, "failed": 1});
    assert_eq!(done["executions"], counted);
    let call = format!(
        "GET {EXECUTIONS}?operation={}",
        made["operation"].as_str().unwrap()
    );
    let lineage = nodes.good(&call, &Value::Null).await;
    let mut from = each(lineage["items"].as_array().unwrap(), "replay_of");
    from.sort_unstable();
    assert_eq!(from, ["d1", "d2", "d3"]);
    // The operation does not replay a job that failed a second time.
    nodes.cluster.pass(3_000).await;
    assert!(nodes.claim(0, "w", 10, 1_000).await.is_empty());
    let shown = docs_example("returns the progress");
    let names = |value: &Value| -> Vec<String> {
        value
            .as_object()
            .expect("an object")
            .keys()
            .cloned()
            .collect()
    };
    let known = names(&done);
    assert!(names(&shown).iter().all(|name| known.contains(name)));
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_replay_says_that_it_waits_for_workers() {
    let nodes = TwoNodeFixture::two(601).await;
    dead(&nodes, &["d1", "d2"]).await;
    let body = json!({"action": "replay", "filter": {"queue": "q"}, "canary": 1});
    let made = begin(&nodes, &body).await;
    nodes.cluster.pass(3_000).await;
    let call = format!("GET {}", path(&made));
    let why = nodes.good(&call, &Value::Null).await["waits_for"].take();
    assert_eq!(why["code"], "executions_open");
    let canary = reference(&nodes.claim(0, "w", 10, 2_000).await[0]);
    nodes.report("w", "complete", &[canary]).await;
    assert_eq!(ended(&nodes, &made).await["waits_for"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn schedules_are_paused_resumed_and_deleted_together() {
    let nodes = TwoNodeFixture::two(601).await;
    for (name, team) in [("a", "x"), ("b", "x"), ("c", "y")] {
        let body = json!({"rule": {"every": "1h"}, "labels": {"team": team}});
        nodes.good(&format!("PUT {SCHEDULES}/{name}"), &body).await;
    }
    let states = async || {
        let all = nodes.good(&format!("GET {SCHEDULES}"), &Value::Null).await;
        let items = all["items"].as_array().unwrap().iter();
        let state = |s: &Value| s["status"]["state"].as_str().unwrap().to_owned();
        items.map(state).collect::<Vec<_>>()
    };
    let filter = json!({"label": "team=x"});
    for (action, wanted) in [
        ("pause_schedules", vec!["paused", "paused", "active"]),
        ("resume_schedules", vec!["active", "active", "active"]),
        ("delete_schedules", vec!["active"]),
    ] {
        let made = begin(&nodes, &json!({"action": action, "filter": filter})).await;
        assert_eq!(made["matched"], 2);
        assert_eq!(ended(&nodes, &made).await["done"], 2);
        assert_eq!(states().await, wanted, "{action}");
    }
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_backfill_runs_its_times_in_sequence_and_rejects_invalid_ranges() {
    let nodes = TwoNodeFixture::two(602).await;
    let schedule =
        json!({"rule": {"cron": "0 * * * *"}, "queue": "q", "overlap": {"policy": "skip"}});
    nodes.good(&format!("PUT {SCHEDULES}/s"), &schedule).await;
    let backfill = format!("{SCHEDULES}/s:backfill");
    let range = json!({"from": "2026-03-01T00:00:00Z", "to": "2026-03-01T03:00:00Z"});
    let dry = format!("{backfill}?dry_run=true");
    let would = nodes.ask(0, "POST", &dry, &range).await.must(200).body;
    assert_eq!(would["matched"], 3);
    assert_eq!(would["sample"][0], "2026-03-01T00:00:00.000Z");
    let made = nodes.ask(1, "POST", &backfill, &range).await.must(201).body;
    for hour in 0..3 {
        let leases = nodes.claim(0, "w", 10, 5_000).await;
        assert_eq!(leases.len(), 1, "one after the other");
        let id = leases[0]["execution_id"].as_str().unwrap();
        let row = nodes.execution(id).await;
        let nominal = format!("2026-03-01T0{hour}:00:00.000Z");
        assert_eq!(
            (&row["cause"], &row["nominal_at"], &row["operation"]),
            (&json!("backfill"), &json!(nominal), &made["operation"])
        );
        nodes
            .report("w", "complete", &[reference(&leases[0])])
            .await;
    }
    assert_eq!(ended(&nodes, &made).await["done"], 3);
    for (body, place) in [
        (
            json!({"from": "2026-03-01T00:00:00Z", "to": "2099-01-01T00:00:00Z"}),
            "/to",
        ),
        (
            json!({"from": "2026-03-02T00:00:00Z", "to": "2026-03-01T00:00:00Z"}),
            "/from",
        ),
        (
            json!({"from": "1971-01-01T00:00:00Z", "to": "2026-01-01T00:00:00Z"}),
            "/from",
        ),
    ] {
        let refused = nodes.ask(0, "POST", &backfill, &body).await.must(422);
        assert_eq!(refused.pointer(), place, "{:#}", refused.body);
    }
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn open_executions_are_cancelled_by_state_and_an_operation_can_be_controlled() {
    let nodes = TwoNodeFixture::two(603).await;
    for id in ["r1", "r2"] {
        nodes.submit(id).await;
    }
    let held = nodes.claim(0, "w", 1, 1_000).await;
    let cancel = json!({"action": "cancel", "filter": {"queue": "q", "state": ["ready"]}});
    let made = begin(&nodes, &cancel).await;
    assert_eq!(ended(&nodes, &made).await["done"], 1);
    let running = nodes
        .execution(held[0]["execution_id"].as_str().unwrap())
        .await;
    assert_eq!(
        (&running["state"], &running["cancel"]),
        (&json!("leased"), &Value::Null)
    );
    let steer = async |operation: &Value, verb: &str, status| {
        let target = format!("{}:{verb}", path(operation));
        nodes
            .ask(1, "POST", &target, &Value::Null)
            .await
            .must(status)
    };
    assert_eq!(steer(&made, "abort", 409).await.code(), "operation_ended");
    for id in ["r3", "r4", "r5", "r6", "r7"] {
        nodes.submit(id).await;
    }
    let slow = json!({"action": "cancel", "filter": {}, "rate": 1});
    let made = begin(&nodes, &slow).await;
    let paused = steer(&made, "pause", 200).await;
    assert_eq!(
        (paused.header("x-outcome"), &paused.body["state"]),
        ("updated", &json!("paused"))
    );
    assert_eq!(
        steer(&made, "pause", 200).await.header("x-outcome"),
        "unchanged"
    );
    assert_eq!(steer(&made, "abort", 200).await.body["state"], "aborted");
    let audit = nodes
        .good("GET /v1/audit?object=operation", &Value::Null)
        .await;
    let actions = each(audit["items"].as_array().unwrap(), "action");
    assert_eq!(actions[..2], ["operation.abort", "operation.pause"]);
    nodes.cluster.check();
}

#[tokio::test]
async fn an_invalid_operation_is_rejected_with_its_field() {
    let nodes = TwoNodeFixture::two(604).await;
    for (body, place) in [
        (json!({"action": "replay"}), "/filter"),
        (json!({"action": "fly", "filter": {}}), "/action"),
        (json!({"action": "backfill", "filter": {}}), "/action"),
        (
            json!({"action": "cancel", "filter": {}, "canary": 3}),
            "/canary",
        ),
        (
            json!({"action": "replay", "filter": {}, "mode": "now"}),
            "/mode",
        ),
        (
            json!({"action": "replay", "filter": {"state": ["ready"]}}),
            "/filter/state",
        ),
        (
            json!({"action": "cancel", "filter": {"state": ["succeeded"]}}),
            "/filter/state",
        ),
        (
            json!({"action": "cancel", "filter": {"group": "0"}}),
            "/filter/group",
        ),
        (
            json!({"action": "pause_schedules", "filter": {"operation": "1.0"}}),
            "/filter/operation",
        ),
        (
            json!({"action": "replay", "filter": {"queue": "Q Q"}}),
            "/filter/queue",
        ),
    ] {
        let refused = nodes.ask(0, "POST", OPERATIONS, &body).await;
        assert!((400..=422).contains(&refused.status), "{body}");
        assert_eq!(refused.pointer(), place, "{body}: {:#}", refused.body);
    }
    let none = nodes
        .ask(0, "GET", "/v1/operations/7.0", &Value::Null)
        .await;
    assert_eq!(none.must(404).code(), "operation_not_found");
}

#[tokio::test]
async fn a_token_for_some_queues_names_one_and_sees_its_own_operations() {
    let (node, root) = guarded().await;
    let body = r#"{"token": "t", "roles": ["producer"], "tenants": ["a-1"], "queues": ["a-*"]}"#;
    let some = created(&node, &root, body).await;
    let post = async |token: &str, tenant: &str, filter: Value| {
        let body = json!({"action": "discard", "tenant": tenant, "filter": filter});
        ask(&node, token, "POST", OPERATIONS, &body.to_string()).await
    };
    let theirs = post(&root, "a-1", json!({})).await.must(201).body;
    let beyond = post(&some, "b-1", json!({"queue": "a-q"})).await;
    assert_eq!(beyond.must(404).code(), "tenant_not_found");
    for filter in [json!({}), json!({"queue": "b-q"})] {
        let refused = post(&some, "a-1", filter).await.must(403);
        assert_eq!(refused.code(), "queue_not_allowed");
    }
    let mine = post(&some, "a-1", json!({"queue": "a-q"}))
        .await
        .must(201)
        .body;
    let list = ask(&node, &some, "GET", OPERATIONS, "")
        .await
        .must(200)
        .body;
    assert_eq!(
        each(list["items"].as_array().unwrap(), "operation"),
        [mine["operation"].as_str().unwrap()]
    );
    let target = format!("{}:abort", path(&theirs));
    let denied = ask(&node, &some, "POST", &target, "").await.must(404);
    assert_eq!(denied.code(), "operation_not_found");
}

#[tokio::test(start_paused = true)]
async fn schedules_are_updated_as_the_docs_show_and_keep_their_times() {
    let nodes = TwoNodeFixture::two(620).await;
    let mut before = Vec::new();
    for n in 0..25 {
        let team = if n == 0 { "mail" } else { "billing" };
        let body = json!({"rule": {"every": "1h"}, "payload": n, "labels": {"team": team}});
        before.push(nodes.good(&format!("PUT {SCHEDULES}/s{n}"), &body).await);
    }
    let mut body = docs_example("## Changing many schedules");
    let done = ended(&nodes, &begin(&nodes, &body).await).await;
    assert_eq!((&done["done"], &done["refused"]), (&json!(24), &json!(0)));
    for (n, before) in before.iter().enumerate() {
        let now = nodes
            .good(&format!("GET {SCHEDULES}/s{n}"), &Value::Null)
            .await;
        for field in [
            "/queue",
            "/priority",
            "/retry/max_attempts",
            "/timeouts/attempt",
        ] {
            let expected = if n == 0 { before } else { &body["set"] };
            assert_eq!(now.pointer(field), expected.pointer(field), "s{n}{field}");
        }
        assert_eq!(now["status"]["next"], before["status"]["next"]);
        assert_eq!(now["payload"], n);
    }
    body["action"] = json!("delete_schedules");
    for wrong in [body, json!({"action": "update_schedules", "filter": {}})] {
        assert_eq!(
            nodes
                .ask(0, "POST", OPERATIONS, &wrong)
                .await
                .must(422)
                .pointer(),
            "/set"
        );
    }
}
