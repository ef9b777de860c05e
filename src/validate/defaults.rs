//! Defines the default values of fields that a request omits. Defaults of stored fields come from `model`.
//!
//! Invariant: no other part of the API defines a default.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::convert::{circuit_breaker, policy, rule};
use punctual_base::ids::{QueueId, TenantId};
use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::batch;
use punctual_model::circuit_breaker::BrakeSpec;
use punctual_model::policy::{MisfirePolicy, OverlapPolicy, RetryPolicy};
use punctual_model::schedule::ScheduleSpec;
use punctual_model::tenant::TenantSpec;
use punctual_state::history;
use punctual_wire::limits::{self, Bound};
use punctual_wire::{self as wire, Span};

/// Default lifetime of a derived token.
pub const DERIVED_TOKEN_LIFE_MS: u64 = 12 * 3_600_000;
/// Default time for which a token's old secret stays valid after a rotation.
pub const OLD_SECRET_MS: u64 = 3_600_000;
/// Default priority of an execution.
pub const PRIORITY: u8 = 5;
/// Default time for which a job is reserved for its preferred workers.
pub(crate) const PREFERS_WAIT: Millis = Millis::secs(10);
/// Default maximum number of leases that one claim returns.
pub const CLAIM_LEASES: u32 = 1;
/// Default maximum number of payload bytes that one claim returns.
pub const CLAIM_BYTES: u64 = 1_048_576;
/// How long a claim waits for work.
pub const CLAIM_WAIT_MS: u64 = 20_000;
/// Default `wait_ms` of a read: how long it waits for a job's result, or for new output or events.
pub const READ_WAIT_MS: u64 = 0;
/// Default duration of a lease.
pub const LEASE_MS: u64 = 30_000;
/// Default delay before a released job can be claimed again.
pub const RELEASE_DELAY_MS: u64 = 0;
/// Whether a failed attempt may be retried by default.
pub const RETRYABLE: bool = true;
/// Default number of leases that a rate limit allows at once.
pub const BURST: u32 = 1;
/// Default number of runs that the overlap policy `buffer` queues while an earlier run is unfinished.
pub(crate) const OVERLAP_BUFFER: u32 = 10;
/// Default kind (handler name) of notification jobs.
pub(crate) const NOTIFICATION_KIND: &str = "notice";
/// Default minimum time between a schedule's notifications about the same event.
pub(crate) const NOTIFICATION_INTERVAL: Millis = Millis::minutes(5);
/// Default number of occurrences in a schedule preview.
pub const OCCURRENCES: u32 = 10;
/// Default number of delays in a retry preview.
pub const DELAYS: u32 = 20;
/// Default number of items on a page.
pub const PAGE_SIZE: u64 = 100;
/// Default number of items that a bulk operation processes per second.
pub const OPERATION_RATE: u32 = 200;
/// Share of failures above which an operation pauses itself, in percent.
pub const MAX_FAILED: u32 = 50;
/// How long events of the change feed are kept.
pub const FEED_RETENTION: Millis = Millis::days(1);
/// How long the data of a deleted tenant stays.
pub const TENANT_HOLD: Millis = Millis::days(1);
/// Whether a new member becomes a voter as soon as it has caught up with the log.
pub const VOTER: bool = true;
/// Default time zone of a rule.
const TIME_ZONE: &str = "UTC";

/// Returns the optional fields of each request type, with their default values.
pub fn by_type() -> Vec<(&'static str, Value)> {
    let mut all = policies();
    all.extend(definitions());
    all.extend(requests());
    all
}

/// Every default by its name, for `GET /v1/limits`.
pub fn by_name() -> BTreeMap<String, wire::Json> {
    let mut all = by_type();
    all.push((
        "RotateToken",
        json!({"keep_old": Span(Millis(OLD_SECRET_MS))}),
    ));
    all.push((
        "MintToken",
        json!({"expires_in": Span(Millis(DERIVED_TOKEN_LIFE_MS))}),
    ));
    all.push(("OverlapPolicy", json!({"buffer": OVERLAP_BUFFER})));
    all.push(("Notify", json!({"kind": NOTIFICATION_KIND})));
    all.push(("query", json!({"hold": Span(TENANT_HOLD)})));
    for (name, _, default) in PARAMS {
        all.push(("query", json!({*name: default})));
    }
    let mut served = BTreeMap::new();
    for (of, fields) in &all {
        for (field, value) in fields.as_object().into_iter().flatten() {
            let value = wire::Json::from_value(value)
                .ok()
                .filter(|value| !value.is_null());
            served.extend(value.map(|value| (format!("{of}.{field}"), value)));
        }
    }
    served
}

