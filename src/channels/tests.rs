//! Tests the content of notifications. `tests/channels` tests their delivery through a real node.

use serde_json::{Value, json};

use crate::job_details::JobDetails;
use crate::message::{NotificationMessage, head, tail, tail_escaped};
use crate::service_formats::{dedup_key, slack};

fn message(event: &Value) -> NotificationMessage {
    let payload = json!({"channel": "ops", "source": "schedule/invoices", "event": event});
    let notification = serde_json::from_value(payload).unwrap();
    NotificationMessage::new(
        &notification,
        "billing",
        "https://jobs.example",
        String::new(),
        &JobDetails::default(),
    )
}

#[test]
fn a_failure_says_whether_another_attempt_follows() {
    let mut event =
        json!({"event": "attempt_failed", "execution_id": "e", "attempts": 2, "error": "timeout"});
    let retried = message(&event);
    assert_eq!(retried.title, "billing/invoices failed an attempt");
    assert_eq!(
        retried.text,
        "Attempt 2 of execution e failed, and will be retried."
    );
    event["reason"] = json!("attempts_exhausted");
    let ended = message(&event);
    assert_eq!(ended.title, "billing/invoices failed");
    assert_eq!(
        ended.text,
        "Execution e failed after 2 attempts (attempts exhausted)."
    );
}

#[test]
fn text_from_a_job_adds_no_line_and_does_not_change_the_link() {
    let message = message(&json!({"execution_id": "a/b?c", "error": "one\r\ntwo\u{202e}three"}));
    assert_eq!(message.error, "one  two three");
    assert_eq!(
        message.link,
        "https://jobs.example/t/billing/executions/a%2Fb%3Fc"
    );
}

#[test]
fn a_command_in_a_slack_message_has_no_invisible_character() {
    let mut advice = message(&json!({}));
    advice.text = "run `punctual status`".to_owned();
    let request = slack(&punctual_wire::Channel::default(), &advice);
    assert!(request.body.unwrap().text().contains(&advice.text));
}

#[test]
fn shortening_splits_no_character_and_no_escape() {
    assert_eq!(head("äöüäöü", 8), "äö…");
    assert_eq!(tail("äöüäöü", 8), "…öü");
    assert_eq!(tail_escaped("<<<<", 14, |_| "&lt;".to_owned()), "…&lt;&lt;");
}

#[test]
fn clusters_tenants_and_schedules_do_not_share_an_incident() {
    let key = dedup_key(1, "a", "schedule/s");
    assert_ne!(key, dedup_key(2, "a", "schedule/s"));
    assert_ne!(key, dedup_key(1, "b", "schedule/s"));
    assert_ne!(key, dedup_key(1, "a", "schedule/t"));
}

#[test]
fn a_problem_keeps_its_incident_key() {
    assert_eq!(
        dedup_key(1, "default", "problem/85e5e01f8eb79b79"),
        "punctual-9bfb8d58d4b0b9324d570eb62b6d6fb2"
    );
}

#[test]
fn a_long_first_line_keeps_its_start() {
    let error = format!("exit status 1: no space {}", "<".repeat(200));
    let mut failed = message(&json!({"event": "failed", "error": error}));
    failed.use_first_line();
    let body: Value = slack(&punctual_wire::Channel::default(), &failed)
        .body
        .unwrap()
        .parse()
        .unwrap();
    let header = body["blocks"][0]["text"]["text"].as_str().unwrap();
    assert!(
        header.starts_with("billing/invoices failed: no space &lt;") && header.len() <= 150,
        "{header}"
    );
}

#[test]
fn a_recovery_by_another_command_says_what_ran() {
    let payload =
        json!({"channel": "ops", "source": "schedule/backup", "event": {"event": "recovered"}});
    let job = JobDetails {
        host: Some("db1".to_owned()),
        other_program: Some("df".to_owned()),
        ..JobDetails::default()
    };
    let sent = NotificationMessage::new(
        &serde_json::from_value(payload).unwrap(),
        "default",
        "",
        String::new(),
        &job,
    );
    assert_eq!(sent.title, "backup recovered");
    assert_eq!(
        sent.first_line,
        "backup on db1 recovered (a manual run of df, not its own command)"
    );
}
