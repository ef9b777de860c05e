//! Tests throttles (temporary limits) and gradual ramp-ups on the cluster, tenants, queues, concurrency keys and job
//! kinds.

use std::sync::Arc;

use serde_json::{Value, json};

use super::job_selection::{KEY, docs_example};
use super::simulated_workers::{WorkerPool, WorkerSettings};
use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::TestNode;

const LEVELS: [(&str, &str); 5] = [
    ("cluster", "/v1/cluster"),
    ("tenant", "/v1/tenants/default"),
    ("queue", "/v1/queues/q"),
    ("key", KEY),
    ("kind", "/v1/kinds/a"),
];

#[tokio::test(start_paused = true)]
async fn a_throttle_ends_by_itself_and_the_standing_limit_holds_again() {
    for (level, path) in &LEVELS[..4] {
        let nodes = TwoNodeFixture::two(920).await;
        nodes
            .good("PUT /v1/queues/q", &json!({"max_leased": 4}))
            .await;
        nodes.add("e", 9, &json!({"concurrency_key": "db"})).await;
        let mut throttle = docs_example("Throttles");
        throttle["until"] = json!(nodes.in_secs(30));
        nodes.good(&format!("PUT {path}/throttle"), &throttle).await;
        nodes.fail_over().await;
        let held = nodes.expect_claims(&["e-0", "e-1"]).await;
        assert_eq!(nodes.waiting_for("e-2").await, format!("{level}_throttle"));
        nodes.report("w", "complete", &held[..1]).await;
        nodes.expect_claims(&["e-2"]).await;
        let listed = async || nodes.good("GET /v1/throttles", &Value::Null).await["items"].clone();
        assert_eq!(listed().await[0]["status"]["scope"], *level);
        let rest = nodes.claim(0, "w", 9, 60_000).await;
        assert_eq!(rest.len(), 2, "{level}");
        assert!((30_000..30_100).contains(&rest[0]["lateness_ms"].as_u64().unwrap()));
        assert_eq!(listed().await, json!([]));
        assert_eq!(nodes.rejected_grants(), 0.0, "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_ramp_doubles_its_rate_after_a_resume_and_after_a_timed_pause() {
    for (n, (level, path)) in LEVELS.into_iter().enumerate() {
        let nodes = Arc::new(TwoNodeFixture::two(921).await);
        nodes.add("e", 150, &json!({"concurrency_key": "db"})).await;
        let mut ramp = docs_example("Resuming slowly");
        if n % 2 == 0 {
            ramp["until"] = json!(nodes.in_secs(60));
            nodes.good(&format!("POST {path}:pause"), &ramp).await;
            nodes.cluster.pass(60_000).await;
        } else {
            nodes
                .good(&format!("POST {path}:pause"), &Value::Null)
                .await;
            nodes.good(&format!("POST {path}:resume"), &ramp).await;
        }
        let habits = WorkerSettings {
            slots: 20,
            max: 20,
            ..WorkerSettings::taking(|_| 1)
        };
        let done = WorkerPool::start(&nodes, 3, habits)
            .until_done(150, 42_000)
            .await;
        for (step, wanted) in (0..).zip([10, 20, 40]) {
            let count = done
                .iter()
                .filter(|piece| piece.began / 10_000 == step)
                .count();
            assert!(count.abs_diff(wanted) <= 1, "{level}, step {step}: {count}");
        }
        assert_eq!(nodes.rejected_grants(), 0.0, "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn queues_take_turns_at_a_slot_that_they_share() {
    for path in ["/v1/cluster/throttle", "/v1/tenants/default"] {
        let nodes = TwoNodeFixture::two(922).await;
        nodes
            .good(&format!("PUT {path}"), &json!({"max_leased": 1}))
            .await;
        for queue in ["q", "r"] {
            nodes.add(queue, 3, &json!({"queue": queue})).await;
        }
        let order = parking_lot::Mutex::new(String::new());
        let work = async |queue: &str| {
            let claimed = nodes
                .good(
                    "POST /v1/leases:claim",
                    &json!({"worker_id": "w", "queues": [queue]}),
                )
                .await;
            order.lock().push_str(queue);
            nodes.cluster.pass(100).await;
            nodes
                .report("w", "complete", &[reference(&claimed["leases"][0])])
                .await;
        };
        futures::future::join_all(["q", "q", "q", "r", "r", "r"].map(work)).await;
        assert_eq!(*order.lock(), "qrqrqr", "{path}");
    }
}

#[tokio::test]
async fn invalid_settings_are_rejected_with_their_field() {
    let node = TestNode::leading();
    let behind = r#"{"kind":"a","after":["x"],"unique":{"key":"k","on_conflict":"buffer_one"}}"#;
    for (method, path, body, pointer) in [
        (
            "PUT",
            "/v1/kinds/a/throttle",
            r#"{"max_leased":1}"#,
            "/max_leased",
        ),
        (
            "PUT",
            "/v1/cluster/throttle",
            r#"{"until":"2099-01-01T00:00:00Z"}"#,
            "/until",
        ),
        (
            "PUT",
            "/v1/cluster/throttle",
            r#"{"max_leased":1,"until":"2001-01-01T00:00:00Z"}"#,
            "/until",
        ),
        ("POST", "/v1/cluster:pause", r#"{"ramp":"1m"}"#, "/ramp"),
        (
            "POST",
            EXECUTIONS,
            r#"{"kind":"a","key_slots":2}"#,
            "/key_slots",
        ),
        (
            "POST",
            EXECUTIONS,
            r#"{"kind":"a","prefers":{}}"#,
            "/prefers/labels",
        ),
        ("POST", EXECUTIONS, behind, "/unique/on_conflict"),
        (
            "POST",
            "/v1/tenants/default/dead-letters:discard",
            "{}",
            "/execution_ids",
        ),
    ] {
        assert_eq!(
            node.ask(method, path, body).await.must(422).pointer(),
            pointer
        );
    }
}

#[tokio::test]
async fn throttles_are_limited_in_number_and_expired_ones_do_not_count() {
    let node = TestNode::leading();
    let timed = r#"{"rate":{"count":1,"per":"1s"},"until":"2026-03-01T09:00:00Z"}"#;
    for n in 0..1_000 {
        node.ask("PUT", &format!("/v1/kinds/k{n}/throttle"), timed)
            .await
            .must(200);
    }
    assert_eq!(node.pages("/v1/throttles", 400).await.len(), 1_000);
    let one_more = || node.ask("PUT", "/v1/cluster/throttle", r#"{"max_leased":1}"#);
    assert_eq!(one_more().await.must(403).code(), "quota_reached");
    node.wait(punctual_base::time::Millis::hours(1));
    one_more().await.must(200);
}
