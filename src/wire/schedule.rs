//! Schedules and their rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    CatchUp, Cause, DayMatch, Dialect, DstGap, DstOverlap, ExecutionState, FinalReason, HttpCall,
    Instant, ItemStatus, Json, MisfirePolicy, Notify, OnCompleted, Overlap, OverlapPolicy,
    PastPolicy, Paused, Preference, RetryPolicy, Roll, SkipReason, Span, Timeouts, View,
};

/// A rule that produces executions. In a request only `rule` is required; what the server sets (`status`,
/// `incarnation`, `generation`) is ignored there, and `revision` is checked if present.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Schedule {
    /// Name, unique in the tenant; must equal the one in the path. Minted by `POST` when left out.
    pub schedule_id: Option<String>,
    /// Owner; must equal the one in the path.
    pub tenant: Option<String>,
    /// Free text, at most 1 KiB.
    pub description: Option<String>,
    /// Name of the handler that a worker must have; default: the schedule's id.
    pub kind: Option<String>,
    /// Name of the queue of its executions, which comes into being when first named.
    pub queue: Option<String>,
    /// Given to the worker; at most 256 KiB. Left out in the basic view, and of HTTP calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<Json>,
    /// Instead of `kind` and `payload`: each execution is this HTTP call, which a node makes. Left out in the basic view.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCall>,
    /// Priority of its executions, 0 to 9; 9 goes first.
    pub priority: Option<u8>,
    /// Limits how many executions with the same key run together in the tenant.
    pub concurrency_key: Option<String>,
    /// Names and values to find it and its executions by, at most 32.
    pub labels: Option<BTreeMap<String, String>>,
    /// Labels that a worker must show to get its executions, at most 32.
    pub requires: Option<BTreeMap<String, String>>,
    /// Slots of its concurrency key that a lease takes; left out: one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_slots: Option<u32>,
    /// Workers that get its executions first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefers: Option<Preference>,
    /// When it fires: exactly one kind of rule, and how it is read.
    #[schema(required)]
    pub rule: Rule,
    /// What to do with occurrences that are late, after an outage for example.
    pub misfire: Option<MisfirePolicy>,
    /// What to do when an occurrence comes while an execution is open.
    pub overlap: Option<OverlapPolicy>,
    /// What to do with a one-time instant in the past.
    pub past: Option<PastPolicy>,
    /// What happens when it will never fire again.
    pub on_completed: Option<OnCompleted>,
    /// Final failures in a row after which it pauses itself; `null`: never.
    pub pause_after_failures: Option<u32>,
    /// How often and when a failed attempt of its executions is tried again.
    pub retry: Option<RetryPolicy>,
    /// How long its executions may take.
    pub timeouts: Option<Timeouts>,
    /// What is told of it and of its executions, and to whom; empty or left out: nothing.
    pub notify: Option<Notify>,
    /// Tells it from an earlier schedule of the same name. Set by the server.
    #[schema(read_only)]
    pub incarnation: Option<u64>,
    /// Accepted changes of the definition, from 1. Set by the server.
    #[schema(read_only)]
    pub generation: Option<u64>,
    /// Opaque; the ETag. In a request: only change what still has this revision.
    pub revision: Option<String>,
    /// `basic`: the payload was left out, so this cannot be written; read it with `?view=full`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub view: Option<View>,
    /// What the server knows of it; ignored in a request.
    #[schema(read_only)]
    pub status: Option<ScheduleStatus>,
}

/// When a schedule fires: exactly one of `at`, `cron`, `every`, `after_end`, `rrule`, `iso8601`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Rule {
    /// Once: an instant (RFC 3339), or a local time (`2026-03-29T02:30:00`) with `time_zone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// A cron expression of five, six or seven fields, or an alias such as `@daily`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// Every so often, at least 1 s, in elapsed time from `anchor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<Span>,
    /// The first occurrence of `every`; default: the creation instant in whole seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Instant>,
    /// So long after the last open execution ended; the first one so long after the creation. Without jitter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_end: Option<Span>,
    /// RFC 5545 recurrence text, at most 8,000 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rrule: Option<String>,
    /// ISO 8601 repeating interval, such as `R5/2026-01-31T09:00:00Z/P1M`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub iso8601: Option<String>,
    /// IANA name of the zone in which the rule is read, such as `Europe/Berlin`.
    pub time_zone: Option<String>,
    /// How the cron expression counts and reads its fields.
    pub dialect: Option<Dialect>,
    /// How two restricted day fields combine; `null`: the rule of the dialect.
    pub day_match: Option<DayMatch>,
    /// What happens to a local time that a clock change removes.
    pub dst_gap: Option<DstGap>,
    /// Which pass of a local time that a clock change repeats fires.
    pub dst_overlap: Option<DstOverlap>,
    /// No occurrence before it (inclusive).
    pub start_at: Option<Instant>,
    /// No occurrence after it (inclusive).
    pub end_at: Option<Instant>,
    /// Most executions that the rule creates; then the schedule is completed.
    pub max_occurrences: Option<u64>,
    /// Window after the nominal time over which due times are spread; at most 7 days.
    pub jitter: Option<Span>,
    /// Names of calendars whose dates are excluded.
    pub calendars: Option<Vec<String>>,
    /// Local dates (`2026-12-24`) without occurrences, at most 1,000.
    pub exclude_dates: Option<Vec<String>>,
    /// Where an occurrence on an excluded date moves; `null`: it is skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roll: Option<Roll>,
}

