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
use punctual_model::command::schedules::TriggerSchedule;
use punctual_model::policy::Overlap;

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
    leader.budget().set_compaction_backlog(BACKLOG);
}

fn put_tenant(tenant: TenantId) -> Envelope {
    let put = PutTenant {
        tenant,
        spec: Default::default(),
        expect: Expect::Any,
    };
    envelope(put.into())
}

/// Creates a schedule in the queue that is named after its tenant.
fn new_schedule(leader: &Leader, tenant: &TenantId, name: &str, spec: ScheduleSpec) -> Envelope {
    let put = PutSchedule {
        tenant: tenant.clone(),
        id: ScheduleId::new(name).expect("a good name"),
        queue: queue(tenant.as_str()),
        plan: planner::plan_put(None, &spec, &compiled(&spec.rule, name), leader.now()),
        spec,
        seen: None,
        expect: Expect::Any,
        dropped: Vec::new(),
        kept: None,
        create_paused: false,
        basis: Default::default(),
    };
    envelope(Command::Schedule(ScheduleCommand::Put(Box::new(put))))
}

/// Creates a tenant, and returns commands that each cancel more of its runs than fit in a log entry.
async fn oversized_commands(leader: &Arc<Leader>, tenant: &str, count: usize) -> Vec<Envelope> {
    let tenant = TenantId::new(tenant).expect("a good name");
    submit_all(leader, [put_tenant(tenant.clone())]).await;
    let spec = schedule_spec(RuleSpec::new(When::At(START.plus(Millis::minutes(60)))));
    let mut commands = Vec::new();
    for name in (0..count).map(|n| format!("s{n}")) {
        submit_all(leader, [new_schedule(leader, &tenant, &name, spec.clone())]).await;
        let trigger = |overlap| {
            let trigger = TriggerSchedule {
                tenant: tenant.clone(),
                id: ScheduleId::new(&name).expect("a good name"),
                payload: Some(large().payload),
                overlap: Some(overlap),
                traceparent: None,
                requires: None,
                seen_queue: None,
                cancels: Vec::new(),
            };
            envelope(trigger.into())
        };
        submit_all(leader, vec![trigger(Overlap::Allow); 9]).await;
        commands.push(trigger(Overlap::CancelRunning));
    }
    commands
}

/// Checks that another tenant submits, starts and completes a delayed job without waiting for paced commands.
async fn assert_other_tenant_is_served(leader: &Arc<Leader>) {
    let (began, tenant) = (Instant::now(), TenantId::new("other").expect("a good name"));
    let mut job = submission(&queue("other"), leader.now().plus(Millis(100)), template());
    if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut job.command {
        submit.tenant = tenant.clone();
    }
    submit_all(leader, [put_tenant(tenant), job]).await;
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
    let schedule = new_schedule(&leader, &tenant, "s", spec);
    submit_all(&leader, [put_tenant(tenant), schedule]).await;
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

#[tokio::test(start_paused = true)]
async fn tenants_take_turns_with_oversized_commands() {
    let (cluster, leader) = limited().await;
    let noisy = oversized_commands(&leader, "noisy", 8).await;
    let quiet = oversized_commands(&leader, "quiet", 1).await;
    fall_behind(&leader);
    let noisy = begin(&leader, |leader| async move { leader.submit(noisy).await });
    cluster.pass(100).await;
    let index = leader.submit(quiet).await.unwrap()[0].index;
    let noisy = noisy.await.unwrap().unwrap();
    let ahead = noisy.iter().filter(|it| it.index < index).count();
    assert!(ahead <= 2, "{ahead}");
}

#[tokio::test(start_paused = true)]
async fn oversized_commands_are_committed_one_at_a_time() {
    let (cluster, leader) = limited().await;
    let commands = oversized_commands(&leader, "noisy", 4).await;
    cluster.commit_within(50);
    let request = begin(
        &leader,
        |leader| async move { leader.submit(commands).await },
    );
    while !request.is_finished() {
        assert!(cluster.uncommitted_entries() <= 1);
        cluster.pass(1).await;
    }
    assert_eq!(request.await.unwrap().unwrap().len(), 4);
}
