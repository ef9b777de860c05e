//! Lists the problems of managed resources, plans and providers that a caller may see.
//!
//! Invariants:
//! 1. The problems are collected once for all callers, with the cached summary. A request only filters them.
//! 2. A token sees the problems of its tenants and queues, whether or not it may manage their collections. No problem
//!    quotes a definition or an error.

use std::collections::{BTreeMap, BTreeSet};

use crate::metrics::recent_survey;
use crate::{grants, native_resources};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_model::control::{
    ChangePlan, DesiredState, ResourceKind, ResourceName, ResourceSpec, plan_id,
};
use punctual_model::schedule::{PAUSED_BY_ITSELF, ScheduleState};
use punctual_problems::DISABLED_REASON;
use punctual_problems::facts::ManagedGroup;
use punctual_state::reader::StateReader;
use punctual_validate::problem::Error;
use punctual_wire::health_state::PAUSED;
use punctual_wire::v1::ResourceHealth;
use punctual_wire::{ConcernObject, Severity, SyncState};

/// Maximum number of resources or plans that one problem names.
const NAMED: usize = 10;
pub(crate) const AWAITING_APPROVAL: &str = "awaiting_approval";
pub(crate) const UNFINISHED: &str = "unfinished";

/// The access that a token needs to see a resource.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Cluster,
    Tenant(String),
    /// A job of this tenant at a provider. It has no queue.
    External(String),
    Queue {
        tenant: String,
        queue: String,
    },
}

impl Owner {
    fn of(name: &ResourceName, state: &DesiredState) -> Self {
        match name.tenant().map(str::to_owned) {
            None => Self::Cluster,
            Some(tenant) if name.kind != ResourceKind::Schedule => Self::Tenant(tenant),
            Some(tenant) if state.foreign.is_some() => Self::External(tenant),
            Some(tenant) => Self::Queue {
                tenant,
                queue: grants::queue_of(state),
            },
        }
    }

    const fn tenant(&self) -> Option<&String> {
        match self {
            Self::Cluster => None,
            Self::Tenant(tenant) | Self::External(tenant) | Self::Queue { tenant, .. } => {
                Some(tenant)
            }
        }
    }

    fn is_seen_by(&self, rights: &CallerPermissions) -> bool {
        rights.any(|it| match self {
            Self::Cluster => it.is_unscoped(),
            Self::Tenant(tenant) => it.allows_tenant(tenant) && it.allows_all_queues(),
            Self::External(tenant) => {
                it.allows_tenant(tenant) && (it.allows_all_queues() || it.has_grants())
            }
            Self::Queue { tenant, queue } => it.allows_tenant(tenant) && it.allows_queue(queue),
        })
    }
}

/// One resource or plan that needs attention.
struct Finding {
    object: ConcernObject,
    condition: String,
    name: String,
    collection: String,
    /// A token must have access to all of these.
    owners: BTreeSet<Owner>,
}

impl Finding {
    /// The tenant, if there is exactly one.
    fn tenant(&self) -> Option<&String> {
        let first = self.owners.first()?.tenant();
        first.filter(|_| self.owners.iter().all(|it| it.tenant() == first))
    }
}

/// The problems of all tenants.
#[derive(Default)]
pub(crate) struct Findings {
    all: Vec<Finding>,
    /// The owners of each provider's jobs.
    users: BTreeMap<String, BTreeSet<Owner>>,
}

