//! Converts the state machine's rejections into error responses that tell the user how to fix the problem.

use super::{Code, Error, ReachedLimit};
use punctual_base::ids::{ExecutionId, OperationId, Revision, ScheduleId};
use punctual_base::limits;
use punctual_base::time::Millis;
use punctual_model::batch::BatchState;
use punctual_model::command::outcome::{Quota, Refusal};
use punctual_model::execution::ExecutionState;

/// An expired execution leaves no trace, so it cannot be told from one that never existed.
const NO_EXECUTION: &str = "the execution does not exist, or has expired together with its log; to keep runs longer, set \
    long_history on their schedule (--long-history), or the retention of their tenant or queue";

const NO_TENANT: &str = "the tenant does not exist; create it with PUT /v1/tenants/{tenant}";
const NO_OPERATION: &str = "the operation does not exist; finished operations are kept for 30 days";
const CHAIN_UNDER_WAY: &str = "the chain is still running this scheduled time; the backfill continues when its last schedule has started";
const HOSTS_UNKNOWN: &str = "it is no longer known on which hosts the run succeeded; replay it with force to run it on every host";
const NOT_FINAL: &str = "the execution has not finished; cancel it first";
const NO_BATCH: &str = "the batch does not exist; a batch is kept for 14 days after it ends";
/// The error for rescheduling a job that waits in a sequence. It does not name the job ahead, because that job may be
/// in a queue that the caller cannot access.
const WAITS_IN_SEQUENCE: &str = "the execution waits for an earlier member of its sequence, so its time cannot be changed yet; \
    `punctual execution explain` names that member";
const SEQUENCE_GAP: &str = "an earlier item of this request with the same sequence key was rejected, so this item would have \
    overtaken it; submit this item again, after the earlier one or without it";

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let (code, detail) = match refusal {
            Refusal::NotInOffice => return leader_changed(),
            Refusal::Control(refusal) => return refusal.into(),
            Refusal::InvitedHost {
                queue,
                is_unfiltered,
            } => return invited_host(queue.as_str(), is_unfiltered),
            Refusal::Superseded => return contended(),
            Refusal::RevisionMismatch { current } => return changed(current),
            Refusal::AlreadyExists { revision } => return exists(revision),
            Refusal::DependencyNotFound { execution } => return unknown_dependency(&execution),
            Refusal::DependencyUnmet { blocker } => return unmet(&blocker),
            Refusal::UniqueKeyHeld { holder } => {
                return blocked(Code::UniqueKeyHeld, &holder, "holds the unique key");
            }
            Refusal::Overlap { blocker } => return overlaps(&blocker),
            Refusal::WaitsInSequence { .. } => (Code::WaitsInSequence, WAITS_IN_SEQUENCE),
            Refusal::SequenceGap => (Code::SequenceGap, SEQUENCE_GAP),
            Refusal::QuotaExceeded {
                quota,
                limit,
                current,
            } => return quota_error(quota, limit, current),
            Refusal::QueueInUse { open } => return queue_in_use(open),
            Refusal::TenantDeleting { operation } => return deleting(operation),
            Refusal::ScheduleCycle { path } => return cycle(&path),
            Refusal::BatchClosed { state } => return closed(state),
            Refusal::HostOutcomesExpired => (Code::BatchClosed, HOSTS_UNKNOWN),
            Refusal::ChainUnderWay => (Code::Overlap, CHAIN_UNDER_WAY),
            Refusal::NotAMember { holder } => return not_a_member(&holder),
            Refusal::BatchNotFound => (Code::BatchNotFound, NO_BATCH),
            Refusal::TenantNotFound => (Code::TenantNotFound, NO_TENANT),
            Refusal::QueueNotFound => (Code::QueueNotFound, "the queue does not exist"),
            Refusal::ScheduleNotFound => (Code::ScheduleNotFound, "the schedule does not exist"),
            Refusal::CalendarNotFound => (Code::CalendarNotFound, "the calendar does not exist"),
            Refusal::CalendarInUse { schedules } => return calendar_in_use(schedules),
            Refusal::ExecutionNotFound => (Code::ExecutionNotFound, NO_EXECUTION),
            Refusal::IdConflict => (
                Code::IdConflict,
                "an execution with this execution_id already exists and has different content, or still holds a sequence; choose another id",
            ),
            Refusal::IdempotencyConflict => (
                Code::IdempotencyConflict,
                "the Idempotency-Key was already used with a different body; use a new key for a new request",
            ),
            Refusal::QueueNotAllowed => (
                Code::QueueNotAllowed,
                "the tenant is not in the queue's allowed_tenants; add it there or use another queue",
            ),
            Refusal::NotFinal => (Code::NotFinal, NOT_FINAL),
            Refusal::ScheduleCompleted => (
                Code::ScheduleCompleted,
                "the schedule is completed; give it a new rule with PUT",
            ),
            Refusal::Protected => (
                Code::Protected,
                "the tenant and the queue named \"default\" are built in and cannot be deleted",
            ),
            Refusal::NotDeadLettered { state } => return not_dead(state),
            Refusal::AlreadyFinal { state } => return already_final(state),
            Refusal::OperationNotFound => (Code::OperationNotFound, NO_OPERATION),
            Refusal::OperationEnded => (
                Code::OperationEnded,
                "the operation has already ended; start a new one",
            ),
            Refusal::Leased => (
                Code::ExecutionLeased,
                "a worker is running the execution; cancel it, or wait for the attempt to end",
            ),
        };
        Self::new(code, detail)
    }
}

