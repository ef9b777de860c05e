//! Tests rescheduling waiting executions and ending delays early.

use super::*;
use crate::testkit::{LEASE, StateFixture, complete, fail, submission};
use punctual_base::ids::{ExecutionId, TenantId};
use punctual_base::time::Millis;
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::leases::RevokeCause;
use punctual_model::command::{Command, Expect};
use punctual_model::execution::{FinalReason, RELEASES_AT_ONCE_MAX};

fn reschedule(world: &mut StateFixture, id: &ExecutionId, due_at: Option<Timestamp>) -> Outcome {
    world.one(Command::Execution(ExecutionCommand::Reschedule(
        RescheduleExecution {
            due_offset: None,
            tenant: TenantId::default_tenant(),
            id: id.clone(),
            due_at,
            expect: Expect::Any,
        },
    )))
}

#[track_caller]
fn assert_written(outcome: &Outcome, wanted: Written) {
    assert!(
        matches!(outcome, Outcome::Written { written, .. } if *written == wanted),
        "{outcome:?}"
    );
}

#[test]
fn a_backoff_ends_early_and_spends_nothing() {
    let mut world = StateFixture::new();
    let id = world.plain();
    let granted = world.grant("w", &id);
    world.report("w", &granted.lease, fail());
    assert_eq!(world.must_open(&id).state, ExecutionState::BackingOff);
    assert_written(&reschedule(&mut world, &id, None), Written::Updated);
    let row = world.must_open(&id);
    assert_eq!(
        (row.state, row.attempts_started, row.next_attempt_at),
        (ExecutionState::Ready, 1, None)
    );
    assert_written(&reschedule(&mut world, &id, None), Written::Unchanged);
    let granted = world.grant("w", &id);
    assert_written(&reschedule(&mut world, &id, None), Written::Unchanged);
    assert_eq!(granted.lease.attempt, 2);
    // Reaching the original end of the backoff changes nothing.
    world.advance(Millis::secs(5));
    assert_eq!(world.process_due(), 0);
    world.report("w", &granted.lease, complete());
    let state = ExecutionState::Succeeded;
    let refused = Outcome::Refused(Refusal::AlreadyFinal { state });
    assert_eq!(reschedule(&mut world, &id, None), refused);
    assert_eq!(world.audits(), ["execution.retry_now"]);
}

#[test]
fn the_due_time_moves_both_ways_and_takes_the_start_deadline_along() {
    let mut world = StateFixture::new();
    let start = world.now;
    let at = |minutes| start.plus(Millis::minutes(minutes));
    let mut wanted = submission(at(10));
    wanted.template.timeouts.start = Some(Millis::minutes(1));
    let id = world.submit(wanted);
    assert_written(
        &reschedule(&mut world, &id, Some(at(10))),
        Written::Unchanged,
    );
    assert_written(&reschedule(&mut world, &id, Some(at(20))), Written::Updated);
    world.now = at(10);
    assert_eq!(world.process_due(), 0, "not yet");
    assert_written(&reschedule(&mut world, &id, Some(at(12))), Written::Updated);
    world.now = at(12);
    assert_eq!(world.process_due(), 1);
    assert_eq!(world.must_open(&id).state, ExecutionState::Ready);
    // A ready execution can be postponed too.
    assert_written(&reschedule(&mut world, &id, Some(at(30))), Written::Updated);
    world.now = at(14);
    assert_eq!(world.process_due(), 0, "its deadline has moved with it");
    world.now = at(31);
    assert_eq!(world.process_due(), 1);
    assert_eq!(world.process_due(), 1);
    assert_eq!(world.must_have_ended(&id).reason, FinalReason::StartTimeout);
}

#[test]
fn a_leased_execution_cannot_be_postponed() {
    let mut world = StateFixture::new();
    let id = world.plain();
    let granted = world.grant("w", &id);
    let later = world.now.plus(LEASE);
    assert_eq!(
        reschedule(&mut world, &id, Some(later)),
        Outcome::Refused(Refusal::Leased)
    );
    world.report("w", &granted.lease, fail());
    assert_written(&reschedule(&mut world, &id, Some(later)), Written::Updated);
    let row = world.must_open(&id);
    assert_eq!(
        (row.state, row.next_attempt_at),
        (ExecutionState::BackingOff, Some(later))
    );
}

/// Postponing a ready execution lets the next execution that waits for its concurrency key become ready.
#[test]
fn postponing_an_execution_promotes_the_next_of_its_key() {
    let mut world = StateFixture::new();
    world.put_key("k", Some(1));
    let mut wanted = submission(world.now);
    wanted.template.concurrency_key = Some("k".into());
    let running = world.submit(wanted.clone());
    let granted = world.grant("w", &running);
    let [first, second] = [(); 2].map(|()| world.submit(wanted.clone()));
    world.report("w", &granted.lease, complete());
    let parked = |world: &StateFixture| [&first, &second].map(|id| world.must_open(id).parked);
    assert_eq!(parked(&world), [false, true]);
    let later = world.now.plus(Millis::hours(1));
    assert_written(
        &reschedule(&mut world, &first, Some(later)),
        Written::Updated,
    );
    assert_eq!(parked(&world), [false, false]);
    world.grant("w", &second);
}

#[test]
fn one_that_backs_off_before_it_ever_started_gets_a_due_time_instead() {
    let mut world = StateFixture::new();
    let id = world.plain();
    for _ in 0..=RELEASES_AT_ONCE_MAX {
        let lease = world.grant("w", &id).lease;
        world.revoke(RevokeCause::Undelivered, &lease);
    }
    assert!(world.must_open(&id).next_attempt_at.is_some());
    let later = world.now.plus(Millis::hours(1));
    assert_written(&reschedule(&mut world, &id, Some(later)), Written::Updated);
    let row = world.must_open(&id);
    assert_eq!((row.due_at, row.next_attempt_at), (later, None));
}
