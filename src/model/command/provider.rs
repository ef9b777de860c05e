//! Defines the commands for schedules that run at external providers.

use serde::{Deserialize, Serialize};

use crate::command::leases::LeaseRef;
use crate::command::schedules::ResumeSchedule;
use crate::control::{Evaluation, ResourceName};
use crate::provider::{ObservedJob, ResourceAction, SendOutcome};
use punctual_base::ids::WorkerId;
use punctual_base::time::{Millis, Timestamp};

/// Identifies the reporting worker. The command returns `Superseded` unless this lease is live and in the provider's
/// queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderLease {
    pub provider: String,
    pub worker: WorkerId,
    pub lease: LeaseRef,
}

/// Reports a worker's observation for the current step of a provider operation. Returns `Processed` with 1 if the
/// worker may send its request to the provider; otherwise the lease has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportStep {
    pub by: ProviderLease,
    pub resource: ResourceName,
    pub seen: StepObservation,
    pub aid: StepAid,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepObservation {
    /// The job at the provider. `None` without an `error` means that the job does not exist.
    pub job: Option<ObservedJob>,
    pub error: Option<String>,
    /// Outcome of the preceding request to the provider. The next three fields describe the same request.
    pub outcome: Option<SendOutcome>,
    pub detail: Option<String>,
    pub request_id: Option<String>,
    pub retry_after: Option<Millis>,
    pub adapter_version: Option<String>,
}

/// Inputs to a provider step that need time zone data, and so are computed by the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepAid {
    /// The fencing number of the only step for which these inputs are valid.
    pub fence: u64,
    /// A new policy evaluation, if the operation's stored one is outdated.
    pub evaluation: Option<Evaluation>,
    /// Time to wait until the source job of a move is between two due times.
    pub wait: Millis,
    /// In a move to Punctual, resumes the schedule so that it runs the times due since the cutover.
    pub resume: Option<ResumeSchedule>,
    /// In a move between two external providers, the number of runs missed since the cutover.
    pub missed: u32,
}

/// Records one part of the changes that a provider scan found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordScan {
    pub by: ProviderLease,
    /// Resources that may have drifted. Each is then read individually.
    pub suspects: Vec<ResourceName>,
    /// Jobs without a manifest, by name. `None` means that the job no longer exists.
    pub unmanaged: Vec<(String, Option<ObservedJob>)>,
    /// The scan's result. It is set only in the last part, which ends the lease.
    pub end: Option<ScanEnd>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanEnd {
    /// The scan completed and found this many unmanaged jobs.
    Complete(u64),
    /// The provider listed too few of the managed jobs for the listing to be trusted.
    Short(String),
    Failed(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerResource {
    pub resource: ResourceName,
    pub action: ResourceAction,
    /// The caller's token, or its parent if it is a derived token.
    pub by: String,
    /// For a pause, the time at which it ends.
    pub until: Timestamp,
}
