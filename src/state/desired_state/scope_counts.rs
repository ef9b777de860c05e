//! Counts the resources and recent changes in each policy's scope. The caller adds them one at a time, because a whole
//! collection may not fit in memory.

use std::collections::{BTreeMap, BTreeSet};

use super::policy_scope::{covers, selects};
use super::rules::{PolicyInput, in_effect, is_of_member};
use punctual_model::control::{
    ControlState, PlannedChange, PolicyScope, ResourceKind, ResourceName, ResourceSpec,
};

/// The counts that one policy's limits apply to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Resources that the plan does not change.
    pub(super) unchanged: u64,
    pub(super) changes: u64,
    pub(super) deletions: u64,
    /// Changes to resources that were already in the collection.
    pub(super) member_changes: u64,
}

impl Counts {
    pub(super) fn add_change(&mut self, change: &PlannedChange) {
        self.changes += 1;
        self.deletions += u64::from(change.after.is_none());
        self.member_changes += u64::from(is_of_member(change));
    }
}

/// The counts of all policies in effect, without the plan's own changes.
#[derive(Debug, Default)]
pub struct ScopeCounts<'a> {
    collection: &'a str,
    changed: BTreeSet<&'a ResourceName>,
    by_policy: BTreeMap<&'a str, (&'a PolicyScope, Counts)>,
}

impl<'a> ScopeCounts<'a> {
    #[must_use]
    pub fn new(state: &'a ControlState, plan: PolicyInput<'a>) -> Self {
        let policies = state
            .policies
            .values()
            .filter_map(|versions| in_effect(versions, plan.now));
        Self {
            collection: plan.collection,
            changed: plan
                .changes
                .iter()
                .map(|it| it.renamed_from.as_ref().unwrap_or(&it.name))
                .collect(),
            by_policy: policies
                .map(|it| (it.policy_id.as_str(), (&it.scope, Counts::default())))
                .collect(),
        }
    }

    /// Counts a resource of the collection.
    pub fn add_member(&mut self, row: &ResourceSpec) {
        if row.held_until.is_some()
            || row.name.kind == ResourceKind::Policy
            || self.changed.contains(&row.name)
        {
            return;
        }
        for (scope, counts) in self.by_policy.values_mut() {
            counts.unchanged += u64::from(selects(scope, self.collection, &row.name, &row.desired));
        }
    }

    /// Counts a recent change to another resource towards the limits on how much may change at once.
    pub fn add_recent(&mut self, change: &PlannedChange) {
        for (scope, counts) in self.by_policy.values_mut() {
            if covers(scope, self.collection, change) {
                counts.add_change(change);
            }
        }
    }

    pub(super) fn of(&self, policy_id: &str) -> Counts {
        self.by_policy
            .get(policy_id)
            .map(|it| it.1)
            .unwrap_or_default()
    }
}
