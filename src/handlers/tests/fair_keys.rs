//! Tests a queue's `fair_keys` and `rate_per_key`. The examples come from docs/concepts/fairness.md.

use serde_json::{Value, json};

use super::job_selection::{KEY, docs_example};
use super::two_nodes::TwoNodeFixture;

const PUT: &str = "PUT /v1/queues/q";

#[tokio::test(start_paused = true)]
async fn waiting_jobs_take_turns_while_the_option_is_set() {
    for (is_fair, fails_over) in [(true, false), (true, true), (false, false)] {
        let nodes = TwoNodeFixture::two(940).await;
        nodes.add("a", 3, &json!({"concurrency_key": "a"})).await;
        nodes.add("none", 2, &json!({})).await;
        nodes.add("c", 1, &json!({"concurrency_key": "c"})).await;
        nodes
            .good(PUT, &docs_example("Fair turns among keys"))
            .await;
        if fails_over {
            nodes.fail_over().await;
        }
        let mut order = ["a-0", "none-0", "c-0", "a-1", "none-1", "a-2"];
        if !is_fair {
            nodes.good(PUT, &json!({})).await;
            order = ["a-0", "a-1", "a-2", "none-0", "none-1", "c-0"];
        }
        let of_queue = nodes.good("GET /v1/queues/q:explain", &Value::Null).await;
        for explained in [of_queue, nodes.execution("c-0:explain").await] {
            let notes = explained["notes"].to_string();
            assert_eq!(notes.contains("fair_keys"), is_fair, "{notes}");
        }
        nodes.expect_claims(&order).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_uses_the_queue_rate_unless_it_has_its_own() {
    let nodes = TwoNodeFixture::two(941).await;
    nodes.good(PUT, &docs_example("A rate for every key")).await;
    let own = json!({"rate": {"count": 1, "per": "1h", "burst": 3}});
    nodes.good(&format!("PUT {KEY}"), &own).await;
    for key in ["a", "db"] {
        nodes.add(key, 9, &json!({"concurrency_key": key})).await;
    }
    nodes.add("n", 3, &json!({})).await;
    let at_once = ["a-0", "a-1", "db-0", "db-1", "db-2", "n-0", "n-1", "n-2"];
    nodes.expect_claims(&at_once).await;
    assert_eq!(nodes.rejected_grants(), 0.0);
    nodes.fail_over().await;
    nodes.expect_claims(&[]).await;
    assert_eq!(nodes.waiting_for("a-2").await, "queue_key_rate");
    nodes.cluster.pass(60_000).await;
    nodes.expect_claims(&["a-2"]).await;
}

#[tokio::test(start_paused = true)]
async fn explain_adds_up_the_keys_that_one_setting_blocks() {
    let rate = json!({"count": 1, "per": "1h"});
    for (setting, limit) in [("rate_per_key", rate), ("max_leased_per_key", json!(1))] {
        let nodes = TwoNodeFixture::two(943).await;
        nodes.good(PUT, &json!({setting: limit})).await;
        nodes.good(&format!("POST {KEY}:pause"), &json!({})).await;
        for key in ["db", "a", "b"] {
            nodes.add(key, 3, &json!({"concurrency_key": key})).await;
        }
        let claim = json!({"worker_id": "w", "request_id": "r", "max": 9, "lease_ms": 60_000, "wait_ms": 1_000});
        let claimed = nodes.good("POST /v1/queues/q/leases:claim", &claim).await;
        assert_eq!(claimed["leases"].as_array().unwrap().len(), 2);
        let explain = async || nodes.good("GET /v1/queues/q:explain", &Value::Null).await;
        let summary = format!("4 ready executions wait: the queue's {setting} limits their keys");
        assert_eq!(explain().await["summary"], summary);
        for key in (0..50).map(|n| format!("k{n}")) {
            nodes.add(&key, 1, &json!({"concurrency_key": key})).await;
        }
        let notes = explain().await["notes"].to_string();
        assert!(notes.contains("only the 50 largest groups"), "{notes}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_by_an_older_client_keeps_the_settings_that_it_lacks() {
    let nodes = TwoNodeFixture::two(942).await;
    let both = json!({"fair_keys": true, "rate_per_key": {"count": 1, "per": "1s"}});
    let created = nodes.good(PUT, &both).await;
    let mut old: punctual_wire::Queue = serde_json::from_value(created.clone()).unwrap();
    old.max_leased = Some(3);
    let edited = nodes.good(PUT, &json!(old)).await;
    assert_eq!(edited["max_leased"], 3);
    assert_eq!(edited["fair_keys"], true);
    assert_eq!(edited["rate_per_key"], created["rate_per_key"]);
    let reset = json!({"revision": edited["revision"], "fair_keys": null});
    let reset = nodes.good(PUT, &reset).await;
    assert_eq!(reset.get("fair_keys").or(reset.get("rate_per_key")), None);
}
