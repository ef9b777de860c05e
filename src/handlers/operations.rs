//! Handles the endpoints for bulk operations. A caller can see and control an operation if it can access the
//! operation's tenant and queue.

mod bulk_pauses;
mod jitter_warnings;

use std::sync::Arc;

use self::bulk_pauses::MatchedPauses;
use self::jitter_warnings::JitterWarnings;
use crate::schedules::declared::MatchedOwners;
use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::actions::{self, WriteResult, unexpected};
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{OperationId, TenantId, TenantNo};
use punctual_leader::bulk_steps::{BulkTargetSearch, MatchCount};
use punctual_model::command::operations::Steer;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::control::{ResourceKind, ResourceName};
use punctual_model::operation::{Operation, OperationAction, OperationSpec, split_tenant_cursor};
use punctual_model::schedule::Schedule;
use punctual_state::memory::MemoryState;
use punctual_validate::convert::operation::{
    OperationLimits, changes, operation_of, operation_out, selection, spec,
};
use punctual_validate::convert::tenant as tenant_name;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

const COLLECTION: &str = "/v1/operations";

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let steers = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("operations", summary)
            .writes()
            .scoped()
            .optional_request::<wire::SteerOperation>()
            .response::<v1::Operation>(200, "The operation; `X-Outcome` says whether it changed.")
            .errors(&[Code::OperationNotFound, Code::OperationEnded])
    };
    vec![
        Route::new("POST", COLLECTION, "createOperation", handler!(create, Small))
            .summary(
                "operations",
                "Starts a bulk operation that replays, discards, cancels, pauses, resumes, updates or deletes everything that currently matches.",
            )
            .writes()
            .scoped()
            .request::<v1::CreateOperation>()
            .response::<v1::Operation>(201, "It has begun.")
            .response::<v1::Operation>(200, "The result of a dry run: the number of matches, and the first ones.")
            .errors(&[Code::TenantNotFound, Code::QueueNotAllowed, Code::QuotaExceeded, Code::DiskReserve]),
        Route::new("GET", COLLECTION, "listOperations", handler!(list, List))
            .summary("operations", "Lists operations, newest first. Finished operations are kept for 30 days.")
            .reads()
            .scoped()
            .param("tenant", "string", "Only operations of this tenant.")
            .page_response::<v1::Operation>("A page.")
            .errors(&[Code::InvalidCursor]),
        Route::new("GET", "/v1/operations/{operation}", "getOperation", handler!(get, Small))
            .summary("operations", "Reads an operation with its progress.")
            .reads()
            .scoped()
            .response::<v1::Operation>(200, "The operation.")
            .errors(&[Code::OperationNotFound]),
        steers(
            "/v1/operations/{operation}:pause",
            "pauseOperation",
            handler!(pause, Small),
            "Pauses an operation until it is resumed.",
        ),
        steers(
            "/v1/operations/{operation}:resume",
            "resumeOperation",
            handler!(resume, Small),
            "Resumes an operation where it stopped, with new canaries if it uses them.",
        ),
        steers(
            "/v1/operations/{operation}:abort",
            "abortOperation",
            handler!(abort, Small),
            "Aborts an operation. Changes already made are not undone.",
        ),
    ]
}

async fn create(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (done, found, warnings) = begin(&api, &call, call.body()?).await?;
    Ok(started_reply(&api, &call, &done, found)?.with_warnings(&warnings))
}

