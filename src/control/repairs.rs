//! Checks changes to jobs in external schedulers against the policies. Also collects into a plan the automatic
//! *repairs* (resets of a job to its manifest) that wait for approval.
//!
//! Invariant: a repair is counted from the log entry that starts it, and evaluated later. So concurrent workers cannot
//! run more repairs than the policies' limits on changes allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::planning::{PlanSource, create_plan};
use super::stored_resources::{self, SpecAllowance};
use super::{as_leader, grants, inherited_times, native_resources};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::actions::WriteContext;
use punctual_api::request::Call;
use punctual_base::fault::Fault;
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp};
use punctual_manifest::ManifestChecker;
use punctual_model::command::control::{PlanReview, ReviewPlan};
use punctual_model::control::{
    ChangeAction, ChangePlan, ControlState, Evaluation, PlannedChange, ResourceName, RuleEffect,
};
use punctual_model::provider::{BlockedBy, Reconciliation, StepPurpose, StepStatus};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan::PlannerInput;
use punctual_state::desired_state::scope_counts::ScopeCounts;
use punctual_state::desired_state::steps::{self, AUTOMATIC};
use punctual_state::desired_state::{evaluation_summary, plan_status};
use punctual_state::reader::StateReader;
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, v1};

/// Repairs (resets of jobs to their manifests) within this time count together towards a policy's limits, if they have
/// the same author and set of manifests.
const REPAIR_COUNT_WINDOW: Millis = Millis::hours(1);

/// Describes an operation on an external job as a planned change, so that policies can evaluate it.
fn change_of(registry: ResourceRegistry<'_>, row: &Reconciliation) -> Result<PlannedChange, Error> {
    let (operation, desired) = (&row.operation, &row.site.desired);
    let before = match operation.purpose {
        StepPurpose::Repair => Some(desired.clone()),
        _ => registry
            .version(&row.name, operation.resource_version.saturating_sub(1))?
            .map(|old| old.desired),
    };
    Ok(PlannedChange {
        name: row.name.clone(),
        action: operation.action,
        before,
        after: (operation.action != ChangeAction::Delete).then(|| desired.clone()),
        is_repair: operation.repair_at.is_some(),
        ..PlannedChange::default()
    })
}

/// Returns the changes that policies evaluate for an operation. Taking over another owner's job counts as an `adopt`
/// change, in addition to any move or deletion.
fn changes_of(
    registry: ResourceRegistry<'_>,
    row: &Reconciliation,
) -> Result<Vec<PlannedChange>, Error> {
    let change = change_of(registry, row)?;
    if !change.is_repair || !row.subject().takes_over {
        return Ok(vec![change]);
    }
    let adoption = PlannedChange {
        action: ChangeAction::Adopt,
        ..change.clone()
    };
    let own = (change.purpose() != StepPurpose::Repair).then_some(change);
    Ok(own.into_iter().chain([adoption]).collect())
}

fn rows_of<'a>(
    registry: ResourceRegistry<'a>,
    collection: &'a str,
) -> impl Iterator<Item = Result<Reconciliation, Fault>> + 'a {
    stored_resources::each(registry, Some(collection), None).filter_map(move |row| match row {
        Ok(row) if row.desired.foreign.is_none() => None,
        row => row
            .and_then(|it| registry.reconciliation(&it.name))
            .transpose(),
    })
}

fn limits_blast_radius(policies: &ControlState) -> bool {
    let mut rules = policies.policies.values().flatten().map(|it| &it.rules);
    rules.any(|it| {
        it.max_changes
            .or(it.max_deletes)
            .or(it.max_percent)
            .is_some()
    })
}

fn is_held_automatic(row: &Reconciliation) -> bool {
    steps::awaits_approval(row) && row.operation.author == AUTOMATIC && row.quarantine.is_none()
}

/// Builds a plan request for the stored version of each resource, so that the plan changes those that differ from it or
/// whose update failed.
pub(super) fn request(
    registry: ResourceRegistry<'_>,
    rights: &CallerPermissions,
    fix: &wire::FixDrift,
    mut allowance: SpecAllowance,
) -> Result<PlannerInput, Error> {
    let mut wanted = BTreeMap::new();
    for row in stored_resources::each(registry, Some(&fix.collection), None) {
        let row = row?;
        let is_native = row.desired.foreign.is_none();
        // One of Punctual's own objects differs from its manifest only after a forced edit.
        if allowance.skips_unchanged && is_native && row.drift.is_none() {
            continue;
        }
        let is_there = fix
            .provider
            .as_ref()
            .is_none_or(|name| *name == row.desired.provider);
        if is_there && row.held_until.is_none() && grants::can_access_resource(rights, &row) {
            allowance.count(&row.desired.spec)?;
            wanted.insert(row.name, Some(row.desired));
        }
    }
    Ok(PlannerInput {
        collection: fix.collection.clone(),
        wanted,
        is_partial: true,
        ..PlannerInput::default()
    })
}