impl Findings {
    pub(crate) fn note_resource(
        &mut self,
        reader: &StateReader<'_>,
        spec: &ResourceSpec,
        health: &ResourceHealth,
    ) -> Result<(), Error> {
        let owner = || Owner::of(&spec.name, &spec.desired);
        let is_external = spec.desired.foreign.is_some();
        if is_external {
            let users = self.users.entry(spec.desired.provider.clone());
            users.or_default().insert(owner());
        }
        // The runs of Punctual's own schedules are reported whether or not a manifest manages them.
        let severity = health.severity();
        let is_unhealthy =
            severity == Severity::OutOfSync || severity == Severity::NotWorking && is_external;
        // A deletion or a move pauses a schedule as one of its steps.
        let is_paused = spec.name.kind == ResourceKind::Schedule
            && !is_external
            && (health.state() == PAUSED
                || matches!(health.sync, SyncState::InSync | SyncState::Drifted))
            && native_resources::schedule(reader, &spec.name)?.is_some_and(|(row, status)| {
                let is_intended =
                    spec.desired.paused && row.spec.template.labels.contains_key(DISABLED_REASON);
                !is_intended
                    && matches!(status.state, ScheduleState::Paused(pause)
                    if pause.by != PAUSED_BY_ITSELF && pause.until.is_none())
            });
        for (applies, condition) in [(is_unhealthy, health.state()), (is_paused, PAUSED)] {
            self.all.extend(applies.then(|| Finding {
                object: ConcernObject::Resources,
                condition: condition.to_owned(),
                name: spec.name.to_string(),
                collection: spec.collection.clone(),
                owners: [owner()].into(),
            }));
        }
        Ok(())
    }

    pub(crate) fn note_plan(
        &mut self,
        reader: &StateReader<'_>,
        plan: &ChangePlan,
        condition: &str,
    ) -> Result<(), Error> {
        let mut owners = BTreeSet::new();
        for change in crate::stored_resources::changes(reader.registry(), plan, 0) {
            let change = change?;
            let sides = change.before.iter().chain(&change.after);
            owners.extend(sides.map(|side| Owner::of(&change.name, side)));
        }
        self.all.push(Finding {
            object: ConcernObject::Plans,
            condition: condition.to_owned(),
            name: plan_id(&plan.frozen.hash).to_owned(),
            collection: plan.frozen.collection.clone(),
            owners,
        });
        Ok(())
    }
}

/// Lists the control plane's problems that the caller may see: one for each tenant and condition. May block on the store.
pub fn concerns(api: &Api, rights: &CallerPermissions) -> Result<Vec<ManagedGroup>, Error> {
    let (survey, mut groups) = (recent_survey(api)?, BTreeMap::<_, Vec<_>>::new());
    let is_seen = |owner: &Owner| owner.is_seen_by(rights);
    for it in &survey.findings.all {
        if it.owners.iter().all(is_seen) {
            let id = match it.condition.as_str() {
                UNFINISHED => &it.name,
                _ => &it.condition,
            };
            groups
                .entry((it.object, it.tenant(), id))
                .or_default()
                .push(it);
        }
    }
    let mut all = Vec::new();
    for ((object, tenant, id), group) in groups {
        all.extend(group.first().map(|first| ManagedGroup {
            object,
            tenant: tenant.cloned(),
            id: id.clone(),
            condition: first.condition.clone(),
            count: group.len(),
            names: group.iter().take(NAMED).map(|it| it.name.clone()).collect(),
            members: group.iter().map(|it| it.name.clone()).collect(),
            unfinished_in: (first.condition == UNFINISHED).then(|| first.collection.clone()),
        }));
    }
    for it in survey.summary.providers.iter().filter(|it| it.stale) {
        let mut users = survey.findings.users.get(&it.name).into_iter().flatten();
        if grants::can_access_provider(rights, &it.name) || users.any(is_seen) {
            all.push(ManagedGroup {
                object: ConcernObject::Provider,
                id: it.name.clone(),
                condition: "stale".to_owned(),
                ..ManagedGroup::default()
            });
        }
    }
    Ok(all)
}

/// Lists the tenants that have jobs at a provider. May block on the store.
pub fn tenants_of_provider(api: &Api, name: &str) -> Result<BTreeSet<String>, Error> {
    let survey = recent_survey(api)?;
    let users = survey.findings.users.get(name).into_iter().flatten();
    Ok(users.filter_map(Owner::tenant).cloned().collect())
}
