//! Tests that worker crashes and leader changes have no lasting effects. Includes bugs reported in other schedulers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::simulated_workers::{WorkerPool, WorkerSettings};
use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};

const SCHEDULES: &str = "/v1/tenants/default/schedules";

/// Removes the leader, waits `after_ms`, and elects `node`.
async fn fail_over(nodes: &TwoNodeFixture, node: u64, after_ms: u64) {
    nodes.cluster.depose();
    nodes.cluster.pass(after_ms).await;
    nodes.cluster.elect(node);
    nodes.cluster.leader().await;
}

async fn submit(nodes: &TwoNodeFixture, id: &str, more: Value) {
    let mut body =
        json!({"execution_id": id, "kind": "a", "queue": "q", "retry": {"initial_backoff": "0s"}});
    let fields = more.as_object().cloned().unwrap_or_default();
    body.as_object_mut().expect("an object").extend(fields);
    nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
}

async fn get(nodes: &TwoNodeFixture, target: &str) -> Value {
    nodes.good(&format!("GET {target}"), &Value::Null).await
}

async fn items(nodes: &TwoNodeFixture, target: &str) -> Vec<Value> {
    get(nodes, target).await["items"]
        .as_array()
        .expect("a list")
        .clone()
}

#[tokio::test(start_paused = true)]
async fn a_limit_holds_over_dead_workers_and_changes_of_leader() {
    let nodes = Arc::new(TwoNodeFixture::two(600).await);
    let key = "/v1/tenants/default/keys/k";
    nodes
        .good(&format!("PUT {key}"), &json!({"max_leased": 1}))
        .await;
    for n in 0..20 {
        submit(&nodes, &format!("e{n}"), json!({"concurrency_key": "k"})).await;
    }
    assert_eq!(nodes.claim(0, "dies", 5, 0).await.len(), 1);
    let habits = WorkerSettings {
        lease_ms: 3_000,
        renew_ms: 1_000,
        ..WorkerSettings::taking(|_| 5_000)
    };
    let crew = WorkerPool::start(&nodes, 5, habits);
    for n in 0..3 {
        for _ in 0..100 {
            nodes.cluster.pass(200).await;
            assert!(get(&nodes, key).await["leased"].as_u64() <= Some(1));
        }
        fail_over(&nodes, 1 - n % 2, 1_000).await;
    }
    let done = crew.until_done(20, 80_000).await;
    assert_eq!(crew.most_at_once(), 1);
    for pair in done.windows(2) {
        // The gap between starts is the job's duration plus at most one leader change.
        assert!(pair[1].began <= pair[0].began + 7_000, "{pair:?}");
    }
    nodes.cluster.check();
}

/// Jobs end in every possible way, and afterwards no concurrency slot is still in use.
#[tokio::test(start_paused = true)]
async fn no_slot_is_lost_whatever_ends_the_work() {
    let nodes = TwoNodeFixture::two(601).await;
    let keys: Vec<String> = (1..=4)
        .map(|n| format!("/v1/tenants/default/keys/k{n}"))
        .collect();
    for (n, key) in (1..).zip(&keys) {
        nodes
            .good(&format!("PUT {key}"), &json!({"max_leased": n}))
            .await;
    }
    for n in 0..200 {
        let more = json!({"concurrency_key": format!("k{}", n % 4 + 1), "retry": {"initial_backoff": "100ms"}});
        submit(&nodes, &format!("e{n}"), more).await;
    }
    let held = || async {
        let mut held = 0;
        for key in &keys {
            held += get(&nodes, key).await["leased"].as_u64().expect("a number");
        }
        let stats = get(&nodes, "/v1/queues/q/stats").await;
        assert_eq!(stats["backlog"]["leased"], held, "{stats}");
        held
    };
    for round in 0..90 {
        for lease in nodes.claim(0, "w", 10, 0).await {
            let item = [reference(&lease)];
            let id = lease["execution_id"].as_str().expect("an id");
            match nodes.cluster.rng.below(6) {
                0 => drop(nodes.report("w", "complete", &item).await),
                1 => drop(nodes.report("w", "fail", &item).await),
                2 => drop(nodes.report("w", "release", &item).await),
                3 => {
                    let cancel = format!("POST {EXECUTIONS}/{id}:cancel");
                    nodes.good(&cancel, &json!({"mode": "now"})).await;
                }
                // The worker never reports this lease.
                _ => {}
            }
        }
        if round % 30 == 29 {
            fail_over(&nodes, round / 30 % 2, 500).await;
        }
        assert!(held().await <= 10);
        nodes.cluster.pass(300).await;
    }
    for _ in 0..200 {
        let leases = nodes.claim(0, "last", 100, 2_000).await;
        let done: Vec<Value> = leases.iter().map(reference).collect();
        if !done.is_empty() {
            nodes.report("last", "complete", &done).await;
        }
    }
    assert_eq!(held().await, 0);
    let stats = get(&nodes, "/v1/queues/q/stats").await;
    for state in ["waiting", "ready", "parked", "leased", "backing_off"] {
        assert_eq!(stats["backlog"][state], 0, "{stats}");
    }
    nodes.cluster.check();
}

