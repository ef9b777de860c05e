//! Declares the leader's queries about problems as a trait. The leader cannot call the crate `problems` directly,
//! because that crate depends on this one.

use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_model::command::operations::OperationItem;
use punctual_model::operation::Operation;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::lists::{ListPage, PageLimits};
use punctual_state::replica::Replica;

/// One action of a rerun, the bulk operation that repeats a problem's failed or missed runs.
#[derive(Debug)]
pub enum RerunItem {
    Repeat(OperationItem),
    /// Resumes a schedule that paused itself. The leader must compute when the schedule runs next.
    Resume(Box<(Schedule, ScheduleStatus)>),
}

/// The leader's queries about problems. Both methods block on the store, and fail only if it cannot
/// be read.
pub trait ProblemLookup: Sync {
    /// Finds the next page of failed or missed runs and jobs that the bulk operation `rerun` should repeat.
    fn lost_work(
        &self,
        replica: &Replica,
        now: Timestamp,
        rerun: &Operation,
        size: PageLimits,
    ) -> Result<ListPage<RerunItem>, Fault>;

    /// Whether somebody has acknowledged the schedule's problem. Returns `None` if the schedule has no problem.
    fn is_acknowledged(
        &self,
        replica: &Replica,
        now: Timestamp,
        schedule: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Option<bool>, Fault>;
}
