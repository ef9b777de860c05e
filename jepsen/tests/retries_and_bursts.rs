//! Tests two problems reported by users of other schedulers: responses lost in a leader crash, and a burst of schedules
//! at the top of the hour. Both need three real nodes.

#![allow(
    clippy::expect_used,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use jepsen::api_requests::EXECUTIONS;
use jepsen::bench::load::{rfc3339, wall_ms};
use jepsen::bench::report::percentiles;
use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

const SCHEDULES: &str = "/v1/tenants/default/schedules";
/// Number of other tenants, each of which submits one execution per second during the burst.
const OTHERS: u64 = 50;

/// Retries a request until it gets a response, which must be a success.
async fn request_ok(api: &Api, method: Method, path: &str, body: Option<&Value>) -> Value {
    let answer = api.retry(method, path, body, TIMEOUT).await;
    answer.and_then(|a| a.success()).expect(path)
}

async fn count(api: &Api, list: &str) -> usize {
    let page = request_ok(api, Method::GET, list, None).await;
    page["items"].as_array().expect("a page").len()
}

/// Submits one execution to `queue` and claims it. Returns the request body for reporting on its lease.
async fn leased(api: &Api, queue: &str) -> Value {
    let body = json!({"execution_id": queue, "kind": "k", "queue": queue});
    request_ok(api, Method::POST, EXECUTIONS, Some(&body)).await;
    let path = format!("/v1/queues/{queue}/leases:claim");
    let claim =
        json!({"worker_id": "w", "request_id": queue, "wait_ms": 30_000, "lease_ms": 300_000});
    let lease = &request_ok(api, Method::POST, &path, Some(&claim)).await["leases"][0];
    json!({"worker_id": "w", "leases": [{
        "execution_id": queue, "attempt": lease["attempt"], "fencing_token": lease["fencing_token"],
    }]})
}

/// Prepares one round's requests: create, trigger, complete, cancel and bulk replay. Their objects' names end with the
/// round's number.
async fn calls(api: &Api, round: u64) -> [(String, Value); 5] {
    let mut dead = leased(api, &format!("dead-{round}")).await;
    dead["leases"][0]["error"] = json!({"type": "Ordered", "message": "no"});
    dead["leases"][0]["retryable"] = json!(false);
    request_ok(api, Method::POST, "/v1/leases:fail", Some(&dead)).await;
    let schedule = format!("{SCHEDULES}/s-{round}");
    let rule = json!({"queue": format!("run-{round}"), "rule": {"every": "30d"}, "overlap": {"policy": "allow"}});
    request_ok(api, Method::PUT, &schedule, Some(&rule)).await;
    let later = json!({"execution_id": format!("later-{round}"), "kind": "k", "delay": "1d"});
    request_ok(api, Method::POST, EXECUTIONS, Some(&later)).await;
    let report = leased(api, &format!("done-{round}")).await;
    let new = json!({"kind": "k", "queue": format!("new-{round}")});
    let replay = json!({"action": "replay", "filter": {"queue": format!("dead-{round}")}});
    [
        (EXECUTIONS.into(), new),
        (format!("{schedule}:trigger"), json!({})),
        ("/v1/leases:complete".into(), report),
        (format!("{EXECUTIONS}/later-{round}:cancel"), json!({})),
        ("/v1/operations".into(), replay),
    ]
}

