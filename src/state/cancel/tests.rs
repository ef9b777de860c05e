//! Tests cancelling an execution in each of its states.

use super::*;
use crate::testkit::*;
use punctual_base::ids::{ExecutionId, TenantId};
use punctual_base::time::Millis;
use punctual_model::command::admin::{AdminCommand, PutKey};
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::outcome::{Effect, LostReason, ReportResult};
use punctual_model::command::{Command, Expect};

const fn cancel_outcome(what: CancelDid) -> Outcome {
    Outcome::Cancelled(what)
}

/// Makes one execution in each state that is not leased.
fn one_in_each_state(world: &mut StateFixture) -> Vec<(&'static str, ExecutionId)> {
    world.one(Command::Admin(AdminCommand::PutKey(PutKey {
        tenant: TenantId::default_tenant(),
        key: "k".into(),
        max_leased: Some(1),
        rate: None,
    })));
    let mut keyed = || {
        let mut submission = submission(world.now);
        submission.template.concurrency_key = Some("k".into());
        world.submit(submission)
    };
    let holder = keyed();
    world.grant("w9", &holder);
    let mut submission_k = submission(world.now);
    submission_k.template.concurrency_key = Some("k".into());
    let parked = world.submit(submission_k);
    let later = world.now.plus(Millis::hours(1));
    let waiting = world.submit(submission(later));
    let ready = world.plain();
    let backing_off = world.plain();
    let lease = world.grant("w8", &backing_off).lease;
    world.report("w8", &lease, fail());
    let released = world.plain();
    let lease = world.grant("w8", &released).lease;
    world.report("w8", &lease, release(Millis::secs(30)));
    vec![
        ("waiting", waiting),
        ("ready", ready),
        ("parked", parked),
        ("backing off", backing_off),
        ("released with a delay", released),
    ]
}

#[test]
fn whatever_is_not_leased_is_cancelled_at_once_and_never_granted() {
    for mode in [CancelMode::Request, CancelMode::Now] {
        let mut world = StateFixture::new();
        for (state, id) in one_in_each_state(&mut world) {
            assert_eq!(
                world.cancel(&id, mode),
                cancel_outcome(CancelDid::Cancelled),
                "{state}"
            );
            let done = world.must_have_ended(&id);
            assert_eq!(done.execution.state, ExecutionState::Cancelled, "{state}");
            assert_eq!(done.reason, FinalReason::CancelRequested, "{state}");
            assert!(done.execution.cancel.is_some(), "{state}");
            let again = cancel_outcome(CancelDid::AlreadyFinal(ExecutionState::Cancelled));
            assert_eq!(world.cancel(&id, mode), again, "{state}");
            let grant = world.grant_all("w1", &[&id]);
            let refused = punctual_model::command::outcome::GrantResult::Refused {
                tenant: TENANT,
                execution: id,
                why: punctual_model::command::outcome::GrantRefusal::NotReady,
            };
            assert_eq!(grant, [refused], "{state}");
        }
    }
}

#[test]
fn cancelling_a_leased_execution_is_requested_once() {
    let mut world = StateFixture::new();
    let id = world.plain();
    world.grant("w1", &id);
    assert_eq!(
        world.cancel(&id, CancelMode::Request),
        cancel_outcome(CancelDid::Requested)
    );
    let asked = world.must_open(&id).cancel.expect("it is on record");
    assert_eq!((asked.at, asked.by.as_str()), (world.now, "anonymous"));
    assert!(world.lease(&id).unwrap().cancel_requested);
    world.advance(Millis::secs(1));
    assert_eq!(
        world.cancel(&id, CancelMode::Request),
        cancel_outcome(CancelDid::Requested)
    );
    assert_eq!(
        world.must_open(&id).cancel,
        Some(asked),
        "the first request stays"
    );
    assert_eq!(
        world.audits(),
        ["execution.cancel"],
        "one record for one change"
    );
}

#[test]
fn mode_now_ends_the_lease_also_after_a_request() {
    for asked_before in [false, true] {
        let mut world = StateFixture::new();
        let id = world.plain();
        let lease = world.grant("w1", &id).lease;
        if asked_before {
            world.cancel(&id, CancelMode::Request);
        }
        assert_eq!(
            world.cancel(&id, CancelMode::Now),
            cancel_outcome(CancelDid::Cancelled)
        );
        assert_eq!(world.lease(&id), None);
        let done = world.must_have_ended(&id);
        assert_eq!(done.execution.state, ExecutionState::Cancelled);
        assert_eq!(
            done.execution.attempts[0].outcome,
            AttemptOutcome::Cancelled
        );
        let lost = ReportResult::LeaseLost {
            reason: LostReason::Cancelled,
        };
        for action in [renew(), complete(), fail()] {
            assert_eq!(world.report("w1", &lease, action), lost);
        }
    }
}

#[test]
fn a_finished_execution_is_unchanged() {
    let mut world = StateFixture::new();
    let id = world.plain();
    let lease = world.grant("w1", &id).lease;
    world.report("w1", &lease, complete());
    let before = world.must_have_ended(&id);
    let outcome = world.cancel(&id, CancelMode::Now);
    assert_eq!(
        outcome,
        cancel_outcome(CancelDid::AlreadyFinal(ExecutionState::Succeeded))
    );
    assert_eq!(world.must_have_ended(&id), before);
    assert!(world.audits().is_empty(), "nothing was changed");
}

#[test]
fn a_missing_execution_or_wrong_revision_is_rejected() {
    let mut world = StateFixture::new();
    let nobody = ExecutionId::new("nobody").unwrap();
    assert_eq!(
        world.cancel(&nobody, CancelMode::Now),
        Outcome::Refused(Refusal::ExecutionNotFound)
    );
    let id = world.plain();
    let current = world.must_open(&id).revision;
    let outcome = world.one(Command::Execution(ExecutionCommand::Cancel(
        CancelExecution {
            tenant: TenantId::default_tenant(),
            id,
            mode: CancelMode::Request,
            expect: Expect::Revision(punctual_base::ids::Revision::new(99, 0)),
        },
    )));
    let mismatch = Refusal::RevisionMismatch { current };
    assert_eq!(outcome, Outcome::Refused(mismatch));
}

#[test]
fn cancelling_removes_the_execution_from_the_leaders_memory() {
    let mut world = StateFixture::new();
    let ready = world.plain();
    world.cancel(&ready, CancelMode::Request);
    let withdrawn = |e: &Effect| matches!(e, Effect::WithdrawReady { .. });
    let announced = |e: &Effect| matches!(e, Effect::AnnounceFinal { .. });
    assert!(world.effects.iter().any(withdrawn));
    assert!(world.effects.iter().any(announced));
    let later = world.now.plus(Millis::secs(1));
    let waiting = world.submit(submission(later));
    world.cancel(&waiting, CancelMode::Request);
    let disarmed = |e: &Effect| matches!(e, Effect::DisarmDue(_));
    assert!(world.effects.iter().any(disarmed));
}
