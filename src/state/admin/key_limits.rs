//! Applies the commands that set a concurrency key's limits and release the executions that wait for the key.

use super::{request_admission_review, written};
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::parked_executions;
use crate::prefetch::PrefetchKeys;
use crate::quotas::check_key_quota;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::admin::{PromoteParked, PutKey};
use punctual_model::command::outcome::{Outcome, Written};

/// Maximum number of executions that one command moves from a concurrency key's waiting list to the ready queue. The
/// leader repeats the command while executions wait and slots are free.
const PROMOTED_MAX: u32 = 100;

/// Sets the limits of a concurrency key. Changing the rate makes the full burst available. Repeating the command
/// changes no limit, but releases more of the executions that wait for the key. Keys store no revision, so the outcome
/// reports the command's own revision.
impl Apply for PutKey {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let present = context.state.keys.get(&(tenant, self.key.clone()));
        let limits = present
            .map(|row| (row.max_leased, row.rate))
            .unwrap_or_default();
        let did = if limits == (self.max_leased, self.rate) {
            Written::Unchanged
        } else if limits == (None, None) {
            Written::Created
        } else {
            Written::Updated
        };
        let is_set = self.max_leased.is_some() || self.rate.is_some();
        if is_set && let Err(refusal) = check_key_quota(context.state, tenant, &self.key) {
            return Err(refusal.into());
        }
        if did != Written::Unchanged {
            let row = context.key_mut(tenant, &self.key);
            if row.rate != self.rate {
                row.rate_tat_ns = 0;
            }
            row.rate = self.rate;
            row.max_leased = self.max_leased;
            context.audit(tenant, "key.put", format!("{}/{}", self.tenant, self.key))?;
            request_admission_review(context);
        }
        promote(context, tenant, &self.key)?;
        Ok(written(did, context.revision()))
    }
}

impl Apply for PromoteParked {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        if let Ok(tenant) = context.tenant(&self.tenant) {
            promote(context, tenant, &self.key)?;
        }
        Ok(Outcome::Done)
    }
}

/// For each free slot of the concurrency key, moves one execution from the key's waiting list to the ready queue.
fn promote(context: &mut Context<'_>, tenant: TenantNo, key: &str) -> Result<(), Fault> {
    let free = context.free_slots(tenant, key).min(PROMOTED_MAX);
    parked_executions::promote_heads(context, tenant, key, free, PROMOTED_MAX).map(drop)
}

#[cfg(test)]
mod tests;
