//! Applies the commands that create or update tenants and queues, and that delete queues.

use super::{request_admission_review, written};
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::{Context, QUEUES_MAX, TENANTS_MAX};
use crate::memory::MemoryState;
use crate::preconditions;
use crate::prefetch::PrefetchKeys;
use crate::quotas::within;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::admin::{DeleteQueue, PutQueue, PutTenant, RestrictQueue};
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
        check_unused(context.state, no)?;
        // The next job would create the queue again, without its mark.
        if context.state.host_token(&self.queue, context.now).is_some() {
            return Err(Refusal::QueueInUse { open: 0 }.into());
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

fn check_unused(state: &MemoryState, queue: QueueNo) -> Result<(), Refusal> {
    let counts = || state.tenant_counts(queue).map(|(_, counts)| counts);
    let open = counts().fold(0, |sum, it| it.open().saturating_add(sum));
    match open > 0 || counts().any(|it| it.schedules > 0) {
        true => Err(Refusal::QueueInUse { open }),
        false => Ok(()),
    }
}

impl Apply for RestrictQueue {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        context.tenant(&self.tenant)?;
        if context.state.invited_for(self.queue.as_str()) == Some(&self.tenant) {
            return Ok(written(Written::Unchanged, context.revision()));
        }
        match context.queue(&self.queue) {
            Some(no) if self.if_unused => check_unused(context.state, no)?,
            Some(_) => {}
            None => within(Quota::Queues, QUEUES_MAX, context.state.queues.len() as u64)?,
        }
        let no = context.ensure_queue(&self.queue, None);
        if let Some(row) = context.queue_mut(no) {
            row.invited_for = Some(self.tenant.clone());
        }
        context.audit(NO_TENANT, "queue.restrict", self.queue.to_string())?;
        Ok(written(Written::Updated, context.revision()))
    }
}
