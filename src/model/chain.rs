//! Defines the stored state of chains, in which schedules run after other schedules.
//!
//! A [`Join`] tracks the parents' runs for one scheduled time. The chained schedule runs when they have ended.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::due::DueKey;
use crate::execution::{Execution, ExecutionState};
use crate::policy::Overlap;
use crate::schedule::Schedule;
use punctual_base::ids::{ExecutionId, OperationId, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;

/// The schedules that run after the schedule `parent`, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followers {
    pub tenant: TenantNo,
    pub parent: ScheduleId,
    /// The child schedules; never empty.
    pub schedules: BTreeSet<ScheduleId>,
}

/// Identifies one run of a whole chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChainRun {
    /// The run for this scheduled time.
    At(Timestamp),
    /// The run that began with this manually triggered execution.
    Manual(ExecutionId),
}

impl ChainRun {
    /// The run that a schedule's execution belongs to.
    #[must_use]
    pub fn of(execution: &Execution) -> Self {
        let nominal_at = execution.occurrence.as_ref().and_then(|o| o.nominal_at);
        let root = execution.links.as_ref().and_then(|l| l.started_by.as_ref());
        nominal_at.map_or_else(
            || Self::Manual(root.unwrap_or(&execution.id).clone()),
            Self::At,
        )
    }

    /// The run's scheduled time; `None` for a manual run.
    #[must_use]
    pub const fn nominal_at(&self) -> Option<Timestamp> {
        match self {
            Self::At(at) => Some(*at),
            Self::Manual(_) => None,
        }
    }

    /// The name of the row ([`Join`]) that tracks `schedule`'s parents for this run. The row's key and its timer both
    /// use it. Names of scheduled runs sort by time.
    #[must_use]
    pub fn join_name(&self, schedule: &ScheduleId) -> String {
        match self {
            Self::At(at) => format!("{schedule}@{:015}", at.since(Timestamp::MIN).0),
            Self::Manual(root) => format!("{schedule}@m{root}"),
        }
    }
}

/// The state of one parent schedule in one run of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParentState {
    /// The parent has no execution for this run yet.
    Awaited,
    /// The parent's execution is open.
    Running(ExecutionId),
    /// The parent's execution has ended.
    Ended(ExecutionId, ExecutionState),
    /// The parent was skipped because of its own parents, but a replay can still make it run.
    Blocked,
    /// The parent permanently skipped all scheduled times from this run's time to the given time. The number counts
    /// those times; 0 means unknown.
    Skipped(Timestamp, u64),
}

/// An execution of a parent schedule, after which a chained schedule ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentRun {
    pub schedule: ScheduleId,
    pub execution: ExecutionId,
}

/// Tracks the parent runs that one run of a chained schedule waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    pub tenant: TenantNo,
    pub schedule: ScheduleId,
    pub incarnation: u64,
    pub run: ChainRun,
    /// The state of each parent, in the order of the schedule's rule.
    pub parents: Vec<(ScheduleId, ParentState)>,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    /// When the run was skipped, on the cluster's replicated clock. The row is then kept in case a parent is replayed.
    pub skipped_at: Option<Timestamp>,
    /// The timer for the next check of the parent runs. Always set when this row is stored.
    pub due_key: Option<DueKey>,
    /// The scheduled time came from the schedule's first parent. It must run or be recorded as skipped, even if an edit
    /// replaces that parent.
    pub is_inherited: bool,
    /// After this waiting run is next checked, the schedule's later waiting runs are checked in turn, up to this
    /// scheduled time.
    pub wakes_until: Option<Timestamp>,
    /// Set if this run belongs to a backfill, which runs a schedule for a past period.
    pub backfill: Option<BackfillOptions>,
    /// A skip that the first parent reported while a backfill was using this row. It is recorded when the parents are
    /// next checked.
    pub deferred_skip: Option<ParentState>,
    /// The run was skipped, and no parent schedule has reported a change since. When this row's timer fires, it only
    /// deletes the row.
    pub is_dormant: bool,
    /// The schedule ran although its first parent had not. This row is kept as for a skipped run, so that a late run of
    /// that parent does not start a second wait for the same time.
    pub has_run: bool,
    /// The backfill that counts this waiting run among its unfinished executions, until the run starts or is skipped.
    pub operation: Option<OperationId>,
}

/// How a backfill runs one scheduled time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillOptions {
    /// Overrides the schedule's overlap policy.
    pub overlap: Option<Overlap>,
    /// A run on every host leaves out the hosts that have succeeded.
    pub skip_succeeded: bool,
}

impl Join {
    /// Creates the state of a run that is still waiting for all its parent schedules.
    #[must_use]
    pub fn new(schedule: &Schedule, run: ChainRun, now: Timestamp) -> Self {
        let parents = schedule.spec.rule.parent_ids().iter();
        Self {
            tenant: schedule.tenant,
            schedule: schedule.id.clone(),
            incarnation: schedule.incarnation,
            run,
            parents: parents
                .map(|id| (id.clone(), ParentState::Awaited))
                .collect(),
            created_at: now,
            skipped_at: None,
            due_key: None,
            is_inherited: false,
            wakes_until: None,
            backfill: None,
            deferred_skip: None,
            is_dormant: false,
            has_run: false,
            operation: None,
        }
    }

    /// The parents that have not ended.
    pub fn awaited(&self) -> impl Iterator<Item = &(ScheduleId, ParentState)> {
        let parents = self.parents.iter();
        parents.filter(|(_, state)| matches!(state, ParentState::Awaited | ParentState::Running(_)))
    }
}

/// Why a schedule did not run after its parents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParentReason {
    /// A parent was skipped.
    Skipped,
    /// A parent has no run at this scheduled time: it has another rule, or is paused or deleted.
    Missing,
    /// `run_if` is `succeeded`, and a parent did not succeed.
    Failed,
    /// `run_if` is `failed`, and no parent failed.
    NotFailed,
}

impl ParentReason {
    /// The skip reason in responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Skipped => "parent_skipped",
            Self::Missing => "parent_missing",
            Self::Failed => "parent_failed",
            Self::NotFailed => "parent_not_failed",
        }
    }
}

/// The parent that caused a skip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentSkip {
    pub schedule: ScheduleId,
    pub reason: ParentReason,
}
