//! Defines the console's actions on the whole cluster.

use super::{Action, REASON, UNTIL, action};

pub(super) const ACTIONS: &[Action] = &[
    action(
        "pauseCluster",
        "Pause everything",
        "The cluster is paused. No schedule fires and no execution starts.",
        &[REASON, UNTIL],
    ),
    action("resumeCluster", "Resume", "Resumed.", &[REASON]),
    action(
        "transferLeadership",
        "Transfer leadership",
        "Leadership transfer was requested.",
        &[],
    ),
    Action {
        is_grave: true,
        ..action("removeMember", "Remove", "Removed.", &[])
    },
    action(
        "acceptClock",
        "Accept the leader's clock",
        "The cluster now follows the leader's wall clock.",
        &[],
    ),
    action(
        "requestBackup",
        "Back up now",
        "The backup was requested. Its result will appear under Backups.",
        &[],
    ),
    action(
        "takeSnapshot",
        "Take a snapshot",
        "The snapshot was taken.",
        &[],
    ),
];
