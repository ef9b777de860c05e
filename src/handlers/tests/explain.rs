//! Tests that the `explain` endpoints give the real reasons why jobs wait.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::two_nodes::{CLAIM, EXECUTIONS, TwoNodeFixture};
use super::waiting_requests::BLOCKERS;
use crate::testing::TestNode;
use punctual_api::access::AuthMode;

const SCHEDULES: &str = "/v1/tenants/default/schedules";

async fn why(nodes: &TwoNodeFixture, id: &str) -> Value {
    // Send the request to the follower, which forwards it to the leader.
    let target = format!("{EXECUTIONS}/{id}:explain");
    nodes
        .ask(1, "GET", &target, &Value::Null)
        .await
        .must(200)
        .body
}

/// The names of the unmet conditions in an explanation.
fn unmet(explained: &Value) -> BTreeSet<String> {
    let conditions = explained["gates"].as_array().unwrap().iter();
    let shut = conditions.filter(|condition| condition["passed"] == false);
    shut.map(|condition| condition["gate"].as_str().unwrap().to_owned())
        .collect()
}

async fn submit(nodes: &TwoNodeFixture, id: &str, more: Value) {
    let mut body = json!({"execution_id": id, "kind": "a", "queue": "q"});
    for (name, value) in more.as_object().unwrap() {
        body[name] = value.clone();
    }
    nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
}

/// Blocks a job in random ways, then unblocks it step by step. A claim must get the job exactly when the explanation
/// names no blocking condition.
#[tokio::test(start_paused = true)]
async fn claims_agree_with_explanations() {
    let parse = |text: &str| serde_json::from_str(text).unwrap_or(Value::Null);
    for seed in 0..12 {
        let nodes = TwoNodeFixture::two(600 + seed).await;
        submit(&nodes, "e", json!({"concurrency_key": "k"})).await;
        let mut closed: Vec<_> = Vec::new();
        for condition in BLOCKERS {
            // Use each endpoint only once, because a second `PUT` would replace the first one's limit.
            let is_new = closed
                .iter()
                .all(|(call, ..): &&(&str, &str, &str, &str, &str)| *call != condition.0);
            if is_new && nodes.cluster.rng.below(3) == 0 {
                nodes.good(condition.0, &parse(condition.1)).await;
                closed.push(condition);
            }
        }
        loop {
            let explained = why(&nodes, "e").await;
            let mut expected: BTreeSet<String> = closed.iter().map(|g| g.4.to_owned()).collect();
            let wait = if closed.is_empty() { 1_000 } else { 0 };
            let leases = nodes.claim(0, "w", 1, wait).await;
            if closed.is_empty() {
                assert!(
                    unmet(&explained)
                        .iter()
                        .all(|condition| condition == "worker"),
                    "{explained:#}"
                );
                assert_eq!(leases.len(), 1, "seed {seed}");
                break;
            }
            assert_eq!(leases.len(), 0, "seed {seed}: {explained:#}");
            let mut found = unmet(&explained);
            found.remove("worker");
            assert_eq!(found, expected, "seed {seed}");
            let first = explained["waiting_for"]["gate"].as_str().unwrap();
            assert!(expected.remove(first), "{first}");
            let next = usize::try_from(nodes.cluster.rng.below(closed.len() as u64)).unwrap();
            let condition = closed.remove(next);
            nodes.good(condition.2, &parse(condition.3)).await;
        }
        let explained = why(&nodes, "e").await;
        assert!(
            explained["summary"]
                .as_str()
                .unwrap()
                .starts_with("worker w has been running it since")
        );
    }
}

