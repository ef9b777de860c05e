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

/// Reports what a worker saw in an external scheduler during one step of changing a job there. Returns `Processed` with
/// 1 if the worker may now send the change; otherwise its lease has ended.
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

/// Inputs for one step of changing an external job. The leader computes them, because they need time zone data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepAid {
    /// The fencing number of the only step for which these inputs are valid.
    pub fence: u64,
    /// A new policy evaluation, if the operation's stored one is outdated.
    pub evaluation: Option<Evaluation>,
    /// When moving a job between schedulers, how long to wait until the old job is between two runs.
    pub wait: Millis,
    /// When moving a job into Punctual, resumes its schedule so that it catches up on the times since the old job was
    /// disabled.
    pub resume: Option<ResumeSchedule>,
    /// When moving a job between two external schedulers, the number of runs missed since the old job was disabled.
    pub missed: u32,
}

/// Records one part of the changes that a provider scan found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordScan {
    pub by: ProviderLease,
    /// External jobs that may differ from their manifests. Each is then read individually.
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

/// Applies an operator's action, such as a repair or a pause, to one managed resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerResource {
    pub resource: ResourceName,
    pub action: ResourceAction,
    /// The caller's token, or its parent if it is a derived token.
    pub by: String,
    /// For a pause, the time at which it ends.
    pub until: Timestamp,
}
