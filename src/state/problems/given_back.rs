//! Detects one-off jobs that workers keep giving back. Giving a job back uses up no attempt, so
//! such a job never fails.

use crate::retries::is_release;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::{Attempt, Execution};

/// A job is reported once workers have postponed it for this long by giving it back. The limit is
/// generous, because some applications poll in this way.
pub const GIVEN_BACK_MAX: Millis = Millis::days(1);

/// Returns the time at which workers began to give `job` back. Returns `None` unless the job's next due time is at
/// least [`GIVEN_BACK_MAX`] after that time.
#[must_use]
pub fn given_back_since(job: &Execution) -> Option<Timestamp> {
    let due_again = |it: &Attempt| it.ended_at.plus(it.delay.unwrap_or(Millis::ZERO));
    let last = job.attempts.last().filter(|it| is_release(it.outcome))?;
    // Count from the end of the last failure's backoff, because giving the job back did not cause
    // that delay.
    let failure = job.attempts.iter().rfind(|it| !is_release(it.outcome));
    let since = failure.map_or(job.attempts.first()?.ended_at, due_again);
    (due_again(last).since(since) >= GIVEN_BACK_MAX).then_some(since)
}
