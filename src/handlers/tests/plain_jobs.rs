//! Tests the responses that are written straight from rows. The handlers also compare their bytes with those of `wire`.

use serde_json::{Value, json};

use super::two_nodes::{CLAIM, EXECUTIONS, TwoNodeFixture, reference};

#[tokio::test(start_paused = true)]
async fn each_job_shows_its_own_texts_and_policies() {
    let nodes = TwoNodeFixture::two(1).await;
    let text = "a\"b\\c\u{e9},";
    let mut reports: Vec<Value> = Vec::new();
    for (attempts, timeout) in [(2, "1m"), (2, "1m"), (3, "1m"), (3, "2m")] {
        let job = json!({
            "kind": "a", "queue": "q", "payload": [text], "labels": {"note": text}, "concurrency_key": text,
            "retry": {"max_attempts": attempts}, "timeouts": {"attempt": timeout},
        });
        let shown = nodes.good(&format!("POST {EXECUTIONS}"), &job).await;
        assert_eq!(shown["retry"]["max_attempts"], attempts);
        assert_eq!(shown["timeouts"]["attempt"], timeout);
        assert_eq!(shown["concurrency_key"], text);

        let claim = json!({"worker_id": "w", "max": 1, "wait_ms": 5_000, "reports": reports});
        let claimed = nodes.good(&format!("POST {CLAIM}"), &claim).await;
        let results = claimed["reports"].as_array().unwrap();
        assert_eq!(results.len(), reports.len());
        assert!(results.iter().all(|it| it["state"] == "succeeded"));
        let lease = &claimed["leases"][0];
        assert_eq!(lease["execution_id"], shown["execution_id"]);
        assert_eq!(lease["payload"], job["payload"]);
        assert_eq!(lease["labels"], job["labels"]);

        let mut report = reference(lease);
        report["action"] = json!("complete");
        reports = vec![report];
    }
}
