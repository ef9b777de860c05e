//! Finds the chained schedules whose times a plan changes, for the policy rule `min_interval`. A chained schedule has
//! the times of its first parent, so a plan can change them without touching that schedule or its collection.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::native_resources;
use punctual_base::time::Timestamp;
use punctual_model::control::{
    ChangeAction, ControlState, PlannedChange, ResourceKind, ResourceName,
};
use punctual_state::desired_state::rules::{InheritedTimes, TimeSource, interval_policies};
use punctual_state::reader::StateReader;
use punctual_validate::convert::rule::rule_out;
use punctual_validate::problem::Error;

/// The schedules as they are either before or after a plan, however much of it has been applied.
struct Schedules<'a> {
    reader: &'a StateReader<'a>,
    changes: &'a BTreeMap<&'a ResourceName, &'a PlannedChange>,
    is_after: bool,
    sources: BTreeMap<ResourceName, Option<TimeSource>>,
}

fn sibling(name: &ResourceName, id: &str) -> ResourceName {
    let tenant = name.tenant().unwrap_or_default();
    ResourceName::new(ResourceKind::Schedule, format!("{tenant}/{id}"))
}

impl Schedules<'_> {
    /// A schedule's rule and first parent; `None` if it does not exist.
    fn timing(&self, name: &ResourceName) -> Result<Option<(Value, Option<ResourceName>)>, Error> {
        let Some(change) = self.changes.get(name) else {
            return Ok(
                native_resources::schedule(self.reader, name)?.map(|(row, _)| {
                    let first = row.spec.rule.parent_ids().first();
                    (
                        json!(rule_out(&row.spec.rule)),
                        first.map(|id| sibling(name, id.as_str())),
                    )
                }),
            );
        };
        let state = if self.is_after {
            &change.after
        } else {
            &change.before
        };
        Ok(state.as_ref().filter(|it| it.foreign.is_none()).map(|it| {
            let spec: Value = serde_json::from_str(&it.spec).unwrap_or_default();
            let first = spec["after_schedules"][0].as_str();
            (spec["rule"].clone(), first.map(|id| sibling(name, id)))
        }))
    }

    /// Follows first parents up to the schedule that has a rule.
    fn source(&mut self, name: &ResourceName) -> Result<Option<TimeSource>, Error> {
        let mut path = BTreeSet::new();
        let mut name = name.clone();
        let source = loop {
            if let Some(known) = self.sources.get(&name) {
                break known.clone();
            }
            // A plan with a cycle is rejected later, by its dry run.
            if !path.insert(name.clone()) {
                break None;
            }
            match self.timing(&name)? {
                Some((_, Some(parent))) => name = parent,
                Some((rule, None)) => break Some((name, json!({"rule": rule}).to_string().into())),
                None => break None,
            }
        };
        self.sources
            .extend(path.into_iter().map(|name| (name, source.clone())));
        Ok(source)
    }
}

/// Lists the managed chained schedules that get other times, if a policy limits their interval.
pub(super) fn find(
    reader: &StateReader<'_>,
    state: &ControlState,
    now: Timestamp,
    collection: &str,
    changes: &[PlannedChange],
) -> Result<Vec<InheritedTimes>, Error> {
    let mut found = Vec::new();
    let mut policies = state.policies.values().flatten();
    if policies.all(|it| it.rules.min_interval.is_none()) {
        return Ok(found);
    }
    // A released schedule keeps running as it is stored.
    let changes: BTreeMap<_, _> = changes
        .iter()
        .filter(|it| it.name.kind == ResourceKind::Schedule && it.action != ChangeAction::Release)
        .map(|it| (&it.name, it))
        .collect();
    let [mut old, mut new] = [false, true].map(|is_after| Schedules {
        reader,
        changes: &changes,
        is_after,
        sources: BTreeMap::new(),
    });
    let mut left: Vec<ResourceName> = changes.keys().copied().cloned().collect();
    let mut seen: BTreeSet<_> = left.iter().cloned().collect();
    while let Some(name) = left.pop() {
        let before = old.source(&name)?;
        let Some(after) = new.source(&name)?.filter(|it| Some(it) != before.as_ref()) else {
            continue;
        };
        if let Some((tenant, id)) = name.schedule()
            && let Some(no) = reader.tenant_numbers.get(&tenant)
        {
            let children = reader
                .followers_of(*no, &id)
                .into_iter()
                .map(|id| sibling(&name, id.as_str()));
            left.extend(children.filter(|child| seen.insert(child.clone())));
        }
        // A schedule that had no times has no interval to shorten.
        if after.0 == name || before.is_none() {
            continue;
        }
        let policies = match (changes.get(&name), reader.registry().resource(&name)?) {
            (Some(change), _) => interval_policies(state, now, collection, change),
            (None, Some(row)) if row.held_until.is_none() => {
                let update = PlannedChange {
                    name: row.name,
                    action: ChangeAction::Update,
                    before: Some(row.desired.clone()),
                    after: Some(row.desired),
                    ..PlannedChange::default()
                };
                interval_policies(state, now, &row.collection, &update)
            }
            _ => continue,
        };
        found.push(InheritedTimes {
            name,
            policies,
            before,
            after,
        });
    }
    Ok(found)
}
