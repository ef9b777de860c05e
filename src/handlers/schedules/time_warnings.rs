//! Warns if a write makes a schedule run at a time that the user may not expect.
//!
//! A warning is only advice, so a failed read here never fails the request.

use super::edits::versions;
use punctual_api::Api;
use punctual_api::reads::{compile, schedule_rows};
use punctual_api::request::Call;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::rule::When;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::CompiledRule;
use punctual_model::schedule::ScheduleState;
use punctual_wire::Warning;

/// A time that passed more recently is usually meant as "now".
pub(super) const WELL_PAST: Millis = Millis::hours(1);
/// A rule that fires more often loses nothing worth a warning when its runs shift.
const RARE: Millis = Millis::hours(3);

/// The warning about a schedule that a request has just created or changed.
pub(super) fn time_warning(
    api: &Api,
    call: &Call,
    ids: (&TenantId, &ScheduleId),
) -> Option<Warning> {
    let (tenant, id) = ids;
    let (row, status) = schedule_rows(&api.state(call), tenant, id).ok()?;
    if matches!(status.state, ScheduleState::Paused(_)) {
        return None;
    }
    let now = api.leader.now().shown();
    let previous = || versions(api, call, ids, None).map(|[(old, _), _]| old);
    match row.spec.rule.when {
        When::At(at) if now.since(at) > WELL_PAST => {
            let is_new = previous().is_none_or(|old| old.spec.rule.when != row.spec.rule.when);
            is_new.then(|| Warning {
                code: "past_time".to_owned(),
                detail: format!(
                    "rule.at is {at}, over an hour ago, so the job runs now, even if a deleted schedule with this name has run it; \
                     to get an error instead, set past to \"reject\""
                ),
            })
        }
        When::Cron(_) | When::Rrule(_) if row.generation > 1 && status.next.is_some() => {
            let old = previous()?;
            let (before, after) = (&old.spec.rule, &row.spec.rule);
            if before.when != after.when || before.time_zone == after.time_zone {
                return None;
            }
            let [before, after] =
                [&old, &row].map(|it| compile(api, call, tenant, (it, &status)).ok());
            zone_change((&before?, &after?), row.created_at.shown(), now)
        }
        _ => None,
    }
}

/// Warns if the same local time runs in both time zones, or in neither.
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
