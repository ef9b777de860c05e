//! Tests the problem of a missing backup, and the comparison of the nodes' settings.

use std::time::Duration;

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_api::expected_backups::BackupSchedule;
use punctual_api::node_settings::{InheritedBackup, NodeSettings};
use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::Millis;
use punctual_calendar::{CompiledRule, ZoneData};
use punctual_model::cluster::BackupAttempt;
use punctual_model::command::admin::{ExpectBackups, RecordBackup};
use punctual_model::command::{Command, Envelope};

/// A node that is not a member.
const REMOVED: u64 = 9;

fn with_schedule() -> TestNode {
    let node = TestNode::leading();
    add_schedule(&node);
    node
}

pub(super) fn add_schedule(node: &TestNode) {
    let spec = RuleSpec::new(When::Cron("0 3 * * *".to_owned()));
    node.api.backup_schedule.get_or_init(|| BackupSchedule {
        rule: CompiledRule::new(&spec, &ZoneData::bundled(), "backup").unwrap(),
        timeout: Duration::from_secs(3_600),
        uploads: false,
    });
}

async fn submit(node: &TestNode, command: Command) {
    node.settled().await;
    let envelopes = vec![Envelope::leader(command)];
    node.api.leader.submit(envelopes).await.unwrap();
}

async fn record(node: &TestNode, on: u64, is_uploaded: bool) {
    node.settled().await;
    let attempt = BackupAttempt {
        started_at: node.api.leader.now(),
        node: on,
        name: "nightly".to_owned(),
        error: None,
        is_uploaded: Some(is_uploaded),
        directory: None,
    };
    submit(node, RecordBackup { attempt }.into()).await;
}

async fn confirm_uploads_off(node: &TestNode) {
    let path = "/v1/cluster/backup:confirm-uploads-off";
    node.ask("POST", path, "").await.must(200);
}

/// The `backup` problem as JSON text, or an empty string.
async fn problem(node: &TestNode) -> String {
    let listed = node.ask("GET", "/v1/problems", "").await.must(200).body;
    let all = listed["items"].as_array().unwrap().iter();
    all.filter(|it| it["cause"] == "backup")
        .map(Value::to_string)
        .collect()
}

fn receive(node: &TestNode, from: u64, settings: &NodeSettings) {
    let address = punctual_raft::NodeAddress {
        peer: "other:7170".to_owned(),
        api: "http://other:7070".to_owned(),
    };
    let mut status = node.consensus.status.lock();
    status.members.learners.insert(from, address);
    let report = serde_json::to_vec(settings).unwrap();
    node.api.settings.receive(from, &report);
}

#[tokio::test]
async fn a_leader_without_the_schedule_is_a_problem_until_backups_are_confirmed_off() {
    let node = TestNode::leading();
    assert_eq!(problem(&node).await, "");
    submit(&node, ExpectBackups { is_expected: true }.into()).await;
    let found = problem(&node).await;
    assert!(
        found.contains("has no backup schedule") && found.contains("punctual backup confirm-off"),
        "{found}"
    );
    record(&node, REMOVED, false).await;
    let off = node.ask("POST", "/v1/cluster/backup:confirm-off", "").await;
    assert_eq!(off.must(200).body["age_ms"], Value::Null);
    assert_eq!(problem(&node).await, "");
}

#[tokio::test]
async fn earlier_backups_or_a_followers_schedule_also_make_backups_expected() {
    let upgraded = TestNode::leading();
    record(&upgraded, upgraded.api.config.node, true).await;
    assert!(problem(&upgraded).await.contains("has no backup schedule"));

    let node = TestNode::leading();
    let backup = Some(InheritedBackup {
        has_schedule: true,
        ..InheritedBackup::default()
    });
    let settings = NodeSettings {
        backup,
        ..NodeSettings::default()
    };
    receive(&node, 5, &settings);
    assert!(problem(&node).await.contains("has no backup schedule"));
}

