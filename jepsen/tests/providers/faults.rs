//! Tests an HTTP provider with injected faults, crashed or stalled workers, incomplete scans, policy changes and
//! rollbacks.

use std::collections::BTreeSet;

use jepsen::fault_server::{Fault, FaultServer, Faults, Outage, Phase};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::rig::{
    Rig, SECOND, SHORT_LEASE, caught, http, job, jobs, policy, provider, size, until,
};

pub(super) async fn start(config: &str, more: Value) -> (FaultServer, Rig) {
    let server = FaultServer::start(0, Faults::default()).await.unwrap();
    let rig = Rig::start(
        &(http("web", &server) + config),
        &[provider("web", "http", more)],
    )
    .await;
    (server, rig)
}

#[tokio::test(flavor = "multi_thread")]
async fn five_versions_arrive_in_order_although_three_writes_in_ten_go_wrong() {
    let (count, unit) = size((12, SECOND / 8), (200, SECOND));
    let (server, rig) = start("slots = 32", json!({"max_in_flight": size(8, 32), "send_deadline": size("2s", "4s"), "settle": size("400ms", "4s"), "scan_every": "30s"})).await;
    server.set(Faults {
        seed: 15,
        percent: 30,
        unit,
        ..Faults::default()
    });
    let began = Instant::now();
    for version in 1..=5 {
        rig.apply(&jobs("web", count, version)).await;
        // Apply the next version while some of this version's writes are still unresolved.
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
    rig.settled().await;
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
    let (server, mut rig) = start(SHORT_LEASE, Value::Null).await;
    let cases: [(_, &[_], _); 4] = [
        ("leased", &[Phase::Read], "step.verified leased"),
        ("sending", &[Phase::BeforeCommit], "step.unapplied sending"),
        (
            "sent",
            &[Phase::AfterCommit],
            "step.verified sent: answer lost",
        ),
        (
            "answered",
            &[Phase::AfterCommit, Phase::Read],
            "step.verified answered: answer lost",
        ),
    ];
    let mut held = Vec::new();
    for (name, phases, _) in cases {
        let trap = server.trap(phases[0]);
        rig.apply(&[job("web", name, json!({"v": 1}))]).await;
        held.push(caught(trap).await);
        for phase in &phases[1..] {
            let trap = server.trap(*phase);
            held.pop();
            held.push(caught(trap).await);
        }
        rig.worker = None;
        assert_eq!(
            rig.health(name).await["operation"]["may_have_applied"],
            name != "leased"
        );
        if name != "leased" {
            rig.shows(name, "/sync", "unknown").await;
        }
        rig.start_worker();
        rig.settled().await;
    }
    for (.., evidence) in cases {
        assert!(rig.evidence(evidence).await > 0, "{evidence}");
    }
    assert_eq!((server.jobs().len(), server.writes().len()), (4, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_wakes_up_late_does_not_overwrite_the_newer_version() {
    let (server, mut rig) = start(SHORT_LEASE, Value::Null).await;
    for (phase, versions, fenced) in [(Phase::Read, [2, 3], 0), (Phase::BeforeCommit, [4, 5], 1)] {
        let late = rig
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
        rig.settled().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_scan_that_is_not_whole_makes_nothing_missing() {
    let (server, rig) = start("", json!({"scan_every": "2s", "settle": "0s"})).await;
    rig.apply(&jobs("web", 20, 1)).await;
    rig.settled().await;
    for (outage, said) in [
        (Outage::SecondPageFails, "HTTP 500"),
        (Outage::Lists(0), "0 of 20"),
        (Outage::Lists(40), "8 of 20"),
    ] {
        server.set(Faults {
            outage: Some(outage),
            ..Faults::default()
        });
        until(said, true, async || {
            rig.provider().await["scan_error"]
                .to_string()
                .contains(said)
        })
        .await;
        assert_eq!(rig.provider().await["stale"], true);
        // Jobs missing from an incomplete list are read individually, and found to exist.
        let is_short = said.ends_with("of 20");
        let state = if is_short { "in_sync" } else { "stale" };
        rig.shows("web9", "/sync", state).await;
    }
    server.set(Faults::default());
    rig.settled().await;
    let records = rig.items("/v1/audit?object=resource").await;
    assert!(
        records
            .iter()
            .all(|record| record["action"] != "resource.drift")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_comes_after_the_plan_stops_its_step() {
    let (server, rig) = start("", Value::Null).await;
    let trap = server.trap(Phase::Read);
    rig.apply(&jobs("web", 1, 1)).await;
    let held = caught(trap).await;
    let strict =
        |status| policy(json!({"status": status, "rules": {"allowed_providers": ["native"]}}));
    rig.apply(&[strict("active")]).await;
    drop(held);
    rig.shows("web0", "/operation/blocked", "policy_recheck")
        .await;
    assert_eq!(
        (
            server.writes().len(),
            rig.evidence("denied by policy rules version 1, rule allowed_providers")
                .await
        ),
        (0, 1)
    );
    rig.apply(&[strict("shadow")]).await;
    rig.settled().await;
    assert_eq!(
        (server.jobs().len(), rig.evidence("step.evaluate").await),
        (1, 2)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_rollback_outlasts_repairs_and_takes_a_held_deletion_back() {
    let (server, rig) = start("", json!({"scan_every": "2s"})).await;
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
        rig.decide("apply", &rig.post("/v1/plans:rollback", what).await)
            .await
    };
    for version in [1, 2] {
        rig.apply(&jobs("web", 1, version)).await;
        holds(version, true).await;
    }
    roll_back(json!({"resource": "Schedule/default/web0"})).await;
    for _ in 0..4 {
        holds(1, true).await;
        rig.settled().await;
        server.tamper(|job| job["spec"]["v"] = 2.into());
    }
    rig.shows("web0", "/quarantine", "flapping").await;
    let again = rig
        .api
        .post(
            "/v1/plans",
            &json!({"collection": "c", "manifests": jobs("web", 1, 2)}),
        )
        .await;
    assert!(again.unwrap().success().unwrap_err().contains("pinned"));
    rig.apply(&jobs("web", 1, 3)).await;
    holds(3, true).await;
    let prune = rig
        .plan(
            &[provider("web", "http", json!({"scan_every": "2s"}))],
            json!({"prune": true}),
        )
        .await;
    rig.decide("apply", &prune).await;
    holds(3, false).await;
    roll_back(json!({"plan": prune["plan_hash"]})).await;
    holds(3, true).await;
}
