//! Tests an HTTP provider with injected faults, crashed or stalled workers, incomplete scans, policy changes and
//! rollbacks.

use std::collections::BTreeSet;

use jepsen::fault_server::{Fault, FaultConfig, FaultServer, Outage, RequestPhase};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::fixture::{
    ProviderFixture, SECOND, SHORT_LEASE, caught, http, job, jobs, policy, provider, size, until,
};

pub(super) async fn start(config: &str, more: Value) -> (FaultServer, ProviderFixture) {
    let server = FaultServer::start(0, FaultConfig::default()).await.unwrap();
    let fixture = ProviderFixture::start(
        &(http("web", &server) + config),
        &[provider("web", "http", more)],
    )
    .await;
    (server, fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn five_versions_arrive_in_order_although_three_writes_in_ten_go_wrong() {
    let (count, unit) = size((12, SECOND / 8), (200, SECOND));
    let (server, fixture) = start("slots = 32", json!({"max_in_flight": size(8, 32), "send_deadline": size("2s", "4s"), "settle": size("400ms", "4s"), "scan_every": "30s"})).await;
    server.set(FaultConfig {
        seed: 15,
        percent: 30,
        unit,
        ..FaultConfig::default()
    });
    let began = Instant::now();
    for version in 1..=5 {
        fixture.apply(&jobs("web", count, version)).await;
        // Apply the manifests' next version while some writes of this version to the external scheduler are still
        // unresolved.
        until("most have it", true, async || {
            server
                .jobs()
                .values()
                .filter(|job| job["spec"]["v"] == version)
                .count()
                >= count * 3 / 4
        })
        .await;
    }
    fixture.settled().await;
    let (took, writes) = (began.elapsed(), server.writes());
    // Wait for the slowest delayed write to take effect.
    sleep(unit * 20).await;
    assert_eq!(
        Vec::from_iter(server.jobs().values().map(|job| job["spec"]["v"].clone())),
        vec![5; count]
    );
    assert_eq!(server.violations(), [""; 0]);
    let faults = Vec::from_iter(writes.iter().filter_map(|write| write.fault));
    eprintln!(
        "{count} x 5 in {took:.1?}: {} writes, {} faults, {} stopped by the fence",
        writes.len(),
        faults.len(),
        server.superseded()
    );
    assert!(BTreeSet::from_iter(faults).len() >= size(4, Fault::ALL.len()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_crash_is_clean_before_the_sending_mark_and_unknown_after_it() {
    let (server, mut fixture) = start(SHORT_LEASE, Value::Null).await;
    let cases: [(_, &[_], _); 4] = [
        ("leased", &[RequestPhase::Read], "step.verified leased"),
        (
            "sending",
            &[RequestPhase::BeforeCommit],
            "step.unapplied sending",
        ),
        (
            "sent",
            &[RequestPhase::AfterCommit],
            "step.verified sent: answer lost",
        ),
        (
            "answered",
            &[RequestPhase::AfterCommit, RequestPhase::Read],
            "step.verified answered: answer lost",
        ),
    ];
    let mut held = Vec::new();
    for (name, phases, _) in cases {
        let trap = server.trap(phases[0]);
        fixture.apply(&[job("web", name, json!({"v": 1}))]).await;
        held.push(caught(trap).await);
        for phase in &phases[1..] {
            let trap = server.trap(*phase);
            held.pop();
            held.push(caught(trap).await);
        }
        fixture.worker = None;
        assert_eq!(
            fixture.health(name).await["operation"]["may_have_applied"],
            name != "leased"
        );
        if name != "leased" {
            fixture.shows(name, "/sync", "unknown").await;
        }
        fixture.start_worker();
        fixture.settled().await;
    }
    for (.., evidence) in cases {
        assert!(fixture.evidence(evidence).await > 0, "{evidence}");
    }
    assert_eq!((server.jobs().len(), server.writes().len()), (4, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_wakes_up_late_does_not_overwrite_the_newer_version() {
    let (server, mut fixture) = start(SHORT_LEASE, Value::Null).await;
    for (phase, versions, fenced) in [
        (RequestPhase::Read, [2, 3], 0),
        (RequestPhase::BeforeCommit, [4, 5], 1),
    ] {
        let late = fixture
            .overtake(
                server.trap(phase),
                versions.map(|v| job("web", "late", json!({"v": v}))),
            )
            .await;
        until("writes that the fence has stopped", fenced, async || {
            server.superseded()
        })
        .await;
        late.signal(Signal::SIGCONT);
        late.drain();
        assert_eq!(
            (&server.jobs()["late"]["spec"]["v"], server.superseded()),
            (&json!(versions[1]), fenced)
        );
        fixture.settled().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn an_incomplete_scan_marks_no_job_as_missing() {
    let (server, fixture) = start("", json!({"scan_every": "2s", "settle": "0s"})).await;
    fixture.apply(&jobs("web", 20, 1)).await;
    fixture.settled().await;
    for (outage, said) in [
        (Outage::SecondPageFails, "HTTP 500"),
        (Outage::Lists(0), "0 of 20"),
        (Outage::Lists(40), "8 of 20"),
    ] {
        server.set(FaultConfig {
            outage: Some(outage),
            ..FaultConfig::default()
        });
        until(said, true, async || {
            fixture.provider().await["scan_error"]
                .to_string()
                .contains(said)
        })
        .await;
        assert_eq!(fixture.provider().await["stale"], true);
        // Jobs missing from an incomplete list are read individually, and found to exist.
        let is_short = said.ends_with("of 20");
        let state = if is_short { "in_sync" } else { "stale" };
        fixture.shows("web9", "/sync", state).await;
    }
    server.set(FaultConfig::default());
    fixture.settled().await;
    let records = fixture.items("/v1/audit?object=resource").await;
    assert!(
        records
            .iter()
            .all(|record| record["action"] != "resource.drift")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_comes_after_the_plan_stops_its_step() {
    let (server, fixture) = start("", Value::Null).await;
    let trap = server.trap(RequestPhase::Read);
    fixture.apply(&jobs("web", 1, 1)).await;
    let held = caught(trap).await;
    let strict =
        |status| policy(json!({"status": status, "rules": {"allowed_providers": ["native"]}}));
    fixture.apply(&[strict("active")]).await;
    drop(held);
    fixture
        .shows("web0", "/operation/blocked", "policy_recheck")
        .await;
    assert_eq!(
        (
            server.writes().len(),
            fixture
                .evidence("denied by policy rules version 1, rule allowed_providers")
                .await
        ),
        (0, 1)
    );
    fixture.apply(&[strict("shadow")]).await;
    fixture.settled().await;
    assert_eq!(
        (server.jobs().len(), fixture.evidence("step.evaluate").await),
        (1, 2)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_rollback_outlasts_repairs_and_takes_a_held_deletion_back() {
    let (server, fixture) = start("", json!({"scan_every": "2s"})).await;
    let holds = async |version: usize, enabled: bool| {
        let seen = async || {
            server
                .jobs()
                .get("web0")
                .map(|job| json!([job["spec"]["v"], job["enabled"]]))
        };
        until("the job", Some(json!([version, enabled])), seen).await;
    };
    let roll_back = async |what| {
        fixture
            .decide("apply", &fixture.post("/v1/plans:rollback", what).await)
            .await
    };
    for version in [1, 2] {
        fixture.apply(&jobs("web", 1, version)).await;
        holds(version, true).await;
    }
    roll_back(json!({"resource": "Schedule/default/web0"})).await;
    for _ in 0..4 {
        holds(1, true).await;
        fixture.settled().await;
        server.tamper(|job| job["spec"]["v"] = 2.into());
    }
    fixture.shows("web0", "/quarantine", "flapping").await;
    let again = fixture
        .api
        .post(
            "/v1/plans",
            &json!({"collection": "c", "manifests": jobs("web", 1, 2)}),
        )
        .await;
    assert!(again.unwrap().success().unwrap_err().contains("pinned"));
    // A plan leaves a quarantined job alone.
    let plan = fixture.plan(&jobs("web", 1, 3), Value::Null).await;
    assert_eq!(plan["status"], "empty");
    fixture.steer("web0", "repair").await;
    holds(1, true).await;
    fixture.settled().await;
    fixture.apply(&jobs("web", 1, 3)).await;
    holds(3, true).await;
    let prune = fixture
        .plan(
            &[provider("web", "http", json!({"scan_every": "2s"}))],
            json!({"prune": true}),
        )
        .await;
    fixture.decide("apply", &prune).await;
    holds(3, false).await;
    roll_back(json!({"plan": prune["plan_hash"]})).await;
    holds(3, true).await;
}
