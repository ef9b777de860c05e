//! Tests setting the wall clock forward and back.

mod every_response;

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_base::time::Millis;

const HOUR: i64 = 3_600_000;
const TENANT: &str = "/v1/tenants/default";

/// Shifts the wall clock by `by` milliseconds, tells the leader to trust the new time, and waits until the cluster has
/// adopted it.
pub(super) async fn set_clock(node: &TestNode, by: i64) {
    node.settled().await;
    let cluster = || node.api.replica.memory().cluster.clone();
    let wanted = cluster().corrections.offset() - by;
    node.clock.jump(by);
    node.api.leader.accept_clock();
    node.cluster.pass(2_000).await;
    assert_eq!(
        (cluster().corrections.offset(), cluster().retiming),
        (wanted, false)
    );
}

async fn pass(node: &TestNode, minutes: u64) {
    for _ in 0..minutes {
        node.wait(Millis::minutes(1));
        node.settled().await;
    }
}

async fn get(node: &TestNode, path: &str) -> Value {
    node.ask("GET", &format!("{TENANT}/{path}"), "")
        .await
        .must(200)
        .body
}

async fn put(node: &TestNode, name: &str, rule: Value, misfire: &str) {
    let body =
        json!({"rule": rule, "overlap": {"policy": "allow"}, "misfire": {"policy": misfire}});
    node.ask(
        "PUT",
        &format!("{TENANT}/schedules/{name}"),
        &body.to_string(),
    )
    .await
    .must(201);
}

async fn submit(node: &TestNode, name: &str, field: &str, when: &str) {
    let body = json!({"execution_id": name, "kind": "k", "queue": name, field: when});
    node.ask("POST", &format!("{TENANT}/executions"), &body.to_string())
        .await
        .must(201);
}

fn time(instant: &Value) -> &str {
    &instant.as_str().expect("an instant")[11..16]
}

/// The scheduled times of a schedule's executions, in ascending order.
async fn ran(node: &TestNode, name: &str) -> String {
    let all = node
        .pages(&format!("{TENANT}/executions?schedule={name}"), 100)
        .await;
    let mut times: Vec<_> = all.iter().map(|one| time(&one["nominal_at"])).collect();
    times.sort_unstable();
    times.join(" ")
}

async fn due(node: &TestNode, name: &str) -> String {
    let one = get(node, &format!("executions/{name}")).await;
    format!(
        "{} {}",
        one["state"].as_str().expect("a state"),
        time(&one["due_at"])
    )
}

#[tokio::test(start_paused = true)]
async fn setting_the_clock_back_preserves_durations_and_times_of_day() {
    let node = TestNode::leading();
    put(&node, "daily", json!({"cron": "10 6 * * *"}), "skip").await;
    put(
        &node,
        "pulse",
        json!({"every": "4m", "anchor": "1970-01-01T00:00:00Z"}),
        "skip",
    )
    .await;
    put(&node, "slow", json!({"every": "1h"}), "skip").await;
    put(&node, "poll", json!({"after_end": "7m"}), "skip").await;
    submit(&node, "delayed", "delay", "10m").await;
    submit(&node, "dated", "due_at", "2026-03-01T08:10:00Z").await;
    pass(&node, 5).await;
    set_clock(&node, -2 * HOUR).await;
    put(&node, "soon", json!({"at": "2026-03-01T06:12:00Z"}), "skip").await;
    submit(&node, "later", "due_at", "2026-03-01T06:12:00Z").await;
    pass(&node, 4).await;
    assert_eq!(due(&node, "delayed").await, "waiting 06:10");
    assert_eq!(due(&node, "later").await, "waiting 06:12");
    assert_eq!(ran(&node, "soon").await + &ran(&node, "daily").await, "");
    pass(&node, 4).await;
    assert_eq!(due(&node, "delayed").await, "ready 06:10");
    assert_eq!(due(&node, "later").await, "ready 06:12");
    assert_eq!(due(&node, "dated").await, "waiting 08:10");
    for (name, times) in [
        ("daily", "06:10"),
        ("soon", "06:12"),
        ("poll", "06:07"),
        ("pulse", "06:08 06:12 08:04"),
        ("slow", ""),
    ] {
        assert_eq!(ran(&node, name).await, times, "{name}");
    }
    assert_eq!(
        time(&get(&node, "schedules/slow").await["status"]["next"]["due_at"]),
        "08:00"
    );
    assert_eq!(
        time(&get(&node, "executions/dated").await["created_at"]),
        "08:00"
    );
    let clock = &node.ask("GET", "/v1/cluster", "").await.body["clock"];
    assert_eq!(
        (time(&clock["corrected_at"]), &clock["corrected_ms"]),
        ("06:05", &json!(-2 * HOUR))
    );
    node.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_was_ahead_for_a_while_loses_and_doubles_nothing() {
    let node = TestNode::leading();
    put(
        &node,
        "quarter",
        json!({"cron": "*/15 * * * *"}),
        "fire_latest",
    )
    .await;
    put(&node, "once", json!({"at": "2026-03-01T08:40:00Z"}), "skip").await;
    submit(&node, "delayed", "delay", "40m").await;
    submit(&node, "dated", "due_at", "2026-03-01T09:20:00Z").await;
    pass(&node, 16).await;
    set_clock(&node, HOUR).await;
    pass(&node, 4).await;
    assert_eq!(ran(&node, "quarter").await, "08:15 09:15");
    assert_eq!(due(&node, "delayed").await, "waiting 09:40");
    assert_eq!(due(&node, "dated").await, "ready 09:20");
    set_clock(&node, -HOUR).await;
    pass(&node, 70).await;
    assert_eq!(
        ran(&node, "quarter").await,
        "08:15 08:30 08:45 09:00 09:15 09:30"
    );
    assert_eq!(ran(&node, "once").await, "08:40");
    assert_eq!(due(&node, "delayed").await, "ready 08:40");
}

#[tokio::test(start_paused = true)]
async fn a_clock_change_replans_more_than_one_page_of_schedules() {
    let node = TestNode::leading();
    for n in 100..230 {
        put(
            &node,
            &format!("s{n}"),
            json!({"cron": "30 7 * * *"}),
            "skip",
        )
        .await;
    }
    set_clock(&node, -HOUR).await;
    let all = node.pages(&format!("{TENANT}/schedules"), 100).await;
    let is_today = |one: &&Value| one["status"]["next"]["due_at"] == "2026-03-01T07:30:00.000Z";
    assert_eq!(all.iter().filter(is_today).count(), 130);
}
