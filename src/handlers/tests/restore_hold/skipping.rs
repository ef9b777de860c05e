//! Tests which restored work is skipped, and that nothing advises to run it again.

use serde_json::{Value, json};

use super::{CONTINUE, Site};
use crate::testing::each;
use punctual_base::time::Millis;

async fn problems(site: &Site) -> Vec<Value> {
    site.0.wait(Millis::minutes(10));
    site.0.settled().await;
    let found = site.get("/v1/problems").await;
    found["items"].as_array().unwrap().clone()
}

#[tokio::test]
async fn times_that_are_skipped_under_a_restored_pause_open_no_problem() {
    for scope in ["/v1/cluster", "~"] {
        let old = Site::new();
        old.schedule("once", json!({"rule": {"at": "2026-03-01T09:00:00Z"}}))
            .await;
        old.daily("invoices").await;
        old.send(&format!("POST {scope}:pause"), Value::Null).await;
        let site = old.held().await;
        site.skip().await;
        site.send(&format!("POST {scope}:resume"), Value::Null)
            .await;
        assert_eq!(each(&site.occurrences("once").await, "reason"), ["paused"]);
        assert_eq!(problems(&site).await, Vec::<Value>::new(), "{scope}");
    }
}

#[tokio::test]
async fn a_skipped_run_opens_no_problem_and_ends_none() {
    let old = Site::new();
    let broken = json!({"rule": {"cron": "1,2 8 * * *"}, "retry": {"max_attempts": 1}});
    old.schedule("broken", broken).await;
    old.schedule("running", json!({"rule": {"cron": "2 8 * * *"}}))
        .await;
    old.schedule("child", json!({"after_schedules": ["running"]}))
        .await;
    old.0.wait(Millis::minutes(1));
    old.0.settled().await;
    old.report("fail", &old.leases("*", "w").await[0]).await;
    old.send("POST /v1/kinds/broken:pause", Value::Null).await;
    old.0.wait(Millis::minutes(1));
    old.0.settled().await;
    assert_eq!(old.started().await, ["running"]);
    let site = old.held().await;
    assert_eq!(site.skip().await["skipped_jobs"], 2);
    let found = problems(&site).await;
    assert_eq!(each(&found, "cause"), ["failed"], "{found:#?}");
    assert_eq!(found[0]["schedules"], json!(["broken"]));
}

#[tokio::test]
async fn future_jobs_are_kept_only_on_request() {
    for (keeps, expected) in [(true, "waiting"), (false, "cancelled")] {
        let old = Site::new();
        old.job("soon", json!({"delay": "1h"})).await;
        old.job("next-week", json!({"delay": "7d"})).await;
        let site = old.held().await;
        site.proceed(json!({"action": "skip", "keep_future_jobs": keeps}))
            .await;
        assert_eq!(site.state("soon").await, "cancelled");
        assert_eq!(site.state("next-week").await, expected);
    }
}

#[tokio::test]
async fn a_job_that_waits_for_a_kept_future_job_is_kept() {
    for (choice, expected) in [
        (
            json!({"action": "skip", "keep_future_jobs": true}),
            "waiting",
        ),
        (
            json!({"action": "skip", "except_queues": ["mail"]}),
            "waiting",
        ),
        (json!({"action": "skip"}), "cancelled"),
    ] {
        let old = Site::new();
        old.job("future", json!({"delay": "7d", "queue": "mail"}))
            .await;
        old.job("next", json!({"after": ["future"]})).await;
        old.job("a-last", json!({"after": ["next"]})).await;
        old.job("overdue", json!({"delay": "1h", "queue": "mail"}))
            .await;
        old.job("may-have-run", json!({"after": ["overdue"]})).await;
        let site = old.held().await;
        site.proceed(choice.clone()).await;
        for job in ["future", "next", "a-last"] {
            assert_eq!(site.state(job).await, expected, "{job} {choice}");
        }
        assert_eq!(site.state("may-have-run").await, "cancelled");
    }
}

#[tokio::test]
async fn a_new_job_that_waits_for_a_skipped_job_follows_its_run_if() {
    let old = Site::new();
    old.job("old", json!({})).await;
    let site = old.held().await;
    site.job("strict", json!({"after": ["old"]})).await;
    site.job("anyway", json!({"after": ["old"], "run_if": "ended"}))
        .await;
    assert_eq!(site.skip().await["skipped_jobs"], 1);
    site.0.wait(Millis::minutes(1));
    site.0.settled().await;
    assert_eq!(site.state("strict").await, "cancelled");
    assert_eq!(site.started().await, ["anyway"]);
}

#[tokio::test]
async fn a_pause_within_the_hold_leaves_missed_times_to_the_choice() {
    for (action, expected) in [("run", &["invoices"][..]), ("skip", &[])] {
        let old = Site::new();
        old.daily("invoices").await;
        old.daily("paused").await;
        old.send("POST ~/schedules/paused:pause", Value::Null).await;
        let site = old.held().await;
        for path in ["invoices:pause", "invoices:resume", "paused:resume"] {
            site.send(&format!("POST ~/schedules/{path}"), Value::Null)
                .await;
        }
        assert!(site.occurrences("invoices").await.is_empty());
        site.proceed(json!({"action": action})).await;
        assert_eq!(site.started().await, expected);
        assert_eq!(site.occurrences("invoices").await.len(), 1);
    }
}

#[tokio::test]
async fn an_exception_for_a_chained_schedule_names_its_parent() {
    let old = Site::new();
    old.daily("invoices").await;
    old.schedule("child", json!({"after_schedules": ["invoices"]}))
        .await;
    let site = old.held().await;
    let choice = json!({"action": "skip", "except_schedules": ["child"]});
    let response = site.ask(&format!("POST {CONTINUE}"), choice).await;
    assert_eq!(response.status, 422);
    let text = response.body.to_string();
    assert!(text.contains("exception for invoices"), "{text}");
}
