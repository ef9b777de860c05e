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

/// The schedules that name one schedule as a parent. That schedule need not exist.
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
    /// The run for this nominal time.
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

    /// The name of `schedule`'s [`Join`] for this run, in its key and in the due index. Nominal times sort in order.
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

/// The execution of a parent that a run follows.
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
    /// Log time of creation.
    pub created_at: Timestamp,
    /// Log time at which the run was skipped. The row is then kept in case a parent is replayed.
    pub skipped_at: Option<Timestamp>,
    /// The join's entry in the due index. A stored join always has one.
    pub due_key: Option<DueKey>,
    /// The schedule has inherited this time from its first parent, so the run must get an outcome even if an edit
    /// replaces that parent.
    pub is_inherited: bool,
    /// After its next step, this join wakes the schedule's next join, up to this scheduled time.
    pub wakes_until: Option<Timestamp>,
    /// Set if a backfill created the join.
    pub backfill: Option<BackfillOptions>,
    /// The first parent's [`ParentState::Skipped`] that arrived while a backfill used the join. The next step records it.
    pub deferred_skip: Option<ParentState>,
    /// The run is skipped, and no parent has reported since. The join's timer then only removes it.
    pub is_dormant: bool,
    /// The schedule ran although its first parent had not. The row is kept like a skipped one, so that a late run of
    /// that parent does not create a second join.
    pub has_run: bool,
    /// The backfill that counts this join as one of its open executions, until the join runs or is skipped.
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
    /// Creates a join in which every parent is still awaited.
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
    /// A parent has no run at this nominal time: it has another rule, or is paused or deleted.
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
