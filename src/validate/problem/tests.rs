//! Tests the content of error responses, and which errors are retryable.

use super::*;
use punctual_base::ids::ExecutionId;
use punctual_model::command::outcome::{Quota, Refusal};
use punctual_model::execution::ExecutionState;

#[test]
fn only_transient_errors_are_retryable() {
    let execution = || ExecutionId::new("e1").unwrap();
    let revision = Revision::new(7, 1);
    let quota = |quota| Refusal::QuotaExceeded {
        quota,
        limit: 5,
        current: 5,
    };
    let refusals = [
        (Refusal::NotInOffice, "no_leader", true),
        (Refusal::Superseded, "contended", true),
        (Refusal::TenantNotFound, "tenant_not_found", false),
        (Refusal::QueueNotFound, "queue_not_found", false),
        (Refusal::ScheduleNotFound, "schedule_not_found", false),
        (Refusal::ExecutionNotFound, "execution_not_found", false),
        (
            Refusal::RevisionMismatch { current: revision },
            "revision_mismatch",
            false,
        ),
        (Refusal::AlreadyExists { revision }, "already_exists", false),
        (Refusal::IdConflict, "id_conflict", false),
        (
            Refusal::UniqueKeyHeld {
                holder: execution(),
            },
            "unique_key_held",
            false,
        ),
        (Refusal::IdempotencyConflict, "idempotency_conflict", false),
        (
            Refusal::Overlap {
                blocker: execution(),
            },
            "overlap",
            false,
        ),
        (quota(Quota::OpenExecutions), "quota_exceeded", true),
        (quota(Quota::Schedules), "quota_reached", false),
        (Refusal::QueueNotAllowed, "queue_not_allowed", false),
        (Refusal::QueueInUse { open: 3 }, "queue_in_use", false),
        (Refusal::NotFinal, "not_final", false),
        (Refusal::ScheduleCompleted, "schedule_completed", false),
        (Refusal::Protected, "protected", false),
        (
            Refusal::NotDeadLettered {
                state: ExecutionState::Ready,
            },
            "not_dead_lettered",
            false,
        ),
        (
            Refusal::AlreadyFinal {
                state: ExecutionState::Succeeded,
            },
            "already_final",
            false,
        ),
        (Refusal::Leased, "execution_leased", true),
    ];
    for (refusal, code, retryable) in refusals {
        let text = format!("{refusal:?}");
        let error = Error::from(refusal).code;
        assert_eq!(
            (error.as_str(), error.retryable()),
            (code, retryable),
            "{text}"
        );
    }
}

#[test]
fn a_rejection_names_its_cause() {
    let overlap = Error::from(Refusal::UniqueKeyHeld {
        holder: ExecutionId::new("e1").unwrap(),
    });
    assert_eq!(overlap.code, Code::UniqueKeyHeld);
    assert_eq!(overlap.blocker.as_deref(), Some("e1"));
    let stale = Error::from(Refusal::RevisionMismatch {
        current: Revision::new(7, 1),
    });
    assert_eq!(stale.to_wire("r").current_revision.as_deref(), Some("7.1"));
    let quota = Error::from(Refusal::QuotaExceeded {
        quota: Quota::MaxPending,
        limit: 5,
        current: 5,
    });
    assert_eq!(
        (quota.code.status(), quota.retry_after_secs()),
        (429, Some(1))
    );
}

#[test]
fn codes_are_distinct_and_every_5xx_but_internal_says_when_to_retry() {
    let words: std::collections::BTreeSet<_> = Code::ALL.iter().map(|c| c.as_str()).collect();
    assert_eq!(words.len(), Code::ALL.len());
    for code in Code::ALL {
        let retry = Error::new(*code, "").retry_after_secs();
        if matches!(code.status(), 429 | 503) {
            assert!(code.retryable() && retry.is_some(), "{code:?}");
        }
    }
}

#[test]
fn a_share_is_reported_as_a_limit_of_the_tenant() {
    for (limit, scope) in [(9_000, "tenant"), (10_000, "cluster")] {
        let (quota, current) = (Quota::Queues, limit);
        let error = Error::from(Refusal::QuotaExceeded {
            quota,
            limit,
            current,
        });
        assert_eq!(error.to_wire("r").scope.as_deref(), Some(scope));
    }
}
