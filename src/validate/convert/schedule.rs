//! Converts schedules between their API types and the model.

use std::collections::BTreeMap;

use crate::convert::payload::{self, payload_out, types_out};
use crate::convert::queue::{key_slots, preference, preference_out};
use crate::convert::rule::{RuleContext, rule_or_parents, rule_out};
use crate::convert::{
    chain, command_job, concurrency_key, http_call, job_kind, labels, notify, paused, policy,
    queue_name, same_as_path,
};
use crate::defaults;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::http_job;
use punctual_base::ids::{Kind, QueueId, ScheduleId, TenantId};
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::CompiledRule;
use punctual_calendar::planner::local_ends;
use punctual_model::execution::{Cause, ExecutionState};
use punctual_model::history::LedgerRow;
use punctual_model::host;
use punctual_model::policy::OverlapPolicy;
use punctual_model::schedule::{
    JobTemplate, RecentOutcome, Schedule, ScheduleSpec, ScheduleState, ScheduleStatus, SkipRecord,
};
use punctual_wire::limits;
use punctual_wire::{self as wire, Json, v1};

/// A validated schedule definition from a request.
#[derive(Clone, Debug)]
pub struct ValidatedSchedule {
    /// The queue for the schedule's executions.
    pub queue: QueueId,
    /// The definition in its stored form.
    pub spec: ScheduleSpec,
    /// The compiled rule, which computes occurrence times.
    pub compiled: CompiledRule,
}

/// Validates a schedule and converts it to the model. Returns `None` if any validation error was recorded.
pub fn definition(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    body: v1::Schedule,
    tenant: &TenantId,
    id: &ScheduleId,
    context: RuleContext<'_>,
) -> Option<ValidatedSchedule> {
    let after = chain::after(issues, at, &body);
    let each = chain::each(issues, at, &body);
    #[rustfmt::skip]
    let wire::Fields::<v1::Schedule> {
        schedule_id, tenant: owner, description, kind, queue, payload, payload_types, http, command, priority,
        concurrency_key, labels, long_history, schedule_group, schedule_key,
        requires, key_slots, prefers, rule, misfire, overlap, past, on_completed, pause_after_failures, retry, timeouts, notify, view,
        // These fields were already converted above.
        after_schedules: _, run_if: _, parents_within: _, include_upstream: _, each: _, max_parallel: _, max_failures: _,
        // Set by the server. The caller checks `revision`.
        incarnation: _, generation: _, revision: _, status: _,
    } = body.into();
    let (named, owner) = (schedule_id.as_deref(), owner.as_deref());
    same_as_path(issues, &at.key("schedule_id"), named, id.as_str());
    same_as_path(issues, &at.key("tenant"), owner, tenant.as_str());
    let has_command_field = command.is_some();
    let queue = command_job::queue(issues, at, command.as_ref(), queue, each.is_some());
    let queue = queue_or_default(issues, at, queue.as_deref());
    let description = checked_description(issues, at, description);
    let job = JobTemplateInput {
        kind: kind.as_deref(),
        schedule: Some(id),
        payload,
        payload_types,
        http,
        command,
        view,
        priority,
        concurrency_key: concurrency_key.as_deref(),
        labels,
        requires,
        key_slots,
        prefers,
        retry,
        timeouts,
        notify,
    };
    let template = template(issues, at, job);
    let misfire = policy::misfire(issues, &at.key("misfire"), misfire);
    let overlap = overlap_policy(issues, at, overlap, has_command_field);
    let keep_for = keep_for(issues, &at.key("on_completed"), on_completed.as_ref());
    let pause_after_failures = failure_limit(issues, at, pause_after_failures);
    let group = group(
        issues,
        at,
        id,
        schedule_group.as_deref(),
        schedule_key.as_deref(),
    );
    let rule = rule_or_parents(issues, &at.key("rule"), rule, after, context);
    let (rule, compiled) = rule.filter(|_| issues.is_empty())?;
    Some(ValidatedSchedule {
        queue: queue?,
        spec: ScheduleSpec {
            description,
            template: template?,
            rule,
            misfire,
            overlap,
            past: past.unwrap_or_default(),
            keep_for,
            pause_after_failures,
            each,
            has_command_field,
            long_history,
            group,
            key: schedule_key,
        },
        compiled,
    })
}