/// Like [`request`], but only for the jobs whose automatic reset to their manifest waits for approval.
pub(super) fn request_held(
    registry: ResourceRegistry<'_>,
    collection: &str,
    mut allowance: SpecAllowance,
) -> Result<PlannerInput, Error> {
    let mut wanted = BTreeMap::new();
    for row in rows_of(registry, collection) {
        let row = row?;
        if is_held_automatic(&row) {
            allowance.count(&row.site.desired.spec)?;
            wanted.insert(row.name, Some(row.site.desired));
        }
    }
    Ok(PlannerInput {
        collection: collection.to_owned(),
        wanted,
        is_partial: true,
        ..PlannerInput::default()
    })
}

/// Makes a plan require the same approvals as the waiting repairs that it contains. Otherwise, a mass repair could
/// avoid approval by being split into small plans.
pub(super) fn inherit_approvers(
    registry: ResourceRegistry<'_>,
    changes: &[PlannedChange],
    evaluation: &mut Evaluation,
) -> Result<(), Error> {
    for change in changes.iter().filter(|change| change.is_repair) {
        let row = registry
            .reconciliation(&change.name)?
            .filter(steps::awaits_approval);
        let held = row.map(|row| row.operation.evaluation);
        let Some(held) = held.filter(|it| it.policy_version == evaluation.policy_version) else {
            continue;
        };
        for (policy, approvers) in held.required {
            if evaluation
                .required
                .insert(policy.clone(), approvers)
                .is_none()
            {
                let own = held
                    .findings
                    .iter()
                    .filter(|it| it.policy == policy && it.effect == RuleEffect::Approval);
                evaluation.findings.extend(own.cloned());
                let passed = format!("policy {policy} ");
                evaluation
                    .allowed_by
                    .retain(|text| !text.starts_with(&passed));
            }
        }
    }
    evaluation.findings.sort();
    evaluation.findings.truncate(limits::FINDINGS.longest());
    Ok(())
}

/// Returns instructions for the user about an operation that waits for approval.
pub(super) fn advice(row: &Reconciliation) -> String {
    let (operation, name) = (&row.operation, &row.name);
    let names = Vec::from_iter(operation.evaluation.required.keys().cloned()).join(", ");
    match operation.repair_at {
        None => format!(
            "a newer policy ({names}) requires approval: run `punctual resource approve {name}`, or roll back"
        ),
        Some(_) if operation.author == AUTOMATIC => format!(
            "policy {names} requires approval of the automatic repair: approve and apply its plan (`punctual plans list -c {}`)",
            row.collection
        ),
        Some(_) => format!(
            "policy {names} requires approval of the repair: ask its approvers to run `punctual resource approve {name}`"
        ),
    }
}

/// Shows in `health` how the policies will block an operation that no worker has reported on yet.
pub(crate) fn preview(
    mut row: Reconciliation,
    evaluation: Evaluation,
    health: &mut v1::ResourceHealth,
) {
    row.operation.evaluation = evaluation;
    let (evaluation, missing) = (
        &row.operation.evaluation,
        steps::approvals_missing(&row.operation),
    );
    let may_block = row.operation.purpose != StepPurpose::Undo;
    let (blocked, action) = if may_block && plan_status::has_effect(evaluation, RuleEffect::Deny) {
        (
            BlockedBy::PolicyRecheck,
            evaluation_summary::describe(evaluation),
        )
    } else if missing > 0 {
        (BlockedBy::Approval, Some(advice(&row)))
    } else if may_block && plan_status::has_effect(evaluation, RuleEffect::Wait) {
        (BlockedBy::Window, evaluation_summary::describe(evaluation))
    } else {
        return;
    };
    if let Some(operation) = &mut health.operation {
        (operation.status, operation.blocked) = (StepStatus::Blocked, Some(blocked));
        (operation.approvals_missing, health.action) = (missing, action);
    }
}

