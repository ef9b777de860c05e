//! Compares the desired resources with the current ones, and computes the list of changes.
//!
//! Invariants:
//! 1. Nothing is deleted, adopted or unpinned unless the request says so.
//! 2. Changes are in dependency order: tenants and providers, queues, calendars, schedules, then deletions in reverse
//!    order. Policies come last, so that the whole plan is checked against the policies that existed before it.

use std::collections::{BTreeMap, BTreeSet};

use crate::desired_state::plan_hash::spec_hash;
use punctual_base::ids::Revision;
use punctual_base::limits;
use punctual_model::control::{
    ChangeAction, ChangeBase, DesiredState, PlannedChange, ResourceKind, ResourceName, ResourceSpec,
};

/// The desired resources of a collection, and the options for planning.
#[derive(Clone, Debug, Default)]
pub struct PlannerInput {
    pub collection: String,
    /// The desired state of each resource. `None` requests deletion.
    pub wanted: BTreeMap<ResourceName, Option<DesiredState>>,
    /// The version that each resource must currently have. Version 0 means unmanaged.
    pub expected: BTreeMap<ResourceName, u64>,
    pub prune: bool,
    pub allow_mass_prune: bool,
    pub adopt: bool,
    pub unpin: bool,
    /// Whether this is a rollback. A rollback remembers (pins) the definitions that it replaces, so that they are not
    /// applied again.
    pub is_rollback: bool,
    /// Whether the request covers only part of the collection. Resources that it does not mention are left alone.
    pub is_partial: bool,
}

/// The existing resources and objects that a plan is computed against.
#[derive(Clone, Debug, Default)]
pub struct CurrentResources {
    /// The managed resources that are in the collection or named in the request.
    pub resources: BTreeMap<ResourceName, ResourceSpec>,
    /// The number of further resources in the collection, which the request cannot change.
    pub omitted: usize,
    /// The current revision and canonical definition of some of the objects that the manifests name. An object is
    /// included if no manifest manages it yet, if it has drifted from its manifest, or if its manifest is about to take
    /// over one of its settings.
    pub observed: BTreeMap<ResourceName, (Revision, String)>,
}

/// The reason why a plan cannot be made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanError {
    /// The resource belongs to another collection, which is named.
    OtherCollection(ResourceName, String),
    Unmanaged(ResourceName),
    /// The resource has the given version instead of the expected one.
    Version(ResourceName, u64),
    Pinned(ResourceName),
    MassPrune {
        missing: usize,
        of: usize,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannerOutput {
    pub changes: Vec<PlannedChange>,
    /// Resources that have no manifest but are kept, because they are protected or pruning was not requested.
    pub kept: Vec<ResourceName>,
}

/// Computes the changes that turn `present` into the state that `request` describes.
///
/// # Errors
/// The first [`PlanError`] found.
pub fn plan(
    request: &PlannerInput,
    present: &CurrentResources,
) -> Result<PlannerOutput, PlanError> {
    let is_member =
        |row: &&ResourceSpec| row.collection == request.collection && row.held_until.is_none();
    let members = present.resources.values().filter(is_member);
    let renames = renames(request, present);
    let renamed: BTreeSet<_> = renames.values().map(|row| &row.name).collect();
    let missing = members.clone().filter(|row| {
        !request.is_rollback
            && !request.is_partial
            && !request.wanted.contains_key(&row.name)
            && !renamed.contains(&row.name)
    });
    // Pruning most of a collection usually means that the manifest directory is empty, incomplete or the wrong one.
    let (count, of) = (
        missing.clone().filter(|row| !row.desired.protect).count(),
        members.count() + present.omitted,
    );
    if request.prune && !request.allow_mass_prune && (count * 2 > of || request.wanted.is_empty()) {
        return Err(PlanError::MassPrune { missing: count, of });
    }
    let mut planned = PlannerOutput::default();
    let wanted = request
        .wanted
        .iter()
        .map(|(name, state)| (name, state.as_ref()));
    for (name, after) in wanted.chain(missing.map(|row| (&row.name, None))) {
        let row = present.resources.get(name);
        let may_go =
            (request.prune || request.is_rollback) && row.is_none_or(|row| !row.desired.protect);
        if after.is_none() && !may_go {
            planned.kept.push(name.clone());
            continue;
        }
        let observed = present.observed.get(name);
        let change = match (row, renames.get(name)) {
            (Some(row), _) => of_managed(request, row, observed.map(|(_, spec)| spec), after)?,
            (None, Some(old)) => Some(of_renamed(request, old, name, after)?),
            (None, None) => after
                .map(|after| of_unmanaged(request, name, observed, after))
                .transpose()?,
        };
        // Check the version only if something changes. Applying a manifest raises the version, and repeating it must
        // still succeed.
        if let Some(change) = change {
            if request
                .expected
                .get(name)
                .is_some_and(|version| *version != change.version)
            {
                return Err(PlanError::Version(change.name, change.version));
            }
            planned.changes.push(change);
        }
    }
    planned
        .changes
        .sort_by_key(|change| match (change.name.kind, &change.after) {
            (ResourceKind::Policy, _) => (2, 0),
            (ResourceKind::Provider, Some(_)) => (0, 0),
            // A concurrency key's limits must be in place before the schedules that use the key fire.
            (ResourceKind::ConcurrencyKey, Some(_)) => (0, ResourceKind::Calendar as u8),
            (kind, None) => (1, u8::MAX - kind as u8),
            (kind, Some(_)) => (0, kind as u8),
        });
    Ok(planned)
}

/// Finds renamed resources, keyed by their new name. A new manifest renames a resource in the same collection and
/// tenant if that resource has no manifest any more and both refer to the same provider job.
fn renames<'a>(
    request: &'a PlannerInput,
    present: &'a CurrentResources,
) -> BTreeMap<&'a ResourceName, &'a ResourceSpec> {
    let job = |name: &'a ResourceName, state: &'a DesiredState| {
        Some((
            name.tenant(),
            &state.provider,
            &state.foreign.as_ref()?.external_name,
        ))
    };
    let mut left: BTreeMap<_, _> = present
        .resources
        .values()
        .filter(|row| row.collection == request.collection && row.held_until.is_none())
        .filter(|row| !request.wanted.contains_key(&row.name))
        .filter_map(|row| Some((job(&row.name, &row.desired)?, row)))
        .collect();
    request
        .wanted
        .iter()
        .filter(|(name, _)| !present.resources.contains_key(name))
        .filter_map(|(name, state)| Some((name, left.remove(&job(name, state.as_ref()?)?)?)))
        .collect()
}