/// After a leader change, firing, lease expiry, retries, rate limits, delayed jobs and retention all continue on time.
#[tokio::test(start_paused = true)]
async fn a_new_leader_does_everything_that_the_former_one_did() {
    let nodes = TwoNodeFixture::two(602).await;
    let retention = json!({"retention": {"succeeded": "1h"}});
    nodes.good("PUT /v1/queues/q", &retention).await;
    submit(&nodes, "old", json!({})).await;
    let old = nodes.claim(0, "w", 1, 0).await;
    nodes.report("w", "complete", &[reference(&old[0])]).await;
    nodes.cluster.pass(50 * 60_000).await;

    let tick = json!({"rule": {"every": "10s"}, "queue": "ticks"});
    nodes.good(&format!("PUT {SCHEDULES}/tick"), &tick).await;
    let rate = json!({"rate": {"count": 1, "per": "10s"}});
    nodes.good("PUT /v1/queues/slow", &rate).await;
    for id in ["spent", "waits"] {
        submit(&nodes, id, json!({"queue": "slow"})).await;
    }
    submit(&nodes, "expiring", json!({})).await;
    submit(
        &nodes,
        "failing",
        json!({"retry": {"initial_backoff": "10s", "jitter": 0}}),
    )
    .await;
    submit(&nodes, "delayed", json!({"delay": "10s"})).await;
    let slow = "POST /v1/queues/slow/leases:claim";
    let claim = json!({"worker_id": "w", "max": 5, "wait_ms": 0});
    assert_eq!(
        nodes.good(slow, &claim).await["leases"][0]["execution_id"],
        "spent"
    );
    let leases = nodes.claim(0, "w", 2, 0).await;
    nodes.report("w", "fail", &[reference(&leases[1])]).await;
    fail_over(&nodes, 1, 3_000).await;
    nodes.cluster.pass(11_500).await;
    for id in ["expiring", "failing", "delayed"] {
        assert_eq!(nodes.execution(id).await["state"], "ready", "{id}");
    }
    assert_eq!(
        nodes.good(slow, &claim).await["leases"][0]["execution_id"],
        "waits"
    );
    let shown = get(&nodes, &format!("{SCHEDULES}/tick")).await;
    assert_eq!(shown["status"]["created_count"], 1);
    nodes.cluster.pass(70 * 60_000).await;
    let gone = format!("{EXECUTIONS}/old");
    nodes.ask(0, "GET", &gone, &Value::Null).await.must(404);
}

