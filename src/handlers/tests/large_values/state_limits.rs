//! Tests that no way of adding to the in-memory state bypasses its part of the memory budget.

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse};
use punctual_api::access::AuthMode;
use punctual_base::ids::TenantNo;
use punctual_leader::testing::FakeCluster;

const HOME: &str = "/v1/tenants/default";

async fn ask(node: &TestNode, method: &str, path: &str, body: Value) -> TestResponse {
    let home = if path.starts_with("/v1") { "" } else { HOME };
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    node.ask(method, &format!("{home}{path}"), &body).await
}

async fn post(node: &TestNode, path: &str, body: Value) -> TestResponse {
    ask(node, "POST", path, body).await
}

async fn problems(node: &TestNode) -> String {
    node.ask("GET", "/v1/problems", "").await.body.to_string()
}

async fn plan(node: &TestNode, manifests: Value) -> TestResponse {
    post(
        node,
        "/v1/plans",
        json!({"collection": "c", "manifests": manifests}),
    )
    .await
}

async fn apply(node: &TestNode, manifests: Value) -> TestResponse {
    apply_plan(node, plan(node, manifests).await).await
}

/// Returns the response of the apply request, or `plan` if there is nothing to apply.
async fn apply_plan(node: &TestNode, plan: TestResponse) -> TestResponse {
    let Some(id) = plan.body["plan_id"]
        .as_str()
        .filter(|_| plan.body["status"] != "empty")
    else {
        return plan;
    };
    post(
        node,
        &format!("/v1/plans/{id}:apply"),
        json!({"plan_hash": plan.body["plan_hash"]}),
    )
    .await
}

async fn dead_letter(node: &TestNode, id: &str, queue: &str, notify: Value) {
    let job = json!({"execution_id": id, "kind": "k", "queue": queue, "retry": {"max_attempts": 1}, "notify": notify});
    post(node, "/executions", job).await.must(201);
    let claim = json!({"worker_id": "w", "wait_ms": 10_000});
    let claimed = post(node, &format!("/v1/queues/{queue}/leases:claim"), claim).await;
    let token = &claimed.body["leases"][0]["fencing_token"];
    let lease = json!({"execution_id": id, "attempt": 1, "fencing_token": token, "error": {"type": "E", "message": "m"}});
    post(
        node,
        "/v1/leases:fail",
        json!({"worker_id": "w", "leases": [lease]}),
    )
    .await
    .must(200);
}

fn uses(node: &TestNode, queue: &str) -> bool {
    let state = node.api.replica.memory();
    let number = state.queue_numbers.get(queue);
    number.is_some_and(|no| state.counts.contains_key(&(*no, TenantNo::DEFAULT)))
}

