//! Keeps the types of earlier releases for plans, policies, providers, the audit log and tokens.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{each_if_some, if_some};
use crate::{
    Approvers, Attribution, ChangeAction, ChangeWindow, ChildPlan, Drift, Instant, Json, LeaseRef,
    PlanChange, PlanStatus, PolicyFinding, PolicyStatus, ProviderInstance, QuarantineCause,
    ReconciliationCheckpoint, ResourceKind, ResourceOperation, Role, SendResult, Span, SyncState,
    v1,
};

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Plan: from Plan {
        pub plan_id: String,
        pub plan_hash: String,
        pub collection: String,
        pub status: PlanStatus,
        pub detail: String,
        pub author: Attribution,
        pub source_ref: Option<String>,
        pub expires_at: Instant,
        pub hold: Span,
        pub counts: BTreeMap<String, u32>,
        pub change_count: u32,
        pub applied_count: u32,
        pub children: Vec<ChildPlan>,
        pub policy_version: u64,
        pub findings: Vec<PolicyFinding>,
        pub approvals: Vec<Attribution>,
        pub rejected: Option<Attribution>,
        pub changes: Vec<PlanChange>,
        pub kept: Vec<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct PolicySpec: from and into PolicySpec {
        pub status: Option<PolicyStatus>,
        pub effective_at: Option<Instant>,
        pub scope: Option<PolicyScope> => if_some,
        pub rules: Option<PolicyRules> => if_some,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct PolicyScope: from and into PolicyScope {
        pub collections: Option<Vec<String>>,
        pub tenants: Option<Vec<String>>,
        pub kinds: Option<Vec<ResourceKind>>,
        pub classes: Option<Vec<String>>,
        pub regions: Option<Vec<String>>,
        pub providers: Option<Vec<String>>,
        pub labels: Option<BTreeMap<String, String>>,
        pub actions: Option<Vec<ChangeAction>>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct PolicyRules: from and into PolicyRules {
        pub require: Option<Vec<String>>,
        pub min_interval: Option<Span>,
        pub allowed_providers: Option<Vec<String>>,
        pub allowed_names: Option<Vec<String>>,
        pub allowed_commands: Option<Vec<String>>,
        pub denied_commands: Option<Vec<String>>,
        pub windows: Option<Vec<ChangeWindow>>,
        pub max_resources: Option<u64>,
        pub max_changes: Option<u64>,
        pub max_deletes: Option<u64>,
        pub max_percent: Option<u64>,
        pub approvers: Option<Approvers>,
        pub max_in_flight: Option<BTreeMap<String, u32>>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct PolicyVersion: from PolicyVersion {
        pub policy_id: String,
        pub version: u64,
        pub status: PolicyStatus,
        pub effective_at: Instant,
        pub scope: PolicyScope,
        pub rules: PolicyRules,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct TestPolicy: from and into TestPolicy {
        pub spec: PolicySpec,
        pub last: Option<u32>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ResourceHealth: from and into ResourceHealth {
        pub resource: String,
        pub collection: String,
        pub provider: String,
        pub version: u64,
        pub spec_hash: String,
        pub updated: Attribution,
        pub sync: SyncState,
        pub observed: Option<ReconciliationCheckpoint>,
        pub fresh: bool,
        pub drift: Option<Drift>,
        pub operation: Option<ResourceOperation>,
        pub quarantine: Option<QuarantineCause>,
        pub paused_until: Option<Instant>,
        pub flaps: u64,
        pub action: Option<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ControlSummary: from ControlSummary {
        pub resources: BTreeMap<String, u64>,
        pub backlog: u64,
        pub backlog_age_ms: u64,
        pub drift_age_ms: u64,
        pub unknown_age_ms: u64,
        pub awaiting_approval: u64,
        pub approval_age_ms: u64,
        pub denials: BTreeMap<String, u64>,
        pub providers: Vec<ProviderInstance>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ProviderJob: from and into ProviderJob {
        #[schema(required)]
        pub name: String,
        pub spec: Json,
        #[schema(required)]
        pub enabled: bool,
        pub owner: Option<String>,
        pub fence: Option<u64>,
        pub problem: Option<String>,
        pub duplicate: Option<bool>,
        pub changed_at: Option<Instant>,
        pub last_run_at: Option<Instant>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct StepReport: from and into StepReport {
        #[schema(required)]
        pub worker_id: String,
        #[schema(required)]
        pub lease: LeaseRef,
        pub job: Option<ProviderJob> => if_some,
        pub absent: Option<bool>,
        pub error: Option<String>,
        pub sent: Option<SendResult>,
        pub adapter_version: Option<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ScanReport: from and into ScanReport {
        #[schema(required)]
        pub worker_id: String,
        #[schema(required)]
        pub lease: LeaseRef,
        pub jobs: Option<Vec<ProviderJob>> => each_if_some,
        pub error: Option<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct AuditRecord: from AuditRecord {
        pub at: Instant,
        pub log_index: u64,
        pub actor: String,
        pub action: String,
        pub object: String,
        pub tenant: Option<String>,
        pub id: String,
        pub reason: Option<String>,
        pub request_id: Option<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Token: from Token {
        pub token: String,
        pub roles: Vec<Role>,
        pub tenants: Option<Vec<String>>,
        pub queues: Option<Vec<String>>,
        pub payloads: bool,
        pub parent: Option<String>,
        pub created_at: Option<Instant>,
        pub expires_at: Option<Instant>,
        pub last_used_at: Option<Instant>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct CreateToken: from and into CreateToken {
        pub token: Option<String>,
        pub roles: Option<Vec<Role>>,
        pub tenants: Option<Vec<String>>,
        pub queues: Option<Vec<String>>,
        pub payloads: Option<bool>,
        pub expires_in: Option<Span>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct RotateToken: from and into RotateToken {
        pub keep_old: Option<Span>,
    }
}

released! {
    #[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    pub struct NewToken: from NewToken {
        pub secret: String,
        pub token: Token,
    }
}

impl ResourceHealth {
    /// See [`v1::ResourceHealth::since`].
    #[must_use]
    pub fn since(&self) -> Option<Instant> {
        v1::ResourceHealth::from(self.clone()).since()
    }
}

impl std::fmt::Debug for NewToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewToken")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
