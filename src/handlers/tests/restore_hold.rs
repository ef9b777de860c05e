//! Tests a restored cluster that is held: what it lists, and what happens when it continues.

mod skipping;

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse, each};
use punctual_api::access::AuthMode;
use punctual_base::time::{Clock as _, Millis};

const CONTINUE: &str = "/v1/cluster/restore:continue";

/// A node whose request paths may start with `~` for the tenant `default`. The backup is taken at 08:00.
struct Site(TestNode);

impl Site {
    fn new() -> Self {
        Self(TestNode::leading())
    }

    async fn ask(&self, line: &str, body: Value) -> TestResponse {
        let line = line.replace('~', "/v1/tenants/default");
        let (method, path) = line.split_once(' ').unwrap();
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.0.ask(method, path, &body).await
    }

    async fn send(&self, line: &str, body: Value) -> Value {
        let response = self.ask(line, body).await;
        assert!(response.status < 300, "{line}: {:#}", response.body);
        response.body
    }

    async fn get(&self, path: &str) -> Value {
        self.send(&format!("GET {path}"), Value::Null).await
    }

    /// Saves a schedule whose job kind is its name.
    async fn schedule(&self, name: &str, mut body: Value) {
        body["kind"] = json!(name);
        self.send(&format!("PUT ~/schedules/{name}"), body).await;
    }

    async fn daily(&self, name: &str) {
        self.schedule(name, json!({"rule": {"cron": "0 9 * * *"}}))
            .await;
    }

    /// Submits a job whose id and kind are its name.
    async fn job(&self, name: &str, mut body: Value) {
        (body["execution_id"], body["kind"]) = (json!(name), json!(name));
        self.send("POST ~/executions", body).await;
    }

    async fn state(&self, job: &str) -> String {
        let found = self.get(&format!("~/executions/{job}")).await;
        found["state"].as_str().unwrap().to_owned()
    }

    async fn leases(&self, queue: &str, host: &str) -> Vec<Value> {
        let claim = json!({"worker_id": host, "queues": [queue], "max": 1_000, "wait_ms": 0, "labels": {"host": host}});
        let claimed = self.send("POST /v1/leases:claim", claim).await;
        claimed["leases"].as_array().unwrap().clone()
    }

    /// Claims every ready job, and returns their kinds in order.
    async fn started(&self) -> Vec<String> {
        let mut leases = Vec::new();
        // A claim that finds work does not wait for the queues that the leader is still reading.
        loop {
            let more = self.leases("*", "w").await;
            if more.is_empty() {
                break;
            }
            leases.extend(more);
        }
        let mut kinds = Vec::from_iter(each(&leases, "kind").into_iter().map(str::to_owned));
        kinds.sort();
        kinds
    }

    async fn report(&self, verb: &str, lease: &Value) {
        let item = super::two_nodes::reference(lease);
        let body = json!({"worker_id": "w", "leases": [item]});
        self.send(&format!("POST /v1/leases:{verb}"), body).await;
    }

    async fn restored(&self, after: Millis, is_held: bool) -> Self {
        self.0.settled().await;
        let cluster = self
            .0
            .cluster
            .restored(self.0.clock.wall().plus(after), is_held);
        Self(TestNode::over(cluster, AuthMode::Off))
    }

    /// Restores a backup of the current state twelve hours later, into a cluster that starts held.
    async fn held(&self) -> Self {
        self.restored(Millis::hours(12), true).await
    }

    async fn proceed(&self, choice: Value) -> Value {
        assert_eq!(
            self.send(&format!("POST {CONTINUE}"), choice).await["continuing"],
            true
        );
        self.released().await
    }

    async fn released(&self) -> Value {
        loop {
            let status = self.get("/v1/cluster/restore").await;
            if status["held"] == false {
                self.0.settled().await;
                self.0.cluster.check();
                return status;
            }
            self.0.cluster.pass(20).await;
        }
    }

    async fn skip(&self) -> Value {
        self.proceed(json!({"action": "skip"})).await
    }

    async fn occurrences(&self, schedule: &str) -> Vec<Value> {
        let found = self
            .get(&format!("~/schedules/{schedule}/occurrences"))
            .await;
        found["items"].as_array().unwrap().clone()
    }
}

