//! What people can do: the table.
//!
//! Each row is a call of the API with the fields that its form has. Path, rights, and what the call does come from the API's own
//! table of calls. Callers: buttons, and [`crate::form`].

mod control;

use crate::show::encoded;

/// Something to do.
pub(crate) struct Action {
    /// The call, by its id in the API's table.
    pub(crate) call: &'static str,
    /// On the button.
    pub(crate) verb: &'static str,
    /// What is said when it is done.
    pub(crate) done: &'static str,
    /// It ends something that does not come back.
    pub(crate) is_grave: bool,
    /// What the form begins with.
    pub(crate) source: Source,
    /// A dry run comes first.
    pub(crate) is_tried: bool,
    pub(crate) fields: &'static [Field],
    pub(crate) then: Then,
}

/// What a form begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Empty fields.
    Nothing,
    /// The object as it is, by the call that reads it. Only what was changed is sent.
    Present(&'static str),
    /// An earlier definition of a schedule, which takes the place of the present one.
    Generation,
}

/// Where it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    /// Where the visitor came from.
    Back,
    /// To the execution that the answer names.
    Execution,
    /// To the schedule that the answer names.
    Schedule,
    /// To the operation that the answer names.
    Operation,
    /// To the plan that the answer names.
    Plan,
    /// To a list of the tenant: the object is gone.
    List(&'static str),
}

/// A field of a form.
pub(crate) struct Field {
    /// Where its value goes: a JSON pointer into the body, or the name of a parameter of the address.
    pub(crate) place: &'static str,
    pub(crate) label: &'static str,
    pub(crate) hint: &'static str,
    pub(crate) kind: Kind,
}

/// What a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    /// Text of several lines.
    Lines,
    Number,
    Json,
    /// One of these words, or nothing.
    Choice(&'static [&'static str]),
}

const fn field(place: &'static str, label: &'static str, hint: &'static str, kind: Kind) -> Field {
    Field {
        place,
        label,
        hint,
        kind,
    }
}

const REASON: Field = field(
    "reason",
    "Why",
    "For the audit log, and for whoever wonders later.",
    Kind::Text,
);
const UNTIL: Field = field(
    "/until",
    "Until",
    "Such as 2027-03-01T09:00:00Z. Empty: until somebody resumes it.",
    Kind::Text,
);
const PAYLOAD: Field = field(
    "/payload",
    "Payload",
    "JSON, given to the worker.",
    Kind::Json,
);
const QUEUE: Field = field(
    "/queue",
    "Queue",
    "Comes into being when it is first named.",
    Kind::Text,
);
const PRIORITY: Field = field(
    "/priority",
    "Priority",
    "0 to 9; 9 goes first.",
    Kind::Number,
);
const MAX_LEASED: Field = field(
    "/max_leased",
    "Most at a time",
    "Live leases; the rest waits. Empty: no bound.",
    Kind::Number,
);
const DELAY: Field = field("/delay", "In", "Such as 10m. Empty: at once.", Kind::Text);

/// Those of a new one but its name.
const SCHEDULE: &[Field] = NEW_SCHEDULE.split_at(1).1;

