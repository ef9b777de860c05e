//! Tests what requests get when a part of the memory budget is used up.

use serde_json::{Value, json};

use crate::testing::{TestNode, TestResponse, request};
use crate::tests::access::{ask, created};
use punctual_api::access::AuthMode;
use punctual_api::dispatch::RequestOrigin;
use punctual_budget::{MemoryBudget, Part, Permit};
use punctual_leader::testing::FakeCluster;
use punctual_model::channel;

const SUBMIT: &str = "/v1/tenants/default/executions";
const BATCH: &str = "/v1/tenants/default/executions:batch";

async fn send(node: &TestNode, method: &str, target: &str, body: Value) -> TestResponse {
    node.cluster.leader().await;
    let headers = [("prefer", "return=representation")];
    let request = request(method, target, body.to_string().as_bytes(), &headers);
    TestResponse::of(node.api.respond(request, RequestOrigin::Client).await)
}

/// Claims jobs, and returns a report with the fields of `extra` for each.
async fn claim(node: &TestNode, extra: &Value) -> Vec<Value> {
    let claim = json!({"worker_id": "w", "max": 250, "wait_ms": 10_000});
    let claimed = send(node, "POST", "/v1/queues/default/leases:claim", claim)
        .await
        .must(200);
    let report = |lease: &Value| {
        let mut report = extra.clone();
        for field in ["execution_id", "attempt", "fencing_token"] {
            report[field] = lease[field].clone();
        }
        report
    };
    claimed.body["leases"]
        .as_array()
        .unwrap()
        .iter()
        .map(report)
        .collect()
}

async fn report(node: &TestNode, action: &str, leases: Vec<Value>) -> Value {
    let body = json!({"worker_id": "w", "leases": leases});
    send(node, "POST", &format!("/v1/leases:{action}"), body)
        .await
        .must(200)
        .body
}

fn fill(node: &TestNode, part: Part) -> Vec<Permit> {
    let pool = node.api.budget().pool(part);
    std::iter::from_fn(|| pool.try_take(&None, 8_192)).collect()
}

#[tokio::test(start_paused = true)]
async fn work_drains_while_other_requests_get_429() {
    let node = TestNode::with_memory_limit();
    send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(201);
    let full = [Part::Requests, Part::Waiting].map(|part| fill(&node, part));
    let rejected = send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(429);
    assert_eq!(rejected.header("retry-after"), "1");
    let began = tokio::time::Instant::now();
    let done = report(&node, "complete", claim(&node, &json!({})).await).await;
    assert_eq!(done["results"][0]["state"], "succeeded");
    assert!(claim(&node, &json!({})).await.is_empty());
    assert_eq!(began.elapsed().as_secs(), 0);
    drop(full);
    send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(201);
}

#[tokio::test(start_paused = true)]
async fn a_large_batch_response_is_shortened_and_says_so() {
    let node = TestNode::with_memory_limit();
    let job = json!({"kind": "k", "unique": {"key": "u", "on_conflict": "return_existing"}});
    send(&node, "POST", SUBMIT, job.clone()).await.must(201);
    let error = json!({"error": {"type": "E", "message": "x".repeat(16_000)}});
    report(&node, "fail", claim(&node, &error).await).await;
    let batch = send(&node, "POST", BATCH, json!({"items": vec![job; 1_000]}))
        .await
        .must(200);
    assert!(batch.reply.body.len() < 5 << 20);
    assert_eq!(batch.body["warnings"][0]["code"], "response_shortened");
    let items = &batch.body["items"];
    assert_eq!(
        items[999]["execution_id"],
        items[0]["execution"]["execution_id"]
    );
}

#[tokio::test(start_paused = true)]
async fn leases_are_renewed_when_their_progress_does_not_fit() {
    let node = TestNode::with_memory_limit();
    send(
        &node,
        "POST",
        BATCH,
        json!({"items": vec![json!({"kind": "k"}); 1_000]}),
    )
    .await
    .must(200);
    let progress = json!({"progress": "x".repeat(16_000)});
    let mut warnings = Vec::new();
    for _ in 0..4 {
        let renewed = report(&node, "renew", claim(&node, &progress).await).await;
        assert_eq!(renewed["results"][249]["status"], "ok");
        warnings.push(renewed["warnings"][0]["code"].clone());
    }
    assert!(warnings[0].is_null());
    assert_eq!(warnings[3], "progress_not_stored");
    let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
    assert_eq!(problems["items"][0]["cause"], "memory");
}

