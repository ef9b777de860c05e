"""The calls of the API and their types. Written by clients/generate: do not edit."""
# mypy: disable-error-code="no-any-return"

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal, Optional, TypedDict, Union
from urllib.parse import quote

if TYPE_CHECKING:
    from typing_extensions import NotRequired


# What happened in one minute, or in several together.
Activity = TypedDict("Activity", {
    "failed": "int",
    "from": "Instant | None",
    "lateness_p50_ms": "int",
    "lateness_p99_ms": "int",
    "skipped": "int",
    "started": "int",
    "succeeded": "int",
})


class AddMember(TypedDict):
    """Request body of `POST /v1/cluster/members`: an empty node joins."""

    api: str
    """Base URL of its API, such as `http://10.0.0.4:7070`."""
    node: int
    """Its `node_id`; never one that was used before."""
    peer: str
    """Host and port of its peer listener, such as `10.0.0.4:7170`."""
    voter: NotRequired[bool | None]
    """Make it a voter as soon as it has the log; `false`: it stays a learner."""


class AdvanceClock(TypedDict):
    """Request body of `POST /v1/dev/clock:advance`."""

    by: Span
    """How far to move the clock, at most 400 days. From 1ms to 400d."""
    until_idle: NotRequired[bool | None]
    """With `false` (default), the clock jumps, like an outage of that length. With `true`, it steps from one due time
    to the next and waits at each until all workers are idle. It does not wait for a worker that has been silent for
    a lease duration in real time. One request waits at most 50 s.
    """


class AppendLogs(TypedDict):
    """Request body of `leases:log`."""

    logs: list[LogItem]
    """The output, at most 1,000 items. Items of one lease must be in order."""
    worker_id: str
    """Id of the worker, as in its claims."""


class AppendLogsResult(TypedDict):
    """Response body of `leases:log`."""

    results: list[LogItemResult]
    """One result for each item, in request order."""
    retry_after_ms: int
    """Above 0 if a rate limit left some output unstored. Wait this long before the next append."""


class Approvers(TypedDict):
    """Who has to approve a plan."""

    allow_author: NotRequired[bool | None]
    """The plan's author may be one of them."""
    count: NotRequired[int | None]
    """Number of approvals required. Default: 1."""
    expires_after: NotRequired[Span | None]
    """From 1m to 7d."""
    group: NotRequired[list[str] | None]
    """Globs that match the approvers' token names. Default: every operator and admin. A derived token counts as its
    parent.
    """
    only_over_limits: NotRequired[bool | None]
    """Ask them only for plans over `max_changes`, `max_deletes` or `max_percent`, which are then not denied."""


class Attempt(TypedDict):
    """One attempt to run an execution, under one lease."""

    attempt: int
    """Number of the attempt, from 1. The number repeats after a lease that did not count as an attempt."""
    delay_ms: int | None
    """Delay before the attempt that follows; `null`: none follows."""
    ended_at: Instant | None
    """When it ended; `null`: under way."""
    error: Json
    """Error that the worker reported, at most 16 KiB."""
    fencing_token: int
    """Fencing token of its lease."""
    lease_expires_at: NotRequired[Instant | None]
    """When its lease ends unless it is renewed, for the attempt under way."""
    leased_at: Instant | None
    """When it was granted."""
    outcome: AttemptOutcome | None
    """How it ended; `null`: under way."""
    truncated: bool
    """Whether the error was truncated or omitted because of its size."""
    worker_id: str
    """Id of the worker that held the lease."""


# How an attempt ended.
AttemptOutcome = Literal[
    "succeeded",
    "failed",
    "released",
    "undelivered",
    "lease_expired",
    "start_unconfirmed",
    "attempt_timeout",
    "total_timeout",
    "cancelled",
    "revoked",
]


class Attribution(TypedDict):
    """Who did something."""

    at: Instant
    """When the action was taken."""
    by: str
    """Name of their token."""
    reason: str | None
    """The reason that the user gave."""


class AuditLink(TypedDict):
    """The audit records of one log entry, as a link of the hash chain."""

    hash: str | None
    """SHA-256 over `previous`, `link`, `log_index` and the records, in hexadecimal digits."""
    link: int | None
    """Its number, from 1; `null`: a record that is in no link, or only a problem."""
    log_index: int
    """The `X-Log-Index` of the write."""
    previous: str | None
    """Hash of the link before it."""
    problem: str | None
    """The integrity problem that the responding node found here; `null` if there is none."""
    records: list[LinkedRecord]
    """In the order in which they are hashed."""


class AuditRecord(TypedDict):
    """One change by a person, or by the server on a person's behalf."""

    action: str
    """What was done: object and verb, such as `schedule.pause`."""
    actor: str
    """Who: a name, `anonymous`, or `leader` for the server itself."""
    at: Instant
    """When it was done, on the cluster's clock."""
    detail: str | None
    """The provider's error, or the fields that a write replaced. `null` if the token cannot read payloads."""
    filter: str | None
    """For `operation.create`: the bulk operation's action and filter, such as `replay kind="mail"`. Otherwise `null`."""
    id: str
    """Name of the object."""
    log_index: int
    """The `X-Log-Index` of the write."""
    object: str
    """Kind of the object: the first half of `action`."""
    reason: str | None
    """Why, in their words; `null`: they gave none."""
    request_id: str | None
    """Id of the request, for support."""
    tenant: str | None
    """Owner of the object, or the tenant itself; `null`: it belongs to none."""


# Request body of `:backfill`: runs the nominal times of a schedule from `from` to before `to`. Times that already ran
# run again, unless the request has `skip_succeeded=true`.
Backfill = TypedDict("Backfill", {
    "canary": "NotRequired[int | None]",
    "from": "Instant",
    "max_failed": "NotRequired[int | None]",
    "overlap": "NotRequired[Overlap | None]",
    "ramp": "NotRequired[Span | None]",
    "rate": "NotRequired[int | None]",
    "reason": "NotRequired[str | None]",
    "to": "Instant",
})


class Backlog(TypedDict):
    """Open executions by state."""

    backing_off: int
    """Executions that wait for their next attempt."""
    leased: int
    """Executions that a worker has."""
    parked: int
    """Ready, but held back by a concurrency key."""
    ready: int
    """Executions that are due and are waiting for a worker, or are blocked by a pause, rate limit or other limit of
    their queue or tenant.
    """
    waiting: int
    """Executions that are due later."""


class BackupStatus(TypedDict):
    """Response body of `GET /v1/cluster/backup/status`."""

    age_ms: int | None
    """The age of that backup in milliseconds."""
    error: str | None
    """Why the latest attempt failed; `null` if it succeeded."""
    name: str | None
    """The name of that backup."""
    node: int | None
    """The node that took that backup."""
    scheduled: bool
    """Whether the responding node's configuration has a backup schedule."""
    succeeded_at: Instant | None
    """When the last good scheduled backup was taken; `null` if there is none."""


# What holds a step back.
BlockedBy = Literal["limit", "breaker", "connection", "window", "policy_recheck", "approval", "paused", "due_time"]


class Brake(TypedDict):
    """A circuit breaker. While most attempts fail, it lets only single probe attempts through and other executions wait."""

    max_failed: NotRequired[int | None]
    """The circuit breaker engages when more than this percentage of recent attempts failed."""
    mode: NotRequired[BrakeMode | None]
    """`automatic`: engages when attempts fail; `manual`: engaged until the mode is changed; `off`: disabled."""
    notify: NotRequired[Notify | None]
    """Notifications for `brake_engaged` and `brake_released`."""
    probe_every: NotRequired[Span | None]
    """From 1s to 1h."""
    ramp: NotRequired[Span | None]
    """From 0s to 1d."""
    status: NotRequired[BrakeStatus | None]
    """Set by the server; ignored in requests."""
    warnings: NotRequired[list[Warning]]
    """Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
    write, and only if there are any.
    """
    window: NotRequired[int | None]
    """Number of recent attempts to evaluate."""


# How a circuit breaker is controlled.
BrakeMode = Literal["automatic", "manual", "off"]

# The state of a circuit breaker.
BrakeState = Literal["released", "engaged", "opening"]


class BrakeStatus(TypedDict):
    """The current status of a circuit breaker."""

    failed: int
    """Number of failures among recent attempts. The count restarts when the state becomes `opening`."""
    name: str
    """Name of the object; `tenant/key` for a concurrency key."""
    rate: Rate | None
    """The current rate limit for leases; `null`: no limit."""
    scope: str
    """What it watches: `queue`, `kind` or `key`."""
    since: Instant | None
    """When it last engaged; `null`: it is released."""
    state: BrakeState
    """Whether the circuit breaker is released, engaged or opening."""


# Which occurrence is skipped when the buffer is full.
BufferDrop = Literal["newest", "oldest"]


class Calendar(TypedDict):
    """Local dates on which the schedules that name it do not fire. Dates override rules; including overrides excluding."""

    calendar: NotRequired[str | None]
    """Its name; in a request, that of the path."""
    description: NotRequired[str | None]
    """Free text for people."""
    exclude_dates: NotRequired[list[str] | None]
    """Single dates without occurrences, as `2026-12-24`."""
    exclude_rules: NotRequired[list[str] | None]
    """Days of every year: day, month and weekday as in cron (`25 DEC *`, `* * SAT,SUN`), or `easter+1`."""
    generation: NotRequired[int | None]
    """Counts the changes of its definition, from 1."""
    include_dates: NotRequired[list[str] | None]
    """Single dates that are not excluded, whatever the rest says."""
    include_rules: NotRequired[list[str] | None]
    """Exceptions from `exclude_rules`, written in the same way."""
    revision: NotRequired[str | None]
    """Its ETag; checked if a request has it."""
    status: NotRequired[CalendarStatus | None]
    """Set by the server; ignored in requests."""


class CalendarStatus(TypedDict):
    """How many schedules use a calendar, and whether its latest change has reached them all."""

    moves: Moves | None
    """In a dry run: the schedules whose times would change."""
    replanning: bool
    """Some of them may still show times of an earlier definition."""
    schedules: int
    """How many schedules name the calendar now."""
    updated_at: Instant
    """When this definition was written."""


class Cancel(TypedDict):
    """Request body of `:cancel`; optional."""

    mode: NotRequired[CancelMode | None]
    """What happens to an execution that is leased."""
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


# How a leased execution is cancelled.
CancelMode = Literal["request", "now"]


class CancelRequested(TypedDict):
    """A recorded request to cancel an execution."""

    at: Instant
    """When cancellation was requested."""
    by: str
    """Who asked: a name, or `anonymous`."""
    reason: str | None
    """The reason that the user gave."""


class CancelResult(TypedDict):
    """Response body of `:cancel`."""

    execution_id: str
    """Id of the execution."""
    outcome: Cancelled
    """The outcome of the cancel request."""
    state: ExecutionState
    """State of the execution now."""


# The outcome of a cancel request.
Cancelled = Literal["cancelled", "requested", "already_final"]

# Which occurrences missed during a pause run on resume.
CatchUp = Literal["none", "latest", "all"]

# Why an execution exists.
Cause = Literal["due", "catch_up", "backfill", "triggered", "submitted", "replay", "notification", "dependency"]

# What a plan does to one resource.
ChangeAction = Literal["create", "adopt", "update", "restore", "delete", "release"]


class ChangeWindow(TypedDict):
    """A recurring time in which changes may be applied."""

    cron: str
    """When it opens."""
    duration: Span
    """How long it stays open."""
    time_zone: NotRequired[str | None]
    """The time zone for `cron`. Default: UTC."""


# A named destination for a tenant's notifications. In `url`, `key`, `password`, `headers` and `body`, `${NAME}` is
# replaced by the secret of that name. Responses include those fields only if the token may see payloads.
Channel = TypedDict("Channel", {
    "body": "NotRequired[Json]",
    "channel": "NotRequired[str | None]",
    "from": "NotRequired[str | None]",
    "headers": "NotRequired[dict[str, str] | None]",
    "key": "NotRequired[str | None]",
    "log_lines": "NotRequired[int | None]",
    "password": "NotRequired[str | None]",
    "revision": "NotRequired[str | None]",
    "sign": "NotRequired[str | None]",
    "status": "NotRequired[ChannelStatus | None]",
    "to": "NotRequired[list[str] | None]",
    "type": "NotRequired[str | None]",
    "url": "NotRequired[str | None]",
    "username": "NotRequired[str | None]",
})


class ChannelStatus(TypedDict):
    """Whether a channel delivers."""

    delivered_at: Instant | None
    """When the channel last delivered a message."""
    error: str | None
    """The latest error, while deliveries fail."""
    failing_since: Instant | None
    """Since when deliveries fail. `null`: the latest attempt did not fail."""
    warnings: list[Warning]
    """Reasons why the node could not deliver with this definition, such as a missing secret. Empty in lists."""


class ChannelTest(TypedDict):
    """The result of sending a test message."""

    delivered: bool
    """Whether the service accepted the message."""
    error: str | None
    """Why the message was not delivered."""
    execution_id: str
    """The execution that sent the message."""


class ChildPlan(TypedDict):
    """Up to 1,000 changes of a larger plan."""

    applied_count: int
    """Those that are carried out."""
    change_count: int
    """Changes in it."""
    hash: str
    """SHA-256 of its changes; the parent's hash covers it."""


class Claim(TypedDict):
    """A worker's request for work. `worker_id` is required, and so is `queues` unless the path names a queue."""

    kinds: NotRequired[list[str] | None]
    """Kinds that the worker has handlers for, at most 256; `null` means all."""
    labels: NotRequired[dict[str, str] | None]
    """The worker's labels, matched against each execution's `requires`; at most 32. `ann,bob` matches either value, and
    `*` matches any.
    """
    lease_ms: NotRequired[int | None]
    """Length of each lease: 1 s to 24 h."""
    logs: NotRequired[list[LogItem]]
    """The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
    exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
    """
    max: NotRequired[int | None]
    """Maximum number of leases to return, up to 1,000."""
    max_bytes: NotRequired[int | None]
    """Maximum total payload size in bytes, up to 8 MiB. The first lease is returned whatever its size."""
    queues: NotRequired[list[str] | None]
    """Queues in order of preference, at most 32; `*` alone means every queue. Not allowed if the path names a queue."""
    reports: NotRequired[list[ReportItem]]
    """Reports on earlier leases, at most 1,000. Applied first, in the same log entry. Default: `[]`."""
    request_id: NotRequired[str | None]
    """At least 128 random bits as text. Repeating a claim with the same id within five minutes returns the same leases."""
    slots: NotRequired[int | None]
    """Maximum number of leases that the worker may hold in all; `null`: no limit."""
    start_confirmation_ms: NotRequired[int | None]
    """Time within which the worker must confirm the start by renewing the lease, 100 ms to 10 s. If it does not, the
    execution is released without using an attempt. With `null`, no confirmation is needed.
    """
    wait_ms: NotRequired[int | None]
    """How long to wait for work, at most 60,000. Keep it to a third of `lease_ms`: a lease counts from when the claim
    was sent.
    """
    worker_id: str
    """Unique per process start; 1 to 200 characters."""


class ClaimResult(TypedDict):
    """The response to a claim."""

    accepts_logs: bool
    """Whether the cluster stores logs. It does once all nodes are upgraded."""
    drain: bool
    """An operator is draining this worker: it should stop claiming, finish its work and sign off."""
    leases: list[Lease]
    """The granted leases; empty if no work became available in time."""
    poll_after_ms: int
    """How long to wait before the next claim."""
    replayed: bool
    """The leases are those of an earlier claim with the same `request_id`."""
    reports: list[ReportResult]
    """The results of the request's `reports`, in order."""
    server_time: Instant | None
    """The cluster's time when the response was created. Compare `deadline_at` with this, not with the worker's clock."""


class ClockNow(TypedDict):
    """Response body of `POST /v1/dev/clock:advance`."""

    left_ms: int
    """The part of `by` that remains if `until_idle` did not finish within one request. Send it as `by` in the next
    request.
    """
    now: Instant
    """What the clock shows now."""


class Cluster(TypedDict):
    """The cluster as the responding node sees it."""

    applied_index: int | None
    """Last index applied here."""
    clock: LeaderClock | None
    """The leader's clock, when this node leads."""
    committed_index: int | None
    """Last index known to be committed."""
    feature_level: int
    """The cluster's feature level. It rises automatically once every member supports a higher level, and never falls."""
    figures: list[Figure]
    """The leader's metrics, if this node is the leader."""
    in_office: bool | None
    """Whether the leader is ready to fire schedules and grant leases."""
    joint: bool
    """A change of members is under way."""
    last_log_index: int | None
    """Last index in this node's log."""
    leader: int | None
    """Id of the leader, as far as the node knows."""
    log_time: Instant | None
    """Time of the replicated state on this node; `null` until somebody uses the cluster."""
    members: list[Member]
    """The members of the cluster."""
    node: int
    """Id of the node that answered."""
    paused: Paused | None
    """The cluster's pause."""
    purged_index: int | None
    """Last index purged from the log."""
    quorum_ack_age_ms: int | None
    """Milliseconds since a majority last confirmed the leader (on the leader)."""
    snapshot_index: int | None
    """Last index of the snapshot kept for sending."""
    term: int
    """Raft term: grows with every election."""
    totals: ClusterLimits
    """Totals over all tenants."""
    tzdata: str | None
    """Zone data release used for planning."""
    version: str
    """The node's Punctual version."""


class ClusterLimits(TypedDict):
    """Totals over all tenants and queues."""

    leased: int
    """Leases that are live now."""
    open_executions: int
    """Executions that are not final."""
    queues: int
    """How many queues there are."""
    schedules: int
    """Schedules, completed ones too."""
    tenants: int
    """How many tenants there are."""


class CollectionSummary(TypedDict):
    """The health of one collection."""

    drift_age_ms: int
    """Age of the oldest drift that is not ignored."""
    resources: dict[str, int]
    """Number of resources by `health`. States without resources are omitted."""
    unfinished_plans: list[str]
    """Ids of the plans that are partly applied and have made no progress for 10 seconds."""


class CompleteItem(TypedDict):
    """One lease whose work is done, with its result."""

    attempt: int
    """The lease's attempt number."""
    execution_id: str
    """The lease's execution id."""
    fencing_token: int
    """The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes."""
    result: NotRequired[Json]
    """Kept with the execution; at most 64 KiB."""


class CompleteLeases(TypedDict):
    """Request body of `leases:complete`: work that is done."""

    leases: list[CompleteItem]
    """The completed leases, at most 1,000; each has its own result."""
    logs: NotRequired[list[LogItem]]
    """The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
    exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
    """
    worker_id: str
    """Id of the worker, as in its claims."""


class Concern(TypedDict):
    """A problem that needs attention."""

    condition: str
    """In one word: `failed`, `late`, `paused`, `behind`, `away`, `clock`, `disk`, `channel`, `awaiting_approval`, or a
    sync state.
    """
    count: int
    """How many executions, resources or plans it is about, where that is known; else 0."""
    detail: str
    """A human-readable description."""
    id: str
    """Name of the group, schedule, queue, operation, provider or channel; empty for the cluster itself."""
    object: ConcernObject
    """The kind of thing that `id` names."""
    tenant: str | None
    """The object's tenant; `null` for the cluster and for queues."""


# The subject of a `Concern`, most severe first.
ConcernObject = Literal["cluster", "dead_letters", "schedule", "queue", "operation", "resources", "provider", "plans"]


class ControlSummary(TypedDict):
    """Summary metrics of the control plane."""

    approval_age_ms: int
    """Age of the oldest of them."""
    awaiting_approval: int
    """Plans that wait for approval."""
    backlog: int
    """Operations whose step is due."""
    backlog_age_ms: int
    """How long the oldest of these steps has been due."""
    collections: dict[str, CollectionSummary]
    """The counts of each collection, by its name."""
    denials: dict[str, int]
    """Plans of the last hour that are denied, and operations that are, by rule."""
    drift_age_ms: int
    """Age of the oldest drift that is not ignored."""
    providers: list[ProviderInstance]
    """All providers."""
    resources: dict[str, int]
    """Managed resources by `sync`; every state is listed."""
    unknown_age_ms: int
    """Age of the oldest call whose outcome is unknown."""


