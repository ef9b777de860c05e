//! Handles the endpoints that submit, read, list, cancel and delete executions.

mod batch;
mod dead_letter_groups;
mod paging;
mod rerun;

use std::sync::Arc;

use self::paging::ExecutionPager;
use crate::json_writer::{self, EXECUTION_BYTES};
use crate::{deleted_reply, plain_jobs, words};
use punctual_api::Api;
use punctual_api::actions::executions::{PreparedSubmission, prepare_submission};
use punctual_api::actions::{self, WriteResult, unexpected};
use punctual_api::cursor::ListQuery;
use punctual_api::http_jobs::{JobTargets, warnings_about};
use punctual_api::reads::{ExecutionDetail, read_execution, show_execution, tenant_no};
use punctual_api::reply::{JSON, Reply};
use punctual_api::request::Call;
use punctual_api::routes::{EarlyRepeat, Route, handler};
use punctual_base::excerpt::excerpt;
use punctual_base::ids::{ExecutionId, Revision, TenantId, TenantNo};
use punctual_base::time::Millis;
use punctual_model::command::Command;
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::execution::ExecutionState;
use punctual_state::reader::StoredExecution;
use punctual_state::reader::lists::{JobSelector, ListReader};
use punctual_validate::convert::execution::{as_created, cancelled_out, is_as_created};
use punctual_validate::convert::filters::state_filter;
use punctual_validate::problem::{Code, Error, serialisation_error};
use punctual_wire::{self as wire, v1};

const KEEP_LATEST: &str = "Replaces the waiting execution that has the same unique key, so that only the latest payload runs. A running execution \
 with that key continues, and the new one runs after it. The key's `on_conflict` must be `buffer_one` or omitted.";
const MAX_WAIT: &str = "With `keep_latest`: a duration, such as `5m`. The execution is due at most this long after the first of the \
    submissions that have replaced each other, so a steady stream cannot postpone it for ever.";
const SEQUENCE: &str = "Only this sequence, in its order: the dead letter that holds it, if any, and then its open members.";
const BATCH: &str = "Adds the new executions to this batch, whose queue is then the default. A submission that finds an existing \
    execution adds no member.";
const ADDED_BY: &str = "With `batch`: the id of the running execution that sends this request. A sealed batch accepts executions only \
    from its own unfinished members.";
const CONTAINS: &str =
    "Only executions whose id, kind or schedule name contains this text, ignoring case.";
const HIDE: &str = "Leaves out the executions that deliver notifications.";
const COLLECTION: &str = "/v1/tenants/{tenant}/executions";
const ITEM: &str = "/v1/tenants/{tenant}/executions/{execution}";

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let mut rows = writes();
    rows.extend(rerun::routes());
    rows.push(dead_letter_groups::route());
    rows.extend(reads());
    rows
}

fn writes() -> Vec<Route> {
    const SUBMIT: &[Code] = &[
        Code::TenantNotFound,
        Code::IdConflict,
        Code::UniqueKeyHeld,
        Code::DependencyNotFound,
        Code::BatchNotFound,
        Code::BatchClosed,
        Code::QuotaReached,
        Code::QuotaExceeded,
        Code::QueueNotAllowed,
    ];
    vec![
        Route::new(
            "POST",
            COLLECTION,
            "submitExecution",
            handler!(submit, NewWork),
        )
        .summary("executions", "Submits work, to run now or later.")
        .writes()
        .param("keep_latest", "boolean", KEEP_LATEST)
        .param("batch", "string", BATCH)
        .param("added_by", "string", ADDED_BY)
        .param("max_wait", "string", MAX_WAIT)
        .prefer("`return=minimal`: the response for a new execution contains only `execution_id`, which is cheaper.")
        .repeated_early(EarlyRepeat::Hedged)
        .request::<wire::SubmitExecution>()
        .response::<v1::Execution>(
            201,
            "The new execution. With `Prefer: return=minimal`, the response contains only its id.",
        )
        .response::<v1::Execution>(200, "An existing execution, or the result of a dry run.")
        .errors(SUBMIT),
        batch::route()
            .param("keep_latest", "boolean", KEEP_LATEST)
            .param("batch", "string", BATCH)
            .param("added_by", "string", ADDED_BY)
            .param("max_wait", "string", MAX_WAIT),
        Route::new(
            "POST",
            "/v1/tenants/{tenant}/executions/{execution}:cancel",
            "cancelExecution",
            handler!(cancel, Small),
        )
        .summary(
            "executions",
            "Cancels an execution, or asks its worker to stop.",
        )
        .writes()
        .conditional()
        .optional_request::<wire::Cancel>()
        .response::<wire::CancelResult>(200, "The outcome of the cancel request.")
        .errors(&[
            Code::TenantNotFound,
            Code::ExecutionNotFound,
            Code::RevisionMismatch,
        ]),
        Route::new("DELETE", ITEM, "deleteExecution", handler!(delete, Small))
            .summary("executions", "Deletes a final execution from history.")
            .writes()
            .raw_response(204, "Deleted.", "")
            .errors(&[
                Code::TenantNotFound,
                Code::ExecutionNotFound,
                Code::NotFinal,
            ]),
    ]
}

