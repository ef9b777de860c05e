//! Tests isolation between providers and tenants: concurrency limits during leader crashes, provider outages, and mass
//! drift.

use std::time::Duration;

use jepsen::fault_server::{FaultConfig, FaultServer, Outage};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::faults::start;
use super::fixture::{
    ProviderFixture, SECOND, http, job, jobs, policy, provider, size, until, with, within,
};

fn tenant(name: &str) -> Value {
    json!({"kind": "Tenant", "name": name, "spec": {}})
}

const LATENCY: Duration = Duration::from_millis(200);

/// The tenant, class, cluster or region (as selected by `of`) that job `i` belongs to. Its provider is `i % 4`.
fn group(of: &str, i: usize) -> usize {
    match of {
        "tenant" => i / 4 % 3,
        "class" => i / 2 % 2,
        "cluster" => i % 2,
        "region" => i % 4 / 3,
        _ => 0,
    }
}

/// Changes `count` jobs while killing up to `kills` leaders, and checks that the concurrency limits `caps` hold.
async fn change_under(
    fixture: &mut ProviderFixture,
    servers: &[FaultServer],
    caps: Value,
    count: usize,
    kills: usize,
) {
    fixture
        .apply(&[policy(json!({"rules": {"max_in_flight": caps}}))])
        .await;
    let one = |i: usize| {
        let more = json!({"name": format!("t{}/j{i}", group("tenant", i)), "class": format!("k{}", group("class", i))});
        with(
            job(&format!("p{}", i % 4), &i.to_string(), caps.clone()),
            more,
        )
    };
    let plan = fixture
        .plan(&Vec::from_iter((0..count).map(one)), Value::Null)
        .await;
    fixture.decide("approve", &plan).await;
    let (began, mut killed) = (Instant::now(), 0);
    if kills > 1 {
        fixture.kill_leader().await;
        killed += 1;
    }
    fixture.decide("apply", &plan).await;
    while killed < kills && fixture.out_of_sync("").await.is_some() {
        sleep(SECOND * 3 / if count > 100 { 1 } else { 8 }).await;
        fixture.kill_leader().await;
        killed += 1;
    }
    fixture.settled().await;
    eprintln!(
        "{count} in sync after {:.1?} and {killed} killed leaders",
        began.elapsed()
    );
    assert_eq!(
        servers
            .iter()
            .flat_map(FaultServer::jobs)
            .filter(|(_, job)| job["spec"] == caps)
            .count(),
        count
    );
    let writes = servers
        .iter()
        .flat_map(FaultServer::writes)
        .filter(|write| write.at >= began);
    let writes = Vec::from_iter(writes.map(|write| (write.name.parse().unwrap(), write.at)));
    for (of, cap) in caps.as_object().unwrap() {
        let beside = |(i, at): &(usize, Instant)| {
            let same = writes
                .iter()
                .filter(|(j, _)| group(of, *i) == group(of, *j));
            same.filter(|(_, from)| (*from..*from + LATENCY).contains(at))
                .count() as u64
        };
        let most = writes.iter().map(beside).max().unwrap();
        eprintln!("{of}: at most {most} at once, of {cap}");
        assert!(Some(most) <= cap.as_u64());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn caps_hold_at_the_providers_while_leaders_are_killed() {
    let (mut servers, mut config, mut manifests) = (Vec::new(), String::new(), Vec::new());
    for i in 0..4 {
        let faults = FaultConfig {
            latency: LATENCY,
            ..FaultConfig::default()
        };
        servers.push(FaultServer::start(0, faults).await.unwrap());
        config += &http(&format!("p{i}"), &servers[i]);
        let spec = json!({"cluster": format!("c{}", group("cluster", i)), "max_in_flight": 2, "settle": "1s"});
        let region = json!({"region": format!("r{}", group("region", i))});
        manifests.extend([
            with(provider(&format!("p{i}"), "http", spec), region),
            tenant(&format!("t{i}")),
        ]);
    }
    let review = policy(json!({"rules": {"approvers": {"allow_author": true}}}));
    manifests.push(with(review, json!({"name": "review"})));
    let mut fixture = ProviderFixture::start(&config, &manifests).await;
    let all = json!({"tenant": 3, "class": 2, "cluster": 2, "region": 3, "total": 4});
    change_under(&mut fixture, &servers, all, size(24, 300), size(2, 30)).await;
    // Test each limit alone, because a working limit could hide a broken one.
    for of in ["tenant", "class", "cluster", "region", "total"] {
        change_under(
            &mut fixture,
            &servers,
            json!({of: 1}),
            size(4, 12),
            size(0, 1),
        )
        .await;
    }
    for server in &servers {
        assert!(server.most_in_flight() <= 2 && server.violations().is_empty());
    }
}

async fn two_providers(bad: Value) -> (FaultServer, FaultServer, ProviderFixture, [Value; 2]) {
    let new = async || FaultServer::start(0, FaultConfig::default()).await.unwrap();
    let servers = (new().await, new().await);
    let manifests = [
        provider("bad", "http", bad),
        provider("good", "http", Value::Null),
    ];
    let config = http("good", &servers.1) + &http("bad", &servers.0) + "read_timeout = '1h'";
    (
        servers.0,
        servers.1,
        ProviderFixture::start(&config, &manifests).await,
        manifests,
    )
}

async fn good_takes(fixture: &ProviderFixture, version: usize) -> Duration {
    fixture.apply(&jobs("good", 20, version)).await;
    until("the good provider", None, async || {
        fixture.out_of_sync("&provider=good").await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_provider_delays_no_other() {
    let (bad, _good, fixture, _) = two_providers(json!({"max_in_flight": 8})).await;
    let alone = good_takes(&fixture, 1).await;
    let before = bad.requests();
    bad.set(FaultConfig {
        outage: Some(Outage::Hung),
        ..FaultConfig::default()
    });
    fixture.apply(&jobs("bad", 20, 1)).await;
    until("all its slots hang", true, async || {
        bad.requests() >= before + 7
    })
    .await;
    let beside = good_takes(&fixture, 2).await;
    within(
        "20 changes beside a hung provider",
        beside,
        2 * alone + SECOND,
    );
    assert!(bad.jobs().is_empty());
    bad.set(FaultConfig::default());
    fixture.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn an_outage_opens_the_breaker_once_and_no_deletion_is_done_early() {
    let (bad, _good, mut fixture, providers) =
        two_providers(json!({"rate": {"count": 10, "per": "1s", "burst": 1}})).await;
    fixture.apply(&jobs("bad", 40, 1)).await;
    fixture.settled().await;
    bad.set(FaultConfig {
        outage: Some(Outage::Down),
        ..FaultConfig::default()
    });
    fixture
        .apply_with(
            &[&providers[..], &jobs("bad", 30, 2)].concat(),
            json!({"prune": true, "hold": "1m"}),
        )
        .await;
    until("the breaker", "engaged", async || {
        fixture.provider().await["breaker"].take()
    })
    .await;
    let since = async |fixture: &ProviderFixture| {
        fixture.get("/v1/queues/sys.provider.bad/brake").await["status"]["since"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (began, before, opened) = (Instant::now(), bad.requests(), since(&fixture).await);
    within(
        "20 changes elsewhere",
        good_takes(&fixture, 1).await,
        5 * SECOND,
    );
    let engaged = "punctual_provider_brake_engaged{provider=\"bad\"}";
    until("its metric", true, async || {
        fixture.metric(engaged).await > 0.0
    })
    .await;
    fixture.kill_leader().await;
    sleep(SECOND * size(5, 300)).await;
    let (calls, seconds) = ((bad.requests() - before) as u64, began.elapsed().as_secs());
    assert!(
        calls <= seconds + 1 + 4,
        "{calls} calls in {seconds} s, with a probe each second and four under way"
    );
    assert_eq!(since(&fixture).await, opened);
    assert_eq!(fixture.health("bad39").await["sync"], "deleting");
    bad.set(FaultConfig::default());
    eprintln!(
        "{calls} calls in an outage of {seconds} s; drained in {:.1?}",
        fixture.settled().await
    );
    assert_eq!(
        Vec::from_iter(bad.jobs().values().map(|job| job["spec"]["v"].clone())),
        vec![2; 30]
    );
    assert_eq!(fixture.health("bad39").await["status"], 404);
    assert!(
        bad.writes()
            .windows(20 + 2 + 4)
            .all(|run| run[25].at - run[0].at >= SECOND * 2),
        "faster than its rate"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_drift_of_one_tenant_neither_delays_another_nor_shows_its_evidence() {
    let (count, (server, fixture)) = (
        size(60, 1_000),
        start("", json!({"scan_every": size("3s", "20s")})).await,
    );
    fixture
        .apply(&[jobs("web", count, 1), vec![tenant("b")]].concat())
        .await;
    fixture.settled().await;
    let before = server.writes().len();
    server.set(FaultConfig {
        latency: SECOND / 5,
        ..FaultConfig::default()
    });
    server.tamper(|job| job["enabled"] = false.into());
    until("repairs begin", true, async || {
        server.writes().len() > before
    })
    .await;
    fixture
        .apply(&[with(
            job("web", "secret", json!({"v": 1})),
            json!({"name": "b/secret"}),
        )])
        .await;
    let applied = Instant::now();
    until("its job", true, async || {
        server.jobs().contains_key("secret")
    })
    .await;
    let writes = server.writes();
    let sent = writes
        .iter()
        .find(|write| write.name == "secret")
        .unwrap()
        .at;
    let ahead = writes
        .iter()
        .filter(|write| (applied..sent).contains(&write.at))
        .count();
    within("a change beside the drifts is sent", sent - applied, SECOND);
    assert!(ahead < 24, "{ahead} of {count} repairs went first");

    for (tenant, may) in [("default", false), ("b", true)] {
        let token = fixture.token(json!({"token": format!("of-{tenant}"), "roles": ["operator"], "tenants": [tenant], "payloads": true})).await;
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let mut read = String::new();
        for path in [
            "audit?",
            "audit?tenant=b",
            "audit/chain?",
            "drift?sync=all",
            "resources/Schedule%2Fb%2Fsecret/health",
            "tenants/sys/executions?view=full",
        ] {
            let answer = client
                .get(format!("{}/v1/{path}", fixture.cluster.url(0)))
                .bearer_auth(&token)
                .send()
                .await
                .unwrap();
            if answer.status().is_success() {
                read += &answer.text().await.unwrap();
            }
        }
        assert_eq!(read.contains("secret"), may, "{tenant} reads {read}");
    }
}
