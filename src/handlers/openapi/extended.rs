//! Merges the added fields of `wire::Extended` responses into the schemas of their released types.
//!
//! Callers: `openapi::schemas`. Generated clients then keep their type names and gain the fields.

use serde_json::{Map, Value};
use utoipa::ToSchema;

use punctual_wire as wire;

pub(super) fn merge(schemas: &mut Map<String, Value>) {
    add::<wire::AuditRecord, wire::AuditRecordAdded>(schemas);
    add::<wire::ControlSummary, wire::ControlSummaryAdded>(schemas);
    add::<wire::Plan, wire::PlanHealth>(schemas);
    add::<wire::ProviderJob, wire::ProviderJobAdded>(schemas);
    add::<wire::ResourceHealth, wire::ResourceHealthAdded>(schemas);
    add::<wire::CreateToken, wire::TokenGrants>(schemas);
    add::<wire::PolicyRules, wire::PolicyRulesAdded>(schemas);
    add::<wire::PolicyScope, wire::PolicyScopeAdded>(schemas);
    add::<wire::Token, wire::TokenGrants>(schemas);
    add::<wire::QueueStats, wire::QueueStatsAdded>(schemas);
    add::<wire::Schedule, wire::ScheduleAdded>(schemas);
    add::<wire::Execution, wire::ExecutionAdded>(schemas);
    add::<wire::OccurrenceRecord, wire::OccurrenceRecordAdded>(schemas);
    add::<wire::Lease, wire::LeaseAdded>(schemas);
    add::<wire::ClaimResult, wire::ClaimResultAdded>(schemas);
    add::<wire::Claim, wire::ReportLogs>(schemas);
    add::<wire::CompleteLeases, wire::ReportLogs>(schemas);
    add::<wire::FailLeases, wire::ReportLogs>(schemas);
    add::<wire::ReleaseLeases, wire::ReportLogs>(schemas);
    add::<wire::ReportLeases, wire::ReportLogs>(schemas);
}

fn add<T: ToSchema, Added: ToSchema>(schemas: &mut Map<String, Value>) {
    let base = schemas.get_mut(T::name().as_ref());
    let Some(Value::Object(fields)) = base.and_then(|base| base.get_mut("properties")) else {
        return;
    };
    let added = serde_json::to_value(Added::schema()).unwrap_or_default();
    let added = added.get("properties").and_then(Value::as_object);
    fields.extend(added.cloned().unwrap_or_default());
    let mut inner = Vec::new();
    Added::schemas(&mut inner);
    for (name, schema) in inner {
        schemas.insert(name, serde_json::to_value(schema).unwrap_or_default());
    }
}
