//! Tests small requests that name more stored data than a node with a memory limit can hold.

use serde_json::{Value, json};

use crate::testing::{TestNode, request, schema_check::send_checked};
use punctual_budget::Part;

async fn post(node: &TestNode, target: &str, body: Value, status: u16) -> Value {
    node.cluster.leader().await;
    node.ask("POST", target, &body.to_string())
        .await
        .must(status)
        .body
}

/// Sends a request without waiting for the leader to finish its due work.
async fn at_once(node: &TestNode, method: &str, target: &str, body: &str) -> Value {
    let request = request(method, target, body.as_bytes(), &[]);
    send_checked(&node.api, request).await.must(200).body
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
            let pool = node.api.budget().pool(Part::Requests);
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

#[tokio::test(start_paused = true)]
async fn deleting_a_schedule_cancels_large_runs_in_several_entries_or_not_at_all() {
    let (node, path) = (
        TestNode::with_memory_limit(),
        "/v1/tenants/default/schedules/s",
    );
    node.cluster.leader().await;
    let schedule = json!({"rule": {"cron": "0 3 1 1 *"}, "payload": "x".repeat(260_000), "overlap": {"policy": "allow"}});
    node.ask("PUT", path, &schedule.to_string()).await.must(201);
    for _ in 0..40 {
        assert!(
            node.ask("POST", &format!("{path}:trigger"), "{}")
                .await
                .status
                < 300
        );
    }
    let open = || {
        node.api
            .replica
            .memory()
            .usage
            .values()
            .map(|it| it.open)
            .sum::<u64>()
    };
    let delete = format!("{path}?cancel_open=now");
    node.ask("DELETE", &format!("{delete}&dry_run"), "")
        .await
        .must(400);
    node.ask_with("DELETE", &delete, "", &[("if-match", "\"1.0\"")])
        .await
        .must(412);
    assert_eq!(open(), 40);
    let before = node.api.replica.view().2;
    node.ask("DELETE", &delete, "").await.must(204);
    assert!(node.api.replica.view().2 - before >= 5);
    assert_eq!(open(), 0);
}

#[tokio::test(start_paused = true)]
async fn deleting_a_tenant_cancels_large_jobs_in_several_steps() {
    let node = TestNode::with_memory_limit();
    node.cluster.leader().await;
    node.ask("PUT", "/v1/tenants/t", "{}").await.must(201);
    for _ in 0..40 {
        post(
            &node,
            "/v1/tenants/t/executions",
            json!({"kind": "k", "payload": "x".repeat(260_000)}),
            201,
        )
        .await;
    }
    node.ask("DELETE", "/v1/tenants/t?hold=0s", "")
        .await
        .must(202);
    node.cluster.pass(10_000).await;
    node.ask("GET", "/v1/tenants/t", "").await.must(404);
    assert_eq!(
        node.api
            .replica
            .memory()
            .operations
            .values()
            .map(|it| it.steps)
            .max(),
        Some(3)
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_keeps_its_queue_while_its_runs_are_too_large_to_move() {
    let (node, path) = (
        TestNode::with_memory_limit(),
        "/v1/tenants/default/schedules/s",
    );
    node.cluster.leader().await;
    let labels: Value = (0..32)
        .map(|n| (format!("l{n}"), "x".repeat(254)))
        .collect();
    let schedule = json!({"rule": {"cron": "0 3 1 1 *"}, "labels": labels, "requires": labels});
    node.ask("PUT", path, &schedule.to_string()).await.must(201);
    for (queue, status) in [("a", 200), ("b", 422)] {
        for _ in 0..if status == 200 { 10 } else { 600 } {
            assert!(
                node.ask("POST", &format!("{path}:trigger"), "{}")
                    .await
                    .status
                    < 300
            );
        }
        node.ask("PATCH", path, &json!({"queue": queue}).to_string())
            .await
            .must(status);
    }
    let bulk = json!({"action": "update_schedules", "filter": {}, "set": {"queue": "b"}});
    let begun = node.ask("POST", "/v1/operations", &bulk.to_string()).await;
    let operation = format!(
        "/v1/operations/{}",
        begun.body["operation"].as_str().unwrap()
    );
    node.cluster.pass(2_000).await;
    assert_eq!(node.ask("GET", &operation, "").await.body["refused"], 1);
    let patched = node.ask("PATCH", path, r#"{"priority": 7}"#).await;
    assert_eq!(patched.must(200).body["queue"], "a");
}

#[tokio::test(start_paused = true)]
async fn large_buffered_runs_end_as_removed_also_with_cancel_open() {
    let (node, path) = (
        TestNode::with_memory_limit(),
        "/v1/tenants/default/schedules/s",
    );
    node.cluster.leader().await;
    let overlap = json!({"policy": "buffer", "buffer": 50});
    let schedule =
        json!({"rule": {"cron": "0 3 1 1 *"}, "payload": "x".repeat(260_000), "overlap": overlap});
    node.ask("PUT", path, &schedule.to_string()).await.must(201);
    for _ in 0..20 {
        assert!(
            node.ask("POST", &format!("{path}:trigger"), "{}")
                .await
                .status
                < 300
        );
    }
    node.ask("DELETE", &format!("{path}?cancel_open=now"), "")
        .await
        .must(204);
    node.cluster.pass(1_000).await;
    let list = node
        .ask("GET", "/v1/tenants/default/executions?view=basic", "")
        .await
        .must(200);
    let runs = list.body["items"].as_array().unwrap().iter();
    assert_eq!(
        runs.filter(|run| run.to_string().contains("\"removed\""))
            .count(),
        19
    );
}

#[tokio::test(start_paused = true)]
async fn explain_says_that_a_large_run_is_being_cancelled() {
    let (node, path) = (
        TestNode::with_memory_limit(),
        "/v1/tenants/default/schedules/s",
    );
    node.cluster.leader().await;
    let overlap = json!({"policy": "buffer", "buffer": 100});
    let schedule =
        json!({"rule": {"cron": "0 3 1 1 *"}, "payload": "x".repeat(260_000), "overlap": overlap});
    node.ask("PUT", path, &schedule.to_string()).await.must(201);
    let mut last = Value::Null;
    for _ in 0..100 {
        last = node
            .ask("POST", &format!("{path}:trigger"), "{}")
            .await
            .body;
    }
    let id = last["execution_id"].as_str().unwrap();
    node.cluster.commit_within(200);
    node.ask("DELETE", path, "").await.must(204);
    let target = format!("/v1/tenants/default/executions/{id}:explain");
    let text = at_once(&node, "GET", &target, "").await.to_string();
    assert!(text.contains("is being cancelled"), "{text}");
}

/// Makes a hundred large jobs expire or fire at once, and claims a small job meanwhile.
async fn claim_during(path: &str, mut large: Value) {
    let (node, home) = (TestNode::with_memory_limit(), "/v1/tenants/default");
    post(
        &node,
        &format!("{home}/executions"),
        json!({"kind": "k", "queue": "small"}),
        201,
    )
    .await;
    node.cluster.commit_within(0);
    large["payload"] = json!("x".repeat(260_000));
    for n in 0..100 {
        large[format!("{path}_id")] = json!(format!("n{n}"));
        post(
            &node,
            &format!("{home}/{path}s:batch"),
            json!({"items": [large]}),
            200,
        )
        .await;
    }
    let open = || {
        node.api
            .replica
            .memory()
            .usage
            .values()
            .map(|it| it.open)
            .sum::<u64>()
    };
    let before = open();
    let done = || open().abs_diff(before);
    node.cluster.commit_within(200);
    for _ in (0..10_000).take_while(|_| done() < 15) {
        node.cluster.pass(10).await;
    }
    let claim = at_once(
        &node,
        "POST",
        "/v1/queues/small/leases:claim",
        r#"{"worker_id": "w"}"#,
    )
    .await;
    assert_eq!(claim["leases"].as_array().unwrap().len(), 1);
    assert!((15..60).contains(&done()), "{}", done());
    node.cluster.pass(10_000).await;
    assert_eq!(done(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_claim_does_not_wait_until_all_large_jobs_have_expired() {
    claim_during(
        "execution",
        json!({"kind": "k", "timeouts": {"start": "10s"}}),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_claim_does_not_wait_until_all_large_schedules_have_fired() {
    claim_during("schedule", json!({"rule": {"cron": "* * * * *"}})).await;
}

#[tokio::test(start_paused = true)]
async fn only_large_triggers_wait_for_compaction() {
    let (node, path) = (
        TestNode::with_memory_limit(),
        "/v1/tenants/default/schedules",
    );
    let budget = node.api.budget();
    budget.set_compaction_backlog(1);
    budget.admit_large_write(&None, 8 << 20).await;
    budget.set_compaction_backlog(0);
    for (bytes, status) in [(100, 201), (200_000, 429)] {
        let schedule = json!({"rule": {"cron": "0 3 1 1 *"}, "payload": "x".repeat(bytes)});
        node.ask("PUT", &format!("{path}/s{bytes}"), &schedule.to_string())
            .await
            .must(201);
        for (is_behind, status) in [(true, status), (false, 201)] {
            budget.set_compaction_backlog(is_behind.into());
            post(
                &node,
                &format!("{path}/s{bytes}:trigger"),
                json!({}),
                status,
            )
            .await;
        }
    }
}