/// Validates the request, counts the matching items, and starts the operation.
pub(super) async fn begin(
    api: &Arc<Api>,
    call: &Call,
    body: v1::CreateOperation,
) -> Result<(WriteResult, MatchCount, Vec<wire::Warning>), Error> {
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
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
    if let Some(cursor) = &body.scan_cursor {
        let is_malformed =
            body.all_tenants == Some(true) && split_tenant_cursor(cursor.as_bytes()).is_none();
        if is_malformed || call.dry_run.is_none() {
            let detail = "is valid only in a dry run, and must come from the previous dry run of the same request";
            issues.add(&root.key("scan_cursor"), "invalid", detail);
        }
    }
    let care = OperationLimits {
        rate: body.rate,
        ramp: body.ramp,
        canary: body.canary,
        max_failed: body.max_failed,
    };
    let selected = selection(&mut issues, &body);
    let mut wanted = spec(&mut issues, body.action, selected.unwrap_or_default(), care);
    wanted.mode = body.mode.unwrap_or_default();
    wanted.changes = changes(&mut issues, body.action, body.set);
    let tenant = issues.finish_with(tenant)?;
    if wanted.selection.all_tenants && !call.rights.allows_all_tenants() {
        let detail = "the token can access only some tenants; omit all_tenants, and start one operation for each tenant";
        return Err(Error::new(Code::Forbidden, detail));
    }
    if !call.rights.allows_tenant(tenant.as_str()) {
        return Err(Refusal::TenantNotFound.into());
    }
    let queue = wanted.selection.queue.as_deref();
    if !can_access(&call.rights, queue) {
        let detail = "the token can access only some queues; name one of them in /filter/queue, or with --queue";
        return Err(Error::new(Code::QueueNotAllowed, detail));
    }
    if let Some(queue) = wanted.changes.as_ref().and_then(|set| set.queue.as_ref()) {
        call.check_queue(queue)?;
    }
    if wanted.action == OperationAction::Replay && call.dry_run.is_none() {
        api.check_disk()?;
    }
    let purpose = api.write_context(call, body.reason)?;
    let no = tenant_no(&api.replica.memory(), &tenant)?;
    let unfinished = bulk_pauses::check(api, call, no, &wanted)?;
    let looked_for = wanted.clone();
    let cursor = body.scan_cursor.unwrap_or_default().into_bytes();
    let found = api.long_read(move |api| survey(api, no, &looked_for, cursor));
    let (found, mut warnings) = found.await?;
    warnings.extend(unfinished);
    let done =
        actions::operations::begin_operation(api, call, &tenant, wanted, &found, &purpose).await?;
    Ok((done, found, warnings))
}

/// Counts an operation's matches after `cursor`, and collects the warnings about them.
fn survey(
    api: &Api,
    tenant: TenantNo,
    spec: &OperationSpec,
    cursor: Vec<u8>,
) -> Result<(MatchCount, Vec<wire::Warning>), Error> {
    let search = BulkTargetSearch::new(&api.replica, &api.compiler, tenant, spec, None);
    let (mut owners, mut risks) = (MatchedOwners::default(), JitterWarnings::default());
    let clock = api.runtime.clock();
    let deadline = clock.monotonic().0 + limits::COMPUTING_MS.max;
    // Only an operation that sets jitter evaluates rules.
    let is_out_of_time = || spec.jitter().is_some() && clock.monotonic().0 > deadline;
    let (mut managed, mut pauses) = (0, MatchedPauses::default());
    let found = search.count(cursor, is_out_of_time, |row, status| {
        managed += u64::from(is_managed(api, row, spec.action));
        owners.add(row);
        pauses.add(status);
        if let Some(jitter) = spec.jitter() {
            risks.add(api, (row, status), jitter, || search.schedule_name(row));
        }
    })?;
    let mut warnings = owners.warnings(api, spec);
    warnings.extend(risks.finish());
    warnings.extend(pauses.warning(spec));
    // Warn about matching schedules that stay unchanged because manifests manage them. An operation that changes jitter
    // is exempt, because its own warnings already name those manifests' collections.
    if managed > 0 && spec.jitter().is_none() {
        warnings.push(wire::Warning {
            code: "managed_by_manifest".to_owned(),
            detail: format!(
                "{managed} of the matching schedules stay unchanged, because manifests manage them; change their manifests instead"
            ),
        });
    }
    // A bulk replay takes the newest dead letter first. If a sequence has continued past its dead letters, each
    // replayed job joins the end of that sequence, so the jobs can run in reverse order.
    let members = search.continuing_members();
    if spec.action == OperationAction::Replay && members > 1 {
        warnings.push(wire::Warning {
            code: "sequence_order".to_owned(),
            detail: format!(
                "{members} of the matching dead letters belong to sequences that have continued, and a replay by filter can reverse \
                 those with the same key; to keep their order, replay them by id, oldest first"
            ),
        });
    }
    Ok((MatchCount { managed, ..found }, warnings))
}

