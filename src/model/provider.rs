//! Defines the stored state of schedules that run in external schedulers: their providers, their observed jobs, and the
//! operations that change them. None of it is kept in memory.
//!
//! Timestamps are on the cluster's replicated clock (*log time*) unless stated otherwise. Fields with a counterpart of
//! the same name in `wire` are documented there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::control::{ChangeAction, DesiredState, Evaluation, ResourceName, Signed};
use punctual_base::ids::ExecutionId;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{
    BlockedBy, DriftClass, DriftKind, ProviderType, QuarantineCause, ResourceAction, SendOutcome,
    StepKind, StepPurpose, StepStatus,
};

/// Manifest options that apply only to schedules at an external provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignOptions {
    pub external_name: String,
    pub disabled: bool,
    pub drift: Option<DriftClass>,
    pub ignore_fields: Vec<String>,
}

/// The settings of an external provider. Its rate limit and circuit breaker are stored with its queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderSettings {
    pub kind: ProviderType,
    pub cluster: Option<String>,
    pub region: Option<String>,
    pub time_zone: Option<String>,
    pub max_in_flight: u32,
    pub send_deadline: Millis,
    pub settle: Millis,
    pub token_ttl: Option<Millis>,
    pub unknown_budget: Millis,
    pub scan_every: Millis,
    pub soak: Millis,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderInstance {
    pub name: String,
    pub settings: ProviderSettings,
    pub created_at: Timestamp,
    pub watermark: Option<Timestamp>,
    pub scan_error: Option<String>,
    pub unmanaged: u64,
    pub sent_total: u64,
    pub throttled_total: u64,
    pub resolved_total: u64,
    pub resolved_total_ms: u64,
}

/// A job as read from an external scheduler. Its timestamps come from that scheduler's wall clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedJob {
    /// The job's definition as canonical JSON.
    pub spec: String,
    pub enabled: bool,
    pub owner: Option<String>,
    pub fence: Option<u64>,
    pub problem: Option<String>,
    pub duplicate: bool,
    pub changed_at: Option<Timestamp>,
    pub last_run_at: Option<Timestamp>,
    /// A problem that the leader found in the job's run history. Only changes of this field are replicated, not every
    /// run.
    pub run_problem: Option<RunProblem>,
}

/// Evidence that an enabled job is failing or not running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunProblem {
    /// `true`: its latest run failed. `false`: a run that was due did not start.
    pub has_failed: bool,
    /// Wall-clock time at which the failed run ended, or the missing run was due.
    pub at: Timestamp,
    /// The provider's error. It may quote the job's definition.
    pub error: Option<String>,
    /// Whether the problem is a run that started at `at` and does not end.
    pub is_hung: bool,
}

/// A job name in use at a provider, either by a managed resource or by a job that the last complete scan found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalName {
    pub name: String,
    pub resource: Option<ResourceName>,
    pub unmanaged: Option<ObservedJob>,
}

/// The state of a managed job in one scheduler. While the job moves between schedulers, that can be Punctual itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSite {
    pub desired: DesiredState,
    /// The highest fencing number of any request that may have reached the provider, or still may.
    pub fenced: u64,
    /// Whether the external job has been seen with Punctual's ownership marker. If so, a missing marker means that our
    /// job was edited, not that someone else owns it.
    pub is_ours: bool,
    /// Whether a user has chosen to take over the job, regardless of its ownership marker.
    pub takes_over: bool,
}

impl JobSite {
    /// The job's provider and external name; `None` if the job runs in Punctual.
    #[must_use]
    pub fn address(&self) -> Option<(&str, &str)> {
        Some((
            &self.desired.provider,
            &self.desired.foreign.as_ref()?.external_name,
        ))
    }
}