/// Jobs in the state `ready` can wait for many reasons, and each reason has its own message.
#[tokio::test(start_paused = true)]
async fn each_cause_has_its_own_message() {
    let nodes = TwoNodeFixture::two(620).await;
    let told = async |id: &str| -> String {
        let explained = why(&nodes, id).await;
        explained["summary"].as_str().unwrap().to_owned()
    };
    submit(&nodes, "typo", json!({"queue": "qq"})).await;
    let nobody = "no worker has asked for work of queue qq";
    assert_eq!(told("typo").await, format!("{nobody} in the last minute"));
    submit(&nodes, "kind", json!({"kind": "fax"})).await;
    submit(&nodes, "label", json!({"requires": {"gpu": "yes"}})).await;
    let claim = json!({"worker_id": "w", "kinds": ["a"], "wait_ms": 30_000});
    let poll = nodes.ask(0, "POST", CLAIM, &claim);
    let looking = async {
        nodes.cluster.pass(500).await;
        assert_eq!(
            told("kind").await,
            "no worker of queue q takes kind fax; they take a"
        );
        assert_eq!(
            told("label").await,
            "no worker of queue q has the required labels: gpu=yes"
        );
        let key = json!({"max_leased": 1});
        nodes.good("PUT /v1/tenants/default/keys/db", &key).await;
        submit(&nodes, "first", json!({"concurrency_key": "db"})).await;
    };
    let (got, ()) = tokio::join!(poll, looking);
    let lease = &got.must(200).body["leases"][0];
    assert_eq!(lease["execution_id"], "first");
    submit(&nodes, "second", json!({"concurrency_key": "db"})).await;
    assert_eq!(
        told("second").await,
        "key db: 1 of 1 leases are in use, by first"
    );
    let listed = nodes.execution("second").await;
    assert_eq!(listed["waiting_for"], "key db (full)");
    let pause = json!({"reason": "the mail server moves"});
    nodes.good("POST /v1/queues/q:pause", &pause).await;
    let explained = why(&nodes, "second").await;
    let condition = &explained["waiting_for"];
    assert_eq!(condition["gate"], "queue_pause");
    assert_eq!(
        (&condition["by"], &condition["reason"]),
        (&json!("anonymous"), &pause["reason"])
    );
    assert!(condition["since"].is_string(), "{condition}");
    assert_eq!(
        unmet(&explained),
        BTreeSet::from(["queue_pause", "key_limit", "worker"].map(String::from))
    );
    submit(&nodes, "later", json!({"delay": "2h"})).await;
    let condition = why(&nodes, "later").await["waiting_for"].take();
    assert_eq!(
        (&condition["gate"], condition["until"].is_string()),
        (&json!("due"), true)
    );
    // A new leader does not know which workers polled the previous leader.
    nodes.cluster.elect(1);
    nodes.cluster.leader().await;
    let early = told("typo").await;
    let since = format!("{nobody} since the leader was elected at ");
    assert!(early.starts_with(&since), "{early}");
    nodes.cluster.pass(61_000).await;
    assert_eq!(told("typo").await, format!("{nobody} in the last minute"));
}

/// A run that waits for earlier runs of its schedule is overdue, and its explanation names those runs.
#[tokio::test(start_paused = true)]
async fn a_buffered_execution_names_what_it_waits_for() {
    let nodes = TwoNodeFixture::two(621).await;
    let body = json!({"rule": {"every": "10s"}, "queue": "q", "overlap": {"policy": "buffer", "buffer": 5}});
    nodes.good(&format!("PUT {SCHEDULES}/s"), &body).await;
    let lease = &nodes.claim(0, "w", 1, 20_000).await[0];
    let running = lease["execution_id"].as_str().unwrap();
    nodes.cluster.pass(25_000).await;
    let open = nodes
        .good(
            &format!("GET {EXECUTIONS}?schedule=s&state=waiting"),
            &Value::Null,
        )
        .await;
    let waiting = open["items"].as_array().unwrap();
    assert!(!waiting.is_empty());
    for one in waiting {
        assert_eq!(one["waiting_for"], "the execution before it", "{one}");
        let explained = why(&nodes, one["execution_id"].as_str().unwrap()).await;
        let condition = &explained["waiting_for"];
        assert_eq!(
            (&condition["gate"], &condition["blockers"]),
            (&json!("overlap"), &json!([running]))
        );
    }
    let target = format!("GET {SCHEDULES}/s:explain");
    let explained = nodes.good(&target, &Value::Null).await;
    assert_eq!(explained["waiting_for"]["gate"], "due", "{explained:#}");
    assert!(unmet(&explained).contains("overlap"));
    assert_eq!(
        explained["waiting"].as_array().unwrap().len(),
        waiting.len() + 1
    );
}

