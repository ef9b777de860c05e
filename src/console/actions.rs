//! Defines the actions that the console offers, such as pausing a schedule.
//!
//! Each action names an API endpoint and the fields of its form. The path, required permissions and description come
//! from the API's route table.

mod batch;
mod channel;
mod cluster;
mod control;
mod schedule;

use self::schedule::{NEW_SCHEDULE, SCHEDULE, TRIGGER};
use crate::formatting::encoded;

/// An action that a user can start with a button and confirm in a form.
pub(crate) struct Action {
    /// The id of the API route that performs the action.
    pub(crate) call: &'static str,
    /// The button's label.
    pub(crate) verb: &'static str,
    /// The message shown after the action succeeds.
    pub(crate) done: &'static str,
    /// Whether the action is destructive and cannot be undone.
    pub(crate) is_grave: bool,
    pub(crate) source: InitialValues,
    /// Whether the form previews the result with a dry run first.
    pub(crate) is_tried: bool,
    pub(crate) fields: &'static [FormField],
    pub(crate) then: RedirectTarget,
}

/// The source of a form's initial values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InitialValues {
    /// Empty fields.
    Nothing,
    /// The current object, read from the route with this id. Only changed fields are sent.
    Present(&'static str),
    /// An earlier definition of a schedule, which will replace the current one.
    Generation,
}

/// The page to show after an action succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RedirectTarget {
    /// The page that the user came from.
    Back,
    /// The page of the execution that the API's response names.
    Execution,
    /// The page of the batch that the API's response names.
    Batch,
    /// The page of the schedule that the API's response names.
    Schedule,
    /// The page of the bulk operation that the API's response names.
    Operation,
    /// The page of the plan that the API's response names.
    Plan,
    /// After testing a notification channel: the previous page if the message was delivered. Otherwise the page of the
    /// message's execution, which shows the error.
    TestResult,
    /// One of the tenant's list pages, such as `schedules`. Used by actions that delete their object.
    List(&'static str),
}

pub(crate) struct FormField {
    /// Where the value goes in the API request: a JSON pointer into the body, or the name of a query parameter.
    pub(crate) place: &'static str,
    pub(crate) label: &'static str,
    pub(crate) hint: &'static str,
    pub(crate) kind: FieldKind,
    /// If this field starts a new section of the form, that section's heading. Otherwise empty.
    pub(crate) heading: &'static str,
    /// Whether the "Advanced" part of the form starts with this field. That part ends before the audit reason.
    pub(crate) starts_advanced: bool,
}

impl FormField {
    const fn advanced(self, heading: &'static str) -> Self {
        Self {
            heading,
            starts_advanced: true,
            ..self
        }
    }

    const fn starts(self, heading: &'static str) -> Self {
        Self { heading, ..self }
    }
}

/// The type of value that a form field accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    Text,
    /// Text of several lines.
    Lines,
    Number,
    Json,
    /// An object of strings, as one name and value per line with this separator.
    Pairs(&'static str),
    /// Values separated by commas.
    List,
    /// Notification events: checkboxes, and a text input for those that take a value.
    Events,
    /// One of the known hosts, or unset.
    Host,
    /// Names of notification channels. The form shows checkboxes, and also a text input if there are many channels.
    Channels,
    /// A date and time in the chosen time zone.
    Time,
    /// A time zone, or unset.
    Zone,
    /// True, false, or unset.
    Boolean,
    /// One of the listed values, or unset.
    Choice(&'static [&'static str]),
}

const fn field(
    place: &'static str,
    label: &'static str,
    hint: &'static str,
    kind: FieldKind,
) -> FormField {
    FormField {
        place,
        label,
        hint,
        kind,
        heading: "",
        starts_advanced: false,
    }
}

const REASON: FormField = field(
    "reason",
    "Reason",
    "Recorded in the audit log.",
    FieldKind::Text,
);
const UNTIL: FormField = field(
    "/until",
    "Pause until",
    "For example 2027-03-01 09:00. If empty, it stays paused until it is resumed.",
    FieldKind::Time,
);
const MUTE_FOR: FormField = field(
    "/duration",
    "Mute for",
    "For example 2h or 3d. The mute then ends by itself.",
    FieldKind::Text,
);
const PAYLOAD: FormField = field(
    "/payload",
    "Payload",
    "JSON that is passed to the worker.",
    FieldKind::Json,
);
const LABELS: FormField = field(
    "/labels",
    "Labels",
    "One name=value per line.",
    FieldKind::Pairs("="),
);
const ATTEMPTS: FormField = field(
    "/retry/max_attempts",
    "Maximum attempts",
    "The first attempt counts too.",
    FieldKind::Number,
);
const QUEUE: FormField = field(
    "/queue",
    "Queue",
    "Created automatically if it does not exist.",
    FieldKind::Text,
);
const PRIORITY: FormField = field(
    "/priority",
    "Priority",
    "From 0 (lowest) to 9 (highest).",
    FieldKind::Number,
);
const MAX_LEASED: FormField = field(
    "/max_leased",
    "Maximum running",
    "Executions beyond this number wait. No limit if empty.",
    FieldKind::Number,
);
const DELAY: FormField = field(
    "/delay",
    "Delay",
    "For example 10m. No delay if empty.",
    FieldKind::Text,
);