/// Validates a schedule's group and key, and returns the group. The id must be the one derived from
/// them, so that two keys never share a schedule.
fn group(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    id: &ScheduleId,
    given: Option<&str>,
    key: Option<&str>,
) -> Option<Kind> {
    let group = super::schedule_key::check(issues, at, given, key);
    if let Some(own) = (group.as_ref().zip(key)).map(|(group, key)| ScheduleId::of_key(group, key))
        && own != *id
    {
        let detail = format!(
            "belongs to the schedule {own} in this schedule_group; write that schedule, or GROUP=KEY, because a schedule cannot \
             change its key or the group of its key"
        );
        issues.add(&at.key("schedule_key"), "invalid", detail);
    }
    group
}

fn checked_description(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    given: Option<String>,
) -> String {
    let text = given.unwrap_or_default();
    issues.length(
        &at.key("description"),
        text.len(),
        &limits::DESCRIPTION_BYTES,
    );
    text
}

/// By default, a command does not overlap itself.
fn overlap_policy(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    mut given: Option<wire::OverlapPolicy>,
    is_command: bool,
) -> OverlapPolicy {
    if is_command {
        let given = given.get_or_insert_default();
        given.policy.get_or_insert(wire::Overlap::Skip);
    }
    policy::overlap(issues, &at.key("overlap"), given)
}

fn queue_or_default(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    given: Option<&str>,
) -> Option<QueueId> {
    match given {
        None => Some(QueueId::default_queue()),
        Some(text) => queue_name(issues, &at.key("queue"), text),
    }
}

fn failure_limit(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    given: Option<u32>,
) -> Option<u32> {
    let place = at.key("pause_after_failures");
    given.map(|n| issues.count(&place, n, &limits::PAUSE_AFTER_FAILURES))
}

fn keep_for(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    given: Option<&wire::OnCompleted>,
) -> Millis {
    match given.and_then(|given| given.keep_for) {
        Some(span) => issues.span(&at.key("keep_for"), span, &limits::KEEP_FOR_MS),
        None => ScheduleSpec::KEEP_FOR,
    }
}

/// The part of a schedule or submission that says what to run.
pub struct JobTemplateInput<'a> {
    /// Name of the job's handler.
    pub kind: Option<&'a str>,
    /// The schedule's id, which is the default for `kind`. `None` for a directly submitted job.
    pub schedule: Option<&'a ScheduleId>,
    pub payload: Option<Json>,
    pub payload_types: Option<Json>,
    /// An HTTP job, given instead of `kind` and `payload`.
    pub http: Option<wire::HttpCall>,
    /// A command, given instead of `kind` and `payload`.
    pub command: Option<wire::CommandJob>,
    /// The view in which the client read the object. The basic view lacks the payload, so it cannot be written back.
    pub view: Option<wire::View>,
    /// Priority, from 0 to 9.
    pub priority: Option<u8>,
    pub concurrency_key: Option<&'a str>,
    pub labels: Option<BTreeMap<String, String>>,
    /// Labels that a worker must have to run the job.
    pub requires: Option<BTreeMap<String, String>>,
    pub key_slots: Option<u32>,
    pub prefers: Option<wire::Preference>,
    pub retry: Option<wire::RetryPolicy>,
    pub timeouts: Option<wire::Timeouts>,
    pub notify: Option<wire::Notify>,
}

/// Turns a command or an HTTP request into a kind and a payload.
fn expand(issues: &mut ValidationErrors, at: &FieldPath<'_>, wire: &mut JobTemplateInput<'_>) {
    let is_command = wire.command.is_some();
    command_job::expand(issues, at, wire);
    http_call::expand(issues, at, wire);
    if wire.payload_types.is_some()
        && (is_command || wire.requires.as_ref().is_some_and(http_job::has_label))
    {
        payload::reject_types(issues, at);
    }
}

