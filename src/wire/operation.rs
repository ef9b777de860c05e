//! Operations: one piece of bulk work.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    CancelMode, ExecutionState, Instant, OperationAction, Overlap, Paused, RetryPolicy, Span,
    Timeouts,
};

/// Which work of the tenant is meant, by the same words as in lists. What is left out does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct OperationFilter {
    /// States of executions; for `cancel`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Vec<ExecutionState>>,
    /// Only this schedule, or its executions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Only of this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Only of this kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// `name=value`, or `name` for any value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Only dead letters of this group (`dead-letters/groups`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only executions that were due at or after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_from: Option<Instant>,
    /// Only executions that were due before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_to: Option<Instant>,
    /// Only executions that this operation made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
}

/// Settings that each schedule gets. What is left out stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScheduleChanges {
    /// Its queue; open executions that no worker has move with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// 0 to 9; 9 goes first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Replaces the whole policy: what is left out of it becomes the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryPolicy>,
    /// Replaces all time-outs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeouts: Option<Timeouts>,
}

/// Body that begins an operation. Only `action` is required.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CreateOperation {
    /// What is done. A `backfill` has a call of its own, `…/schedules/{schedule}:backfill`.
    pub action: OperationAction,
    /// Tenant whose work is meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// To what; `{}`: to all that the action is about.
    pub filter: OperationFilter,
    /// Why, in words for people; at most 1 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Most things dealt with in a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// Time in which it comes up to `rate`, from its beginning and from each resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Span>,
    /// Executions that `replay` makes first. It goes on when each of them has been tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<u32>,
    /// `replay` pauses itself when more of its executions than this fail at their first attempt, in percent; 100: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failed: Option<u32>,
    /// How `cancel` ends running executions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<CancelMode>,
    /// What `update_schedules` changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set: Option<ScheduleChanges>,
}

/// Body of `:backfill`: runs the nominal times of a schedule from `from` to before `to`. Times that already ran run again, unless the
/// request has `skip_succeeded=true`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Backfill {
    /// The first nominal time at the earliest.
    pub from: Instant,
    /// All nominal times are before it; not in the future.
    pub to: Instant,
    /// Instead of the schedule's overlap policy. With `allow` they run side by side, with any other one after the other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// Why, in words for people; at most 1 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Most executions created in a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// Time in which it comes up to `rate`, from its beginning and from each resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Span>,
    /// Executions that are made first. It goes on when each of them has been tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<u32>,
    /// It pauses itself when more of its executions than this fail at their first attempt, in percent; 100: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failed: Option<u32>,
}

/// Body of `:pause`, `:resume` and `:abort` of an operation; may be left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SteerOperation {
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Where an operation stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// It goes on.
    #[default]
    Running,
    /// Somebody paused it, or it paused itself because too many of its executions failed.
    Paused,
    /// Everything is dealt with. The executions that it made may still be open.
    Done,
    /// Somebody ended it; what was done stays done.
    Aborted,
}

/// Why something was not done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationObstacle {
    /// A problem code, as the same call on one object would answer; or `executions_open`: what the operation made needs workers.
    pub code: String,
    /// For people.
    pub detail: String,
}

/// What became of the executions that an operation made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationExecutions {
    /// How many there are; `GET …/executions?operation=` lists them.
    pub made: u64,
    /// How many are not final.
    pub open: u64,
    /// How many have had their first attempt, or ended without one.
    pub tried: u64,
    /// How many failed at it.
    pub failed: u64,
}

/// A piece of bulk work, with its progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Operation {
    /// Its name; `null` in a dry run.
    pub operation: Option<String>,
    /// Tenant whose work it is about.
    pub tenant: String,
    /// What is done.
    pub action: OperationAction,
    /// To what.
    pub filter: OperationFilter,
    /// The first nominal time of a backfill at the earliest.
    pub from: Option<Instant>,
    /// The end of its range.
    pub to: Option<Instant>,
    /// Most things dealt with in a second.
    pub rate: u32,
    /// Time in which it comes up to that; `null`: at once.
    pub ramp: Option<Span>,
    /// What an update changes.
    pub set: Option<ScheduleChanges>,
    /// Executions that it makes first.
    pub canary: u32,
    /// Share of failures above which it pauses itself, in percent.
    pub max_failed: u32,
    /// Where it stands.
    pub state: OperationState,
    /// Who paused it, when and why; by `operation`: it paused itself.
    pub paused: Option<Paused>,
    /// Who began it.
    pub created_by: String,
    /// Why.
    pub reason: Option<String>,
    /// When.
    pub created_at: Instant,
    /// When it ended.
    pub ended_at: Option<Instant>,
    /// When the deletion of a tenant begins to remove things. Until then an abort loses nothing.
    pub hold_until: Option<Instant>,
    /// What matched when it began.
    pub matched: u64,
    /// `matched` and `left` are lower bounds: not everything was looked at.
    pub at_least: bool,
    /// Things that it dealt with.
    pub done: u64,
    /// Things that it could not deal with.
    pub refused: u64,
    /// What is left of `matched`.
    pub left: u64,
    /// Why the last one was refused.
    pub refusal: Option<OperationObstacle>,
    /// Why it does not go on just now; it tries again by itself.
    pub waits_for: Option<OperationObstacle>,
    /// The executions that it made.
    pub executions: OperationExecutions,
    /// In a dry run, the first things that match.
    pub sample: Vec<String>,
}
