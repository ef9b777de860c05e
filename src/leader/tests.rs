//! Tests the leader as a black box on a fake Raft log, by checking responses and committed commands.

mod batches_and_hosts;
mod blocked_backlogs;
mod bulk_operations;
mod bursts;
mod circuit_breakers;
mod claims;
mod clocks;
mod dead_letters;
mod failover;
mod fairness;
mod firing;
mod large_rows;
mod many_queues;
mod memory;
mod pacing;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::testing::{FakeCluster, a_claim};
use crate::{Claim, ClaimOutcome, Leader, Unavailable};
use punctual_base::ids::{ExecutionId, Kind, QueueId, ScheduleId, TenantId, TenantNo, WorkerId};
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::planner;
use punctual_calendar::{CompiledRule, ZoneData};
use punctual_model::command::executions::{ExecutionCommand, SubmitExecution};
use punctual_model::command::leases::{LeaseRef, ReportAction, ReportItem};
use punctual_model::command::outcome::{Granted, Outcome, ReportResult};
use punctual_model::command::schedules::{PutSchedule, ScheduleCommand};
use punctual_model::command::{Actor, Command, Envelope, Expect};
use punctual_model::policy::{RetryPolicy, Timeouts};
use punctual_model::schedule::{JobTemplate, ScheduleSpec};

fn queue(name: &str) -> QueueId {
    QueueId::new(name).expect("a good name")
}

fn worker(name: &str) -> WorkerId {
    WorkerId::new(name).expect("a good name")
}

fn template() -> JobTemplate {
    JobTemplate {
        kind: Kind::new("k").expect("a good kind"),
        payload: b"{}".to_vec(),
        priority: 5,
        concurrency_key: None,
        labels: BTreeMap::new(),
        requires: BTreeMap::new(),
        retry: RetryPolicy::default(),
        timeouts: Timeouts::default(),
        notify: None,
        key_slots: None,
        prefers: None,
    }
}

fn envelope(command: Command) -> Envelope {
    Envelope {
        actor: Actor::Anonymous,
        ..Envelope::leader(command)
    }
}

fn submission(queue: &QueueId, due_at: Timestamp, template: JobTemplate) -> Envelope {
    let submit = SubmitExecution {
        due_offset: None,
        tenant: TenantId::default_tenant(),
        queue: queue.clone(),
        id: None,
        template,
        due_at,
        unique: None,
        traceparent: None,
        fingerprint: 7,
        replay_of: None,
        after: None,
        batch: None,
        sequence: None,
    };
    envelope(Command::Execution(ExecutionCommand::Submit(Box::new(
        submit,
    ))))
}

/// Submits executions that are due at `at`, and returns their ids.
async fn submit(leader: &Arc<Leader>, name: &str, at: Timestamp, count: usize) -> Vec<ExecutionId> {
    let queue = queue(name);
    let mut ids = Vec::new();
    for chunk in vec![(); count].chunks(1_000) {
        let commands = chunk
            .iter()
            .map(|()| submission(&queue, at, template()))
            .collect();
        let answers = leader.submit(commands).await.expect("the leader answers");
        ids.extend(answers.into_iter().map(|answer| match answer.outcome {
            Outcome::Submitted { execution, .. } => execution,
            other => panic!("not submitted: {other:?}"),
        }));
    }
    ids
}

fn schedule_spec(rule: RuleSpec) -> ScheduleSpec {
    ScheduleSpec::new(template(), rule)
}

/// Writes a schedule as the API does: fires due occurrences, reads, plans and submits.
async fn put_schedule(
    leader: &Arc<Leader>,
    cluster: &FakeCluster,
    name: &str,
    spec: ScheduleSpec,
) -> Result<Outcome, Unavailable> {
    let id = ScheduleId::new(name).expect("a good name");
    let tenant = TenantId::default_tenant();
    leader.settle(TenantNo::DEFAULT, id.clone()).await?;
    let before = cluster
        .replica()
        .read()
        .schedule(TenantNo::DEFAULT, &id)
        .expect("readable");
    let compiled = compiled(&spec.rule, name);
    let status = before.as_ref().map(|(_, status)| status);
    let plan = planner::plan_put(status, &spec, &compiled, leader.now());
    let put = PutSchedule {
        tenant,
        id,
        queue: queue("work"),
        spec,
        plan,
        seen: before
            .as_ref()
            .map(|(schedule, status)| planner::seen(schedule, status)),
        expect: Expect::Any,
        dropped: Vec::new(),
        kept: None,
        create_paused: false,
        basis: Default::default(),
    };
    let command = Command::Schedule(ScheduleCommand::Put(Box::new(put)));
    let mut answers = leader.submit(vec![envelope(command)]).await?;
    Ok(answers.remove(0).outcome)
}

fn compiled(rule: &RuleSpec, name: &str) -> CompiledRule {
    let identity = format!("default/{name}");
    CompiledRule::new(rule, &ZoneData::bundled(), &identity).expect("a good rule")
}

/// Runs a request in a background task.
fn begin<C>(leader: &Arc<Leader>, call: impl FnOnce(Arc<Leader>) -> C) -> JoinHandle<C::Output>
where
    C: Future<Output: Send> + Send + 'static,
{
    tokio::runtime::Handle::current().spawn(call(Arc::clone(leader)))
}

fn begin_claim(
    leader: &Arc<Leader>,
    claim: Claim,
) -> JoinHandle<Result<ClaimOutcome, Unavailable>> {
    begin(leader, |leader| async move { leader.claim(claim).await })
}

fn complete(granted: &Granted) -> ReportItem {
    ReportItem {
        lease: LeaseRef {
            execution: granted.lease.execution.clone(),
            attempt: granted.lease.attempt,
            fencing_token: granted.lease.fencing_token,
        },
        action: ReportAction::Complete {
            result: Vec::new(),
            truncated: false,
        },
    }
}

fn renew(granted: &Granted) -> ReportItem {
    ReportItem {
        action: ReportAction::Renew {
            duration: None,
            progress: None,
        },
        ..complete(granted)
    }
}

fn is_ok(result: &ReportResult) -> bool {
    matches!(result, ReportResult::Ok { .. })
}

fn value(leader: &Leader, name: &str) -> f64 {
    let metrics = leader.metrics();
    let found = metrics.iter().find(|f| f.metric.name == name);
    let value = found.and_then(|f| f.value.number());
    value.expect("a metric with one number")
}

/// The sum of a counter over all nodes and labels.
fn total(leaders: &[Arc<Leader>], name: &str) -> f64 {
    let metrics = leaders.iter().flat_map(|leader| leader.metrics());
    let of_it = metrics.filter(|f| f.metric.name == name);
    of_it.filter_map(|f| f.value.number()).sum()
}

/// Submits commands and asserts that none is rejected.
async fn submit_all(leader: &Arc<Leader>, commands: impl IntoIterator<Item = Envelope>) {
    let mut commands = commands.into_iter().peekable();
    while commands.peek().is_some() {
        let answers = leader.submit(commands.by_ref().take(1_000).collect()).await;
        for answer in answers.expect("the leader answers") {
            assert!(
                !matches!(answer.outcome, Outcome::Refused(_)),
                "{:?}",
                answer.outcome
            );
        }
    }
}

fn fail(granted: &Granted) -> ReportItem {
    ReportItem {
        action: ReportAction::Fail {
            error: Vec::new(),
            error_type: None,
            retryable: true,
            retry_in: None,
            draw: 0,
            truncated: false,
        },
        ..complete(granted)
    }
}
