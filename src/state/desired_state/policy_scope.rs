//! Decides which resources and changes fall within a policy's scope, using glob patterns.

use crate::desired_state::{document, drift};
use punctual_model::control::{
    ChangeAction, DesiredState, PlannedChange, PolicyScope, PolicyVersion, ResourceKind,
    ResourceName, StepPurpose,
};

/// Matches `text` against a pattern in which only `*` is special. No library is used, because the state machine depends
/// on this behaviour never changing.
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

/// Whether `text` matches any of the patterns. An empty list allows everything.
pub(crate) fn allows(patterns: &[String], text: Option<&str>) -> bool {
    patterns.is_empty()
        || text.is_some_and(|text| patterns.iter().any(|pattern| glob(pattern, text)))
}

/// Whether a resource in this state is in the policy's scope, regardless of the kind of change.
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
        // An unreadable definition counts as in scope, so that the policy denies it.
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

/// Whether a change is in the policy's scope. Both the old and the new state count, so a change cannot escape a policy
/// by removing a label. A release also counts as a deletion, because a released object can be deleted directly.
pub(crate) fn covers(scope: &PolicyScope, collection: &str, change: &PlannedChange) -> bool {
    let mut states = change.before.iter().chain(&change.after);
    (selects_action(scope, change.action, change.purpose())
        || change.action == ChangeAction::Release && selects_deletions(scope))
        && states.any(|state| selects(scope, collection, &change.name, state))
}

fn selects_action(scope: &PolicyScope, action: ChangeAction, purpose: StepPurpose) -> bool {
    (scope.actions.is_empty() || scope.actions.contains(&action))
        && (scope.operations.is_empty() || scope.operations.contains(&purpose))
}

pub(crate) fn selects_deletions(scope: &PolicyScope) -> bool {
    selects_action(scope, ChangeAction::Delete, StepPurpose::Delete)
}

/// Whether a managed resource is in scope and `matters` before the change, but not after it.
fn ceases(
    scope: &PolicyScope,
    collection: &str,
    change: &PlannedChange,
    matters: fn(&DesiredState) -> bool,
) -> bool {
    let holds = |state| matters(state) && selects(scope, collection, &change.name, state);
    !change.is_repair
        && !matches!(change.action, ChangeAction::Adopt | ChangeAction::Restore)
        && change.before.iter().any(holds)
        && !change.after.iter().any(holds)
}

/// Whether a change takes a resource out of the scope, so that the policy would not see what happens to it next.
pub(crate) fn leaves(scope: &PolicyScope, collection: &str, change: &PlannedChange) -> bool {
    ceases(scope, collection, change, |_| true)
}

/// Whether a change disables a schedule in scope, or makes it possible to pause it directly.
pub(crate) fn pauses(scope: &PolicyScope, collection: &str, change: &PlannedChange) -> bool {
    change.name.kind == ResourceKind::Schedule
        && (leaves(scope, collection, change)
            || ceases(scope, collection, change, drift::is_enabled))
}

pub(crate) fn is_itself(policy: &PolicyVersion, change: &PlannedChange) -> bool {
    change.name.kind == ResourceKind::Policy && change.name.name == policy.policy_id
}