/// Creates a node with a daily schedule and four jobs: retrying, running, ready and delayed.
async fn busy_site() -> Site {
    let site = Site::new();
    site.daily("invoices").await;
    let slow_retry = json!({"initial_backoff": "1h", "max_backoff": "1h", "jitter": 0});
    site.job("retrying", json!({"retry": slow_retry})).await;
    site.report("fail", &site.leases("*", "w").await[0]).await;
    site.job("running", json!({})).await;
    assert_eq!(site.started().await, ["running"]);
    site.job("ready", json!({})).await;
    site.job("delayed", json!({"delay": "2h"})).await;
    site
}

const BUSY: [&str; 5] = ["delayed", "invoices", "ready", "retrying", "running"];

#[tokio::test]
async fn without_the_option_restored_work_starts_at_once() {
    let site = busy_site().await.restored(Millis::hours(12), false).await;
    site.0.settled().await;
    site.0.wait(Millis::minutes(10));
    assert_eq!(site.started().await, BUSY);
    let status = site
        .send(&format!("POST {CONTINUE}"), json!({"action": "skip"}))
        .await;
    assert_eq!([&status["held"], &status["continuing"]], [false, false]);
}

#[tokio::test]
async fn a_held_cluster_starts_nothing_until_it_continues() {
    let site = busy_site().await.held().await;
    assert!(site.started().await.is_empty());
    site.0.wait(Millis::hours(1));
    site.job("new", json!({})).await;
    site.send("POST /v1/cluster:resume", Value::Null).await;
    assert!(site.started().await.is_empty());
    assert!(site.occurrences("invoices").await.is_empty());
    assert_ne!(site.state("running").await, "leased", "old leases end");
    let status = site.proceed(json!({"action": "run"})).await;
    assert_eq!(status["skipped_jobs"], 0);
    assert_eq!(
        site.started().await,
        ["delayed", "invoices", "new", "ready", "retrying", "running"]
    );
}

#[tokio::test]
async fn nothing_expires_or_leaves_the_history_during_a_hold() {
    let old = Site::new();
    old.job("done", json!({})).await;
    old.report("complete", &old.leases("*", "w").await[0]).await;
    old.job("too-late", json!({"timeouts": {"start": "1h"}}))
        .await;
    old.job("patient", json!({"timeouts": {"start": "1d"}}))
        .await;
    old.schedule(
        "strict",
        json!({"rule": {"cron": "0 9 1 3 *"}, "misfire": {"policy": "skip"}}),
    )
    .await;
    let site = old.held().await;
    site.job("new", json!({"timeouts": {"start": "1m"}})).await;
    site.job(
        "new-delayed",
        json!({"delay": "1h", "timeouts": {"start": "1m"}}),
    )
    .await;
    for _ in 0..5 {
        site.0.wait(Millis::days(20));
        site.0.settled().await;
    }
    assert_eq!(site.state("done").await, "succeeded");
    assert_eq!(site.state("too-late").await, "ready");
    assert!(site.occurrences("strict").await.is_empty());
    site.proceed(json!({"action": "run"})).await;
    assert_eq!(site.started().await, ["new", "new-delayed", "patient"]);
    assert_eq!(site.state("too-late").await, "expired");
    site.ask("GET ~/executions/done", Value::Null)
        .await
        .must(404);
}

