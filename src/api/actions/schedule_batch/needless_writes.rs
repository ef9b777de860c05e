//! Finds the schedules in a batch request that need no write, because they are unchanged or have no future run. This
//! matters because an application may send all its users' schedules every time it starts.

use std::sync::Arc;

use super::{BatchContext, ItemOutcome};
use crate::Api;
use crate::actions::schedules::{
    ExistingSchedule, PutRequest, ScheduleBody, TenantCalendars, check_queues, define,
};
use punctual_base::ids::TenantNo;
use punctual_base::rule::When;
use punctual_base::time::Timestamp;
use punctual_model::command::Expect;
use punctual_model::command::outcome::Written;
use punctual_model::schedule::{Schedule, ScheduleSpec, ScheduleState, ScheduleStatus};
use punctual_validate::convert::schedule::ValidatedSchedule;
use punctual_validate::problem::Error;
use punctual_wire::v1;

/// The action to take for a batch item whose definition will not be stored.
pub(super) enum Instead {
    Nothing(ItemOutcome),
    /// Delete the stored schedule. The new definition has no future run, and the old one must not
    /// keep firing.
    Delete,
}

const SKIPPED: Instead = Instead::Nothing(ItemOutcome::Skipped);

/// Whether this batch item might need no write. That is possible in two cases:
/// - It has a `schedule_key`, and so is skipped if it is unchanged.
/// - Its rule may have ended, and the request asks to skip ended schedules.
///
/// An unchanged item without a `schedule_key` is still written, so that its idempotency key is stored, as for a `PUT`.
pub(super) fn may_be_needless(batch: &BatchContext<'_>, item: &v1::Schedule) -> bool {
    item.schedule_key.is_some() || may_be_over(batch, &item.rule)
}

fn may_be_over(batch: &BatchContext<'_>, rule: &punctual_wire::Rule) -> bool {
    let can_end = rule.end_at.is_some()
        || [&rule.at, &rule.rrule, &rule.iso8601]
            .iter()
            .any(|it| it.is_some());
    batch.skips_before.is_some() && can_end
}

pub(super) fn is_too_old(batch: &BatchContext<'_>, spec: &ScheduleSpec) -> bool {
    matches!(spec.rule.when, When::At(at) if batch.skips_before.is_some_and(|limit| at < limit))
}

fn has_ended(batch: &BatchContext<'_>, new: &ValidatedSchedule, now: Timestamp) -> bool {
    match new.spec.rule.when {
        When::At(_) => is_too_old(batch, &new.spec),
        _ => new.spec.rule.parents().is_none() && new.compiled.next(now).is_none(),
    }
}

/// Decides what to do instead of writing an item that is unchanged or has no future run. Returns
/// `None` for any other item, even an invalid one; the caller then writes it as usual.
pub(super) fn decide(
    api: &Api,
    batch: &BatchContext<'_>,
    put: &mut PutRequest,
    stored: &(TenantNo, ExistingSchedule),
) -> Result<Option<Instead>, Error> {
    let (call, ScheduleBody::Whole(body)) = (batch.call, &put.body) else {
        return Ok(None);
    };
    let may_be_over = may_be_over(batch, &body.rule);
    let is_candidate = match &stored.1 {
        Some((row, _)) => {
            body.schedule_key.is_some() && call.rights.allows_work_in(&api.state(call), row.queue)
        }
        None => may_be_over,
    };
    // If an outcome is stored under the idempotency key, this is a retry. The usual write path returns that outcome.
    if !is_candidate
        || api
            .stored_outcome(put.purpose.key, put.tenant.as_str())?
            .is_some()
    {
        return Ok(None);
    }
    let Some(item) = Item::check(api, batch, put, body, stored) else {
        return Ok(None);
    };
    let Some((row, status)) = &stored.1 else {
        return Ok(item.is_over.then_some(SKIPPED));
    };
    if let Some(new) = item
        .new
        .as_ref()
        .filter(|new| new.spec.rule == row.spec.rule)
    {
        // If the rule has ended, the stored schedule may have completed, and the leader can remove it at any moment. So
        // write only if the stored revision still exists. Otherwise the write could recreate a schedule that was just
        // removed, and it would run again.
        if item.is_over && put.expect == Expect::Any {
            put.expect = Expect::Revision(row.revision);
        }
        let is_same =
            row.spec == new.spec && api.state(call).queue_name(row.queue) == Some(&new.queue);
        let unchanged = ItemOutcome::Stored(Written::Unchanged, row.revision);
        return Ok(is_same.then_some(Instead::Nothing(unchanged)));
    }
    match may_be_over && put.expect == Expect::Any {
        true => Ok(item.instead_of_changing_rule(row, status)),
        false => Ok(None),
    }
}

/// A checked schedule from a batch request. Either it has passed the validation and permission checks, or it failed
/// validation only because its rule has ended.
struct Item {
    /// The validated definition. `None` if the rule ends before its first run, which makes it
    /// invalid.
    new: Option<ValidatedSchedule>,
    is_over: bool,
}

impl Item {
    /// Validates the `body` of `put`. Returns `None` if the write would fail for any reason other
    /// than that the rule has already ended.
    fn check(
        api: &Api,
        batch: &BatchContext<'_>,
        put: &PutRequest,
        body: &v1::Schedule,
        (no, present): &(TenantNo, ExistingSchedule),
    ) -> Option<Self> {
        let calendars = Arc::clone(&api.state(batch.call).calendar_data);
        let calendars = TenantCalendars {
            calendars: &calendars,
            no: *no,
        };
        let (ids, now) = ((&put.tenant, &put.id), api.leader.now().shown());
        let new = match define(api, ids, calendars, body.clone(), present.as_ref(), now) {
            Ok(new) if check_queues(batch.call, &new).is_ok() => Some(new),
            // An interval rule starts counting when the schedule is saved. If its `end_at` has already passed by then,
            // validation fails because the rule has no run. Treat such a rule as ended instead of invalid.
            Err(error)
                if has_no_times(&error) && body.rule.end_at.is_some_and(|end| end.0 <= now) =>
            {
                None
            }
            _ => return None,
        };
        let is_over = may_be_over(batch, &body.rule)
            && new.as_ref().is_none_or(|new| has_ended(batch, new, now));
        Some(Self { new, is_over })
    }

    /// Handles an item whose rule differs from the stored schedule's. If the item has nothing left to run, returns
    /// whether to delete the stored schedule or just skip the item. Returns `None` if the item must be written as
    /// usual.
    fn instead_of_changing_rule(&self, row: &Schedule, status: &ScheduleStatus) -> Option<Instead> {
        let may_still_run = status.next.is_some()
            || matches!(status.state, ScheduleState::Paused(_))
            || matches!(row.spec.rule.when, When::AfterEnd(_));
        if may_still_run {
            return self.is_over.then_some(Instead::Delete);
        }
        // An edit can change a one-time rule without changing the instant at which it fires, for example by changing
        // only the time zone. The schedule has already run at that instant, so it must not run again.
        let has_run = matches!(row.spec.rule.when, When::At(_))
            && self
                .new
                .as_ref()
                .is_some_and(|new| new.spec.rule.when == row.spec.rule.when);
        (self.is_over || has_run).then_some(SKIPPED)
    }
}

fn has_no_times(error: &Error) -> bool {
    !error.errors.is_empty()
        && error
            .errors
            .iter()
            .all(|it| it.code == "no_future_occurrence")
}
