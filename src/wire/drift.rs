//! Defines the API types for the health of managed resources, including their operations, observations and drift.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{
    Attribution, BlockedBy, CollectionSummary, DriftClass, DriftKind, Instant, PlanField,
    ProviderInstance, QuarantineCause, ResourceAction, Severity, StepKind, StepPurpose, StepStatus,
    SyncState, health_state,
};

object! {
    /// Whether a resource matches its manifest, and what to do if not.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct ResourceHealth {
        /// The resource's kind and name, such as `Schedule/billing/close-day`.
        pub resource: String,
        /// The collection (named set of manifests) that manages the resource.
        pub collection: String,
        /// The provider (external scheduler) that the manifest names.
        pub provider: String,
        /// The desired version.
        pub version: u64,
        /// SHA-256 of the desired state.
        pub spec_hash: String,
        /// Who applied the desired version, and when.
        pub updated: Attribution,
        /// The overall sync state.
        pub sync: SyncState,
        /// What was last seen at the provider; `null` for this scheduler's own objects.
        pub observed: Option<ReconciliationCheckpoint>,
        /// Whether the job was read at its provider within the last three scan periods.
        pub fresh: bool,
        /// How the resource differs from its manifest.
        pub drift: Option<Drift>,
        /// The latest operation on the resource, such as an update, repair or move.
        pub operation: Option<ResourceOperation>,
        /// Why the resource is quarantined. No requests are sent for a quarantined resource.
        pub quarantine: Option<QuarantineCause>,
        /// If the resource is paused: the time until which Punctual does not write to it.
        pub paused_until: Option<Instant>,
        /// Number of automatic repairs in the last hour.
        pub flaps: u64,
        /// The action that an operator should take. `null` if none is needed.
        pub action: Option<String>,
        /// The resource's overall state. Only `in_sync` is healthy. It equals `sync`, unless the job matches its manifest and is
        /// `failing`, `not_running` or `paused`.
        pub health: String,
        /// Why the job is `failing` or `not_running`. It includes the run's error if the token can read payloads.
        pub run_problem: Option<String>,
    }
}

impl ResourceHealth {
    /// How urgently the resource needs attention, based on [`Self::state`].
    #[must_use]
    pub fn severity(&self) -> Severity {
        let is_ignored = (self.drift.as_ref()).is_some_and(|it| it.class == DriftClass::Ignore);
        let is_waiting = self.operation.as_ref().is_none_or(|it| {
            // During the last two steps of a move between schedulers, the job already runs in the new one.
            let is_in_effect = matches!(
                it.present_step(),
                None | Some(StepKind::Soak | StepKind::DeleteSource)
            );
            it.next_at.is_some() || (is_in_effect && it.blocked.is_none())
        });
        match (self.state(), self.sync) {
            (health_state::FAILING | health_state::NOT_RUNNING, _) => Severity::NotWorking,
            (_, SyncState::InSync) => Severity::Fine,
            (_, SyncState::Pending | SyncState::Deleting) if is_waiting => Severity::Fine,
            (_, SyncState::Pending | SyncState::Deleting | SyncState::Unknown) => {
                Severity::Updating
            }
            (_, SyncState::Drifted | SyncState::Missing | SyncState::Duplicate) if is_ignored => {
                Severity::Fine
            }
            _ => Severity::OutOfSync,
        }
    }

    /// The field `health`, or `sync` (whether the resource matches its manifest) if the server is too old to send
    /// `health`.
    #[must_use]
    pub fn state(&self) -> &str {
        match self.health.as_str() {
            "" => self.sync.as_str(),
            health => health,
        }
    }

    /// Returns the time since which the resource has been out of sync, if that is known.
    #[must_use]
    pub fn since(&self) -> Option<Instant> {
        match (self.sync, &self.drift) {
            (SyncState::InSync, _) => None,
            (_, Some(drift)) => Some(drift.since),
            (SyncState::Stale, None) => self.observed.as_ref()?.updated_at,
            (SyncState::Deleting, None) if self.operation.is_none() => Some(self.updated.at),
            _ => Some(self.operation.as_ref()?.created_at),
        }
    }
}

/// The last known state of an external job at its provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReconciliationCheckpoint {
    /// The id of the managed resource.
    pub resource_id: String,
    /// The provider at which the job was read.
    pub provider: String,
    /// The job's name at the provider.
    pub external_name: String,
    /// The last version of the manifest that the job was seen to match. 0 if there is none.
    pub observed_version: u64,
    /// SHA-256 of the job as it was last read. `null` if the job did not exist.
    pub observed_hash: Option<String>,
    /// When the job was last read, either on its own or in a complete scan.
    pub updated_at: Option<Instant>,
    /// Version of the adapter that observed the job.
    pub adapter_version: Option<String>,
    /// When the last complete scan of the provider began.
    pub cursor: Option<Instant>,
    /// The last error from the provider. `null` if there is none, or if the token cannot read payloads.
    pub last_error: Option<String>,
    /// Idempotency token of a request to the provider whose outcome is not known yet.
    pub token: Option<String>,
    /// When the server authorised the request that `token` identifies.
    pub sent_at: Option<Instant>,
}