#[tokio::test]
async fn the_list_names_missed_runs_and_counts_unfinished_jobs() {
    let old = busy_site().await;
    old.schedule(
        "hourly",
        json!({"rule": {"cron": "30 * * * *"}, "misfire": {"policy": "fire_all"}}),
    )
    .await;
    old.schedule("yearly", json!({"rule": {"cron": "0 0 1 1 *"}}))
        .await;
    old.daily("paused").await;
    old.send("POST ~/schedules/paused:pause", Value::Null).await;
    let site = old.held().await;
    site.0.wait(Millis::hours(1));
    let status = site.get("/v1/cluster/restore").await;
    assert_eq!(status["state_at"], "2026-03-01T08:00:00.000Z");
    assert_eq!(status["restored_at"], "2026-03-01T20:00:00.000Z");
    assert_eq!(status["interrupted_jobs"], 1);
    let work = &status["work"];
    let rows = work["schedules"].as_array().unwrap().iter();
    let rows = rows.map(|it| {
        json!([
            it["schedule"],
            it["missed"],
            it["before_restore"],
            it["would_start"],
            it["last_at"]
        ])
    });
    let expected = json!([
        ["hourly", 13, 12, 13, "2026-03-01T20:30:00.000Z"],
        ["invoices", 1, 1, 1, "2026-03-01T09:00:00.000Z"]
    ]);
    assert_eq!(Value::from_iter(rows), expected);
    let jobs = json!([{"tenant": "default", "queue": "default", "ready": 1, "running": 0, "retrying": 2, "delayed": 1}]);
    assert_eq!((&work["queues"], &work["job_count"]), (&jobs, &json!(4)));
    let short = &site.get("/v1/cluster/restore?limit=1").await["work"];
    assert_eq!(short["schedules"].as_array().unwrap().len(), 1);
    assert_eq!(short["schedule_count"], 2);
}

#[tokio::test]
async fn skipping_spares_new_work_and_pauses_and_can_be_backfilled() {
    let old = busy_site().await;
    old.schedule("late", json!({"rule": {"cron": "30 9,20 * * *"}}))
        .await;
    old.job("merged", json!({"unique": {"key": "k"}})).await;
    old.daily("paused").await;
    old.send("POST ~/schedules/paused:pause", Value::Null).await;
    old.daily("napping").await;
    old.send(
        "POST ~/schedules/napping:pause",
        json!({"until": "2026-03-01T08:30:00Z"}),
    )
    .await;
    old.send("PUT /v1/queues/stopped", json!({})).await;
    old.send("POST /v1/queues/stopped:pause", Value::Null).await;
    let site = old.held().await;
    site.job("new", json!({})).await;
    site.job("behind-pause", json!({"queue": "stopped"})).await;
    site.send(
        "POST ~/executions",
        json!({"kind": "merged", "unique": {"key": "k", "on_conflict": "return_existing"}}),
    )
    .await;
    site.0.wait(Millis::hours(1));
    assert_eq!(site.skip().await["skipped_jobs"], 4);
    assert_eq!(site.started().await, ["late", "merged", "new"]);
    for job in ["ready", "running", "retrying", "delayed"] {
        assert_eq!(site.state(job).await, "cancelled");
    }
    assert_eq!(
        site.get("~/schedules/paused").await["status"]["state"],
        "paused"
    );
    for schedule in ["invoices", "napping"] {
        assert_eq!(
            each(&site.occurrences(schedule).await, "reason"),
            ["paused"]
        );
    }
    let day = json!({"from": "2026-03-01T00:00:00Z", "to": "2026-03-01T12:00:00Z"});
    site.send("POST ~/schedules/invoices:backfill", day).await;
    while site.started().await != ["invoices"] {
        site.0.cluster.pass(20).await;
    }
}

#[tokio::test]
async fn exceptions_get_the_other_action() {
    for (action, expected) in [
        ("skip", &["in-mail", "mailing", "named"][..]),
        ("run", &["other", "plain"]),
    ] {
        let old = Site::new();
        old.daily("named").await;
        old.daily("other").await;
        old.schedule(
            "mailing",
            json!({"rule": {"cron": "0 9 * * *"}, "queue": "mail"}),
        )
        .await;
        old.job("in-mail", json!({"queue": "mail"})).await;
        old.job("plain", json!({})).await;
        let site = old.held().await;
        site.proceed(json!({"action": action, "except_schedules": ["default/named"], "except_queues": ["mail"]})).await;
        assert_eq!(site.started().await, expected, "{action}");
        let audit = site.get("/v1/audit").await.to_string();
        assert!(
            audit.contains(&format!(
                "{action} except_schedule=default/named except_queue=mail"
            )),
            "{audit}"
        );
    }
}

