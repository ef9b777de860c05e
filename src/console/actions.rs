//! Defines the actions that the console offers, such as pausing a schedule.
//!
//! Each action names an API endpoint and the fields of its form. The path, required permissions and description come
//! from the API's route table.

mod batch;
mod channel;
mod control;
mod schedule;

use self::schedule::{NEW_SCHEDULE, SCHEDULE};
use crate::show::encoded;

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
    pub(crate) source: Source,
    /// Whether the form previews the result with a dry run first.
    pub(crate) is_tried: bool,
    pub(crate) fields: &'static [Field],
    pub(crate) then: Then,
}

/// The source of a form's initial values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Empty fields.
    Nothing,
    /// The current object, read from the route with this id. Only changed fields are sent.
    Present(&'static str),
    /// An earlier definition of a schedule, which will replace the current one.
    Generation,
}

/// The page to show after an action succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    /// The page that the user came from.
    Back,
    /// The execution that the response names.
    Execution,
    /// The batch that the response names.
    Batch,
    /// The schedule that the response names.
    Schedule,
    /// The operation that the response names.
    Operation,
    /// The plan that the response names.
    Plan,
    /// The previous page if the test message was delivered. Otherwise the message's execution, which shows the error.
    TestResult,
    /// The tenant's list with this name, for actions that delete their object.
    List(&'static str),
}

pub(crate) struct Field {
    /// Where the value goes in the API request: a JSON pointer into the body, or the name of a query parameter.
    pub(crate) place: &'static str,
    pub(crate) label: &'static str,
    pub(crate) hint: &'static str,
    pub(crate) kind: Kind,
    /// The heading of the group that starts with this field; empty if it continues a group.
    pub(crate) heading: &'static str,
}

impl Field {
    const fn starts(self, heading: &'static str) -> Self {
        Self { heading, ..self }
    }
}

/// The type of value that a form field accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    /// Text of several lines.
    Lines,
    Number,
    Json,
    /// An object of strings, as one name and value per line with this separator.
    Pairs(&'static str),
    /// Values separated by commas.
    List,
    /// True, false, or nothing.
    Boolean,
    /// One of these words, or nothing.
    Choice(&'static [&'static str]),
}

const fn field(place: &'static str, label: &'static str, hint: &'static str, kind: Kind) -> Field {
    Field {
        place,
        label,
        hint,
        kind,
        heading: "",
    }
}

const REASON: Field = field("reason", "Reason", "Recorded in the audit log.", Kind::Text);
const UNTIL: Field = field(
    "/until",
    "Pause until",
    "For example 2027-03-01T09:00:00Z. If empty, it stays paused until it is resumed.",
    Kind::Text,
);
const PAYLOAD: Field = field(
    "/payload",
    "Payload",
    "JSON that is passed to the worker.",
    Kind::Json,
);
const LABELS: Field = field(
    "/labels",
    "Labels",
    "One name=value per line.",
    Kind::Pairs("="),
);
const ATTEMPTS: Field = field(
    "/retry/max_attempts",
    "Maximum attempts",
    "The first attempt counts too.",
    Kind::Number,
);
const QUEUE: Field = field(
    "/queue",
    "Queue",
    "Created automatically if it does not exist.",
    Kind::Text,
);
const PRIORITY: Field = field(
    "/priority",
    "Priority",
    "From 0 (lowest) to 9 (highest).",
    Kind::Number,
);
const MAX_LEASED: Field = field(
    "/max_leased",
    "Maximum running",
    "Executions beyond this number wait. No limit if empty.",
    Kind::Number,
);
const DELAY: Field = field(
    "/delay",
    "Delay",
    "For example 10m. No delay if empty.",
    Kind::Text,
);

const CANCEL_MODE: Field = field(
    "/mode",
    "If an execution is running",
    "By default, the worker is asked to stop the job, and the execution ends once it has stopped.",
    Kind::Choice(&["request", "now"]),
);

const fn action(
    call: &'static str,
    verb: &'static str,
    done: &'static str,
    fields: &'static [Field],
) -> Action {
    Action {
        call,
        verb,
        done,
        is_grave: false,
        source: Source::Nothing,
        is_tried: false,
        fields,
        then: Then::Back,
    }
}