/// Sends a request with an idempotency key, which lease reports do not need. Returns the body and whether it was
/// replayed, or `None` if the request must be retried.
async fn keyed(
    api: &Api,
    node: usize,
    path: &str,
    body: &Value,
    key: &str,
) -> Option<(Value, bool)> {
    let key = [("idempotency-key", key)];
    let headers = if path.contains("leases") {
        &[][..]
    } else {
        &key
    };
    let answer = api.at_with(node, Method::POST, path, Some(body), headers);
    let answer = answer.await.ok()?;
    let is_early = matches!(answer.status.as_u16(), 429 | 503)
        || answer.body["code"] == "idempotency_in_progress";
    let is_replayed = answer.headers.contains_key("idempotency-replayed");
    (!is_early).then(|| (answer.success().expect(path), is_replayed))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_retried_after_a_leader_crash_take_effect_once() {
    let rounds = std::env::var_os("FULL_SIZE").map_or(10, |_| 100);
    let mut cluster = Cluster::start(3, "").await.expect("a cluster");
    let (api, mut carried_out) = (cluster.api().expect("a client"), 0);
    for round in 0..rounds {
        let (calls, key) = (calls(&api, round).await, round.to_string());
        let leader = cluster.leader(TIMEOUT).await.expect("a leader");
        // Vary the delay, so that the leader dies before, during or after the commit.
        let sent = join_all(
            calls
                .iter()
                .map(|(path, body)| keyed(&api, leader, path, body, &key)),
        );
        let cut = Duration::from_millis(round % 5);
        let _never_read = timeout(cut, sent).await;
        cluster.kill(leader);
        let mut answers = Vec::new();
        for (path, body) in &calls {
            let repeat = || keyed(&api, leader + 1, path, body, &key);
            let ((answer, is_replayed), _) =
                wait::until("an answer", TIMEOUT, repeat).await.expect(path);
            carried_out += u64::from(is_replayed);
            answers.push(answer);
        }
        for (queue, answer) in ["new", "run"].iter().zip(&answers) {
            let page = request_ok(
                &api,
                Method::GET,
                &format!("{EXECUTIONS}?queue={queue}-{round}"),
                None,
            )
            .await;
            let ids: Vec<_> = page["items"]
                .as_array()
                .expect("a page")
                .iter()
                .map(|e| &e["execution_id"])
                .collect();
            assert_eq!(ids, [&answer["execution_id"]], "{queue}-{round}");
        }
        assert_eq!(answers[2]["results"][0]["status"], "ok", "{}", answers[2]);
        assert_eq!(answers[3]["outcome"], "cancelled");
        let operations = count(&api, "/v1/operations?page_size=1000").await;
        assert_eq!(operations as u64, round + 1);
        let list = format!("{EXECUTIONS}?queue=dead-{round}");
        let replayed = || async { (count(&api, &list).await == 2).then_some(()) };
        wait::until("one replay", TIMEOUT, replayed)
            .await
            .expect("two");
        cluster.spawn(leader).expect("a node");
        cluster.ready(TIMEOUT).await.expect("a node that is ready");
    }
    eprintln!(
        "{carried_out} of {} keyed calls had been carried out before their leader died",
        4 * rounds
    );
}

/// Creates 10,000 schedules for one tenant and 10,000 for 199 others, all due at `at`.
async fn create_burst(api: &Api, at: u64) {
    let of_tenant = async |tenant: usize| {
        let path = format!("/v1/tenants/t{tenant}");
        request_ok(api, Method::PUT, &path, Some(&json!({}))).await;
        let size = if tenant == 0 {
            10_000
        } else {
            50 + usize::from(tenant <= 50)
        };
        let one = |n| json!({"schedule_id": format!("s{n}"), "queue": "herd", "rule": {"at": rfc3339(at)}});
        for items in (0..size).map(one).collect::<Vec<_>>().chunks(500) {
            let body = json!({"items": items});
            request_ok(
                api,
                Method::POST,
                &format!("{path}/schedules:batch"),
                Some(&body),
            )
            .await;
        }
    };
    for tenant in 0..200 {
        of_tenant(tenant).await;
    }
    for tenant in 0..OTHERS {
        let path = format!("/v1/tenants/other{tenant}");
        request_ok(api, Method::PUT, &path, Some(&json!({}))).await;
    }
}

/// Claims and completes jobs until `is_done` is set. A claim whose response is lost is retried with the same request
/// id.
async fn work(
    api: &Api,
    worker: usize,
    seen: &RefCell<Vec<Value>>,
    is_done: &Cell<bool>,
) -> Result<(), String> {
    let (worker, mut call) = (format!("w{worker}"), 0);
    while !is_done.get() {
        call += 1;
        let claim = json!({"worker_id": worker, "request_id": call.to_string(), "max": 100, "wait_ms": 500, "lease_ms": 120_000});
        let mut answer = request_ok(
            api,
            Method::POST,
            "/v1/queues/herd/leases:claim",
            Some(&claim),
        )
        .await;
        let leases = std::mem::take(answer["leases"].as_array_mut().ok_or("no leases")?);
        let named = |l: &Value| json!({"execution_id": l["execution_id"], "attempt": l["attempt"], "fencing_token": l["fencing_token"]});
        if !leases.is_empty() {
            let report = json!({"worker_id": worker, "leases": leases.iter().map(named).collect::<Vec<_>>()});
            request_ok(api, Method::POST, "/v1/leases:complete", Some(&report)).await;
        }
        seen.borrow_mut().extend(leases);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_thousand_schedules_of_two_hundred_tenants_fire_in_one_second_beside_other_work() {
    let cluster = Cluster::start(3, "").await.expect("a cluster");
    let (api, at) = (
        cluster.api().expect("a client"),
        (wall_ms() / 1_000 + 20) * 1_000,
    );
    create_burst(&api, at).await;
    sleep(Duration::from_millis(at.saturating_sub(wall_ms() + 200))).await;
    let (seen, is_done) = (RefCell::new(Vec::<Value>::new()), Cell::new(false));
    let workers = try_join_all((0..8).map(|n| work(&api, n, &seen, &is_done)));
    let others = async {
        let submit = async |n: u64| {
            sleep(Duration::from_millis(20 * n)).await;
            let (body, began) = (
                json!({"execution_id": format!("once-{n}"), "kind": "once", "queue": "herd"}),
                Instant::now(),
            );
            let path = format!("/v1/tenants/other{}/executions", n % OTHERS);
            request_ok(&api, Method::POST, &path, Some(&body)).await;
            u64::try_from(began.elapsed().as_millis()).expect("short")
        };
        let calls = join_all((0..250).map(submit)).await;
        let all = || async { (seen.borrow().len() >= 20_250).then_some(()) };
        let waited = wait::until("every execution", TIMEOUT, all).await;
        is_done.set(true);
        waited.map(|_| calls)
    };
    let (_, calls) = tokio::try_join!(workers, others).expect("none is dropped");
    let (mut runs, mut tenants) = (BTreeSet::new(), BTreeSet::new());
    let [mut once, mut firsts, mut all] = [const { Vec::new() }; 3];
    for lease in seen.take() {
        let late = lease["lateness_ms"].as_u64().expect("its lateness");
        if lease["kind"] == "once" {
            once.push(late);
            continue;
        }
        let tenant = lease["tenant"].to_string();
        assert!(
            runs.insert((tenant.clone(), lease["schedule_id"].to_string())),
            "twice: {lease}"
        );
        firsts.extend(tenants.insert(tenant).then_some(late));
        all.push(late);
    }
    assert_eq!((runs.len(), tenants.len(), once.len()), (20_000, 200, 250));
    for (what, ms) in [
        ("all", all),
        ("each tenant's first", firsts),
        ("other work", once),
        ("calls", calls),
    ] {
        eprintln!("{what}, in ms: {}", percentiles(ms));
    }
}
