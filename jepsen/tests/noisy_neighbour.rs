//! Tests that one tenant's schedule keeps firing on time while another tenant sends the most expensive valid requests.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

mod fixture;
mod pools;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const NOISY: &str = "/v1/tenants/noisy";
const QUIET: &str = "/v1/tenants/quiet";
/// Number of connections on which the noisy tenant repeats each kind of request.
const CONNECTIONS: usize = 8;
/// Number of the well-behaved tenant's runs whose lateness is measured.
const TICKS: usize = 15;

/// A request that the noisy tenant repeats: method, path and body.
type Request = (Method, String, String);

fn numbers(range: std::ops::Range<u32>) -> String {
    range.map(|n| n.to_string()).collect::<Vec<_>>().join(",")
}

/// Valid rules for which finding the next occurrence is most expensive.
fn rules() -> [Value; 3] {
    let (days, hours, sixty) = (numbers(1..367), numbers(0..24), numbers(0..60));
    let dense = format!(
        "FREQ=YEARLY;BYYEARDAY={days};BYHOUR={hours};BYMINUTE={sixty};BYSECOND={sixty};BYSETPOS=-1,{};COUNT=10000",
        numbers(1..150)
    );
    let rare_second = "FREQ=SECONDLY;INTERVAL=61;BYMINUTE=0;BYSECOND=0;COUNT=10000";
    let rare_day = "FREQ=DAILY;BYMONTH=2;BYMONTHDAY=29;COUNT=10000";
    [dense.as_str(), rare_second, rare_day]
        .map(|rule| json!({"rrule": format!("DTSTART:20260101T000000Z\nRRULE:{rule}")}))
}

fn batch(count: usize, item: impl Fn(usize) -> Value) -> Value {
    json!({"items": (0..count).map(item).collect::<Vec<_>>()})
}

fn expensive_requests() -> Vec<Request> {
    let post = |path: String, body: Value| (Method::POST, path, body.to_string());
    let get = |path: String| (Method::GET, path, String::new());
    let rules = rules();
    let schedule = |n: usize| json!({"schedule_id": format!("dry-{n}"), "rule": rules.get(n % 3)});
    let later = |_| json!({"kind": "k", "queue": "noise", "delay": "1d"});
    let lease = |n: u32| json!({"execution_id": format!("e{n}"), "attempt": 1, "fencing_token": 1});
    let leases: Vec<Value> = (0..1_000).map(lease).collect();
    let oversized =
        json!({"execution_id": "big", "kind": "k", "payload": vec![json!({"a": 0}); 500_000]});
    let mut all = vec![
        post(
            format!("{NOISY}/schedules:batch?dry_run"),
            batch(1_000, schedule),
        ),
        post(format!("{NOISY}/executions:batch"), batch(1_000, later)),
        post(format!("{NOISY}/executions"), oversized),
        post(
            "/v1/leases:renew".into(),
            json!({"worker_id": "w", "leases": leases}),
        ),
        get(format!("{NOISY}/schedules?view=full&page_size=1000")),
        get("/v1/upcoming?count=1000".into()),
        get("/v1/forecast".into()),
    ];
    let preview = |rule| {
        post(
            "/v1/schedules:preview".into(),
            json!({"rule": rule, "count": 1_000}),
        )
    };
    all.extend(rules.iter().map(preview));
    all
}

fn must(answer: Result<jepsen::http::HttpResponse, String>) -> Value {
    answer
        .and_then(jepsen::http::HttpResponse::success)
        .expect("a successful response")
}

/// Creates both tenants and the noisy tenant's schedules. Returns a token for the noisy tenant.
async fn prepare(api: &Api) -> String {
    for tenant in [NOISY, QUIET] {
        must(api.put(tenant, &json!({})).await);
    }
    let rules = rules();
    let schedule = |n: usize| json!({"schedule_id": format!("s{n}"), "rule": rules.get(n % 3), "payload": "x".repeat(20_000)});
    must(
        api.post(&format!("{NOISY}/schedules:batch"), &batch(150, schedule))
            .await,
    );
    let token = json!({"token": "noisy", "roles": ["producer", "worker"], "tenants": ["noisy"], "payloads": true});
    let token = must(api.post("/v1/tokens", &token).await);
    token["secret"].as_str().expect("a secret").to_owned()
}

/// Repeats one request until `stop`. Returns its path and the statuses of the responses.
async fn repeat(
    client: Client,
    url: String,
    token: String,
    request: Arc<Request>,
    stop: Arc<AtomicBool>,
) -> (String, Vec<u16>) {
    let ((method, path, body), mut statuses) = (&*request, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let request = client.request(method.clone(), format!("{url}{path}"));
        let sent = request.bearer_auth(&token).body(body.clone()).send().await;
        // A rejected upload may end with a closed connection.
        let Ok(response) = sent else { continue };
        statuses.push(response.status().as_u16());
        let _ignored = response.bytes().await;
    }
    (path.clone(), statuses)
}

fn lateness_ms(execution: &Value) -> i64 {
    let at = |field: &str| {
        let text = execution[field].as_str().expect("an instant");
        text.parse::<jiff::Timestamp>()
            .expect("RFC 3339")
            .as_millisecond()
    };
    at("created_at") - at("nominal_at")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expensive_requests_of_one_tenant_do_not_delay_another() {
    let cluster = Cluster::start(1, "").await.expect("a node that starts");
    let api = cluster.api().expect("a client");
    let token = prepare(&api).await;
    let requests = expensive_requests();
    let client = Client::builder().no_proxy().build().expect("a client");
    let (stop, mut noise) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for request in requests.into_iter().map(Arc::new) {
        for _ in 0..CONNECTIONS {
            noise.spawn(repeat(
                client.clone(),
                cluster.url(0),
                token.clone(),
                Arc::clone(&request),
                Arc::clone(&stop),
            ));
        }
    }

    let tick = json!({"rule": {"every": "1s"}, "queue": "ticks", "overlap": {"policy": "allow"}});
    must(api.put(&format!("{QUIET}/schedules/tick"), &tick).await);
    let list = format!("{QUIET}/executions?page_size=100");
    let fired = || async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        // No retries: the quiet tenant must never get 429.
        let page = must(api.at(0, Method::GET, &list, None).await);
        page["items"]
            .as_array()
            .filter(|items| items.len() >= TICKS)
            .cloned()
    };
    let (ticks, _) = wait::until("the quiet tenant's firings", TIMEOUT, fired)
        .await
        .expect("firings");
    stop.store(true, Ordering::Relaxed);

    let mut seen: BTreeMap<(String, u16), usize> = BTreeMap::new();
    let _some_are_still_queued = tokio::time::timeout(Duration::from_secs(20), async {
        while let Some(ended) = noise.join_next().await {
            let (path, statuses) = ended.expect("no panic");
            for status in statuses {
                *seen.entry((path.clone(), status)).or_default() += 1;
            }
        }
    })
    .await;
    let worst = ticks.iter().map(lateness_ms).max().expect("some firings");
    eprintln!("worst lateness {worst} ms; the noisy tenant's responses: {seen:#?}");
    assert!(worst < 1_000, "the quiet tenant fired {worst} ms late");
    assert!(
        seen.keys().any(|(_, status)| *status == 200),
        "the noisy tenant is served too"
    );
    let is_expected = |status: u16| matches!(status, 200 | 413 | 429);
    assert!(
        seen.keys().all(|(_, status)| is_expected(*status)),
        "{seen:#?}"
    );
}
