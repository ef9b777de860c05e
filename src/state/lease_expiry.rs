//! Ends leases without a report from the worker, because they expired or were revoked.
//!
//! Invariant: a command ignores a lease that has already ended or been replaced. A lease that was renewed in the
//! meantime does not expire.

use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::lease_end::{self, LeaseEnd};
use crate::memory::MemoryState;
use crate::notifications::overdue;
use crate::prefetch::PrefetchKeys;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::leases::{ExpireItem, ExpireLeases, RevokeCause, RevokeLeases};
use punctual_model::command::outcome::Outcome;
use punctual_model::execution::AttemptOutcome;
use punctual_model::lease::Lease;

/// Ends each lease whose earliest deadline has passed; that deadline determines the attempt's outcome. Other leases are
/// checked for a long-running job notification.
impl Apply for ExpireLeases {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        for item in &self.items {
            rows.execution(item.tenant, &item.lease.execution);
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let mut done = 0_u32;
        for item in &self.items {
            let Some(lease) = live(context, item) else {
                continue;
            };
            let (ends_at, outcome) = lease.earliest_deadline(context.state.cluster.took_office_at);
            if ends_at <= context.now || planted("renewed_lease_expires") {
                end(context, item, LeaseEnd::plain(outcome, item.draw))?;
                done = done.saturating_add(1);
            } else {
                overdue::notify_if_overdue(context, &(item.lease.execution.clone(), item.tenant))?;
            }
        }
        Ok(Outcome::Processed { done })
    }
}

/// Ends each lease that is still live. An operator's reason is kept with the attempt.
impl Apply for RevokeLeases {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        for item in &self.items {
            rows.execution(item.tenant, &item.lease.execution);
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let outcome = match self.cause {
            RevokeCause::Operator => AttemptOutcome::Revoked,
            RevokeCause::Undelivered => AttemptOutcome::Undelivered,
            RevokeCause::SignOff => AttemptOutcome::Released,
        };
        let mut done = 0_u32;
        for item in &self.items {
            if live(context, item).is_none() {
                continue;
            }
            let mut how = LeaseEnd::plain(outcome, item.draw);
            if self.cause == RevokeCause::Operator {
                how.error = lease_end::encode_reason(context.caller.reason.as_deref());
                audit(context, item)?;
            }
            end(context, item, how)?;
            done = done.saturating_add(1);
        }
        Ok(Outcome::Processed { done })
    }
}

fn live<'a>(context: &'a Context<'_>, item: &ExpireItem) -> Option<&'a Lease> {
    let named = &item.lease;
    let lease = context.state.lease(item.tenant, &named.execution)?;
    let is_meant = lease.fencing_token == named.fencing_token && lease.attempt == named.attempt;
    is_meant.then_some(lease)
}

fn end(context: &mut Context<'_>, item: &ExpireItem, how: LeaseEnd) -> Result<(), Fault> {
    let execution = lease_end::leased_row(context, item.tenant, &item.lease.execution)?;
    lease_end::end(context, execution, how)?;
    Ok(())
}

fn audit(context: &mut Context<'_>, item: &ExpireItem) -> Result<(), Fault> {
    let target = context.execution_name(item.tenant, &item.lease.execution);
    context.audit(item.tenant, "lease.revoke", target)
}

#[cfg(test)]
mod tests;
