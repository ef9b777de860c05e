//! Counts resources by health: for the whole control plane, for each collection, and for each plan. These functions
//! read whole collections, so call them from a blocking thread.
//!
//! Invariant: every count is based on [`HealthReader::health`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::concerns::{AWAITING_APPROVAL, Findings, UNFINISHED};
use super::health::HealthReader;
use super::{responses, stored_resources};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::request::Call;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::control::{
    ChangePlan, Evaluation, PlanStatus, ResourceName, ResourceSpec, RuleEffect, plan_id,
};
use punctual_model::provider::{DriftClass, StepPurpose};
use punctual_state::desired_state::plan_status;
use punctual_state::dry_run::DryRunState;
use punctual_state::reader::StateReader;
use punctual_validate::problem::Error;
use punctual_wire::v1::{ControlSummary, ResourceHealth};
use punctual_wire::{Severity, SyncState, health_state, limits, v1};

/// A partly applied plan counts as unfinished after this long without progress. `apply` makes several steps a second.
const STALLED: Millis = Millis::secs(10);

/// Every value of a resource's `health`.
pub(crate) fn health_states() -> impl Iterator<Item = &'static str> {
    let sync = SyncState::ALL.iter().map(|state| state.as_str());
    sync.chain(health_state::ALL)
}

fn count_denial(summary: &mut v1::ControlSummary, evaluation: &Evaluation) {
    if let Some(finding) = evaluation
        .findings
        .first()
        .filter(|_| plan_status::has_effect(evaluation, RuleEffect::Deny))
    {
        *summary.denials.entry(finding.rule.clone()).or_default() += 1;
    }
}