class CreateOperation(TypedDict):
    """Request body that starts a bulk operation. Only `action` is required."""

    action: OperationAction
    """The action to perform. A `backfill` has its own endpoint, `…/schedules/{schedule}:backfill`."""
    canary: NotRequired[int | None]
    """Number of executions that `replay` creates first. It continues when each of them has been attempted."""
    filter: OperationFilter
    """Selects the objects to act on; `{}` selects all that the action applies to."""
    max_failed: NotRequired[int | None]
    """`replay` pauses itself when more than this percentage of its executions fail their first attempt; 100: never."""
    mode: NotRequired[CancelMode | None]
    """How `cancel` ends running executions."""
    ramp: NotRequired[Span | None]
    """From 0s to 1d."""
    rate: NotRequired[int | None]
    """Maximum number of items processed per second."""
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""
    set: NotRequired[ScheduleChanges | None]
    """What `update_schedules` changes."""
    tenant: NotRequired[str | None]
    """The tenant whose work is affected."""


class CreatePlan(TypedDict):
    """A request for the changes that would make a collection match its manifests."""

    adopt: NotRequired[bool | None]
    """Take over objects that exist and are not managed."""
    allow_mass_prune: NotRequired[bool | None]
    """Prune even without manifests, or more than half of the collection."""
    collection: str
    """Name of the set of manifests. A resource belongs to one collection."""
    hold: NotRequired[Span | None]
    """From 1m to 30d."""
    manifests: NotRequired[list[Manifest]]
    """In any order. Default: `[]`."""
    prune: NotRequired[bool | None]
    """Delete the resources of the collection that have no manifest."""
    source_ref: NotRequired[str | None]
    """Where the manifests came from, such as a commit. Not part of the hash."""
    unpin: NotRequired[bool | None]
    """Allow a version that was rolled back to be applied again."""


class CreateRollback(TypedDict):
    """Asks for a plan that goes back: exactly one of `plan` and `resource`."""

    plan: NotRequired[str | None]
    """Id or hash of the plan whose applied changes are undone."""
    resource: NotRequired[str | None]
    """One resource, such as `Schedule/billing/close-day`."""
    version: NotRequired[int | None]
    """The version of `resource` to go back to. Default: the previous one."""


class CreateToken(TypedDict):
    """Request body of `POST /v1/tokens` and of `:mint`."""

    collections: NotRequired[list[str] | None]
    """For a token with `tenants`: collections in which it can use plans and drift, by name or by a prefix ending in
    `*`. `null` means none, or the parent's collections.
    """
    expires_in: NotRequired[Span | None]
    """From 1s to 3650d."""
    payloads: NotRequired[bool | None]
    """Show payloads, results, progress and errors to its holder (default: no)."""
    providers: NotRequired[list[str] | None]
    """External providers that the token can use in those collections, in the same format."""
    queues: NotRequired[list[str] | None]
    """Queues that the token can access, in the same format as `tenants`."""
    roles: NotRequired[list[Role] | None]
    """The token's roles. For `:mint`, the default is the parent's roles."""
    tenants: NotRequired[list[str] | None]
    """Tenants that the token can access, by name or by a prefix ending in `*`; `null` means all, or the parent's tenants."""
    token: NotRequired[str | None]
    """The token's name. Optional for `:mint`, which generates a name that starts with the parent's name."""


# How two restricted day fields combine.
DayMatch = Literal["and", "or"]


class DeadLetterChoice(TypedDict):
    """Request body of `dead-letters:replay` and `:discard`: either `execution_ids` or `filter`."""

    execution_ids: NotRequired[list[str] | None]
    """Ids of dead letters, at most 1,000."""
    filter: NotRequired[OperationFilter | None]
    """Starts a bulk operation on all matching dead letters, at the default rate. Use `POST /v1/operations` to set
    another rate.
    """
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


class DeadLetterGroup(TypedDict):
    """A tenant's dead letters with a similar error: the same error type and the same first line, ignoring numbers, ids
    and quoted text.
    """

    count: int
    """Number of dead letters in the group."""
    error_type: str | None
    """The type of the last error, or how the last attempt ended; `null` if the token cannot read errors."""
    execution_id: str | None
    """Id of the latest one; `null`: it was discarded."""
    first_at: Instant | None
    """When the first of them ended."""
    group: str
    """The group's name, for the `group` parameter of list requests. The all-zero name collects dead letters for which
    no group could be added.
    """
    kind: str | None
    """Kind of the latest one."""
    last_at: Instant | None
    """When the latest of them ended."""
    message: str | None
    """The first line of the error, with `#` in place of words that contain a number and `…` in place of quoted text."""
    queue: str | None
    """The dead letters' queue; `null` for the all-zero group."""
    recent_count: int
    """Number of dead letters since `recent_since`."""
    recent_since: Instant | None
    """Start of the latest run of dead letters without a gap of more than an hour."""


class DeadLetterGroups(TypedDict):
    """Response body of `dead-letters/groups`: the largest groups first."""

    complete: bool
    """Whether all groups are listed, with complete counts."""
    items: list[DeadLetterGroup]
    """The groups, at most 1,000."""


class DeadLetterLimit(TypedDict):
    """A limit on the number of dead letters in a queue."""

    max: NotRequired[int | None]
    """Maximum number of dead letters that each tenant keeps in the queue. The leader checks about every 10 seconds and
    deletes the oldest ones over the limit. `null`: no limit.
    """


class DeadLetterResult(TypedDict):
    """The result for one dead letter."""

    execution_id: str
    """Id as it was sent."""
    replayed_as: str | None
    """Id of the replay; `null` after a discard, an error or a dry run."""
    result: ItemStatus
    """The HTTP status (201: replayed, 200: already replayed, 204: discarded), and the error if the item was rejected."""


class DeadLetterResults(TypedDict):
    """Response body of `dead-letters:replay` and `:discard`."""

    items: list[DeadLetterResult]
    """One for each id, in request order."""
    operation: Operation | None
    """The operation that was started for a filter."""


class DeadLetterStats(TypedDict):
    """A queue's dead letter limit, and how many dead letters of all tenants the server removed from the queue."""

    dropped: int
    """Dead letters removed because of `max`."""
    expired: int
    """Dead letters removed because their retention ended."""
    last_removed_at: Instant | None
    """When the server last removed one for either reason."""
    max: int | None
    """Maximum number of dead letters that each tenant keeps in the queue. `null`: no limit."""


# How a cron expression is read.
Dialect = Literal["unix", "quartz", "eventbridge"]


# A change that no plan made.
Drift = TypedDict("Drift", {
    "class": "DriftClass",
    "fields": "list[PlanField]",
    "kind": "DriftKind",
    "since": "Instant",
})


# What is done about drift.
DriftClass = Literal["automatic", "approval", "ignore", "quarantine"]

# How a job differs from its manifest.
DriftKind = Literal["modified", "disabled", "ineffective", "missing", "duplicate"]

# What happens to a local time that does not exist.
DstGap = Literal["run_after", "shift", "skip"]

# Which pass of a repeated local time fires.
DstOverlap = Literal["first", "second", "both"]


class ExchangeJwt(TypedDict):
    """Request body of `POST /v1/sso:exchange`."""

    jwt: NotRequired[str]
    """A signed JWT from an issuer that `oidc.machines` trusts."""


class Execution(TypedDict):
    """One run of a job, including its retries."""

    after: list[str]
    """Executions that must end first."""
    attempts: list[Attempt]
    """The first attempt and the latest others, oldest first; the last one may be under way."""
    attempts_started: int
    """Number of attempts used so far."""
    cancel: CancelRequested | None
    """Who asked for it to be cancelled, when and why."""
    cause: Cause
    """Why the execution was created, such as a schedule's occurrence or a submission."""
    concurrency_key: str | None
    """Limits how many executions with the same key run together in the tenant."""
    created_at: Instant | None
    """When it was created."""
    due_at: Instant | None
    """When the first attempt is due."""
    error_group: str | None
    """Identifies dead letters with a similar error. Pass it as the `group` parameter of a list request."""
    execution_id: str
    """Id, unique in the tenant."""
    final_reason: FinalReason | None
    """Why the execution reached its final state."""
    finished_at: Instant | None
    """When the execution reached a final state."""
    generation: int | None
    """Generation of the schedule's definition that it was created with."""
    incarnation: int | None
    """Distinguishes the execution's schedule from an earlier schedule with the same name."""
    key_slots: NotRequired[int | None]
    """Number of slots of the concurrency key that one lease uses. Default: 1."""
    kind: str
    """Name of the handler that a worker must have."""
    labels: dict[str, str]
    """Labels for filtering executions."""
    lateness_ms: int | None
    """Time from the due time to the first lease."""
    lease_losses: int
    """Number of leases that ended without a report or were revoked."""
    next_attempt_at: Instant | None
    """When it may be leased again, while it is backing off."""
    nominal_at: Instant | None
    """Nominal time of its occurrence; `null`: submitted, or fired by hand."""
    notify: NotRequired[Notify | None]
    """Notifications to send when the execution finishes. Absent if there are none."""
    operation: str | None
    """The bulk operation that created this execution."""
    otherwise: Otherwise | None
    """What happens to this execution if `run_if` is not met."""
    payload: NotRequired[Json]
    """Given to the worker; left out in the basic view."""
    prefers: NotRequired[Preference | None]
    """Workers that get the first chance to claim the execution."""
    priority: int
    """0 to 9; 9 goes first."""
    progress: Json
    """Last progress that a worker reported, at most 16 KiB."""
    queue: str
    """Name of its queue."""
    releases: int
    """Number of leases that were released or not delivered. They do not count as attempts."""
    replay_of: str | None
    """The dead letter that this execution replays."""
    replayed_as: str | None
    """The execution that runs this dead letter again."""
    requires: dict[str, str]
    """Labels that a worker must have to claim the execution."""
    result: Json
    """What the worker returned, at most 64 KiB."""
    retry: RetryPolicy
    """How often and when a failed attempt is tried again."""
    revision: str
    """The execution's ETag, an opaque value that changes when a user modifies the execution."""
    run_if: RunIf | None
    """How the executions in `after` must finish; `null` if there are none."""
    schedule_id: str | None
    """Name of its schedule; `null`: submitted directly."""
    spared: int
    """Number of failures that did not count as attempts because a circuit breaker was engaged."""
    started_at: Instant | None
    """When it was leased for the first time."""
    state: ExecutionState
    """The current state. `succeeded`, `cancelled`, `dead_lettered` and `expired` are final."""
    state_since: Instant | None
    """When the execution entered this state."""
    tenant: str
    """Tenant that owns it."""
    timeouts: Timeouts
    """Time limits for the execution."""
    traceparent: str | None
    """W3C trace context of its creator."""
    truncated: bool
    """Whether the error, result or progress was truncated to its size limit."""
    unique_key: str | None
    """Forbids a second open execution with the same key in the tenant."""
    view: NotRequired[View | None]
    """`basic`: the payload was left out; read it with `?view=full`."""
    waiting_for: str | None
    """A short description of what the execution is waiting for; `null` if it is running or finished. `:explain` gives
    details.
    """
    warnings: NotRequired[list[Warning]]
    """Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
    write, and only if there are any.
    """


# States of an execution.
ExecutionState = Literal[
    "waiting",
    "ready",
    "leased",
    "backing_off",
    "succeeded",
    "cancelled",
    "dead_lettered",
    "expired",
]


class ExplainedGate(TypedDict):
    """A condition that must be met before work can run."""

    blockers: list[str]
    """Open executions that stand in the way, at most 10."""
    by: str | None
    """Who closed the gate."""
    detail: str | None
    """Why something waits here, in one sentence; `null`: nothing does."""
    gate: str
    """Its name: `due`, `backoff`, `overlap`, `after`, `cluster_pause`, `tenant_pause`, `queue_pause`, `kind_pause`,
    `key_pause`, `queue_access`, `key_limit`, `queue_key_limit`, `queue_limit`, `tenant_limit`, `cluster_throttle`,
    `tenant_throttle`, `queue_throttle`, `kind_throttle`, `key_throttle`, `queue_brake`, `kind_brake`, `key_brake`,
    `queue_rate`, `tenant_rate`, `key_rate`, `worker`; of schedules also `schedule_pause`, `completed`, `quota`. The
    list grows.
    """
    limit: int | None
    """The limit that is reached."""
    passed: bool
    """Whether the condition is met."""
    reason: str | None
    """The reason that the user gave."""
    since: Instant | None
    """When the gate closed."""
    until: Instant | None
    """The earliest time at which the gate opens automatically; `null` if it opens only when other work ends or a user
    changes it.
    """
    used: int | None
    """The current usage of that limit."""


class Explanation(TypedDict):
    """Response body of `:explain`: what an execution, a schedule or a queue is waiting for. The scheduler uses the same
    checks (gates) to grant leases.
    """

    at: Instant | None
    """Time of the cluster at which this was true."""
    gates: list[ExplainedGate]
    """All gates, in the order in which they are checked."""
    notes: list[str]
    """Additional information."""
    since: Instant | None
    """When the object entered this state."""
    state: str
    """State of the execution or schedule; of a queue `active` or `paused`."""
    summary: str
    """A one-sentence summary."""
    waiting: list[WaitingWork]
    """A schedule's open executions, or a queue's ready executions grouped by their requirements, each with what blocks
    it. Only the first entries are listed.
    """
    waiting_for: ExplainedGate | None
    """The first gate that holds it back; `null`: none does."""


class FailItem(TypedDict):
    """One lease whose attempt failed, with its error."""

    attempt: int
    """The lease's attempt number."""
    error: NotRequired[WorkerError | None]
    """What went wrong; kept with the attempt."""
    execution_id: str
    """The lease's execution id."""
    fencing_token: int
    """The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes."""
    retry_in_ms: NotRequired[int | None]
    """A retry delay that overrides the retry policy's, limited to `max_backoff`."""
    retryable: NotRequired[bool | None]
    """`false`: dead-letter at once."""


class FailLeases(TypedDict):
    """Request body of `leases:fail`: attempts that failed."""

    leases: list[FailItem]
    """The failed leases, at most 1,000; each has its own result."""
    logs: NotRequired[list[LogItem]]
    """The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
    exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
    """
    worker_id: str
    """Id of the worker, as in its claims."""


class Feed(TypedDict):
    """Settings of the change feed."""

    enabled: NotRequired[bool | None]
    """Whether events are recorded. A new cluster records none."""
    retention: NotRequired[Span | None]
    """From 1h to 400d."""


class FeedEvent(TypedDict):
    """One change."""

    action: str
    """Object and verb, such as `execution.succeeded` or `schedule.pause`."""
    actor: str
    """Who caused the event: a name, `anonymous`, or `leader` for the server and for workers."""
    at: Instant
    """When it happened, on the cluster's clock."""
    attempt: int | None
    """Number of the latest attempt."""
    cause: str | None
    """Why it happened: the execution's `cause` or `final_reason`, the attempt's `outcome`, or the reason of a skip."""
    event_id: str
    """The event's position, the same on every node. Pass it as `after` to resume after this event."""
    id: str
    """Name of the object."""
    kind: str | None
    """Kind of the work."""
    log_index: int
    """The `X-Log-Index` of the write."""
    queue: str | None
    """The execution's queue. This field and the following ones are `null` in events that are audit records."""
    reason: str | None
    """The reason that the user gave."""
    request_id: str | None
    """Id of the request, for support."""
    schedule_id: str | None
    """Its schedule, if it has one."""
    tenant: str | None
    """Owner of the object, or the tenant itself; `null`: it belongs to none."""
    worker_id: str | None
    """The worker that ran that attempt."""


class FeedEvents(TypedDict):
    """Response to a poll of the change feed."""

    events: list[FeedEvent]
    """Oldest first."""
    more: bool
    """The end of the feed was not reached: ask again at once."""
    next: str
    """Pass this as `after` in the next request. It also advances past events that the filters exclude."""


class FieldError(TypedDict):
    """An error in one field of a request."""

    code: str
    """The broken rule, in snake_case."""
    detail: str
    """What is wrong and what to write instead."""
    pointer: str
    """JSON pointer into the body (`/rule/cron`), `query:NAME`, `header:NAME` or `path:NAME`."""


class Figure(TypedDict):
    """One metric of the leader."""

    name: str
    """Its name, as in `/metrics` without the prefix, with its labels."""
    value: float
    """Its value, in the unit that its name says."""


# Why an execution is final.
FinalReason = Literal[
    "completed",
    "cancel_requested",
    "attempts_exhausted",
    "max_elapsed",
    "non_retryable",
    "poison",
    "start_timeout",
    "total_timeout",
    "removed",
    "dependency_unmet",
]


class FixDrift(TypedDict):
    """Request body of `POST /v1/drift:fix`."""

    collection: str
    """The collection to repair."""
    provider: NotRequired[str | None]
    """Repair only the resources at this provider."""


class Forecast(TypedDict):
    """Response body of `/v1/forecast`: occurrences by minute."""

    busiest: list[ForecastSchedule]
    """The schedules with the most occurrences in these minutes; at most 100."""
    examined: int
    """How many of them were read."""
    minutes: list[int]
    """Occurrences that become due in each minute."""
    sampled: bool
    """Whether `minutes` is an estimate from the examined schedules. If so, `busiest` is incomplete."""
    schedules: int
    """How many schedules the tenants have."""
    start: Instant
    """Beginning of the first minute."""


class ForecastSchedule(TypedDict):
    """What one schedule adds to a forecast."""

    occurrences: int
    """How often it fires in these minutes."""
    queue: str
    """Queue of its executions."""
    schedule_id: str
    """Name of the schedule."""
    tenant: str
    """Tenant that owns the schedule."""


class Generation(TypedDict):
    """One definition of a schedule, present or earlier."""

    current: bool
    """Whether this is the current definition."""
    generation: int
    """Its number, from 1."""
    revision: str
    """The schedule's last revision with this definition."""
    schedule: Schedule
    """The definition, without `status` and `revision`. Send it in a `PUT` to restore it."""
    since: Instant | None
    """When this definition took effect."""


class Health(TypedDict):
    """Response body of `/healthz` and `/readyz`."""

    checks: list[HealthCheck]
    """The checks that were run."""
    status: str
    """`ok`, or why not."""


class HealthCheck(TypedDict):
    """One health check."""

    detail: str
    """A human-readable result."""
    name: str
    """Name of the check."""
    ok: bool
    """Whether the check passed."""


class HttpCall(TypedDict):
    """The request that an HTTP job sends."""

    body: NotRequired[Json]
    """The request body: a string is sent as text, anything else as JSON. `${NAME}` is replaced by the secret of that
    name if there is one. Escape the dollar sign in the JSON source (code point 0024) to keep such text as it is.
    """
    expect: NotRequired[list[int] | None]
    """Statuses that count as success. Default: 200 to 299."""
    headers: NotRequired[dict[str, str] | None]
    """Request headers. `${NAME}` in a value is replaced by the secret of that name, which only the sending process knows."""
    method: NotRequired[str | None]
    """Default: POST with a body, GET without."""
    retry_on: NotRequired[list[int] | None]
    """Statuses to retry, in addition to 408, 425, 429 and 500 to 599."""
    sign: NotRequired[str | None]
    """Name of the secret that signs the request (Standard Webhooks). A secret that starts with `whsec_` is decoded as
    Base64; any other is used as raw bytes.
    """
    timeout: NotRequired[Span | None]
    """From 1ms to 400d."""
    url: NotRequired[str | None]
    """Required: an http or https URL without a password. `${NAME}` in the path or query is replaced by the secret of
    that name, percent-encoded.
    """


class IndexedLabels(TypedDict):
    """The labels that a tenant indexes. Listing executions by `label=NAME=VALUE` uses the index of that label instead
    of a scan.
    """

    building: NotRequired[list[str]]
    """The labels for which existing executions are still being indexed. Searches by these labels still scan. Default:
    `[]`.
    """
    labels: NotRequired[list[str]]
    """Names of up to 4 labels. An empty list removes all of the tenant's indexes. Default: `[]`."""


# RFC 3339; any offset is accepted, answers are in UTC with milliseconds.
Instant = str


class ItemStatus(TypedDict):
    """The result of one item in a batch."""

    problem: Problem | None
    """The error if the item was rejected, otherwise `null`."""
    status: int
    """The HTTP status that the same request would have got alone."""


