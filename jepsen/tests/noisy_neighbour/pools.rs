//! Tests that one tenant's jobs, alerts and plans stay on time while another tenant fills the shared pools of
//! `docs/reference/limits.md`. The parent module fills the expensive requests, dry runs, buffers and pending writes.

use std::cell::Cell;

use futures::{StreamExt as _, future, stream};
use jepsen::http::HttpResponse;
use jepsen::wait::{self, TIMEOUT};
use serde_json::{Map, Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::fixture::{Neighbours, Tenant, plan_request, text};
use super::{NOISY, batch, must};

/// Runs `work` for each number below `count`, `at_once` at a time.
async fn each(count: usize, at_once: usize, work: impl AsyncFn(usize)) {
    stream::iter(0..count)
        .for_each_concurrent(at_once, |n| work(n))
        .await;
}

/// Lets the noisy tenant try `tries` times to create an object. That must exhaust its share, but not the pool.
async fn fill(
    both: &Neighbours,
    pool: &str,
    tries: usize,
    create: impl AsyncFn(&Tenant, usize) -> HttpResponse,
) {
    let rejected = Cell::new(0);
    let filling = each(tries, 64, async |n| {
        let response = create(&both.noisy, n).await;
        if !response.ok() {
            assert_eq!(response.body["code"], "quota_reached", "{}", response.body);
            rejected.set(rejected.get() + 1);
        }
    });
    both.during(pool, filling).await;
    assert!(
        (1..tries / 10).contains(&rejected.get()),
        "{pool}: {rejected:?}"
    );
    create(&both.quiet, 0).await.success().expect(pool);
}

/// Sends a request of the noisy tenant on `count` connections, and waits for a 429. `rest` follows its first headers.
async fn hold(both: &Neighbours, count: usize, request: &str, rest: &str) -> Vec<TcpStream> {
    let (host, token) = (
        both.cluster.url(0).replace("http://", ""),
        &both.noisy.token,
    );
    let mut held = Vec::new();
    for _ in 0..count {
        held.push(TcpStream::connect(&host).await.expect("a connection"));
    }
    for (n, connection) in held.iter_mut().enumerate() {
        let rest = rest.replace("NNNN", &format!("{n:04}"));
        let sent = format!(
            "{request} HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {token}\r\n{rest}"
        );
        connection
            .write_all(sent.as_bytes())
            .await
            .expect("a request");
    }
    let rejections = held.iter_mut().map(|connection| {
        Box::pin(async move {
            let mut start = [0; 12];
            let _may_be_closed = connection.read_exact(&mut start).await;
            start
                .ends_with(b"429")
                .then_some(())
                .ok_or_else(|| start.escape_ascii().to_string())
        })
    });
    let first = tokio::time::timeout(TIMEOUT, future::select_ok(rejections)).await;
    drop(first.expect(request).expect(request));
    held
}

/// Polls once as the worker and host `number`, with about 8 KiB of labels.
async fn poll_as(tenant: &Tenant, number: usize, is_host: bool) {
    let name = format!("{}-{number}", tenant.name);
    let mut labels: Map<_, _> = (0..31)
        .map(|n| (format!("{n:020}"), json!("x".repeat(250))))
        .collect();
    labels.extend(is_host.then(|| ("host".to_owned(), json!(name))));
    let claim = json!({"worker_id": name, "labels": labels, "kinds": ["fleet"], "wait_ms": 0});
    tenant
        .ok("POST /v1/queues/default/leases:claim", claim)
        .await;
}

#[tokio::test]
async fn stored_objects() {
    let both = Neighbours::start("").await;
    for (request, tries, body) in [
        (
            "PUT channels/cN",
            910,
            json!({"type": "webhook", "url": both.target}),
        ),
        ("PUT keys/kN/throttle", 910, json!({"max_leased": 1})),
        ("PUT keys/kN/brake", 910, json!({})),
        ("PUT calendars/cN", 105, json!({})),
    ] {
        fill(&both, request, tries, async |tenant, n| {
            tenant
                .send(&request.replace('N', &n.to_string()), body.clone())
                .await
        })
        .await;
    }
    fill(&both, "queues", 9_010, async |tenant, n| {
        let job = json!({"kind": "k", "queue": format!("{}-{n}", tenant.name), "delay": "1d"});
        tenant.send("POST executions", job).await
    })
    .await;
    // One token can derive only 100 others.
    let parents = future::join_all((1..=91).map(|n| Tenant::new(&both.admin, "noisy", n))).await;
    fill(&both, "tokens", 9_010, async |tenant, n| {
        let parent = parents.get(n / 100).filter(|it| it.name == tenant.name);
        parent
            .unwrap_or(tenant)
            .send("POST /v1/tokens:mint", json!({}))
            .await
    })
    .await;
    both.finish().await;
}

#[tokio::test]
async fn key_limits() {
    let both = Neighbours::start("").await;
    fill(&both, "key limits", 90_010, async |tenant, n| {
        tenant
            .send(&format!("PUT keys/k{n}"), json!({"max_leased": 1}))
            .await
    })
    .await;
    both.finish().await;
}

#[tokio::test]
async fn managed_resources_and_parents() {
    // With less memory, the part `definitions` is full before the pool of parents is.
    let both = Neighbours::start_with("memory_limit = '2GiB'", "").await;
    let apply = async |tenant: &Tenant, number, schedules| {
        let plan = tenant.plan(number, schedules).await;
        let body = json!({"plan_hash": plan.rsplit('/').next()});
        loop {
            let response = tenant
                .send(&format!("POST {plan}:apply"), body.clone())
                .await;
            if response.body["status"] != "applying" {
                return response;
            }
        }
    };
    let filling = each(180, 2, async |n| {
        drop(must(Ok(apply(&both.noisy, n, 500).await)))
    });
    both.during("managed resources", filling).await;
    assert_eq!(
        apply(&both.noisy, 180, 1).await.body["code"],
        "quota_reached"
    );
    must(Ok(apply(&both.quiet, 0, 16).await));
    for n in 0..16 {
        both.noisy
            .ok(
                &format!("PUT schedules/s180-{n}"),
                json!({"rule": {"every": "30d"}}),
            )
            .await;
    }
    fill(&both, "parents", 90_016 / 16, async |tenant, n| {
        let parents: Value = (16 * n..16 * n + 16)
            .map(|n| format!("s{}-{}", n / 500, n % 500))
            .collect();
        tenant
            .send(
                &format!("PUT schedules/child{n}"),
                json!({"after_schedules": parents}),
            )
            .await
    })
    .await;
    both.finish().await;
}

#[tokio::test]
async fn plans_operations_and_workers() {
    let both = Neighbours::start("").await;
    let (noisy, quiet) = (&both.noisy, &both.quiet);
    let operation = async |tenant: &Tenant| {
        let body = json!({"tenant": tenant.name, "action": "cancel", "filter": {"kind": "none"}});
        let made = tenant.ok("POST /v1/operations", body).await;
        let path = format!("/v1/operations/{}", text(&made["operation"]));
        let _may_have_ended = tenant.send(&format!("POST {path}:abort"), json!({})).await;
        path
    };
    let kept = [quiet.plan(1, 1).await, operation(quiet).await];

    let done = Cell::new(0);
    let flood = each(20, 20, async |n| {
        noisy.plan(n, 200).await;
        if done.replace(done.get() + 1) == 0 {
            quiet.plan(2, 1).await;
            assert!(done.get() < 10, "the plan waited for {done:?} others");
        }
    });
    both.during("planning", flood).await;
    both.during(
        "kept plans",
        each(500, 4, async |n| drop(noisy.plan(n, 1).await)),
    )
    .await;
    both.during(
        "operations",
        each(1_010, 4, async |_| drop(operation(noisy).await)),
    )
    .await;
    for path in kept {
        quiet.ok(&format!("GET {path}"), Value::Null).await;
    }
    poll_as(quiet, 0, false).await;
    both.during(
        "workers",
        each(6_000, 16, async |n| poll_as(noisy, n, false).await),
    )
    .await;
    let listed = quiet.ok("GET /v1/workers", Value::Null).await;
    assert!(listed.to_string().contains("quiet-0"), "{listed}");
    both.finish().await;
}

#[tokio::test]
async fn runs_on_every_host() {
    let both = Neighbours::start("").await;
    let noisy = &both.noisy;
    let has = async |request: &str, count: usize| {
        let is_reached = || async {
            let page = noisy.ok(request, Value::Null).await;
            (page["items"].as_array()?.len() >= count).then_some(())
        };
        wait::until(request, TIMEOUT, is_reached)
            .await
            .expect(request);
    };
    let runs = async {
        each(990, 16, async |n| poll_as(noisy, n, true).await).await;
        has("GET hosts?page_size=200", 200).await;
        let schedule =
            json!({"rule": {"every": "30d"}, "kind": "fleet", "each": "host", "max_parallel": 1});
        each(50, 50, async |n| {
            noisy
                .ok(&format!("PUT schedules/s{n}"), schedule.clone())
                .await;
            noisy
                .ok(&format!("POST schedules/s{n}:trigger"), json!({}))
                .await;
        })
        .await;
        has("GET executions?state=ready&page_size=50", 50).await;
    };
    both.during("every-host runs", runs).await;
    both.finish().await;
}

#[tokio::test]
async fn large_writes() {
    let both = Neighbours::start_with("memory_limit = '256MiB'", "").await;
    // Hashes compress badly, so compaction falls behind.
    let hash = |n: u64| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let payload: String = (0..16_000).map(hash).collect();
    let overlap = json!({"policy": "allow", "max_open": 1_000});
    let schedule = json!({"rule": {"every": "30d"}, "payload": payload, "overlap": overlap});
    let insist = async |request: String, body: Value| {
        let send = || async {
            Some(both.noisy.send(&request, body.clone()).await)
                .filter(|it| it.body["code"] != "too_many_requests")
        };
        let response = wait::until(&request, TIMEOUT, send).await;
        response.expect("a response").0.success().expect(&request);
    };
    let writing = async {
        each(16, 1, async |n| {
            insist(format!("PUT schedules/s{n}"), schedule.clone()).await
        })
        .await;
        each(3_200, 8, async |n| {
            insist(format!("POST schedules/s{}:trigger", n % 16), json!({})).await
        })
        .await;
        each(16, 4, async |n| {
            insist(
                format!("DELETE schedules/s{n}?cancel_open=now"),
                Value::Null,
            )
            .await
        })
        .await;
    };
    both.during("large writes", writing).await;
    both.finish().await;
}

#[tokio::test]
async fn http_slots() {
    // With 100 slots for one host, the node's slots run out first.
    for (per_host, share) in [(32, 28), (100, 57)] {
        let both = Neighbours::start(&format!("per_host = {per_host}")).await;
        let job = json!({"http": {"url": format!("{}/slow", both.target), "timeout": "1h"}});
        let hang = async {
            both.noisy
                .ok("POST executions:batch", batch(100, |_| job.clone()))
                .await;
            let is_full = || async { (*both.hanging.borrow() >= share).then_some(()) };
            wait::until("hanging requests", TIMEOUT, is_full)
                .await
                .expect("requests");
        };
        both.during("HTTP slots", hang).await;
        assert_eq!(*both.hanging.borrow(), share);
        both.finish().await;
    }
}

#[tokio::test]
async fn open_requests() {
    let claim = r#"{"worker_id": "wNNNN", "kinds": ["none"], "wait_ms": 60000}"#;
    // Plans stay in progress, because they wait for each other.
    let plan = plan_request("noisy", 0, 200).to_string();
    let [claim, plan] =
        [claim, &plan].map(|body| format!("content-length: {}\r\n\r\n{body}", body.len()));
    let claims = "POST /v1/queues/default/leases:claim";
    let log = format!("GET {NOISY}/executions/job/logs:stream");
    for (pool, bound, count, request, rest) in [
        ("connections", "connections_max = 200", 185, claims, &*claim),
        (
            "waiting claims",
            "waiting_claims_max = 200",
            200,
            claims,
            &claim,
        ),
        ("requests in progress", "", 990, "POST /v1/plans", &plan),
        ("feed consumers", "", 256, "GET /v1/events", "\r\n"),
        ("log readers", "", 256, &log, "\r\n"),
    ] {
        let both = Neighbours::start(&format!("[bounds]\n{bound}")).await;
        must(both.admin.put("/v1/feed", &json!({})).await);
        both.noisy
            .ok(
                "POST executions",
                json!({"execution_id": "job", "kind": "k"}),
            )
            .await;
        let _held = both.during(pool, hold(&both, count, request, rest)).await;
        both.quiet
            .ok("GET /v1/events:poll?wait_ms=1", Value::Null)
            .await;
        both.finish().await;
    }
}

/// Starts a job, and sends `bytes` of log output for it. Returns whether the output was stored.
async fn log(tenant: &Tenant, bytes: usize) -> bool {
    tenant.ok("POST executions", json!({"kind": "log"})).await;
    let claim = json!({"worker_id": tenant.name, "kinds": ["log"], "max": 1, "wait_ms": 10_000});
    let claimed = tenant
        .ok("POST /v1/queues/default/leases:claim", claim)
        .await;
    let lease = &claimed["leases"][0];
    let item = json!({"execution_id": lease["execution_id"], "attempt": lease["attempt"],
                      "fencing_token": lease["fencing_token"], "offset": 0, "text": "x".repeat(bytes)});
    let sent = tenant
        .ok(
            "POST /v1/leases:log",
            json!({"worker_id": tenant.name, "logs": [item]}),
        )
        .await;
    sent["results"][0]["next_offset"] == bytes
}

/// Signs in to the console, and refreshes `count` different pages as a browser does.
async fn refresh_pages(both: &Neighbours, tenant: &Tenant, count: usize) {
    let client = reqwest::Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none());
    let (client, url) = (client.build().expect("a client"), both.cluster.url(0));
    let form = client
        .post(format!("{url}/sign-in"))
        .header("content-type", "application/x-www-form-urlencoded")
        .header("origin", &url)
        .header("sec-fetch-site", "same-origin")
        .body(format!("token={}", tenant.token));
    let signed_in = form.send().await.expect("a response");
    let cookie = signed_in.headers()["set-cookie"].to_str().expect("text");
    let cookie = cookie.split(';').next().expect("a cookie");
    each(count, 4, async |n| {
        let page = client
            .get(format!("{url}/plans?n={n}"))
            .header("cookie", cookie)
            .header("sec-fetch-dest", "empty");
        assert_eq!(page.send().await.expect("a page").status(), 200);
    })
    .await;
}

#[tokio::test]
async fn log_rate_and_page_cache() {
    let both = Neighbours::start("").await;
    let flood = async {
        let is_limited = || async {
            let stored = future::join_all((0..40).map(|_| log(&both.noisy, 200_000))).await;
            stored.contains(&false).then_some(())
        };
        wait::until("the rate limit", TIMEOUT, is_limited)
            .await
            .expect("a limit");
        assert!(log(&both.quiet, 1_000).await);
    };
    both.during("log rate", flood).await;
    both.during("page cache", refresh_pages(&both, &both.noisy, 1_000))
        .await;
    refresh_pages(&both, &both.quiet, 1).await;
    both.finish().await;
}