fn policies() -> Vec<(&'static str, Value)> {
    let rule = rule::rule_out(&RuleSpec::new(When::At(Timestamp::EPOCH)));
    let rule = json!({
        "time_zone": TIME_ZONE, "dialect": rule.dialect, "dst_gap": rule.dst_gap,
        "dst_overlap": rule.dst_overlap, "jitter": rule.jitter,
    });
    vec![
        (
            "Brake",
            json!(circuit_breaker::spec_out(&BrakeSpec::default(), true)),
        ),
        (
            "MisfirePolicy",
            json!(policy::misfire_out(&MisfirePolicy::default())),
        ),
        (
            "OnCompleted",
            json!({"keep_for": Span(ScheduleSpec::KEEP_FOR)}),
        ),
        (
            "OverlapPolicy",
            json!(policy::overlap_out(&OverlapPolicy::default())),
        ),
        ("Preference", json!({"wait": Span(PREFERS_WAIT)})),
        ("Rate", json!({"burst": BURST})),
        (
            "RetryPolicy",
            json!(policy::retry_out(&RetryPolicy::default())),
        ),
        ("Rule", rule),
    ]
}

fn definitions() -> Vec<(&'static str, Value)> {
    let queue = QueueId::default_queue();
    let past = wire::PastPolicy::default();
    let retention = json!({
        "succeeded": Span(history::KEEP_SUCCEEDED), "other": Span(history::KEEP_OTHER),
        "dead_lettered": Span(history::KEEP_DEAD),
    });
    vec![
        (
            "Notify",
            json!({"queue": queue.as_str(), "at_most_every": Span(NOTIFICATION_INTERVAL)}),
        ),
        ("Queue", json!({"order": wire::QueueOrder::default()})),
        ("QueueRetention", retention),
        (
            "Feed",
            json!({"enabled": true, "retention": Span(FEED_RETENTION)}),
        ),
        (
            "Schedule",
            json!({"queue": queue.as_str(), "priority": PRIORITY, "past": past}),
        ),
        (
            "SubmitExecution",
            json!({"queue": queue.as_str(), "priority": PRIORITY, "past": past}),
        ),
        ("Tenant", json!({"weight": TenantSpec::default().weight})),
        (
            "Unique",
            json!({"on_conflict": wire::OnConflict::default()}),
        ),
    ]
}

fn requests() -> Vec<(&'static str, Value)> {
    let tenant = TenantId::default_tenant();
    let claim = json!({
        "max": CLAIM_LEASES, "max_bytes": CLAIM_BYTES, "wait_ms": CLAIM_WAIT_MS, "lease_ms": LEASE_MS,
    });
    let resume = json!({
        "catch_up": wire::CatchUp::default(), "catch_up_max": limits::RESUME_CATCH_UP.max,
    });
    let operation = json!({
        "tenant": tenant.as_str(), "rate": OPERATION_RATE, "canary": 0, "max_failed": MAX_FAILED,
        "mode": wire::CancelMode::default(),
    });
    let backfill = json!({"rate": OPERATION_RATE, "canary": 0, "max_failed": MAX_FAILED});
    vec![
        ("AddMember", json!({"voter": VOTER})),
        ("Backfill", backfill),
        ("Cancel", json!({"mode": wire::CancelMode::default()})),
        ("Claim", claim),
        (
            "CreateBatch",
            json!({"queue": QueueId::default_queue().as_str(), "expires_after": Span(batch::EXPIRES_AFTER)}),
        ),
        ("CreateOperation", operation),
        ("FailItem", json!({"retryable": RETRYABLE})),
        (
            "Preview",
            json!({"count": OCCURRENCES, "tenant": tenant.as_str()}),
        ),
        ("ReleaseItem", json!({"delay_ms": RELEASE_DELAY_MS})),
        ("ReportItem", json!({"retryable": RETRYABLE})),
        ("RerunProblem", json!({"rate": OPERATION_RATE})),
        ("ResumeSchedule", resume),
        ("RetryPreview", json!({"count": DELAYS})),
        ("RevokeItem", json!({"tenant": tenant.as_str()})),
    ]
}

/// Numeric query parameters: name, allowed range and default.
pub const PARAMS: &[(&str, &Bound, Option<u64>)] = &[
    ("count", &limits::PREVIEW_COUNT, Some(OCCURRENCES as u64)),
    (
        "minutes",
        &limits::FORECAST_MINUTES,
        Some(limits::FORECAST_MINUTES.max),
    ),
    ("limit", &punctual_base::limits::PROBLEMS_LISTED, Some(100)),
    ("min_index", &limits::LIMIT_VALUE, None),
    ("from_index", &limits::LIMIT_VALUE, None),
    ("page_size", &limits::PAGE_SIZE, Some(PAGE_SIZE)),
    ("tail_bytes", &limits::LIMIT_VALUE, None),
    ("wait_ms", &limits::WAIT_MS, Some(READ_WAIT_MS)),
];
