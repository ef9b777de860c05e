//! Handles the endpoints for bulk operations. A caller can see and control an operation if it can access the
//! operation's tenant and queue.

use std::sync::Arc;

use punctual_api::Api;
use punctual_api::access::{Right, Rights};
use punctual_api::actions::{self, Done, unexpected};
use punctual_api::call::Call;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::routes::{Handler, Route, handler};
use punctual_base::ids::{OperationId, TenantId};
use punctual_leader::operations::{Count, count};
use punctual_model::command::operations::Steer;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::operation::{Operation, OperationAction};
use punctual_state::resident::Resident;
use punctual_validate::convert::operation::{
    Care, changes, operation_of, operation_out, selection, spec,
};
use punctual_validate::convert::tenant as tenant_name;
use punctual_validate::issues::{At, Issues};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, v1};

const COLLECTION: &str = "/v1/operations";

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let steers = |pattern, id, handler: Handler, summary| {
        Route::new("POST", pattern, id, handler)
            .says("operations", summary)
            .writes()
            .narrows()
            .may_take::<wire::SteerOperation>()
            .gives::<v1::Operation>(200, "The operation; `X-Outcome` says whether it changed.")
            .refuses(&[Code::OperationNotFound, Code::OperationEnded])
    };
    vec![
        Route::new("POST", COLLECTION, "createOperation", handler!(create))
            .says(
                "operations",
                "Starts a bulk operation that replays, discards, cancels, pauses, resumes, updates or deletes everything that currently matches.",
            )
            .writes()
            .narrows()
            .takes::<wire::CreateOperation>()
            .gives::<v1::Operation>(201, "It has begun.")
            .gives::<v1::Operation>(200, "The result of a dry run: the number of matches, and the first ones.")
            .refuses(&[Code::TenantNotFound, Code::QueueNotAllowed, Code::QuotaExceeded, Code::DiskReserve]),
        Route::new("GET", COLLECTION, "listOperations", handler!(list))
            .says("operations", "Lists operations, newest first. Finished operations are kept for 30 days.")
            .reads()
            .narrows()
            .lists()
            .param("tenant", "string", "Only operations of this tenant.")
            .gives_page::<v1::Operation>("A page.")
            .refuses(&[Code::InvalidCursor]),
        Route::new("GET", "/v1/operations/{operation}", "getOperation", handler!(get))
            .says("operations", "Reads an operation with its progress.")
            .reads()
            .narrows()
            .gives::<v1::Operation>(200, "The operation.")
            .refuses(&[Code::OperationNotFound]),
        steers(
            "/v1/operations/{operation}:pause",
            "pauseOperation",
            handler!(pause),
            "Pauses an operation until it is resumed.",
        ),
        steers(
            "/v1/operations/{operation}:resume",
            "resumeOperation",
            handler!(resume),
            "Resumes an operation where it stopped, with new canaries if it uses them.",
        ),
        steers(
            "/v1/operations/{operation}:abort",
            "abortOperation",
            handler!(abort),
            "Aborts an operation. Changes already made are not undone.",
        ),
    ]
}

async fn create(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (done, found) = begin(&api, &call, call.body()?).await?;
    began_reply(&api, &call, &done, found)
}

/// Validates the request, counts the matching items, and starts the operation.
pub(super) async fn begin(
    api: &Arc<Api>,
    call: &Call,
    body: wire::CreateOperation,
) -> Result<(Done, Count), Error> {
    let mut issues = Issues::default();
    let root = At::Root;
    let tenant = match body.tenant.as_deref() {
        Some(text) => tenant_name(&mut issues, &root.key("tenant"), text),
        None => Some(TenantId::default_tenant()),
    };
    if body.action == OperationAction::Backfill {
        let detail =
            "has its own endpoint: POST /v1/tenants/{tenant}/schedules/{schedule}:backfill";
        issues.add(&root.key("action"), "invalid", detail);
    }
    if body.action == OperationAction::DeleteTenant {
        let detail = "has its own endpoint: DELETE /v1/tenants/{tenant}";
        issues.add(&root.key("action"), "invalid", detail);
    }
    if body.mode.is_some() && body.action != OperationAction::Cancel {
        issues.add(
            &root.key("mode"),
            "invalid",
            "is valid only with the action cancel",
        );
    }
    let care = Care {
        rate: body.rate,
        ramp: body.ramp,
        canary: body.canary,
        max_failed: body.max_failed,
    };
    let selected = selection(&mut issues, body.action, &body.filter);
    let mut wanted = spec(&mut issues, body.action, selected.unwrap_or_default(), care);
    wanted.mode = body.mode.unwrap_or_default();
    wanted.changes = changes(&mut issues, body.action, body.set);
    let tenant = issues.finish_with(tenant)?;
    if !call.rights.reaches_tenant(tenant.as_str()) {
        return Err(Refusal::TenantNotFound.into());
    }
    let queue = wanted.selection.queue.as_deref();
    if !reaches(&call.rights, queue) {
        let detail = "the token can access only some queues; name one of them in /filter/queue";
        return Err(Error::new(Code::QueueNotAllowed, detail));
    }
    if let Some(queue) = wanted.changes.as_ref().and_then(|set| set.queue.as_ref()) {
        call.reaches_queue(queue)?;
    }
    if wanted.action == OperationAction::Replay && call.rehearsal.is_none() {
        api.check_disk()?;
    }
    let purpose = api.purpose(call, body.reason)?;
    let no = tenant_no(&api.replica.resident(), &tenant)?;
    let looked_for = wanted.clone();
    let found = api.long_read(move |api| Ok(count(&api.replica, no, &looked_for)?));
    let found = found.await?;
    let done = actions::operations::begin_operation(api, call, &tenant, (wanted, &found), &purpose)
        .await?;
    Ok((done, found))
}

