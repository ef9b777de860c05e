//! Tests that the schedules of a schedule group fail, are reported and recover as one.

use serde_json::{Value, json};

use super::{CLOSED, NONE, Site, rarely};
use crate::testing::each;
use crate::tests::two_nodes::reference;

/// The number of schedules in the test's group. It is more than the problem finder samples from
/// schedules with the same error.
const USERS: usize = 25;
const DAY: u64 = 24 * 60;

impl Site {
    /// Creates daily schedules in the group `digest`.
    pub(super) async fn add_users(&self, users: std::ops::Range<usize>, fields: &Value) {
        let item = |user: usize| {
            let mut item = json!({
                "schedule_id": format!("u{user}"), "schedule_group": "digest", "kind": "k", "queue": "q",
                "rule": {"every": "24h"}, "retry": {"max_attempts": 1},
            });
            let fields = fields.as_object().unwrap().clone();
            item.as_object_mut().unwrap().extend(fields);
            item
        };
        let items = Vec::from_iter(users.map(item));
        self.send("POST schedules:batch", json!({"items": items}))
            .await;
    }

    pub(super) async fn with_users(fields: Value) -> Self {
        let site = Self::followed(rarely()).await;
        site.add_users(0..USERS, &fields).await;
        site.pass(DAY).await;
        site
    }

    /// Ends every ready job: with the error that `error` gives for its schedule, or else with a success.
    pub(super) async fn end_all(&self, error: impl Fn(&str) -> Option<String>) -> usize {
        let mut count = 0;
        loop {
            self.node.settled().await;
            let leases = self.claim_as("q", "w", json!({})).await;
            if leases.is_empty() {
                return count;
            }
            count += leases.len();
            let report = |lease: &Value| {
                let mut item = reference(lease);
                item["action"] = json!("complete");
                if let Some(message) = error(lease["schedule_id"].as_str().unwrap_or_default()) {
                    item["action"] = json!("fail");
                    item["error"] = json!({"type": "Smtp", "message": message});
                }
                item
            };
            let body =
                json!({"worker_id": "w", "leases": Vec::from_iter(leases.iter().map(report))});
            self.send("POST /v1/leases:report", body).await;
        }
    }

    /// Each problem as `CAUSE COUNT`, after a check of the stored index.
    pub(super) async fn counts(&self) -> Vec<String> {
        let (causes, problems) = (self.causes().await, self.problems().await);
        let all = causes.iter().zip(&problems);
        Vec::from_iter(all.map(|(cause, it)| format!("{cause} {}", it["count"])))
    }

    async fn operate(&self, action: &str, filter: Value) {
        let body = json!({"action": action, "tenant": "a-1", "schedule_group": "digest", "filter": filter});
        self.send("POST /v1/operations", body).await;
        for _ in 0..3 {
            self.node.cluster.pass(1_000).await;
            self.pass(1).await;
        }
    }
}

fn refused(schedule: &str) -> Option<String> {
    Some(format!("no mailbox for {schedule}@example.com"))
}

#[tokio::test(start_paused = true)]
async fn a_group_is_one_alert_until_one_command_has_replayed_each_latest_run() {
    let site = Site::with_users(json!({})).await;
    site.end_all(refused).await;
    assert_eq!(site.messages().await, ["failed: group digest"]);
    site.pass(DAY).await;
    site.end_all(|id| refused(id).filter(|_| id != "u3")).await;
    site.post("schedules/s:trigger").await;
    site.end_all(refused).await;
    assert_eq!(site.idle(2, 61).await, ["failed: s"]);
    assert_eq!(site.counts().await, ["failed 24", "failed 1"]);
    let problem = site.problems().await.remove(0);
    let (detail, step) = (
        problem["detail"].to_string(),
        problem["next_step"].to_string(),
    );
    assert!(
        detail.contains("24 schedules of group digest, including "),
        "{detail}"
    );
    assert!(
        detail.contains(" failed: Smtp: no mailbox for u"),
        "{detail}"
    );
    assert!(
        step.contains(&format!(
            "`punctual problem rerun {}`",
            problem["id"].as_str().unwrap()
        )),
        "{step}"
    );
    assert_eq!(problem["schedule_group"], "digest");

    site.operate("replay", json!({})).await;
    assert_eq!(site.end_all(|_| None).await, USERS - 1);
    assert_eq!(site.idle(2, 6).await, [CLOSED]);
    assert_eq!(site.counts().await, ["failed 1"]);
}

