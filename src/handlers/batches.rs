//! Handles the endpoints that create, seal (close to new jobs), cancel and retry batches. A batch's jobs are submitted
//! like other executions, with the parameter `batch`.

mod read;

use std::sync::Arc;

use super::executions::submitted;
use punctual_api::Api;
use punctual_api::actions::{self, WriteResult};
use punctual_api::http_jobs::{JobTargets, warnings_about_items};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_model::batch::{BatchAction, BatchState, JobBatch, SteerBatch};
use punctual_model::command::outcome::Refusal;
use punctual_validate::convert::batch::batch_out;
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

const COLLECTION: &str = "/v1/tenants/{tenant}/batches";
const ACTION_ERRORS: &[Code] = &[Code::TenantNotFound, Code::BatchNotFound, Code::BatchClosed];

#[must_use]
pub(super) fn routes() -> Vec<Route> {
    let write = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("batches", summary)
            .writes()
            .errors(ACTION_ERRORS)
    };
    let changed = "The batch; `X-Outcome` says whether it changed.";
    let mut rows = vec![
        write(
            COLLECTION,
            "createBatch",
            handler!(create, NewWork),
            "Creates a batch: a group of executions with counters, and follow-ups that are submitted when it ends. Add members by submitting executions with `?batch=ID`.",
        )
        .optional_request::<wire::CreateBatch>()
        .response::<wire::Batch>(201, "The new batch.")
        .response::<wire::Batch>(200, "The result of a dry run.")
        .errors(&[Code::TenantNotFound, Code::QueueNotAllowed, Code::QuotaExceeded]),
        write(
            "/v1/tenants/{tenant}/batches/{batch}:seal",
            "sealBatch",
            handler!(seal, Small),
            "Seals a batch, so that it ends when all its members have ended.",
        )
        .response::<wire::Batch>(200, changed),
        write(
            "/v1/tenants/{tenant}/batches/{batch}:cancel",
            "cancelBatch",
            handler!(cancel, Small),
            "Cancels a batch and its unfinished members. Its `on_success`, `on_failure` and `on_end` jobs are not submitted.",
        )
        .optional_request::<wire::Cancel>()
        .response::<wire::Batch>(200, changed),
        write(
            "/v1/tenants/{tenant}/batches/{batch}:retry",
            "retryBatch",
            handler!(retry, NewWork),
            "Replays the failed members of a batch. For a schedule with `each: host`, this creates a new batch that skips the hosts that succeeded.",
        )
        .response::<wire::Batch>(200, "The batch in which the members run again."),
    ];
    rows.extend(read::routes());
    rows
}

/// The batch that the path names.
fn batch_in_path(api: &Api, call: &Call) -> Result<JobBatch, Error> {
    actions::batches::visible_batch(api, call, &call.tenant()?, call.part("batch"))
}

/// Builds the response to a write: the current state of the batch that the outcome names.
fn reply(api: &Api, call: &Call, status: u16, done: &WriteResult) -> Result<Reply, Error> {
    let (tenant, (written, id)) = (call.tenant()?, submitted(done)?);
    let reader = api.state(call);
    let row = reader.batch(tenant_no(&reader, &tenant)?, &id)?;
    drop(reader);
    let mut shown = row.map(|row| batch_out(&row, &tenant)).unwrap_or_else(|| {
        // Retrying a job that runs on every host creates a new run. Its batch does not exist until it starts, so show a
        // placeholder.
        let mut coming = wire::Batch::default();
        coming.tenant = tenant.to_string();
        BatchState::Running.as_str().clone_into(&mut coming.state);
        coming
    });
    shown.batch_id = call.shown_id(&id).unwrap_or_default();
    Ok(Reply::json(status, &shown)?
        .created_at(format_args!("/v1/tenants/{tenant}/batches/{id}"))
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn create(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::CreateBatch = call.body_or_default()?;
    let tenant = call.tenant()?;
    let purpose = api.write_context(&call, None)?;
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
                JobTargets::of_submission(job.as_ref()?),
            ))
        }),
    );
    let done = actions::batches::create_batch(&api, &call, &tenant, body, &purpose).await?;
    Ok(reply(&api, &call, 201, &done)?.with_warnings(&warnings))
}

async fn seal(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    submit_action(&api, &call, BatchAction::Seal, None).await
}

async fn cancel(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Cancel = call.body_or_default()?;
    let action = BatchAction::Cancel(body.mode.unwrap_or_default());
    submit_action(&api, &call, action, body.reason).await
}

async fn retry(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    submit_action(&api, &call, BatchAction::Retry, None).await
}

async fn submit_action(
    api: &Arc<Api>,
    call: &Call,
    action: BatchAction,
    reason: Option<String>,
) -> Result<Reply, Error> {
    let purpose = api.write_context(call, reason)?;
    let batch = batch_in_path(api, call)?;
    let is_allowed = |queue: &String| call.rights.allows_queue(queue);
    if action != BatchAction::Seal && !batch.other_queues.iter().all(is_allowed) {
        let detail = "the batch has members in a queue that this token cannot access; use a token for all its queues, or \
                      cancel or replay single executions";
        return Err(Error::new(Code::Forbidden, detail));
    }
    let command = SteerBatch {
        tenant: call.tenant()?,
        id: batch.id,
        action,
    };
    let done = match api.submit(call, &purpose, command.into()).await? {
        Err(Refusal::NotFinal) => {
            let detail = "the run has not finished on all hosts; retry it when it has ended";
            return Err(Error::new(Code::NotFinal, detail));
        }
        other => other?,
    };
    reply(api, call, 200, &done)
}