class JobRuns(TypedDict):
    """What a provider's run history says about one job. Times are by the provider's clock."""

    error: NotRequired[str | None]
    """That run's error, if it failed."""
    finished_at: NotRequired[Instant | None]
    """When that run finished."""
    running: NotRequired[bool | None]
    """Whether a run is in progress."""
    started_at: NotRequired[Instant | None]
    """When the latest run started."""
    succeeded: NotRequired[bool | None]
    """Whether the latest finished run succeeded. `null`: no run has finished."""


# Any JSON value, kept as it was sent.
Json = Any


class KeyLimits(TypedDict):
    """Limits of a concurrency key, over all queues of a tenant."""

    key: NotRequired[str | None]
    """The key; must equal the one in the path."""
    leased: NotRequired[int | None]
    """Slots in use now. Set by the server."""
    max_leased: NotRequired[int | None]
    """Number of slots. Each lease uses one, or its `key_slots`; other executions wait. `null`: no limit."""
    parked: NotRequired[int | None]
    """Executions parked at `max_leased` now. Set by the server."""
    paused: NotRequired[Paused | None]
    """Who paused it, when and why; `null`: it is not paused. Set by the server."""
    rate: NotRequired[Rate | None]
    """Rate limit for granting leases; other executions wait. `null`: no limit."""
    ready: NotRequired[int | None]
    """Executions that are due and not parked, among the tenant's 10,000 newest open ones. Set by the server, in reads."""


class KindPause(TypedDict):
    """Whether a kind is paused, in every queue and for every tenant."""

    kind: str
    """Name of the kind."""
    paused: Paused | None
    """Who paused it, when and why; `null`: it is not paused."""


class LastOutcome(TypedDict):
    """One of the last outcomes."""

    execution_id: str
    """Id of its execution."""
    finished_at: Instant | None
    """When it became final."""
    nominal_at: Instant | None
    """Which occurrence; `null`: triggered by hand."""
    state: ExecutionState
    """Final state of its execution."""


class LeaderClock(TypedDict):
    """The state of the cluster's clock."""

    ahead_ms: int
    """Milliseconds by which the leader's wall clock is ahead of the cluster's time; negative: behind."""
    confirmed: bool
    """Whether cluster time follows the leader's wall clock. If `false`, no node confirms that clock, and cluster time
    advances at normal speed without it.
    """
    corrected_at: Instant | None
    """When the cluster last accepted a clock change larger than `max_clock_leap`; `null`: never."""
    corrected_ms: int
    """The sum of all such corrections, in milliseconds; negative: set back."""
    replanning: bool
    """Whether schedules and due times are still being recalculated after the last correction."""


class Lease(TypedDict):
    """A granted lease, with the data that the worker needs to run the execution."""

    attempt: int
    """Number of the attempt, from 1."""
    cause: Cause
    """Why the execution exists: its occurrence came, or somebody asked for it."""
    deadline_at: Instant | None
    """When the attempt timeout or the total timeout ends this attempt, whichever is first; `null` if neither is set."""
    due_at: Instant | None
    """When it was to run: nominal time plus jitter, or what the submission said."""
    execution_id: str
    """Id of the execution. Send it with `attempt` and `fencing_token` in every request about this lease."""
    expires_in_ms: int
    """Time left on the lease when the response was created."""
    fencing_token: int
    """The fencing token; hand it to every system that the work touches."""
    generation: int | None
    """Generation of the schedule's definition that it was created with."""
    kind: str
    """What kind of work it is: the name of the handler that it needs."""
    labels: dict[str, str]
    """Labels of the execution."""
    lateness_ms: int
    """Time from the due time to the first lease."""
    lease_expires_at: Instant | None
    """When the lease expires, on the cluster's clock."""
    lease_ms: int
    """Duration of the lease. Each renewal restarts this duration."""
    max_attempts: int
    """Attempts that its retry policy allows in all."""
    nominal_at: Instant | None
    """Nominal time of its occurrence, the same in every attempt; `null`: submitted, or fired by hand."""
    payload: Json
    """What to work on, as it was submitted; at most 256 KiB."""
    previous_error: Json
    """Error that the attempt before reported; `null`: none."""
    progress: Json
    """The last progress that an earlier attempt reported, at most 16 KiB. Use it to resume the work."""
    queue: str
    """Queue that it was claimed from."""
    schedule_id: str | None
    """Name of its schedule; `null`: submitted directly."""
    tenant: str
    """Tenant that owns it."""
    traceparent: str | None
    """W3C trace context of its creator."""


class LeaseRef(TypedDict):
    """The fields that identify a lease."""

    attempt: int
    """Number of the attempt, from 1."""
    execution_id: str
    """Id of the execution."""
    fencing_token: int
    """Fencing token: grows with every new lease of the execution."""


class Limit(TypedDict):
    """One limit, as returned by `GET /v1/limits`."""

    description: str
    """What the limit applies to."""
    max: int
    """Greatest allowed value."""
    min: int | None
    """Least allowed value; `null`: zero."""
    name: str
    """Its name, in snake_case, such as `payload_bytes`."""
    unit: str
    """What it counts: `bytes`, `items`, `ms`, `characters`, `levels`, `thousandths`, `percent`."""


class Limits(TypedDict):
    """Response body of `GET /v1/limits`."""

    defaults: dict[str, Json]
    """Default values of omitted fields and parameters, keyed by `Type.field` or `query.parameter`."""
    limits: list[Limit]
    """All of them, in order of their names."""


class LinkedRecord(TypedDict):
    """The fields of an audit record that are hashed."""

    action: str
    """Object and verb, such as `schedule.pause`."""
    actor: str
    """Who did it."""
    at: Instant
    """When it was done, on the cluster's clock."""
    reason: str | None
    """The reason that the user gave."""
    request_id: str | None
    """Id of the request."""
    target: str
    """Name of the object; `tenant/name` if a tenant owns it."""


class LogEntry(TypedDict):
    """Consecutive output of one attempt. It need not end at the end of a line."""

    attempt: int
    """Number of the attempt."""
    dropped_bytes: int
    """Bytes that were dropped directly before this entry, because of a size or rate limit."""
    offset: int
    """Position in the output of its lease, in bytes."""
    text: str
    """The output, safe for a terminal: it has no control characters except newline, tab and colour codes. It is not
    escaped for HTML.
    """


class LogItem(TypedDict):
    """Output of a job. Each lease has one log, in which stdout and stderr are merged."""

    attempt: int
    """The lease's attempt number."""
    data: NotRequired[str | None]
    """The output in base64, for any bytes."""
    execution_id: str
    """The lease's execution id."""
    fencing_token: int
    """The lease's fencing token. If that lease has ended, nothing is stored."""
    offset: int
    """Bytes that the job wrote under this lease before this item. The server ignores bytes that it already has, and
    shows skipped bytes as dropped.
    """
    text: NotRequired[str | None]
    """The output as text. Give either `text` or `data`."""


class LogItemResult(TypedDict):
    """The result of one item of `leases:log`."""

    attempt: int
    """Number of the attempt, from the request."""
    execution_id: str
    """Id of the execution, from the request."""
    fencing_token: int
    """Fencing token, from the request."""
    next_offset: int
    """Output before this offset need not be sent again; 0 if nothing of the item was accepted."""
    status: ReportStatus
    """Whether the lease is still live."""


class LogLimit(TypedDict):
    """How much of each attempt's log a queue keeps."""

    max_bytes: NotRequired[int | None]
    """A longer log keeps its start and its end. 0 turns logs off; `null` means the default, 1 MiB."""


class LogPage(TypedDict):
    """A page of an execution's log."""

    entries: list[LogEntry]
    """The output, in order."""
    finished: bool
    """The log is complete: nothing will follow this page."""
    more: bool
    """More output can be read now."""
    next_cursor: str
    """Where the next page starts. It is valid on every node."""


# Why the lease named in a request has ended.
LostReason = Literal[
    "lease_expired",
    "attempt_timeout",
    "total_timeout",
    "cancelled",
    "revoked",
    "released",
    "failed",
    "succeeded",
    "unknown",
]


# What one object should be.
Manifest = TypedDict("Manifest", {
    "class": "NotRequired[str | None]",
    "disabled": "NotRequired[bool | None]",
    "drift": "NotRequired[DriftClass | None]",
    "expected_version": "NotRequired[int | None]",
    "external_name": "NotRequired[str | None]",
    "ignore_fields": "NotRequired[list[str] | None]",
    "kind": "ResourceKind | None",
    "name": "str",
    "orphan": "NotRequired[bool | None]",
    "protect": "NotRequired[bool | None]",
    "provider": "NotRequired[str | None]",
    "region": "NotRequired[str | None]",
    "spec": "NotRequired[Json]",
})


class Member(TypedDict):
    """A node of the cluster."""

    api: str
    """Base URL of its API."""
    clock_ahead_ms: int | None
    """Milliseconds by which its wall clock is ahead of the responding node's, measured within the last seconds."""
    feature_level: int | None
    """The highest feature level that the node supports, as reported within the last few seconds."""
    leader: bool
    """It leads, as far as the responding node knows."""
    name: int
    """The `node_id` in its configuration."""
    node: int
    """The node's id: its `node_id`, or an id generated when it replaced a lost disk."""
    peer: str
    """Host and port of its peer listener."""
    replicated_index: int | None
    """Last log index known to be replicated to this node. Only the leader reports it."""
    voter: bool
    """It votes, and counts for a majority."""


# What to do with occurrences that are later than the threshold.
Misfire = Literal["skip", "fire_latest", "fire_all"]


class MisfirePolicy(TypedDict):
    """How a schedule handles occurrences that it missed, for example during an outage."""

    catch_up_max: NotRequired[int | None]
    """Maximum number of executions created for one period of missed occurrences, 1 to 10,000. For `fire_all` only."""
    catch_up_rate: NotRequired[str | None]
    """Occurrences created in a span while catching up, as `count/unit` with unit `s`, `m` or `h`. For `fire_all` only."""
    catch_up_window: NotRequired[Span | None]
    """From 0s to 365d."""
    policy: NotRequired[Misfire | None]
    """Which of the missed occurrences run."""
    threshold: NotRequired[Span | None]
    """From 3s to 365d."""


class Move(TypedDict):
    """The first occurrence of a schedule that would differ."""

    after: Instant | None
    """Its nominal time with the change; `null`: there is none."""
    before: Instant | None
    """Its nominal time without the change; `null`: there is none."""
    schedule_id: str
    """Name of the schedule."""
    tenant: str
    """Tenant that owns the schedule."""


class Moves(TypedDict):
    """Schedules that a change would make fire at other times within a year."""

    items: list[Move]
    """By tenant, then by name."""
    next_cursor: str | None
    """Not all schedules were examined: repeat the dry run with this as `cursor`."""


class Mutation(TypedDict):
    """One request that a worker may send to a provider. It is recorded as possibly applied."""

    deadline_ms: int
    """Abandon the request this long after sending the report."""
    delete: bool
    """Delete it; otherwise create or replace it."""
    enabled: bool
    """Whether it is switched on."""
    fence: int
    """A fencing value. Store it, even after a deletion, and reject lower values. A retry has the same value."""
    name: str
    """The job."""
    owner: str
    """The marker to keep with it: one word."""
    spec: Json
    """Its whole definition."""
    token: str
    """Idempotency token, 32 hexadecimal digits. Calls with one token differ only in `deadline_ms`."""
    version: int
    """The version of the resource."""


class NewToken(TypedDict):
    """A token with its secret. The secret is shown only once."""

    secret: str
    """What to send: `Authorization: Bearer …`. Nobody can read it again."""
    token: Token
    """Its name and rights, as lists show them."""


class NextOccurrence(TypedDict):
    """An occurrence that is planned, and when it is due."""

    due_at: Instant
    """Nominal time plus jitter."""
    local: str
    """The nominal time on the wall clock of the rule's zone."""
    nominal_at: Instant
    """The instant that the calendar gives."""


class NextOccurrences(TypedDict):
    """Response body of `…/{schedule}/next`."""

    exhausted: bool
    """The rule has none after these."""
    occurrences: list[PlannedOccurrence]
    """In order; what lies in the future of the cluster's clock."""
    tzdata: str
    """Zone data release used."""
    warnings: list[Warning]
    """What may surprise; `depends_on_executions`: later times follow the ends of executions and are not known yet."""


class Notify(TypedDict):
    """Which events send a notification, and where. Each notification is a separate execution with the event as its
    payload.
    """

    at_most_every: NotRequired[Span | None]
    """From 0s to 30d."""
    channels: NotRequired[list[str] | None]
    """Names of the channels to notify. They belong to the job's tenant."""
    http: NotRequired[HttpCall | None]
    """An HTTP request for a node to send with the event as its body, instead of `kind`. Omitted in the basic view."""
    kind: NotRequired[str | None]
    """The kind of the notification executions for your own worker. Default without `channels` and `http`: `notice`."""
    on: NotRequired[list[str] | None]
    """Events to notify about: `dead_lettered`, `failed` (dead-lettered or expired), `succeeded`,
    `running_longer_than:1h` (with any duration) and `recovered` (the first success after a notification about a
    problem). Schedules also have `skipped`, `paused_itself` and `not_succeeded_within:2h`. Circuit breakers have
    `brake_engaged` and `brake_released`. With `channels`, the default is `failed` and `recovered`, or both events of
    a circuit breaker. With only `http`, it is the first of those.
    """
    queue: NotRequired[str | None]
    """The queue for the notifications."""


# Whether an occurrence created an execution or was skipped.
OccurrenceKind = Literal["execution", "skipped"]


class OccurrenceRecord(TypedDict):
    """One record in a schedule's history: an execution, or consecutive occurrences that were skipped for the same reason."""

    at_least: bool
    """`count` is a lower bound."""
    blocker: str | None
    """For `overlap`: the open execution that caused the skip."""
    cause: Cause | None
    """Why its execution was created; `triggered`: by hand."""
    count: int
    """How many nominal times the record stands for."""
    execution_id: str | None
    """Id of its execution; `null`: it did not run."""
    incarnation: int | None
    """Distinguishes the schedule from an earlier schedule with the same name."""
    kind: OccurrenceKind
    """Whether the record is an execution or a skip."""
    local: str | None
    """For `dst_gap`: the first local time that did not exist."""
    local_last: str | None
    """The last local time that did not exist, if there were several."""
    nominal_at: Instant | None
    """The nominal time, or the first one of a run of skips; `null`: triggered by hand."""
    reason: OccurrenceReason | None
    """Why it did not run, or why its execution is final; `null` until then."""
    state: ExecutionState | None
    """State of the execution."""
    to: Instant | None
    """Last nominal time of a run of skips."""
    triggered_at: Instant | None
    """When it was fired by hand."""


class OnCompleted(TypedDict):
    """What happens to a schedule that will never fire again."""

    keep_for: NotRequired[Span | None]
    """From 0s to 400d."""


# What to do when the unique key is held by an open execution.
OnConflict = Literal["reject", "return_existing", "replace", "buffer_one"]


class OpenCounts(TypedDict):
    """Open executions by state. The counts by state cover at most the first 100; `total` is exact."""

    backing_off: int
    """Executions that are waiting for their next attempt."""
    leased: int
    """Executions that a worker is running."""
    ready: int
    """Executions that can be leased now."""
    total: int
    """All open executions of the schedule."""
    waiting: int
    """Executions that are due later."""


# A bulk operation, with its progress.
Operation = TypedDict("Operation", {
    "action": "OperationAction",
    "at_least": "bool",
    "canary": "int",
    "created_at": "Instant",
    "created_by": "str",
    "done": "int",
    "ended_at": "Instant | None",
    "executions": "OperationExecutions",
    "filter": "OperationFilter",
    "from": "Instant | None",
    "hold_until": "Instant | None",
    "left": "int",
    "matched": "int",
    "max_failed": "int",
    "operation": "str | None",
    "paused": "Paused | None",
    "ramp": "Span | None",
    "rate": "int",
    "reason": "str | None",
    "refusal": "OperationObstacle | None",
    "refused": "int",
    "sample": "list[str]",
    "set": "ScheduleChanges | None",
    "state": "OperationState",
    "tenant": "str",
    "to": "Instant | None",
    "waits_for": "OperationObstacle | None",
})


# The action that a bulk operation applies to each matching object.
OperationAction = Literal[
    "replay",
    "discard",
    "cancel",
    "pause_schedules",
    "resume_schedules",
    "delete_schedules",
    "backfill",
    "update_schedules",
    "delete_tenant",
]


class OperationExecutions(TypedDict):
    """Counts of the executions that an operation created."""

    failed: int
    """Number of executions whose first attempt failed."""
    made: int
    """Number of executions created. `GET …/executions?operation=` lists them."""
    open: int
    """How many are not final."""
    tried: int
    """How many have had their first attempt, or ended without one."""


class OperationFilter(TypedDict):
    """Selects the tenant's work, with the same filters as list requests. Omitted fields match everything."""

    due_from: NotRequired[Instant | None]
    """Only executions that were due at or after it."""
    due_to: NotRequired[Instant | None]
    """Only executions that were due before it."""
    group: NotRequired[str | None]
    """Only dead letters of this group (`dead-letters/groups`)."""
    kind: NotRequired[str | None]
    """Only of this kind."""
    label: NotRequired[str | None]
    """`name=value`, or `name` for any value."""
    operation: NotRequired[str | None]
    """Only executions that this operation made."""
    queue: NotRequired[str | None]
    """Only of this queue."""
    schedule: NotRequired[str | None]
    """Only this schedule, or its executions."""
    state: NotRequired[list[ExecutionState] | None]
    """States of executions; for `cancel`."""


class OperationObstacle(TypedDict):
    """The reason why an operation could not process an item or cannot continue."""

    code: str
    """The problem code that the same request on one object would return, or `executions_open` if the operation is
    waiting for workers to run its executions.
    """
    detail: str
    """A human-readable explanation."""


class OperationRecord(TypedDict):
    """A current or earlier operation of a schedule at a provider."""

    author: str
    """The author of its plan, the person who requested the repair, or `automatic repair`."""
    created_at: Instant
    """When the operation started."""
    operation_id: str
    """A unique id that is never reused."""
    purpose: StepPurpose
    """Why the operation was started."""
    resource_version: int
    """The version that the operation applies."""
    status: StepStatus
    """Its status. An operation that was replaced before it ended is `cancelled`."""


# The state of an operation.
OperationState = Literal["running", "paused", "done", "aborted"]

# What happens to an execution whose `run_if` can no longer be met.
Otherwise = Literal["cancel", "dead_letter"]

# What to do when an occurrence arrives while an execution of its schedule is open.
Overlap = Literal["allow", "skip", "buffer_one", "buffer", "cancel_running"]


class OverlapPolicy(TypedDict):
    """The overlap policy of a schedule."""

    buffer: NotRequired[int | None]
    """Maximum number of occurrences kept for later. For `buffer` only, where it is 10 when left out."""
    drop: NotRequired[BufferDrop | None]
    """Which one is skipped when the buffer is full. For `buffer` only, where it is `newest` when left out."""
    max_open: NotRequired[int | None]
    """Maximum number of open executions of the schedule under `allow`, 1 to 1,000; one more is skipped as `overlap`."""
    policy: NotRequired[Overlap | None]
    """What happens to the new occurrence."""


class Overview(TypedDict):
    """Response body of `/v1/overview`."""

    concerns: list[Concern]
    """The 20 most severe problems."""
    hour: Activity | None
    """Activity in the last hour, or since the leader was elected; `null` if the token is limited to some tenants or
    queues.
    """
    minutes: list[Activity]
    """Activity by minute, oldest first. The last minute is incomplete."""
    more: int
    """How many more were found."""


# What to do with a one-time instant that is already past.
PastPolicy = Literal["run", "reject"]


class Pause(TypedDict):
    """Request body of `:pause` and `:resume` of a queue, tenant, kind, key or the cluster."""

    ramp: NotRequired[Span | None]
    """From 0s to 1d."""
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""
    until: NotRequired[Instant | None]
    """When the pause ends by itself; not with `:resume`."""


class PauseSchedule(TypedDict):
    """Request body of `:pause` of a schedule."""

    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""
    until: NotRequired[Instant | None]
    """When the schedule resumes automatically. If omitted, it stays paused until resumed."""