fn reads() -> Vec<Route> {
    let list = |pattern, id, handler, summary| {
        Route::new("GET", pattern, id, handler)
            .summary("executions", summary)
            .reads()
            .param(
                "view",
                "string",
                "`basic` (default) omits payloads, and `full` includes them.",
            )
            .param("schedule", "string", "Only executions of this schedule.")
            .param("queue", "string", "Only executions in this queue.")
            .param("kind", "string", "Only executions of this kind.")
            .param("label", "string", "Filter by `name=value`, or by `name`.")
            .param(
                "group",
                "string",
                "Only dead letters of this group (`dead-letters/groups`).",
            )
            .param(
                "operation",
                "string",
                "Only executions created by this operation.",
            )
            .param("due_from", "instant", "Due at or after this time.")
            .param("due_to", "instant", "Due before this time.")
            .param("finished_from", "instant", "Ended at or after this time.")
            .param("finished_to", "instant", "Ended before this time.")
            .param("prefix", "string", "Only ids with this prefix.")
            .param("contains", "string", CONTAINS)
            .page_response::<v1::Execution>(
                "A page of executions: open first, then finished, newest id first.",
            )
            .errors(&[Code::TenantNotFound, Code::InvalidCursor])
    };
    let states = "Execution states, separated by commas. `running` is an alias of `leased`, and `failed` of `dead_lettered`.";
    vec![
        Route::new("GET", ITEM, "getExecution", handler!(get, Small))
            .summary(
                "executions",
                "Reads an execution with its attempts, or waits for its result.",
            )
            .reads()
            .waits_if_asked()
            .param(
                "view",
                "string",
                "`full` (default) or `basic`, which leaves the payload out.",
            )
            .response::<v1::Execution>(200, "The execution.")
            .errors(&[Code::TenantNotFound, Code::ExecutionNotFound]),
        list(
            COLLECTION,
            "listExecutions",
            handler!(list_all, List),
            "Lists executions.",
        )
        .param("state", "string", states)
        .param("hide_notifications", "boolean", HIDE)
        .param("sequence", "string", SEQUENCE),
        list(
            "/v1/tenants/{tenant}/dead-letters",
            "listDeadLetters",
            handler!(list_dead, List),
            "Lists dead letters.",
        ),
    ]
}

async fn submit(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    // This block drops the large request body before the first `await`, so the future stays small.
    let (tenant, purpose, warnings, prepared) = {
        let mut body: wire::SubmitExecution = call.body()?;
        let tenant = call.tenant()?;
        let purpose = api.write_context(&call, None)?;
        let warnings = warnings_about(&api, tenant.as_str(), &JobTargets::of_submission(&body));
        let prepared = prepare_submission(&api, &call, &tenant, &mut body, &purpose)?;
        (tenant, purpose, warnings, prepared)
    };
    let done = match prepared {
        PreparedSubmission::Repeated(done) => done,
        PreparedSubmission::New(job) => {
            let command = Command::Execution(ExecutionCommand::Submit(job));
            api.submit_or_fail(&call, &purpose, command).await?
        }
    };
    Ok(submit_reply(&api, &call, &tenant, &done)?.with_warnings(&warnings))
}

/// The response to a submission with `Prefer: return=minimal`.
#[derive(serde::Serialize)]
struct OnlyId {
    execution_id: String,
}

