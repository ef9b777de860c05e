//! Tests schedule groups, and the schedules that an application keeps in them under its own keys.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::operations::{begin, ended};
use super::two_nodes::TwoNodeFixture;
use crate::testing::user::{JOBS, with};
use crate::testing::{TestNode, each};
use punctual_base::time::Millis;
use punctual_wire::schedule_id;

const GROUPS: &str = "/v1/tenants/default/schedule-groups";

fn id(group: &str, key: &str) -> String {
    schedule_id(group, key).unwrap()
}

fn keyed(group: &str, key: &str) -> Value {
    json!({"schedule_id": id(group, key), "schedule_group": group, "schedule_key": key, "kind": group,
           "payload": {"user": key}, "rule": {"cron": "0 8 * * MON", "time_zone": "Europe/Berlin"}})
}

/// Builds `count` keyed schedules in `group`, in alternating time zones. A batch with enough of
/// them creates several schedules in each command.
fn users(group: &str, count: usize) -> Vec<Value> {
    let user = |n: usize| {
        let mut item = keyed(group, &format!("user:{n}"));
        item["rule"]["time_zone"] = json!(["UTC", "Asia/Tokyo"][n % 2]);
        item
    };
    (0..count).map(user).collect()
}

/// Sends a batch, and returns each item's outcome or error code.
async fn batch(node: &TestNode, body: Value) -> Vec<String> {
    let path = format!("{JOBS}:batch");
    outcomes(
        &node
            .ask("POST", &path, &body.to_string())
            .await
            .must(200)
            .body,
    )
}

