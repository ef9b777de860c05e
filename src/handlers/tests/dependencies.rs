//! Tests executions that depend on other executions, with the real leader.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::operations::example;
use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::each;

async fn submit_docs_example() -> TwoNodeFixture {
    let nodes = TwoNodeFixture::two(700).await;
    let batch = example(
        include_str!("../../../docs/guides/dependencies.md"),
        "executions:batch",
    );
    nodes
        .good(&format!("POST {EXECUTIONS}:batch"), &batch)
        .await;
    nodes
}

/// Asserts that exactly one job, of `kind`, can be claimed. Then reports it with the action `what`.
async fn only(nodes: &TwoNodeFixture, kind: &str, what: &str) {
    let claim = json!({"worker_id": "w", "queues": ["default"], "max": 9, "wait_ms": 1_000});
    let claimed = nodes.good("POST /v1/leases:claim", &claim).await;
    let leases = claimed["leases"].as_array().unwrap();
    assert_eq!(each(leases, "kind"), [kind]);
    let mut item = reference(&leases[0]);
    if what == "fail" {
        item["retryable"] = json!(false);
    }
    nodes.report("w", what, &[item]).await;
    nodes.cluster.pass(200).await;
}

#[tokio::test(start_paused = true)]
async fn a_success_lets_the_next_one_run_under_another_leader() {
    let nodes = submit_docs_example().await;
    let ship = nodes.execution("ship-17").await;
    assert_eq!(
        (&ship["after"], &ship["cause"]),
        (&json!(["charge-17"]), &json!("dependency"))
    );
    assert_eq!(ship["waiting_for"], "execution charge-17");
    let why = &nodes.execution("ship-17:explain").await["waiting_for"];
    assert_eq!(
        (&why["gate"], &why["blockers"]),
        (&json!("after"), &json!(["charge-17"]))
    );
    nodes.cluster.elect(1);
    nodes.cluster.leader().await;
    only(&nodes, "charge", "complete").await;
    only(&nodes, "ship", "complete").await;
    assert_eq!(nodes.execution("remind-17").await["state"], "cancelled");
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_failure_runs_the_other_branch_and_replays_keep_the_order() {
    let nodes = submit_docs_example().await;
    let post = async |rest| {
        nodes
            .ask(0, "POST", &format!("{EXECUTIONS}/{rest}"), &json!({}))
            .await
    };
    assert_eq!(
        post("ship-17:retry_now").await.must(409).code(),
        "dependency_unmet"
    );
    only(&nodes, "charge", "fail").await;
    only(&nodes, "remind", "complete").await;
    let why = nodes.execution("ship-17:explain").await;
    assert_eq!(why["state"], "dead_lettered");
    assert!(
        why["summary"]
            .as_str()
            .unwrap()
            .contains("charge-17 did not end with the result")
    );
    assert_eq!(
        post("ship-17:replay").await.must(409).body["blocker"],
        "charge-17"
    );
    post("charge-17:replay").await.must(201);
    post("ship-17:replay").await.must(201);
    only(&nodes, "charge", "complete").await;
    only(&nodes, "ship", "complete").await;
}

#[tokio::test(start_paused = true)]
async fn invalid_dependencies_are_rejected() {
    let nodes = submit_docs_example().await;
    let submit = async |mut body: Value| {
        body["kind"] = json!("a");
        nodes.ask(0, "POST", EXECUTIONS, &body).await
    };
    for (body, pointer) in [
        (json!({"after": ["A b"]}), "/after/0"),
        (json!({"run_if": "failed"}), "/after"),
        (
            json!({"after": ["a"], "run_if": "ended", "otherwise": "dead_letter"}),
            "/otherwise",
        ),
    ] {
        assert_eq!(submit(body).await.must(422).pointer(), pointer);
    }
    assert_eq!(
        submit(json!({"after": ["nobody"]})).await.must(422).code(),
        "dependency_not_found"
    );
    for _ in 0..32 {
        submit(json!({"after": ["ship-17"]})).await.must(201);
    }
    assert_eq!(
        submit(json!({"after": ["ship-17"]})).await.must(403).body["quota"],
        "dependents_max"
    );
}

#[tokio::test]
async fn an_inaccessible_dependency_is_not_found() {
    let (node, root) = guarded().await;
    let token = created(
        &node,
        &root,
        r#"{"token":"t","roles":["producer"],"queues":["mine"]}"#,
    )
    .await;
    for (name, status) in [("mine", 201), ("other", 422)] {
        let first = json!({"execution_id": name, "kind": "a", "queue": name}).to_string();
        ask(&node, &root, "POST", EXECUTIONS, &first)
            .await
            .must(201);
        let next = json!({"kind": "a", "queue": "mine", "after": [name]}).to_string();
        ask(&node, &token, "POST", EXECUTIONS, &next)
            .await
            .must(status);
    }
}
