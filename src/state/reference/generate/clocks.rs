//! Generates random clock corrections, and the commands that adjust schedules afterwards.

use super::TestRng;
use crate::reference::Model;
use punctual_model::command::Command;
use punctual_model::command::admin::CorrectClock;
use punctual_model::command::schedules::{Plan, RetimeSchedule};
use punctual_model::schedule::Planned;

/// Sometimes generates a clock correction, or a command that adjusts a schedule to one.
pub(super) fn command(model: &Model, dice: &mut TestRng) -> Option<Command> {
    if dice.once_in(30) {
        let offset = *dice.pick(&[0, 90_000, -90_000]);
        return Some(CorrectClock { offset }.into());
    }
    model.cluster.corrections.latest()?;
    let planned = model.schedules.values().nth(dice.below(6))?;
    let cursor = planned.status.cursor.shifted(*dice.pick(&[0, -120_000]));
    let at = cursor.shifted(*dice.pick(&[0, 60_000, 60_000]));
    let next = (!dice.once_in(5)).then_some(Planned {
        nominal_at: at,
        due_at: at,
    });
    let retime = RetimeSchedule {
        tenant: planned.row.tenant,
        id: planned.row.id.clone(),
        seen: planned.seen(),
        seen_next: planned.status.next,
        plan: Plan { cursor, next },
        shift: dice.maybe(|_| -120_000),
    };
    Some(retime.into())
}
