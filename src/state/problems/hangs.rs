//! Decides how long an attempt may run before it counts as hung.

use super::{has_recommended_rules, twice_usual};
use crate::memory::MemoryState;
use punctual_base::time::Millis;
use punctual_model::execution::Execution;
use punctual_model::schedule::ScheduleStatus;

/// No attempt counts as hung before it has run for this long.
pub const HUNG_MIN: Millis = Millis::hours(1);
/// The same, for a job that has no usual duration.
pub const HUNG_IF_NEW: Millis = Millis::hours(6);
/// Every attempt counts as hung after this long, unless the recommended rules respect a longer timeout.
pub const HUNG_MAX: Millis = Millis::days(1);

/// `status` is that of the job's schedule.
#[must_use]
pub fn hung_after(state: &MemoryState, run: &Execution, status: Option<&ScheduleStatus>) -> Millis {
    let timeouts = &run.template.timeouts;
    match (
        timeouts.attempt.or(timeouts.total),
        status.filter(|it| it.succeeded > 0),
    ) {
        // The user has said how long it may take.
        (Some(timeout), _) if has_recommended_rules(state, run.tenant) => timeout.max(HUNG_MAX),
        (Some(_), _) => HUNG_MAX,
        (None, None) => HUNG_IF_NEW,
        (None, Some(status)) => twice_usual(status).clamp(HUNG_MIN, HUNG_MAX),
    }
}

/// The duration of the longest attempt that has ended.
#[must_use]
pub fn longest_attempt(run: &Execution) -> Millis {
    let durations = run
        .attempts
        .iter()
        .map(|it| it.ended_at.since(it.leased_at));
    durations.max().unwrap_or_default()
}
