//! Checks the parents of the chained schedules in a plan, and puts parents before their children.
//!
//! In that order no step of a plan forms a cycle, even if the plan reverses a chain.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::native;
use punctual_api::chains::{depths, note_missing};
use punctual_model::control::{DesiredState, PlannedChange, ResourceKind, ResourceName};
use punctual_state::desired::plan::Request;
use punctual_state::reader::Reader;
use punctual_validate::issues::Issues;
use punctual_validate::problem::Error;

/// The parents that a manifest names; `None` unless it is a native schedule's.
fn parents(name: &ResourceName, state: Option<&DesiredState>) -> Option<Vec<ResourceName>> {
    #[derive(Default, Deserialize)]
    struct Spec {
        after_schedules: Vec<String>,
    }
    let state =
        state.filter(|state| name.kind == ResourceKind::Schedule && state.foreign.is_none())?;
    let (tenant, _) = name.name.split_once('/')?;
    let spec: Spec = serde_json::from_str(&state.spec).unwrap_or_default();
    let named = |id: &String| ResourceName::new(ResourceKind::Schedule, format!("{tenant}/{id}"));
    Some(spec.after_schedules.iter().map(named).collect())
}

/// Rejects a newly named parent that neither exists nor has a manifest in `request`.
pub(super) fn check(
    reader: &Reader<'_>,
    request: &Request,
    change: &PlannedChange,
) -> Result<(), Error> {
    let mut issues = Issues::default();
    let named = parents(&change.name, change.after.as_ref()).unwrap_or_default();
    for (i, parent) in named.iter().enumerate() {
        let wanted = request.wanted.get(parent).and_then(Option::as_ref);
        let is_valid = wanted.is_some_and(|state| state.foreign.is_none())
            || native::schedule(reader, parent)?.is_some()
            || parents(&change.name, change.before.as_ref())
                .is_some_and(|old| old.contains(parent));
        if !is_valid {
            let (_, id) = parent.name.split_once('/').unwrap_or_default();
            note_missing(&mut issues, i, id);
        }
    }
    issues.finish()
}

/// Sorts the schedules that `changes` writes by their depth in their chains. All other changes keep their places.
pub(super) fn order(request: &Request, changes: &mut [PlannedChange]) {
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
