//! Generates random commands for bulk operations, with valid and invalid steps.

use super::{TestRng, jobs, queue, schedules, tenant};
use crate::reference::Model;
use punctual_base::ids::{OperationId, Revision};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::executions::{CancelMode, ExecutionCommand};
use punctual_model::command::operations::{
    CreateOperation, OperationCommand, OperationItem, Steer, SteerOperation, StepOperation,
    UpdateSchedule,
};
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::operation::{
    BackfillRange, OperationAction, OperationSpec, ScheduleChanges, Selection,
};

pub(super) fn command(model: &Model, dice: &mut TestRng) -> OperationCommand {
    let all: Vec<_> = model.operations.values().collect();
    if all.is_empty() || dice.once_in(5) {
        return OperationCommand::Create(Box::new(create(dice)));
    }
    let known = dice.pick(&all);
    let operation = match dice.once_in(20) {
        true => OperationId(Revision::new(1, 1)),
        false => known.id,
    };
    if dice.once_in(4) {
        let to = *dice.pick(&[Steer::Pause, Steer::Resume, Steer::Resume, Steer::Abort]);
        return OperationCommand::Steer(SteerOperation { operation, to });
    }
    let items: Vec<_> = (0..dice.below(5)).map(|_| item(model, dice)).collect();
    let last = items.last().map(OperationItem::cursor);
    OperationCommand::Step(StepOperation {
        operation,
        seen: known.steps + u64::from(dice.once_in(9)),
        items,
        next: last.filter(|_| !dice.once_in(6)),
    })
}

fn create(dice: &mut TestRng) -> CreateOperation {
    let selection = Selection {
        queue: dice.maybe(|_| "q1".to_owned()),
        label: dice.maybe(|dice| ("team".to_owned(), dice.maybe(|_| "a".to_owned()))),
        ..Selection::default()
    };
    CreateOperation {
        tenant: tenant(dice),
        spec: OperationSpec {
            action: *dice.pick(OperationAction::ALL),
            selection,
            rate: *dice.pick(&[1, 200]),
            canary: *dice.pick(&[0, 1, 2]),
            max_failed: *dice.pick(&[0, 50, 100]),
            mode: *dice.pick(&[CancelMode::Request, CancelMode::Now]),
            range: dice.fork().maybe(|dice| BackfillRange {
                from: Timestamp::EPOCH,
                to: Timestamp::EPOCH.plus(Millis(60_000)),
                overlap: None,
                skip_succeeded: dice.once_in(2),
                chain: false,
            }),
            ramp: Millis(*dice.pick(&[0, 60_000])),
            changes: dice.maybe(|dice| ScheduleChanges {
                queue: dice.maybe(queue),
                priority: dice.maybe(|dice| *dice.pick(&[0, 9])),
                retry: dice.maybe(|dice| jobs::template(dice).retry),
                timeouts: dice.maybe(|dice| jobs::template(dice).timeouts),
                jitter: dice.fork().maybe(|dice| Millis(*dice.pick(&[0, 500]))),
                group: dice.fork().fork().maybe(schedules::schedule_group),
            }),
        },
        matched: dice.below(9) as u64,
        at_least: dice.once_in(3),
    }
}

/// Generates one item of a bulk operation from a random user command.
fn item(model: &Model, dice: &mut TestRng) -> OperationItem {
    loop {
        if dice.once_in(4) {
            return OperationItem::Backfill(schedules::backfill(model, dice));
        }
        if dice.once_in(4) {
            match schedules::command(model, dice) {
                ScheduleCommand::Put(c) => {
                    let (tenant, id, expect) = (c.tenant, c.id, c.expect);
                    let named = model.schedules.values().filter(|it| it.row.id == id);
                    let mut jittered: Vec<_> = named.filter_map(|it| it.status.next).collect();
                    for next in &mut jittered {
                        next.due_at = next.nominal_at.plus(Millis(250));
                    }
                    return OperationItem::Update(UpdateSchedule {
                        tenant,
                        id,
                        expect,
                        jittered,
                    });
                }
                ScheduleCommand::Pause(c) => return OperationItem::Pause(c),
                ScheduleCommand::Resume(c) => return OperationItem::Resume(c),
                ScheduleCommand::Delete(c) => return OperationItem::Delete(c),
                _ => {}
            }
        }
        match jobs::execution(model, dice) {
            ExecutionCommand::Replay(c) => return OperationItem::Replay(c),
            ExecutionCommand::Cancel(c) => return OperationItem::Cancel(c),
            ExecutionCommand::Delete(c) => return OperationItem::Discard(c),
            _ => {}
        }
    }
}