#[tokio::test(start_paused = true)]
async fn large_definitions_stop_at_their_part_and_operators_can_still_edit() {
    let node = TestNode::with_memory_limit();
    let names: Vec<_> = (0..1_000).map(|n| format!("{n:0128}")).collect();
    let mut statuses = Vec::new();
    for n in 0..30 {
        let spec = json!({"allowed_tenants": names});
        statuses.push(
            send(&node, "PUT", &format!("/v1/queues/q{n}"), spec)
                .await
                .status,
        );
    }
    assert_eq!((statuses[0], statuses[29]), (201, 429));
    send(&node, "PUT", "/v1/queues/q0", json!({}))
        .await
        .must(200);
}

/// Claims as a node's built-in worker, and returns the leases.
async fn claim_as_node(node: &TestNode, worker: &str) -> Vec<Value> {
    let (label, value) = punctual_wire::http_call::LABEL;
    let kinds = [punctual_wire::http_call::KIND, channel::KIND];
    let labels = json!({label: value});
    let claim = json!({"worker_id": worker, "queues": ["*"], "kinds": kinds, "labels": labels, "max": 64, "wait_ms": 20});
    let mut leases = Vec::new();
    loop {
        let request = request(
            "POST",
            "/v1/leases:claim",
            claim.to_string().as_bytes(),
            &[],
        );
        let claimed =
            TestResponse::of(node.api.respond(request, RequestOrigin::Node).await).must(200);
        match claimed.body["leases"].as_array().unwrap().as_slice() {
            [] => return leases,
            more => leases.extend_from_slice(more),
        }
    }
}

async fn an_alert_gets_out(node: &TestNode) {
    let ops = "/v1/tenants/default/channels/ops";
    send(
        node,
        "PUT",
        ops,
        json!({"type": "slack", "url": "https://chat.example/a"}),
    )
    .await
    .must(201);
    // The request waits for the delivery.
    let (test, moment) = (format!("{ops}:test"), std::time::Duration::from_millis(20));
    if let Ok(response) = tokio::time::timeout(moment, node.ask("POST", &test, "")).await {
        response.must(200);
    }
    let leases = claim_as_node(node, "node-1").await;
    assert_eq!(leases.len(), 1);
    assert_eq!(leases[0]["kind"], channel::KIND);
}

#[tokio::test(start_paused = true)]
async fn large_http_jobs_stay_ready_while_other_tenants_and_alerts_are_served() {
    let node = TestNode::with_memory_limit();
    let job = json!({"http": {"url": "https://a.example/", "body": "x".repeat(260_000)}});
    let fitting =
        node.api.budget().http_jobs_max() / 10 * 9 / MemoryBudget::http_job_bytes(260_100);
    for _ in 0..fitting + 2 {
        send(&node, "POST", SUBMIT, job.clone()).await.must(201);
    }
    let running = claim_as_node(&node, "node-1").await;
    assert_eq!(running.len(), fitting);
    // A new leader counts the jobs that are already running.
    node.cluster.depose();
    node.cluster.pass(100).await;
    node.cluster.elect(0);
    node.cluster.leader().await;
    assert!(claim_as_node(&node, "node-1").await.is_empty());
    let done = json!({"execution_id": running[0]["execution_id"], "attempt": 1, "fencing_token": running[0]["fencing_token"]});
    send(
        &node,
        "POST",
        "/v1/leases:complete",
        json!({"worker_id": "node-1", "leases": [done]}),
    )
    .await
    .must(200);
    assert_eq!(claim_as_node(&node, "node-1").await.len(), 1);

    assert!(
        node.api
            .lease_shortage(punctual_base::ids::TenantNo::DEFAULT)
            .is_some()
    );
    for tenant in ["second", "third"] {
        let home = format!("/v1/tenants/{tenant}");
        send(&node, "PUT", &home, json!({})).await.must(201);
        send(&node, "POST", &format!("{home}/executions"), job.clone())
            .await
            .must(201);
        assert_eq!(claim_as_node(&node, "node-1").await[0]["tenant"], tenant);
    }
    an_alert_gets_out(&node).await;
    assert_eq!(claim_as_node(&node, "node-2").await[0]["attempt"], 1);
}

