//! Tests small requests that name more stored data than a node with a memory limit can hold.

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_api::memory::Part;

async fn post(node: &TestNode, target: &str, body: Value, status: u16) -> Value {
    node.cluster.leader().await;
    node.ask("POST", target, &body.to_string())
        .await
        .must(status)
        .body
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_that_replaces_too_much_is_rejected_and_the_write_is_not() {
    let (node, batch) = (
        TestNode::with_memory_limit(),
        "/v1/tenants/default/executions:batch",
    );
    let jobs = |keys: std::ops::Range<u32>, bytes| {
        let job = |n: u32| {
            let unique = json!({"key": n.to_string(), "on_conflict": "replace"});
            json!({"kind": "k", "payload": "x".repeat(bytes), "unique": unique})
        };
        json!({"items": keys.map(job).collect::<Value>()})
    };
    for keys in [0..17, 17..34] {
        post(&node, batch, jobs(keys, 260_000), 200).await;
    }
    let dry_run = format!("{batch}?dry_run");
    let error = post(&node, &dry_run, jobs(0..34, 1), 400).await;
    assert!(error.to_string().contains("raise memory_limit"), "{error}");
    for (target, keys) in [(dry_run.as_str(), 0..4), (batch, 0..34)] {
        let done = post(&node, target, jobs(keys, 1), 200).await;
        assert_eq!(done["items"][3]["outcome"], "replaced");
    }
}

#[tokio::test(start_paused = true)]
async fn a_collection_that_is_too_large_to_prune_can_be_made_smaller_first() {
    let node = TestNode::with_memory_limit();
    let apply = async |names: std::ops::Range<u32>, bytes| {
        let spec = json!({"rule": {"cron": "0 3 1 1 *"}, "payload": "x".repeat(bytes)});
        let manifest =
            |n| json!({"kind": "Schedule", "name": format!("default/s{n}"), "spec": spec});
        let body = json!({"collection": "c", "manifests": names.map(manifest).collect::<Value>()});
        let plan = post(&node, "/v1/plans", body, 201).await;
        let target = format!("/v1/plans/{}:apply", plan["plan_id"].as_str().unwrap());
        let hash = json!({"plan_hash": plan["plan_hash"]});
        if bytes > 1 {
            // Applying a plan needs memory for its stored changes.
            let pool = node.api.leader.budget().unwrap().pool(Part::Requests);
            let _busy = pool.charge(&None, pool.size() - (6 << 20));
            post(&node, &target, hash.clone(), 429).await;
        }
        while post(&node, &target, hash.clone(), 200).await["status"] == "applying" {}
    };
    apply(0..100, 64_000).await;
    apply(100..200, 64_000).await;
    let prune =
        json!({"collection": "c", "manifests": [], "prune": true, "allow_mass_prune": true});
    let error = post(&node, "/v1/plans", prune.clone(), 422).await;
    assert!(error.to_string().contains("raise memory_limit"), "{error}");
    apply(0..10, 1).await;
    post(&node, "/v1/plans", prune, 201).await;
}
