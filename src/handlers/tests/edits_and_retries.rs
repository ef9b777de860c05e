//! Tests editing and pausing a schedule while it fires, and retried writes. Uses the real leader in virtual time.

use punctual_base::time::{Millis, Timestamp};
use serde_json::{Value, json};

use super::two_nodes::{CLAIM, EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::TestNode;

const SCHEDULE: &str = "/v1/tenants/default/schedules/s";

async fn put(nodes: &TwoNodeFixture, rule: Value) -> Value {
    let body = json!({"queue": "q", "rule": rule});
    nodes.good(&format!("PUT {SCHEDULE}"), &body).await
}

async fn next(nodes: &TwoNodeFixture) -> (Timestamp, Timestamp) {
    let shown = nodes.good(&format!("GET {SCHEDULE}"), &Value::Null).await;
    let next = &shown["status"]["next"];
    (instant(&next["nominal_at"]), instant(&next["due_at"]))
}

fn instant(value: &Value) -> Timestamp {
    Timestamp::parse_rfc3339(value.as_str().expect("an instant")).expect("RFC 3339")
}

/// The schedule's occurrence history, oldest first.
async fn history(nodes: &TwoNodeFixture) -> Vec<Value> {
    let target = format!("GET {SCHEDULE}/occurrences?page_size=1000");
    let page = nodes.good(&target, &Value::Null).await;
    let mut items = page["items"].as_array().expect("a list").clone();
    items.reverse();
    items
}

fn now(nodes: &TwoNodeFixture) -> Timestamp {
    punctual_base::time::Clock::wall(nodes.cluster.clock.as_ref())
}

/// An edit takes effect immediately, even if a jittered occurrence of the old rule is still pending.
#[tokio::test(start_paused = true)]
async fn a_pending_jittered_occurrence_runs_and_does_not_hold_up_the_new_rule() {
    let nodes = TwoNodeFixture::two(411).await;
    put(&nodes, json!({"every": "1000s", "jitter": "900s"})).await;
    let (nominal_at, due_at) = next(&nodes).await;
    nodes
        .cluster
        .pass(nominal_at.since(now(&nodes)).0 + 500)
        .await;
    let edited_at = now(&nodes);
    assert!(due_at > edited_at.plus(Millis::secs(30)), "{due_at}");
    put(&nodes, json!({"every": "10s"})).await;
    nodes.cluster.pass(due_at.since(edited_at).0 + 2_000).await;
    let times: Vec<Timestamp> = history(&nodes)
        .await
        .iter()
        .map(|record| instant(&record["nominal_at"]))
        .collect();
    assert_eq!(times[0], nominal_at, "the former rule's");
    assert!(times[1] > edited_at, "nothing for times before the edit");
    assert!(times[1] <= edited_at.plus(Millis::secs(10)), "at once");
    for pair in times[1..].windows(2) {
        assert_eq!(pair[1].since(pair[0]), Millis::secs(10));
    }
}

/// A pause ends at `until`, not when the leader notices it. Occurrences after `until` run normally, or follow the
/// misfire policy if they are late.
#[tokio::test(start_paused = true)]
async fn a_pause_covers_the_times_before_its_end_only() {
    for outage in [false, true] {
        let nodes = TwoNodeFixture::two(412).await;
        put(&nodes, json!({"every": "10s"})).await;
        let (first, _) = next(&nodes).await;
        let until = first.plus(Millis::secs(20));
        let pause = json!({"until": until.to_string()});
        nodes.good(&format!("POST {SCHEDULE}:pause"), &pause).await;
        if outage {
            nodes.cluster.depose();
            nodes.cluster.pass(200_000).await;
            nodes.cluster.elect(0);
            nodes.cluster.leader().await;
            nodes.cluster.pass(2_000).await;
        } else {
            nodes.cluster.pass(until.since(now(&nodes)).0 + 1_000).await;
        }
        let records = history(&nodes).await;
        let paused = &records[0];
        assert_eq!(
            (&paused["reason"], &paused["count"]),
            (&json!("paused"), &json!(2)),
            "{records:?}"
        );
        let after = &records[1];
        assert_eq!(instant(&after["nominal_at"]), until, "{records:?}");
        let expected = if outage {
            json!("misfire")
        } else {
            Value::Null
        };
        assert_eq!(after["reason"], expected, "{records:?}");
    }
}

/// A retry with the same idempotency key gets the original response and revision. If it got the current revision, the
/// client could overwrite someone else's change.
#[tokio::test(start_paused = true)]
async fn a_retried_write_gets_its_first_response_after_other_changes() {
    let nodes = TwoNodeFixture::two(413).await;
    let body = json!({"schedule_id": "s", "queue": "q", "rule": {"every": "1h"}});
    let collection = "/v1/tenants/default/schedules";
    let create = || nodes.keyed(0, "POST", collection, &body, Some("K"));
    let first = create().await.must(201);
    put(&nodes, json!({"every": "2h"})).await;
    let again = create().await.must(201);
    assert_eq!(again.header("idempotency-replayed"), "true");
    for header in ["etag", "x-outcome"] {
        assert_eq!(again.header(header), first.header(header), "{header}");
    }
    for member in ["rule", "generation", "revision"] {
        assert_eq!(again.body[member], first.body[member], "{member}");
    }
    nodes
        .good(&format!("POST {SCHEDULE}:pause"), &json!({}))
        .await;
    nodes.cluster.pass(2 * 3_600_000).await;
    let all = json!({"catch_up": "all"});
    let target = format!("{SCHEDULE}:resume");
    let resume = || nodes.keyed(0, "POST", &target, &all, Some("K"));
    let first = resume().await.must(200);
    assert_eq!(first.body["caught_up"], 1);
    let again = resume().await.must(200);
    assert_eq!(again.header("idempotency-replayed"), "true");
    assert_eq!(again.body["caught_up"], 1);
}

#[tokio::test]
async fn a_retried_put_of_a_queue_or_tenant_gets_its_first_response() {
    let node = TestNode::leading();
    let (key, body) = ([("idempotency-key", "k")], r#"{"max_leased":1}"#);
    for path in ["/v1/queues/q", "/v1/tenants/t"] {
        let first = node.ask_with("PUT", path, body, &key).await.must(201);
        node.ask("PUT", path, r#"{"max_leased":2}"#).await.must(200);
        let again = node.ask_with("PUT", path, body, &key).await.must(201);
        assert_eq!(again.header("etag"), first.header("etag"));
        assert_eq!(again.body, first.body);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_submission_gets_its_first_response_in_every_job_state() {
    let nodes = TwoNodeFixture::two(414).await;
    let body = json!({"kind": "a", "queue": "q", "retry": {"initial_backoff": "1s"}});
    let submit = || nodes.keyed(1, "POST", EXECUTIONS, &body, Some("K"));
    let first = submit().await.must(201);
    let is_the_same = async |when: &str| {
        nodes.cluster.pass(2_000).await;
        let again = submit().await.must(201);
        assert_eq!(again.body, first.body, "{when}");
        assert_eq!(again.header("etag"), first.header("etag"), "{when}");
    };
    let mut lease = reference(&nodes.claim(0, "w", 1, 5_000).await[0]);
    is_the_same("leased").await;
    lease["error"] = json!({"type": "T", "message": "m"});
    nodes.report("w", "fail", &[lease]).await;
    is_the_same("failed once").await;
    let lease = reference(&nodes.claim(0, "w", 1, 5_000).await[0]);
    let id = first.body["execution_id"].as_str().expect("an id");
    let (target, nothing) = (format!("{EXECUTIONS}/{id}:cancel"), json!({}));
    let cancel = || nodes.keyed(0, "POST", &target, &nothing, Some("K"));
    let asked = cancel().await.must(200);
    nodes.report("w", "complete", &[lease]).await;
    assert_eq!(cancel().await.must(200).body, asked.body);
    let again = submit().await.must(201);
    for member in ["state", "state_since", "attempts", "cancel", "finished_at"] {
        assert_eq!(again.body[member], first.body[member], "{member}");
    }
}

#[tokio::test]
async fn a_repeated_put_shows_what_it_wrote_after_that_was_replaced_or_deleted() {
    let node = TestNode::leading();
    node.ask("PUT", "/v1/queues/q", "{}").await.must(201);
    let calendar = "/v1/tenants/default/calendars/c";
    for (path, body, (method, other)) in [
        ("/v1/queues/gone", r#"{"max_leased":1}"#, ("DELETE", "")),
        ("/v1/queues/q/brake", "{}", ("PUT", r#"{"mode":"off"}"#)),
        (
            "/v1/queues/q/throttle",
            r#"{"max_leased":1}"#,
            ("PUT", "{}"),
        ),
        (
            calendar,
            r#"{"exclude_dates":["2099-01-01"]}"#,
            ("PUT", r#"{"exclude_dates":["2099-01-02"]}"#),
        ),
    ] {
        let key = [("idempotency-key", "k")];
        let mut first = node.ask_with("PUT", path, body, &key).await;
        assert!(first.status < 300, "{path}: {}", first.body);
        assert!(node.ask(method, path, other).await.status < 300, "{path}");
        let mut again = node
            .ask_with("PUT", path, body, &key)
            .await
            .must(first.status);
        if !path.ends_with("throttle") {
            assert_eq!(again.header("etag"), first.header("etag"), "{path}");
        }
        (first.body["status"], again.body["status"]) = (Value::Null, Value::Null);
        assert_eq!(again.body, first.body, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_succeeds_after_its_time_has_passed_or_its_queue_is_gone() {
    let nodes = TwoNodeFixture::two(416).await;
    nodes.good("PUT /v1/queues/gone", &json!({})).await;
    put(&nodes, json!({"every": "1m"})).await;
    let soon = next(&nodes).await.1.plus(Millis::secs(60)).to_string();
    let (until, batch) = (json!({"until": soon}), format!("{EXECUTIONS}:batch"));
    let item = json!({"kind": "a", "queue": "q", "due_at": soon, "past": "reject"});
    let calls = [
        ("POST", "/v1/queues/q:pause", &until),
        ("POST", "/v1/tenants/default/keys/k:pause", &until),
        ("POST", "/v1/cluster:pause", &until),
        ("POST", batch.as_str(), &json!({"items": [item]})),
        ("PUT", "/v1/queues/gone/brake", &json!({})),
        (
            "PUT",
            "/v1/queues/gone/throttle",
            &json!({"max_leased": 1, "until": soon}),
        ),
    ];
    let answers = async || {
        let mut all = Vec::new();
        for (method, path, body) in calls {
            let answer = nodes.keyed(0, method, path, body, Some("K")).await;
            assert!(answer.status < 300, "{path}: {}", answer.body);
            all.push((answer.status, answer.body["items"][0].clone()));
        }
        all
    };
    let first = answers().await;
    assert_eq!(first[3].1["result"]["status"], 201);
    nodes.good("DELETE /v1/queues/gone", &Value::Null).await;
    nodes.cluster.pass(180_000).await;
    assert_eq!(answers().await, first);
    for (method, path, body) in &calls[4..] {
        let anew = nodes.ask(0, method, path, body).await;
        assert!(anew.status >= 400, "{path}: {}", anew.body);
        nodes.ask(0, "GET", path, &Value::Null).await.must(404);
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_for_more_hosts_than_the_leader_caches_can_all_be_claimed() {
    let nodes = TwoNodeFixture::two(415).await;
    let one = |n: usize| json!({"execution_id": format!("e{n:05}"), "kind": "a", "queue": "q", "requires": {"host": n.to_string()}});
    for items in (0..10_500).map(one).collect::<Vec<_>>().chunks(500) {
        let target = format!("POST {EXECUTIONS}:batch");
        nodes.good(&target, &json!({"items": items})).await;
    }
    for (leader, host) in [(0, 10_499), (1, 10_498)] {
        let body =
            json!({"worker_id": "w", "wait_ms": 1_000, "labels": {"host": host.to_string()}});
        let answer = nodes.ask(leader, "POST", CLAIM, &body).await.must(200);
        assert_eq!(answer.body["leases"][0]["execution_id"], format!("e{host}"));
        nodes.cluster.elect(1 - leader as u64);
        nodes.cluster.leader().await;
    }
}
