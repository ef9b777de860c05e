//! Tests writing, editing and hiding the field `command`.

use serde_json::{Value, json};

use crate::testing::user::TestUser;
use crate::tests::access::created;

const SCHEDULES: &str = "/v1/tenants/default/schedules";
const JOB: &str = "/v1/tenants/default/schedules/job";

fn backup() -> Value {
    json!({"rule": {"cron": "@daily"}, "command": {
        "shell": "dump -phidden", "host": "db1", "user": "ann", "env": {"A": "1", "B": "2"}}})
}

/// A schedule as the importer of 0.3.0 wrote it.
fn imported() -> Value {
    json!({"rule": {"cron": "0 2 * * *"}, "kind": "command", "queue": "cron-db1", "requires": {"user": "ann"},
        "description": "0 2 * * * ann dump -phidden", "labels": {"source": "crontab"},
        "payload": {"shell": "dump -phidden", "user": "ann", "env": {"A": "1", "B": "2"}}})
}

async fn with(schedule: Value) -> TestUser {
    let admin = TestUser::admin().await;
    admin.ask("PUT", JOB, schedule).await.must(201);
    admin
}

async fn patch(user: &TestUser, changes: Value) -> Value {
    let path = format!("{JOB}?payload=replace");
    user.ask("PATCH", &path, changes).await.must(200).body
}

#[tokio::test]
async fn a_command_has_safe_defaults_and_can_be_written_back() {
    let admin = with(backup()).await;
    let mut shown = admin.get(JOB).await;
    assert_eq!(shown["command"], backup()["command"]);
    assert_eq!(shown["queue"], "cron-db1");
    assert_eq!(shown["retry"]["max_attempts"], 1);
    assert_eq!(shown["overlap"]["policy"], "skip");
    let again = admin.ask("PUT", JOB, shown.clone()).await;
    assert_eq!(again.must(200).header("x-outcome"), "unchanged");
    shown["command"].take();
    assert_eq!(admin.ask("PUT", JOB, shown).await.pointer(), "/command");
}

#[tokio::test]
async fn invalid_commands_name_their_field() {
    let admin = with(backup()).await;
    for (field, value, pointer) in [
        ("shell", json!(" "), "shell"),
        ("shell", json!("a\0"), "shell"),
        ("shell", json!("a".repeat(131_072)), "shell"),
        ("argv", json!([]), "argv"),
        ("user", json!("*"), "user"),
        ("host", json!("a,b"), "host"),
        ("directory", json!("~/shop"), "directory"),
        ("env", json!({"A=": "1"}), "env/A="),
        ("secrets", json!({"C": "../x"}), "secrets/C"),
        ("secrets", json!({"A": "x"}), "secrets/A"),
        ("cwd", Value::Null, "cwd"),
    ] {
        for (method, path) in [
            ("PATCH", JOB.to_owned()),
            ("POST", format!("{JOB}:trigger")),
        ] {
            let response = admin
                .ask(method, &path, json!({"command": {field: value}}))
                .await;
            assert_eq!(response.must(422).pointer(), format!("/command/{pointer}"));
        }
    }
}

#[tokio::test]
async fn an_edit_changes_one_part_and_keeps_the_rest() {
    for (schedule, field) in [(backup(), "command"), (imported(), "payload")] {
        let admin = with(schedule).await;
        let changes = json!({"command": {"argv": ["id"], "env": {"A": null}}});
        let expected = json!({"argv": ["id"], "user": "ann", "env": {"B": "2"}});
        let run = admin
            .ask("POST", &format!("{JOB}:trigger"), changes.clone())
            .await
            .must(201)
            .body;
        let id = run["execution_id"].as_str().unwrap();
        let run = admin
            .get(&format!("/v1/tenants/default/executions/{id}?view=full"))
            .await;
        assert_eq!(run["payload"], expected);
        assert_eq!(admin.get(JOB).await[field]["shell"], "dump -phidden");

        let mut saved = patch(&admin, changes).await;
        saved[field].as_object_mut().unwrap().remove("host");
        assert_eq!(saved[field], expected);
        assert_eq!(saved["queue"], "cron-db1");
        let moved = patch(&admin, json!({"command": {"host": "DB2", "user": "bob"}})).await;
        assert_eq!(moved["queue"], "cron-db2");
        let replaced = patch(&admin, json!({"payload": {"shell": "id"}})).await;
        assert_eq!(replaced["payload"], json!({"shell": "id"}));
        assert_eq!(replaced["requires"], json!({"user": "bob"}));
    }
}

#[tokio::test]
async fn a_job_moves_between_hosts_queues_and_types() {
    let admin = with(json!({"rule": {"cron": "@daily"}, "payload": 7})).await;
    let command = patch(&admin, backup()).await;
    assert_eq!(command["retry"]["max_attempts"], 1);
    for (changes, queue) in [
        (json!({"priority": 1}), "cron-db1"),
        (json!({"each": "host"}), "all-hosts.cron"),
        (json!({"command": {"host": "db2"}}), "cron-db2"),
        (json!({"queue": "q"}), "q"),
    ] {
        assert_eq!(patch(&admin, changes).await["queue"], queue);
    }
    let http = patch(&admin, json!({"http": {"url": "https://example.com"}})).await;
    assert_eq!(http["requires"], json!({}));
    assert!(http["command"].is_null());
}

#[tokio::test]
async fn arguments_need_the_right_to_read_payloads() {
    for schedule in [backup(), imported()] {
        let admin = with(schedule).await;
        let token = json!({"token": "blind", "roles": ["operator"]}).to_string();
        let blind = TestUser(admin.0.clone(), created(&admin.0, &admin.1, &token).await);
        for path in [SCHEDULES, JOB, &format!("{JOB}/generations?view=full")] {
            assert!(
                !blind.get(path).await.to_string().contains("hidden"),
                "{path}"
            );
        }
        let listed = blind.get(SCHEDULES).await;
        let summary = &listed["items"][0]["status"]["command_summary"];
        assert_eq!(*summary, json!({"program": "dump", "host": "db1"}));
        let changes = json!({"command": {"shell": "env"}});
        blind.ask("PATCH", JOB, changes.clone()).await.must(403);
        blind
            .ask("POST", &format!("{JOB}:trigger"), changes)
            .await
            .must(403);
        let leak = json!({"notify": {"http": {"url": "https://example.com"}}});
        blind.ask("PATCH", JOB, leak).await.must(403);
        let description = admin.get(JOB).await["description"].take();
        patch(&blind, json!({"priority": 1})).await;
        assert_eq!(admin.get(JOB).await["description"], description);
        for (text, count) in [("HIDDEN", 1), ("other", 0)] {
            let search = format!("{SCHEDULES}?command={text}");
            blind.ask("GET", &search, Value::Null).await.must(403);
            assert_eq!(
                admin.get(&search).await["items"].as_array().unwrap().len(),
                count
            );
        }
    }
}
