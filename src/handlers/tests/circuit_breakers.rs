//! Tests configuring and observing circuit breakers through the API.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::operations::example;
use super::two_nodes::{TwoNodeFixture, reference};
use crate::testing::TestNode;

const BRAKE: &str = "/v1/queues/q/brake";

async fn notifications(nodes: &TwoNodeFixture) -> Vec<Value> {
    let claim = json!({"worker_id": "n", "queues": ["alerts"], "max": 9, "wait_ms": 500, "lease_ms": 900_000});
    let claimed = nodes.good("POST /v1/leases:claim", &claim).await;
    claimed["leases"]
        .as_array()
        .unwrap()
        .iter()
        .map(|lease| lease["payload"]["text"].clone())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn the_documented_circuit_breaker_engages_is_reported_and_recovers() {
    let nodes = TwoNodeFixture::two(710).await;
    for n in 0..20 {
        nodes.submit(&format!("e{n:02}")).await;
    }
    let body = example(
        include_str!("../../../docs/guides/circuit-breakers.md"),
        "PUT /v1/queues",
    );
    nodes.good(&format!("PUT {BRAKE}"), &body).await;
    let run = async |max, what| {
        let items: Vec<_> = nodes
            .claim(0, "w", max, 20_000)
            .await
            .iter()
            .map(reference)
            .collect();
        nodes.report("w", what, &items).await;
        nodes.good(&format!("GET {BRAKE}"), &Value::Null).await["status"]["state"].clone()
    };
    assert_eq!(run(12, "fail").await, "engaged");
    assert_eq!(
        notifications(&nodes).await,
        ["the brake of queue q has engaged: 11 of the last 20 attempts failed"]
    );
    let spared = nodes.execution("e11").await;
    assert_eq!(
        (&spared["attempts_started"], &spared["spared"]),
        (&json!(0), &json!(1))
    );
    assert_eq!(
        nodes.execution("e19").await["waiting_for"],
        "queue q (brake)"
    );
    let of_queue = nodes.good("GET /v1/queues/q:explain", &Value::Null).await;
    for why in [of_queue, nodes.execution("e19:explain").await] {
        let condition = &why["waiting_for"];
        assert_eq!(condition["gate"], "queue_brake");
        assert!(condition["since"].is_string() && condition["until"].is_string());
    }
    let metrics = nodes
        .ask(1, "GET", "/metrics", &Value::Null)
        .await
        .reply
        .body;
    assert!(
        String::from_utf8_lossy(&metrics)
            .contains(r#"punctual_brakes{scope="queue",state="engaged"} 1"#)
    );
    for _ in 0..12 {
        assert_eq!(run(1, "complete").await, "opening");
        nodes.cluster.pass(5_000).await;
    }
    assert_eq!(run(1, "complete").await, "released");
    assert_eq!(
        notifications(&nodes).await,
        ["the brake of queue q is released"]
    );
}

#[tokio::test]
async fn circuit_breakers_are_written_back_listed_and_switched_off() {
    let node = TestNode::leading();
    node.ask("PUT", BRAKE, "{}").await.must(404);
    node.ask("PUT", "/v1/queues/q", "{}").await.must(201);
    let all = [
        BRAKE,
        "/v1/kinds/a%2Fb/brake",
        "/v1/tenants/default/keys/db/brake",
    ];
    for path in all {
        assert_eq!(
            node.ask("GET", path, "").await.must(200).body["mode"],
            "off"
        );
        let made = node
            .ask("PUT", path, r#"{"mode":"manual"}"#)
            .await
            .must(200)
            .body;
        assert_eq!(made["status"]["state"], "engaged");
        assert_eq!(
            node.ask("PUT", path, &made.to_string())
                .await
                .header("x-outcome"),
            "unchanged"
        );
    }
    assert_eq!(node.pages("/v1/brakes", 1).await.len(), 3);
    for (body, pointer) in [
        (r#"{"notify":{"on":["failed"]}}"#, "/notify/on/0"),
        (
            r#"{"notify":{"on":["brake_engaged"],"queue":"q"}}"#,
            "/notify/queue",
        ),
    ] {
        assert_eq!(
            node.ask("PUT", BRAKE, body).await.must(422).pointer(),
            pointer
        );
    }
    node.ask("DELETE", "/v1/queues/q", "").await.must(204);
    for path in &all[1..] {
        node.ask("PUT", path, r#"{"mode":"off"}"#).await.must(200);
    }
    assert!(node.pages("/v1/brakes", 1).await.is_empty());
}

#[tokio::test]
async fn a_tenant_sees_the_circuit_breaker_of_its_queue_without_the_webhook() {
    let (node, root) = guarded().await;
    let token = created(
        &node,
        &root,
        r#"{"token":"t","roles":["operator"],"tenants":["a-1"]}"#,
    )
    .await;
    ask(&node, &root, "PUT", "/v1/queues/q", "{}")
        .await
        .must(201);
    let body = r#"{"notify":{"on":["brake_engaged"],"http":{"url":"https://example.com/secret"}}}"#;
    ask(&node, &root, "PUT", BRAKE, body).await.must(200);
    for (who, sees) in [(&root, true), (&token, false)] {
        let shown = ask(&node, who, "GET", BRAKE, "").await.must(200).body;
        assert_eq!(shown.to_string().contains("secret"), sees);
    }
}
