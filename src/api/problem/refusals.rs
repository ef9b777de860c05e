//! What apply refused, in words that name the fix.

use super::{Code, Error, LimitMet};
use punctual_base::ids::{ExecutionId, OperationId, Revision};
use punctual_base::time::Millis;
use punctual_model::command::outcome::{Quota, Refusal};
use punctual_model::execution::ExecutionState;

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let (code, detail) = match refusal {
            Refusal::NotInOffice => (Code::NoLeader, "leadership changed; nothing was done"),
            Refusal::Control(refusal) => return refusal.into(),
            Refusal::Superseded => return contended(),
            Refusal::RevisionMismatch { current } => return changed(current),
            Refusal::AlreadyExists { revision } => return exists(revision),
            Refusal::DependencyNotFound { execution } => return unknown_dependency(&execution),
            Refusal::DependencyUnmet { blocker } => return unmet(&blocker),
            Refusal::UniqueKeyHeld { holder } => {
                return blocked(Code::UniqueKeyHeld, &holder, "holds the unique key");
            }
            Refusal::Overlap { blocker } => return overlaps(&blocker),
            Refusal::QuotaExceeded {
                quota,
                limit,
                current,
            } => return quota_met(quota, limit, current),
            Refusal::QueueInUse { open } => return queue_in_use(open),
            Refusal::TenantDeleting { operation } => return deleting(operation),
            Refusal::TenantNotFound => (
                Code::TenantNotFound,
                "the tenant does not exist; create it with PUT /v1/tenants/{tenant}",
            ),
            Refusal::QueueNotFound => (Code::QueueNotFound, "the queue does not exist"),
            Refusal::ScheduleNotFound => (Code::ScheduleNotFound, "the schedule does not exist"),
            Refusal::CalendarNotFound => (Code::CalendarNotFound, "the calendar does not exist"),
            Refusal::CalendarInUse { schedules } => return calendar_in_use(schedules),
            Refusal::ExecutionNotFound => (Code::ExecutionNotFound, "the execution does not exist"),
            Refusal::IdConflict => (
                Code::IdConflict,
                "the execution_id belongs to another execution with other content",
            ),
            Refusal::IdempotencyConflict => (
                Code::IdempotencyConflict,
                "the Idempotency-Key was used with another body; use a new key for a new request",
            ),
            Refusal::QueueNotAllowed => (
                Code::QueueNotAllowed,
                "the tenant is not among the queue's allowed_tenants",
            ),
            Refusal::NotFinal => (
                Code::NotFinal,
                "the execution is not final; cancel it first",
            ),
            Refusal::ScheduleCompleted => (
                Code::ScheduleCompleted,
                "the schedule is completed; give it a new rule with PUT",
            ),
            Refusal::Protected => (Code::Protected, "\"default\" always exists"),
            Refusal::NotDeadLettered { state } => return not_dead(state),
            Refusal::AlreadyFinal { state } => return already_final(state),
            Refusal::OperationNotFound => (
                Code::OperationNotFound,
                "there is no such operation; ended ones are kept for 30 days",
            ),
            Refusal::OperationEnded => (
                Code::OperationEnded,
                "the operation has ended; begin another one",
            ),
            Refusal::Leased => (
                Code::ExecutionLeased,
                "a worker has it; cancel it, or wait until this attempt has ended",
            ),
        };
        Self::new(code, detail)
    }
}

fn exists(revision: Revision) -> Error {
    Error {
        current_revision: Some(revision),
        ..Error::new(Code::AlreadyExists, "it exists already")
    }
}

fn unknown_dependency(id: &ExecutionId) -> Error {
    let why = "of \"after\" does not exist, or is no longer kept; submit it first";
    blocked(Code::DependencyNotFound, id, why)
}

fn overlaps(blocker: &ExecutionId) -> Error {
    let detail = "is open, and the schedule's overlap policy lets nothing run beside it; a trigger may say \
        \"overlap\": \"allow\"";
    blocked(Code::Overlap, blocker, detail)
}

fn unmet(id: &ExecutionId) -> Error {
    let why = "of \"after\" has not ended as run_if asks; wait for it, or replay it first";
    blocked(Code::DependencyUnmet, id, why)
}

fn not_dead(state: ExecutionState) -> Error {
    let state = state.as_str();
    let detail = format!("it is {state}; only dead letters are replayed or discarded");
    Error::new(Code::NotDeadLettered, detail)
}

fn already_final(state: ExecutionState) -> Error {
    let detail = match state {
        ExecutionState::DeadLettered => "it is dead-lettered; replay it to run it again",
        _ => "it has ended; submit new work",
    };
    Error::new(Code::AlreadyFinal, detail)
}

fn contended() -> Error {
    let detail = "others kept changing the object while this request was planned; nothing was done";
    Error::new(Code::Contended, detail).after(Millis::secs(1))
}

fn changed(current: Revision) -> Error {
    let detail = match current.is_none() {
        true => "it does not exist".to_owned(),
        false => format!("its revision is \"{current}\" now; read it again and decide"),
    };
    Error {
        current_revision: Some(current),
        ..Error::new(Code::RevisionMismatch, detail)
    }
}

fn blocked(code: Code, blocker: &ExecutionId, why: &str) -> Error {
    Error {
        blocker: Some(blocker.to_string()),
        ..Error::new(code, format!("execution {blocker} {why}"))
    }
}

fn deleting(operation: OperationId) -> Error {
    let detail =
        format!("operation {operation} is deleting the tenant; abort it to keep the tenant");
    Error::new(Code::TenantDeleting, detail)
}

fn queue_in_use(open: u64) -> Error {
    let detail = match open {
        0 => "a schedule names the queue".to_owned(),
        n => format!("the queue holds {n} open executions"),
    };
    Error::new(Code::QueueInUse, detail)
}

fn calendar_in_use(schedules: u64) -> Error {
    let detail =
        format!("schedules name the calendar ({schedules}); remove it from their rules first");
    Error::new(Code::CalendarInUse, detail)
}

fn quota_met(quota: Quota, limit: u64, current: u64) -> Error {
    let (code, scope) = match quota {
        Quota::OpenExecutions | Quota::Operations => (Code::QuotaExceeded, "tenant"),
        Quota::MaxPending => (Code::QuotaExceeded, "queue"),
        Quota::Schedules | Quota::TenantCalendars => (Code::QuotaReached, "tenant"),
        Quota::Dependents => (Code::QuotaReached, "execution"),
        Quota::Tenants
        | Quota::Queues
        | Quota::Calendars
        | Quota::Keys
        | Quota::Resources
        | Quota::Policies
        | Quota::PausedKinds
        | Quota::Throttles
        | Quota::Tokens
        | Quota::Brakes => (Code::QuotaReached, "cluster"),
    };
    let name = quota.as_str();
    Error {
        limit: Some(LimitMet {
            name: name.to_owned(),
            limit,
            current,
            scope,
        }),
        ..Error::new(
            code,
            format!("{name} of the {scope} is {limit}; {current} are in use"),
        )
    }
}
