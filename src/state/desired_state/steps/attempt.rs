//! Processes a provider worker's report. It records the provider's response, resolves unknown outcomes from the
//! observed job, checks whether the step is complete, and decides whether the next request may be sent.

use super::Reconciler;
use crate::desired_state::drift;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::provider::{StepAid, StepObservation};
use punctual_model::control::ControlState;
use punctual_model::provider::StepKind::{
    CreateTarget, Delete, DeleteSource, Disable, DisableSource, EnableTarget, Put, Soak,
    VerifyTarget,
};
use punctual_model::provider::{
    BlockedBy, CallsInFlight, ObservedJob, ProviderInstance, QuarantineCause, SendOutcome,
    SentMutation, StepKind, StepPurpose, StepStatus,
};

/// Maximum number of a step's failures that count towards the provider's circuit breaker, so that one bad resource
/// cannot engage it.
const COUNTED_FAILURES_MAX: u32 = 3;
/// Number of attempts after which a step fails if the provider accepts the write but the job is still wrong.
const INEFFECTIVE_WRITES_MAX: u32 = 3;
/// Assumed maximum difference between a provider's clock and ours.
const SKEW: Millis = Millis::minutes(1);
const AT_ONCE: NextStepAction = NextStepAction::Wait(Millis(1));

/// A worker's report on a step, with the state needed to process it.
pub struct StepAttempt<'a> {
    pub seen: &'a StepObservation,
    pub aid: &'a StepAid,
    /// Fencing token of the worker's live lease.
    pub lease: u64,
    /// When the lease was granted. The worker observed the job at or after this time.
    pub leased_at: Timestamp,
    /// The current time as schedule rules see it, including clock corrections.
    pub clock: Timestamp,
    pub policies: &'a ControlState,
    pub provider: &'a mut ProviderInstance,
    pub flights: &'a mut CallsInFlight,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStepAction {
    /// The worker sends the recorded request to the provider.
    Send,
    /// The caller performs the step on Punctual's own schedule, then advances the operation.
    Native,
    /// The step's execution ends successfully.
    Done,
    Wait(Millis),
    /// Like `Wait`, but counts as a failure for the provider's circuit breaker.
    Retry(Millis),
    /// The execution becomes a dead letter.
    Dead,
}

/// Returns the time at which a moved schedule switches schedulers: `cut`, or the old scheduler's last run if that is
/// later. This keeps the new scheduler from repeating that run.
#[must_use]
pub fn cut_after(
    cut: Option<Timestamp>,
    source: Option<&ObservedJob>,
    clock: Timestamp,
) -> Option<Timestamp> {
    let run = source
        .and_then(|job| job.last_run_at)
        .filter(|at| *at <= clock.plus(SKEW));
    cut.map(|cut| cut.max(run.unwrap_or(cut)))
}

const fn is_rejection(outcome: Option<SendOutcome>) -> bool {
    matches!(
        outcome,
        Some(SendOutcome::Rejected | SendOutcome::Throttled | SendOutcome::Superseded)
    )
}

