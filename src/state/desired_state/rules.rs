//! Evaluates the control plane's policies against a plan's changes.
//!
//! Invariants:
//! 1. A change that cannot be evaluated is denied.
//! 2. A change to a policy may need approval but is never denied, so no policy can prevent its own replacement.
//! 3. The result does not depend on how much of the plan has been applied.

use std::sync::Arc;

use serde_json::Value;

use crate::desired_state::policy_scope::{
    allows, covers, is_itself, leaves, pauses, selects, selects_deletions,
};
use crate::desired_state::scope_counts::{Counts, ScopeCounts};
use crate::desired_state::{document, evaluation_summary};
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp, duration};
use punctual_model::control::{
    Approvers, ChangeAction, ChangeWindow, ControlState, DesiredState, Evaluation, PlannedChange,
    PolicyFinding, PolicyRules, PolicyStatus, PolicyVersion, ResourceKind, ResourceName,
    ResourceSpec, RuleEffect, StepPurpose,
};

/// Minimum number of resources in scope for `max_percent` to apply.
const PERCENT_FROM: u64 = 10;
const ENGINE_ERROR: &str = "engine_error";

/// The policy calculations that need time zone data. Errors are messages that explain the failure.
pub trait PolicyTimeCalculator {
    /// Returns the shortest time between two occurrences of a schedule, or `None` if it has fewer than two.
    fn shortest_interval(
        &mut self,
        name: &ResourceName,
        spec: &str,
    ) -> Result<Option<Millis>, String>;

    /// Returns the first time after `after` at which the change window opens.
    fn opening(
        &mut self,
        window: &ChangeWindow,
        after: Timestamp,
    ) -> Result<Option<Timestamp>, String>;
}

/// The planned changes that policies are evaluated against, with their collection.
#[derive(Clone, Copy, Debug)]
pub struct PolicyInput<'a> {
    pub collection: &'a str,
    pub changes: &'a [PlannedChange],
    pub inherited: &'a [InheritedTimes],
    pub now: Timestamp,
}

/// A schedule that has a rule, and a definition with only that rule.
pub type TimeSource = (ResourceName, Arc<str>);

/// A chained schedule that gets other times through a plan.
#[derive(Debug)]
pub struct InheritedTimes {
    pub name: ResourceName,
    /// The ids of the policies that limit its interval.
    pub policies: Vec<String>,
    /// `None` if it had no times.
    pub before: Option<TimeSource>,
    pub after: TimeSource,
}

/// Returns the ids of the policies that have a `min_interval` and cover `change`.
#[must_use]
pub fn interval_policies(
    state: &ControlState,
    now: Timestamp,
    collection: &str,
    change: &PlannedChange,
) -> Vec<String> {
    let all = state
        .policies
        .values()
        .filter_map(|versions| in_effect(versions, now));
    all.filter(|it| it.rules.min_interval.is_some() && covers(&it.scope, collection, change))
        .map(|it| it.policy_id.clone())
        .collect()
}

/// Returns the version of a policy that is in effect at `now`.
#[must_use]
pub fn in_effect(versions: &[PolicyVersion], now: Timestamp) -> Option<&PolicyVersion> {
    versions.iter().rfind(|version| version.effective_at <= now)
}

/// Returns an enforced policy that allows this schedule to be paused only by an approved plan.
pub(crate) fn guarding_pause<'a>(
    state: &'a ControlState,
    row: &ResourceSpec,
    now: Timestamp,
) -> Option<&'a PolicyVersion> {
    let all = state.policies.values();
    all.filter_map(|versions| in_effect(versions, now))
        .find(|policy| {
            policy.status == PolicyStatus::Active
                && policy.rules.approve_pauses
                && selects(&policy.scope, &row.collection, &row.name, &row.desired)
        })
}

