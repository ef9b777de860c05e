//! Tells a job that is stopped from one that only waits for its turn.

use crate::context::Context;
use crate::grant_conditions::{BlockReason, GrantCondition, GrantSubject, first_blocking};
use crate::memory::MemoryState;
use punctual_base::time::Timestamp;
use punctual_model::execution::Execution;
use punctual_model::problem::Blocker;

/// A setting under which jobs do not start, however long they wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stoppage {
    /// It lasts until somebody acts.
    OpenEnded(GrantCondition),
    /// It has an end time, so the user expects the jobs to wait.
    Planned,
}

/// Finds the pause, closed queue, circuit breaker or limit of zero that stops `subject`.
#[must_use]
pub fn stoppage(
    state: &MemoryState,
    now: Timestamp,
    subject: GrantSubject<'_>,
) -> Option<Stoppage> {
    let stops = |condition: &GrantCondition| {
        let open_ended = Stoppage::OpenEnded(*condition);
        if let Some(breaker) = condition.breaker(state, subject) {
            // An engaged breaker counts even at the moment when it lets a trial job through.
            return breaker.slowed.is_some().then_some(open_ended);
        }
        match condition.check(state, now, subject, 0)? {
            BlockReason::Until(_) | BlockReason::Full { limit: 1.., .. } => None,
            reason if reason.until().is_some() => Some(Stoppage::Planned),
            _ => Some(open_ended),
        }
    };
    GrantCondition::ALL.iter().filter_map(stops).min()
}

/// Says why a job did not start before its deadline. `None` if the user had planned that.
pub(super) fn of_expired(context: &Context<'_>, job: &Execution) -> Option<Blocker> {
    let subject = GrantSubject::of(job);
    // A pause may have ended between the deadline and this log entry.
    let deadline = job.ready_deadline().unwrap_or(context.now).min(context.now);
    let condition = match stoppage(context.state, deadline, subject) {
        Some(Stoppage::Planned) => return None,
        Some(Stoppage::OpenEnded(condition)) => Some(condition.as_str().to_owned()),
        None => None,
    };
    let limit = first_blocking(GrantCondition::ALL, context.state, context.now, subject, 0);
    Some(Blocker {
        queue: job.queue,
        condition,
        was_busy: limit.is_some() || context.state.queue_leased(job.queue) > 0,
    })
}