/// A change to a managed resource that was not made through its manifest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Drift {
    /// The type of the change.
    pub kind: DriftKind,
    /// How Punctual responds to the change.
    pub class: DriftClass,
    /// When the change was detected.
    pub since: Instant,
    /// The fields that differ. `before` is the value in the manifest, and `after` is the actual value.
    pub fields: Vec<PlanField>,
}

/// An update, repair, move or deletion of one external job. It consists of steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ResourceOperation {
    /// A unique id that is never reused.
    pub operation_id: String,
    /// The id of the managed resource.
    pub resource_id: String,
    /// The plan that created the version that the operation applies.
    pub plan_id: String,
    /// Why the operation was started.
    pub purpose: StepPurpose,
    /// The version that the operation applies.
    pub resource_version: u64,
    /// The last version that the job was seen to match before this operation. 0 if there is none.
    pub prior_version: u64,
    /// Whether this is a move that `undo` can reverse. Other operations are reverted with a rollback.
    pub undoable: bool,
    /// Version of the cluster's policies against which the operation was last checked.
    pub policy_version: u64,
    /// SHA-256 of the current step's request to the provider. Its first half is the request's idempotency token.
    pub request_hash: String,
    /// The operation's steps, in order.
    pub steps: Vec<StepKind>,
    /// Number of the current step, from 1.
    pub step: u32,
    /// Number of requests sent to the provider for the current step.
    pub attempt: u32,
    /// The operation's status.
    pub status: StepStatus,
    /// Why the current step cannot start.
    pub blocked: Option<BlockedBy>,
    /// Whether a request was authorised and its outcome has not been observed yet.
    pub may_have_applied: bool,
    /// The execution that runs the current step. It belongs to the tenant `sys`.
    pub execution_id: Option<String>,
    /// When the operation started.
    pub created_at: Instant,
    /// The earliest start of the current step, if it follows the waiting period of a deletion or a move.
    pub next_at: Option<Instant>,
    /// The last error from the provider. `null` if there is none, or if the token cannot read payloads.
    pub last_error: Option<String>,
    /// The approvals given for the operation or for its plan.
    pub approvals: Vec<Attribution>,
    /// Number of approvals that the operation still needs.
    pub approvals_missing: u32,
    /// For a move: the provider that the job is moving away from.
    pub source: Option<String>,
    /// For a move: the handover time. The old provider runs the times up to it, and the new provider runs later ones.
    pub cut_at: Option<Instant>,
    /// For a move between two external providers: scheduled runs that were missed after `cut_at`, before the new job was enabled.
    pub missed: u32,
}

impl ResourceOperation {
    /// Returns the current step, or `None` if all steps are done.
    #[must_use]
    pub fn present_step(&self) -> Option<StepKind> {
        let step = self.steps.get((self.step as usize).checked_sub(1)?);
        step.copied()
            .filter(|_| self.status != StepStatus::Succeeded)
    }
}

/// Formats the operation, for example as `move from pg-main, step 3 of 6 (disable_source), blocked by due_time`.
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
    /// The action to perform.
    #[schema(required)]
    pub action: Option<ResourceAction>,
    /// When a `pause` ends. Default: in 24 h.
    pub until: Option<Instant>,
    /// A reason for the audit log.
    pub reason: Option<String>,
}

object! {
    /// Summary metrics of the resources that manifests manage.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct ControlSummary {
        /// Number of managed resources in each sync state. Every state is listed.
        pub resources: BTreeMap<String, u64>,
        /// Number of operations on external jobs whose next step is due.
        pub backlog: u64,
        /// How long the oldest due step of an operation has been waiting.
        pub backlog_age_ms: u64,
        /// Age of the oldest drift that is not ignored.
        pub drift_age_ms: u64,
        /// Age of the oldest request to a provider whose outcome is unknown.
        pub unknown_age_ms: u64,
        /// Plans that wait for approval.
        pub awaiting_approval: u64,
        /// Age of the oldest plan that is waiting for approval.
        pub approval_age_ms: u64,
        /// For each policy rule, the number of current operations and of plans from the last hour that it denies.
        pub denials: BTreeMap<String, u64>,
        /// All providers.
        pub providers: Vec<ProviderInstance>,
        /// The counts of each collection, by its name.
        pub collections: BTreeMap<String, CollectionSummary>,
    }
}

#[cfg(test)]
mod tests {
    use punctual_base::time::Timestamp;

    use super::*;

    #[test]
    fn a_pruned_resource_is_deleting_since_its_plan_was_applied() {
        let mut health = ResourceHealth::default();
        health.updated.at = Instant(Timestamp::from_millis(1_000));
        health.sync = SyncState::InSync;
        assert_eq!(health.since(), None);
        health.sync = SyncState::Deleting;
        assert_eq!(health.since(), Some(health.updated.at));
    }
}
