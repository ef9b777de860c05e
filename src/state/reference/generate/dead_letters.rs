//! Generates random commands that limit and maintain dead letters, with valid and invalid references.

use super::{TestRng, queue};
use crate::reference::{HistoryRow, Model};
use punctual_base::ids::QueueNo;
use punctual_model::command::Command;
use punctual_model::command::admin::{DeadLetterRef, MaintainDeadLetters, PutDeadLetterLimit};

pub(in crate::reference) fn command(model: &Model, dice: &mut TestRng) -> Command {
    if dice.once_in(2) {
        let limit = PutDeadLetterLimit {
            queue: queue(dice),
            max: *dice.pick(&[None, Some(1), Some(1), Some(2)]),
        };
        return limit.into();
    }
    let mut command = MaintainDeadLetters {
        expired: Vec::from_iter(dice.maybe(|dice| (QueueNo(dice.small(5)), 3))),
        all_grouped: dice.once_in(4),
        ..MaintainDeadLetters::default()
    };
    for (key, record) in &model.history {
        let HistoryRow::Final(done) = record else {
            continue;
        };
        let bucket = u32::from_be_bytes(key[1..5].try_into().expect("four bytes"));
        let item = DeadLetterRef {
            tenant: done.execution.tenant,
            id: done.execution.id.clone(),
            class: key[0],
            bucket: bucket + u32::from(dice.once_in(8)),
        };
        match dice.below(3) {
            0 => command.over_limit.push((item, 1)),
            1 => command.ungrouped.push(item),
            _ => {}
        }
    }
    command.into()
}