#[tokio::test(start_paused = true)]
async fn retries_failures_and_pauses_with_one_error_are_one_problem() {
    let retry = json!({"max_attempts": 4, "initial_backoff": "10m", "max_backoff": "10m"});
    let site = Site::with_users(json!({"retry": retry, "pause_after_failures": 1})).await;
    let attempt = async || assert_eq!(site.end_all(refused).await, USERS);
    attempt().await;
    assert_eq!(site.counts().await, NONE);
    assert_eq!(site.live(2, 15, attempt).await, ["retrying: group digest"]);
    assert_eq!(site.counts().await, ["retrying 25"]);
    assert_eq!(site.live(1, 15, attempt).await, NONE);
    assert_eq!(site.counts().await, ["paused_itself 25"]);
    let step = site.problems().await[0]["next_step"].to_string();
    assert!(
        step.contains("punctual problem rerun ") && step.contains(" --resume`"),
        "{step}"
    );

    site.add_users(USERS..USERS + 1, &json!({})).await;
    site.post("schedules/u25:pause").await;
    site.operate("resume_schedules", json!({"state": ["dead_lettered"]}))
        .await;
    site.operate("replay", json!({})).await;
    assert_eq!(site.end_all(|_| None).await, USERS);
    assert_eq!(site.messages().await, [CLOSED]);
    // A schedule that its user paused stays paused, and is never reported as a forgotten pause.
    site.follow(&["problems", "recommended"]).await;
    site.pass(8 * DAY).await;
    site.end_all(|_| None).await;
    assert_eq!(site.counts().await, NONE);
    let paused = site.send("GET schedules?state=paused", Value::Null).await;
    assert_eq!(
        each(paused["items"].as_array().unwrap(), "schedule_id"),
        ["u25"]
    );
}

#[tokio::test(start_paused = true)]
async fn another_error_is_another_problem_and_edits_and_deletions_keep_the_counts() {
    let site = Site::with_users(json!({})).await;
    let error = |id: &str| match id.len() {
        2 => Some("the template is missing".to_owned()),
        _ => refused(id),
    };
    site.end_all(error).await;
    assert_eq!(site.counts().await, ["failed 15", "failed 10"]);
    site.send("DELETE schedules/u24", Value::Null).await;
    site.send("PATCH schedules/u23", json!({"schedule_group": null}))
        .await;
    assert_eq!(site.counts().await, ["failed 13", "failed 10", "failed 1"]);
    site.send("PATCH schedules/u23", json!({"schedule_group": "digest"}))
        .await;
    assert_eq!(site.counts().await, ["failed 14", "failed 10"]);
    site.acknowledge().await;
    assert_eq!(site.counts().await, ["failed 10"]);
    site.pass(100 * DAY).await;
    site.node.purge(site.node.find_purgeable()).await;
    assert!(!json!(site.problems().await).to_string().contains("Smtp"));
}

#[tokio::test(start_paused = true)]
async fn a_retrying_run_stays_indexed_when_its_schedule_leaves_the_group() {
    let retry = json!({"max_attempts": 9, "initial_backoff": "10m", "max_backoff": "10m"});
    let site = Site::with_users(json!({"retry": retry})).await;
    for _ in 0..3 {
        site.end_all(refused).await;
        site.pass(15).await;
    }
    site.send("DELETE schedules/u0", Value::Null).await;
    site.send("PATCH schedules/u1", json!({"schedule_group": null}))
        .await;
    assert_eq!(site.counts().await, ["retrying 23", "retrying 1"]);
    site.end_all(|_| None).await;
    assert_eq!(site.counts().await, NONE);
}

