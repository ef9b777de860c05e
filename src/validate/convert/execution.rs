//! Converts executions between JSON and the model.

use crate::convert::filters::group_name;
use crate::convert::payload::{payload_out, types_out};
use crate::convert::queue::preference_out;
use crate::convert::result::result_out;
use crate::convert::schedule::{JobTemplateInput, template};
use crate::convert::trace;
use crate::convert::{command_job, execution_name, key, notify, policy, queue_name};
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::ids::{ExecutionId, QueueId, Revision, TenantId};
use punctual_base::time::Timestamp;
use punctual_model::command::executions::{SubmitExecution, UniqueKey};
use punctual_model::command::outcome::CancelDid;
use punctual_model::dependency::{After, Otherwise, RunIf};
use punctual_model::execution::{Attempt, Execution, ExecutionState};
use punctual_model::lease::Lease;
use punctual_model::sequence::SequenceSpec;
use punctual_state::reader::StoredExecution;
use punctual_wire::{self as wire, Json, limits, v1};

/// The details of an HTTP request that are stored with its submission.
#[derive(Debug)]
pub struct RequestMetadata {
    /// The hash of the body as sent.
    pub fingerprint: u64,
    /// The trace context, in its stored form.
    pub traceparent: Option<String>,
}

/// Validates a submission and converts it to a command; `None` if there are validation errors. `now` is the cluster's
/// time. It takes the fields out of `wire`, which is too large to move cheaply.
pub fn submission(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: &mut wire::SubmitExecution,
    tenant: &TenantId,
    now: Timestamp,
    metadata: RequestMetadata,
) -> Option<Box<SubmitExecution>> {
    let (command, payload_types) = (wire.take_command(), wire.take_payload_types());
    let sequence = wire.take_sequence();
    let sequence = sequence.map(|it| sequence_spec(issues, at, &it, wire));
    wire.queue = command_job::queue(issues, at, command.as_ref(), wire.queue.take(), false);
    let name = wire.execution_id.as_deref();
    let id = name.map(|text| execution_name(issues, &at.key("execution_id"), text));
    let queue = match wire.queue.as_deref() {
        None => Some(QueueId::default_queue()),
        Some(text) => queue_name(issues, &at.key("queue"), text),
    };
    let after = after(issues, at, wire);
    let due_at = due_at(issues, at, wire, now);
    let unique = wire.unique.as_ref();
    let unique = unique.map(|it| unique_key(issues, at, it, after.is_some()));
    let template = template(
        issues,
        at,
        JobTemplateInput {
            kind: wire.kind.as_deref(),
            schedule: None,
            payload: Some(std::mem::take(&mut wire.payload)),
            payload_types,
            http: wire.http.take(),
            command,
            view: wire.view,
            priority: wire.priority,
            concurrency_key: wire.concurrency_key.as_deref(),
            labels: wire.labels.take(),
            requires: wire.requires.take(),
            key_slots: wire.key_slots,
            prefers: wire.prefers.take(),
            retry: wire.retry.take(),
            timeouts: wire.timeouts.take(),
            notify: wire.notify.take(),
        },
    );
    if !issues.is_empty() {
        return None;
    }
    Some(Box::new(SubmitExecution {
        tenant: tenant.clone(),
        queue: queue?,
        id: match id {
            Some(id) => Some(id?),
            None => None,
        },
        template: template?,
        due_at,
        due_offset: None,
        unique,
        traceparent: metadata.traceparent,
        fingerprint: metadata.fingerprint,
        replay_of: None,
        after,
        batch: None,
        sequence,
    }))
}

/// Validates the `sequence` of the submission `wire`, and rejects the fields that cannot be
/// combined with it, such as `after` and `unique`.
fn sequence_spec(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    sequence: &wire::Sequence,
    wire: &wire::SubmitExecution,
) -> SequenceSpec {
    for (name, is_given, fix) in [
        (
            "after",
            wire.after.as_ref().is_some_and(|ids| !ids.is_empty()),
            "submit those executions earlier in the same sequence",
        ),
        (
            "unique",
            wire.unique.is_some(),
            "prevent duplicates with \"execution_id\" or an idempotency key",
        ),
        (
            "key_slots",
            wire.key_slots.is_some(),
            "let each member use one slot of its concurrency key",
        ),
    ] {
        if is_given {
            let detail = format!("cannot be combined with \"sequence\"; remove it, and {fix}");
            issues.add(&at.key(name), "contradiction", detail);
        }
    }
    let place = at.key("sequence");
    SequenceSpec {
        key: key(issues, &place.key("key"), &sequence.key),
        on_failure: sequence.on_failure.unwrap_or_default(),
        previous: None,
    }
}

