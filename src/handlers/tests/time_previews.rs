//! Tests previews of scheduled times and retry delays, and the parsing of timestamps. Includes bugs reported in other
//! schedulers.

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse};

const SCHEDULE: &str = "/v1/tenants/default/schedules/x";

/// The scheduled times in a rule's preview.
async fn preview(node: &TestNode, rule: Value, after: &str, count: usize) -> Vec<String> {
    let body = json!({"rule": rule, "after": after, "count": count}).to_string();
    let answer = node
        .ask("POST", "/v1/schedules:preview", &body)
        .await
        .must(200);
    times(&answer)
}

fn times(answer: &TestResponse) -> Vec<String> {
    let items = answer.body["occurrences"].as_array().unwrap().iter();
    items
        .map(|o| o["nominal_at"].as_str().unwrap().replace(":00.000Z", ""))
        .collect()
}

fn cron(text: &str, zone: &str) -> Value {
    json!({"cron": text, "time_zone": zone})
}

/// A daylight saving change does not move the day's other hours.
#[tokio::test]
async fn a_clock_change_leaves_other_hours_of_its_day_alone() {
    let node = TestNode::leading();
    let chicago = preview(
        &node,
        cron("0 10 * * *", "America/Chicago"),
        "2025-03-08T15:00:00Z",
        4,
    )
    .await;
    assert_eq!(
        chicago,
        [
            "2025-03-08T16:00",
            "2025-03-09T15:00",
            "2025-03-10T15:00",
            "2025-03-11T15:00"
        ]
    );
    let new_york = "America/New_York";
    let after = "2026-11-01T04:00:00Z";
    let fixed = preview(&node, cron("30 1 * * *", new_york), after, 2).await;
    assert_eq!(
        fixed,
        ["2026-11-01T05:30", "2026-11-02T06:30"],
        "the first pass only"
    );
    let quarters = preview(
        &node,
        cron("*/15 * * * *", new_york),
        "2026-11-01T04:59:59Z",
        8,
    )
    .await;
    let expected: Vec<_> = (0..8)
        .map(|n| format!("2026-11-01T{:02}:{:02}", 5 + n / 4, n % 4 * 15))
        .collect();
    assert_eq!(quarters, expected, "real time goes on");
    let evening = preview(&node, cron("0 17 * * *", new_york), after, 1).await;
    assert_eq!(evening, ["2026-11-01T22:00"]);
}

/// If daylight saving skips midnight, the day is not lost: every even hour that exists fires, and a midnight rule fires
/// at the jump.
#[tokio::test]
async fn a_gap_at_midnight_keeps_the_day() {
    let node = TestNode::leading();
    let cairo = "Africa/Cairo";
    let after = "2025-04-24T20:00:00Z";
    let found = preview(&node, cron("0 */2 * * *", cairo), after, 12).await;
    let hours = (1..=11).map(|n| format!("2025-04-25T{:02}:00", 2 * n - 1));
    let mut expected = vec!["2025-04-24T23:00".to_owned()];
    expected.extend(hours);
    assert_eq!(
        found, expected,
        "02:00, 04:00, … 22:00 of that day, then midnight of the next"
    );
    let fixed = preview(&node, cron("0 0 * * *", cairo), after, 2).await;
    assert_eq!(fixed, ["2025-04-24T22:00", "2025-04-25T21:00"]);
    let mut skip = cron("0 0 * * *", cairo);
    skip["dst_gap"] = json!("skip");
    let skipped = preview(&node, skip, after, 1).await;
    assert_eq!(
        skipped,
        ["2025-04-25T21:00"],
        "left out when that is asked for"
    );
}

