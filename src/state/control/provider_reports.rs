//! Applies reports from the workers that manage jobs at external schedulers (providers). A report covers one step of
//! changing a job, or a scan of all jobs.
//!
//! Invariants:
//! 1. A report is accepted only under a live lease. A step's report ends the lease in the same entry, unless the worker
//!    is allowed to send a request to the provider.
//! 2. A scan draws no conclusion about a resource. It only schedules an observation of it.

use super::{ResourceRegistry, provider_resources};
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::desired_state::steps::{NextStepAction, Reconciler, StepAttempt};
use crate::lease_end::{self, LeaseEnd};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{schedules, throttles};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueId, TenantNo};
use punctual_base::system;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::Expect;
use punctual_model::command::admin::{PauseScope, PutThrottle};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::command::provider::{ProviderLease, RecordScan, ReportStep, ScanEnd};
use punctual_model::command::schedules::{DeleteSchedule, PauseSchedule, ResumeSchedule};
use punctual_model::execution::{AttemptOutcome, Execution};
use punctual_model::provider::{
    CallsInFlight, ExternalName, ProviderInstance, Reconciliation, StepKind, StepPurpose,
    StepStatus,
};
use punctual_model::schedule::{ScheduleState, ScheduleStatus};
use punctual_model::throttle::ThrottleSpec;
use punctual_store::Family;
use punctual_store::keys::control as keys;

/// Validates a provider worker's lease. Returns the execution, the grant time and the provider, or `None` if the lease
/// is invalid.
fn leased(
    context: &Context<'_>,
    by: &ProviderLease,
    kind: &str,
) -> Result<Option<(Execution, Timestamp, ProviderInstance)>, Fault> {
    let state = &*context.state;
    let live = state
        .tenant_numbers
        .get(system::TENANT)
        .and_then(|tenant| state.lease(*tenant, &by.lease.execution));
    let Some(lease) = live.filter(|lease| {
        (lease.fencing_token, lease.attempt, &lease.worker)
            == (by.lease.fencing_token, by.lease.attempt, &by.worker)
            && context.now < lease.ends_at(state.cluster.took_office_at)
            && state
                .queue_numbers
                .get(system::queue(&by.provider).as_str())
                == Some(&lease.queue)
    }) else {
        return Ok(None);
    };
    let execution = lease_end::leased_row(context, lease.tenant, &lease.execution)?;
    let provider = ResourceRegistry(&context.txn)
        .provider(&by.provider)?
        .filter(|_| execution.template.kind.as_str() == kind);
    Ok(provider.map(|provider| (execution, lease.granted_at, provider)))
}

fn end_lease(
    context: &mut Context<'_>,
    execution: Execution,
    next: NextStepAction,
    error: Option<&str>,
) -> Result<(), Fault> {
    let mut end = LeaseEnd::plain(AttemptOutcome::Failed, 0);
    match next {
        NextStepAction::Wait(delay) => {
            (end.outcome, end.retry_hint.delay) = (AttemptOutcome::Released, delay)
        }
        NextStepAction::Retry(delay) => end.retry_hint.retry_in = Some(delay),
        NextStepAction::Dead => end.retry_hint.retryable = false,
        NextStepAction::Done | NextStepAction::Send | NextStepAction::Native => {
            end.outcome = AttemptOutcome::Succeeded
        }
    }
    if end.outcome == AttemptOutcome::Failed {
        end.error = serde_json::json!({"message": error, "type": "provider"})
            .to_string()
            .into_bytes();
    }
    lease_end::end(context, execution, end).map(drop)
}

/// Stops leasing jobs from the queue that serves an external scheduler for `span`, unless an operator has throttled
/// that queue.
fn back_off_queue(context: &mut Context<'_>, provider: &str, span: Millis) -> Result<(), Fault> {
    let (Ok(queue), until) = (
        QueueId::new(&system::queue(provider)),
        context.now.plus(span),
    ) else {
        return Ok(());
    };
    let scope = PauseScope::Queue(queue);
    if throttles::in_force(context, &scope)
        .spec
        .is_none_or(|spec| spec.max_leased == Some(0) && spec.until.is_some_and(|end| end < until))
    {
        let spec = Some(ThrottleSpec {
            max_leased: Some(0),
            rate: None,
            until: Some(until),
        });
        let _if_within_limit = PutThrottle { scope, spec }.try_apply(context)?;
    }
    Ok(())
}

