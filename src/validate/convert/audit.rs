//! Converts audit records, audit chain links and change feed events for responses.

use punctual_base::time::Timestamp;
use punctual_model::feed::{FeedEvent, FeedPosition};
use punctual_model::history::AuditRecord;
use punctual_state::audit::{AuditCheckItem, hex};
use punctual_state::reader::lists::IndexedAuditRecord;
use punctual_wire::{self as wire, v1};

/// The object types in audit records: the part of an action before the dot.
pub const OBJECTS: &[&str] = &[
    "schedule",
    "calendar",
    "channel",
    "tzdata",
    "execution",
    "batch",
    "host",
    "operation",
    "plan",
    "resource",
    "step",
    "move",
    "policy",
    "problem",
    "lease",
    "queue",
    "tenant",
    "key",
    "kind",
    "cluster",
    "member",
    "settings",
    "token",
    "access",
    "worker",
];

/// The object that an audit record refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditTarget<'a> {
    /// Kind of the object.
    pub object: &'a str,
    /// The tenant that owns the object or, if the object is a tenant, that tenant.
    pub tenant: Option<&'a str>,
    pub id: &'a str,
}

/// Splits an audit record's target into the object's name and, if the record starts a bulk operation, that operation's
/// filter.
fn split_target(record: &AuditRecord) -> (&str, Option<&str>) {
    match record.target.split_once(' ') {
        Some((name, filter)) if record.action == "operation.create" => (name, Some(filter)),
        _ => (&record.target, None),
    }
}

/// Rewrites the times `due_from` and `due_to` in the text of a bulk operation's filter. They are stored on the
/// cluster's replicated clock, and are converted to the clock that users see. The search for `due_from="` cannot match
/// inside a label's value, because quotes in values are escaped.
fn filter_out(filter: &str) -> String {
    let mut filter = filter.to_owned();
    for start in [" due_from=\"", " due_to=\""] {
        let value = filter
            .split_once(start)
            .and_then(|(_, rest)| rest.split('"').next());
        if let Some(at) = value.and_then(Timestamp::parse_rfc3339) {
            filter = filter.replace(&format!("{start}{at}"), &format!("{start}{}", at.shown()));
        }
    }
    filter
}

/// Parses an audit record's action and target. An object that belongs to a tenant has the target `tenant/name`.
#[must_use]
pub fn audit_target(record: &AuditRecord) -> AuditTarget<'_> {
    let (target, _) = split_target(record);
    let object = record.action.split('.').next().unwrap_or_default();
    let (tenant, id) = match object {
        "schedule" | "calendar" | "channel" | "execution" | "batch" | "host" | "operation"
        | "lease" | "key" | "problem" => match target.split_once('/') {
            Some((tenant, id)) => (Some(tenant), id),
            None => (None, target),
        },
        "resource" | "step" | "move" => {
            let name = target.strip_prefix("Schedule/");
            (name.and_then(|name| name.split('/').next()), target)
        }
        "tenant" => (Some(target), target),
        _ => (None, target),
    };
    AuditTarget { object, tenant, id }
}

#[must_use]
pub fn audit_out(audited: &IndexedAuditRecord, sees_payloads: bool) -> v1::AuditRecord {
    let record = &audited.record;
    let parts = audit_target(record);
    wire::Fields::<v1::AuditRecord> {
        at: record.at.into(),
        log_index: audited.log_index,
        actor: record.actor.as_str().to_owned(),
        action: record.action.clone(),
        object: parts.object.to_owned(),
        tenant: parts.tenant.map(str::to_owned),
        id: parts.id.to_owned(),
        reason: record.reason.clone(),
        request_id: record.request_id.clone(),
        filter: split_target(record).1.map(filter_out),
        detail: record.detail.clone().filter(|_| sees_payloads),
    }
    .into()
}

#[must_use]
pub fn link_out(checked: AuditCheckItem) -> wire::AuditLink {
    let record = |record: AuditRecord| wire::LinkedRecord {
        // Return the stored timestamp without clock corrections, because the audit hash covers this value.
        at: wire::Instant(record.at),
        actor: record.actor.as_str().to_owned(),
        action: record.action,
        target: record.target,
        reason: record.reason,
        request_id: record.request_id,
    };
    wire::AuditLink {
        link: checked.link.map(|(_, after)| after.number),
        log_index: checked.log_index,
        previous: checked.link.map(|(before, _)| hex(&before.hash)),
        hash: checked.link.map(|(_, after)| hex(&after.hash)),
        records: checked.records.into_iter().map(record).collect(),
        problem: checked.problem,
    }
}

#[must_use]
pub fn event_out((position, event): (FeedPosition, FeedEvent)) -> wire::FeedEvent {
    let (record, work) = (event.record, event.work.unwrap_or_default());
    let parts = audit_target(&record);
    wire::FeedEvent {
        event_id: position.to_string(),
        log_index: position.log_index,
        at: record.at.into(),
        tenant: parts.tenant.map(str::to_owned),
        id: parts.id.to_owned(),
        actor: record.actor.as_str().to_owned(),
        action: record.action,
        reason: record.reason,
        request_id: record.request_id,
        queue: work.queue.map(|name| name.to_string()),
        kind: work.kind.map(|name| name.to_string()),
        schedule_id: work.schedule.map(|name| name.to_string()),
        cause: work.cause,
        attempt: work.attempt.as_ref().map(|(number, _)| *number),
        worker_id: work.attempt.map(|(_, worker)| worker.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_base::time::Timestamp;
    use punctual_model::command::Actor;

    #[test]
    fn a_record_is_parsed_into_object_tenant_and_id() {
        for (action, target, object, tenant, id) in [
            ("schedule.pause", "a/daily", "schedule", Some("a"), "daily"),
            ("key.put", "a/db/rows", "key", Some("a"), "db/rows"),
            ("tenant.put", "a", "tenant", Some("a"), "a"),
            ("queue.delete", "mail", "queue", None, "mail"),
            ("kind.pause", "x/y", "kind", None, "x/y"),
            ("settings.put", "cluster", "settings", None, "cluster"),
        ] {
            let record = AuditRecord {
                detail: None,
                at: Timestamp::EPOCH,
                actor: Actor::Anonymous,
                reason: None,
                request_id: None,
                action: action.into(),
                target: target.into(),
            };
            assert_eq!(audit_target(&record), AuditTarget { object, tenant, id });
            assert!(OBJECTS.contains(&object));
        }
    }
}