#[tokio::test]
async fn skipped_work_starts_no_chained_run_follow_up_or_host() {
    let old = Site::new();
    for host in ["a", "b"] {
        old.leases("*", host).await;
    }
    while old.get("~/hosts").await["items"].as_array().unwrap().len() < 2 {
        old.0.cluster.pass(20).await;
    }
    let soon = json!({"cron": "1 8 * * *"});
    old.schedule(
        "rotate",
        json!({"rule": soon, "each": "host", "max_parallel": 1}),
    )
    .await;
    old.schedule("parent", json!({"rule": soon})).await;
    old.schedule(
        "child",
        json!({"after_schedules": ["parent"], "run_if": "ended"}),
    )
    .await;
    old.daily("missed").await;
    old.schedule(
        "after-missed",
        json!({"after_schedules": ["missed"], "run_if": "ended"}),
    )
    .await;
    let batch = old
        .send("POST ~/batches", json!({"on_end": {"kind": "follow-up"}}))
        .await;
    let batch = batch["batch_id"].as_str().unwrap();
    old.send(
        &format!("POST ~/executions?batch={batch}"),
        json!({"kind": "member"}),
    )
    .await;
    old.send(&format!("POST ~/batches/{batch}:seal"), Value::Null)
        .await;
    old.job("first", json!({})).await;
    old.job("second", json!({"after": ["first"], "run_if": "ended"}))
        .await;
    old.0.wait(Millis::minutes(1));
    let site = old.held().await;
    assert_eq!(
        site.get("/v1/cluster/restore").await["work"]["batch_count"],
        2
    );
    site.skip().await;
    for _ in 0..3 {
        assert!(site.leases("*", "a").await.is_empty() && site.leases("*", "b").await.is_empty());
        site.0.wait(Millis::hours(1));
    }
    assert_eq!(
        site.get("/v1/cluster").await["totals"]["open_executions"],
        0
    );
    assert_eq!(each(&site.occurrences("child").await, "reason"), ["paused"]);
    assert_eq!(site.occurrences("after-missed").await.len(), 1);
}

#[tokio::test]
async fn operations_and_plans_are_listed_and_then_continue_or_stop() {
    for (action, expected) in [
        ("run", ["running", "approved"]),
        ("skip", ["aborted", "expired"]),
    ] {
        let old = Site::new();
        old.schedule("minutely", json!({"rule": {"cron": "* 7 * * *"}}))
            .await;
        let hour = json!({"from": "2026-03-01T07:00:00Z", "to": "2026-03-01T08:00:00Z", "rate": 1});
        let operation = old.send("POST ~/schedules/minutely:backfill", hour).await;
        let path = format!(
            "/v1/operations/{}",
            operation["operation"].as_str().unwrap()
        );
        let manifest = json!({"kind": "Schedule", "name": "default/planned", "spec": {"rule": {"cron": "0 12 * * *"}}});
        let plan = old
            .send(
                "POST /v1/plans",
                json!({"collection": "c", "manifests": [manifest]}),
            )
            .await;
        let site = old.held().await;
        let before = site.get(&path).await;
        site.0.cluster.pass(600).await;
        assert_eq!(site.get(&path).await["done"], before["done"]);
        let work = site.get("/v1/cluster/restore").await["work"].take();
        assert_eq!(work["operations"][0]["id"], operation["operation"]);
        site.proceed(json!({"action": action})).await;
        assert_eq!(work["plans"][0]["id"], plan["plan_hash"]);
        let plan = site
            .get(&format!(
                "/v1/plans/{}",
                plan["plan_hash"].as_str().unwrap()
            ))
            .await;
        assert_eq!([&site.get(&path).await["state"], &plan["status"]], expected);
    }
}

#[tokio::test]
async fn editing_or_pausing_a_held_schedule_starts_no_missed_run() {
    let old = Site::new();
    for name in ["edited", "moved", "paused", "deleted"] {
        old.daily(name).await;
    }
    let site = old.held().await;
    site.send("PATCH ~/schedules/edited", json!({"priority": 9}))
        .await;
    site.send(
        "PATCH ~/schedules/moved",
        json!({"rule": {"cron": "0 10 * * *"}}),
    )
    .await;
    site.send("POST ~/schedules/paused:pause", Value::Null)
        .await;
    site.send("DELETE ~/schedules/deleted", Value::Null).await;
    let work = site.get("/v1/cluster/restore").await["work"].take();
    assert_eq!(
        each(work["schedules"].as_array().unwrap(), "schedule"),
        ["edited"]
    );
    assert_eq!(work["job_count"], 0);
    assert_eq!(
        each(&site.occurrences("moved").await, "reason"),
        ["superseded"]
    );
    site.proceed(json!({"action": "run"})).await;
    assert_eq!(site.started().await, ["edited"]);
}

