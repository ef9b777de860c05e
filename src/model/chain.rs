//! Chains: schedules that run after other schedules.
//!
//! A [`Join`] is the group of the parents' runs for one nominal time, and the schedule's own run is its follow-up.
//! Callers: `state::chains` keeps the rows, `api` shows them.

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
    /// Never empty.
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

    /// Its nominal time.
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

/// What is known of one parent in one run of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParentState {
    /// It has no execution for this run so far.
    Awaited,
    /// Its execution is open.
    Running(ExecutionId),
    /// Its execution has ended.
    Ended(ExecutionId, ExecutionState),
    /// It was skipped because of its own parents, and a replay can still make it run.
    Blocked,
    /// It skipped this many nominal times for good, from the run's time to this one. A count of 0 means that the
    /// number is unknown.
    Skipped(Timestamp, u64),
}

/// The execution of a parent that a run follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentRun {
    pub schedule: ScheduleId,
    pub execution: ExecutionId,
}

/// The runs of a schedule's parents that one of its own runs waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    pub tenant: TenantNo,
    pub schedule: ScheduleId,
    pub incarnation: u64,
    pub run: ChainRun,
    /// In the order of the schedule's rule.
    pub parents: Vec<(ScheduleId, ParentState)>,
    /// Log time.
    pub created_at: Timestamp,
    /// Log time at which the run was skipped. The row is then kept in case a parent is replayed.
    pub skipped_at: Option<Timestamp>,
    /// Its entry in the due index. A stored row always has one.
    pub due_key: Option<DueKey>,
    /// The run is one of the schedule's own, so it must get an outcome even if an edit replaces the first parent.
    pub is_inherited: bool,
    /// After its next step, it wakes the schedule's next join up to this nominal time.
    pub wakes_until: Option<Timestamp>,
    /// Set if a backfill opened it.
    pub backfill: Option<BackfillOptions>,
    /// The first parent's [`ParentState::Skipped`] that arrived while a backfill used the join. The next step records it.
    pub deferred_skip: Option<ParentState>,
    /// It is skipped, and no parent has reported since. Its timer then only ends it.
    pub is_dormant: bool,
    /// The schedule ran although its first parent had not. The row stays as if it were skipped, so that a revival of that parent
    /// opens no second join.
    pub has_run: bool,
    /// The backfill that counts this join as one of its open executions, until the join runs or is skipped.
    pub operation: Option<OperationId>,
}

/// How a backfill runs one scheduled time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillOptions {
    /// Instead of the schedule's own policy.
    pub overlap: Option<Overlap>,
    /// A run on every host leaves out the hosts that have succeeded.
    pub skip_succeeded: bool,
}

impl Join {
    /// A join that knows nothing of the schedule's parents yet.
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
