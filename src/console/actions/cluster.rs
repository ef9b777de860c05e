//! Defines the console's actions on the whole cluster.

use super::{Action, FieldKind, REASON, UNTIL, action, field};

pub(super) const ACTIONS: &[Action] = &[
    action(
        "pauseCluster",
        "Pause everything",
        "The cluster is paused. No schedule fires and no execution starts.",
        &[REASON, UNTIL],
    ),
    action("resumeCluster", "Resume", "Resumed.", &[REASON]),
    action(
        "acknowledgeRestore",
        "Acknowledge the restore",
        "The restore was acknowledged.",
        &[],
    ),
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
    Action {
        is_grave: true,
        ..action(
            "continueRestore",
            "Continue",
            "The cluster continues.",
            &[
                field(
                    "/action",
                    "Missed runs and unfinished jobs",
                    "Skipped times can be backfilled later. Skipped jobs are cancelled.",
                    FieldKind::Choice(&["skip", "run"]),
                ),
                field(
                    "/except_schedules",
                    "Except these schedules",
                    "They get the other choice. Separate names with commas, and write TENANT/NAME for another tenant than default.",
                    FieldKind::List,
                ),
                field(
                    "/except_queues",
                    "Except these queues",
                    "Their jobs and schedules get the other choice.",
                    FieldKind::List,
                ),
                field(
                    "/keep_future_jobs",
                    "Keep future jobs",
                    "Never skip a delayed job that was not yet due at the restore.",
                    FieldKind::Boolean,
                ),
                REASON,
            ],
        )
    },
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
