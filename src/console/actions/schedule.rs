//! Defines the fields of the schedule form, in groups.

use super::{ATTEMPTS, FieldKind, FormField, LABELS, PAYLOAD, PRIORITY, REASON, field};

/// The fields for editing a schedule: all except the name, which cannot be changed.
pub(super) const SCHEDULE: &[FormField] = NEW_SCHEDULE.split_at(1).1;

pub(super) const fn text(
    place: &'static str,
    label: &'static str,
    hint: &'static str,
) -> FormField {
    field(place, label, hint, FieldKind::Text)
}

const SHELL: FormField = field(
    "/command/shell",
    "Shell command",
    "For example pg_dump shop > shop.sql.",
    FieldKind::Lines,
);
const ARGV: FormField = field(
    "/command/argv",
    "Argument list",
    "Runs a program without a shell, instead of a shell command. For example [\"ls\", \"-l\"].",
    FieldKind::Json,
);
const USER: FormField = text(
    "/command/user",
    "User",
    "For example postgres. The packaged worker needs one.",
);
const DIRECTORY: FormField = text(
    "/command/directory",
    "Directory",
    "The user's home directory if empty.",
);
const VARIABLES: FormField = field(
    "/command/env",
    "Variables",
    "One NAME=value per line. In double quotes, a value can have outer spaces and \\n.",
    FieldKind::Pairs("="),
);
const SECRETS: FormField = field(
    "/command/secrets",
    "Variables from secrets",
    "One NAME=secret per line. Each secret is a file on the worker's machine.",
    FieldKind::Pairs("="),
);
const STDIN: FormField = field("/command/stdin", "Standard input", "", FieldKind::Lines);

/// The fields of "Run now". The form shows only those for the schedule's type of job.
pub(super) const TRIGGER: &[FormField] = &[
    SHELL,
    ARGV,
    USER,
    DIRECTORY,
    VARIABLES,
    SECRETS,
    STDIN,
    field(
        "/payload",
        "Payload",
        "JSON that replaces the schedule's payload for this run.",
        FieldKind::Json,
    ),
    REASON,
];

