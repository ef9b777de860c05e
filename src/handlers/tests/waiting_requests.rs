//! Tests that a long poll gets a job as soon as it is unblocked, and that duplicate requests take effect once.

use serde_json::{Value, json};

use super::two_nodes::{CLAIM, EXECUTIONS, TwoNodeFixture, reference};

const SCHEDULES: &str = "/v1/tenants/default/schedules";

/// Ways to block queue `q`: the blocking request and its body, the unblocking request and its body, and the API's name
/// for the blocking condition.
pub(super) const BLOCKERS: &[(&str, &str, &str, &str, &str)] = &[
    (
        "POST /v1/queues/q:pause",
        "",
        "POST /v1/queues/q:resume",
        "",
        "queue_pause",
    ),
    (
        "POST /v1/tenants/default:pause",
        "",
        "POST /v1/tenants/default:resume",
        "",
        "tenant_pause",
    ),
    (
        "POST /v1/cluster:pause",
        "",
        "POST /v1/cluster:resume",
        "",
        "cluster_pause",
    ),
    (
        "PUT /v1/queues/q",
        r#"{"max_leased":0}"#,
        "PUT /v1/queues/q",
        r#"{"max_leased":1}"#,
        "queue_limit",
    ),
    (
        "PUT /v1/queues/q",
        r#"{"max_leased":0}"#,
        "PUT /v1/queues/q",
        "{}",
        "queue_limit",
    ),
    (
        "PUT /v1/queues/q",
        r#"{"allowed_tenants":[]}"#,
        "PUT /v1/queues/q",
        r#"{"allowed_tenants":["default"]}"#,
        "queue_access",
    ),
    (
        "PUT /v1/tenants/default",
        r#"{"max_leased":0}"#,
        "PUT /v1/tenants/default",
        r#"{"max_leased":5}"#,
        "tenant_limit",
    ),
    (
        "PUT /v1/tenants/default/keys/k",
        r#"{"max_leased":0}"#,
        "PUT /v1/tenants/default/keys/k",
        r#"{"max_leased":1}"#,
        "key_limit",
    ),
    (
        "PUT /v1/tenants/default/keys/k",
        r#"{"max_leased":0}"#,
        "PUT /v1/tenants/default/keys/k",
        "{}",
        "key_limit",
    ),
    (
        "POST /v1/kinds/a:pause",
        "",
        "POST /v1/kinds/a:resume",
        "",
        "kind_pause",
    ),
];

/// A long poll gets nothing while a job is blocked, and gets the job as soon as it is unblocked.
#[tokio::test(start_paused = true)]
async fn a_long_poll_gets_a_job_only_once_it_is_unblocked() {
    for (n, (shut, shut_body, open, open_body, condition)) in BLOCKERS.iter().enumerate() {
        let nodes = TwoNodeFixture::two(500 + n as u64).await;
        let parse = |text: &str| serde_json::from_str(text).unwrap_or(Value::Null);
        let body = json!({"execution_id": "e", "kind": "a", "queue": "q", "concurrency_key": "k"});
        nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
        nodes.good(shut, &parse(shut_body)).await;
        let poll = nodes.claim(1, "w", 5, 30_000);
        let begin = tokio::time::Instant::now();
        let opening = async {
            nodes.cluster.pass(10_000).await;
            let held = nodes.execution("e").await;
            assert_eq!(held["state"], "ready", "{shut}");
            let why = format!("GET {EXECUTIONS}/e:explain");
            let why = nodes.good(&why, &Value::Null).await;
            assert_eq!(why["waiting_for"]["gate"], *condition, "{why:#}");
            nodes.good(open, &parse(open_body)).await;
        };
        let (leases, ()) = tokio::join!(poll, opening);
        assert_eq!(leases.len(), 1, "{open}");
        let took = begin.elapsed().as_millis();
        assert!(
            (10_000..10_200).contains(&took),
            "{shut}, {open}: {took} ms"
        );
        nodes.cluster.check();
    }
}