/// A rule's times strictly increase, and are the same whether they are requested one by one or together.
#[tokio::test]
async fn times_only_go_forward_and_do_not_depend_on_how_they_are_asked_for() {
    let node = TestNode::leading();
    for (zone, change) in [
        ("America/New_York", "2026-03-08T06:59:00Z"),
        ("America/New_York", "2026-11-01T05:59:00Z"),
        ("Europe/Berlin", "2026-03-29T00:59:00Z"),
        ("Australia/Lord_Howe", "2026-04-04T14:59:00Z"),
        ("Africa/Cairo", "2025-04-24T21:59:00Z"),
        ("America/Sao_Paulo", "2018-11-04T02:59:00Z"),
        ("Asia/Kathmandu", "1985-12-31T18:29:00Z"),
        ("Pacific/Apia", "2011-12-30T09:59:00Z"),
    ] {
        for text in [
            "* * * * *",
            "*/7 * * * *",
            "30 * * * *",
            "0 0 * * *",
            "30 2 * * *",
            "0 0 L * *",
            "59 23 * * SUN",
            "*/20 * * * * *",
            "0 0 29 2 *",
            "15 1,2,3 * * MON#1",
        ] {
            let all = preview(&node, cron(text, zone), change, 200).await;
            assert_eq!(all.len(), 200.min(all.len()));
            assert!(
                all.windows(2).all(|pair| pair[0] < pair[1]),
                "{zone} {text}"
            );
            assert!(all[0].as_str() > &change[..16], "{zone} {text}");
            let mut after = change.to_owned();
            for expected in all.iter().take(12) {
                let body =
                    json!({"rule": cron(text, zone), "after": after, "count": 1}).to_string();
                let one = node
                    .ask("POST", "/v1/schedules:preview", &body)
                    .await
                    .must(200);
                assert_eq!(&times(&one)[0], expected, "{zone} {text}");
                after = one.body["occurrences"][0]["nominal_at"]
                    .as_str()
                    .unwrap()
                    .to_owned();
            }
        }
    }
}

