//! Commands about the cluster: office, watermarks, retention, settings.
//!
//! Callers: `state::apply`. Tenants and queues are in `admin::objects`, keys in `admin::limits`, pauses in
//! `admin::pauses`. Invariants:
//! 1. Term, watermarks, index base and feature level only grow.
//! 2. Everything a person changes leaves an audit record; what the leader does for itself leaves none.

mod limits;
mod objects;
mod pauses;
mod records;
mod tokens;

pub(super) use pauses::{may_lift, owner_of};

use crate::apply::{Apply, NO_TENANT, Verdict};
use crate::context::Context;
use crate::history::is_kept;
use crate::operations;
use crate::prefetch::Rows;
use crate::resident::Resident;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, Revision, TenantId, TenantNo};
use punctual_model::cluster::ClusterState;
use punctual_model::command::admin::{
    AdvanceRetention, AdvanceWatermarks, CorrectClock, PutSettings, RaiseLevel, TakeOffice,
};
use punctual_model::command::outcome::{Effect, Outcome, Refusal, Written};
use punctual_model::history::ChosenId;
use punctual_model::operation::KEPT_MAX;
use punctual_model::retention::RetentionClass;
use punctual_store::{Family, keys};

/// Most chosen ids forgotten by one [`AdvanceRetention`]; the rest of a longer list is passed over.
const FORGET_MAX: usize = 900;
/// Idempotency buckets before the present one that are always kept: answers live at least 24 h.
const IDEMPOTENCY_KEPT: u32 = 2;
/// An index base is a multiple of this, so that a restore leaves every earlier token behind.
const INDEX_BASE_STEP: u64 = 1 << 40;
/// Every number in an answer stays below this.
const INTEGER_END: u64 = 1 << 53;

/// Puts the entry's term in office, or renews it.
impl Apply for TakeOffice {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut Rows<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        if context.term < context.state.cluster.office_term {
            return Err(Refusal::NotInOffice.into());
        }
        let (now, term) = (context.now, context.term);
        let cluster = context.cluster_mut();
        cluster.office_term = term;
        cluster.office_node = self.node;
        if !planted("election_ends_leases") {
            cluster.took_office_at = now;
        }
        Ok(Outcome::Done)
    }
}

impl Apply for CorrectClock {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut Rows<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        let now = context.now;
        let cluster = context.cluster_mut();
        cluster.retiming = self.offset != cluster.corrections.offset();
        if cluster.retiming {
            cluster.corrections.push(now, self.offset);
        }
        Ok(Outcome::Done)
    }
}

/// Raises watermarks of the due index, never above log time.
impl Apply for AdvanceWatermarks {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut Rows<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        for (level, at) in &self.levels {
            let at = (*at).min(context.now);
            let place = level.index();
            let present = context.state.cluster.due_from.get(place).copied();
            if present.is_some_and(|present| at > present)
                && let Some(from) = context.cluster_mut().due_from.get_mut(place)
            {
                *from = at;
            }
        }
        Ok(Outcome::Done)
    }
}

/// Raises the first kept buckets, never above what log time allows, and forgets pointers to rows below them.
impl Apply for AdvanceRetention {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut Rows<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        for (class, first) in &self.classes {
            let first = (*first).min(RetentionClass(*class).first_kept(context.now));
            let place = usize::from(*class);
            let present = context.state.cluster.history_from.get(place).copied();
            if present.is_some_and(|present| first > present)
                && let Some(from) = context.cluster_mut().history_from.get_mut(place)
            {
                *from = first;
            }
        }
        if let Some(first) = self.idempotency_from {
            let newest = keys::idempotency_bucket(context.now);
            let first = first.min(newest.saturating_sub(IDEMPOTENCY_KEPT));
            if first > context.state.cluster.idempotency_from {
                context.cluster_mut().idempotency_from = first;
            }
        }
        for (tenant, id) in self.forget.iter().take(FORGET_MAX) {
            forget(context, tenant, id)?;
        }
        operations::forget_old(context, KEPT_MAX);
        Ok(Outcome::Done)
    }
}

/// Deletes the pointer of a chosen id when the history row that it points at is below its watermark.
fn forget(context: &mut Context<'_>, tenant: &TenantId, id: &str) -> Result<(), Fault> {
    let (Ok(tenant), Ok(id)) = (context.tenant(tenant), ExecutionId::new(id)) else {
        return Ok(());
    };
    let key = keys::pointer(&id, tenant);
    let chosen: Option<ChosenId> = context.get(Family::Keys, &key)?;
    if let Some((class, bucket)) = chosen.and_then(|chosen| chosen.history)
        && !is_kept(&context.state.cluster, RetentionClass(class), bucket)
    {
        context.delete(Family::Keys, key);
    }
    Ok(())
}

/// Sets the zone data release or the index base. A base that is no multiple of 2^40, is not larger than the present
/// one, or would carry tokens past 2^53 changes nothing.
impl Apply for PutSettings {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut Rows<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        let present = &context.state.cluster;
        let release = self
            .zone_release
            .clone()
            .filter(|r| *r != present.zone_release);
        let base = self.index_base.filter(|base| {
            base % INDEX_BASE_STEP == 0 && *base > present.index_base && *base < INTEGER_END
        });
        if release.is_none() && base.is_none() {
            let revision = present.revision;
            return Ok(written(Written::Unchanged, revision));
        }
        let revision = context.revision();
        let cluster = context.cluster_mut();
        if let Some(release) = release {
            cluster.zone_release = release;
        }
        if let Some(base) = base {
            cluster.index_base = base;
        }
        cluster.revision = revision;
        context.audit(NO_TENANT, "settings.put", "cluster".to_owned())?;
        Ok(written(Written::Updated, revision))
    }
}

impl Apply for RaiseLevel {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut Rows<'_>) {}

    /// Raises the feature level. What was written by then stays readable, so it never falls.
    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        if self.to > context.state.cluster.level() {
            ClusterState::check_level(self.to)?;
            let cluster = context.cluster_mut();
            cluster.raised_to = self.to;
            if cluster.id == 0 {
                cluster.id = self.cluster_id;
            }
        }
        Ok(Outcome::Done)
    }
}

/// The answer to a write of anything but a schedule or an execution.
pub(super) const fn written(written: Written, revision: Revision) -> Outcome {
    Outcome::Written { written, revision }
}

/// Tells the leader that limits, pauses or weights are not what they were.
pub(super) fn review(context: &mut Context<'_>) {
    context.effects.push(Effect::ReviewAdmission);
}

#[cfg(test)]
mod tests;