/// A pause with `until` ends automatically, and wakes waiting claims.
#[tokio::test(start_paused = true)]
async fn the_end_of_a_timed_pause_wakes_waiting_claims() {
    for scope in ["queues/q", "tenants/default", "kinds/a", "cluster"] {
        let nodes = TwoNodeFixture::two(520).await;
        nodes.submit("e").await;
        let wall = punctual_base::time::Clock::wall(nodes.cluster.clock.as_ref());
        let until = wall.plus(punctual_base::time::Millis::secs(5)).to_rfc3339();
        let pause = json!({"until": until, "reason": "soon over"});
        nodes.good(&format!("POST /v1/{scope}:pause"), &pause).await;
        let begin = tokio::time::Instant::now();
        assert_eq!(nodes.claim(0, "w", 1, 30_000).await.len(), 1, "{scope}");
        let took = begin.elapsed().as_millis();
        assert!((4_900..5_300).contains(&took), "{scope}: {took} ms");
    }
}

/// Concurrent requests with one idempotency key, through both nodes, create one execution. Those that overlap the first
/// are told to retry.
#[tokio::test(start_paused = true)]
async fn concurrent_requests_with_one_idempotency_key_take_effect_once() {
    let nodes = TwoNodeFixture::two(521).await;
    let body = json!({"kind": "a", "queue": "q"});
    let asked = (0..50).map(|n| nodes.keyed(n % 2, "POST", EXECUTIONS, &body, Some("K")));
    let answers = futures::future::join_all(asked).await;
    let mut ids = std::collections::BTreeSet::new();
    for answer in &answers {
        match answer.status {
            201 => drop(ids.insert(answer.body["execution_id"].to_string())),
            _ => assert_eq!(
                (answer.status, answer.code()),
                (409, "idempotency_in_progress")
            ),
        }
    }
    assert_eq!(ids.len(), 1);
    let again = nodes
        .keyed(1, "POST", EXECUTIONS, &body, Some("K"))
        .await
        .must(201);
    assert!(ids.contains(&again.body["execution_id"].to_string()));
    assert_eq!(nodes.claim(0, "w", 50, 500).await.len(), 1);
    // Likewise, manual triggers of a schedule with the same idempotency key create one run.
    nodes
        .good(
            &format!("PUT {SCHEDULES}/s"),
            &json!({"rule": {"every": "1h"}, "queue": "q"}),
        )
        .await;
    let trigger = format!("{SCHEDULES}/s:trigger");
    let asked = (0..20).map(|n| nodes.keyed(n % 2, "POST", &trigger, &Value::Null, Some("K")));
    let answers = futures::future::join_all(asked).await;
    assert!(answers.iter().all(|a| matches!(a.status, 201 | 409)));
    assert_eq!(nodes.claim(0, "w", 50, 500).await.len(), 1);
}

/// A deleted and recreated schedule is a new schedule. The old one's executions neither block it nor count in its
/// totals.
#[tokio::test(start_paused = true)]
async fn a_recreated_schedule_is_independent_of_the_deleted_one() {
    let nodes = TwoNodeFixture::two(522).await;
    let body =
        json!({"rule": {"every": "4s"}, "queue": "q", "overlap": {"policy": "skip"}, "payload": 1});
    let old = nodes.good(&format!("PUT {SCHEDULES}/s"), &body).await;
    let lease = &nodes.claim(0, "w", 1, 20_000).await[0];
    nodes
        .good(&format!("DELETE {SCHEDULES}/s"), &Value::Null)
        .await;
    nodes
        .ask(1, "GET", &format!("{SCHEDULES}/s"), &Value::Null)
        .await
        .must(404);
    let mut other = body;
    other["payload"] = json!(2);
    let new = nodes.good(&format!("PUT {SCHEDULES}/s"), &other).await;
    assert_ne!(new["incarnation"], old["incarnation"]);
    assert_eq!(
        (&new["generation"], &new["status"]["open"]["total"]),
        (&json!(1), &json!(0))
    );
    let next = &nodes.claim(0, "w2", 1, 20_000).await[0];
    assert_eq!(
        next["payload"], 2,
        "the open one of before does not block it"
    );
    let done = nodes.report("w", "complete", &[reference(lease)]).await;
    assert_eq!(done[0]["state"], "succeeded");
    let shown = nodes
        .good(&format!("GET {SCHEDULES}/s"), &Value::Null)
        .await;
    assert_eq!(
        shown["status"]["totals"]["succeeded"], 0,
        "it was not its own"
    );
    assert_eq!(shown["status"]["last"], Value::Null);
    for _ in 0..20 {
        for node in [0, 1] {
            let seen = nodes
                .ask(node, "GET", &format!("{SCHEDULES}/s"), &Value::Null)
                .await;
            assert_eq!(seen.must(200).body["payload"], 2);
        }
    }
    nodes.cluster.check();
}