fn unique_key(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    u: &wire::Unique,
    has_dependencies: bool,
) -> UniqueKey {
    let place = at.key("unique");
    if u.on_conflict == Some(wire::OnConflict::BufferOne) && has_dependencies {
        let detail =
            "\"on_conflict\": \"buffer_one\" cannot be combined with \"after\"; remove one of them";
        issues.add(&place.key("on_conflict"), "contradiction", detail);
    }
    UniqueKey {
        key: key(issues, &place.key("key"), &u.key),
        on_conflict: u.on_conflict.unwrap_or_default(),
        keep_latest: false,
        max_wait: None,
    }
}

fn after(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: &wire::SubmitExecution,
) -> Option<After> {
    let (place, names) = (at.key("after"), wire.after.as_deref().unwrap_or_default());
    if names.is_empty() {
        if wire.run_if.is_some() || wire.otherwise.is_some() {
            issues.add(
                &place,
                "required",
                "is required when \"run_if\" or \"otherwise\" is set: list the ids of the executions to wait for",
            );
        }
        return None;
    }
    issues.length(&place, names.len(), &limits::AFTER);
    let (run_if, otherwise) = (
        wire.run_if.unwrap_or_default(),
        wire.otherwise.unwrap_or_default(),
    );
    if otherwise == Otherwise::DeadLetter && run_if != RunIf::Succeeded {
        issues.add(
            &at.key("otherwise"),
            "contradiction",
            "can be `dead_letter` only if `run_if` is `succeeded`; remove this field",
        );
    }
    let ids = names.iter().enumerate();
    let ids = ids.filter_map(|(i, text)| execution_name(issues, &place.index(i), text));
    Some(After {
        executions: ids.collect(),
        run_if,
        otherwise,
    })
}

fn due_at(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: &wire::SubmitExecution,
    now: Timestamp,
) -> Timestamp {
    if wire.due_at.is_some() && wire.delay.is_some() {
        let detail = "give either due_at or delay";
        issues.add(&at.key("delay"), "contradiction", detail);
    }
    if let Some(delay) = wire.delay {
        return now.plus(issues.span(&at.key("delay"), delay, &limits::DELAY_MS));
    }
    let Some(due_at) = wire.due_at else {
        return now;
    };
    let reject = wire.past == Some(wire::PastPolicy::Reject);
    let now = now.shown();
    if reject && due_at.0 < now {
        let detail =
            format!("{due_at} is in the past: it is {now} now, and \"past\" is \"reject\"");
        issues.add(&at.key("due_at"), "in_the_past", detail);
    }
    due_at.0.logged()
}

/// The data that an execution response needs besides the stored rows.
pub struct ExecutionDetails<'a> {
    pub tenant: &'a TenantId,
    pub queue: String,
    /// The payload; `None` omits it from the response.
    pub payload: Option<Vec<u8>>,
    /// When the live lease ends unless renewed.
    pub lease_ends_at: Option<Timestamp>,
    /// Why the execution is waiting.
    pub waiting_for: Option<String>,
}

fn is_new(row: &Execution) -> bool {
    row.state_since == row.created_at && row.attempts.is_empty() && !row.state.is_final()
}

/// Whether the execution is unchanged since the log entry at `index` created it. If so, there is no need to reset it
/// with [`as_created`].
#[must_use]
pub fn is_as_created(row: &Execution, index: u64) -> bool {
    row.revision < Revision::new(index + 1, 0) && is_new(row)
}

