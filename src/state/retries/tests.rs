//! Tests the retry decision for each outcome of an attempt.

use super::*;
use crate::testkit::{START, template, worker_id};
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_model::execution::{CancelRequest, Cause, StoredPayload};

fn execution() -> Execution {
    Execution {
        due_offset: None,
        tenant: TenantNo(1),
        id: ExecutionId::new("e").unwrap(),
        chosen_id: false,
        occurrence: None,
        cause: Cause::Submitted,
        queue: QueueNo(1),
        template: template(),
        payload: StoredPayload::Inline,
        unique_key: None,
        traceparent: None,
        fingerprint: 0,
        created_at: START,
        due_at: START,
        state: ExecutionState::Ready,
        state_since: START,
        next_attempt_at: None,
        due_key: None,
        line_at: Some(START),
        parked: false,
        attempts_started: 0,
        lease_losses: 0,
        lease_losses_in_row: 0,
        releases: 0,
        started_at: None,
        progress: Vec::new(),
        cancel: None,
        replay_of: None,
        attempts: Vec::new(),
        revision: punctual_base::ids::Revision::default(),
        buffered: false,
        operation: None,
        awaited: None,
        dependents: Vec::new(),
        spared: 0,
        delivery_id: None,
        is_watched: false,
        is_suspect: false,
        sequence: None,
        links: None,
    }
}

fn lease(attempt: u32) -> Lease {
    Lease {
        tenant: TenantNo(1),
        execution: ExecutionId::new("e").unwrap(),
        queue: QueueNo(1),
        attempt,
        fencing_token: 9,
        worker: worker_id("w"),
        request_id: None,
        concurrency_key: None,
        granted_at: START,
        duration: Millis::secs(10),
        deadline_at: START.plus(Millis::secs(10)),
        attempt_deadline_at: None,
        total_deadline_at: None,
        confirm_by_at: None,
        cancel_requested: false,
        progress: Vec::new(),
        key_slots: None,
        overdue_at: None,
        suspicion: None,
        log: None,
    }
}

/// Ends attempt `attempts_started + 1` of `e` one second after it began.
fn after(e: &mut Execution, outcome: AttemptOutcome, wish: RetryHint) -> RetryDecision {
    let lease = lease(e.attempts_started + 1);
    count_attempt(e, &lease, outcome);
    next(e, outcome, wish, START.plus(Millis::secs(1)))
}

const POLICY: RetryHint = RetryHint::policy(u32::MAX / 2);

const fn backing_off(delay: Millis) -> RetryDecision {
    RetryDecision::Later {
        state: ExecutionState::BackingOff,
        delay,
    }
}

#[test]
fn each_end_of_an_attempt_leads_where_the_table_says() {
    use AttemptOutcome as O;
    let retry = backing_off(Millis::secs(1));
    let cases = [
        (
            O::Succeeded,
            RetryDecision::Final(ExecutionState::Succeeded, FinalReason::Completed),
            1,
            0,
        ),
        (O::Failed, retry, 1, 0),
        (O::LeaseExpired, retry, 1, 1),
        (O::StartUnconfirmed, RetryDecision::Ready, 0, 0),
        (O::Revoked, retry, 1, 1),
        (O::AttemptTimeout, retry, 1, 0),
        (O::TotalTimeout, dead(FinalReason::TotalTimeout), 1, 0),
        (
            O::Cancelled,
            RetryDecision::Final(ExecutionState::Cancelled, FinalReason::CancelRequested),
            1,
            0,
        ),
        (O::Released, RetryDecision::Ready, 0, 0),
        (O::Undelivered, RetryDecision::Ready, 0, 0),
    ];
    for (outcome, expected, spent, lost) in cases {
        let mut e = execution();
        assert_eq!(after(&mut e, outcome, POLICY), expected, "{outcome:?}");
        assert_eq!(e.attempts_started, spent, "attempts after {outcome:?}");
        assert_eq!(e.lease_losses, lost, "losses after {outcome:?}");
        let never_began = matches!(outcome, O::Undelivered | O::StartUnconfirmed);
        assert_eq!(
            e.started_at.is_none(),
            never_began,
            "start after {outcome:?}"
        );
    }
}

#[test]
fn after_a_request_to_cancel_only_success_is_not_cancelled() {
    use AttemptOutcome as O;
    for outcome in [
        O::Failed,
        O::Released,
        O::Undelivered,
        O::LeaseExpired,
        O::StartUnconfirmed,
        O::AttemptTimeout,
        O::TotalTimeout,
        O::Revoked,
    ] {
        let mut e = execution();
        e.cancel = Some(CancelRequest {
            at: START,
            by: "me".into(),
            reason: None,
        });
        let cancelled =
            RetryDecision::Final(ExecutionState::Cancelled, FinalReason::CancelRequested);
        assert_eq!(after(&mut e, outcome, POLICY), cancelled, "{outcome:?}");
        let completed = RetryDecision::Final(ExecutionState::Succeeded, FinalReason::Completed);
        assert_eq!(after(&mut e, O::Succeeded, POLICY), completed);
    }
}

#[test]
fn the_delay_grows_with_the_attempts_spent() {
    let mut e = execution();
    e.template.retry.max_attempts = 10;
    let mut delays = Vec::new();
    for _ in 0..8 {
        match after(&mut e, AttemptOutcome::Failed, POLICY) {
            RetryDecision::Later { delay, .. } => delays.push(delay.0 / 1_000),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60]);
}

