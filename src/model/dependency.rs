//! Defines dependencies, which make an execution wait until other executions have ended.
//!
//! Invariant: any status other than [`DependencyStatus::Pending`] is final.

use serde::{Deserialize, Serialize};

use crate::execution::ExecutionState;
use punctual_base::ids::ExecutionId;
pub use punctual_base::vocabulary::{Otherwise, RunIf};

/// The dependencies that a submission requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct After {
    /// The executions to wait for, all in the same tenant. They must already exist, so cycles are impossible.
    pub executions: Vec<ExecutionId>,
    /// How the dependencies must end for the execution to run.
    pub run_if: RunIf,
    /// What happens to the execution if `run_if` is not met.
    pub otherwise: Otherwise,
}

/// The progress of an execution's dependencies. It stays available after their history has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    /// The dependencies as submitted.
    pub after: After,
    /// Dependencies that have not ended. The list stops changing once the status is final.
    pub open: Vec<ExecutionId>,
    /// The first dependency that did not succeed; under [`RunIf::Failed`], the first that failed.
    pub exception: Option<ExecutionId>,
}

/// Whether an execution's dependencies allow it to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyStatus {
    /// Some dependencies have not ended, so the result is not known yet.
    Pending,
    /// The execution may run.
    Met,
    /// The execution will never run.
    Unmet,
}

impl Awaited {
    /// Creates the initial state, in which no dependency has ended.
    #[must_use]
    pub fn new(after: After) -> Self {
        Self {
            open: after.executions.clone(),
            after,
            exception: None,
        }
    }

    /// Records that the dependency `id` has ended, unless the status is already final.
    pub fn record_end(&mut self, id: &ExecutionId, end: ExecutionState) {
        if !self.waits_for(id) {
            return;
        }
        self.open.retain(|open| open != id);
        let is_exception = match self.after.run_if {
            RunIf::Failed => matches!(end, ExecutionState::DeadLettered | ExecutionState::Expired),
            RunIf::Succeeded | RunIf::Ended => end != ExecutionState::Succeeded,
        };
        if is_exception && self.exception.is_none() {
            self.exception = Some(id.clone());
        }
    }

    /// Whether the execution is still waiting for the dependency `id`.
    #[must_use]
    pub fn waits_for(&self, id: &ExecutionId) -> bool {
        self.status() == DependencyStatus::Pending && self.open.contains(id)
    }

    /// The status that follows from the dependencies that have ended so far.
    #[must_use]
    pub const fn status(&self) -> DependencyStatus {
        match (self.after.run_if, &self.exception) {
            (RunIf::Succeeded, Some(_)) => DependencyStatus::Unmet,
            _ if !self.open.is_empty() => DependencyStatus::Pending,
            (RunIf::Failed, None) => DependencyStatus::Unmet,
            _ => DependencyStatus::Met,
        }
    }

    /// A dependency that prevents the execution from running; `None` if it may run.
    #[must_use]
    pub fn blocker(&self) -> Option<&ExecutionId> {
        match self.status() {
            DependencyStatus::Met => None,
            DependencyStatus::Pending => self.open.first(),
            DependencyStatus::Unmet => self.exception.as_ref().or(self.after.executions.first()),
        }
    }
}
