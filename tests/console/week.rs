//! Tests what a node remembers and shows after days on a manual clock.

use std::process::Stdio;
use std::time::{Duration, Instant};

use punctual_base::time::{Millis, Timestamp};
use serde_json::{Value, json};

use super::outcomes::call;
use super::{Browser, started};
use crate::processes::{Process, TIMEOUT, punctual};

struct Site {
    node: Process,
    browser: Browser,
    data: tempfile::TempDir,
}

impl Site {
    /// Starts a node, and moves its clock to a Monday.
    fn new() -> Self {
        let site = Self::over(tempfile::tempdir().expect("a directory"));
        site.until(|| site.api("GET", "activity", &Value::Null)["is_counted"] == true);
        let monday = Timestamp::parse_rfc3339("2064-03-03T00:00:01Z").expect("a time");
        let mut left = Millis(1);
        while left > Millis::ZERO {
            let clock = site.api(
                "POST",
                "dev/clock:advance",
                &json!({"by": format!("{}ms", left.0)}),
            );
            let now = clock["now"].as_str().and_then(Timestamp::parse_rfc3339);
            left = monday.since(now.expect("a time")).min(Millis::days(400));
        }
        site
    }

    fn over(data: tempfile::TempDir) -> Self {
        let (node, browser) = started(&data, &["--dev", "--clock", "manual"]);
        Self {
            node,
            browser,
            data,
        }
    }

