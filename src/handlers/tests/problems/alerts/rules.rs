//! Tests the first lines of alerts, and the recommended rules beside the rules without that option.

use serde_json::{Value, json};

use super::{CLOSED, NONE, Site, hourly, rarely};

impl Site {
    async fn with_rules(is_recommended: bool, fields: Value) -> Self {
        let site = Self::followed(fields).await;
        if is_recommended {
            site.follow(&["problems", "recommended"]).await;
        }
        site
    }

    async fn first_lines(&self) -> Vec<Value> {
        let leases = self.deliveries().await;
        self.end("sender", &leases, "complete", json!({})).await;
        leases
            .iter()
            .map(|it| it["payload"]["event"]["title"].clone())
            .collect()
    }

    /// Runs the commands of the user `ann` on a host. They fail if there is an `error`.
    async fn serve(&self, host: &str, error: Option<&str>) {
        let leases = self
            .claim_as(
                &format!("cron-{host}"),
                host,
                json!({"host": host, "user": "ann"}),
            )
            .await;
        let (verb, fields) = match error {
            Some(text) => (
                "fail",
                json!({"error": {"type": "Exit", "message": format!("exit status 1: {text}")}}),
            ),
            None => ("complete", json!({})),
        };
        self.end(host, &leases, verb, fields).await;
        self.node.cluster.pass(2_000).await;
    }
}

fn command(user: &str) -> Value {
    json!({"rule": {"every": "1d"}, "kind": null, "queue": null, "command": {"shell": "dump", "user": user, "host": "db1"}})
}

