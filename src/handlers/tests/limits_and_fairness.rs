//! Tests concurrency limits, rate limits, fairness and priority through the API. Includes bugs reported in other
//! schedulers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::simulated_workers::{CompletedJob, WorkerPool, WorkerSettings};
use super::two_nodes::{CLAIM, EXECUTIONS, TwoNodeFixture, reference};

const BATCH: &str = "POST /v1/tenants/default/executions:batch";

async fn nodes(seed: u64) -> Arc<TwoNodeFixture> {
    Arc::new(TwoNodeFixture::two(seed).await)
}

/// Submits `count` executions, built by `item`, to queue `q` for a tenant.
async fn submit(nodes: &TwoNodeFixture, tenant: &str, count: usize, item: impl Fn(usize) -> Value) {
    let all: Vec<usize> = (0..count).collect();
    for chunk in all.chunks(1_000) {
        let items = chunk.iter().map(|n| {
            let mut item = item(*n);
            item["queue"] = json!("q");
            item
        });
        let call = BATCH.replace("default", tenant);
        let body = json!({"items": items.collect::<Vec<_>>()});
        let answer = nodes.good(&call, &body).await;
        for item in answer["items"].as_array().unwrap() {
            assert_eq!(item["result"]["status"], 201, "{item}");
        }
    }
}

async fn ids_in(nodes: &TwoNodeFixture, state: &str) -> Vec<Value> {
    let target = format!("GET {EXECUTIONS}?state={state}&page_size=1000");
    let page = nodes.good(&target, &Value::Null).await;
    page["items"].as_array().unwrap().clone()
}

