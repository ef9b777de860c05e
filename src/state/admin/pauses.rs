//! Pauses and resumes the cluster, a tenant, a queue, a job kind or a concurrency key. Schedules are paused in
//! `crate::schedules`.

use super::{request_admission_review, written};
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::quotas::{check_key_quota, within};
use crate::throttles;
use punctual_base::ids::{QueueNo, Revision, TenantNo};
use punctual_model::command::Actor;
use punctual_model::command::admin::{PauseScope, SetPause};
use punctual_model::command::outcome::{Quota, Refusal, Written};
use punctual_model::policy::PauseInfo;
use punctual_model::throttle::Ramp;

/// Maximum number of job kinds that can be paused at once. They are all stored in the single cluster row.
pub(crate) const PAUSED_KINDS_MAX: u64 = punctual_base::limits::PAUSED_KINDS_MAX.max;

/// A pause scope whose tenant or queue has been looked up and exists.
enum ResolvedPauseScope {
    Cluster,
    Tenant(TenantNo),
    Queue(QueueNo),
    Kind,
    Key((TenantNo, String)),
}

impl ResolvedPauseScope {
    const fn owner(&self) -> TenantNo {
        match self {
            Self::Key((tenant, _)) => *tenant,
            _ => NO_TENANT,
        }
    }
}

/// Sets or removes a pause. Pausing a paused object keeps its `since` and replaces the other fields. The leader can
/// only remove a pause whose `until` has passed, so it never undoes a pause that was just extended.
impl Apply for SetPause {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let found = find(context, &self.scope)?;
        let (present, revision) = current_pause(context, &found, &self.scope);
        let wanted = self.pause.clone().map(|pause| PauseInfo {
            since: present.as_ref().map_or(context.now, |p| p.since),
            ..pause
        });
        let is_same =
            wanted == present || (wanted.is_none() && !may_resume(context, present.as_ref()));
        let mut throttle = throttles::in_force(context, &self.scope);
        let from = wanted
            .as_ref()
            .map_or(Some(context.now), |pause| pause.until);
        let ramp = match wanted {
            // When the leader ends a timed pause, keep the pause's ramp, which raises the job rate gradually
            // afterwards.
            None if is_same || context.caller.actor == Actor::Leader => throttle.ramp,
            _ => from.zip(self.ramp).map(|(from, span)| Ramp {
                from,
                until: from.plus(span),
            }),
        };
        if is_same && ramp == throttle.ramp {
            return Ok(written(Written::Unchanged, revision));
        }
        check_pause_quota(context.state, &found, &self.scope)?;
        if ramp != throttle.ramp {
            (throttle.ramp, throttle.ramp_tat_ns) = (ramp, 0);
            throttles::replace(context, throttle)?;
        }
        let (noun, target) = self.scope.type_and_name();
        let verb = if wanted.is_some() { "pause" } else { "resume" };
        context.audit(found.owner(), &format!("{noun}.{verb}"), target)?;
        set(context, &found, &self.scope, wanted);
        request_admission_review(context);
        Ok(written(Written::Updated, context.revision()))
    }
}

fn find(context: &Context<'_>, scope: &PauseScope) -> Result<ResolvedPauseScope, Refusal> {
    match scope {
        PauseScope::Cluster => Ok(ResolvedPauseScope::Cluster),
        PauseScope::Tenant(id) => context.tenant(id).map(ResolvedPauseScope::Tenant),
        PauseScope::Queue(id) => context
            .queue(id)
            .map(ResolvedPauseScope::Queue)
            .ok_or(Refusal::QueueNotFound),
        PauseScope::Kind(_) => Ok(ResolvedPauseScope::Kind),
        PauseScope::Key { tenant, key } => Ok(ResolvedPauseScope::Key((
            context.tenant(tenant)?,
            key.clone(),
        ))),
    }
}

/// Returns the scope's current pause, and the revision of the object that stores it.
fn current_pause(
    context: &Context<'_>,
    found: &ResolvedPauseScope,
    scope: &PauseScope,
) -> (Option<PauseInfo>, Revision) {
    let state = &context.state;
    let cluster = &state.cluster;
    match (found, scope) {
        (ResolvedPauseScope::Key(name), _) => {
            let pause = state.keys.get(name).and_then(|row| row.paused.as_deref());
            (pause.cloned(), Revision::default())
        }
        (ResolvedPauseScope::Tenant(no), _) => state
            .tenants
            .get(no)
            .map(|row| (row.paused.clone(), row.revision))
            .unwrap_or_default(),
        (ResolvedPauseScope::Queue(no), _) => state
            .queues
            .get(no)
            .map(|row| (row.paused.clone(), row.revision))
            .unwrap_or_default(),
        (ResolvedPauseScope::Kind, PauseScope::Kind(kind)) => {
            (cluster.paused_kinds.get(kind).cloned(), cluster.revision)
        }
        (ResolvedPauseScope::Cluster | ResolvedPauseScope::Kind, _) => {
            (cluster.paused.clone(), cluster.revision)
        }
    }
}

/// Whether there is a pause and the caller may remove it. The leader may only remove expired pauses.
pub(crate) fn may_resume(context: &Context<'_>, present: Option<&PauseInfo>) -> bool {
    let Some(pause) = present else {
        return false;
    };
    context.caller.actor != Actor::Leader || pause.until.is_some_and(|until| until <= context.now)
}

/// Returns the tenant whose audit log records changes to `scope`.
///
/// # Errors
/// The scope's tenant or queue does not exist.
pub(crate) fn owner_of(context: &Context<'_>, scope: &PauseScope) -> Result<TenantNo, Refusal> {
    Ok(find(context, scope)?.owner())
}

/// Checks that the pause does not exceed the maximum number of paused job kinds or stored concurrency keys. A pause can
/// add to these, because not every kind or key is stored.
fn check_pause_quota(
    state: &MemoryState,
    found: &ResolvedPauseScope,
    scope: &PauseScope,
) -> Result<(), Refusal> {
    let kinds = &state.cluster.paused_kinds;
    match (found, scope) {
        (ResolvedPauseScope::Key((tenant, key)), _) => check_key_quota(state, *tenant, key),
        (_, PauseScope::Kind(kind)) if !kinds.contains_key(kind) => {
            within(Quota::PausedKinds, PAUSED_KINDS_MAX, kinds.len() as u64)
        }
        _ => Ok(()),
    }
}

fn set(
    context: &mut Context<'_>,
    found: &ResolvedPauseScope,
    scope: &PauseScope,
    pause: Option<PauseInfo>,
) {
    let revision = context.revision();
    match (found, scope) {
        (ResolvedPauseScope::Key((tenant, key)), _) => {
            context.key_mut(*tenant, key).paused = pause.map(Box::new)
        }
        (ResolvedPauseScope::Tenant(no), _) => {
            if let Some(row) = context.tenant_mut(*no) {
                row.paused = pause;
                row.revision = revision;
            }
        }
        (ResolvedPauseScope::Queue(no), _) => {
            if let Some(row) = context.queue_mut(*no) {
                row.paused = pause;
                row.revision = revision;
            }
        }
        (ResolvedPauseScope::Kind, PauseScope::Kind(kind)) => {
            let cluster = context.cluster_mut();
            match pause {
                Some(pause) => cluster.paused_kinds.insert(kind.clone(), pause),
                None => cluster.paused_kinds.remove(kind),
            };
            cluster.revision = revision;
        }
        (ResolvedPauseScope::Cluster | ResolvedPauseScope::Kind, _) => {
            let cluster = context.cluster_mut();
            cluster.paused = pause;
            cluster.revision = revision;
        }
    }
}