class Paused(TypedDict):
    """A pause: who, why, since and until when."""

    by: str
    """Who asked: a name, `anonymous`, or `schedule` when a schedule paused itself."""
    reason: NotRequired[str | None]
    """The reason that the user gave."""
    since: Instant
    """When it was paused."""
    until: NotRequired[Instant | None]
    """When it ends by itself; `null`: on resume only."""


class Plan(TypedDict):
    """A frozen list of changes."""

    applied_count: int
    """Changes that are carried out."""
    approvals: list[Attribution]
    """The latest approval of each approver."""
    author: Attribution
    """Who planned it first."""
    change_count: int
    """Changes in all."""
    changes: list[PlanChange]
    """The first page of changes. Present only in the response that creates the plan."""
    children: list[ChildPlan]
    """The parts of a plan with more than 1,000 changes. They share its approvals and are applied in order."""
    collection: str
    """The collection that the plan changes."""
    counts: dict[str, int]
    """Changes by action."""
    detail: str
    """That status in a sentence, with what to do."""
    expires_at: Instant
    """It cannot be applied from then on."""
    findings: list[PolicyFinding]
    """Policy findings, most severe first."""
    hold: Span
    """How long its deletions are held."""
    kept: list[str]
    """The first 1,000 resources that have no manifest but are kept, because they are protected or pruning is off.
    Present only in the response that creates the plan.
    """
    outcome: NotRequired[str | None]
    """For a plan whose `status` is `succeeded`, the state of the resources that it was the last to change: `healthy`,
    `pending` (providers are still being updated), `partial` (some are not healthy) or `failed` (none is healthy).
    `null` for other plans, and if later plans have changed all of its resources.
    """
    plan_hash: str
    """SHA-256 of what it does."""
    plan_id: str
    """The first 16 digits of its hash."""
    policy_version: int
    """Version of the set of policies by which it was evaluated."""
    rejected: Attribution | None
    """Who rejected the plan."""
    source_ref: str | None
    """Where the manifests came from."""
    status: PlanStatus
    """The plan's status at its latest evaluation."""
    warnings: NotRequired[list[Warning]]
    """Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
    write, and only if there are any.
    """


class PlanChange(TypedDict):
    """What a plan does to one resource."""

    action: ChangeAction
    """What is done."""
    base_version: int
    """The version that it was planned from; 0: none."""
    fields: list[PlanField]
    """What differs."""
    resource: str
    """Kind and name, such as `Schedule/billing/close-day`."""


class PlanDecision(TypedDict):
    """Request body of an approval, a rejection or an apply."""

    plan_hash: str
    """The whole hash of the plan that was reviewed."""
    reason: NotRequired[str | None]
    """Why, for the audit log."""


class PlanField(TypedDict):
    """One field that a plan changes."""

    after: Json
    """Its new value; `null`: the default."""
    before: Json
    """Its old value; `null`: the default."""
    hidden: bool
    """Both are left out, because the token does not see payloads."""
    path: str
    """Its place in the manifest, such as `spec.rule.cron`."""


# The status of a plan.
PlanStatus = Literal[
    "draft",
    "empty",
    "denied",
    "awaiting_approval",
    "awaiting_window",
    "approved",
    "applying",
    "succeeded",
    "stale",
    "expired",
    "rejected",
]


class PlannedOccurrence(TypedDict):
    """One occurrence of a stored schedule."""

    due_at: Instant
    """Nominal time plus jitter."""
    local: str
    """The nominal time on the wall clock of the rule's zone."""
    nominal_at: Instant
    """The instant that the calendar gives."""


class PolicyFinding(TypedDict):
    """The result of checking a plan against one rule."""

    detail: str
    """What is wrong."""
    effect: RuleEffect
    """What it means for the plan."""
    policy_id: str
    """Name of the policy."""
    resource: str | None
    """`null`: the plan as a whole."""
    rule: str
    """A field of `PolicyRules`, or `engine_error`."""
    shadow: bool
    """It is recorded and not enforced."""
    version: int
    """Its version."""


class PolicyRules(TypedDict):
    """What must be true of the changes in scope."""

    allowed_commands: NotRequired[list[str] | None]
    """Globs, one of which `payload.shell`, `payload.argv` (joined by blanks), `http.url`, `sql` or `command` must match."""
    allowed_names: NotRequired[list[str] | None]
    """Globs, one of which the manifest's `name` must match."""
    allowed_providers: NotRequired[list[str] | None]
    """Globs, one of which the provider must match."""
    approvers: NotRequired[Approvers | None]
    """Who has to approve."""
    denied_commands: NotRequired[list[str] | None]
    """Globs that none of these may match."""
    max_changes: NotRequired[int | None]
    """Maximum number of changes of one plan."""
    max_deletes: NotRequired[int | None]
    """Maximum number of deletions and releases of one plan."""
    max_in_flight: NotRequired[dict[str, int] | None]
    """Maximum number of concurrent calls to providers for each `tenant`, `region`, `cluster` or `class`, or in `total`."""
    max_percent: NotRequired[int | None]
    """Maximum percentage of the collection's resources in scope that one plan can update or prune, if there are ten or
    more.
    """
    max_resources: NotRequired[int | None]
    """Maximum number of resources in scope that one collection may have."""
    min_interval: NotRequired[Span | None]
    """From 1s to 3650d."""
    require: NotRequired[list[str] | None]
    """Fields that must be set to something other than their default, such as `spec.labels.team`."""
    waves: NotRequired[PolicyWaves | None]
    """Applies a plan's changes at providers in waves, and stops the plan when too many fail."""
    windows: NotRequired[list[ChangeWindow] | None]
    """Changes are applied only while one of them is open."""


class PolicyScope(TypedDict):
    """A change is in scope if every selector matches the resource, before or after the change."""

    actions: NotRequired[list[ChangeAction] | None]
    """What the change does."""
    classes: NotRequired[list[str] | None]
    """Globs of a manifest's `class`."""
    collections: NotRequired[list[str] | None]
    """Globs of collections."""
    kinds: NotRequired[list[ResourceKind] | None]
    """Kinds of manifests."""
    labels: NotRequired[dict[str, str] | None]
    """Labels of a schedule, each with a glob of its value."""
    operations: NotRequired[list[StepPurpose] | None]
    """Kinds of changes: `delete`, `move`, `repair` (restores the stored version), or `apply` (any other change)."""
    providers: NotRequired[list[str] | None]
    """Globs of a manifest's `provider`."""
    regions: NotRequired[list[str] | None]
    """Globs of a manifest's `region`."""
    tenants: NotRequired[list[str] | None]
    """Globs of tenants. Queues and policies have none."""


class PolicySpec(TypedDict):
    """The `spec` of a manifest of kind `Policy`."""

    effective_at: NotRequired[Instant | None]
    """When this version takes effect; the previous version applies until then. Default: at once."""
    rules: NotRequired[PolicyRules | None]
    """The rules that changes in scope must satisfy."""
    scope: NotRequired[PolicyScope | None]
    """The changes that the policy applies to. Default: all."""
    status: NotRequired[PolicyStatus | None]
    """Default: `active`."""


# Whether a policy is evaluated and enforced.
PolicyStatus = Literal["draft", "shadow", "active", "retired"]


class PolicyVersion(TypedDict):
    """A version of a policy that is in effect, or will be."""

    effective_at: Instant
    """When it took effect, or will."""
    policy_id: str
    """The `name` of its manifest."""
    rules: PolicyRules
    """The rules that changes in scope must satisfy."""
    scope: PolicyScope
    """The changes that it is about."""
    status: PolicyStatus
    """Also `retired` when a later version has taken effect."""
    version: int
    """The version of its resource."""


class PolicyWaves(TypedDict):
    """A rollout in waves. Each wave starts when the providers have finished the previous one."""

    first: NotRequired[int | None]
    """Number of changes in the first wave. Default: 1."""
    max_failures: NotRequired[int | None]
    """The plan stops when more changes than this have failed, or when all of its first wave has. Default: 0."""
    size: NotRequired[int | None]
    """Number of changes in each later wave. Default: all remaining changes."""


class Preference(TypedDict):
    """Reserves an execution for preferred workers for a time after each attempt is due. After that, any worker can
    claim it.
    """

    labels: NotRequired[dict[str, str]]
    """Labels that the preferred workers have, 1 to 32. Default: `{}`."""
    wait: NotRequired[Span | None]
    """From 1ms to 1d."""


class Preview(TypedDict):
    """Request body of `schedules:preview`: the rule to preview."""

    after: NotRequired[Instant | None]
    """Occurrences strictly later than this; default: now."""
    count: NotRequired[int | None]
    """How many to show, 1 to 1,000."""
    rule: Rule
    """The rule, as in a schedule."""
    schedule_id: NotRequired[str | None]
    """Resolves `H` and jitter as for the schedule of this name."""
    tenant: NotRequired[str | None]
    """Tenant that owns that schedule, and the calendars of the rule."""


class PreviewResult(TypedDict):
    """Response body of `schedules:preview`: when the rule would fire, and how it was read."""

    description: str
    """The rule in words."""
    exhausted: bool
    """The rule has none after these."""
    expression: str | None
    """The cron expression as understood: weekdays by name, `H` resolved. `null` for other rules."""
    occurrences: list[PreviewedOccurrence]
    """The next occurrences, earliest first."""
    tzdata: str
    """Zone data release used."""
    warnings: list[Warning]
    """Warnings about behaviour of the rule that may be unexpected."""
    zone_changes: list[ZoneChange]
    """Clock changes of the zone inside the range shown; at most 20."""


class PreviewedOccurrence(TypedDict):
    """One previewed occurrence."""

    due_at: Instant
    """Nominal time plus jitter."""
    local: str
    """The nominal time on the wall clock of the rule's zone."""
    nominal_at: Instant
    """The instant that the calendar gives."""
    reason: str
    """Why it is where it is: `regular`, `gap_end`, `shifted`, `first_pass`, `second_pass`, `rolled`."""


class Problem(TypedDict):
    """An error response (`application/problem+json`)."""

    blocker: NotRequired[str | None]
    """The blocking execution, for `overlap` and `unique_key_held`. For `idempotency_conflict`, the execution that the
    key's first request returned.
    """
    code: str
    """One of the documented codes."""
    current: NotRequired[int | None]
    """The current usage, or the value sent, when a limit was reached."""
    current_revision: NotRequired[str | None]
    """Revision of the object now, for `revision_mismatch` and `already_exists`."""
    detail: str
    """What is wrong with this request, and what to do."""
    errors: list[FieldError]
    """The places in the request that are wrong."""
    limit: NotRequired[int | None]
    """The value of the limit that was reached."""
    quota: NotRequired[str | None]
    """The quota that is used up, for `quota_exceeded`."""
    request_id: str
    """Id of the request, for support."""
    retryable: bool
    """Whether the same request may succeed later without a change."""
    scope: NotRequired[str | None]
    """What the limit belongs to: `cluster`, `tenant`, `queue` or `request`."""
    status: int
    """The HTTP status."""
    title: str
    """What the code means, in a few words."""
    type: str
    """A URI reference that names the code, below `/docs`."""


class ProviderInstance(TypedDict):
    """A provider, and how it is doing."""

    action: str | None
    """What to do; `null`: nothing."""
    breaker: BrakeState | None
    """The state of the provider's circuit breaker; `null` if it has none."""
    name: str
    """The `name` of its manifest."""
    paused: bool
    """Its queue is paused."""
    queue: str
    """Name of its queue, and of the schedule of its scans in the tenant `sys`."""
    resolved_total: int
    """Number of requests whose response was lost and whose outcome was later observed."""
    resolved_total_ms: int
    """Total time from those requests to their observations."""
    scan_error: str | None
    """Why its last scan was incomplete."""
    sent_total: int
    """Number of requests authorised since the provider was created."""
    settings: ProviderSpec
    """Its settings in effect, with the defaults. `rate` and `breaker` are those of its queue, and shown there."""
    stale: bool
    """Its last scan was incomplete, or none was complete for three scan periods."""
    throttled_total: int
    """Number of requests that the provider throttled."""
    type: ProviderType
    """The type of the provider."""
    unmanaged: int
    """Jobs without a manifest in its last complete scan."""
    watermark: Instant | None
    """When its last complete scan began."""


class ProviderJob(TypedDict):
    """A job as a provider has it."""

    changed_at: NotRequired[Instant | None]
    """When the last mutation took effect, by the provider's clock."""
    duplicate: NotRequired[bool | None]
    """Another job has the same name."""
    enabled: bool
    """Whether it is switched on."""
    fence: NotRequired[int | None]
    """`fence` of the last mutation; `null`: none is kept."""
    last_run_at: NotRequired[Instant | None]
    """When its latest run began, by the provider's clock; `null`: it has none, or no history is kept."""
    name: str
    """Its name at the provider."""
    owner: NotRequired[str | None]
    """`owner` of the last mutation; `null`: it has no marker."""
    problem: NotRequired[str | None]
    """Why the provider will not run it."""
    runs: NotRequired[JobRuns | None]
    """The job's run history. Send `{}` if the job has not run yet, and `null` if the provider keeps no history. Always
    `null` in responses.
    """
    spec: NotRequired[Json]
    """The job's definition, in the form of a manifest's `spec`. In responses it is `null` if the token cannot read
    payloads.
    """


class ProviderSpec(TypedDict):
    """The `spec` of a manifest of kind `Provider`. Addresses and credentials are in the worker's configuration, under
    the same name.
    """

    breaker: NotRequired[Brake | None]
    """The circuit breaker of the provider's queue. Default: a circuit breaker with default settings."""
    cluster: NotRequired[str | None]
    """The cluster that it is part of, for caps of policies."""
    max_in_flight: NotRequired[int | None]
    """Maximum number of steps at once. Default: 4."""
    rate: NotRequired[Rate | None]
    """How many attempts may begin in a span of time. Default: no limit."""
    scan_every: NotRequired[Span | None]
    """From 1s to 1d."""
    send_deadline: NotRequired[Span | None]
    """From 100ms to 10m."""
    settle: NotRequired[Span | None]
    """From 0s to 30d."""
    soak: NotRequired[Span | None]
    """From 0s to 30d."""
    time_zone: NotRequired[str | None]
    """The time zone in which the provider evaluates cron expressions. Default: UTC."""
    token_ttl: NotRequired[Span | None]
    """From 0s to 30d."""
    type: ProviderType | None
    """The type of the provider."""
    unknown_budget: NotRequired[Span | None]
    """From 0s to 30d."""


# What a provider is. It decides which `spec` its schedules may have.
ProviderType = Literal["worker", "http", "pg_cron", "crontab"]


class PutTzdata(TypedDict):
    """Request body of `PUT /v1/tzdata`: a release of the IANA time zone database."""

    release: str
    """Its name, such as `2026f`."""
    zones: dict[str, str]
    """TZif files in base64, by the names of their zones. A zone that is left out stays as it is."""


# Why nothing is sent for a resource.
QuarantineCause = Literal["conflict", "flapping", "unresolved", "drift"]


class Queue(TypedDict):
    """A named queue of executions, which tenants share."""

    ageing: NotRequired[Span | None]
    """From 1s to 30d."""
    allowed_tenants: NotRequired[list[str] | None]
    """Tenants that may use it; `null`: all."""
    defaults: NotRequired[QueueDefaults | None]
    """Default settings for submissions and schedules in this queue."""
    max_leased: NotRequired[int | None]
    """Maximum number of concurrent leases; other executions wait. `null`: no limit."""
    max_leased_per_key: NotRequired[int | None]
    """`max_leased` for each concurrency key that has none of its own. `null`: no limit."""
    max_pending: NotRequired[int | None]
    """Maximum number of waiting or ready executions. At the limit, submissions are rejected and occurrences are
    skipped. `null`: no limit.
    """
    order: NotRequired[QueueOrder | None]
    """Which ready execution is granted first."""
    queue: NotRequired[str | None]
    """Its name; must equal the one in the path."""
    rate: NotRequired[Rate | None]
    """Rate limit for granting leases; other executions wait. `null`: no limit."""
    retention: NotRequired[QueueRetention | None]
    """How long final executions are kept."""
    revision: NotRequired[str | None]
    """Opaque; the ETag. Checked in a request if present."""
    status: NotRequired[QueueStatus | None]
    """Current status, set by the server and ignored in requests."""
    weights: NotRequired[dict[str, int] | None]
    """Weights of tenants in this queue, 1 to 10,000. Tenants not listed use their own weight."""


class QueueDefaults(TypedDict):
    """Defaults for fields that a submission or a schedule omits. They apply at write time, so existing executions and
    schedules do not change.
    """

    priority: NotRequired[int | None]
    """0 to 9; 9 goes first."""
    retry: NotRequired[RetryPolicy | None]
    """Default retry policy. Used only if `retry` is omitted entirely; fields are not merged."""
    timeouts: NotRequired[Timeouts | None]
    """Default timeouts. Used only if `timeouts` is omitted entirely; fields are not merged."""


# What comes first inside a queue.
QueueOrder = Literal["fair_first", "priority_first"]


class QueueRetention(TypedDict):
    """Minimum time to keep finished executions; `null` means the cluster's default. A duration is rounded up to 1 h, 6
    h, 1 d, 3 d, 7 d, 14 d, 30 d, 90 d, 180 d or 400 d. Retention is fixed when an execution finishes, so later
    changes do not affect finished executions.
    """

    dead_lettered: NotRequired[Span | None]
    """From 1h to 400d."""
    other: NotRequired[Span | None]
    """From 1h to 400d."""
    succeeded: NotRequired[Span | None]
    """From 1h to 400d."""


class QueueStats(TypedDict):
    """Response body of `…/stats`: the size and age of a queue's backlog."""

    backlog: Backlog
    """Open executions of all tenants."""
    dead_letters: DeadLetterStats
    """The queue's dead letter limit, and how many dead letters the server removed."""
    oldest_due_at: Instant | None
    """Due time of the ready execution that has waited longest."""
    oldest_wait_ms: int | None
    """How long that one has been waiting."""
    queue: str
    """Name of the queue."""
    tenants: list[TenantStats]
    """Tenants with open executions, at most 1,000 by name."""


class QueueStatus(TypedDict):
    """The current status of a queue."""

    backlog: Backlog
    """Open executions of all tenants."""
    created_at: Instant | None
    """When the queue was created."""
    paused: Paused | None
    """Who paused it, when and why; `null`: it is not paused."""


class Rate(TypedDict):
    """A rate: `count` grants per `per`, with at most `burst` at one instant."""

    burst: NotRequired[int | None]
    """Maximum number of grants at once after an idle period: 1 to 1,000,000."""
    count: int
    """Grants allowed in `per`: 1 to 1,000,000."""
    per: Span
    """Length of time that `count` belongs to: 1 ms to 24 h. From 1ms to 1d."""


class ReconciliationCheckpoint(TypedDict):
    """What is known of a job at its provider."""

    adapter_version: str | None
    """Version of the adapter that observed the job."""
    cursor: Instant | None
    """How far scans have come: when the provider's last complete one began."""
    external_name: str
    """Its name there."""
    last_error: str | None
    """The provider's last error; `null` also if the token does not see payloads."""
    observed_hash: str | None
    """SHA-256 of what was seen; `null`: no job."""
    observed_version: int
    """The version that was last verified; 0: none."""
    provider: str
    """Where it is observed."""
    resource_id: str
    """The id of its resource."""
    sent_at: Instant | None
    """When that call was allowed."""
    token: str | None
    """Idempotency token of the call whose outcome is not known yet."""
    updated_at: Instant | None
    """When it was last seen, alone or by a complete scan."""


class RedeemCode(TypedDict):
    """Request body of `POST /v1/sso:redeem`."""

    code: NotRequired[str]
    """The authorization code from the identity provider."""
    code_verifier: NotRequired[str]
    """The PKCE code verifier. The request's `nonce` must have been the base64url SHA-256 hash of `nonce:` and this value."""


class ReleaseItem(TypedDict):
    """One lease to release. It does not count as an attempt."""

    attempt: int
    """The lease's attempt number."""
    delay_ms: NotRequired[int | None]
    """Delay before the execution can be leased again, at most 24 h."""
    execution_id: str
    """The lease's execution id."""
    fencing_token: int
    """The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes."""
    reason: NotRequired[str | None]
    """A human-readable reason, at most 1 KiB, stored with the attempt."""


