//! Tests executions with dependencies, whether these are met or not.

use super::*;
use crate::testkit::*;
use ExecutionState::{Cancelled, DeadLettered, Expired, Ready, Succeeded, Waiting};
use punctual_base::time::Millis;
use punctual_model::command::executions::{
    CancelMode, OnConflict, ReplayExecution, SubmitExecution, UniqueKey,
};
use punctual_model::command::outcome::Outcome;
use punctual_model::dependency::RunIf;

fn after(ids: &[&ExecutionId], run_if: RunIf, otherwise: Otherwise) -> SubmitExecution {
    let executions = ids.iter().copied().cloned().collect();
    SubmitExecution {
        after: Some(After {
            executions,
            run_if,
            otherwise,
        }),
        ..submission(START)
    }
}

fn after_success(id: &ExecutionId) -> SubmitExecution {
    after(&[id], RunIf::Succeeded, Otherwise::DeadLetter)
}

/// Submits an execution that [`end`] can bring to `state`.
fn submit_to_end_as(world: &mut StateFixture, state: ExecutionState) -> ExecutionId {
    let mut wanted = submission(world.now);
    wanted.template.retry.max_attempts = 1;
    wanted.template.timeouts.start = (state == Expired).then_some(Millis(1));
    world.submit(wanted)
}

fn end(world: &mut StateFixture, id: &ExecutionId, state: ExecutionState) {
    match state {
        Cancelled => drop(world.cancel(id, CancelMode::Now)),
        Expired => {
            world.advance(Millis(1));
            world.process_due();
        }
        // Simulate a worker crash: the lease expires without a report.
        DeadLettered => {
            let lease = world.grant("w", id).lease;
            world.advance(LEASE);
            world.expire(&lease);
        }
        _ => {
            let lease = world.grant("w", id).lease;
            world.report("w", &lease, complete());
        }
    }
    assert_eq!(world.must_have_ended(id).execution.state, state);
}

#[test]
fn each_condition_meets_each_end_before_and_after_the_submission() {
    for (state, runs) in [
        (Succeeded, [true, false, true]),
        (DeadLettered, [false, true, true]),
        (Expired, [false, true, true]),
        (Cancelled, [false, false, true]),
    ] {
        for (run_if, runs) in RunIf::ALL.iter().zip(runs) {
            let mut world = StateFixture::new();
            let (one, other) = (submit_to_end_as(&mut world, state), world.plain());
            let wanted = after(&[&one, &other], *run_if, Otherwise::Cancel);
            let early = world.submit(wanted.clone());
            end(&mut world, &one, state);
            assert_eq!(world.must_open(&early).state, Waiting);
            end(&mut world, &other, Succeeded);
            let late = world.submit(wanted);
            assert_eq!(
                world.process_due(),
                if runs { 0 } else { 2 },
                "{state:?} {run_if:?}"
            );
            for id in [early, late] {
                if runs {
                    assert_eq!(world.must_open(&id).state, Ready);
                } else {
                    let done = world.must_have_ended(&id);
                    assert_eq!(
                        (done.execution.state, done.reason),
                        (Cancelled, FinalReason::DependencyUnmet)
                    );
                }
            }
        }
    }
}

#[test]
fn it_is_due_when_the_last_has_ended_and_not_before_its_own_time() {
    let mut world = StateFixture::new();
    let first = world.plain();
    let mut hurried = after_success(&first);
    hurried.template.timeouts.start = Some(Millis::secs(1));
    let hurried = world.submit(hurried);
    let later = world.submit(SubmitExecution {
        due_at: minute(9),
        ..after_success(&first)
    });
    world.now = minute(5);
    end(&mut world, &first, Succeeded);
    assert_eq!(world.process_due(), 0);
    assert_eq!(world.grant("w", &hurried).execution.due_at, minute(5));
    world.now = minute(9);
    assert_eq!(world.process_due(), 1);
    assert_eq!(world.must_open(&later).state, Ready);
}