/// Evaluates a plan. `others` counts the rest of its collection.
pub fn evaluate(
    state: &ControlState,
    subject: PolicyInput<'_>,
    others: &ScopeCounts<'_>,
    times: &mut dyn PolicyTimeCalculator,
) -> Evaluation {
    let coming = state
        .policies
        .values()
        .flatten()
        .map(|policy| policy.effective_at);
    let mut evaluation = Evaluation {
        policy_version: state.policy_version,
        valid_until: coming.filter(|at| *at > subject.now).min(),
        ..Evaluation::default()
    };
    for policy in state
        .policies
        .values()
        .filter_map(|versions| in_effect(versions, subject.now))
    {
        if matches!(policy.status, PolicyStatus::Active | PolicyStatus::Shadow) {
            PolicyEvaluator {
                policy,
                subject,
                others: others.of(&policy.policy_id),
                has_findings: false,
                evaluation: &mut evaluation,
            }
            .plan(times);
        }
    }
    evaluation
}

struct PolicyEvaluator<'a> {
    policy: &'a PolicyVersion,
    subject: PolicyInput<'a>,
    others: Counts,
    has_findings: bool,
    evaluation: &'a mut Evaluation,
}

impl PolicyEvaluator<'_> {
    fn add_finding(
        &mut self,
        effect: RuleEffect,
        rule: &str,
        resource: Option<&ResourceName>,
        detail: String,
    ) {
        let finding = PolicyFinding {
            is_shadow: self.policy.status == PolicyStatus::Shadow,
            effect,
            policy: self.policy.policy_id.clone(),
            version: self.policy.version,
            rule: rule.to_owned(),
            resource: resource.cloned(),
            detail,
        };
        self.has_findings = true;
        let findings = &mut self.evaluation.findings;
        findings.insert(findings.partition_point(|other| *other < finding), finding);
        findings.truncate(limits::FINDINGS.longest());
    }

    fn plan(&mut self, times: &mut dyn PolicyTimeCalculator) {
        let (policy, subject) = (self.policy, self.subject);
        let covered = subject
            .changes
            .iter()
            .filter(|change| covers(&policy.scope, subject.collection, change));
        let (policies, changes): (Vec<_>, Vec<_>) =
            covered.partition(|change| change.name.kind == ResourceKind::Policy);
        for change in &changes {
            let Some(after) = &change.after else { continue };
            let mut broken = broken_rules(&policy.rules, &change.name, after);
            broken.extend(too_often(&policy.rules, &change.name, after, times));
            for (rule, detail) in broken {
                self.add_finding(RuleEffect::Deny, rule, Some(&change.name), detail);
            }
        }
        self.inherited_intervals(times);
        let is_over = !changes.is_empty() && self.limits(&changes);
        if !changes.is_empty()
            && let Err(why) = self.windows(times)
        {
            self.add_finding(RuleEffect::Deny, ENGINE_ERROR, None, why);
        }
        let is_covered = !changes.is_empty() || !policies.is_empty();
        // Drift repairs that change more resources at once than the policy allows need approval, even if the policy
        // names no approvers. So do pauses.
        let is_mass_repair = is_over && are_repairs(&changes);
        let anyone = (is_mass_repair || policy.rules.approve_pauses).then(|| Approvers {
            count: 1,
            expires_after: Millis::days(1),
            ..Approvers::default()
        });
        if let Some(approvers) = policy.rules.approvers.as_ref().or(anyone.as_ref()) {
            let escapes = |change| leaves(&policy.scope, subject.collection, change);
            let is_asked = match &policy.rules.approvers {
                None => is_mass_repair,
                Some(named) if named.only_over_limits => is_over,
                // Otherwise one plan could change a resource's class or labels, and the next delete it without approval.
                Some(_) => {
                    is_covered
                        || selects_deletions(&policy.scope) && subject.changes.iter().any(escapes)
                }
            };
            self.approvers(approvers, is_asked);
        }
        if policy.status != PolicyStatus::Active {
            return;
        }
        if changes.iter().any(|change| change.reaches_provider()) {
            let own = policy.rules.waves.map(|it| (it, policy.policy_id.clone()));
            self.evaluation.waves = own.into_iter().chain(self.evaluation.waves.take()).min();
        }
        if is_covered && !self.has_findings {
            self.evaluation
                .allowed_by
                .push(evaluation_summary::passed(policy));
        }
    }

    /// A chain that already runs too often can still be edited, as long as its interval does not get shorter.
    fn inherited_intervals(&mut self, times: &mut dyn PolicyTimeCalculator) {
        let policy = self.policy;
        let Some(min) = policy.rules.min_interval else {
            return;
        };
        for child in self
            .subject
            .inherited
            .iter()
            .filter(|it| it.policies.contains(&policy.policy_id))
        {
            let mut interval = |(name, spec): &TimeSource| times.shortest_interval(name, spec);
            let before = child.before.as_ref().and_then(|it| interval(it).ok()?);
            let (rule, detail) = match interval(&child.after) {
                Ok(Some(found)) if found < before.unwrap_or(min).min(min) => {
                    let [found, min] = [found, min].map(duration::format);
                    let source = &child.after.0.name;
                    (
                        "min_interval",
                        format!(
                            "the schedule would inherit runs that are only {found} apart from {source}; the policy's minimum is {min}"
                        ),
                    )
                }
                Ok(_) => continue,
                Err(why) => (ENGINE_ERROR, why),
            };
            self.add_finding(RuleEffect::Deny, rule, Some(&child.name), detail);
        }
    }

    fn approvers(&mut self, approvers: &Approvers, is_asked: bool) {
        let (policy, subject) = (self.policy, self.subject);
        let is_pause = |change| pauses(&policy.scope, subject.collection, change);
        let has_pause = policy.rules.approve_pauses && subject.changes.iter().any(is_pause);
        if is_asked
            || has_pause
            || subject
                .changes
                .iter()
                .any(|change| is_itself(policy, change))
        {
            self.add_finding(
                RuleEffect::Approval,
                if has_pause {
                    "approve_pauses"
                } else {
                    "approvers"
                },
                None,
                format!("{} of its approvers must approve", approvers.count),
            );
            if policy.status == PolicyStatus::Active {
                self.evaluation
                    .required
                    .insert(policy.policy_id.clone(), approvers.clone());
            }
        }
    }

    /// Counts the resources in the policy's scope before and after the plan.
    fn totals(&self) -> (u64, u64) {
        let PolicyInput {
            collection,
            changes,
            ..
        } = self.subject;
        let count = |name: &ResourceName, state: Option<&DesiredState>| {
            let is_selected = |state| selects(&self.policy.scope, collection, name, state);
            u64::from(name.kind != ResourceKind::Policy && state.is_some_and(is_selected))
        };
        let others = self.others.unchanged;
        changes
            .iter()
            .fold((others, others), |(before, after), change| {
                let old = change.before.as_ref().filter(|_| is_of_member(change));
                (
                    before + count(&change.name, old),
                    after + count(&change.name, change.after.as_ref()),
                )
            })
    }

    /// Checks the resource quota and the limits on a plan's size (its blast radius). Returns whether the blast radius
    /// is exceeded.
    fn limits(&mut self, changes: &[&PlannedChange]) -> bool {
        let rules = &self.policy.rules;
        let (before, after) = self.totals();
        // A collection that is over its quota may still be edited, and shrink.
        if let Some(max) = rules.max_resources.filter(|max| after > before.max(*max)) {
            let detail = format!(
                "the collection would have {after} resources in the policy's scope; the maximum is {max}"
            );
            self.add_finding(RuleEffect::Deny, "max_resources", None, detail);
        }
        let mut counts = self.others;
        for change in changes {
            counts.add_change(change);
        }
        let percent = match before < PERCENT_FROM {
            true => 0,
            false => (counts.member_changes * 100).div_ceil(before).min(100),
        };
        let effect = match &rules.approvers {
            Some(approvers) if approvers.only_over_limits => RuleEffect::Approval,
            _ if are_repairs(changes) => RuleEffect::Approval,
            _ => RuleEffect::Deny,
        };
        let mut is_over = false;
        for (rule, max, found, what) in [
            ("max_changes", rules.max_changes, counts.changes, " changes"),
            (
                "max_deletes",
                rules.max_deletes,
                counts.deletions,
                " deletions",
            ),
            (
                "max_percent",
                rules.max_percent,
                percent,
                "% of the collection changes",
            ),
        ] {
            if let Some(max) = max.filter(|max| found > *max) {
                self.add_finding(
                    effect,
                    rule,
                    None,
                    format!("{found}{what}; the maximum for one plan is {max}"),
                );
                is_over = true;
            }
        }
        is_over
    }

    fn windows(&mut self, times: &mut dyn PolicyTimeCalculator) -> Result<(), String> {
        let (windows, now) = (&self.policy.rules.windows, self.subject.now);
        let (mut closes, mut opens) = (None, None);
        for window in windows {
            match times.opening(window, now.minus(window.duration))? {
                Some(at) if at <= now => closes = closes.max(Some(at.plus(window.duration))),
                at => opens = at.into_iter().chain(opens).min(),
            }
        }
        if !windows.is_empty() && closes.is_none() {
            let next = opens.map_or("the policy has no future window".to_owned(), |at| {
                format!("the next window opens at {}", at.shown())
            });
            self.add_finding(
                RuleEffect::Wait,
                "windows",
                None,
                format!("no change window is open; {next}"),
            );
        }
        let until = &mut self.evaluation.valid_until;
        *until = closes.or(opens).into_iter().chain(*until).min();
        Ok(())
    }
}

