//! Computes the warnings that a user gets when saving a schedule. Single writes (including the console's), batches and
//! plans all get them from [`of_change`].

use crate::convert::rule;
use crate::convert::short_history::{self, RetentionOf};
use punctual_base::rule::When;
use punctual_base::time::{Millis, Timestamp, duration};
use punctual_calendar::CompiledRule;
use punctual_model::policy::Overlap;
use punctual_model::schedule::{Schedule, ScheduleSpec};
use punctual_wire::Warning;

/// A one-time schedule gets the warning `past_time` only if its time is longer ago than this. A
/// more recent time usually means "now".
pub const WELL_PAST: Millis = Millis::hours(1);
/// A change of time zone gets a warning only if the schedule's runs are at least this far apart.
/// For a more frequent schedule, one dropped or repeated run matters little.
const RARE: Millis = Millis::hours(3);

/// A schedule as it is after a change.
#[derive(Clone, Copy)]
pub struct Definition<'a> {
    pub tenant: &'a str,
    pub queue: &'a str,
    pub spec: &'a ScheduleSpec,
    pub rule: &'a CompiledRule,
    pub is_paused: bool,
}

/// A schedule as it is before a change.
#[derive(Clone, Copy)]
pub struct Previous<'a> {
    pub row: &'a Schedule,
    /// The runs that count towards `max_occurrences`.
    pub created_count: u64,
    /// Compiles the old rule on demand, because only a change of time zone needs it.
    pub compile: &'a dyn Fn() -> Option<CompiledRule>,
}

/// The warnings about replacing `old` with `new` at `now`, or about creating `new`.
#[must_use]
pub fn of_change(
    old: Option<Previous<'_>>,
    new: Definition<'_>,
    now: Timestamp,
    retention_of: RetentionOf<'_>,
) -> Vec<Warning> {
    let mut warnings = rule::warnings(new.rule, now);
    if short_history::may_surprise(new, retention_of) && short_history::is_rare(new.rule, now) {
        warnings.push(short_history::warning());
    }
    if let Some(warning) = old.and_then(|old| used_up(old, new)) {
        warnings.push(warning);
    } else if !new.is_paused {
        let next = new.rule.next(now);
        warnings.extend(next.and_then(|it| long_retries(new.spec, new.rule, it.nominal)));
        warnings.extend(moved_time(old, new, now));
    }
    warnings
}

/// Whether a warning is about the change itself, such as a new time zone, and so appears only in
/// the response to that write.
#[must_use]
pub fn is_about_change(warning: &Warning) -> bool {
    ["occurrences_used_up", "past_time", "time_zone_change"].contains(&warning.code.as_str())
}

/// Warns if the schedule has already reached the `max_occurrences` of its new rule, and so will not run again.
fn used_up(old: Previous<'_>, new: Definition<'_>) -> Option<Warning> {
    let (max, count) = (new.spec.rule.max_occurrences?, old.created_count);
    (count >= max && old.row.spec.rule != new.spec.rule).then(|| Warning {
        code: "occurrences_used_up".to_owned(),
        detail: format!(
            "the schedule will not run again, because rule.max_occurrences is {max} and its earlier runs count ({count} so \
             far); for {max} more, set it to {}, or delete the schedule and create it again",
            count.saturating_add(max)
        ),
    })
}

/// Warns if a change makes the schedule run at a time that the user may not expect.
fn moved_time(old: Option<Previous<'_>>, new: Definition<'_>, now: Timestamp) -> Option<Warning> {
    let rule = &new.spec.rule;
    let same_times = old.filter(|old| old.row.spec.rule.when == rule.when);
    match (&rule.when, same_times) {
        (When::At(at), None) if now.since(*at) > WELL_PAST => Some(Warning {
            code: "past_time".to_owned(),
            detail: format!(
                "rule.at is {at}, over an hour ago, so the job runs now, even if a deleted schedule with this name has run it; \
                 to get an error instead, set past to \"reject\""
            ),
        }),
        (When::Cron(_) | When::Rrule(_), Some(old))
            if old.row.spec.rule.time_zone != rule.time_zone =>
        {
            zone_change(
                (&(old.compile)()?, new.rule),
                old.row.created_at.shown(),
                now,
            )
        }
        _ => None,
    }
}

/// Warns if a change of time zone repeats or drops a run. For example, today's 09:00 run has
/// happened in the old zone, and 09:00 is still to come in the new one.
fn zone_change(
    (old, new): (&CompiledRule, &CompiledRule),
    created_at: Timestamp,
    now: Timestamp,
) -> Option<Warning> {
    let last = old.prev(now.plus(Millis(1)))?.nominal;
    let (planned, next) = (old.next(now)?.nominal, new.next(now)?.nominal);
    if planned == next || planned.since(last) < RARE {
        return None;
    }
    // The date and time of day, without the offset.
    let local = |rule: &CompiledRule, at| rule.local(at).chars().take(19).collect::<String>();
    let effect = if local(new, next) <= local(old, last) && last > created_at {
        format!("repeats a run: the job was due at {}", old.local(last))
    } else if local(new, next) > local(old, planned) {
        format!(
            "drops a run: the job will not run at {}",
            old.local(planned)
        )
    } else {
        return None;
    };
    Some(Warning {
        code: "time_zone_change".to_owned(),
        detail: format!(
            "the new time zone {effect}, and it runs next at {}",
            new.local(next)
        ),
    })
}

/// Returns a warning if the retries of a failed run can last longer than the gap between the run at `next` and the
/// following run, and the overlap policy would block runs meanwhile. After an outage, such a schedule stays idle until
/// the next retry, even if the outage ended long before.
#[must_use]
pub fn long_retries(spec: &ScheduleSpec, rule: &CompiledRule, next: Timestamp) -> Option<Warning> {
    if matches!(spec.overlap.policy, Overlap::Allow | Overlap::CancelRunning)
        || rule.after_end().is_some()
    {
        return None;
    }
    let period = rule.next(next)?.nominal.since(next);
    let is_long = spec.template.retry.outlasts(period)
        && spec
            .template
            .timeouts
            .total
            .is_none_or(|total| total > period);
    is_long.then(|| Warning {
        code: "retries_outlast_period".to_owned(),
        detail: format!(
            "while a failed execution is being retried, the overlap policy prevents the schedule's next runs: lower \
             retry.max_attempts, or set retry.max_elapsed to {}",
            duration::format(period)
        ),
    })
}
