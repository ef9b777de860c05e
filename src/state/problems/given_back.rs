//! Recognises a job without a schedule that workers keep giving back. That spends no attempt, so it never fails.

use crate::retries::is_release;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::{Attempt, Execution};

/// Some applications poll by giving a job back, so the limit is generous.
pub const GIVEN_BACK_MAX: Millis = Millis::days(1);

/// When workers began to give the job back, if that has delayed it by [`GIVEN_BACK_MAX`] or is going to.
#[must_use]
pub fn given_back_since(job: &Execution) -> Option<Timestamp> {
    let due_again = |it: &Attempt| it.ended_at.plus(it.delay.unwrap_or(Millis::ZERO));
    let last = job.attempts.last().filter(|it| is_release(it.outcome))?;
    // The backoff after a failure does not count.
    let failure = job.attempts.iter().rfind(|it| !is_release(it.outcome));
    let since = failure.map_or(job.attempts.first()?.ended_at, due_again);
    (due_again(last).since(since) >= GIVEN_BACK_MAX).then_some(since)
}