const RATE: Field = field(
    "/rate",
    "Maximum items per second",
    "A lower rate leaves more capacity for other jobs.",
    Kind::Number,
);
const CANARY: Field = field(
    "/canary",
    "Trial executions",
    "When replaying or backfilling, run this many first. The rest start after these have been attempted.",
    Kind::Number,
);
const MAX_FAILED: Field = field(
    "/max_failed",
    "Failure limit in percent",
    "The operation pauses if more than this percentage of its executions fail their first attempt.",
    Kind::Number,
);

const ACTIONS: &[Action] = &[
    Action {
        is_tried: true,
        then: Then::Schedule,
        ..action("createSchedule", "New schedule", "Created.", NEW_SCHEDULE)
    },
    Action {
        source: Source::Present("getSchedule"),
        is_tried: true,
        then: Then::Schedule,
        ..action("patchSchedule", "Edit", "Saved.", SCHEDULE)
    },
    Action {
        source: Source::Generation,
        is_tried: true,
        then: Then::Schedule,
        ..action(
            "putSchedule",
            "Restore",
            "The earlier version was restored.",
            SCHEDULE,
        )
    },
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
                Kind::Choice(&["none", "latest", "all"]),
            ),
            REASON,
        ],
    ),
    Action {
        then: Then::Execution,
        ..action(
            "triggerSchedule",
            "Run now",
            "The execution was created.",
            &[
                field(
                    "/payload",
                    "Payload",
                    "JSON that replaces the schedule's payload for this run.",
                    Kind::Json,
                ),
                REASON,
            ],
        )
    },
    Action {
        is_tried: true,
        then: Then::Operation,
        ..action(
            "backfillSchedule",
            "Backfill",
            "The operation has started.",
            &[
                field(
                    "/from",
                    "From",
                    "Start of the range, for example 2027-03-01T00:00:00Z.",
                    Kind::Text,
                ),
                field(
                    "/to",
                    "To",
                    "End of the range (exclusive), which must be in the past.",
                    Kind::Text,
                ),
                field(
                    "/chain",
                    "Whole chain",
                    "If true, also run the schedules that follow this one, and any parent that has not succeeded for that time.",
                    Kind::Boolean,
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
        then: Then::Operation,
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
        then: Then::List("schedules"),
        ..action(
            "deleteSchedule",
            "Delete",
            "The schedule was deleted.",
            &[REASON],
        )
    },
    Action {
        then: Then::Execution,
        ..action(
            "submitExecution",
            "New execution",
            "The execution was created.",
            &[
                field(
                    "/kind",
                    "Kind",
                    "The job type, which selects the handler in the worker.",
                    Kind::Text,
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
            "Cancel",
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
                "For example 2027-03-01T09:00:00Z. Enter either this or a delay.",
                Kind::Text,
            ),
            DELAY,
            REASON,
        ],
    ),
    Action {
        then: Then::Execution,
        ..action(
            "replayExecution",
            "Replay",
            "Replayed. This is the new execution.",
            &[REASON],
        )
    },
    Action {
        is_grave: true,
        then: Then::List("executions"),
        ..action(
            "deleteExecution",
            "Delete",
            "The execution was deleted.",
            &[REASON],
        )
    },
    action("pauseQueue", "Pause", "Paused.", &[REASON, UNTIL]),
    action("resumeQueue", "Resume", "Resumed.", &[REASON]),
    Action {
        source: Source::Present("getQueue"),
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
                    Kind::Number,
                ),
                field(
                    "/order",
                    "Order",
                    "The order in which executions start.",
                    Kind::Choice(&["fair_first", "priority_first"]),
                ),
                REASON,
            ],
        )
    },
    action("pauseTenant", "Pause", "Paused.", &[REASON, UNTIL]),
    action("resumeTenant", "Resume", "Resumed.", &[REASON]),
    Action {
        source: Source::Present("getTenant"),
        ..action(
            "putTenant",
            "Edit limits",
            "Saved.",
            &[
                field(
                    "/weight",
                    "Weight",
                    "The tenant's share of each queue, relative to other tenants.",
                    Kind::Number,
                ),
                MAX_LEASED,
                field(
                    "/schedules_max",
                    "Maximum schedules",
                    "No limit if empty.",
                    Kind::Number,
                ),
                field(
                    "/open_executions_max",
                    "Maximum unfinished executions",
                    "No limit if empty.",
                    Kind::Number,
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
        "takeSnapshot",
        "Take a snapshot",
        "The snapshot was taken.",
        &[],
    ),
];

impl Action {
    /// Finds an action by its route id.
    pub(crate) fn named(call: &str) -> Option<&'static Self> {
        Self::all().find(|action| action.call == call)
    }

    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        ACTIONS
            .iter()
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
