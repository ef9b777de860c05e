//! Converts queues, tenants and concurrency keys between JSON and the model.

use crate::convert::{labels, paused, policy, same_as_path, tenant};
use crate::defaults;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::ids::{QueueId, TenantId};
use punctual_model::policy::{Preference, RateLimit};
use punctual_model::queue::{
    KeyState, LineCounts, Queue, QueueDefaults, QueueRetention, QueueSpec,
};
use punctual_model::tenant::{Tenant, TenantSpec, TenantUsage};
use punctual_wire as wire;
use punctual_wire::{Fields, limits, v1};

fn bounded(issues: &mut ValidationErrors, at: &FieldPath<'_>, value: Option<u64>) -> Option<u64> {
    value.map(|v| issues.number(at, v, &limits::LIMIT_VALUE))
}

pub fn queue_spec(issues: &mut ValidationErrors, wire: v1::Queue, id: &QueueId) -> QueueSpec {
    let root = FieldPath::Root;
    same_as_path(
        issues,
        &root.key("queue"),
        wire.queue.as_deref(),
        id.as_str(),
    );
    let place = root.key("weights");
    let weights = wire.weights.unwrap_or_default();
    issues.length(&place, weights.len(), &limits::WEIGHTS);
    let weights = weights
        .into_iter()
        .filter_map(|(name, weight)| {
            let at = place.key(&name);
            let weight = issues.count(&at, weight, &limits::WEIGHT);
            Some((tenant(issues, &at, &name)?, weight))
        })
        .collect();
    let place = root.key("allowed_tenants");
    let allowed_tenants = wire.allowed_tenants.map(|names| {
        issues.length(&place, names.len(), &limits::WEIGHTS);
        let names = names.iter().enumerate();
        names
            .filter_map(|(i, name)| tenant(issues, &place.index(i), name))
            .collect()
    });
    let retention = retention(issues, &wire.retention.unwrap_or_default());
    QueueSpec {
        max_pending: bounded(issues, &root.key("max_pending"), wire.max_pending),
        max_leased: bounded(issues, &root.key("max_leased"), wire.max_leased),
        rate: policy::rate(issues, &root.key("rate"), wire.rate.as_ref()),
        order: wire.order.unwrap_or_default(),
        ageing: wire
            .ageing
            .map(|span| issues.span(&root.key("ageing"), span, &limits::AGEING_MS)),
        max_leased_per_key: wire.max_leased_per_key,
        rate_per_key: policy::rate(
            issues,
            &root.key("rate_per_key"),
            wire.rate_per_key.as_ref(),
        ),
        fair_keys: wire.fair_keys.unwrap_or_default(),
        defaults: queue_defaults(issues, &root.key("defaults"), wire.defaults),
        weights,
        allowed_tenants,
        retention,
    }
}

#[must_use]
pub fn queue_out(row: &Queue, backlog: wire::Backlog) -> v1::Queue {
    Fields::<v1::Queue> {
        queue: Some(row.id.to_string()),
        revision: Some(row.revision.to_string()),
        status: Some(wire::QueueStatus {
            paused: row.paused.as_ref().map(paused),
            created_at: Some(row.created_at.into()),
            backlog,
        }),
        ..queue_spec_out(&row.spec).into()
    }
    .into()
}

/// Converts a queue's settings for a response.
pub fn queue_spec_out(spec: &QueueSpec) -> v1::Queue {
    Fields::<v1::Queue> {
        max_pending: spec.max_pending,
        max_leased: spec.max_leased,
        rate: spec.rate.as_ref().map(policy::rate_out),
        order: Some(spec.order),
        ageing: spec.ageing.map(Into::into),
        max_leased_per_key: spec.max_leased_per_key,
        rate_per_key: spec.rate_per_key.as_ref().map(policy::rate_out),
        // Older nodes reject this field, so it is usually omitted. An edit needs it to remove `rate_per_key`.
        fair_keys: (spec.fair_keys || spec.rate_per_key.is_some()).then_some(spec.fair_keys),
        defaults: spec.defaults.as_deref().map(defaults_out),
        weights: Some(
            spec.weights
                .iter()
                .map(|(t, w)| (t.to_string(), *w))
                .collect(),
        ),
        allowed_tenants: spec
            .allowed_tenants
            .as_ref()
            .map(|set| set.iter().map(ToString::to_string).collect()),
        retention: Some(retention_out(spec.retention)),
        queue: None,
        revision: None,
        status: None,
    }
    .into()
}