fn not_a_member(holder: &ExecutionId) -> Error {
    let why = "has this id or unique key and is not in the batch, so the batch could not wait for it; use another key, or submit the job without the batch";
    blocked(Code::UniqueKeyHeld, holder, why)
}

fn cycle(path: &[ScheduleId]) -> Error {
    let names: Vec<&str> = path.iter().map(ScheduleId::as_str).collect();
    let detail = format!(
        "the schedules would form a cycle, each running after the next: {}; remove one of these from after_schedules",
        names.join(" -> ")
    );
    Error::new(Code::ScheduleCycle, detail)
}

fn closed(state: BatchState) -> Error {
    let detail = match state {
        BatchState::Running => {
            "the batch is sealed; create a new batch, or submit from one of its unfinished members, with that member's id in \
             added_by"
        }
        BatchState::Open | BatchState::Expired => {
            "the batch expired before it was sealed; create a new batch with a longer expires_after"
        }
        BatchState::Cancelled => "the batch was cancelled; create a new batch",
        BatchState::Succeeded | BatchState::Failed => {
            "the batch has already ended; create a new batch, or run its failed members again with `punctual batch retry`"
        }
    };
    Error::new(Code::BatchClosed, detail)
}

fn leader_changed() -> Error {
    let detail = "the leader changed and nothing was written; retry the request";
    Error::new(Code::NoLeader, detail)
}

fn exists(revision: Revision) -> Error {
    Error {
        current_revision: Some(revision),
        ..Error::new(
            Code::AlreadyExists,
            "an object with this name already exists; choose another name",
        )
    }
}

fn unknown_dependency(id: &ExecutionId) -> Error {
    let why =
        "is listed in \"after\" but does not exist or has passed its retention; submit it first";
    blocked(Code::DependencyNotFound, id, why)
}

fn overlaps(blocker: &ExecutionId) -> Error {
    let detail = "has not finished, and the schedule's overlap policy forbids concurrent runs; to run anyway, trigger with \
        \"overlap\": \"allow\"";
    blocked(Code::Overlap, blocker, detail)
}

fn unmet(id: &ExecutionId) -> Error {
    let why = "is listed in \"after\" but has not met run_if; replay that execution first, or wait if it is still open";
    blocked(Code::DependencyUnmet, id, why)
}

fn not_dead(state: ExecutionState) -> Error {
    let hint = match state.is_final() {
        true => "; to run it again anyway, replay it with `force`",
        false => "",
    };
    let state = state.as_str();
    let detail =
        format!("the execution is {state}; only dead letters can be replayed or discarded{hint}");
    Error::new(Code::NotDeadLettered, detail)
}

fn already_final(state: ExecutionState) -> Error {
    let detail = match state {
        ExecutionState::DeadLettered => "the execution is dead-lettered; replay it to run it again",
        _ => "the execution has already finished; submit a new one",
    };
    Error::new(Code::AlreadyFinal, detail)
}

fn contended() -> Error {
    let detail =
        "other requests kept changing the object, so nothing was changed; retry the request";
    Error::new(Code::Contended, detail).after(Millis::secs(1))
}

fn changed(current: Revision) -> Error {
    let detail = match current.is_none() {
        true => "the object does not exist".to_owned(),
        false => format!(
            "the object has changed and its revision is now \"{current}\"; read it again and retry"
        ),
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
        0 => "the queue is used by a schedule; move or delete the schedule first".to_owned(),
        n => format!("the queue has {n} open executions; wait for them to finish, or cancel them"),
    };
    Error::new(Code::QueueInUse, detail)
}

