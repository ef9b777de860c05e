//! Commands about schedules that run at providers.

use serde::{Deserialize, Serialize};

use crate::command::leases::LeaseRef;
use crate::command::schedules::ResumeSchedule;
use crate::control::{Evaluation, ResourceName};
use crate::provider::{ObservedJob, ResourceAction, SendOutcome};
use punctual_base::ids::WorkerId;
use punctual_base::time::{Millis, Timestamp};

/// Who reports. Without this live lease in the provider's queue the answer is `Superseded`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderLease {
    pub provider: String,
    pub worker: WorkerId,
    pub lease: LeaseRef,
}

/// Answers `Processed` with 1 if the worker may send; otherwise the lease has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportStep {
    pub by: ProviderLease,
    pub resource: ResourceName,
    pub seen: StepObservation,
    pub aid: StepAid,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepObservation {
    /// `None` without `error`: it is absent.
    pub job: Option<ObservedJob>,
    pub error: Option<String>,
    /// Of the call before it, as are the next three.
    pub outcome: Option<SendOutcome>,
    pub detail: Option<String>,
    pub request_id: Option<String>,
    pub retry_after: Option<Millis>,
    pub adapter_version: Option<String>,
}

/// What takes zone data, and so is worked out by the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepAid {
    /// It holds for the step with this fence only.
    pub fence: u64,
    /// If the operation's own is out of date.
    pub evaluation: Option<Evaluation>,
    /// Until the source of a move is between two due times.
    pub wait: Millis,
    /// Lets this scheduler's side of a move run the due times since the cut.
    pub resume: Option<ResumeSchedule>,
    /// Their number, if no side is this scheduler.
    pub missed: u32,
}

/// A part of what a scan found to be new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordScan {
    pub by: ProviderLease,
    /// Each is observed alone.
    pub suspects: Vec<ResourceName>,
    /// Jobs without a manifest; `None`: it is gone.
    pub unmanaged: Vec<(String, Option<ObservedJob>)>,
    /// In the last part, which ends the lease.
    pub end: Option<ScanEnd>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanEnd {
    /// With so many unmanaged jobs.
    Complete(u64),
    /// The provider answered, and is not believed.
    Short(String),
    Failed(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerResource {
    pub resource: ResourceName,
    pub action: ResourceAction,
    /// The caller's token, or the one that minted it.
    pub by: String,
    /// Of a pause.
    pub until: Timestamp,
}
