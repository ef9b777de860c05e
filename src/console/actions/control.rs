//! The rows of the table for plans and resources. Hash and action come with the button, so what is confirmed is what was shown.

use super::{Action, REASON, Then, action};

pub(super) const ACTIONS: &[Action] = &[
    action(
        "approvePlan",
        "Approve",
        "Your approval is recorded.",
        &[REASON],
    ),
    Action {
        is_grave: true,
        ..action("rejectPlan", "Reject", "Rejected.", &[REASON])
    },
    action("applyPlan", "Apply", "This is how far it got.", &[REASON]),
    action("steerResource", "Confirm", "It is recorded.", &[REASON]),
    Action {
        then: Then::Plan,
        ..action(
            "acceptDrift",
            "Accept",
            "This plan accepts it. Make the same change in the manifest, or the next apply undoes it.",
            &[REASON],
        )
    },
];
