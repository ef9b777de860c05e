//! Creates batches, and adds submitted executions to them.

use std::sync::Arc;

use crate::Api;
use crate::actions::{self, WriteContext, WriteResult};
use crate::reads::tenant_no;
use crate::request::Call;
use punctual_base::ids::{ExecutionId, QueueId, TenantId};
use punctual_base::time::Timestamp;
use punctual_model::batch::{AddToBatch, BatchId, CreateBatch, EXPIRES_AFTER, FollowUp, JobBatch};
use punctual_model::command::executions::SubmitExecution;
use punctual_model::command::outcome::Refusal;
use punctual_model::dependency::RunIf;
use punctual_validate::convert::{labels, queue_name};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, limits};

/// The batch to which a request adds its submitted executions.
pub(super) struct TargetBatch {
    /// The default queue of the batch's members.
    queue: QueueId,
    add: AddToBatch,
}

/// Reads a batch. A batch whose queue the caller cannot access is reported as not found.
pub fn visible_batch(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &str,
) -> Result<JobBatch, Error> {
    let reader = api.state(call);
    let tenant = tenant_no(&reader, tenant)?;
    let id = BatchId::new(id).map_err(|_| Refusal::BatchNotFound)?;
    let row = reader.batch(tenant, &id)?;
    let row = row.filter(|row| call.rights.allows_queue(row.queue.as_str()));
    Ok(row.ok_or(Refusal::BatchNotFound)?)
}

/// Reads the batch to add executions to, from the query parameters `batch` and `added_by`. The state machine decides
/// whether that batch still accepts them.
pub(super) fn target(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
) -> Result<Option<TargetBatch>, Error> {
    let invalid = |detail: String| Error::parameter("query:added_by", detail);
    let by = call.param("added_by")?.map(ExecutionId::new).transpose();
    let by = by.map_err(|why| invalid(format!("the name {why}")))?;
    match call.param("batch")? {
        Some(id) => {
            let JobBatch { id, queue, .. } = visible_batch(api, call, tenant, id)?;
            let add = AddToBatch { batch: id, by };
            Ok(Some(TargetBatch { queue, add }))
        }
        None if by.is_some() => Err(invalid(
            "is valid only together with the parameter `batch`; add `batch`, or remove `added_by`"
                .into(),
        )),
        None => Ok(None),
    }
}

/// The tenant, and optionally the batch, that receives a submission.
#[derive(Clone, Copy)]
pub(super) struct SubmitDestination<'a> {
    pub(super) tenant: &'a TenantId,
    pub(super) target: Option<&'a TargetBatch>,
}

/// Validates a submitted execution and builds its command. With a `target`, the command also adds the execution to that
/// batch.
pub(super) fn submission_to(
    api: &Api,
    call: &Call,
    at: &FieldPath<'_>,
    body: &mut wire::SubmitExecution,
    SubmitDestination { tenant, target }: SubmitDestination<'_>,
    now: Timestamp,
) -> Result<Box<SubmitExecution>, Error> {
    if let Some(target) = target {
        if body.sequence_key().is_some() {
            let detail = "cannot be combined with the parameter \"batch\"; submit the job without the batch, or without the sequence";
            let mut issues = ValidationErrors::default();
            issues.add(&at.key("sequence"), "contradiction", detail);
            issues.finish()?;
        }
        inherit_queue(body, &target.queue);
    }
    let mut command = actions::executions::submission(api, call, at, body, tenant, now)?;
    command.batch = target.map(|target| target.add.clone());
    Ok(command)
}

/// Gives a job its batch's queue, unless it names a queue or a host.
fn inherit_queue(job: &mut wire::SubmitExecution, queue: &QueueId) {
    if job.command().is_none_or(|command| command.host.is_none()) {
        job.queue.get_or_insert_with(|| queue.to_string());
    }
}

/// Validates and creates a batch.
pub async fn create_batch(
    api: &Arc<Api>,
    call: &Call,
    tenant: &TenantId,
    body: wire::CreateBatch,
    purpose: &WriteContext,
) -> Result<WriteResult, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let queue = match body.queue.as_deref() {
        None => Some(QueueId::default_queue()),
        Some(text) => queue_name(&mut issues, &root.key("queue"), text),
    };
    let description = body.description.unwrap_or_default();
    let place = root.key("description");
    issues.length(&place, description.len(), &limits::DESCRIPTION_BYTES);
    let labels = labels(&mut issues, &root.key("labels"), body.labels);
    let expires_after = body.expires_after.map_or(EXPIRES_AFTER, |span| {
        issues.span(&root.key("expires_after"), span, &limits::BATCH_EXPIRY_MS)
    });
    let queue = issues.finish_with(queue)?;
    call.check_queue(&queue)?;
    let mut follow_ups = Vec::new();
    for (field, run_if, job) in [
        ("on_success", RunIf::Succeeded, body.on_success),
        ("on_failure", RunIf::Failed, body.on_failure),
        ("on_end", RunIf::Ended, body.on_end),
    ] {
        if let Some(mut job) = job {
            inherit_queue(&mut job, &queue);
            follow_ups.push(follow_up(api, call, &root.key(field), tenant, run_if, job)?);
        }
    }
    let command = CreateBatch {
        tenant: tenant.clone(),
        queue,
        description,
        labels,
        expires_after,
        follow_ups,
    };
    api.submit_or_fail(call, purpose, command.into()).await
}

/// Validates a follow-up, which is a job that runs when its batch ends. Rejects the fields that say when or whether a
/// job runs.
fn follow_up(
    api: &Api,
    call: &Call,
    at: &FieldPath<'_>,
    tenant: &TenantId,
    run_if: RunIf,
    mut job: wire::SubmitExecution,
) -> Result<FollowUp, Error> {
    let mut issues = ValidationErrors::default();
    let given = [
        ("execution_id", job.execution_id.is_some()),
        ("due_at", job.due_at.is_some()),
        ("delay", job.delay.is_some()),
        ("past", job.past.is_some()),
        ("unique", job.unique.is_some()),
        ("sequence", job.sequence_key().is_some()),
        ("after", job.after.is_some()),
        ("run_if", job.run_if.is_some()),
        ("otherwise", job.otherwise.is_some()),
    ];
    for (name, _) in given.iter().filter(|(_, is_given)| *is_given) {
        let detail =
            "is not valid in a follow-up, which is submitted once when its batch ends; remove it";
        issues.add(&at.key(name), "invalid", detail);
    }
    issues.finish()?;
    let job = actions::executions::submission(api, call, at, &mut job, tenant, api.leader.now())?;
    let (mut issues, bytes) = (ValidationErrors::default(), job.template.payload.len());
    issues.length(&at.key("payload"), bytes, &limits::FOLLOW_UP_BYTES);
    issues.finish()?;
    Ok(FollowUp {
        run_if,
        queue: job.queue,
        template: job.template,
    })
}