/// Uses up the default tenant's share of the queues.
async fn fill_queues(node: &TestNode) {
    for (tenant, queues) in (0..33)
        .map(|n| (format!("t{n}"), 970))
        .chain([("default".to_owned(), 700)])
    {
        let home = format!("/v1/tenants/{tenant}");
        ask(node, "PUT", &home, json!({})).await;
        let jobs = Vec::from_iter(
            (0..queues).map(|n| json!({"kind": "k", "queue": format!("q{n}"), "delay": "1h"})),
        );
        post(
            node,
            &format!("{home}/executions:batch"),
            json!({"items": jobs}),
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn replays_follow_ups_and_manifests_need_memory_for_a_further_queue() {
    let node = TestNode::with_memory_limit();
    dead_letter(&node, "dead", "replayed", Value::Null).await;
    let batch = post(
        &node,
        "/batches",
        json!({"on_end": {"kind": "k", "queue": "after"}}),
    )
    .await
    .must(201)
    .body;
    fill_queues(&node).await;
    let replay = post(&node, "/executions/dead:replay", Value::Null).await;
    let spec = json!({"queue": "planned", "rule": {"cron": "0 3 1 1 *"}});
    let planned = apply(
        &node,
        json!([{"kind": "Schedule", "name": "default/s", "spec": spec}]),
    )
    .await;
    post(
        &node,
        "/v1/operations",
        json!({"action": "replay", "filter": {}}),
    )
    .await;
    post(
        &node,
        &format!("/batches/{}:seal", batch["batch_id"].as_str().unwrap()),
        Value::Null,
    )
    .await
    .must(200);
    node.cluster.pass(61_000).await;
    assert_eq!(
        ["replayed", "planned", "after"].map(|it| uses(&node, it)),
        [false; 3]
    );
    for response in [replay, planned] {
        assert!(response.must(429).body.to_string().contains("fewer queues"));
    }
    let listed = problems(&node).await;
    assert!(listed.contains("memory for queues") && listed.contains("cannot submit its next job"));
    dead_letter(
        &node,
        "alerted",
        "q0",
        json!({"on": ["failed"], "kind": "alert", "queue": "alerts"}),
    )
    .await;
    assert!(uses(&node, "alerts"), "notifications have a reserve");

    post(
        &node,
        "/v1/operations",
        json!({"action": "cancel", "tenant": "t0", "filter": {}}),
    )
    .await;
    node.cluster.pass(61_000).await;
    assert_eq!(["replayed", "after"].map(|it| uses(&node, it)), [true; 2]);
    assert!(!problems(&node).await.contains("memory for queues"));
}

#[tokio::test(start_paused = true)]
async fn the_default_queue_can_always_be_used() {
    let node = TestNode::with_memory_limit();
    fill_queues(&node).await;
    post(
        &node,
        "/executions",
        json!({"kind": "k", "queue": "further"}),
    )
    .await
    .must(429);
    post(&node, "/executions", json!({"kind": "k"}))
        .await
        .must(201);
}

#[tokio::test(start_paused = true)]
async fn the_problem_names_the_tenants_that_use_the_most_queues() {
    let node = TestNode::with_memory_limit();
    fill_queues(&node).await;
    let listed = problems(&node).await;
    assert!(
        listed.contains("34 tenants, including t0, t1, t2"),
        "{listed}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_dropped_notification_is_counted() {
    let node = TestNode::leading();
    ask(&node, "PUT", "/v1/queues/alerts", json!({}))
        .await
        .must(201);
    let notify = json!({"on": ["failed"], "kind": "alert", "queue": "alerts"});
    dead_letter(&node, "sent", "q", notify.clone()).await;
    ask(
        &node,
        "PUT",
        "/v1/queues/alerts",
        json!({"allowed_tenants": ["other"]}),
    )
    .await
    .must(200);
    dead_letter(&node, "dropped", "q", notify).await;
    node.cluster.pass(1_000).await;
    let response = node.ask("GET", "/metrics", "").await;
    let page = String::from_utf8_lossy(&response.reply.body);
    assert!(
        page.contains("punctual_notifications_dropped_total 1"),
        "{page}"
    );
}

async fn send_as(
    node: &TestNode,
    token: &str,
    method: &str,
    path: &str,
    body: Value,
) -> TestResponse {
    let bearer = format!("Bearer {token}");
    node.ask_with(
        method,
        path,
        &body.to_string(),
        &[("authorization", &bearer)],
    )
    .await
}

/// Creates a tenant, and returns its token.
async fn team_token(node: &TestNode, admin: &str, name: &str) -> String {
    send_as(
        node,
        admin,
        "PUT",
        &format!("/v1/tenants/{name}"),
        json!({}),
    )
    .await
    .must(201);
    let token = json!({"token": name, "roles": ["operator", "producer"], "tenants": [name], "collections": [name]});
    let created = send_as(node, admin, "POST", "/v1/tokens", token)
        .await
        .must(201);
    created.body["secret"].as_str().unwrap().to_owned()
}

/// Sets limits on new keys until one is rejected. Returns how many were saved.
async fn fill_keys(node: &TestNode, tenant: &str, token: &str) -> usize {
    let (mut saved, mut is_measured) = (0, false);
    loop {
        let path = format!("/v1/tenants/{tenant}/keys/{saved:0200}");
        let response = send_as(node, token, "PUT", &path, json!({"max_leased": 1})).await;
        if response.status < 300 {
            (saved, is_measured) = (saved + 1, false);
            continue;
        }
        response.must(429);
        if std::mem::replace(&mut is_measured, true) {
            return saved;
        }
        node.cluster.pass(110).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_full_definitions_cannot_take_the_memory_of_others() {
    let node = TestNode::over(FakeCluster::with_memory_limit(), AuthMode::Required);
    let admin = node.first_token().await;
    let send =
        async |token: &str, path: &str, body| send_as(&node, token, "POST", path, body).await;
    let (noisy, quiet) = (
        team_token(&node, &admin, "noisy").await,
        team_token(&node, &admin, "quiet").await,
    );
    let keys = fill_keys(&node, "noisy", &noisy).await;
    for batch in 0..8 {
        let jobs = (0..1_000)
            .map(|n| json!({"kind": "k", "queue": format!("q{batch}-{n:040}"), "delay": "1h"}));
        send(
            &noisy,
            "/v1/tenants/noisy/executions:batch",
            json!({"items": Vec::from_iter(jobs)}),
        )
        .await
        .must(200);
    }
    // A pause of an existing key is always admitted.
    for key in 0..2_000 {
        let path = format!("/v1/tenants/noisy/keys/{key:0200}:pause");
        send(&noisy, &path, json!({"reason": "r".repeat(200)}))
            .await
            .must(200);
    }
    node.cluster.pass(110).await;
    let channel = json!({"kind": "Channel", "name": "noisy/ops", "spec": {"type": "slack", "url": "https://chat.example/a"}});
    let planned = send(
        &noisy,
        "/v1/plans",
        json!({"collection": "noisy", "manifests": [channel]}),
    )
    .await;
    assert!(
        planned
            .must(429)
            .body
            .to_string()
            .contains("definitions of tenant noisy")
    );
    // A running node measures regularly.
    node.api
        .budget()
        .state
        .definition_bytes(&node.api.replica.memory());
    let derived = send(&noisy, "/v1/tokens:mint", json!({"roles": ["producer"]})).await;
    let paused = send(&admin, "/v1/tenants/noisy/keys/new:pause", json!({})).await;
    let has_share = fill_keys(&node, "quiet", &quiet).await > keys / 12;
    assert_eq!((derived.status, paused.status, has_share), (429, 200, true));
}

#[tokio::test(start_paused = true)]
async fn a_plan_stops_if_its_memory_was_taken_after_planning() {
    let node = TestNode::with_memory_limit();
    let spec = json!({"allowed_tenants": Vec::from_iter((0..500).map(|n| format!("t{n:0126}")))});
    let planned = plan(
        &node,
        json!([{"kind": "Queue", "name": "planned", "spec": spec}]),
    )
    .await;
    for n in 0..60 {
        ask(&node, "PUT", &format!("/v1/queues/q{n}"), spec.clone()).await;
    }
    let error = apply_plan(&node, planned).await.must(429).body;
    assert!(error.to_string().contains("the plan stopped"), "{error}");
}

/// Saves definitions until one gets 429, which must happen within `max` requests.
async fn assert_limited(max: usize, save: impl AsyncFn(&TestNode, usize) -> TestResponse) -> Value {
    let node = TestNode::with_memory_limit();
    for n in 0..max {
        // Lets the estimate be replaced by a measurement.
        tokio::time::advance(std::time::Duration::from_millis(110)).await;
        let response = save(&node, n).await;
        if response.status == 429 {
            assert!(problems(&node).await.contains("memory for definitions"));
            assert!(
                save(&node, 0).await.status < 300,
                "saving the same again needs no memory"
            );
            return response.body;
        }
        assert!(response.status < 300, "{}", response.body);
    }
    panic!("not limited");
}

#[tokio::test(start_paused = true)]
async fn manifests_need_memory_for_their_definitions() {
    let tenants = Vec::from_iter((0..500).map(|n| format!("t{n:0126}")));
    let error = assert_limited(60, async |node, n| {
        apply(node, json!([{"kind": "Queue", "name": format!("q{n}"), "spec": {"allowed_tenants": tenants}}])).await
    })
    .await;
    assert!(
        !error.to_string().contains("the plan stopped"),
        "planning already fails: {error}"
    );
}

#[tokio::test(start_paused = true)]
async fn parent_schedules_are_definitions() {
    assert_limited(20, async |node, n| {
        let parent = |p| json!({"schedule_id": format!("p{n}-{}-{}", p / 16, p % 16), "rule": {"cron": "0 3 1 1 *"}});
        post(node, "/schedules:batch", json!({"items": Vec::from_iter((0..800).map(parent))})).await.must(200);
        let child = |child| {
            let parents = Vec::from_iter((0..16).map(|parent| format!("p{n}-{child}-{parent}")));
            json!({"schedule_id": format!("s{n}-{child}"), "after_schedules": parents})
        };
        post(
            node,
            "/schedules:batch",
            json!({"items": Vec::from_iter((0..50).map(child))}),
        )
        .await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn circuit_breakers_are_definitions() {
    let headers = Value::from_iter((0..8).map(|n| (format!("x-{n}"), "v".repeat(900))));
    let notify = json!({"on": ["brake_engaged"], "http": {"url": "https://example.com", "headers": headers}});
    assert_limited(500, async |node, n| {
        ask(
            node,
            "PUT",
            &format!("/keys/k{n}/brake"),
            json!({"notify": notify}),
        )
        .await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_reasons_of_paused_keys_are_definitions() {
    assert_limited(3_000, async |node, n| {
        post(
            node,
            &format!("/keys/k{n}:pause"),
            json!({"reason": "r".repeat(1_024)}),
        )
        .await
    })
    .await;
}
