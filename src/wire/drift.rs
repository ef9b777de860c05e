//! The health of managed resources: operations, observations, drift.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    Attribution, BlockedBy, DriftClass, DriftKind, Instant, PlanField, ProviderInstance,
    QuarantineCause, ResourceAction, StepKind, StepPurpose, StepStatus, SyncState,
};

/// Whether a resource matches its manifest, and what to do if not.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ResourceHealth {
    /// Kind and name, such as `Schedule/billing/close-day`.
    pub resource: String,
    /// The collection that manages it.
    pub collection: String,
    /// Where its manifest wants it.
    pub provider: String,
    /// The desired version.
    pub version: u64,
    /// SHA-256 of the desired state.
    pub spec_hash: String,
    /// Who applied that version.
    pub updated: Attribution,
    /// The overall sync state.
    pub sync: SyncState,
    /// What was last seen at the provider; `null` for this scheduler's own objects.
    pub observed: Option<ReconciliationCheckpoint>,
    /// It was observed within three scan periods.
    pub fresh: bool,
    /// How it differs.
    pub drift: Option<Drift>,
    /// Its latest operation.
    pub operation: Option<ResourceOperation>,
    /// Why the resource is quarantined. No requests are sent for a quarantined resource.
    pub quarantine: Option<QuarantineCause>,
    /// Nothing is sent for it until then.
    pub paused_until: Option<Instant>,
    /// Automatic repairs in the last hour.
    pub flaps: u64,
    /// What to do; `null`: nothing.
    pub action: Option<String>,
}

impl ResourceHealth {
    /// Since when it is not in sync, as far as that is known.
    #[must_use]
    pub fn since(&self) -> Option<Instant> {
        match (self.sync, &self.drift) {
            (SyncState::InSync, _) => None,
            (_, Some(drift)) => Some(drift.since),
            (SyncState::Stale, None) => self.observed.as_ref()?.updated_at,
            _ => Some(self.operation.as_ref()?.created_at),
        }
    }
}

/// What is known of a job at its provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReconciliationCheckpoint {
    /// The id of its resource.
    pub resource_id: String,
    /// Where it is observed.
    pub provider: String,
    /// Its name there.
    pub external_name: String,
    /// The version that was last verified; 0: none.
    pub observed_version: u64,
    /// SHA-256 of what was seen; `null`: no job.
    pub observed_hash: Option<String>,
    /// When it was last seen, alone or by a complete scan.
    pub updated_at: Option<Instant>,
    /// Version of the adapter that observed the job.
    pub adapter_version: Option<String>,
    /// How far scans have come: when the provider's last complete one began.
    pub cursor: Option<Instant>,
    /// The provider's last error; `null` also if the token does not see payloads.
    pub last_error: Option<String>,
    /// Idempotency token of the call whose outcome is not known yet.
    pub token: Option<String>,
    /// When that call was allowed.
    pub sent_at: Option<Instant>,
}

/// A change that no plan made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Drift {
    /// What happened.
    pub kind: DriftKind,
    /// What is done about it.
    pub class: DriftClass,
    /// When it was found.
    pub since: Instant,
    /// `before` is desired, `after` is observed.
    pub fields: Vec<PlanField>,
}

/// The steps that bring one resource to one version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ResourceOperation {
    /// A unique id that is never reused.
    pub operation_id: String,
    /// The id of its resource.
    pub resource_id: String,
    /// The plan that wrote the version.
    pub plan_id: String,
    /// Why it exists.
    pub purpose: StepPurpose,
    /// The version that the operation applies.
    pub resource_version: u64,
    /// The version that was verified before it; 0: none.
    pub prior_version: u64,
    /// Whether this is a move that `undo` can reverse. Other operations are reverted with a rollback.
    pub undoable: bool,
    /// Version of the set of policies by which it was last evaluated.
    pub policy_version: u64,
    /// SHA-256 of the call of its step; the first half is the token.
    pub request_hash: String,
    /// In order.
    pub steps: Vec<StepKind>,
    /// The present one, from 1.
    pub step: u32,
    /// Calls made for that step.
    pub attempt: u32,
    /// The operation's status.
    pub status: StepStatus,
    /// What holds it back.
    pub blocked: Option<BlockedBy>,
    /// Whether a request was authorised and its outcome has not been observed yet.
    pub may_have_applied: bool,
    /// The execution of its step, in the tenant `sys`.
    pub execution_id: Option<String>,
    /// When it began.
    pub created_at: Instant,
    /// The earliest start of the current step: the end of a hold or a soak period.
    pub next_at: Option<Instant>,
    /// The provider's last error; `null` also if the token does not see payloads.
    pub last_error: Option<String>,
    /// Those of its plan, and its own.
    pub approvals: Vec<Attribution>,
    /// Approvals that it still needs.
    pub approvals_missing: u32,
    /// The provider that a move leaves.
    pub source: Option<String>,
    /// Of a move: due times up to this belong to the source, later ones to the target.
    pub cut_at: Option<Instant>,
    /// Of a move between two outside providers: due times after the cut that passed before the target was enabled.
    pub missed: u32,
}

impl ResourceOperation {
    /// `None`: all are done.
    #[must_use]
    pub fn present_step(&self) -> Option<StepKind> {
        let step = self.steps.get((self.step as usize).checked_sub(1)?);
        step.copied()
            .filter(|_| self.status != StepStatus::Succeeded)
    }
}

/// Such as `move from pg-main, step 3 of 6 (disable_source), blocked by due_time`.
impl fmt::Display for ResourceOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.purpose.as_str())?;
        if let Some(source) = &self.source {
            write!(f, " from {source}")?;
        }
        if let Some(step) = self.present_step() {
            write!(
                f,
                ", step {} of {} ({})",
                self.step,
                self.steps.len(),
                step.as_str()
            )?;
        }
        match self.blocked {
            Some(by) if self.status == StepStatus::Blocked => {
                write!(f, ", blocked by {}", by.as_str())
            }
            _ => write!(f, ", {}", self.status.as_str()),
        }
    }
}

/// Request body of `:steer` of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SteerResource {
    /// What to do.
    #[schema(required)]
    pub action: Option<ResourceAction>,
    /// When a `pause` ends. Default: in 24 h.
    pub until: Option<Instant>,
    /// Why, for the audit log.
    pub reason: Option<String>,
}

/// Summary metrics of the control plane.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ControlSummary {
    /// Managed resources by `sync`; every state is listed.
    pub resources: BTreeMap<String, u64>,
    /// Operations whose step is due.
    pub backlog: u64,
    /// How long the oldest of these steps has been due.
    pub backlog_age_ms: u64,
    /// Age of the oldest drift that is not ignored.
    pub drift_age_ms: u64,
    /// Age of the oldest call whose outcome is unknown.
    pub unknown_age_ms: u64,
    /// Plans that wait for approval.
    pub awaiting_approval: u64,
    /// Age of the oldest of them.
    pub approval_age_ms: u64,
    /// Plans of the last hour that are denied, and operations that are, by rule.
    pub denials: BTreeMap<String, u64>,
    /// All providers.
    pub providers: Vec<ProviderInstance>,
}