impl Apply for ReportStep {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let Some((mut execution, leased_at, mut provider)) =
            leased(context, &self.by, system::STEP)?
        else {
            return Err(Refusal::Superseded.into());
        };
        let registry = ResourceRegistry(&context.txn);
        let is_own = |row: &Reconciliation| row.execution.as_ref() == Some(&execution.id);
        let is_replay = |row: &Reconciliation| {
            row.operation.ended == Some(StepStatus::Failed) && execution.replay_of.is_some()
        };
        let is_here =
            |row: &Reconciliation| row.watched().is_some_and(|(name, _)| name == provider.name);
        let Some(mut row) = registry
            .reconciliation(&self.resource)?
            .filter(|row| is_here(row) && (is_own(row) || is_replay(row)))
        else {
            end_lease(context, execution, NextStepAction::Done, None)?;
            return Ok(Outcome::Processed { done: 0 });
        };
        let mut flights: CallsInFlight = context
            .get(Family::Live, &[keys::FLIGHTS])?
            .unwrap_or_default();
        let mut machine = provider_resources::machine(context, &mut row);
        let clock = context.state.cluster.corrections.shown(context.now);
        let mut next = NextStepAction::Done;
        if is_own(machine.row) {
            next = machine.report(&mut StepAttempt {
                seen: &self.seen,
                aid: &self.aid,
                lease: self.by.lease.fencing_token,
                leased_at,
                clock,
                policies: &registry.state()?,
                provider: &mut provider,
                flights: &mut flights,
            });
        } else {
            machine.repair(None);
        }
        if next == NextStepAction::Native {
            next = apply_native_step(context, &mut machine, self.aid.resume.as_ref(), clock)?;
        }
        if next != NextStepAction::Send {
            if machine.row.may_have_applied.is_some() {
                execution.template.priority = provider_resources::URGENT;
            }
            end_lease(
                context,
                execution,
                next,
                machine.row.checkpoint.last_error.as_deref(),
            )?;
        }
        if next == NextStepAction::Done {
            provider_resources::dispatch(context, machine.row, false)?;
        }
        if let Some(span) = self.seen.retry_after {
            back_off_queue(context, &provider.name, span)?;
        }
        context.put(Family::Live, vec![keys::FLIGHTS], &flights)?;
        context.put(Family::Live, keys::provider(&provider.name), &provider)?;
        provider_resources::store(context, machine)?;
        Ok(Outcome::Processed {
            done: u32::from(next == NextStepAction::Send),
        })
    }
}

/// Returns a reason to undo a move between schedulers, based on the state of the schedule in Punctual.
fn reason_to_undo(row: &Reconciliation, status: Option<&ScheduleStatus>) -> Option<&'static str> {
    let step = row
        .step()
        .filter(|_| row.operation.purpose == StepPurpose::Move)?;
    if row.site.address().is_some() {
        let has_stopped = step == StepKind::DisableSource && status?.state != ScheduleState::Active;
        return has_stopped
            .then_some("the schedule was paused or has ended, and must not start elsewhere");
    }
    let is_sound = status.is_some_and(|status| match step {
        StepKind::CreateTarget | StepKind::VerifyTarget => {
            matches!(status.state, ScheduleState::Paused(_))
        }
        _ => status.dead_lettered == 0,
    });
    (!is_sound).then_some("the new schedule has a dead letter, or was changed by hand")
}

