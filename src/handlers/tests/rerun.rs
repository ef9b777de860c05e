//! Tests replaying and discarding dead letters, and rescheduling waiting executions.

use serde_json::{Value, json};

use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};

const DISCARD: &str = "/v1/tenants/default/dead-letters:discard";

/// Submits `id` to queue `q` and fails it permanently.
async fn dead(nodes: &TwoNodeFixture, id: &str) {
    let body = json!({"execution_id": id, "kind": "a", "queue": "q", "payload": {"n": 1.50}, "priority": 7,
        "retry": {"max_attempts": 1}});
    nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
    let lease = &nodes.claim(0, "w", 1, 1_000).await[0];
    assert_eq!(lease["execution_id"], id);
    nodes.report("w", "fail", &[reference(lease)]).await;
    assert_eq!(nodes.execution(id).await["state"], "dead_lettered");
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_replayed_once_and_both_name_each_other() {
    let nodes = TwoNodeFixture::two(500).await;
    dead(&nodes, "d").await;
    let target = format!("{EXECUTIONS}/d:replay");
    let why = json!({"reason": "the mail server is back"});
    let first = nodes.ask(1, "POST", &target, &why).await.must(201);
    assert_eq!(
        (first.header("x-outcome"), &first.body["replay_of"]),
        ("created", &json!("d"))
    );
    assert_eq!(
        (&first.body["cause"], &first.body["priority"]),
        (&json!("replay"), &json!(7))
    );
    let id = first.body["execution_id"].as_str().unwrap();
    assert_eq!(nodes.execution("d").await["replayed_as"], id);
    let again = nodes.ask(0, "POST", &target, &Value::Null).await.must(200);
    assert_eq!(
        (again.header("x-outcome"), &again.body["execution_id"]),
        ("existing", &json!(id))
    );
    let lease = &nodes.claim(0, "w", 5, 1_000).await;
    assert_eq!(lease.len(), 1, "it runs once");
    assert_eq!(lease[0]["payload"].to_string(), r#"{"n":1.5}"#);
    let force = json!({"force": true});
    let forced = nodes.ask(0, "POST", &target, &force).await.must(201);
    assert_ne!(forced.body["execution_id"], id);
    let audit = nodes
        .good("GET /v1/audit?object=execution", &Value::Null)
        .await;
    let record = &audit["items"][1];
    for (name, value) in [
        ("action", "execution.replay"),
        ("reason", "the mail server is back"),
        ("tenant", "default"),
        ("id", "d"),
    ] {
        assert_eq!(record[name], value);
    }
    let open = format!("{EXECUTIONS}/{id}:replay");
    let refused = nodes.ask(0, "POST", &open, &Value::Null).await.must(409);
    assert_eq!(refused.code(), "not_dead_lettered");
    // Replaying a dead letter counts against the queue's limits like any submission.
    nodes
        .good("PUT /v1/queues/q", &json!({"max_pending": 1}))
        .await;
    let full = nodes.ask(0, "POST", &target, &force).await.must(429);
    assert_eq!(full.body["quota"], "max_pending");
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_backoff_ends_early_and_a_due_time_moves() {
    let nodes = TwoNodeFixture::two(501).await;
    let body = json!({"execution_id": "e", "kind": "a", "queue": "q", "delay": "2h",
        "retry": {"initial_backoff": "1h", "max_backoff": "1h"}});
    nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
    let ask = async |what: &str, body: Value, status| {
        let target = format!("{EXECUTIONS}/e:{what}");
        nodes.ask(1, "POST", &target, &body).await.must(status)
    };
    let moved = ask("reschedule", json!({"delay": "10s"}), 200).await;
    assert_eq!(
        (moved.header("x-outcome"), &moved.body["state"]),
        ("updated", &json!("waiting"))
    );
    let lease = &nodes.claim(0, "w", 1, 11_000).await[0];
    assert!(lease["lateness_ms"].as_u64().unwrap() < 1_000, "{lease}");
    let held = ask("reschedule", json!({"delay": "10s"}), 409).await;
    assert_eq!(held.code(), "execution_leased");
    let runs = ask("retry_now", Value::Null, 200).await;
    assert_eq!(runs.header("x-outcome"), "unchanged");
    nodes.report("w", "fail", &[reference(lease)]).await;
    assert_eq!(nodes.execution("e").await["state"], "backing_off");
    let now = ask("retry_now", json!({"reason": "fixed"}), 200).await;
    assert_eq!(
        (&now.body["state"], &now.body["attempts_started"]),
        (&json!("ready"), &json!(1))
    );
    let lease = &nodes.claim(0, "w", 1, 1_000).await[0];
    assert_eq!(lease["attempt"], 2);
    nodes.report("w", "complete", &[reference(lease)]).await;
    assert_eq!(
        ask("retry_now", Value::Null, 409).await.code(),
        "already_final"
    );
    for (body, code) in [
        (json!({}), "required"),
        (
            json!({"delay": "1s", "due_at": "2030-01-01T00:00:00Z"}),
            "contradiction",
        ),
    ] {
        let refused = ask("reschedule", body, 422).await;
        assert_eq!(
            (refused.pointer(), &refused.body["errors"][0]["code"]),
            ("/delay", &json!(code))
        );
    }
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_discarded_each_on_its_own() {
    let nodes = TwoNodeFixture::two(502).await;
    dead(&nodes, "d1").await;
    dead(&nodes, "d2").await;
    nodes.submit("open").await;
    let body = json!({"execution_ids": ["d1", "open", "d1", "none", "d2"], "reason": "tests"});
    let gone = nodes.keyed(1, "POST", DISCARD, &body, Some("K")).await;
    let statuses = |answer: &Value| -> Vec<u64> {
        let items = answer["items"].as_array().unwrap().iter();
        items
            .map(|item| item["result"]["status"].as_u64().unwrap())
            .collect()
    };
    assert_eq!(statuses(&gone.must(200).body), [204, 409, 404, 404, 204]);
    let again = nodes.keyed(0, "POST", DISCARD, &body, Some("K")).await;
    assert_eq!(
        statuses(&again.must(200).body),
        [204, 409, 404, 404, 204],
        "a repeat is told the same"
    );
    let target = format!("{EXECUTIONS}/d1");
    nodes.ask(0, "GET", &target, &Value::Null).await.must(404);
    for count in [0, 1_001] {
        let body = json!({"execution_ids": vec!["x"; count]});
        let refused = nodes.ask(0, "POST", DISCARD, &body).await.must(422);
        assert_eq!(refused.pointer(), "/execution_ids");
    }
    nodes.cluster.check();
}