fn of_renamed(
    request: &PlannerInput,
    old: &ResourceSpec,
    name: &ResourceName,
    after: Option<&DesiredState>,
) -> Result<PlannedChange, PlanError> {
    let edited = of_managed(request, old, None, after)?;
    Ok(PlannedChange {
        name: name.clone(),
        action: ChangeAction::Update,
        base: ChangeBase::Managed(old.revision),
        version: old.version,
        before: Some(old.desired.clone()),
        after: after.cloned(),
        pinned: edited.map_or_else(|| old.pinned.clone(), |change| change.pinned),
        is_repair: false,
        renamed_from: Some(old.name.clone()),
    })
}

fn of_unmanaged(
    request: &PlannerInput,
    name: &ResourceName,
    observed: Option<&(Revision, String)>,
    after: &DesiredState,
) -> Result<PlannedChange, PlanError> {
    let mut change = PlannedChange {
        name: name.clone(),
        after: Some(after.clone()),
        ..PlannedChange::default()
    };
    if let Some((revision, spec)) = observed {
        if !request.adopt {
            return Err(PlanError::Unmanaged(change.name));
        }
        change.action = ChangeAction::Adopt;
        // A job at a provider has no revision.
        if after.foreign.is_none() {
            change.base = ChangeBase::Unmanaged(*revision);
        }
        change.before = Some(DesiredState {
            spec: spec.clone(),
            provider: after.provider.clone(),
            foreign: after.foreign.clone(),
            ..DesiredState::default()
        });
    }
    Ok(change)
}

fn of_managed(
    request: &PlannerInput,
    row: &ResourceSpec,
    observed: Option<&String>,
    after: Option<&DesiredState>,
) -> Result<Option<PlannedChange>, PlanError> {
    let name = row.name.clone();
    if row.collection != request.collection {
        return Err(PlanError::OtherCollection(name, row.collection.clone()));
    }
    let current = row.held_until.is_none().then_some(&row.desired);
    let action = match (current, after) {
        (None, None) => return Ok(None),
        _ if current == after && row.drift.is_none() => return Ok(None),
        (None, Some(_)) => ChangeAction::Restore,
        (Some(_), Some(_)) => ChangeAction::Update,
        // Stop managing a tenant instead of deleting it, because deleting it would also delete its history.
        _ if row.desired.orphan || name.kind == ResourceKind::Tenant => ChangeAction::Release,
        _ => ChangeAction::Delete,
    };
    let (mut pinned, hash) = (row.pinned.clone(), spec_hash(after));
    if pinned.contains(&hash) && !request.unpin {
        return Err(PlanError::Pinned(name));
    }
    pinned.retain(|pin| *pin != hash);
    if request.is_rollback && current != after {
        pinned.push(spec_hash(current));
        pinned.drain(..pinned.len().saturating_sub(limits::PINS.longest()));
    }
    let mut before = row.desired.clone();
    if (row.drift.is_some() || observed.is_some()) && after.is_some() {
        // An object that was deleted by force has an empty definition.
        before.spec = observed.map_or_else(|| "{}".to_owned(), String::clone);
    }
    Ok(Some(PlannedChange {
        name,
        action,
        base: ChangeBase::Managed(row.revision),
        version: row.version,
        before: Some(before),
        after: after.cloned(),
        pinned,
        is_repair: current == after,
        renamed_from: None,
    }))
}
