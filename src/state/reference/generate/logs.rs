//! Generates random commands that append to, limit and delete job logs, with valid and invalid references.

use super::{TestRng, jobs, queue};
use crate::logs::read::compress;
use crate::reference::Model;
use punctual_model::command::Command;
use punctual_model::command::leases::{ReportAction, ReportItem, ReportLeases};
use punctual_model::log::{DeleteLogs, PutLogLimit};

pub(in crate::reference) fn command(model: &Model, dice: &mut TestRng) -> Command {
    match dice.below(6) {
        0 => PutLogLimit {
            queue: queue(dice),
            max_bytes: *dice.pick(&[None, Some(0), Some(200), Some(200)]),
        }
        .into(),
        1 => {
            let mut logs: Vec<_> = model.logs.expiries.values().cloned().collect();
            for row in &mut logs {
                row.tokens.1 += u64::from(dice.once_in(8));
                row.place = row.place.filter(|_| !dice.once_in(8));
            }
            DeleteLogs { logs }.into()
        }
        _ => {
            let (_, lease, worker) = jobs::reference(model, dice);
            let mut offset = *dice.pick(&[0, 0, 150, 900]);
            let item = |_| {
                let chunk = compress(offset, &b"x".repeat(*dice.pick(&[0, 5, 70, 150])));
                offset = chunk.end() + *dice.pick(&[0, 0, 0, 30]);
                ReportItem {
                    lease: lease.clone(),
                    action: ReportAction::Log(chunk),
                }
            };
            let items = (0..4).map(item).collect();
            ReportLeases { worker, items }.into()
        }
    }
}