/// Validates a job template and converts it to the model. Returns `None` if the kind is invalid.
pub fn template(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    mut wire: JobTemplateInput<'_>,
) -> Option<JobTemplate> {
    expand(issues, at, &mut wire);
    let name = wire.schedule.map_or("", ScheduleId::as_str);
    let kind: Option<Kind> = match wire.kind.unwrap_or(name) {
        "" => {
            issues.add(&at.key("kind"), "required", "is required");
            None
        }
        text => job_kind(issues, &at.key("kind"), text),
    };
    let priority = wire.priority.map_or(defaults::PRIORITY, |p| {
        let p = issues.number(&at.key("priority"), u64::from(p), &limits::PRIORITY);
        u8::try_from(p).unwrap_or(defaults::PRIORITY)
    });
    let place = at.key("payload");
    if wire.view == Some(wire::View::Basic) {
        let detail = "is missing because the object was read in the basic view, and writing it back would erase this field; read \
         the object with ?view=full (or remove \"view\" if the object is complete)";
        issues.add(&place, "left_out", detail);
    }
    let payload = wire.payload.unwrap_or_default();
    let payload = payload::stored(issues, at, &payload, wire.payload_types.as_ref());
    let concurrency_key = wire
        .concurrency_key
        .map(|k| concurrency_key(issues, &at.key("concurrency_key"), k));
    let labels_model = labels(issues, &at.key("labels"), wire.labels);
    let requires = labels(issues, &at.key("requires"), wire.requires);
    let retry = policy::retry(issues, &at.key("retry"), wire.retry);
    let timeouts = policy::timeouts(issues, &at.key("timeouts"), wire.timeouts);
    let source = match wire.schedule {
        Some(_) => notify::NotifyOwnerKind::Schedule,
        None => notify::NotifyOwnerKind::Submission,
    };
    let notify = wire.notify.and_then(|wire_notify| {
        notify::notify_spec(issues, &at.key("notify"), wire_notify, source)
    });
    Some(JobTemplate {
        key_slots: key_slots(
            issues,
            &at.key("key_slots"),
            wire.key_slots,
            wire.concurrency_key,
        ),
        prefers: wire
            .prefers
            .map(|asked| preference(issues, &at.key("prefers"), asked)),
        kind: kind?,
        payload,
        priority,
        concurrency_key,
        labels: labels_model,
        requires,
        retry,
        timeouts,
        notify,
    })
}

/// The data that a schedule response needs in addition to the stored rows.
pub struct ScheduleResponseContext<'a> {
    pub tenant: &'a TenantId,
    pub queue: String,
    /// Leave the payload out.
    pub basic: bool,
    /// Number of open executions in each state, counting only those that were read.
    pub open: wire::OpenCounts,
    /// Local time of the next occurrence.
    pub local: Option<String>,
    /// Warnings about the rule.
    pub warnings: Vec<wire::Warning>,
    /// The time on the cluster's replicated clock.
    pub now: Timestamp,
}

#[must_use]
pub fn schedule_out(
    row: &Schedule,
    status: &ScheduleStatus,
    shown: ScheduleResponseContext<'_>,
) -> v1::Schedule {
    let job = &row.spec.template;
    let summary = command_job::summary(job, &job.payload, &shown.queue);
    let mut out = definition_out(row, shown.tenant, shown.queue, shown.basic);
    out.incarnation = Some(row.incarnation);
    out.generation = Some(row.generation);
    out.revision = Some(row.revision.to_string());
    let mut status = status_out(
        row,
        status,
        shown.open,
        shown.local,
        shown.warnings,
        shown.now,
    );
    status.command_summary = summary;
    out.status = Some(status);
    out
}

/// Converts a schedule to its API type, without the fields that the server sets.
#[must_use]
pub fn definition_out(
    row: &Schedule,
    tenant: &TenantId,
    queue: String,
    is_basic: bool,
) -> v1::Schedule {
    let mut out = spec_out(&row.spec, queue, is_basic);
    out.schedule_id = Some(row.id.to_string());
    out.tenant = Some(tenant.to_string());
    out
}

