//! Tests the forecast of occurrences per minute.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::calendars::{SCHEDULES, good, put};
use crate::forecast::Query;
use crate::testing::{START, TestNode, each};
use punctual_api::access::CallerPermissions;
use punctual_base::time::{Millis, Timestamp};

#[tokio::test(start_paused = true)]
async fn the_forecast_matches_the_occurrences_that_become_due() {
    let node = TestNode::leading();
    for (name, rule) in [
        ("dense", json!({"every": "25s", "jitter": "25s"})),
        ("spread", json!({"cron": "*/4 * * * *", "jitter": "4m"})),
        (
            "bounded",
            json!({"cron": "* * * * *", "max_occurrences": 7}),
        ),
        ("after", json!({"after_end": "6m"})),
        (
            "holiday",
            json!({"every": "1m", "exclude_dates": ["2026-03-01"]}),
        ),
        ("paused", json!({"every": "1m"})),
        ("later", json!({"every": "1m"})),
    ] {
        put(&node, name, rule).await;
    }
    good(&node, "POST", &format!("{SCHEDULES}/paused:pause"), "").await;
    good(
        &node,
        "POST",
        &format!("{SCHEDULES}/later:pause"),
        r#"{"until": "2026-03-01T08:10:00Z"}"#,
    )
    .await;
    let told = good(
        &node,
        "GET",
        "/v1/forecast?start=2026-03-01T08:05:30Z&minutes=10",
        "",
    )
    .await;
    for _ in 0..32 {
        node.wait(Millis::secs(30));
        node.api
            .leader
            .caught_up(node.api.leader.now())
            .await
            .unwrap();
    }
    let mut seconds = [0; 17 * 60];
    for due in each(
        &node.pages("/v1/tenants/default/executions", 100).await,
        "due_at",
    ) {
        seconds[Timestamp::parse_rfc3339(due).unwrap().since(START).0 as usize / 1_000] += 1;
    }
    let minutes: Vec<u64> = seconds.chunks(60).map(|it| it.iter().sum()).collect();
    let peaks: Vec<_> = seconds.chunks(60).map(|it| it.iter().max()).collect();
    assert_eq!(told["peaks_per_second"], json!(peaks[5..15]));
    assert_eq!(
        (&told["minutes"], &told["sampled"]),
        (&json!(minutes[5..15]), &json!(false))
    );
    assert_eq!(
        each(told["busiest"].as_array().unwrap(), "schedule_id")[..2],
        ["dense", "later"]
    );
}

#[tokio::test(start_paused = true)]
async fn the_forecast_samples_many_schedules_fairly_and_says_so() {
    let node = TestNode::leading();
    for batch in 0..12 {
        let item = |n| json!({"schedule_id": format!("s{batch:02}-{n}"), "rule": {"cron": format!("{batch} 9 * * *")}});
        let body = json!({"items": (0..1_000).map(item).collect::<Vec<_>>()});
        good(
            &node,
            "POST",
            &format!("{SCHEDULES}:batch"),
            &body.to_string(),
        )
        .await;
    }
    let told = good(
        &node,
        "GET",
        "/v1/forecast?start=2026-03-01T09:00:00Z&minutes=12",
        "",
    )
    .await;
    assert!(told["sampled"] == true && told["examined"].as_u64() < Some(10_500));
    let is_near = |count: &Value| count.as_u64().unwrap().abs_diff(1_000) < 60;
    assert!(
        told["minutes"].as_array().unwrap().iter().all(is_near),
        "{}",
        told["minutes"]
    );
}

#[tokio::test]
async fn a_token_sees_neither_the_load_nor_the_calendars_of_others() {
    let (node, root) = guarded().await;
    let token = r#"{"token": "t", "roles": ["viewer"], "tenants": ["a-1"], "queues": ["a-*"]}"#;
    let token = created(&node, &root, token).await;
    for (tenant, queue, status) in [
        ("a-1", "a-q", 200),
        ("a-1", "b-q", 200),
        ("b-1", "a-q", 422),
    ] {
        ask(
            &node,
            &root,
            "PUT",
            &format!("/v1/tenants/{tenant}/calendars/c"),
            "{}",
        )
        .await;
        let rule = json!({"every": "1m", "calendars": ["c"]});
        let (path, body) = (
            format!("/v1/tenants/{tenant}/schedules/{queue}"),
            json!({"queue": queue, "rule": rule}),
        );
        ask(&node, &root, "PUT", &path, &body.to_string())
            .await
            .must(201);
        let body = json!({"tenant": tenant, "rule": rule}).to_string();
        ask(&node, &token, "POST", "/v1/schedules:preview", &body)
            .await
            .must(status);
    }
    for (who, filter, count) in [
        (&root, "", 3),
        (&root, "&queue=a-q", 2),
        (&root, "&tenant=b-1", 1),
        (&token, "", 1),
    ] {
        let told = ask(
            &node,
            who,
            "GET",
            &format!("/v1/forecast?minutes=2{filter}"),
            "",
        )
        .await;
        assert_eq!(told.body["minutes"], json!([0, count]), "{filter}");
    }
    ask(&node, &token, "GET", "/v1/forecast?tenant=b-1", "")
        .await
        .must(404);
}

