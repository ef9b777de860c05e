//! Tests that a leader with a memory limit spreads large stored rows over several log entries.

use super::*;
use crate::testing::START;
use punctual_base::rule::When;
use punctual_budget::Part;
use punctual_model::command::admin::PutKey;
use punctual_model::command::executions::{OnConflict, UniqueKey};
use punctual_model::dependency::{After, Otherwise, RunIf};

const JOBS: usize = 48;

pub(super) async fn limited() -> (FakeCluster, Arc<Leader>) {
    let cluster = FakeCluster::with_memory_limit();
    cluster.elect(0);
    let leader = cluster.leader().await;
    (cluster, leader)
}

pub(super) fn large() -> JobTemplate {
    JobTemplate {
        payload: vec![b'1'; 260_000],
        ..template()
    }
}

/// Checks that the jobs that are due three seconds after the start become ready, in at least six entries.
async fn assert_spread(cluster: &FakeCluster, leader: &Leader) {
    cluster
        .pass(START.plus(Millis(2_900)).since(leader.now()).0)
        .await;
    let before = cluster.inspect_log(|log| log.entries);
    cluster.pass(600).await;
    let entries = cluster.inspect_log(|log| log.entries) - before;
    assert!(entries >= 6, "{entries}");
    for _ in 0..JOBS {
        let claim = a_claim(&worker("w"), "work", 1, Millis::secs(1));
        assert_eq!(leader.claim(claim).await.unwrap().leases.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn large_jobs_that_are_due_together_take_several_entries() {
    let (cluster, leader) = limited().await;
    let job = submission(&queue("work"), START.plus(Millis::secs(3)), large());
    leader.submit(vec![job; JOBS]).await.unwrap();
    assert_spread(&cluster, &leader).await;
}

#[tokio::test(start_paused = true)]
async fn large_schedules_that_are_due_together_take_several_entries() {
    let (cluster, leader) = limited().await;
    let spec = ScheduleSpec::new(
        large(),
        RuleSpec::new(When::At(START.plus(Millis::secs(3)))),
    );
    for n in 0..JOBS {
        put_schedule(&leader, &cluster, &format!("s{n}"), spec.clone())
            .await
            .unwrap();
    }
    assert_spread(&cluster, &leader).await;
}

#[tokio::test(start_paused = true)]
async fn replacing_large_jobs_takes_several_entries_and_small_ones_take_one() {
    let (_cluster, leader) = limited().await;
    let entries = async |template: JobTemplate| {
        let job = |n: usize| {
            let mut job = submission(&queue("work"), START, template.clone());
            if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut job.command {
                submit.unique = Some(UniqueKey {
                    key: n.to_string(),
                    on_conflict: OnConflict::Replace,
                    keep_latest: false,
                    max_wait: None,
                });
            }
            job
        };
        let outcomes = leader.submit((0..JOBS).map(job).collect()).await.unwrap();
        outcomes.chunk_by(|a, b| a.index == b.index).count()
    };
    entries(large()).await;
    assert_eq!(entries(template()).await, 10);
    assert_eq!(entries(template()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn distinct_jobs_of_a_limited_key_stay_within_the_cache_and_are_found() {
    let (cluster, leader) = limited().await;
    let limit = PutKey {
        tenant: TenantId::default_tenant(),
        key: "k".to_owned(),
        max_leased: Some(3),
        rate: None,
    };
    leader.submit(vec![envelope(limit.into())]).await.unwrap();
    let labels = |job: usize| (0..32).map(move |n| (format!("l{n}"), format!("{job:0250}")));
    let job = |n| JobTemplate {
        requires: labels(n).collect(),
        concurrency_key: Some("k".to_owned()),
        ..template()
    };
    let jobs = (0..400).map(|n| submission(&queue("work"), START, job(n)));
    leader.submit(jobs.collect()).await.unwrap();
    for (job, granted) in [(399, 1), (0, 1), (200, 1), (300, 0)] {
        cluster.pass(600).await;
        let pool = leader.budget().pool(Part::Ready);
        assert!(pool.used() <= pool.size(), "{}", pool.used());
        let claim = Claim {
            labels: labels(job).collect(),
            ..a_claim(&worker("w"), "work", 1, Millis::secs(2))
        };
        assert_eq!(leader.claim(claim).await.unwrap().leases.len(), granted);
    }
}

#[tokio::test(start_paused = true)]
async fn completing_jobs_with_large_payloads_or_dependents_takes_several_entries() {
    let (cluster, leader) = limited().await;
    let entries = async |job: JobTemplate, dependents: usize| {
        leader
            .submit(vec![submission(&queue("work"), START, job); 16])
            .await
            .unwrap();
        let mut reports = Vec::new();
        for _ in 0..16 {
            let claim = a_claim(&worker("w"), "work", 1, Millis::secs(1));
            reports.push(complete(&leader.claim(claim).await.unwrap().leases[0]));
        }
        for report in &reports {
            let mut job = submission(&queue("later"), START, template());
            if let Command::Execution(ExecutionCommand::Submit(submit)) = &mut job.command {
                submit.template.labels = (0..32)
                    .map(|n| (format!("l{n}"), "x".repeat(250)))
                    .collect();
                submit.after = Some(After {
                    executions: vec![report.lease.execution.clone()],
                    run_if: RunIf::Succeeded,
                    otherwise: Otherwise::Cancel,
                });
            }
            leader.submit(vec![job; dependents]).await.unwrap();
        }
        let before = cluster.inspect_log(|log| log.entries);
        let outcome = leader.report(worker("w"), reports).await.unwrap();
        assert_eq!(outcome.results.len(), 16);
        cluster.inspect_log(|log| log.entries) - before
    };
    assert_eq!(entries(template(), 0).await, 1);
    assert!(entries(large(), 0).await > 1);
    assert!(entries(template(), 32).await > 1);
}

#[tokio::test(start_paused = true)]
async fn small_schedules_that_cancel_large_runs_take_several_entries() {
    let (cluster, leader) = limited().await;
    let mut spec = schedule_spec(RuleSpec::new(When::At(START.plus(Millis::secs(3)))));
    spec.overlap.policy = punctual_model::policy::Overlap::CancelRunning;
    for name in (0..JOBS).map(|n| format!("s{n}")) {
        put_schedule(&leader, &cluster, &name, spec.clone())
            .await
            .unwrap();
        let trigger = punctual_model::command::schedules::TriggerSchedule {
            tenant: TenantId::default_tenant(),
            id: ScheduleId::new(&name).unwrap(),
            payload: Some(large().payload),
            overlap: None,
            traceparent: None,
            requires: None,
            seen_queue: None,
            cancels: Vec::new(),
        };
        leader.submit(vec![envelope(trigger.into())]).await.unwrap();
    }
    assert_spread(&cluster, &leader).await;
}