class ReleaseLeases(TypedDict):
    """Request body of `leases:release`: work that is given back."""

    leases: list[ReleaseItem]
    """The leases to release, at most 1,000; each has its own result."""
    logs: NotRequired[list[LogItem]]
    """The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
    exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
    """
    worker_id: str
    """Id of the worker, as in its claims."""


class RenewItem(TypedDict):
    """One lease to renew, with the progress of its work."""

    attempt: int
    """The lease's attempt number."""
    execution_id: str
    """The lease's execution id."""
    fencing_token: int
    """The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes."""
    lease_ms: NotRequired[int | None]
    """New length, from now on: 1 s to 24 h; `null`: as before."""
    progress: NotRequired[Json]
    """Kept with the attempt; `null` or left out: as before. At most 16 KiB."""


class RenewLeases(TypedDict):
    """Request body of `leases:renew`, which extends leases."""

    leases: list[RenewItem]
    """Leases to renew, at most 1,000; each has its own result."""
    worker_id: str
    """Id of the worker, as in its claims."""


class Replay(TypedDict):
    """Request body of `:replay`; optional."""

    force: NotRequired[bool | None]
    """Replay the dead letter even if it was replayed before; without `force`, the response is the existing replay. With
    `force`, an execution that ended as `dependency_unmet` runs without waiting for its dependencies.
    """
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


# The outcome that a report item states.
ReportAction = Literal["complete", "fail", "release"]


class ReportItem(TypedDict):
    """One item of a report: `action` says which of the other fields may be there."""

    action: ReportAction
    """The outcome of the work. Required."""
    attempt: int
    """The lease's attempt number."""
    delay_ms: NotRequired[int | None]
    """For `release`: delay before the execution can be leased again, at most 24 h."""
    error: NotRequired[WorkerError | None]
    """For `fail`: what went wrong."""
    execution_id: str
    """The lease's execution id."""
    fencing_token: int
    """The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes."""
    reason: NotRequired[str | None]
    """For `release`: a human-readable reason, at most 1 KiB."""
    result: NotRequired[Json]
    """For `complete`: kept with the execution; at most 64 KiB."""
    retry_in_ms: NotRequired[int | None]
    """For `fail`: a retry delay that overrides the retry policy's, limited to `max_backoff`."""
    retryable: NotRequired[bool | None]
    """For `fail`; `false`: dead-letter at once."""


class ReportLeases(TypedDict):
    """Request body of `leases:report`: completions, failures and releases in one request."""

    leases: list[ReportItem]
    """The outcomes of the leases, at most 1,000; each has its own result."""
    logs: NotRequired[list[LogItem]]
    """The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
    exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
    """
    worker_id: str
    """Id of the worker, as in its claims."""


class ReportResult(TypedDict):
    """The result of one item in a renew, complete, fail, release or report request."""

    attempt: int
    """Number of the attempt, from the request."""
    cancel_requested: NotRequired[bool | None]
    """A cancel was requested: stop if you can. Only with `ok`."""
    execution_id: str
    """Id of the execution, from the request."""
    expires_in_ms: NotRequired[int | None]
    """Time left of the lease, after a renewal."""
    fencing_token: int
    """Fencing token, from the request."""
    final_reason: NotRequired[FinalReason | None]
    """Why it is final."""
    next_attempt_at: NotRequired[Instant | None]
    """Next attempt, for `backing_off` or a delayed release."""
    reason: NotRequired[LostReason | None]
    """What ended the lease. Only with `lease_lost`."""
    replayed: NotRequired[bool | None]
    """Whether this repeats a report that was already accepted. Only with `ok`."""
    state: NotRequired[ExecutionState | None]
    """State of the execution now. Only with `ok`."""
    status: ReportStatus
    """Whether the report or renewal was accepted."""


class ReportResults(TypedDict):
    """Response body of renew, complete, fail, release and report requests."""

    drain: bool
    """An operator is draining this worker: it should stop claiming, finish its work and sign off."""
    results: list[ReportResult]
    """One result for each item, in request order."""
    server_time: Instant | None
    """The cluster's time when the response was created."""


# Whether a renewal or report was accepted.
ReportStatus = Literal["ok", "lease_lost"]


class Reschedule(TypedDict):
    """Request body of `:reschedule`: exactly one of `due_at` and `delay`."""

    delay: NotRequired[Span | None]
    """From 0s to 3650d."""
    due_at: NotRequired[Instant | None]
    """The new due time. A time in the past makes the execution due at once."""
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


# What an operator asks for a resource at a provider.
ResourceAction = Literal["reconcile", "repair", "approve", "undo", "abandon", "pause", "resume"]


class ResourceHealth(TypedDict):
    """Whether a resource matches its manifest, and what to do if not."""

    action: str | None
    """What to do; `null`: nothing."""
    collection: str
    """The collection that manages it."""
    drift: Drift | None
    """How it differs."""
    flaps: int
    """Automatic repairs in the last hour."""
    fresh: bool
    """It was observed within three scan periods."""
    health: str
    """The resource's overall state. Only `in_sync` is healthy. It equals `sync`, unless the job matches its manifest
    and is `failing`, `not_running` or `paused`.
    """
    observed: ReconciliationCheckpoint | None
    """What was last seen at the provider; `null` for this scheduler's own objects."""
    operation: ResourceOperation | None
    """Its latest operation."""
    paused_until: Instant | None
    """Nothing is sent for it until then."""
    provider: str
    """Where its manifest wants it."""
    quarantine: QuarantineCause | None
    """Why the resource is quarantined. No requests are sent for a quarantined resource."""
    resource: str
    """Kind and name, such as `Schedule/billing/close-day`."""
    run_problem: str | None
    """Why the job is `failing` or `not_running`. It includes the run's error if the token can read payloads."""
    spec_hash: str
    """SHA-256 of the desired state."""
    sync: SyncState
    """The overall sync state."""
    updated: Attribution
    """Who applied that version."""
    version: int
    """The desired version."""


# What a manifest describes.
ResourceKind = Literal["Tenant", "Queue", "Calendar", "Schedule", "Policy", "Provider"]


class ResourceOperation(TypedDict):
    """The steps that bring one resource to one version."""

    approvals: list[Attribution]
    """Those of its plan, and its own."""
    approvals_missing: int
    """Approvals that it still needs."""
    attempt: int
    """Calls made for that step."""
    blocked: BlockedBy | None
    """What holds it back."""
    created_at: Instant
    """When it began."""
    cut_at: Instant | None
    """Of a move: due times up to this belong to the source, later ones to the target."""
    execution_id: str | None
    """The execution of its step, in the tenant `sys`."""
    last_error: str | None
    """The provider's last error; `null` also if the token does not see payloads."""
    may_have_applied: bool
    """Whether a request was authorised and its outcome has not been observed yet."""
    missed: int
    """Of a move between two outside providers: due times after the cut that passed before the target was enabled."""
    next_at: Instant | None
    """The earliest start of the current step: the end of a hold or a soak period."""
    operation_id: str
    """A unique id that is never reused."""
    plan_id: str
    """The plan that wrote the version."""
    policy_version: int
    """Version of the set of policies by which it was last evaluated."""
    prior_version: int
    """The version that was verified before it; 0: none."""
    purpose: StepPurpose
    """Why it exists."""
    request_hash: str
    """SHA-256 of the call of its step; the first half is the token."""
    resource_id: str
    """The id of its resource."""
    resource_version: int
    """The version that the operation applies."""
    source: str | None
    """The provider that a move leaves."""
    status: StepStatus
    """The operation's status."""
    step: int
    """The present one, from 1."""
    steps: list[StepKind]
    """In order."""
    undoable: bool
    """Whether this is a move that `undo` can reverse. Other operations are reverted with a rollback."""


class ResourceSpec(TypedDict):
    """One version of a managed resource."""

    collection: str
    """The collection that manages it."""
    desired_state: Manifest
    """Its manifest, without defaults. `spec` is `null` for a schedule or a provider if the token does not see payloads."""
    drift: Attribution | None
    """The first forced edit of this version; `null`: there was none."""
    held_until: Instant | None
    """When this pruned resource will be deleted."""
    pinned: list[str]
    """Hashes that were rolled back; `deleted` for a deletion."""
    plan_id: str
    """The plan that wrote this version."""
    policy_version: int
    """Version of the set of policies that allowed it."""
    resource: str
    """Kind and name, such as `Schedule/billing/close-day`."""
    resource_id: str
    """A unique id that is never reused."""
    spec_hash: str
    """SHA-256 of `desired_state`."""
    tenant: str | None
    """Its owner; `null` for queues and policies."""
    updated: Attribution
    """Who applied it."""
    version: int
    """The version, from 1. It increases when a plan changes the resource."""


class ResumeResult(TypedDict):
    """Response body of `:resume`: what happened to the occurrences during the pause."""

    caught_up: int
    """Executions created for the pause (with `dry_run`: that would be)."""
    schedule: Schedule
    """The schedule as it is now."""
    skipped: int
    """Nominal times of the pause recorded as skipped."""


class ResumeSchedule(TypedDict):
    """Request body of `:resume` of a schedule."""

    catch_up: NotRequired[CatchUp | None]
    """Which occurrences missed during the pause to run."""
    catch_up_max: NotRequired[int | None]
    """Maximum number of executions created for the pause, 1 to 60; for `catch_up: all`."""
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


class RetryDelay(TypedDict):
    """The delay after one failed attempt."""

    attempt: int
    """The attempt that failed."""
    delay_ms: int
    """Delay before jitter is applied."""
    max_ms: int
    """Greatest delay that jitter leaves."""
    min_ms: int
    """Least delay that jitter leaves."""
    total_ms: int
    """Sum of `delay_ms` up to here."""


class RetryNow(TypedDict):
    """Request body of `:retry_now`; optional."""

    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


class RetryPolicy(TypedDict):
    """When and how often a failed attempt is tried again."""

    initial_backoff: NotRequired[Span | None]
    """From 0s to 30d."""
    jitter: NotRequired[float | None]
    """Part of the delay that jitter may take off or add: 0 to 1."""
    max_attempts: NotRequired[int | None]
    """Attempts in all, the first one included: 1 to 100,000."""
    max_backoff: NotRequired[Span | None]
    """From 0s to 30d."""
    max_elapsed: NotRequired[Span | None]
    """From 1ms to 400d."""
    max_lease_losses: NotRequired[int | None]
    """Lease losses in a row that make the execution a dead letter (`poison`): 1 to 1,000."""
    multiplier: NotRequired[float | None]
    """Factor by which the delay grows with each attempt: 1 to 100."""
    non_retryable: NotRequired[list[str] | None]
    """Types of errors that are never retried, at most 64."""


class RetryPreview(TypedDict):
    """Request body of `retries:preview`: a policy whose delays are wanted."""

    count: NotRequired[int | None]
    """How many delays to show, 1 to 1,000."""
    retry: NotRequired[RetryPolicy]
    """The policy whose delays are asked for. Default: `{}`."""


class RetryPreviewResult(TypedDict):
    """Response body of `retries:preview`: the pause after each failed attempt."""

    delays: list[RetryDelay]
    """One for each failed attempt, in order; fewer than asked for when attempts run out."""
    retry: RetryPolicy
    """The policy with its defaults filled in."""


class RevokeItem(TypedDict):
    """One lease to revoke."""

    execution_id: str
    """Id of the execution."""
    fencing_token: NotRequired[int | None]
    """Revoke the lease only if it has this fencing token. With `null`, revoke the execution's current lease."""
    tenant: NotRequired[str | None]
    """Owner of the execution."""


class RevokeLeases(TypedDict):
    """Request body of `leases:revoke`, with which an operator ends leases. Each counts as a lease loss."""

    leases: list[RevokeItem]
    """Leases to revoke, at most 1,000."""
    reason: NotRequired[str | None]
    """A reason for the audit log. It is also stored as the error of the attempts that end."""


class RevokeResult(TypedDict):
    """Response body of `leases:revoke`: how many leases it ended."""

    revoked: int
    """Leases that were live and have ended."""


# A set of permissions. A token can have several roles.
Role = Literal["viewer", "producer", "worker", "operator", "admin"]

# Where an occurrence on an excluded date moves.
Roll = Literal["next", "previous"]


class RotateToken(TypedDict):
    """Request body of `:rotate`."""

    keep_old: NotRequired[Span | None]
    """From 0s to 30d."""


class Rule(TypedDict):
    """When a schedule fires: exactly one of `at`, `cron`, `every`, `after_end`, `rrule`, `iso8601`."""

    after_end: NotRequired[Span | None]
    """From 1s to 3650d."""
    anchor: NotRequired[Instant | None]
    """The first occurrence of `every`; default: the creation instant in whole seconds."""
    at: NotRequired[str | None]
    """Once: an instant (RFC 3339), or a local time (`2026-03-29T02:30:00`) with `time_zone`."""
    calendars: NotRequired[list[str] | None]
    """Names of calendars whose dates are excluded."""
    cron: NotRequired[str | None]
    """A cron expression of five, six or seven fields, or an alias such as `@daily`."""
    day_match: NotRequired[DayMatch | None]
    """How two restricted day fields combine; `null`: the rule of the dialect."""
    dialect: NotRequired[Dialect | None]
    """How the cron expression counts and reads its fields."""
    dst_gap: NotRequired[DstGap | None]
    """What happens to a local time that a clock change removes."""
    dst_overlap: NotRequired[DstOverlap | None]
    """Which instance fires when a clock change makes a local time occur twice."""
    end_at: NotRequired[Instant | None]
    """The latest time of an occurrence (inclusive)."""
    every: NotRequired[Span | None]
    """From 1s to 3650d."""
    exclude_dates: NotRequired[list[str] | None]
    """Local dates (`2026-12-24`) without occurrences, at most 1,000."""
    iso8601: NotRequired[str | None]
    """ISO 8601 repeating interval, such as `R5/2026-01-31T09:00:00Z/P1M`."""
    jitter: NotRequired[Span | None]
    """From 0s to 7d."""
    max_occurrences: NotRequired[int | None]
    """Maximum number of executions that the rule creates; then the schedule is completed."""
    roll: NotRequired[Roll | None]
    """Where an occurrence on an excluded date moves; `null`: it is skipped."""
    rrule: NotRequired[str | None]
    """RFC 5545 recurrence text, at most 8,000 bytes."""
    start_at: NotRequired[Instant | None]
    """The earliest time of an occurrence (inclusive)."""
    time_zone: NotRequired[str | None]
    """IANA name of the zone in which the rule is read, such as `Europe/Berlin`."""


# The effect of a rule on a plan, most severe first.
RuleEffect = Literal["deny", "wait", "approval"]

# How the executions in `after` must end.
RunIf = Literal["succeeded", "failed", "ended"]


class ScanAnswer(TypedDict):
    """The server's evaluation of a scan."""

    complete: bool
    """Whether the scan was complete and advanced the watermark."""
    suspects: int
    """Resources that look changed, and are observed one by one now."""


class ScanReport(TypedDict):
    """The result of an execution of kind `sys.scan`: exactly one of `jobs` and `error`. It ends the lease."""

    error: NotRequired[str | None]
    """Why not all could be read."""
    jobs: NotRequired[list[ProviderJob] | None]
    """Every job of the provider, from all pages."""
    lease: LeaseRef
    """The lease of the scan."""
    worker_id: str
    """Id of the worker, as in its claims."""


class Schedule(TypedDict):
    """A rule that creates executions. Only `rule` is required in a request. Fields that the server sets (`status`,
    `incarnation`, `generation`) are ignored in requests, and `revision` is checked if present.
    """

    concurrency_key: NotRequired[str | None]
    """Limits how many executions with the same key run together in the tenant."""
    description: NotRequired[str | None]
    """Free text, at most 1 KiB."""
    generation: NotRequired[int | None]
    """Version of the definition, from 1. Set by the server."""
    http: NotRequired[HttpCall | None]
    """An HTTP request that a node sends for each execution, instead of `kind` and `payload`. Omitted in the basic view."""
    incarnation: NotRequired[int | None]
    """Distinguishes the schedule from an earlier schedule with the same name. Set by the server."""
    key_slots: NotRequired[int | None]
    """Number of slots of the concurrency key that one lease uses. Default: 1."""
    kind: NotRequired[str | None]
    """Name of the handler that a worker must have; default: the schedule's id."""
    labels: NotRequired[dict[str, str] | None]
    """Labels for filtering the schedule and its executions, at most 32."""
    misfire: NotRequired[MisfirePolicy | None]
    """What to do with occurrences that are late, after an outage for example."""
    notify: NotRequired[Notify | None]
    """Notifications about the schedule and its executions. None if empty or omitted."""
    on_completed: NotRequired[OnCompleted | None]
    """What happens when it will never fire again."""
    overlap: NotRequired[OverlapPolicy | None]
    """What to do when an occurrence comes while an execution is open."""
    past: NotRequired[PastPolicy | None]
    """What to do with a one-time instant in the past."""
    pause_after_failures: NotRequired[int | None]
    """The schedule pauses itself after this many consecutive executions have failed permanently; `null`: never."""
    payload: NotRequired[Json]
    """The payload for the worker, at most 256 KiB. Omitted in the basic view and for HTTP jobs."""
    prefers: NotRequired[Preference | None]
    """Workers that get its executions first."""
    priority: NotRequired[int | None]
    """Priority of its executions, 0 to 9; 9 goes first."""
    queue: NotRequired[str | None]
    """The queue for the schedule's executions. A queue is created on first use."""
    requires: NotRequired[dict[str, str] | None]
    """Labels that a worker must have to claim the schedule's executions, at most 32."""
    retry: NotRequired[RetryPolicy | None]
    """How often and when a failed attempt of its executions is tried again."""
    revision: NotRequired[str | None]
    """The schedule's ETag, an opaque value. If a request includes it, the change applies only if the revision still
    matches.
    """
    rule: Rule
    """When it fires: exactly one kind of rule, and how it is read."""
    schedule_id: NotRequired[str | None]
    """The schedule's name, unique in the tenant. It must match the name in the path. `POST` generates one if it is
    omitted.
    """
    status: NotRequired[ScheduleStatus | None]
    """Current status, set by the server and ignored in requests."""
    tenant: NotRequired[str | None]
    """Owner; must equal the one in the path."""
    timeouts: NotRequired[Timeouts | None]
    """How long its executions may take."""
    view: NotRequired[View | None]
    """`basic` means that the payload was omitted, so this object cannot be written back. Read it with `?view=full`."""


class ScheduleBatch(TypedDict):
    """Request body of `schedules:batch`: at most 1,000 schedules, each handled like a separate `PUT`. Each needs a
    `schedule_id`.
    """

    items: list[Schedule]
    """The schedules, at most 1,000."""


class ScheduleBatchResult(TypedDict):
    """Response body of `schedules:batch`; each schedule has a result of its own."""

    items: list[ScheduleResult]
    """One for each schedule, in request order."""
    warnings: NotRequired[list[Warning]]
    """Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
    write, and only if there are any.
    """


class ScheduleChanges(TypedDict):
    """Settings to apply to each schedule. Omitted fields stay unchanged."""

    priority: NotRequired[int | None]
    """0 to 9; 9 goes first."""
    queue: NotRequired[str | None]
    """The new queue. Open executions that are not leased move to it too."""
    retry: NotRequired[RetryPolicy | None]
    """Replaces the whole retry policy; omitted fields take their defaults."""
    timeouts: NotRequired[Timeouts | None]
    """Replaces all time-outs."""


class ScheduleDay(TypedDict):
    """The outcomes of a schedule's executions that were due on one day."""

    cancelled: int
    """Executions that a user or the overlap policy cancelled."""
    date: str
    """The day in UTC, as `2026-03-29`."""
    failed: int
    """Executions that were dead-lettered or expired."""
    succeeded: int
    """Executions that succeeded."""
    worst_lateness_ms: int
    """The longest time that an execution waited for its first lease."""


class ScheduleDays(TypedDict):
    """Response body of `schedules/{schedule}/days`."""

    days: list[ScheduleDay]
    """The last 35 days, oldest first; the last one is today."""


