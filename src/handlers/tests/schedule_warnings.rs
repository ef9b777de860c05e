//! Tests edits of finished schedules, and the warnings about writes that have a surprising effect.

use serde_json::{Value, json};

use crate::testing::TestNode;
use crate::testing::user::{JOBS, with};
use punctual_base::time::Millis;

/// Writes a schedule, and returns the details of its warnings with this code. The clock starts at 2026-03-01T08:00:00Z.
async fn warned(node: &TestNode, name: &str, body: Value, code: &str) -> String {
    let saved = node
        .ask("PUT", &format!("{JOBS}/{name}"), &body.to_string())
        .await
        .body;
    details(&saved["status"]["warnings"], code)
}

fn details(warnings: &Value, code: &str) -> String {
    let found = warnings
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["code"] == code);
    found.map(|it| it["detail"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_finished_schedule_can_be_edited_if_its_rule_stays() {
    for rule in [
        json!({"at": "2026-03-01T09:00:00Z"}),
        json!({"cron": "0 9 * * *", "end_at": "2026-03-01T10:00:00Z"}),
        json!({"rrule": "DTSTART:20260301T090000Z\nRRULE:FREQ=DAILY;COUNT=1"}),
    ] {
        let (node, path) = (TestNode::leading(), format!("{JOBS}/s"));
        let put = async |body: Value| node.ask("PUT", &path, &body.to_string()).await;
        put(json!({"rule": rule, "payload": 1})).await.must(201);
        node.wait(Millis::hours(1));
        node.settled().await;
        node.wait(Millis::hours(3));
        let edited = put(json!({"rule": rule, "payload": 2}))
            .await
            .must(200)
            .body;
        assert_eq!(details(&edited["status"]["warnings"], "past_time"), "");
        node.wait(Millis::minutes(1));
        let status = node.ask("GET", &path, "").await.body["status"].clone();
        assert!(
            status["created_count"] == 1 && status["next"].is_null(),
            "{rule}: {status}"
        );
        let other = json!({"cron": "0 8 * * *", "end_at": "2026-03-01T10:00:00Z"});
        put(json!({"rule": other})).await.must(422);
    }
}

#[tokio::test]
async fn a_new_time_that_is_well_past_gets_a_warning() {
    let node = TestNode::leading();
    let at = |at: &str| json!({"rule": {"at": at}});
    assert_eq!(
        warned(&node, "recent", at("2026-03-01T07:30:00Z"), "past_time").await,
        ""
    );
    let detail = warned(&node, "old", at("2020-01-01T00:00:00Z"), "past_time").await;
    assert!(
        detail.contains("runs now") && detail.contains("reject"),
        "{detail}"
    );
    let body = json!({"items": [{"schedule_id": "s", "rule": {"at": "2020-01-01T00:00:00", "time_zone": "Asia/Tokyo"}}]});
    let saved = node
        .ask("POST", &format!("{JOBS}:batch"), &body.to_string())
        .await;
    assert!(details(&saved.body["warnings"], "past_time").starts_with("s: "));
}

#[tokio::test]
async fn a_new_time_zone_that_repeats_or_drops_a_run_gets_a_warning() {
    const CODE: &str = "time_zone_change";
    let (berlin, new_york) = ("Europe/Berlin", "America/New_York");
    for (cron, from, to, effect) in [
        ("0 9 * * *", berlin, new_york, Some("repeats")),
        ("0 9 * * *", new_york, berlin, Some("drops")),
        ("0 9 * * *", berlin, "Europe/London", None),
        ("0 * * * *", berlin, "Asia/Kolkata", None),
    ] {
        let node = TestNode::leading();
        let body = |zone: &str| json!({"rule": {"cron": cron, "time_zone": zone}});
        assert_eq!(warned(&node, "s", body(from), CODE).await, "");
        node.wait(Millis::hours(26));
        let detail = warned(&node, "s", body(to), CODE).await;
        assert!(
            effect.map_or(detail.is_empty(), |it| detail.contains(it)),
            "{to}: {detail}"
        );
    }
}

#[tokio::test]
async fn a_string_of_json_as_an_http_body_gets_a_warning() {
    let node = TestNode::leading();
    for (body, headers, is_warned) in [
        (json!(r#"{"a": 1}"#), json!({}), true),
        (
            json!(r#"{"a": 1}"#),
            json!({"Content-Type": "application/json"}),
            false,
        ),
        (json!({"a": 1}), json!({}), false),
        (json!("[urgent] call me"), json!({}), false),
    ] {
        let http = json!({"url": "https://example.com/", "body": body, "headers": headers});
        let detail = warned(
            &node,
            "s",
            json!({"rule": {"every": "1h"}, "http": http}),
            "json_body_as_text",
        )
        .await;
        assert_eq!(!detail.is_empty(), is_warned, "{http}");
    }
}

#[tokio::test]
async fn the_hint_at_long_history_names_its_schedule() {
    let body = json!({"rule": {"cron": "0 9 1 * *"}});
    let detail = warned(&TestNode::leading(), "rare", body, "short_history").await;
    assert!(detail.starts_with("rare: "), "{detail}");
}

/// The codes of all warnings in a response, sorted.
fn codes(response: &Value) -> Vec<String> {
    assert!(response["errors"].is_null(), "{response}");
    let lists = ["/status/warnings", "/warnings", "/schedule_warnings"];
    let lists = lists
        .iter()
        .filter_map(|it| response.pointer(it)?.as_array());
    let mut codes = Vec::from_iter(
        lists
            .flatten()
            .map(|it| it["code"].as_str().unwrap().to_owned()),
    );
    // Ignore `outdated_run`, which is about open runs and appears on every read.
    codes.retain(|it| it != "outdated_run");
    codes.sort();
    codes
}

#[tokio::test]
async fn every_way_to_save_a_schedule_gets_the_same_warnings() {
    let daily = |zone: &str| json!({"rule": {"cron": "0 9 * * *", "time_zone": zone}});
    let limited = |max: u32| with(daily("UTC"), "rule.max_occurrences", json!(max));
    let old_time = json!({"rule": {"at": "2020-01-01T00:00:00Z"}});
    let weekly = json!({"rule": {"rrule": "FREQ=WEEKLY", "start_at": "2030-01-07T08:00:00+09:00"}});
    let skipping = json!({"rule": {"every": "1m"}, "overlap": {"policy": "skip"}});
    for (old, new, expected) in [
        (None, old_time.clone(), vec!["past_time"]),
        (
            Some(old_time.clone()),
            with(old_time, "priority", json!(1)),
            vec![],
        ),
        (
            Some(daily("America/New_York")),
            daily("Asia/Tokyo"),
            vec!["time_zone_change"],
        ),
        (Some(daily("UTC")), limited(1), vec!["occurrences_used_up"]),
        (Some(daily("UTC")), limited(9), vec![]),
        (
            Some(limited(1)),
            with(limited(1), "priority", json!(1)),
            vec![],
        ),
        (None, weekly.clone(), vec!["no_time_zone"]),
        (
            None,
            with(weekly, "rule.time_zone", json!("Asia/Tokyo")),
            vec![],
        ),
        (
            None,
            json!({"rule": {"rrule": "DTSTART:20300101T000000Z\nRRULE:FREQ=MONTHLY"}}),
            vec!["short_history"],
        ),
        (
            None,
            json!({"rule": {"cron": "*/7 * * * *"}}),
            vec!["no_time_zone", "uneven_step"],
        ),
        (None, skipping, vec!["retries_outlast_period"]),
    ] {
        let (node, case) = (TestNode::leading(), format!("{old:?} to {new}"));
        let ask = async |method: &str, path: &str, body: &Value| {
            node.ask(method, path, &body.to_string()).await.body
        };
        if let Some(old) = &old {
            for name in ["put", "item", "planned"] {
                ask("PUT", &format!("{JOBS}/{name}"), old).await;
            }
        }
        for wait in [Millis::hours(1), Millis::hours(25)] {
            node.wait(wait);
            node.settled().await;
        }
        let manifests = json!([{"kind": "Schedule", "name": "default/planned", "spec": new}]);
        let request = json!({"collection": "c", "adopt": true, "manifests": manifests});
        let diff = ask("POST", "/v1/plans?dry_run=true", &request).await;
        let plan = ask("POST", "/v1/plans", &request).await;
        let (path, decision) = (
            format!("/v1/plans/{}", plan["plan_id"].as_str().unwrap()),
            json!({"plan_hash": plan["plan_hash"]}),
        );
        let stored = node.ask("GET", &path, "").await.body;
        assert_eq!(
            stored["schedule_warnings"], plan["schedule_warnings"],
            "{case}"
        );
        let mut general = plan["warnings"].as_array().into_iter().flatten();
        assert!(general.all(|it| it["code"] != "past_time"), "{plan}");
        let items = json!({"items": [with(new.clone(), "schedule_id", json!("item"))]});
        for (way, response) in [
            (
                "the console's dry run",
                ask("PUT", &format!("{JOBS}/put?dry_run=true"), &new).await,
            ),
            ("put", ask("PUT", &format!("{JOBS}/put"), &new).await),
            ("batch", ask("POST", &format!("{JOBS}:batch"), &items).await),
            ("diff", diff),
            ("plan", plan),
            (
                "apply",
                ask("POST", &format!("{path}:apply"), &decision).await,
            ),
        ] {
            assert_eq!(codes(&response), expected, "{way}: {case}");
        }
        let unchanged = ask("POST", "/v1/plans", &request).await;
        assert_eq!(codes(&unchanged), [""; 0], "{case}");
    }
}

#[tokio::test]
async fn the_advice_for_a_used_up_count_restarts_the_series() {
    let node = TestNode::leading();
    let series = |max: u32| json!({"rule": {"every": "1h", "max_occurrences": max}});
    assert_eq!(
        warned(&node, "s", series(9), "occurrences_used_up").await,
        ""
    );
    for _ in 0..3 {
        node.wait(Millis::hours(1));
        node.settled().await;
    }
    let detail = warned(&node, "s", series(2), "occurrences_used_up").await;
    assert!(detail.contains("for 2 more, set it to 5"), "{detail}");
    assert_eq!(
        warned(&node, "s", series(5), "occurrences_used_up").await,
        ""
    );
    let schedule = node.ask("GET", &format!("{JOBS}/s"), "").await.body;
    assert!(schedule["status"]["next"].is_object(), "{schedule}");
}
