//! Repeats a schedule's failed or missed run, or replaces an outdated run, using the schedule's current definition.
//!
//! Invariants:
//! 1. The new run has the same scheduled time and parent runs as the run that it repeats. For a job that runs on every
//!    host, it covers the hosts that the original run did not finish.
//! 2. The new run obeys the overlap policy by waiting for the schedule's other runs. It is never skipped, and cancels
//!    no other run because of that policy.
//! 3. An outdated run is cancelled only after its replacement has been created.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::submit::submitted;
use super::{NewExecution, check_quota, insert};
use crate::apply::{Apply, ApplyResult};
use crate::chains::{self, joins};
use crate::context::Context;
use crate::firing::{backfill, overlap};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::problems::groups::is_paused_by_user;
use crate::{cancel, schedules};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::limits::{CHAIN_REACH, PAYLOAD_BYTES};
use punctual_base::time::Timestamp;
use punctual_model::batch::Links;
use punctual_model::chain::{BackfillOptions, ChainRun};
use punctual_model::command::executions::CancelMode;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::execution::{Cause, Execution, StoredPayload};
use punctual_model::policy::Overlap;
use punctual_model::problem::{Miss, MissCause};
use punctual_model::rerun::{LostRun, MissedRun, RerunSchedule};
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleStatus};
use punctual_store::{Family, keys};

impl Apply for RerunSchedule {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let found = schedules::load(context, tenant, &self.id)?;
        let found = found.filter(|(schedule, _)| schedule.revision == self.revision);
        let (schedule, status) = found.ok_or(Refusal::Superseded)?;
        match &self.run {
            LostRun::Missed(missed) => repeat(context, &schedule, status, missed),
            LostRun::Outdated { id, may_interrupt } => {
                replace(context, &schedule, status, id, *may_interrupt)
            }
        }
    }
}

fn repeat(
    context: &mut Context<'_>,
    schedule: &Schedule,
    mut status: ScheduleStatus,
    missed: &MissedRun,
) -> ApplyResult {
    let tenant = schedule.tenant;
    if status.run_count() != missed.run_count {
        return Err(Refusal::Superseded.into());
    }
    let lost = match &missed.execution {
        Some(id) => Some(
            context
                .final_execution(tenant, id)?
                .ok_or(Refusal::Superseded)?,
        ),
        None => None,
    };
    check_quota(context, tenant, Some(schedule.queue), None)?;
    // A chained schedule starts after the runs of its parent schedules. If it skipped this scheduled time, there is no
    // original run that names those parent runs. So create a join (a row that waits for the parent runs), which looks
    // them up.
    let is_chained = lost.is_none() && schedule.spec.rule.parents().is_some();
    if let Some(at) = missed.nominal_at.filter(|_| is_chained) {
        backfill::wait_in_join(context, schedule, (at, BackfillOptions::default()))?;
        continue_chain(context, schedule, at)?;
        return Ok(Outcome::Done);
    }
    let former = lost.as_ref().map(|(_, _, done)| &done.execution);
    let (mut new, mut links) = new_run(context, schedule, missed.nominal_at, former)?;
    if let Some(links) = links.as_mut().filter(|it| it.each.is_some()) {
        links.kept_hosts.clone_from(&missed.kept_hosts);
    }
    new.replay_of = missed.follows.clone().or(new.replay_of);
    new.buffered = missed
        .follows
        .as_ref()
        .is_some_and(|id| status.open.contains(id))
        || overlap::must_buffer(schedule.spec.overlap, &status) != Ok(false);
    let place = status.buffered.len();
    let id = open(context, schedule, &mut status, (new, links), place)?;
    if let Some((class, bucket, mut done)) = lost {
        done.replayed_as = Some(id.clone());
        let key = keys::final_execution(class, bucket, tenant, &done.execution.id);
        context.put(Family::History, key, &done)?;
        let target = context.execution_name(tenant, &done.execution.id);
        context.audit(tenant, "execution.replay", target)?;
    }
    if let Some(at) = missed.nominal_at {
        continue_chain(context, schedule, at)?;
    }
    Ok(submitted(Written::Created, tenant, id))
}

