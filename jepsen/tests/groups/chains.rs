//! Tests four chained daily schedules with diamond-shaped dependencies over a month. The leader is killed in the middle
//! of the chain.
//!
//! The manual clock exists only on a single node. On three nodes, a preloaded library sets the wall clocks instead.

use std::collections::BTreeMap;
use std::fs::File;

use jepsen::api_requests::{EXECUTIONS, SCHEDULES, put_schedule, stop_and_verify};
use jepsen::cluster::{Cluster, command};
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use jiff::Timestamp;
use reqwest::Method;
use serde_json::{Value, json};

use super::{claim, list, post, post_once, report, send, text};

const DAYS: u64 = 31;
const DAY_SECONDS: u64 = 86_400;
/// The days on which the schedule `left` fails.
const FAILS: [u64; 4] = [3, 9, 14, 22];
/// The days on which the failed run is replayed afterwards.
const REPLAYED: [u64; 2] = [3, 14];

fn parents(schedule: &str) -> &'static [&'static str] {
    match schedule {
        "top" => &[],
        "bottom" => &["left", "right"],
        _ => &["top"],
    }
}

/// The only worker for the four chained schedules. It records each run's result.
struct ChainWorker {
    api: Api,
    start: Timestamp,
    /// The execution that succeeded, by day and schedule.
    succeeded: BTreeMap<(u64, String), String>,
    /// The failed executions of `left`, by day.
    failed: BTreeMap<u64, String>,
}

impl ChainWorker {
    /// Creates the schedules. The first run is due a day from now, rounded down to the minute.
    async fn create(api: Api) -> Self {
        // By default, the occurrence history keeps a success for only three days.
        let queue = json!({"retention": {"succeeded": "90d"}});
        send(&api, Method::PUT, "/v1/queues/default", Some(&queue), &[]).await;
        // Create a placeholder schedule to learn the cluster's time, from which the real rule is derived.
        let now = put_schedule(&api, "top", &json!({"rule": {"every": "1d"}})).await;
        let now = now.expect("a schedule")["status"]["created_at"].clone();
        let start: Timestamp = text(&now).parse().expect("a time");
        let cron = start.strftime("%-M %-H * * *").to_string();
        let misfire = json!({"policy": "fire_all", "catch_up_window": "7d"});
        let top = json!({"rule": {"cron": cron}, "misfire": misfire});
        put_schedule(&api, "top", &top).await.expect("a schedule");
        for id in ["left", "right", "bottom"] {
            let body = json!({"after_schedules": parents(id)});
            put_schedule(&api, id, &body).await.expect("a schedule");
        }
        Self {
            api,
            start,
            succeeded: BTreeMap::new(),
            failed: BTreeMap::new(),
        }
    }

    fn day(&self, item: &Value) -> u64 {
        let at: Timestamp = text(&item["nominal_at"]).parse().expect("a time");
        let seconds = at.as_second() - self.start.as_second();
        seconds.unsigned_abs().div_ceil(DAY_SECONDS)
    }

    /// Runs jobs until `schedule` has succeeded on `day`.
    async fn work_until(&mut self, day: u64, schedule: &str) {
        while !self.succeeded.contains_key(&(day, schedule.to_owned())) {
            self.run_next(&format!("{schedule} on day {day}")).await;
        }
    }

    /// Runs every job that is due up to `day`.
    async fn finish(&mut self, day: u64) {
        for day in 1..=day {
            let is_replayed = REPLAYED.contains(&day);
            if !FAILS.contains(&day) {
                self.work_until(day, "bottom").await;
                continue;
            }
            self.work_until(day, "right").await;
            while !self.failed.contains_key(&day) {
                self.run_next(&format!("left on day {day}")).await;
            }
            if is_replayed && !self.succeeded.contains_key(&(day, "left".to_owned())) {
                self.replay(day).await;
                self.work_until(day, "bottom").await;
            }
        }
    }

    /// Replays the failed run of the schedule `left`, once the dependent schedule `bottom` has been skipped because of
    /// it.
    async fn replay(&self, day: u64) {
        let is_skipped = || async { self.outcomes("bottom").await.remove(&day) };
        let (outcomes, _) = wait::until("a skip", TIMEOUT, is_skipped)
            .await
            .expect("a skip");
        assert_eq!(outcomes, ["parent_failed"]);
        let path = format!("{EXECUTIONS}/{}:replay", self.failed[&day]);
        post_once(&self.api, &path, None).await;
    }

