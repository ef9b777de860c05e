//! Handles the endpoints that create, seal, cancel and retry batches. Members are submitted like other executions, with
//! the parameter `batch`.

mod read;

use std::sync::Arc;

use super::executions::submitted;
use punctual_api::Api;
use punctual_api::actions::{self, Done};
use punctual_api::call::Call;
use punctual_api::http_jobs::{Requests, warnings_about_items};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::routes::{Handler, Route, handler};
use punctual_model::batch::{BatchAction, BatchState, JobBatch, SteerBatch};
use punctual_model::command::outcome::Refusal;
use punctual_validate::convert::batch::batch_out;
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

const COLLECTION: &str = "/v1/tenants/{tenant}/batches";
const STEER: &[Code] = &[Code::TenantNotFound, Code::BatchNotFound, Code::BatchClosed];

#[must_use]
pub(super) fn routes() -> Vec<Route> {
    let write = |pattern, id, handler: Handler, summary| {
        Route::new("POST", pattern, id, handler)
            .says("batches", summary)
            .writes()
            .refuses(STEER)
    };
    let changed = "The batch; `X-Outcome` says whether it changed.";
    let mut rows = vec![
        write(
            COLLECTION,
            "createBatch",
            handler!(create),
            "Creates a batch: a group of executions with counters, and follow-ups that are submitted when it ends. Add members by submitting executions with `?batch=ID`.",
        )
        .adds_work()
        .may_take::<wire::CreateBatch>()
        .gives::<wire::Batch>(201, "The new batch.")
        .gives::<wire::Batch>(200, "The result of a dry run.")
        .refuses(&[Code::TenantNotFound, Code::QueueNotAllowed, Code::QuotaExceeded]),
        write(
            "/v1/tenants/{tenant}/batches/{batch}:seal",
            "sealBatch",
            handler!(seal),
            "Seals a batch, so that it ends when all its members have ended.",
        )
        .gives::<wire::Batch>(200, changed),
        write(
            "/v1/tenants/{tenant}/batches/{batch}:cancel",
            "cancelBatch",
            handler!(cancel),
            "Cancels a batch and its unfinished members. Its `on_success`, `on_failure` and `on_end` jobs are not submitted.",
        )
        .may_take::<wire::Cancel>()
        .gives::<wire::Batch>(200, changed),
        write(
            "/v1/tenants/{tenant}/batches/{batch}:retry",
            "retryBatch",
            handler!(retry),
            "Replays the failed members of a batch. For a schedule with `each: host`, this creates a new batch that skips the hosts that succeeded.",
        )
        .adds_work()
        .gives::<wire::Batch>(200, "The batch in which the members run again."),
    ];
    rows.extend(read::routes());
    rows
}

/// The batch that the path names.
fn named(api: &Api, call: &Call) -> Result<JobBatch, Error> {
    actions::batches::visible_batch(api, call, &call.tenant()?, call.part("batch"))
}

/// Builds the response to a write: the current state of the batch that the outcome names.
fn reply(api: &Api, call: &Call, status: u16, done: &Done) -> Result<Reply, Error> {
    let (tenant, (written, id)) = (call.tenant()?, submitted(done)?);
    let reader = api.state(call);
    let row = reader.batch(tenant_no(&reader, &tenant)?, &id)?;
    drop(reader);
    let mut shown = row.map(|row| batch_out(&row, &tenant)).unwrap_or_else(|| {
        // When a run on every host is retried, its batch does not exist until the run starts.
        let mut coming = wire::Batch::default();
        coming.tenant = tenant.to_string();
        BatchState::Running.as_str().clone_into(&mut coming.state);
        coming
    });
    shown.batch_id = call.told_id(&id).unwrap_or_default();
    Ok(Reply::json(status, &shown)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn create(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::CreateBatch = call.body_or_default()?;
    let tenant = call.tenant()?;
    let purpose = api.purpose(&call, None)?;
    let follow_ups = [
        ("on_success", &body.on_success),
        ("on_failure", &body.on_failure),
        ("on_end", &body.on_end),
    ];
    let warnings = warnings_about_items(
        &api,
        follow_ups.into_iter().filter_map(|(field, job)| {
            Some((
                tenant.as_str(),
                field,
                Requests::of_submission(job.as_ref()?),
            ))
        }),
    );
    let done = actions::batches::create_batch(&api, &call, &tenant, body, &purpose).await?;
    Ok(reply(&api, &call, 201, &done)?.warning_of(&warnings))
}

async fn seal(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    steer(&api, &call, BatchAction::Seal, None).await
}

async fn cancel(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Cancel = call.body_or_default()?;
    let action = BatchAction::Cancel(body.mode.unwrap_or_default());
    steer(&api, &call, action, body.reason).await
}

async fn retry(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    steer(&api, &call, BatchAction::Retry, None).await
}

async fn steer(
    api: &Arc<Api>,
    call: &Call,
    action: BatchAction,
    reason: Option<String>,
) -> Result<Reply, Error> {
    let purpose = api.purpose(call, reason)?;
    let command = SteerBatch {
        tenant: call.tenant()?,
        id: named(api, call)?.id,
        action,
    };
    let done = match api.carry(call, &purpose, command.into()).await? {
        Err(Refusal::NotFinal) => {
            let detail = "the run has not finished on all hosts; retry it when it has ended";
            return Err(Error::new(Code::NotFinal, detail));
        }
        other => other?,
    };
    reply(api, call, 200, &done)
}