/// Builds the response to a request that started an operation. It has no ETag, because an operation changes as it runs.
pub(super) fn began_reply(
    api: &Api,
    call: &Call,
    done: &Done,
    found: Count,
) -> Result<Reply, Error> {
    let (written, id) = wrote(done)?;
    let mut shown = read_operation(api, call, id)?;
    if call.rehearsal.is_some() {
        shown.sample = found.sample;
    }
    Ok(Reply::json(201, &shown)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

pub(super) fn wrote(done: &Done) -> Result<(Written, OperationId), Error> {
    match done.outcome {
        Outcome::Written { written, revision } => Ok((written, OperationId(revision))),
        _ => Err(unexpected(&done.outcome)),
    }
}

fn reaches(rights: &Rights, queue: Option<&str>) -> bool {
    rights.reaches_all_queues() || queue.is_some_and(|name| rights.reaches_queue(name))
}

/// Converts an operation for a response. Returns `None` if the caller cannot access it.
pub(super) fn shown(
    resident: &Resident,
    rights: &Rights,
    row: &Operation,
) -> Option<v1::Operation> {
    let tenant = match &row.deletion {
        Some(deletion) => &deletion.tenant,
        None => &resident.tenants.get(&row.tenant)?.id,
    };
    let is_reached = rights.reaches_tenant(tenant.as_str())
        && reaches(rights, row.spec.selection.queue.as_deref());
    is_reached.then(|| operation_out(row, tenant))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let resident = api.replica.resident();
    let wanted = query.filter("tenant");
    let all = resident.operations.values().rev().filter_map(|row| {
        let shown = shown(&resident, &call.rights, row)?;
        let is_wanted = wanted.is_none_or(|tenant| tenant == shown.tenant);
        // Pages are sorted by ascending key, so invert the id to list the newest first.
        let place = format!("{:020}", u64::MAX - row.id.0.number());
        is_wanted.then_some((place, shown))
    });
    page_of(&query, all)
}

/// The operation id in the path.
fn named(call: &Call) -> Result<OperationId, Error> {
    operation_of(call.part("operation")).map_err(|_| Refusal::OperationNotFound.into())
}

/// Reads an operation from the current state, or from the copy in a dry run.
pub(crate) fn read_operation(
    api: &Api,
    call: &Call,
    id: OperationId,
) -> Result<v1::Operation, Error> {
    let reader = api.state(call);
    let row = reader.operations.get(&id);
    let mut found = row
        .and_then(|row| shown(&reader, &call.rights, row))
        .ok_or(Refusal::OperationNotFound)?;
    found.operation = call.told(id.0);
    Ok(found)
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &read_operation(&api, &call, named(&call)?)?)
}

async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    steer(api, call, Steer::Pause).await
}

async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    steer(api, call, Steer::Resume).await
}

async fn abort(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    steer(api, call, Steer::Abort).await
}

async fn steer(api: Arc<Api>, call: Call, to: Steer) -> Result<Reply, Error> {
    let body: wire::SteerOperation = call.body_or_default()?;
    let id = named(&call)?;
    // This fails with "not found" if the caller cannot access the operation.
    let action = read_operation(&api, &call, id)?.action;
    if action == OperationAction::DeleteTenant && !call.rights.may(Right::Administer) {
        let detail = "deleting a tenant needs a token with the role admin";
        return Err(Error::new(Code::Forbidden, detail));
    }
    let purpose = api.purpose(&call, body.reason)?;
    let done = actions::operations::steer_operation(&api, &call, id, to, &purpose).await?;
    let (written, id) = wrote(&done)?;
    Ok(Reply::json(200, &read_operation(&api, &call, id)?)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}
