//! Converts batches and their members for responses.

use crate::problem::Error;
use punctual_base::ids::TenantId;
use punctual_model::batch::{BatchState, JobBatch, Member};
use punctual_model::execution::ExecutionState;
use punctual_wire as wire;

/// Every value of [`member_state`].
pub const MEMBER_STATES: &[&str] = &[
    "pending",
    "open",
    "succeeded",
    "failed",
    "missed",
    "cancelled",
    "not_run",
];

#[must_use]
pub fn batch_out(row: &JobBatch, tenant: &TenantId) -> wire::Batch {
    let occurrence = row.hosts.as_ref().map(|(occurrence, _)| occurrence);
    let mut out = wire::Batch::default();
    out.batch_id = row.id.to_string();
    out.tenant = tenant.to_string();
    out.queue = row.queue.to_string();
    out.description.clone_from(&row.description);
    out.labels.clone_from(&row.labels);
    row.state().as_str().clone_into(&mut out.state);
    out.counts = counts_out(row);
    for (run_if, execution) in &row.follow_ups {
        let mut follow_up = wire::BatchFollowUp::default();
        follow_up.run_if = *run_if;
        follow_up.execution_id = execution.as_ref().map(ToString::to_string);
        out.follow_ups.push(follow_up);
    }
    out.blocked = blocked(row);
    out.created_at = Some(row.created_at.into());
    out.expires_at = (row.state() == BatchState::Open).then(|| row.expires_at.into());
    out.ended_at = row.ended_at.map(Into::into);
    out.schedule_id = occurrence.map(|o| o.schedule.to_string());
    out.nominal_at = occurrence.and_then(|o| o.nominal_at).map(wire::Instant);
    out
}

/// Why the batch cannot create an execution now.
#[must_use]
pub fn blocked(row: &JobBatch) -> Option<String> {
    let (refusal, _) = row.blocked.as_ref()?;
    Some(Error::from(refusal.clone()).detail)
}

fn counts_out(row: &JobBatch) -> wire::BatchCounts {
    let counts = row.counts;
    let mut out = wire::BatchCounts::default();
    out.total = counts.total();
    out.pending = counts.pending;
    out.open = counts.open;
    out.succeeded = counts.succeeded;
    out.missed = row.hosts.as_ref().map_or(0, |_| counts.expired);
    out.failed = counts.failed() - out.missed;
    out.cancelled = counts.cancelled;
    out
}

/// The state of a member of `batch`, as responses name it.
#[must_use]
pub fn member_state(batch: &JobBatch, member: &Member) -> &'static str {
    match (member.end, member.execution.is_some()) {
        (None, false) => "pending",
        (None, true) => "open",
        (Some(ExecutionState::Succeeded), _) => "succeeded",
        (Some(ExecutionState::Expired), _) if batch.hosts.is_some() => "missed",
        (Some(ExecutionState::DeadLettered | ExecutionState::Expired), _) => "failed",
        (Some(_), true) => "cancelled",
        (Some(_), false) => "not_run",
    }
}

#[must_use]
pub fn member_out(batch: &JobBatch, member: &Member) -> wire::BatchMember {
    let mut out = wire::BatchMember::default();
    out.execution_id = member.execution.as_ref().map(ToString::to_string);
    out.host = batch.hosts.as_ref().map(|_| member.name.clone());
    member_state(batch, member).clone_into(&mut out.state);
    out
}
