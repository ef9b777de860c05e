//! Generates random commands that record membership changes and scheduled backups.

use super::{Model, TestRng};
use punctual_model::cluster::BackupAttempt;
use punctual_model::command::Command;
use punctual_model::command::admin::{RecordBackup, RecordMembers};

pub(super) fn command(model: &Model, dice: &mut TestRng) -> Command {
    if dice.once_in(2) {
        let members = (1..4).filter_map(|node| dice.maybe(|dice| (node, dice.once_in(2))));
        let members = members.collect();
        return RecordMembers { members }.into();
    }
    let attempt = BackupAttempt {
        started_at: model.now,
        node: 1,
        name: "nightly".to_owned(),
        error: dice.maybe(|_| "the disk is full".to_owned()),
    };
    RecordBackup { attempt }.into()
}
