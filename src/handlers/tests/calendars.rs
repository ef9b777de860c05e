//! Tests calendars and time zone data with the real leader. The clock starts on Sunday, 1 March 2026, at 08:00 UTC.

use serde_json::{Value, json};

use super::two_nodes::{EXECUTIONS, TwoNodeFixture};
use crate::testing::{TestNode, each};
use punctual_base::time::Timestamp;

const BANK: &str = "/v1/tenants/default/calendars/bank";
pub(super) const SCHEDULES: &str = "/v1/tenants/default/schedules";
pub(super) const BERLIN_AS_UTC: &str = r#"{"release": "2099a", "zones": {"Europe/Berlin":
    "VFppZjIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAQAAAAQAAAAAAABVVEMAVFppZjIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAQAAAAQAAAAAAABVVEMAClVUQzAK"}}"#;

pub(super) async fn good(node: &TestNode, method: &str, target: &str, body: &str) -> Value {
    let answer = node.ask(method, target, body).await;
    assert!(answer.status < 300, "{method} {target}: {:#}", answer.body);
    answer.body
}

pub(super) async fn put(node: &TestNode, name: &str, rule: Value) {
    good(
        node,
        "PUT",
        &format!("{SCHEDULES}/{name}"),
        &json!({"rule": rule}).to_string(),
    )
    .await;
}

async fn exclude(node: &TestNode, days: &[u8]) {
    let dates: Vec<_> = days.iter().map(|day| format!("2026-03-{day:02}")).collect();
    good(
        node,
        "PUT",
        BANK,
        &json!({"exclude_dates": dates}).to_string(),
    )
    .await;
}

/// Sets the clock to a day and time in March, such as `02T09:00`, and waits until everything is planned and fired.
async fn go_to(node: &TestNode, time: &str) {
    let at = Timestamp::parse_rfc3339(&format!("2026-03-{time}:00Z")).unwrap();
    node.wait(at.since(node.api.leader.now()));
    node.api.leader.caught_up(at).await.unwrap();
}

async fn status(node: &TestNode, name: &str) -> Value {
    good(node, "GET", &format!("{SCHEDULES}/{name}"), "").await["status"].take()
}

async fn next(node: &TestNode, name: &str) -> String {
    status(node, name).await["next"]["nominal_at"]
        .as_str()
        .map_or("", |at| &at[5..16])
        .to_owned()
}

async fn runs(node: &TestNode) -> Vec<String> {
    let all = node.pages(EXECUTIONS, 100).await;
    let mut times: Vec<_> = each(&all, "nominal_at")
        .iter()
        .map(|at| at[8..16].to_owned())
        .collect();
    times.sort();
    times
}

async fn with_schedule(cron: &str, roll: Option<&str>, days: &[u8]) -> TestNode {
    let node = TestNode::leading();
    exclude(&node, days).await;
    put(
        &node,
        "s",
        json!({"cron": cron, "roll": roll, "calendars": ["bank"]}),
    )
    .await;
    node
}