#[tokio::test(start_paused = true)]
async fn a_replay_takes_the_present_definition_and_leaves_out_a_user_who_has_paused() {
    let site = Site::with_users(json!({})).await;
    let name = |id: &str| String::from_iter(id.bytes().map(|it| char::from(b'a' + it % 26)));
    site.end_all(|id| Some(format!("cannot mail {0} {0}: server down", name(id))))
        .await;
    assert_eq!(site.messages().await, ["failed: group digest"]);
    site.post("schedules/u0:pause").await;
    assert_eq!(site.counts().await, ["failed 24"]);
    site.send("PATCH schedules/u1", json!({"queue": "q2"}))
        .await;
    site.operate("replay", json!({})).await;
    assert_eq!(site.end_all(|_| None).await, USERS - 2);
    let moved = site.claim_as("q2", "w", json!({})).await;
    assert_eq!(each(&moved, "schedule_id"), ["u1"]);
    site.end("w", &moved, "complete", json!({})).await;
    assert_eq!(site.messages().await, [CLOSED]);
}

#[tokio::test(start_paused = true)]
async fn failed_reminders_stay_until_their_problem_is_acknowledged() {
    let site = Site::with_users(json!({"rule": {"every": "24h", "max_occurrences": 1}})).await;
    site.end_all(refused).await;
    assert_eq!(site.idle(2, 8 * DAY).await, ["failed: group digest"]);
    assert_eq!(site.counts().await, ["failed 25"]);
    site.acknowledge().await;
    site.pass(8 * DAY).await;
    let left = site.send("GET schedule-groups", Value::Null).await;
    assert_eq!(
        (left["items"].clone(), site.counts().await),
        (json!([]), Vec::new())
    );
}

#[tokio::test(start_paused = true)]
async fn other_causes_are_one_problem_too() {
    let alarm = json!({"channels": ["ops"], "on": ["not_succeeded_within:2h"]});
    for (fields, wanted) in [
        (json!({}), "no_worker 25"),
        (json!({"timeouts": {"start": "1m"}}), "no_worker 25"),
        (json!({"misfire": {"policy": "skip"}}), "misfire 25"),
        (
            json!({"rule": rarely()["rule"], "notify": alarm}),
            "late 25",
        ),
    ] {
        let site = Site::followed(rarely()).await;
        site.add_users(0..USERS, &fields).await;
        site.pass(DAY + 30).await;
        site.pass(6).await;
        let mut counts = site.counts().await;
        // Ignore the `no_worker` problem of the `notify` messages, which no worker delivers in this
        // test.
        counts.retain(|it| fields["notify"].is_null() || !it.starts_with("no_worker"));
        assert_eq!(counts, [wanted], "{fields}");
    }
    let site = Site::with_users(json!({})).await;
    let claim = json!({"worker_id": "w", "max": USERS, "wait_ms": 0, "lease_ms": 86_400_000});
    site.send("POST /v1/queues/q/leases:claim", claim).await;
    assert_eq!(site.idle(2, 6 * 60).await, ["hung: group digest"]);
    assert_eq!(site.counts().await, ["hung 25"]);
}

#[tokio::test(start_paused = true)]
async fn the_rest_of_an_outage_that_has_just_been_reported_sends_no_message() {
    let site = Site::followed(rarely()).await;
    site.add_users(0..1, &json!({})).await;
    site.pass(1).await;
    site.add_users(1..120, &json!({})).await;
    site.pass(DAY - 1).await;
    assert_eq!(site.end_all(refused).await, 1);
    assert_eq!(site.messages().await, ["failed: group digest"]);
    site.pass(1).await;
    assert_eq!(site.end_all(refused).await, 119);
    assert_eq!(site.idle(2, 61).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn one_user_who_always_fails_does_not_hide_an_outage() {
    let site = Site::followed(rarely()).await;
    site.add_users(0..120, &json!({})).await;
    let mut sent = Vec::new();
    for is_outage in [false, false, true, true] {
        site.pass(DAY).await;
        site.end_all(|id| refused(id).filter(|_| is_outage || id == "u7"))
            .await;
        sent.push(site.idle(1, 61).await.len());
    }
    assert_eq!(sent, [1, 0, 1, 0]);
    assert_eq!(site.counts().await, ["failed 120"]);
}
