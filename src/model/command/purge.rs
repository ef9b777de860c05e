//! Defines the command that removes a copy of users' data that has outlived its job or manifest.

use serde::{Deserialize, Serialize};

use punctual_base::ids::{ExecutionId, Revision, ScheduleId, TenantNo};

/// Removes one record. Nothing changes if the record is gone, or was replaced after the leader chose it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeRecord {
    pub target: PurgeTarget,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PurgeTarget {
    /// A plan that has ended. Planning the same changes again gives it another revision.
    Plan { hash: String, revision: Revision },
    /// The archived versions of a deleted resource, by the number of its deletion.
    DeletedResource { number: u64 },
    /// The error that a schedule's problem copied from `execution`.
    ScheduleError {
        tenant: TenantNo,
        schedule: ScheduleId,
        execution: Option<ExecutionId>,
    },
    /// The error that the [`FailedJobs`](crate::problem::FailedJobs) row `name` copied from `execution`.
    JobsError {
        tenant: TenantNo,
        name: String,
        execution: Option<ExecutionId>,
    },
}
