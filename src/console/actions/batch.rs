//! Defines the console's actions on batches and hosts.

use super::{Action, CANCEL_MODE, REASON, RedirectTarget, action};

pub(super) const ACTIONS: &[Action] = &[
    action(
        "sealBatch",
        "Seal",
        "The batch is sealed. It ends when all of its executions have finished.",
        &[],
    ),
    Action {
        is_grave: true,
        ..action(
            "cancelBatch",
            "Cancel batch",
            "The batch's unfinished executions are being cancelled.",
            &[CANCEL_MODE, REASON],
        )
    },
    Action {
        then: RedirectTarget::Batch,
        ..action(
            "retryBatch",
            "Retry failures",
            "The failed executions are being retried.",
            &[REASON],
        )
    },
    Action {
        is_grave: true,
        ..action(
            "retireHost",
            "Retire",
            "The host was retired. It is added again if one of its workers is still running. An invited host is listed until its token is revoked.",
            &[REASON],
        )
    },
];
