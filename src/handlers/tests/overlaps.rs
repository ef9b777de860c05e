//! Tests the overlap policies that make an occurrence wait for an earlier run.

use serde_json::{Value, json};

use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};

const SCHEDULE: &str = "/v1/tenants/default/schedules/s";

/// Creates a schedule that fires every ten seconds, and keeps its first run leased for 35 s. Returns that lease.
async fn busy(nodes: &TwoNodeFixture, overlap: Value) -> Value {
    let body = json!({"rule": {"every": "10s"}, "queue": "q", "overlap": overlap});
    nodes.good(&format!("PUT {SCHEDULE}"), &body).await;
    let lease = nodes.claim(0, "w", 1, 20_000).await[0].clone();
    for _ in 0..7 {
        nodes.cluster.pass(5_000).await;
        nodes.report("w", "renew", &[reference(&lease)]).await;
    }
    lease
}

async fn skips(nodes: &TwoNodeFixture) -> Value {
    let shown = nodes.good(&format!("GET {SCHEDULE}"), &Value::Null).await;
    shown["status"]["totals"]["skipped"]["overlap"].clone()
}

#[tokio::test(start_paused = true)]
async fn buffered_occurrences_run_one_after_the_other() {
    let nodes = TwoNodeFixture::two(510).await;
    let overlap = json!({"policy": "buffer", "buffer": 2, "drop": "oldest"});
    let first = busy(&nodes, overlap.clone()).await;
    let shown = nodes.good(&format!("GET {SCHEDULE}"), &Value::Null).await;
    for name in ["policy", "buffer", "drop"] {
        assert_eq!(shown["overlap"][name], overlap[name]);
    }
    assert_eq!(skips(&nodes).await, 1, "three came, two wait");
    assert!(nodes.claim(0, "w", 5, 0).await.is_empty());
    nodes.report("w", "complete", &[reference(&first)]).await;
    let second = nodes.claim(0, "w", 5, 1_000).await;
    assert_eq!(second.len(), 1, "one after the other");
    assert!(second[0]["nominal_at"].as_str() > first["nominal_at"].as_str());
    let trigger = format!("{SCHEDULE}:trigger");
    let by_hand = nodes.ask(0, "POST", &trigger, &Value::Null).await.must(201);
    let id = by_hand.body["execution_id"].as_str().unwrap();
    assert_eq!(nodes.execution(id).await["state"], "waiting");
    let now = format!("{EXECUTIONS}/{id}:retry_now");
    let held = nodes.ask(1, "POST", &now, &Value::Null).await.must(409);
    assert_eq!(
        (held.code(), &held.body["blocker"]),
        ("overlap", &second[0]["execution_id"])
    );
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn the_newest_occurrence_replaces_the_running_execution() {
    let nodes = TwoNodeFixture::two(511).await;
    let first = busy(&nodes, json!({"policy": "cancel_running"})).await;
    let told = nodes.report("w", "renew", &[reference(&first)]).await;
    assert_eq!(told[0]["cancel_requested"], true);
    assert_eq!(skips(&nodes).await, 2, "only the newest waits");
    nodes.report("w", "fail", &[reference(&first)]).await;
    let id = first["execution_id"].as_str().unwrap();
    let ended = nodes.execution(id).await;
    assert_eq!(
        (&ended["state"], &ended["cancel"]["by"]),
        (&json!("cancelled"), &json!("schedule"))
    );
    assert_eq!(nodes.claim(0, "w", 5, 1_000).await.len(), 1);
    nodes.cluster.check();
}

/// Unclaimed executions move with their schedule to a new queue. Otherwise one left in a queue without workers would
/// block later runs.
#[tokio::test(start_paused = true)]
async fn unclaimed_executions_move_to_a_new_queue_with_their_schedule() {
    let nodes = TwoNodeFixture::two(512).await;
    let put = format!("PUT {SCHEDULE}");
    let skipping = json!({"policy": "skip"});
    let mut body = json!({"rule": {"every": "10s"}, "queue": "deserted", "overlap": skipping});
    nodes.good(&put, &body).await;
    nodes.cluster.pass(25_000).await;
    assert_eq!(skips(&nodes).await, 1, "the first one is in the way");
    body["queue"] = json!("q");
    nodes.good(&put, &body).await;
    let moved = nodes.claim(0, "w", 5, 0).await;
    assert_eq!(moved.len(), 1);
    let stats = nodes
        .good("GET /v1/queues/deserted/stats", &Value::Null)
        .await;
    assert_eq!(stats["backlog"]["ready"], 0, "{stats:#}");
    // A running execution stays in its queue.
    body["queue"] = json!("deserted");
    nodes.good(&put, &body).await;
    let id = moved[0]["execution_id"].as_str().unwrap();
    assert_eq!(nodes.execution(id).await["queue"], "q");
    let done = nodes.report("w", "complete", &[reference(&moved[0])]).await;
    assert_eq!(done[0]["state"], "succeeded");
    nodes.cluster.check();
}

/// With `buffer_one`, one occurrence waits and the others are skipped, even during a long run and a leader change.
#[tokio::test(start_paused = true)]
async fn one_occurrence_waits_for_the_one_that_runs_and_no_more() {
    let nodes = TwoNodeFixture::two(513).await;
    let body = json!({"rule": {"every": "2s"}, "queue": "q", "overlap": {"policy": "buffer_one"}});
    nodes.good(&format!("PUT {SCHEDULE}"), &body).await;
    let first = nodes.claim(0, "w", 5, 3_000).await;
    for n in 0..7 {
        if n == 4 {
            nodes.cluster.elect(1);
            nodes.cluster.leader().await;
        }
        nodes.cluster.pass(3_000).await;
        let shown = nodes.good(&format!("GET {SCHEDULE}"), &Value::Null).await;
        assert_eq!(shown["status"]["open"]["total"], 2, "{shown:#}");
        nodes.report("w", "renew", &[reference(&first[0])]).await;
    }
    assert!(skips(&nodes).await.as_u64() >= Some(9));
    nodes.report("w", "complete", &[reference(&first[0])]).await;
    let second = nodes.claim(0, "w", 5, 0).await;
    assert_eq!(second.len(), 1);
    let at = |lease: &Value| {
        let text = lease["nominal_at"].as_str().expect("an instant");
        punctual_base::time::Timestamp::parse_rfc3339(text).expect("an instant")
    };
    let apart = at(&second[0]).since(at(&first[0]));
    assert_eq!(apart.0, 2_000, "it is the first that came");
    nodes
        .report("w", "complete", &[reference(&second[0])])
        .await;
    assert_eq!(nodes.claim(0, "w", 5, 2_100).await.len(), 1);
    nodes.cluster.check();
}

#[tokio::test]
async fn the_documented_policies_are_accepted() {
    let node = crate::testing::TestNode::leading();
    let path = "/v1/tenants/default/schedules/s";
    node.ask("PUT", path, r#"{"rule":{"every":"1h"}}"#)
        .await
        .must(201);
    for rest in include_str!("../../../docs/concepts/schedule-policies.md")
        .split("echo '")
        .skip(1)
    {
        let (patch, _) = rest.split_once('\'').expect("the end of the example");
        node.ask("PATCH", path, patch).await.must(200);
    }
    let shown = node.ask("GET", path, "").await.body;
    assert_eq!(
        [&shown["misfire"]["policy"], &shown["overlap"]["policy"]],
        ["fire_all", "buffer"]
    );
}
