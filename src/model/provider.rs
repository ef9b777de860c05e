//! Schedules that run elsewhere: their providers, what is known of them, and the operations that change them.
//!
//! Callers: `desired::steps`, `state::control`, `control`. None of it is held in memory. Instants are log time unless they
//! say otherwise. Fields that `wire` shows under the same name are explained there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::control::{ChangeAction, DesiredState, Evaluation, ResourceName, Signed};
use punctual_base::ids::ExecutionId;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{
    BlockedBy, DriftClass, DriftKind, ProviderType, QuarantineCause, ResourceAction, SendOutcome,
    StepKind, StepPurpose, StepStatus,
};

/// What only the manifest of a schedule at a provider says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignOptions {
    pub external_name: String,
    pub disabled: bool,
    pub drift: Option<DriftClass>,
    pub ignore_fields: Vec<String>,
}

/// Its rate and its breaker are those of its queue.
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

/// Its instants are calendar time, by the provider's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedJob {
    /// Canonical JSON.
    pub spec: String,
    pub enabled: bool,
    pub owner: Option<String>,
    pub fence: Option<u64>,
    pub problem: Option<String>,
    pub duplicate: bool,
    pub changed_at: Option<Timestamp>,
    pub last_run_at: Option<Timestamp>,
    /// The leader's verdict on the job's run history. Only changes of it are logged, not every run.
    pub run_problem: Option<RunProblem>,
}

/// Evidence that an enabled job does not do its work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunProblem {
    /// `true`: its latest run failed. `false`: a run that was due did not start.
    pub has_failed: bool,
    /// When that run ended, or was due. Calendar time.
    pub at: Timestamp,
    /// The provider's error. It may quote the job's definition.
    pub error: Option<String>,
}

/// A name at a provider: that of a resource, or of a job that the last complete scan found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalName {
    pub name: String,
    pub resource: Option<ResourceName>,
    pub unmanaged: Option<ObservedJob>,
}

/// A resource at one provider, which may be this scheduler during a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSite {
    pub desired: DesiredState,
    /// The highest fence of a call that may have arrived, or still may.
    pub fenced: u64,
    /// The job was seen with our marker, so its loss is drift and no conflict.
    pub is_ours: bool,
    /// Somebody has said that it is ours, whatever its marker says.
    pub takes_over: bool,
}

impl JobSite {
    /// Provider and name of the job; `None` at this scheduler.
    #[must_use]
    pub fn address(&self) -> Option<(&str, &str)> {
        Some((
            &self.desired.provider,
            &self.desired.foreign.as_ref()?.external_name,
        ))
    }
}

/// A call that was allowed, and whose outcome no observation has told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMutation {
    /// Definition and switch; `None`: a deletion.
    pub job: Option<(String, bool)>,
    pub version: u64,
    pub fence: u64,
    /// [`JobSite::fenced`] without it.
    pub fenced_before: u64,
    pub token: String,
    /// Fencing token of the lease that may make it.
    pub lease: u64,
    pub at: Timestamp,
    /// An observation that begins from then on shows whatever it did.
    pub settled_at: Timestamp,
    pub outcome: Option<SendOutcome>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceOperation {
    /// The fence of its first step.
    pub number: u64,
    pub purpose: StepPurpose,
    pub resource_version: u64,
    pub prior_version: u64,
    /// What policies take it for.
    pub action: ChangeAction,
    /// With one finding of each effect.
    pub evaluation: Evaluation,
    pub author: String,
    pub approvals: Vec<Signed>,
    pub created_at: Timestamp,
    /// Length of its hold or soak.
    pub pause: Millis,
    pub steps: Vec<StepKind>,
    /// Index of the present step, which the fields down to `setbacks` are about.
    pub step: u32,
    pub due_at: Timestamp,
    pub fence: u64,
    pub request_hash: String,
    pub attempt: u32,
    /// When its token was first used.
    pub token_at: Option<Timestamp>,
    /// Calendar time of its last call.
    pub sent_at: Option<Timestamp>,
    pub blocked: Option<BlockedBy>,
    /// Times that it got nowhere.
    pub setbacks: u32,
    /// `None`: it is open.
    pub ended: Option<StepStatus>,
    /// The move is undone as soon as no call is unresolved.
    pub wants_undo: bool,
    pub source: Option<String>,
    /// Calendar time.
    pub cut_at: Option<Timestamp>,
    /// The side that an undo disables was never seen enabled, so it has run nothing.
    pub keeps_cut: bool,
    pub missed: u32,
    /// When a repair or retry was requested without a plan. Such an operation passes the policies itself.
    pub repair_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReconciliationCheckpoint {
    pub observed_version: u64,
    pub observed: Option<ObservedJob>,
    pub updated_at: Option<Timestamp>,
    /// When a step was last verified: reads may be stale for a while after that.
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
    /// `None`: it was still open.
    pub ended: Option<StepStatus>,
}

/// All that is known and under way of one resource at providers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconciliation {
    pub name: ResourceName,
    pub collection: String,
    /// The marker of its jobs: cluster and resource id.
    pub owner: String,
    /// Where it should be.
    pub site: JobSite,
    /// Where a move takes it from.
    pub source: Option<JobSite>,
    /// The latest.
    pub operation: ResourceOperation,
    /// Outlives an operation that is replaced.
    pub may_have_applied: Option<SentMutation>,
    pub checkpoint: ReconciliationCheckpoint,
    pub drift: Option<(DriftKind, DriftClass, Timestamp)>,
    /// The latest automatic ones.
    pub repairs: Vec<Timestamp>,
    pub quarantine: Option<QuarantineCause>,
    pub paused_until: Option<Timestamp>,
    /// The only one whose reports count.
    pub execution: Option<ExecutionId>,
    /// The operations before the latest, oldest first.
    pub earlier: Vec<PastOperation>,
}

impl Reconciliation {
    /// `None`: the operation has ended.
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

    /// The site that the present step is about.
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

    /// The names that it holds at providers.
    pub fn addresses(&self) -> impl Iterator<Item = (&str, &str)> {
        self.source
            .iter()
            .chain([&self.site])
            .filter_map(JobSite::address)
    }

    /// The job that a worker observes now: for a step at this scheduler, the other side of the move.
    #[must_use]
    pub fn watched(&self) -> Option<(&str, &str)> {
        self.subject().address().or_else(|| self.addresses().next())
    }
}

/// The singleton of the calls that count against caps. A cap is known by a hash of what it is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallsInFlight {
    /// By owner: when it is over at the latest, and its caps.
    pub calls: BTreeMap<String, (Timestamp, Vec<u64>)>,
    /// When the last step that a cap has turned away asks again.
    pub turns: BTreeMap<u64, Timestamp>,
}
