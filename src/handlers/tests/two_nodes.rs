//! Provides a two-node test cluster with real leaders, and tests the life cycle of jobs on it.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::testing::schema_check::send_checked;
use crate::testing::{FakeForwarder, TestResponse, each, request};
use punctual_api::access::AuthMode;
use punctual_api::forward::ForwardReceiver;
use punctual_api::{Api, ApiComponents, ApiConfig};
use punctual_leader::testing::FakeCluster;
use punctual_raft::RequestForwarder;

pub(super) const EXECUTIONS: &str = "/v1/tenants/default/executions";
pub(super) const CLAIM: &str = "/v1/queues/q/leases:claim";

pub(super) struct TwoNodeFixture {
    pub(super) cluster: FakeCluster,
    pub(super) apis: Vec<Arc<Api>>,
}

impl TwoNodeFixture {
    /// Creates two nodes without authentication. The first is the leader.
    pub(super) async fn two(seed: u64) -> Self {
        Self::with_login(seed, AuthMode::Off).await
    }

    pub(super) async fn with_login(seed: u64, login: AuthMode) -> Self {
        let nodes = Self::without_leader(seed, login);
        nodes.cluster.elect(0);
        nodes.cluster.leader().await;
        nodes
    }

    pub(super) fn without_leader(seed: u64, login: AuthMode) -> Self {
        let cluster = FakeCluster::new(seed, 2);
        let wires = [
            Arc::new(FakeForwarder::default()),
            Arc::new(FakeForwarder::default()),
        ];
        let mut apis = Vec::new();
        for (node, wire) in wires.iter().enumerate() {
            let (consensus, replica, runtime) = cluster.node_parts(node);
            apis.push(Api::new(ApiComponents {
                leader: Arc::clone(&cluster.leaders[node]),
                consensus,
                replica,
                forward: Arc::clone(wire) as Arc<dyn RequestForwarder>,
                runtime,
                free_bytes: Box::new(|| None),
                certificate_expiry: Box::new(Vec::new),
                routes: crate::all(),
                config: ApiConfig {
                    node: node as u64,
                    cluster: "demo".to_owned(),
                    version: "0.0.0",
                    hosts: Vec::new(),
                    login,
                    disk_reserve: 0,
                    in_flight_max: 64,
                    waiting_max: 64,
                },
            }));
        }
        for (wire, other) in wires.iter().zip(apis.iter().rev()) {
            *wire.to.lock() = Some(Arc::new(ForwardReceiver::new(Arc::clone(other))));
        }
        Self { cluster, apis }
    }

    pub(super) async fn ask(
        &self,
        node: usize,
        method: &str,
        target: &str,
        body: &Value,
    ) -> TestResponse {
        self.keyed(node, method, target, body, None).await
    }

    pub(super) async fn keyed(
        &self,
        node: usize,
        method: &str,
        target: &str,
        body: &Value,
        key: Option<&str>,
    ) -> TestResponse {
        let text = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let headers: Vec<_> = key.into_iter().map(|k| ("idempotency-key", k)).collect();
        let request = request(method, target, text.as_bytes(), &headers);
        send_checked(&self.apis[node], request).await
    }

    pub(super) async fn submit(&self, id: &str) {
        let body = json!({"execution_id": id, "kind": "a", "queue": "q", "retry": {"initial_backoff": "0s"}});
        self.ask(0, "POST", EXECUTIONS, &body).await.must(201);
    }

    /// Sends a prepared request to the first node.
    pub(super) async fn raw(&self, request: punctual_api::request::Request) -> TestResponse {
        send_checked(&self.apis[0], request).await
    }

    /// Sends a request to the first node, asserts that it succeeds, and returns the body.
    pub(super) async fn good(&self, call: &str, body: &Value) -> Value {
        let (method, target) = call.split_once(' ').expect("a method and a target");
        let answer = self.ask(0, method, target, body).await;
        assert!(answer.status < 300, "{call}: {:#}", answer.body);
        answer.body
    }

    pub(super) async fn execution(&self, id: &str) -> Value {
        let target = format!("GET {EXECUTIONS}/{id}");
        self.good(&target, &Value::Null).await
    }

    /// Sends a worker's report to `/v1/leases:{what}`, and returns the result of each item.
    pub(super) async fn report(&self, worker: &str, what: &str, items: &[Value]) -> Vec<Value> {
        let body = json!({"worker_id": worker, "leases": items});
        let answer = self.good(&format!("POST /v1/leases:{what}"), &body).await;
        answer["results"].as_array().expect("results").clone()
    }

    pub(super) async fn claim(
        &self,
        node: usize,
        worker: &str,
        max: u32,
        wait_ms: u64,
    ) -> Vec<Value> {
        let body = json!({"worker_id": worker, "max": max, "wait_ms": wait_ms, "lease_ms": 10_000});
        let answer = self.ask(node, "POST", CLAIM, &body).await.must(200);
        answer.body["leases"].as_array().unwrap().clone()
    }
}