#[test]
fn the_last_attempt_ends_as_a_dead_letter_whatever_ended_it() {
    use AttemptOutcome as O;
    for outcome in [O::Failed, O::LeaseExpired, O::AttemptTimeout, O::Revoked] {
        let mut e = execution();
        e.attempts_started = 2;
        assert_eq!(
            after(&mut e, outcome, POLICY),
            dead(FinalReason::AttemptsExhausted),
            "{outcome:?}"
        );
    }
    // A release does not use up the last attempt.
    let mut e = execution();
    e.attempts_started = 2;
    assert_eq!(
        after(&mut e, AttemptOutcome::Released, POLICY),
        RetryDecision::Ready
    );
}

#[test]
fn a_failure_marked_non_retryable_is_not_retried() {
    let mut e = execution();
    let wish = RetryHint {
        retryable: false,
        ..POLICY
    };
    let end = after(&mut e, AttemptOutcome::Failed, wish);
    assert_eq!(end, dead(FinalReason::NonRetryable));
}

#[test]
fn a_workers_own_delay_is_clamped_and_zero_means_at_once() {
    let mut e = execution();
    e.template.retry.max_attempts = 10;
    let mut wish = |ms| {
        let wish = RetryHint {
            retry_in: Some(Millis(ms)),
            ..POLICY
        };
        after(&mut e, AttemptOutcome::Failed, wish)
    };
    assert_eq!(wish(0), RetryDecision::Ready);
    assert_eq!(wish(1), backing_off(Millis(1)));
    assert_eq!(wish(u64::MAX), backing_off(Millis::minutes(1)));
}

#[test]
fn consecutive_lease_losses_dead_letter_and_a_report_resets_the_count() {
    use AttemptOutcome as O;
    let mut e = execution();
    e.template.retry.max_attempts = 100;
    e.template.retry.max_lease_losses = 3;
    for outcome in [
        O::LeaseExpired,
        O::LeaseExpired,
        O::Failed,
        O::Revoked,
        O::LeaseExpired,
    ] {
        let next = after(&mut e, outcome, POLICY);
        assert!(
            matches!(next, RetryDecision::Later { .. }),
            "{outcome:?}: {next:?}"
        );
    }
    let last = after(&mut e, O::LeaseExpired, POLICY);
    assert_eq!(last, dead(FinalReason::Poison));
    assert_eq!(e.lease_losses, 5);
}

#[test]
fn max_elapsed_only_forbids_a_new_attempt_later_than_it() {
    let mut e = execution();
    e.template.retry.max_elapsed = Some(Millis::secs(2));
    // The first attempt starts at 0 s and fails at 1 s. A retry at 2 s is allowed.
    let next = after(&mut e, AttemptOutcome::Failed, POLICY);
    assert_eq!(next, backing_off(Millis::secs(1)));
    // The second failure backs off for 2 s, and a retry at 3 s is too late.
    let next = after(&mut e, AttemptOutcome::Failed, POLICY);
    assert_eq!(next, dead(FinalReason::MaxElapsed));
}

#[test]
fn a_passed_total_time_out_forbids_everything_but_success() {
    use AttemptOutcome as O;
    for outcome in [O::Failed, O::LeaseExpired, O::Released] {
        let mut e = execution();
        e.template.timeouts.total = Some(Millis::secs(1));
        let end = after(&mut e, outcome, POLICY);
        assert_eq!(end, dead(FinalReason::TotalTimeout), "{outcome:?}");
    }
    let mut e = execution();
    e.template.timeouts.total = Some(Millis::secs(1));
    let end = after(&mut e, O::Succeeded, POLICY);
    assert!(matches!(
        end,
        RetryDecision::Final(ExecutionState::Succeeded, _)
    ));
}

#[test]
fn releases_and_unstarted_leases_never_use_an_attempt() {
    use AttemptOutcome as O;
    let waiting = |delay| RetryDecision::Later {
        state: ExecutionState::Waiting,
        delay,
    };
    for outcome in [O::Released, O::Undelivered, O::StartUnconfirmed] {
        let mut e = execution();
        for _ in 0..RELEASES_AT_ONCE_MAX {
            assert_eq!(
                after(&mut e, outcome, POLICY),
                RetryDecision::Ready,
                "{outcome:?}"
            );
        }
        // Further releases back off, to prevent a busy loop.
        assert_eq!(after(&mut e, outcome, POLICY), waiting(Millis::secs(1)));
        assert_eq!(after(&mut e, outcome, POLICY), waiting(Millis::secs(2)));
        let wish = RetryHint {
            delay: Millis::secs(30),
            ..POLICY
        };
        for _ in 0..1_000 {
            assert_eq!(after(&mut e, outcome, wish), waiting(Millis::secs(30)));
        }
        assert_eq!((e.attempts_started, e.lease_losses), (0, 0), "{outcome:?}");
    }
}

#[test]
fn a_delayed_release_waits_and_does_not_back_off() {
    let mut e = execution();
    let wish = RetryHint {
        delay: Millis::secs(9),
        ..POLICY
    };
    let next = after(&mut e, AttemptOutcome::Released, wish);
    assert_eq!(
        next,
        RetryDecision::Later {
            state: ExecutionState::Waiting,
            delay: Millis::secs(9)
        }
    );
}