fn outcomes(response: &Value) -> Vec<String> {
    let outcome = |it: &Value| {
        let text = it["outcome"]
            .as_str()
            .or(it["result"]["problem"]["code"].as_str());
        text.unwrap().to_owned()
    };
    response["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(outcome)
        .collect()
}

async fn log_index(node: &TestNode) -> u64 {
    node.settled().await;
    node.api.replica.memory().applied.position.unwrap().index
}

async fn list(node: &TestNode, query: &str) -> Vec<Value> {
    node.pages(&format!("{JOBS}?{query}"), 7).await
}

#[tokio::test]
async fn a_key_belongs_to_one_schedule_for_life() {
    let node = TestNode::leading();
    let (item, path) = (keyed("g", "Ann"), format!("{JOBS}/{}", id("g", "Ann")));
    node.ask("PUT", &path, &item.to_string()).await.must(201);
    for (field, value) in [("schedule_key", "ann"), ("schedule_group", "G")] {
        let other = with(item.clone(), field, json!(value)).to_string();
        assert_eq!(
            node.ask("PUT", &path, &other).await.must(422).pointer(),
            "/schedule_key"
        );
    }
    let plain = node
        .ask("PUT", &path, r#"{"rule": {"every": "1h"}}"#)
        .await
        .must(200)
        .body;
    assert!(
        plain["schedule_group"] == "g" && plain["schedule_key"] == "Ann",
        "{plain}"
    );
    let no_group = r#"{"rule": {"every": "1h"}, "schedule_key": "k"}"#;
    node.ask("PUT", &format!("{JOBS}/s"), no_group)
        .await
        .must(422);
}

#[tokio::test]
async fn loading_a_table_again_writes_nothing_and_an_edit_keeps_a_pause() {
    let node = TestNode::leading();
    let old = with(
        keyed("g", "old"),
        "rule",
        json!({"at": "2026-03-01T06:59:59Z"}),
    );
    let mut items = [vec![old], users("g", 40)].concat();
    let body =
        |items: &[Value]| json!({"items": items, "delete": [id("g", "none")], "skip_past": "1h"});
    let expected = |middle| [vec!["skipped"], vec![middle; 40], vec!["absent"]].concat();
    assert_eq!(batch(&node, body(&items)).await, expected("created"));
    let path = format!("{JOBS}/{}", id("g", "user:0"));
    node.ask("POST", &format!("{path}:pause"), "")
        .await
        .must(200);

    let before = log_index(&node).await;
    assert_eq!(batch(&node, body(&items)).await, expected("unchanged"));
    assert_eq!(log_index(&node).await, before);

    items[1]["priority"] = json!(9);
    assert_eq!(
        batch(&node, body(&items)).await[1..3],
        ["updated", "unchanged"]
    );
    assert_eq!(
        node.ask("GET", &path, "").await.body["status"]["state"],
        "paused"
    );
}

#[tokio::test]
async fn skip_past_keeps_an_old_reminder_from_being_sent_again() {
    let node = TestNode::leading();
    let reminder = with(
        keyed("g", "k"),
        "rule",
        json!({"at": "2026-03-01T07:00:00Z"}),
    );
    let body = json!({"items": [reminder, reminder], "skip_past": "1h"});
    assert_eq!(batch(&node, body.clone()).await, ["created", "unchanged"]);
    node.wait(Millis::secs(1));
    assert_eq!(batch(&node, body.clone()).await, ["unchanged", "unchanged"]);
    let twice = json!({"items": [], "delete": [id("g", "k"), id("g", "k"), "Bad"]});
    assert_eq!(
        batch(&node, twice).await,
        ["deleted", "absent", "invalid_request"]
    );
    assert_eq!(batch(&node, body).await, ["skipped", "skipped"]);
    assert_eq!(
        batch(&node, json!({"items": [reminder]})).await,
        ["created"]
    );
}

#[tokio::test]
async fn skip_past_removes_a_schedule_whose_new_times_are_over() {
    let (node, past) = (TestNode::leading(), "2026-02-01T00:00:00Z");
    let path = format!("{JOBS}/{}", id("g", "k"));
    let write = async |rule: &Value| {
        let item = with(keyed("g", "k"), "rule", rule.clone());
        batch(&node, json!({"items": [item], "skip_past": "1h"}))
            .await
            .concat()
    };
    for over in [
        json!({"at": past}),
        json!({"cron": "0 8 * * *", "end_at": past}),
        json!({"every": "1d", "end_at": past}),
    ] {
        assert_eq!(write(&over).await, "skipped", "{over}");
        assert_eq!(
            write(&json!({"at": "2026-04-01T00:00:00Z"})).await,
            "created"
        );
        assert_eq!(write(&over).await, "skipped", "{over}");
        node.ask("GET", &path, "").await.must(404);
    }
    assert_eq!(
        write(&json!({"cron": "0 0 30 2 *"})).await,
        "invalid_request"
    );
    let recent = "2026-03-01T07:59:00Z";
    assert_eq!(write(&json!({"at": recent})).await, "created");
    assert_eq!(
        write(&json!({"at": recent, "time_zone": "Asia/Tokyo"})).await,
        "skipped"
    );
    node.ask("GET", &path, "").await.must(200);
}

#[tokio::test]
async fn a_result_without_a_write_still_ends_the_earlier_epoch() {
    let (node, path) = (TestNode::leading(), format!("{JOBS}:batch"));
    let send = async |epoch: u32, body: Value| {
        let epoch = format!("{}.{epoch}", "a".repeat(32));
        node.ask_with(
            "POST",
            &path,
            &body.to_string(),
            &[("x-write-epoch", epoch.as_str())],
        )
        .await
    };
    let deleted = send(2, json!({"items": [], "delete": [id("g", "k")]})).await;
    assert_eq!(outcomes(&deleted.body), ["absent"]);
    assert_eq!(
        send(1, json!({"items": [keyed("g", "k")]})).await.code(),
        "stale_epoch"
    );
}

#[tokio::test]
async fn schedules_are_listed_by_group_and_found_by_key() {
    let node = TestNode::leading();
    let plain = |name: &str| json!({"schedule_id": name, "rule": {"every": "1h"}});
    let mut items = [users("b", 40), users("d", 3)].concat();
    items[0]["queue"] = json!("other");
    items.extend(["a", "b", "b.daily", "c", "e"].map(plain));
    items.push(with(plain("joined"), "schedule_group", json!("b")));
    batch(&node, json!({"items": items})).await;

    let groups = node.pages(GROUPS, 1).await;
    assert_eq!(each(&groups, "schedule_group"), ["b", "d"]);
    assert!(
        groups[0]["schedules"] == 41 && groups[1]["schedules"] == 3,
        "{groups:?}"
    );
    assert_eq!(groups[0]["queues"], json!(["default", "other"]));
    assert_eq!(node.pages(&format!("{GROUPS}?prefix=d"), 1).await.len(), 1);

    let members = list(&node, "schedule_group=b").await;
    assert!(members.len() == 41 && each(&members, "schedule_id").is_sorted());
    assert!(members[0]["schedule_key"].is_string() && members[0]["status"]["next"].is_object());
    let (in_b, in_d) = (id("b", "user:0"), id("d", "user:0"));
    for (query, expected) in [
        ("grouped=false", vec!["a", "b", "b.daily", "c", "e"]),
        ("grouped=false&prefix=b", vec!["b", "b.daily"]),
        ("schedule_group=b&prefix=j", vec!["joined"]),
        (
            "schedule_group=d&schedule_key=user%3A0",
            vec![in_d.as_str()],
        ),
        ("schedule_key=user%3A0", vec![in_b.as_str(), in_d.as_str()]),
        ("schedule_key=nobody", vec![]),
    ] {
        assert_eq!(
            each(&list(&node, query).await, "schedule_id"),
            expected,
            "{query}"
        );
    }

    let names = ["user:0", "user:1", "user:2"].map(|key| id("d", key));
    batch(&node, json!({"items": [], "delete": names})).await;
    assert_eq!(each(&node.pages(GROUPS, 5).await, "schedule_group"), ["b"]);
}

#[tokio::test]
async fn an_application_token_reaches_only_the_schedules_of_its_queues() {
    let (node, root) = guarded().await;
    let spec = r#"{"token": "app", "roles": ["producer", "worker"], "tenants": ["a-1"], "queues": ["mine"]}"#;
    let app = created(&node, &root, spec).await;
    let send = async |token: &str, body: Value| {
        let path = "/v1/tenants/a-1/schedules:batch";
        outcomes(
            &ask(&node, token, "POST", path, &body.to_string())
                .await
                .must(200)
                .body,
        )
    };
    let get = async |path: &str| {
        let page = ask(&node, &app, "GET", &format!("/v1/tenants/a-1/{path}"), "").await;
        page.must(200).body["items"].clone()
    };
    let in_queue = |group, key, queue: &str| with(keyed(group, key), "queue", json!(queue));
    let theirs = in_queue("g", "theirs", "secret");
    send(
        &root,
        json!({"items": [theirs, in_queue("hidden", "k", "secret")]}),
    )
    .await;

    let items = [
        in_queue("g", "k", "mine"),
        theirs,
        in_queue("g", "theirs", "mine"),
    ];
    assert_eq!(
        send(&app, json!({"items": items, "delete": [id("hidden", "k")]})).await,
        [
            "created",
            "queue_not_allowed",
            "queue_not_allowed",
            "absent"
        ]
    );
    assert_eq!(
        get("schedule-groups").await,
        json!([{"schedule_group": "g", "schedules": 1, "queues": ["mine"]}])
    );
    for query in ["schedules?schedule_group=g", "schedules?schedule_key=k"] {
        assert_eq!(
            each(get(query).await.as_array().unwrap(), "schedule_id"),
            [id("g", "k")]
        );
    }
    let own = json!({"items": [], "delete": [id("g", "k")]});
    assert_eq!(send(&app, own).await, ["deleted"]);
    let kept = json!({"items": [], "delete": [id("hidden", "k")]});
    assert_eq!(send(&root, kept).await, ["deleted"]);
}

#[tokio::test(start_paused = true)]
async fn a_bulk_edit_changes_a_group_or_adds_one() {
    let nodes = TwoNodeFixture::two(1).await;
    let plain = json!({"schedule_id": "plain", "rule": {"every": "1h"}});
    let items = [users("g", 20), vec![keyed("other", "k"), plain]].concat();
    nodes
        .good(&format!("POST {JOBS}:batch"), &json!({"items": items}))
        .await;
    let run = async |body: Value| ended(&nodes, &begin(&nodes, &body).await).await;

    let done = run(json!({"action": "update_schedules", "filter": {}, "schedule_group": "g", "set": {"queue": "mail"}})).await;
    assert!(
        done["done"] == 20 && done["schedule_group"] == "g",
        "{done}"
    );
    let done =
        run(json!({"action": "update_schedules", "filter": {}, "set": {"schedule_group": "new"}}))
            .await;
    assert_eq!(done["new_schedule_group"], "new");
    assert_eq!(
        nodes.good(&format!("GET {GROUPS}"), &Value::Null).await["items"],
        json!([
            {"schedule_group": "g", "schedules": 20, "queues": ["mail"]},
            {"schedule_group": "new", "schedules": 1, "queues": ["default"]},
            {"schedule_group": "other", "schedules": 1, "queues": ["default"]},
        ])
    );
    nodes.cluster.check();
}
