//! Mutes a schedule or channel for a time.
//!
//! Invariants:
//! 1. A mute is only an end time, so it ends without a write. It is not part of a definition and changes no revision.
//! 2. During a mute, a channel keeps the latest notification about each job in [`delayed`], whose timer checks the
//!    mutes again before it sends.

use super::delayed;
use crate::admin::written;
use crate::apply::{Apply, ApplyResult};
use crate::channels::ChannelKey;
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::schedules;
use punctual_base::fault::Fault;
use punctual_base::ids::{Revision, ScheduleId, TenantNo};
use punctual_base::time::{Timestamp, duration};
use punctual_model::command::outcome::Written;
use punctual_model::notification::{MuteTarget, SetMute};
use punctual_model::schedule::ScheduleStatus;
use punctual_store::{Family, keys};

/// The end of the current mute of the schedule that `source` names, if it names one.
pub(super) fn of_source(
    context: &Context<'_>,
    tenant: TenantNo,
    source: &str,
) -> Result<Option<Timestamp>, Fault> {
    let Some(Ok(id)) = source.strip_prefix("schedule/").map(ScheduleId::new) else {
        return Ok(None);
    };
    let status: Option<ScheduleStatus> = context.get(Family::Live, &keys::status(tenant, &id))?;
    let until = status.and_then(|status| status.muted_until);
    Ok(until.filter(|until| *until > context.now))
}

/// When the current mutes of both the channel and `source` will have ended.
pub(super) fn of_delivery(
    context: &Context<'_>,
    key: &ChannelKey,
    source: &str,
) -> Result<Option<Timestamp>, Fault> {
    let channel = context.state.channels.get(key);
    let until = channel.and_then(|row| row.muted_until);
    let until = until.filter(|until| *until > context.now);
    Ok(until.max(of_source(context, key.0, source)?))
}

impl Apply for SetMute {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        if let MuteTarget::Schedule(id) = &self.target {
            rows.schedule(self.tenant(rows.state), id);
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let (tenant, now) = (context.tenant(&self.tenant)?, context.now);
        let until = self.duration.map(|span| now.plus(span));
        let differs = |present: Option<Timestamp>| present.filter(|at| *at > now) != until;
        let unchanged = Ok(written(Written::Unchanged, Revision::default()));
        let (noun, id) = match &self.target {
            MuteTarget::Schedule(id) => {
                let found = schedules::load(context, tenant, id)?;
                let Some((schedule, mut status)) = found.filter(|it| differs(it.1.muted_until))
                else {
                    return unchanged;
                };
                status.muted_until = until;
                schedules::store_status(context, &schedule, &status)?;
                ("schedule", id.as_str())
            }
            MuteTarget::Channel(id) => {
                let found = context.channel_mut(&(tenant, id.clone()));
                let Some(channel) = found.filter(|row| differs(row.muted_until)) else {
                    return unchanged;
                };
                channel.muted_until = until;
                ("channel", id.as_str())
            }
        };
        for (key, source) in held_back(context.state, tenant, &self.target) {
            delayed::reschedule(context, &key, &source, until.unwrap_or(now));
        }
        let name = format!("{}/{id}", self.tenant);
        match self.duration.map(duration::format) {
            Some(span) => {
                let reason = match &context.caller.reason {
                    Some(reason) => format!("for {span}: {reason}"),
                    None => format!("for {span}"),
                };
                context.audit_note(tenant, &format!("{noun}.mute"), name, reason, None)?;
            }
            None => context.audit(tenant, &format!("{noun}.unmute"), name)?,
        }
        Ok(written(Written::Updated, Revision::default()))
    }
}

/// The channel and source of each delayed notification that a mute of `target` concerns.
fn held_back(
    state: &MemoryState,
    tenant: TenantNo,
    target: &MuteTarget,
) -> Vec<(ChannelKey, String)> {
    match target {
        MuteTarget::Schedule(id) => {
            let source = format!("schedule/{id}");
            let all = state.channels.iter();
            all.filter(|(key, row)| key.0 == tenant && row.delayed.contains_key(&source))
                .map(|(key, _)| (key.clone(), source.clone()))
                .collect()
        }
        MuteTarget::Channel(id) => {
            let key = (tenant, id.clone());
            let found = state.channels.get(&key).into_iter();
            let sources = found.flat_map(|row| row.delayed.keys());
            sources.map(|it| (key.clone(), it.clone())).collect()
        }
    }
}
