//! Reads the control plane's stored resources, versions and plans, for the state machine, the API and the leader.

use std::ops::{ControlFlow, Range};

use crate::memory::{MemoryState, read};
use punctual_base::fault::Fault;
use punctual_base::ids::{Revision, TenantId};
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::control::{
    ChangeBase, ChangePlan, ControlState, PlanPart, PlannedChange, ResourceKind, ResourceName,
    ResourceSpec,
};
use punctual_model::schedule::Schedule;
use punctual_store::keys::{self as object_keys, control as keys};
use punctual_store::{Direction, Family, KeyRange, View, value};

/// The kinds of managed resources that belong to a tenant.
pub(super) const TENANT_KINDS: [ResourceKind; 4] = [
    ResourceKind::Calendar,
    ResourceKind::Schedule,
    ResourceKind::Channel,
    ResourceKind::ConcurrencyKey,
];

/// Reads control plane rows from a view of the store. Every method returns a [`Fault`] if reading or decoding fails.
#[derive(Clone, Copy)]
pub struct ResourceRegistry<'a>(pub &'a dyn View);

/// Returns the range of earlier version numbers that are retained when the current version is `newest`.
pub(super) fn earlier(newest: u64) -> Range<u64> {
    (newest + 1)
        .saturating_sub(limits::RESOURCE_VERSIONS.max)
        .max(1)..newest
}

