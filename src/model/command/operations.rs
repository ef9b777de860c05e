//! Commands about operations.

use serde::{Deserialize, Serialize};

use crate::chain::BackfillOptions;
use crate::command::Expect;
use crate::command::executions::{CancelExecution, DeleteExecution, ReplayExecution};
use crate::command::schedules::{DeleteSchedule, PauseSchedule, ResumeSchedule};
use crate::operation::{OperationId, OperationSpec};
use crate::policy::Overlap;
use punctual_base::feature;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::time::Timestamp;

/// Most items of one [`StepOperation`]: each writes some rows.
pub const ITEMS_MAX: usize = 100;

/// Most items of one [`StepOperation`] in a cluster of feature level `level`. Nodes of level 2 reject more than [`ITEMS_MAX`].
#[must_use]
pub const fn items_max(level: u16) -> usize {
    if feature::LARGE_OPERATION_STEPS.is_in(level) {
        250
    } else {
        ITEMS_MAX
    }
}

/// See each variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationCommand {
    /// Begins one.
    Create(Box<CreateOperation>),
    /// Pauses, resumes or aborts one.
    Steer(SteerOperation),
    /// Carries out a piece of one.
    Step(StepOperation),
}

/// Begins an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateOperation {
    /// Whose work it is about.
    pub tenant: TenantId,
    /// What is wanted.
    pub spec: OperationSpec,
    /// How much matches now.
    pub matched: u64,
    /// There is more than that.
    pub at_least: bool,
}

/// Where an operation is steered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steer {
    /// It stops until it is resumed.
    Pause,
    /// It goes on, with a new canary if it has one.
    Resume,
    /// It ends.
    Abort,
}

/// Changes whether an operation goes on. A repeat changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerOperation {
    pub operation: OperationId,
    /// Where to.
    pub to: Steer,
}

/// Carries out the next items of a running operation, in the name of who made it. Compared and swapped on `seen`; otherwise
/// `Superseded`. A refusal that passes by itself (a quota, an overlap) ends the step in front of its item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepOperation {
    pub operation: OperationId,
    /// How many steps the leader read.
    pub seen: u64,
    /// What is done, in order; at most [`items_max`].
    pub items: Vec<OperationItem>,
    /// Where the next step begins if all items are dealt with; `None`: nothing is left.
    pub next: Option<Vec<u8>>,
}

/// One thing that an operation does: a command like that of a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationItem {
    /// Runs a dead letter again.
    Replay(ReplayExecution),
    /// Deletes a dead letter.
    Discard(DeleteExecution),
    /// Cancels an execution.
    Cancel(CancelExecution),
    /// Pauses a schedule.
    Pause(PauseSchedule),
    /// Resumes a schedule.
    Resume(ResumeSchedule),
    /// Deletes a schedule.
    Delete(DeleteSchedule),
    /// Runs a past nominal time.
    Backfill(BackfillOccurrence),
    /// Changes settings of a schedule.
    Update(UpdateSchedule),
    /// Runs a past nominal time through a chain.
    BackfillChain(BackfillChain),
}

/// Gives a schedule the changes of the operation whose item it is; they are not repeated in each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// What must hold.
    pub expect: Expect,
}

/// Creates an execution for a nominal time of the past, beside the schedule's cursor. While its policy wants it to wait for others,
/// it is refused with `Overlap`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillOccurrence {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// Which schedule of that name.
    pub incarnation: u64,
    /// The nominal time.
    pub nominal_at: Timestamp,
    /// Instead of the schedule's own policy.
    pub overlap: Option<Overlap>,
    /// See [`BackfillOptions::skip_succeeded`].
    pub skip_succeeded: bool,
}

/// Runs the schedules of a chain for one past nominal time, each after its parents. It is refused as a whole while one of them
/// would be refused as a [`BackfillOccurrence`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillChain {
    pub tenant: TenantId,
    /// The time of the schedule that the operation names.
    pub nominal_at: Timestamp,
    pub options: BackfillOptions,
    /// Each schedule with its own time, which can differ from `nominal_at` within a window.
    pub runs: Vec<(ScheduleId, Timestamp)>,
}

impl OperationItem {
    /// The end of the key of what it is done to: where the operation goes on behind it.
    #[must_use]
    pub fn place(&self) -> Vec<u8> {
        let name = match self {
            Self::Replay(ReplayExecution { id, .. })
            | Self::Discard(DeleteExecution { id, .. })
            | Self::Cancel(CancelExecution { id, .. }) => id.as_str(),
            Self::Pause(PauseSchedule { id, .. })
            | Self::Resume(ResumeSchedule { id, .. })
            | Self::Update(UpdateSchedule { id, .. })
            | Self::Delete(DeleteSchedule { id, .. }) => id.as_str(),
            Self::Backfill(BackfillOccurrence { nominal_at, .. })
            | Self::BackfillChain(BackfillChain { nominal_at, .. }) => {
                return nominal_at.millis().to_be_bytes().to_vec();
            }
        };
        name.as_bytes().to_vec()
    }
}