/// Converts a schedule's definition to its API type, without the schedule id and tenant.
pub fn spec_out(spec: &ScheduleSpec, queue: String, is_basic: bool) -> v1::Schedule {
    let template = &spec.template;
    let http = http_call::request_out(template);
    let mut requires = template.requires.clone();
    for (name, _) in http.iter().flat_map(http_call::worker_labels) {
        requires.remove(&name);
    }
    let payload = || payload_out(&template.payload);
    let command = spec
        .has_command_field
        .then(|| command_job::command_out(&payload(), &requires, &queue));
    let mut command = command.flatten();
    if let Some(command) = &mut command {
        command.host.take_if(|_| spec.each.is_some());
        let implied = command_job::worker_labels(command);
        requires.retain(|name, _| !implied.contains_key(name));
    }
    let told = template.notify.as_ref();
    let told = told.map(|notify| notify::notify_out(notify, is_basic));
    let is_plain = http.is_none() && command.is_none() && !is_basic;
    let (parents, each) = (spec.rule.parents(), spec.each);
    wire::Fields::<v1::Schedule> {
        description: Some(spec.description.clone()),
        kind: Some(template.kind.to_string()),
        queue: Some(queue),
        payload: is_plain.then(payload),
        payload_types: is_plain.then(|| types_out(&template.payload)).flatten(),
        http: http.filter(|_| !is_basic),
        command: command.filter(|_| !is_basic),
        view: is_basic.then_some(wire::View::Basic),
        priority: Some(template.priority),
        concurrency_key: template.concurrency_key.clone(),
        labels: Some(template.labels.clone()),
        requires: Some(requires),
        key_slots: template.key_slots,
        prefers: template.prefers.as_deref().map(preference_out),
        rule: rule_out(&spec.rule),
        misfire: Some(policy::misfire_out(&spec.misfire)),
        overlap: Some(policy::overlap_out(&spec.overlap)),
        past: Some(spec.past),
        on_completed: Some(wire::OnCompleted {
            keep_for: Some(spec.keep_for.into()),
        }),
        pause_after_failures: spec.pause_after_failures,
        retry: Some(policy::retry_out(&template.retry)),
        timeouts: Some(policy::timeouts_out(&template.timeouts)),
        notify: Some(told.unwrap_or_default()),
        after_schedules: parents.map(|(names, _)| names.iter().map(ToString::to_string).collect()),
        run_if: parents.map(|(_, run_if)| run_if),
        parents_within: spec.rule.parents_within().map(Into::into),
        include_upstream: spec.rule.includes_upstream().then_some(true),
        each: each.map(|_| host::LABEL.to_owned()),
        max_parallel: each.and_then(|each| each.max_parallel),
        max_failures: each.and_then(|each| each.max_failures),
        long_history: spec.long_history,
        schedule_group: spec.group.as_ref().map(ToString::to_string),
        schedule_key: spec.key.clone(),
        schedule_id: None,
        tenant: None,
        incarnation: None,
        generation: None,
        revision: None,
        status: None,
    }
    .into()
}

fn status_out(
    row: &Schedule,
    status: &ScheduleStatus,
    open: wire::OpenCounts,
    local: Option<String>,
    warnings: Vec<wire::Warning>,
    now: Timestamp,
) -> v1::ScheduleStatus {
    let (state, pause, completed_at) = match &status.state {
        ScheduleState::Active => (wire::ScheduleState::Active, None, None),
        ScheduleState::Paused(pause) => (wire::ScheduleState::Paused, Some(paused(pause)), None),
        ScheduleState::Completed { at } => (wire::ScheduleState::Completed, None, Some(*at)),
    };
    let recent: Vec<_> = status.recent.iter().rev().map(outcome_out).collect();
    wire::Fields::<v1::ScheduleStatus> {
        state,
        paused: pause,
        completed_at: completed_at.map(Into::into),
        next: status.next.map(|p| wire::NextOccurrence {
            nominal_at: wire::Instant(p.nominal_at),
            due_at: wire::Instant(p.due_at),
            local: local.unwrap_or_default(),
        }),
        last: recent.first().cloned(),
        recent,
        open,
        totals: wire::Totals {
            succeeded: status.succeeded,
            dead_lettered: status.dead_lettered,
            cancelled: status.cancelled,
            expired: status.expired,
            skipped: status
                .skipped
                .iter()
                .map(|(reason, n)| (reason.as_str().to_owned(), *n))
                .chain(
                    (status.parent_skips > 0).then(|| ("parent".to_owned(), status.parent_skips)),
                )
                .collect(),
        },
        created_count: status.created_count,
        failures_in_row: status.failures_in_row,
        created_at: Some(row.created_at.into()),
        updated_at: Some(row.updated_at.into()),
        warnings,
        upcoming: Vec::new(),
        outdated_runs: Vec::new(),
        command_summary: None,
        muted_until: status.muted_until.filter(|at| *at > now).map(Into::into),
    }
    .into()
}

