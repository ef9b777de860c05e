//! Fields about health and run history that were added to the types of the control plane.
//!
//! Each `…Added` type is sent together with its released type, as an [`Extended`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    ControlSummary, DriftClass, Extended, Instant, ProviderJob, ResourceHealth, StepKind, SyncState,
};

/// The values of [`ResourceHealthAdded::health`] that are not sync states.
pub mod health_state {
    /// The job matches its manifest, and its latest run failed.
    pub const FAILING: &str = "failing";
    /// The job matches its manifest, and a run that was due has not started.
    pub const NOT_RUNNING: &str = "not_running";
    /// The schedule matches its manifest, and a user paused it.
    pub const PAUSED: &str = "paused";
    /// All of them.
    pub const ALL: [&str; 3] = [FAILING, NOT_RUNNING, PAUSED];
}

/// A resource's health with all of its fields.
pub type FullHealth = Extended<ResourceHealth, ResourceHealthAdded>;
/// The summary of the control plane with all of its fields.
pub type FullSummary = Extended<ControlSummary, ControlSummaryAdded>;
/// A job at a provider with all of its fields.
pub type FullJob = Extended<ProviderJob, ProviderJobAdded>;

/// Fields added to [`ResourceHealth`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ResourceHealthAdded {
    /// The resource's overall state. Only `in_sync` is healthy. It equals `sync`, unless the job matches its manifest and is
    /// `failing`, `not_running` or `paused`.
    pub health: String,
    /// Why the job is `failing` or `not_running`. It includes the run's error if the token can read payloads.
    pub run_problem: Option<String>,
}

/// What a resource's health means for its owner, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// The resource does not match its manifest, or nobody can tell whether it does.
    OutOfSync,
    /// The job matches its manifest, but fails or does not run.
    NotWorking,
    /// Its provider is still being updated.
    Updating,
    /// Nothing needs attention. This includes ignored drift, a pause, and the waiting period of a deletion or a move.
    Fine,
}

impl FullHealth {
    /// Classifies [`FullHealth::state`].
    #[must_use]
    pub fn severity(&self) -> Severity {
        let health = &self.base;
        let is_ignored = (health.drift.as_ref()).is_some_and(|it| it.class == DriftClass::Ignore);
        let is_waiting = health.operation.as_ref().is_none_or(|it| {
            // The new job of a move is already running during its last two steps.
            let is_in_effect = matches!(
                it.present_step(),
                None | Some(StepKind::Soak | StepKind::DeleteSource)
            );
            it.next_at.is_some() || (is_in_effect && it.blocked.is_none())
        });
        match (self.state(), health.sync) {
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

    /// [`ResourceHealthAdded::health`], or the sync state if the server is too old to send it.
    #[must_use]
    pub fn state(&self) -> &str {
        match self.added.health.as_str() {
            "" => self.base.sync.as_str(),
            health => health,
        }
    }
}

/// Fields added to [`ControlSummary`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ControlSummaryAdded {
    /// The counts of each collection, by its name.
    pub collections: BTreeMap<String, CollectionSummary>,
}

/// The health of one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CollectionSummary {
    /// Number of resources by `health`. States without resources are omitted.
    pub resources: BTreeMap<String, u64>,
    /// Age of the oldest drift that is not ignored.
    pub drift_age_ms: u64,
    /// Ids of the plans that are partly applied and have made no progress for 10 seconds.
    pub unfinished_plans: Vec<String>,
}

/// Fields added to [`Plan`](crate::Plan).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PlanHealth {
    /// For a plan whose `status` is `succeeded`, the state of the resources that it was the last to change: `healthy`,
    /// `pending` (providers are still being updated), `partial` (some are not healthy) or `failed` (none is healthy).
    /// `null` for other plans, and if later plans have changed all of its resources.
    pub outcome: Option<String>,
}

/// Fields added to [`ProviderJob`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ProviderJobAdded {
    /// The job's run history. Send `{}` if the job has not run yet, and `null` if the provider keeps no history. Always `null`
    /// in responses.
    pub runs: Option<JobRuns>,
}

/// What a provider's run history says about one job. Times are by the provider's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct JobRuns {
    /// When the latest run started.
    pub started_at: Option<Instant>,
    /// Whether a run is in progress.
    pub running: Option<bool>,
    /// Whether the latest finished run succeeded. `null`: no run has finished.
    pub succeeded: Option<bool>,
    /// When that run finished.
    pub finished_at: Option<Instant>,
    /// That run's error, if it failed.
    pub error: Option<String>,
}
