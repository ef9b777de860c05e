//! Keeps the types of earlier releases for executions, leases and queues.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{each, if_some};
use crate::{
    Attempt, Backlog, CancelRequested, Cause, CompleteItem, ExecutionState, FailItem, FinalReason,
    Instant, ItemStatus, Json, LeaseRef, Notify, Otherwise, Preference, QueueDefaults, QueueOrder,
    QueueRetention, QueueStatus, Rate, ReleaseItem, ReportItem, ReportResult, RetryPolicy, RunIf,
    Span, SubmitExecution, TenantStats, Timeouts, View, v1,
};

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Execution: from Execution {
        pub execution_id: String,
        pub tenant: String,
        pub schedule_id: Option<String>,
        pub incarnation: Option<u64>,
        pub generation: Option<u64>,
        pub kind: String,
        pub queue: String,
        pub cause: Cause,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<Json>,
        pub priority: u8,
        pub concurrency_key: Option<String>,
        pub unique_key: Option<String>,
        pub labels: BTreeMap<String, String>,
        pub requires: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub key_slots: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub prefers: Option<Preference>,
        pub retry: RetryPolicy,
        pub timeouts: Timeouts,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub notify: Option<Notify>,
        pub after: Vec<String>,
        pub run_if: Option<RunIf>,
        pub otherwise: Option<Otherwise>,
        pub traceparent: Option<String>,
        pub state: ExecutionState,
        pub state_since: Option<Instant>,
        pub waiting_for: Option<String>,
        pub nominal_at: Option<Instant>,
        pub due_at: Option<Instant>,
        pub created_at: Option<Instant>,
        pub started_at: Option<Instant>,
        pub finished_at: Option<Instant>,
        pub lateness_ms: Option<u64>,
        pub next_attempt_at: Option<Instant>,
        pub attempts_started: u32,
        pub lease_losses: u32,
        pub releases: u32,
        pub spared: u32,
        pub progress: Json,
        pub result: Json,
        pub truncated: bool,
        pub cancel: Option<CancelRequested>,
        #[schema(value_type = Option<FinalReason>)]
        pub final_reason: Option<String>,
        pub replay_of: Option<String>,
        pub operation: Option<String>,
        pub replayed_as: Option<String>,
        pub error_group: Option<String>,
        pub revision: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub view: Option<View>,
        pub attempts: Vec<Attempt>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct SubmitBatch: from SubmitBatch {
        pub items: Vec<SubmitExecution>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct SubmitResult: from SubmitResult {
        #[serde(default)]
        pub execution_id: Option<String>,
        #[serde(default)]
        pub outcome: Option<String>,
        pub result: ItemStatus,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct SubmitBatchResult: from SubmitBatchResult {
        pub items: Vec<SubmitResult> => each,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[schema(as = SubmitResult)]
    #[non_exhaustive]
    pub struct KeyedResult: from SubmitResult {
        #[serde(default)]
        pub execution_id: Option<String>,
        #[serde(default)]
        pub outcome: Option<String>,
        pub result: ItemStatus,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub execution: Option<Execution> => if_some,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub next_ids: Option<Vec<String>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub next_revisions: Option<Vec<String>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub etag: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub replayed: Option<bool>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[schema(as = SubmitBatchResult)]
    #[non_exhaustive]
    pub struct KeyedResults: from SubmitBatchResult {
        pub items: Vec<KeyedResult> => each,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Claim: from and into Claim {
        #[schema(required)]
        pub worker_id: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub request_id: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub queues: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub max: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub max_bytes: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub wait_ms: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub lease_ms: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub slots: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub kinds: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub labels: Option<BTreeMap<String, String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub start_confirmation_ms: Option<u64>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub reports: Vec<ReportItem>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Lease: from and into Lease {
        pub execution_id: String,
        pub attempt: u32,
        pub fencing_token: u64,
        pub schedule_id: Option<String>,
        pub generation: Option<u64>,
        pub tenant: String,
        pub queue: String,
        pub kind: String,
        pub cause: Cause,
        pub payload: Json,
        pub lease_ms: u64,
        pub expires_in_ms: u64,
        pub lease_expires_at: Option<Instant>,
        pub nominal_at: Option<Instant>,
        pub due_at: Option<Instant>,
        pub lateness_ms: u64,
        pub deadline_at: Option<Instant>,
        pub max_attempts: u32,
        pub previous_error: Json,
        pub progress: Json,
        pub labels: BTreeMap<String, String>,
        pub traceparent: Option<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ClaimResult: from and into ClaimResult {
        pub leases: Vec<Lease> => each,
        pub reports: Vec<ReportResult>,
        pub replayed: bool,
        pub drain: bool,
        pub poll_after_ms: u64,
        pub server_time: Option<Instant>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct CompleteLeases: from and into CompleteLeases {
        #[schema(required)]
        pub worker_id: String,
        #[schema(required)]
        pub leases: Vec<CompleteItem>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct FailLeases: from and into FailLeases {
        #[schema(required)]
        pub worker_id: String,
        #[schema(required)]
        pub leases: Vec<FailItem>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ReleaseLeases: from and into ReleaseLeases {
        #[schema(required)]
        pub worker_id: String,
        #[schema(required)]
        pub leases: Vec<ReleaseItem>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ReportLeases: from and into ReportLeases {
        #[schema(required)]
        pub worker_id: String,
        #[schema(required)]
        pub leases: Vec<ReportItem>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct QueueStats: from QueueStats {
        pub queue: String,
        pub backlog: Backlog,
        pub oldest_due_at: Option<Instant>,
        pub oldest_wait_ms: Option<u64>,
        pub tenants: Vec<TenantStats>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Queue: from and into Queue {
        pub queue: Option<String>,
        pub max_pending: Option<u64>,
        pub max_leased: Option<u64>,
        pub rate: Option<Rate>,
        pub order: Option<QueueOrder>,
        pub ageing: Option<Span>,
        pub max_leased_per_key: Option<u32>,
        pub defaults: Option<QueueDefaults>,
        pub weights: Option<BTreeMap<String, u32>>,
        pub allowed_tenants: Option<Vec<String>>,
        pub retention: Option<QueueRetention>,
        pub revision: Option<String>,
        #[schema(read_only)]
        pub status: Option<QueueStatus>,
    }
}

/// The name of [`v1::SubmitBatch`] in earlier releases.
pub use v1::SubmitBatch as KeyedBatch;

impl Lease {
    /// The fields that identify this lease in later requests.
    #[must_use]
    pub fn reference(&self) -> LeaseRef {
        LeaseRef {
            execution_id: self.execution_id.clone(),
            attempt: self.attempt,
            fencing_token: self.fencing_token,
        }
    }
}