const NEW_SCHEDULE: &[Field] = &[
    field(
        "/schedule_id",
        "Name",
        "Such as billing.close. Empty: one is made up.",
        Kind::Text,
    ),
    field("/description", "Description", "", Kind::Text),
    field(
        "/rule/cron",
        "Cron",
        "Such as 30 9 * * MON-FRI. Give one rule, and leave the others empty.",
        Kind::Text,
    ),
    field(
        "/rule/every",
        "Every",
        "Such as 15m, in elapsed time.",
        Kind::Text,
    ),
    field(
        "/rule/at",
        "Once, at",
        "An instant, or a local time such as 2027-03-01T09:00:00.",
        Kind::Text,
    ),
    field(
        "/rule/after_end",
        "After the last end",
        "Such as 10m after the last execution ended.",
        Kind::Text,
    ),
    field(
        "/rule/rrule",
        "RFC 5545 rule",
        "Such as FREQ=MONTHLY;BYDAY=-1FR.",
        Kind::Lines,
    ),
    field(
        "/rule/time_zone",
        "Time zone",
        "Such as Europe/Berlin. Empty: UTC.",
        Kind::Text,
    ),
    QUEUE,
    field(
        "/kind",
        "Kind",
        "The handler that a worker must have. Empty: the name of the schedule.",
        Kind::Text,
    ),
    PAYLOAD,
    PRIORITY,
    field(
        "/concurrency_key",
        "Concurrency key",
        "Limits how many with the same key run together.",
        Kind::Text,
    ),
    field(
        "/misfire/policy",
        "When it is late",
        "After an outage: which of the missed times run.",
        Kind::Choice(&["skip", "fire_latest", "fire_all"]),
    ),
    field(
        "/overlap/policy",
        "While one still runs",
        "What happens to the next one.",
        Kind::Choice(&["allow", "skip", "buffer_one", "buffer", "cancel_running"]),
    ),
    field(
        "/retry/max_attempts",
        "Attempts",
        "In all, the first one included.",
        Kind::Number,
    ),
    field(
        "/timeouts/attempt",
        "Time for an attempt",
        "Such as 5m. Empty: no bound.",
        Kind::Text,
    ),
    field(
        "/http/url",
        "URL to call",
        "Instead of kind and payload: a node calls it, and no worker is needed.",
        Kind::Text,
    ),
    field(
        "/notify/http/url",
        "When it fails, tell",
        "A URL to post to, such as an incoming webhook of Slack.",
        Kind::Text,
    ),
    field(
        "/pause_after_failures",
        "Pause after failures",
        "Final failures in a row. Empty: never.",
        Kind::Number,
    ),
    REASON,
];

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
    "At most a second",
    "So that other work is not held up.",
    Kind::Number,
);
const CANARY: Field = field(
    "/canary",
    "Try so many first",
    "The rest waits until each of them was tried.",
    Kind::Number,
);
const MAX_FAILED: Field = field(
    "/max_failed",
    "Stop when more fail than",
    "Percent, at their first attempt.",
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
            "Bring back",
            "It is as it was then.",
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
                "What runs of the times that the pause covered.",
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
            "Created. This is it.",
            &[
                field(
                    "/payload",
                    "Payload",
                    "JSON, instead of the schedule's own. Empty: that one.",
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
            "It has begun.",
            &[
                field(
                    "/from",
                    "From",
                    "The first time at the earliest, such as 2027-03-01T00:00:00Z.",
                    Kind::Text,
                ),
                field("/to", "To before", "In the past, too.", Kind::Text),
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
            "Begin",
            "It has begun.",
            &[RATE, CANARY, MAX_FAILED, REASON],
        )
    },
    action("pauseOperation", "Pause", "Paused.", &[REASON]),
    action("resumeOperation", "Resume", "It goes on.", &[REASON]),
    Action {
        is_grave: true,
        ..action(
            "abortOperation",
            "End it",
            "It has ended; what was done stays done.",
            &[REASON],
        )
    },
    Action {
        is_grave: true,
        then: Then::List("schedules"),
        ..action(
            "deleteSchedule",
            "Delete",
            "The schedule is gone.",
            &[REASON],
        )
    },
    Action {
        then: Then::Execution,
        ..action(
            "submitExecution",
            "New execution",
            "Created. This is it.",
            &[
                field(
                    "/kind",
                    "Kind",
                    "The handler that a worker must have.",
                    Kind::Text,
                ),
                QUEUE,
                PAYLOAD,
                DELAY,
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
            "It is cancelled, or its worker will be told.",
            &[
                field(
                    "/mode",
                    "If a worker has it",
                    "request: the worker is told, and ends it. now: its lease ends at once.",
                    Kind::Choice(&["request", "now"]),
                ),
                REASON,
            ],
        )
    },
    action(
        "retryExecutionNow",
        "Retry now",
        "It may run now.",
        &[REASON],
    ),
    action(
        "rescheduleExecution",
        "Reschedule",
        "It has another time.",
        &[
            field(
                "/due_at",
                "At",
                "Such as 2027-03-01T09:00:00Z. Or:",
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
            "It runs again. This is the new one.",
            &[REASON],
        )
    },
    Action {
        is_grave: true,
        then: Then::List("executions"),
        ..action(
            "deleteExecution",
            "Delete",
            "The execution is gone from history.",
            &[REASON],
        )
    },
    action("pauseQueue", "Pause", "Paused.", &[REASON, UNTIL]),
    action("resumeQueue", "Resume", "Resumed.", &[REASON]),
    Action {
        source: Source::Present("getQueue"),
        ..action(
            "putQueue",
            "Limits",
            "Saved.",
            &[
                MAX_LEASED,
                field(
                    "/max_pending",
                    "Most that wait",
                    "For one more, submitting is refused. Empty: no bound.",
                    Kind::Number,
                ),
                field(
                    "/order",
                    "Order",
                    "Who goes first: tenants by their share, or priorities.",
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
            "Limits",
            "Saved.",
            &[
                field(
                    "/weight",
                    "Weight",
                    "Its share of the leases in a queue, against others.",
                    Kind::Number,
                ),
                MAX_LEASED,
                field(
                    "/schedules_max",
                    "Most schedules",
                    "Empty: no bound.",
                    Kind::Number,
                ),
                field(
                    "/open_executions_max",
                    "Most open executions",
                    "Empty: no bound.",
                    Kind::Number,
                ),
                REASON,
            ],
        )
    },
    action("drainWorker", "Drain", "It is told to claim no more.", &[]),
    Action {
        is_grave: true,
        ..action(
            "signOffWorker",
            "Sign off",
            "Its leases are given back.",
            &[],
        )
    },
    action(
        "pauseCluster",
        "Pause everything",
        "Nothing fires or is granted now.",
        &[REASON, UNTIL],
    ),
    action("resumeCluster", "Resume", "Resumed.", &[REASON]),
    action(
        "transferLeadership",
        "Hand over leadership",
        "Another node was asked to lead.",
        &[],
    ),
    Action {
        is_grave: true,
        ..action("removeMember", "Remove", "Removed.", &[])
    },
    action(
        "acceptClock",
        "Accept the clock",
        "Time follows the leader's wall clock.",
        &[],
    ),
    action("takeSnapshot", "Take a snapshot", "Taken.", &[]),
];

impl Action {
    /// By its call.
    pub(crate) fn named(call: &str) -> Option<&'static Self> {
        Self::all().find(|action| action.call == call)
    }

    /// All of them.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        ACTIONS.iter().chain(control::ACTIONS)
    }
}

/// The page that asks for what the action needs, for the objects that `named` names. `back`: the page that the visitor is on.
pub(crate) fn address(action: &Action, named: &[(&str, &str)], back: &str) -> String {
    let back = [("back", back)];
    let named = named.iter().chain(&back);
    let query: Vec<String> = named
        .map(|(name, value)| format!("{name}={}", encoded(value)))
        .collect();
    format!("/do/{}?{}", action.call, query.join("&"))
}
