//! Tests the metric series of queues that were created after the permanent series had been taken.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};

use crate::testing::TestNode;
use punctual_base::time::Millis;

const SUCCEEDED: &str = r#"state="succeeded",reason="completed"}"#;

async fn submit(node: &TestNode, queues: Range<u32>) {
    let items = Vec::from_iter(queues.map(|n| json!({"kind": "k", "queue": format!("q{n}")})));
    let body = json!({"items": items}).to_string();
    node.ask("POST", "/v1/tenants/default/executions:batch", &body)
        .await
        .must(200);
}

async fn finish(node: &TestNode, queue: u32) {
    let claim = json!({"worker_id": "w", "queues": [format!("q{queue}")], "wait_ms": 500});
    let claimed = node
        .ask("POST", "/v1/leases:claim", &claim.to_string())
        .await;
    let lease = super::two_nodes::reference(&claimed.body["leases"][0]);
    let body = json!({"worker_id": "w", "leases": [lease]}).to_string();
    node.ask("POST", "/v1/leases:complete", &body)
        .await
        .must(200);
}

/// The series that have the label `queue`, and the number of omitted queues.
async fn scrape(node: &TestNode) -> BTreeMap<String, f64> {
    let page = node.ask("GET", "/metrics", "").await.must(200);
    let text = String::from_utf8(page.reply.body.to_vec()).unwrap();
    let wanted = super::metrics::series(&text).into_iter();
    wanted
        .filter(|(name, _)| name.contains("{queue=") || name.ends_with("_omitted"))
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn backlog(all: &BTreeMap<String, f64>, queue: &str) -> Option<f64> {
    all.get(&format!(r#"punctual_queue_backlog{{queue="{queue}"}}"#))
        .copied()
}

fn successes(all: &BTreeMap<String, f64>, queue: &str) -> Option<f64> {
    all.get(&format!(
        r#"punctual_executions_finished_total{{queue="{queue}",{SUCCEEDED}"#
    ))
    .copied()
}

#[tokio::test(start_paused = true)]
async fn a_queue_has_series_while_it_has_work_and_no_count_is_lost() {
    let node = TestNode::leading();
    // The cluster starts with one queue.
    submit(&node, 1..100).await;
    scrape(&node).await;
    let mut sizes = Vec::new();
    for (done, queue) in (1_u32..).zip(100..104) {
        let name = format!("q{queue}");
        submit(&node, queue..queue + 1).await;
        let waiting = scrape(&node).await;
        assert_eq!(
            (backlog(&waiting, &name), successes(&waiting, &name)),
            (Some(1.0), Some(0.0))
        );
        assert_eq!(backlog(&waiting, "_other"), Some(0.0));
        finish(&node, queue).await;
        let finished = scrape(&node).await;
        assert_eq!(
            (backlog(&finished, &name), successes(&finished, &name)),
            (Some(0.0), Some(1.0))
        );

        node.wait(Millis::days(8));
        let idle = scrape(&node).await;
        assert_eq!(
            (backlog(&idle, &name), successes(&idle, &name)),
            (None, None)
        );
        let counts = idle.iter().filter(|(name, _)| name.ends_with(SUCCEEDED));
        assert_eq!(
            Some(counts.map(|(_, count)| count).sum()),
            Some(f64::from(done))
        );
        // An existing `finished_total` counter must not rise here, because that would trigger an
        // alert a second time.
        for (name, count) in idle
            .iter()
            .filter(|(name, _)| name.contains("finished_total"))
        {
            assert!(
                finished
                    .get(name)
                    .is_none_or(|before| before.total_cmp(count).is_eq()),
                "{name}"
            );
        }
        sizes.push(idle.keys().filter(|name| name.ends_with(SUCCEEDED)).count());
    }
    assert_eq!(sizes, [102; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_busy_queue_over_the_limit_gets_a_warning_until_it_has_series() {
    let node = TestNode::leading();
    submit(&node, 1..601).await;
    let warnings = async || node.ask("GET", "/v1/overview", "").await.body["warnings"].clone();
    let full = scrape(&node).await;
    assert_eq!(full.get("punctual_metrics_busy_queues_omitted"), Some(&1.0));
    assert_eq!(
        [
            backlog(&full, "q599"),
            backlog(&full, "q600"),
            backlog(&full, "_other")
        ],
        [Some(1.0), None, Some(1.0)]
    );
    let warned = warnings().await.to_string();
    assert!(
        warned.contains("q600; raise metrics_busy_queues_max, which is 500"),
        "{warned}"
    );

    finish(&node, 100).await;
    assert_eq!(backlog(&scrape(&node).await, "q600"), Some(1.0));
    node.wait(Millis::minutes(5));
    assert_eq!(warnings().await, Value::Null);
    assert_eq!(successes(&scrape(&node).await, "q600"), Some(0.0));
}
