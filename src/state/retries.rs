//! Decides, without side effects, whether an execution finishes or is retried after an attempt, and with what delay.
//!
//! Invariant: a success or a cancellation request takes precedence. Otherwise the first limit reached decides, in the
//! order: attempts, lease losses, elapsed time, total timeout.

use punctual_base::http_job::RETRY_AFTER_MAX;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::{
    AttemptOutcome, Execution, ExecutionState, FinalReason, RELEASES_AT_ONCE_MAX,
};
use punctual_model::lease::Lease;

/// The inputs to the retry decision that come from the end of a lease, such as the worker's requested delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RetryHint {
    /// Whether a retry is allowed. It is `false` if the worker or the error's type forbids one.
    pub(super) retryable: bool,
    /// The delay that the worker requested after a failure.
    pub(super) retry_in: Option<Millis>,
    /// Whether `retry_in` comes from an HTTP `Retry-After` header. It may then lengthen the backoff, even beyond
    /// `max_backoff`, but never shortens it.
    pub(super) is_retry_after: bool,
    /// Whether another job may have caused the loss of this lease, so that the loss cannot make the job poison.
    pub(super) is_inconclusive: bool,
    /// The delay that the worker requested when it gave the job back unfinished, or zero for none.
    pub(super) delay: Millis,
    /// A uniformly distributed random number for jitter.
    pub(super) draw: u32,
}

impl RetryHint {
    /// Creates a hint that leaves the decision to the retry policy.
    pub(super) const fn policy(draw: u32) -> Self {
        Self {
            retryable: true,
            retry_in: None,
            is_retry_after: false,
            is_inconclusive: false,
            delay: Millis::ZERO,
            draw,
        }
    }
}

/// The next step for an execution after an attempt ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryDecision {
    /// The execution finishes with this state and reason.
    Final(ExecutionState, FinalReason),
    /// The execution may be leased again immediately.
    Ready,
    /// The execution may be leased again after a delay.
    Later {
        /// The state during the delay: `BackingOff` after a failure or lost lease, or `Waiting` if the worker gave the
        /// job back.
        state: ExecutionState,
        delay: Millis,
    },
}

impl RetryDecision {
    /// Returns the delay before the next attempt, or `None` if the execution has finished.
    pub(super) const fn delay(self) -> Option<Millis> {
        match self {
            Self::Final(..) => None,
            Self::Ready => Some(Millis::ZERO),
            Self::Later { delay, .. } => Some(delay),
        }
    }

    const fn after(state: ExecutionState, delay: Millis) -> Self {
        if delay.0 == 0 {
            Self::Ready
        } else {
            Self::Later { state, delay }
        }
    }
}

/// Whether the lease expired or was revoked.
pub(super) const fn is_loss(outcome: AttemptOutcome) -> bool {
    matches!(
        outcome,
        AttemptOutcome::LeaseExpired | AttemptOutcome::Revoked
    )
}

/// Whether the worker gave the job back or never started it. This uses no attempt and never counts as a failure,
/// however often it happens.
pub(super) const fn is_release(outcome: AttemptOutcome) -> bool {
    matches!(
        outcome,
        AttemptOutcome::Released | AttemptOutcome::Undelivered | AttemptOutcome::StartUnconfirmed
    )
}

/// Updates an execution's attempt, loss and release counters, first start time and progress for a lease that ended with
/// `outcome`.
pub(super) fn count_attempt(execution: &mut Execution, lease: &Lease, outcome: AttemptOutcome) {
    if !matches!(
        outcome,
        AttemptOutcome::Undelivered | AttemptOutcome::StartUnconfirmed
    ) {
        execution.started_at.get_or_insert(lease.granted_at);
    }
    if is_release(outcome) {
        execution.releases = execution.releases.saturating_add(1);
    } else {
        execution.attempts_started = lease.attempt;
    }
    if is_loss(outcome) {
        execution.lease_losses = execution.lease_losses.saturating_add(1);
        execution.lease_losses_in_row = execution.lease_losses_in_row.saturating_add(1);
    } else if matches!(outcome, AttemptOutcome::Failed | AttemptOutcome::Released) {
        execution.lease_losses_in_row = 0;
    }
    if !lease.progress.is_empty() {
        execution.progress.clone_from(&lease.progress);
    }
}

/// Returns the delay after a worker gives a job back (a release). A delay that the worker requested takes precedence.
/// Otherwise the first [`RELEASES_AT_ONCE_MAX`] releases have no delay, and later ones back off to prevent a busy loop.
fn delay_after_release(execution: &Execution, wish: RetryHint) -> Millis {
    let over = execution.releases.saturating_sub(RELEASES_AT_ONCE_MAX);
    if wish.delay > Millis::ZERO || over == 0 {
        return wish.delay;
    }
    execution.template.retry.jittered_backoff(over, wish.draw)
}

/// Decides the next step after an attempt that ended with `outcome` at `now`. Call [`count_attempt`] first.
pub(super) fn next(
    execution: &Execution,
    outcome: AttemptOutcome,
    wish: RetryHint,
    now: Timestamp,
) -> RetryDecision {
    use AttemptOutcome as Outcome;
    match outcome {
        Outcome::Succeeded => {
            return RetryDecision::Final(ExecutionState::Succeeded, FinalReason::Completed);
        }
        Outcome::Cancelled => {
            return RetryDecision::Final(ExecutionState::Cancelled, FinalReason::CancelRequested);
        }
        _ if execution.cancel.is_some() => {
            return RetryDecision::Final(ExecutionState::Cancelled, FinalReason::CancelRequested);
        }
        Outcome::TotalTimeout => return dead(FinalReason::TotalTimeout),
        Outcome::Failed if !wish.retryable => return dead(FinalReason::NonRetryable),
        _ => {}
    }
    let is_over = execution.total_deadline().is_some_and(|end| end <= now);
    if is_release(outcome) {
        return if is_over {
            dead(FinalReason::TotalTimeout)
        } else {
            let delay = delay_after_release(execution, wish);
            RetryDecision::after(ExecutionState::Waiting, delay)
        };
    }
    let retry = &execution.template.retry;
    if execution.attempts_started >= retry.max_attempts {
        return dead(FinalReason::AttemptsExhausted);
    }
    if is_loss(outcome)
        && !wish.is_inconclusive
        && execution.lease_losses_in_row >= retry.max_lease_losses
    {
        return dead(FinalReason::Poison);
    }
    let failures = execution.attempts_started.saturating_add(execution.spared);
    let delay = match wish.retry_in {
        Some(wanted) if wish.is_retry_after => wanted
            .min(retry.max_backoff.max(RETRY_AFTER_MAX))
            .max(retry.jittered_backoff(failures, wish.draw)),
        Some(wanted) => wanted.min(retry.max_backoff),
        None => retry.jittered_backoff(failures, wish.draw),
    };
    let elapsed_max = retry.max_elapsed.zip(execution.started_at);
    if elapsed_max.is_some_and(|(max, from)| now.plus(delay) > from.plus(max)) {
        return dead(FinalReason::MaxElapsed);
    }
    if is_over {
        return dead(FinalReason::TotalTimeout);
    }
    RetryDecision::after(ExecutionState::BackingOff, delay)
}

const fn dead(reason: FinalReason) -> RetryDecision {
    RetryDecision::Final(ExecutionState::DeadLettered, reason)
}

#[cfg(test)]
mod tests;