#[tokio::test(start_paused = true)]
async fn another_command_is_shown_and_is_no_recovery_under_the_recommended_rules() {
    for is_recommended in [false, true] {
        let site = Site::with_rules(is_recommended, command("ann")).await;
        site.post("schedules/s:trigger").await;
        site.serve("db1", Some("no space")).await;
        assert_eq!(site.first_lines().await, ["s on db1 failed: no space"]);
        assert_eq!(
            site.problems().await[0]["detail"],
            "s (dump on db1) failed: exit status 1: no space"
        );
        for (change, program, closes) in [
            (json!({"shell": "df -h"}), json!("df"), !is_recommended),
            (json!({"env": {"A": "1"}}), Value::Null, is_recommended),
        ] {
            site.send("POST schedules/s:trigger", json!({"command": change}))
                .await;
            site.serve("db1", None).await;
            assert_eq!(site.messages().await == [CLOSED], closes, "{change}");
            let history = site.send("GET schedules/s/occurrences", Value::Null).await;
            assert_eq!(history["items"][0]["other_program"], program);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reminder_has_the_latest_error() {
    let site = Site::with_rules(true, command("ann")).await;
    for (error, line) in [
        ("one", "s on db1 failed: one"),
        ("two", "s on db1 failed 2 times in a row: two"),
    ] {
        site.pass(24 * 60).await;
        site.serve("db1", Some(error)).await;
        assert_eq!(site.first_lines().await, [line]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_names_a_host_only_if_there_is_one() {
    let site = Site::followed(command("bob")).await;
    site.post("schedules/s:trigger").await;
    site.pass(6).await;
    assert_eq!(
        site.first_lines().await,
        ["s on db1 cannot start: host db1 is not connected"]
    );
    site.serve("db1", None).await;
    let advice = site.problems().await[0]["next_step"].to_string();
    assert!(advice.contains("cannot run commands as bob"), "{advice}");
    site.serve("web", None).await;
    for (queue, message) in [
        ("cron-jobs", "no_worker: queue cron-jobs"),
        ("cron-web", "no_worker: host web"),
    ] {
        site.send("POST executions", json!({"kind": "k", "queue": queue}))
            .await;
        assert_eq!(site.idle(2, 6).await, [message]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_on_every_host_names_a_hosts_error_and_the_absent_hosts_that_it_leaves_out() {
    let on_all = |user| json!({"rule": {"every": "9d"}, "each": "host", "command": {"shell": "dump", "user": user}});
    let site = Site::followed(rarely()).await;
    for host in ["a", "b"] {
        site.serve(host, None).await;
    }
    site.send("PUT schedules/all", on_all("ann")).await;
    site.post("schedules/all:trigger").await;
    site.node.cluster.pass(2_000).await;
    site.serve("a", None).await;
    site.serve("b", Some("no space")).await;
    assert_eq!(site.first_lines().await, ["all on b failed: no space"]);
    site.pass(2 * 24 * 60).await;
    site.claim_as("cron-a", "a", json!({"host": "a", "user": "bob"}))
        .await;
    let saved = site.send("PUT schedules/all", on_all("bob")).await;
    assert!(
        saved.to_string().contains("will not run on the host b"),
        "{saved}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_recommended_rules_respect_a_threshold_and_a_timeout() {
    for (is_recommended, sent_at) in [(false, 1), (true, 3)] {
        let site = Site::with_rules(
            is_recommended,
            hourly(json!({"notify": {"after_failures": 3}})),
        )
        .await;
        site.put("child", json!({"rule": null, "after_schedules": ["s"]}))
            .await;
        for failures in 1..=3 {
            site.pass(60).await;
            site.work("fail").await;
            assert_eq!(
                site.idle(2, 2).await.len(),
                usize::from(failures == sent_at)
            );
        }

        let long = json!({"timeouts": {"attempt": "48h"}, "overlap": {"policy": "skip"}, "rule": {"every": "5h"}});
        let site = Site::with_rules(is_recommended, long).await;
        site.post("schedules/s:trigger").await;
        let lease = site.claim().await;
        let sent = site
            .live(6, 5 * 60, async || site.report(&lease, "renew").await)
            .await;
        assert_eq!(
            sent,
            if is_recommended {
                &[][..]
            } else {
                &["overlap: s", "hung: s"]
            }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_recommended_rules_let_a_run_wait_past_the_next_time() {
    for (is_recommended, early, late) in [(false, 1, 0), (true, 0, 1)] {
        let site =
            Site::with_rules(is_recommended, hourly(json!({"timeouts": {"start": "4h"}}))).await;
        assert_eq!(site.idle(4, 60).await.len(), early);
        assert_eq!(site.idle(2, 60).await.len(), late);
    }
}

#[tokio::test(start_paused = true)]
async fn the_times_that_pass_during_retries_count_towards_a_threshold() {
    let fields = json!({"rule": {"every": "10m"}, "overlap": {"policy": "skip"}, "retry": {"max_attempts": 99}, "notify": {"after_failures": 3}});
    let site = Site::with_rules(true, fields).await;
    site.pass(10).await;
    site.work("fail").await;
    let fail = async || drop(site.work("fail").await);
    assert_eq!(site.live(3, 6, fail).await, NONE);
    assert_eq!(site.live(1, 6, fail).await, ["retrying: s"]);
}

#[tokio::test(start_paused = true)]
async fn a_reboot_is_quiet_only_if_it_is_short_and_the_next_run_is_near() {
    for (is_recommended, every, away, messages) in [
        (true, 5, 3, 0),
        (true, 60, 3, 0),
        (false, 5, 3, 2),
        (true, 5, 8, 2),
        (true, 600, 3, 2),
    ] {
        let fields = json!({"rule": {"every": format!("{every}m")}, "timeouts": {"start": "1m"}});
        let site = Site::with_rules(is_recommended, fields).await;
        site.pass(every).await;
        let mut sent = site.idle(away, 1).await;
        sent.extend(
            site.live(1, every - u64::from(away) % every, async || {
                site.work_off().await
            })
            .await,
        );
        assert_eq!(sent.len(), messages, "every {every}, away {away}: {sent:?}");
        assert_eq!(site.causes().await, NONE);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reboot_during_another_job_is_quiet_but_a_busy_worker_is_not() {
    for (is_alive, messages) in [(false, 0), (true, 2)] {
        let fields = json!({"rule": {"every": "10m"}, "timeouts": {"start": "1m"}});
        let site = Site::with_rules(true, fields).await;
        site.submit(1).await;
        let lease = site.claim().await;
        site.pass(10).await;
        let renew = async || {
            if is_alive {
                site.report(&lease, "renew").await;
            }
        };
        let mut sent = site.live(3, 1, renew).await;
        let work = async || {
            let leases = site.claim_as("q", "next", json!({})).await;
            site.end("next", &leases, "complete", json!({})).await;
        };
        sent.extend(site.live(7, 1, work).await);
        assert_eq!(sent.len(), messages, "{sent:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn paused_schedules_are_counted_and_a_forgotten_one_is_reported() {
    let site = Site::followed(json!({})).await;
    let count =
        async || site.send("GET /v1/overview", Value::Null).await["paused_schedules"].clone();
    site.put("planned", json!({})).await;
    site.send(
        "POST schedules/planned:pause",
        json!({"until": "2090-01-01T00:00:00Z"}),
    )
    .await;
    site.post("schedules/s:pause").await;
    assert_eq!(count().await, 2);
    site.follow(&["problems", "recommended"]).await;
    assert_eq!(site.idle(1, 6 * 24 * 60).await, NONE);
    site.follow(&["problems"]).await;
    assert_eq!(site.idle(1, 24 * 60).await, NONE);
    site.follow(&["problems", "recommended"]).await;
    assert_eq!(site.messages().await, ["paused: s"]);
    site.acknowledge().await;
    assert_eq!(site.idle(2, 2 * 24 * 60).await, NONE);
    site.post("schedules/s:resume").await;
    site.send("DELETE schedules/planned", Value::Null).await;
    assert_eq!(site.messages().await, [CLOSED]);
    assert_eq!(site.causes().await, NONE);
    assert_eq!(count().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_hung_job_does_not_recover_by_starting_again_or_failing() {
    let one_off = json!({"kind": "k", "queue": "q", "retry": {"max_attempts": 1}});
    for (request, body, message) in [
        ("POST executions", one_off, "hung: k"),
        ("POST schedules/s:trigger", Value::Null, "hung: s"),
    ] {
        let site = Site::followed(rarely()).await;
        site.send(request, body).await;
        let lease = site.claim().await;
        assert_eq!(site.idle(1, 7 * 60).await, [message]);
        site.report(&lease, "release").await;
        let lease = site.claim().await;
        assert_eq!(site.idle(1, 30).await, NONE);
        assert_eq!(site.causes().await, ["hung"]);
        site.follow(&["problems", "recommended"]).await;
        site.report(&lease, "fail").await;
        assert!(site.idle(1, 30).await.iter().all(|it| it != CLOSED));
    }

    let site =
        Site::followed(json!({"rule": {"every": "8h"}, "overlap": {"policy": "cancel_running"}}))
            .await;
    site.pass(8 * 60).await;
    let lease = site.claim().await;
    assert_eq!(site.idle(2, 4 * 60).await, ["hung: s"]);
    site.report(&lease, "fail").await;
    assert!(site.claim().await.is_object());
    assert_eq!(site.idle(1, 30).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_job_does_not_recover_when_its_host_goes_silent() {
    let frequent = json!({"rule": {"every": "10m"}, "overlap": {"policy": "skip"}});
    for (fields, minutes, message) in [(rarely(), 60, "hung: s"), (frequent, 10, "overlap: s")] {
        let site = Site::with_rules(true, fields).await;
        site.post("schedules/s:trigger").await;
        let claim = async |id: &str| {
            let body =
                json!({"worker_id": "w", "request_id": id, "wait_ms": 0, "lease_ms": 86_400_000});
            site.send("POST /v1/queues/q/leases:claim", body).await["leases"][0].clone()
        };
        let lease = claim("1").await;
        assert_eq!(site.idle(8, minutes).await, [message]);
        site.report(&lease, "release").await;
        assert!(claim("heartbeat:2").await.is_object());
        assert!(site.idle(7, 1).await.iter().all(|it| it != CLOSED));
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_success_changes_the_advice_for_a_retrying_run() {
    let fields =
        json!({"rule": rarely()["rule"], "retry": {"max_attempts": 9, "initial_backoff": "5m"}});
    let site = Site::followed(fields).await;
    site.post("schedules/s:trigger").await;
    for _ in 0..3 {
        site.pass(15).await;
        site.work("fail").await;
    }
    site.post("schedules/s:trigger").await;
    site.work("complete").await;
    let advice = site.problems().await[0]["next_step"].to_string();
    assert!(advice.contains("execution retry"), "{advice}");
}

#[tokio::test(start_paused = true)]
async fn a_missing_channel_is_a_problem_from_its_first_lost_message_until_it_is_fixed() {
    let hook = || json!({"type": "webhook", "url": "https://example.com/"});
    let site =
        Site::with(json!({"rule": rarely()["rule"], "notify": {"channels": ["typo"]}})).await;
    site.send("PUT /v1/tenants/default/channels/pager", hook())
        .await;
    site.send("PUT /v1/queues/q/notify", json!({"channels": ["pager"]}))
        .await;
    for (verb, causes) in [
        ("complete", &[][..]),
        ("fail", &["channel", "channel", "failed"]),
    ] {
        site.post("schedules/s:trigger").await;
        site.work(verb).await;
        assert_eq!(site.causes().await, causes);
    }
    site.send("PUT channels/pager", hook()).await;
    assert_eq!(site.problems().await[0]["name"], "typo");
    site.put("s", rarely()).await;
    assert_eq!(site.causes().await, ["failed"]);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_joins_a_failing_run_with_another_error_is_news() {
    let site = Site::followed(rarely()).await;
    for host in ["a", "b"] {
        site.serve(host, None).await;
    }
    let on_all = json!({"rule": {"every": "9d"}, "each": "host", "command": {"shell": "dump", "user": "ann"}});
    site.send("PUT schedules/all", on_all).await;
    for (error, lines) in [
        (None, &["all on a failed: no tape"][..]),
        (Some("no tape"), &[]),
        (Some("no space"), &["all on b failed: no space"]),
    ] {
        site.post("schedules/all:trigger").await;
        site.node.cluster.pass(2_000).await;
        site.serve("a", Some("no tape")).await;
        site.serve("b", error).await;
        assert_eq!(site.first_lines().await, lines);
    }
}