/// Evaluates the policies again if the resource has an unfinished operation whose evaluation is out of date. Returns
/// the resource's state and the new result.
pub(crate) async fn evaluate_operation(
    api: &Arc<Api>,
    call: &Call,
    name: &ResourceName,
) -> Result<Option<(Reconciliation, Evaluation)>, Error> {
    let checker = native_resources::checker(api, api.leader.now())?;
    let (row, policies, changes) = {
        let reader = api.state(call);
        let registry = reader.registry();
        let Some(row) = registry
            .reconciliation(name)?
            .filter(|row| row.step().is_some())
        else {
            return Ok(None);
        };
        let policies = registry.state()?;
        if plan_status::is_current(&row.operation.evaluation, &policies, checker.now) {
            return Ok(None);
        }
        let changes = changes_of(registry, &row)?;
        (row, policies, changes)
    };
    if row.operation.repair_at.is_none() || !limits_blast_radius(&policies) {
        let evaluation =
            checker.evaluate_policies(&policies, &row.collection, &changes, &[], |_| Ok(()))?;
        return Ok(Some((row, evaluation)));
    }
    api.long_read(move |api| {
        let (view, ..) = api.replica.view();
        let registry = ResourceRegistry(view.as_ref());
        let evaluation =
            checker.evaluate_policies(&policies, &row.collection, &changes, &[], |counts| {
                count_members(registry, &row.collection, counts)?;
                for other in rows_of(registry, &row.collection) {
                    let other = other?;
                    let is_recent =
                        |at| other.step().is_some() || checker.now.since(at) < REPAIR_COUNT_WINDOW;
                    if other.name != row.name
                        && other.operation.author == row.operation.author
                        && other.operation.repair_at.is_some_and(is_recent)
                    {
                        counts.add_recent(&change_of(registry, &other)?);
                    }
                }
                Ok(())
            })?;
        Ok(Some((row, evaluation)))
    })
    .await
}

/// Updates the plans that ask for approval to reset external jobs to their manifests, after a worker's report. A
/// failure is only logged, because the next scan tries again.
pub(super) async fn plan_held_repairs(api: &Arc<Api>, call: &Call, after: RepairPlanTrigger) {
    let has_policies = api
        .state(call)
        .registry()
        .state()
        .is_ok_and(|it| !it.policies.is_empty());
    if call.dry_run.is_some() || !has_policies {
        return;
    }
    let (call, waits_for_others) = (as_leader(call), matches!(after, RepairPlanTrigger::Step(_)));
    let collections = api.long_read(move |api| {
        after.collections(
            ResourceRegistry(api.replica.view().0.as_ref()),
            api.leader.now(),
        )
    });
    for collection in collections.await.unwrap_or_default() {
        if let Err(error) = plan_held(api, &call, collection.clone(), waits_for_others).await {
            tracing::warn!(
                collection,
                error = error.detail,
                "no plan could be created for the automatic repairs that wait for approval"
            );
        }
    }
}

async fn plan_held(
    api: &Arc<Api>,
    call: &Call,
    collection: String,
    waits_for_others: bool,
) -> Result<(), Error> {
    let _turn = api.locks.hold(format!("repairs {collection}")).await;
    let name = collection.clone();
    let survey = api.long_read(move |api| {
        let (view, ..) = api.replica.view();
        RepairPlanStatus::of(api, ResourceRegistry(view.as_ref()), &name)
    });
    let RepairPlanStatus {
        has_unevaluated,
        needs_plan,
        outdated,
    } = survey.await?;
    if has_unevaluated && waits_for_others {
        return Ok(());
    }
    let mut newest = String::new();
    if needs_plan {
        newest = create_plan(api, call, PlanSource::HeldRepairs(collection))
            .await?
            .plan_hash;
    }
    for (hash, name) in outdated.into_iter().filter(|(hash, _)| *hash != newest) {
        let command = ReviewPlan {
            hash,
            review: PlanReview::Stale(name),
        };
        let _unless_it_has_ended = api
            .submit(call, &WriteContext::unkeyed(None), command.into())
            .await?;
    }
    Ok(())
}

/// An event that may have changed which repairs wait for approval.
pub(super) enum RepairPlanTrigger {
    /// An automatic repair of a job in this set of manifests was checked against the policies.
    Step(String),
    /// The jobs of this external scheduler were listed.
    Scan(String),
}

