//! Defines the console's actions on notification channels.

use super::schedule::text;
use super::{Action, FieldKind, FormField, MUTE_FOR, REASON, RedirectTarget, action, field};

const TYPES: &[&str] = &[
    "slack",
    "discord",
    "teams",
    "pagerduty",
    "ntfy",
    "email",
    "webhook",
];

const CHANNEL: &[FormField] = &[
    text("/channel", "Name", "For example ops."),
    field("/type", "Type", "", FieldKind::Choice(TYPES)),
    text("/key", "Key", ""),
    text("/url", "URL", ""),
    text("/from", "From", "").starts("Email"),
    field(
        "/to",
        "To",
        "Addresses separated by commas.",
        FieldKind::List,
    ),
    text("/username", "User name", ""),
    text("/password", "Password", "${NAME} inserts a secret."),
    field(
        "/log_lines",
        "Log lines",
        "How many of the job's last lines a message includes. 10 if empty.",
        FieldKind::Number,
    )
    .advanced("Messages"),
    field(
        "/response_body",
        "Response body",
        "Whether a message quotes the response of a failed HTTP job. It does by default.",
        FieldKind::Boolean,
    ),
    field(
        "/headers",
        "Headers",
        "One name: value per line.",
        FieldKind::Pairs(": "),
    )
    .starts("Webhook request"),
    field(
        "/body",
        "Body",
        "A JSON template, with placeholders such as {{title}} and {{text}}.",
        FieldKind::Json,
    ),
    text("/sign", "Signing secret", "The name of a stored secret."),
    REASON,
];

pub(super) const ACTIONS: &[Action] = &[
    Action {
        then: RedirectTarget::List("channels"),
        ..action(
            "putChannel",
            "New channel",
            "The channel was created. Test it, then switch on notifications about problems.",
            CHANNEL,
        )
    },
    action("muteChannel", "Mute", "Muted.", &[MUTE_FOR, REASON]),
    action("unmuteChannel", "Unmute", "Unmuted.", &[REASON]),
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
