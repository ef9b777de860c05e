//! Tests bulk operations and their steps.

use super::*;
use crate::testkit::{
    StateFixture, TENANT, a_put, by_anyone, complete, create, fail, minute, plan, submission,
};
use punctual_base::ids::{ExecutionId, ScheduleId, TenantId};
use punctual_base::time::Millis;
use punctual_model::command::executions::{
    CancelExecution, CancelMode, DeleteExecution, ReplayExecution,
};
use punctual_model::command::operations::BackfillOccurrence;
use punctual_model::command::schedules::{DeleteSchedule, PauseSchedule};
use punctual_model::command::{Actor, Envelope, Expect};
use punctual_model::execution::{Cause, ExecutionState};
use punctual_model::operation::{OperationAction, OperationSpec, Selection};
use punctual_model::policy::Overlap;
use punctual_model::schedule::ScheduleState;
use punctual_model::tenant::TenantSpec;

fn begin_with(world: &mut StateFixture, action: OperationAction, canary: u32) -> OperationId {
    let create = CreateOperation {
        tenant: TenantId::default_tenant(),
        spec: OperationSpec {
            action,
            selection: Selection::default(),
            rate: 100,
            canary,
            max_failed: 50,
            mode: CancelMode::Request,
            range: None,
            ramp: Millis::ZERO,
            changes: None,
        },
        matched: 3,
        at_least: false,
    };
    let envelope = Envelope {
        actor: Actor::Named("ada".into()),
        reason: Some("the mail server is back".into()),
        ..by_anyone(create.into(), None)
    };
    match world.apply(vec![envelope]).pop() {
        Some(Outcome::Written { revision, .. }) => OperationId(revision),
        other => panic!("a creation answered {other:?}"),
    }
}

fn begin(world: &mut StateFixture, action: OperationAction) -> OperationId {
    begin_with(world, action, 0)
}

fn row(world: &StateFixture, id: OperationId) -> Operation {
    world.state.operations[&id].clone()
}

fn step(
    world: &mut StateFixture,
    id: OperationId,
    items: Vec<OperationItem>,
    is_last: bool,
) -> Outcome {
    let next = items.last().map(OperationItem::cursor);
    let command = StepOperation {
        operation: id,
        seen: row(world, id).steps,
        items,
        next: next.filter(|_| !is_last),
    };
    world.one(command.into())
}

fn steer(world: &mut StateFixture, operation: OperationId, to: Steer) -> Outcome {
    world.one(SteerOperation { operation, to }.into())
}

/// Creates a dead letter.
fn dead(world: &mut StateFixture) -> ExecutionId {
    let mut wanted = submission(world.now);
    wanted.template.retry.max_attempts = 1;
    let id = world.submit(wanted);
    let granted = world.grant("w", &id);
    world.report("w", &granted.lease, fail());
    id
}

fn replay(id: &ExecutionId) -> OperationItem {
    OperationItem::Replay(ReplayExecution {
        tenant: TenantId::default_tenant(),
        id: id.clone(),
        force: false,
        traceparent: None,
    })
}

fn again(world: &StateFixture, dead: &ExecutionId) -> ExecutionId {
    let done = world.must_have_ended(dead);
    done.replayed_as.expect("it was replayed")
}

#[test]
fn a_dead_letter_is_found_in_few_reads_and_its_neighbour_in_one() {
    let mut world = StateFixture::new();
    let letter = dead(&mut world);
    let find = |now, near: &[_]| {
        let mut reads = 0;
        let get = &mut |family, key: &[u8]| {
            reads += usize::from(family == punctual_store::Family::History);
            punctual_store::View::get(&world.store, family, key)
        };
        let found =
            crate::history::find_final(get, &world.state.cluster, now, near, TENANT, &letter);
        let (class, bucket, _) = found.expect("reads").expect("it is there");
        (reads, (class, bucket))
    };
    let (reads, place) = find(world.now, &[]);
    assert!(reads <= 3, "{reads}");
    let later = world.now.plus(Millis::days(60));
    assert_eq!(find(later, &[place]), (1, place));
    assert_eq!(find(later, &[(place.0, place.1 + 1)]).1, place);
}

#[test]
fn a_step_is_applied_once_as_the_operations_creator() {
    let mut world = StateFixture::new();
    let letters = [dead(&mut world), dead(&mut world)];
    let id = begin(&mut world, OperationAction::Replay);
    let first = StepOperation {
        operation: id,
        seen: 0,
        items: vec![replay(&letters[0])],
        next: Some(b"x".to_vec()),
    };
    assert_eq!(
        world.one(first.clone().into()),
        Outcome::Processed { done: 1 }
    );
    assert_eq!(
        world.one(first.into()),
        Outcome::Refused(Refusal::Superseded)
    );
    assert_eq!(row(&world, id).cursor, b"x");
    step(&mut world, id, vec![replay(&letters[1])], true);
    let ended = row(&world, id);
    assert_eq!((ended.done, ended.refused, ended.steps), (2, 0, 2));
    assert!(matches!(ended.state, OperationState::Done { .. }));
    let made = world.must_open(&again(&world, &letters[0]));
    assert_eq!((made.cause, made.operation), (Cause::Replay, Some(id)));
    assert_eq!(made.template.priority, 4, "live work goes first");
    let records = world.audits();
    let replays = records.iter().filter(|a| *a == "execution.replay");
    assert_eq!((replays.count(), records.len()), (2, 3));
    let caller = &world.state.operations[&id].by;
    assert_eq!(*caller, Actor::Named("ada".into()));
}

