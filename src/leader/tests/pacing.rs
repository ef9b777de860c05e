//! Tests that large writes slow down while compaction is behind, and that they hold back no other tenant.

use tokio::time::Instant;

use super::large_rows::{large, limited};
use super::*;
use crate::testing::START;
use crate::workers::LeaseScope;
use punctual_base::rule::When;
use punctual_base::vocabulary::CancelMode;
use punctual_model::command::admin::PutTenant;
use punctual_model::command::executions::CancelExecution;

/// About half a second for each MiB.
const BACKLOG: u64 = 45;
/// More than the leader keeps in flight.
const MANY: usize = 800;

fn medium() -> JobTemplate {
    JobTemplate {
        payload: vec![b'1'; 40_000],
        ..template()
    }
}

fn fall_behind(leader: &Leader) {
    leader
        .budget()
        .expect("a limit")
        .set_compaction_backlog(BACKLOG);
}

/// Checks that another tenant submits, starts and completes a delayed job without waiting for paced commands.
async fn assert_other_tenant_is_served(leader: &Arc<Leader>) {
    let (began, tenant) = (Instant::now(), TenantId::new("other").expect("a good name"));
    let mut job = submission(&queue("other"), leader.now().plus(Millis(100)), template());
    if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut job.command {
        submit.tenant = tenant.clone();
    }
    let put = PutTenant {
        tenant,
        spec: Default::default(),
        expect: Expect::Any,
    };
    submit_all(leader, [envelope(put.into()), job]).await;
    let claim = a_claim(&worker("w"), "other", 1, Millis::secs(20));
    let leases = leader.claim(claim).await.expect("a claim").leases;
    let done = leader.report(worker("w"), vec![complete(&leases[0])]).await;
    assert!(is_ok(&done.expect("a report").results[0]));
    assert!(began.elapsed().as_millis() < 400, "{:?}", began.elapsed());
}

/// Leases 30 MiB of jobs for ten seconds. Ending them takes 15 seconds once compaction is behind.
async fn lease_large_jobs(leader: &Arc<Leader>) -> Vec<Granted> {
    let mut leases = Vec::new();
    for _ in 0..120 {
        submit_all(leader, [submission(&queue("work"), START, large())]).await;
        let claim = a_claim(&worker("w"), "work", 1, Millis::secs(1));
        leases.extend(leader.claim(claim).await.expect("a claim").leases);
    }
    assert_eq!(leases.len(), 120);
    leases
}

/// Checks that the work that is due at `due` takes more than ten seconds, and that only its own tenant waits.
async fn assert_paced(cluster: &FakeCluster, leader: &Arc<Leader>, due: Timestamp) {
    fall_behind(leader);
    cluster.pass(due.since(leader.now()).0 + 500).await;
    assert_other_tenant_is_served(leader).await;
    leader.caught_up(due).await.expect("the work ends");
    let seconds = leader.now().since(due).0 / 1_000;
    assert!((10..30).contains(&seconds), "{seconds}");
}

#[tokio::test(start_paused = true)]
async fn timers_of_large_jobs_delay_only_their_tenant() {
    let (cluster, leader) = limited().await;
    let due = START.plus(Millis::secs(30));
    submit_all(
        &leader,
        vec![submission(&queue("work"), due, medium()); MANY],
    )
    .await;
    assert_paced(&cluster, &leader, due).await;
}

#[tokio::test(start_paused = true)]
async fn large_firings_leave_room_for_another_tenants_schedules() {
    let (cluster, leader) = limited().await;
    let due = START.plus(Millis::secs(30));
    let spec = ScheduleSpec::new(medium(), RuleSpec::new(When::At(due)));
    for n in 0..MANY {
        put_schedule(&leader, &cluster, &format!("s{n}"), spec.clone())
            .await
            .unwrap();
    }
    let tenant = TenantId::new("scheduled").unwrap();
    let spec = schedule_spec(RuleSpec::new(When::At(due.plus(Millis(100)))));
    let schedule = PutSchedule {
        tenant: tenant.clone(),
        id: ScheduleId::new("s").unwrap(),
        queue: queue("scheduled"),
        plan: planner::plan_put(None, &spec, &compiled(&spec.rule, "s"), leader.now()),
        spec,
        seen: None,
        expect: Expect::Any,
        dropped: Vec::new(),
        kept: None,
        basis: Default::default(),
    };
    let put = PutTenant {
        tenant,
        spec: Default::default(),
        expect: Expect::Any,
    };
    let schedule = Command::Schedule(ScheduleCommand::Put(Box::new(schedule)));
    submit_all(&leader, [put.into(), schedule].map(envelope)).await;
    let wait = due.plus(Millis(400)).since(leader.now());
    let claim = begin_claim(&leader, a_claim(&worker("s"), "scheduled", 1, wait));
    assert_paced(&cluster, &leader, due).await;
    assert_eq!(claim.await.unwrap().unwrap().leases.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn expiries_of_large_jobs_delay_only_their_tenant() {
    let (cluster, leader) = limited().await;
    lease_large_jobs(&leader).await;
    assert_paced(&cluster, &leader, leader.now().plus(Millis::secs(10))).await;
    assert!(cluster.replica().memory().leases.is_empty());
}

#[tokio::test(start_paused = true)]
async fn cancellations_of_large_jobs_delay_only_their_tenant() {
    let (cluster, leader) = limited().await;
    let cancel = |granted: Granted| {
        let cancel = CancelExecution {
            tenant: TenantId::default_tenant(),
            id: granted.lease.execution.clone(),
            mode: CancelMode::Now,
            expect: Expect::Any,
        };
        envelope(cancel.into())
    };
    let commands: Vec<_> = lease_large_jobs(&leader)
        .await
        .into_iter()
        .map(cancel)
        .collect();
    let request = begin(&leader, |leader| async move {
        submit_all(&leader, commands).await
    });
    assert_paced(&cluster, &leader, leader.now()).await;
    request.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn paced_completions_succeed_although_their_leases_run_out_and_the_worker_signs_off() {
    for is_claim in [false, true] {
        let (cluster, leader) = limited().await;
        let reports: Vec<_> = lease_large_jobs(&leader)
            .await
            .iter()
            .map(complete)
            .collect();
        submit(&leader, "next", START, 1).await;
        let request = begin(&leader, |leader| async move {
            if !is_claim {
                return leader.report(worker("w"), reports).await.unwrap().results;
            }
            let claim = Claim {
                reports,
                ..a_claim(&worker("w"), "next", 1, Millis::secs(1))
            };
            let claimed = leader.claim(claim).await.unwrap();
            assert_eq!(claimed.leases.len(), 1);
            claimed.reports
        });
        fall_behind(&leader);
        cluster.pass(100).await;
        assert_eq!(
            leader
                .sign_off(worker("w"), vec![None], LeaseScope::default())
                .await
                .unwrap(),
            0
        );
        assert_paced(&cluster, &leader, leader.now()).await;
        let results = request.await.unwrap();
        assert_eq!(results.iter().filter(|result| is_ok(result)).count(), 120);
    }
}
