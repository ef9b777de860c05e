//! Applies workers' reports on their leases: renewals, log output, completions, failures and releases.
//!
//! Invariants:
//! 1. A report is accepted only if it matches a live lease's execution, attempt, fencing token and worker. The leader
//!    must have received it before the lease's deadline, even if the expiry has not been applied yet.
//!    [`report_grace`] has the only exception.
//! 2. A rejected report changes nothing. Repeating an accepted report returns the original result.

mod late_reports;

pub(crate) use late_reports::tenants_with_id;

use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::lease_end::{self, LeaseEnd, StateAfterLease};
use crate::memory::{LeaseKey, MemoryState};
use crate::prefetch::PrefetchKeys;
use crate::report_grace;
use crate::retries::RetryHint;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::{TenantNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::leases::{ReportAction, ReportItem, ReportLeases};
use punctual_model::command::outcome::{Effect, LostReason, Outcome, ReportResult};
use punctual_model::execution::{AttemptOutcome, ExecutionState, NOTE_MAX};
use punctual_model::lease::Lease;
use punctual_store::{Family, keys, value};

/// Applies each report independently, and returns the results in order.
impl Apply for ReportLeases {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        let is_log = |item: &&ReportItem| matches!(item.action, ReportAction::Log(_));
        for item in self.items.iter().filter(|item| !is_log(item)) {
            let id = &item.lease.execution;
            for lease in rows.state.leases_on(id) {
                rows.execution(lease.tenant, id);
                if matches!(item.action, ReportAction::Complete { .. }) {
                    rows.ending(lease);
                }
            }
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let mut repeats = late_reports::LateReportLookup::default();
        let mut results = Vec::with_capacity(self.items.len());
        for item in &self.items {
            results.push(match find(context, &self.worker, item) {
                Some(live) => apply_report(context, &live, item)?,
                None => repeats.result_for(context, &self.worker, item)?,
            });
        }
        Ok(Outcome::Reported(results))
    }
}

/// The fields of a live lease that are needed to apply a report.
struct LiveLease {
    place: LeaseKey,
    ends: (Timestamp, AttemptOutcome),
    cancel_requested: bool,
}

fn find(context: &Context<'_>, worker: &WorkerId, item: &ReportItem) -> Option<LiveLease> {
    let named = &item.lease;
    let is_meant = |lease: &&Lease| {
        (lease.fencing_token == named.fencing_token || planted("stale_token_accepted"))
            && lease.attempt == named.attempt
            && lease.worker == *worker
    };
    let mut live = context.state.leases_on(&named.execution);
    let lease = live.find(is_meant)?;
    let failover_at = context.state.cluster.took_office_at;
    let (deadline, outcome) = lease.earliest_deadline(failover_at);
    let grace = report_grace::ends_at(context.state, lease, failover_at)
        .filter(|_| report_grace::covers(&item.action));
    Some(LiveLease {
        place: (lease.execution.clone(), lease.tenant),
        ends: (grace.map_or(deadline, |end| end.max(deadline)), outcome),
        cancel_requested: lease.cancel_requested,
    })
}

/// The `lease_lost` reason for an attempt that ended with `outcome`.
const fn lost_reason(outcome: AttemptOutcome) -> LostReason {
    match outcome {
        AttemptOutcome::Succeeded => LostReason::Succeeded,
        AttemptOutcome::Failed => LostReason::Failed,
        AttemptOutcome::Released => LostReason::Released,
        AttemptOutcome::Undelivered
        | AttemptOutcome::LeaseExpired
        | AttemptOutcome::StartUnconfirmed => LostReason::LeaseExpired,
        AttemptOutcome::AttemptTimeout => LostReason::AttemptTimeout,
        AttemptOutcome::TotalTimeout => LostReason::TotalTimeout,
        AttemptOutcome::Cancelled => LostReason::Cancelled,
        AttemptOutcome::Revoked => LostReason::Revoked,
    }
}

fn apply_report(
    context: &mut Context<'_>,
    live: &LiveLease,
    item: &ReportItem,
) -> Result<ReportResult, Fault> {
    let (ends_at, bound) = live.ends;
    if context.caller.received_at >= ends_at && !planted("renewal_after_expiry") {
        let reason = lost_reason(bound);
        return Ok(ReportResult::LeaseLost { reason });
    }
    if let ReportAction::Renew { duration, progress } = &item.action {
        return extend(context, &live.place, *duration, progress.as_deref());
    }
    if let ReportAction::Log(chunk) = &item.action {
        return crate::logs::append(context, &live.place, chunk);
    }
    let (id, tenant) = &live.place;
    let execution = lease_end::leased_row(context, *tenant, id)?;
    let end = end_of(&item.action, &execution.template.retry.non_retryable);
    let after = lease_end::end(context, execution, end)?;
    Ok(accepted(after, live.cancel_requested))
}

/// Renews a lease until `received_at` plus the requested duration, confirms its start, and saves the progress. The
/// deadline moves earlier only if a shorter duration is requested.
fn extend(
    context: &mut Context<'_>,
    place: &LeaseKey,
    duration: Option<Millis>,
    progress: Option<&[u8]>,
) -> Result<ReportResult, Fault> {
    let received_at = context.caller.received_at;
    let took_office_at = context.state.cluster.took_office_at;
    let Some(lease) = context.state.lease_mut(place) else {
        return Err(Fault::invariant(format!("{} has no lease", place.0)));
    };
    let duration = duration.unwrap_or(lease.duration);
    let deadline_at = received_at.plus(duration);
    lease.deadline_at = if duration < lease.duration {
        deadline_at
    } else {
        deadline_at.max(lease.deadline_at)
    };
    lease.duration = duration;
    lease.confirm_by_at = None;
    if let Some(progress) = progress.filter(|p| p.len() <= NOTE_MAX) {
        lease.progress = progress.to_vec();
    }
    let ends_at = lease.ends_at(took_office_at);
    let watch = Effect::WatchLease {
        tenant: lease.tenant,
        execution: lease.execution.clone(),
        fencing_token: lease.fencing_token,
        ends_at,
    };
    let answer = ReportResult::Ok {
        replayed: false,
        state: ExecutionState::Leased,
        expires_in: Some(ends_at.since(received_at)),
        cancel_requested: lease.cancel_requested,
        next_attempt_at: None,
        final_reason: None,
    };
    let row = value::encode(&*lease)?;
    context
        .txn
        .put(Family::Live, keys::lease(place.1, &place.0), row);
    context.effects.push(watch);
    Ok(answer)
}

/// Converts a worker's report to the end of its lease. `fatal` lists the error types that are never retried.
fn end_of(action: &ReportAction, fatal: &[String]) -> LeaseEnd {
    match action {
        ReportAction::Fail {
            error,
            error_type,
            retryable,
            retry_in,
            draw,
            truncated,
        } => {
            let is_fatal = error_type.as_ref().is_some_and(|t| fatal.contains(t));
            LeaseEnd {
                error: error.clone(),
                truncated: *truncated,
                retry_hint: RetryHint {
                    retryable: *retryable && !is_fatal,
                    retry_in: *retry_in,
                    ..RetryHint::policy(*draw)
                },
                ..LeaseEnd::plain(AttemptOutcome::Failed, *draw)
            }
        }
        ReportAction::Release {
            delay,
            reason,
            draw,
        } => LeaseEnd {
            error: lease_end::encode_reason(reason.as_deref()),
            retry_hint: RetryHint {
                delay: *delay,
                ..RetryHint::policy(*draw)
            },
            ..LeaseEnd::plain(AttemptOutcome::Released, *draw)
        },
        ReportAction::Complete { result, truncated } => LeaseEnd {
            result: result.clone(),
            truncated: *truncated,
            ..LeaseEnd::plain(AttemptOutcome::Succeeded, 0)
        },
        ReportAction::Renew { .. } | ReportAction::Log(_) => {
            LeaseEnd::plain(AttemptOutcome::Released, 0)
        }
    }
}

const fn accepted(after: StateAfterLease, cancel_requested: bool) -> ReportResult {
    ReportResult::Ok {
        replayed: false,
        state: after.state,
        expires_in: None,
        cancel_requested,
        next_attempt_at: after.next_attempt_at,
        final_reason: after.reason,
    }
}

#[cfg(test)]
mod tests;