impl RepairPlanTrigger {
    fn collections(
        self,
        registry: ResourceRegistry<'_>,
        now: Timestamp,
    ) -> Result<BTreeSet<String>, Error> {
        let provider = match self {
            Self::Step(collection) => return Ok([collection].into()),
            Self::Scan(provider) => provider,
        };
        let mut found = BTreeSet::new();
        for name in registry
            .external_names(&provider)?
            .into_iter()
            .filter_map(|it| it.resource)
        {
            found.extend(
                registry
                    .reconciliation(&name)?
                    .filter(is_held_automatic)
                    .map(|row| row.collection),
            );
        }
        let plans = registry.plans()?.into_iter();
        let waiting = plans.filter(|plan| is_untouched(plan, now));
        found.extend(waiting.map(|plan| plan.frozen.collection));
        Ok(found)
    }
}

/// Whether `plan` is an open plan of automatic repairs that nobody has approved or started.
fn is_untouched(plan: &ChangePlan, now: Timestamp) -> bool {
    plan.author.by == AUTOMATIC
        && plan.applied == 0
        && plan.approvals.is_empty()
        && plan_status::closed(plan, now).is_none()
}

/// The result of comparing a collection's unapproved repairs with its existing plans.
struct RepairPlanStatus {
    /// Whether some automatic repairs are not evaluated yet, and so may soon need approval too.
    has_unevaluated: bool,
    needs_plan: bool,
    /// Hashes of the plans that cover an outdated set of repairs, each with the name of one of its resources.
    outdated: Vec<(String, ResourceName)>,
}

impl RepairPlanStatus {
    fn of(api: &Api, registry: ResourceRegistry<'_>, collection: &str) -> Result<Self, Error> {
        let (now, policies) = (api.leader.now(), registry.state()?);
        let (mut held, mut has_unevaluated) = (Vec::new(), false);
        for row in rows_of(registry, collection) {
            let row = row?;
            has_unevaluated |= row.step().is_some()
                && row.operation.author == AUTOMATIC
                && !plan_status::is_current(&row.operation.evaluation, &policies, now);
            held.extend(is_held_automatic(&row).then_some(row.name));
        }
        let mut survey = Self {
            has_unevaluated,
            needs_plan: !held.is_empty(),
            outdated: Vec::new(),
        };
        for plan in registry
            .plans()?
            .into_iter()
            .filter(|it| it.frozen.collection == collection)
        {
            let stands = plan.rejected.is_some() || plan_status::closed(&plan, now).is_none();
            let is_same_size = plan.frozen.change_count() as usize == held.len();
            if !(is_untouched(&plan, now) || (stands && is_same_size)) {
                continue;
            }
            // The definitions are not compared, and can have 32 MiB.
            let outline = |change| PlannedChange {
                before: None,
                after: None,
                ..change
            };
            let changes: Vec<_> = stored_resources::changes(registry, &plan, 0)
                .map(|it| it.map(outline))
                .collect::<Result<_, _>>()?;
            let is_same = changes.iter().all(|it| it.is_repair)
                && changes.iter().map(|it| &it.name).eq(&held);
            if is_same
                && registry
                    .first_stale(&api.replica.memory(), &changes)?
                    .is_none()
            {
                survey.needs_plan = false;
            } else if let Some(first) = changes.first().filter(|_| is_untouched(&plan, now)) {
                survey
                    .outdated
                    .push((plan.frozen.hash.clone(), first.name.clone()));
            }
        }
        Ok(survey)
    }
}

/// Evaluates the policies in `state` for changes to one named set of manifests.
pub(crate) fn evaluate(
    checker: &ManifestChecker,
    reader: &StateReader<'_>,
    state: &ControlState,
    collection: &str,
    changes: &[PlannedChange],
) -> Result<Evaluation, Error> {
    let registry = reader.registry();
    let inherited = inherited_times::find(reader, state, checker.now, collection, changes)?;
    let mut evaluation =
        checker.evaluate_policies(state, collection, changes, &inherited, |counts| {
            count_members(registry, collection, counts)
        })?;
    inherit_approvers(registry, changes, &mut evaluation)?;
    Ok(evaluation)
}

fn count_members(
    registry: ResourceRegistry<'_>,
    collection: &str,
    counts: &mut ScopeCounts<'_>,
) -> Result<(), Error> {
    for row in stored_resources::outlines(registry, collection) {
        counts.add_member(&row?);
    }
    Ok(())
}
