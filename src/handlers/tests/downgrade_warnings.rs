//! Tests the warning about settings that are accepted below their feature level, but hinder going back.

use serde_json::{Value, json};

use crate::testing::TestNode;
use crate::testing::user::JOBS;
use punctual_base::feature::RECOMMENDED_ALERTS;

/// Saves schedules with `notify` in every possible way, and returns each response's warnings about a downgrade.
async fn warnings_at(level: u16, notify: Value) -> Vec<Vec<String>> {
    let node = TestNode::leading();
    node.cluster.set_peer_levels(&[level]);
    while node.api.replica.memory().cluster.level() < level {
        node.cluster.pass(100).await;
    }
    let mut all = Vec::new();
    let mut send = async |method: &str, target: &str, body: &Value| {
        let response = node.ask(method, target, &body.to_string()).await;
        assert!(response.status < 300, "{target}: {}", response.body);
        let lists = [
            &response.body["warnings"],
            &response.body["status"]["warnings"],
        ];
        let warnings = lists.into_iter().filter_map(Value::as_array).flatten();
        let own = warnings.filter(|it| it["code"] == "hinders_downgrade");
        all.push(Vec::from_iter(own.map(|it| it["detail"].to_string())));
        response.body
    };
    let spec = json!({"rule": {"cron": "0 2 * * *"}, "notify": notify});
    let path = format!("{JOBS}/s");
    send("PUT", &format!("{path}?dry_run=true"), &spec).await;
    send("PUT", &path, &spec).await;
    send("PATCH", &path, &json!({"priority": 3})).await;
    send("POST", JOBS, &spec).await;
    let named = |number| {
        let mut item = spec.clone();
        item["schedule_id"] = json!(format!("b{number}"));
        item
    };
    let batch = json!({"items": Vec::from_iter((0..150).map(named))});
    send("POST", &format!("{JOBS}:batch"), &batch).await;
    let manifest = json!({"kind": "Schedule", "name": "default/m", "spec": spec});
    let manifests = json!({"collection": "c", "manifests": [manifest]});
    let plan = send("POST", "/v1/plans", &manifests).await;
    let apply = format!("/v1/plans/{}:apply", plan["plan_id"].as_str().unwrap());
    send("POST", &apply, &json!({"plan_hash": plan["plan_hash"]})).await;
    all
}

#[tokio::test(start_paused = true)]
async fn a_threshold_alone_is_accepted_with_a_warning_until_the_upgrade_is_finished() {
    let level = RECOMMENDED_ALERTS.level();
    let threshold = json!({"after_failures": 3});
    let warnings = warnings_at(level - 1, threshold.clone()).await;
    assert!(warnings.iter().all(|it| it.len() == 1), "{warnings:#?}");
    assert!(warnings[4][0].contains("b0, b1, b2, b3, b4 and 145 more: notify has only"));
    assert!(warnings[6][0].contains("default/m: notify has only"));

    assert!(warnings_at(level, threshold).await.concat().is_empty());
    let with_event = json!({"after_failures": 3, "on": ["failed"]});
    assert!(warnings_at(level - 1, with_event).await.concat().is_empty());
}
