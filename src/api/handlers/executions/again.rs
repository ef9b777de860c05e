//! Calls that let an execution run again or at another time, and that discard dead letters.

use std::sync::Arc;

use super::{made_reply, shown_after};
use crate::Api;
use crate::actions::{Done, unexpected};
use crate::call::Call;
use crate::convert::execution_name;
use crate::issues::{At, Issues};
use crate::problem::{Code, Error};
use crate::reads::tenant_no;
use crate::reply::Reply;
use crate::routes::{Route, handler};
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_wire as wire;
use punctual_wire::limits;

/// The rows.
pub(super) fn routes() -> Vec<Route> {
    const REPLAY: &[Code] = &[
        Code::TenantNotFound,
        Code::ExecutionNotFound,
        Code::NotDeadLettered,
        Code::UniqueKeyHeld,
        Code::Overlap,
        Code::DependencyNotFound,
        Code::DependencyUnmet,
        Code::QuotaReached,
        Code::QuotaExceeded,
        Code::QueueNotAllowed,
        Code::QueueNotFound,
    ];
    const MOVE: &[Code] = &[
        Code::TenantNotFound,
        Code::ExecutionNotFound,
        Code::AlreadyFinal,
        Code::ExecutionLeased,
        Code::DependencyUnmet,
        Code::RevisionMismatch,
    ];
    let act = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .says("executions", summary)
            .writes()
    };
    vec![
        act(
            "/v1/tenants/{tenant}/executions/{execution}:replay",
            "replayExecution",
            handler!(replay),
            "Runs a dead letter again, as a new execution with the same payload and settings.",
        )
        .adds_work()
        .may_take::<wire::Replay>()
        .gives::<wire::Execution>(201, "The new execution; `replay_of` names the dead letter.")
        .gives::<wire::Execution>(200, "The replay that there is already, or a dry run.")
        .refuses(REPLAY),
        act(
            "/v1/tenants/{tenant}/executions/{execution}:retry_now",
            "retryExecutionNow",
            handler!(retry_now),
            "Ends a backoff or delay early; one that may run already, or does, stays as it is.",
        )
        .conditional()
        .may_take::<wire::RetryNow>()
        .gives::<wire::Execution>(200, "The execution; `X-Outcome` says whether it changed.")
        .refuses(MOVE),
        act(
            "/v1/tenants/{tenant}/executions/{execution}:reschedule",
            "rescheduleExecution",
            handler!(reschedule),
            "Moves the due time of an execution, or its next attempt.",
        )
        .conditional()
        .takes::<wire::Reschedule>()
        .gives::<wire::Execution>(200, "The execution; `X-Outcome` says whether it changed.")
        .refuses(MOVE),
        act(
            "/v1/tenants/{tenant}/dead-letters:discard",
            "discardDeadLetters",
            handler!(discard),
            "Deletes up to 1,000 dead letters, each on its own.",
        )
        .takes::<wire::DiscardDeadLetters>()
        .gives::<wire::DiscardResults>(200, "An answer for each id, in order.")
        .refuses(&[Code::TenantNotFound]),
    ]
}

async fn replay(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Replay = call.body_or_default()?;
    let purpose = api.purpose(&call, body.reason)?;
    let (tenant, id) = (call.tenant()?, call.execution()?);
    let force = body.force.unwrap_or_default();
    let target = (tenant.clone(), id);
    let done = api.replay_execution(&call, target, force, &purpose).await?;
    made_reply(&api, &call, &tenant, &done)
}

async fn retry_now(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::RetryNow = call.body_or_default()?;
    move_to(&api, &call, (None, None), body.reason).await
}

async fn reschedule(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Reschedule = call.body()?;
    let mut issues = Issues::default();
    let root = At::Root;
    let due_at = match (body.due_at, body.delay) {
        (Some(due_at), None) => due_at.0.logged(),
        (None, Some(delay)) => {
            let delay = issues.span(&root.key("delay"), delay, &limits::DELAY_MS);
            api.leader.now().plus(delay)
        }
        (given, _) => {
            let code = match given {
                Some(_) => "contradiction",
                None => "required",
            };
            issues.add(&root.key("delay"), code, "give either due_at or delay");
            Timestamp::MIN
        }
    };
    issues.finish()?;
    let offset = body.due_at.and_then(|_| api.due_offset());
    move_to(&api, &call, (Some(due_at), offset), body.reason).await
}

async fn move_to(
    api: &Arc<Api>,
    call: &Call,
    due: (Option<Timestamp>, Option<i64>),
    reason: Option<String>,
) -> Result<Reply, Error> {
    let purpose = api.purpose(call, reason)?;
    let (tenant, id) = (call.tenant()?, call.execution()?);
    let target = (tenant.clone(), id.clone());
    let done = api
        .reschedule_execution(call, target, due, &purpose)
        .await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    let (shown, revision) = shown_after(api, call, (&tenant, &id), &done)?;
    Ok(Reply::json(200, &shown)?
        .etag(revision)
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn discard(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::DiscardDeadLetters = call.body()?;
    let mut issues = Issues::default();
    let root = At::Root;
    let place = root.key("execution_ids");
    issues.length(&place, body.execution_ids.len(), &limits::BATCH_ITEMS);
    let names = body.execution_ids.iter().enumerate();
    let ids: Option<Vec<_>> = names
        .map(|(i, text)| execution_name(&mut issues, &place.index(i), text))
        .collect();
    let ids = issues.finish_with(ids)?;
    let purpose = api.purpose(&call, body.reason)?;
    let tenant = call.tenant()?;
    tenant_no(&api.replica.resident(), &tenant)?;
    api.check_batch(&purpose, tenant.as_str(), ids.len())?;
    let results = api
        .discard_executions(&call, &tenant, ids, &purpose)
        .await?;
    let index = results.iter().flatten().map(|done| done.index).max();
    let items = body.execution_ids.into_iter().zip(results);
    let items = items.map(|(execution_id, result)| wire::DiscardResult {
        execution_id,
        result: status_of(result),
    });
    let items = items.collect();
    let reply = Reply::json(200, &wire::DiscardResults { items })?;
    Ok(match index {
        Some(index) => reply.at_index(index),
        None => reply,
    })
}

fn status_of(result: Result<Done, Refusal>) -> wire::ItemStatus {
    match result {
        Ok(_) => wire::ItemStatus {
            status: 204,
            problem: None,
        },
        Err(refusal) => {
            let error = Error::from(refusal);
            wire::ItemStatus {
                status: error.code.status(),
                problem: Some(error.to_wire("")),
            }
        }
    }
}