/// Builds the response to a submission or replay. It shows a new execution as created, and an existing one in its
/// current state.
fn submit_reply(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    done: &WriteResult,
) -> Result<Reply, Error> {
    let (written, id) = submitted(done)?;
    let status = if written == Written::Existing {
        200
    } else {
        201
    };
    // An existing execution is always read, because that checks whether the caller can access its queue.
    let reply = if written != Written::Existing && call.request.prefers("return=minimal") {
        let execution_id = call.shown_id(&id).unwrap_or_default();
        json_writer::reply(status, &OnlyId { execution_id }, 64)?
            .with("preference-applied", "return=minimal")
    } else if matches!(written, Written::Created | Written::Replaced)
        && let Some(reply) = created_reply(api, call, tenant, &id, done)?
    {
        reply
    } else {
        let (shown, revision) = shown_after(api, call, tenant, &id, done)?;
        json_writer::reply(status, &shown, EXECUTION_BYTES)?.etag(revision)
    };
    Ok(reply
        .created_at(["/v1/tenants/", tenant.as_str(), "/executions/", id.as_str()].concat())
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

/// Builds the response to a write that created an execution, showing the execution as it was at
/// creation. Returns `None` for a dry run, or if the caller cannot read the execution.
fn created_reply(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &ExecutionId,
    done: &WriteResult,
) -> Result<Option<Reply>, Error> {
    if call.dry_run.is_some() {
        return Ok(None);
    }
    // Read the leader's clock only when replaying the response to a repeated request. A new request can use the time in
    // the replicated state, because its own log entry has just updated that time.
    let now = done.is_replayed.then(|| api.leader.now());
    let reader = api.replica.read();
    let number = tenant_no(&reader, tenant)?;
    let row = match reader.open_execution(number, id)? {
        Some(row) if is_as_created(&row, done.index) => Some(row),
        _ => reader
            .execution(number, id)?
            .map(|found| Arc::new(as_created(found, done.index).execution().clone())),
    };
    let Some(row) = row.filter(|row| call.rights.allows_work_in(&reader, row.queue)) else {
        return Ok(None);
    };
    let now = now.map_or(reader.now(), |now| now.max(reader.now()));
    let shown = || {
        let found = StoredExecution::Open(Box::new((*row).clone()), None);
        let shown = show_execution(&reader, now, tenant, &found, None);
        call.rights.redact_execution(shown)
    };
    let plain = plain_jobs::new_execution(&reader, now, tenant, &row);
    let reply = match plain.map_err(|error| serialisation_error(&error))? {
        Some(body) => {
            #[cfg(test)]
            plain_jobs::assert_same(&body, &shown());
            Reply::raw(201, JSON, body)
        }
        None => {
            let shown = shown();
            drop(reader);
            json_writer::reply(201, &shown, EXECUTION_BYTES)?
        }
    };
    Ok(Some(reply.etag(row.revision)))
}

/// The execution to show in the response to a write. If it has since been deleted, only its id and tenant are shown, so
/// that a retried request still succeeds.
fn shown_after(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &ExecutionId,
    done: &WriteResult,
) -> Result<(v1::Execution, Revision), Error> {
    let image = match submitted(done) {
        Ok((Written::Created | Written::Replaced, _)) => ExecutionDetail::CreatedAt(done.index),
        _ => ExecutionDetail::Basic,
    };
    match read_execution(api, call, tenant, id, image) {
        Err(error) if error.code == Code::ExecutionNotFound => {
            let mut bare = v1::Execution::default();
            (bare.execution_id, bare.tenant) = (id.to_string(), tenant.to_string());
            Ok((bare, Revision::new(done.index, 0)))
        }
        shown => shown,
    }
}

pub(crate) fn submitted(done: &WriteResult) -> Result<(Written, ExecutionId), Error> {
    match &done.outcome {
        Outcome::Submitted {
            written, execution, ..
        } => Ok((*written, execution.clone())),
        other => Err(unexpected(other)),
    }
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (tenant, id) = (call.tenant()?, call.execution()?);
    let is_full = match call.param("view")? {
        None | Some("full") => true,
        Some("basic") => false,
        Some(other) => {
            let detail = format!("{:?} is not valid; use basic or full", excerpt(other));
            return Err(Error::parameter("query:view", detail));
        }
    };
    let wait = call.wait()?;
    if wait > Millis::ZERO {
        let is_open = {
            let reader = api.replica.read();
            let no = tenant_no(&reader, &tenant)?;
            match reader.execution(no, &id)? {
                Some(StoredExecution::Open(..)) => Some(no),
                _ => None,
            }
        };
        if let Some(no) = is_open {
            api.leader.wait_final(no, id.clone(), wait).await?;
        }
        // This node may have lost leadership during the wait.
        api.consensus.read_barrier().await?;
    }
    let is_full = is_full && call.rights.sees_payloads();
    let image = if is_full {
        ExecutionDetail::Full
    } else {
        ExecutionDetail::Basic
    };
    let (shown, revision) = read_execution(&api, &call, &tenant, &id, image)?;
    Ok(json_writer::reply(200, &shown, EXECUTION_BYTES)?.etag(revision))
}

async fn list_all(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    // This only validates the flag. The pager reads it from `query`, which includes the filters of a cursor.
    call.flag("hide_notifications")?;
    let states = words(&query, "state", &ExecutionState::words(), state_filter)?;
    list(api, call, query, states).await
}

async fn list_dead(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    list(api, call, query, Some(vec![ExecutionState::DeadLettered])).await
}

async fn list(
    api: Arc<Api>,
    call: Call,
    query: ListQuery,
    states: Option<Vec<ExecutionState>>,
) -> Result<Reply, Error> {
    let tenant = call.tenant()?;
    let (selection, mut search) = paging::filters(&query, states)?;
    let label = selection.label.clone();
    let schedule = selection.schedule.clone();
    let (no, selector) = {
        let memory = api.replica.memory();
        let reached = call.rights.queues_of(&memory);
        let selector = JobSelector::new(&memory, selection, reached);
        (tenant_no(&memory, &tenant)?, selector)
    };
    let rights = Arc::clone(&call.rights);
    let page = api.long_read(move |api| {
        let (listing, indexed_label) = paging::listing_for(&api.replica, no, label);
        search.indexed_label = indexed_label;
        let source = ExecutionPager {
            query: &query,
            listing: &listing,
            tenant: no,
            schedule: schedule.as_ref(),
            selector: &selector,
            search: &search,
        };
        let found = source.page(query.position.as_deref(), query.size())?;
        let mut items = Vec::with_capacity(found.items.len());
        let now = api.leader.now().max(listing.now());
        for found in &found.items {
            let payload = payload(&listing, no, found, query.is_full)?;
            let shown = show_execution(&api.replica.memory(), now, &tenant, found, payload);
            items.push(rights.redact_execution(shown));
        }
        Ok(wire::Page {
            items,
            next_cursor: query.next(found.next),
        })
    });
    Reply::json(200, &page.await?)
}

fn payload(
    listing: &ListReader,
    tenant: TenantNo,
    found: &StoredExecution,
    is_full: bool,
) -> Result<Option<Vec<u8>>, Error> {
    if !is_full {
        return Ok(None);
    }
    let row = found.execution();
    let apart = match row.payload {
        punctual_model::execution::StoredPayload::Inline => None,
        punctual_model::execution::StoredPayload::Body { .. } => listing.body(tenant, &row.id)?,
    };
    Ok(Some(apart.unwrap_or_else(|| row.template.payload.clone())))
}

async fn cancel(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Cancel = call.body_or_default()?;
    let purpose = api.write_context(&call, body.reason)?;
    let mode = body.mode.unwrap_or_default();
    let (tenant, id) = (call.tenant()?, call.execution()?);
    let target = (tenant.clone(), id.clone());
    let done = actions::executions::cancel_execution(&api, &call, target, mode, &purpose).await?;
    let Outcome::Cancelled(did) = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    let state = if done.is_replayed {
        None
    } else {
        let reader = api.state(&call);
        let no = tenant_no(&reader, &tenant)?;
        reader.execution(no, &id)?.map(|found| found.state())
    };
    let answer = cancelled_out(&id, did, state);
    Ok(Reply::json(200, &answer)?
        .at_index(done.index)
        .replayed(done.is_replayed))
}

async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let target = (call.tenant()?, call.execution()?);
    let purpose = api.write_context(&call, None)?;
    let done = actions::executions::delete_execution(&api, &call, target, &purpose).await?;
    Ok(deleted_reply(&done))
}