    fn until(&self, is_done: impl Fn() -> bool) {
        let began = Instant::now();
        while !is_done() {
            assert!(began.elapsed() < TIMEOUT, "the condition was not met");
            self.advance("10ms");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn api(&self, method: &str, path: &str, body: &Value) -> Value {
        call(&self.browser, method, path, body)
    }

    fn get(&self, path: &str) -> Value {
        self.api("GET", &format!("tenants/default/{path}"), &Value::Null)
    }

    fn put(&self, name: &str, mut body: Value) {
        body["queue"] = name.into();
        self.api("PUT", &format!("tenants/default/schedules/{name}"), &body);
    }

    fn advance(&self, by: &str) {
        self.api("POST", "dev/clock:advance", &json!({"by": by}));
    }

    fn claim(&self, queue: &str, labels: &Value, wait_ms: u32) -> Value {
        let claim = json!({"worker_id": "w", "wait_ms": wait_ms, "labels": labels});
        self.api("POST", &format!("queues/{queue}/leases:claim"), &claim)["leases"][0].clone()
    }

    /// Runs the queue's next job with a line of output, and returns its id. `verb` is `complete` or `fail`.
    fn work(&self, queue: &str, verb: &str) -> String {
        let lease = self.claim(
            queue,
            &json!({"user": "*", "crontab": "*", "host": "h"}),
            30_000,
        );
        let item = json!({"execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"]});
        let mut log = item.clone();
        log["offset"] = 0.into();
        log["text"] = "all done".into();
        let report = json!({"worker_id": "w", "leases": [item], "logs": [log]});
        // A worker repeats a report whose response was lost, whichever retention class the job went to.
        for _ in 0..2 {
            let answer = self.api("POST", &format!("leases:{verb}"), &report);
            assert!(answer["results"][0]["state"].is_string(), "{answer}");
        }
        lease["execution_id"].as_str().expect("a run").to_owned()
    }

    /// Returns the standard output and standard error of a command.
    fn cli(&self, line: &str) -> String {
        let mut command = punctual(&line.split(' ').collect::<Vec<_>>());
        let command = command
            .env("PUNCTUAL_SERVER", &self.browser.origin)
            .stdout(Stdio::piped());
        let output = command.output().expect("the binary runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }
}

/// Each schedule's name, the days for which its run is kept, and its definition.
fn retention_cases() -> [(&'static str, u32, Value); 8] {
    let (nightly, monthly) = (json!({"cron": "0 2 * * *"}), json!({"cron": "0 2 3 * *"}));
    let command = json!({"shell": "true", "user": "ann"});
    [
        ("plain", 3, json!({"rule": monthly})),
        (
            "off",
            3,
            json!({"rule": monthly, "command": command, "long_history": false}),
        ),
        (
            "hourly",
            3,
            json!({"rule": {"cron": "0 * * * *"}, "long_history": true}),
        ),
        (
            "explicit",
            1,
            json!({"rule": monthly, "long_history": true}),
        ),
        ("nightly", 14, json!({"rule": nightly, "command": command})),
        (
            "crontab",
            14,
            json!({"rule": nightly, "requires": {"crontab": "a"}}),
        ),
        (
            "child",
            400,
            json!({"after_schedules": ["plain"], "long_history": true}),
        ),
        (
            "hosts",
            400,
            json!({"rule": {"cron": "0 2 3 3 *"}, "each": "host", "long_history": true}),
        ),
    ]
}

#[test]
fn long_history_keeps_infrequent_runs_unless_a_retention_is_set() {
    let site = Site::new();
    let cases = retention_cases();
    site.api(
        "PUT",
        "queues/explicit",
        &json!({"retention": {"succeeded": "1d"}}),
    );
    for (name, _, body) in &cases {
        site.put(name, body.clone());
    }
    site.claim("hosts", &json!({"host": "h"}), 0);
    site.until(|| site.get("hosts")["items"][0].is_object());
    site.advance("2h");
    let runs = cases.map(|(name, days, _)| {
        site.advance("1s");
        (name, days, site.work(name, "complete"))
    });
    site.advance("1s");
    for (step, age) in [("2d", 2), ("12d", 14), ("2d", 16), ("100d", 116)] {
        site.advance(step);
        for (name, days, id) in &runs {
            let log = site
                .browser
                .get(&format!("/v1/tenants/default/executions/{id}/logs"))
                .body;
            let expected = if age <= *days {
                "all done"
            } else {
                "long_history"
            };
            assert!(log.contains(expected), "{name} after {age} days: {log}");
        }
    }
    assert!(site.cli("schedule logs hosts").contains("all done"));
    assert!(site.cli("schedule logs plain").contains("--long-history"));
    assert!(
        site.cli(&format!("logs {}", runs[0].2))
            .contains("--long-history")
    );
    site.browser.shows(
        "/t/default/schedules/plain",
        &["class=\"unknown\""],
        &[">0 ms<"],
    );
}

#[test]
fn the_last_day_survives_a_restart_and_then_ages_out() {
    let site = Site::new();
    for name in ["good", "bad", "long"] {
        site.put(name, json!({"rule": {"cron": "0 2 3 * *"}, "retry": {"max_attempts": 1}, "notify": {"on": ["failed"], "queue": "notes"}}));
    }
    site.advance("2h");
    site.work("good", "complete");
    site.work("bad", "fail");
    let notification = site.work("notes", "complete");
    site.browser
        .shows("/executions", &[">bad<"], &[&notification]);
    site.browser
        .shows("/executions?notifications=shown", &[&notification], &[]);
    site.advance("6h");
    site.claim("long", &json!({}), 30_000);
    drop(site.node);
    let site = Site::over(site.data);
    let night = [
        ">1 succeeded<",
        ">1 failed<",
        "02:00 UTC: failed",
        "02:00 UTC: succeeded",
    ];
    site.browser.shows("/", &night, &[]);
    site.browser.shows("/", &[">Stop<"], &[]);
    let other = site.api("GET", "activity?tenant=other", &Value::Null);
    assert_eq!([&other["running"], &other["schedules"]], [&json!([]); 2]);
    site.advance("19h");
    site.browser.shows("/", &[], &night[2..]);
}

#[test]
fn a_failing_schedule_moves_up_from_a_later_page() {
    let site = Site::new();
    let body = |name: String| json!({"schedule_id": name, "rule": {"cron": "@yearly"}});
    let items: Vec<_> = (0..50).map(|n| body(format!("a{n}"))).collect();
    site.api(
        "POST",
        "tenants/default/schedules:batch",
        &json!({"items": items}),
    );
    site.put(
        "zebra",
        json!({"rule": {"every": "1d"}, "retry": {"max_attempts": 1}}),
    );
    site.advance("1d");
    site.work("zebra", "fail");
    site.browser.shows("/schedules", &[], &["zebra"]);
    site.browser
        .shows("/schedules?order=failing&queue=default", &[], &["zebra"]);
    let page = site.browser.get("/t/default/schedules?order=failing").body;
    assert!(page.find(">zebra<").expect("a row") < page.find(">a0<").expect("a row"));
}

#[test]
fn a_host_drops_replaced_labels_but_not_those_of_a_second_worker() {
    let site = Site::new();
    for rings in [
        &["canary"][..],
        &["stable"],
        &["stable"],
        &["stable"],
        &["extra", "stable"],
        &["extra", "stable"],
        &["extra"],
        &["extra"],
    ] {
        for ring in rings {
            let seen = site.get("hosts")["items"][0]["last_seen_at"].clone();
            site.advance("2m");
            site.claim("q", &json!({"host": "h", "ring": ring}), 0);
            site.until(|| site.get("hosts")["items"][0]["last_seen_at"] != seen);
        }
        site.advance("40s");
    }
    assert_eq!(
        site.get("hosts")["items"][0]["labels"]["ring"],
        "extra,stable"
    );
}

#[test]
fn a_time_that_a_clock_change_drops_has_one_outcome_in_the_child() {
    let site = Site::new();
    site.advance("26d");
    for (name, cron) in [("dropped", "15 2 * * *"), ("shared", "0 2,3 * * *")] {
        let rule = json!({"cron": cron, "time_zone": "Europe/Paris", "dst_gap": "skip", "start_at": "2064-03-30T00:00:00Z"});
        site.put(name, json!({"rule": rule}));
        site.put(&format!("{name}-child"), json!({"after_schedules": [name]}));
    }
    site.advance("25h");
    site.work("shared", "complete");
    site.advance("1395m");
    site.advance("1s");
    for (name, field, outcome) in [
        ("dropped", "parent_reason", "parent_skipped"),
        ("shared", "state", "ready"),
    ] {
        let history = site.get(&format!("schedules/{name}-child/occurrences"));
        let at_gap = history["items"]
            .as_array()
            .expect("records")
            .iter()
            .filter(|it| it["nominal_at"] == "2064-03-30T01:00:00.000Z");
        assert_eq!(
            at_gap.map(|it| &it[field]).collect::<Vec<_>>(),
            [outcome],
            "{history}"
        );
    }
}

#[test]
fn the_cli_counts_from_the_manual_clock_and_shows_every_field_error() {
    let site = Site::new();
    site.cli("schedule put a --every 1d --long-history");
    site.cli("schedule pause a --until 55m");
    let schedule = site.get("schedules/a");
    assert_eq!(schedule["long_history"], true);
    assert!(
        schedule["status"]["paused"]["until"]
            .to_string()
            .contains("2064-03-03T00:55"),
        "{schedule}"
    );
    let error = site.cli("channel put mail --type email --url smtps://mail.example.com");
    assert!(error.contains("from:") && error.contains("to:"), "{error}");
}

#[test]
fn a_hold_can_be_discarded_after_retention_has_removed_its_dead_letter() {
    let site = Site::over(tempfile::tempdir().expect("a directory"));
    for id in ["first", "second"] {
        let job = json!({
            "execution_id": id, "kind": "k", "queue": "q", "retry": {"max_attempts": 1}, "sequence": {"key": "s"},
        });
        site.api("POST", "tenants/default/executions", &job);
    }
    site.work("q", "fail");
    site.advance("100d");
    let holder = "/v1/tenants/default/executions/first";
    site.until(|| site.browser.get(holder).status == 404);
    let list = "/t/default/executions?sequence=s";
    for page in [list, "/t/default/executions/second"] {
        let present = ["The sequence is held", "Discard it"];
        site.browser.shows(page, &present, &["Replay it"]);
    }
    let discard = "/do/deleteExecution?tenant=default&execution=first";
    site.browser.submits(discard, &[("idempotency-key", "k")]);
    site.browser.shows(list, &["second"], &["is held"]);
}

#[test]
fn advice_to_continue_a_sequence_warns_if_the_dead_letter_may_have_finished() {
    let site = Site::over(tempfile::tempdir().expect("a directory"));
    for (key, n) in [("failed", 1), ("failed", 2), ("lost", 1), ("lost", 2)] {
        let job = json!({
            "execution_id": format!("{key}{n}"), "kind": "k", "queue": key, "retry": {"max_attempts": 1},
            "sequence": {"key": key},
        });
        site.api("POST", "tenants/default/executions", &job);
    }
    site.work("failed", "fail");
    site.claim("lost", &json!({}), 30_000);
    site.until(|| {
        site.advance("10s");
        site.get("executions/lost1")["state"] == "dead_lettered"
    });
    for key in ["failed", "lost"] {
        let list = format!("/t/default/executions?sequence={key}");
        for advice in [
            site.cli(&format!("execution get {key}1")),
            site.cli(&format!("execution explain {key}2")),
            site.browser.get(&list).body,
        ] {
            assert!(advice.contains("replay"), "{advice}");
            let warns = advice.contains("may have finished");
            assert_eq!(warns, key == "lost", "{advice}");
        }
    }
}
