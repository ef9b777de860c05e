//! Tests listing the upcoming occurrences of all schedules, and finding schedules by name prefix.

use serde_json::Value;

use crate::testing::TestNode;

async fn put(node: &TestNode, name: &str, rule: &str) {
    let path = format!("/v1/tenants/default/schedules/{name}");
    node.ask("PUT", &path, &format!(r#"{{"rule":{{{rule}}}}}"#))
        .await
        .must(201);
}

fn names(items: &Value) -> Vec<&str> {
    let items = items.as_array().unwrap().iter();
    items
        .map(|item| item["schedule_id"].as_str().unwrap())
        .collect()
}

#[tokio::test]
async fn the_next_occurrences_come_by_time_from_every_level_of_the_due_index() {
    let node = TestNode::leading();
    for (name, rule) in [
        ("far", r#""cron":"0 0 1 1 *""#),
        ("soon", r#""every":"90s""#),
        ("tomorrow", r#""every":"1d""#),
        ("month", r#""every":"31d""#),
        ("paused", r#""every":"5s""#),
        ("sooner", r#""every":"30s""#),
    ] {
        put(&node, name, rule).await;
    }
    let pause = "/v1/tenants/default/schedules/paused:pause";
    node.ask("POST", pause, "").await.must(200);
    let next = node.ask("GET", "/v1/upcoming", "").await.must(200);
    let all = &next.body["occurrences"];
    assert_eq!(names(all), ["sooner", "soon", "tomorrow", "month", "far"]);
    assert!(
        all[0]["next"]["due_at"].is_string() && all[0]["queue"] == "default",
        "{all}"
    );
    let next = node.ask("GET", "/v1/upcoming?count=2", "").await.must(200);
    assert_eq!(names(&next.body["occurrences"]), ["sooner", "soon"]);
    for (tenant, count) in [("default", 5), ("other", 0)] {
        let path = format!("/v1/upcoming?tenant={tenant}");
        let next = node.ask("GET", &path, "").await.must(200);
        assert_eq!(names(&next.body["occurrences"]).len(), count);
    }
    node.ask("GET", "/v1/upcoming?count=0", "").await.must(400);
}

#[tokio::test]
async fn schedules_are_found_by_how_their_names_begin_page_by_page() {
    let node = TestNode::leading();
    for name in ["bill", "billing.close", "billing.open", "book", "bill-2"] {
        put(&node, name, r#""every":"1h""#).await;
    }
    let (mut found, mut more) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/tenants/default/schedules?prefix=bill&page_size=2{more}");
        let page = node.ask("GET", &path, "").await.must(200).body;
        found.extend(names(&page["items"]).into_iter().map(str::to_owned));
        match page["next_cursor"].as_str() {
            Some(cursor) => more = format!("&cursor={cursor}"),
            None => break,
        }
    }
    assert_eq!(found, ["bill", "bill-2", "billing.close", "billing.open"]);
}
