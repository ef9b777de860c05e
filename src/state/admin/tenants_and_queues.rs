//! Applies the commands that create or update tenants and queues, and that delete queues.

use super::{request_admission_review, written};
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::{Context, QUEUES_MAX, TENANTS_MAX};
use crate::memory::MemoryState;
use crate::preconditions;
use crate::prefetch::PrefetchKeys;
use crate::quotas::within;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::admin::{DeleteQueue, PutQueue, PutTenant};
use punctual_model::command::outcome::{Outcome, Quota, Refusal, Written};
use punctual_model::tenant::Tenant;

/// Creates or replaces a tenant. Changing the rate limit makes its full burst available.
impl Apply for PutTenant {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let no = context.tenant(&self.tenant).ok();
        let present = no.and_then(|no| context.state.tenants.get(&no));
        preconditions::expect(self.expect, present.map(|row| row.revision))?;
        if let Some(row) = present.filter(|row| row.spec == self.spec) {
            return Ok(written(Written::Unchanged, row.revision));
        }
        let revision = context.revision();
        let did = match no {
            Some(no) => {
                if let Some(row) = context.tenant_mut(no) {
                    if row.spec.rate != self.spec.rate {
                        row.rate_tat_ns = 0;
                    }
                    row.spec = self.spec.clone();
                    row.revision = revision;
                }
                Written::Updated
            }
            None => {
                let count = context.state.tenants.len() as u64;
                within(Quota::Tenants, TENANTS_MAX, count)?;
                create_tenant(context, self);
                Written::Created
            }
        };
        context.audit(NO_TENANT, "tenant.put", self.tenant.to_string())?;
        request_admission_review(context);
        Ok(written(did, revision))
    }
}

fn create_tenant(context: &mut Context<'_>, command: &PutTenant) {
    let no = TenantNo(context.state.cluster.next_tenant);
    context.cluster_mut().next_tenant = no.0.saturating_add(1);
    let row = Tenant {
        id: command.tenant.clone(),
        spec: command.spec.clone(),
        paused: None,
        created_at: context.now,
        revision: context.revision(),
        rate_tat_ns: 0,
        deletion: None,
        notify: None,
        label_index: None,
    };
    context.state.insert_tenant(no, row);
    context.touch_tenant(no);
}

/// Creates or replaces a queue. Changing the rate limit makes its full burst available.
impl Apply for PutQueue {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let present = context
            .queue(&self.queue)
            .and_then(|no| context.state.queues.get(&no));
        preconditions::expect(self.expect, present.map(|row| row.revision))?;
        if let Some(row) = present.filter(|row| row.spec == self.spec) {
            return Ok(written(Written::Unchanged, row.revision));
        }
        let did = if present.is_some() {
            Written::Updated
        } else {
            let count = context.state.queues.len() as u64;
            within(Quota::Queues, QUEUES_MAX, count)?;
            Written::Created
        };
        let revision = context.revision();
        let no = context.ensure_queue(&self.queue, None);
        if let Some(row) = context.queue_mut(no) {
            if row.spec.rate != self.spec.rate {
                row.rate_tat_ns = 0;
            }
            row.spec = self.spec.clone();
            row.revision = revision;
        }
        context.audit(NO_TENANT, "queue.put", self.queue.to_string())?;
        request_admission_review(context);
        Ok(written(did, revision))
    }
}

/// Deletes a queue that nothing uses.
impl Apply for DeleteQueue {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let Some(no) = context.queue(&self.queue) else {
            return Err(Refusal::QueueNotFound.into());
        };
        let revision = context.state.queues.get(&no).map(|row| row.revision);
        preconditions::expect(self.expect, revision)?;
        if no == QueueNo::DEFAULT {
            return Err(Refusal::Protected.into());
        }
        let (open, schedules) =
            context
                .state
                .tenant_counts(no)
                .fold((0, 0), |(open, named), (_, counts)| {
                    (
                        counts.open().saturating_add(open),
                        counts.schedules.saturating_add(named),
                    )
                });
        if open > 0 || schedules > 0 {
            return Err(Refusal::QueueInUse { open }.into());
        }
        context.remove_queue(no);
        context.audit(NO_TENANT, "queue.delete", self.queue.to_string())?;
        request_admission_review(context);
        Ok(Outcome::Written {
            written: Written::Deleted,
            revision: context.revision(),
        })
    }
}