impl ResourceRegistry<'_> {
    pub fn state(self) -> Result<ControlState, Fault> {
        Ok(read(self.0, Family::Live, &[keys::STATE])?.unwrap_or_default())
    }

    pub fn resource(self, name: &ResourceName) -> Result<Option<ResourceSpec>, Fault> {
        read(self.0, Family::Live, &keys::resource(name))
    }

    /// Reads an earlier version of a resource, if it is still retained.
    pub fn version(self, name: &ResourceName, version: u64) -> Result<Option<ResourceSpec>, Fault> {
        read(self.0, Family::Live, &keys::version(name, version))
    }

    /// The versions before `row`, newest first.
    pub fn history(self, row: &ResourceSpec) -> Result<Vec<ResourceSpec>, Fault> {
        earlier(row.version)
            .rev()
            .filter_map(|version| self.version(&row.name, version).transpose())
            .collect()
    }

    /// Lists up to `max` resources after `after`, optionally from one collection only.
    pub fn resources(
        self,
        collection: Option<&str>,
        after: Option<&ResourceName>,
        max: usize,
    ) -> Result<Vec<ResourceSpec>, Fault> {
        let prefix = collection.map_or(vec![keys::RESOURCE], keys::members);
        let mut range = KeyRange::prefix(&prefix);
        if let Some(after) = after {
            range.from = collection.map_or(keys::resource(after), |collection| {
                keys::member(collection, after)
            });
            range.from.push(0);
        }
        let names = self.names(&range, prefix.len(), max)?;
        names
            .iter()
            .filter_map(|name| self.resource(name).transpose())
            .collect()
    }

    /// Finds a managed resource that is the tenant itself or belongs to it.
    pub fn any_of(self, tenant: &TenantId) -> Result<Option<ResourceName>, Fault> {
        let mut found = self
            .resource(&ResourceName::new(ResourceKind::Tenant, tenant))?
            .map(|row| row.name);
        for kind in TENANT_KINDS {
            let prefix = keys::resource(&ResourceName::new(kind, format_args!("{tenant}/")));
            found = found.or(self.names(&KeyRange::prefix(&prefix), 1, 1)?.pop());
        }
        if tenant.as_str() == punctual_base::system::TENANT {
            let prefix = keys::resource(&ResourceName::new(ResourceKind::Provider, ""));
            found = found.or(self.names(&KeyRange::prefix(&prefix), 1, 1)?.pop());
        }
        Ok(found)
    }

    /// Lists up to `max` resources whose grace period before deletion has ended by `now`.
    pub fn ended_holds(self, now: Timestamp, max: usize) -> Result<Vec<ResourceName>, Fault> {
        let range = KeyRange::new(vec![keys::HOLD], keys::holds_from(now.plus(Millis(1))));
        self.names(&range, keys::HOLD_PREFIX_LEN, max)
    }

    pub(super) fn names(
        self,
        range: &KeyRange,
        from: usize,
        max: usize,
    ) -> Result<Vec<ResourceName>, Fault> {
        self.scan(range, max, |key, _| {
            keys::name_in(key, from).ok_or_else(|| Fault::corrupt("the key of a resource"))
        })
    }

    pub(super) fn scan<T>(
        self,
        range: &KeyRange,
        max: usize,
        read: impl Fn(&[u8], &[u8]) -> Result<T, Fault>,
    ) -> Result<Vec<T>, Fault> {
        let mut found = Vec::new();
        self.0.scan(
            Family::Live,
            range,
            Direction::Forward,
            &mut |key, bytes| {
                if found.len() >= max {
                    return ControlFlow::Break(());
                }
                found.push(read(key, bytes));
                ControlFlow::Continue(())
            },
        )?;
        found.into_iter().collect()
    }

    /// Reads a plan by its id. A caller that passes a full hash must compare it with the plan's hash.
    pub fn plan(self, id: &str) -> Result<Option<ChangePlan>, Fault> {
        read(self.0, Family::Live, &keys::plan(id))
    }

    /// Lists up to `max` plans whose id starts with `prefix`.
    pub fn plans_starting_with(self, prefix: &str, max: usize) -> Result<Vec<ChangePlan>, Fault> {
        let range = KeyRange::prefix(&keys::plan(prefix));
        self.scan(&range, max, |_, bytes| value::decode(bytes))
    }

    /// Lists all plans, oldest first.
    pub fn plans(self) -> Result<Vec<ChangePlan>, Fault> {
        let mut plans: Vec<ChangePlan> =
            self.scan(&KeyRange::prefix(&[keys::PLAN]), usize::MAX, |_, bytes| {
                value::decode(bytes)
            })?;
        plans.sort_by_key(|plan| plan.revision);
        Ok(plans)
    }

    /// Reads a plan's changes, starting at index `from`. A plan is stored in parts, and this stops at the end of the
    /// current part.
    pub fn part_from(self, plan: &ChangePlan, from: u32) -> Result<Vec<PlannedChange>, Fault> {
        let Some((number, place)) = plan.frozen.position_of(from) else {
            return Ok(Vec::new());
        };
        let part: Option<PlanPart> =
            read(self.0, Family::Live, &keys::part(&plan.frozen.hash, number))?;
        Ok(part
            .unwrap_or_default()
            .changes
            .into_iter()
            .skip(place)
            .collect())
    }

    pub fn changes(self, plan: &ChangePlan) -> Result<Vec<PlannedChange>, Fault> {
        let (mut changes, mut from) = (Vec::new(), 0);
        for count in &plan.frozen.parts {
            changes.extend(self.part_from(plan, from)?);
            from += count;
        }
        Ok(changes)
    }

    /// Returns the first resource in `changes` that has been modified since the plan was made.
    pub fn first_stale(
        self,
        state: &MemoryState,
        changes: &[PlannedChange],
    ) -> Result<Option<ResourceName>, Fault> {
        for change in changes {
            let name = change.renamed_from.as_ref().unwrap_or(&change.name);
            if self.base(state, name)? != change.base {
                return Ok(Some(name.clone()));
            }
            if *name != change.name && self.base(state, &change.name)? != ChangeBase::Absent {
                return Ok(Some(change.name.clone()));
            }
        }
        Ok(None)
    }

    fn base(self, state: &MemoryState, name: &ResourceName) -> Result<ChangeBase, Fault> {
        if let Some(row) = self.resource(name)? {
            return Ok(ChangeBase::Managed(row.revision));
        }
        let tenant = name
            .tenant()
            .and_then(|tenant| state.tenant_numbers.get(tenant));
        let revision = match name.kind {
            ResourceKind::Tenant => tenant.and_then(|no| Some(state.tenants.get(no)?.revision)),
            ResourceKind::Queue => state
                .queue_numbers
                .get(name.name.as_str())
                .and_then(|no| Some(state.queues.get(no)?.revision)),
            ResourceKind::Schedule => match tenant.zip(name.schedule()) {
                Some((no, (_, id))) => {
                    read::<Schedule>(self.0, Family::Live, &object_keys::schedule(*no, &id))?
                        .map(|row| row.revision)
                }
                None => None,
            },
            ResourceKind::Calendar => tenant.zip(name.calendar()).and_then(|(no, (_, id))| {
                Some(
                    state
                        .calendar_data
                        .versions(*no, id.as_str())
                        .first()?
                        .revision,
                )
            }),
            ResourceKind::Channel => name
                .channel()
                .and_then(|(tenant, id)| Some(state.channel(&tenant, &id)?.revision)),
            ResourceKind::ConcurrencyKey | ResourceKind::JobKind => settings_revision(state, name),
            ResourceKind::Policy | ResourceKind::Provider => None,
        };
        Ok(revision.map_or(ChangeBase::Absent, ChangeBase::Unmanaged))
    }
}

/// Returns the revision number of the settings of the concurrency key or job kind `name`. If it has a circuit breaker,
/// this is the breaker's revision. A key that has only limits gets `Revision::default()`. Returns `None` if `name` has
/// neither limits nor a breaker.
#[must_use]
pub fn settings_revision(state: &MemoryState, name: &ResourceName) -> Option<Revision> {
    let limits = name.concurrency_key().and_then(|(tenant, key)| {
        let row = state
            .keys
            .get(&(*state.tenant_numbers.get(&tenant)?, key))?;
        (row.max_leased.is_some() || row.rate.is_some()).then(Revision::default)
    });
    let breaker = state.breakers.get(&name.brake_scope()?);
    breaker.map(|row| row.revision).or(limits)
}
