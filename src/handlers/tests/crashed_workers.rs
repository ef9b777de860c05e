//! Tests that a job that crashes its worker takes no other job with it, and what a worker learns about a lost lease.

use serde_json::{Value, json};

use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::each;

/// Longer than the fixture's leases.
const EXPIRY_MS: u64 = 12_000;

async fn submit(nodes: &TwoNodeFixture, id: &str, attempts: u32, mut body: Value) {
    body["execution_id"] = json!(id);
    body["kind"] = json!("a");
    body["retry"]["max_attempts"] = json!(attempts);
    body["retry"]["initial_backoff"] = json!("0s");
    if body["queue"].is_null() {
        body["queue"] = json!("q");
    }
    nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
}

async fn claim_from(nodes: &TwoNodeFixture, queue: &str, worker: &str, wait_ms: u64) -> Vec<Value> {
    let body = json!({"worker_id": worker, "max": 100, "wait_ms": wait_ms, "lease_ms": 10_000});
    let response = nodes
        .good(&format!("POST /v1/queues/{queue}/leases:claim"), &body)
        .await;
    response["leases"].as_array().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn only_the_jobs_that_kill_their_worker_become_dead_letters() {
    for (attempts, killer_attempts, options, reason) in [
        (15, 15, json!({}), "poison"),
        (2, 15, json!({}), "poison"),
        (2, 2, json!({}), "attempts_exhausted"),
        (
            15,
            5,
            json!({"timeouts": {"attempt": "5s"}}),
            "attempts_exhausted",
        ),
    ] {
        let nodes = TwoNodeFixture::two(1).await;
        for (id, killer) in [("a", "killer-1"), ("b", "killer-2")] {
            submit(&nodes, id, attempts, json!({})).await;
            submit(&nodes, killer, killer_attempts, options.clone()).await;
        }
        for round in 0..10 {
            let worker = format!("w{round}");
            let leases = claim_from(&nodes, "q", &worker, 500).await;
            let is_killed = each(&leases, "execution_id")
                .iter()
                .any(|id| id.starts_with("killer"));
            for lease in leases.iter().filter(|_| !is_killed) {
                nodes.report(&worker, "complete", &[reference(lease)]).await;
            }
            nodes.cluster.pass(EXPIRY_MS).await;
        }
        for (id, reason) in [
            ("a", "completed"),
            ("b", "completed"),
            ("killer-1", reason),
            ("killer-2", reason),
        ] {
            assert_eq!(
                nodes.execution(id).await["final_reason"],
                reason,
                "{id} {attempts} {killer_attempts}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_deciding_attempt_runs_apart_and_other_jobs_pass_it() {
    let nodes = TwoNodeFixture::two(2).await;
    for n in 0..20 {
        submit(&nodes, &format!("e{n:02}"), 15, json!({})).await;
    }
    for worker in ["first", "second"] {
        assert_eq!(claim_from(&nodes, "q", worker, 500).await.len(), 20);
        nodes.cluster.pass(EXPIRY_MS).await;
    }
    let (one, two) = tokio::join!(
        claim_from(&nodes, "q", "w", 500),
        claim_from(&nodes, "q", "w", 500)
    );
    assert_eq!(one.len() + two.len(), 1);
    // A new leader reads the suspects from the store.
    nodes.cluster.elect(1);
    nodes.cluster.leader().await;
    submit(&nodes, "new", 1, json!({})).await;
    assert_eq!(
        each(&claim_from(&nodes, "q", "w", 500).await, "execution_id"),
        ["new"]
    );
    assert_eq!(claim_from(&nodes, "q", "other", 500).await.len(), 1);
}

/// Lets the job `unlucky` lose three leases, each time beside another job that has only one attempt.
async fn crash_three_times(nodes: &TwoNodeFixture, neighbour_expires_first: bool) {
    submit(nodes, "unlucky", 15, json!({})).await;
    for round in 0..3 {
        submit(nodes, &format!("bad-{round}"), 1, json!({"queue": "r"})).await;
        let mut pools = [("q", "aaaaaaaa"), ("r", "bbbbbbbb")];
        pools.rotate_left(usize::from(neighbour_expires_first));
        for (queue, pool) in pools {
            let worker = format!("host-{round}-{pool}");
            assert_eq!(claim_from(nodes, queue, &worker, 500).await.len(), 1);
            nodes.cluster.pass(2_000).await;
        }
        nodes.cluster.pass(EXPIRY_MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_is_poison_only_if_it_loses_a_lease_alone() {
    for (neighbour_expires_first, reason) in
        [(true, "completed"), (false, "completed"), (true, "poison")]
    {
        let nodes = TwoNodeFixture::two(5).await;
        crash_three_times(&nodes, neighbour_expires_first).await;
        submit(&nodes, "urgent", 1, json!({"priority": 9})).await;
        let alone = claim_from(&nodes, "q", "w", 500).await;
        assert_eq!(each(&alone, "execution_id"), ["unlucky"]);
        assert!(claim_from(&nodes, "q", "w", 500).await.is_empty());
        assert_eq!(claim_from(&nodes, "q", "other", 500).await.len(), 1);
        if reason == "completed" {
            nodes.report("w", "complete", &[reference(&alone[0])]).await;
        }
        nodes.cluster.pass(EXPIRY_MS).await;
        assert_eq!(nodes.execution("unlucky").await["final_reason"], reason);
    }
}

#[tokio::test(start_paused = true)]
async fn one_busy_worker_pauses_briefly_for_a_job_that_must_run_alone() {
    let nodes = TwoNodeFixture::two(6).await;
    crash_three_times(&nodes, true).await;
    let mut long = Vec::new();
    for worker in ["w", "other"] {
        submit(&nodes, worker, 1, json!({"queue": "r"})).await;
        let body = json!({"worker_id": worker, "wait_ms": 500, "lease_ms": 120_000});
        long.push(reference(
            &nodes.good("POST /v1/queues/r/leases:claim", &body).await["leases"][0],
        ));
    }
    submit(&nodes, "first", 1, json!({})).await;
    assert!(claim_from(&nodes, "q", "w", 20_000).await.is_empty());
    assert_eq!(
        each(&claim_from(&nodes, "q", "other", 500).await, "execution_id"),
        ["first"]
    );
    submit(&nodes, "second", 1, json!({})).await;
    let resumed = claim_from(&nodes, "q", "w", 20_000).await;
    assert_eq!(each(&resumed, "execution_id"), ["second"]);
    let finishing = async {
        nodes.cluster.pass(1_000).await;
        let why = nodes
            .good(&format!("GET {EXECUTIONS}/unlucky:explain"), &Value::Null)
            .await;
        assert!(why.to_string().contains("must run alone"), "{why}");
        nodes
            .report("w", "complete", &[long[0].clone(), reference(&resumed[0])])
            .await;
    };
    let (alone, ()) = tokio::join!(claim_from(&nodes, "q", "w", 5_000), finishing);
    assert_eq!(each(&alone, "execution_id"), ["unlucky"]);
}

#[tokio::test(start_paused = true)]
async fn a_suspect_waits_for_one_in_another_pool_of_the_same_process() {
    let nodes = TwoNodeFixture::two(3).await;
    for queue in ["q", "r"] {
        submit(&nodes, queue, 2, json!({"queue": queue})).await;
        claim_from(&nodes, queue, "crashed", 500).await;
    }
    nodes.cluster.pass(EXPIRY_MS).await;
    let held = claim_from(&nodes, "q", "db-1-77-aaaaaaaa.0f", 500).await;
    let finishing = async {
        nodes.cluster.pass(1_000).await;
        let why = nodes
            .good(&format!("GET {EXECUTIONS}/r:explain"), &Value::Null)
            .await;
        assert!(why.to_string().contains("may have crashed"), "{why}");
        nodes
            .report("db-1-77-aaaaaaaa.0f", "complete", &[reference(&held[0])])
            .await;
    };
    let (next, ()) = tokio::join!(
        claim_from(&nodes, "r", "db-1-77-bbbbbbbb.0f", 5_000),
        finishing
    );
    assert_eq!(each(&next, "execution_id"), ["r"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_report_says_whether_the_job_has_finished() {
    for late_ms in [2_000, 5_000] {
        for (attempts, retry, reason) in [
            (1, json!({}), json!("attempts_exhausted")),
            (9, json!({"max_elapsed": "1s"}), json!("max_elapsed")),
            (9, json!({}), Value::Null),
        ] {
            let nodes = TwoNodeFixture::two(4).await;
            submit(
                &nodes,
                "e",
                attempts,
                json!({"retry": retry, "timeouts": {"attempt": "2s"}}),
            )
            .await;
            let report = [reference(&claim_from(&nodes, "q", "w", 500).await[0])];
            nodes.cluster.pass(late_ms).await;
            let own = nodes.report("w", "fail", &report).await.remove(0);
            assert_eq!(
                (&own["reason"], &own["final_reason"]),
                (&json!("attempt_timeout"), &reason)
            );
            assert!(nodes.report("other", "fail", &report).await[0]["final_reason"].is_null());
        }
    }
}
