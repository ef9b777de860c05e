//! What needs somebody, and how things went lately.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// What a [`Concern`] is about; the worst first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ConcernObject {
    /// Nodes, the leader's disk, the clock, a pause of everything, or firing that is late.
    #[default]
    Cluster,
    /// A group of dead letters that has grown in the last day.
    DeadLetters,
    /// A schedule that paused itself, or whose alarm has sounded.
    Schedule,
    /// A queue whose ready work does not start.
    Queue,
    /// An operation that is paused.
    Operation,
    /// Managed resources that wait for a person; `id` is their sync state.
    Resources,
    /// A provider whose scans fail or are late.
    Provider,
    /// Plans that wait for approval.
    Plans,
}

/// Something that needs somebody.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Concern {
    /// The kind of thing that `id` names.
    pub object: ConcernObject,
    /// Whose it is; `null` for the cluster and for queues.
    pub tenant: Option<String>,
    /// Name of the group, schedule, queue, operation or provider; empty for the cluster.
    pub id: String,
    /// In one word: `failed`, `late`, `paused`, `behind`, `away`, `clock`, `disk`, `awaiting_approval`, or a sync state.
    pub condition: String,
    /// How many executions, resources or plans it is about, where that is known; else 0.
    pub count: u64,
    /// In a sentence, for people.
    pub detail: String,
}

/// What happened in one minute, or in several together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Activity {
    /// When the span began.
    pub from: Option<Instant>,
    /// Executions that got their first lease.
    pub started: u64,
    /// Executions that ended well.
    pub succeeded: u64,
    /// Executions that were dead-lettered or expired.
    pub failed: u64,
    /// Occurrences that did not run.
    pub skipped: u64,
    /// Half of those started were at most so late; rounded up by less than an eighth.
    pub lateness_p50_ms: u64,
    /// The same for 99 of 100.
    pub lateness_p99_ms: u64,
}

/// Answer of `/v1/overview`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Overview {
    /// The worst twenty.
    pub concerns: Vec<Concern>,
    /// How many more were found.
    pub more: u64,
    /// The last hour, or the time since the leader took office; `null`: the token does not reach everything.
    pub hour: Option<Activity>,
    /// The same by minute, oldest first; the last one is not over.
    pub minutes: Vec<Activity>,
}

/// What became of the executions of a schedule that were due on one day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScheduleDay {
    /// The day in UTC, as `2026-03-29`.
    pub date: String,
    /// Those that ended well.
    pub succeeded: u32,
    /// Those that were dead-lettered or expired.
    pub failed: u32,
    /// Those that somebody, or the overlap policy, cancelled.
    pub cancelled: u32,
    /// The longest that one of them waited for its first lease.
    pub worst_lateness_ms: u64,
}

/// Answer of `schedules/{schedule}/days`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScheduleDays {
    /// The last 35 days, oldest first; the last one is today.
    pub days: Vec<ScheduleDay>,
}