    /// Runs the next job. `goal` names what the test is waiting for.
    async fn run_next(&mut self, goal: &str) {
        let next = || async { claim(&self.api, 1).await.pop() };
        let (lease, _) = wait::until(goal, TIMEOUT, next).await.expect("a job");
        let (day, schedule) = (self.day(&lease), text(&lease["schedule_id"]).to_owned());
        let id = text(&lease["execution_id"]).to_owned();
        let given = lease["parents"].as_array().cloned().unwrap_or_default();
        assert_eq!(given.len(), parents(&schedule).len(), "{lease}");
        for (parent, given) in parents(&schedule).iter().zip(given) {
            let ran = self.succeeded.get(&(day, (*parent).to_owned()));
            assert_eq!(given["execution_id"].as_str(), ran.map(String::as_str));
            assert_eq!(given["result"], json!([parent, day]), "{lease}");
        }
        if schedule == "left" && FAILS.contains(&day) && lease["cause"] != "replay" {
            report(&self.api, "fail", &[lease], &json!({"retryable": false})).await;
            assert_eq!(self.failed.insert(day, id), None, "day {day} failed twice");
            return;
        }
        let result = json!({"result": [schedule, day]});
        report(&self.api, "complete", &[lease], &result).await;
        let earlier = self.succeeded.insert((day, schedule), id);
        assert_eq!(earlier, None, "a schedule ran twice on day {day}");
    }

    /// The outcomes of each day, without replays.
    async fn outcomes(&self, schedule: &str) -> BTreeMap<u64, Vec<String>> {
        let path = format!("{SCHEDULES}/{schedule}/occurrences?page_size=100");
        let mut days: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for row in list(&self.api, &path).await {
            let outcome = row["parent_reason"].as_str().or(row["state"].as_str());
            if row["cause"] != "replay" {
                let outcomes = days.entry(self.day(&row)).or_default();
                outcomes.push(outcome.unwrap_or("skipped").to_owned());
            }
        }
        days
    }

    /// Each schedule must have exactly one outcome for each day, and nothing may be left to run.
    async fn check(&self) {
        for schedule in ["top", "left", "right", "bottom"] {
            let expected = (1..=DAYS).map(|day| {
                let outcome = match schedule {
                    "left" if FAILS.contains(&day) => "dead_lettered",
                    "bottom" if FAILS.contains(&day) && !REPLAYED.contains(&day) => "parent_failed",
                    _ => "succeeded",
                };
                (day, vec![outcome.to_owned()])
            });
            assert_eq!(
                self.outcomes(schedule).await,
                expected.collect(),
                "{schedule}"
            );
        }
        assert_eq!(claim(&self.api, 1).await, [Value::Null; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diamond_runs_once_a_day_for_a_month_on_the_manual_clock() {
    let restart = |cluster: &mut Cluster| {
        cluster.kill(0);
        let flags = ["--dev", "--clock", "manual"];
        cluster.spawn_with(0, &flags).expect("a process");
    };
    let mut cluster = Cluster::start(1, "").await.expect("a node");
    restart(&mut cluster);
    let mut diamond = ChainWorker::create(cluster.api().expect("a client").anonymous()).await;
    for day in 1..=DAYS {
        post(&diamond.api, "/v1/dev/clock:advance", &json!({"by": "1d"})).await;
        if day % 4 == 2 {
            let schedule = if day % 8 == 2 { "top" } else { "right" };
            diamond.work_until(day, schedule).await;
            restart(&mut cluster);
        }
        diamond.finish(day).await;
    }
    diamond.check().await;
    stop_and_verify(&mut cluster, &[0])
        .await
        .expect("sound data");
}

/// Restarts `node` with a wall clock that is ahead by as many seconds as the file `ahead` has bytes.
fn restart(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    let mut process = command();
    process
        .env("LD_PRELOAD", cluster.dir().join("clocks.so"))
        .env("AHEAD", cluster.dir().join("ahead"));
    cluster.spawn_as(node, process, &[]).expect("a process");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diamond_runs_once_a_day_for_a_month_while_leaders_are_killed() {
    let mut cluster = Cluster::start(3, "").await.expect("a cluster");
    cluster.compile_preload("clocks").await.expect("a library");
    let ahead = File::create(cluster.dir().join("ahead")).expect("a file");
    (0..3).for_each(|node| restart(&mut cluster, node));
    cluster.ready(TIMEOUT).await.expect("a leader");
    let mut diamond = ChainWorker::create(cluster.api().expect("a client")).await;
    // Advance several days at a time, so that several runs of the chain are in progress when the leader dies.
    for day in (1..=DAYS).step_by(5) {
        ahead.set_len(day * DAY_SECONDS).expect("a later time");
        let schedule = if day % 2 == 0 { "top" } else { "right" };
        diamond.work_until(day, schedule).await;
        let leader = cluster.leader(TIMEOUT).await.expect("a leader");
        restart(&mut cluster, leader);
        diamond.finish(day).await;
        cluster.ready(TIMEOUT).await.expect("three nodes");
    }
    diamond.check().await;
    stop_and_verify(&mut cluster, &[0, 1, 2])
        .await
        .expect("sound data");
}
