//! Sends the `running_longer_than` notification for an attempt that is still running after a set time. A grant sets
//! [`Lease::overdue_at`], and the leader watches that time as it watches the lease's deadline.
//!
//! Invariant: each setting that applies to the job causes at most one notification per attempt.

use super::channels::settings;
use super::event::{EventDetails, EventSubject};
use crate::context::Context;
use crate::lease_end;
use crate::memory::{LeaseKey, MemoryState};
use punctual_base::fault::Fault;
use punctual_base::time::Millis;
use punctual_model::command::outcome::Effect;
use punctual_model::execution::Execution;
use punctual_model::lease::Lease;
use punctual_model::notification::NoticeEvent;
use punctual_store::{Family, keys};

/// The shortest `running_longer_than` above `elapsed` that applies to the execution.
pub(crate) fn next_limit(state: &MemoryState, row: &Execution, elapsed: Millis) -> Option<Millis> {
    let all = settings(
        state,
        EventSubject::Execution(row),
        row.template.notify.as_ref(),
    );
    let limits = all.filter_map(|notify| notify.running_longer_than);
    limits.filter(|limit| *limit > elapsed).min()
}

/// Sends the `running_longer_than` notifications if the lease's attempt has run for too long.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(crate) fn notify_if_overdue(context: &mut Context<'_>, key: &LeaseKey) -> Result<(), Fault> {
    let Some(lease) = context.state.leases.get(key) else {
        return Ok(());
    };
    let Some(overdue_at) = lease.overdue_at.filter(|at| *at <= context.now) else {
        return Ok(());
    };
    let mut lease = Lease::clone(lease);
    let row = lease_end::leased_row(context, lease.tenant, &lease.execution)?;
    let elapsed = context.now.since(lease.granted_at);
    let details = EventDetails::RunningLong {
        execution: &row,
        attempt: lease.attempt,
        passed: (overdue_at.since(lease.granted_at), elapsed),
    };
    super::on_attempt_event(context, &row, NoticeEvent::RunningLong, details)?;
    let next = next_limit(context.state, &row, elapsed);
    lease.overdue_at = next.map(|limit| lease.granted_at.plus(limit));
    context.effects.push(Effect::WatchLease {
        tenant: lease.tenant,
        execution: lease.execution.clone(),
        fencing_token: lease.fencing_token,
        ends_at: context.state.lease_wakes_at(&lease),
    });
    context.put(Family::Live, keys::lease(key.1, &key.0), &lease)?;
    if let Some(live) = context.state.lease_mut(key) {
        live.overdue_at = lease.overdue_at;
    }
    Ok(())
}