fn replace(
    context: &mut Context<'_>,
    schedule: &Schedule,
    mut status: ScheduleStatus,
    id: &ExecutionId,
    may_interrupt: bool,
) -> ApplyResult {
    let tenant = schedule.tenant;
    let is_leased = context.state.lease(tenant, id).is_some();
    if !status.open.contains(id) || (is_leased && !may_interrupt) {
        return Err(Refusal::Superseded.into());
    }
    let old = overlap::row(context, tenant, id)?;
    if old.cancel.is_some() {
        return Err(Refusal::Superseded.into());
    }
    check_quota(context, tenant, Some(schedule.queue), Some(&old))?;
    let nominal_at = old.occurrence.as_ref().and_then(|of| of.nominal_at);
    let (mut new, mut links) = new_run(context, schedule, nominal_at, Some(&old))?;
    if let Some((links, own)) = links.as_mut().zip(old.links.as_ref()) {
        links.kept_hosts.clone_from(&own.kept_hosts);
    }
    // The replacement takes the old run's place among the waiting runs, and starts only after the old run has ended.
    let place = status.buffered.iter().position(|it| it == id);
    new.buffered = place.is_some()
        || is_leased
        || old.is_host_run()
        || schedule.spec.overlap.policy != Overlap::Allow;
    let created = open(
        context,
        schedule,
        &mut status,
        (new, links),
        place.unwrap_or(0),
    )?;
    cancel::stop(context, old, CancelMode::Request)?;
    let target = context.execution_name(tenant, id);
    context.audit(tenant, "execution.cancel", target)?;
    // Make the downstream schedules wait for the replacement instead of the cancelled run.
    let replacement = overlap::row(context, tenant, &created)?;
    chains::note_start(context, &replacement)?;
    Ok(submitted(Written::Created, tenant, created))
}

type NewRun = (NewExecution, Option<Box<Links>>);

/// Builds the new run that repeats `former`. Without `former`, it builds a run for the scheduled
/// time `nominal_at`.
fn new_run(
    context: &Context<'_>,
    schedule: &Schedule,
    nominal_at: Option<Timestamp>,
    former: Option<&Execution>,
) -> Result<NewRun, Fault> {
    let mut template = schedule.spec.template.clone();
    // Lower the priority, as other bulk operations do, so that regular jobs run first.
    template.priority = template.priority.saturating_sub(1);
    if let Some(run) = former.filter(|_| nominal_at.is_none()) {
        keep_overrides(context, schedule, run, &mut template)?;
    }
    let mut links = former.and_then(|run| chains::links_of_replay(context, run));
    if links.is_some() || schedule.spec.each.is_some() {
        links.get_or_insert_default().each = schedule.spec.each;
    }
    let cause = former.map_or(Cause::Backfill, |_| Cause::Replay);
    let new = NewExecution {
        replay_of: former.map(|run| run.id.clone()),
        ..NewExecution::of_schedule(context, schedule, nominal_at, cause, template)
    };
    Ok((new, links))
}

/// If the manual trigger that started `run` overrode the schedule's payload or required labels, copies the overrides
/// into `template`. If the schedule definition that `run` used is no longer stored, there is nothing to compare with,
/// so both the payload and the labels are copied.
fn keep_overrides(
    context: &Context<'_>,
    schedule: &Schedule,
    run: &Execution,
    template: &mut JobTemplate,
) -> Result<(), Fault> {
    let generation = run.occurrence.as_ref().map_or(0, |of| of.generation);
    let key = match generation == schedule.generation {
        true => keys::schedule(schedule.tenant, &schedule.id),
        false => keys::generation(
            schedule.tenant,
            &schedule.id,
            schedule.incarnation,
            generation,
        ),
    };
    let defined = context.get::<Schedule>(Family::Live, &key)?;
    let defined = defined.map(|it| it.spec.template);
    let body = match run.payload {
        StoredPayload::Inline => None,
        StoredPayload::Body { .. } => context
            .txn
            .get(Family::Body, &keys::body(run.tenant, &run.id))?,
    };
    let payload = body.map_or_else(|| run.template.payload.clone(), |it| it.into_owned());
    if defined.as_ref().is_none_or(|it| it.payload != payload) {
        let former = defined.as_ref().filter(|_| schedule.spec.has_command_field);
        let merged = former.and_then(|it| with_variables(&template.payload, &it.payload, &payload));
        template.payload = merged.unwrap_or(payload);
    }
    if defined.is_none_or(|it| it.requires != run.template.requires) {
        template.requires.clone_from(&run.template.requires);
    }
    Ok(())
}

