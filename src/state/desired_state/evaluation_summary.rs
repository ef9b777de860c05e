//! Describes a policy evaluation for the audit log: which policy, version and rule allowed or blocked a change.
//!
//! Invariant: the text never quotes a payload, because findings do not.

use punctual_model::control::{Evaluation, PolicyFinding, PolicyVersion, RuleEffect};

/// Maximum number of policy findings listed in one audit record.
const FINDINGS_NAMED: usize = 10;

/// Describes a policy that raised no objection: its name and the rules that it checked.
pub(super) fn passed(policy: &PolicyVersion) -> String {
    let rules = &policy.rules;
    let all = [
        ("require", !rules.require.is_empty()),
        ("min_interval", rules.min_interval.is_some()),
        ("allowed_providers", !rules.allowed_providers.is_empty()),
        ("allowed_names", !rules.allowed_names.is_empty()),
        ("allowed_commands", !rules.allowed_commands.is_empty()),
        ("denied_commands", !rules.denied_commands.is_empty()),
        ("windows", !rules.windows.is_empty()),
        ("max_resources", rules.max_resources.is_some()),
        ("max_changes", rules.max_changes.is_some()),
        ("max_deletes", rules.max_deletes.is_some()),
        ("max_percent", rules.max_percent.is_some()),
        ("max_in_flight", !rules.max_in_flight.is_empty()),
        ("waves", rules.waves.is_some()),
        ("approve_pauses", rules.approve_pauses),
    ];
    let set = all.into_iter().filter(|(_, is_set)| *is_set);
    let names: Vec<_> = set.map(|(name, _)| name).collect();
    let head = format!("policy {} version {}", policy.policy_id, policy.version);
    match names.as_slice() {
        [] => head,
        [name] => format!("{head}, rule {name}"),
        _ => format!("{head}, rules {}", names.join(", ")),
    }
}

fn finding(found: &PolicyFinding) -> String {
    let effect = match found.effect {
        RuleEffect::Deny => "denied",
        RuleEffect::Wait => "delayed",
        RuleEffect::Approval => "approval required",
    };
    let resource = found.resource.as_ref().map(|name| format!("{name}: "));
    format!(
        "{effect} by policy {} version {}, rule {} ({}{})",
        found.policy,
        found.version,
        found.rule,
        resource.unwrap_or_default(),
        found.detail
    )
}

/// Describes an evaluation for the audit log. Returns `None` if no active policy covers the changes.
#[must_use]
pub fn describe(evaluation: &Evaluation) -> Option<String> {
    let mut enforced: Vec<_> = evaluation
        .findings
        .iter()
        .filter(|found| !found.is_shadow)
        .collect();
    enforced.dedup_by(|one, other| one.policy == other.policy && one.rule == other.rule);
    let allowed = evaluation.allowed_by.iter();
    let parts: Vec<_> = enforced
        .into_iter()
        .take(FINDINGS_NAMED)
        .map(finding)
        .chain(allowed.map(|policy| format!("allowed by {policy}")))
        .collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}