/// Finds a resource that has changed since `plan` was made, which makes the plan stale. The plan's stored status cannot
/// tell this, because the status changes to "stale" only when somebody tries to approve or apply the plan.
fn overtaken_by(
    reader: &StateReader<'_>,
    plan: &ChangePlan,
) -> Result<Option<ResourceName>, Error> {
    let registry = reader.registry();
    for change in stored_resources::changes(registry, plan, plan.applied) {
        if let Some(name) = registry.first_stale(reader, &[change?])? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

impl HealthReader<'_> {
    fn age(&self, oldest: &mut u64, since: Timestamp) {
        *oldest = self.now.since(since).0.max(*oldest);
    }

    fn count_resource(
        &self,
        summary: &mut ControlSummary,
        spec: &ResourceSpec,
        health: &ResourceHealth,
    ) -> Result<(), Error> {
        let own = summary.collections.entry(spec.collection.clone());
        let own = own.or_default();
        for counts in [&mut summary.resources, &mut own.resources] {
            *counts.entry(health.state().to_owned()).or_default() += 1;
        }
        let drift = health.drift.as_ref();
        if let Some(drift) = drift.filter(|drift| drift.class != DriftClass::Ignore) {
            self.age(&mut summary.drift_age_ms, drift.since.0.logged());
            self.age(&mut own.drift_age_ms, drift.since.0.logged());
        }
        if health.sync != SyncState::InSync
            && let Some(row) = self.reader.registry().reconciliation(&spec.name)?
            && row.step().is_some()
            && row.operation.due_at <= self.now
        {
            summary.backlog += 1;
            self.age(&mut summary.backlog_age_ms, row.operation.due_at);
            let sent_at = row.may_have_applied.map_or(self.now, |sent| sent.at);
            self.age(&mut summary.unknown_age_ms, sent_at);
            count_denial(summary, &row.operation.evaluation);
        }
        Ok(())
    }

    /// Whether a plan stopped half way, and no later plan has taken over its remaining changes.
    fn is_unfinished(&self, plan: &ChangePlan) -> Result<bool, Error> {
        if plan.applied == 0 || plan_status::closed(plan, self.now).is_some() {
            return Ok(false);
        }
        let registry = self.reader.registry();
        let rest = registry.part_from(plan, plan.applied)?;
        if registry.first_stale(self.reader, &rest)?.is_some() {
            return Ok(false);
        }
        let last = registry.part_from(plan, plan.applied - 1)?;
        let last = last.first().map(|change| registry.resource(&change.name));
        let last = last.transpose()?.flatten();
        let progress_at = last.map_or(plan.author.at, |row| row.updated.at);
        Ok(self.now.since(progress_at) >= STALLED)
    }

    fn count_plan(
        &self,
        all: &mut ControlSummary,
        findings: &mut Findings,
        plan: &ChangePlan,
    ) -> Result<(), Error> {
        // Derive the latest planning time from the expiry, because planning again does not update `author.at`.
        let planned_at = plan.expires_at.minus(Millis(limits::PLAN_LIFE_MS.max));
        match plan_status::status(plan, self.now) {
            PlanStatus::AwaitingApproval if overtaken_by(self.reader, plan)?.is_none() => {
                all.awaiting_approval += 1;
                findings.note_plan(self.reader, plan, AWAITING_APPROVAL)?;
                self.age(&mut all.approval_age_ms, plan.author.at);
            }
            PlanStatus::Denied if self.now.since(planned_at) < Millis::hours(1) => {
                count_denial(all, &plan.evaluation);
            }
            _ => {}
        }
        if self.is_unfinished(plan)? {
            let own = all.collections.entry(plan.frozen.collection.clone());
            let id = plan_id(&plan.frozen.hash).to_owned();
            own.or_default().unfinished_plans.push(id);
            findings.note_plan(self.reader, plan, UNFINISHED)?;
        }
        Ok(())
    }
}

/// Counts by health the resources that were last changed by one plan.
#[derive(Default)]
struct PlanHealthCounts {
    total: u64,
    updating: u64,
    /// Number of unhealthy resources in each state.
    unhealthy: BTreeMap<String, u64>,
}

impl PlanHealthCounts {
    fn count(&mut self, health: &ResourceHealth) {
        let operation = health.operation.as_ref();
        let is_undone = operation.is_some_and(|it| it.purpose == StepPurpose::Undo);
        self.total += 1;
        match health.severity() {
            _ if is_undone => *self.unhealthy.entry("undone".to_owned()).or_default() += 1,
            Severity::Fine => {}
            Severity::Updating => self.updating += 1,
            _ => *self.unhealthy.entry(health.state().to_owned()).or_default() += 1,
        }
    }

    /// Summarises the health of a plan's resources as the response fields `outcome` and `detail`.
    fn verdict(&self) -> (&'static str, String) {
        let (total, unhealthy) = (self.total, self.unhealthy.values().sum::<u64>());
        let states = self.unhealthy.iter();
        let states: Vec<_> = states.map(|(state, n)| format!("{n} {state}")).collect();
        match (unhealthy, self.updating) {
            (0, 0) => ("healthy", "all changes are applied".to_owned()),
            (0, left) => (
                "pending",
                format!("the changes are saved; providers have yet to apply {left} of {total}"),
            ),
            _ => (
                if unhealthy < total {
                    "partial"
                } else {
                    "failed"
                },
                format!(
                    "the changes are saved, but {unhealthy} of {total} resources are not healthy ({})",
                    states.join(", ")
                ),
            ),
        }
    }
}

pub(crate) fn control_summary(api: &Api) -> Result<ControlSummary, Error> {
    survey(api).map(|(summary, _)| summary)
}

/// Counts all resources and plans, and collects their problems.
pub(crate) fn survey(api: &Api) -> Result<(ControlSummary, Findings), Error> {
    let mut findings = Findings::default();
    let (now, copy) = (api.leader.now(), api.replica.dry_run()?);
    let reader = &copy.read();
    let onlooker = HealthReader {
        reader,
        rights: &CallerPermissions::everything(),
        now,
    };
    let (registry, mut all) = (reader.registry(), ControlSummary::default());
    let states = health_states().map(|state| (state.to_owned(), 0));
    all.resources.extend(states);
    for row in registry.providers()? {
        all.providers.push(onlooker.provider(&row));
    }
    onlooker.walk(None, None, |spec, health| {
        onlooker.count_resource(&mut all, spec, &health)?;
        findings.note_resource(reader, spec, &health)?;
        Ok(ControlFlow::Continue(()))
    })?;
    for plan in registry.plans()? {
        onlooker.count_plan(&mut all, &mut findings, &plan)?;
    }
    Ok((all, findings))
}

fn copy_for(api: &Api, call: &Call) -> Result<Arc<DryRunState>, Error> {
    Ok(match call.dry_run.clone() {
        Some(copy) => copy,
        None => api.replica.dry_run()?.into(),
    })
}

/// Marks as stale the plans that can no longer be approved, because a resource has changed since they were made.
fn mark_overtaken(api: &Api, call: &Call, plans: &mut [v1::Plan]) -> Result<(), Error> {
    let is_waiting = |plan: &v1::Plan| plan.status == PlanStatus::AwaitingApproval;
    if !plans.iter().any(is_waiting) {
        return Ok(());
    }
    let copy = copy_for(api, call)?;
    let reader = &copy.read();
    for shown in plans.iter_mut().filter(|plan| is_waiting(plan)) {
        if let Some(mut plan) = reader.registry().plan(&shown.plan_id)?
            && let Some(name) = overtaken_by(reader, &plan)?
        {
            plan.stale = Some(name);
            *shown = responses::plan(&plan, api.leader.now());
        }
    }
    Ok(())
}

/// For each plan that has succeeded, adds the health of the plan's resources. Marks a waiting plan as stale if one of
/// its resources has changed since it was made.
pub(crate) fn with_outcomes(
    api: &Api,
    call: &Call,
    mut plans: Vec<v1::Plan>,
) -> Result<Vec<v1::Plan>, Error> {
    mark_overtaken(api, call, &mut plans)?;
    let has_succeeded = |plan: &v1::Plan| plan.status == PlanStatus::Succeeded;
    let done = plans.iter().filter(|plan| has_succeeded(plan));
    let collections: BTreeSet<_> = done.map(|plan| plan.collection.as_str()).collect();
    let mut tallies = BTreeMap::<String, PlanHealthCounts>::new();
    if !collections.is_empty() {
        let copy = copy_for(api, call)?;
        let onlooker = HealthReader {
            reader: &copy.read(),
            rights: &call.rights,
            now: api.leader.now(),
        };
        for collection in collections {
            onlooker.walk(Some(collection), None, |spec, health| {
                tallies.entry(spec.plan.clone()).or_default().count(&health);
                Ok(ControlFlow::Continue(()))
            })?;
        }
    }
    let extend = |mut plan: v1::Plan| {
        let tally = tallies.get(&plan.plan_hash);
        if let Some(tally) = tally.filter(|_| has_succeeded(&plan)) {
            let (outcome, detail) = tally.verdict();
            (plan.outcome, plan.detail) = (Some(outcome.to_owned()), detail);
        }
        plan
    };
    Ok(plans.into_iter().map(extend).collect())
}