#[tokio::test(start_paused = true)]
async fn a_schedule_says_why_it_does_not_fire() {
    let nodes = TwoNodeFixture::two(622).await;
    let put = format!("PUT {SCHEDULES}/s");
    let body = json!({"rule": {"every": "1h"}, "queue": "q", "overlap": {"policy": "skip"}});
    nodes.good(&put, &body).await;
    let explain = async || {
        let target = format!("POST {SCHEDULES}/s:explain");
        nodes.good(&target, &Value::Null).await
    };
    assert_eq!(unmet(&explain().await), BTreeSet::from(["due".to_owned()]));
    nodes
        .good(&format!("POST {SCHEDULES}/s:trigger"), &Value::Null)
        .await;
    let blocked = explain().await;
    assert!(unmet(&blocked).contains("overlap"), "{blocked:#}");
    assert_eq!(blocked["waiting"][0]["waiting_for"]["gate"], "worker");
    nodes
        .good("PUT /v1/queues/q", &json!({"max_pending": 1}))
        .await;
    assert!(unmet(&explain().await).contains("quota"));
    let pause = json!({"reason": "no invoices in August"});
    nodes
        .good(&format!("POST {SCHEDULES}/s:pause"), &pause)
        .await;
    let paused = explain().await;
    assert_eq!(paused["waiting_for"]["gate"], "schedule_pause");
    assert!(
        paused["summary"]
            .as_str()
            .unwrap()
            .ends_with("no invoices in August")
    );
    let path = format!("{SCHEDULES}/none:explain");
    let absent = nodes.ask(0, "GET", &path, &Value::Null).await;
    assert_eq!(absent.must(404).code(), "schedule_not_found");
}

#[tokio::test(start_paused = true)]
async fn a_queue_groups_its_ready_work_by_what_holds_it() {
    let nodes = TwoNodeFixture::two(623).await;
    nodes.good("POST /v1/kinds/fax:pause", &Value::Null).await;
    let key = json!({"max_leased": 0});
    nodes.good("PUT /v1/tenants/default/keys/db", &key).await;
    for n in 0..7 {
        submit(&nodes, &format!("f{n}"), json!({"kind": "fax"})).await;
    }
    for n in 0..3 {
        submit(&nodes, &format!("k{n}"), json!({"concurrency_key": "db"})).await;
    }
    submit(&nodes, "a", json!({})).await;
    let explained = nodes.good("GET /v1/queues/q:explain", &Value::Null).await;
    let groups: Vec<_> = explained["waiting"].as_array().unwrap().iter().collect();
    let shown = |group: &&Value| {
        let condition = group["waiting_for"]["gate"].as_str().unwrap().to_owned();
        (group["count"].as_u64().unwrap(), condition)
    };
    let expected = [(7, "kind_pause"), (3, "key_limit"), (1, "worker")];
    let expected = expected.map(|(count, condition)| (count, condition.to_owned()));
    assert_eq!(
        groups.iter().map(shown).collect::<Vec<_>>(),
        expected,
        "{explained:#}"
    );
    assert_eq!(explained["waiting_for"]["gate"], "worker");
    let absent = nodes.ask(0, "GET", "/v1/queues/none:explain", &Value::Null);
    assert_eq!(absent.await.must(404).code(), "queue_not_found");
}

