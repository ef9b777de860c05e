//! Keeps the types of earlier releases for schedules and bulk operations.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{each, if_some};
use crate::{
    CancelMode, Cause, DeadLetterResult, ExecutionState, ForecastSchedule, HttpCall, Instant, Json,
    LastOutcome, MisfirePolicy, NextOccurrence, Notify, OccurrenceKind, OccurrenceReason,
    OnCompleted, OpenCounts, OperationAction, OperationExecutions, OperationFilter,
    OperationObstacle, OperationState, Overlap, OverlapPolicy, PastPolicy, Paused, Preference,
    RetryPolicy, Rule, ScheduleState, Span, Timeouts, Totals, View, Warning, v1,
};

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Schedule: from and into Schedule {
        pub schedule_id: Option<String>,
        pub tenant: Option<String>,
        pub description: Option<String>,
        pub kind: Option<String>,
        pub queue: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<Json>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub http: Option<HttpCall>,
        pub priority: Option<u8>,
        pub concurrency_key: Option<String>,
        pub labels: Option<BTreeMap<String, String>>,
        pub requires: Option<BTreeMap<String, String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub key_slots: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub prefers: Option<Preference>,
        #[schema(required)]
        pub rule: Rule,
        pub misfire: Option<MisfirePolicy>,
        pub overlap: Option<OverlapPolicy>,
        pub past: Option<PastPolicy>,
        pub on_completed: Option<OnCompleted>,
        pub pause_after_failures: Option<u32>,
        pub retry: Option<RetryPolicy>,
        pub timeouts: Option<Timeouts>,
        pub notify: Option<Notify>,
        #[schema(read_only)]
        pub incarnation: Option<u64>,
        #[schema(read_only)]
        pub generation: Option<u64>,
        pub revision: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub view: Option<View>,
        #[schema(read_only)]
        pub status: Option<ScheduleStatus> => if_some,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ScheduleStatus: from and into ScheduleStatus {
        pub state: ScheduleState,
        pub paused: Option<Paused>,
        pub completed_at: Option<Instant>,
        pub next: Option<NextOccurrence>,
        pub last: Option<LastOutcome>,
        pub recent: Vec<LastOutcome>,
        pub open: OpenCounts,
        pub totals: Totals,
        pub created_count: u64,
        pub failures_in_row: u32,
        pub created_at: Option<Instant>,
        pub updated_at: Option<Instant>,
        pub warnings: Vec<Warning>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub upcoming: Vec<NextOccurrence>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct ResumeResult: from ResumeResult {
        pub schedule: Schedule,
        pub caught_up: u64,
        pub skipped: u64,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct ScheduleBatch: from and into ScheduleBatch {
        pub items: Vec<Schedule> => each,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Generation: from Generation {
        pub generation: u64,
        pub current: bool,
        pub since: Option<Instant>,
        pub revision: String,
        pub schedule: Schedule,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct OccurrenceRecord: from OccurrenceRecord {
        pub kind: OccurrenceKind,
        pub nominal_at: Option<Instant>,
        pub to: Option<Instant>,
        pub count: u64,
        pub at_least: bool,
        pub incarnation: Option<u64>,
        pub cause: Option<Cause>,
        pub triggered_at: Option<Instant>,
        pub execution_id: Option<String>,
        pub state: Option<ExecutionState>,
        #[schema(value_type = Option<OccurrenceReason>)]
        pub reason: Option<String>,
        pub blocker: Option<String>,
        pub local: Option<String>,
        pub local_last: Option<String>,
    }
}

released! {
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    pub struct Backfill: from and into Backfill {
        pub from: Instant,
        pub to: Instant,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub overlap: Option<Overlap>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub rate: Option<u32>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub ramp: Option<Span>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub canary: Option<u32>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub max_failed: Option<u32>,
    }
}

released! {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct Operation: from Operation {
        pub operation: Option<String>,
        pub tenant: String,
        pub action: OperationAction,
        pub filter: OperationFilter,
        pub from: Option<Instant>,
        pub to: Option<Instant>,
        pub rate: u32,
        pub ramp: Option<Span>,
        pub set: Option<ScheduleChanges>,
        pub canary: u32,
        pub max_failed: u32,
        pub state: OperationState,
        pub paused: Option<Paused>,
        pub created_by: String,
        pub reason: Option<String>,
        pub created_at: Instant,
        pub ended_at: Option<Instant>,
        pub hold_until: Option<Instant>,
        pub matched: u64,
        pub at_least: bool,
        pub done: u64,
        pub refused: u64,
        pub left: u64,
        pub refusal: Option<OperationObstacle>,
        pub waits_for: Option<OperationObstacle>,
        pub executions: OperationExecutions,
        pub sample: Vec<String>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct DeadLetterResults: from DeadLetterResults {
        pub items: Vec<DeadLetterResult>,
        pub operation: Option<Operation> => if_some,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct TriggerSchedule: from and into TriggerSchedule {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::schedule::present")]
        pub payload: Option<Json>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub overlap: Option<crate::Overlap>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct ScheduleChanges: from and into ScheduleChanges {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub queue: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub priority: Option<u8>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub retry: Option<RetryPolicy>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub timeouts: Option<Timeouts>,
    }
}

released! {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
    pub struct CreateOperation: from CreateOperation {
        pub action: OperationAction,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub tenant: Option<String>,
        pub filter: OperationFilter,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub rate: Option<u32>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub ramp: Option<Span>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub canary: Option<u32>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub max_failed: Option<u32>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub mode: Option<CancelMode>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub set: Option<ScheduleChanges> => if_some,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Forecast: from Forecast {
        pub start: Instant,
        pub minutes: Vec<u64>,
        pub schedules: u64,
        pub examined: u64,
        pub sampled: bool,
        pub busiest: Vec<ForecastSchedule>,
    }
}
