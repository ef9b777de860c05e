//! Tests that a large batch of new schedules has the same results as one request for each.

use serde_json::{Value, json};

use crate::testing::TestNode;

const SCHEDULES: &str = "/v1/tenants/default/schedules";

fn items(count: usize) -> Vec<Value> {
    let item = |n: usize| {
        json!({"schedule_id": format!("s{n}"), "payload": {"n": n}, "queue": format!("q{}", n / 50),
        "rule": {"cron": format!("H {} * * *", n % 3), "time_zone": "Europe/Paris"}})
    };
    (0..count).map(item).collect()
}

async fn send(node: &TestNode, items: &[Value], headers: &[(&str, &str)]) -> Vec<Value> {
    let (path, body) = (
        format!("{SCHEDULES}:batch"),
        json!({"items": items}).to_string(),
    );
    let response = node.ask_with("POST", &path, &body, headers).await.must(200);
    response.body["items"].as_array().unwrap().clone()
}

fn path(item: &Value) -> String {
    format!("{SCHEDULES}/{}", item["schedule_id"].as_str().unwrap())
}

#[tokio::test]
async fn each_item_behaves_like_its_own_request() {
    let mut items = items(160);
    items[3]["rule"] = json!({"cron": "61 * * * *"});
    items[5]["payload"] = json!("x".repeat(20_000));
    items[7]["rule"] = json!({"at": "2031-01-01T00:00:00Z"});
    items[9]["labels"] = json!({"team": "a"});
    items[11]["rule"]["time_zone"] = json!("Asia/Tokyo");
    items[13]["payload"] = Value::Null;
    let (together, singly) = (TestNode::leading(), TestNode::leading());
    for node in [&together, &singly] {
        node.ask("PUT", &path(&items[40]), r#"{"rule":{"every":"1h"}}"#)
            .await
            .must(201);
    }
    let results = send(&together, &items, &[]).await;
    assert_eq!(
        results[0]["revision"], results[1]["revision"],
        "one command"
    );
    for (item, result) in items.iter().zip(results) {
        let path = path(item);
        let expected = singly.ask("PUT", &path, &item.to_string()).await;
        assert_eq!(result["result"]["status"], expected.status, "{path}");
        let stored = together.ask("GET", &path, "").await.body;
        assert_eq!(stored["revision"], result["revision"], "{path}");
        for field in [
            "/rule",
            "/payload",
            "/queue",
            "/labels",
            "/generation",
            "/status/next",
        ] {
            assert!(
                stored.pointer(field).is_some() || item != &items[9],
                "{field}: {stored}"
            );
            assert_eq!(
                stored.pointer(field),
                expected.body.pointer(field),
                "{path} {field}"
            );
        }
    }
}

#[tokio::test]
async fn a_repeated_request_does_not_bring_back_a_deleted_schedule() {
    let (node, items, key) = (TestNode::leading(), items(20), [("idempotency-key", "k")]);
    let first = send(&node, &items, &key).await;
    node.ask("DELETE", &path(&items[0]), "").await.must(204);
    assert_eq!(send(&node, &items, &key).await, first);
    node.ask("GET", &path(&items[0]), "").await.must(404);
}

#[tokio::test]
async fn the_last_of_two_items_with_one_name_wins() {
    let (node, mut items) = (TestNode::leading(), items(20));
    items[2]["payload"] = json!("x".repeat(20_000));
    items[10]["schedule_id"] = json!("s2");
    send(&node, &items, &[]).await;
    assert_eq!(
        node.ask("GET", &path(&items[2]), "").await.body["payload"]["n"],
        10
    );
}

#[tokio::test]
async fn a_batch_of_any_size_warns_about_its_rules() {
    let node = crate::testing::TestNode::leading();
    for count in [2, 150] {
        let item = |n| {
            let cron = if n == count {
                "0 9 1-7 * MON"
            } else {
                "0 9 * * *"
            };
            json!({"schedule_id": format!("s{n}"), "rule": {"cron": cron, "time_zone": "UTC"}})
        };
        let body = json!({"items": Vec::from_iter((1..=count).map(item))}).to_string();
        let saved = node
            .ask("POST", "/v1/tenants/default/schedules:batch", &body)
            .await;
        let detail = saved.body["warnings"][0]["detail"].as_str().unwrap();
        assert!(
            detail.starts_with(&format!("s{count}: ")) && detail.contains("day_match"),
            "{detail}"
        );
    }
}