/// Resets an execution to its state when the log entry at `index` created it. A repeated request then gets the original
/// response, although responses are not stored. Later changes of the due time or queue are not undone.
#[must_use]
pub fn as_created(found: StoredExecution, index: u64) -> StoredExecution {
    let mut row = match found {
        StoredExecution::Open(row, _) => row,
        StoredExecution::Final(done) => Box::new(done.execution),
    };
    if row.revision >= Revision::new(index + 1, 0) {
        row.revision = Revision::new(index, 0);
    }
    if !is_new(&row) {
        // A job that was not first in its sequence had to wait when it was created. The exception is a replayed job,
        // which can go straight to the front.
        if let Some(place) = &mut row.sequence {
            place.is_waiting |= place.position > 0 && row.replay_of.is_none();
        }
        let is_free = row.awaited.is_none() && !row.waits_in_sequence();
        row.state = match is_free && row.due_at <= row.created_at {
            true => ExecutionState::Ready,
            false => ExecutionState::Waiting,
        };
        row.state_since = row.created_at;
        (row.next_attempt_at, row.started_at, row.cancel) = (None, None, None);
        (
            row.attempts_started,
            row.lease_losses,
            row.releases,
            row.spared,
        ) = (0, 0, 0, 0);
        (row.attempts, row.progress) = (Vec::new(), Vec::new());
        if let Some(awaited) = &mut row.awaited {
            awaited.open.clone_from(&awaited.after.executions);
            awaited.exception = None;
        }
    }
    StoredExecution::Open(row, None)
}

#[must_use]
pub fn execution_out(found: &StoredExecution, shown: ExecutionDetails<'_>) -> v1::Execution {
    let row = found.execution();
    let mut out = base_out(row, found.state(), &shown);
    out.payload_types = shown.payload.as_deref().and_then(types_out);
    out.tracestate = row.traceparent.as_deref().and_then(trace::state_out);
    let payload = shown.payload.as_ref().unwrap_or(&row.template.payload);
    out.command_summary = command_job::summary(&row.template, payload, &shown.queue);
    (out.queue, out.waiting_for) = (shown.queue, shown.waiting_for);
    match found {
        StoredExecution::Open(_, lease) => {
            if let Some(lease) = lease {
                out.state_since = Some(lease.granted_at.into());
                out.next_attempt_at = None;
                let started = row.started_at.unwrap_or(lease.granted_at);
                out.started_at = Some(started.into());
                out.lateness_ms = Some(started.since(row.due_at).0);
                out.attempts_started = out.attempts_started.max(lease.attempt);
                if !lease.progress.is_empty() {
                    out.progress = Json::from_stored(&lease.progress);
                }
                out.attempts
                    .push(running_attempt(lease, shown.lease_ends_at));
            }
        }
        StoredExecution::Final(done) => {
            out.finished_at = Some(done.finished_at.into());
            out.final_reason = Some(done.reason.as_str().to_owned());
            (out.result, out.result_types) = result_out(&done.result);
            out.truncated |= done.truncated;
            out.replayed_as = done.replayed_as.as_ref().map(ToString::to_string);
            out.error_group = done.error_group.map(group_name);
        }
    }
    out
}

