//! Tests that a scheduled run, a one-off job and a batch's member have the same problems, except where the manual says
//! that they differ.

use serde_json::{Value, json};

use super::{CLOSED, NONE, Site, rarely};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Origin {
    Schedule,
    Submission,
    Batch,
}

impl Site {
    /// Creates one job of the kind `k` in the queue `q`, and returns its path.
    async fn start(&self, origin: Origin, mut job: Value) -> String {
        (job["kind"], job["queue"]) = ("k".into(), "q".into());
        match origin {
            Origin::Schedule => {
                job["rule"] = json!({"every": "30d"});
                let saved = self.send("PUT schedules/s", job).await;
                self.pass(30 * 24 * 60).await;
                saved
            }
            Origin::Submission => self.send("POST executions", job).await,
            Origin::Batch => {
                let batch = self.send("POST batches", json!({})).await;
                let path = format!(
                    "POST executions:batch?batch={}",
                    batch["batch_id"].as_str().unwrap()
                );
                self.send(&path, json!({"items": [job]})).await
            }
        };
        let list = self.send("GET executions?queue=q", Value::Null).await;
        format!(
            "executions/{}",
            list["items"][0]["execution_id"].as_str().unwrap()
        )
    }

    async fn give_back(&self, minutes: u64) {
        let leases = self.claim_as("q", "w", json!({})).await;
        self.end(
            "w",
            &leases,
            "release",
            json!({"delay_ms": minutes * 60_000}),
        )
        .await;
    }

    /// Makes the job at `path` suffer `fault`.
    async fn inflict(&self, fault: &str, path: &str) {
        let change = async |request: &str, body| {
            self.send(request, body).await;
            self.pass(90).await;
        };
        match fault {
            "fails" => drop(self.work("fail").await),
            "fails thrice" => {
                for _ in 0..3 {
                    self.pass(10).await;
                    self.work("fail").await;
                }
            }
            "backs off" => {
                self.work("fail").await;
                self.pass(90).await;
            }
            "hangs" => {
                self.claim().await;
                self.pass(7 * 60).await;
            }
            "waits" => self.pass(90).await,
            "is paused" => change("POST /v1/queues/q:pause", json!({})).await,
            "is limited" => change("PUT /v1/tenants/a-1", json!({"max_leased": 0})).await,
            "is shut out" => {
                change("PUT /v1/queues/q", json!({"allowed_tenants": ["default"]})).await
            }
            "is rescheduled" => {
                change(&format!("POST {path}:reschedule"), json!({"delay": "9d"})).await
            }
            "is cancelled" => change(&format!("POST {path}:cancel"), json!({})).await,
            "expires in turn" => {
                self.send(
                    "POST executions",
                    json!({"kind": "first", "queue": "q", "priority": 9}),
                )
                .await;
                let first = self.claim().await;
                self.pass(2).await;
                self.report(&first, "complete").await;
            }
            "is given back" => {
                for minutes in [12 * 60, 12 * 60, 90] {
                    self.give_back(12 * 60).await;
                    self.pass(minutes).await;
                }
            }
            other => panic!("{other}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_fault_has_the_documented_cause_whatever_created_the_job() {
    let mut wrong = Vec::new();
    let slow_retries =
        json!({"retry": {"initial_backoff": "1d", "max_backoff": "1d", "jitter": 0}});
    for (fault, job, of_run, of_job) in [
        (
            "fails",
            json!({"retry": {"max_attempts": 1}}),
            "failed",
            "failed",
        ),
        ("fails thrice", json!({}), "retrying", "retrying"),
        ("backs off", slow_retries, "retrying", ""),
        ("hangs", json!({}), "hung", "hung"),
        ("waits", json!({}), "no_worker", "no_worker"),
        (
            "waits",
            json!({"timeouts": {"start": "1m"}}),
            "no_worker",
            "no_worker",
        ),
        ("is paused", json!({}), "paused", "paused"),
        ("is limited", json!({}), "limit", "limit"),
        ("is shut out", json!({}), "not_allowed", "not_allowed"),
        ("is rescheduled", json!({}), "postponed", ""),
        ("is cancelled", json!({}), "cancelled", ""),
        (
            "expires in turn",
            json!({"timeouts": {"start": "1m"}}),
            "expired",
            "",
        ),
        ("is given back", json!({}), "postponed", "postponed"),
    ] {
        for origin in [Origin::Schedule, Origin::Submission, Origin::Batch] {
            let site = Site::followed(rarely()).await;
            site.follow(&["problems", "recommended"]).await;
            let path = site.start(origin, job.clone()).await;
            site.inflict(fault, &path).await;
            let wanted = if origin == Origin::Schedule {
                of_run
            } else {
                of_job
            };
            let found = site.causes().await.join(" ");
            if found != wanted {
                wrong.push(format!("{origin:?} {fault} {job}: {found}"));
            }
        }
    }
    assert_eq!(wrong, NONE);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_are_given_back_for_a_day_are_one_problem_under_the_recommended_rules() {
    for is_recommended in [false, true] {
        let site = Site::followed(rarely()).await;
        if is_recommended {
            site.follow(&["problems", "recommended"]).await;
        }
        site.submit(3).await;
        site.send(
            "POST executions",
            json!({"kind": "k", "queue": "q", "delay": "30d"}),
        )
        .await;
        let poll = async || site.give_back(59).await;
        poll().await;
        assert_eq!(site.live(23, 60, poll).await, NONE);
        let sent = site.live(8, 60, poll).await;
        if !is_recommended {
            assert_eq!((sent, site.causes().await), (Vec::new(), Vec::new()));
            continue;
        }
        assert_eq!(sent, ["postponed: k"]);
        assert_eq!(site.problems().await[0]["count"], 3);
        site.pass(60).await;
        site.work_off().await;
        assert_eq!(site.idle(1, 10).await, [CLOSED]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_history_without_old_dead_letters_is_searched_only_once() {
    let site = Site::with(rarely()).await;
    // Finish one job first, because the leader sets `dead_letters_grouped` only once the history is
    // not empty.
    site.submit(1).await;
    site.work_off().await;
    site.pass(1).await;
    site.node.cluster.pass(20_000).await;
    let watch = crate::watch_problems(std::sync::Arc::clone(&site.node.api));
    let _two_rounds = tokio::time::timeout(std::time::Duration::from_secs(12), watch).await;
    let seen = site.node.api.problems.observations.lock().clone();
    let tenants = Vec::from_iter(site.node.api.replica.memory().tenants.keys().copied());
    assert_eq!(Vec::from_iter(seen.fully_indexed), tenants);

    site.send(
        "POST executions",
        json!({"kind": "k", "queue": "q", "retry": {"max_attempts": 1}}),
    )
    .await;
    site.work("fail").await;
    assert_eq!(site.causes().await, ["failed"]);
}
