//! Runs the scenarios in `tests/fixtures/reports.jsonl`, which reproduce bug reports about other schedulers.
//!
//! A step is a request (`call`), a `worker` action, or time passing with a leader (`pass`) or without one (`outage`). A
//! step can expect values at JSON pointers (`has`), a text in the response (`says`), or an error with a text
//! (`refused`).

use serde_json::{Value, json};

use super::two_nodes::{TwoNodeFixture, reference};
use punctual_base::time::{Clock, Timestamp, duration};

/// The start time of every scenario.
const BEGINNING: &str = "2027-01-15T08:00:10.500Z";

async fn call(nodes: &TwoNodeFixture, call: &str, step: &Value) -> Result<Value, String> {
    let (method, path) = call.split_once(' ').unwrap();
    let tenant = if path.starts_with('/') {
        ""
    } else {
        "/v1/tenants/default/"
    };
    let answer = nodes
        .ask(0, method, &format!("{tenant}{path}"), &step["body"])
        .await;
    let is_right = (answer.status >= 400) == step["refused"].is_string()
        && step.get("status").is_none_or(|s| *s == answer.status);
    if is_right {
        Ok(answer.body)
    } else {
        Err(format!("{step}: {} {}", answer.status, answer.body))
    }
}

async fn play(steps: &[Value]) -> Result<(), String> {
    let nodes = TwoNodeFixture::two(900).await;
    let cluster = &nodes.cluster;
    cluster
        .pass(
            Timestamp::parse_rfc3339(BEGINNING)
                .unwrap()
                .since(cluster.clock.wall())
                .0,
        )
        .await;
    let mut lease = Value::Null;
    for step in steps {
        let span = |name: &str| {
            step[name]
                .as_str()
                .map(|text| duration::parse(text).unwrap().0)
        };
        if let Some(ms) = span("outage") {
            cluster.depose();
            cluster.pass(ms).await;
            cluster.elect(0);
            cluster.leader().await;
            cluster.pass(2_000).await;
        }
        cluster.pass(span("pass").unwrap_or(0)).await;
        let answer = match (step["call"].as_str(), step["worker"].as_str()) {
            (Some(target), _) => call(&nodes, target, step).await?,
            (_, Some("claim")) => {
                let claim = json!({"worker_id": "w", "queues": ["q"], "max": 1, "lease_ms": 600_000, "wait_ms": 500});
                lease = nodes.good("POST /v1/leases:claim", &claim).await["leases"]
                    .get(0)
                    .ok_or("no work")?
                    .clone();
                lease.clone()
            }
            (_, Some(what)) => json!(nodes.report("w", what, &[reference(&lease)]).await),
            _ => continue,
        };
        let text = step["says"]
            .as_str()
            .or(step["refused"].as_str())
            .unwrap_or_default();
        let mut values = step["has"].as_object().into_iter().flatten();
        if !answer.to_string().contains(text)
            || !values.all(|(pointer, value)| answer.pointer(pointer) == Some(value))
        {
            return Err(format!("{step}: {answer}"));
        }
    }
    Ok(())
}

#[test]
fn bugs_reported_in_other_schedulers_do_not_occur() {
    let failed = |line| {
        let case: Value = serde_json::from_str(line).unwrap();
        // Use one runtime per scenario, so that its nodes stop when it ends.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        let why = runtime
            .block_on(play(case["steps"].as_array().unwrap()))
            .err()?;
        Some(format!("{}: {why}", case["id"]))
    };
    let wrong: Vec<_> = include_str!("../../../tests/fixtures/reports.jsonl")
        .lines()
        .filter_map(failed)
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
