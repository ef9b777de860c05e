//! Tests that tenants share a queue fairly, however large their backlogs. `scripts/acceptance` runs the full-size
//! tests.

use std::iter::repeat_n;

use super::*;
use crate::testing::START;
use punctual_model::command::admin::PutTenant;
use punctual_model::tenant::TenantSpec;

/// A new tenant with `count` executions.
async fn tenant(
    cluster: &FakeCluster,
    weight: u32,
    priority: u8,
    count: usize,
    due: Timestamp,
) -> TenantNo {
    let leader = cluster.leader().await;
    let number = cluster.replica().memory().cluster.next_tenant;
    let tenant = TenantId::new(&format!("t{number}")).unwrap();
    let mut one = submission(
        &queue("work"),
        due,
        JobTemplate {
            priority,
            ..template()
        },
    );
    if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut one.command {
        submit.tenant = tenant.clone();
    }
    let put = PutTenant {
        tenant,
        spec: TenantSpec {
            weight,
            ..TenantSpec::default()
        },
        expect: Expect::Any,
    };
    submit_all(&leader, [envelope(put.into())]).await;
    submit_all(&leader, repeat_n(one, count)).await;
    TenantNo(number)
}

/// Reports the leases in `done` as completed, and claims up to `max` new jobs.
async fn next(cluster: &FakeCluster, done: &[Granted], max: u32) -> Vec<Granted> {
    let mut claim = a_claim(&worker("w"), "work", max, Millis::secs(20));
    claim.reports = done.iter().map(complete).collect();
    cluster.leader().await.claim(claim).await.unwrap().leases
}

fn share(leases: &[Granted], tenant: TenantNo) -> usize {
    leases
        .iter()
        .filter(|one| one.lease.tenant == tenant)
        .count()
}

async fn ten_start_within_one_round_beside(flood: usize) {
    let cluster = FakeCluster::one(50).await;
    tenant(&cluster, 1, 9, flood, START).await;
    let done = next(&cluster, &[], 20).await;
    let leader = cluster.leader().await;
    leader
        .report(worker("w"), done.iter().map(complete).collect())
        .await
        .unwrap();
    let small = tenant(&cluster, 1, 0, 10, leader.now()).await;
    assert_eq!(share(&next(&cluster, &[], 20).await, small), 10);
}

#[tokio::test(start_paused = true)]
async fn ten_of_the_lowest_priority_start_within_one_round_beside_a_flood() {
    ten_start_within_one_round_beside(6_000).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a million executions"]
async fn ten_start_within_one_round_beside_a_million() {
    ten_start_within_one_round_beside(1_000_000).await;
}

/// Jobs of the tenant with the lower weight have a higher priority and take five times as long.
#[tokio::test(start_paused = true)]
async fn weights_of_one_to_three_hold_within_five_percent_of_leased_time() {
    let cluster = FakeCluster::one(51).await;
    let light = tenant(&cluster, 1, 9, 1_000, START).await;
    let heavy = tenant(&cluster, 3, 0, 5_000, START).await;
    for _ in 0..20 {
        begin(&cluster.leader().await, |leader| async move {
            let mut claim = a_claim(&worker("w"), "work", 1, Millis::secs(20));
            while let Ok(ClaimOutcome { leases, .. }) = leader.claim(claim.clone()).await {
                let takes = Millis(if share(&leases, light) > 0 {
                    1_000
                } else {
                    200
                });
                tokio::time::sleep(takes.to_duration()).await;
                claim.reports = leases.iter().map(complete).collect();
            }
        });
    }
    let mut leased = [0, 0];
    for _ in 0..1_000 {
        cluster.pass(37).await;
        for (sum, tenant) in leased.iter_mut().zip([light, heavy]) {
            *sum += cluster.replica().memory().usage[&tenant].leased;
        }
    }
    assert!(
        (285..=315).contains(&(leased[1] * 100 / leased[0])),
        "{leased:?}"
    );
}

async fn ten_tenants_progress_evenly_with(each: usize) {
    let cluster = FakeCluster::one(52).await;
    let due = START.plus(Millis::minutes(10));
    let mut started = BTreeMap::new();
    for priority in 0..10 {
        started.insert(tenant(&cluster, 1, priority, each, due).await, 0);
    }
    cluster
        .pass(due.since(cluster.leader().await.now()).0 - 1_000)
        .await;
    let mut leases = Vec::new();
    while started.values().any(|count| *count < each) {
        leases = next(&cluster, &leases, 100).await;
        assert!(!leases.is_empty(), "{started:?}");
        for (tenant, count) in &mut started {
            *count += share(&leases, *tenant);
        }
        let lead = started.values().max().unwrap() - started.values().min().unwrap();
        assert!(lead <= 20, "{started:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn ten_tenants_due_at_once_progress_evenly_from_the_first_batch() {
    ten_tenants_progress_evenly_with(1_000).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a million executions"]
async fn ten_tenants_of_a_hundred_thousand_progress_evenly() {
    ten_tenants_progress_evenly_with(100_000).await;
}