fn retention(issues: &mut ValidationErrors, wire: &wire::QueueRetention) -> QueueRetention {
    let root = FieldPath::Root;
    let place = root.key("retention");
    let mut keep = |name: &str, value: Option<wire::Span>| {
        value.map(|v| issues.span(&place.key(name), v, &limits::RETENTION_MS))
    };
    QueueRetention {
        succeeded: keep("succeeded", wire.succeeded),
        other: keep("other", wire.other),
        dead_lettered: keep("dead_lettered", wire.dead_lettered),
    }
}

fn retention_out(kept: QueueRetention) -> wire::QueueRetention {
    wire::QueueRetention {
        succeeded: kept.succeeded.map(Into::into),
        other: kept.other.map(Into::into),
        dead_lettered: kept.dead_lettered.map(Into::into),
    }
}

fn queue_defaults(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: Option<wire::QueueDefaults>,
) -> Option<Box<QueueDefaults>> {
    let wire = wire.filter(|wire| *wire != wire::QueueDefaults::default())?;
    if let Some(priority) = wire.priority {
        issues.number(&at.key("priority"), priority.into(), &limits::PRIORITY);
    }
    Some(Box::new(QueueDefaults {
        priority: wire.priority,
        retry: wire
            .retry
            .map(|retry| policy::retry(issues, &at.key("retry"), Some(retry))),
        timeouts: wire
            .timeouts
            .map(|all| policy::timeouts(issues, &at.key("timeouts"), Some(all))),
    }))
}

/// Converts a queue's job defaults to their JSON type, for responses and for filling in requests.
#[must_use]
pub fn defaults_out(model: &QueueDefaults) -> wire::QueueDefaults {
    wire::QueueDefaults {
        priority: model.priority,
        retry: model.retry.as_ref().map(policy::retry_out),
        timeouts: model.timeouts.as_ref().map(policy::timeouts_out),
    }
}

/// Validates `key_slots`. The model stores the default of one slot as `None`.
pub fn key_slots(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    slots: Option<u32>,
    key: Option<&str>,
) -> Option<u32> {
    let slots = issues.count(at, slots.filter(|slots| *slots != 1)?, &limits::KEY_SLOTS);
    if key.is_none() {
        issues.add(
            at,
            "invalid",
            "needs a concurrency_key, because it counts that key's slots",
        );
    }
    Some(slots)
}

pub fn preference(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: wire::Preference,
) -> Box<Preference> {
    if wire.labels.is_empty() {
        issues.add(
            &at.key("labels"),
            "required",
            "is required: at least one label",
        );
    }
    Box::new(Preference {
        labels: labels(issues, &at.key("labels"), Some(wire.labels)),
        wait: wire.wait.map_or(defaults::PREFERS_WAIT, |wait| {
            issues.span(&at.key("wait"), wait, &limits::PREFERS_WAIT_MS)
        }),
    })
}

#[must_use]
pub fn preference_out(model: &Preference) -> wire::Preference {
    wire::Preference {
        labels: model.labels.clone(),
        wait: Some(model.wait.into()),
    }
}

/// Adds one tenant's execution counts in one queue to `backlog`.
pub fn add_counts(backlog: &mut wire::Backlog, counts: &LineCounts) {
    backlog.waiting = backlog.waiting.saturating_add(counts.waiting);
    backlog.ready = backlog.ready.saturating_add(counts.ready);
    backlog.parked = backlog.parked.saturating_add(counts.parked);
    backlog.leased = backlog.leased.saturating_add(counts.leased);
    backlog.backing_off = backlog.backing_off.saturating_add(counts.backing_off);
}

pub fn tenant_spec(
    issues: &mut ValidationErrors,
    wire: &wire::Tenant,
    id: &TenantId,
) -> TenantSpec {
    let root = FieldPath::Root;
    same_as_path(
        issues,
        &root.key("tenant"),
        wire.tenant.as_deref(),
        id.as_str(),
    );
    TenantSpec {
        weight: wire.weight.map_or(TenantSpec::default().weight, |w| {
            issues.count(&root.key("weight"), w, &limits::WEIGHT)
        }),
        max_leased: bounded(issues, &root.key("max_leased"), wire.max_leased),
        rate: policy::rate(issues, &root.key("rate"), wire.rate.as_ref()),
        schedules_max: bounded(issues, &root.key("schedules_max"), wire.schedules_max),
        open_executions_max: bounded(
            issues,
            &root.key("open_executions_max"),
            wire.open_executions_max,
        ),
        retention: wire
            .retention
            .as_ref()
            .map(|wire| retention(issues, wire))
            .filter(|kept| *kept != QueueRetention::default()),
    }
}