/// Builds the command for repeating a manually triggered run: the schedule's current command, `present`, plus the
/// trigger's changes to environment variables. Those changes are the difference between `triggered` (the command that
/// ran) and `former` (the schedule's command at that time). Returns `None` if `triggered` and `former` differ in more
/// than their environment.
fn with_variables(present: &[u8], former: &[u8], triggered: &[u8]) -> Option<Vec<u8>> {
    let split = |payload| {
        let mut command: Map<String, Value> = serde_json::from_slice(payload).ok()?;
        let env = command
            .remove("env")
            .map(serde_json::from_value)
            .transpose()
            .ok()?;
        Some((command, env.unwrap_or_else(Map::new)))
    };
    let (mut command, mut env) = split(present)?;
    let ((former, before), (triggered, after)) = (split(former)?, split(triggered)?);
    if former != triggered {
        return None;
    }
    env.retain(|name, _| after.contains_key(name) || !before.contains_key(name));
    env.extend(
        after
            .into_iter()
            .filter(|(name, value)| before.get(name) != Some(value)),
    );
    command.insert("env".to_owned(), env.into());
    serde_json::to_vec(&command)
        .ok()
        .filter(|it| it.len() <= PAYLOAD_BYTES.longest())
}

/// Creates the run, and writes the schedule's status. If the run must wait, `place` is its position among the waiting runs.
fn open(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    (new, links): NewRun,
    place: usize,
) -> Result<ExecutionId, Fault> {
    let is_buffered = new.buffered;
    let id = insert(context, new, links, None)?;
    schedules::add_open_execution(context, schedule, status, id.clone());
    if is_buffered {
        status.buffered.insert(place, id.clone());
    }
    schedules::store_status(context, schedule, status)?;
    Ok(id)
}

/// Prepares the schedules downstream of `parent` to run after `parent` repeats its run for the time `at`. Each
/// downstream schedule that skipped `at` because of a parent is made to wait for its parents again. Otherwise the
/// repeated run would not trigger it: a schedule stops waiting some time after a parent fails, and at once after a
/// parent is skipped.
fn continue_chain(
    context: &mut Context<'_>,
    parent: &Schedule,
    at: Timestamp,
) -> Result<(), Fault> {
    let tenant = parent.tenant;
    let mut left = context.state.followers_of(tenant, &parent.id);
    let mut seen = BTreeSet::new();
    while let Some(id) = left.pop().filter(|_| seen.len() < CHAIN_REACH.longest()) {
        let found = schedules::load(context, tenant, &id)?.filter(|_| seen.insert(id.clone()));
        let Some((child, status)) = found else {
            continue;
        };
        let is_of_parent = |it: &Miss| it.due_at == at && matches!(it.cause, MissCause::Parent(_));
        let evidence = status.evidence.iter();
        let mut misses = evidence.flat_map(|it| it.miss.iter().chain(&it.earlier));
        if is_paused_by_user(&status) || !misses.any(is_of_parent) {
            continue;
        }
        if joins::find(context, tenant, &id, &ChainRun::At(at))?.is_none() {
            backfill::wait_in_join(context, &child, (at, BackfillOptions::default()))?;
        }
        left.extend(context.state.followers_of(tenant, &id));
    }
    Ok(())
}