#[tokio::test(start_paused = true)]
async fn full_lease_memory_is_the_cause_of_waiting_jobs_and_does_not_stop_alerts() {
    let node = TestNode::with_memory_limit();
    let late = json!({"kind": "k", "queue": "late"});
    send(&node, "POST", SUBMIT, late).await.must(201);
    tokio::time::sleep(std::time::Duration::from_secs(11)).await;
    let causes = async || {
        let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
        Vec::from_iter(
            problems["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["cause"].clone()),
        )
    };
    assert_eq!(causes().await, ["no_worker"]);
    // A tenant that uses nothing is admitted any amount. It counts until the next measurement, 100 ms later.
    {
        let (usage, state) = (&node.api.budget().state, node.api.replica.memory());
        let tenant = *state.tenant_numbers.get("default").unwrap();
        usage.lease_bytes(&state);
        assert!(usage.admit_progress(&state, tenant, 1 << 30, 0));
        assert!(!usage.admit_progress(&state, tenant, 1, 0));
    }
    an_alert_gets_out(&node).await;
    assert_eq!(causes().await, ["memory"; 2]);
    let explained = node
        .ask("GET", "/v1/queues/late:explain", "")
        .await
        .must(200)
        .body;
    assert_eq!(explained["waiting"][0]["waiting_for"]["gate"], "memory");
}

#[tokio::test(start_paused = true)]
async fn only_large_requests_wait_for_a_busy_process_at_its_limit() {
    let node = TestNode::with_memory_limit();
    let budget = node.api.budget();
    let large = json!({"items": vec![json!({"kind": "k", "payload": "x".repeat(200_000)}); 2]});
    let busy = fill(&node, Part::Waiting);
    budget.set_resident(250 << 20);
    let rejected = send(&node, "POST", BATCH, large.clone()).await.must(429);
    assert!(rejected.body.to_string().contains("250 of 256 MiB"));
    send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(201);
    assert_eq!(claim(&node, &json!({})).await.len(), 1);
    budget.set_resident(215 << 20);
    node.ask("GET", SUBMIT, "").await.must(200);
    send(&node, "POST", BATCH, large.clone()).await.must(200);
    budget.set_resident(250 << 20);
    drop(busy);
    send(&node, "POST", BATCH, large).await.must(200);
}

#[tokio::test(start_paused = true)]
async fn only_large_writes_beyond_their_tenants_share_wait_for_compaction() {
    let node = TestNode::with_memory_limit();
    let budget = node.api.budget();
    let large = json!({"kind": "k", "payload": "x".repeat(200_000)});
    budget.set_compaction_backlog(1);
    budget
        .admit_large_write(&Some("other".into()), 8 << 20)
        .await;
    send(&node, "POST", SUBMIT, large.clone()).await.must(201);
    budget.admit_large_write(&None, 8 << 20).await;
    let error = send(&node, "POST", SUBMIT, large.clone())
        .await
        .must(429)
        .body
        .to_string();
    assert!(
        error.contains("compaction") && !error.contains("memory"),
        "{error}"
    );
    send(&node, "POST", SUBMIT, json!({"kind": "k"}))
        .await
        .must(201);
    for (backlog, is_listed) in [(1, false), (30, true), (0, false)] {
        budget.set_compaction_backlog(backlog);
        let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
        assert_eq!(problems["items"][0]["cause"] == "compaction", is_listed);
    }
    send(&node, "POST", SUBMIT, large).await.must(201);
}

#[tokio::test(start_paused = true)]
async fn tenants_share_the_memory_for_queues_and_their_problems() {
    let node = TestNode::with_memory_limit();
    let submit = async |tenant: usize, queues: usize| {
        let home = format!("/v1/tenants/t{tenant}");
        send(&node, "PUT", &home, json!({})).await;
        let jobs = (0..queues).map(|n| {
            let delay = if tenant < 3 { "0s" } else { "1h" };
            json!({"kind": "k", "queue": format!("q{n}"), "delay": delay})
        });
        let body = json!({"items": Vec::from_iter(jobs)});
        send(&node, "POST", &format!("{home}/executions:batch"), body).await
    };
    for tenant in 0..32 {
        submit(tenant, 1_000).await.must(200);
    }
    let pairs = || node.api.replica.memory().counts.len();
    let items = submit(32, 1_000).await.body["items"].take();
    assert_eq!(items[999]["result"]["status"], 429);
    assert!(items[999].to_string().contains("fewer queues"));
    assert_eq!(pairs(), 32_691);
    for (tenant, queues) in [(31, 1_000), (33, 64), (34, 64)] {
        let response = submit(tenant, queues).await.must(200).body;
        assert!(!response.to_string().contains("fewer queues"));
    }
    assert_eq!(pairs(), 32_691 + 128);

    tokio::time::sleep(std::time::Duration::from_secs(11)).await;
    let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
    assert!(problems.to_string().contains("More queues have late jobs"));
    assert!(problems.to_string().contains("memory for queues"));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_many_late_queues_does_not_hide_the_problems_of_another() {
    let node = TestNode::with_memory_limit();
    for (tenant, queues) in [
        ("noisy", 0..1_000),
        ("noisy", 1_000..2_000),
        ("noisy", 1_999..2_000),
        ("quiet", 2_000..2_005),
    ] {
        let home = format!("/v1/tenants/{tenant}");
        send(&node, "PUT", &home, json!({})).await;
        let jobs = queues.map(|n| json!({"kind": "k", "queue": format!("q{n}")}));
        let body = json!({"items": Vec::from_iter(jobs)});
        send(&node, "POST", &format!("{home}/executions:batch"), body)
            .await
            .must(200);
    }
    tokio::time::sleep(std::time::Duration::from_secs(11)).await;
    let rights = punctual_api::access::CallerPermissions::everything();
    let facts = crate::problems::system_facts(&node.api, &rights).unwrap();
    let mut finder = crate::problems::finder(&node.api, &rights);
    let all = finder.all(&facts).unwrap();
    let causes = |tenant| {
        let own = all
            .iter()
            .filter(|it| it.shown.tenant.as_deref() == Some(tenant));
        Vec::from_iter(own.map(|it| it.shown.cause.as_str()))
    };
    assert!(
        all.iter().any(|it| it.shown.name == "q1999"),
        "the longest queue is listed"
    );
    assert!(causes("noisy").contains(&"too_many"));
    assert_eq!(causes("quiet"), ["no_worker"; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_without_memory_for_definitions_can_change_keys_but_not_add_any() {
    let node = TestNode::over(FakeCluster::with_memory_limit(), AuthMode::Required);
    let spec = r#"{"token": "t", "roles": ["operator"], "tenants": ["default"]}"#;
    let token = created(&node, &node.first_token().await, spec).await;
    let status = async |method: &str, key: &str, body: &str| {
        let target = format!("/v1/tenants/default/keys/{key}");
        ask(&node, &token, method, &target, body).await.status
    };
    assert!(status("PUT", "old", r#"{"max_leased": 1}"#).await < 300);
    {
        let (budget, state) = (node.api.budget(), node.api.replica.memory());
        budget.state.definition_bytes(&state);
        let tenant = state.tenant_numbers.get("default").copied();
        assert!(budget.state.admit_definition(&state, tenant, 1 << 30, 0));
    }
    assert_eq!(status("POST", "new:pause", "{}").await, 429);
    assert_eq!(status("PUT", "old", "{}").await, 200);
    let problems = ask(&node, &token, "GET", "/v1/problems", "").await;
    assert!(problems.body.to_string().contains("memory for definitions"));
}

#[tokio::test(start_paused = true)]
async fn operators_have_a_limited_reserve_for_definitions_and_see_when_they_are_full() {
    let node = TestNode::with_memory_limit();
    let fill = async |prefix: &str, body: Value| {
        for n in 0..6_000 {
            if send(&node, "PUT", &format!("{prefix}{n}"), body.clone())
                .await
                .status
                == 429
            {
                return n;
            }
        }
        panic!("{prefix} is not limited");
    };
    let is_listed = async || {
        let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
        problems.to_string().contains("memory for definitions")
    };
    let tenants = Vec::from_iter((0..1_000).map(|n| format!("t{n:0126}")));
    fill("/v1/queues/q", json!({"allowed_tenants": tenants})).await;
    assert!(is_listed().await);
    let keys = format!("/v1/tenants/default/keys/{:0240}", 0);
    assert!(fill(&keys, json!({"max_leased": 1})).await > 1_000);
    node.cluster.pass(61_000).await;
    assert!(is_listed().await);
    for n in 0..20 {
        send(&node, "PUT", &format!("/v1/queues/q{n}"), json!({}))
            .await
            .must(200);
    }
    node.api
        .budget()
        .state
        .definition_bytes(&node.api.replica.memory());
    assert!(!is_listed().await);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_lasts_while_its_problem_does_not_fit_in_the_list() {
    let node = TestNode::with_memory_limit();
    let submit = async |queues: std::ops::Range<usize>, delay: &str| {
        let jobs = queues.map(|n| json!({"kind": "k", "queue": format!("q{n}"), "delay": delay}));
        send(&node, "POST", BATCH, json!({"items": Vec::from_iter(jobs)}))
            .await
            .must(200);
    };
    submit(0..1_000, "20s").await;
    submit(1_000..2_000, "20s").await;
    submit(2_000..2_001, "0s").await;
    node.cluster.pass(11_000).await;
    let problems = node.ask("GET", "/v1/problems", "").await.must(200).body;
    let id = problems["items"][0]["id"].as_str().unwrap();
    node.ask("POST", &format!("/v1/problems/{id}:acknowledge"), "")
        .await
        .must(204);
    let watcher = crate::watch_problems(std::sync::Arc::clone(&node.api));
    tokio::time::timeout(std::time::Duration::from_secs(60), watcher)
        .await
        .unwrap_err();
    let kind = punctual_state::problems::ProblemRow::Acknowledgement;
    let kept =
        node.api
            .replica
            .read()
            .problem_names(punctual_base::ids::TenantNo::DEFAULT, kind, 10);
    assert_eq!(kept.unwrap(), [id]);
}