fn base_out(row: &Execution, state: ExecutionState, shown: &ExecutionDetails<'_>) -> v1::Execution {
    let template = &row.template;
    let occurrence = row.occurrence.as_ref();
    let after = row.awaited.as_ref().map(|awaited| &awaited.after);
    let firsts = after.iter().flat_map(|after| &after.executions);
    let links = row.links.as_deref();
    wire::Fields::<v1::Execution> {
        execution_id: row.id.as_str().to_owned(),
        tenant: shown.tenant.as_str().to_owned(),
        schedule_id: occurrence.map(|o| o.schedule.to_string()),
        incarnation: occurrence.map(|o| o.incarnation),
        generation: occurrence.map(|o| o.generation),
        kind: template.kind.as_str().to_owned(),
        cause: row.cause,
        payload: shown.payload.as_deref().map(payload_out),
        priority: template.priority,
        concurrency_key: template.concurrency_key.clone(),
        unique_key: row.unique_key.clone(),
        labels: template.labels.clone(),
        requires: template.requires.clone(),
        key_slots: template.key_slots,
        prefers: template.prefers.as_deref().map(preference_out),
        retry: policy::retry_out(&template.retry),
        timeouts: policy::timeouts_out(&template.timeouts),
        notify: template
            .notify
            .as_ref()
            .map(|notify| notify::notify_out(notify, shown.payload.is_none())),
        traceparent: row.traceparent.as_deref().map(trace::parent_out),
        state,
        state_since: Some(row.state_since.into()),
        nominal_at: occurrence.and_then(|o| o.nominal_at).map(wire::Instant),
        due_at: Some(row.due_at.into()),
        created_at: Some(row.created_at.into()),
        started_at: row.started_at.map(Into::into),
        lateness_ms: row.started_at.map(|at| at.since(row.due_at).0),
        next_attempt_at: row.next_attempt_at.map(Into::into),
        attempts_started: row.attempts_started,
        lease_losses: row.lease_losses,
        releases: row.releases,
        spared: row.spared,
        after: firsts.map(ToString::to_string).collect(),
        run_if: after.map(|after| after.run_if),
        otherwise: after.map(|after| after.otherwise),
        progress: Json::from_stored(&row.progress),
        cancel: row.cancel.as_ref().map(|c| wire::CancelRequested {
            at: c.at.into(),
            by: c.by.clone(),
            reason: c.reason.clone(),
        }),
        replay_of: row.replay_of.as_ref().map(ToString::to_string),
        operation: row.operation.map(|id| id.to_string()),
        revision: row.revision.text(),
        view: shown.payload.is_none().then_some(wire::View::Basic),
        attempts: row.attempts.iter().map(attempt_out).collect(),
        truncated: row.attempts.iter().any(|attempt| attempt.truncated),
        batch_id: row.membership().map(|member| member.batch.to_string()),
        host: row.host().map(str::to_owned),
        each: links
            .and_then(|links| links.each)
            .map(|_| punctual_model::host::LABEL.to_owned()),
        follow_up_of: links
            .and_then(|links| links.after_batch.as_ref())
            .map(ToString::to_string),
        sequence: row
            .sequence
            .as_ref()
            .map(|place| wire::Sequence::new(place.key.as_str()).with_on_failure(place.on_failure)),
        // `execution_out` fills in the rest.
        queue: String::new(),
        waiting_for: None,
        payload_types: None,
        tracestate: None,
        command_summary: None,
        finished_at: None,
        final_reason: None,
        result: Json::null(),
        result_types: None,
        replayed_as: None,
        error_group: None,
    }
    .into()
}

fn attempt_out(attempt: &Attempt) -> wire::Attempt {
    wire::Attempt {
        attempt: attempt.attempt,
        fencing_token: attempt.fencing_token,
        worker_id: attempt.worker.to_string(),
        leased_at: Some(attempt.leased_at.into()),
        ended_at: Some(attempt.ended_at.into()),
        outcome: Some(attempt.outcome.as_str().to_owned()),
        error: Json::from_stored(&attempt.error),
        truncated: attempt.truncated,
        delay_ms: attempt.delay.map(|d| d.0),
        lease_expires_at: None,
    }
}

fn running_attempt(lease: &Lease, ends_at: Option<Timestamp>) -> wire::Attempt {
    wire::Attempt {
        attempt: lease.attempt,
        fencing_token: lease.fencing_token,
        worker_id: lease.worker.to_string(),
        leased_at: Some(lease.granted_at.into()),
        lease_expires_at: ends_at.map(Into::into),
        ..wire::Attempt::default()
    }
}

/// Builds the response to a cancellation. `state` is the execution's state as read after the command.
#[must_use]
pub fn cancelled_out(
    id: &ExecutionId,
    did: CancelDid,
    state: Option<ExecutionState>,
) -> wire::CancelResult {
    let (outcome, known) = match did {
        CancelDid::Cancelled => (wire::Cancelled::Cancelled, ExecutionState::Cancelled),
        CancelDid::Requested => (wire::Cancelled::Requested, ExecutionState::Leased),
        CancelDid::AlreadyFinal(state) => (wire::Cancelled::AlreadyFinal, state),
    };
    wire::CancelResult {
        execution_id: id.to_string(),
        outcome,
        state: state.unwrap_or(known),
    }
}