#[tokio::test]
async fn a_new_leader_keeps_the_hold_and_finishes_skipping() {
    let old = Site::new();
    old.daily("invoices").await;
    let items = vec![json!({"kind": "old"}); 1_000];
    old.send("POST ~/executions:batch", json!({"items": items}))
        .await;
    let site = old.held().await;
    let fail_over = async || {
        site.0.cluster.depose();
        site.0.settled().await;
        site.0.cluster.elect(0);
    };
    site.0.settled().await;
    fail_over().await;
    assert!(site.started().await.is_empty());
    site.send(&format!("POST {CONTINUE}"), json!({"action": "skip"}))
        .await;
    let skipped = || {
        site.0
            .api
            .replica
            .memory()
            .cluster
            .restore
            .as_ref()
            .unwrap()
            .skipped_jobs
    };
    while skipped() == 0 {
        tokio::task::yield_now().await;
    }
    assert!(skipped() < 1_000);
    fail_over().await;
    assert!(site.started().await.is_empty());
    assert_eq!(site.released().await["skipped_jobs"], 1_000);
    assert!(site.started().await.is_empty());
}

#[tokio::test]
async fn the_hold_is_the_only_problem_of_late_work_and_has_a_metric() {
    let old = Site::new();
    old.daily("invoices").await;
    old.job("ready", json!({})).await;
    let site = old.held().await;
    site.0.wait(Millis::hours(3));
    let problems = site.get("/v1/problems").await["items"].take();
    assert_eq!(
        each(problems.as_array().unwrap(), "cause"),
        ["paused"],
        "{problems:#}"
    );
    assert!(
        problems[0]["next_step"]
            .as_str()
            .unwrap()
            .contains("an admin must run `punctual restore show`")
    );
    let acknowledge = format!(
        "POST /v1/problems/{}:acknowledge",
        problems[0]["id"].as_str().unwrap()
    );
    assert!(site.ask(&acknowledge, Value::Null).await.status >= 400);
    let metrics = || crate::metrics::metrics_text(&site.0.api, true).unwrap();
    assert!(metrics().contains("punctual_restore_held 1\n"));
    site.skip().await;
    assert!(metrics().contains("punctual_restore_held 0\n"));
    assert_eq!(site.get("/v1/problems").await["items"], json!([]));
}

#[tokio::test]
async fn a_bad_choice_is_rejected_and_keeps_the_hold() {
    let site = busy_site().await.held().await;
    for (choice, pointer) in [
        (json!({}), "/action"),
        (json!({"action": "Skip"}), "/action"),
        (
            json!({"action": "run", "except_schedules": ["invoices", "invoice"]}),
            "/except_schedules/1",
        ),
        (
            json!({"action": "run", "except_schedules": ["acme/invoices"]}),
            "/except_schedules/0",
        ),
        (
            json!({"action": "run", "except_queues": ["mail"]}),
            "/except_queues/0",
        ),
        (
            json!({"action": "run", "except_queues": vec!["default"; 1_001]}),
            "/except_queues",
        ),
    ] {
        let response = site.ask(&format!("POST {CONTINUE}"), choice).await;
        assert_eq!(response.must(422).pointer(), pointer);
    }
    site.send(
        &format!("POST {CONTINUE}?dry_run=true"),
        json!({"action": "run"}),
    )
    .await;
    let status = site.get("/v1/cluster/restore").await;
    assert_eq!([&status["held"], &status["continuing"]], [true, false]);
}

#[tokio::test]
async fn a_clock_that_was_ahead_at_the_restore_skips_no_future_time() {
    let old = Site::new();
    old.daily("invoices").await;
    let site = old.restored(Millis::hours(252), true).await;
    super::clocks::set_clock(&site.0, -240 * 3_600_000).await;
    let status = site.get("/v1/cluster/restore").await;
    assert_eq!(
        status["work"]["schedules"][0]["before_restore"], 1,
        "{status:#}"
    );
    site.skip().await;
    assert!(site.started().await.is_empty());
    site.0.wait(Millis::hours(13));
    assert_eq!(site.started().await, ["invoices"]);
}
