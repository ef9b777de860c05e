//! Tests which job runs next: concurrency keys, slots, ageing, worker preferences and unique keys. The examples come
//! from docs/concepts/fairness.md.

use std::sync::Arc;

use serde_json::{Value, json};

use super::operations::example;
use super::simulated_workers::{WorkerPool, WorkerSettings};
use super::two_nodes::{CLAIM, EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::each;
use punctual_base::time::Millis;

pub(super) const KEY: &str = "/v1/tenants/default/keys/db";

pub(super) fn docs_example(heading: &str) -> Value {
    example(
        include_str!("../../../docs/concepts/fairness.md"),
        &format!("## {heading}"),
    )
}

impl TwoNodeFixture {
    /// Submits `count` copies of `work`, with the ids `name-0`, `name-1` and so on. The default queue is `q`.
    pub(super) async fn add(&self, name: &str, count: usize, work: &Value) {
        let item = |n| {
            let mut item =
                json!({"execution_id": format!("{name}-{n}"), "kind": "a", "queue": "q"});
            item.as_object_mut()
                .unwrap()
                .extend(work.as_object().unwrap().clone());
            item
        };
        let items: Vec<_> = (0..count).map(item).collect();
        let made = self
            .good(
                &format!("POST {EXECUTIONS}:batch"),
                &json!({"items": items}),
            )
            .await;
        assert_eq!(made["items"][0]["outcome"], "created", "{made}");
        self.cluster.pass(2).await;
    }

    /// Claims all available jobs, and asserts that their ids are `ids`.
    pub(super) async fn expect_claims(&self, ids: &[&str]) -> Vec<Value> {
        let body = json!({"worker_id": "w", "max": 100, "wait_ms": 200, "lease_ms": 900_000});
        let mut all = Vec::new();
        loop {
            match self.good(&format!("POST {CLAIM}"), &body).await["leases"]
                .as_array()
                .unwrap()
            {
                leases if leases.is_empty() => break,
                leases => all.extend(leases.iter().map(reference)),
            }
        }
        assert_eq!(each(&all, "execution_id"), ids);
        all
    }

    pub(super) async fn waiting_for(&self, id: &str) -> Value {
        self.execution(&format!("{id}:explain")).await["waiting_for"]["gate"].clone()
    }

    pub(super) fn in_secs(&self, secs: u64) -> String {
        self.apis[0]
            .leader
            .now()
            .plus(Millis::secs(secs))
            .to_string()
    }

    /// Moves leadership away from the first node and back, which discards that leader's memory.
    pub(super) async fn fail_over(&self) {
        for node in [1, 0] {
            self.cluster.elect(node);
            self.cluster.leader().await;
        }
    }

    pub(super) fn rejected_grants(&self) -> f64 {
        let metrics = self.cluster.leaders[0].metrics();
        let refused = metrics
            .iter()
            .find(|metric| metric.metric.name == "leases_refused_total");
        refused
            .and_then(|metric| metric.value.number())
            .expect("a counter")
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_key_blocks_only_its_own_jobs_until_the_pause_ends() {
    let nodes = TwoNodeFixture::two(900).await;
    let pause = json!({"reason": "migration", "until": nodes.in_secs(60)});
    nodes.good(&format!("POST {KEY}:pause"), &pause).await;
    nodes
        .good(&format!("PUT {KEY}"), &docs_example("Concurrency keys"))
        .await;
    nodes.add("db", 5, &json!({"concurrency_key": "db"})).await;
    nodes
        .add("other", 1, &json!({"concurrency_key": "other"}))
        .await;
    nodes.fail_over().await;
    nodes.expect_claims(&["other-0"]).await;
    assert_eq!(nodes.waiting_for("db-0").await, "key_pause");
    let paused = async || {
        nodes
            .good("GET /v1/tenants/default/keys", &Value::Null)
            .await["items"][0]["paused"]
            .clone()
    };
    assert_eq!(paused().await["reason"], "migration");
    nodes.cluster.pass(60_000).await;
    nodes.expect_claims(&["db-0", "db-1", "db-2", "db-3"]).await;
    assert_eq!(paused().await, Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_key_uses_the_queue_limit_unless_it_has_its_own() {
    let nodes = TwoNodeFixture::two(901).await;
    nodes
        .good("PUT /v1/queues/q", &docs_example("A limit for every key"))
        .await;
    nodes
        .good(&format!("PUT {KEY}"), &json!({"max_leased": 2}))
        .await;
    for key in ["ann", "bob", "db"] {
        nodes.add(key, 9, &json!({"concurrency_key": key})).await;
    }
    nodes.add("free", 2, &json!({})).await;
    let held = nodes
        .expect_claims(&["ann-0", "bob-0", "db-0", "db-1", "free-0", "free-1"])
        .await;
    assert_eq!(nodes.waiting_for("ann-1").await, "queue_key_limit");
    nodes.report("w", "complete", &held[1..2]).await;
    nodes.expect_claims(&["bob-1"]).await;
    assert_eq!(nodes.rejected_grants(), 0.0);
}

#[tokio::test(start_paused = true)]
async fn work_that_takes_several_slots_is_not_overtaken() {
    for (call, limit) in [
        (KEY, json!({"max_leased": 4})),
        ("/v1/queues/q", json!({"max_leased_per_key": 4})),
    ] {
        let nodes = TwoNodeFixture::two(902).await;
        nodes.good(&format!("PUT {call}"), &limit).await;
        let small = json!({"concurrency_key": "db"});
        nodes.add("early", 3, &small).await;
        nodes
            .add("large", 1, &docs_example("Work that takes several slots"))
            .await;
        nodes.add("late", 3, &small).await;
        nodes
            .add("huge", 1, &json!({"concurrency_key": "db", "key_slots": 9}))
            .await;
        nodes.add("last", 1, &small).await;
        let early = nodes
            .expect_claims(&["early-0", "early-1", "early-2"])
            .await;
        nodes.report("w", "complete", &early[..1]).await;
        nodes.fail_over().await;
        nodes.expect_claims(&[]).await;
        nodes.report("w", "complete", &early[1..2]).await;
        let large = nodes.expect_claims(&["large-0"]).await;
        nodes.report("w", "complete", &large).await;
        let late = nodes.expect_claims(&["late-0", "late-1", "late-2"]).await;
        nodes.report("w", "complete", &early[2..]).await;
        nodes.expect_claims(&[]).await;
        nodes.report("w", "complete", &late).await;
        let huge = nodes.expect_claims(&["huge-0"]).await;
        nodes.report("w", "complete", &huge).await;
        nodes.expect_claims(&["last-0"]).await;
    }
}

/// High-priority jobs arrive at 110 % of the workers' capacity for half an hour.
#[tokio::test(start_paused = true)]
async fn ageing_limits_how_long_low_priorities_wait() {
    for (ages, key) in [(true, None), (true, Some("db")), (false, None)] {
        let nodes = Arc::new(TwoNodeFixture::two(903).await);
        nodes
            .good(&format!("PUT {KEY}"), &json!({"max_leased": 1}))
            .await;
        let urgent = json!({"priority": 9, "concurrency_key": key});
        nodes.add("first", 2, &urgent).await;
        nodes
            .add("low", 10, &json!({"priority": 0, "concurrency_key": key}))
            .await;
        if ages {
            nodes
                .good("PUT /v1/queues/q", &docs_example("Priorities that age"))
                .await;
        }
        let habits = WorkerSettings {
            lease_ms: 60_000,
            ..WorkerSettings::taking(|_| 11_000)
        };
        let crew = WorkerPool::start(&nodes, if key.is_some() { 3 } else { 1 }, habits);
        for n in 0..180 {
            nodes.add(&format!("urgent{n}"), 1, &urgent).await;
            nodes.cluster.pass(10_000).await;
        }
        let low = crew
            .jobs_of("default")
            .filter(|piece| piece.id.starts_with("low"));
        let began: Vec<_> = low.map(|piece| piece.began / 1_000).collect();
        // The urgent jobs of the first nine minutes run before the low-priority ones: 56 jobs of 11 s each.
        assert_eq!(began.len(), if ages { 10 } else { 0 });
        assert!(began.iter().all(|at| (600..740).contains(at)), "{began:?}");
        let notes = nodes.execution("low-0:explain").await["notes"].to_string();
        assert_eq!(notes.contains("no ageing"), !ages, "{notes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_finds_aged_work_behind_a_backlog_and_in_other_tenants() {
    let nodes = TwoNodeFixture::two(904).await;
    nodes
        .good(
            "PUT /v1/queues/q",
            &json!({"ageing": "1s", "order": "priority_first"}),
        )
        .await;
    nodes.good("PUT /v1/tenants/t", &json!({})).await;
    nodes.add("low", 1, &json!({"priority": 0})).await;
    nodes.cluster.pass(20_000).await;
    for n in 0..9 {
        nodes
            .add(&format!("urgent{n}"), 1_000, &json!({"priority": 9}))
            .await;
    }
    nodes
        .good(
            "POST /v1/tenants/t/executions",
            &json!({"kind": "a", "queue": "q", "priority": 9}),
        )
        .await;
    nodes.fail_over().await;
    // The first claim makes the new leader load the ready jobs from the store.
    nodes
        .good(
            &format!("POST {CLAIM}"),
            &json!({"worker_id": "w", "wait_ms": 1_000}),
        )
        .await;
    nodes.cluster.pass(1_000).await;
    nodes.claim(0, "w", 1, 1_000).await;
    assert_eq!(nodes.execution("low-0").await["state"], "leased");
}

#[tokio::test(start_paused = true)]
async fn work_waits_for_a_preferred_worker_and_then_takes_any_that_fits() {
    let nodes = TwoNodeFixture::two(905).await;
    nodes.add("e", 2, &docs_example("Routing by labels")).await;
    nodes.add("plain", 1, &json!({})).await;
    let claim = async |labels, wait_ms| {
        let body =
            json!({"worker_id": "w", "labels": labels, "wait_ms": wait_ms, "lease_ms": 900_000});
        nodes.good(&format!("POST {CLAIM}"), &body).await["leases"][0].clone()
    };
    let (near, far) = (json!({"gpu": "yes", "zone": "eu-1"}), json!({"gpu": "yes"}));
    assert_eq!(claim(far.clone(), 0).await["execution_id"], "plain-0");
    assert_eq!(claim(json!({"zone": "eu-1"}), 0).await, Value::Null);
    assert_eq!(claim(near, 0).await["execution_id"], "e-0");
    let explained = async {
        nodes.cluster.pass(1_000).await;
        nodes.execution("e-1:explain").await["summary"].to_string()
    };
    let (lease, why) = tokio::join!(claim(far, 60_000), explained);
    assert!(why.contains("preferred labels"), "{why}");
    assert!(
        (30_000..30_100).contains(&lease["lateness_ms"].as_u64().unwrap()),
        "{lease}"
    );
}

#[tokio::test(start_paused = true)]
async fn one_execution_can_wait_behind_the_holder_of_a_unique_key() {
    let nodes = TwoNodeFixture::two(906).await;
    let submit = async |id: &str| {
        let mut body = docs_example("Unique keys");
        (body["execution_id"], body["queue"]) = (json!(id), json!("q"));
        nodes.good(&format!("POST {EXECUTIONS}"), &body).await["execution_id"].clone()
    };
    assert_eq!([submit("a").await, submit("b").await], ["a", "a"]);
    let mut held = nodes.expect_claims(&["a"]).await;
    assert_eq!([submit("c").await, submit("d").await], ["c", "c"]);
    nodes
        .good(&format!("POST {EXECUTIONS}/c:cancel"), &Value::Null)
        .await;
    assert_eq!(submit("e").await, "e");
    nodes.expect_claims(&[]).await;
    held[0]["retryable"] = json!(false);
    nodes.report("w", "fail", &held).await;
    assert_eq!(submit("f").await, "e");
    nodes.expect_claims(&["e"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_submissions_coalesces_without_postponing_runs() {
    let nodes = Arc::new(TwoNodeFixture::two(907).await);
    let crew = WorkerPool::start(&nodes, 2, WorkerSettings::taking(|_| 3_000));
    let body = json!({"kind": "a", "queue": "q", "delay": "20s", "unique": {"key": "k", "on_conflict": "buffer_one"}});
    let submit = async |n: usize| {
        nodes
            .keyed(0, "POST", EXECUTIONS, &body, Some(&n.to_string()))
            .await
            .body["execution_id"]
            .clone()
    };
    let mut covered = Vec::new();
    for n in 0..58 {
        covered.push((crew.now(), submit(n).await));
        assert_eq!(submit(n / 2).await, covered[n / 2].1, "a repeat");
        nodes.cluster.pass(1_000).await;
    }
    let runs = crew.until_done(3, 30_000).await;
    for (at, id) in covered {
        let run = runs.iter().find(|run| id == run.id).expect("it ran");
        assert!((at..at + 20_100).contains(&run.began), "{at}: {run:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn queue_defaults_fill_in_omitted_fields() {
    let nodes = TwoNodeFixture::two(908).await;
    nodes
        .good("PUT /v1/queues/q", &docs_example("Defaults of a queue"))
        .await;
    nodes.add("e", 1, &json!({"priority": 1})).await;
    let work = json!({"queue": "q", "priority": 1, "rule": {"every": "1h"}});
    let schedule = nodes
        .good("PUT /v1/tenants/default/schedules/s", &work)
        .await;
    for work in [nodes.execution("e-0").await, schedule] {
        let got = json!([
            work["priority"],
            work["retry"]["max_attempts"],
            work["timeouts"]["attempt"]
        ]);
        assert_eq!(got, json!([1, 3, "5m"]));
    }
    nodes.add("other", 1, &json!({"queue": "r"})).await;
    assert_eq!(nodes.execution("other-0").await["priority"], 5);
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_replayed_and_discarded_by_ids_or_by_filter() {
    let nodes = TwoNodeFixture::two(909).await;
    nodes
        .add("d", 3, &json!({"retry": {"max_attempts": 1}}))
        .await;
    nodes
        .report(
            "w",
            "fail",
            &nodes.expect_claims(&["d-0", "d-1", "d-2"]).await,
        )
        .await;
    let dead = "/v1/tenants/default/dead-letters";
    let by_id = nodes
        .good(
            &format!("POST {dead}:replay"),
            &json!({"execution_ids": ["d-0", "d-0", "none"]}),
        )
        .await;
    assert_eq!(
        [0, 1, 2].map(|n| by_id["items"][n]["result"]["status"].clone()),
        [201, 200, 404]
    );
    assert_eq!(
        nodes
            .execution(by_id["items"][0]["replayed_as"].as_str().unwrap())
            .await["replay_of"],
        "d-0"
    );
    for verb in ["replay", "discard"] {
        let began = nodes
            .good(
                &format!("POST {dead}:{verb}"),
                &json!({"filter": {"queue": "q"}}),
            )
            .await;
        assert_eq!(began["operation"]["action"], verb);
        nodes.cluster.pass(2_000).await;
    }
    assert_eq!(nodes.claim(0, "w", 9, 0).await.len(), 3);
    assert_eq!(
        nodes.good(&format!("GET {dead}"), &Value::Null).await["items"],
        json!([])
    );
}
