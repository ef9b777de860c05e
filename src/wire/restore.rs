//! Defines the API types that describe the latest restore, and the work that a restored cluster would start once an
//! admin ends its hold.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Response body of `GET /v1/cluster/restore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreStatus {
    /// When the cluster was last restored; `null` if no restore is recorded.
    pub restored_at: Option<Instant>,
    /// The point in time to which the cluster was restored. Writes between this time and `restored_at` are lost.
    pub state_at: Option<Instant>,
    /// Whether the cluster is on hold after the restore. No job starts until an admin ends the hold with
    /// `POST /v1/cluster/restore:continue`.
    pub held: bool,
    /// Whether an admin has chosen to run or skip the work from the backup, and the cluster is still applying that
    /// choice. The hold ends once the choice is applied to all work.
    pub continuing: bool,
    /// Whether an admin has acknowledged the restore. Until then, `/v1/overview` has the warning `cluster_restored`.
    pub acknowledged: bool,
    /// The number of jobs that were running in the backup. Their leases end, and their retry policies apply.
    pub interrupted_jobs: u64,
    /// The number of jobs from the backup that were cancelled because an admin chose to skip them.
    pub skipped_jobs: u64,
    /// The work that would start if an admin ended the hold and chose `run`. `null` unless the cluster is on hold after
    /// a restore and waits for that decision.
    pub work: Option<RestoredWork>,
}

/// The work that a restored cluster would start. Each list has at most `limit` items, and a separate field gives its
/// total count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoredWork {
    /// The schedules with missed runs, infrequent ones first.
    pub schedules: Vec<MissedRuns>,
    /// The number of such schedules.
    pub schedule_count: u64,
    /// Whether counting stopped early. If true, more schedules may have missed runs than `schedule_count` says.
    pub at_least: bool,
    /// The unfinished jobs of each tenant and queue, largest first. They include jobs submitted since the restore, which
    /// are never skipped.
    pub queues: Vec<UnfinishedJobs>,
    /// The total number of entries for `queues`, including those beyond `limit`.
    pub queue_count: u64,
    /// The number of unfinished jobs in all queues.
    pub job_count: u64,
    /// The number of batches that have not ended.
    pub batch_count: u64,
    /// The bulk operations that were running.
    pub operations: Vec<UnfinishedChange>,
    /// The number of such operations.
    pub operation_count: u64,
    /// The plans that were approved or partly applied.
    pub plans: Vec<UnfinishedChange>,
    /// The number of such plans.
    pub plan_count: u64,
}

/// The scheduled times that a schedule has missed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct MissedRuns {
    /// The schedule's tenant.
    pub tenant: String,
    /// The schedule's id.
    pub schedule: String,
    /// The schedule's queue.
    pub queue: String,
    /// The number of scheduled runs that the schedule has missed.
    pub missed: u64,
    /// How many of the missed runs were due before the restore, and so may already have run. Only these runs can be
    /// skipped.
    pub before_restore: u64,
    /// How many of the missed runs would start under the schedule's `misfire` policy. It is 0 while the tenant or the
    /// cluster is paused.
    pub would_start: u64,
    /// Whether counting stopped early, so that the counts are lower bounds.
    pub at_least: bool,
    /// The first missed time.
    pub first_at: Option<Instant>,
    /// The last missed time.
    pub last_at: Option<Instant>,
}

/// A tenant's unfinished jobs in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct UnfinishedJobs {
    /// The tenant.
    pub tenant: String,
    /// The queue.
    pub queue: String,
    /// The number of jobs that are due and wait for a worker, or for a free slot of their concurrency key.
    pub ready: u64,
    /// The number of jobs that were running in the backup, and whose leases have not ended yet.
    pub running: u64,
    /// Jobs that wait for another attempt.
    pub retrying: u64,
    /// The number of jobs that are not due yet, or that wait for other jobs.
    pub delayed: u64,
}

/// A bulk operation or a plan that has not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct UnfinishedChange {
    /// The operation's id, or the plan's hash.
    pub id: String,
    /// The operation's tenant; `null` for a plan.
    pub tenant: Option<String>,
    /// For a bulk operation, its action and filter. For a plan, its status.
    pub description: String,
    /// The number of items that are done.
    pub done: u64,
    /// The number of all items.
    pub total: u64,
}

/// Request body of `POST /v1/cluster/restore:continue`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ContinueRestore {
    /// Whether to `run` or `skip` the unfinished work from the backup, and the scheduled runs that were missed before
    /// the restore. Required.
    pub action: String,
    /// Schedules that get the opposite of `action`: they are skipped if it is `run`, and run if it is `skip`. Write
    /// each as `TENANT/SCHEDULE`, or as `SCHEDULE` for the tenant `default`. At most 1,000.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except_schedules: Vec<String>,
    /// Queues whose jobs and schedules get the opposite of `action`. At most 1,000.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except_queues: Vec<String>,
    /// If true, a delayed job that was not yet due at the time of the restore is never skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_future_jobs: Option<bool>,
    /// A reason for the audit log, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