const CANCEL_MODE: FormField = field(
    "/mode",
    "If an execution is running",
    "By default, the worker is asked to stop the job, and the execution ends once it has stopped.",
    FieldKind::Choice(&["request", "now"]),
);

const fn action(
    call: &'static str,
    verb: &'static str,
    done: &'static str,
    fields: &'static [FormField],
) -> Action {
    Action {
        call,
        verb,
        done,
        is_grave: false,
        source: InitialValues::Nothing,
        is_tried: false,
        fields,
        then: RedirectTarget::Back,
    }
}

const RATE: FormField = field(
    "/rate",
    "Maximum items per second",
    "A lower rate leaves more capacity for other jobs.",
    FieldKind::Number,
);
const CANARY: FormField = field(
    "/canary",
    "Trial executions",
    "When replaying or backfilling, run this many first. The rest start after these have been attempted.",
    FieldKind::Number,
);
const MAX_FAILED: FormField = field(
    "/max_failed",
    "Failure limit in percent",
    "The operation pauses if more than this percentage of its executions fail their first attempt.",
    FieldKind::Number,
);

const ACTIONS: &[Action] = &[
    Action {
        is_tried: true,
        then: RedirectTarget::Schedule,
        ..action("createSchedule", "New schedule", "Created.", NEW_SCHEDULE)
    },
    Action {
        source: InitialValues::Present("getSchedule"),
        is_tried: true,
        then: RedirectTarget::Schedule,
        ..action("patchSchedule", "Edit", "Saved.", SCHEDULE)
    },
    Action {
        source: InitialValues::Generation,
        is_tried: true,
        then: RedirectTarget::Schedule,
        ..action(
            "putSchedule",
            "Restore",
            "The earlier version was restored.",
            SCHEDULE,
        )
    },
    action(
        "acknowledgeProblem",
        "Acknowledge",
        "Acknowledged.",
        &[REASON],
    ),
    action(
        "rerunProblem",
        "Rerun",
        "The rerun has started. It repeats the problem's lost work.",
        &[REASON],
    ),
    action(
        "acknowledgeProblems",
        "Acknowledge many",
        "Acknowledged the matching problems, up to 1,000.",
        &[
            field(
                "/queue",
                "Queue",
                "Only problems whose jobs are all in this queue.",
                FieldKind::Text,
            ),
            field(
                "/cause",
                "Cause",
                "For example failed or missed_host.",
                FieldKind::Text,
            ),
            field(
                "/older_than",
                "Older than",
                "Only problems that began at least this long ago, for example 30d.",
                FieldKind::Text,
            ),
            field(
                "/all",
                "All problems",
                "Choose true to acknowledge problems without a filter.",
                FieldKind::Boolean,
            ),
            REASON,
        ],
    ),
    action("muteSchedule", "Mute", "Muted.", &[MUTE_FOR, REASON]),
    action("unmuteSchedule", "Unmute", "Unmuted.", &[REASON]),
    action("pauseSchedule", "Pause", "Paused.", &[REASON, UNTIL]),
    action(
        "resumeSchedule",
        "Resume",
        "Resumed.",
        &[
            field(
                "/catch_up",
                "Catch up",
                "Choose which of the runs that were missed during the pause start now.",
                FieldKind::Choice(&["none", "latest", "all"]),
            ),
            REASON,
        ],
    ),
    Action {
        source: InitialValues::Present("getSchedule"),
        then: RedirectTarget::Execution,
        ..action(
            "triggerSchedule",
            "Run now",
            "The execution was created.",
            TRIGGER,
        )
    },
    Action {
        is_tried: true,
        then: RedirectTarget::Operation,
        ..action(
            "backfillSchedule",
            "Backfill",
            "The operation has started.",
            &[
                field(
                    "/from",
                    "From",
                    "Start of the range, for example 2027-03-01 00:00.",
                    FieldKind::Time,
                ),
                field(
                    "/to",
                    "To",
                    "End of the range (exclusive), which must be in the past.",
                    FieldKind::Time,
                ),
                field(
                    "/chain",
                    "Whole chain",
                    "If true, also run the schedules that follow this one, and any parent that has not succeeded for that time.",
                    FieldKind::Boolean,
                ),
                RATE,
                CANARY,
                MAX_FAILED,
                REASON,
            ],
        )
    },
    Action {
        is_tried: true,
        then: RedirectTarget::Operation,
        ..action(
            "createOperation",
            "Start operation",
            "The operation has started.",
            &[RATE, CANARY, MAX_FAILED, REASON],
        )
    },
    action("pauseOperation", "Pause", "Paused.", &[REASON]),
    action("resumeOperation", "Resume", "Resumed.", &[REASON]),
    Action {
        is_grave: true,
        ..action(
            "abortOperation",
            "Abort",
            "The operation was aborted. Changes that it already made are kept.",
            &[REASON],
        )
    },
    Action {
        is_grave: true,
        then: RedirectTarget::List("schedules"),
        ..action(
            "deleteSchedule",
            "Delete",
            "The schedule was deleted.",
            &[REASON],
        )
    },
    Action {
        then: RedirectTarget::Execution,
        ..action(
            "submitExecution",
            "New execution",
            "The execution was created.",
            &[
                field(
                    "/kind",
                    "Kind",
                    "The job type, which selects the handler in the worker.",
                    FieldKind::Text,
                ),
                QUEUE,
                PAYLOAD,
                LABELS,
                DELAY,
                ATTEMPTS,
                PRIORITY,
                REASON,
            ],
        )
    },
    Action {
        is_grave: true,
        ..action(
            "cancelExecution",
            "Stop the job",
            "Cancellation requested. A running execution stops when its worker receives the request.",
            &[CANCEL_MODE, REASON],
        )
    },
    action(
        "retryExecutionNow",
        "Retry now",
        "The execution is ready to run.",
        &[REASON],
    ),
    action(
        "rescheduleExecution",
        "Reschedule",
        "Rescheduled.",
        &[
            field(
                "/due_at",
                "New start time",
                "For example 2027-03-01 09:00. Enter either this or a delay.",
                FieldKind::Time,
            ),
            DELAY,
            REASON,
        ],
    ),
    Action {
        then: RedirectTarget::Execution,
        ..action(
            "replayExecution",
            "Replay",
            "Replayed. This is the new execution.",
            &[REASON],
        )
    },
    Action {
        is_grave: true,
        then: RedirectTarget::List("executions"),
        ..action(
            "deleteExecution",
            "Delete",
            "The execution was deleted.",
            &[REASON],
        )
    },
    action("pauseQueue", "Pause", "Paused.", &[REASON, UNTIL]),
    action("resumeKind", "Resume", "Resumed.", &[REASON]),
    action("resumeKey", "Resume", "Resumed.", &[REASON]),
    action("resumeQueue", "Resume", "Resumed.", &[REASON]),
    Action {
        source: InitialValues::Present("getQueue"),
        ..action(
            "putQueue",
            "Edit limits",
            "Saved.",
            &[
                MAX_LEASED,
                field(
                    "/max_pending",
                    "Maximum pending",
                    "When this many executions are waiting, new ones are rejected. No limit if empty.",
                    FieldKind::Number,
                ),
                field(
                    "/order",
                    "Order",
                    "The order in which executions start.",
                    FieldKind::Choice(&["fair_first", "priority_first"]),
                ),
                field(
                    "/fair_keys",
                    "Fair turns among keys",
                    "Concurrency keys take turns, so that one key's backlog does not delay the others.",
                    FieldKind::Boolean,
                ),
                field(
                    "/rate_per_key",
                    "Rate for each key",
                    r#"For example {"count": 10, "per": "1m"}. No limit if empty."#,
                    FieldKind::Json,
                ),
                REASON,
            ],
        )
    },
    action("pauseTenant", "Pause", "Paused.", &[REASON, UNTIL]),
    action("resumeTenant", "Resume", "Resumed.", &[REASON]),
    Action {
        source: InitialValues::Present("getTenant"),
        ..action(
            "putTenant",
            "Edit limits",
            "Saved.",
            &[
                field(
                    "/weight",
                    "Weight",
                    "The tenant's share of each queue, relative to other tenants.",
                    FieldKind::Number,
                ),
                MAX_LEASED,
                field(
                    "/schedules_max",
                    "Maximum schedules",
                    "No limit if empty.",
                    FieldKind::Number,
                ),
                field(
                    "/open_executions_max",
                    "Maximum unfinished executions",
                    "No limit if empty.",
                    FieldKind::Number,
                ),
                REASON,
            ],
        )
    },
    action(
        "drainWorker",
        "Drain",
        "The worker will take no new jobs.",
        &[],
    ),
    Action {
        is_grave: true,
        ..action(
            "signOffWorker",
            "Remove",
            "The worker was removed and its executions were requeued.",
            &[],
        )
    },
];

impl Action {
    /// Finds an action by its route id.
    pub(crate) fn named(call: &str) -> Option<&'static Self> {
        Self::all().find(|action| action.call == call)
    }

    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        ACTIONS
            .iter()
            .chain(cluster::ACTIONS)
            .chain(control::ACTIONS)
            .chain(channel::ACTIONS)
            .chain(batch::ACTIONS)
    }
}

/// The URL of an action's form. `named` identifies the target object, and `back` is the page to return to.
pub(crate) fn address(action: &Action, named: &[(&str, &str)], back: &str) -> String {
    let back = [("back", back)];
    let named = named.iter().chain(&back);
    let query: Vec<String> = named
        .map(|(name, value)| format!("{name}={}", encoded(value)))
        .collect();
    format!("/do/{}?{}", action.call, query.join("&"))
}