class SchedulePatch(TypedDict):
    """A merge patch of `Schedule`. Omitted fields stay unchanged."""

    concurrency_key: NotRequired[str | None]
    """Limits how many executions with the same key run together in the tenant."""
    description: NotRequired[str | None]
    """Free text, at most 1 KiB."""
    generation: NotRequired[int | None]
    """Version of the definition, from 1. Set by the server."""
    http: NotRequired[HttpCall | None]
    """An HTTP request that a node sends for each execution, instead of `kind` and `payload`. Omitted in the basic view."""
    incarnation: NotRequired[int | None]
    """Distinguishes the schedule from an earlier schedule with the same name. Set by the server."""
    key_slots: NotRequired[int | None]
    """Number of slots of the concurrency key that one lease uses. Default: 1."""
    kind: NotRequired[str | None]
    """Name of the handler that a worker must have; default: the schedule's id."""
    labels: NotRequired[dict[str, str] | None]
    """Labels for filtering the schedule and its executions, at most 32."""
    misfire: NotRequired[MisfirePolicy | None]
    """What to do with occurrences that are late, after an outage for example."""
    notify: NotRequired[Notify | None]
    """Notifications about the schedule and its executions. None if empty or omitted."""
    on_completed: NotRequired[OnCompleted | None]
    """What happens when it will never fire again."""
    overlap: NotRequired[OverlapPolicy | None]
    """What to do when an occurrence comes while an execution is open."""
    past: NotRequired[PastPolicy | None]
    """What to do with a one-time instant in the past."""
    pause_after_failures: NotRequired[int | None]
    """The schedule pauses itself after this many consecutive executions have failed permanently; `null`: never."""
    payload: NotRequired[Json]
    """The payload for the worker, at most 256 KiB. Omitted in the basic view and for HTTP jobs."""
    prefers: NotRequired[Preference | None]
    """Workers that get its executions first."""
    priority: NotRequired[int | None]
    """Priority of its executions, 0 to 9; 9 goes first."""
    queue: NotRequired[str | None]
    """The queue for the schedule's executions. A queue is created on first use."""
    requires: NotRequired[dict[str, str] | None]
    """Labels that a worker must have to claim the schedule's executions, at most 32."""
    retry: NotRequired[RetryPolicy | None]
    """How often and when a failed attempt of its executions is tried again."""
    revision: NotRequired[str | None]
    """The schedule's ETag, an opaque value. If a request includes it, the change applies only if the revision still
    matches.
    """
    rule: NotRequired[Rule]
    """When it fires: exactly one kind of rule, and how it is read. Default: `{}`."""
    schedule_id: NotRequired[str | None]
    """The schedule's name, unique in the tenant. It must match the name in the path. `POST` generates one if it is
    omitted.
    """
    status: NotRequired[ScheduleStatus | None]
    """Current status, set by the server and ignored in requests."""
    tenant: NotRequired[str | None]
    """Owner; must equal the one in the path."""
    timeouts: NotRequired[Timeouts | None]
    """How long its executions may take."""
    view: NotRequired[View | None]
    """`basic` means that the payload was omitted, so this object cannot be written back. Read it with `?view=full`."""


class ScheduleResult(TypedDict):
    """The result for one schedule in a batch."""

    outcome: str | None
    """`created`, `updated`, `unchanged`; `null` if rejected."""
    result: ItemStatus
    """The item's HTTP status, and the error if it was rejected."""
    revision: str | None
    """Its revision after the write; `null` if rejected."""
    schedule_id: str | None
    """Name of the schedule."""


# The state of a schedule.
ScheduleState = Literal["active", "paused", "completed"]


class ScheduleStatus(TypedDict):
    """The current status of a schedule."""

    completed_at: Instant | None
    """When it was completed."""
    created_at: Instant | None
    """When it was created."""
    created_count: int
    """Executions that the rule created."""
    failures_in_row: int
    """Final failures since the last success."""
    last: LastOutcome | None
    """The outcome of the most recently finished execution."""
    next: NextOccurrence | None
    """The next occurrence; `null`: none is planned."""
    open: OpenCounts
    """Open executions by state."""
    paused: Paused | None
    """Who paused it, when and why; `null`: it is not paused."""
    recent: list[LastOutcome]
    """The last ten outcomes, newest first."""
    state: ScheduleState
    """Whether it fires."""
    totals: Totals
    """How its executions ended, and how many nominal times were skipped, since its creation."""
    upcoming: NotRequired[list[NextOccurrence]]
    """The next five occurrences. Present only in the response to a dry run."""
    updated_at: Instant | None
    """Last change of the definition."""
    warnings: list[Warning]
    """Warnings about behaviour of the rule that may be unexpected."""


# The outcome of a request to a provider.
SendOutcome = Literal["unknown", "applied", "rejected", "throttled", "superseded"]


class SendResult(TypedDict):
    """The outcome of one request to a provider."""

    detail: NotRequired[str | None]
    """The provider's response or error. The audit log stores only its hash."""
    outcome: SendOutcome
    """If in doubt, `unknown`."""
    request_id: NotRequired[str | None]
    """The provider's id of the request."""
    retry_after_ms: NotRequired[int | None]
    """With `throttled`: how long to pause all requests to the provider, at most an hour. If omitted, only this step
    waits.
    """


class SignedOff(TypedDict):
    """The response to a worker's sign-off."""

    released: int
    """Number of leases released. They do not count as attempts."""
    worker_id: str
    """Id of the worker."""


# Why a nominal time did not run.
SkipReason = Literal["paused", "overlap", "misfire", "calendar", "dst_gap", "quota", "superseded"]

# A length of time: whole numbers with units w, d, h, m, s, ms (largest first), or ISO 8601 without years and months. A
# day is 24 hours.
Span = str


class SsoProvider(TypedDict):
    """Where people sign in."""

    authorization_url: str
    """The URL to open in a browser. Append the parameters `state`, `nonce`, `code_challenge` and
    `code_challenge_method=S256`.
    """
    issuer: str
    """The URL of the OpenID Connect issuer."""


class SteerOperation(TypedDict):
    """Request body of `:pause`, `:resume` and `:abort` of an operation; optional."""

    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


class SteerResource(TypedDict):
    """Request body of `:steer` of a resource."""

    action: ResourceAction | None
    """What to do."""
    reason: NotRequired[str | None]
    """Why, for the audit log."""
    until: NotRequired[Instant | None]
    """When a `pause` ends. Default: in 24 h."""


class StepAnswer(TypedDict):
    """What the worker does next."""

    send: Mutation | None
    """Make this call once, observe, and report again. `null`: send nothing; the lease is over."""


# What one step of an operation does.
StepKind = Literal[
    "put",
    "disable",
    "delete",
    "create_target",
    "verify_target",
    "disable_source",
    "enable_target",
    "soak",
    "delete_source",
]

# Why an operation exists.
StepPurpose = Literal["apply", "delete", "repair", "move", "undo"]


class StepReport(TypedDict):
    """What a worker has just observed: exactly one of `job`, `absent` and `error`."""

    absent: NotRequired[bool | None]
    """The provider says that there is no such job."""
    adapter_version: NotRequired[str | None]
    """Name and version of the adapter."""
    error: NotRequired[str | None]
    """Why it could not be read."""
    job: NotRequired[ProviderJob | None]
    """The job is there."""
    lease: LeaseRef
    """The lease of the step."""
    sent: NotRequired[SendResult | None]
    """In the second report: the outcome of the request that preceded this observation."""
    worker_id: str
    """Id of the worker, as in its claims."""


# The status of an operation on a resource.
StepStatus = Literal["queued", "blocked", "sending", "unknown", "succeeded", "failed", "cancelled"]


class SubmitBatch(TypedDict):
    """Request body of `executions:batch`. Each item is accepted or rejected on its own."""

    idempotency_keys: NotRequired[list[str | None] | None]
    """One key or `null` for each item. A key means the same as the `Idempotency-Key` header of a single submission with
    that item as its body, so an item can be retried alone or in another batch. Do not also send the header.
    """
    items: list[SubmitExecution]
    """The submissions, at most 1,000."""
    traceparents: NotRequired[list[str | None] | None]
    """One W3C trace context or `null` for each item. It replaces the request's `traceparent` header for that item. An
    invalid one is ignored.
    """


class SubmitBatchResult(TypedDict):
    """Response body of `executions:batch`."""

    items: list[SubmitResult]
    """One result for each submission, in request order."""
    warnings: NotRequired[list[Warning]]
    """Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
    write, and only if there are any.
    """


class SubmitExecution(TypedDict):
    """A request to create an execution. Only `kind` or `http` is required."""

    after: NotRequired[list[str] | None]
    """Ids of executions in the same tenant that must finish first. They must already exist or come earlier in the same
    batch.
    """
    concurrency_key: NotRequired[str | None]
    """Limits how many executions with the same key run together in the tenant."""
    delay: NotRequired[Span | None]
    """From 0s to 3650d."""
    due_at: NotRequired[Instant | None]
    """When the execution is due. Default: now. Cannot be combined with `delay`."""
    execution_id: NotRequired[str | None]
    """The execution's id, unique in the tenant. Generated if omitted."""
    http: NotRequired[HttpCall | None]
    """An HTTP request for a node to send, instead of `kind` and `payload`."""
    key_slots: NotRequired[int | None]
    """Number of slots of the concurrency key that one lease uses. Default: 1."""
    kind: NotRequired[str | None]
    """Name of the handler that a worker must have; 1 to 128 characters."""
    labels: NotRequired[dict[str, str] | None]
    """Labels for filtering executions, at most 32."""
    notify: NotRequired[Notify | None]
    """Notifications to send when the execution finishes."""
    otherwise: NotRequired[Otherwise | None]
    """What happens to this execution if `run_if` is not met: `cancel` (default) or `dead_letter`."""
    past: NotRequired[PastPolicy | None]
    """What to do with a `due_at` in the past."""
    payload: NotRequired[Json]
    """Given to the worker; at most 256 KiB."""
    prefers: NotRequired[Preference | None]
    """Workers that get the first chance to claim the execution."""
    priority: NotRequired[int | None]
    """0 to 9; 9 goes first."""
    queue: NotRequired[str | None]
    """Name of the queue. A queue is created on first use."""
    requires: NotRequired[dict[str, str] | None]
    """Labels that a worker must have to claim the execution, at most 32."""
    retry: NotRequired[RetryPolicy | None]
    """How often and when a failed attempt is tried again."""
    run_if: NotRequired[RunIf | None]
    """How the executions in `after` must finish: all `succeeded` (default), at least one `failed`, or all `ended` in
    any state.
    """
    timeouts: NotRequired[Timeouts | None]
    """Time limits for the execution."""
    unique: NotRequired[Unique | None]
    """Allows at most one open execution with the same key."""
    view: NotRequired[View | None]
    """A request with `basic` here is rejected, because it was copied from a response without the payload. Read with
    `?view=full` instead.
    """


class SubmitResult(TypedDict):
    """The result of one submission in a batch."""

    etag: NotRequired[str | None]
    """The execution's `ETag`. Present together with `execution` or `like_previous`."""
    execution: NotRequired[Execution | None]
    """The response body that the item would have received alone. Present only with `Prefer: return=representation`."""
    execution_id: str | None
    """Id of the new or existing execution; `null` if the item was rejected."""
    like_previous: NotRequired[bool | None]
    """Present and `true` in place of `execution`, only with `Prefer: return=representation; compact`. The execution
    equals that of the previous item, except for `execution_id` and `revision`, which is `etag` without its quotes.
    """
    outcome: str | None
    """`created`, `existing` or `replaced`; `null` if the item was rejected."""
    replayed: NotRequired[bool | None]
    """Present and `true` if the item's key in `idempotency_keys` was used before, and this is the stored result."""
    result: ItemStatus
    """The HTTP status that the item would have received alone, and the error if it was rejected."""


# Whether a resource matches its manifest.
SyncState = Literal[
    "in_sync",
    "pending",
    "deleting",
    "unknown",
    "failed",
    "drifted",
    "missing",
    "duplicate",
    "quarantined",
    "stale",
]


class Tenant(TypedDict):
    """An isolation and quota boundary."""

    max_leased: NotRequired[int | None]
    """Maximum number of concurrent leases; other executions wait. `null`: no limit."""
    open_executions_max: NotRequired[int | None]
    """Maximum number of open executions. At the limit, submissions are rejected and occurrences are skipped. `null`: no
    limit.
    """
    rate: NotRequired[Rate | None]
    """Rate limit for granting leases; other executions wait. `null`: no limit."""
    retention: NotRequired[QueueRetention | None]
    """How long to keep the tenant's finished executions if their queue sets no retention."""
    revision: NotRequired[str | None]
    """Opaque; the ETag. Checked in a request if present."""
    schedules_max: NotRequired[int | None]
    """Maximum number of schedules; creating more is rejected. `null`: no limit."""
    status: NotRequired[TenantStatus | None]
    """Current status, set by the server and ignored in requests."""
    tenant: NotRequired[str | None]
    """Its name; must equal the one in the path."""
    weight: NotRequired[int | None]
    """The tenant's share of a queue's leases, relative to other tenants' weights: 1 to 10,000."""


class TenantStats(TypedDict):
    """A tenant's share of a queue."""

    backlog: Backlog
    """Its open executions in this queue."""
    tenant: str
    """Name of the tenant."""
    weight: int
    """Its weight in this queue."""


class TenantStatus(TypedDict):
    """The current status of a tenant."""

    created_at: Instant | None
    """When the tenant was created."""
    deletion: str | None
    """The operation that is deleting it; `null`: none is."""
    paused: Paused | None
    """Who paused it, when and why; `null`: it is not paused."""


class TenantUsage(TypedDict):
    """A tenant's usage and quotas."""

    leased: int
    """Live leases of its executions."""
    max_leased: int | None
    """Maximum number of live leases that it may have; `null`: no limit."""
    open_executions: int
    """Its executions that are not final."""
    open_executions_max: int | None
    """Maximum number of open executions that it may have; `null`: no limit."""
    schedules: int
    """Schedules, completed ones too."""
    schedules_max: int | None
    """Maximum number of schedules that it may have; `null`: no limit."""
    tenant: str
    """Name of the tenant."""


class TestPolicy(TypedDict):
    """Asks what a policy would have said of the latest plans."""

    last: NotRequired[int | None]
    """How many plans. Default: 20."""
    spec: NotRequired[PolicySpec]
    """It is taken as active, whatever its status. Default: `{}`."""


class TestedPlan(TypedDict):
    """What a policy would have said of one plan."""

    collection: str
    """The collection that the plan changes."""
    findings: list[PolicyFinding]
    """Findings, most severe first. Empty if the plan would have passed."""
    plan_id: str
    """Id of the plan."""


class TestedPlans(TypedDict):
    """Response body of a test of a policy."""

    plans: list[TestedPlan]
    """Newest first."""


class Throttle(TypedDict):
    """Temporary limits that apply in addition to all others, until they expire or are removed. `{}` removes them and
    ends any ramp.
    """

    max_leased: NotRequired[int | None]
    """Maximum number of concurrent leases (slots, for a key). Not available for a kind. `null`: no limit."""
    rate: NotRequired[Rate | None]
    """How many leases may be granted in a span of time. `null`: no limit."""
    status: NotRequired[ThrottleStatus | None]
    """Current status, set by the server and ignored in requests."""
    until: NotRequired[Instant | None]
    """When the throttle expires; `null`: never."""


class ThrottleStatus(TypedDict):
    """The current status of a throttle."""

    name: str
    """Name of the object; `tenant/key` for a concurrency key."""
    ramp_ends_at: Instant | None
    """When the ramp after a pause is over; `null`: there is none."""
    scope: str
    """What is throttled: `cluster`, `tenant`, `queue`, `kind` or `key`."""


class Timeouts(TypedDict):
    """Time limits for an execution. The first one reached applies. `null`: no limit."""

    attempt: NotRequired[Span | None]
    """From 1ms to 400d."""
    start: NotRequired[Span | None]
    """From 1ms to 400d."""
    total: NotRequired[Span | None]
    """From 1ms to 400d."""


class Token(TypedDict):
    """An API token, without its secret."""

    collections: NotRequired[list[str] | None]
    """For a token with `tenants`: collections in which it can use plans and drift, by name or by a prefix ending in
    `*`. `null` means none, or the parent's collections.
    """
    created_at: Instant | None
    """When it was created."""
    expires_at: Instant | None
    """When it ends by itself; `null`: it does not."""
    last_used_at: Instant | None
    """When it was used last, to the hour; `null`: not yet."""
    parent: str | None
    """The token that this one was derived from. This token ends when its parent does."""
    payloads: bool
    """Whether the token can read payloads, results, progress and errors."""
    providers: NotRequired[list[str] | None]
    """External providers that the token can use in those collections, in the same format."""
    queues: list[str] | None
    """Queues that the token can access, in the same format as `tenants`; `null` means all."""
    roles: list[Role]
    """The token's roles."""
    tenants: list[str] | None
    """Tenants that the token can access, by name or by a prefix ending in `*`; `null` means all."""
    token: str
    """The token's name, which identifies its holder in the audit log."""


class Totals(TypedDict):
    """Counts since creation."""

    cancelled: int
    """Executions that ended `cancelled`."""
    dead_lettered: int
    """Executions that ended `dead_lettered`."""
    expired: int
    """Executions that ended `expired`."""
    skipped: dict[str, int]
    """Nominal times that did not run, by reason."""
    succeeded: int
    """Executions that ended `succeeded`."""


class TransferLeadership(TypedDict):
    """Request body of `:transfer-leadership`: which node shall lead."""

    to: NotRequired[int | None]
    """Id of the voter that shall lead; `null`: the most advanced one."""


class Transferred(TypedDict):
    """Response body of `:transfer-leadership`: who leads now."""

    leader: int | None
    """Who leads, as far as the responding node knows."""
    transferred: bool
    """Another node leads now."""


class TriggerResult(TypedDict):
    """Response body of `:trigger`: the execution that it created."""

    execution_id: str | None
    """The new execution; `null` in a dry run."""


class TriggerSchedule(TypedDict):
    """Request body of `:trigger`; optional."""

    overlap: NotRequired[Overlap | None]
    """Overrides the schedule's overlap policy for this execution."""
    payload: NotRequired[Json]
    """Overrides the schedule's payload for this execution."""
    reason: NotRequired[str | None]
    """An optional human-readable reason, at most 1 KiB."""


class Tzdata(TypedDict):
    """The zone data that the cluster plans with."""

    activated_at: Instant | None
    """When the release was activated; `null` if the cluster still uses the release built into the binary."""
    bundled: str
    """The release built into the responding node's binary."""
    moves: Moves | None
    """In a dry run: the schedules whose times would change."""
    release: str
    """Name of the active release."""
    replanning: bool
    """Some schedules may still show times of the former release."""
    zones: int
    """How many time zones it has, aliases included."""


class Unique(TypedDict):
    """A key that only one open execution of the tenant may hold."""

    key: str
    """Any text of 1 to 256 bytes."""
    on_conflict: NotRequired[OnConflict | None]
    """What to do if an open execution already has this key."""


class Upcoming(TypedDict):
    """The next occurrence of a schedule."""

    next: NextOccurrence
    """When it fires."""
    queue: str
    """Queue of its executions."""
    schedule_id: str
    """Name of the schedule."""
    tenant: str
    """Tenant that owns the schedule."""


class UpcomingOccurrences(TypedDict):
    """Response body of `/v1/upcoming`: what comes next."""

    occurrences: list[Upcoming]
    """By due time, earliest first; one for each schedule."""


# How much of an object a response includes. Complete objects have no `view` field.
View = Literal["basic", "full"]


class WaitingWork(TypedDict):
    """Work that waits, with what it waits for."""

    at_least: bool
    """Whether `count` is a lower bound, because only the front of the queue was examined."""
    concurrency_key: str | None
    """Concurrency key that it has."""
    count: int
    """Number of executions in this entry."""
    execution_id: str | None
    """Its id, for one execution."""
    kind: str | None
    """Name of the handler that it needs."""
    requires: dict[str, str]
    """Labels that a worker must have to claim the execution."""
    since: Instant | None
    """Since when the first of them has been ready."""
    state: str | None
    """State of the one execution."""
    tenant: str
    """Name of the tenant."""
    waiting_for: ExplainedGate | None
    """What holds it back; `null`: nothing does."""


