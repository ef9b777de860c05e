//! Writes the response to a claim, with each lease's batch and the results of its parents.
//!
//! Invariant: a lease without parents or a batch causes no read here.

use serde::Serialize;

use punctual_api::Api;
use punctual_api::logs::write;
use punctual_api::reply::Reply;
use punctual_model::command::outcome::Granted;
use punctual_model::execution::Execution;
use punctual_validate::convert::batch::batch_out;
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, Json, limits};

/// [`wire::ClaimResult`] with the added fields of its leases.
#[derive(Serialize)]
struct Response {
    leases: Vec<wire::Extended<wire::Lease, wire::LeaseAdded>>,
    reports: Vec<wire::ReportResult>,
    replayed: bool,
    drain: bool,
    poll_after_ms: u64,
    server_time: Option<wire::Instant>,
}

/// The number of parents' executions that the response to these leases reads.
pub(super) fn parent_count(granted: &[Granted]) -> usize {
    let of = |row: &Execution| {
        row.awaited
            .as_ref()
            .map_or(0, |awaited| awaited.after.executions.len())
            + row.links.as_ref().map_or(0, |links| links.parents.len())
    };
    granted.iter().map(|granted| of(&granted.execution)).sum()
}

/// `granted` has one item for each lease of `answer`.
pub(super) fn reply(
    api: &Api,
    answer: wire::ClaimResult,
    granted: &[Granted],
) -> Result<Reply, Error> {
    let wire::ClaimResult {
        leases,
        reports,
        replayed,
        drain,
        poll_after_ms,
        server_time,
    } = answer;
    let mut bytes_left = limits::CLAIM_BYTES.longest();
    let mut extended = Vec::with_capacity(leases.len());
    for (lease, granted) in leases.into_iter().zip(granted) {
        let added = lease_added(api, &granted.execution, &mut bytes_left)?;
        extended.push(wire::Extended::new(lease, added));
    }
    let response = Response {
        leases: extended,
        reports,
        replayed,
        drain,
        poll_after_ms,
        server_time,
    };
    let mut added = wire::ClaimResultAdded::default();
    added.accepts_logs = api.replica.resident().cluster.level() >= write::LEVEL;
    Reply::json(200, &wire::Extended::new(response, added))
}

/// `bytes_left`: how much of parents' results the claim may still carry.
fn lease_added(
    api: &Api,
    row: &Execution,
    bytes_left: &mut usize,
) -> Result<wire::LeaseAdded, Error> {
    let mut added = wire::LeaseAdded::default();
    if row.links.is_none() && row.awaited.is_none() {
        return Ok(added);
    }
    added.batch_id = row.membership().map(|member| member.batch.to_string());
    added.host = row.host().map(str::to_owned);
    let reader = api.replica.read();
    if let Some(id) = row
        .links
        .as_ref()
        .and_then(|links| links.after_batch.as_ref())
    {
        let found = reader
            .batch(row.tenant, id)?
            .zip(reader.tenants.get(&row.tenant));
        added.batch = found.map(|(batch, tenant)| Box::new(batch_out(&batch, &tenant.id)));
    }
    for parent in reader.parent_results(row)? {
        let mut shown = wire::ParentResult::default();
        shown.schedule_id = parent.schedule.map(|id| id.to_string());
        shown.execution_id = parent.execution.to_string();
        shown.state = parent.state;
        shown.truncated = parent.truncated || parent.result.len() > *bytes_left;
        if !shown.truncated {
            *bytes_left -= parent.result.len();
            shown.result = Json::from_stored(&parent.result);
        }
        added.parents.push(shown);
    }
    Ok(added)
}
