//! Finds the items of a batch that need no log entry. An application may write all its users' schedules at every start.

use std::sync::Arc;

use super::{BatchContext, ItemOutcome};
use crate::Api;
use crate::actions::schedules::{
    ExistingSchedule, PutRequest, ScheduleBody, TenantCalendars, check_queues, define,
};
use punctual_base::ids::TenantNo;
use punctual_base::rule::When;
use punctual_model::command::Expect;
use punctual_model::command::outcome::Written;
use punctual_model::schedule::ScheduleSpec;
use punctual_validate::problem::Error;
use punctual_wire::v1;

/// An unchanged item without a key still gets a log entry, which stores its idempotency key, as a `PUT` does.
pub(super) fn may_be_needless(batch: &BatchContext<'_>, item: &v1::Schedule) -> bool {
    item.schedule_key.is_some() || (batch.skips_before.is_some() && item.rule.at.is_some())
}

pub(super) fn is_too_old(batch: &BatchContext<'_>, spec: &ScheduleSpec) -> bool {
    matches!(spec.rule.when, When::At(at) if batch.skips_before.is_some_and(|limit| at < limit))
}

/// Returns the outcome of an item that is unchanged or too old. Any other item, even an invalid one, is left to the caller.
pub(super) fn outcome(
    api: &Api,
    batch: &BatchContext<'_>,
    put: &mut PutRequest,
    (no, present): &(TenantNo, ExistingSchedule),
) -> Result<Option<ItemOutcome>, Error> {
    let ScheduleBody::Whole(body) = &put.body else {
        return Ok(None);
    };
    let is_candidate = match present {
        Some(_) => body.schedule_key.is_some(),
        None => batch.skips_before.is_some() && body.rule.at.is_some(),
    };
    // A retried request gets the outcome of its first attempt.
    if !is_candidate
        || api
            .stored_outcome(put.purpose.key, put.tenant.as_str())?
            .is_some()
    {
        return Ok(None);
    }
    let calendars = Arc::clone(&api.state(batch.call).calendar_data);
    let calendars = TenantCalendars {
        calendars: &calendars,
        no: *no,
    };
    let (ids, now) = ((&put.tenant, &put.id), api.leader.now().shown());
    let Ok(new) = define(
        api,
        ids,
        calendars,
        v1::Schedule::clone(body),
        present.as_ref(),
        now,
    ) else {
        return Ok(None);
    };
    if check_queues(batch.call, &new).is_err() {
        return Ok(None);
    }
    Ok(match present {
        None => is_too_old(batch, &new.spec).then_some(ItemOutcome::Skipped),
        Some((row, _)) => {
            let is_same = row.spec == new.spec
                && api.state(batch.call).queue_name(row.queue) == Some(&new.queue);
            // The schedule may be completed. If it is removed meanwhile, the edit must not create it and run it again.
            if put.expect == Expect::Any && is_too_old(batch, &new.spec) {
                put.expect = Expect::Revision(row.revision);
            }
            is_same.then_some(ItemOutcome::Stored(Written::Unchanged, row.revision))
        }
    })
}