#[test]
fn a_failure_spreads_through_a_chain_one_link_at_a_time() {
    let mut world = StateFixture::new();
    let first = world.plain();
    let last = (0..20).fold(first.clone(), |id, _| world.submit(after_success(&id)));
    end(&mut world, &first, Cancelled);
    for _ in 0..20 {
        assert_eq!(world.process_due(), 1);
    }
    assert_eq!(world.must_have_ended(&last).execution.state, DeadLettered);
}

#[test]
fn nothing_waits_for_itself_or_for_the_one_that_it_replaces() {
    let mut world = StateFixture::new();
    let execution = ExecutionId::new("me").unwrap();
    let own = SubmitExecution {
        id: Some(execution.clone()),
        ..after_success(&execution)
    };
    assert_eq!(
        world.one(own.into()),
        Outcome::Refused(Refusal::DependencyNotFound { execution })
    );
    let unique = Some(UniqueKey {
        key: "u".into(),
        on_conflict: OnConflict::Replace,
        keep_latest: false,
        max_wait: None,
    });
    let holder = world.submit(SubmitExecution {
        unique: unique.clone(),
        ..submission(START)
    });
    let next = world.submit(SubmitExecution {
        unique,
        ..after_success(&holder)
    });
    assert_eq!(
        world.must_open(&next).dependency_status(),
        DependencyStatus::Unmet
    );
}

#[test]
fn dependents_are_limited_and_an_ended_one_frees_its_slot() {
    let mut world = StateFixture::new();
    let first = world.plain();
    let limit = limits::DEPENDENTS.max;
    let mut all: Vec<_> = (0..limit)
        .map(|_| world.submit(after_success(&first)))
        .collect();
    let full = Refusal::QuotaExceeded {
        quota: Quota::Dependents,
        limit,
        current: limit,
    };
    assert_eq!(
        world.one(after_success(&first).into()),
        Outcome::Refused(full)
    );
    end(&mut world, &all[3], Cancelled);
    all[3] = world.submit(after_success(&first));
    assert_eq!(world.must_open(&first).dependents.len(), all.len());
    end(&mut world, &first, Succeeded);
    assert!(all.iter().all(|id| world.must_open(id).state == Ready));
}

fn replay(world: &mut StateFixture, id: &ExecutionId, force: bool) -> Result<ExecutionId, Refusal> {
    let command = ReplayExecution {
        tenant: tenant_id("default"),
        id: id.clone(),
        force,
        traceparent: None,
    };
    match world.one(command.into()) {
        Outcome::Submitted { execution, .. } => Ok(execution),
        Outcome::Refused(why) => Err(why),
        other => panic!("{other:?}"),
    }
}

#[test]
fn replays_keep_the_order_unless_forced() {
    let mut world = StateFixture::new();
    let mut first = submit_to_end_as(&mut world, DeadLettered);
    let next = world.submit(after_success(&first));
    for _ in 0..2 {
        end(&mut world, &first, DeadLettered);
        world.process_due();
        let blocker = first.clone();
        assert_eq!(
            replay(&mut world, &next, false),
            Err(Refusal::DependencyUnmet { blocker })
        );
        first = replay(&mut world, &first, false).unwrap();
    }
    let again = replay(&mut world, &next, false).unwrap();
    let forced = replay(&mut world, &next, true).unwrap();
    assert_eq!(world.must_open(&again).state, Waiting);
    assert_eq!(world.must_open(&forced).state, Ready);
    end(&mut world, &first, Succeeded);
    assert_eq!(world.must_open(&again).state, Ready);
}

#[test]
fn verify_finds_a_dependent_missing_from_its_dependency() {
    use punctual_store::{StateStore, WriteBatch, value};
    let mut world = StateFixture::new();
    let first = world.plain();
    let row = value::encode(&world.must_open(&first)).unwrap();
    world.submit(after_success(&first));
    let mut damage = WriteBatch::default();
    damage.put(Family::Live, keys::execution(TENANT, &first), row);
    world.store.write(damage).unwrap();
    let report = crate::verify::verify(&world.store).unwrap();
    assert!(report.problems[0].what.contains("as a dependent"));
}
