//! Tests that the problems beyond a limit are counted or reported.

use super::*;

impl Site {
    async fn problems(&self, cause: &str) -> Vec<Value> {
        let all = self.get("/v1/problems?limit=1000").await["items"].take();
        let all = all.as_array().unwrap().iter();
        all.filter(|it| it["cause"] == cause).cloned().collect()
    }
}

/// A different word for each number. Errors that differ only in digits are one group.
fn word(number: usize) -> String {
    let letter = |digit: u8| char::from(digit - b'0' + b'k');
    number.to_string().bytes().map(letter).collect()
}

#[tokio::test(start_paused = true)]
async fn errors_beyond_the_lists_of_problems_and_groups_are_counted() {
    let site = Site::new().await;
    let job = |n| json!({"kind": "k", "queue": "q", "payload": format!("no user {}", word(n))});
    site.create("executions", 1_001, job).await;
    site.fail(1_001).await;
    let groups = site.get("dead-letters/groups").await;
    assert!(length(&groups["items"]) == 1_000 && groups["complete"] == false);
    let problems = site.get("/v1/problems?limit=1000").await;
    assert!(length(&problems["items"]) == 1_000 && problems["more"] == 1);
    let overview = site.get("/v1/overview").await;
    assert!(length(&overview["concerns"]) == 20 && overview["more"] == 981);
}

#[tokio::test(start_paused = true)]
async fn more_failing_schedules_than_are_examined_are_a_problem() {
    let site = Site::new().await;
    let schedule = |n| json!({"schedule_id": format!("s{n}"), "rule": {"every": "1d"}, "queue": "q", "payload": "broken"});
    site.create("schedules", 10_001, schedule).await;
    site.pass(Millis::days(1)).await;
    site.fail(10_001).await;
    let problems = site.get("/v1/problems?limit=1000").await.to_string();
    assert!(problems.contains("More than 10000 schedules or jobs"));
}

#[tokio::test(start_paused = true)]
async fn more_blocked_batches_than_are_listed_are_a_problem() {
    let site = Site::new().await;
    let mut batches = Vec::new();
    for _ in 0..201 {
        let body = json!({"on_success": {"kind": "k", "queue": "closed"}});
        batches.push(site.send("POST", "batches", body).await["batch_id"].take());
    }
    let closed = json!({"allowed_tenants": ["somebody"]});
    site.send("PUT", "/v1/queues/closed", closed).await;
    for (count, id) in (1..).zip(&batches) {
        let path = format!("batches/{}:seal", id.as_str().unwrap());
        site.send("POST", &path, Value::Null).await;
        if count >= 200 {
            site.pass(Millis::secs(1)).await;
            assert_eq!(site.problems("blocked").await.len(), 200);
            assert_eq!(site.problems("too_many").await.len(), count - 200);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_that_dies_after_a_hundred_others_is_named_too() {
    let site = Site::new().await;
    for n in 0..101 {
        site.claim(&format!("h{n:03}")).await;
    }
    site.node().cluster.pass(20_000).await;
    let schedule = json!({"rule": {"every": "1d"}, "queue": "q", "each": "host"});
    site.send("PUT", "schedules/s", schedule).await;
    site.send("POST", "schedules/s:trigger", json!({})).await;
    for _ in 0..8 {
        site.pass(Millis::hours(1)).await;
        site.node().cluster.pass(2_000).await;
    }
    let missed = site.problems("missed_host").await;
    assert_eq!(missed.len(), 101);
    assert!(missed.iter().any(|it| it.to_string().contains("h100")));
    site.send("DELETE", "hosts/h100", Value::Null).await;
    assert_eq!(site.problems("missed_host").await.len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_group_of_failed_jobs_counts_the_kinds_that_it_cannot_remember() {
    let site = Site::new().await;
    let job = |n| json!({"kind": format!("k{n}"), "queue": "q", "payload": "broken"});
    site.create("executions", 70, job).await;
    site.fail(70).await;
    site.send("POST", "executions", job(70)).await;
    site.fail(1).await;
    let [problem] = &site.problems("failed").await[..] else {
        panic!("one error is one problem");
    };
    assert_eq!(
        problem["detail"],
        "k70 failed: E: broken (latest of 71 dead letters in q)"
    );
}

#[tokio::test(start_paused = true)]
async fn more_paused_schedules_than_are_examined_get_a_warning() {
    let site = Site::new().await;
    let channel = json!({"type": "webhook", "url": "https://example.com/"});
    site.send("PUT", "channels/ops", channel).await;
    let rules = json!({"channels": ["ops"], "on": ["problems", "recommended"]});
    site.send("PUT", "notify", rules).await;
    let schedule =
        |n| json!({"schedule_id": format!("s{n}"), "rule": {"every": "1d"}, "queue": "q"});
    site.create("schedules", 10_001, schedule).await;
    let pause = json!({"tenant": "default", "action": "pause_schedules", "filter": {"queue": "q"}, "rate": 10_000});
    let operation = site.send("POST", "/v1/operations", pause).await;
    let path = format!(
        "/v1/operations/{}",
        operation["operation"].as_str().unwrap()
    );
    while site.get(&path).await["state"] == "running" {
        site.node().cluster.pass(1_000).await;
    }
    let warns = async || {
        let problems = site.get("/v1/problems").await;
        problems.to_string().contains("pauses_not_examined")
    };
    assert!(warns().await);
    site.send("POST", "schedules/s0:resume", json!({})).await;
    assert!(!warns().await);
}
