//! Checks the parents of the chained schedules in a plan, and puts parents before their children.
//!
//! In that order no step of a plan forms a cycle, even if the plan reverses a chain.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::native_resources;
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::chains::{depths, mismatch_warning, note_missing, times_of};
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::limits::CHAIN_REACH;
use punctual_base::rule::When;
use punctual_model::control::{DesiredState, NATIVE, PlannedChange, ResourceKind, ResourceName};
use punctual_state::desired_state::plan::PlannerInput;
use punctual_state::reader::StateReader;
use punctual_validate::field_errors::ValidationErrors;
use punctual_validate::problem::Error;
use punctual_wire::{Manifest, Warning};

/// Returns the parent schedules that a manifest names, or `None` if it does not describe a Punctual schedule.
fn parents(name: &ResourceName, state: Option<&DesiredState>) -> Option<Vec<ResourceName>> {
    #[derive(Default, Deserialize)]
    struct ChainFields {
        after_schedules: Vec<String>,
    }
    let state =
        state.filter(|state| name.kind == ResourceKind::Schedule && state.foreign.is_none())?;
    let (tenant, _) = name.name.split_once('/')?;
    let spec: ChainFields = serde_json::from_str(&state.spec).unwrap_or_default();
    let named = |id: &String| ResourceName::new(ResourceKind::Schedule, format!("{tenant}/{id}"));
    Some(spec.after_schedules.iter().map(named).collect())
}

/// Rejects a change that makes a schedule run after one that neither exists nor has a manifest in `request`.
pub(super) fn check(
    reader: &StateReader<'_>,
    request: &PlannerInput,
    change: &PlannedChange,
) -> Result<(), Error> {
    let mut issues = ValidationErrors::default();
    let named = parents(&change.name, change.after.as_ref()).unwrap_or_default();
    for (i, parent) in named.iter().enumerate() {
        let wanted = request.wanted.get(parent).and_then(Option::as_ref);
        let is_valid = wanted.is_some_and(|state| state.foreign.is_none())
            || native_resources::schedule(reader, parent)?.is_some()
            || parents(&change.name, change.before.as_ref())
                .is_some_and(|old| old.contains(parent));
        if !is_valid {
            let (_, id) = parent.name.split_once('/').unwrap_or_default();
            note_missing(&mut issues, i, id);
        }
    }
    issues.finish()
}

/// Sorts the schedules that `changes` writes so that each follows those that it runs after. All other changes keep
/// their places.
pub(super) fn order(request: &PlannerInput, changes: &mut [PlannedChange]) {
    let wanted = request.wanted.iter();
    let graph: BTreeMap<_, _> = wanted
        .filter_map(|(name, state)| Some((name.clone(), parents(name, state.as_ref())?)))
        .collect();
    let depths = depths(&graph);
    let is_written = |change: &PlannedChange| {
        change.name.kind == ResourceKind::Schedule && change.after.is_some()
    };
    for written in changes.chunk_by_mut(|a, b| is_written(a) && is_written(b)) {
        written.sort_by_key(|change| depths.get(&change.name).copied().unwrap_or_default());
    }
}

/// Warnings about the chained schedules in `manifests` whose parents share no upcoming time.
pub(crate) fn warnings(
    api: &Api,
    rights: &CallerPermissions,
    manifests: &[Manifest],
    saved: &std::collections::BTreeSet<ResourceName>,
) -> Result<Vec<Warning>, Error> {
    let checker = native_resources::checker(api, api.leader.now())?;
    let is_native = |manifest: &&Manifest| {
        manifest
            .provider
            .as_deref()
            .is_none_or(|name| name == NATIVE)
    };
    let specs: BTreeMap<ResourceName, &str> = manifests
        .iter()
        .filter(is_native)
        .filter_map(|manifest| {
            let (kind, name) = manifest.resource()?;
            (kind == ResourceKind::Schedule)
                .then(|| (ResourceName::new(kind, name), manifest.spec.text()))
        })
        .collect();
    // Becomes true if the plan creates or changes the chained schedule that is being checked, or one of the upstream
    // schedules that determine when it runs.
    let is_affected = std::cell::Cell::new(false);
    let times = |tenant: &TenantId, parent: &ScheduleId| {
        let mut id = parent.clone();
        for _ in 0..CHAIN_REACH.max {
            let name = ResourceName::new(ResourceKind::Schedule, format!("{tenant}/{id}"));
            let Some(spec) = specs.get(&name) else { break };
            is_affected.set(is_affected.get() || saved.contains(&name));
            let wanted = checker.definition(&name, spec).ok()?;
            match wanted.spec.rule.parent_ids().first() {
                Some(first) => id = first.clone(),
                // The times of an `every` rule without `anchor` cannot be computed from its manifest: it keeps the
                // stored start time, or gets one when the plan is applied.
                None if matches!(wanted.spec.rule.when, When::Every { .. })
                    && !spec.contains("\"anchor\"") =>
                {
                    break;
                }
                None => return Some(wanted.compiled),
            }
        }
        times_of(api, rights, tenant, &id)
    };
    let children = specs
        .iter()
        .filter(|(_, spec)| spec.contains("\"after_schedules\""));
    let warning = |(name, spec): (&ResourceName, &&str)| {
        let ((tenant, _), child) = (name.schedule()?, checker.definition(name, spec).ok()?);
        is_affected.set(saved.contains(name));
        let mut warning = mismatch_warning(&child.spec.rule, checker.now.shown(), |id| {
            times(&tenant, id)
        })?;
        warning.detail = format!("{}: {}", name.name, warning.detail);
        is_affected.get().then_some(warning)
    };
    Ok(children
        .take(CHAIN_REACH.longest())
        .filter_map(warning)
        .collect())
}