fn are_repairs(changes: &[&PlannedChange]) -> bool {
    changes
        .iter()
        .all(|change| change.purpose() == StepPurpose::Repair)
}

pub(super) const fn is_of_member(change: &PlannedChange) -> bool {
    matches!(
        change.action,
        ChangeAction::Update | ChangeAction::Delete | ChangeAction::Release
    )
}

/// The name of a violated rule, and a description of the violation.
type RuleViolation = (&'static str, String);

fn too_often(
    rules: &PolicyRules,
    name: &ResourceName,
    state: &DesiredState,
    times: &mut dyn PolicyTimeCalculator,
) -> Option<RuleViolation> {
    let min = rules
        .min_interval
        .filter(|_| name.kind == ResourceKind::Schedule)?;
    match times.shortest_interval(name, &state.spec) {
        Ok(found) => {
            let [found, min] = [found.filter(|found| *found < min)?, min].map(duration::format);
            Some((
                "min_interval",
                format!(
                    "the schedule has runs that are only {found} apart; the policy's minimum is {min}"
                ),
            ))
        }
        Err(why) => Some((ENGINE_ERROR, why)),
    }
}

/// Checks the rules that depend only on a resource's definition, and returns the violations.
pub(crate) fn broken_rules(
    rules: &PolicyRules,
    name: &ResourceName,
    state: &DesiredState,
) -> Vec<RuleViolation> {
    let document = document::of(state);
    if !document["spec"].is_object() {
        return vec![(
            ENGINE_ERROR,
            "the resource's definition cannot be read".to_owned(),
        )];
    }
    let missing = rules
        .require
        .iter()
        .filter(|path| document::field(&document, path).is_null());
    let mut broken: Vec<_> = missing
        .map(|path| ("require", format!("set {path}")))
        .collect();
    let commands = commands(&document["spec"]);
    let is_allowed = commands
        .iter()
        .all(|text| allows(&rules.allowed_commands, Some(text)));
    let denied = &rules.denied_commands;
    let is_denied = !denied.is_empty() && commands.iter().any(|text| allows(denied, Some(text)));
    for (holds, rule, detail) in [
        (
            allows(&rules.allowed_providers, Some(&state.provider)),
            "allowed_providers",
            "the resource's provider is not among those that the policy allows",
        ),
        (
            allows(&rules.allowed_names, Some(&name.name)),
            "allowed_names",
            "the resource's name matches no pattern that the policy allows",
        ),
        (
            is_allowed,
            "allowed_commands",
            "the job's command or URL matches no pattern that the policy allows",
        ),
        (
            !is_denied,
            "denied_commands",
            "the job's command or URL matches a pattern that the policy denies",
        ),
    ] {
        if !holds {
            broken.push((rule, detail.to_owned()));
        }
    }
    broken
}

/// Extracts the commands, SQL and URLs that a schedule's job uses.
fn commands(spec: &Value) -> Vec<String> {
    let payload = &spec["payload"];
    // Workers also accept the payload as an array of positional fields, so check that form too.
    let argv = [&payload["argv"], &payload[0], &spec["command"]["argv"]]
        .into_iter()
        .filter_map(Value::as_array);
    let argv = argv.map(|words| {
        words
            .iter()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(" ")
    });
    let texts = [
        &payload["shell"],
        &payload[1],
        &payload["http"]["url"],
        &spec["http"]["url"],
        &spec["sql"],
        &spec["command"],
        &spec["command"]["shell"],
    ];
    texts
        .into_iter()
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .chain(argv)
        .collect()
}