fn outcome_out(outcome: &RecentOutcome) -> wire::LastOutcome {
    wire::LastOutcome {
        nominal_at: outcome.nominal_at.map(wire::Instant),
        execution_id: outcome.execution.to_string(),
        state: outcome.state,
        finished_at: Some(outcome.finished_at.into()),
    }
}

/// Adds one open execution to the counts by state.
pub fn count_open(counts: &mut wire::OpenCounts, state: ExecutionState) {
    match state {
        ExecutionState::Waiting => counts.waiting += 1,
        ExecutionState::Ready => counts.ready += 1,
        ExecutionState::Leased => counts.leased += 1,
        ExecutionState::BackingOff => counts.backing_off += 1,
        _ => {}
    }
}

/// Builds the occurrence history fields that open and finished executions have in common. `at` is the scheduled time,
/// or the trigger time of a manual run.
#[must_use]
pub fn created_out(cause: Cause, incarnation: u64, at: Timestamp) -> v1::OccurrenceRecord {
    let is_manual = cause == Cause::Triggered;
    wire::Fields::<v1::OccurrenceRecord> {
        kind: wire::OccurrenceKind::Execution,
        nominal_at: (!is_manual).then_some(wire::Instant(at)),
        triggered_at: is_manual.then(|| at.into()),
        count: 1,
        incarnation: Some(incarnation),
        cause: Some(cause),
        ..v1::OccurrenceRecord::default().into()
    }
    .into()
}

/// Converts a row of the occurrence history to its API type.
#[must_use]
pub fn occurrence_row_out(row: &LedgerRow) -> v1::OccurrenceRecord {
    match row {
        LedgerRow::Ran {
            nominal_at,
            incarnation,
            execution,
            cause,
            state,
            reason,
            ..
        } => wire::Fields::<v1::OccurrenceRecord> {
            execution_id: Some(execution.to_string()),
            state: Some(*state),
            reason: Some(reason.as_str().to_owned()),
            ..created_out(*cause, *incarnation, *nominal_at).into()
        }
        .into(),
        LedgerRow::Skipped {
            incarnation,
            record,
        } => skipped_out(*incarnation, record),
    }
}

fn skipped_out(incarnation: u64, record: &SkipRecord) -> v1::OccurrenceRecord {
    let ends = record.local.as_deref().map(local_ends);
    let parent = record.parent.as_ref();
    wire::Fields::<v1::OccurrenceRecord> {
        kind: wire::OccurrenceKind::Skipped,
        nominal_at: Some(wire::Instant(record.from)),
        to: Some(wire::Instant(record.to)),
        count: record.count,
        at_least: record.at_least,
        incarnation: Some(incarnation),
        reason: Some(record.reason.as_str().to_owned()),
        blocker: record.blocker.as_ref().map(ToString::to_string),
        local: ends.map(|(first, _)| first.to_owned()),
        local_last: ends
            .filter(|(a, b)| a != b)
            .map(|(_, last)| last.to_owned()),
        parent: parent.map(|skip| skip.schedule.to_string()),
        parent_reason: parent.map(|skip| skip.reason.as_str().to_owned()),
        cause: None,
        triggered_at: None,
        other_program: None,
        execution_id: None,
        state: None,
    }
    .into()
}