/// A claim gets a lease of the full duration, even if it waited for longer than that.
#[tokio::test(start_paused = true)]
async fn a_lease_has_its_full_duration_however_long_its_claim_waited() {
    let nodes = TwoNodeFixture::two(523).await;
    let claim = json!({"worker_id": "w", "wait_ms": 10_000, "lease_ms": 1_000});
    let poll = nodes.ask(0, "POST", CLAIM, &claim);
    let submitting = async {
        nodes.cluster.pass(9_000).await;
        nodes.submit("e").await;
    };
    let (answer, ()) = tokio::join!(poll, submitting);
    let lease = &answer.must(200).body["leases"][0];
    assert!(lease["expires_in_ms"].as_u64() > Some(900), "{lease}");
    let renewed = nodes.report("w", "renew", &[reference(lease)]).await;
    assert_eq!(renewed[0]["status"], "ok");
}

/// Pausing a kind blocks it in every queue, while other kinds run. The pause is listed, survives a leader change, and
/// skips nothing.
#[tokio::test(start_paused = true)]
async fn a_paused_kind_waits_in_every_queue_and_others_go_on() {
    let nodes = TwoNodeFixture::two(524).await;
    for (kind, queue) in [("Mail:send/v2", "q"), ("Mail:send/v2", "r"), ("other", "q")] {
        let body = json!({"kind": kind, "queue": queue});
        nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
    }
    let path = "/v1/kinds/Mail:send%2Fv2";
    let dry = nodes
        .ask(
            0,
            "POST",
            &format!("{path}:pause?dry_run=true"),
            &Value::Null,
        )
        .await;
    assert_eq!(dry.must(200).header("x-dry-run"), "true");
    let why = json!({"reason": "the gateway is down"});
    let shown = nodes.good(&format!("POST {path}:pause"), &why).await;
    assert_eq!(
        (&shown["kind"], &shown["paused"]["reason"]),
        (&json!("Mail:send/v2"), &why["reason"])
    );
    nodes.cluster.elect(1);
    nodes.cluster.leader().await;
    let claim = json!({"worker_id": "w", "queues": ["q", "r"], "max": 9, "wait_ms": 500});
    let got = nodes.good("POST /v1/leases:claim", &claim).await;
    let kinds: Vec<_> = got["leases"]
        .as_array()
        .unwrap()
        .iter()
        .map(|l| l["kind"].clone())
        .collect();
    assert_eq!(kinds, ["other"]);
    let list = nodes
        .ask(1, "GET", "/v1/kinds", &Value::Null)
        .await
        .must(200);
    assert_eq!(list.body["items"], json!([shown]));
    let resumed = nodes
        .good(&format!("POST {path}:resume"), &Value::Null)
        .await;
    assert_eq!(resumed["paused"], Value::Null);
    let got = nodes.good("POST /v1/leases:claim", &claim).await;
    assert_eq!(got["leases"].as_array().unwrap().len(), 2);
    let list = nodes.good("GET /v1/kinds", &Value::Null).await;
    assert_eq!(list["items"], json!([]));
    for (target, status) in [
        ("/v1/kinds/a%20b:pause", 400),
        ("/v1/kinds/:pause", 404),
        ("/v1/kinds/a:stop", 404),
    ] {
        nodes
            .ask(0, "POST", target, &Value::Null)
            .await
            .must(status);
    }
    let until = json!({"until": "2020-01-01T00:00:00Z"});
    assert_eq!(
        nodes
            .ask(0, "POST", "/v1/kinds/a:pause", &until)
            .await
            .must(422)
            .pointer(),
        "/until"
    );
}