#[tokio::test]
async fn a_backup_without_a_result_becomes_overdue_after_its_timeout() {
    let node = with_schedule();
    submit(&node, ExpectBackups { is_expected: true }.into()).await;
    node.wait(Millis::minutes(64));
    assert_eq!(problem(&node).await, "");
    node.wait(Millis::minutes(2));
    assert!(problem(&node).await.contains("overdue"));
    // It is 09:06, so the next backup is due in 17 hours and 54 minutes.
    record(&node, node.api.config.node, false).await;
    node.wait(Millis::minutes(18 * 60 + 58));
    assert_eq!(problem(&node).await, "");
    node.wait(Millis::minutes(2));
    assert!(problem(&node).await.contains("overdue"));
}

#[tokio::test]
async fn a_backup_on_a_removed_node_is_a_problem_unless_it_was_uploaded() {
    let node = with_schedule();
    record(&node, REMOVED, true).await;
    confirm_uploads_off(&node).await;
    assert_eq!(problem(&node).await, "");
    record(&node, REMOVED, false).await;
    assert!(problem(&node).await.contains("nightly, was on node 9"));
}

#[tokio::test]
async fn uploads_that_cease_are_a_problem_until_they_are_confirmed_off() {
    let node = with_schedule();
    let own = node.api.config.node;
    record(&node, own, false).await;
    assert_eq!(problem(&node).await, "");
    for _ in 0..2 {
        record(&node, own, true).await;
        record(&node, own, false).await;
        let found = problem(&node).await;
        assert!(
            found.contains("no longer uploaded") && found.contains("confirm-off --uploads"),
            "{found}"
        );
        confirm_uploads_off(&node).await;
        record(&node, own, false).await;
        assert_eq!(problem(&node).await, "");
    }
}

#[tokio::test]
async fn a_requested_backup_is_due_until_a_later_one_has_a_result() {
    let request = "/v1/cluster/backup:request";
    TestNode::leading().ask("POST", request, "").await.must(409);
    let node = with_schedule();
    let status = async || {
        node.ask("GET", "/v1/cluster/backup/status", "")
            .await
            .must(200)
            .body
    };
    record(&node, node.api.config.node, false).await;
    let running = node.api.replica.memory().cluster.last_backup.clone();
    let nightly = status().await;
    node.wait(Millis::secs(1));
    let asked = node.ask("POST", request, "").await.must(200).body;
    assert!(
        asked["requested_at"].is_string() && asked["next_at"] == asked["requested_at"],
        "{asked}"
    );
    submit(
        &node,
        RecordBackup {
            attempt: running.unwrap(),
        }
        .into(),
    )
    .await;
    assert_eq!(status().await["requested_at"], asked["requested_at"]);
    record(&node, node.api.config.node, false).await;
    let done = status().await;
    assert_eq!(
        (&done["requested_at"], &done["next_at"]),
        (&Value::Null, &nightly["next_at"])
    );
}

#[tokio::test]
async fn the_overview_names_the_keys_in_which_a_member_differs() {
    let settings = |pairs: &[(&str, Option<&str>)]| NodeSettings {
        shared: pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned)))
            .collect(),
        ..NodeSettings::default()
    };
    let node = TestNode::leading();
    let own = [
        ("a", Some("secret")),
        ("b", Some("1")),
        ("newer", Some("1")),
    ];
    *node.api.settings.own.lock() = settings(&own).into();
    receive(&node, 5, &settings(&[("a", None), ("b", Some("1"))]));
    receive(&node, 6, &settings(&own));
    let differences = async || {
        let overview = node.ask("GET", "/v1/overview", "").await.must(200);
        overview.body["differing_settings"].clone()
    };
    let leader = node.api.config.node;
    assert_eq!(
        differences().await,
        json!([{"node": 5, "leader": leader, "keys": ["a"]}])
    );
    node.consensus.status.lock().members.learners.clear();
    assert_eq!(differences().await, Value::Null);
}