impl Rule {
    /// The rule as people write it, without its time zone: `0 9 * * MON-FRI`, `every 15m`.
    #[must_use]
    pub fn in_short(&self) -> String {
        let spans = [("every", self.every), ("after_end", self.after_end)];
        let texts = [
            ("", &self.cron),
            ("at ", &self.at),
            ("", &self.rrule),
            ("", &self.iso8601),
        ];
        let span = spans
            .iter()
            .find_map(|(n, v)| v.map(|v| format!("{n} {v}")));
        let text = texts
            .iter()
            .find_map(|(n, v)| v.as_ref().map(|v| format!("{n}{v}")));
        text.or(span).unwrap_or_default()
    }
}

/// Where a schedule stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScheduleState {
    /// It fires when its rule says so.
    #[default]
    Active,
    /// It does not fire until resumed.
    Paused,
    /// It will never fire again.
    Completed,
}

/// What the server knows of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScheduleStatus {
    /// Whether it fires.
    pub state: ScheduleState,
    /// Who paused it, when and why; `null`: it is not paused.
    pub paused: Option<Paused>,
    /// When it was completed.
    pub completed_at: Option<Instant>,
    /// The next occurrence; `null`: none is planned.
    pub next: Option<NextOccurrence>,
    /// How the execution that ended last ended.
    pub last: Option<LastOutcome>,
    /// The last ten outcomes, newest first.
    pub recent: Vec<LastOutcome>,
    /// Open executions by state.
    pub open: OpenCounts,
    /// How its executions ended, and how many nominal times were skipped, since its creation.
    pub totals: Totals,
    /// Executions that the rule created.
    pub created_count: u64,
    /// Final failures since the last success.
    pub failures_in_row: u32,
    /// When it was created.
    pub created_at: Option<Instant>,
    /// Last change of the definition.
    pub updated_at: Option<Instant>,
    /// What in its rule may surprise.
    pub warnings: Vec<Warning>,
    /// The next five occurrences, in the answer to a dry run only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upcoming: Vec<NextOccurrence>,
}

/// An occurrence that is planned, and when it is due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NextOccurrence {
    /// The instant that the calendar gives.
    pub nominal_at: Instant,
    /// Nominal time plus jitter.
    pub due_at: Instant,
    /// The nominal time on the wall clock of the rule's zone.
    #[serde(default)]
    pub local: String,
}

/// One of the last outcomes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastOutcome {
    /// Which occurrence; `null`: triggered by hand.
    #[serde(default)]
    pub nominal_at: Option<Instant>,
    /// Id of its execution.
    pub execution_id: String,
    /// Final state of its execution.
    pub state: ExecutionState,
    /// When it became final.
    #[serde(default)]
    pub finished_at: Option<Instant>,
}

/// Open executions by state. They are shown for at most the first hundred; `total` is exact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct OpenCounts {
    /// All open executions of the schedule.
    pub total: u64,
    /// Those that are due later.
    pub waiting: u64,
    /// Those that may be leased now.
    pub ready: u64,
    /// Those that a worker has.
    pub leased: u64,
    /// Those that wait for their next attempt.
    pub backing_off: u64,
}

/// Counts since creation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Totals {
    /// Executions that ended `succeeded`.
    pub succeeded: u64,
    /// Executions that ended `dead_lettered`.
    pub dead_lettered: u64,
    /// Executions that ended `cancelled`.
    pub cancelled: u64,
    /// Executions that ended `expired`.
    pub expired: u64,
    /// Nominal times that did not run, by reason.
    pub skipped: BTreeMap<String, u64>,
}

