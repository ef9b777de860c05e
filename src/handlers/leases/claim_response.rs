//! Builds the response to a worker's request for jobs. Adds each job's batch, and the results of the jobs that it
//! depends on (its parents).
//!
//! Invariant: a job without parents or a batch causes no read here.

use crate::json_writer::{self, LEASE_BYTES, RESULT_BYTES};
use crate::plain_jobs;
use punctual_api::Api;
use punctual_api::leases::{add_final_states, claimed_out};
use punctual_api::reply::{JSON, Reply};
use punctual_leader::ClaimOutcome;
use punctual_model::command::leases::LeaseRef;
use punctual_model::command::outcome::Granted;
use punctual_model::execution::Execution;
use punctual_validate::convert::batch::batch_out;
use punctual_validate::convert::result::result_out;
use punctual_validate::problem::{Error, serialisation_error};
use punctual_wire::{self as wire, Json, limits, v1};

/// Counts the executions that the granted jobs depend on. Each must be read to put its result in the response.
pub(super) fn parent_count(granted: &[Granted]) -> usize {
    let of = |row: &Execution| {
        row.awaited
            .as_ref()
            .map_or(0, |awaited| awaited.after.executions.len())
            + row.links.as_ref().map_or(0, |links| links.parents.len())
    };
    granted.iter().map(|granted| of(&granted.execution)).sum()
}

/// Builds the response to a claim. `items` are the earlier leases whose results the worker reported with this claim.
/// `is_completed` is true for a claim with `Prefer: auto-complete`. The server has then marked the claimed jobs as
/// succeeded, so their leases are shown as expired.
pub(super) fn of_outcome(
    api: &Api,
    claimed: &ClaimOutcome,
    items: &[LeaseRef],
    is_completed: bool,
) -> Result<Reply, Error> {
    let in_full = || claimed_out(claimed, items, &api.replica.memory());
    if !is_completed {
        let body = plain_jobs::claim(&api.replica.published(), claimed, items);
        if let Some(body) = body.map_err(|error| serialisation_error(&error))? {
            #[cfg(test)]
            plain_jobs::assert_same(&body, &in_full());
            return Ok(Reply::raw(200, JSON, body));
        }
    }
    let mut answer = in_full();
    if is_completed {
        for lease in &mut answer.leases {
            lease.expires_in_ms = 0;
        }
    }
    add_final_states(api, items, &mut answer.reports)?;
    reply(api, answer, &claimed.leases)
}

/// Builds the response to a claim, adding each job's batch and the results of the jobs that it depends on. `granted`
/// has one item for each lease in `answer`.
pub(super) fn reply(
    api: &Api,
    mut answer: v1::ClaimResult,
    granted: &[Granted],
) -> Result<Reply, Error> {
    let mut bytes_left = limits::CLAIM_BYTES.longest();
    for (lease, granted) in answer.leases.iter_mut().zip(granted) {
        add_links(api, lease, &granted.execution, &mut bytes_left)?;
    }
    let leases = answer.leases.iter();
    let leases: usize = leases.map(|it| LEASE_BYTES + it.payload.text().len()).sum();
    json_writer::reply(
        200,
        &answer,
        leases + RESULT_BYTES * answer.reports.len().max(1),
    )
}

/// Adds to a lease its job's batch, and the results of the jobs that it depends on. `bytes_left` is the response's
/// remaining space for such results.
fn add_links(
    api: &Api,
    lease: &mut v1::Lease,
    row: &Execution,
    bytes_left: &mut usize,
) -> Result<(), Error> {
    if row.links.is_none() && row.awaited.is_none() {
        return Ok(());
    }
    let reader = api.replica.read();
    if let Some(id) = row
        .links
        .as_ref()
        .and_then(|links| links.after_batch.as_ref())
    {
        let found = reader
            .batch(row.tenant, id)?
            .zip(reader.tenants.get(&row.tenant));
        lease.batch = found.map(|(batch, tenant)| Box::new(batch_out(&batch, &tenant.id)));
    }
    for parent in reader.parent_results(row)? {
        // Also mark an expired result as `truncated`. Otherwise workers that do not know the field `expired` would read
        // the result as `null`.
        let expired = parent.state.is_none();
        let truncated = expired || parent.truncated || parent.result.len() > *bytes_left;
        let (mut result, mut result_types) = (Json::null(), None);
        if !truncated {
            *bytes_left -= parent.result.len();
            (result, result_types) = result_out(&parent.result);
        }
        let shown = wire::Fields::<wire::ParentResult> {
            schedule_id: parent.schedule.map(|id| id.to_string()),
            execution_id: parent.execution.to_string(),
            state: parent.state,
            result,
            truncated,
            expired,
            result_types,
            kind: parent.kind.map(|kind| kind.to_string()),
        };
        lease.parents.push(shown.into());
    }
    Ok(())
}
