//! Stores notification channels and the subscriptions of tenants and queues, and tracks whether each channel's
//! deliveries succeed.
//!
//! Invariant: after a failed attempt or a dropped notification, a channel counts as failing until its next successful
//! delivery.

use std::collections::BTreeMap;

use crate::admin::written;
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::lease_end::LeaseEnd;
use crate::memory::MemoryState;
use crate::notifications::alert_delivery::DeliveryResult;
use crate::prefetch::PrefetchKeys;
use crate::{notifications, preconditions, quotas};
use punctual_base::ids::{ChannelId, Revision, TenantNo};
use punctual_base::limits::CHANNELS;
use punctual_base::width;
use punctual_model::channel::{
    Channel, ChannelFailure, KIND, LABEL, PutChannel, PutSubscription, Subscriber,
};
use punctual_model::command::outcome::{Quota, Refusal, Written};
use punctual_model::execution::{AttemptOutcome, Execution};

/// A channel's tenant and name.
pub(crate) type ChannelKey = (TenantNo, ChannelId);

impl Apply for PutChannel {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let key = (tenant, self.id.clone());
        let present = context.state.channels.get(&key);
        preconditions::expect(self.expect, present.map(|row| row.revision))?;
        if present.map(|row| &row.definition) == self.definition.as_ref() {
            let revision = present.map_or(Revision::default(), |row| row.revision);
            return Ok(written(Written::Unchanged, revision));
        }
        let (is_new, revision) = (present.is_none(), context.revision());
        let name = format!("{}/{}", self.tenant, self.id);
        let Some(definition) = self.definition.clone() else {
            remove(context, &key);
            context.audit(tenant, "channel.delete", name)?;
            return Ok(written(Written::Deleted, revision));
        };
        if is_new {
            check_channel_quota(context.state, tenant)?;
            let row = Channel {
                tenant,
                id: self.id.clone(),
                definition: String::new(),
                revision,
                sources: BTreeMap::new(),
                delivered_at: None,
                failure: None,
                latest: BTreeMap::new(),
                delayed: BTreeMap::new(),
                muted_until: None,
                alerts: [].into(),
            };
            context.state.channels.insert(key.clone(), row);
        }
        if let Some(row) = context.channel_mut(&key) {
            (row.definition, row.revision, row.failure) = (definition, revision, None);
        }
        context.audit(tenant, "channel.put", name)?;
        let did = match is_new {
            true => Written::Created,
            false => Written::Updated,
        };
        Ok(written(did, revision))
    }
}

fn check_channel_quota(state: &MemoryState, tenant: TenantNo) -> Result<(), Refusal> {
    if !quotas::has_shares(state) {
        let count = width::to_u64(state.channels.len());
        return quotas::within(Quota::Channels, CHANNELS.max, count);
    }
    let owners = state.channels.keys().map(|(owner, _)| Some(owner));
    quotas::within_share_of(Quota::Channels, CHANNELS.max, Some(&tenant), owners)
}

impl Apply for PutSubscription {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        match &self.subscriber {
            Subscriber::Tenant(id) => state.tenant_numbers.get(id).copied(),
            Subscriber::Queue(_) => None,
        }
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let revision = context.revision();
        let (row, owner, action, name) = match &self.subscriber {
            Subscriber::Tenant(id) => {
                let no = context.tenant(id)?;
                let row = context.tenant_mut(no).ok_or(Refusal::TenantNotFound)?;
                let row = (&mut row.notify, &mut row.revision);
                (row, no, "tenant.notify", id.to_string())
            }
            Subscriber::Queue(id) => {
                let no = context.queue(id).ok_or(Refusal::QueueNotFound)?;
                let row = context.queue_mut(no).ok_or(Refusal::QueueNotFound)?;
                let row = (&mut row.notify, &mut row.revision);
                (row, NO_TENANT, "queue.notify", id.to_string())
            }
        };
        if *row.0 == self.notify {
            return Ok(written(Written::Unchanged, *row.1));
        }
        row.0.clone_from(&self.notify);
        *row.1 = revision;
        context.audit(owner, action, name)?;
        Ok(written(Written::Updated, revision))
    }
}

/// Updates a channel's delivery status after an attempt, if the execution delivers a notification to a channel.
pub(crate) fn note_attempt(context: &mut Context<'_>, execution: &Execution, end: &LeaseEnd) {
    if execution.template.kind.as_str() != KIND {
        return;
    }
    let name = execution.template.labels.get(LABEL);
    let Some(id) = name.and_then(|name| ChannelId::new(name).ok()) else {
        return;
    };
    let (key, now) = ((execution.tenant, id), context.now);
    match end.outcome {
        AttemptOutcome::Succeeded => {
            let result = DeliveryResult::of(context, execution, &end.result);
            if result.skipped.is_none()
                && let Some(row) = context.channel_mut(&key)
            {
                let since = row.failure.as_ref().map_or(now, |failure| failure.since);
                row.delivered_at = Some(now);
                row.failure = result.rejected.map(|text| ChannelFailure {
                    since,
                    error: text.chars().take(notifications::ERROR_MAX).collect(),
                });
            }
        }
        AttemptOutcome::Failed | AttemptOutcome::AttemptTimeout => {
            let error = notifications::attempt_error(end.outcome, &end.error);
            note_failure(context, &key, error);
        }
        // Other outcomes reflect the state of the worker, not of the channel.
        _ => {}
    }
}

pub(crate) fn note_failure(context: &mut Context<'_>, key: &ChannelKey, error: String) {
    let now = context.now;
    if let Some(row) = context.channel_mut(key) {
        let since = row.failure.as_ref().map_or(now, |failure| failure.since);
        row.failure = Some(ChannelFailure { since, error });
    }
}

/// Removes a channel and the timers of its delayed notifications.
fn remove(context: &mut Context<'_>, key: &ChannelKey) {
    let row = context.state.channels.get(key);
    let timers: Vec<_> = row.into_iter().flat_map(Channel::timers).collect();
    for timer in timers {
        context.disarm(timer.tenant, timer.kind, &timer.id, timer.key);
    }
    context.remove_channel(key);
}

/// Removes the channels of a deleted tenant.
pub(crate) fn remove_all(context: &mut Context<'_>, tenant: TenantNo) {
    let own = context.state.channels.keys().filter(|key| key.0 == tenant);
    for key in own.cloned().collect::<Vec<_>>() {
        remove(context, &key);
    }
}

#[cfg(test)]
mod tests;