pub(super) fn reference(lease: &Value) -> Value {
    json!({
        "execution_id": lease["execution_id"], "attempt": lease["attempt"], "fencing_token": lease["fencing_token"],
    })
}

#[tokio::test(start_paused = true)]
async fn work_goes_from_submission_to_result_through_either_node() {
    let nodes = TwoNodeFixture::two(1).await;
    let waiting = nodes.claim(1, "w", 1, 20_000);
    let submitting = async {
        nodes.cluster.pass(500).await;
        nodes.submit("e1").await;
    };
    let (leases, ()) = tokio::join!(waiting, submitting);
    let lease = &leases[0];
    assert_eq!(
        (&lease["execution_id"], &lease["attempt"]),
        (&json!("e1"), &json!(1))
    );
    assert!(lease["expires_in_ms"].as_u64().unwrap() > 9_000);
    let shown = nodes
        .ask(1, "GET", &format!("{EXECUTIONS}/e1"), &Value::Null)
        .await
        .must(200);
    assert_eq!(shown.body["state"], "leased");
    assert_eq!(shown.body["attempts"][0]["worker_id"], "w");
    let mut item = reference(lease);
    item["progress"] = json!({"done": 3});
    let renew = json!({"worker_id": "w", "leases": [item]});
    let renewed = nodes
        .ask(0, "POST", "/v1/leases:renew", &renew)
        .await
        .must(200);
    assert_eq!(renewed.body["results"][0]["status"], "ok");
    let waiter = format!("{EXECUTIONS}/e1?wait_ms=30000");
    let result = nodes.ask(1, "GET", &waiter, &Value::Null);
    let completing = async {
        nodes.cluster.pass(700).await;
        let mut item = reference(lease);
        item["result"] = json!({"answer": 42});
        let body = json!({"worker_id": "w", "leases": [item]});
        nodes
            .ask(1, "POST", "/v1/leases:complete", &body)
            .await
            .must(200)
    };
    let (result, completed) = tokio::join!(result, completing);
    assert_eq!(completed.body["results"][0]["state"], "succeeded");
    assert_eq!(result.must(200).body["result"], json!({"answer": 42}));
    let repeat = json!({"worker_id": "w", "leases": [reference(lease)]});
    let again = nodes
        .ask(0, "POST", "/v1/leases:fail", &repeat)
        .await
        .must(200);
    assert_eq!(again.body["results"][0]["status"], "lease_lost");
    assert_eq!(again.body["results"][0]["reason"], "succeeded");
    nodes.cluster.check();
}

/// In one report, eight items complete, one fails, and one has a stale fencing token.
#[tokio::test(start_paused = true)]
async fn batch_items_fail_alone() {
    let nodes = TwoNodeFixture::two(2).await;
    for i in 0..10 {
        nodes.submit(&format!("e{i}")).await;
    }
    let leases = nodes.claim(0, "w", 10, 1_000).await;
    assert_eq!(leases.len(), 10);
    let items: Vec<Value> = leases
        .iter()
        .enumerate()
        .map(|(i, lease)| {
            let mut item = reference(lease);
            item["action"] = json!(if i == 8 { "fail" } else { "complete" });
            if i == 9 {
                item["fencing_token"] = json!(1);
            }
            item
        })
        .collect();
    let body = json!({"worker_id": "w", "leases": items});
    let answer = nodes
        .ask(1, "POST", "/v1/leases:report", &body)
        .await
        .must(200);
    let words: Vec<_> = answer.body["results"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| (r["status"].as_str().unwrap(), r["state"].as_str()))
        .collect();
    assert_eq!(words[..8], [("ok", Some("succeeded")); 8]);
    assert_eq!(words[8].0, "ok");
    assert_eq!(words[9], ("lease_lost", None));
    let back = nodes.claim(0, "w2", 10, 2_000).await;
    assert_eq!(back.len(), 1, "only the failed one comes back");
    assert_eq!(
        (&back[0]["execution_id"], &back[0]["attempt"]),
        (&leases[8]["execution_id"], &json!(2))
    );
}

