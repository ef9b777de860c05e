//! Tests that a known problem does not hide a new failure, and that an acknowledged one stays hidden.

use serde_json::json;

use super::{NONE, Site, ask, hourly, rarely};
use crate::testing::each;
use punctual_base::time::Millis;

#[tokio::test(start_paused = true)]
async fn under_the_recommended_rules_one_old_dead_letter_does_not_hide_an_outage() {
    for (rules, messages) in [(&["problems"][..], 0), (&["problems", "recommended"], 1)] {
        let site = Site::followed(rarely()).await;
        site.follow(rules).await;
        site.fail_new_jobs(1).await;
        assert_eq!(site.idle(2, 61).await, ["failed: k"]);
        site.fail_new_jobs(98).await;
        assert_eq!(site.idle(2, 61).await, NONE);
        site.fail_new_jobs(400).await;
        assert_eq!(site.idle(3, 61).await.len(), messages, "{rules:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_status_is_another_error_for_schedules_groups_and_one_off_jobs() {
    let pairs = [
        ("HTTP 502", "HTTP 403", 1),
        (
            "server returned status 502",
            "server returned status 403",
            1,
        ),
        (
            "The requested URL returned error: 502",
            "The requested URL returned error: 403",
            1,
        ),
        ("exit code 1", "exit code 137", 1),
        (
            "HTTP/1.1 returned status=502",
            "HTTP/1.1 returned status=403",
            1,
        ),
        ("HTTP 502 for order 17", "HTTP 502 for order 18", 0),
    ];
    for (first, second, messages) in pairs {
        for subject in ["schedule", "group", "job"] {
            let site = Site::followed(rarely()).await;
            site.add_users(0..2, &json!({"rule": rarely()["rule"]}))
                .await;
            let mut sent = Vec::new();
            for (error, user) in [(first, "u0"), (second, "u1")] {
                match subject {
                    "schedule" => site.post("schedules/s:trigger").await,
                    "group" => site.post(&format!("schedules/{user}:trigger")).await,
                    _ => {
                        site.send(
                            "POST executions",
                            json!({"kind": "k", "queue": "q", "retry": {"max_attempts": 1}}),
                        )
                        .await
                    }
                };
                site.end_all(|_| Some(error.to_owned())).await;
                sent.push(site.idle(2, 10).await.len());
            }
            assert_eq!(sent, [1, messages], "{subject}: {second}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_problem_does_not_return_when_its_schedule_is_removed() {
    for (is_acknowledged, left) in [(true, &[][..]), (false, &["failed"])] {
        let site = Site::with(rarely()).await;
        let at = site
            .node
            .api
            .leader
            .now()
            .plus(Millis::minutes(1))
            .to_string();
        site.put(
            "s",
            json!({"rule": {"at": at}, "on_completed": {"keep_for": "1h"}}),
        )
        .await;
        site.pass(2).await;
        site.work("fail").await;
        if is_acknowledged {
            site.acknowledge().await;
        }
        for _ in 0..3 {
            site.pass(60).await;
            site.node.cluster.pass(1_000).await;
        }
        let schedule = ask(
            &site.node,
            &site.root,
            "GET",
            "/v1/tenants/a-1/schedules/s",
            "",
        )
        .await;
        assert_eq!(schedule.status, 404);
        assert_eq!(site.causes().await, left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sequence_that_falls_behind_is_a_backlog_that_names_its_key() {
    let site = Site::followed(rarely()).await;
    let member = json!({"kind": "k", "queue": "q", "sequence": {"key": "account:7"}});
    let sent = site.live(12, 15, async || {
        site.send(
            "POST executions:batch",
            json!({"items": vec![member.clone(); 10]}),
        )
        .await;
        site.work_off().await;
    });
    assert_eq!(sent.await, ["backlog: queue q"]);
    let problem = site.problems().await.remove(0);
    assert!(
        problem["detail"]
            .as_str()
            .unwrap()
            .contains(r#"sequence "account:7""#),
        "{problem}"
    );
    assert_eq!(site.end_all(|_| None).await, 108);
    assert_eq!(site.idle(2, 10).await, ["recovered"]);
}

#[tokio::test(start_paused = true)]
async fn a_childs_failure_outlasts_its_parents_recovery_in_either_order() {
    for fails_first in [true, false] {
        let site = Site::with(hourly(json!({}))).await;
        let child = json!({"rule": null, "after_schedules": ["s"], "run_if": "failed"});
        site.put("alert", child).await;
        site.pass(60).await;
        site.work("fail").await;
        site.pass(0).await;
        let lease = site.claim().await;
        if fails_first {
            site.report(&lease, "fail").await;
        }
        // The parent misses some times, so the child skips them.
        site.pass(190).await;
        if !fails_first {
            site.report(&lease, "fail").await;
        }
        site.work("complete").await;
        site.pass(1).await;
        let problems = site.problems().await;
        let details = each(&problems, "detail");
        assert_eq!(details, ["alert failed: Db: refused"], "{fails_first}");

        site.rerun(&problems[0]).await;
        site.work("complete").await;
        assert_eq!(site.causes().await, NONE, "{fails_first}");
    }
}