#[tokio::test(start_paused = true)]
async fn a_holiday_is_previewed_then_moves_its_schedules_and_is_recorded() {
    let node = with_schedule("0 9 * * *", None, &[]).await;
    put(&node, "other", json!({"cron": "0 9 1 * *"})).await;
    let dry = good(
        &node,
        "PUT",
        &format!("{BANK}?dry_run"),
        r#"{"exclude_rules": ["1 MAY *"]}"#,
    )
    .await;
    let moved = json!({"tenant": "default", "schedule_id": "s", "before": "2026-05-01T09:00:00.000Z", "after": "2026-05-02T09:00:00.000Z"});
    assert_eq!(
        dry["status"]["moves"],
        json!({"items": [moved], "next_cursor": null})
    );
    exclude(&node, &[1, 2]).await;
    go_to(&node, "01T08:01").await;
    assert_eq!(
        [next(&node, "s").await, next(&node, "other").await],
        ["03-03T09:00", "03-01T09:00"]
    );
    let users = node.pages(&format!("{SCHEDULES}?calendar=bank"), 10).await;
    assert_eq!(
        (each(&users, "schedule_id"), &users[0]["generation"]),
        (vec!["s"], &json!(1))
    );
    // Removing the excluded dates neither runs the skipped times nor erases their records.
    go_to(&node, "01T12:00").await;
    exclude(&node, &[]).await;
    go_to(&node, "01T12:01").await;
    assert_eq!(next(&node, "s").await, "03-02T09:00");
    assert_eq!(
        status(&node, "s").await["totals"]["skipped"],
        json!({"calendar": 1})
    );
    assert_eq!(runs(&node).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_time_is_checked_again_when_it_fires() {
    let node = with_schedule("0 9 * * *", None, &[]).await;
    go_to(&node, "01T08:59").await;
    exclude(&node, &[1]).await;
    go_to(&node, "01T09:00").await;
    assert!(runs(&node).await.is_empty());
    go_to(&node, "02T09:00").await;
    assert_eq!(runs(&node).await, ["02T09:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_a_change_moves_across_the_present_happens_once() {
    for (roll, before, changed, after, ran) in [
        ("previous", &[5][..], "04T12:00", &[][..], "04T09:00"),
        ("previous", &[], "04T12:00", &[5], "04T12:00"),
        ("next", &[], "05T12:00", &[5], "05T09:00"),
        ("next", &[5], "05T12:00", &[], "05T12:00"),
    ] {
        let node = with_schedule("0 9 5 * *", Some(roll), before).await;
        go_to(&node, changed).await;
        exclude(&node, after).await;
        go_to(&node, &changed.replace(":00", ":01")).await;
        exclude(&node, &[after, &[20]].concat()).await;
        go_to(&node, "09T00:00").await;
        assert_eq!(runs(&node).await, [ran], "{roll} {before:?}");
        assert_eq!(next(&node, "s").await, "04-05T09:00");
        assert_eq!(
            status(&node, "s").await["totals"]["skipped"],
            json!({}),
            "{roll} {before:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_calendar_change_revives_a_completed_schedule_and_applies_to_a_paused_one() {
    let node = with_schedule("0 9 * * *", None, &[]).await;
    put(
        &node,
        "once",
        json!({"at": "2026-03-02T09:00:00Z", "calendars": ["bank"]}),
    )
    .await;
    good(&node, "POST", &format!("{SCHEDULES}/s:pause"), "").await;
    exclude(&node, &[1, 2]).await;
    go_to(&node, "01T08:01").await;
    assert_eq!(status(&node, "once").await["state"], "completed");
    good(&node, "POST", &format!("{SCHEDULES}/s:resume"), "").await;
    assert_eq!(next(&node, "s").await, "03-03T09:00");
    exclude(&node, &[]).await;
    go_to(&node, "01T08:02").await;
    assert_eq!(next(&node, "once").await, "03-02T09:00");
}

#[tokio::test(start_paused = true)]
async fn a_calendar_keeps_its_last_definitions_and_cannot_be_deleted_while_in_use() {
    let node = with_schedule("0 9 * * *", None, &[]).await;
    let first = good(&node, "GET", BANK, "").await.to_string();
    assert_eq!(
        node.ask("PUT", BANK, &first).await.header("x-outcome"),
        "unchanged"
    );
    for day in 1..12 {
        exclude(&node, &[day]).await;
    }
    node.ask("PUT", BANK, &first).await.must(412);
    let kept = node.pages(&format!("{BANK}/generations"), 3).await;
    assert!(
        kept.iter()
            .map(|it| it["generation"].as_u64().unwrap())
            .eq((3..=12).rev())
    );
    let wrong = node
        .ask("PUT", BANK, r#"{"include_rules": ["easter", "xmas"]}"#)
        .await;
    assert_eq!(wrong.must(422).pointer(), "/include_rules/1");
    assert_eq!(
        node.ask("DELETE", BANK, "").await.must(409).code(),
        "calendar_in_use"
    );
    put(&node, "s", json!({"every": "1h"})).await;
    node.ask("DELETE", BANK, "").await.must(204);
    node.ask("GET", BANK, "").await.must(404);
    for n in 0..100 {
        good(&node, "PUT", &format!("{BANK}{n}"), "{}").await;
    }
    assert_eq!(node.ask("PUT", BANK, "{}").await.code(), "quota_reached");
}

#[tokio::test(start_paused = true)]
async fn zone_data_is_previewed_then_activated_and_the_day_of_the_change_has_one_run() {
    let node = TestNode::leading();
    put(
        &node,
        "berlin",
        json!({"cron": "CRON_TZ=Europe/Berlin 0 12 * * *"}),
    )
    .await;
    put(
        &node,
        "tokyo",
        json!({"cron": "0 12 * * *", "time_zone": "Asia/Tokyo"}),
    )
    .await;
    let dry = good(&node, "PUT", "/v1/tzdata?dry_run", BERLIN_AS_UTC).await;
    let moved = json!({"tenant": "default", "schedule_id": "berlin", "before": "2026-03-01T11:00:00.000Z", "after": "2026-03-01T12:00:00.000Z"});
    assert_eq!(dry["moves"]["items"], json!([moved]));
    assert_eq!(
        good(&node, "GET", "/v1/tzdata", "").await["release"],
        dry["bundled"]
    );
    go_to(&node, "01T11:30").await;
    good(&node, "PUT", "/v1/tzdata", BERLIN_AS_UTC).await;
    go_to(&node, "01T13:00").await;
    assert_eq!(runs(&node).await, ["01T11:00"]);
    assert_eq!(
        [next(&node, "berlin").await, next(&node, "tokyo").await],
        ["03-02T12:00", "03-02T03:00"]
    );
    assert_eq!(
        good(&node, "GET", "/v1/cluster", "").await["tzdata"],
        "2099a"
    );
    for file in ["not base64", "bm8="] {
        let body = json!({"release": "x", "zones": {"A/B": file}}).to_string();
        assert_eq!(
            node.ask("PUT", "/v1/tzdata", &body)
                .await
                .must(422)
                .pointer(),
            "/zones/A~1B"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_continues_at_its_cursor() {
    let node = TestNode::leading();
    for n in 0..110 {
        good(&node, "PUT", &format!("/v1/tenants/t{n}"), "{}").await;
        let body = r#"{"rule": {"cron": "0 12 * * *", "time_zone": "Europe/Berlin"}}"#;
        good(&node, "PUT", &format!("/v1/tenants/t{n}/schedules/s"), body).await;
    }
    let first = good(&node, "PUT", "/v1/tzdata?dry_run", BERLIN_AS_UTC).await;
    let target = format!(
        "/v1/tzdata?cursor={}",
        first["moves"]["next_cursor"].as_str().unwrap()
    );
    node.ask("PUT", &target, BERLIN_AS_UTC).await.must(400);
    let rest = good(&node, "PUT", &format!("{target}&dry_run"), BERLIN_AS_UTC).await;
    let tenants =
        [&first, &rest].map(|page| each(page["moves"]["items"].as_array().unwrap(), "tenant"));
    assert_eq!(
        tenants.concat(),
        (0..110).map(|n| format!("t{n}")).collect::<Vec<_>>()
    );
}

#[tokio::test(start_paused = true)]
async fn replanning_is_paced_and_the_next_leader_ends_it_with_the_replicated_release() {
    let nodes = TwoNodeFixture::two(1).await;
    let item = |n| json!({"schedule_id": format!("s{n}"), "rule": {"cron": "0 12 1 2 *", "time_zone": "Europe/Berlin"}});
    let batch = json!({"items": (0..400).map(item).collect::<Vec<_>>()});
    nodes.good(&format!("POST {SCHEDULES}:batch"), &batch).await;
    nodes
        .good(
            "PUT /v1/tzdata",
            &serde_json::from_str(BERLIN_AS_UTC).unwrap(),
        )
        .await;
    let moved = async |count: usize| {
        let page = nodes
            .good(&format!("GET {SCHEDULES}?page_size={count}"), &Value::Null)
            .await;
        let items = page["items"].as_array().unwrap().iter();
        items
            .filter(|it| it["status"]["next"]["nominal_at"] == "2027-02-01T12:00:00.000Z")
            .count()
    };
    let is_replanning =
        async || nodes.good("GET /v1/tzdata", &Value::Null).await["replanning"] == true;
    for _ in 0..50 {
        if moved(1).await > 0 {
            break;
        }
        nodes.cluster.pass(20).await;
    }
    assert!((1..400).contains(&moved(400).await) && is_replanning().await);
    nodes.cluster.depose();
    nodes.cluster.elect(1);
    nodes.cluster.pass(3_000).await;
    assert_eq!((moved(400).await, is_replanning().await), (400, false));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_the_active_release_does_not_lead() {
    use punctual_model::command::{Envelope, admin::PutSettings};
    let nodes = TwoNodeFixture::two(2).await;
    let named = PutSettings {
        zone_release: Some("2099z".into()),
        index_base: None,
    };
    nodes.apis[0]
        .leader
        .submit(vec![Envelope::leader(named.into())])
        .await
        .unwrap();
    nodes.cluster.depose();
    nodes.cluster.elect(1);
    nodes.cluster.pass(3_000).await;
    assert!(nodes.apis.iter().all(|api| !api.leader.is_leading()));
}

#[tokio::test(start_paused = true)]
async fn a_change_and_a_forecast_go_by_a_clock_that_was_set_back() {
    let node = with_schedule("0 7 * * *", None, &[1]).await;
    super::clocks::set_clock(&node, -2 * 3_600_000).await;
    exclude(&node, &[]).await;
    node.settled().await;
    assert_eq!(next(&node, "s").await, "03-01T07:00");
    let told = good(&node, "GET", "/v1/forecast", "").await;
    assert_eq!(
        (&told["start"], &told["minutes"][60]),
        (&json!("2026-03-01T06:00:00.000Z"), &json!(1))
    );
}

#[tokio::test(start_paused = true)]
async fn zone_data_older_than_the_bundled_release_is_a_problem() {
    let node = TestNode::leading();
    let bundled = punctual_calendar::ZoneData::bundled();
    for (release, is_old) in [
        ("2025b", true),
        (bundled.release(), false),
        ("2024a-rearguard", true),
        ("2099a", false),
        ("1-ours", false),
    ] {
        good(
            &node,
            "PUT",
            "/v1/tzdata",
            &BERLIN_AS_UTC.replace("2099a", release),
        )
        .await;
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        let problems = good(&node, "GET", "/v1/problems", "").await.to_string();
        assert_eq!(
            problems.contains("tzdata put --bundled"),
            is_old,
            "{release}: {problems}"
        );
    }
}
