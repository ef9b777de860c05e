//! Tests the change feed: its events, permissions and resume positions.

use serde_json::{Value, json};

use super::access::{ask, created, guarded};
use super::two_nodes::{EXECUTIONS, TwoNodeFixture, reference};
use crate::testing::{TestNode, each, request};
use punctual_base::time::Millis;
use punctual_wire::limits;

async fn with_feed(seed: u64) -> TwoNodeFixture {
    let nodes = TwoNodeFixture::two(seed).await;
    let off = nodes.ask(0, "GET", "/v1/events", &Value::Null).await;
    assert_eq!(off.must(409).code(), "feed_disabled");
    nodes.good("PUT /v1/feed", &json!({})).await;
    nodes
}

async fn poll(nodes: &TwoNodeFixture, query: &str) -> Value {
    nodes
        .good(&format!("GET /v1/events:poll?{query}"), &Value::Null)
        .await
}

fn summaries(page: &Value, fields: &[&str]) -> Vec<String> {
    let words = |event: &Value| {
        let words: Vec<_> = fields
            .iter()
            .filter_map(|name| event[name].as_str())
            .collect();
        words.join(" ")
    };
    page["events"]
        .as_array()
        .expect("events")
        .iter()
        .map(words)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn job_events_are_ordered_and_filtered() {
    let nodes = with_feed(1).await;
    nodes.submit("e").await;
    for word in ["fail", "complete"] {
        let lease = reference(&nodes.claim(0, "w", 1, 1_000).await[0]);
        nodes.report("w", word, &[lease.clone(), lease]).await;
    }
    nodes.good("PUT /v1/tenants/t", &json!({})).await;
    nodes
        .good(
            "POST /v1/tenants/t/executions?dry_run",
            &json!({"kind": "b"}),
        )
        .await;
    nodes
        .good(
            "POST /v1/tenants/t/executions",
            &json!({"execution_id": "f", "kind": "b"}),
        )
        .await;
    nodes
        .good(
            "PUT /v1/tenants/t/schedules/s",
            &json!({"rule": {"every": "1h"}}),
        )
        .await;
    let all = [
        "execution.created e submitted",
        "execution.leased e w",
        "execution.requeued e failed w",
        "execution.leased e w",
        "execution.succeeded e completed w",
        "tenant.put t",
        "execution.created f submitted",
        "schedule.create s",
    ];
    for (filter, wanted) in [
        ("", 0..8),
        ("tenant=t", 5..8),
        ("kind=b", 6..7),
        ("queue=q", 0..5),
        ("action=tenant,execution.succeeded", 4..6),
    ] {
        let page = poll(&nodes, &format!("after=oldest&{filter}")).await;
        assert_eq!(
            summaries(&page, &["action", "id", "cause", "worker_id"]),
            all[wanted],
            "{filter}"
        );
    }
    for name in ["after", "action"] {
        let wrong = nodes
            .ask(0, "GET", &format!("/v1/events?{name}=x"), &Value::Null)
            .await;
        assert_eq!(wrong.must(400).pointer(), format!("query:{name}"));
    }
}

#[tokio::test(start_paused = true)]
async fn each_end_is_one_event_with_cause_and_actor() {
    let nodes = with_feed(2).await;
    for (id, queue, timeouts) in [
        ("asked", "q", json!({})),
        ("bad", "q", json!({})),
        ("crashed", "q", json!({})),
        ("good", "q", json!({})),
        ("killed", "q", json!({})),
        ("slow", "q", json!({"total": "5s"})),
        ("late", "none", json!({"start": "5s"})),
        ("many", "bulk", json!({})),
    ] {
        let body = json!({"execution_id": id, "kind": "a", "queue": queue, "timeouts": timeouts, "retry": {"max_attempts": 1}});
        nodes.good(&format!("POST {EXECUTIONS}"), &body).await;
    }
    let leases: Vec<_> = nodes
        .claim(0, "w", 6, 1_000)
        .await
        .iter()
        .map(reference)
        .collect();
    nodes
        .good(
            &format!("POST {EXECUTIONS}/asked:cancel"),
            &json!({"reason": "enough"}),
        )
        .await;
    nodes
        .good(
            &format!("POST {EXECUTIONS}/killed:cancel"),
            &json!({"mode": "now"}),
        )
        .await;
    nodes.report("w", "fail", &leases[..2]).await;
    nodes.report("w", "complete", &leases[3..5]).await;
    nodes
        .good(&format!("DELETE {EXECUTIONS}/good"), &Value::Null)
        .await;
    nodes
        .good(
            "POST /v1/operations",
            &json!({"action": "cancel", "filter": {"queue": "bulk"}}),
        )
        .await;
    nodes.cluster.elect(1);
    nodes.cluster.pass(30_000).await;
    let ends =
        "action=execution.succeeded,execution.cancelled,execution.dead_lettered,execution.expired";
    let mut found = summaries(
        &poll(&nodes, &format!("after=oldest&{ends}")).await,
        &["id", "cause", "actor", "reason"],
    );
    found.sort();
    assert_eq!(
        found,
        [
            "asked cancel_requested anonymous enough",
            "bad attempts_exhausted leader",
            "crashed attempts_exhausted leader",
            "good completed leader",
            "killed cancel_requested anonymous",
            "late start_timeout leader",
            "many cancel_requested anonymous",
            "slow total_timeout leader",
        ]
    );
}

/// Each item replaces the previous one, which adds a cancel event. So one Raft entry produces more events than fit in
/// one stored row.
#[tokio::test(start_paused = true)]
async fn pages_end_inside_an_entry_and_go_on_over_changes_of_retention() {
    let nodes = with_feed(3).await;
    for retention in ["1h", "1d", "1h"] {
        let items =
            vec![json!({"kind": "a", "unique": {"key": "k", "on_conflict": "replace"}}); 150];
        nodes
            .good(
                &format!("POST {EXECUTIONS}:batch"),
                &json!({"items": items}),
            )
            .await;
        nodes
            .good("PUT /v1/feed", &json!({"retention": retention}))
            .await;
    }
    let all = summaries(
        &poll(&nodes, "after=oldest&page_size=1000").await,
        &["event_id"],
    );
    assert_eq!(all.len(), 450 + 449 + 3);
    assert!(all.iter().any(|id| id.ends_with(".257")));
    let (mut paged, mut page) = (Vec::new(), json!({"next": "oldest", "more": true}));
    while page["more"] == true {
        page = poll(
            &nodes,
            &format!("page_size=32&after={}", page["next"].as_str().unwrap()),
        )
        .await;
        paged.extend(summaries(&page, &["event_id"]));
    }
    assert_eq!(paged, all);
}

#[tokio::test(start_paused = true)]
async fn a_poll_waits_and_a_stream_resumes_sends_heartbeats_and_says_why_it_ends() {
    let nodes = with_feed(4).await;
    let submitting = async {
        nodes.cluster.pass(500).await;
        nodes.submit("first").await;
    };
    let (page, ()) = tokio::join!(poll(&nodes, "wait_ms=5000"), submitting);
    assert_eq!(summaries(&page, &["id"]), ["first"]);
    nodes.submit("second").await;
    let last = summaries(&page, &["event_id"]).remove(0);
    let stream = nodes
        .raw(request(
            "GET",
            "/v1/events?after=oldest",
            b"",
            &[("last-event-id", &last)],
        ))
        .await;
    let mut source = stream.must(200).reply.stream.unwrap().take().unwrap();
    let mut next =
        async || Some(String::from_utf8(source.recv().await?.unwrap().to_vec()).unwrap());
    let text = next().await.unwrap();
    assert!(text.contains("second") && !text.contains("first"), "{text}");
    let beat = next().await.unwrap();
    assert!(beat.starts_with("id: ") && !beat.contains("data"), "{beat}");
    nodes.good("PUT /v1/feed", &json!({"enabled": false})).await;
    assert!(next().await.unwrap().contains("feed_disabled"));
    assert_eq!(next().await, None);
    nodes.good("PUT /v1/feed", &json!({})).await;
    for after in [last.as_str(), "999999"] {
        nodes
            .ask(0, "GET", &format!("/v1/events?after={after}"), &Value::Null)
            .await
            .must(410);
    }
}

#[tokio::test(start_paused = true)]
async fn consumers_are_limited_and_a_disconnect_frees_a_slot() {
    let nodes = with_feed(5).await;
    let open = async || nodes.ask(0, "GET", "/v1/events", &Value::Null).await;
    let mut streams = Vec::new();
    for _ in 0..limits::FEED_CONSUMERS.max {
        streams.push(open().await.must(200));
    }
    open().await.must(429);
    streams.pop();
    nodes.cluster.pass(1).await;
    open().await.must(200);
}

#[tokio::test(start_paused = true)]
async fn the_error_for_an_expired_position_explains_how_to_restart() {
    let node = TestNode::leading();
    let on = node
        .ask("PUT", "/v1/feed", r#"{"retention":"1h"}"#)
        .await
        .must(200);
    let made = node
        .ask("POST", EXECUTIONS, r#"{"kind":"a"}"#)
        .await
        .must(201);
    let after = async |at: &str| {
        node.ask("GET", &format!("/v1/events:poll?after={at}"), "")
            .await
    };
    for (minutes, status) in [(59, 200), (10, 410)] {
        node.wait(Millis::minutes(minutes));
        node.cluster.pass(61_000).await;
        after(on.header("x-log-index")).await.must(status);
    }
    node.ask("PUT", "/v1/queues/new", "{}").await.must(201);
    let late = after(on.header("x-log-index")).await.must(410);
    assert!(
        late.body["detail"]
            .as_str()
            .unwrap()
            .contains("to start again")
    );
    // A client that had read all events has missed none, so its position stays valid however old it is.
    assert_eq!(
        summaries(&after(made.header("x-log-index")).await.body, &["id"]),
        ["new"]
    );
}

#[tokio::test]
async fn a_token_gets_the_events_in_its_scope_until_it_is_revoked() {
    let (node, root) = guarded().await;
    ask(&node, &root, "PUT", "/v1/feed", "{}").await.must(200);
    let token = created(
        &node,
        &root,
        r#"{"token":"t","roles":["viewer"],"tenants":["a-1"],"queues":["a-q"]}"#,
    )
    .await;
    for (id, tenant, queue) in [
        ("mine", "a-1", "a-q"),
        ("x", "a-1", "b-q"),
        ("y", "b-1", "a-q"),
    ] {
        let body = json!({"execution_id": id, "kind": "a", "queue": queue}).to_string();
        ask(
            &node,
            &root,
            "POST",
            &format!("/v1/tenants/{tenant}/executions"),
            &body,
        )
        .await
        .must(201);
    }
    let page = ask(&node, &token, "GET", "/v1/events:poll?after=oldest", "")
        .await
        .must(200);
    assert_eq!(
        each(page.body["events"].as_array().unwrap(), "id"),
        ["mine"]
    );
    let stream = ask(&node, &token, "GET", "/v1/events", "").await.must(200);
    let mut source = stream.reply.stream.unwrap().take().unwrap();
    ask(&node, &root, "DELETE", "/v1/tokens/t", "")
        .await
        .must(204);
    let mut text = String::new();
    for _ in 0..4 {
        text.extend(source.recv().await.map(|piece| format!("{piece:?}")));
    }
    assert!(text.contains("unauthenticated"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_position_before_the_oldest_kept_period_has_expired() {
    let node = TestNode::leading();
    let keep = async |retention: &str| {
        let body = json!({"retention": retention}).to_string();
        node.ask("PUT", "/v1/feed", &body).await.must(200)
    };
    let start = keep("1h").await;
    let poll = format!("/v1/events:poll?after={}", start.header("x-log-index"));
    for (changes, status) in [(120, 200), (10, 410)] {
        for retention in ["30d", "1h"].into_iter().cycle().take(changes) {
            keep(retention).await;
            node.ask("POST", EXECUTIONS, r#"{"kind":"a"}"#)
                .await
                .must(201);
        }
        node.ask("GET", &poll, "").await.must(status);
    }
}