/// Something in a rule that may surprise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Warning {
    /// What it is about, in snake_case.
    pub code: String,
    /// What it means, for people.
    pub detail: String,
}

/// Body of `:pause` of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PauseSchedule {
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the pause ends by itself; left out: on resume only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Instant>,
}

/// Body of `:resume` of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ResumeSchedule {
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What is caught up of the pause.
    pub catch_up: Option<CatchUp>,
    /// Most executions created for the pause, 1 to 60; for `catch_up: all`.
    pub catch_up_max: Option<u32>,
}

/// Answer of `:resume`: what became of the times of the pause.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ResumeResult {
    /// The schedule as it is now.
    pub schedule: Schedule,
    /// Executions created for the pause (with `dry_run`: that would be).
    pub caught_up: u64,
    /// Nominal times of the pause recorded as skipped.
    pub skipped: u64,
}

/// Body of `:trigger`; may be left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TriggerSchedule {
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Instead of the schedule's payload; left out: the schedule's own.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub payload: Option<Json>,
    /// Instead of the schedule's overlap policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
}

/// A field that was sent, `null` included, is `Some`.
fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Json>, D::Error> {
    Json::deserialize(deserializer).map(Some)
}

/// Answer of `:trigger`: the execution that it created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TriggerResult {
    /// The new execution; `null` in a dry run.
    #[serde(default)]
    pub execution_id: Option<String>,
}

/// Body of `schedules:batch`: at most 1,000, each as a `PUT` of its own (`schedule_id` required).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleBatch {
    /// The schedules, at most 1,000.
    pub items: Vec<Schedule>,
}

/// What became of one schedule of a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleResult {
    /// Name of the schedule.
    #[serde(default)]
    pub schedule_id: Option<String>,
    /// `created`, `updated`, `unchanged`; `null` when refused.
    #[serde(default)]
    pub outcome: Option<String>,
    /// Its revision after the write; `null` when refused.
    #[serde(default)]
    pub revision: Option<String>,
    /// Status and, when refused, why.
    pub result: ItemStatus,
}

/// Answer of `schedules:batch`; each schedule has a result of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleBatchResult {
    /// One for each schedule, in request order.
    pub items: Vec<ScheduleResult>,
}

/// One definition of a schedule, present or earlier.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Generation {
    /// Its number, from 1.
    pub generation: u64,
    /// It is the definition in force.
    pub current: bool,
    /// When it came into force.
    pub since: Option<Instant>,
    /// The schedule's revision under it, as it last was.
    pub revision: String,
    /// The definition. It has neither `status` nor `revision`, so that a `PUT` of it brings it back.
    pub schedule: Schedule,
}

/// What became of a nominal time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OccurrenceKind {
    /// An execution was created.
    #[default]
    Execution,
    /// It did not run.
    Skipped,
}

/// The reasons of an [`OccurrenceRecord`]: those of executions and those of skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum OccurrenceReason {
    /// Of an execution.
    Final(FinalReason),
    /// Of nominal times that did not run.
    Skipped(SkipReason),
}

/// One record of a schedule's ledger: an execution, or a run of nominal times that did not run for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct OccurrenceRecord {
    /// What became of it.
    pub kind: OccurrenceKind,
    /// The nominal time, or the first one of a run of skips; `null`: triggered by hand.
    pub nominal_at: Option<Instant>,
    /// Last nominal time of a run of skips.
    pub to: Option<Instant>,
    /// How many nominal times the record stands for.
    pub count: u64,
    /// `count` is a lower bound.
    pub at_least: bool,
    /// Which schedule of that name.
    pub incarnation: Option<u64>,
    /// Why its execution was created; `triggered`: by hand.
    pub cause: Option<Cause>,
    /// When it was fired by hand.
    pub triggered_at: Option<Instant>,
    /// Id of its execution; `null`: it did not run.
    pub execution_id: Option<String>,
    /// State of the execution.
    pub state: Option<ExecutionState>,
    /// Why it did not run, or why its execution is final; `null` until then.
    #[schema(value_type = Option<OccurrenceReason>)]
    pub reason: Option<String>,
    /// The open execution in the way, for `overlap`.
    pub blocker: Option<String>,
    /// The lost wall time, for `dst_gap`; of several, the first one.
    pub local: Option<String>,
    /// The last one of several lost wall times.
    pub local_last: Option<String>,
}