/// Waiting for a concurrency slot is not a failure: it uses no attempt and causes no backoff.
#[tokio::test(start_paused = true)]
async fn work_that_a_key_holds_back_neither_fails_nor_backs_off() {
    let nodes = nodes(100).await;
    let key = json!({"max_leased": 1});
    nodes.good("PUT /v1/tenants/default/keys/k", &key).await;
    submit(&nodes, "default", 200, |_| {
        let retry = json!({"max_attempts": 2, "initial_backoff": "60s"});
        json!({"kind": "a", "concurrency_key": "k", "retry": retry})
    })
    .await;
    let crew = WorkerPool::start(&nodes, 5, WorkerSettings::taking(|_| 10));
    let done = crew.until_done(200, 10_000).await;
    assert!(done.iter().all(|p| p.attempt == 1));
    assert_eq!(crew.most_at_once(), 1);
    let ended = ids_in(&nodes, "succeeded").await;
    assert_eq!(ended.len(), 200);
    for one in ended {
        assert_eq!(one["attempts"].as_array().unwrap().len(), 1, "{one}");
        assert_eq!(
            (&one["lease_losses"], &one["releases"]),
            (&json!(0), &json!(0))
        );
    }
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_is_freed_is_taken_at_once() {
    let nodes = nodes(101).await;
    let key = json!({"max_leased": 10});
    nodes.good("PUT /v1/tenants/default/keys/k", &key).await;
    submit(
        &nodes,
        "default",
        1_000,
        |_| json!({"kind": "a", "concurrency_key": "k"}),
    )
    .await;
    let crew = WorkerPool::start(&nodes, 20, WorkerSettings::taking(|_| 20));
    // 1,000 jobs of 20 ms, ten at a time, take two seconds. Each completion adds a log write of up to 3 ms.
    let done = crew.until_done(1_000, 4_000).await;
    assert_eq!(crew.most_at_once(), 10);
    for pair in done.windows(2) {
        assert!(pair[1].began <= pair[0].began + 200, "{pair:?}");
    }
    nodes.cluster.check();
}

/// A concurrency slot has no timeout of its own. It lasts as long as the lease is renewed.
#[tokio::test(start_paused = true)]
async fn a_slot_is_held_for_as_long_as_the_work_renews_its_lease() {
    let nodes = nodes(102).await;
    let key = json!({"max_leased": 3});
    nodes.good("PUT /v1/tenants/default/keys/k", &key).await;
    submit(
        &nodes,
        "default",
        20,
        |_| json!({"kind": "a", "concurrency_key": "k"}),
    )
    .await;
    let habits = WorkerSettings {
        lease_ms: 3_000,
        renew_ms: 1_000,
        ..WorkerSettings::taking(|_| 60_000)
    };
    let crew = WorkerPool::start(&nodes, 20, habits);
    nodes.cluster.pass(30_000).await;
    let shown = nodes
        .good("GET /v1/tenants/default/keys/k", &Value::Null)
        .await;
    // The leader picks only as many jobs as the concurrency key allows. The others stay `ready`, instead of moving to
    // the key's waiting list (`parked`).
    assert_eq!(
        (&shown["leased"], &shown["parked"], &shown["ready"]),
        (&json!(3), &json!(0), &json!(17))
    );
    let done = crew.until_done(20, 450_000).await;
    assert_eq!(crew.most_at_once(), 3);
    assert!(done.iter().all(|p| p.attempt == 1));
    nodes.cluster.check();
}

/// The backlog after an outage must not overload the services that the jobs call.
#[tokio::test(start_paused = true)]
async fn a_backlog_is_worked_off_within_the_queues_limit_and_a_new_limit_holds_soon() {
    let nodes = nodes(103).await;
    nodes
        .good("PUT /v1/queues/q", &json!({"max_leased": 20}))
        .await;
    submit(&nodes, "default", 1_000, |_| json!({"kind": "a"})).await;
    let crew = WorkerPool::start(&nodes, 60, WorkerSettings::taking(|_| 100));
    nodes.cluster.pass(2_000).await;
    assert_eq!(crew.most_at_once(), 20);
    nodes
        .good("PUT /v1/queues/q", &json!({"max_leased": 10}))
        .await;
    nodes.cluster.pass(1_000).await;
    crew.most_at_once();
    nodes.cluster.pass(1_000).await;
    assert_eq!(crew.most_at_once(), 10);
    let done = crew.until_done(1_000, 20_000).await;
    assert!(done.iter().all(|p| p.attempt == 1));
    assert!(ids_in(&nodes, "dead_lettered").await.is_empty());
    nodes.cluster.check();
}

/// Each job is submitted when the previous one ends, so any polling delay would add up.
#[tokio::test(start_paused = true)]
async fn an_idle_worker_gets_each_job_at_once_and_rarely_polls() {
    let nodes = nodes(104).await;
    let habits = WorkerSettings {
        lease_ms: 60_000,
        ..WorkerSettings::taking(|_| 5)
    };
    let crew = WorkerPool::start(&nodes, 1, habits);
    nodes.cluster.pass(60_000).await;
    let idle = crew.claims.load(Ordering::SeqCst);
    assert!(idle <= 5, "{idle} claims in an idle minute");
    let begin = crew.now();
    for n in 0..20 {
        nodes.submit(&format!("link-{n:02}")).await;
        crew.until_done(n + 1, 200).await;
    }
    let took = crew.now() - begin;
    assert!(took <= 20 * 50, "{took} ms");
}

/// A worker never gets more jobs than it has free slots, however many it asks for.
#[tokio::test(start_paused = true)]
async fn a_worker_gets_no_more_than_its_free_slots() {
    let nodes = nodes(105).await;
    submit(&nodes, "default", 50, |_| json!({"kind": "a"})).await;
    let claim = json!({"worker_id": "busy", "slots": 4, "max": 100, "wait_ms": 0});
    let first = nodes.good(&format!("POST {CLAIM}"), &claim).await;
    assert_eq!(first["leases"].as_array().unwrap().len(), 4);
    let again = nodes.good(&format!("POST {CLAIM}"), &claim).await;
    assert_eq!(again["leases"], json!([]));
    let crew = WorkerPool::start(&nodes, 2, WorkerSettings::taking(|_| 100));
    crew.until_done(46, 4_000).await;
    // Releasing an unstarted job uses no attempt.
    let unstarted = reference(&first["leases"][3]);
    nodes
        .report("busy", "release", std::slice::from_ref(&unstarted))
        .await;
    let done = crew.until_done(47, 500).await;
    let last = done.last().unwrap();
    assert_eq!(unstarted["execution_id"], json!(last.id));
    assert_eq!(last.attempt, 1);
}

/// One tenant's slow backlog must not fill all slots, neither by single claims nor by large ones.
#[tokio::test(start_paused = true)]
async fn slow_work_of_one_tenant_does_not_delay_quick_work_of_another() {
    for (workers, slots, max) in [(20, 1, 1), (1, 20, 50)] {
        let nodes = nodes(106 + u64::from(max)).await;
        nodes.good("PUT /v1/tenants/quick", &json!({})).await;
        submit(&nodes, "default", 1_500, |_| json!({"kind": "slow"})).await;
        let takes = |kind: &str| if kind == "slow" { 2_000 } else { 50 };
        let habits = WorkerSettings {
            slots,
            max,
            ..WorkerSettings::taking(takes)
        };
        let crew = WorkerPool::start(&nodes, workers, habits);
        nodes.cluster.pass(3_000).await;
        for _ in 0..50 {
            submit(&nodes, "quick", 1, |_| json!({"kind": "quick"})).await;
            nodes.cluster.pass(200).await;
        }
        nodes.cluster.pass(3_000).await;
        let mut late: Vec<u64> = crew.jobs_of("quick").map(|p| p.lateness_ms).collect();
        late.sort_unstable();
        assert_eq!(late.len(), 50, "{max}");
        assert!(late[47] <= 3_000, "{max}: p95 {} ms", late[47]);
    }
}

/// A small tenant does not have to wait until another tenant's large backlog is done.
#[tokio::test(start_paused = true)]
async fn a_flood_does_not_starve_a_small_tenant() {
    let nodes = nodes(108).await;
    for tenant in ["one", "hundred"] {
        nodes
            .good(&format!("PUT /v1/tenants/{tenant}"), &json!({}))
            .await;
    }
    submit(&nodes, "default", 5_000, |_| json!({"kind": "a"})).await;
    let crew = WorkerPool::start(&nodes, 10, WorkerSettings::taking(|_| 50));
    nodes.cluster.pass(2_000).await;
    let begin = crew.now();
    submit(&nodes, "one", 1, |_| json!({"kind": "b"})).await;
    nodes.cluster.pass(500).await;
    let started = crew.jobs_of("one").next().expect("it has run").began;
    assert!(started - begin <= 200, "{} ms", started - begin);
    let begin = crew.now();
    submit(&nodes, "hundred", 100, |_| json!({"kind": "c"})).await;
    submit(&nodes, "default", 500, |_| json!({"kind": "a"})).await;
    nodes.cluster.pass(3_000).await;
    let last = crew.jobs_of("hundred").map(|p| p.began).max().unwrap();
    assert_eq!(crew.jobs_of("hundred").count(), 100);
    let others = |p: &CompletedJob| (begin..=last).contains(&p.began);
    let others = crew.jobs_of("default").filter(others).count();
    assert!(
        others <= 130,
        "{others} of the flood before the last of a hundred"
    );
}

/// Claims up to seven executions and returns their ids. If `fresh` is set, returns only first attempts.
async fn claimed(nodes: &TwoNodeFixture, fresh: bool) -> Vec<String> {
    let mut leases = nodes.claim(0, "w", 7, 0).await;
    assert!(!leases.is_empty(), "there is no more work");
    leases.retain(|l| !fresh || l["attempt"] == 1);
    let id = |l: &Value| l["execution_id"].as_str().unwrap().to_owned();
    leases.iter().map(id).collect()
}

/// Jobs are ordered by priority, then due time, then creation. Jobs that become due later are sorted in by the same
/// rule.
#[tokio::test(start_paused = true)]
async fn work_is_granted_in_the_order_of_priority_due_time_and_creation() {
    let nodes = nodes(109).await;
    let now = nodes.cluster.leader().await;
    let now = now.now();
    let dice = |below: u64| nodes.cluster.rng.below(below);
    let mut expected = Vec::new();
    let mut items = Vec::new();
    for n in 0..1_000 {
        // Use only ten different delays, so that many due times are equal. One job in ten is due in half a minute.
        let late = dice(10) * 1_000;
        let is_later = dice(10) == 0;
        let due = match is_later {
            true => now.plus(punctual_base::time::Millis(30_000 + late)),
            false => now.minus(punctual_base::time::Millis(late)),
        };
        let priority = (dice(6) > 0).then(|| dice(10));
        let id = format!("e{n:04}");
        expected.push((is_later, 9 - priority.unwrap_or(5), due, id.clone()));
        items.push(json!({"execution_id": id, "kind": "a", "due_at": due.to_rfc3339(), "priority": priority}));
    }
    submit(&nodes, "default", 1_000, |n| items[n].clone()).await;
    let mut got = Vec::new();
    while got.len() < 350 {
        got.extend(claimed(&nodes, false).await);
    }
    let mut due: Vec<_> = expected.iter().filter(|e| !e.0).collect();
    due.sort_unstable();
    assert_eq!(
        got,
        due[..got.len()]
            .iter()
            .map(|e| e.3.clone())
            .collect::<Vec<_>>()
    );
    let first = got.len();
    nodes.cluster.pass(41_000).await;
    // The earlier leases have expired and will be retried, so compare only first attempts.
    let mut rest: Vec<_> = due.split_off(first);
    rest.extend(expected.iter().filter(|e| e.0));
    rest.sort_unstable_by_key(|e| (e.1, e.2, &e.3));
    got.clear();
    while got.len() < rest.len() {
        got.extend(claimed(&nodes, true).await);
    }
    assert_eq!(got, rest.iter().map(|e| e.3.clone()).collect::<Vec<_>>());
}

/// `max_pending` counts the waiting jobs of all concurrency keys, and rejects only new submissions.
#[tokio::test(start_paused = true)]
async fn max_pending_counts_every_key_and_never_rejects_a_retry() {
    let nodes = nodes(110).await;
    nodes
        .good("PUT /v1/queues/q", &json!({"max_pending": 100}))
        .await;
    let one = |n: usize| {
        json!({"kind": "a", "queue": "q", "concurrency_key": format!("k{}", n % 50), "execution_id": format!("e{n}"),
               "retry": {"initial_backoff": "0s"}})
    };
    let bodies: Vec<Value> = (0..150).map(one).collect();
    let calls = bodies
        .iter()
        .map(|body| nodes.ask(0, "POST", EXECUTIONS, body));
    let answers = futures::future::join_all(calls).await;
    let refused: Vec<_> = answers.iter().filter(|a| a.status != 201).collect();
    assert_eq!(refused.len(), 50);
    for answer in refused {
        assert_eq!((answer.status, answer.code()), (429, "quota_exceeded"));
        let named = [&answer.body["limit"], &answer.body["current"]];
        assert_eq!(named, [&json!(100), &json!(100)]);
    }
    let held = nodes.claim(0, "w", 20, 1_000).await;
    let items: Vec<Value> = held.iter().map(reference).collect();
    nodes.report("w", "complete", &items[1..]).await;
    let more: Vec<Value> = (200..225).map(one).collect();
    let batch = nodes.good(BATCH, &json!({"items": more})).await;
    let statuses = batch["items"].as_array().unwrap().iter();
    let statuses: Vec<_> = statuses.map(|i| i["result"]["status"].clone()).collect();
    assert_eq!(statuses.iter().filter(|s| **s == 201).count(), 20);
    assert_eq!(statuses.iter().filter(|s| **s == 429).count(), 5);
    // The job that is still leased fails, and is retried although the queue is full.
    nodes.report("w", "fail", &items[..1]).await;
    let stats = nodes.good("GET /v1/queues/q/stats", &Value::Null).await;
    let backlog = ["ready", "parked"].map(|k| stats["backlog"][k].as_u64().unwrap());
    assert_eq!(backlog.iter().sum::<u64>(), 101, "{stats}");
    let rule = json!({"rule": {"every": "1s"}, "queue": "q"});
    let schedule = "/v1/tenants/default/schedules/tick";
    nodes.good(&format!("PUT {schedule}"), &rule).await;
    nodes.cluster.pass(3_500).await;
    let shown = nodes.good(&format!("GET {schedule}"), &Value::Null).await;
    let status = &shown["status"];
    assert_eq!(
        (&status["created_count"], &status["open"]["total"]),
        (&json!(0), &json!(0))
    );
    assert!(
        status["totals"]["skipped"]["quota"].as_u64() >= Some(3),
        "{status}"
    );
    nodes.cluster.check();
}

/// A rate limit delays jobs without failing them, and a leader change loses no waiting job.
#[tokio::test(start_paused = true)]
async fn a_rate_spaces_work_out_without_attempts_or_losses() {
    for (count, per_second, elect) in [(60, 2, false), (300, 10, true)] {
        let nodes = nodes(111 + count).await;
        let rate = json!({"rate": {"count": per_second, "per": "1s"}});
        nodes.good("PUT /v1/queues/q", &rate).await;
        let total = usize::try_from(count).unwrap();
        submit(&nodes, "default", total, |_| {
            let retry = json!({"initial_backoff": "5m", "max_backoff": "5m", "jitter": 0});
            json!({"kind": "a", "retry": retry})
        })
        .await;
        let crew = WorkerPool::start(&nodes, 20, WorkerSettings::taking(|_| 10));
        nodes.cluster.pass(10_000).await;
        if elect {
            nodes.cluster.elect(1);
        }
        let stats = nodes.good("GET /v1/queues/q/stats", &Value::Null).await;
        let open: u64 = ["waiting", "ready", "parked", "leased", "backing_off"]
            .map(|k| stats["backlog"][k].as_u64().unwrap())
            .iter()
            .sum();
        let ended = ids_in(&nodes, "succeeded").await.len();
        assert_eq!(ended + usize::try_from(open).unwrap(), total);
        let done = crew.until_done(total, 25_000).await;
        let took = done.last().unwrap().began;
        assert!((27_000..=33_000).contains(&took), "{count}: {took} ms");
        assert!(done.iter().all(|p| p.attempt == 1));
        nodes.cluster.check();
    }
}