fn invited_host(queue: &str, is_unfiltered: bool) -> Error {
    let host = punctual_base::command_job::host_of(queue).unwrap_or(queue);
    let fix = match is_unfiltered {
        true => "name one queue in /filter/queue (--queue), or use an operator's token".to_owned(),
        false => {
            format!("use an operator's token, or ask an admin for a token with --for-queue {queue}")
        }
    };
    let detail = format!(
        "the request could affect jobs on the invited host {host}, which this token may not use; {fix}"
    );
    Error::new(Code::QueueNotAllowed, detail)
}

fn calendar_in_use(schedules: u64) -> Error {
    let detail = format!(
        "the calendar is used by schedules ({schedules}); remove it from their rules first"
    );
    Error::new(Code::CalendarInUse, detail)
}

/// The cluster's limit, for a quota of which each tenant has a share.
fn shared_limit(quota: Quota) -> Option<u64> {
    Some(match quota {
        Quota::Queues => limits::QUEUES_MAX.max,
        Quota::FollowedSchedules => limits::FOLLOWED_SCHEDULES.max,
        Quota::Resources => limits::RESOURCES.max,
        Quota::Keys => limits::KEYS.max,
        Quota::Throttles => limits::THROTTLES.max,
        Quota::Brakes => limits::BRAKES.max,
        Quota::Channels => limits::CHANNELS.max,
        Quota::Tokens => limits::TOKENS_MAX.max,
        _ => return None,
    })
}

const fn quota_code_and_scope(quota: Quota) -> (Code, &'static str) {
    match quota {
        Quota::OpenExecutions | Quota::Operations | Quota::Batches => {
            (Code::QuotaExceeded, "tenant")
        }
        Quota::QueuesInUse => (Code::TooManyRequests, "tenant"),
        Quota::MaxPending => (Code::QuotaExceeded, "queue"),
        Quota::Schedules | Quota::TenantCalendars => (Code::QuotaReached, "tenant"),
        Quota::IndexedLabels => (Code::QuotaReached, "tenant"),
        Quota::Dependents => (Code::QuotaReached, "execution"),
        Quota::BatchMembers => (Code::QuotaReached, "batch"),
        Quota::Followers => (Code::QuotaReached, "parent schedule"),
        Quota::ChainBackfill => (Code::QuotaReached, "chain"),
        Quota::Tenants
        | Quota::FollowedSchedules
        | Quota::Queues
        | Quota::Calendars
        | Quota::Channels
        | Quota::Keys
        | Quota::Resources
        | Quota::Policies
        | Quota::PausedKinds
        | Quota::Throttles
        | Quota::Tokens
        | Quota::Brakes => (Code::QuotaReached, "cluster"),
    }
}

fn quota_error(quota: Quota, limit: u64, current: u64) -> Error {
    let (code, scope) = quota_code_and_scope(quota);
    let name = quota.as_str();
    let (scope, detail) = match quota {
        Quota::Tokens if limit == limits::TOKENS_MINTED.max => (
            scope,
            format!(
                "the token has {current} derived tokens, and the limit is {limit}; revoke some or let them expire"
            ),
        ),
        Quota::IndexedLabels => (
            scope,
            "the indexes of labels that you removed earlier are still being deleted; try again when that has finished"
                .to_owned(),
        ),
        Quota::QueuesInUse => (
            scope,
            format!(
                "the tenant uses {current} queues, and its share of the memory allows {limit}; keep open jobs and \
                 schedules in fewer queues, or raise memory_limit"
            ),
        ),
        Quota::Batches if limit < limits::OPEN_BATCHES.max => (
            scope,
            format!("the tenant has {current} open batches, and its open_executions_max is {limit}; let some finish, or cancel them"),
        ),
        _ if shared_limit(quota).is_some_and(|all| limit < all) => (
            "tenant",
            format!(
                "the tenant's share of the cluster's {name} is {limit}, and {current} are in use (tenant_share in /v1/limits); \
                 delete some first"
            ),
        ),
        _ => (
            scope,
            format!("the limit is reached: {name} of the {scope} is {limit}; {current} are in use"),
        ),
    };
    Error {
        limit: Some(ReachedLimit {
            name: name.to_owned(),
            limit,
            current,
            scope,
        }),
        ..Error::new(code, detail)
    }
}
