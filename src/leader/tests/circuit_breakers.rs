//! Tests circuit breakers during an outage of a service that jobs depend on, while workers keep claiming.

use std::iter::repeat_n;

use parking_lot::Mutex;

use super::*;
use crate::testing::START;
use punctual_model::circuit_breaker::{BrakeScope, BrakeSpec};
use punctual_model::command::admin::PutBrake;

const WORKERS: usize = 8;
const BATCH: u32 = 25;

/// Number of calls to the failing service in each second since the start.
type CallsPerSecond = Arc<Mutex<BTreeMap<u64, usize>>>;

fn scopes() -> [BrakeScope; 3] {
    let (tenant, key) = (TenantId::default_tenant(), "db".to_owned());
    [
        BrakeScope::Queue(queue("work")),
        BrakeScope::Kind(template().kind),
        BrakeScope::Key { tenant, key },
    ]
}

/// Submits `count` due executions with two attempts each, and configures the circuit breaker.
async fn backlog(cluster: &FakeCluster, count: usize, scope: BrakeScope, spec: Option<BrakeSpec>) {
    let leader = cluster.leader().await;
    let mut work = template();
    work.retry.max_attempts = 2;
    work.concurrency_key = Some("db".into());
    submit_all(
        &leader,
        repeat_n(submission(&queue("work"), START, work), count),
    )
    .await;
    submit_all(&leader, [envelope(PutBrake { scope, spec }.into())]).await;
}

/// Runs a worker. Each batch takes 100 ms, and fails until the outage ends at second `back`.
async fn work(cluster: Arc<FakeCluster>, number: usize, back: u64, calls: CallsPerSecond) {
    let mut claim = a_claim(
        &worker(&format!("w{number}")),
        "work",
        BATCH,
        Millis::secs(20),
    );
    loop {
        let leader = cluster.leader().await;
        let claimed = leader.claim(claim.clone()).await;
        if let Ok(ClaimOutcome { leases, .. }) = claimed {
            let second = leader.now().since(START).0 / 1_000;
            if !leases.is_empty() {
                *calls.lock().entry(second).or_default() += leases.len();
            }
            claim.reports = leases
                .iter()
                .map(if second < back { fail } else { complete })
                .collect();
        }
        cluster.pass(100).await;
    }
}

/// Simulates an outage of `back` seconds with a leader change halfway, then three minutes of recovery.
async fn outage(
    count: usize,
    back: u64,
    scope: BrakeScope,
    spec: Option<BrakeSpec>,
) -> BTreeMap<u64, usize> {
    let cluster = Arc::new(FakeCluster::new(40, 2));
    cluster.elect(0);
    backlog(&cluster, count, scope, spec).await;
    let calls = CallsPerSecond::default();
    for number in 0..WORKERS {
        tokio::runtime::Handle::current().spawn(work(
            Arc::clone(&cluster),
            number,
            back,
            Arc::clone(&calls),
        ));
    }
    cluster.pass(back * 500).await;
    cluster.elect(1);
    cluster.pass(back * 500 + 180_000).await;
    assert_eq!(cluster.replica().memory().usage[&TenantNo::DEFAULT].open, 0);
    cluster.check();
    calls.lock().clone()
}

async fn assert_survives_outage(count: usize, back: u64, scope: BrakeScope) {
    let mut failed = outage(count, back, scope.clone(), Some(BrakeSpec::default())).await;
    let good = failed.split_off(&back);
    assert_eq!(
        good.values().sum::<usize>(),
        count,
        "{scope}: each succeeded, so none is a dead letter"
    );
    let (first, last) = (good.keys().next().unwrap(), good.keys().last().unwrap());
    let failures: usize = failed.values().sum();
    eprintln!(
        "{scope}: {failures} calls failed; {count} done {} s after the return",
        last + 1 - back
    );
    let under_way = WORKERS * BATCH as usize;
    assert!(
        failures <= under_way + back as usize / 10,
        "{scope}: {failed:?}"
    );
    assert!(first - back <= 10, "{scope}: found by the next probe");
    for (second, calls) in &good {
        // The rate doubles every five seconds, and each increase allows an extra burst.
        let rate = 1_usize << ((second - first) / 5);
        assert!(
            *calls <= rate + rate / 4 + 2,
            "{scope}: a stampede: {good:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_hours_outage_in_front_of_a_hundred_thousand_loses_none() {
    let [queue, ..] = scopes();
    assert_survives_outage(100_000, 3_600, queue).await;
}

#[tokio::test(start_paused = true)]
async fn each_circuit_breaker_saves_jobs_that_an_outage_would_fail() {
    for scope in scopes() {
        assert_survives_outage(1_000, 120, scope).await;
    }
    let [queue, ..] = scopes();
    assert_eq!(
        outage(1_000, 120, queue, None).await.range(120..).count(),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn other_jobs_pass_a_circuit_breaker_and_share_a_claim_with_its_probe() {
    let [_, kind, key] = scopes();
    for scope in [kind, key] {
        let cluster = FakeCluster::one(41).await;
        let spec = BrakeSpec {
            is_manual: true,
            ..BrakeSpec::default()
        };
        backlog(&cluster, 500, scope, Some(spec)).await;
        let leader = cluster.leader().await;
        let other = JobTemplate {
            kind: Kind::new("other").unwrap(),
            ..template()
        };
        submit_all(
            &leader,
            repeat_n(submission(&queue("work"), leader.now(), other), 20),
        )
        .await;
        for probes in [0, 1] {
            let claim = a_claim(&worker("w"), "work", 10, Millis::secs(1));
            let leases = leader.claim(claim).await.unwrap().leases;
            let braked = leases
                .iter()
                .filter(|one| one.lease.concurrency_key.is_some());
            assert_eq!((leases.len(), braked.count()), (10, probes));
            cluster.pass(11_000).await;
        }
    }
}