/// The limits are scaled down, so that a sample of all schedules would miss the burst.
#[tokio::test(start_paused = true)]
async fn a_burst_among_many_schedules_is_counted_and_gets_a_command() {
    let node = TestNode::leading();
    good(&node, "PUT", "/v1/tenants/other", "{}").await;
    for (tenant, name, count, cron) in [
        ("default", "idle", 300, "0 0 1 1 *"),
        ("default", "z", 20, "0 * * * *"),
        ("other", "z", 10, "0 * * * *"),
    ] {
        let item = |n| json!({"schedule_id": format!("{name}{n}"), "rule": {"cron": cron}});
        let body = json!({"items": (0..count).map(item).collect::<Vec<_>>()});
        good(
            &node,
            "POST",
            &format!("/v1/tenants/{tenant}/schedules:batch"),
            &body.to_string(),
        )
        .await;
    }
    let rights = CallerPermissions::everything();
    let all = small_query(&node, &rights);
    for (query, runs, scope) in [
        (
            all,
            30,
            "--all-tenants --since 2026-03-01T09:00:00.000Z --until 2026-03-01T09:00:01.000Z",
        ),
        (
            Query {
                tenant: Some("default"),
                ..all
            },
            20,
            "--tenant default --since",
        ),
        (
            Query {
                queue: Some("default"),
                ..all
            },
            30,
            "--all-tenants --queue default",
        ),
        (
            Query {
                start: START.plus(Millis::days(2)),
                ..all
            },
            30,
            "--since 2026-03-03T08:00:00",
        ),
    ] {
        let seen = query.forecast().unwrap();
        assert_eq!(seen.minutes, [&[runs][..], &[0; 59], &[runs]].concat());
        assert_eq!((seen.bursts, &seen.peaks_per_second), (2, &seen.minutes));
        let command = seen.largest_burst.unwrap().command;
        assert!(command.contains(scope), "{command}");
    }
    let cut_short = Query {
        sample_max: 329,
        timers_max: 29,
        ..all
    }
    .forecast()
    .unwrap();
    assert_eq!(cut_short.counted_until, Some(cut_short.start));
    assert!((29..=30).contains(&cut_short.minutes[0]));
    good(&node, "POST", "/v1/tenants/other:pause", "{}").await;
    assert_eq!(all.forecast().unwrap().peaks_per_second[0], 20);
}

fn small_query<'a>(node: &'a TestNode, rights: &'a CallerPermissions) -> Query<'a> {
    Query {
        api: &node.api,
        rights,
        start: START.plus(Millis::hours(1)),
        minutes: 61,
        tenant: None,
        queue: None,
        sample_max: 5,
        timers_max: 1_000,
        start_rate: 3,
    }
}

fn batch(queue: &str, count: u32, cron: &str) -> String {
    let item =
        |n| json!({"schedule_id": format!("{queue}{n}"), "queue": queue, "rule": {"cron": cron}});
    json!({"items": (0..count).map(item).collect::<Vec<_>>()}).to_string()
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_jitter_cannot_spread_gets_no_command() {
    let (node, rights) = (TestNode::leading(), CallerPermissions::everything());
    for (cron, can_spread) in [("0-7 0 9 * * *", false), ("0 * 9 * * *", true)] {
        good(
            &node,
            "POST",
            &format!("{SCHEDULES}:batch"),
            &batch("q", 30, cron),
        )
        .await;
        let burst = small_query(&node, &rights)
            .forecast()
            .unwrap()
            .largest_burst;
        assert_eq!(burst.unwrap().command.is_empty(), !can_spread, "{cron}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sampled_forecast_counts_a_frequent_schedule_exactly() {
    let (node, rights) = (TestNode::leading(), CallerPermissions::everything());
    good(
        &node,
        "POST",
        &format!("{SCHEDULES}:batch"),
        &batch("q", 500, "0 9 * * *"),
    )
    .await;
    put(&node, "tick", json!({"cron": "*/5 * * * * *"})).await;
    let query = Query {
        sample_max: 100,
        ..small_query(&node, &rights)
    };
    let seen = query.forecast().unwrap();
    assert!(seen.sampled);
    assert_eq!(seen.minutes, [&[512][..], &[12; 60]].concat());
    assert_eq!(seen.busiest[0].schedule_id, "tick");
}

#[tokio::test(start_paused = true)]
async fn the_command_for_a_limited_token_names_each_queue() {
    let (node, root) = guarded().await;
    let token = r#"{"token": "t", "roles": ["operator"], "tenants": ["a-1"], "queues": ["q*"]}"#;
    created(&node, &root, token).await;
    let mut rights = CallerPermissions::everything();
    rights.token = node
        .api
        .replica
        .memory()
        .tokens
        .values()
        .find(|it| it.spec.queues.is_some())
        .cloned();
    let one = "update-schedules --tenant a-1 --queue qa --since";
    let both = "'--tenant a-1 --queue qa' '--tenant a-1 --queue qb' | xargs -L1 punctual";
    for (queue, expected) in [("qa", one), ("hidden", one), ("qb", both)] {
        let body = batch(queue, 30, "0 9 * * *");
        ask(
            &node,
            &root,
            "POST",
            "/v1/tenants/a-1/schedules:batch",
            &body,
        )
        .await;
        let query = Query {
            sample_max: 100,
            ..small_query(&node, &rights)
        };
        let command = query.forecast().unwrap().largest_burst.unwrap().command;
        assert!(command.contains(expected), "{command}");
    }
}
