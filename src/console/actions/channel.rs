//! Defines the console's actions on notification channels.

use super::{Action, REASON, RedirectTarget, action};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        then: RedirectTarget::TestResult,
        ..action(
            "testChannel",
            "Test",
            "The test message was delivered.",
            &[],
        )
    },
    Action {
        is_grave: true,
        ..action(
            "deleteChannel",
            "Delete",
            "The channel was deleted.",
            &[REASON],
        )
    },
];