#[must_use]
pub fn tenant_out(row: &Tenant) -> wire::Tenant {
    wire::Tenant {
        tenant: Some(row.id.to_string()),
        revision: Some(row.revision.to_string()),
        status: Some(wire::TenantStatus {
            deletion: row.deletion.map(|id| id.to_string()),
            paused: row.paused.as_ref().map(paused),
            created_at: Some(row.created_at.into()),
        }),
        ..tenant_spec_out(&row.spec)
    }
}

/// Converts a tenant's settings for a response.
pub fn tenant_spec_out(spec: &TenantSpec) -> wire::Tenant {
    wire::Tenant {
        weight: Some(spec.weight),
        max_leased: spec.max_leased,
        rate: spec.rate.as_ref().map(policy::rate_out),
        schedules_max: spec.schedules_max,
        open_executions_max: spec.open_executions_max,
        retention: spec.retention.map(retention_out),
        ..wire::Tenant::default()
    }
}

#[must_use]
pub fn usage_out(row: &Tenant, usage: &TenantUsage) -> wire::TenantUsage {
    wire::TenantUsage {
        tenant: row.id.to_string(),
        schedules: usage.schedules,
        schedules_max: row.spec.schedules_max,
        open_executions: usage.open,
        open_executions_max: row.spec.open_executions_max,
        leased: usage.leased,
        max_leased: row.spec.max_leased,
    }
}

/// Validates a concurrency key's limits, and returns its lease limit and rate limit.
pub fn key_limits(
    issues: &mut ValidationErrors,
    wire: &wire::KeyLimits,
    key: &str,
) -> (Option<u32>, Option<RateLimit>) {
    let root = FieldPath::Root;
    same_as_path(issues, &root.key("key"), wire.key.as_deref(), key);
    let max_leased = wire
        .max_leased
        .map(|n| issues.count(&root.key("max_leased"), n, &limits::KEY_LEASED));
    (
        max_leased,
        policy::rate(issues, &root.key("rate"), wire.rate.as_ref()),
    )
}

#[must_use]
pub fn key_out(key: &str, state: &KeyState, leased: u64) -> wire::KeyLimits {
    wire::KeyLimits {
        key: Some(key.to_owned()),
        max_leased: state.max_leased,
        rate: state.rate.as_ref().map(policy::rate_out),
        paused: state.paused.as_deref().map(paused),
        leased: Some(leased),
        parked: Some(state.parked),
        ready: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_round_trips_through_its_response() {
        let id = QueueId::new("email").unwrap();
        let text = r#"{"max_pending":5,"rate":{"count":2,"per":"1s"},"order":"priority_first",
            "ageing":"1m","max_leased_per_key":2,"fair_keys":true,"rate_per_key":{"count":5,"per":"1s"},
            "defaults":{"priority":1,"retry":{"max_attempts":2}},
            "weights":{"a":3},"allowed_tenants":["a","b"],"retention":{"succeeded":"1d"}}"#;
        let mut issues = ValidationErrors::default();
        let spec = queue_spec(&mut issues, serde_json::from_str(text).unwrap(), &id);
        let row = Queue {
            id: id.clone(),
            spec: spec.clone(),
            paused: None,
            created_at: punctual_base::time::Timestamp::EPOCH,
            revision: punctual_base::ids::Revision::new(7, 0),
            rate_tat_ns: 0,
            dead_letters: None,
            created_by: None,
            notify: None,
            log_max_bytes: None,
            invited_for: None,
        };
        let again = queue_spec(&mut issues, queue_out(&row, wire::Backlog::default()), &id);
        assert_eq!(again, spec);
        assert!(issues.is_empty());
    }

    #[test]
    fn queue_errors_point_to_the_invalid_field() {
        let id = QueueId::new("email").unwrap();
        for (text, pointer) in [
            (r#"{"queue":"other"}"#, "/queue"),
            (r#"{"weights":{"A":1}}"#, "/weights/A"),
            (r#"{"weights":{"a":0}}"#, "/weights/a"),
            (r#"{"allowed_tenants":["ok","No"]}"#, "/allowed_tenants/1"),
            (r#"{"rate":{"count":0,"per":"1s"}}"#, "/rate/count"),
            (r#"{"retention":{"other":"1m"}}"#, "/retention/other"),
            (r#"{"max_pending":9007199254740992}"#, "/max_pending"),
        ] {
            let mut issues = ValidationErrors::default();
            queue_spec(&mut issues, serde_json::from_str(text).unwrap(), &id);
            assert_eq!(
                issues.finish().unwrap_err().errors[0].pointer,
                pointer,
                "{text}"
            );
        }
    }
}