/// When one concurrency key blocks jobs of several queues, each queue's explanation shows only its own jobs.
#[tokio::test(start_paused = true)]
async fn parked_jobs_are_shown_by_their_own_queue() {
    let nodes = TwoNodeFixture::two(624).await;
    let key = json!({"max_leased": 0});
    nodes.good("PUT /v1/tenants/default/keys/db", &key).await;
    for (queue, count) in [("q", 2), ("other", 4)] {
        for n in 0..count {
            let more = json!({"queue": queue, "concurrency_key": "db"});
            submit(&nodes, &format!("{queue}{n}"), more).await;
        }
    }
    for (queue, count) in [("q", 2), ("other", 4)] {
        let target = format!("GET /v1/queues/{queue}:explain");
        let explained = nodes.good(&target, &Value::Null).await;
        let groups = explained["waiting"].as_array().unwrap();
        assert_eq!(groups.len(), 1, "{explained:#}");
        assert_eq!(groups[0]["count"], count, "{explained:#}");
        assert_eq!(groups[0]["at_least"], false);
        assert_eq!(groups[0]["waiting_for"]["gate"], "key_limit");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_only_renews_after_an_election_serves_only_the_queues_of_its_leases() {
    let nodes = super::two_nodes::TwoNodeFixture::two(3340).await;
    nodes.submit("running").await;
    let leases = nodes.claim(0, "w", 1, 1_000).await;
    nodes.cluster.elect(1);
    nodes.cluster.leader().await;
    nodes
        .report("w", "renew", &[super::two_nodes::reference(&leases[0])])
        .await;
    for (queue, summary) in [
        ("q", "the worker that can run it is busy"),
        ("unserved", "no worker has asked for work"),
    ] {
        let job = serde_json::json!({"execution_id": queue, "kind": "a", "queue": queue});
        nodes
            .good("POST /v1/tenants/default/executions", &job)
            .await;
        let why = nodes.execution(&format!("{queue}:explain")).await;
        assert!(
            why["summary"].as_str().unwrap().starts_with(summary),
            "{why}"
        );
    }
    let workers = nodes
        .good("GET /v1/workers", &serde_json::Value::Null)
        .await;
    assert_eq!(workers["items"][0]["queues"], serde_json::json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_released_http_job_shows_its_worker_and_the_reason() {
    let node = TestNode::with_login(AuthMode::Optional);
    let post = async |path, body: Value| node.ask("POST", path, &body.to_string()).await;
    post(
        EXECUTIONS,
        json!({"execution_id": "j", "http": {"url": "https://example.com"}}),
    )
    .await
    .must(201);
    let claim = json!({"worker_id": "w", "queues": ["*"], "kinds": ["http-call"], "labels": {"runs": "http-calls"}, "wait_ms": 1_000});
    let claimed = post("/v1/leases:claim", claim).await.must(200).body;
    let token = &claimed["leases"][0]["fencing_token"];
    let lease = json!({"execution_id": "j", "attempt": 1, "fencing_token": token, "delay_ms": 5_000, "reason": "busy host"});
    post(
        "/v1/leases:release",
        json!({"worker_id": "w", "leases": [lease]}),
    )
    .await
    .must(200);
    let path = format!("{EXECUTIONS}/j:explain");
    let shown = node.ask("GET", &path, "").await.must(200).body.to_string();
    assert_eq!(
        ["busy host", "no worker has asked"].map(|it| shown.contains(it)),
        [true, false]
    );

    let viewer = post(
        "/v1/tokens",
        json!({"token": "v", "roles": ["viewer"], "payloads": false}),
    )
    .await
    .must(201)
    .body;
    let bearer = format!("Bearer {}", viewer["secret"].as_str().unwrap());
    let hidden = node
        .ask_with("GET", &path, "", &[("authorization", &bearer)])
        .await
        .must(200)
        .body;
    assert!(
        !hidden.to_string().contains("busy host"),
        "a reason can contain the job's output"
    );
}