/// While a schedule moves to or from an external scheduler, performs the current step on Punctual's copy. If Punctual
/// is the target, the plan has already created that copy, paused.
fn apply_native_step(
    context: &mut Context<'_>,
    machine: &mut Reconciler<'_>,
    resume: Option<&ResumeSchedule>,
    clock: Timestamp,
) -> Result<NextStepAction, Fault> {
    const AGAIN: NextStepAction = NextStepAction::Wait(Millis::secs(1));
    let (Some((tenant, id)), Some(step), expect) =
        (machine.row.name.schedule(), machine.row.step(), Expect::Any)
    else {
        return Ok(NextStepAction::Done);
    };
    let present = schedules::load(
        context,
        context.tenant(&tenant).unwrap_or(crate::apply::NO_TENANT),
        &id,
    )?;
    if let Some(why) = reason_to_undo(machine.row, present.as_ref().map(|(_, status)| status)) {
        machine.undo(why);
        return Ok(NextStepAction::Done);
    }
    let pause = PauseSchedule {
        tenant: tenant.clone(),
        id: id.clone(),
        expect,
        until: None,
    };
    let (is_target, operation) = (
        machine.row.site.address().is_none(),
        &mut machine.row.operation,
    );
    match (step, present, resume) {
        (StepKind::DisableSource, present, _) => {
            if present
                .and_then(|(_, status)| status.next)
                .is_some_and(|next| next.nominal_at <= clock)
            {
                return Ok(AGAIN);
            }
            let _unless_it_has_ended = pause.try_apply(context)?;
            operation.cut_at = Some(clock);
        }
        (StepKind::EnableTarget, Some((schedule, mut status)), Some(resume))
            if matches!(status.state, ScheduleState::Paused(_)) =>
        {
            // The other scheduler has run all occurrences up to the cutover time.
            status.cursor = status.cursor.max(operation.cut_at.unwrap_or(status.cursor));
            schedules::store_status(context, &schedule, &status)?;
            if resume.try_apply(context)?.is_err() {
                return Ok(AGAIN);
            }
            if !is_target {
                let _unless_it_has_ended = pause.try_apply(context)?;
                operation.cut_at = Some(resume.plan.cursor);
            }
        }
        (StepKind::DeleteSource, Some(_), _) => {
            let deleted = DeleteSchedule::new(tenant, id, expect).try_apply(context)?;
            if deleted.is_err() {
                return Ok(AGAIN);
            }
        }
        _ => {}
    }
    machine.advance("done by this scheduler");
    Ok(NextStepAction::Done)
}

impl Apply for RecordScan {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let Some((execution, leased_at, mut provider)) = leased(context, &self.by, system::SCAN)?
        else {
            return Err(Refusal::Superseded.into());
        };
        for name in &self.suspects {
            let registry = ResourceRegistry(&context.txn);
            if let Some(mut row) = registry.reconciliation(name)?
                && registry.step_execution(context.state, &row)?.is_none()
            {
                provider_resources::dispatch(context, &mut row, true)?;
                context.put(Family::Live, keys::reconciliation(name), &row)?;
            }
        }
        for (name, job) in &self.unmanaged {
            let key = keys::external(&provider.name, name);
            match job {
                _ if context
                    .get::<ExternalName>(Family::Live, &key)?
                    .is_some_and(|entry| entry.resource.is_some()) => {}
                Some(_) => context.put(
                    Family::Live,
                    key,
                    &ExternalName {
                        name: name.clone(),
                        resource: None,
                        unmanaged: job.clone(),
                    },
                )?,
                None => context.delete(Family::Live, key),
            }
        }
        let next;
        (next, provider.scan_error) = match &self.end {
            None => return Ok(Outcome::Done),
            Some(ScanEnd::Complete(unmanaged)) => {
                (provider.watermark, provider.unmanaged) =
                    (provider.watermark.max(Some(leased_at)), *unmanaged);
                (NextStepAction::Done, None)
            }
            Some(ScanEnd::Short(why)) => (NextStepAction::Done, Some(why.clone())),
            Some(ScanEnd::Failed(why)) => (
                NextStepAction::Retry(provider.settings.scan_every.min(Millis::secs(30))),
                Some(why.clone()),
            ),
        };
        end_lease(context, execution, next, provider.scan_error.as_deref())?;
        context.put(Family::Live, keys::provider(&provider.name), &provider)?;
        Ok(Outcome::Done)
    }
}
