//! The endpoint that submits many executions in one request.
//!
//! Client libraries use it to combine concurrent single submissions, so an item must behave as it would alone: same
//! idempotency key, same status, and on request the same response body.

use std::sync::Arc;

use super::{shown_after, submitted};
use crate::Api;
use crate::actions::Done;
use crate::call::Call;
use crate::http_jobs::Requests;
use crate::idempotency::keys_of_items;
use crate::issues::{At, Issues};
use crate::problem::{Code, Error};
use crate::reads::tenant_no;
use crate::reply::{Reply, written_word};
use crate::routes::{Route, handler};
use punctual_base::ids::TenantId;
use punctual_model::command::outcome::{Refusal, Written};
use punctual_wire::{self as wire, limits};

/// Reading more executions back than this would hold up the other requests of a serving thread.
const INLINE_READS_MAX: usize = 100;

type ItemResult = Result<Option<Done>, Error>;

/// The optional parts of each item's result.
#[derive(Clone, Copy)]
struct Shown {
    executions: bool,
    /// Only for items with their own keys: a batch that is repeated under one key gets an identical response.
    replays: bool,
}

pub(super) fn route() -> Route {
    Route::new(
        "POST",
        "/v1/tenants/{tenant}/executions:batch",
        "submitExecutions",
        handler!(submit),
    )
    .says(
        "executions",
        "Submits up to 1,000 executions. Each is accepted or rejected on its own.",
    )
    .writes()
    .adds_work()
    .takes::<wire::KeyedBatch>()
    .gives::<wire::KeyedResults>(200, "One result for each item, in request order.")
    .refuses(&[Code::TenantNotFound])
}

async fn submit(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::KeyedBatch = call.body()?;
    let count = body.items.len();
    let mut issues = Issues::default();
    issues.length(&At::Root.key("items"), count, &limits::BATCH_ITEMS);
    if let Some(keys) = &body.idempotency_keys {
        let place = At::Root.key("idempotency_keys");
        issues.length(&place, keys.len(), &limits::BATCH_ITEMS);
    }
    issues.finish()?;
    let purpose = api.purpose(&call, None)?;
    let tenant = call.tenant()?;
    tenant_no(&api.replica.resident(), &tenant)?;
    let purposes = match &body.idempotency_keys {
        Some(keys) => {
            let keys = keys_of_items(&call, keys)?.into_iter();
            keys.map(|key| purpose.with_key(key)).collect()
        }
        None => {
            api.check_batch(&purpose, tenant.as_str(), count)?;
            (0..count).map(|i| purpose.item(i)).collect::<Vec<_>>()
        }
    };
    let warnings = api.warnings_about_items(
        body.items
            .iter()
            .enumerate()
            .map(|(i, item)| (tenant.as_str(), i, Requests::of_submission(item))),
    );
    let results = api
        .submit_executions(&call, &tenant, body.items, &purposes)
        .await?;
    let done = results.iter().flatten().flatten();
    let index = done.map(|done| done.index).max();
    let is_full = call.request.prefers("return=representation");
    let shown = Shown {
        executions: is_full,
        replays: body.idempotency_keys.is_some(),
    };
    let respond = move |api: &Api| response(api, &call, &tenant, results, shown);
    let reply = match is_full && count > INLINE_READS_MAX {
        true => api.long_read(respond).await?,
        false => respond(&api)?,
    };
    let reply = reply.warning_of(&warnings);
    Ok(match index {
        Some(index) => reply.at_index(index),
        None => reply,
    })
}

fn response(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    results: Vec<ItemResult>,
    shown: Shown,
) -> Result<Reply, Error> {
    let accepted = |result: ItemResult| -> Result<wire::KeyedResult, Error> {
        let done = result?.ok_or(Refusal::Superseded)?;
        let (written, id) = submitted(&done)?;
        let mut item = wire::KeyedResult::default();
        item.execution_id = call.told_id(&id);
        item.outcome = Some(written_word(written).to_owned());
        item.result.status = match written {
            Written::Existing => 200,
            _ => 201,
        };
        item.replayed = (shown.replays && done.is_replayed).then_some(true);
        if shown.executions {
            let (execution, revision) = shown_after(api, call, (tenant, &id), &done)?;
            item.execution = Some(execution);
            item.etag = Some(format!("\"{revision}\""));
        }
        Ok(item)
    };
    let mut body = wire::KeyedResults::default();
    body.items = results
        .into_iter()
        .map(|result| accepted(result).unwrap_or_else(|error| rejected(&error)))
        .collect();
    let reply = Reply::json(200, &body)?;
    Ok(match shown.executions {
        true => reply.with("preference-applied", "return=representation"),
        false => reply,
    })
}

fn rejected(error: &Error) -> wire::KeyedResult {
    let mut item = wire::KeyedResult::default();
    item.result = wire::ItemStatus {
        status: error.code.status(),
        problem: Some(error.to_wire("")),
    };
    item
}
