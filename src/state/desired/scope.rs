//! Globs, and what a policy is about.

use crate::desired::document;
use punctual_model::control::{
    DesiredState, PlannedChange, PolicyScope, PolicyVersion, ResourceKind, ResourceName,
};

/// `*` stands for any text, and nothing else is special. Not a library's: apply uses it, so it must never change.
pub(crate) fn glob(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split('*');
    let Some(rest) = pieces.next().and_then(|first| text.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = pieces.next_back() else {
        return rest.is_empty();
    };
    let rest = pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// An empty list allows everything.
pub(crate) fn allows(patterns: &[String], text: Option<&str>) -> bool {
    patterns.is_empty()
        || text.is_some_and(|text| patterns.iter().any(|pattern| glob(pattern, text)))
}

/// Whether a resource in this state is in scope, whatever is done to it.
pub(crate) fn selects(
    scope: &PolicyScope,
    collection: &str,
    name: &ResourceName,
    state: &DesiredState,
) -> bool {
    let has_labels = || {
        let spec = &document::of(state)["spec"];
        let has = |(label, pattern): (&String, &String)| {
            spec["labels"][label]
                .as_str()
                .is_some_and(|text| glob(pattern, text))
        };
        // What cannot be read is in scope, and is denied there.
        spec.is_null() || scope.labels.iter().all(has)
    };
    allows(&scope.collections, Some(collection))
        && allows(&scope.tenants, name.tenant())
        && (scope.kinds.is_empty() || scope.kinds.contains(&name.kind))
        && allows(&scope.classes, state.class.as_deref())
        && allows(&scope.regions, state.region.as_deref())
        && allows(&scope.providers, Some(&state.provider))
        && (scope.labels.is_empty() || has_labels())
}

/// The state before counts as the one after does, so that no change escapes a policy by dropping a label.
pub(crate) fn covers(scope: &PolicyScope, collection: &str, change: &PlannedChange) -> bool {
    let mut states = change.before.iter().chain(&change.after);
    (scope.actions.is_empty() || scope.actions.contains(&change.action))
        && (scope.operations.is_empty() || scope.operations.contains(&change.purpose()))
        && states.any(|state| selects(scope, collection, &change.name, state))
}

pub(crate) fn is_itself(policy: &PolicyVersion, change: &PlannedChange) -> bool {
    change.name.kind == ResourceKind::Policy && change.name.name == policy.policy_id
}