pub(super) const NEW_SCHEDULE: &[FormField] = &[
    text(
        "/schedule_id",
        "Name",
        "For example nightly-report. Generated if empty.",
    ),
    SHELL.starts("Command"),
    field(
        "/command/host",
        "Host",
        "Without a host, a command worker of the queue runs it.",
        FieldKind::Host,
    ),
    USER,
    text(
        "/http/url",
        "URL",
        "A node sends the request, so no worker is needed.",
    )
    .starts("HTTP request"),
    text(
        "/http/method",
        "Method",
        "If empty: POST with a body, GET without.",
    ),
    text("/http/timeout", "Response timeout", "30s if empty."),
    field(
        "/http/headers",
        "Headers",
        "One name: value per line. ${NAME} inserts a secret.",
        FieldKind::Pairs(": "),
    ),
    field(
        "/http/body",
        "Body",
        "JSON. A string in double quotes is sent as plain text.",
        FieldKind::Json,
    ),
    text(
        "/kind",
        "Kind",
        "Selects the handler in the worker. Defaults to the schedule's name.",
    )
    .starts("Job for my workers"),
    PAYLOAD,
    text("/rule/cron", "Cron expression", "For example 30 9 * * MON-FRI.").starts("When"),
    text(
        "/rule/at",
        "One time only",
        "For example 2027-03-01 09:00, in the schedule's time zone.",
    ),
    text(
        "/rule/after_end",
        "Delay after the previous run",
        "For example 10m, counted from the end of the previous run.",
    ),
    field(
        "/rule/rrule",
        "Recurrence rule (RFC 5545)",
        "For example FREQ=MONTHLY;BYDAY=-1FR.",
        FieldKind::Lines,
    ),
    text("/rule/iso8601", "Repeating interval (ISO 8601)", "For example R5/2027-01-31T09:00:00Z/P1M."),
    text("/rule/every", "Exact interval", "For example 1h30m."),
    field(
        "/after_schedules",
        "Parent schedules",
        "Runs after these schedules. Names separated by commas.",
        FieldKind::List,
    ),
    field(
        "/run_if",
        "Run if",
        "By default, all parents must succeed.",
        FieldKind::Choice(&["succeeded", "failed", "ended"]),
    ),
    text(
        "/parents_within",
        "Parents within",
        "For example 1h: take the other parents' latest runs within this time of the first parent's. If empty, the times must be equal.",
    ),
    field(
        "/include_upstream",
        "Include upstream",
        "If true, \"failed\" and \"ended\" count all schedules upstream, and a skipped parent does not prevent the run.",
        FieldKind::Boolean,
    ),
    field("/rule/time_zone", "Time zone", "", FieldKind::Zone),
    text(
        "/queue",
        "Queue",
        "Optional. A command with a host uses that host's queue.",
    )
    .starts("Routing"),
    field(
        "/notify/channels",
        "Channels",
        "The chosen channels are notified when a run fails and when it recovers, unless you choose events under Advanced.",
        FieldKind::Channels,
    )
    .starts("Alerts"),
    DIRECTORY.advanced("More command settings"),
    VARIABLES,
    SECRETS,
    STDIN,
    ARGV,
    field("/description", "Description", "", FieldKind::Lines).starts("About the job"),
    LABELS,
    field(
        "/notify/on",
        "Events",
        "For example not_succeeded_within:26h, running_longer_than:1h.",
        FieldKind::Events,
    )
    .starts("More alert settings"),
    field(
        "/notify/after_failures",
        "Notify after failures",
        "Notify only after this many failures in a row. 1 if empty.",
        FieldKind::Number,
    ),
    text(
        "/notify/http/url",
        "Notification URL",
        "Receives a POST when a run fails.",
    ),
    field(
        "/requires",
        "Required worker labels",
        "One name=value per line. Only workers with these labels get the job.",
        FieldKind::Pairs("="),
    )
    .starts("Where to run"),
    field(
        "/each",
        "Run on",
        "By default, one worker runs the job. To run it once on every host, give each worker the label \"host\".",
        FieldKind::Choice(&["host"]),
    ),
    field(
        "/max_parallel",
        "Maximum hosts at a time",
        "How many hosts run the job at the same time. No limit if empty.",
        FieldKind::Number,
    ),
    field(
        "/max_failures",
        "Stop after failed hosts",
        "Once this many hosts have failed, the remaining hosts are skipped. No limit if empty.",
        FieldKind::Number,
    ),
    field(
        "/http/secrets",
        "Secrets to fill in",
        "A JSON list such as [\"api_key\"], or [] for none. Any other ${NAME} stays text.",
        FieldKind::Json,
    )
    .starts("More HTTP settings"),
    text(
        "/http/sign",
        "Signing secret",
        "The name of a stored secret. Requests are signed with it in the Standard Webhooks format.",
    ),
    field(
        "/http/expect",
        "Status codes that mean success",
        "For example 200, 404. If empty, 200 to 299.",
        FieldKind::List,
    ),
    field(
        "/http/retry_on",
        "Other status codes to retry",
        "408, 425, 429 and 500 to 599 are always retried.",
        FieldKind::List,
    ),
    field(
        "/http/require_complete_response",
        "Require a complete response",
        "If true, a response that breaks off or outlasts the timeout fails the attempt.",
        FieldKind::Boolean,
    ),
    ATTEMPTS.starts("Failures"),
    text(
        "/timeouts/attempt",
        "Attempt timeout",
        "For example 5m. No limit if empty.",
    ),
    text("/timeouts/start", "Start timeout", "A run expires if no worker starts it within this time. No limit if empty."),
    field(
        "/pause_after_failures",
        "Pause after failures",
        "Pause the schedule after this many failed runs in a row. Never if empty.",
        FieldKind::Number,
    ),
    field(
        "/misfire/policy",
        "Missed runs",
        "What to do with runs that were missed, for example during an outage.",
        FieldKind::Choice(&["skip", "fire_latest", "fire_all"]),
    )
    .starts("Policies"),
    field(
        "/overlap/policy",
        "Overlapping runs",
        "What to do with new runs while an earlier run has not finished.",
        FieldKind::Choice(&["allow", "skip", "buffer_one", "buffer", "cancel_running"]),
    ),
    field(
        "/long_history",
        "Long history",
        "If true, keeps each run and its log for 14 intervals, at most 400 days. True by default for a command.",
        FieldKind::Boolean,
    ),
    PRIORITY,
    text(
        "/concurrency_key",
        "Concurrency key",
        "Limits how many executions with this key run at the same time.",
    ),
    REASON,
];