class Warning(TypedDict):
    """A warning about behaviour of a rule that may be unexpected."""

    code: str
    """The type of the warning, in snake_case."""
    detail: str
    """A human-readable explanation."""


class Worker(TypedDict):
    """A worker seen since the current leader was elected."""

    draining: bool
    """Whether the worker was asked to stop claiming."""
    first_seen_at: Instant | None
    """When it first called this leader."""
    kinds: list[str] | None
    """Kinds of its last claim; `null`: all."""
    labels: dict[str, str]
    """Labels of its last claim."""
    last_seen_at: Instant | None
    """When it last called."""
    leased: int
    """Live leases it holds."""
    polling: int
    """Number of the worker's claims that are waiting for work."""
    queues: list[str]
    """Queues of its last claim; `*`: every queue."""
    worker_id: str
    """Id that it claims under."""


class WorkerError(TypedDict):
    """An error reported by a worker. Text over 16 KiB is truncated and marked as such."""

    details: NotRequired[Json]
    """Further details, as JSON."""
    message: NotRequired[str | None]
    """A human-readable error message."""
    type: NotRequired[str | None]
    """What kind of error, at most 128 bytes; compared with `retry.non_retryable`."""


# A clock change of the rule's zone.
ZoneChange = TypedDict("ZoneChange", {
    "at": "Instant",
    "from": "str",
    "to": "str",
})


# The reasons of an `OccurrenceRecord`: those of executions and those of skips.
OccurrenceReason = Union[FinalReason, SkipReason]


class AuditLinkPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[AuditLink]
    next_cursor: str | None


class AuditRecordPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[AuditRecord]
    next_cursor: str | None


class BrakePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Brake]
    next_cursor: str | None


class CalendarPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Calendar]
    next_cursor: str | None


class ChannelPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Channel]
    next_cursor: str | None


class ExecutionPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Execution]
    next_cursor: str | None


class GenerationPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Generation]
    next_cursor: str | None


class KeyLimitsPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[KeyLimits]
    next_cursor: str | None


class KindPausePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[KindPause]
    next_cursor: str | None


class OccurrenceRecordPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[OccurrenceRecord]
    next_cursor: str | None


class OperationPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Operation]
    next_cursor: str | None


class OperationRecordPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[OperationRecord]
    next_cursor: str | None


class PlanPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Plan]
    next_cursor: str | None


class PlanChangePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[PlanChange]
    next_cursor: str | None


class PolicyVersionPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[PolicyVersion]
    next_cursor: str | None


class ProviderInstancePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[ProviderInstance]
    next_cursor: str | None


class ProviderJobPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[ProviderJob]
    next_cursor: str | None


class QueuePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Queue]
    next_cursor: str | None


class ResourceHealthPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[ResourceHealth]
    next_cursor: str | None


class ResourceSpecPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[ResourceSpec]
    next_cursor: str | None


class SchedulePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Schedule]
    next_cursor: str | None


class TenantPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Tenant]
    next_cursor: str | None


class ThrottlePage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Throttle]
    next_cursor: str | None


class TokenPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Token]
    next_cursor: str | None


class WorkerPage(TypedDict):
    """One page; `next_cursor` is None on the last."""

    items: list[Worker]
    next_cursor: str | None


def _part(text: object) -> str:
    return quote(str(text), safe="")


