//! Checks pauses, policies and limits before a request is sent to a provider, and records that the request may have
//! been sent.

use super::{
    NextStepAction, Reconciler, StepAttempt, approvals_missing, request_limits, trim_evaluation,
};
use crate::desired_state::plan_hash::hash;
use crate::desired_state::plan_status;
use punctual_base::limits;
use punctual_base::time::Millis;
use punctual_model::control::RuleEffect;
use punctual_model::provider::{BlockedBy, QuarantineCause, SentMutation, StepKind, StepPurpose};

impl Reconciler<'_> {
    pub(super) fn check_blockers(
        &mut self,
        attempt: &StepAttempt<'_>,
        step: StepKind,
    ) -> Option<NextStepAction> {
        if let Some(until) = self.row.paused_until.filter(|until| self.now < *until) {
            return Some(self.block(BlockedBy::Paused, Some(until.since(self.now))));
        }
        if !plan_status::is_current(&self.row.operation.evaluation, attempt.policies, self.now) {
            let Some(fresh) = attempt
                .aid
                .evaluation
                .as_ref()
                .filter(|fresh| plan_status::is_current(fresh, attempt.policies, self.now))
            else {
                return Some(self.block(BlockedBy::PolicyRecheck, None));
            };
            self.row.operation.evaluation = trim_evaluation(fresh.clone(), self.level);
            self.note_evaluation();
        }
        let operation = &self.row.operation;
        // Policies never block an undo, which returns the schedule to where it ran before.
        let says = |effect| {
            operation.purpose != StepPurpose::Undo
                && plan_status::has_effect(&operation.evaluation, effect)
        };
        let all = [
            (says(RuleEffect::Deny), BlockedBy::PolicyRecheck, None),
            // An approval or a plan restarts a waiting repair immediately, so the repair need not poll its provider
            // often.
            (
                approvals_missing(operation) > 0,
                BlockedBy::Approval,
                operation
                    .repair_at
                    .map(|_| attempt.provider.settings.scan_every),
            ),
            // Enabling a moved job in its new scheduler ignores the policy's change windows. A window that closed just
            // after the cutover would leave the job disabled in both schedulers.
            (
                says(RuleEffect::Wait) && step != StepKind::EnableTarget,
                BlockedBy::Window,
                None,
            ),
            (
                attempt.aid.wait > Millis::ZERO,
                BlockedBy::DueTime,
                Some(attempt.aid.wait),
            ),
        ];
        all.into_iter()
            .find(|(holds, ..)| *holds)
            .map(|(_, by, wait)| self.block(by, wait))
    }

    pub(super) fn send(&mut self, attempt: &mut StepAttempt<'_>, step: StepKind) -> NextStepAction {
        let (settings, operation) = (&attempt.provider.settings, &self.row.operation);
        let job = attempt.seen.job.as_ref();
        if u64::from(operation.attempt) >= limits::STEP_ATTEMPTS.max {
            return self.fail("no call took effect, and the attempts are used up");
        }
        if settings
            .token_ttl
            .zip(operation.token_at)
            .is_some_and(|(life, from)| self.now.since(from) >= life)
        {
            self.quarantine(QuarantineCause::Unresolved);
            return NextStepAction::Done;
        }
        let settled_at = self.now.plus(settings.send_deadline).plus(settings.settle);
        let caps =
            request_limits::applicable(self.row, attempt.provider, attempt.policies, self.now);
        if let Err(wait) = request_limits::take(
            attempt.flights,
            &caps,
            &self.row.owner,
            self.now,
            settled_at,
        ) {
            return self.block(BlockedBy::Limit, Some(wait));
        }
        let (site, version) = (self.row.subject(), operation.resource_version);
        // When taking over another owner's job, exceed the previous owner's fencing number, which came from a different
        // log.
        let theirs = job.and_then(|job| job.fence).filter(|_| site.takes_over);
        let fence = operation
            .fence
            .max(theirs.map_or(0, |fence| fence.saturating_add(1)));
        let request_hash = hash([
            &self.row.owner,
            &site.desired.provider,
            step.as_str(),
            &site.desired.spec,
            &format!("{version} {fence}"),
        ]);
        let token: String = request_hash.chars().take(32).collect();
        self.row.may_have_applied = Some(SentMutation {
            job: self
                .goal(step)
                .map(|enabled| (site.desired.spec.clone(), enabled)),
            version,
            fence,
            fenced_before: site.fenced,
            token: token.clone(),
            lease: attempt.lease,
            at: self.now,
            settled_at,
            outcome: None,
        });
        self.row.subject_mut().fenced = fence;
        let operation = &mut self.row.operation;
        (operation.fence, operation.request_hash, operation.sent_at) =
            (fence, request_hash, Some(attempt.clock));
        operation.token_at.get_or_insert(self.now);
        operation.attempt += 1;
        attempt.provider.sent_total += 1;
        self.note_sending(step, &token, job);
        NextStepAction::Send
    }
}
