//! Pins the identifiers of problems. Stored acknowledgements, open incidents and users' alerting rules depend on them.

use serde_json::{Value, json};

use super::{Site, rarely};
use punctual_model::problem::Acknowledgement;
use punctual_state::problems::{ProblemRow, problem_id};

impl Site {
    /// Checks the only problem. `key` is the text that its id is a hash of, with `T` for the tenant's number.
    async fn assert_identifiers(&self, key: &str, cause: &str) {
        let tenant = self.node.api.replica.memory().tenant_numbers["a-1"];
        let id = problem_id(&key.replace('T', &tenant.0.to_string()));
        assert_eq!(self.causes().await, [cause], "{key}");
        let problem = self.problems().await.remove(0);
        assert_eq!(problem["id"], id, "{key}");

        crate::problems::problem_metrics(&self.node.api, &mut Vec::new()).unwrap();
        let series = self.node.api.metrics.problems.lock().0.clone();
        assert_eq!(series[&["a-1", cause].map(str::to_owned)], 1, "{key}");

        self.acknowledge().await;
        let reader = self.node.api.replica.read();
        let stored: Option<Acknowledgement> = reader
            .problem_row(tenant, ProblemRow::Acknowledgement, &id)
            .unwrap();
        let since: Option<punctual_wire::Instant> =
            serde_json::from_value(problem["since"].clone()).unwrap();
        let run = problem["execution_id"].as_str().unwrap_or_default();
        let incident = since.map_or_else(
            || "0".to_owned(),
            |at| format!("{cause} {} {run}", at.0.millis()),
        );
        assert_eq!(stored.unwrap().incident, incident, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_jobs_keep_their_identifiers() {
    let zero = || json!({"max_leased": 0});
    for (request, body, key, cause) in [
        (
            "PUT /v1/queues/q",
            json!({}),
            "queue q no_worker queue q",
            "no_worker",
        ),
        (
            "POST /v1/queues/q:pause",
            json!({}),
            "queue q paused queue q",
            "paused",
        ),
        (
            "POST /v1/kinds/k:pause",
            json!({}),
            "paused kind k",
            "paused",
        ),
        (
            "POST keys/x:pause",
            json!({}),
            "queue q paused key x",
            "paused",
        ),
        (
            "POST /v1/tenants/a-1:pause",
            json!({}),
            "T paused",
            "paused",
        ),
        (
            "POST /v1/cluster:pause",
            json!({}),
            "cluster pause",
            "paused",
        ),
        (
            "PUT /v1/queues/q/throttle",
            zero(),
            "queue q queue_throttle",
            "limit",
        ),
        ("PUT /v1/tenants/a-1", zero(), "limit tenant a-1", "limit"),
        (
            "PUT /v1/tenants/a-1",
            json!({"open_executions_max": 0}),
            "T quota",
            "quota",
        ),
        (
            "PUT /v1/queues/q",
            json!({"allowed_tenants": ["default"]}),
            "queue q not_allowed queue q",
            "not_allowed",
        ),
    ] {
        let site = Site::with(json!({"concurrency_key": "x"})).await;
        site.send(request, body).await;
        site.pass(60).await;
        site.pass(6).await;
        site.assert_identifiers(key, cause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn broken_jobs_and_channels_keep_their_identifiers() {
    let site = Site::with(rarely()).await;
    site.post("schedules/s:trigger").await;
    site.work("fail").await;
    site.assert_identifiers("T schedule s", "failed").await;

    let site = Site::with(rarely()).await;
    site.send("POST executions", json!({"kind": "k", "queue": "q"}))
        .await;
    site.claim().await;
    site.pass(7 * 60).await;
    site.assert_identifiers("queue q hung T k", "hung").await;

    let site = Site::with(rarely()).await;
    site.send(
        "PUT channels/ops",
        json!({"type": "webhook", "url": "https://example.com/"}),
    )
    .await;
    site.send("PUT notify", json!({"channels": ["ops"]})).await;
    site.send("DELETE channels/ops", Value::Null).await;
    site.assert_identifiers("T Cluster ops channel", "channel")
        .await;
}

#[test]
fn the_hash_of_an_id_is_fixed() {
    assert_eq!(problem_id("cluster pause"), "85e5e01f8eb79b79");
}