#[tokio::test(start_paused = true)]
async fn every_schedule_goes_on_after_every_change_of_leader() {
    let nodes = TwoNodeFixture::two(603).await;
    for n in 0..200 {
        let rule = json!({"rule": {"every": "10s"}, "queue": "q"});
        nodes.good(&format!("PUT {SCHEDULES}/s{n}"), &rule).await;
        nodes.cluster.pass(45).await;
    }
    let list = format!("{SCHEDULES}?page_size=1000");
    let created = || async {
        let found = items(&nodes, &list).await.into_iter();
        let count = |s: Value| s["status"]["created_count"].as_u64().expect("a number");
        found.map(count).collect::<Vec<_>>()
    };
    for n in 0..5 {
        fail_over(&nodes, (n + 1) % 2, 500 + n * 5_000).await;
        // Let the new leader catch up on missed occurrences first.
        nodes.cluster.pass(1_000).await;
        let before = created().await;
        nodes.cluster.pass(10_100).await;
        let after = created().await;
        assert_eq!(after.len(), 200);
        for (before, after) in before.iter().zip(&after) {
            assert!((1..=2).contains(&(after - before)), "{before} to {after}");
        }
    }
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_running_execution_still_blocks_its_schedule_after_a_leader_change() {
    let nodes = TwoNodeFixture::two(604).await;
    let body = json!({"rule": {"every": "10s"}, "queue": "q", "overlap": {"policy": "skip"}});
    let tick = format!("{SCHEDULES}/tick");
    nodes.good(&format!("PUT {tick}"), &body).await;
    let running = nodes.claim(0, "w", 1, 20_000).await[0].clone();
    for n in 0..20 {
        if n == 5 {
            fail_over(&nodes, 1, 2_000).await;
        }
        nodes.cluster.pass(3_000).await;
        let renewed = nodes.report("w", "renew", &[reference(&running)]).await;
        assert_eq!(renewed[0]["status"], "ok");
    }
    let records = items(&nodes, &format!("{tick}/occurrences")).await;
    let skips = records.iter().filter(|r| r["kind"] == "skipped");
    let mut missed = 0;
    for skip in skips {
        missed += skip["count"].as_u64().expect("a number");
        assert_eq!(
            (&skip["reason"], &skip["blocker"]),
            (&json!("overlap"), &running["execution_id"])
        );
    }
    assert_eq!((missed, records.len()), (6, 2), "{records:#?}");
    nodes.report("w", "complete", &[reference(&running)]).await;
    assert_eq!(nodes.claim(0, "w", 5, 10_500).await.len(), 1);
}

/// Fencing tokens only grow, so an external system that remembers the highest one can reject an earlier lease holder.
#[tokio::test(start_paused = true)]
async fn fencing_tokens_of_an_execution_and_of_a_key_only_grow() {
    let nodes = TwoNodeFixture::two(605).await;
    let key = "PUT /v1/tenants/default/keys/k";
    nodes.good(key, &json!({"max_leased": 1})).await;
    for id in ["a", "b"] {
        submit(
            &nodes,
            id,
            json!({"concurrency_key": "k", "retry": {"initial_backoff": "1s"}}),
        )
        .await;
    }
    let mut last: Option<Value> = None;
    for n in 0..5 {
        let lease = nodes.claim(n % 2, "w", 1, 20_000).await[0].clone();
        let token = |lease: &Value| lease["fencing_token"].as_u64().expect("an exact integer");
        if let Some(former) = last.replace(lease.clone()) {
            assert!(token(&lease) > token(&former));
            let late = nodes.report("w", "complete", &[reference(&former)]).await;
            assert_eq!(late[0]["status"], "lease_lost");
        }
        fail_over(&nodes, 1 - n as u64 % 2, 500).await;
    }
}

/// A job that renews its lease may run indefinitely. Only its own timeout ends it, and is given as the reason.
#[tokio::test(start_paused = true)]
async fn long_work_is_one_attempt_also_over_a_change_of_leader() {
    let nodes = Arc::new(TwoNodeFixture::two(606).await);
    submit(&nodes, "long", json!({})).await;
    let habits = WorkerSettings {
        lease_ms: 3_000,
        renew_ms: 1_000,
        ..WorkerSettings::taking(|_| 120_000)
    };
    let crew = WorkerPool::start(&nodes, 1, habits);
    nodes.cluster.pass(60_000).await;
    fail_over(&nodes, 1, 1_500).await;
    assert_eq!(nodes.execution("long").await["state"], "leased");
    assert_eq!(crew.until_done(1, 70_000).await[0].attempt, 1);

    submit(
        &nodes,
        "limited",
        json!({"queue": "other", "timeouts": {"attempt": "30s"}}),
    )
    .await;
    let claim = json!({"worker_id": "w", "lease_ms": 20_000});
    let found = nodes
        .good("POST /v1/queues/other/leases:claim", &claim)
        .await;
    let lease = reference(&found["leases"][0]);
    for _ in 0..2 {
        nodes.cluster.pass(14_000).await;
        assert_eq!(
            nodes
                .report("w", "renew", std::slice::from_ref(&lease))
                .await[0]["status"],
            "ok"
        );
    }
    nodes.cluster.pass(3_000).await;
    let told = nodes.report("w", "renew", &[lease]).await;
    assert_eq!(
        (&told[0]["status"], &told[0]["reason"]),
        (&json!("lease_lost"), &json!("attempt_timeout"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_pause_blocks_all_jobs_despite_leader_changes_and_worker_crashes() {
    let nodes = TwoNodeFixture::two(607).await;
    for n in 0..40 {
        submit(
            &nodes,
            &format!("e{n}"),
            json!({"retry": {"initial_backoff": "5s"}}),
        )
        .await;
    }
    let held = nodes.claim(0, "w", 10, 0).await;
    let why = json!({"reason": "the database moves"});
    nodes.good("POST /v1/queues/q:pause", &why).await;
    let ending = async {
        let items: Vec<Value> = held.iter().map(reference).collect();
        nodes.report("w", "complete", &items[..2]).await;
        nodes.report("w", "fail", &items[2..6]).await;
    };
    let (polled, ()) = tokio::join!(nodes.claim(1, "polls", 1, 9_000), ending);
    assert!(polled.is_empty());
    for n in 0..2 {
        fail_over(&nodes, 1 - n, 1_000).await;
        submit(&nodes, &format!("more{n}"), json!({})).await;
        nodes.cluster.pass(20_000).await;
        assert!(nodes.claim(0, "w", 10, 0).await.is_empty());
    }
    let paused = &get(&nodes, "/v1/queues/q").await["status"]["paused"];
    assert_eq!(paused["reason"], "the database moves");
    assert!(paused["since"].is_string() && paused["by"].is_string());
    nodes.cluster.pass(20_000).await;
    let stats = get(&nodes, "/v1/queues/q/stats").await;
    assert_eq!(stats["backlog"]["ready"], 40, "{stats}");
    nodes.good("POST /v1/queues/q:resume", &Value::Null).await;
    assert_eq!(nodes.claim(0, "w", 100, 1_000).await.len(), 40);
}

/// Edits and firing do not interleave: each execution uses exactly one definition, and no acknowledged edit is lost.
#[tokio::test(start_paused = true)]
async fn each_occurrence_runs_the_definition_that_was_there_when_it_came() {
    let nodes = TwoNodeFixture::two(608).await;
    let tick = format!("{SCHEDULES}/tick");
    let body = |payload: u64| json!({"rule": {"every": "1s"}, "queue": "q", "payload": payload});
    let mut shown = nodes.good(&format!("PUT {tick}"), &body(1)).await;
    for n in 2..=100_u64 {
        let mut next = body(n);
        next["revision"] = shown["revision"].clone();
        shown = nodes.good(&format!("PUT {tick}"), &next).await;
        assert_eq!(shown["generation"], n, "every edit counts");
        nodes.cluster.pass(170).await;
        if n % 40 == 0 {
            fail_over(&nodes, n / 40 % 2, 700).await;
        }
    }
    let ran = items(
        &nodes,
        &format!("{EXECUTIONS}?schedule=tick&view=full&page_size=100"),
    )
    .await;
    assert!(ran.len() >= 16, "{}", ran.len());
    let mut times: Vec<_> = ran
        .iter()
        .map(|e| e["nominal_at"].as_str().unwrap())
        .collect();
    times.sort_unstable();
    times.dedup();
    assert_eq!(times.len(), ran.len(), "no time runs twice");
    assert!(
        ran.iter().all(|e| e["payload"] == e["generation"]),
        "{ran:#?}"
    );
    nodes.cluster.check();
}

/// After many random faults, each skipped occurrence names an execution that really blocked it, and no job runs
/// forever.
#[tokio::test(start_paused = true)]
async fn lists_and_skip_reasons_are_correct_after_many_faults() {
    let nodes = TwoNodeFixture::two(609).await;
    for n in 0..20 {
        let body = json!({"rule": {"every": "2s"}, "queue": "q", "overlap": {"policy": "skip"}});
        nodes.good(&format!("PUT {SCHEDULES}/s{n}"), &body).await;
    }
    for round in 0..100 {
        for lease in nodes.claim(0, "w", 5, 0).await {
            let id = lease["execution_id"].as_str().expect("an id");
            match nodes.cluster.rng.below(4) {
                0 => drop(nodes.report("w", "complete", &[reference(&lease)]).await),
                1 => drop(
                    nodes
                        .good(
                            &format!("POST {EXECUTIONS}/{id}:cancel"),
                            &json!({"mode": "now"}),
                        )
                        .await,
                ),
                _ => {}
            }
        }
        nodes.cluster.pass(700).await;
        if round % 25 == 24 {
            fail_over(&nodes, round / 25 % 2, 3_000).await;
        }
    }
    nodes.cluster.pass(30_000).await;
    assert!(
        items(&nodes, &format!("{EXECUTIONS}?state=leased"))
            .await
            .is_empty()
    );
    for n in 0..20 {
        let schedule = format!("{SCHEDULES}/s{n}");
        let latest = items(&nodes, &format!("{schedule}/occurrences")).await;
        let skip = latest
            .iter()
            .find(|r| r["kind"] == "skipped")
            .expect("a skip");
        let blocker = nodes
            .execution(skip["blocker"].as_str().expect("a blocker"))
            .await;
        let is_open = ["ready", "backing_off"]
            .iter()
            .any(|state| blocker["state"] == *state);
        assert!(is_open, "{blocker:#}");
        let status = get(&nodes, &schedule).await["status"].clone();
        assert_eq!(status["open"]["total"], 1, "{status:#}");
        assert!(status["next"]["due_at"].is_string());
    }
    let stats = get(&nodes, "/v1/queues/q/stats").await;
    for state in ["waiting", "ready", "leased", "backing_off"] {
        let listed = items(
            &nodes,
            &format!("{EXECUTIONS}?state={state}&page_size=1000"),
        )
        .await;
        assert_eq!(stats["backlog"][state], listed.len(), "{state}");
    }
    nodes.cluster.check();
}