#[tokio::test(start_paused = true)]
async fn a_key_survives_a_change_of_leader() {
    let nodes = TwoNodeFixture::two(3).await;
    let body = json!({"kind": "a", "queue": "q"});
    let first = nodes
        .keyed(0, "POST", EXECUTIONS, &body, Some("K"))
        .await
        .must(201);
    nodes.cluster.elect(1);
    nodes.cluster.leader().await;
    let again = nodes
        .keyed(0, "POST", EXECUTIONS, &body, Some("K"))
        .await
        .must(201);
    assert_eq!(again.body["execution_id"], first.body["execution_id"]);
    assert_eq!(again.header("idempotency-replayed"), "true");
    assert_eq!(again.header("x-leader"), "1");
    assert_eq!(nodes.claim(1, "w", 5, 500).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_fires_and_a_running_execution_is_cancelled() {
    let nodes = TwoNodeFixture::two(4).await;
    let rule = json!({"rule": {"every": "10s"}, "queue": "q"});
    nodes
        .ask(1, "PUT", "/v1/tenants/default/schedules/tick", &rule)
        .await
        .must(201);
    let leases = nodes.claim(0, "w", 1, 30_000).await;
    assert_eq!(
        (&leases[0]["schedule_id"], &leases[0]["cause"]),
        (&json!("tick"), &json!("due"))
    );
    assert!(leases[0]["lateness_ms"].as_u64().unwrap() < 1_000);
    let id = leases[0]["execution_id"].as_str().unwrap();
    let cancel = format!("{EXECUTIONS}/{id}:cancel");
    let asked = nodes
        .ask(1, "POST", &cancel, &json!({"reason": "enough"}))
        .await
        .must(200);
    assert_eq!(
        (&asked.body["outcome"], &asked.body["state"]),
        (&json!("requested"), &json!("leased"))
    );
    let renew = json!({"worker_id": "w", "leases": [reference(&leases[0])]});
    let told = nodes
        .ask(0, "POST", "/v1/leases:renew", &renew)
        .await
        .must(200);
    assert_eq!(told.body["results"][0]["cancel_requested"], true);
    let now = nodes
        .ask(0, "POST", &cancel, &json!({"mode": "now"}))
        .await
        .must(200);
    assert_eq!(now.body["state"], "cancelled");
    let late = nodes
        .ask(0, "POST", "/v1/leases:complete", &renew)
        .await
        .must(200);
    assert_eq!(late.body["results"][0]["reason"], "cancelled");
    let occurrences = "/v1/tenants/default/schedules/tick/occurrences";
    let occurrences = nodes
        .ask(0, "GET", occurrences, &Value::Null)
        .await
        .must(200);
    assert!(
        occurrences.body["items"]
            .as_array()
            .unwrap()
            .iter()
            .any(|i| i["state"] == "cancelled")
    );
    nodes.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_not_renewed_is_lost_and_revoking_ends_one() {
    let nodes = TwoNodeFixture::two(5).await;
    nodes.submit("e").await;
    let first = nodes.claim(0, "slow", 1, 1_000).await;
    let second = nodes.claim(1, "quick", 1, 20_000).await;
    assert_eq!(second[0]["execution_id"], "e");
    assert!(second[0]["fencing_token"].as_u64() > first[0]["fencing_token"].as_u64());
    let body = json!({"worker_id": "slow", "leases": [reference(&first[0])]});
    let late = nodes
        .ask(0, "POST", "/v1/leases:complete", &body)
        .await
        .must(200);
    assert_eq!(late.body["results"][0]["reason"], "lease_expired");
    let revoke = json!({"leases": [{"execution_id": "e"}]});
    let revoked = nodes
        .ask(1, "POST", "/v1/leases:revoke", &revoke)
        .await
        .must(200);
    assert_eq!(revoked.body["revoked"], 1);
}

#[tokio::test(start_paused = true)]
async fn workers_are_listed_told_to_claim_no_more_and_signed_off() {
    let nodes = TwoNodeFixture::two(525).await;
    nodes.submit("e").await;
    for (worker, leases) in [("w1", 1), ("w3", 0), ("w2", 0)] {
        let held = nodes.claim(0, worker, 1, 1_000).await;
        assert_eq!(held.len(), leases, "{worker}");
    }
    let first = nodes
        .good("GET /v1/workers?page_size=2", &Value::Null)
        .await;
    let cursor = first["next_cursor"].as_str().expect("a third worker");
    let rest = format!("GET /v1/workers?cursor={cursor}");
    let rest = nodes.good(&rest, &Value::Null).await;
    let listed =
        [&first, &rest].map(|page| each(page["items"].as_array().unwrap(), "worker_id").join(" "));
    assert_eq!(listed, ["w1 w2", "w3"]);

    nodes.good("POST /v1/workers/w2:drain", &Value::Null).await;
    for (worker, drains) in [("w2", true), ("w3", false)] {
        let claim = json!({"worker_id": worker, "wait_ms": 0});
        let told = nodes.good(&format!("POST {CLAIM}"), &claim).await;
        assert_eq!(told["drain"], drains, "{worker}");
    }
    let unknown = "/v1/workers/w9:drain";
    let unknown = nodes.ask(1, "POST", unknown, &Value::Null).await.must(404);
    assert_eq!(unknown.code(), "worker_not_found");

    let off = nodes.ask(1, "DELETE", "/v1/workers/w1", &Value::Null).await;
    assert_eq!(off.must(200).body["released"], 1);
    assert_eq!(nodes.claim(0, "w3", 1, 1_000).await[0]["execution_id"], "e");
}

#[tokio::test(start_paused = true)]
async fn a_poller_that_hangs_up_loses_nothing() {
    let nodes = TwoNodeFixture::two(6).await;
    let poll = nodes.claim(1, "gone", 1, 60_000);
    assert!(
        tokio::time::timeout(Duration::from_secs(5), poll)
            .await
            .is_err()
    );
    nodes.submit("e").await;
    let leases = nodes.claim(1, "here", 1, 5_000).await;
    assert_eq!(
        (&leases[0]["execution_id"], &leases[0]["attempt"]),
        (&json!("e"), &json!(1))
    );
}