#[test]
fn temporary_rejections_are_retried_and_permanent_ones_counted() {
    let mut world = StateFixture::new();
    let letters = [dead(&mut world), dead(&mut world)];
    let open = world.plain();
    let spec = TenantSpec {
        open_executions_max: Some(2),
        ..TenantSpec::default()
    };
    world.put_tenant("default", spec, Expect::Any);
    let id = begin(&mut world, OperationAction::Replay);
    let items = vec![replay(&open), replay(&letters[0]), replay(&letters[1])];
    let outcome = step(&mut world, id, items, true);
    assert_eq!(outcome, Outcome::Processed { done: 2 });
    let held = row(&world, id);
    assert_eq!((held.done, held.refused), (1, 1));
    assert_eq!(held.cursor, letters[0].as_str().as_bytes());
    assert!(matches!(
        held.refusal,
        Some(Refusal::NotDeadLettered { .. })
    ));
    assert!(matches!(
        held.waits_for,
        Some(Refusal::QuotaExceeded { .. })
    ));
    assert_eq!(held.state, OperationState::Running);
    // A step that is still blocked for the same reason writes nothing.
    step(&mut world, id, vec![replay(&letters[1])], true);
    assert_eq!(row(&world, id), held);
    world.cancel(&open, CancelMode::Now);
    step(&mut world, id, vec![replay(&letters[1])], true);
    let done = row(&world, id);
    assert_eq!((done.done, done.waits_for), (2, None));
}

#[test]
fn it_pauses_itself_when_its_canaries_fail() {
    let mut world = StateFixture::new();
    let letters = [dead(&mut world), dead(&mut world), dead(&mut world)];
    let id = begin_with(&mut world, OperationAction::Replay, 2);
    assert_eq!(row(&world, id).remaining_capacity(), 2);
    let canaries = letters[..2].iter().map(replay).collect();
    step(&mut world, id, canaries, false);
    assert_eq!(
        row(&world, id).remaining_capacity(),
        0,
        "they are seen through first"
    );
    for dead in &letters[..2] {
        let granted = world.grant("w", &again(&world, dead));
        world.report("w", &granted.lease, fail());
    }
    let OperationState::Paused(pause) = row(&world, id).state else {
        panic!("it goes on");
    };
    assert_eq!(
        pause.reason.as_deref(),
        Some("2 of 2 executions failed"),
        "at their first attempt"
    );
    let refused = step(&mut world, id, vec![replay(&letters[2])], true);
    assert_eq!(refused, Outcome::Refused(Refusal::Superseded));
    steer(&mut world, id, Steer::Resume);
    assert_eq!(
        row(&world, id).remaining_capacity(),
        2,
        "it begins with canaries again"
    );
    step(&mut world, id, vec![replay(&letters[2])], true);
    let last = again(&world, &letters[2]);
    let granted = world.grant("w", &last);
    world.report("w", &granted.lease, complete());
    let counted = row(&world, id).executions;
    assert_eq!((counted.made, counted.tried, counted.failed), (3, 3, 2));
}

#[test]
fn it_is_paused_resumed_and_aborted_once() {
    let mut world = StateFixture::new();
    let id = begin(&mut world, OperationAction::Cancel);
    let did = |outcome| match outcome {
        Outcome::Written { written, .. } => Ok(written),
        Outcome::Refused(refusal) => Err(refusal),
        other => panic!("steering answered {other:?}"),
    };
    for (to, wanted) in [
        (Steer::Resume, Ok(Written::Unchanged)),
        (Steer::Pause, Ok(Written::Updated)),
        (Steer::Pause, Ok(Written::Unchanged)),
        (Steer::Resume, Ok(Written::Updated)),
        (Steer::Abort, Ok(Written::Updated)),
        (Steer::Abort, Ok(Written::Unchanged)),
        (Steer::Resume, Err(Refusal::OperationEnded)),
    ] {
        assert_eq!(did(steer(&mut world, id, to)), wanted, "{to:?}");
    }
    let none = OperationId::default();
    let refused = did(steer(&mut world, none, Steer::Abort));
    assert_eq!(refused, Err(Refusal::OperationNotFound));
}

