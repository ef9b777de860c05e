//! Defines the console's actions on plans and on resources that manifests manage. Each button's URL contains the plan's
//! hash or the chosen action, so the user confirms exactly what the page showed.

use super::{Action, REASON, RedirectTarget, action};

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
    action(
        "applyPlan",
        "Apply",
        "The plan was submitted. Its progress is shown below.",
        &[REASON],
    ),
    action(
        "steerResource",
        "Confirm",
        "The request was recorded.",
        &[REASON],
    ),
    Action {
        then: RedirectTarget::Plan,
        ..action(
            "acceptDrift",
            "Accept",
            "This plan makes the provider's current job the desired state. Make the same change in the manifest, or the next apply will undo it.",
            &[REASON],
        )
    },
];