/// Whether `action` is forbidden on the schedule because a manifest manages it. Returns `false` if the lookup fails,
/// because the answer is used only to inform the user.
fn is_managed(api: &Api, row: &Schedule, action: OperationAction) -> bool {
    let now = api.leader.now();
    let reader = api.replica.read();
    reader.tenants.get(&row.tenant).is_some_and(|tenant| {
        let name = format!("{}/{}", tenant.id, row.id);
        let name = ResourceName::new(ResourceKind::Schedule, name);
        let blocks = reader.registry().blocks_operation(&name, action, now);
        blocks.unwrap_or(false)
    })
}

/// Builds the response to a request that started an operation. It has no ETag, because an operation changes as it runs.
pub(super) fn started_reply(
    api: &Api,
    call: &Call,
    done: &WriteResult,
    found: MatchCount,
) -> Result<Reply, Error> {
    let (written, id) = written_operation(done)?;
    let mut shown = read_operation(api, call, id)?;
    if call.dry_run.is_some() {
        shown.sample = found.sample;
        shown.managed = Some(found.managed).filter(|count| *count > 0);
        if found.at_least && shown.jitter.is_some() {
            shown.scan_cursor = String::from_utf8(found.cursor).ok();
        }
    }
    let name = shown.operation.as_deref().unwrap_or_default();
    Ok(Reply::json(201, &shown)?
        .created_at(format_args!("{COLLECTION}/{name}"))
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

pub(super) fn written_operation(done: &WriteResult) -> Result<(Written, OperationId), Error> {
    match done.outcome {
        Outcome::Written { written, revision } => Ok((written, OperationId(revision))),
        _ => Err(unexpected(&done.outcome)),
    }
}

fn can_access(rights: &CallerPermissions, queue: Option<&str>) -> bool {
    rights.allows_all_queues() || queue.is_some_and(|name| rights.allows_queue(name))
}

/// Converts an operation for a response. Returns `None` if the caller cannot access it.
pub(super) fn shown(
    memory: &MemoryState,
    rights: &CallerPermissions,
    row: &Operation,
) -> Option<v1::Operation> {
    let tenant = match &row.deletion {
        Some(deletion) => &deletion.tenant,
        None => &memory.tenants.get(&row.tenant)?.id,
    };
    let is_reached = rights.any(|it| {
        it.allows_tenant(tenant.as_str())
            && can_access(it, row.spec.selection.queue.as_deref())
            && (it.allows_all_tenants() || !row.spec.selection.all_tenants)
    });
    is_reached.then(|| operation_out(row, tenant))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let memory = api.replica.memory();
    let wanted = query.filter("tenant");
    let all = memory.operations.values().rev().filter_map(|row| {
        let shown = shown(&memory, &call.rights, row)?;
        let is_wanted = wanted.is_none_or(|tenant| tenant == shown.tenant);
        // Pages are sorted by ascending key, so invert the id to list the newest first.
        let place = format!("{:020}", u64::MAX - row.id.0.number());
        is_wanted.then_some((place, shown))
    });
    page_of(&query, all)
}

/// The operation id in the path.
fn id_in_path(call: &Call) -> Result<OperationId, Error> {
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
    found.operation = call.shown_revision(id.0);
    Ok(found)
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &read_operation(&api, &call, id_in_path(&call)?)?)
}

async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    change_state(api, call, Steer::Pause).await
}

async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    change_state(api, call, Steer::Resume).await
}

async fn abort(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    change_state(api, call, Steer::Abort).await
}

async fn change_state(api: Arc<Api>, call: Call, to: Steer) -> Result<Reply, Error> {
    let body: wire::SteerOperation = call.body_or_default()?;
    let id = id_in_path(&call)?;
    // This fails with "not found" if the caller cannot access the operation.
    let action = read_operation(&api, &call, id)?.action;
    if action == OperationAction::DeleteTenant && !call.rights.may(Permission::Administer) {
        let detail = "deleting a tenant needs a token with the role admin";
        return Err(Error::new(Code::Forbidden, detail));
    }
    let purpose = api.write_context(&call, body.reason)?;
    let done = actions::operations::control_operation(&api, &call, id, to, &purpose).await?;
    let (written, id) = written_operation(&done)?;
    Ok(Reply::json(200, &read_operation(&api, &call, id)?)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}