/// A rule that can never fire is rejected on creation and in every kind of update, and the old rule stays.
#[tokio::test]
async fn a_rule_that_never_fires_is_rejected_and_leaves_the_old_one() {
    let node = TestNode::leading();
    let never = [
        json!({"cron": "0 0 30 2 *"}),
        json!({"cron": "0 0 31 4 *"}),
        json!({"cron": "0 0 31 2,4,6 *"}),
        json!({"cron": "0 9 * * *", "start_at": "2027-01-02T00:00:00Z", "end_at": "2027-01-01T00:00:00Z"}),
        json!({"cron": "0 9 1 1 *", "start_at": "2027-01-02T00:00:00Z", "end_at": "2027-03-01T00:00:00Z"}),
        json!({"every": "1h", "end_at": "2026-02-01T00:00:00Z"}),
    ];
    for rule in &never {
        let body = json!({"rule": rule}).to_string();
        let refused = node.ask("PUT", SCHEDULE, &body).await.must(422);
        assert!(refused.pointer().starts_with("/rule"), "{rule}");
        let code = refused.body["errors"][0]["code"].as_str().unwrap();
        assert!(
            matches!(code, "no_future_occurrence" | "out_of_range"),
            "{rule}: {code}"
        );
    }
    let old = node
        .ask("PUT", SCHEDULE, r#"{"rule":{"cron":"0 9 * * *"}}"#)
        .await
        .must(201);
    for rule in &never {
        let body = json!({"rule": rule}).to_string();
        node.ask("PUT", SCHEDULE, &body).await.must(422);
        node.ask("PATCH", SCHEDULE, &json!({"rule": rule}).to_string())
            .await
            .must(422);
        let batch = json!({"items": [{"schedule_id": "x", "rule": rule}]}).to_string();
        let batch = node
            .ask("POST", "/v1/tenants/default/schedules:batch", &batch)
            .await
            .must(200);
        assert_eq!(batch.body["items"][0]["result"]["status"], 422);
    }
    let now = node.ask("GET", SCHEDULE, "").await.must(200);
    assert_eq!(now.body, old.body);
    let leap = preview(&node, cron("0 0 29 2 *", "UTC"), "2026-03-01T00:00:00Z", 2).await;
    assert_eq!(leap, ["2028-02-29T00:00", "2032-02-29T00:00"]);
    let ends = preview(&node, cron("0 0 31 * *", "UTC"), "2026-03-31T00:00:00Z", 3).await;
    assert_eq!(
        ends,
        ["2026-05-31T00:00", "2026-07-31T00:00", "2026-08-31T00:00"],
        "none is clamped"
    );
}

/// In a cron rule, `H` stands for a hashed value that spreads the load. A preview must resolve it to the same times as
/// the tenant's real schedule.
#[tokio::test]
async fn a_preview_resolves_spread_times_as_the_schedule_of_its_tenant_does() {
    let node = TestNode::leading();
    let mut minutes = std::collections::BTreeSet::new();
    for tenant in ["default", "t1", "t2", "t3", "t4"] {
        node.ask("PUT", &format!("/v1/tenants/{tenant}"), "{}")
            .await;
        let target = format!("/v1/tenants/{tenant}/schedules/x");
        let made = node
            .ask("PUT", &target, r#"{"rule":{"cron":"H H * * *"}}"#)
            .await
            .must(201);
        let body = json!({"rule": {"cron": "H H * * *"}, "schedule_id": "x", "tenant": tenant, "count": 1});
        let shown = node
            .ask("POST", "/v1/schedules:preview", &body.to_string())
            .await
            .must(200);
        let next = made.body["status"]["next"]["nominal_at"].clone();
        assert_eq!(shown.body["occurrences"][0]["nominal_at"], next, "{tenant}");
        minutes.insert(next.to_string());
    }
    assert!(minutes.len() > 1, "{minutes:?}");
}

/// Requests the preview of a retry policy.
async fn delays(node: &TestNode, retry: Value, count: u32) -> TestResponse {
    let body = json!({"retry": retry, "count": count}).to_string();
    node.ask("POST", "/v1/retries:preview", &body).await
}

/// Retry delays grow to `max_backoff` and stay there, however high the attempt number is.
#[tokio::test]
async fn delays_grow_to_their_limit_and_never_wrap() {
    let node = TestNode::leading();
    let plain = json!({"max_attempts": 100_000, "initial_backoff": "1s", "multiplier": 2, "max_backoff": "1h", "jitter": 0});
    let answer = delays(&node, plain.clone(), 1_000).await.must(200);
    for delay in answer.body["delays"].as_array().unwrap() {
        let n = delay["attempt"].as_u64().unwrap();
        let expected = if n <= 12 { 1_000 << (n - 1) } else { 3_600_000 };
        assert_eq!(delay["delay_ms"], expected, "attempt {n}");
    }
    let mut jittered = plain;
    jittered["jitter"] = json!(0.2);
    let answer = delays(&node, jittered, 1_000).await.must(200);
    for delay in answer.body["delays"].as_array().unwrap() {
        let [mid, min, max] = ["delay_ms", "min_ms", "max_ms"].map(|k| delay[k].as_u64().unwrap());
        assert!(
            min * 5 >= mid * 4 && max * 5 <= mid * 6 && max <= 3_600_000,
            "{delay}"
        );
    }
    // Without `max_backoff`, the documented default is shown and applied.
    let steep = json!({"max_attempts": 50, "initial_backoff": "1h", "multiplier": 10});
    let answer = delays(&node, steep, 40).await.must(200);
    assert_eq!(answer.body["retry"]["max_backoff"], "1h");
    let all = answer.body["delays"].as_array().unwrap();
    assert!(all.iter().all(|d| {
        d["max_ms"]
            .as_u64()
            .is_some_and(|ms| ms > 0 && ms <= 3_600_000)
    }));
    for (field, value) in [
        ("multiplier", json!(1e308)),
        ("multiplier", json!(-2)),
        ("initial_backoff", json!("31d")),
        ("max_backoff", json!("31d")),
        ("max_attempts", json!(100_001)),
        ("jitter", json!(1.5)),
    ] {
        let refused = delays(&node, json!({field: value}), 5).await.must(422);
        assert_eq!(refused.pointer(), format!("/retry/{field}"));
        let body = json!({"kind": "a", "retry": {field: value}}).to_string();
        let refused = node
            .ask("POST", "/v1/tenants/default/executions", &body)
            .await
            .must(422);
        assert_eq!(refused.pointer(), format!("/retry/{field}"));
    }
}

/// All timestamp fields accept the same formats. Only `iso8601`, which is stored as text, is limited to RFC 3339.
#[tokio::test]
async fn timestamps_are_parsed_alike_in_every_field() {
    let node = TestNode::leading();
    for (text, is_read) in [
        ("2030-06-30T23:59:59Z", true),
        ("2030-06-30t23:59:59.123456z", true),
        ("2030-06-30T23:59:59+05:45", true),
        ("20300630T235959Z", true),
        ("2030-06-30T23Z", true),
        ("2030-06-30T23:59:59Z[Europe/Berlin]", true),
        ("2030-06-30T23:59:60Z", true),
        ("2030-06-30T24:00:00Z", false),
        ("2030-06-30T23:59:59+02", true),
        ("2030-06-30T23:59:59+0200", true),
        ("+002030-06-30T23:59:59Z", true),
        ("2030-06-30T23:59:59", false),
        ("2030-06-30", false),
    ] {
        let rules = [
            json!({"at": text}),
            json!({"every": "1h", "start_at": text}),
            json!({"every": "1h", "anchor": text}),
            json!({"iso8601": format!("R3/{text}/PT1H")}),
        ];
        for rule in rules {
            let body = json!({"rule": rule}).to_string();
            let put = node.ask("PUT", SCHEDULE, &body).await;
            let is_strict = punctual_base::time::instant::read_strictly(text).is_some();
            let is_read = is_read && (is_strict || rule["iso8601"].is_null());
            assert_eq!(put.status < 300, is_read, "{body}: {:#}", put.body);
        }
        let submit = json!({"kind": "a", "due_at": text}).to_string();
        let executions = "/v1/tenants/default/executions";
        let answer = node.ask("POST", executions, &submit).await;
        assert_eq!(answer.status < 300, is_read, "{submit}: {:#}", answer.body);
        let escaped: String = text.bytes().map(|b| format!("%{b:02X}")).collect();
        for path in [
            format!("/v1/audit?since={escaped}"),
            format!("{executions}?due_from={escaped}"),
        ] {
            let answer = node.ask("GET", &path, "").await;
            assert_eq!(answer.status < 300, is_read, "{text}: {:#}", answer.body);
        }
    }
}

/// In every field, a well-formed timestamp that is out of range gets an error that states the range, not a syntax
/// error.
#[tokio::test]
async fn the_error_for_a_timestamp_out_of_range_states_the_range() {
    let node = TestNode::leading();
    let far = "9999-12-31T23:59:59Z";
    for (call, body) in [
        (
            "POST /v1/tenants/default/executions",
            json!({"kind": "a", "due_at": far}),
        ),
        (
            "POST /v1/tenants/default/schedules/x:pause",
            json!({"until": far}),
        ),
        ("POST /v1/queues/default:pause", json!({"until": far})),
        (
            "POST /v1/schedules:preview",
            json!({"rule": {"every": "1h"}, "after": far}),
        ),
        ("POST /v1/schedules:preview", json!({"rule": {"at": far}})),
        (
            "POST /v1/schedules:preview",
            json!({"rule": {"every": "1h", "start_at": far}}),
        ),
        (
            "POST /v1/schedules:preview",
            json!({"rule": {"every": "1h", "end_at": far}}),
        ),
        (
            "POST /v1/schedules:preview",
            json!({"rule": {"every": "1h", "anchor": far}}),
        ),
        (
            "POST /v1/schedules:preview",
            json!({"rule": {"iso8601": format!("R3/{far}/PT1H")}}),
        ),
        ("GET /v1/audit?since=9999-12-31T23:59:59Z", Value::Null),
        (
            "GET /v1/tenants/default/executions?due_to=1899-12-31T23:59:59Z",
            Value::Null,
        ),
    ] {
        let (method, target) = call.split_once(' ').unwrap();
        let body = match &body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let answer = node.ask(method, target, &body).await;
        let detail = answer.body["errors"][0]["detail"]
            .as_str()
            .unwrap_or_default();
        let has_range = detail.contains("1900-01-01T00:00:00.000Z to 9999-12-31T00:00:00.000Z")
            || detail.contains("1970 to 2199");
        assert!(
            matches!(answer.status, 400 | 422) && has_range,
            "{call} {body}: {:#}",
            answer.body
        );
    }
}
