//! Detects one-off jobs that workers keep giving back, that is, releasing to be run later. A release does not count as
//! an attempt, so such a job could be postponed forever without failing.

use crate::retries::is_release;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::{Attempt, Execution};

/// A job is reported as a problem once workers have postponed it for this long by releasing it. The limit is generous,
/// because some applications release a job repeatedly to poll for something.
pub const GIVEN_BACK_MAX: Millis = Millis::days(1);

/// If workers have postponed `job` by at least [`GIVEN_BACK_MAX`] by releasing it repeatedly, returns the time at which
/// that began. The delay is measured up to the job's next due time.
#[must_use]
pub fn given_back_since(job: &Execution) -> Option<Timestamp> {
    let due_again = |it: &Attempt| it.ended_at.plus(it.delay.unwrap_or(Millis::ZERO));
    let last = job.attempts.last().filter(|it| is_release(it.outcome))?;
    // If an earlier attempt failed, measure the postponement from the end of that attempt's retry delay. The retry
    // delay was caused by the failure, not by a release.
    let failure = job.attempts.iter().rfind(|it| !is_release(it.outcome));
    let since = failure.map_or(job.attempts.first()?.ended_at, due_again);
    (due_again(last).since(since) >= GIVEN_BACK_MAX).then_some(since)
}