class Calls:
    """Every call of the API. `Client` sends them."""

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        query: Optional[Mapping[str, Any]] = None,
        headers: Optional[Mapping[str, Optional[str]]] = None,
    ) -> Any:
        raise NotImplementedError

    def list_audit(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        tenant: str | None = None,
        object: str | None = None,
        id: str | None = None,
        since: str | None = None,
        until: str | None = None,
    ) -> AuditRecordPage:
        """Lists audit records, newest first. Records are kept for 90 days."""
        return self.call(
            "GET",
            "/v1/audit",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "tenant": tenant,
                "object": object,
                "id": id,
                "since": since,
                "until": until,
            },
        )

    def list_audit_chain(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> AuditLinkPage:
        """Lists the audit log's hash chain with its records, oldest link first. The responding node verifies it."""
        return self.call(
            "GET",
            "/v1/audit/chain",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def list_brakes(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> BrakePage:
        """Lists the circuit breakers that are not off."""
        return self.call(
            "GET",
            "/v1/brakes",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def get_cluster(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Cluster:
        """Shows the cluster's status as the responding node sees it."""
        return self.call("GET", "/v1/cluster", query={"consistency": consistency, "min_index": min_index})

    def get_backup_status(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> BackupStatus:
        """Shows the last good scheduled backup, and why the latest attempt failed."""
        return self.call("GET", "/v1/cluster/backup/status", query={"consistency": consistency, "min_index": min_index})

    def add_member(self, body: AddMember, *, dry_run: bool | None = None) -> Member:
        """Adds an empty node to the cluster, and responds when it has become a voter."""
        return self.call("POST", "/v1/cluster/members", body, query={"dry_run": dry_run})

    def remove_member(self, node: str, *, dry_run: bool | None = None) -> None:
        """Removes a node, dead or alive; its id is never used again."""
        return self.call("POST", f"/v1/cluster/members/{_part(node)}:remove", query={"dry_run": dry_run})

    def get_cluster_throttle(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return self.call("GET", "/v1/cluster/throttle", query={"consistency": consistency, "min_index": min_index})

    def put_cluster_throttle(
        self,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return self.call(
            "PUT",
            "/v1/cluster/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def accept_clock(self, *, dry_run: bool | None = None) -> LeaderClock:
        """Accepts the leader's current wall clock, and responds when cluster time follows it."""
        return self.call("POST", "/v1/cluster:accept-clock", query={"dry_run": dry_run})

    def pause_cluster(
        self,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Cluster:
        """Pauses the cluster: no schedule fires and no lease is granted until it is resumed."""
        return self.call(
            "POST",
            "/v1/cluster:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def resume_cluster(
        self,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Cluster:
        """Resumes firing schedules and granting leases."""
        return self.call(
            "POST",
            "/v1/cluster:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def take_snapshot(self, *, dry_run: bool | None = None) -> None:
        """Takes a snapshot on the responding node and purges its log."""
        return self.call("POST", "/v1/cluster:snapshot", query={"dry_run": dry_run})

    def transfer_leadership(
        self,
        body: TransferLeadership | None = None,
        *,
        dry_run: bool | None = None,
    ) -> Transferred:
        """Hands leadership to another voter."""
        return self.call("POST", "/v1/cluster:transfer-leadership", body, query={"dry_run": dry_run})

    def advance_clock(self, body: AdvanceClock, *, dry_run: bool | None = None) -> ClockNow:
        """Advances the clock of `serve --dev --clock manual`. Responds when everything that became due has been
        processed, or after 10 s (50 s with `until_idle`).
        """
        return self.call("POST", "/v1/dev/clock:advance", body, query={"dry_run": dry_run})

    def list_drift(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        collection: str | None = None,
        provider: str | None = None,
        sync: str | None = None,
    ) -> ResourceHealthPage:
        """Lists the health of resources."""
        return self.call(
            "GET",
            "/v1/drift",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "collection": collection,
                "provider": provider,
                "sync": sync,
            },
        )

    def fix_drift(self, body: FixDrift, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Creates a plan that repairs the drifted and failed resources of a collection. Quarantined resources are left
        out.
        """
        return self.call("POST", "/v1/drift:fix", body, query={"dry_run": dry_run, "reason": reason})

    def get_control_summary(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ControlSummary:
        """Counts drift, operations and plans that wait."""
        return self.call("GET", "/v1/drift:summary", query={"consistency": consistency, "min_index": min_index})

    def poll_events(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        after: str | None = None,
        tenant: str | None = None,
        action: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        page_size: int | None = None,
        wait_ms: int | None = None,
    ) -> FeedEvents:
        """Reads the next changes, in order, or waits for one."""
        return self.call(
            "GET",
            "/v1/events:poll",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "after": after,
                "tenant": tenant,
                "action": action,
                "queue": queue,
                "kind": kind,
                "page_size": page_size,
                "wait_ms": wait_ms,
            },
        )

    def get_feed(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Feed:
        """Whether the change feed is on, and its retention."""
        return self.call("GET", "/v1/feed", query={"consistency": consistency, "min_index": min_index})

    def put_feed(
        self,
        body: Feed,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Feed:
        """Turns the change feed on or off, or sets its retention."""
        return self.call(
            "PUT",
            "/v1/feed",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_forecast(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        start: str | None = None,
        minutes: int | None = None,
        tenant: str | None = None,
        queue: str | None = None,
    ) -> Forecast:
        """Forecasts occurrences per minute. With many schedules, the result is estimated from a sample."""
        return self.call(
            "GET",
            "/v1/forecast",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "start": start,
                "minutes": minutes,
                "tenant": tenant,
                "queue": queue,
            },
        )

    def list_paused_kinds(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> KindPausePage:
        """Lists the kinds that are paused, by name."""
        return self.call(
            "GET",
            "/v1/kinds",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def get_kind_brake(
        self,
        kind: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Brake:
        """Reads the circuit breaker. If none is set, the mode is `off`."""
        return self.call(
            "GET",
            f"/v1/kinds/{_part(kind)}/brake",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_kind_brake(
        self,
        kind: str,
        body: Brake,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Brake:
        """Sets the circuit breaker; mode `off` removes it."""
        return self.call(
            "PUT",
            f"/v1/kinds/{_part(kind)}/brake",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_kind_throttle(
        self,
        kind: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return self.call(
            "GET",
            f"/v1/kinds/{_part(kind)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_kind_throttle(
        self,
        kind: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return self.call(
            "PUT",
            f"/v1/kinds/{_part(kind)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def pause_kind(
        self,
        kind: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KindPause:
        """Pauses a kind: none of its executions is leased, in any queue or tenant, until it is resumed."""
        return self.call(
            "POST",
            f"/v1/kinds/{_part(kind)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def resume_kind(
        self,
        kind: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KindPause:
        """Grants it again."""
        return self.call(
            "POST",
            f"/v1/kinds/{_part(kind)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def claim(self, body: Claim, *, dry_run: bool | None = None) -> ClaimResult:
        """Claims work from several queues, in order of preference."""
        return self.call("POST", "/v1/leases:claim", body, query={"dry_run": dry_run})

    def complete_leases(self, body: CompleteLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Reports success."""
        return self.call("POST", "/v1/leases:complete", body, query={"dry_run": dry_run})

    def fail_leases(self, body: FailLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Reports failure."""
        return self.call("POST", "/v1/leases:fail", body, query={"dry_run": dry_run})

    def append_logs(self, body: AppendLogs, *, dry_run: bool | None = None) -> AppendLogsResult:
        """Appends output to the logs of running jobs. It does not renew their leases."""
        return self.call("POST", "/v1/leases:log", body, query={"dry_run": dry_run})

    def release_leases(self, body: ReleaseLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Releases leases without using an attempt."""
        return self.call("POST", "/v1/leases:release", body, query={"dry_run": dry_run})

    def renew_leases(self, body: RenewLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Renews leases."""
        return self.call("POST", "/v1/leases:renew", body, query={"dry_run": dry_run})

    def report_leases(self, body: ReportLeases, *, dry_run: bool | None = None) -> ReportResults:
        """Reports completions, failures and releases together."""
        return self.call("POST", "/v1/leases:report", body, query={"dry_run": dry_run})

    def revoke_leases(
        self,
        body: RevokeLeases,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> RevokeResult:
        """Revokes leases at an operator's request; each counts as a lease loss."""
        return self.call("POST", "/v1/leases:revoke", body, query={"dry_run": dry_run, "reason": reason})

    def get_limits(self) -> Limits:
        """Lists all limits and defaults of the API."""
        return self.call("GET", "/v1/limits")

    def list_operations(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        tenant: str | None = None,
    ) -> OperationPage:
        """Lists operations, newest first. Finished operations are kept for 30 days."""
        return self.call(
            "GET",
            "/v1/operations",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "tenant": tenant,
            },
        )

    def create_operation(
        self,
        body: CreateOperation,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Starts a bulk operation that replays, discards, cancels, pauses, resumes, updates or deletes everything that
        currently matches.
        """
        return self.call(
            "POST",
            "/v1/operations",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_operation(
        self,
        operation: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Operation:
        """Reads an operation with its progress."""
        return self.call(
            "GET",
            f"/v1/operations/{_part(operation)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def abort_operation(
        self,
        operation: str,
        body: SteerOperation | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Aborts an operation. Changes already made are not undone."""
        return self.call(
            "POST",
            f"/v1/operations/{_part(operation)}:abort",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def pause_operation(
        self,
        operation: str,
        body: SteerOperation | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Pauses an operation until it is resumed."""
        return self.call(
            "POST",
            f"/v1/operations/{_part(operation)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def resume_operation(
        self,
        operation: str,
        body: SteerOperation | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Resumes an operation where it stopped, with new canaries if it uses them."""
        return self.call(
            "POST",
            f"/v1/operations/{_part(operation)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_overview(self) -> Overview:
        """Shows problems that need attention, most severe first, and the load and lateness of the last hour."""
        return self.call("GET", "/v1/overview")

    def list_plans(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        collection: str | None = None,
    ) -> PlanPage:
        """Lists plans, newest first."""
        return self.call(
            "GET",
            "/v1/plans",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "collection": collection,
            },
        )

    def create_plan(self, body: CreatePlan, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Plans the changes that make a collection match its manifests, and checks them against policies."""
        return self.call("POST", "/v1/plans", body, query={"dry_run": dry_run, "reason": reason})

    def get_plan(
        self,
        plan: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Plan:
        """Reads a plan by its id or hash."""
        return self.call("GET", f"/v1/plans/{_part(plan)}", query={"consistency": consistency, "min_index": min_index})

    def list_plan_changes(
        self,
        plan: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> PlanChangePage:
        """Lists the changes of a plan, in the order in which they are applied."""
        return self.call(
            "GET",
            f"/v1/plans/{_part(plan)}/changes",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def apply_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Applies changes for up to five seconds. Repeat the request while the status is `applying`."""
        return self.call("POST", f"/v1/plans/{_part(plan)}:apply", body, query={"dry_run": dry_run, "reason": reason})

    def approve_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Adds the caller's approval of the plan's hash."""
        return self.call("POST", f"/v1/plans/{_part(plan)}:approve", body, query={"dry_run": dry_run, "reason": reason})

    def reject_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Rejects a plan until it is reopened, also if its changes are planned again. Changes already applied are not
        undone.
        """
        return self.call("POST", f"/v1/plans/{_part(plan)}:reject", body, query={"dry_run": dry_run, "reason": reason})

    def reopen_plan(
        self,
        plan: str,
        body: PlanDecision,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> Plan:
        """Lifts the rejection of a plan, or lets a plan continue that a failed wave has stopped."""
        return self.call("POST", f"/v1/plans/{_part(plan)}:reopen", body, query={"dry_run": dry_run, "reason": reason})

    def create_rollback(self, body: CreateRollback, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Creates a plan that restores earlier versions and pins the versions that it replaces."""
        return self.call("POST", "/v1/plans:rollback", body, query={"dry_run": dry_run, "reason": reason})

    def list_policies(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> PolicyVersionPage:
        """Lists policies, with versions that take effect later."""
        return self.call(
            "GET",
            "/v1/policies",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def test_policy(
        self,
        body: TestPolicy,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> TestedPlans:
        """Tests a policy against the latest plans, without storing anything."""
        return self.call("POST", "/v1/policies:test", body, query={"consistency": consistency, "min_index": min_index})

    def list_providers(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ProviderInstancePage:
        """Lists providers."""
        return self.call(
            "GET",
            "/v1/providers",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def list_unmanaged_jobs(
        self,
        provider: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ProviderJobPage:
        """Lists the jobs without a manifest that the last complete scan found."""
        return self.call(
            "GET",
            f"/v1/providers/{_part(provider)}/unmanaged",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def list_queues(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> QueuePage:
        """Lists queues by name."""
        return self.call(
            "GET",
            "/v1/queues",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def delete_queue(
        self,
        queue: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a queue that has no open executions and that no schedule uses."""
        return self.call(
            "DELETE",
            f"/v1/queues/{_part(queue)}",
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def get_queue(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Queue:
        """Reads a queue."""
        return self.call(
            "GET",
            f"/v1/queues/{_part(queue)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_queue(
        self,
        queue: str,
        body: Queue,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Queue:
        """Creates or replaces a queue; equal content changes nothing."""
        return self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    def get_queue_brake(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Brake:
        """Reads the circuit breaker. If none is set, the mode is `off`."""
        return self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/brake",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_queue_brake(
        self,
        queue: str,
        body: Brake,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Brake:
        """Sets the circuit breaker; mode `off` removes it."""
        return self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/brake",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def put_dead_letter_limit(
        self,
        queue: str,
        body: DeadLetterLimit,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> DeadLetterLimit:
        """Limits the number of dead letters in a queue; `{}` removes the limit. The queue's stats show it."""
        return self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/dead-letter-limit",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def claim_from_queue(self, queue: str, body: Claim, *, dry_run: bool | None = None) -> ClaimResult:
        """Claims work from one queue, waiting for it if necessary."""
        return self.call("POST", f"/v1/queues/{_part(queue)}/leases:claim", body, query={"dry_run": dry_run})

    def get_log_limit(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> LogLimit:
        """Reads how much of each attempt's log a queue keeps."""
        return self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/log-limit",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_log_limit(
        self,
        queue: str,
        body: LogLimit,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> LogLimit:
        """Sets how much of each attempt's log a queue keeps; `{}` restores the default."""
        return self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/log-limit",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_queue_notify(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Notify:
        """Reads the notification settings of a queue."""
        return self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/notify",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_queue_notify(
        self,
        queue: str,
        body: Notify,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Notify:
        """Names the channels that hear about all jobs in a queue; `{}` removes them. Each job uses its own tenant's
        channels.
        """
        return self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/notify",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key},
        )

    def report_scan(self, queue: str, body: ScanReport, *, dry_run: bool | None = None) -> ScanAnswer:
        """Used by a provider's worker to report all of the provider's jobs."""
        return self.call("POST", f"/v1/queues/{_part(queue)}/scans:report", body, query={"dry_run": dry_run})

    def request_scan(self, queue: str, *, dry_run: bool | None = None) -> None:
        """Used by a provider's worker to report that jobs have changed. Starts a scan, unless one is already waiting."""
        return self.call("POST", f"/v1/queues/{_part(queue)}/scans:request", query={"dry_run": dry_run})

    def queue_stats(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> QueueStats:
        """Shows a queue's depth by state and tenant, and its oldest due time."""
        return self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/stats",
            query={"consistency": consistency, "min_index": min_index},
        )

    def report_step(self, queue: str, body: StepReport, *, dry_run: bool | None = None) -> StepAnswer:
        """Used by a provider's worker to report an observation and ask whether to send a change."""
        return self.call("POST", f"/v1/queues/{_part(queue)}/steps:report", body, query={"dry_run": dry_run})

    def get_queue_throttle(
        self,
        queue: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return self.call(
            "GET",
            f"/v1/queues/{_part(queue)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_queue_throttle(
        self,
        queue: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return self.call(
            "PUT",
            f"/v1/queues/{_part(queue)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def explain_queue(self, queue: str) -> Explanation:
        """Explains what a queue's ready executions are waiting for, grouped by their requirements."""
        return self.call("GET", f"/v1/queues/{_part(queue)}:explain")

    def pause_queue(
        self,
        queue: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Queue:
        """Pauses a queue: none of its executions is leased until it is resumed."""
        return self.call(
            "POST",
            f"/v1/queues/{_part(queue)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def resume_queue(
        self,
        queue: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Queue:
        """Resumes a paused queue."""
        return self.call(
            "POST",
            f"/v1/queues/{_part(queue)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_resources(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        collection: str | None = None,
    ) -> ResourceSpecPage:
        """Lists the resources that manifests manage, by kind and name."""
        return self.call(
            "GET",
            "/v1/resources",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "collection": collection,
            },
        )

    def get_resource(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ResourceSpec:
        """Reads a managed resource, such as `Queue%2Fmail`."""
        return self.call(
            "GET",
            f"/v1/resources/{_part(resource)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def get_resource_health(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ResourceHealth:
        """Shows whether a resource matches its manifest."""
        return self.call(
            "GET",
            f"/v1/resources/{_part(resource)}/health",
            query={"consistency": consistency, "min_index": min_index},
        )

    def list_resource_versions(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ResourceSpecPage:
        """Lists the kept versions of a resource, newest first, also after it was deleted."""
        return self.call(
            "GET",
            f"/v1/resources/{_part(resource)}/history",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def list_resource_operations(
        self,
        resource: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> OperationRecordPage:
        """Lists the latest operations of a schedule at a provider, newest first."""
        return self.call(
            "GET",
            f"/v1/resources/{_part(resource)}/operations",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def accept_drift(self, resource: str, *, dry_run: bool | None = None, reason: str | None = None) -> Plan:
        """Creates a plan that makes the job's current state at its provider the desired state."""
        return self.call(
            "POST",
            f"/v1/resources/{_part(resource)}:accept",
            query={"dry_run": dry_run, "reason": reason},
        )

    def steer_resource(
        self,
        resource: str,
        body: SteerResource,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> ResourceHealth:
        """Observes, repairs or pauses a schedule at a provider, or decides on its operation."""
        return self.call(
            "POST",
            f"/v1/resources/{_part(resource)}:steer",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def preview_retries(self, body: RetryPreview) -> RetryPreviewResult:
        """Previews the delays of a retry policy."""
        return self.call("POST", "/v1/retries:preview", body)

    def preview_schedule(self, body: Preview) -> PreviewResult:
        """Previews a rule without storing it."""
        return self.call("POST", "/v1/schedules:preview", body)

    def get_sso(self) -> SsoProvider:
        """Shows where people sign in with OpenID Connect."""
        return self.call("GET", "/v1/sso")

    def exchange_jwt(self, body: ExchangeJwt, *, dry_run: bool | None = None) -> NewToken:
        """Exchanges a JWT from a trusted issuer, such as a CI system or Kubernetes, for a short-lived token."""
        return self.call("POST", "/v1/sso:exchange", body, query={"dry_run": dry_run})

    def redeem_code(self, body: RedeemCode) -> NewToken:
        """Finishes a person's sign-in: redeems an authorization code for a short-lived token. It has no dry run,
        because a code works only once.
        """
        return self.call("POST", "/v1/sso:redeem", body)

    def list_tenants(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> TenantPage:
        """Lists tenants by name."""
        return self.call(
            "GET",
            "/v1/tenants",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def delete_tenant(
        self,
        tenant: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        hold: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Operation:
        """Pauses and closes a tenant now, and deletes all its data after a hold period. Abort the operation to keep the
        tenant.
        """
        return self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}",
            query={"dry_run": dry_run, "reason": reason, "hold": hold},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def get_tenant(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Tenant:
        """Reads a tenant."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_tenant(
        self,
        tenant: str,
        body: Tenant,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Tenant:
        """Creates or replaces a tenant; equal content changes nothing."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    def list_calendars(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> CalendarPage:
        """Lists calendars by name."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/calendars",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def delete_calendar(
        self,
        tenant: str,
        calendar: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a calendar that no schedule uses."""
        return self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}",
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def get_calendar(
        self,
        tenant: str,
        calendar: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Calendar:
        """Reads a calendar."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_calendar(
        self,
        tenant: str,
        calendar: str,
        body: Calendar,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        cursor: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Calendar:
        """Creates or replaces a calendar, and recomputes the times of the schedules that use it. A dry run lists the
        times that would change.
        """
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "cursor": cursor, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    def list_calendar_generations(
        self,
        tenant: str,
        calendar: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> CalendarPage:
        """Lists a calendar's last ten definitions, newest first."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/calendars/{_part(calendar)}/generations",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def list_channels(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ChannelPage:
        """Lists channels by name."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/channels",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def delete_channel(
        self,
        tenant: str,
        channel: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a channel. Jobs that still name it notify only their other channels."""
        return self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}",
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def get_channel(
        self,
        tenant: str,
        channel: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Channel:
        """Reads a channel, and whether it delivers."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_channel(
        self,
        tenant: str,
        channel: str,
        body: Channel,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Channel:
        """Creates or replaces a channel for notifications."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    def test_channel(
        self,
        tenant: str,
        channel: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> ChannelTest:
        """Sends a test message and waits for the result. A dry run sends nothing."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/channels/{_part(channel)}:test",
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_dead_letters(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
        schedule: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        label: str | None = None,
        group: str | None = None,
        operation: str | None = None,
        due_from: str | None = None,
        due_to: str | None = None,
        finished_from: str | None = None,
        finished_to: str | None = None,
        prefix: str | None = None,
        contains: str | None = None,
    ) -> ExecutionPage:
        """Lists dead letters."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/dead-letters",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
                "schedule": schedule,
                "queue": queue,
                "kind": kind,
                "label": label,
                "group": group,
                "operation": operation,
                "due_from": due_from,
                "due_to": due_to,
                "finished_from": finished_from,
                "finished_to": finished_to,
                "prefix": prefix,
                "contains": contains,
            },
        )

    def group_dead_letters(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> DeadLetterGroups:
        """Groups dead letters by error, with each group's count and earliest failure."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/dead-letters/groups",
            query={"consistency": consistency, "min_index": min_index},
        )

    def discard_dead_letters(
        self,
        tenant: str,
        body: DeadLetterChoice,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> DeadLetterResults:
        """Deletes dead letters: up to 1,000 by id, or all that match."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/dead-letters:discard",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def replay_dead_letters(
        self,
        tenant: str,
        body: DeadLetterChoice,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> DeadLetterResults:
        """Replays dead letters: up to 1,000 by id, or all that match a filter."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/dead-letters:replay",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_executions(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
        schedule: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        label: str | None = None,
        group: str | None = None,
        operation: str | None = None,
        due_from: str | None = None,
        due_to: str | None = None,
        finished_from: str | None = None,
        finished_to: str | None = None,
        prefix: str | None = None,
        contains: str | None = None,
        state: str | None = None,
    ) -> ExecutionPage:
        """Lists executions."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/executions",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
                "schedule": schedule,
                "queue": queue,
                "kind": kind,
                "label": label,
                "group": group,
                "operation": operation,
                "due_from": due_from,
                "due_to": due_to,
                "finished_from": finished_from,
                "finished_to": finished_to,
                "prefix": prefix,
                "contains": contains,
                "state": state,
            },
        )

    def submit_execution(
        self,
        tenant: str,
        body: SubmitExecution,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        keep_latest: bool | None = None,
        idempotency_key: str | None = None,
        prefer: str | None = None,
    ) -> Execution:
        """Submits work, to run now or later."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions",
            body,
            query={"dry_run": dry_run, "reason": reason, "keep_latest": keep_latest},
            headers={"Idempotency-Key": idempotency_key, "Prefer": prefer},
        )

    def delete_execution(
        self,
        tenant: str,
        execution: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Deletes a final execution from history."""
        return self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}",
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_execution(
        self,
        tenant: str,
        execution: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        wait_ms: int | None = None,
        view: Literal["basic", "full"] | None = None,
    ) -> Execution:
        """Reads an execution with its attempts, or waits for its result."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}",
            query={"consistency": consistency, "min_index": min_index, "wait_ms": wait_ms, "view": view},
        )

    def get_execution_logs(
        self,
        tenant: str,
        execution: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        attempt: str | None = None,
        cursor: str | None = None,
        tail_bytes: int | None = None,
        wait_ms: int | None = None,
    ) -> LogPage:
        """Reads a page of an execution's log, or waits for more. The token must be able to see payloads."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}/logs",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "attempt": attempt,
                "cursor": cursor,
                "tail_bytes": tail_bytes,
                "wait_ms": wait_ms,
            },
        )

    def cancel_execution(
        self,
        tenant: str,
        execution: str,
        body: Cancel | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> CancelResult:
        """Cancels an execution, or asks its worker to stop."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:cancel",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def explain_execution(self, tenant: str, execution: str) -> Explanation:
        """Explains what an execution is waiting for: each pause or limit that blocks it, who set it, and when it ends."""
        return self.call("GET", f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:explain")

    def replay_execution(
        self,
        tenant: str,
        execution: str,
        body: Replay | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Execution:
        """Runs a dead letter again, as a new execution with the same payload and settings. With `force`, it runs any
        finished execution again.
        """
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:replay",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def reschedule_execution(
        self,
        tenant: str,
        execution: str,
        body: Reschedule,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Execution:
        """Moves the due time of an execution, or its next attempt."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:reschedule",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def retry_execution_now(
        self,
        tenant: str,
        execution: str,
        body: RetryNow | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Execution:
        """Ends a backoff or delay early. An execution that is already ready or running is unchanged."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions/{_part(execution)}:retry_now",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def submit_executions(
        self,
        tenant: str,
        body: SubmitBatch,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        keep_latest: bool | None = None,
        idempotency_key: str | None = None,
        prefer: str | None = None,
    ) -> SubmitBatchResult:
        """Submits up to 1,000 executions. Each is accepted or rejected on its own."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/executions:batch",
            body,
            query={"dry_run": dry_run, "reason": reason, "keep_latest": keep_latest},
            headers={"Idempotency-Key": idempotency_key, "Prefer": prefer},
        )

    def get_indexed_labels(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> IndexedLabels:
        """Shows the labels that a tenant indexes."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/indexed-labels",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_indexed_labels(
        self,
        tenant: str,
        body: IndexedLabels,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> IndexedLabels:
        """Sets the labels that are indexed for fast searches. Existing executions are indexed in the background."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/indexed-labels",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_keys(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> KeyLimitsPage:
        """Lists the keys that have limits or are paused, by name."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def get_key(
        self,
        tenant: str,
        key: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> KeyLimits:
        """Limits and usage of a concurrency key."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_key(
        self,
        tenant: str,
        key: str,
        body: KeyLimits,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KeyLimits:
        """Sets the limits of a concurrency key, over all queues of the tenant."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_key_brake(
        self,
        tenant: str,
        key: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Brake:
        """Reads the circuit breaker. If none is set, the mode is `off`."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/brake",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_key_brake(
        self,
        tenant: str,
        key: str,
        body: Brake,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Brake:
        """Sets the circuit breaker; mode `off` removes it."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/brake",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_key_throttle(
        self,
        tenant: str,
        key: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_key_throttle(
        self,
        tenant: str,
        key: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def pause_key(
        self,
        tenant: str,
        key: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KeyLimits:
        """Pauses a concurrency key: none of its executions is leased, in any queue, until it is resumed."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def resume_key(
        self,
        tenant: str,
        key: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> KeyLimits:
        """Grants it again."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/keys/{_part(key)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_tenant_notify(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Notify:
        """Reads the notification settings of a tenant."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/notify",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_tenant_notify(
        self,
        tenant: str,
        body: Notify,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Notify:
        """Names the channels that hear about all jobs of a tenant; `{}` removes them."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/notify",
            body,
            query={"dry_run": dry_run, "reason": reason, "force": force},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_schedules(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
        state: str | None = None,
        calendar: str | None = None,
        prefix: str | None = None,
        contains: str | None = None,
        queue: str | None = None,
        kind: str | None = None,
        label: str | None = None,
        last_outcome: str | None = None,
    ) -> SchedulePage:
        """Lists schedules by name."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
                "state": state,
                "calendar": calendar,
                "prefix": prefix,
                "contains": contains,
                "queue": queue,
                "kind": kind,
                "label": label,
                "last_outcome": last_outcome,
            },
        )

    def create_schedule(
        self,
        tenant: str,
        body: Schedule,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Schedule:
        """Creates a schedule. Its name is generated if omitted."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def delete_schedule(
        self,
        tenant: str,
        schedule: str,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        cancel_open: Literal["request", "now"] | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> None:
        """Deletes a schedule; its open executions stay unless `cancel_open` is given."""
        return self.call(
            "DELETE",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            query={"dry_run": dry_run, "reason": reason, "cancel_open": cancel_open, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def get_schedule(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Schedule:
        """Reads a schedule."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            query={"consistency": consistency, "min_index": min_index},
        )

    def patch_schedule(
        self,
        tenant: str,
        schedule: str,
        body: SchedulePatch,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        pending: Literal["keep", "drop"] | None = None,
        payload: Literal["merge", "replace"] | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Schedule:
        """Updates a schedule with a JSON merge patch (RFC 7396) of its GET representation."""
        return self.call(
            "PATCH",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "pending": pending, "payload": payload, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def put_schedule(
        self,
        tenant: str,
        schedule: str,
        body: Schedule,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        pending: Literal["keep", "drop"] | None = None,
        force: bool | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
        if_none_match: str | None = None,
    ) -> Schedule:
        """Creates or replaces a schedule; equal content changes nothing."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}",
            body,
            query={"dry_run": dry_run, "reason": reason, "pending": pending, "force": force},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match},
        )

    def schedule_days(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> ScheduleDays:
        """Counts a schedule's execution outcomes for each of the last 35 days."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/days",
            query={"consistency": consistency, "min_index": min_index},
        )

    def list_generations(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
        view: Literal["basic", "full"] | None = None,
    ) -> GenerationPage:
        """Lists a schedule's current definition and the 99 before it, newest first."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/generations",
            query={
                "consistency": consistency,
                "min_index": min_index,
                "page_size": page_size,
                "cursor": cursor,
                "view": view,
            },
        )

    def next_occurrences(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        count: int | None = None,
    ) -> NextOccurrences:
        """The next occurrences of a schedule as it is defined now."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/next",
            query={"consistency": consistency, "min_index": min_index, "count": count},
        )

    def list_occurrences(
        self,
        tenant: str,
        schedule: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> OccurrenceRecordPage:
        """Lists a schedule's history: the outcome of each occurrence, newest first."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}/occurrences",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def backfill_schedule(
        self,
        tenant: str,
        schedule: str,
        body: Backfill,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        skip_succeeded: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Operation:
        """Starts a backfill operation that runs the occurrences of a past time range."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:backfill",
            body,
            query={"dry_run": dry_run, "reason": reason, "skip_succeeded": skip_succeeded},
            headers={"Idempotency-Key": idempotency_key},
        )

    def explain_schedule(self, tenant: str, schedule: str) -> Explanation:
        """Explains whether a schedule fires, what will block its next occurrence, and what its open executions are
        waiting for.
        """
        return self.call("GET", f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:explain")

    def pause_schedule(
        self,
        tenant: str,
        schedule: str,
        body: PauseSchedule | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> Schedule:
        """Pauses a schedule until it is resumed."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def resume_schedule(
        self,
        tenant: str,
        schedule: str,
        body: ResumeSchedule | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
        if_match: str | None = None,
    ) -> ResumeResult:
        """Resumes a schedule. Occurrences missed during the pause run only if requested."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key, "If-Match": if_match},
        )

    def trigger_schedule(
        self,
        tenant: str,
        schedule: str,
        body: TriggerSchedule | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> TriggerResult:
        """Runs a schedule now, in addition to its regular occurrences."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules/{_part(schedule)}:trigger",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def put_schedules(
        self,
        tenant: str,
        body: ScheduleBatch,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> ScheduleBatchResult:
        """Creates or replaces up to 1,000 schedules. Each is accepted or rejected on its own."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}/schedules:batch",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def get_tenant_throttle(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Throttle:
        """Reads the throttle. If none is set, it has no limits."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/throttle",
            query={"consistency": consistency, "min_index": min_index},
        )

    def put_tenant_throttle(
        self,
        tenant: str,
        body: Throttle,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Throttle:
        """Sets a throttle: extra limits that can expire automatically. `{}` removes them."""
        return self.call(
            "PUT",
            f"/v1/tenants/{_part(tenant)}/throttle",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def tenant_usage(
        self,
        tenant: str,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> TenantUsage:
        """Shows a tenant's usage and quotas."""
        return self.call(
            "GET",
            f"/v1/tenants/{_part(tenant)}/usage",
            query={"consistency": consistency, "min_index": min_index},
        )

    def pause_tenant(
        self,
        tenant: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Tenant:
        """Pauses a tenant: its schedules do not fire and its executions are not leased until it is resumed."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}:pause",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def resume_tenant(
        self,
        tenant: str,
        body: Pause | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        idempotency_key: str | None = None,
    ) -> Tenant:
        """Resumes firing schedules and granting leases."""
        return self.call(
            "POST",
            f"/v1/tenants/{_part(tenant)}:resume",
            body,
            query={"dry_run": dry_run, "reason": reason},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_throttles(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> ThrottlePage:
        """Lists the throttles and ramps that have not ended."""
        return self.call(
            "GET",
            "/v1/throttles",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def list_tokens(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        page_size: int | None = None,
        cursor: str | None = None,
    ) -> TokenPage:
        """Lists tokens by name."""
        return self.call(
            "GET",
            "/v1/tokens",
            query={"consistency": consistency, "min_index": min_index, "page_size": page_size, "cursor": cursor},
        )

    def create_token(self, body: CreateToken, *, dry_run: bool | None = None, reason: str | None = None) -> NewToken:
        """Creates a token."""
        return self.call("POST", "/v1/tokens", body, query={"dry_run": dry_run, "reason": reason})

    def revoke_token(self, token: str, *, dry_run: bool | None = None, reason: str | None = None) -> None:
        """Revokes a token and the tokens derived from it, at once. Any caller can revoke their own token and those
        derived from it.
        """
        return self.call("DELETE", f"/v1/tokens/{_part(token)}", query={"dry_run": dry_run, "reason": reason})

    def rotate_token(
        self,
        token: str,
        body: RotateToken | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> NewToken:
        """Replaces a token's secret. The old secret, and the tokens minted with it, expire after `keep_old`."""
        return self.call(
            "POST",
            f"/v1/tokens/{_part(token)}:rotate",
            body,
            query={"dry_run": dry_run, "reason": reason},
        )

    def mint_token(
        self,
        body: CreateToken | None = None,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
    ) -> NewToken:
        """Creates a token derived from the caller's token. It has at most the same permissions and ends when its parent
        does.
        """
        return self.call("POST", "/v1/tokens:mint", body, query={"dry_run": dry_run, "reason": reason})

    def get_own_token(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Token:
        """The token that the caller sent."""
        return self.call("GET", "/v1/tokens:self", query={"consistency": consistency, "min_index": min_index})

    def get_tzdata(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
    ) -> Tzdata:
        """Shows which time zone data is active."""
        return self.call("GET", "/v1/tzdata", query={"consistency": consistency, "min_index": min_index})

    def put_tzdata(
        self,
        body: PutTzdata,
        *,
        dry_run: bool | None = None,
        reason: str | None = None,
        cursor: str | None = None,
        idempotency_key: str | None = None,
    ) -> Tzdata:
        """Activates time zone data on all nodes, and recomputes the times of schedules. A dry run lists the times that
        would change.
        """
        return self.call(
            "PUT",
            "/v1/tzdata",
            body,
            query={"dry_run": dry_run, "reason": reason, "cursor": cursor},
            headers={"Idempotency-Key": idempotency_key},
        )

    def list_upcoming(
        self,
        *,
        consistency: Literal["linearizable", "stale"] | None = None,
        min_index: int | None = None,
        count: int | None = None,
        tenant: str | None = None,
    ) -> UpcomingOccurrences:
        """Lists upcoming occurrences, by time."""
        return self.call(
            "GET",
            "/v1/upcoming",
            query={"consistency": consistency, "min_index": min_index, "count": count, "tenant": tenant},
        )

    def list_workers(self, *, page_size: int | None = None, cursor: str | None = None) -> WorkerPage:
        """Lists the workers seen since the current leader was elected, by id."""
        return self.call("GET", "/v1/workers", query={"page_size": page_size, "cursor": cursor})

    def sign_off_worker(self, worker: str, *, dry_run: bool | None = None) -> SignedOff:
        """Signs a worker off: ends its polls and releases its leases without using an attempt."""
        return self.call("DELETE", f"/v1/workers/{_part(worker)}", query={"dry_run": dry_run})

    def drain_worker(self, worker: str, *, dry_run: bool | None = None) -> Worker:
        """Drains a worker: asks it to stop claiming work."""
        return self.call("POST", f"/v1/workers/{_part(worker)}:drain", query={"dry_run": dry_run})
