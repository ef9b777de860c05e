//! Dependencies: an execution that runs after others have ended.
//!
//! Callers: `state::dependencies` keeps the record, `api` shows it. Invariant: a verdict other than [`Verdict::Waits`] is final.

use serde::{Deserialize, Serialize};

use crate::execution::ExecutionState;
use punctual_base::ids::ExecutionId;
pub use punctual_base::vocabulary::{Otherwise, RunIf};

/// What a submission asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct After {
    /// Of the same tenant. They exist before it does, so there is no cycle.
    pub executions: Vec<ExecutionId>,
    /// How they must end.
    pub run_if: RunIf,
    /// How it ends if they do not.
    pub otherwise: Otherwise,
}

/// What an execution knows of those that it waits for; it outlives their history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    /// What was asked for.
    pub after: After,
    /// Those that have not ended, or had not when the verdict fell.
    pub open: Vec<ExecutionId>,
    /// The first one that did not succeed; under [`RunIf::Failed`] the first one that failed.
    pub exception: Option<ExecutionId>,
}

/// Whether it may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Not known yet.
    Waits,
    /// It may.
    Met,
    /// It never will.
    Unmet,
}

impl Awaited {
    /// Before any has ended.
    #[must_use]
    pub fn new(after: After) -> Self {
        Self {
            open: after.executions.clone(),
            after,
            exception: None,
        }
    }

    /// Takes in the end of one, unless the verdict has fallen.
    pub fn note(&mut self, id: &ExecutionId, end: ExecutionState) {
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

    /// Whether the end of `id` still matters.
    #[must_use]
    pub fn waits_for(&self, id: &ExecutionId) -> bool {
        self.verdict() == Verdict::Waits && self.open.contains(id)
    }

    /// By the ends so far.
    #[must_use]
    pub const fn verdict(&self) -> Verdict {
        match (self.after.run_if, &self.exception) {
            (RunIf::Succeeded, Some(_)) => Verdict::Unmet,
            _ if !self.open.is_empty() => Verdict::Waits,
            (RunIf::Failed, None) => Verdict::Unmet,
            _ => Verdict::Met,
        }
    }

    /// One that keeps it from running; `None`: it may run.
    #[must_use]
    pub fn blocker(&self) -> Option<&ExecutionId> {
        match self.verdict() {
            Verdict::Met => None,
            Verdict::Waits => self.open.first(),
            Verdict::Unmet => self.exception.as_ref().or(self.after.executions.first()),
        }
    }
}
