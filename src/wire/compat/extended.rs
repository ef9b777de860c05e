//! Defines the fields that 0.2.0 added to the types of 0.1.0, and [`Extended`], which combines the old and new fields.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::{
    Batch, CollectionSummary, ControlSummary, DeadLetterStats, Execution, JobRuns, LogItem,
    OccurrenceRecord, ParentResult, PolicyWaves, ProviderJob, ResourceHealth, RunIf, Schedule,
    Severity, StepPurpose, v1,
};

/// A response type from release 0.1.0, together with the fields added in 0.2.0. In JSON both are one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Extended<T, A> {
    /// The fields that the type had in release 0.1.0.
    #[serde(flatten)]
    pub base: T,
    /// The added fields. They have their defaults if the server is older.
    #[serde(flatten)]
    pub added: A,
}

impl<T, A> Extended<T, A> {
    /// Combines the original fields with the added ones.
    pub const fn new(base: T, added: A) -> Self {
        Self { base, added }
    }
}

/// Parses the object twice, for `base` and for `added`, because serde's `flatten` cannot read a type that contains a
/// [`Json`](crate::Json).
impl<'de, T: DeserializeOwned, A: DeserializeOwned> Deserialize<'de> for Extended<T, A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = Box::<RawValue>::deserialize(deserializer)?;
        Ok(Self {
            base: serde_json::from_str(object.get()).map_err(D::Error::custom)?,
            added: serde_json::from_str(object.get()).map_err(D::Error::custom)?,
        })
    }
}

/// A schedule with all its fields.
pub type FullSchedule = Extended<Schedule, ScheduleAdded>;
/// An execution with all its fields.
pub type FullExecution = Extended<Execution, ExecutionAdded>;
/// A record of a schedule's history with all its fields.
pub type FullOccurrence = Extended<OccurrenceRecord, OccurrenceRecordAdded>;
/// A resource's health with all of its fields.
pub type FullHealth = Extended<ResourceHealth, ResourceHealthAdded>;
/// The summary of the control plane with all of its fields.
pub type FullSummary = Extended<ControlSummary, ControlSummaryAdded>;
/// A job at a provider with all of its fields.
pub type FullJob = Extended<ProviderJob, ProviderJobAdded>;

/// Fields added to [`Schedule`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ScheduleAdded {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_schedules: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_if: Option<RunIf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_parallel: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
}

/// Fields added to [`Execution`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ExecutionAdded {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follow_up_of: Option<String>,
}

/// Fields added to [`OccurrenceRecord`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct OccurrenceRecordAdded {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
}

/// Fields added to [`Lease`](crate::Lease).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LeaseAdded {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<ParentResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Batch>)]
    pub batch: Option<Box<Batch>>,
}

/// Fields added to [`ClaimResult`](crate::ClaimResult).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ClaimResultAdded {
    /// The added fields of each lease, read from the same JSON array as [`ClaimResult::leases`](crate::ClaimResult::leases).
    #[serde(skip_serializing)]
    pub leases: Vec<LeaseAdded>,
    pub accepts_logs: bool,
}

/// Fields added to [`AuditRecord`](crate::AuditRecord).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AuditRecordAdded {
    pub filter: Option<String>,
    pub detail: Option<String>,
}

/// Fields added to [`QueueStats`](crate::QueueStats).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueStatsAdded {
    pub dead_letters: DeadLetterStats,
}

/// Fields added to [`ControlSummary`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ControlSummaryAdded {
    pub collections: BTreeMap<String, CollectionSummary>,
}

/// Fields added to [`ResourceHealth`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ResourceHealthAdded {
    pub health: String,
    pub run_problem: Option<String>,
}

/// Fields added to [`Plan`](crate::Plan).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PlanHealth {
    pub outcome: Option<String>,
}

/// Fields added to [`ProviderJob`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ProviderJobAdded {
    pub runs: Option<JobRuns>,
}

/// Fields added to [`Token`](crate::Token) and [`CreateToken`](crate::CreateToken).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct TokenGrants {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collections: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub providers: Option<Vec<String>>,
}

/// Fields added to [`PolicyRules`](crate::PolicyRules).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PolicyRulesAdded {
    pub waves: Option<PolicyWaves>,
}

/// Fields added to [`PolicyScope`](crate::PolicyScope).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PolicyScopeAdded {
    pub operations: Option<Vec<StepPurpose>>,
}

/// The field added to claims and to complete, fail, release and report requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ReportLogs {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<LogItem>,
}

impl ScheduleAdded {
    /// The JSON names of this struct's fields.
    pub const FIELDS: &[&str] = &[
        "after_schedules",
        "run_if",
        "each",
        "max_parallel",
        "max_failures",
    ];
}

impl From<Extended<crate::ClaimResult, ClaimResultAdded>> for v1::ClaimResult {
    fn from(split: Extended<crate::ClaimResult, ClaimResultAdded>) -> Self {
        let mut flat = Self::from(split.base);
        flat.accepts_logs = split.added.accepts_logs;
        for (lease, added) in flat.leases.iter_mut().zip(split.added.leases) {
            lease.parents = added.parents;
            lease.batch_id = added.batch_id;
            lease.host = added.host;
            lease.batch = added.batch;
        }
        flat
    }
}

impl From<v1::ClaimResult> for Extended<crate::ClaimResult, ClaimResultAdded> {
    fn from(mut flat: v1::ClaimResult) -> Self {
        let leases = flat.leases.iter_mut().map(|lease| LeaseAdded {
            parents: std::mem::take(&mut lease.parents),
            batch_id: lease.batch_id.take(),
            host: lease.host.take(),
            batch: lease.batch.take(),
        });
        let added = ClaimResultAdded {
            leases: leases.collect(),
            accepts_logs: flat.accepts_logs,
        };
        Self::new(flat.into(), added)
    }
}

impl FullHealth {
    /// See [`v1::ResourceHealth::severity`].
    #[must_use]
    pub fn severity(&self) -> Severity {
        let mut flat = v1::ResourceHealth::from(self.base.clone());
        flat.health.clone_from(&self.added.health);
        flat.severity()
    }

    /// See [`v1::ResourceHealth::state`].
    #[must_use]
    pub fn state(&self) -> &str {
        match self.added.health.as_str() {
            "" => self.base.sync.as_str(),
            health => health,
        }
    }
}