impl Reconciler<'_> {
    pub fn report(&mut self, attempt: &mut StepAttempt<'_>) -> NextStepAction {
        let (seen, job) = (attempt.seen, attempt.seen.job.as_ref());
        self.row.operation.blocked = None;
        self.record_response(attempt);
        let is_native = self.row.subject().address().is_none();
        // The job in the old scheduler is known to be disabled, so an outage there must not stop the schedule from
        // running in Punctual.
        if seen.error.is_some() && !(is_native && self.row.step() == Some(EnableTarget)) {
            return self.unreadable(attempt);
        }
        let arrived = match self.resolve(attempt) {
            Ok(arrived) => arrived,
            Err(next) => return next,
        };
        let Some(step) = self.row.step() else {
            return self.check(attempt);
        };
        self.remember(attempt);
        self.row.operation.keeps_cut &= job.is_none_or(|job| !job.enabled);
        if self.row.quarantine.is_some() {
            return NextStepAction::Done;
        }
        if self.now < self.row.operation.due_at {
            return NextStepAction::Wait(self.row.operation.due_at.since(self.now));
        }
        if attempt.aid.fence != self.row.operation.fence {
            return AT_ONCE;
        }
        if is_native {
            return self.native(attempt, step);
        }
        if self.is_reached(step, job, arrived.as_ref()) {
            if let Some(next) = self.prolong_soak(attempt, step) {
                return next;
            }
            return self.complete_step(attempt, step, arrived.as_ref());
        }
        if self.row.operation.wants_undo {
            self.undo("an operator asked for it");
            return NextStepAction::Done;
        }
        if self.must_keep(job) {
            self.quarantine(QuarantineCause::Conflict);
            return NextStepAction::Done;
        }
        if matches!(step, VerifyTarget | Soak) {
            return self
                .unsettled(attempt)
                .unwrap_or_else(|| self.fail("the new job is not as desired"));
        }
        if self.is_foreign(job) {
            self.quarantine(QuarantineCause::Conflict);
            return NextStepAction::Done;
        }
        if arrived.is_some_and(|sent| sent.fence == self.row.operation.fence) {
            if self.row.operation.attempt >= INEFFECTIVE_WRITES_MAX {
                return self.fail(
                    "the provider accepts the job, and then shows another or will not run it",
                );
            }
            // Use a new idempotency token. The provider would acknowledge a repeated one without applying the request.
            self.raise_fence();
        }
        match seen.outcome {
            // Send only one request per lease, so that the queue's rate limit also limits requests to the provider.
            Some(_) => AT_ONCE,
            None => self
                .check_blockers(attempt, step)
                .unwrap_or_else(|| self.send(attempt, step)),
        }
    }

    fn record_response(&mut self, attempt: &mut StepAttempt<'_>) {
        let (seen, lease) = (attempt.seen, attempt.lease);
        let own = self
            .row
            .may_have_applied
            .as_mut()
            .filter(|sent| sent.lease == lease);
        let (Some(sent), Some(outcome)) = (own, seen.outcome) else {
            return;
        };
        sent.outcome = Some(outcome);
        let token = sent.token.clone();
        self.note_sent(outcome, &token, seen);
        if outcome != SendOutcome::Unknown {
            attempt.flights.calls.remove(&self.row.owner);
        }
        if outcome != SendOutcome::Applied {
            self.row.checkpoint.last_error.clone_from(&seen.detail);
        }
        attempt.provider.throttled_total += u64::from(outcome == SendOutcome::Throttled);
    }

    /// Returns the next exponential backoff delay, from 250 ms up to 32 seconds.
    fn back_off(&mut self) -> Millis {
        let setbacks = self.row.operation.setbacks;
        self.row.operation.setbacks = setbacks.saturating_add(1);
        Millis(250 << setbacks.min(7))
    }

    fn retry_after_failure(&mut self) -> NextStepAction {
        match self.row.operation.setbacks < COUNTED_FAILURES_MAX {
            true => NextStepAction::Retry(self.back_off()),
            false => NextStepAction::Wait(self.back_off()),
        }
    }

    pub(super) fn block(&mut self, by: BlockedBy, wait: Option<Millis>) -> NextStepAction {
        self.row.operation.blocked = Some(by);
        NextStepAction::Wait(wait.unwrap_or_else(|| self.back_off()))
    }

    fn unreadable(&mut self, attempt: &StepAttempt<'_>) -> NextStepAction {
        self.row
            .checkpoint
            .last_error
            .clone_from(&attempt.seen.error);
        self.row.operation.blocked = Some(BlockedBy::Connection);
        let budget = attempt.provider.settings.unknown_budget;
        if self
            .row
            .may_have_applied
            .as_ref()
            .is_some_and(|sent| !is_rejection(sent.outcome) && self.now.since(sent.at) >= budget)
        {
            self.quarantine(QuarantineCause::Unresolved);
            return NextStepAction::Done;
        }
        self.retry_after_failure()
    }

    /// Determines from the provider's job whether the pending request took effect, and returns the request if so. `Err`
    /// holds the action with which to end this attempt.
    fn resolve(
        &mut self,
        attempt: &mut StepAttempt<'_>,
    ) -> Result<Option<SentMutation>, NextStepAction> {
        let (Some(sent), job) = (self.row.may_have_applied.clone(), attempt.seen.job.as_ref())
        else {
            return Ok(None);
        };
        let (is_settled, is_confirmed) = (
            attempt.leased_at >= sent.settled_at,
            sent.outcome == Some(SendOutcome::Applied),
        );
        let has_arrived = match (&sent.job, job) {
            _ if is_rejection(sent.outcome) => false,
            _ if is_confirmed && is_settled => true,
            (Some((spec, enabled)), Some(job)) => job
                .fence
                .map_or(job.spec == *spec && job.enabled == *enabled, |fence| {
                    fence == sent.fence
                }),
            // A missing job does not prove the deletion by itself, because a stale read may predate the job's creation.
            (None, None) => is_confirmed || is_settled,
            _ => false,
        };
        if !has_arrived && !is_settled && !is_rejection(sent.outcome) {
            let wait = sent
                .settled_at
                .since(self.now)
                .min(attempt.provider.settings.settle.max(Millis(250)));
            return Err(match attempt.seen.outcome {
                Some(SendOutcome::Unknown)
                    if self.row.operation.attempt <= COUNTED_FAILURES_MAX =>
                {
                    NextStepAction::Retry(wait)
                }
                _ => NextStepAction::Wait(wait.max(Millis(1))),
            });
        }
        self.row.may_have_applied = None;
        attempt.flights.calls.remove(&self.row.owner);
        if !is_confirmed && !is_rejection(sent.outcome) {
            attempt.provider.resolved_total += 1;
            attempt.provider.resolved_total_ms += self.now.since(sent.at).0;
        }
        if has_arrived {
            self.row.subject_mut().is_ours = true;
            return Ok(Some(sent));
        }
        self.unapplied(attempt, &sent).map(|()| None)
    }

    /// Handles a request that had no effect at the provider. `Err` holds the action with which to end this attempt.
    fn unapplied(
        &mut self,
        attempt: &StepAttempt<'_>,
        sent: &SentMutation,
    ) -> Result<(), NextStepAction> {
        let job = attempt.seen.job.as_ref();
        let what = format!("no effect observed, token {}", sent.token);
        self.note("step.unapplied", &self.observed_after(&what, job));
        if is_rejection(sent.outcome) {
            self.row.subject_mut().fenced = sent.fenced_before;
        }
        match sent
            .outcome
            .filter(|_| sent.fence == self.row.operation.fence)
        {
            Some(SendOutcome::Rejected) => Err(self.fail("the provider rejected the call")),
            Some(SendOutcome::Superseded) => {
                self.quarantine(QuarantineCause::Conflict);
                Err(NextStepAction::Done)
            }
            Some(SendOutcome::Throttled) => {
                let operation = &mut self.row.operation;
                operation.attempt = operation.attempt.saturating_sub(1);
                operation.token_at = operation.token_at.filter(|_| operation.attempt > 0);
                Err(self.block(BlockedBy::Limit, attempt.seen.retry_after))
            }
            _ => Ok(()),
        }
    }

    fn remember(&mut self, attempt: &StepAttempt<'_>) {
        if self.row.watched() == self.row.site.address() {
            let checkpoint = &mut self.row.checkpoint;
            checkpoint.observed.clone_from(&attempt.seen.job);
            checkpoint
                .adapter_version
                .clone_from(&attempt.seen.adapter_version);
            checkpoint.updated_at = Some(self.now);
        }
    }

    /// Returns a wait if the worker read the provider's job so soon after the last step that the result may be stale.
    fn unsettled(&self, attempt: &StepAttempt<'_>) -> Option<NextStepAction> {
        let from = self
            .row
            .checkpoint
            .verified_at
            .plus(attempt.provider.settings.settle);
        (attempt.leased_at < from)
            .then(|| NextStepAction::Wait(from.since(self.now).max(Millis(1))))
    }

    fn check(&mut self, attempt: &StepAttempt<'_>) -> NextStepAction {
        if let Some(next) = self.unsettled(attempt) {
            return next;
        }
        self.remember(attempt);
        if self.row.operation.ended == Some(StepStatus::Succeeded) {
            (self.row.operation.setbacks, self.row.checkpoint.last_error) = (0, None);
            self.check_drift(attempt.seen.job.as_ref());
        }
        NextStepAction::Done
    }

    /// Whether the job should be enabled after `step`, or `None` if it should be deleted.
    pub(super) fn goal(&self, step: StepKind) -> Option<bool> {
        match step {
            Put | EnableTarget | Soak => Some(drift::is_enabled(&self.row.site.desired)),
            Disable | CreateTarget | VerifyTarget | DisableSource => Some(false),
            Delete | DeleteSource => None,
        }
    }

    fn is_reached(
        &self,
        step: StepKind,
        job: Option<&ObservedJob>,
        arrived: Option<&SentMutation>,
    ) -> bool {
        let site = self.row.subject();
        match (self.goal(step), job) {
            _ if self.is_foreign(job) => matches!(step, Disable | Delete | DeleteSource),
            (None, None) => site.fenced == 0 || arrived.is_some_and(|sent| sent.job.is_none()),
            (None, Some(_)) => false,
            (Some(_), None) => step == Disable && !site.is_ours,
            (Some(enabled), Some(found)) => {
                // If the job's fencing number is below that of a request already sent, that request could still
                // overwrite the job.
                found.fence.is_none_or(|fence| fence >= site.fenced)
                    && (arrived.is_some() || !site.takes_over)
                    && drift::difference(&site.desired, enabled, job).is_none()
            }
        }
    }

    fn complete_step(
        &mut self,
        attempt: &StepAttempt<'_>,
        step: StepKind,
        arrived: Option<&SentMutation>,
    ) -> NextStepAction {
        let (job, clock) = (attempt.seen.job.as_ref(), attempt.clock);
        self.row.subject_mut().takes_over &= job.is_none();
        let operation = &mut self.row.operation;
        match (step, job) {
            (DisableSource, Some(job)) if !operation.keeps_cut => {
                let sent_at = operation.sent_at.unwrap_or(clock);
                let stopped = job
                    .changed_at
                    .filter(|at| (sent_at.minus(SKEW)..=clock.plus(SKEW)).contains(at))
                    .unwrap_or(clock);
                // If the provider reports run times, they show exactly which runs started after the request.
                let cut = job.last_run_at.map_or(stopped, |_| stopped.min(sent_at));
                operation.cut_at = cut_after(Some(cut), Some(job), clock);
            }
            (DisableSource, _) => operation.cut_at = cut_after(operation.cut_at, job, clock),
            (EnableTarget, _) if attempt.aid.resume.is_some() => return NextStepAction::Native,
            (EnableTarget, _) => {
                operation.missed = operation.missed.saturating_add(attempt.aid.missed)
            }
            _ => {}
        }
        let how = match arrived.map(|sent| sent.outcome) {
            Some(Some(SendOutcome::Applied)) => "effect observed",
            Some(_) => "answer lost, effect observed",
            None => "already as desired",
        };
        self.advance(&self.observed_after(how, job));
        if step == Put {
            self.check_drift(job);
        }
        NextStepAction::Done
    }

    /// Checks a moved job during its trial (soak) period. A failed run undoes the move, and the period is extended
    /// until a run succeeds.
    fn prolong_soak(
        &mut self,
        attempt: &StepAttempt<'_>,
        step: StepKind,
    ) -> Option<NextStepAction> {
        let job = attempt.seen.job.as_ref().filter(|_| step == Soak)?;
        if let Some(problem) = job.run_problem.as_ref().filter(|it| it.has_failed) {
            self.row.checkpoint.last_error.clone_from(&problem.error);
            return Some(self.fail("a run of the new job failed"));
        }
        let wait = attempt.aid.wait;
        (wait > Millis::ZERO).then(|| self.block(BlockedBy::DueTime, Some(wait)))
    }

    /// Handles a step that changes Punctual's own copy of a schedule that is moving between schedulers. The worker's
    /// report describes the external scheduler's copy.
    fn native(&mut self, attempt: &StepAttempt<'_>, step: StepKind) -> NextStepAction {
        let (job, place) = (attempt.seen.job.as_ref(), self.row.operation.step);
        if step == EnableTarget && place > 0 {
            // A run may have begun just before the job was disabled in the old scheduler. Wait for it to appear in that
            // scheduler's history.
            let is_close = attempt
                .aid
                .resume
                .as_ref()
                .is_some_and(|resume| !resume.steps.is_empty());
            let is_on = job.is_some_and(|job| job.enabled);
            if let Some(next) = self.unsettled(attempt).filter(|_| is_close || is_on) {
                return next;
            }
            if is_on {
                self.enter(place - 1);
                return NextStepAction::Done;
            }
        }
        if step == EnableTarget {
            self.row.operation.cut_at = cut_after(self.row.operation.cut_at, job, attempt.clock);
        }
        self.check_blockers(attempt, step)
            .unwrap_or(NextStepAction::Native)
    }

    pub(super) fn fail(&mut self, why: &str) -> NextStepAction {
        self.note_with("step.failed", why, self.row.checkpoint.last_error.clone());
        self.row
            .checkpoint
            .last_error
            .get_or_insert_with(|| why.to_owned());
        if self.row.operation.purpose == StepPurpose::Move && self.row.step() != Some(DeleteSource)
        {
            self.undo(why);
            return NextStepAction::Done;
        }
        self.row.operation.ended = Some(StepStatus::Failed);
        NextStepAction::Dead
    }
}
