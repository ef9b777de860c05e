//! Handles the endpoints that replay or discard many dead letters, either by id or as a bulk operation with a filter.
//! Also sets a queue's dead letter limit.

use std::sync::Arc;

use super::operations;
use crate::operations::read_operation;
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::actions::{self, WriteResult, unexpected};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_model::command::admin::{AdminCommand, PutDeadLetterLimit};
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_validate::convert::execution_name;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, OperationAction, limits, v1};

pub(super) fn routes() -> Vec<Route> {
    let act = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("executions", summary)
            .writes()
            .request::<wire::DeadLetterChoice>()
            .response::<v1::DeadLetterResults>(200, "A result for each id, or the bulk operation.")
            .errors(&[
                Code::TenantNotFound,
                Code::QueueNotAllowed,
                Code::QuotaExceeded,
            ])
    };
    vec![
        act(
            "/v1/tenants/{tenant}/dead-letters:replay",
            "replayDeadLetters",
            handler!(replay, NewWork),
            "Replays dead letters: up to 1,000 by id, or all that match a filter.",
        ),
        act(
            "/v1/tenants/{tenant}/dead-letters:discard",
            "discardDeadLetters",
            handler!(discard, Small),
            "Deletes dead letters: up to 1,000 by id, or all that match.",
        ),
        Route::new("PUT", "/v1/queues/{queue}/dead-letter-limit", "putDeadLetterLimit", handler!(put_limit, Small))
            .summary("queues", "Limits the number of dead letters in a queue; `{}` removes the limit. The queue's statistics show the current limit.")
            .writes()
            .needs(Permission::Operate)
            .takes_force()
            .request::<wire::DeadLetterLimit>()
            .response::<wire::DeadLetterLimit>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::QueueNotFound]),
    ]
}

async fn put_limit(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::DeadLetterLimit = call.body()?;
    let queue = call.queue()?;
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let max = body
        .max
        .map(|max| issues.number(&root.key("max"), max, &limits::DEAD_LETTERS_KEPT));
    issues.finish()?;
    let purpose = api.write_context(&call, None)?;
    let object = format!("queue {queue}");
    let command = AdminCommand::PutDeadLetterLimit(PutDeadLetterLimit { queue, max });
    let done = actions::admin::administer(&api, &call, object, &purpose, command).await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    Ok(Reply::json(200, &body)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn replay(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    act(&api, &call, OperationAction::Replay).await
}

async fn discard(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    act(&api, &call, OperationAction::Discard).await
}

async fn act(api: &Arc<Api>, call: &Call, action: OperationAction) -> Result<Reply, Error> {
    let body: wire::DeadLetterChoice = call.body()?;
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let place = root.key("execution_ids");
    let names = match (body.execution_ids, body.filter) {
        (None, Some(filter)) => return by_filter(api, call, action, filter, body.reason).await,
        (Some(names), None) => {
            issues.length(&place, names.len(), &limits::BATCH_ITEMS);
            names
        }
        (given, _) => {
            let code = given.map_or("required", |_| "contradiction");
            issues.add(&place, code, "give either execution_ids or filter");
            Vec::new()
        }
    };
    let ids = names.iter().enumerate();
    let ids: Option<Vec<_>> = ids
        .map(|(i, text)| execution_name(&mut issues, &place.index(i), text))
        .collect();
    let ids = issues.finish_with(ids)?;
    let purpose = api.write_context(call, body.reason)?;
    let tenant = call.tenant()?;
    tenant_no(&api.replica.memory(), &tenant)?;
    api.check_batch(&purpose, tenant.as_str(), ids.len())?;
    let results =
        actions::executions::process_dead_letters(api, call, &tenant, action, ids, &purpose)
            .await?;
    let index = results.iter().flatten().map(|done| done.index).max();
    let items = names
        .into_iter()
        .zip(results)
        .map(|(id, result)| result_of(call, id, result))
        .collect();
    let reply = Reply::json(
        200,
        &v1::DeadLetterResults::from(wire::Fields::<v1::DeadLetterResults> {
            items,
            operation: None,
        }),
    )?;
    Ok(match index {
        Some(index) => reply.at_index(index),
        None => reply,
    })
}

fn result_of(
    call: &Call,
    execution_id: String,
    result: Result<WriteResult, Refusal>,
) -> wire::DeadLetterResult {
    let (status, replay, problem) = match result.map(|done| done.outcome).map_err(Error::from) {
        Ok(Outcome::Submitted {
            written, execution, ..
        }) => (
            if written == Written::Created {
                201
            } else {
                200
            },
            Some(execution.to_string()),
            None,
        ),
        Ok(_) => (204, None, None),
        Err(error) => (error.code.status(), None, Some(error.to_wire(""))),
    };
    wire::DeadLetterResult {
        execution_id,
        replayed_as: replay.filter(|_| call.dry_run.is_none()),
        result: wire::ItemStatus { status, problem },
    }
}

async fn by_filter(
    api: &Arc<Api>,
    call: &Call,
    action: OperationAction,
    filter: wire::OperationFilter,
    reason: Option<String>,
) -> Result<Reply, Error> {
    let mut wanted = v1::CreateOperation::new(action, filter);
    wanted.tenant = Some(call.tenant()?.to_string());
    wanted.reason = reason;
    let (done, found, warnings) = operations::begin(api, call, wanted).await?;
    let mut operation = read_operation(api, call, operations::written_operation(&done)?.1)?;
    if call.dry_run.is_some() {
        operation.sample = found.sample;
    }
    let mut answer = v1::DeadLetterResults::default();
    answer.operation = Some(operation);
    Ok(Reply::json(200, &answer)?
        .with_warnings(&warnings)
        .at_index(done.index)
        .replayed(done.is_replayed))
}