#[test]
fn executions_are_cancelled_and_dead_letters_discarded() {
    let mut world = StateFixture::new();
    let (gone, changed, open) = (dead(&mut world), world.plain(), world.plain());
    let tenant = TenantId::default_tenant();
    let id = begin(&mut world, OperationAction::Cancel);
    let cancel = |id: &ExecutionId, expect| {
        OperationItem::Cancel(CancelExecution {
            tenant: tenant.clone(),
            id: id.clone(),
            mode: CancelMode::Request,
            expect,
        })
    };
    let discard = OperationItem::Discard(DeleteExecution {
        tenant: tenant.clone(),
        id: gone.clone(),
        dead_only: true,
    });
    let stale = Expect::Revision(punctual_base::ids::Revision::new(1, 1));
    let items = vec![cancel(&changed, stale), cancel(&open, Expect::Any), discard];
    step(&mut world, id, items, true);
    assert_eq!((row(&world, id).done, row(&world, id).refused), (2, 1));
    assert!(world.open(&changed).is_some() && world.ended(&gone).is_none());
    let cancelled = world.must_have_ended(&open).execution;
    assert_eq!(cancelled.state, ExecutionState::Cancelled);
    assert_eq!(cancelled.cancel.expect("a request").by, "ada");
}

#[test]
fn schedules_are_paused_and_deleted() {
    let mut world = StateFixture::new();
    world.put_seen(a_put("a"));
    world.put_seen(a_put("b"));
    let id = begin(&mut world, OperationAction::PauseSchedules);
    let name = |text: &str| ScheduleId::new(text).expect("a name");
    let (tenant, expect) = (TenantId::default_tenant(), Expect::Any);
    let pause = OperationItem::Pause(PauseSchedule {
        tenant: tenant.clone(),
        id: name("a"),
        expect,
        until: None,
    });
    let delete = OperationItem::Delete(DeleteSchedule {
        tenant,
        id: name("b"),
        expect,
        cancel_open: None,
    });
    step(&mut world, id, vec![pause, delete], true);
    let ScheduleState::Paused(pause) = world.status("a").state else {
        panic!("it is not paused");
    };
    assert_eq!(pause.reason.as_deref(), Some("the mail server is back"));
    assert_eq!(world.state.usage[&TENANT].schedules, 1);
}

#[test]
fn a_backfill_keeps_earlier_runs_and_obeys_the_overlap_policy() {
    let mut world = StateFixture::new();
    world.put_seen(a_put("s"));
    world.now = minute(1);
    let ran = world.fired(
        "s",
        vec![create(minute(1))],
        plan(minute(1), Some(minute(9))),
    )[0]
    .clone();
    let granted = world.grant("w", &ran);
    world.report("w", &granted.lease, complete());
    let incarnation = world.schedule("s").0.incarnation;
    let id = begin(&mut world, OperationAction::Backfill);
    let item = |at, overlap| {
        OperationItem::Backfill(BackfillOccurrence {
            tenant: TenantId::default_tenant(),
            id: ScheduleId::new("s").expect("a name"),
            incarnation,
            nominal_at: at,
            overlap,
            skip_succeeded: false,
        })
    };
    let alone = Some(Overlap::Skip);
    let items = vec![item(minute(0), alone), item(minute(1), alone)];
    assert_eq!(
        step(&mut world, id, items.clone(), true),
        Outcome::Processed { done: 1 }
    );
    let held = row(&world, id);
    assert!(matches!(held.waits_for, Some(Refusal::Overlap { .. })));
    let first = world.status("s").open[0].clone();
    let made = world.must_open(&first);
    let occurrence = made.occurrence.expect("of the schedule");
    assert_eq!(
        (made.cause, occurrence.nominal_at),
        (Cause::Backfill, Some(minute(0)))
    );
    let granted = world.grant("w", &first);
    world.report("w", &granted.lease, complete());
    step(&mut world, id, items[1..].to_vec(), true);
    let second = world.status("s").open[0].clone();
    let granted = world.grant("w", &second);
    world.report("w", &granted.lease, complete());
    let status = world.status("s");
    assert_eq!((status.succeeded, status.created_count), (3, 1));
    assert_eq!(status.cursor, minute(1), "the rule goes on where it was");
    // The occurrence history has both the regular run and the backfill of that minute.
    let rows = world.rows(punctual_store::Family::History, &[]);
    let occurrences = rows
        .keys()
        .filter(|key| key.get(9) == Some(&punctual_store::keys::OCCURRENCE));
    assert_eq!(occurrences.count(), 3);
}

#[test]
fn running_operations_are_limited_and_ended_ones_are_deleted() {
    let mut world = StateFixture::new();
    let all: Vec<_> = (0..UNDER_WAY_MAX)
        .map(|_| begin(&mut world, OperationAction::Cancel))
        .collect();
    let spec = row(&world, all[0]).spec;
    let one_more = CreateOperation {
        tenant: TenantId::default_tenant(),
        spec,
        matched: 0,
        at_least: false,
    };
    let refused = Refusal::QuotaExceeded {
        quota: Quota::Operations,
        limit: UNDER_WAY_MAX,
        current: UNDER_WAY_MAX,
    };
    assert_eq!(world.one(one_more.into()), Outcome::Refused(refused));
    steer(&mut world, all[0], Steer::Abort);
    world.advance(Millis(KEEP.0 - 1));
    begin(&mut world, OperationAction::Cancel);
    assert!(world.state.operations.contains_key(&all[0]));
    steer(&mut world, all[1], Steer::Abort);
    world.advance(Millis(1));
    begin(&mut world, OperationAction::Cancel);
    assert!(!world.state.operations.contains_key(&all[0]));
}