/// An authorised write to a provider whose outcome has not yet been observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMutation {
    /// The job's definition and whether it is enabled; `None` for a deletion.
    pub job: Option<(String, bool)>,
    pub version: u64,
    pub fence: u64,
    /// The value of [`JobSite::fenced`] before this write.
    pub fenced_before: u64,
    pub token: String,
    /// Fencing token of the lease that may send the write.
    pub lease: u64,
    pub at: Timestamp,
    /// An observation that starts at or after this time shows any effect of the write.
    pub settled_at: Timestamp,
    pub outcome: Option<SendOutcome>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceOperation {
    /// The operation's number, which is the fencing number of its first step.
    pub number: u64,
    pub purpose: StepPurpose,
    pub resource_version: u64,
    pub prior_version: u64,
    /// The action under which policies evaluate this operation.
    pub action: ChangeAction,
    /// The result of checking the policies, reduced to one finding of each type: deny, wait or require approval.
    pub evaluation: Evaluation,
    pub author: String,
    pub approvals: Vec<Signed>,
    pub created_at: Timestamp,
    /// How long a job stays disabled before its deletion, or how long a moved job runs before its old copy is deleted.
    pub pause: Millis,
    pub steps: Vec<StepKind>,
    /// Index of the current step. The following fields, up to `setbacks`, describe this step.
    pub step: u32,
    pub due_at: Timestamp,
    pub fence: u64,
    pub request_hash: String,
    pub attempt: u32,
    /// When the step's idempotency token was first used.
    pub token_at: Option<Timestamp>,
    /// Wall-clock time of the step's last request to the provider.
    pub sent_at: Option<Timestamp>,
    pub blocked: Option<BlockedBy>,
    /// Number of times that the step has backed off without making progress.
    pub setbacks: u32,
    /// The operation's final status; `None` while it is in progress.
    pub ended: Option<StepStatus>,
    /// Whether to move the job back to its old scheduler as soon as the outcomes of all requests are known.
    pub wants_undo: bool,
    pub source: Option<String>,
    /// The wall-clock time at which a moved job switches schedulers. The old one runs the times up to it, and the new
    /// one runs later times.
    pub cut_at: Option<Timestamp>,
    /// Whether undoing a move between schedulers keeps the switchover time `cut_at`, because the new job was never seen
    /// enabled and so has never run.
    pub keeps_cut: bool,
    pub missed: u32,
    /// When a repair or retry was requested without a plan. Such an operation is checked against the policies directly.
    pub repair_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReconciliationCheckpoint {
    pub observed_version: u64,
    pub observed: Option<ObservedJob>,
    pub updated_at: Option<Timestamp>,
    /// When a change to the external job was last verified. Its scheduler may return stale data for a while after that.
    pub verified_at: Timestamp,
    pub adapter_version: Option<String>,
    pub last_error: Option<String>,
}

/// An operation that a newer one has replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastOperation {
    pub number: u64,
    pub purpose: StepPurpose,
    pub resource_version: u64,
    pub author: String,
    pub created_at: Timestamp,
    /// The final status; `None` if the operation was still in progress when it was replaced.
    pub ended: Option<StepStatus>,
}

/// The reconciliation state of one external resource: its desired state, last observation and current operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconciliation {
    pub name: ResourceName,
    pub collection: String,
    /// The ownership marker of the resource's jobs, made of the cluster and the resource id.
    pub owner: String,
    /// The job at the provider where the resource should run.
    pub site: JobSite,
    /// While the job moves between schedulers, its copy in the old one.
    pub source: Option<JobSite>,
    /// The latest operation on the resource.
    pub operation: ResourceOperation,
    /// A write whose outcome is still unknown. It is kept even if the operation is replaced.
    pub may_have_applied: Option<SentMutation>,
    pub checkpoint: ReconciliationCheckpoint,
    pub drift: Option<(DriftKind, DriftClass, Timestamp)>,
    /// The latest times at which the external job was automatically reset to its manifest.
    pub repairs: Vec<Timestamp>,
    pub quarantine: Option<QuarantineCause>,
    pub paused_until: Option<Timestamp>,
    /// The execution that runs the current step. Reports from other executions are ignored.
    pub execution: Option<ExecutionId>,
    /// The operations before the latest, oldest first.
    pub earlier: Vec<PastOperation>,
}

impl Reconciliation {
    /// The current step; `None` if the operation has ended.
    #[must_use]
    pub fn step(&self) -> Option<StepKind> {
        self.last_step().filter(|_| self.operation.ended.is_none())
    }

    fn last_step(&self) -> Option<StepKind> {
        self.operation
            .steps
            .get(self.operation.step as usize)
            .copied()
    }

    fn is_at_source(&self) -> bool {
        matches!(
            self.last_step(),
            Some(StepKind::DisableSource | StepKind::DeleteSource)
        )
    }

    /// The job that the current step acts on. In a move between schedulers, it is either the old copy or the new one.
    #[must_use]
    pub fn subject(&self) -> &JobSite {
        self.source
            .as_ref()
            .filter(|_| self.is_at_source())
            .unwrap_or(&self.site)
    }

    pub fn subject_mut(&mut self) -> &mut JobSite {
        let is_at_source = self.is_at_source();
        self.source
            .as_mut()
            .filter(|_| is_at_source)
            .unwrap_or(&mut self.site)
    }

    /// The (provider, job name) pairs that the resource occupies.
    pub fn addresses(&self) -> impl Iterator<Item = (&str, &str)> {
        self.source
            .iter()
            .chain([&self.site])
            .filter_map(JobSite::address)
    }

    /// The external job that a worker should observe now. In a move to or from Punctual, this is always the external
    /// copy, even if the current step acts on Punctual's.
    #[must_use]
    pub fn watched(&self) -> Option<(&str, &str)> {
        self.subject().address().or_else(|| self.addresses().next())
    }
}

/// The single row that tracks provider requests in flight, to enforce concurrency limits. Each limit is identified by a
/// hash of its scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallsInFlight {
    /// For each request in flight: its latest possible end, and the limits that it counts against. The key identifies
    /// the managed job ([`Reconciliation::owner`]).
    pub calls: BTreeMap<String, (Timestamp, Vec<u64>)>,
    /// For each limit, the retry time of the last step that it blocked.
    pub turns: BTreeMap<u64, Timestamp>,
}
