/** The calls of the API and their types. Written by clients/generate: do not edit. */

/** One page; `next_cursor` is null on the last. */
export interface Page<Item> {
  items: Item[];
  next_cursor: string | null;
}

/** What a call sends beside its path. */
export interface CallParts {
  body?: unknown;
  query?: object;
  headers?: Record<string, string | undefined>;
}

/** What happened in one minute, or in several together. */
export interface Activity {
  /** Executions that were dead-lettered or expired. */
  failed: number;
  /** When the span began. */
  from: Instant | null;
  /** Median lateness of the executions that started, rounded up by less than an eighth. */
  lateness_p50_ms: number;
  /** The 99th percentile of lateness, rounded in the same way. */
  lateness_p99_ms: number;
  /** Occurrences that did not run. */
  skipped: number;
  /** Executions that got their first lease. */
  started: number;
  /** Executions that succeeded. */
  succeeded: number;
}

/** Request body of `POST /v1/cluster/members`: an empty node joins. */
export interface AddMember {
  /** Base URL of its API, such as `http://10.0.0.4:7070`. */
  api: string;
  /** Its `node_id`; never one that was used before. */
  node: number;
  /** Host and port of its peer listener, such as `10.0.0.4:7170`. */
  peer: string;
  /** Make it a voter as soon as it has the log; `false`: it stays a learner. */
  voter?: boolean | null;
}

/** Request body of `POST /v1/dev/clock:advance`. */
export interface AdvanceClock {
  /** How far to move the clock, at most 400 days. From 1ms to 400d. */
  by: Span;
  /**
   * With `false` (default), the clock jumps, like an outage of that length. With `true`, it steps from one due time to
   * the next and waits at each until all workers are idle. It does not wait for a worker that has been silent for a
   * lease duration in real time. One request waits at most 50 s.
   */
  until_idle?: boolean | null;
}

/** Request body of `leases:log`. */
export interface AppendLogs {
  /** The output, at most 1,000 items. Items of one lease must be in order. */
  logs: LogItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** Response body of `leases:log`. */
export interface AppendLogsResult {
  /** One result for each item, in request order. */
  results: LogItemResult[];
  /** Above 0 if a rate limit left some output unstored. Wait this long before the next append. */
  retry_after_ms: number;
}

/** Who has to approve a plan. */
export interface Approvers {
  /** The plan's author may be one of them. */
  allow_author?: boolean | null;
  /** Number of approvals required. Default: 1. */
  count?: number | null;
  /** From 1m to 7d. */
  expires_after?: Span | null;
  /**
   * Globs that match the approvers' token names. Default: every operator and admin. A derived token counts as its
   * parent.
   */
  group?: string[] | null;
  /** Ask them only for plans over `max_changes`, `max_deletes` or `max_percent`, which are then not denied. */
  only_over_limits?: boolean | null;
}

/** One attempt to run an execution, under one lease. */
export interface Attempt {
  /** Number of the attempt, from 1. The number repeats after a lease that did not count as an attempt. */
  attempt: number;
  /** Delay before the attempt that follows; `null`: none follows. */
  delay_ms: number | null;
  /** When it ended; `null`: under way. */
  ended_at: Instant | null;
  /** Error that the worker reported, at most 16 KiB. */
  error: Json;
  /** Fencing token of its lease. */
  fencing_token: number;
  /** When its lease ends unless it is renewed, for the attempt under way. */
  lease_expires_at?: Instant | null;
  /** When it was granted. */
  leased_at: Instant | null;
  /** How it ended; `null`: under way. */
  outcome: AttemptOutcome | null;
  /** Whether the error was truncated or omitted because of its size. */
  truncated: boolean;
  /** Id of the worker that held the lease. */
  worker_id: string;
}

/** How an attempt ended. */
export type AttemptOutcome =
  | "succeeded"
  | "failed"
  | "released"
  | "undelivered"
  | "lease_expired"
  | "start_unconfirmed"
  | "attempt_timeout"
  | "total_timeout"
  | "cancelled"
  | "revoked";

/** Who did something. */
export interface Attribution {
  /** When the action was taken. */
  at: Instant;
  /** Name of their token. */
  by: string;
  /** The reason that the user gave. */
  reason: string | null;
}

/** The audit records of one log entry, as a link of the hash chain. */
export interface AuditLink {
  /** SHA-256 over `previous`, `link`, `log_index` and the records, in hexadecimal digits. */
  hash: string | null;
  /** Its number, from 1; `null`: a record that is in no link, or only a problem. */
  link: number | null;
  /** The `X-Log-Index` of the write. */
  log_index: number;
  /** Hash of the link before it. */
  previous: string | null;
  /** The integrity problem that the responding node found here; `null` if there is none. */
  problem: string | null;
  /** In the order in which they are hashed. */
  records: LinkedRecord[];
}

/** One change by a person, or by the server on a person's behalf. */
export interface AuditRecord {
  /** What was done: object and verb, such as `schedule.pause`. */
  action: string;
  /** Who: a name, `anonymous`, or `leader` for the server itself. */
  actor: string;
  /** When it was done, on the cluster's clock. */
  at: Instant;
  /** The provider's error, or the fields that a write replaced. `null` if the token cannot read payloads. */
  detail: string | null;
  /** For `operation.create`: the bulk operation's action and filter, such as `replay kind="mail"`. Otherwise `null`. */
  filter: string | null;
  /** Name of the object. */
  id: string;
  /** The `X-Log-Index` of the write. */
  log_index: number;
  /** Kind of the object: the first half of `action`. */
  object: string;
  /** Why, in their words; `null`: they gave none. */
  reason: string | null;
  /** Id of the request, for support. */
  request_id: string | null;
  /** Owner of the object, or the tenant itself; `null`: it belongs to none. */
  tenant: string | null;
}

/**
 * Request body of `:backfill`: runs the nominal times of a schedule from `from` to before `to`. Times that already ran
 * run again, unless the request has `skip_succeeded=true`.
 */
export interface Backfill {
  /** Number of executions to create first. The backfill continues when each of them has been attempted. */
  canary?: number | null;
  /** Start of the range (inclusive). */
  from: Instant;
  /** The backfill pauses itself when more than this percentage of its executions fail their first attempt; 100: never. */
  max_failed?: number | null;
  /** Overrides the schedule's overlap policy. With `allow` the executions run concurrently, and otherwise one at a time. */
  overlap?: Overlap | null;
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Maximum number of executions created in a second. */
  rate?: number | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
  /** End of the range (exclusive). Must not be in the future. */
  to: Instant;
}

/** Open executions by state. */
export interface Backlog {
  /** Executions that wait for their next attempt. */
  backing_off: number;
  /** Executions that a worker has. */
  leased: number;
  /** Ready, but held back by a concurrency key. */
  parked: number;
  /**
   * Executions that are due and are waiting for a worker, or are blocked by a pause, rate limit or other limit of their
   * queue or tenant.
   */
  ready: number;
  /** Executions that are due later. */
  waiting: number;
}

/** Response body of `GET /v1/cluster/backup/status`. */
export interface BackupStatus {
  /** The age of that backup in milliseconds. */
  age_ms: number | null;
  /** Why the latest attempt failed; `null` if it succeeded. */
  error: string | null;
  /** The name of that backup. */
  name: string | null;
  /** The node that took that backup. */
  node: number | null;
  /** Whether the responding node's configuration has a backup schedule. */
  scheduled: boolean;
  /** When the last good scheduled backup was taken; `null` if there is none. */
  succeeded_at: Instant | null;
}

/** What holds a step back. */
export type BlockedBy =
  | "limit"
  | "breaker"
  | "connection"
  | "window"
  | "policy_recheck"
  | "approval"
  | "paused"
  | "due_time";

/** A circuit breaker. While most attempts fail, it lets only single probe attempts through and other executions wait. */
export interface Brake {
  /** The circuit breaker engages when more than this percentage of recent attempts failed. */
  max_failed?: number | null;
  /** `automatic`: engages when attempts fail; `manual`: engaged until the mode is changed; `off`: disabled. */
  mode?: BrakeMode | null;
  /** Notifications for `brake_engaged` and `brake_released`. */
  notify?: Notify | null;
  /** From 1s to 1h. */
  probe_every?: Span | null;
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Set by the server; ignored in requests. */
  status?: BrakeStatus | null;
  /**
   * Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
   * write, and only if there are any.
   */
  warnings?: Warning[];
  /** Number of recent attempts to evaluate. */
  window?: number | null;
}

/** How a circuit breaker is controlled. */
export type BrakeMode = "automatic" | "manual" | "off";

/** The state of a circuit breaker. */
export type BrakeState = "released" | "engaged" | "opening";

/** The current status of a circuit breaker. */
export interface BrakeStatus {
  /** Number of failures among recent attempts. The count restarts when the state becomes `opening`. */
  failed: number;
  /** Name of the object; `tenant/key` for a concurrency key. */
  name: string;
  /** The current rate limit for leases; `null`: no limit. */
  rate: Rate | null;
  /** What it watches: `queue`, `kind` or `key`. */
  scope: string;
  /** When it last engaged; `null`: it is released. */
  since: Instant | null;
  /** Whether the circuit breaker is released, engaged or opening. */
  state: BrakeState;
}

/** Which occurrence is skipped when the buffer is full. */
export type BufferDrop = "newest" | "oldest";

/** Local dates on which the schedules that name it do not fire. Dates override rules; including overrides excluding. */
export interface Calendar {
  /** Its name; in a request, that of the path. */
  calendar?: string | null;
  /** Free text for people. */
  description?: string | null;
  /** Single dates without occurrences, as `2026-12-24`. */
  exclude_dates?: string[] | null;
  /** Days of every year: day, month and weekday as in cron (`25 DEC *`, `* * SAT,SUN`), or `easter+1`. */
  exclude_rules?: string[] | null;
  /** Counts the changes of its definition, from 1. */
  generation?: number | null;
  /** Single dates that are not excluded, whatever the rest says. */
  include_dates?: string[] | null;
  /** Exceptions from `exclude_rules`, written in the same way. */
  include_rules?: string[] | null;
  /** Its ETag; checked if a request has it. */
  revision?: string | null;
  /** Set by the server; ignored in requests. */
  status?: CalendarStatus | null;
}

/** How many schedules use a calendar, and whether its latest change has reached them all. */
export interface CalendarStatus {
  /** In a dry run: the schedules whose times would change. */
  moves: Moves | null;
  /** Some of them may still show times of an earlier definition. */
  replanning: boolean;
  /** How many schedules name the calendar now. */
  schedules: number;
  /** When this definition was written. */
  updated_at: Instant;
}

/** Request body of `:cancel`; optional. */
export interface Cancel {
  /** What happens to an execution that is leased. */
  mode?: CancelMode | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** How a leased execution is cancelled. */
export type CancelMode = "request" | "now";

/** A recorded request to cancel an execution. */
export interface CancelRequested {
  /** When cancellation was requested. */
  at: Instant;
  /** Who asked: a name, or `anonymous`. */
  by: string;
  /** The reason that the user gave. */
  reason: string | null;
}

/** Response body of `:cancel`. */
export interface CancelResult {
  /** Id of the execution. */
  execution_id: string;
  /** The outcome of the cancel request. */
  outcome: Cancelled;
  /** State of the execution now. */
  state: ExecutionState;
}

/** The outcome of a cancel request. */
export type Cancelled = "cancelled" | "requested" | "already_final";

/** Which occurrences missed during a pause run on resume. */
export type CatchUp = "none" | "latest" | "all";

/** Why an execution exists. */
export type Cause =
  | "due"
  | "catch_up"
  | "backfill"
  | "triggered"
  | "submitted"
  | "replay"
  | "notification"
  | "dependency";

/** What a plan does to one resource. */
export type ChangeAction = "create" | "adopt" | "update" | "restore" | "delete" | "release";

/** A recurring time in which changes may be applied. */
export interface ChangeWindow {
  /** When it opens. */
  cron: string;
  /** How long it stays open. */
  duration: Span;
  /** The time zone for `cron`. Default: UTC. */
  time_zone?: string | null;
}

/**
 * A named destination for a tenant's notifications. In `url`, `key`, `password`, `headers` and `body`, `${NAME}` is
 * replaced by the secret of that name. Responses include those fields only if the token may see payloads.
 */
export interface Channel {
  /**
   * For `webhook`: a JSON template for the request body. In its strings, `{{title}}`, `{{text}}`, `{{event}}`,
   * `{{name}}`, `{{tenant}}`, `{{execution_id}}`, `{{error}}`, `{{log}}`, `{{link}}` and `{{at}}` are replaced. A
   * template that is a single string is sent as text. Without a template, the body is an object with those fields.
   */
  body?: Json;
  /** The channel's name. In a request, it must match the path. */
  channel?: string | null;
  /** For `email`: the sender's address, which is required. */
  from?: string | null;
  /** For `webhook`: request headers. */
  headers?: Record<string, string> | null;
  /** For `pagerduty`: the integration key, which is required. For `ntfy`: an access token. */
  key?: string | null;
  /** How many of the job's last log lines a message includes. Default: 10. */
  log_lines?: number | null;
  /** For `email`: the password on the mail server. */
  password?: string | null;
  /** Changes with each edit. Send it back to detect a concurrent edit. */
  revision?: string | null;
  /** For `webhook`: the name of the secret that signs the request (Standard Webhooks). */
  sign?: string | null;
  /** Set by the server. */
  status?: ChannelStatus | null;
  /** For `email`: the recipients' addresses, which are required. */
  to?: string[] | null;
  /** Required: `slack`, `discord`, `teams`, `pagerduty`, `ntfy`, `email` or `webhook`. */
  type?: string | null;
  /**
   * The webhook URL, the URL of the ntfy topic, or the mail server: `smtps://HOST` for TLS, `smtp://HOST` for STARTTLS,
   * or `smtp+insecure://HOST` for an unencrypted local relay. The whole URL can be one secret. Required except for
   * `pagerduty`, where the default is the Events API v2 in the US region.
   */
  url?: string | null;
  /** For `email`: the user name on the mail server. */
  username?: string | null;
}

/** Whether a channel delivers. */
export interface ChannelStatus {
  /** When the channel last delivered a message. */
  delivered_at: Instant | null;
  /** The latest error, while deliveries fail. */
  error: string | null;
  /** Since when deliveries fail. `null`: the latest attempt did not fail. */
  failing_since: Instant | null;
  /** Reasons why the node could not deliver with this definition, such as a missing secret. Empty in lists. */
  warnings: Warning[];
}

/** The result of sending a test message. */
export interface ChannelTest {
  /** Whether the service accepted the message. */
  delivered: boolean;
  /** Why the message was not delivered. */
  error: string | null;
  /** The execution that sent the message. */
  execution_id: string;
}

/** Up to 1,000 changes of a larger plan. */
export interface ChildPlan {
  /** Those that are carried out. */
  applied_count: number;
  /** Changes in it. */
  change_count: number;
  /** SHA-256 of its changes; the parent's hash covers it. */
  hash: string;
}

/** A worker's request for work. `worker_id` is required, and so is `queues` unless the path names a queue. */
export interface Claim {
  /** Kinds that the worker has handlers for, at most 256; `null` means all. */
  kinds?: string[] | null;
  /**
   * The worker's labels, matched against each execution's `requires`; at most 32. `ann,bob` matches either value, and
   * `*` matches any.
   */
  labels?: Record<string, string> | null;
  /** Length of each lease: 1 s to 24 h. */
  lease_ms?: number | null;
  /**
   * The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
   * exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
   */
  logs?: LogItem[];
  /** Maximum number of leases to return, up to 1,000. */
  max?: number | null;
  /** Maximum total payload size in bytes, up to 8 MiB. The first lease is returned whatever its size. */
  max_bytes?: number | null;
  /** Queues in order of preference, at most 32; `*` alone means every queue. Not allowed if the path names a queue. */
  queues?: string[] | null;
  /** Reports on earlier leases, at most 1,000. Applied first, in the same log entry. Default: `[]`. */
  reports?: ReportItem[];
  /** At least 128 random bits as text. Repeating a claim with the same id within five minutes returns the same leases. */
  request_id?: string | null;
  /** Maximum number of leases that the worker may hold in all; `null`: no limit. */
  slots?: number | null;
  /**
   * Time within which the worker must confirm the start by renewing the lease, 100 ms to 10 s. If it does not, the
   * execution is released without using an attempt. With `null`, no confirmation is needed.
   */
  start_confirmation_ms?: number | null;
  /**
   * How long to wait for work, at most 60,000. Keep it to a third of `lease_ms`: a lease counts from when the claim was
   * sent.
   */
  wait_ms?: number | null;
  /** Unique per process start; 1 to 200 characters. */
  worker_id: string;
}

/** The response to a claim. */
export interface ClaimResult {
  /** Whether the cluster stores logs. It does once all nodes are upgraded. */
  accepts_logs: boolean;
  /** An operator is draining this worker: it should stop claiming, finish its work and sign off. */
  drain: boolean;
  /** The granted leases; empty if no work became available in time. */
  leases: Lease[];
  /** How long to wait before the next claim. */
  poll_after_ms: number;
  /** The leases are those of an earlier claim with the same `request_id`. */
  replayed: boolean;
  /** The results of the request's `reports`, in order. */
  reports: ReportResult[];
  /** The cluster's time when the response was created. Compare `deadline_at` with this, not with the worker's clock. */
  server_time: Instant | null;
}

/** Response body of `POST /v1/dev/clock:advance`. */
export interface ClockNow {
  /**
   * The part of `by` that remains if `until_idle` did not finish within one request. Send it as `by` in the next
   * request.
   */
  left_ms: number;
  /** What the clock shows now. */
  now: Instant;
}

/** The cluster as the responding node sees it. */
export interface Cluster {
  /** Last index applied here. */
  applied_index: number | null;
  /** The leader's clock, when this node leads. */
  clock: LeaderClock | null;
  /** Last index known to be committed. */
  committed_index: number | null;
  /** The cluster's feature level. It rises automatically once every member supports a higher level, and never falls. */
  feature_level: number;
  /** The leader's metrics, if this node is the leader. */
  figures: Figure[];
  /** Whether the leader is ready to fire schedules and grant leases. */
  in_office: boolean | null;
  /** A change of members is under way. */
  joint: boolean;
  /** Last index in this node's log. */
  last_log_index: number | null;
  /** Id of the leader, as far as the node knows. */
  leader: number | null;
  /** Time of the replicated state on this node; `null` until somebody uses the cluster. */
  log_time: Instant | null;
  /** The members of the cluster. */
  members: Member[];
  /** Id of the node that answered. */
  node: number;
  /** The cluster's pause. */
  paused: Paused | null;
  /** Last index purged from the log. */
  purged_index: number | null;
  /** Milliseconds since a majority last confirmed the leader (on the leader). */
  quorum_ack_age_ms: number | null;
  /** Last index of the snapshot kept for sending. */
  snapshot_index: number | null;
  /** Raft term: grows with every election. */
  term: number;
  /** Totals over all tenants. */
  totals: ClusterLimits;
  /** Zone data release used for planning. */
  tzdata: string | null;
  /** The node's Punctual version. */
  version: string;
}

/** Totals over all tenants and queues. */
export interface ClusterLimits {
  /** Leases that are live now. */
  leased: number;
  /** Executions that are not final. */
  open_executions: number;
  /** How many queues there are. */
  queues: number;
  /** Schedules, completed ones too. */
  schedules: number;
  /** How many tenants there are. */
  tenants: number;
}

/** The health of one collection. */
export interface CollectionSummary {
  /** Age of the oldest drift that is not ignored. */
  drift_age_ms: number;
  /** Number of resources by `health`. States without resources are omitted. */
  resources: Record<string, number>;
  /** Ids of the plans that are partly applied and have made no progress for 10 seconds. */
  unfinished_plans: string[];
}

/** One lease whose work is done, with its result. */
export interface CompleteItem {
  /** The lease's attempt number. */
  attempt: number;
  /** The lease's execution id. */
  execution_id: string;
  /** The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** Kept with the execution; at most 64 KiB. */
  result?: Json;
}

/** Request body of `leases:complete`: work that is done. */
export interface CompleteLeases {
  /** The completed leases, at most 1,000; each has its own result. */
  leases: CompleteItem[];
  /**
   * The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
   * exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
   */
  logs?: LogItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** A problem that needs attention. */
export interface Concern {
  /**
   * In one word: `failed`, `late`, `paused`, `behind`, `away`, `clock`, `disk`, `channel`, `awaiting_approval`, or a
   * sync state.
   */
  condition: string;
  /** How many executions, resources or plans it is about, where that is known; else 0. */
  count: number;
  /** A human-readable description. */
  detail: string;
  /** Name of the group, schedule, queue, operation, provider or channel; empty for the cluster itself. */
  id: string;
  /** The kind of thing that `id` names. */
  object: ConcernObject;
  /** The object's tenant; `null` for the cluster and for queues. */
  tenant: string | null;
}

/** The subject of a `Concern`, most severe first. */
export type ConcernObject =
  | "cluster"
  | "dead_letters"
  | "schedule"
  | "queue"
  | "operation"
  | "resources"
  | "provider"
  | "plans";

/** Summary metrics of the control plane. */
export interface ControlSummary {
  /** Age of the oldest of them. */
  approval_age_ms: number;
  /** Plans that wait for approval. */
  awaiting_approval: number;
  /** Operations whose step is due. */
  backlog: number;
  /** How long the oldest of these steps has been due. */
  backlog_age_ms: number;
  /** The counts of each collection, by its name. */
  collections: Record<string, CollectionSummary>;
  /** Plans of the last hour that are denied, and operations that are, by rule. */
  denials: Record<string, number>;
  /** Age of the oldest drift that is not ignored. */
  drift_age_ms: number;
  /** All providers. */
  providers: ProviderInstance[];
  /** Managed resources by `sync`; every state is listed. */
  resources: Record<string, number>;
  /** Age of the oldest call whose outcome is unknown. */
  unknown_age_ms: number;
}

/** Request body that starts a bulk operation. Only `action` is required. */
export interface CreateOperation {
  /** The action to perform. A `backfill` has its own endpoint, `…/schedules/{schedule}:backfill`. */
  action: OperationAction;
  /** Number of executions that `replay` creates first. It continues when each of them has been attempted. */
  canary?: number | null;
  /** Selects the objects to act on; `{}` selects all that the action applies to. */
  filter: OperationFilter;
  /** `replay` pauses itself when more than this percentage of its executions fail their first attempt; 100: never. */
  max_failed?: number | null;
  /** How `cancel` ends running executions. */
  mode?: CancelMode | null;
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Maximum number of items processed per second. */
  rate?: number | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
  /** What `update_schedules` changes. */
  set?: ScheduleChanges | null;
  /** The tenant whose work is affected. */
  tenant?: string | null;
}

/** A request for the changes that would make a collection match its manifests. */
export interface CreatePlan {
  /** Take over objects that exist and are not managed. */
  adopt?: boolean | null;
  /** Prune even without manifests, or more than half of the collection. */
  allow_mass_prune?: boolean | null;
  /** Name of the set of manifests. A resource belongs to one collection. */
  collection: string;
  /** From 1m to 30d. */
  hold?: Span | null;
  /** In any order. Default: `[]`. */
  manifests?: Manifest[];
  /** Delete the resources of the collection that have no manifest. */
  prune?: boolean | null;
  /** Where the manifests came from, such as a commit. Not part of the hash. */
  source_ref?: string | null;
  /** Allow a version that was rolled back to be applied again. */
  unpin?: boolean | null;
}

/** Asks for a plan that goes back: exactly one of `plan` and `resource`. */
export interface CreateRollback {
  /** Id or hash of the plan whose applied changes are undone. */
  plan?: string | null;
  /** One resource, such as `Schedule/billing/close-day`. */
  resource?: string | null;
  /** The version of `resource` to go back to. Default: the previous one. */
  version?: number | null;
}

/** Request body of `POST /v1/tokens` and of `:mint`. */
export interface CreateToken {
  /**
   * For a token with `tenants`: collections in which it can use plans and drift, by name or by a prefix ending in `*`.
   * `null` means none, or the parent's collections.
   */
  collections?: string[] | null;
  /** From 1s to 3650d. */
  expires_in?: Span | null;
  /** Show payloads, results, progress and errors to its holder (default: no). */
  payloads?: boolean | null;
  /** External providers that the token can use in those collections, in the same format. */
  providers?: string[] | null;
  /** Queues that the token can access, in the same format as `tenants`. */
  queues?: string[] | null;
  /** The token's roles. For `:mint`, the default is the parent's roles. */
  roles?: Role[] | null;
  /** Tenants that the token can access, by name or by a prefix ending in `*`; `null` means all, or the parent's tenants. */
  tenants?: string[] | null;
  /** The token's name. Optional for `:mint`, which generates a name that starts with the parent's name. */
  token?: string | null;
}

/** How two restricted day fields combine. */
export type DayMatch = "and" | "or";

/** Request body of `dead-letters:replay` and `:discard`: either `execution_ids` or `filter`. */
export interface DeadLetterChoice {
  /** Ids of dead letters, at most 1,000. */
  execution_ids?: string[] | null;
  /**
   * Starts a bulk operation on all matching dead letters, at the default rate. Use `POST /v1/operations` to set another
   * rate.
   */
  filter?: OperationFilter | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/**
 * A tenant's dead letters with a similar error: the same error type and the same first line, ignoring numbers, ids and
 * quoted text.
 */
export interface DeadLetterGroup {
  /** Number of dead letters in the group. */
  count: number;
  /** The type of the last error, or how the last attempt ended; `null` if the token cannot read errors. */
  error_type: string | null;
  /** Id of the latest one; `null`: it was discarded. */
  execution_id: string | null;
  /** When the first of them ended. */
  first_at: Instant | null;
  /**
   * The group's name, for the `group` parameter of list requests. The all-zero name collects dead letters for which no
   * group could be added.
   */
  group: string;
  /** Kind of the latest one. */
  kind: string | null;
  /** When the latest of them ended. */
  last_at: Instant | null;
  /** The first line of the error, with `#` in place of words that contain a number and `…` in place of quoted text. */
  message: string | null;
  /** The dead letters' queue; `null` for the all-zero group. */
  queue: string | null;
  /** Number of dead letters since `recent_since`. */
  recent_count: number;
  /** Start of the latest run of dead letters without a gap of more than an hour. */
  recent_since: Instant | null;
}

/** Response body of `dead-letters/groups`: the largest groups first. */
export interface DeadLetterGroups {
  /** Whether all groups are listed, with complete counts. */
  complete: boolean;
  /** The groups, at most 1,000. */
  items: DeadLetterGroup[];
}

/** A limit on the number of dead letters in a queue. */
export interface DeadLetterLimit {
  /**
   * Maximum number of dead letters that each tenant keeps in the queue. The leader checks about every 10 seconds and
   * deletes the oldest ones over the limit. `null`: no limit.
   */
  max?: number | null;
}

/** The result for one dead letter. */
export interface DeadLetterResult {
  /** Id as it was sent. */
  execution_id: string;
  /** Id of the replay; `null` after a discard, an error or a dry run. */
  replayed_as: string | null;
  /** The HTTP status (201: replayed, 200: already replayed, 204: discarded), and the error if the item was rejected. */
  result: ItemStatus;
}

/** Response body of `dead-letters:replay` and `:discard`. */
export interface DeadLetterResults {
  /** One for each id, in request order. */
  items: DeadLetterResult[];
  /** The operation that was started for a filter. */
  operation: Operation | null;
}

/** A queue's dead letter limit, and how many dead letters of all tenants the server removed from the queue. */
export interface DeadLetterStats {
  /** Dead letters removed because of `max`. */
  dropped: number;
  /** Dead letters removed because their retention ended. */
  expired: number;
  /** When the server last removed one for either reason. */
  last_removed_at: Instant | null;
  /** Maximum number of dead letters that each tenant keeps in the queue. `null`: no limit. */
  max: number | null;
}

/** How a cron expression is read. */
export type Dialect = "unix" | "quartz" | "eventbridge";

/** A change that no plan made. */
export interface Drift {
  /** What is done about it. */
  class: DriftClass;
  /** `before` is desired, `after` is observed. */
  fields: PlanField[];
  /** What happened. */
  kind: DriftKind;
  /** When it was found. */
  since: Instant;
}

/** What is done about drift. */
export type DriftClass = "automatic" | "approval" | "ignore" | "quarantine";

/** How a job differs from its manifest. */
export type DriftKind = "modified" | "disabled" | "ineffective" | "missing" | "duplicate";

/** What happens to a local time that does not exist. */
export type DstGap = "run_after" | "shift" | "skip";

/** Which pass of a repeated local time fires. */
export type DstOverlap = "first" | "second" | "both";

/** Request body of `POST /v1/sso:exchange`. */
export interface ExchangeJwt {
  /** A signed JWT from an issuer that `oidc.machines` trusts. */
  jwt?: string;
}

/** One run of a job, including its retries. */
export interface Execution {
  /** Executions that must end first. */
  after: string[];
  /** The first attempt and the latest others, oldest first; the last one may be under way. */
  attempts: Attempt[];
  /** Number of attempts used so far. */
  attempts_started: number;
  /** Who asked for it to be cancelled, when and why. */
  cancel: CancelRequested | null;
  /** Why the execution was created, such as a schedule's occurrence or a submission. */
  cause: Cause;
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key: string | null;
  /** When it was created. */
  created_at: Instant | null;
  /** When the first attempt is due. */
  due_at: Instant | null;
  /** Identifies dead letters with a similar error. Pass it as the `group` parameter of a list request. */
  error_group: string | null;
  /** Id, unique in the tenant. */
  execution_id: string;
  /** Why the execution reached its final state. */
  final_reason: FinalReason | null;
  /** When the execution reached a final state. */
  finished_at: Instant | null;
  /** Generation of the schedule's definition that it was created with. */
  generation: number | null;
  /** Distinguishes the execution's schedule from an earlier schedule with the same name. */
  incarnation: number | null;
  /** Number of slots of the concurrency key that one lease uses. Default: 1. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have. */
  kind: string;
  /** Labels for filtering executions. */
  labels: Record<string, string>;
  /** Time from the due time to the first lease. */
  lateness_ms: number | null;
  /** Number of leases that ended without a report or were revoked. */
  lease_losses: number;
  /** When it may be leased again, while it is backing off. */
  next_attempt_at: Instant | null;
  /** Nominal time of its occurrence; `null`: submitted, or fired by hand. */
  nominal_at: Instant | null;
  /** Notifications to send when the execution finishes. Absent if there are none. */
  notify?: Notify | null;
  /** The bulk operation that created this execution. */
  operation: string | null;
  /** What happens to this execution if `run_if` is not met. */
  otherwise: Otherwise | null;
  /** Given to the worker; left out in the basic view. */
  payload?: Json;
  /** Workers that get the first chance to claim the execution. */
  prefers?: Preference | null;
  /** 0 to 9; 9 goes first. */
  priority: number;
  /** Last progress that a worker reported, at most 16 KiB. */
  progress: Json;
  /** Name of its queue. */
  queue: string;
  /** Number of leases that were released or not delivered. They do not count as attempts. */
  releases: number;
  /** The dead letter that this execution replays. */
  replay_of: string | null;
  /** The execution that runs this dead letter again. */
  replayed_as: string | null;
  /** Labels that a worker must have to claim the execution. */
  requires: Record<string, string>;
  /** What the worker returned, at most 64 KiB. */
  result: Json;
  /** How often and when a failed attempt is tried again. */
  retry: RetryPolicy;
  /** The execution's ETag, an opaque value that changes when a user modifies the execution. */
  revision: string;
  /** How the executions in `after` must finish; `null` if there are none. */
  run_if: RunIf | null;
  /** Name of its schedule; `null`: submitted directly. */
  schedule_id: string | null;
  /** Number of failures that did not count as attempts because a circuit breaker was engaged. */
  spared: number;
  /** When it was leased for the first time. */
  started_at: Instant | null;
  /** The current state. `succeeded`, `cancelled`, `dead_lettered` and `expired` are final. */
  state: ExecutionState;
  /** When the execution entered this state. */
  state_since: Instant | null;
  /** Tenant that owns it. */
  tenant: string;
  /** Time limits for the execution. */
  timeouts: Timeouts;
  /** W3C trace context of its creator. */
  traceparent: string | null;
  /** Whether the error, result or progress was truncated to its size limit. */
  truncated: boolean;
  /** Forbids a second open execution with the same key in the tenant. */
  unique_key: string | null;
  /** `basic`: the payload was left out; read it with `?view=full`. */
  view?: View | null;
  /**
   * A short description of what the execution is waiting for; `null` if it is running or finished. `:explain` gives
   * details.
   */
  waiting_for: string | null;
  /**
   * Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
   * write, and only if there are any.
   */
  warnings?: Warning[];
}

/** States of an execution. */
export type ExecutionState =
  | "waiting"
  | "ready"
  | "leased"
  | "backing_off"
  | "succeeded"
  | "cancelled"
  | "dead_lettered"
  | "expired";

/** A condition that must be met before work can run. */
export interface ExplainedGate {
  /** Open executions that stand in the way, at most 10. */
  blockers: string[];
  /** Who closed the gate. */
  by: string | null;
  /** Why something waits here, in one sentence; `null`: nothing does. */
  detail: string | null;
  /**
   * Its name: `due`, `backoff`, `overlap`, `after`, `cluster_pause`, `tenant_pause`, `queue_pause`, `kind_pause`,
   * `key_pause`, `queue_access`, `key_limit`, `queue_key_limit`, `queue_limit`, `tenant_limit`, `cluster_throttle`,
   * `tenant_throttle`, `queue_throttle`, `kind_throttle`, `key_throttle`, `queue_brake`, `kind_brake`, `key_brake`,
   * `queue_rate`, `tenant_rate`, `key_rate`, `worker`; of schedules also `schedule_pause`, `completed`, `quota`. The
   * list grows.
   */
  gate: string;
  /** The limit that is reached. */
  limit: number | null;
  /** Whether the condition is met. */
  passed: boolean;
  /** The reason that the user gave. */
  reason: string | null;
  /** When the gate closed. */
  since: Instant | null;
  /**
   * The earliest time at which the gate opens automatically; `null` if it opens only when other work ends or a user
   * changes it.
   */
  until: Instant | null;
  /** The current usage of that limit. */
  used: number | null;
}

/**
 * Response body of `:explain`: what an execution, a schedule or a queue is waiting for. The scheduler uses the same
 * checks (gates) to grant leases.
 */
export interface Explanation {
  /** Time of the cluster at which this was true. */
  at: Instant | null;
  /** All gates, in the order in which they are checked. */
  gates: ExplainedGate[];
  /** Additional information. */
  notes: string[];
  /** When the object entered this state. */
  since: Instant | null;
  /** State of the execution or schedule; of a queue `active` or `paused`. */
  state: string;
  /** A one-sentence summary. */
  summary: string;
  /**
   * A schedule's open executions, or a queue's ready executions grouped by their requirements, each with what blocks
   * it. Only the first entries are listed.
   */
  waiting: WaitingWork[];
  /** The first gate that holds it back; `null`: none does. */
  waiting_for: ExplainedGate | null;
}

/** One lease whose attempt failed, with its error. */
export interface FailItem {
  /** The lease's attempt number. */
  attempt: number;
  /** What went wrong; kept with the attempt. */
  error?: WorkerError | null;
  /** The lease's execution id. */
  execution_id: string;
  /** The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** A retry delay that overrides the retry policy's, limited to `max_backoff`. */
  retry_in_ms?: number | null;
  /** `false`: dead-letter at once. */
  retryable?: boolean | null;
}

/** Request body of `leases:fail`: attempts that failed. */
export interface FailLeases {
  /** The failed leases, at most 1,000; each has its own result. */
  leases: FailItem[];
  /**
   * The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
   * exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
   */
  logs?: LogItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** Settings of the change feed. */
export interface Feed {
  /** Whether events are recorded. A new cluster records none. */
  enabled?: boolean | null;
  /** From 1h to 400d. */
  retention?: Span | null;
}

/** One change. */
export interface FeedEvent {
  /** Object and verb, such as `execution.succeeded` or `schedule.pause`. */
  action: string;
  /** Who caused the event: a name, `anonymous`, or `leader` for the server and for workers. */
  actor: string;
  /** When it happened, on the cluster's clock. */
  at: Instant;
  /** Number of the latest attempt. */
  attempt: number | null;
  /** Why it happened: the execution's `cause` or `final_reason`, the attempt's `outcome`, or the reason of a skip. */
  cause: string | null;
  /** The event's position, the same on every node. Pass it as `after` to resume after this event. */
  event_id: string;
  /** Name of the object. */
  id: string;
  /** Kind of the work. */
  kind: string | null;
  /** The `X-Log-Index` of the write. */
  log_index: number;
  /** The execution's queue. This field and the following ones are `null` in events that are audit records. */
  queue: string | null;
  /** The reason that the user gave. */
  reason: string | null;
  /** Id of the request, for support. */
  request_id: string | null;
  /** Its schedule, if it has one. */
  schedule_id: string | null;
  /** Owner of the object, or the tenant itself; `null`: it belongs to none. */
  tenant: string | null;
  /** The worker that ran that attempt. */
  worker_id: string | null;
}

/** Response to a poll of the change feed. */
export interface FeedEvents {
  /** Oldest first. */
  events: FeedEvent[];
  /** The end of the feed was not reached: ask again at once. */
  more: boolean;
  /** Pass this as `after` in the next request. It also advances past events that the filters exclude. */
  next: string;
}

/** An error in one field of a request. */
export interface FieldError {
  /** The broken rule, in snake_case. */
  code: string;
  /** What is wrong and what to write instead. */
  detail: string;
  /** JSON pointer into the body (`/rule/cron`), `query:NAME`, `header:NAME` or `path:NAME`. */
  pointer: string;
}

/** One metric of the leader. */
export interface Figure {
  /** Its name, as in `/metrics` without the prefix, with its labels. */
  name: string;
  /** Its value, in the unit that its name says. */
  value: number;
}

/** Why an execution is final. */
export type FinalReason =
  | "completed"
  | "cancel_requested"
  | "attempts_exhausted"
  | "max_elapsed"
  | "non_retryable"
  | "poison"
  | "start_timeout"
  | "total_timeout"
  | "removed"
  | "dependency_unmet";

/** Request body of `POST /v1/drift:fix`. */
export interface FixDrift {
  /** The collection to repair. */
  collection: string;
  /** Repair only the resources at this provider. */
  provider?: string | null;
}

/** Response body of `/v1/forecast`: occurrences by minute. */
export interface Forecast {
  /** The schedules with the most occurrences in these minutes; at most 100. */
  busiest: ForecastSchedule[];
  /** How many of them were read. */
  examined: number;
  /** Occurrences that become due in each minute. */
  minutes: number[];
  /** Whether `minutes` is an estimate from the examined schedules. If so, `busiest` is incomplete. */
  sampled: boolean;
  /** How many schedules the tenants have. */
  schedules: number;
  /** Beginning of the first minute. */
  start: Instant;
}

/** What one schedule adds to a forecast. */
export interface ForecastSchedule {
  /** How often it fires in these minutes. */
  occurrences: number;
  /** Queue of its executions. */
  queue: string;
  /** Name of the schedule. */
  schedule_id: string;
  /** Tenant that owns the schedule. */
  tenant: string;
}

/** One definition of a schedule, present or earlier. */
export interface Generation {
  /** Whether this is the current definition. */
  current: boolean;
  /** Its number, from 1. */
  generation: number;
  /** The schedule's last revision with this definition. */
  revision: string;
  /** The definition, without `status` and `revision`. Send it in a `PUT` to restore it. */
  schedule: Schedule;
  /** When this definition took effect. */
  since: Instant | null;
}

/** Response body of `/healthz` and `/readyz`. */
export interface Health {
  /** The checks that were run. */
  checks: HealthCheck[];
  /** `ok`, or why not. */
  status: string;
}

/** One health check. */
export interface HealthCheck {
  /** A human-readable result. */
  detail: string;
  /** Name of the check. */
  name: string;
  /** Whether the check passed. */
  ok: boolean;
}

/** The request that an HTTP job sends. */
export interface HttpCall {
  /**
   * The request body: a string is sent as text, anything else as JSON. `${NAME}` is replaced by the secret of that name
   * if there is one. Escape the dollar sign in the JSON source (code point 0024) to keep such text as it is.
   */
  body?: Json;
  /** Statuses that count as success. Default: 200 to 299. */
  expect?: number[] | null;
  /** Request headers. `${NAME}` in a value is replaced by the secret of that name, which only the sending process knows. */
  headers?: Record<string, string> | null;
  /** Default: POST with a body, GET without. */
  method?: string | null;
  /** Statuses to retry, in addition to 408, 425, 429 and 500 to 599. */
  retry_on?: number[] | null;
  /**
   * Name of the secret that signs the request (Standard Webhooks). A secret that starts with `whsec_` is decoded as
   * Base64; any other is used as raw bytes.
   */
  sign?: string | null;
  /** From 1ms to 400d. */
  timeout?: Span | null;
  /**
   * Required: an http or https URL without a password. `${NAME}` in the path or query is replaced by the secret of that
   * name, percent-encoded.
   */
  url?: string | null;
}

/**
 * The labels that a tenant indexes. Listing executions by `label=NAME=VALUE` uses the index of that label instead of a
 * scan.
 */
export interface IndexedLabels {
  /**
   * The labels for which existing executions are still being indexed. Searches by these labels still scan. Default:
   * `[]`.
   */
  building?: string[];
  /** Names of up to 4 labels. An empty list removes all of the tenant's indexes. Default: `[]`. */
  labels?: string[];
}

/** RFC 3339; any offset is accepted, answers are in UTC with milliseconds. */
export type Instant = string;

/** The result of one item in a batch. */
export interface ItemStatus {
  /** The error if the item was rejected, otherwise `null`. */
  problem: Problem | null;
  /** The HTTP status that the same request would have got alone. */
  status: number;
}

/** What a provider's run history says about one job. Times are by the provider's clock. */
export interface JobRuns {
  /** That run's error, if it failed. */
  error?: string | null;
  /** When that run finished. */
  finished_at?: Instant | null;
  /** Whether a run is in progress. */
  running?: boolean | null;
  /** When the latest run started. */
  started_at?: Instant | null;
  /** Whether the latest finished run succeeded. `null`: no run has finished. */
  succeeded?: boolean | null;
}

/** Any JSON value, kept as it was sent. */
export type Json = any;

/** Limits of a concurrency key, over all queues of a tenant. */
export interface KeyLimits {
  /** The key; must equal the one in the path. */
  key?: string | null;
  /** Slots in use now. Set by the server. */
  leased?: number | null;
  /** Number of slots. Each lease uses one, or its `key_slots`; other executions wait. `null`: no limit. */
  max_leased?: number | null;
  /** Executions parked at `max_leased` now. Set by the server. */
  parked?: number | null;
  /** Who paused it, when and why; `null`: it is not paused. Set by the server. */
  paused?: Paused | null;
  /** Rate limit for granting leases; other executions wait. `null`: no limit. */
  rate?: Rate | null;
  /** Executions that are due and not parked, among the tenant's 10,000 newest open ones. Set by the server, in reads. */
  ready?: number | null;
}

/** Whether a kind is paused, in every queue and for every tenant. */
export interface KindPause {
  /** Name of the kind. */
  kind: string;
  /** Who paused it, when and why; `null`: it is not paused. */
  paused: Paused | null;
}

/** One of the last outcomes. */
export interface LastOutcome {
  /** Id of its execution. */
  execution_id: string;
  /** When it became final. */
  finished_at: Instant | null;
  /** Which occurrence; `null`: triggered by hand. */
  nominal_at: Instant | null;
  /** Final state of its execution. */
  state: ExecutionState;
}

/** The state of the cluster's clock. */
export interface LeaderClock {
  /** Milliseconds by which the leader's wall clock is ahead of the cluster's time; negative: behind. */
  ahead_ms: number;
  /**
   * Whether cluster time follows the leader's wall clock. If `false`, no node confirms that clock, and cluster time
   * advances at normal speed without it.
   */
  confirmed: boolean;
  /** When the cluster last accepted a clock change larger than `max_clock_leap`; `null`: never. */
  corrected_at: Instant | null;
  /** The sum of all such corrections, in milliseconds; negative: set back. */
  corrected_ms: number;
  /** Whether schedules and due times are still being recalculated after the last correction. */
  replanning: boolean;
}

/** A granted lease, with the data that the worker needs to run the execution. */
export interface Lease {
  /** Number of the attempt, from 1. */
  attempt: number;
  /** Why the execution exists: its occurrence came, or somebody asked for it. */
  cause: Cause;
  /** When the attempt timeout or the total timeout ends this attempt, whichever is first; `null` if neither is set. */
  deadline_at: Instant | null;
  /** When it was to run: nominal time plus jitter, or what the submission said. */
  due_at: Instant | null;
  /** Id of the execution. Send it with `attempt` and `fencing_token` in every request about this lease. */
  execution_id: string;
  /** Time left on the lease when the response was created. */
  expires_in_ms: number;
  /** The fencing token; hand it to every system that the work touches. */
  fencing_token: number;
  /** Generation of the schedule's definition that it was created with. */
  generation: number | null;
  /** What kind of work it is: the name of the handler that it needs. */
  kind: string;
  /** Labels of the execution. */
  labels: Record<string, string>;
  /** Time from the due time to the first lease. */
  lateness_ms: number;
  /** When the lease expires, on the cluster's clock. */
  lease_expires_at: Instant | null;
  /** Duration of the lease. Each renewal restarts this duration. */
  lease_ms: number;
  /** Attempts that its retry policy allows in all. */
  max_attempts: number;
  /** Nominal time of its occurrence, the same in every attempt; `null`: submitted, or fired by hand. */
  nominal_at: Instant | null;
  /** What to work on, as it was submitted; at most 256 KiB. */
  payload: Json;
  /** Error that the attempt before reported; `null`: none. */
  previous_error: Json;
  /** The last progress that an earlier attempt reported, at most 16 KiB. Use it to resume the work. */
  progress: Json;
  /** Queue that it was claimed from. */
  queue: string;
  /** Name of its schedule; `null`: submitted directly. */
  schedule_id: string | null;
  /** Tenant that owns it. */
  tenant: string;
  /** W3C trace context of its creator. */
  traceparent: string | null;
}

/** The fields that identify a lease. */
export interface LeaseRef {
  /** Number of the attempt, from 1. */
  attempt: number;
  /** Id of the execution. */
  execution_id: string;
  /** Fencing token: grows with every new lease of the execution. */
  fencing_token: number;
}

/** One limit, as returned by `GET /v1/limits`. */
export interface Limit {
  /** What the limit applies to. */
  description: string;
  /** Greatest allowed value. */
  max: number;
  /** Least allowed value; `null`: zero. */
  min: number | null;
  /** Its name, in snake_case, such as `payload_bytes`. */
  name: string;
  /** What it counts: `bytes`, `items`, `ms`, `characters`, `levels`, `thousandths`, `percent`. */
  unit: string;
}

/** Response body of `GET /v1/limits`. */
export interface Limits {
  /** Default values of omitted fields and parameters, keyed by `Type.field` or `query.parameter`. */
  defaults: Record<string, Json>;
  /** All of them, in order of their names. */
  limits: Limit[];
}

/** The fields of an audit record that are hashed. */
export interface LinkedRecord {
  /** Object and verb, such as `schedule.pause`. */
  action: string;
  /** Who did it. */
  actor: string;
  /** When it was done, on the cluster's clock. */
  at: Instant;
  /** The reason that the user gave. */
  reason: string | null;
  /** Id of the request. */
  request_id: string | null;
  /** Name of the object; `tenant/name` if a tenant owns it. */
  target: string;
}

/** Consecutive output of one attempt. It need not end at the end of a line. */
export interface LogEntry {
  /** Number of the attempt. */
  attempt: number;
  /** Bytes that were dropped directly before this entry, because of a size or rate limit. */
  dropped_bytes: number;
  /** Position in the output of its lease, in bytes. */
  offset: number;
  /**
   * The output, safe for a terminal: it has no control characters except newline, tab and colour codes. It is not
   * escaped for HTML.
   */
  text: string;
}

/** Output of a job. Each lease has one log, in which stdout and stderr are merged. */
export interface LogItem {
  /** The lease's attempt number. */
  attempt: number;
  /** The output in base64, for any bytes. */
  data?: string | null;
  /** The lease's execution id. */
  execution_id: string;
  /** The lease's fencing token. If that lease has ended, nothing is stored. */
  fencing_token: number;
  /**
   * Bytes that the job wrote under this lease before this item. The server ignores bytes that it already has, and shows
   * skipped bytes as dropped.
   */
  offset: number;
  /** The output as text. Give either `text` or `data`. */
  text?: string | null;
}

/** The result of one item of `leases:log`. */
export interface LogItemResult {
  /** Number of the attempt, from the request. */
  attempt: number;
  /** Id of the execution, from the request. */
  execution_id: string;
  /** Fencing token, from the request. */
  fencing_token: number;
  /** Output before this offset need not be sent again; 0 if nothing of the item was accepted. */
  next_offset: number;
  /** Whether the lease is still live. */
  status: ReportStatus;
}

/** How much of each attempt's log a queue keeps. */
export interface LogLimit {
  /** A longer log keeps its start and its end. 0 turns logs off; `null` means the default, 1 MiB. */
  max_bytes?: number | null;
}

/** A page of an execution's log. */
export interface LogPage {
  /** The output, in order. */
  entries: LogEntry[];
  /** The log is complete: nothing will follow this page. */
  finished: boolean;
  /** More output can be read now. */
  more: boolean;
  /** Where the next page starts. It is valid on every node. */
  next_cursor: string;
}

/** Why the lease named in a request has ended. */
export type LostReason =
  | "lease_expired"
  | "attempt_timeout"
  | "total_timeout"
  | "cancelled"
  | "revoked"
  | "released"
  | "failed"
  | "succeeded"
  | "unknown";

/** What one object should be. */
export interface Manifest {
  /** A name by which policies select it, such as `prod`. */
  class?: string | null;
  /** At a provider: the job is there and disabled. */
  disabled?: boolean | null;
  /**
   * At a provider: what is done about drift. Left out: `approval` for a missing job and for classes that begin with
   * `prod`, otherwise `automatic`.
   */
  drift?: DriftClass | null;
  /** It is changed only if it has this version; 0: only if it is not managed yet. */
  expected_version?: number | null;
  /** At a provider: the job's name there. Default: one is made from `name`. */
  external_name?: string | null;
  /** At a provider: members of `spec` in which a difference is no drift. */
  ignore_fields?: string[] | null;
  /**
   * What it describes. A request may also say `Channel`. In responses, a channel has no `kind`, and its `name` is
   * `Channel/tenant/name`; requests may use that form too.
   */
  kind: ResourceKind | null;
  /** `tenant/name` for a schedule, a calendar or a channel. */
  name: string;
  /** A prune stops managing it instead of deleting it. */
  orphan?: boolean | null;
  /** A prune leaves it as it is. */
  protect?: boolean | null;
  /** The `Provider` that runs a schedule. Default: `native`, this scheduler. Changing it moves the schedule. */
  provider?: string | null;
  /** Another name by which policies select it. */
  region?: string | null;
  /** The body of the object's `PUT`, a `PolicySpec`, a `ProviderSpec`, or a job in the form of its provider. */
  spec?: Json;
}

/** A node of the cluster. */
export interface Member {
  /** Base URL of its API. */
  api: string;
  /** Milliseconds by which its wall clock is ahead of the responding node's, measured within the last seconds. */
  clock_ahead_ms: number | null;
  /** The highest feature level that the node supports, as reported within the last few seconds. */
  feature_level: number | null;
  /** It leads, as far as the responding node knows. */
  leader: boolean;
  /** The `node_id` in its configuration. */
  name: number;
  /** The node's id: its `node_id`, or an id generated when it replaced a lost disk. */
  node: number;
  /** Host and port of its peer listener. */
  peer: string;
  /** Last log index known to be replicated to this node. Only the leader reports it. */
  replicated_index: number | null;
  /** It votes, and counts for a majority. */
  voter: boolean;
}

/** What to do with occurrences that are later than the threshold. */
export type Misfire = "skip" | "fire_latest" | "fire_all";

/** How a schedule handles occurrences that it missed, for example during an outage. */
export interface MisfirePolicy {
  /** Maximum number of executions created for one period of missed occurrences, 1 to 10,000. For `fire_all` only. */
  catch_up_max?: number | null;
  /** Occurrences created in a span while catching up, as `count/unit` with unit `s`, `m` or `h`. For `fire_all` only. */
  catch_up_rate?: string | null;
  /** From 0s to 365d. */
  catch_up_window?: Span | null;
  /** Which of the missed occurrences run. */
  policy?: Misfire | null;
  /** From 3s to 365d. */
  threshold?: Span | null;
}

/** The first occurrence of a schedule that would differ. */
export interface Move {
  /** Its nominal time with the change; `null`: there is none. */
  after: Instant | null;
  /** Its nominal time without the change; `null`: there is none. */
  before: Instant | null;
  /** Name of the schedule. */
  schedule_id: string;
  /** Tenant that owns the schedule. */
  tenant: string;
}

/** Schedules that a change would make fire at other times within a year. */
export interface Moves {
  /** By tenant, then by name. */
  items: Move[];
  /** Not all schedules were examined: repeat the dry run with this as `cursor`. */
  next_cursor: string | null;
}

/** One request that a worker may send to a provider. It is recorded as possibly applied. */
export interface Mutation {
  /** Abandon the request this long after sending the report. */
  deadline_ms: number;
  /** Delete it; otherwise create or replace it. */
  delete: boolean;
  /** Whether it is switched on. */
  enabled: boolean;
  /** A fencing value. Store it, even after a deletion, and reject lower values. A retry has the same value. */
  fence: number;
  /** The job. */
  name: string;
  /** The marker to keep with it: one word. */
  owner: string;
  /** Its whole definition. */
  spec: Json;
  /** Idempotency token, 32 hexadecimal digits. Calls with one token differ only in `deadline_ms`. */
  token: string;
  /** The version of the resource. */
  version: number;
}

/** A token with its secret. The secret is shown only once. */
export interface NewToken {
  /** What to send: `Authorization: Bearer …`. Nobody can read it again. */
  secret: string;
  /** Its name and rights, as lists show them. */
  token: Token;
}

/** An occurrence that is planned, and when it is due. */
export interface NextOccurrence {
  /** Nominal time plus jitter. */
  due_at: Instant;
  /** The nominal time on the wall clock of the rule's zone. */
  local: string;
  /** The instant that the calendar gives. */
  nominal_at: Instant;
}

/** Response body of `…/{schedule}/next`. */
export interface NextOccurrences {
  /** The rule has none after these. */
  exhausted: boolean;
  /** In order; what lies in the future of the cluster's clock. */
  occurrences: PlannedOccurrence[];
  /** Zone data release used. */
  tzdata: string;
  /** What may surprise; `depends_on_executions`: later times follow the ends of executions and are not known yet. */
  warnings: Warning[];
}

/** Which events send a notification, and where. Each notification is a separate execution with the event as its payload. */
export interface Notify {
  /** From 0s to 30d. */
  at_most_every?: Span | null;
  /** Names of the channels to notify. They belong to the job's tenant. */
  channels?: string[] | null;
  /** An HTTP request for a node to send with the event as its body, instead of `kind`. Omitted in the basic view. */
  http?: HttpCall | null;
  /** The kind of the notification executions for your own worker. Default without `channels` and `http`: `notice`. */
  kind?: string | null;
  /**
   * Events to notify about: `dead_lettered`, `failed` (dead-lettered or expired), `succeeded`, `running_longer_than:1h`
   * (with any duration) and `recovered` (the first success after a notification about a problem). Schedules also have
   * `skipped`, `paused_itself` and `not_succeeded_within:2h`. Circuit breakers have `brake_engaged` and
   * `brake_released`. With `channels`, the default is `failed` and `recovered`, or both events of a circuit breaker.
   * With only `http`, it is the first of those.
   */
  on?: string[] | null;
  /** The queue for the notifications. */
  queue?: string | null;
}

/** Whether an occurrence created an execution or was skipped. */
export type OccurrenceKind = "execution" | "skipped";

/** The reasons of an `OccurrenceRecord`: those of executions and those of skips. */
export type OccurrenceReason = FinalReason | SkipReason;

/** One record in a schedule's history: an execution, or consecutive occurrences that were skipped for the same reason. */
export interface OccurrenceRecord {
  /** `count` is a lower bound. */
  at_least: boolean;
  /** For `overlap`: the open execution that caused the skip. */
  blocker: string | null;
  /** Why its execution was created; `triggered`: by hand. */
  cause: Cause | null;
  /** How many nominal times the record stands for. */
  count: number;
  /** Id of its execution; `null`: it did not run. */
  execution_id: string | null;
  /** Distinguishes the schedule from an earlier schedule with the same name. */
  incarnation: number | null;
  /** Whether the record is an execution or a skip. */
  kind: OccurrenceKind;
  /** For `dst_gap`: the first local time that did not exist. */
  local: string | null;
  /** The last local time that did not exist, if there were several. */
  local_last: string | null;
  /** The nominal time, or the first one of a run of skips; `null`: triggered by hand. */
  nominal_at: Instant | null;
  /** Why it did not run, or why its execution is final; `null` until then. */
  reason: OccurrenceReason | null;
  /** State of the execution. */
  state: ExecutionState | null;
  /** Last nominal time of a run of skips. */
  to: Instant | null;
  /** When it was fired by hand. */
  triggered_at: Instant | null;
}

/** What happens to a schedule that will never fire again. */
export interface OnCompleted {
  /** From 0s to 400d. */
  keep_for?: Span | null;
}

/** What to do when the unique key is held by an open execution. */
export type OnConflict = "reject" | "return_existing" | "replace" | "buffer_one";

/** Open executions by state. The counts by state cover at most the first 100; `total` is exact. */
export interface OpenCounts {
  /** Executions that are waiting for their next attempt. */
  backing_off: number;
  /** Executions that a worker is running. */
  leased: number;
  /** Executions that can be leased now. */
  ready: number;
  /** All open executions of the schedule. */
  total: number;
  /** Executions that are due later. */
  waiting: number;
}

/** A bulk operation, with its progress. */
export interface Operation {
  /** What is done. */
  action: OperationAction;
  /** Whether `matched` and `left` are lower bounds, because not all items were examined. */
  at_least: boolean;
  /** Number of canary executions that the operation creates first. */
  canary: number;
  /** When the operation was started. */
  created_at: Instant;
  /** Who started the operation. */
  created_by: string;
  /** Number of items processed. */
  done: number;
  /** When it ended. */
  ended_at: Instant | null;
  /** The executions that it made. */
  executions: OperationExecutions;
  /** Selects the objects to act on. */
  filter: OperationFilter;
  /** Start of a backfill's range (inclusive). */
  from: Instant | null;
  /** When a tenant deletion starts removing data. An abort before then loses nothing. */
  hold_until: Instant | null;
  /** Number of matched items that remain. */
  left: number;
  /** Number of items that matched at the start. */
  matched: number;
  /** Share of failures above which it pauses itself, in percent. */
  max_failed: number;
  /** Its name; `null` in a dry run. */
  operation: string | null;
  /** Who paused it, when and why; by `operation`: it paused itself. */
  paused: Paused | null;
  /** Time over which the operation ramps up to `rate`; `null`: no ramp. */
  ramp: Span | null;
  /** Maximum number of items processed per second. */
  rate: number;
  /** The reason that the user gave. */
  reason: string | null;
  /** The error of the last item that could not be processed. */
  refusal: OperationObstacle | null;
  /** Number of items that could not be processed. */
  refused: number;
  /** In a dry run, the first matching items. */
  sample: string[];
  /** What an update changes. */
  set: ScheduleChanges | null;
  /** The operation's state. */
  state: OperationState;
  /** The tenant whose work is affected. */
  tenant: string;
  /** End of a backfill's range (exclusive). */
  to: Instant | null;
  /** Why the operation is waiting. It retries automatically. */
  waits_for: OperationObstacle | null;
}

/** The action that a bulk operation applies to each matching object. */
export type OperationAction =
  | "replay"
  | "discard"
  | "cancel"
  | "pause_schedules"
  | "resume_schedules"
  | "delete_schedules"
  | "backfill"
  | "update_schedules"
  | "delete_tenant";

/** Counts of the executions that an operation created. */
export interface OperationExecutions {
  /** Number of executions whose first attempt failed. */
  failed: number;
  /** Number of executions created. `GET …/executions?operation=` lists them. */
  made: number;
  /** How many are not final. */
  open: number;
  /** How many have had their first attempt, or ended without one. */
  tried: number;
}

/** Selects the tenant's work, with the same filters as list requests. Omitted fields match everything. */
export interface OperationFilter {
  /** Only executions that were due at or after it. */
  due_from?: Instant | null;
  /** Only executions that were due before it. */
  due_to?: Instant | null;
  /** Only dead letters of this group (`dead-letters/groups`). */
  group?: string | null;
  /** Only of this kind. */
  kind?: string | null;
  /** `name=value`, or `name` for any value. */
  label?: string | null;
  /** Only executions that this operation made. */
  operation?: string | null;
  /** Only of this queue. */
  queue?: string | null;
  /** Only this schedule, or its executions. */
  schedule?: string | null;
  /** States of executions; for `cancel`. */
  state?: ExecutionState[] | null;
}

/** The reason why an operation could not process an item or cannot continue. */
export interface OperationObstacle {
  /**
   * The problem code that the same request on one object would return, or `executions_open` if the operation is waiting
   * for workers to run its executions.
   */
  code: string;
  /** A human-readable explanation. */
  detail: string;
}

/** A current or earlier operation of a schedule at a provider. */
export interface OperationRecord {
  /** The author of its plan, the person who requested the repair, or `automatic repair`. */
  author: string;
  /** When the operation started. */
  created_at: Instant;
  /** A unique id that is never reused. */
  operation_id: string;
  /** Why the operation was started. */
  purpose: StepPurpose;
  /** The version that the operation applies. */
  resource_version: number;
  /** Its status. An operation that was replaced before it ended is `cancelled`. */
  status: StepStatus;
}

/** The state of an operation. */
export type OperationState = "running" | "paused" | "done" | "aborted";

/** What happens to an execution whose `run_if` can no longer be met. */
export type Otherwise = "cancel" | "dead_letter";

/** What to do when an occurrence arrives while an execution of its schedule is open. */
export type Overlap = "allow" | "skip" | "buffer_one" | "buffer" | "cancel_running";

/** The overlap policy of a schedule. */
export interface OverlapPolicy {
  /** Maximum number of occurrences kept for later. For `buffer` only, where it is 10 when left out. */
  buffer?: number | null;
  /** Which one is skipped when the buffer is full. For `buffer` only, where it is `newest` when left out. */
  drop?: BufferDrop | null;
  /** Maximum number of open executions of the schedule under `allow`, 1 to 1,000; one more is skipped as `overlap`. */
  max_open?: number | null;
  /** What happens to the new occurrence. */
  policy?: Overlap | null;
}

/** Response body of `/v1/overview`. */
export interface Overview {
  /** The 20 most severe problems. */
  concerns: Concern[];
  /**
   * Activity in the last hour, or since the leader was elected; `null` if the token is limited to some tenants or
   * queues.
   */
  hour: Activity | null;
  /** Activity by minute, oldest first. The last minute is incomplete. */
  minutes: Activity[];
  /** How many more were found. */
  more: number;
}

/** What to do with a one-time instant that is already past. */
export type PastPolicy = "run" | "reject";

/** Request body of `:pause` and `:resume` of a queue, tenant, kind, key or the cluster. */
export interface Pause {
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
  /** When the pause ends by itself; not with `:resume`. */
  until?: Instant | null;
}

/** Request body of `:pause` of a schedule. */
export interface PauseSchedule {
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
  /** When the schedule resumes automatically. If omitted, it stays paused until resumed. */
  until?: Instant | null;
}

/** A pause: who, why, since and until when. */
export interface Paused {
  /** Who asked: a name, `anonymous`, or `schedule` when a schedule paused itself. */
  by: string;
  /** The reason that the user gave. */
  reason?: string | null;
  /** When it was paused. */
  since: Instant;
  /** When it ends by itself; `null`: on resume only. */
  until?: Instant | null;
}

/** A frozen list of changes. */
export interface Plan {
  /** Changes that are carried out. */
  applied_count: number;
  /** The latest approval of each approver. */
  approvals: Attribution[];
  /** Who planned it first. */
  author: Attribution;
  /** Changes in all. */
  change_count: number;
  /** The first page of changes. Present only in the response that creates the plan. */
  changes: PlanChange[];
  /** The parts of a plan with more than 1,000 changes. They share its approvals and are applied in order. */
  children: ChildPlan[];
  /** The collection that the plan changes. */
  collection: string;
  /** Changes by action. */
  counts: Record<string, number>;
  /** That status in a sentence, with what to do. */
  detail: string;
  /** It cannot be applied from then on. */
  expires_at: Instant;
  /** Policy findings, most severe first. */
  findings: PolicyFinding[];
  /** How long its deletions are held. */
  hold: Span;
  /**
   * The first 1,000 resources that have no manifest but are kept, because they are protected or pruning is off. Present
   * only in the response that creates the plan.
   */
  kept: string[];
  /**
   * For a plan whose `status` is `succeeded`, the state of the resources that it was the last to change: `healthy`,
   * `pending` (providers are still being updated), `partial` (some are not healthy) or `failed` (none is healthy).
   * `null` for other plans, and if later plans have changed all of its resources.
   */
  outcome?: string | null;
  /** SHA-256 of what it does. */
  plan_hash: string;
  /** The first 16 digits of its hash. */
  plan_id: string;
  /** Version of the set of policies by which it was evaluated. */
  policy_version: number;
  /** Who rejected the plan. */
  rejected: Attribution | null;
  /** Where the manifests came from. */
  source_ref: string | null;
  /** The plan's status at its latest evaluation. */
  status: PlanStatus;
  /**
   * Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
   * write, and only if there are any.
   */
  warnings?: Warning[];
}

/** What a plan does to one resource. */
export interface PlanChange {
  /** What is done. */
  action: ChangeAction;
  /** The version that it was planned from; 0: none. */
  base_version: number;
  /** What differs. */
  fields: PlanField[];
  /** Kind and name, such as `Schedule/billing/close-day`. */
  resource: string;
}

/** Request body of an approval, a rejection or an apply. */
export interface PlanDecision {
  /** The whole hash of the plan that was reviewed. */
  plan_hash: string;
  /** Why, for the audit log. */
  reason?: string | null;
}

/** One field that a plan changes. */
export interface PlanField {
  /** Its new value; `null`: the default. */
  after: Json;
  /** Its old value; `null`: the default. */
  before: Json;
  /** Both are left out, because the token does not see payloads. */
  hidden: boolean;
  /** Its place in the manifest, such as `spec.rule.cron`. */
  path: string;
}

/** The status of a plan. */
export type PlanStatus =
  | "draft"
  | "empty"
  | "denied"
  | "awaiting_approval"
  | "awaiting_window"
  | "approved"
  | "applying"
  | "succeeded"
  | "stale"
  | "expired"
  | "rejected";

/** One occurrence of a stored schedule. */
export interface PlannedOccurrence {
  /** Nominal time plus jitter. */
  due_at: Instant;
  /** The nominal time on the wall clock of the rule's zone. */
  local: string;
  /** The instant that the calendar gives. */
  nominal_at: Instant;
}

/** The result of checking a plan against one rule. */
export interface PolicyFinding {
  /** What is wrong. */
  detail: string;
  /** What it means for the plan. */
  effect: RuleEffect;
  /** Name of the policy. */
  policy_id: string;
  /** `null`: the plan as a whole. */
  resource: string | null;
  /** A field of `PolicyRules`, or `engine_error`. */
  rule: string;
  /** It is recorded and not enforced. */
  shadow: boolean;
  /** Its version. */
  version: number;
}

/** What must be true of the changes in scope. */
export interface PolicyRules {
  /** Globs, one of which `payload.shell`, `payload.argv` (joined by blanks), `http.url`, `sql` or `command` must match. */
  allowed_commands?: string[] | null;
  /** Globs, one of which the manifest's `name` must match. */
  allowed_names?: string[] | null;
  /** Globs, one of which the provider must match. */
  allowed_providers?: string[] | null;
  /** Who has to approve. */
  approvers?: Approvers | null;
  /** Globs that none of these may match. */
  denied_commands?: string[] | null;
  /** Maximum number of changes of one plan. */
  max_changes?: number | null;
  /** Maximum number of deletions and releases of one plan. */
  max_deletes?: number | null;
  /** Maximum number of concurrent calls to providers for each `tenant`, `region`, `cluster` or `class`, or in `total`. */
  max_in_flight?: Record<string, number> | null;
  /**
   * Maximum percentage of the collection's resources in scope that one plan can update or prune, if there are ten or
   * more.
   */
  max_percent?: number | null;
  /** Maximum number of resources in scope that one collection may have. */
  max_resources?: number | null;
  /** From 1s to 3650d. */
  min_interval?: Span | null;
  /** Fields that must be set to something other than their default, such as `spec.labels.team`. */
  require?: string[] | null;
  /** Applies a plan's changes at providers in waves, and stops the plan when too many fail. */
  waves?: PolicyWaves | null;
  /** Changes are applied only while one of them is open. */
  windows?: ChangeWindow[] | null;
}

/** A change is in scope if every selector matches the resource, before or after the change. */
export interface PolicyScope {
  /** What the change does. */
  actions?: ChangeAction[] | null;
  /** Globs of a manifest's `class`. */
  classes?: string[] | null;
  /** Globs of collections. */
  collections?: string[] | null;
  /** Kinds of manifests. */
  kinds?: ResourceKind[] | null;
  /** Labels of a schedule, each with a glob of its value. */
  labels?: Record<string, string> | null;
  /** Kinds of changes: `delete`, `move`, `repair` (restores the stored version), or `apply` (any other change). */
  operations?: StepPurpose[] | null;
  /** Globs of a manifest's `provider`. */
  providers?: string[] | null;
  /** Globs of a manifest's `region`. */
  regions?: string[] | null;
  /** Globs of tenants. Queues and policies have none. */
  tenants?: string[] | null;
}

/** The `spec` of a manifest of kind `Policy`. */
export interface PolicySpec {
  /** When this version takes effect; the previous version applies until then. Default: at once. */
  effective_at?: Instant | null;
  /** The rules that changes in scope must satisfy. */
  rules?: PolicyRules | null;
  /** The changes that the policy applies to. Default: all. */
  scope?: PolicyScope | null;
  /** Default: `active`. */
  status?: PolicyStatus | null;
}

/** Whether a policy is evaluated and enforced. */
export type PolicyStatus = "draft" | "shadow" | "active" | "retired";

/** A version of a policy that is in effect, or will be. */
export interface PolicyVersion {
  /** When it took effect, or will. */
  effective_at: Instant;
  /** The `name` of its manifest. */
  policy_id: string;
  /** The rules that changes in scope must satisfy. */
  rules: PolicyRules;
  /** The changes that it is about. */
  scope: PolicyScope;
  /** Also `retired` when a later version has taken effect. */
  status: PolicyStatus;
  /** The version of its resource. */
  version: number;
}

/** A rollout in waves. Each wave starts when the providers have finished the previous one. */
export interface PolicyWaves {
  /** Number of changes in the first wave. Default: 1. */
  first?: number | null;
  /** The plan stops when more changes than this have failed, or when all of its first wave has. Default: 0. */
  max_failures?: number | null;
  /** Number of changes in each later wave. Default: all remaining changes. */
  size?: number | null;
}

/** Reserves an execution for preferred workers for a time after each attempt is due. After that, any worker can claim it. */
export interface Preference {
  /** Labels that the preferred workers have, 1 to 32. Default: `{}`. */
  labels?: Record<string, string>;
  /** From 1ms to 1d. */
  wait?: Span | null;
}

/** Request body of `schedules:preview`: the rule to preview. */
export interface Preview {
  /** Occurrences strictly later than this; default: now. */
  after?: Instant | null;
  /** How many to show, 1 to 1,000. */
  count?: number | null;
  /** The rule, as in a schedule. */
  rule: Rule;
  /** Resolves `H` and jitter as for the schedule of this name. */
  schedule_id?: string | null;
  /** Tenant that owns that schedule, and the calendars of the rule. */
  tenant?: string | null;
}

/** Response body of `schedules:preview`: when the rule would fire, and how it was read. */
export interface PreviewResult {
  /** The rule in words. */
  description: string;
  /** The rule has none after these. */
  exhausted: boolean;
  /** The cron expression as understood: weekdays by name, `H` resolved. `null` for other rules. */
  expression: string | null;
  /** The next occurrences, earliest first. */
  occurrences: PreviewedOccurrence[];
  /** Zone data release used. */
  tzdata: string;
  /** Warnings about behaviour of the rule that may be unexpected. */
  warnings: Warning[];
  /** Clock changes of the zone inside the range shown; at most 20. */
  zone_changes: ZoneChange[];
}

/** One previewed occurrence. */
export interface PreviewedOccurrence {
  /** Nominal time plus jitter. */
  due_at: Instant;
  /** The nominal time on the wall clock of the rule's zone. */
  local: string;
  /** The instant that the calendar gives. */
  nominal_at: Instant;
  /** Why it is where it is: `regular`, `gap_end`, `shifted`, `first_pass`, `second_pass`, `rolled`. */
  reason: string;
}

/** An error response (`application/problem+json`). */
export interface Problem {
  /**
   * The blocking execution, for `overlap` and `unique_key_held`. For `idempotency_conflict`, the execution that the
   * key's first request returned.
   */
  blocker?: string | null;
  /** One of the documented codes. */
  code: string;
  /** The current usage, or the value sent, when a limit was reached. */
  current?: number | null;
  /** Revision of the object now, for `revision_mismatch` and `already_exists`. */
  current_revision?: string | null;
  /** What is wrong with this request, and what to do. */
  detail: string;
  /** The places in the request that are wrong. */
  errors: FieldError[];
  /** The value of the limit that was reached. */
  limit?: number | null;
  /** The quota that is used up, for `quota_exceeded`. */
  quota?: string | null;
  /** Id of the request, for support. */
  request_id: string;
  /** Whether the same request may succeed later without a change. */
  retryable: boolean;
  /** What the limit belongs to: `cluster`, `tenant`, `queue` or `request`. */
  scope?: string | null;
  /** The HTTP status. */
  status: number;
  /** What the code means, in a few words. */
  title: string;
  /** A URI reference that names the code, below `/docs`. */
  type: string;
}

/** A provider, and how it is doing. */
export interface ProviderInstance {
  /** What to do; `null`: nothing. */
  action: string | null;
  /** The state of the provider's circuit breaker; `null` if it has none. */
  breaker: BrakeState | null;
  /** The `name` of its manifest. */
  name: string;
  /** Its queue is paused. */
  paused: boolean;
  /** Name of its queue, and of the schedule of its scans in the tenant `sys`. */
  queue: string;
  /** Number of requests whose response was lost and whose outcome was later observed. */
  resolved_total: number;
  /** Total time from those requests to their observations. */
  resolved_total_ms: number;
  /** Why its last scan was incomplete. */
  scan_error: string | null;
  /** Number of requests authorised since the provider was created. */
  sent_total: number;
  /** Its settings in effect, with the defaults. `rate` and `breaker` are those of its queue, and shown there. */
  settings: ProviderSpec;
  /** Its last scan was incomplete, or none was complete for three scan periods. */
  stale: boolean;
  /** Number of requests that the provider throttled. */
  throttled_total: number;
  /** The type of the provider. */
  type: ProviderType;
  /** Jobs without a manifest in its last complete scan. */
  unmanaged: number;
  /** When its last complete scan began. */
  watermark: Instant | null;
}

/** A job as a provider has it. */
export interface ProviderJob {
  /** When the last mutation took effect, by the provider's clock. */
  changed_at?: Instant | null;
  /** Another job has the same name. */
  duplicate?: boolean | null;
  /** Whether it is switched on. */
  enabled: boolean;
  /** `fence` of the last mutation; `null`: none is kept. */
  fence?: number | null;
  /** When its latest run began, by the provider's clock; `null`: it has none, or no history is kept. */
  last_run_at?: Instant | null;
  /** Its name at the provider. */
  name: string;
  /** `owner` of the last mutation; `null`: it has no marker. */
  owner?: string | null;
  /** Why the provider will not run it. */
  problem?: string | null;
  /**
   * The job's run history. Send `{}` if the job has not run yet, and `null` if the provider keeps no history. Always
   * `null` in responses.
   */
  runs?: JobRuns | null;
  /**
   * The job's definition, in the form of a manifest's `spec`. In responses it is `null` if the token cannot read
   * payloads.
   */
  spec?: Json;
}

/**
 * The `spec` of a manifest of kind `Provider`. Addresses and credentials are in the worker's configuration, under the
 * same name.
 */
export interface ProviderSpec {
  /** The circuit breaker of the provider's queue. Default: a circuit breaker with default settings. */
  breaker?: Brake | null;
  /** The cluster that it is part of, for caps of policies. */
  cluster?: string | null;
  /** Maximum number of steps at once. Default: 4. */
  max_in_flight?: number | null;
  /** How many attempts may begin in a span of time. Default: no limit. */
  rate?: Rate | null;
  /** From 1s to 1d. */
  scan_every?: Span | null;
  /** From 100ms to 10m. */
  send_deadline?: Span | null;
  /** From 0s to 30d. */
  settle?: Span | null;
  /** From 0s to 30d. */
  soak?: Span | null;
  /** The time zone in which the provider evaluates cron expressions. Default: UTC. */
  time_zone?: string | null;
  /** From 0s to 30d. */
  token_ttl?: Span | null;
  /** The type of the provider. */
  type: ProviderType | null;
  /** From 0s to 30d. */
  unknown_budget?: Span | null;
}

/** What a provider is. It decides which `spec` its schedules may have. */
export type ProviderType = "worker" | "http" | "pg_cron" | "crontab";

/** Request body of `PUT /v1/tzdata`: a release of the IANA time zone database. */
export interface PutTzdata {
  /** Its name, such as `2026f`. */
  release: string;
  /** TZif files in base64, by the names of their zones. A zone that is left out stays as it is. */
  zones: Record<string, string>;
}

/** Why nothing is sent for a resource. */
export type QuarantineCause = "conflict" | "flapping" | "unresolved" | "drift";

/** A named queue of executions, which tenants share. */
export interface Queue {
  /** From 1s to 30d. */
  ageing?: Span | null;
  /** Tenants that may use it; `null`: all. */
  allowed_tenants?: string[] | null;
  /** Default settings for submissions and schedules in this queue. */
  defaults?: QueueDefaults | null;
  /** Maximum number of concurrent leases; other executions wait. `null`: no limit. */
  max_leased?: number | null;
  /** `max_leased` for each concurrency key that has none of its own. `null`: no limit. */
  max_leased_per_key?: number | null;
  /**
   * Maximum number of waiting or ready executions. At the limit, submissions are rejected and occurrences are skipped.
   * `null`: no limit.
   */
  max_pending?: number | null;
  /** Which ready execution is granted first. */
  order?: QueueOrder | null;
  /** Its name; must equal the one in the path. */
  queue?: string | null;
  /** Rate limit for granting leases; other executions wait. `null`: no limit. */
  rate?: Rate | null;
  /** How long final executions are kept. */
  retention?: QueueRetention | null;
  /** Opaque; the ETag. Checked in a request if present. */
  revision?: string | null;
  /** Current status, set by the server and ignored in requests. */
  status?: QueueStatus | null;
  /** Weights of tenants in this queue, 1 to 10,000. Tenants not listed use their own weight. */
  weights?: Record<string, number> | null;
}

/**
 * Defaults for fields that a submission or a schedule omits. They apply at write time, so existing executions and
 * schedules do not change.
 */
export interface QueueDefaults {
  /** 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Default retry policy. Used only if `retry` is omitted entirely; fields are not merged. */
  retry?: RetryPolicy | null;
  /** Default timeouts. Used only if `timeouts` is omitted entirely; fields are not merged. */
  timeouts?: Timeouts | null;
}

/** What comes first inside a queue. */
export type QueueOrder = "fair_first" | "priority_first";

/**
 * Minimum time to keep finished executions; `null` means the cluster's default. A duration is rounded up to 1 h, 6 h, 1
 * d, 3 d, 7 d, 14 d, 30 d, 90 d, 180 d or 400 d. Retention is fixed when an execution finishes, so later changes do not
 * affect finished executions.
 */
export interface QueueRetention {
  /** From 1h to 400d. */
  dead_lettered?: Span | null;
  /** From 1h to 400d. */
  other?: Span | null;
  /** From 1h to 400d. */
  succeeded?: Span | null;
}

/** Response body of `…/stats`: the size and age of a queue's backlog. */
export interface QueueStats {
  /** Open executions of all tenants. */
  backlog: Backlog;
  /** The queue's dead letter limit, and how many dead letters the server removed. */
  dead_letters: DeadLetterStats;
  /** Due time of the ready execution that has waited longest. */
  oldest_due_at: Instant | null;
  /** How long that one has been waiting. */
  oldest_wait_ms: number | null;
  /** Name of the queue. */
  queue: string;
  /** Tenants with open executions, at most 1,000 by name. */
  tenants: TenantStats[];
}

/** The current status of a queue. */
export interface QueueStatus {
  /** Open executions of all tenants. */
  backlog: Backlog;
  /** When the queue was created. */
  created_at: Instant | null;
  /** Who paused it, when and why; `null`: it is not paused. */
  paused: Paused | null;
}

/** A rate: `count` grants per `per`, with at most `burst` at one instant. */
export interface Rate {
  /** Maximum number of grants at once after an idle period: 1 to 1,000,000. */
  burst?: number | null;
  /** Grants allowed in `per`: 1 to 1,000,000. */
  count: number;
  /** Length of time that `count` belongs to: 1 ms to 24 h. From 1ms to 1d. */
  per: Span;
}

/** What is known of a job at its provider. */
export interface ReconciliationCheckpoint {
  /** Version of the adapter that observed the job. */
  adapter_version: string | null;
  /** How far scans have come: when the provider's last complete one began. */
  cursor: Instant | null;
  /** Its name there. */
  external_name: string;
  /** The provider's last error; `null` also if the token does not see payloads. */
  last_error: string | null;
  /** SHA-256 of what was seen; `null`: no job. */
  observed_hash: string | null;
  /** The version that was last verified; 0: none. */
  observed_version: number;
  /** Where it is observed. */
  provider: string;
  /** The id of its resource. */
  resource_id: string;
  /** When that call was allowed. */
  sent_at: Instant | null;
  /** Idempotency token of the call whose outcome is not known yet. */
  token: string | null;
  /** When it was last seen, alone or by a complete scan. */
  updated_at: Instant | null;
}

/** Request body of `POST /v1/sso:redeem`. */
export interface RedeemCode {
  /** The authorization code from the identity provider. */
  code?: string;
  /** The PKCE code verifier. The request's `nonce` must have been the base64url SHA-256 hash of `nonce:` and this value. */
  code_verifier?: string;
}

/** One lease to release. It does not count as an attempt. */
export interface ReleaseItem {
  /** The lease's attempt number. */
  attempt: number;
  /** Delay before the execution can be leased again, at most 24 h. */
  delay_ms?: number | null;
  /** The lease's execution id. */
  execution_id: string;
  /** The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** A human-readable reason, at most 1 KiB, stored with the attempt. */
  reason?: string | null;
}

/** Request body of `leases:release`: work that is given back. */
export interface ReleaseLeases {
  /** The leases to release, at most 1,000; each has its own result. */
  leases: ReleaseItem[];
  /**
   * The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
   * exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
   */
  logs?: LogItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** One lease to renew, with the progress of its work. */
export interface RenewItem {
  /** The lease's attempt number. */
  attempt: number;
  /** The lease's execution id. */
  execution_id: string;
  /** The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** New length, from now on: 1 s to 24 h; `null`: as before. */
  lease_ms?: number | null;
  /** Kept with the attempt; `null` or left out: as before. At most 16 KiB. */
  progress?: Json;
}

/** Request body of `leases:renew`, which extends leases. */
export interface RenewLeases {
  /** Leases to renew, at most 1,000; each has its own result. */
  leases: RenewItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** Request body of `:replay`; optional. */
export interface Replay {
  /**
   * Replay the dead letter even if it was replayed before; without `force`, the response is the existing replay. With
   * `force`, an execution that ended as `dependency_unmet` runs without waiting for its dependencies.
   */
  force?: boolean | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** The outcome that a report item states. */
export type ReportAction = "complete" | "fail" | "release";

/** One item of a report: `action` says which of the other fields may be there. */
export interface ReportItem {
  /** The outcome of the work. Required. */
  action: ReportAction;
  /** The lease's attempt number. */
  attempt: number;
  /** For `release`: delay before the execution can be leased again, at most 24 h. */
  delay_ms?: number | null;
  /** For `fail`: what went wrong. */
  error?: WorkerError | null;
  /** The lease's execution id. */
  execution_id: string;
  /** The lease's fencing token. If that lease has ended, the result is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** For `release`: a human-readable reason, at most 1 KiB. */
  reason?: string | null;
  /** For `complete`: kept with the execution; at most 64 KiB. */
  result?: Json;
  /** For `fail`: a retry delay that overrides the retry policy's, limited to `max_backoff`. */
  retry_in_ms?: number | null;
  /** For `fail`; `false`: dead-letter at once. */
  retryable?: boolean | null;
}

/** Request body of `leases:report`: completions, failures and releases in one request. */
export interface ReportLeases {
  /** The outcomes of the leases, at most 1,000; each has its own result. */
  leases: ReportItem[];
  /**
   * The last output of the reported leases, at most 1,000 items. It is stored before the reports, or dropped if it
   * exceeds a rate limit. Send it only if the lease's claim returned `accepts_logs`. Default: `[]`.
   */
  logs?: LogItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** The result of one item in a renew, complete, fail, release or report request. */
export interface ReportResult {
  /** Number of the attempt, from the request. */
  attempt: number;
  /** A cancel was requested: stop if you can. Only with `ok`. */
  cancel_requested?: boolean | null;
  /** Id of the execution, from the request. */
  execution_id: string;
  /** Time left of the lease, after a renewal. */
  expires_in_ms?: number | null;
  /** Fencing token, from the request. */
  fencing_token: number;
  /** Why it is final. */
  final_reason?: FinalReason | null;
  /** Next attempt, for `backing_off` or a delayed release. */
  next_attempt_at?: Instant | null;
  /** What ended the lease. Only with `lease_lost`. */
  reason?: LostReason | null;
  /** Whether this repeats a report that was already accepted. Only with `ok`. */
  replayed?: boolean | null;
  /** State of the execution now. Only with `ok`. */
  state?: ExecutionState | null;
  /** Whether the report or renewal was accepted. */
  status: ReportStatus;
}

/** Response body of renew, complete, fail, release and report requests. */
export interface ReportResults {
  /** An operator is draining this worker: it should stop claiming, finish its work and sign off. */
  drain: boolean;
  /** One result for each item, in request order. */
  results: ReportResult[];
  /** The cluster's time when the response was created. */
  server_time: Instant | null;
}

/** Whether a renewal or report was accepted. */
export type ReportStatus = "ok" | "lease_lost";

/** Request body of `:reschedule`: exactly one of `due_at` and `delay`. */
export interface Reschedule {
  /** From 0s to 3650d. */
  delay?: Span | null;
  /** The new due time. A time in the past makes the execution due at once. */
  due_at?: Instant | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** What an operator asks for a resource at a provider. */
export type ResourceAction = "reconcile" | "repair" | "approve" | "undo" | "abandon" | "pause" | "resume";

/** Whether a resource matches its manifest, and what to do if not. */
export interface ResourceHealth {
  /** What to do; `null`: nothing. */
  action: string | null;
  /** The collection that manages it. */
  collection: string;
  /** How it differs. */
  drift: Drift | null;
  /** Automatic repairs in the last hour. */
  flaps: number;
  /** It was observed within three scan periods. */
  fresh: boolean;
  /**
   * The resource's overall state. Only `in_sync` is healthy. It equals `sync`, unless the job matches its manifest and
   * is `failing`, `not_running` or `paused`.
   */
  health: string;
  /** What was last seen at the provider; `null` for this scheduler's own objects. */
  observed: ReconciliationCheckpoint | null;
  /** Its latest operation. */
  operation: ResourceOperation | null;
  /** Nothing is sent for it until then. */
  paused_until: Instant | null;
  /** Where its manifest wants it. */
  provider: string;
  /** Why the resource is quarantined. No requests are sent for a quarantined resource. */
  quarantine: QuarantineCause | null;
  /** Kind and name, such as `Schedule/billing/close-day`. */
  resource: string;
  /** Why the job is `failing` or `not_running`. It includes the run's error if the token can read payloads. */
  run_problem: string | null;
  /** SHA-256 of the desired state. */
  spec_hash: string;
  /** The overall sync state. */
  sync: SyncState;
  /** Who applied that version. */
  updated: Attribution;
  /** The desired version. */
  version: number;
}

/** What a manifest describes. */
export type ResourceKind = "Tenant" | "Queue" | "Calendar" | "Schedule" | "Policy" | "Provider";

/** The steps that bring one resource to one version. */
export interface ResourceOperation {
  /** Those of its plan, and its own. */
  approvals: Attribution[];
  /** Approvals that it still needs. */
  approvals_missing: number;
  /** Calls made for that step. */
  attempt: number;
  /** What holds it back. */
  blocked: BlockedBy | null;
  /** When it began. */
  created_at: Instant;
  /** Of a move: due times up to this belong to the source, later ones to the target. */
  cut_at: Instant | null;
  /** The execution of its step, in the tenant `sys`. */
  execution_id: string | null;
  /** The provider's last error; `null` also if the token does not see payloads. */
  last_error: string | null;
  /** Whether a request was authorised and its outcome has not been observed yet. */
  may_have_applied: boolean;
  /** Of a move between two outside providers: due times after the cut that passed before the target was enabled. */
  missed: number;
  /** The earliest start of the current step: the end of a hold or a soak period. */
  next_at: Instant | null;
  /** A unique id that is never reused. */
  operation_id: string;
  /** The plan that wrote the version. */
  plan_id: string;
  /** Version of the set of policies by which it was last evaluated. */
  policy_version: number;
  /** The version that was verified before it; 0: none. */
  prior_version: number;
  /** Why it exists. */
  purpose: StepPurpose;
  /** SHA-256 of the call of its step; the first half is the token. */
  request_hash: string;
  /** The id of its resource. */
  resource_id: string;
  /** The version that the operation applies. */
  resource_version: number;
  /** The provider that a move leaves. */
  source: string | null;
  /** The operation's status. */
  status: StepStatus;
  /** The present one, from 1. */
  step: number;
  /** In order. */
  steps: StepKind[];
  /** Whether this is a move that `undo` can reverse. Other operations are reverted with a rollback. */
  undoable: boolean;
}

/** One version of a managed resource. */
export interface ResourceSpec {
  /** The collection that manages it. */
  collection: string;
  /** Its manifest, without defaults. `spec` is `null` for a schedule or a provider if the token does not see payloads. */
  desired_state: Manifest;
  /** The first forced edit of this version; `null`: there was none. */
  drift: Attribution | null;
  /** When this pruned resource will be deleted. */
  held_until: Instant | null;
  /** Hashes that were rolled back; `deleted` for a deletion. */
  pinned: string[];
  /** The plan that wrote this version. */
  plan_id: string;
  /** Version of the set of policies that allowed it. */
  policy_version: number;
  /** Kind and name, such as `Schedule/billing/close-day`. */
  resource: string;
  /** A unique id that is never reused. */
  resource_id: string;
  /** SHA-256 of `desired_state`. */
  spec_hash: string;
  /** Its owner; `null` for queues and policies. */
  tenant: string | null;
  /** Who applied it. */
  updated: Attribution;
  /** The version, from 1. It increases when a plan changes the resource. */
  version: number;
}

/** Response body of `:resume`: what happened to the occurrences during the pause. */
export interface ResumeResult {
  /** Executions created for the pause (with `dry_run`: that would be). */
  caught_up: number;
  /** The schedule as it is now. */
  schedule: Schedule;
  /** Nominal times of the pause recorded as skipped. */
  skipped: number;
}

/** Request body of `:resume` of a schedule. */
export interface ResumeSchedule {
  /** Which occurrences missed during the pause to run. */
  catch_up?: CatchUp | null;
  /** Maximum number of executions created for the pause, 1 to 60; for `catch_up: all`. */
  catch_up_max?: number | null;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** The delay after one failed attempt. */
export interface RetryDelay {
  /** The attempt that failed. */
  attempt: number;
  /** Delay before jitter is applied. */
  delay_ms: number;
  /** Greatest delay that jitter leaves. */
  max_ms: number;
  /** Least delay that jitter leaves. */
  min_ms: number;
  /** Sum of `delay_ms` up to here. */
  total_ms: number;
}

/** Request body of `:retry_now`; optional. */
export interface RetryNow {
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** When and how often a failed attempt is tried again. */
export interface RetryPolicy {
  /** From 0s to 30d. */
  initial_backoff?: Span | null;
  /** Part of the delay that jitter may take off or add: 0 to 1. */
  jitter?: number | null;
  /** Attempts in all, the first one included: 1 to 100,000. */
  max_attempts?: number | null;
  /** From 0s to 30d. */
  max_backoff?: Span | null;
  /** From 1ms to 400d. */
  max_elapsed?: Span | null;
  /** Lease losses in a row that make the execution a dead letter (`poison`): 1 to 1,000. */
  max_lease_losses?: number | null;
  /** Factor by which the delay grows with each attempt: 1 to 100. */
  multiplier?: number | null;
  /** Types of errors that are never retried, at most 64. */
  non_retryable?: string[] | null;
}

/** Request body of `retries:preview`: a policy whose delays are wanted. */
export interface RetryPreview {
  /** How many delays to show, 1 to 1,000. */
  count?: number | null;
  /** The policy whose delays are asked for. Default: `{}`. */
  retry?: RetryPolicy;
}

/** Response body of `retries:preview`: the pause after each failed attempt. */
export interface RetryPreviewResult {
  /** One for each failed attempt, in order; fewer than asked for when attempts run out. */
  delays: RetryDelay[];
  /** The policy with its defaults filled in. */
  retry: RetryPolicy;
}

/** One lease to revoke. */
export interface RevokeItem {
  /** Id of the execution. */
  execution_id: string;
  /** Revoke the lease only if it has this fencing token. With `null`, revoke the execution's current lease. */
  fencing_token?: number | null;
  /** Owner of the execution. */
  tenant?: string | null;
}

/** Request body of `leases:revoke`, with which an operator ends leases. Each counts as a lease loss. */
export interface RevokeLeases {
  /** Leases to revoke, at most 1,000. */
  leases: RevokeItem[];
  /** A reason for the audit log. It is also stored as the error of the attempts that end. */
  reason?: string | null;
}

/** Response body of `leases:revoke`: how many leases it ended. */
export interface RevokeResult {
  /** Leases that were live and have ended. */
  revoked: number;
}

/** A set of permissions. A token can have several roles. */
export type Role = "viewer" | "producer" | "worker" | "operator" | "admin";

/** Where an occurrence on an excluded date moves. */
export type Roll = "next" | "previous";

/** Request body of `:rotate`. */
export interface RotateToken {
  /** From 0s to 30d. */
  keep_old?: Span | null;
}

/** When a schedule fires: exactly one of `at`, `cron`, `every`, `after_end`, `rrule`, `iso8601`. */
export interface Rule {
  /** From 1s to 3650d. */
  after_end?: Span | null;
  /** The first occurrence of `every`; default: the creation instant in whole seconds. */
  anchor?: Instant | null;
  /** Once: an instant (RFC 3339), or a local time (`2026-03-29T02:30:00`) with `time_zone`. */
  at?: string | null;
  /** Names of calendars whose dates are excluded. */
  calendars?: string[] | null;
  /** A cron expression of five, six or seven fields, or an alias such as `@daily`. */
  cron?: string | null;
  /** How two restricted day fields combine; `null`: the rule of the dialect. */
  day_match?: DayMatch | null;
  /** How the cron expression counts and reads its fields. */
  dialect?: Dialect | null;
  /** What happens to a local time that a clock change removes. */
  dst_gap?: DstGap | null;
  /** Which instance fires when a clock change makes a local time occur twice. */
  dst_overlap?: DstOverlap | null;
  /** The latest time of an occurrence (inclusive). */
  end_at?: Instant | null;
  /** From 1s to 3650d. */
  every?: Span | null;
  /** Local dates (`2026-12-24`) without occurrences, at most 1,000. */
  exclude_dates?: string[] | null;
  /** ISO 8601 repeating interval, such as `R5/2026-01-31T09:00:00Z/P1M`. */
  iso8601?: string | null;
  /** From 0s to 7d. */
  jitter?: Span | null;
  /** Maximum number of executions that the rule creates; then the schedule is completed. */
  max_occurrences?: number | null;
  /** Where an occurrence on an excluded date moves; `null`: it is skipped. */
  roll?: Roll | null;
  /** RFC 5545 recurrence text, at most 8,000 bytes. */
  rrule?: string | null;
  /** The earliest time of an occurrence (inclusive). */
  start_at?: Instant | null;
  /** IANA name of the zone in which the rule is read, such as `Europe/Berlin`. */
  time_zone?: string | null;
}

/** The effect of a rule on a plan, most severe first. */
export type RuleEffect = "deny" | "wait" | "approval";

/** How the executions in `after` must end. */
export type RunIf = "succeeded" | "failed" | "ended";

/** The server's evaluation of a scan. */
export interface ScanAnswer {
  /** Whether the scan was complete and advanced the watermark. */
  complete: boolean;
  /** Resources that look changed, and are observed one by one now. */
  suspects: number;
}

/** The result of an execution of kind `sys.scan`: exactly one of `jobs` and `error`. It ends the lease. */
export interface ScanReport {
  /** Why not all could be read. */
  error?: string | null;
  /** Every job of the provider, from all pages. */
  jobs?: ProviderJob[] | null;
  /** The lease of the scan. */
  lease: LeaseRef;
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/**
 * A rule that creates executions. Only `rule` is required in a request. Fields that the server sets (`status`,
 * `incarnation`, `generation`) are ignored in requests, and `revision` is checked if present.
 */
export interface Schedule {
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key?: string | null;
  /** Free text, at most 1 KiB. */
  description?: string | null;
  /** Version of the definition, from 1. Set by the server. */
  generation?: number | null;
  /** An HTTP request that a node sends for each execution, instead of `kind` and `payload`. Omitted in the basic view. */
  http?: HttpCall | null;
  /** Distinguishes the schedule from an earlier schedule with the same name. Set by the server. */
  incarnation?: number | null;
  /** Number of slots of the concurrency key that one lease uses. Default: 1. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have; default: the schedule's id. */
  kind?: string | null;
  /** Labels for filtering the schedule and its executions, at most 32. */
  labels?: Record<string, string> | null;
  /** What to do with occurrences that are late, after an outage for example. */
  misfire?: MisfirePolicy | null;
  /** Notifications about the schedule and its executions. None if empty or omitted. */
  notify?: Notify | null;
  /** What happens when it will never fire again. */
  on_completed?: OnCompleted | null;
  /** What to do when an occurrence comes while an execution is open. */
  overlap?: OverlapPolicy | null;
  /** What to do with a one-time instant in the past. */
  past?: PastPolicy | null;
  /** The schedule pauses itself after this many consecutive executions have failed permanently; `null`: never. */
  pause_after_failures?: number | null;
  /** The payload for the worker, at most 256 KiB. Omitted in the basic view and for HTTP jobs. */
  payload?: Json;
  /** Workers that get its executions first. */
  prefers?: Preference | null;
  /** Priority of its executions, 0 to 9; 9 goes first. */
  priority?: number | null;
  /** The queue for the schedule's executions. A queue is created on first use. */
  queue?: string | null;
  /** Labels that a worker must have to claim the schedule's executions, at most 32. */
  requires?: Record<string, string> | null;
  /** How often and when a failed attempt of its executions is tried again. */
  retry?: RetryPolicy | null;
  /**
   * The schedule's ETag, an opaque value. If a request includes it, the change applies only if the revision still
   * matches.
   */
  revision?: string | null;
  /** When it fires: exactly one kind of rule, and how it is read. */
  rule: Rule;
  /**
   * The schedule's name, unique in the tenant. It must match the name in the path. `POST` generates one if it is
   * omitted.
   */
  schedule_id?: string | null;
  /** Current status, set by the server and ignored in requests. */
  status?: ScheduleStatus | null;
  /** Owner; must equal the one in the path. */
  tenant?: string | null;
  /** How long its executions may take. */
  timeouts?: Timeouts | null;
  /** `basic` means that the payload was omitted, so this object cannot be written back. Read it with `?view=full`. */
  view?: View | null;
}

/**
 * Request body of `schedules:batch`: at most 1,000 schedules, each handled like a separate `PUT`. Each needs a
 * `schedule_id`.
 */
export interface ScheduleBatch {
  /** The schedules, at most 1,000. */
  items: Schedule[];
}

/** Response body of `schedules:batch`; each schedule has a result of its own. */
export interface ScheduleBatchResult {
  /** One for each schedule, in request order. */
  items: ScheduleResult[];
  /**
   * Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
   * write, and only if there are any.
   */
  warnings?: Warning[];
}

/** Settings to apply to each schedule. Omitted fields stay unchanged. */
export interface ScheduleChanges {
  /** 0 to 9; 9 goes first. */
  priority?: number | null;
  /** The new queue. Open executions that are not leased move to it too. */
  queue?: string | null;
  /** Replaces the whole retry policy; omitted fields take their defaults. */
  retry?: RetryPolicy | null;
  /** Replaces all time-outs. */
  timeouts?: Timeouts | null;
}

/** The outcomes of a schedule's executions that were due on one day. */
export interface ScheduleDay {
  /** Executions that a user or the overlap policy cancelled. */
  cancelled: number;
  /** The day in UTC, as `2026-03-29`. */
  date: string;
  /** Executions that were dead-lettered or expired. */
  failed: number;
  /** Executions that succeeded. */
  succeeded: number;
  /** The longest time that an execution waited for its first lease. */
  worst_lateness_ms: number;
}

/** Response body of `schedules/{schedule}/days`. */
export interface ScheduleDays {
  /** The last 35 days, oldest first; the last one is today. */
  days: ScheduleDay[];
}

/** A merge patch of `Schedule`. Omitted fields stay unchanged. */
export interface SchedulePatch {
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key?: string | null;
  /** Free text, at most 1 KiB. */
  description?: string | null;
  /** Version of the definition, from 1. Set by the server. */
  generation?: number | null;
  /** An HTTP request that a node sends for each execution, instead of `kind` and `payload`. Omitted in the basic view. */
  http?: HttpCall | null;
  /** Distinguishes the schedule from an earlier schedule with the same name. Set by the server. */
  incarnation?: number | null;
  /** Number of slots of the concurrency key that one lease uses. Default: 1. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have; default: the schedule's id. */
  kind?: string | null;
  /** Labels for filtering the schedule and its executions, at most 32. */
  labels?: Record<string, string> | null;
  /** What to do with occurrences that are late, after an outage for example. */
  misfire?: MisfirePolicy | null;
  /** Notifications about the schedule and its executions. None if empty or omitted. */
  notify?: Notify | null;
  /** What happens when it will never fire again. */
  on_completed?: OnCompleted | null;
  /** What to do when an occurrence comes while an execution is open. */
  overlap?: OverlapPolicy | null;
  /** What to do with a one-time instant in the past. */
  past?: PastPolicy | null;
  /** The schedule pauses itself after this many consecutive executions have failed permanently; `null`: never. */
  pause_after_failures?: number | null;
  /** The payload for the worker, at most 256 KiB. Omitted in the basic view and for HTTP jobs. */
  payload?: Json;
  /** Workers that get its executions first. */
  prefers?: Preference | null;
  /** Priority of its executions, 0 to 9; 9 goes first. */
  priority?: number | null;
  /** The queue for the schedule's executions. A queue is created on first use. */
  queue?: string | null;
  /** Labels that a worker must have to claim the schedule's executions, at most 32. */
  requires?: Record<string, string> | null;
  /** How often and when a failed attempt of its executions is tried again. */
  retry?: RetryPolicy | null;
  /**
   * The schedule's ETag, an opaque value. If a request includes it, the change applies only if the revision still
   * matches.
   */
  revision?: string | null;
  /** When it fires: exactly one kind of rule, and how it is read. Default: `{}`. */
  rule?: Rule;
  /**
   * The schedule's name, unique in the tenant. It must match the name in the path. `POST` generates one if it is
   * omitted.
   */
  schedule_id?: string | null;
  /** Current status, set by the server and ignored in requests. */
  status?: ScheduleStatus | null;
  /** Owner; must equal the one in the path. */
  tenant?: string | null;
  /** How long its executions may take. */
  timeouts?: Timeouts | null;
  /** `basic` means that the payload was omitted, so this object cannot be written back. Read it with `?view=full`. */
  view?: View | null;
}

/** The result for one schedule in a batch. */
export interface ScheduleResult {
  /** `created`, `updated`, `unchanged`; `null` if rejected. */
  outcome: string | null;
  /** The item's HTTP status, and the error if it was rejected. */
  result: ItemStatus;
  /** Its revision after the write; `null` if rejected. */
  revision: string | null;
  /** Name of the schedule. */
  schedule_id: string | null;
}

/** The state of a schedule. */
export type ScheduleState = "active" | "paused" | "completed";

/** The current status of a schedule. */
export interface ScheduleStatus {
  /** When it was completed. */
  completed_at: Instant | null;
  /** When it was created. */
  created_at: Instant | null;
  /** Executions that the rule created. */
  created_count: number;
  /** Final failures since the last success. */
  failures_in_row: number;
  /** The outcome of the most recently finished execution. */
  last: LastOutcome | null;
  /** The next occurrence; `null`: none is planned. */
  next: NextOccurrence | null;
  /** Open executions by state. */
  open: OpenCounts;
  /** Who paused it, when and why; `null`: it is not paused. */
  paused: Paused | null;
  /** The last ten outcomes, newest first. */
  recent: LastOutcome[];
  /** Whether it fires. */
  state: ScheduleState;
  /** How its executions ended, and how many nominal times were skipped, since its creation. */
  totals: Totals;
  /** The next five occurrences. Present only in the response to a dry run. */
  upcoming?: NextOccurrence[];
  /** Last change of the definition. */
  updated_at: Instant | null;
  /** Warnings about behaviour of the rule that may be unexpected. */
  warnings: Warning[];
}

/** The outcome of a request to a provider. */
export type SendOutcome = "unknown" | "applied" | "rejected" | "throttled" | "superseded";

/** The outcome of one request to a provider. */
export interface SendResult {
  /** The provider's response or error. The audit log stores only its hash. */
  detail?: string | null;
  /** If in doubt, `unknown`. */
  outcome: SendOutcome;
  /** The provider's id of the request. */
  request_id?: string | null;
  /** With `throttled`: how long to pause all requests to the provider, at most an hour. If omitted, only this step waits. */
  retry_after_ms?: number | null;
}

/** The response to a worker's sign-off. */
export interface SignedOff {
  /** Number of leases released. They do not count as attempts. */
  released: number;
  /** Id of the worker. */
  worker_id: string;
}

/** Why a nominal time did not run. */
export type SkipReason = "paused" | "overlap" | "misfire" | "calendar" | "dst_gap" | "quota" | "superseded";

/**
 * A length of time: whole numbers with units w, d, h, m, s, ms (largest first), or ISO 8601 without years and months. A
 * day is 24 hours.
 */
export type Span = string;

/** Where people sign in. */
export interface SsoProvider {
  /**
   * The URL to open in a browser. Append the parameters `state`, `nonce`, `code_challenge` and
   * `code_challenge_method=S256`.
   */
  authorization_url: string;
  /** The URL of the OpenID Connect issuer. */
  issuer: string;
}

/** Request body of `:pause`, `:resume` and `:abort` of an operation; optional. */
export interface SteerOperation {
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** Request body of `:steer` of a resource. */
export interface SteerResource {
  /** What to do. */
  action: ResourceAction | null;
  /** Why, for the audit log. */
  reason?: string | null;
  /** When a `pause` ends. Default: in 24 h. */
  until?: Instant | null;
}

/** What the worker does next. */
export interface StepAnswer {
  /** Make this call once, observe, and report again. `null`: send nothing; the lease is over. */
  send: Mutation | null;
}

/** What one step of an operation does. */
export type StepKind =
  | "put"
  | "disable"
  | "delete"
  | "create_target"
  | "verify_target"
  | "disable_source"
  | "enable_target"
  | "soak"
  | "delete_source";

/** Why an operation exists. */
export type StepPurpose = "apply" | "delete" | "repair" | "move" | "undo";

/** What a worker has just observed: exactly one of `job`, `absent` and `error`. */
export interface StepReport {
  /** The provider says that there is no such job. */
  absent?: boolean | null;
  /** Name and version of the adapter. */
  adapter_version?: string | null;
  /** Why it could not be read. */
  error?: string | null;
  /** The job is there. */
  job?: ProviderJob | null;
  /** The lease of the step. */
  lease: LeaseRef;
  /** In the second report: the outcome of the request that preceded this observation. */
  sent?: SendResult | null;
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** The status of an operation on a resource. */
export type StepStatus = "queued" | "blocked" | "sending" | "unknown" | "succeeded" | "failed" | "cancelled";

/** Request body of `executions:batch`. Each item is accepted or rejected on its own. */
export interface SubmitBatch {
  /**
   * One key or `null` for each item. A key means the same as the `Idempotency-Key` header of a single submission with
   * that item as its body, so an item can be retried alone or in another batch. Do not also send the header.
   */
  idempotency_keys?: (string | null)[] | null;
  /** The submissions, at most 1,000. */
  items: SubmitExecution[];
  /**
   * One W3C trace context or `null` for each item. It replaces the request's `traceparent` header for that item. An
   * invalid one is ignored.
   */
  traceparents?: (string | null)[] | null;
}

/** Response body of `executions:batch`. */
export interface SubmitBatchResult {
  /** One result for each submission, in request order. */
  items: SubmitResult[];
  /**
   * Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the response to a
   * write, and only if there are any.
   */
  warnings?: Warning[];
}

/** A request to create an execution. Only `kind` or `http` is required. */
export interface SubmitExecution {
  /**
   * Ids of executions in the same tenant that must finish first. They must already exist or come earlier in the same
   * batch.
   */
  after?: string[] | null;
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key?: string | null;
  /** From 0s to 3650d. */
  delay?: Span | null;
  /** When the execution is due. Default: now. Cannot be combined with `delay`. */
  due_at?: Instant | null;
  /** The execution's id, unique in the tenant. Generated if omitted. */
  execution_id?: string | null;
  /** An HTTP request for a node to send, instead of `kind` and `payload`. */
  http?: HttpCall | null;
  /** Number of slots of the concurrency key that one lease uses. Default: 1. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have; 1 to 128 characters. */
  kind?: string | null;
  /** Labels for filtering executions, at most 32. */
  labels?: Record<string, string> | null;
  /** Notifications to send when the execution finishes. */
  notify?: Notify | null;
  /** What happens to this execution if `run_if` is not met: `cancel` (default) or `dead_letter`. */
  otherwise?: Otherwise | null;
  /** What to do with a `due_at` in the past. */
  past?: PastPolicy | null;
  /** Given to the worker; at most 256 KiB. */
  payload?: Json;
  /** Workers that get the first chance to claim the execution. */
  prefers?: Preference | null;
  /** 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Name of the queue. A queue is created on first use. */
  queue?: string | null;
  /** Labels that a worker must have to claim the execution, at most 32. */
  requires?: Record<string, string> | null;
  /** How often and when a failed attempt is tried again. */
  retry?: RetryPolicy | null;
  /**
   * How the executions in `after` must finish: all `succeeded` (default), at least one `failed`, or all `ended` in any
   * state.
   */
  run_if?: RunIf | null;
  /** Time limits for the execution. */
  timeouts?: Timeouts | null;
  /** Allows at most one open execution with the same key. */
  unique?: Unique | null;
  /**
   * A request with `basic` here is rejected, because it was copied from a response without the payload. Read with
   * `?view=full` instead.
   */
  view?: View | null;
}

/** The result of one submission in a batch. */
export interface SubmitResult {
  /** The execution's `ETag`. Present together with `execution` or `like_previous`. */
  etag?: string | null;
  /** The response body that the item would have received alone. Present only with `Prefer: return=representation`. */
  execution?: Execution | null;
  /** Id of the new or existing execution; `null` if the item was rejected. */
  execution_id: string | null;
  /**
   * Present and `true` in place of `execution`, only with `Prefer: return=representation; compact`. The execution
   * equals that of the previous item, except for `execution_id` and `revision`, which is `etag` without its quotes.
   */
  like_previous?: boolean | null;
  /** `created`, `existing` or `replaced`; `null` if the item was rejected. */
  outcome: string | null;
  /** Present and `true` if the item's key in `idempotency_keys` was used before, and this is the stored result. */
  replayed?: boolean | null;
  /** The HTTP status that the item would have received alone, and the error if it was rejected. */
  result: ItemStatus;
}

/** Whether a resource matches its manifest. */
export type SyncState =
  | "in_sync"
  | "pending"
  | "deleting"
  | "unknown"
  | "failed"
  | "drifted"
  | "missing"
  | "duplicate"
  | "quarantined"
  | "stale";

/** An isolation and quota boundary. */
export interface Tenant {
  /** Maximum number of concurrent leases; other executions wait. `null`: no limit. */
  max_leased?: number | null;
  /**
   * Maximum number of open executions. At the limit, submissions are rejected and occurrences are skipped. `null`: no
   * limit.
   */
  open_executions_max?: number | null;
  /** Rate limit for granting leases; other executions wait. `null`: no limit. */
  rate?: Rate | null;
  /** How long to keep the tenant's finished executions if their queue sets no retention. */
  retention?: QueueRetention | null;
  /** Opaque; the ETag. Checked in a request if present. */
  revision?: string | null;
  /** Maximum number of schedules; creating more is rejected. `null`: no limit. */
  schedules_max?: number | null;
  /** Current status, set by the server and ignored in requests. */
  status?: TenantStatus | null;
  /** Its name; must equal the one in the path. */
  tenant?: string | null;
  /** The tenant's share of a queue's leases, relative to other tenants' weights: 1 to 10,000. */
  weight?: number | null;
}

/** A tenant's share of a queue. */
export interface TenantStats {
  /** Its open executions in this queue. */
  backlog: Backlog;
  /** Name of the tenant. */
  tenant: string;
  /** Its weight in this queue. */
  weight: number;
}

/** The current status of a tenant. */
export interface TenantStatus {
  /** When the tenant was created. */
  created_at: Instant | null;
  /** The operation that is deleting it; `null`: none is. */
  deletion: string | null;
  /** Who paused it, when and why; `null`: it is not paused. */
  paused: Paused | null;
}

/** A tenant's usage and quotas. */
export interface TenantUsage {
  /** Live leases of its executions. */
  leased: number;
  /** Maximum number of live leases that it may have; `null`: no limit. */
  max_leased: number | null;
  /** Its executions that are not final. */
  open_executions: number;
  /** Maximum number of open executions that it may have; `null`: no limit. */
  open_executions_max: number | null;
  /** Schedules, completed ones too. */
  schedules: number;
  /** Maximum number of schedules that it may have; `null`: no limit. */
  schedules_max: number | null;
  /** Name of the tenant. */
  tenant: string;
}

/** Asks what a policy would have said of the latest plans. */
export interface TestPolicy {
  /** How many plans. Default: 20. */
  last?: number | null;
  /** It is taken as active, whatever its status. Default: `{}`. */
  spec?: PolicySpec;
}

/** What a policy would have said of one plan. */
export interface TestedPlan {
  /** The collection that the plan changes. */
  collection: string;
  /** Findings, most severe first. Empty if the plan would have passed. */
  findings: PolicyFinding[];
  /** Id of the plan. */
  plan_id: string;
}

/** Response body of a test of a policy. */
export interface TestedPlans {
  /** Newest first. */
  plans: TestedPlan[];
}

/**
 * Temporary limits that apply in addition to all others, until they expire or are removed. `{}` removes them and ends
 * any ramp.
 */
export interface Throttle {
  /** Maximum number of concurrent leases (slots, for a key). Not available for a kind. `null`: no limit. */
  max_leased?: number | null;
  /** How many leases may be granted in a span of time. `null`: no limit. */
  rate?: Rate | null;
  /** Current status, set by the server and ignored in requests. */
  status?: ThrottleStatus | null;
  /** When the throttle expires; `null`: never. */
  until?: Instant | null;
}

/** The current status of a throttle. */
export interface ThrottleStatus {
  /** Name of the object; `tenant/key` for a concurrency key. */
  name: string;
  /** When the ramp after a pause is over; `null`: there is none. */
  ramp_ends_at: Instant | null;
  /** What is throttled: `cluster`, `tenant`, `queue`, `kind` or `key`. */
  scope: string;
}

/** Time limits for an execution. The first one reached applies. `null`: no limit. */
export interface Timeouts {
  /** From 1ms to 400d. */
  attempt?: Span | null;
  /** From 1ms to 400d. */
  start?: Span | null;
  /** From 1ms to 400d. */
  total?: Span | null;
}

/** An API token, without its secret. */
export interface Token {
  /**
   * For a token with `tenants`: collections in which it can use plans and drift, by name or by a prefix ending in `*`.
   * `null` means none, or the parent's collections.
   */
  collections?: string[] | null;
  /** When it was created. */
  created_at: Instant | null;
  /** When it ends by itself; `null`: it does not. */
  expires_at: Instant | null;
  /** When it was used last, to the hour; `null`: not yet. */
  last_used_at: Instant | null;
  /** The token that this one was derived from. This token ends when its parent does. */
  parent: string | null;
  /** Whether the token can read payloads, results, progress and errors. */
  payloads: boolean;
  /** External providers that the token can use in those collections, in the same format. */
  providers?: string[] | null;
  /** Queues that the token can access, in the same format as `tenants`; `null` means all. */
  queues: string[] | null;
  /** The token's roles. */
  roles: Role[];
  /** Tenants that the token can access, by name or by a prefix ending in `*`; `null` means all. */
  tenants: string[] | null;
  /** The token's name, which identifies its holder in the audit log. */
  token: string;
}

/** Counts since creation. */
export interface Totals {
  /** Executions that ended `cancelled`. */
  cancelled: number;
  /** Executions that ended `dead_lettered`. */
  dead_lettered: number;
  /** Executions that ended `expired`. */
  expired: number;
  /** Nominal times that did not run, by reason. */
  skipped: Record<string, number>;
  /** Executions that ended `succeeded`. */
  succeeded: number;
}

/** Request body of `:transfer-leadership`: which node shall lead. */
export interface TransferLeadership {
  /** Id of the voter that shall lead; `null`: the most advanced one. */
  to?: number | null;
}

/** Response body of `:transfer-leadership`: who leads now. */
export interface Transferred {
  /** Who leads, as far as the responding node knows. */
  leader: number | null;
  /** Another node leads now. */
  transferred: boolean;
}

/** Response body of `:trigger`: the execution that it created. */
export interface TriggerResult {
  /** The new execution; `null` in a dry run. */
  execution_id: string | null;
}

/** Request body of `:trigger`; optional. */
export interface TriggerSchedule {
  /** Overrides the schedule's overlap policy for this execution. */
  overlap?: Overlap | null;
  /** Overrides the schedule's payload for this execution. */
  payload?: Json;
  /** An optional human-readable reason, at most 1 KiB. */
  reason?: string | null;
}

/** The zone data that the cluster plans with. */
export interface Tzdata {
  /** When the release was activated; `null` if the cluster still uses the release built into the binary. */
  activated_at: Instant | null;
  /** The release built into the responding node's binary. */
  bundled: string;
  /** In a dry run: the schedules whose times would change. */
  moves: Moves | null;
  /** Name of the active release. */
  release: string;
  /** Some schedules may still show times of the former release. */
  replanning: boolean;
  /** How many time zones it has, aliases included. */
  zones: number;
}

/** A key that only one open execution of the tenant may hold. */
export interface Unique {
  /** Any text of 1 to 256 bytes. */
  key: string;
  /** What to do if an open execution already has this key. */
  on_conflict?: OnConflict | null;
}

/** The next occurrence of a schedule. */
export interface Upcoming {
  /** When it fires. */
  next: NextOccurrence;
  /** Queue of its executions. */
  queue: string;
  /** Name of the schedule. */
  schedule_id: string;
  /** Tenant that owns the schedule. */
  tenant: string;
}

/** Response body of `/v1/upcoming`: what comes next. */
export interface UpcomingOccurrences {
  /** By due time, earliest first; one for each schedule. */
  occurrences: Upcoming[];
}

/** How much of an object a response includes. Complete objects have no `view` field. */
export type View = "basic" | "full";

/** Work that waits, with what it waits for. */
export interface WaitingWork {
  /** Whether `count` is a lower bound, because only the front of the queue was examined. */
  at_least: boolean;
  /** Concurrency key that it has. */
  concurrency_key: string | null;
  /** Number of executions in this entry. */
  count: number;
  /** Its id, for one execution. */
  execution_id: string | null;
  /** Name of the handler that it needs. */
  kind: string | null;
  /** Labels that a worker must have to claim the execution. */
  requires: Record<string, string>;
  /** Since when the first of them has been ready. */
  since: Instant | null;
  /** State of the one execution. */
  state: string | null;
  /** Name of the tenant. */
  tenant: string;
  /** What holds it back; `null`: nothing does. */
  waiting_for: ExplainedGate | null;
}

/** A warning about behaviour of a rule that may be unexpected. */
export interface Warning {
  /** The type of the warning, in snake_case. */
  code: string;
  /** A human-readable explanation. */
  detail: string;
}

/** A worker seen since the current leader was elected. */
export interface Worker {
  /** Whether the worker was asked to stop claiming. */
  draining: boolean;
  /** When it first called this leader. */
  first_seen_at: Instant | null;
  /** Kinds of its last claim; `null`: all. */
  kinds: string[] | null;
  /** Labels of its last claim. */
  labels: Record<string, string>;
  /** When it last called. */
  last_seen_at: Instant | null;
  /** Live leases it holds. */
  leased: number;
  /** Number of the worker's claims that are waiting for work. */
  polling: number;
  /** Queues of its last claim; `*`: every queue. */
  queues: string[];
  /** Id that it claims under. */
  worker_id: string;
}

/** An error reported by a worker. Text over 16 KiB is truncated and marked as such. */
export interface WorkerError {
  /** Further details, as JSON. */
  details?: Json;
  /** A human-readable error message. */
  message?: string | null;
  /** What kind of error, at most 128 bytes; compared with `retry.non_retryable`. */
  type?: string | null;
}

/** A clock change of the rule's zone. */
export interface ZoneChange {
  /** First instant of the new offset. */
  at: Instant;
  /** Local time before it. */
  from: string;
  /** Local time after it. */
  to: string;
}

const part = encodeURIComponent;

/** Every call of the API. `Client` sends them. */
export abstract class Calls {
  abstract call<T>(method: string, path: string, parts?: CallParts): Promise<T>;

  /** Lists audit records, newest first. Records are kept for 90 days. */
  listAudit(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      tenant?: string | null;
      object?: string | null;
      id?: string | null;
      since?: string | null;
      until?: string | null;
    } = {},
  ): Promise<Page<AuditRecord>> {
    return this.call("GET", "/v1/audit", { query: options });
  }

  /** Lists the audit log's hash chain with its records, oldest link first. The responding node verifies it. */
  listAuditChain(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<AuditLink>> {
    return this.call("GET", "/v1/audit/chain", { query: options });
  }

  /** Lists the circuit breakers that are not off. */
  listBrakes(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Brake>> {
    return this.call("GET", "/v1/brakes", { query: options });
  }

  /** Shows the cluster's status as the responding node sees it. */
  getCluster(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Cluster> {
    return this.call("GET", "/v1/cluster", { query: options });
  }

  /** Shows the last good scheduled backup, and why the latest attempt failed. */
  getBackupStatus(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<BackupStatus> {
    return this.call("GET", "/v1/cluster/backup/status", { query: options });
  }

  /** Adds an empty node to the cluster, and responds when it has become a voter. */
  addMember(body: AddMember, options: { dry_run?: boolean | null } = {}): Promise<Member> {
    return this.call("POST", "/v1/cluster/members", { body, query: options });
  }

  /** Removes a node, dead or alive; its id is never used again. */
  removeMember(node: string, options: { dry_run?: boolean | null } = {}): Promise<null> {
    return this.call("POST", `/v1/cluster/members/${part(node)}:remove`, { query: options });
  }

  /** Reads the throttle. If none is set, it has no limits. */
  getClusterThrottle(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", "/v1/cluster/throttle", { query: options });
  }

  /** Sets a throttle: extra limits that can expire automatically. `{}` removes them. */
  putClusterThrottle(
    body: Throttle,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Throttle> {
    const { idempotency_key, ...query } = options;
    return this.call("PUT", "/v1/cluster/throttle", { body, query, headers: { "Idempotency-Key": idempotency_key } });
  }

  /** Accepts the leader's current wall clock, and responds when cluster time follows it. */
  acceptClock(options: { dry_run?: boolean | null } = {}): Promise<LeaderClock> {
    return this.call("POST", "/v1/cluster:accept-clock", { query: options });
  }

  /** Pauses the cluster: no schedule fires and no lease is granted until it is resumed. */
  pauseCluster(
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Cluster> {
    const { idempotency_key, ...query } = options;
    return this.call("POST", "/v1/cluster:pause", { body, query, headers: { "Idempotency-Key": idempotency_key } });
  }

  /** Resumes firing schedules and granting leases. */
  resumeCluster(
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Cluster> {
    const { idempotency_key, ...query } = options;
    return this.call("POST", "/v1/cluster:resume", { body, query, headers: { "Idempotency-Key": idempotency_key } });
  }

  /** Takes a snapshot on the responding node and purges its log. */
  takeSnapshot(options: { dry_run?: boolean | null } = {}): Promise<null> {
    return this.call("POST", "/v1/cluster:snapshot", { query: options });
  }

  /** Hands leadership to another voter. */
  transferLeadership(body?: TransferLeadership, options: { dry_run?: boolean | null } = {}): Promise<Transferred> {
    return this.call("POST", "/v1/cluster:transfer-leadership", { body, query: options });
  }

  /**
   * Advances the clock of `serve --dev --clock manual`. Responds when everything that became due has been processed, or
   * after 10 s (50 s with `until_idle`).
   */
  advanceClock(body: AdvanceClock, options: { dry_run?: boolean | null } = {}): Promise<ClockNow> {
    return this.call("POST", "/v1/dev/clock:advance", { body, query: options });
  }

  /** Lists the health of resources. */
  listDrift(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      collection?: string | null;
      provider?: string | null;
      sync?: string | null;
    } = {},
  ): Promise<Page<ResourceHealth>> {
    return this.call("GET", "/v1/drift", { query: options });
  }

  /** Creates a plan that repairs the drifted and failed resources of a collection. Quarantined resources are left out. */
  fixDrift(body: FixDrift, options: { dry_run?: boolean | null; reason?: string | null } = {}): Promise<Plan> {
    return this.call("POST", "/v1/drift:fix", { body, query: options });
  }

  /** Counts drift, operations and plans that wait. */
  getControlSummary(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<ControlSummary> {
    return this.call("GET", "/v1/drift:summary", { query: options });
  }

  /** Reads the next changes, in order, or waits for one. */
  pollEvents(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      after?: string | null;
      tenant?: string | null;
      action?: string | null;
      queue?: string | null;
      kind?: string | null;
      page_size?: number | null;
      wait_ms?: number | null;
    } = {},
  ): Promise<FeedEvents> {
    return this.call("GET", "/v1/events:poll", { query: options });
  }

  /** Whether the change feed is on, and its retention. */
  getFeed(options: { consistency?: "linearizable" | "stale" | null; min_index?: number | null } = {}): Promise<Feed> {
    return this.call("GET", "/v1/feed", { query: options });
  }

  /** Turns the change feed on or off, or sets its retention. */
  putFeed(
    body: Feed,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Feed> {
    const { idempotency_key, ...query } = options;
    return this.call("PUT", "/v1/feed", { body, query, headers: { "Idempotency-Key": idempotency_key } });
  }

  /** Forecasts occurrences per minute. With many schedules, the result is estimated from a sample. */
  getForecast(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      start?: string | null;
      minutes?: number | null;
      tenant?: string | null;
      queue?: string | null;
    } = {},
  ): Promise<Forecast> {
    return this.call("GET", "/v1/forecast", { query: options });
  }

  /** Lists the kinds that are paused, by name. */
  listPausedKinds(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<KindPause>> {
    return this.call("GET", "/v1/kinds", { query: options });
  }

  /** Reads the circuit breaker. If none is set, the mode is `off`. */
  getKindBrake(
    kind: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Brake> {
    return this.call("GET", `/v1/kinds/${part(kind)}/brake`, { query: options });
  }

  /** Sets the circuit breaker; mode `off` removes it. */
  putKindBrake(
    kind: string,
    body: Brake,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Brake> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/kinds/${part(kind)}/brake`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads the throttle. If none is set, it has no limits. */
  getKindThrottle(
    kind: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/kinds/${part(kind)}/throttle`, { query: options });
  }

  /** Sets a throttle: extra limits that can expire automatically. `{}` removes them. */
  putKindThrottle(
    kind: string,
    body: Throttle,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Throttle> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/kinds/${part(kind)}/throttle`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Pauses a kind: none of its executions is leased, in any queue or tenant, until it is resumed. */
  pauseKind(
    kind: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<KindPause> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/kinds/${part(kind)}:pause`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Grants it again. */
  resumeKind(
    kind: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<KindPause> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/kinds/${part(kind)}:resume`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Claims work from several queues, in order of preference. */
  claim(body: Claim, options: { dry_run?: boolean | null } = {}): Promise<ClaimResult> {
    return this.call("POST", "/v1/leases:claim", { body, query: options });
  }

  /** Reports success. */
  completeLeases(body: CompleteLeases, options: { dry_run?: boolean | null } = {}): Promise<ReportResults> {
    return this.call("POST", "/v1/leases:complete", { body, query: options });
  }

  /** Reports failure. */
  failLeases(body: FailLeases, options: { dry_run?: boolean | null } = {}): Promise<ReportResults> {
    return this.call("POST", "/v1/leases:fail", { body, query: options });
  }

  /** Appends output to the logs of running jobs. It does not renew their leases. */
  appendLogs(body: AppendLogs, options: { dry_run?: boolean | null } = {}): Promise<AppendLogsResult> {
    return this.call("POST", "/v1/leases:log", { body, query: options });
  }

  /** Releases leases without using an attempt. */
  releaseLeases(body: ReleaseLeases, options: { dry_run?: boolean | null } = {}): Promise<ReportResults> {
    return this.call("POST", "/v1/leases:release", { body, query: options });
  }

  /** Renews leases. */
  renewLeases(body: RenewLeases, options: { dry_run?: boolean | null } = {}): Promise<ReportResults> {
    return this.call("POST", "/v1/leases:renew", { body, query: options });
  }

  /** Reports completions, failures and releases together. */
  reportLeases(body: ReportLeases, options: { dry_run?: boolean | null } = {}): Promise<ReportResults> {
    return this.call("POST", "/v1/leases:report", { body, query: options });
  }

  /** Revokes leases at an operator's request; each counts as a lease loss. */
  revokeLeases(
    body: RevokeLeases,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<RevokeResult> {
    return this.call("POST", "/v1/leases:revoke", { body, query: options });
  }

  /** Lists all limits and defaults of the API. */
  getLimits(): Promise<Limits> {
    return this.call("GET", "/v1/limits");
  }

  /** Lists operations, newest first. Finished operations are kept for 30 days. */
  listOperations(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      tenant?: string | null;
    } = {},
  ): Promise<Page<Operation>> {
    return this.call("GET", "/v1/operations", { query: options });
  }

  /**
   * Starts a bulk operation that replays, discards, cancels, pauses, resumes, updates or deletes everything that
   * currently matches.
   */
  createOperation(
    body: CreateOperation,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Operation> {
    const { idempotency_key, ...query } = options;
    return this.call("POST", "/v1/operations", { body, query, headers: { "Idempotency-Key": idempotency_key } });
  }

  /** Reads an operation with its progress. */
  getOperation(
    operation: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Operation> {
    return this.call("GET", `/v1/operations/${part(operation)}`, { query: options });
  }

  /** Aborts an operation. Changes already made are not undone. */
  abortOperation(
    operation: string,
    body?: SteerOperation,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Operation> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/operations/${part(operation)}:abort`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Pauses an operation until it is resumed. */
  pauseOperation(
    operation: string,
    body?: SteerOperation,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Operation> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/operations/${part(operation)}:pause`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Resumes an operation where it stopped, with new canaries if it uses them. */
  resumeOperation(
    operation: string,
    body?: SteerOperation,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Operation> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/operations/${part(operation)}:resume`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Shows problems that need attention, most severe first, and the load and lateness of the last hour. */
  getOverview(): Promise<Overview> {
    return this.call("GET", "/v1/overview");
  }

  /** Lists plans, newest first. */
  listPlans(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      collection?: string | null;
    } = {},
  ): Promise<Page<Plan>> {
    return this.call("GET", "/v1/plans", { query: options });
  }

  /** Plans the changes that make a collection match its manifests, and checks them against policies. */
  createPlan(body: CreatePlan, options: { dry_run?: boolean | null; reason?: string | null } = {}): Promise<Plan> {
    return this.call("POST", "/v1/plans", { body, query: options });
  }

  /** Reads a plan by its id or hash. */
  getPlan(
    plan: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Plan> {
    return this.call("GET", `/v1/plans/${part(plan)}`, { query: options });
  }

  /** Lists the changes of a plan, in the order in which they are applied. */
  listPlanChanges(
    plan: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<PlanChange>> {
    return this.call("GET", `/v1/plans/${part(plan)}/changes`, { query: options });
  }

  /** Applies changes for up to five seconds. Repeat the request while the status is `applying`. */
  applyPlan(
    plan: string,
    body: PlanDecision,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<Plan> {
    return this.call("POST", `/v1/plans/${part(plan)}:apply`, { body, query: options });
  }

  /** Adds the caller's approval of the plan's hash. */
  approvePlan(
    plan: string,
    body: PlanDecision,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<Plan> {
    return this.call("POST", `/v1/plans/${part(plan)}:approve`, { body, query: options });
  }

  /** Rejects a plan until it is reopened, also if its changes are planned again. Changes already applied are not undone. */
  rejectPlan(
    plan: string,
    body: PlanDecision,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<Plan> {
    return this.call("POST", `/v1/plans/${part(plan)}:reject`, { body, query: options });
  }

  /** Lifts the rejection of a plan, or lets a plan continue that a failed wave has stopped. */
  reopenPlan(
    plan: string,
    body: PlanDecision,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<Plan> {
    return this.call("POST", `/v1/plans/${part(plan)}:reopen`, { body, query: options });
  }

  /** Creates a plan that restores earlier versions and pins the versions that it replaces. */
  createRollback(
    body: CreateRollback,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<Plan> {
    return this.call("POST", "/v1/plans:rollback", { body, query: options });
  }

  /** Lists policies, with versions that take effect later. */
  listPolicies(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<PolicyVersion>> {
    return this.call("GET", "/v1/policies", { query: options });
  }

  /** Tests a policy against the latest plans, without storing anything. */
  testPolicy(
    body: TestPolicy,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<TestedPlans> {
    return this.call("POST", "/v1/policies:test", { body, query: options });
  }

  /** Lists providers. */
  listProviders(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<ProviderInstance>> {
    return this.call("GET", "/v1/providers", { query: options });
  }

  /** Lists the jobs without a manifest that the last complete scan found. */
  listUnmanagedJobs(
    provider: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<ProviderJob>> {
    return this.call("GET", `/v1/providers/${part(provider)}/unmanaged`, { query: options });
  }

  /** Lists queues by name. */
  listQueues(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Queue>> {
    return this.call("GET", "/v1/queues", { query: options });
  }

  /** Deletes a queue that has no open executions and that no schedule uses. */
  deleteQueue(
    queue: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<null> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "DELETE",
      `/v1/queues/${part(queue)}`,
      { query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Reads a queue. */
  getQueue(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Queue> {
    return this.call("GET", `/v1/queues/${part(queue)}`, { query: options });
  }

  /** Creates or replaces a queue; equal content changes nothing. */
  putQueue(
    queue: string,
    body: Queue,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
      if_none_match?: string;
    } = {},
  ): Promise<Queue> {
    const { idempotency_key, if_match, if_none_match, ...query } = options;
    return this.call(
      "PUT",
      `/v1/queues/${part(queue)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match } },
    );
  }

  /** Reads the circuit breaker. If none is set, the mode is `off`. */
  getQueueBrake(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Brake> {
    return this.call("GET", `/v1/queues/${part(queue)}/brake`, { query: options });
  }

  /** Sets the circuit breaker; mode `off` removes it. */
  putQueueBrake(
    queue: string,
    body: Brake,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Brake> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/queues/${part(queue)}/brake`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Limits the number of dead letters in a queue; `{}` removes the limit. The queue's stats show it. */
  putDeadLetterLimit(
    queue: string,
    body: DeadLetterLimit,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<DeadLetterLimit> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/queues/${part(queue)}/dead-letter-limit`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Claims work from one queue, waiting for it if necessary. */
  claimFromQueue(queue: string, body: Claim, options: { dry_run?: boolean | null } = {}): Promise<ClaimResult> {
    return this.call("POST", `/v1/queues/${part(queue)}/leases:claim`, { body, query: options });
  }

  /** Reads how much of each attempt's log a queue keeps. */
  getLogLimit(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<LogLimit> {
    return this.call("GET", `/v1/queues/${part(queue)}/log-limit`, { query: options });
  }

  /** Sets how much of each attempt's log a queue keeps; `{}` restores the default. */
  putLogLimit(
    queue: string,
    body: LogLimit,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<LogLimit> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/queues/${part(queue)}/log-limit`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads the notification settings of a queue. */
  getQueueNotify(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Notify> {
    return this.call("GET", `/v1/queues/${part(queue)}/notify`, { query: options });
  }

  /** Names the channels that hear about all jobs in a queue; `{}` removes them. Each job uses its own tenant's channels. */
  putQueueNotify(
    queue: string,
    body: Notify,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Notify> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/queues/${part(queue)}/notify`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Used by a provider's worker to report all of the provider's jobs. */
  reportScan(queue: string, body: ScanReport, options: { dry_run?: boolean | null } = {}): Promise<ScanAnswer> {
    return this.call("POST", `/v1/queues/${part(queue)}/scans:report`, { body, query: options });
  }

  /** Used by a provider's worker to report that jobs have changed. Starts a scan, unless one is already waiting. */
  requestScan(queue: string, options: { dry_run?: boolean | null } = {}): Promise<null> {
    return this.call("POST", `/v1/queues/${part(queue)}/scans:request`, { query: options });
  }

  /** Shows a queue's depth by state and tenant, and its oldest due time. */
  queueStats(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<QueueStats> {
    return this.call("GET", `/v1/queues/${part(queue)}/stats`, { query: options });
  }

  /** Used by a provider's worker to report an observation and ask whether to send a change. */
  reportStep(queue: string, body: StepReport, options: { dry_run?: boolean | null } = {}): Promise<StepAnswer> {
    return this.call("POST", `/v1/queues/${part(queue)}/steps:report`, { body, query: options });
  }

  /** Reads the throttle. If none is set, it has no limits. */
  getQueueThrottle(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/queues/${part(queue)}/throttle`, { query: options });
  }

  /** Sets a throttle: extra limits that can expire automatically. `{}` removes them. */
  putQueueThrottle(
    queue: string,
    body: Throttle,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Throttle> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/queues/${part(queue)}/throttle`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Explains what a queue's ready executions are waiting for, grouped by their requirements. */
  explainQueue(queue: string): Promise<Explanation> {
    return this.call("GET", `/v1/queues/${part(queue)}:explain`);
  }

  /** Pauses a queue: none of its executions is leased until it is resumed. */
  pauseQueue(
    queue: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Queue> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/queues/${part(queue)}:pause`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Resumes a paused queue. */
  resumeQueue(
    queue: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Queue> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/queues/${part(queue)}:resume`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Lists the resources that manifests manage, by kind and name. */
  listResources(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      collection?: string | null;
    } = {},
  ): Promise<Page<ResourceSpec>> {
    return this.call("GET", "/v1/resources", { query: options });
  }

  /** Reads a managed resource, such as `Queue%2Fmail`. */
  getResource(
    resource: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<ResourceSpec> {
    return this.call("GET", `/v1/resources/${part(resource)}`, { query: options });
  }

  /** Shows whether a resource matches its manifest. */
  getResourceHealth(
    resource: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<ResourceHealth> {
    return this.call("GET", `/v1/resources/${part(resource)}/health`, { query: options });
  }

  /** Lists the kept versions of a resource, newest first, also after it was deleted. */
  listResourceVersions(
    resource: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<ResourceSpec>> {
    return this.call("GET", `/v1/resources/${part(resource)}/history`, { query: options });
  }

  /** Lists the latest operations of a schedule at a provider, newest first. */
  listResourceOperations(
    resource: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<OperationRecord>> {
    return this.call("GET", `/v1/resources/${part(resource)}/operations`, { query: options });
  }

  /** Creates a plan that makes the job's current state at its provider the desired state. */
  acceptDrift(resource: string, options: { dry_run?: boolean | null; reason?: string | null } = {}): Promise<Plan> {
    return this.call("POST", `/v1/resources/${part(resource)}:accept`, { query: options });
  }

  /** Observes, repairs or pauses a schedule at a provider, or decides on its operation. */
  steerResource(
    resource: string,
    body: SteerResource,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<ResourceHealth> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/resources/${part(resource)}:steer`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Previews the delays of a retry policy. */
  previewRetries(body: RetryPreview): Promise<RetryPreviewResult> {
    return this.call("POST", "/v1/retries:preview", { body });
  }

  /** Previews a rule without storing it. */
  previewSchedule(body: Preview): Promise<PreviewResult> {
    return this.call("POST", "/v1/schedules:preview", { body });
  }

  /** Shows where people sign in with OpenID Connect. */
  getSso(): Promise<SsoProvider> {
    return this.call("GET", "/v1/sso");
  }

  /** Exchanges a JWT from a trusted issuer, such as a CI system or Kubernetes, for a short-lived token. */
  exchangeJwt(body: ExchangeJwt, options: { dry_run?: boolean | null } = {}): Promise<NewToken> {
    return this.call("POST", "/v1/sso:exchange", { body, query: options });
  }

  /**
   * Finishes a person's sign-in: redeems an authorization code for a short-lived token. It has no dry run, because a
   * code works only once.
   */
  redeemCode(body: RedeemCode): Promise<NewToken> {
    return this.call("POST", "/v1/sso:redeem", { body });
  }

  /** Lists tenants by name. */
  listTenants(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Tenant>> {
    return this.call("GET", "/v1/tenants", { query: options });
  }

  /**
   * Pauses and closes a tenant now, and deletes all its data after a hold period. Abort the operation to keep the
   * tenant.
   */
  deleteTenant(
    tenant: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      hold?: string | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<Operation> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "DELETE",
      `/v1/tenants/${part(tenant)}`,
      { query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Reads a tenant. */
  getTenant(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Tenant> {
    return this.call("GET", `/v1/tenants/${part(tenant)}`, { query: options });
  }

  /** Creates or replaces a tenant; equal content changes nothing. */
  putTenant(
    tenant: string,
    body: Tenant,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
      if_none_match?: string;
    } = {},
  ): Promise<Tenant> {
    const { idempotency_key, if_match, if_none_match, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match } },
    );
  }

  /** Lists calendars by name. */
  listCalendars(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Calendar>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/calendars`, { query: options });
  }

  /** Deletes a calendar that no schedule uses. */
  deleteCalendar(
    tenant: string,
    calendar: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<null> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "DELETE",
      `/v1/tenants/${part(tenant)}/calendars/${part(calendar)}`,
      { query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Reads a calendar. */
  getCalendar(
    tenant: string,
    calendar: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Calendar> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/calendars/${part(calendar)}`, { query: options });
  }

  /**
   * Creates or replaces a calendar, and recomputes the times of the schedules that use it. A dry run lists the times
   * that would change.
   */
  putCalendar(
    tenant: string,
    calendar: string,
    body: Calendar,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      cursor?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
      if_none_match?: string;
    } = {},
  ): Promise<Calendar> {
    const { idempotency_key, if_match, if_none_match, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/calendars/${part(calendar)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match } },
    );
  }

  /** Lists a calendar's last ten definitions, newest first. */
  listCalendarGenerations(
    tenant: string,
    calendar: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Calendar>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/calendars/${part(calendar)}/generations`, { query: options });
  }

  /** Lists channels by name. */
  listChannels(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Channel>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/channels`, { query: options });
  }

  /** Deletes a channel. Jobs that still name it notify only their other channels. */
  deleteChannel(
    tenant: string,
    channel: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<null> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "DELETE",
      `/v1/tenants/${part(tenant)}/channels/${part(channel)}`,
      { query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Reads a channel, and whether it delivers. */
  getChannel(
    tenant: string,
    channel: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Channel> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/channels/${part(channel)}`, { query: options });
  }

  /** Creates or replaces a channel for notifications. */
  putChannel(
    tenant: string,
    channel: string,
    body: Channel,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
      if_none_match?: string;
    } = {},
  ): Promise<Channel> {
    const { idempotency_key, if_match, if_none_match, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/channels/${part(channel)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match } },
    );
  }

  /** Sends a test message and waits for the result. A dry run sends nothing. */
  testChannel(
    tenant: string,
    channel: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<ChannelTest> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/channels/${part(channel)}:test`,
      { query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Lists dead letters. */
  listDeadLetters(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      view?: "basic" | "full" | null;
      schedule?: string | null;
      queue?: string | null;
      kind?: string | null;
      label?: string | null;
      group?: string | null;
      operation?: string | null;
      due_from?: string | null;
      due_to?: string | null;
      finished_from?: string | null;
      finished_to?: string | null;
      prefix?: string | null;
      contains?: string | null;
    } = {},
  ): Promise<Page<Execution>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/dead-letters`, { query: options });
  }

  /** Groups dead letters by error, with each group's count and earliest failure. */
  groupDeadLetters(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<DeadLetterGroups> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/dead-letters/groups`, { query: options });
  }

  /** Deletes dead letters: up to 1,000 by id, or all that match. */
  discardDeadLetters(
    tenant: string,
    body: DeadLetterChoice,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<DeadLetterResults> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/dead-letters:discard`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Replays dead letters: up to 1,000 by id, or all that match a filter. */
  replayDeadLetters(
    tenant: string,
    body: DeadLetterChoice,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<DeadLetterResults> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/dead-letters:replay`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Lists executions. */
  listExecutions(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      view?: "basic" | "full" | null;
      schedule?: string | null;
      queue?: string | null;
      kind?: string | null;
      label?: string | null;
      group?: string | null;
      operation?: string | null;
      due_from?: string | null;
      due_to?: string | null;
      finished_from?: string | null;
      finished_to?: string | null;
      prefix?: string | null;
      contains?: string | null;
      state?: string | null;
    } = {},
  ): Promise<Page<Execution>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/executions`, { query: options });
  }

  /** Submits work, to run now or later. */
  submitExecution(
    tenant: string,
    body: SubmitExecution,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      keep_latest?: boolean | null;
      idempotency_key?: string;
      prefer?: string;
    } = {},
  ): Promise<Execution> {
    const { idempotency_key, prefer, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "Prefer": prefer } },
    );
  }

  /** Deletes a final execution from history. */
  deleteExecution(
    tenant: string,
    execution: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<null> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "DELETE",
      `/v1/tenants/${part(tenant)}/executions/${part(execution)}`,
      { query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads an execution with its attempts, or waits for its result. */
  getExecution(
    tenant: string,
    execution: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      wait_ms?: number | null;
      view?: "basic" | "full" | null;
    } = {},
  ): Promise<Execution> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/executions/${part(execution)}`, { query: options });
  }

  /** Reads a page of an execution's log, or waits for more. The token must be able to see payloads. */
  getExecutionLogs(
    tenant: string,
    execution: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      attempt?: string | null;
      cursor?: string | null;
      tail_bytes?: number | null;
      wait_ms?: number | null;
    } = {},
  ): Promise<LogPage> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/executions/${part(execution)}/logs`, { query: options });
  }

  /** Cancels an execution, or asks its worker to stop. */
  cancelExecution(
    tenant: string,
    execution: string,
    body?: Cancel,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<CancelResult> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions/${part(execution)}:cancel`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Explains what an execution is waiting for: each pause or limit that blocks it, who set it, and when it ends. */
  explainExecution(tenant: string, execution: string): Promise<Explanation> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/executions/${part(execution)}:explain`);
  }

  /**
   * Runs a dead letter again, as a new execution with the same payload and settings. With `force`, it runs any finished
   * execution again.
   */
  replayExecution(
    tenant: string,
    execution: string,
    body?: Replay,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Execution> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions/${part(execution)}:replay`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Moves the due time of an execution, or its next attempt. */
  rescheduleExecution(
    tenant: string,
    execution: string,
    body: Reschedule,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<Execution> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions/${part(execution)}:reschedule`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Ends a backoff or delay early. An execution that is already ready or running is unchanged. */
  retryExecutionNow(
    tenant: string,
    execution: string,
    body?: RetryNow,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<Execution> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions/${part(execution)}:retry_now`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Submits up to 1,000 executions. Each is accepted or rejected on its own. */
  submitExecutions(
    tenant: string,
    body: SubmitBatch,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      keep_latest?: boolean | null;
      idempotency_key?: string;
      prefer?: string;
    } = {},
  ): Promise<SubmitBatchResult> {
    const { idempotency_key, prefer, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions:batch`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "Prefer": prefer } },
    );
  }

  /** Shows the labels that a tenant indexes. */
  getIndexedLabels(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<IndexedLabels> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/indexed-labels`, { query: options });
  }

  /** Sets the labels that are indexed for fast searches. Existing executions are indexed in the background. */
  putIndexedLabels(
    tenant: string,
    body: IndexedLabels,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<IndexedLabels> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/indexed-labels`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Lists the keys that have limits or are paused, by name. */
  listKeys(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<KeyLimits>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/keys`, { query: options });
  }

  /** Limits and usage of a concurrency key. */
  getKey(
    tenant: string,
    key: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<KeyLimits> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/keys/${part(key)}`, { query: options });
  }

  /** Sets the limits of a concurrency key, over all queues of the tenant. */
  putKey(
    tenant: string,
    key: string,
    body: KeyLimits,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<KeyLimits> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/keys/${part(key)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads the circuit breaker. If none is set, the mode is `off`. */
  getKeyBrake(
    tenant: string,
    key: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Brake> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/keys/${part(key)}/brake`, { query: options });
  }

  /** Sets the circuit breaker; mode `off` removes it. */
  putKeyBrake(
    tenant: string,
    key: string,
    body: Brake,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Brake> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/keys/${part(key)}/brake`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads the throttle. If none is set, it has no limits. */
  getKeyThrottle(
    tenant: string,
    key: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/keys/${part(key)}/throttle`, { query: options });
  }

  /** Sets a throttle: extra limits that can expire automatically. `{}` removes them. */
  putKeyThrottle(
    tenant: string,
    key: string,
    body: Throttle,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Throttle> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/keys/${part(key)}/throttle`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Pauses a concurrency key: none of its executions is leased, in any queue, until it is resumed. */
  pauseKey(
    tenant: string,
    key: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<KeyLimits> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/keys/${part(key)}:pause`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Grants it again. */
  resumeKey(
    tenant: string,
    key: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<KeyLimits> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/keys/${part(key)}:resume`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads the notification settings of a tenant. */
  getTenantNotify(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Notify> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/notify`, { query: options });
  }

  /** Names the channels that hear about all jobs of a tenant; `{}` removes them. */
  putTenantNotify(
    tenant: string,
    body: Notify,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      force?: boolean | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Notify> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/notify`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Lists schedules by name. */
  listSchedules(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      view?: "basic" | "full" | null;
      state?: string | null;
      calendar?: string | null;
      prefix?: string | null;
      contains?: string | null;
      queue?: string | null;
      kind?: string | null;
      label?: string | null;
      last_outcome?: string | null;
    } = {},
  ): Promise<Page<Schedule>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules`, { query: options });
  }

  /** Creates a schedule. Its name is generated if omitted. */
  createSchedule(
    tenant: string,
    body: Schedule,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Schedule> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/schedules`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Deletes a schedule; its open executions stay unless `cancel_open` is given. */
  deleteSchedule(
    tenant: string,
    schedule: string,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      cancel_open?: "request" | "now" | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<null> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "DELETE",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}`,
      { query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Reads a schedule. */
  getSchedule(
    tenant: string,
    schedule: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Schedule> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}`, { query: options });
  }

  /** Updates a schedule with a JSON merge patch (RFC 7396) of its GET representation. */
  patchSchedule(
    tenant: string,
    schedule: string,
    body: SchedulePatch,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      pending?: "keep" | "drop" | null;
      payload?: "merge" | "replace" | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<Schedule> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "PATCH",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Creates or replaces a schedule; equal content changes nothing. */
  putSchedule(
    tenant: string,
    schedule: string,
    body: Schedule,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      pending?: "keep" | "drop" | null;
      force?: boolean | null;
      idempotency_key?: string;
      if_match?: string;
      if_none_match?: string;
    } = {},
  ): Promise<Schedule> {
    const { idempotency_key, if_match, if_none_match, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match, "If-None-Match": if_none_match } },
    );
  }

  /** Counts a schedule's execution outcomes for each of the last 35 days. */
  scheduleDays(
    tenant: string,
    schedule: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<ScheduleDays> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}/days`, { query: options });
  }

  /** Lists a schedule's current definition and the 99 before it, newest first. */
  listGenerations(
    tenant: string,
    schedule: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
      view?: "basic" | "full" | null;
    } = {},
  ): Promise<Page<Generation>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}/generations`, { query: options });
  }

  /** The next occurrences of a schedule as it is defined now. */
  nextOccurrences(
    tenant: string,
    schedule: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      count?: number | null;
    } = {},
  ): Promise<NextOccurrences> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}/next`, { query: options });
  }

  /** Lists a schedule's history: the outcome of each occurrence, newest first. */
  listOccurrences(
    tenant: string,
    schedule: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<OccurrenceRecord>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}/occurrences`, { query: options });
  }

  /** Starts a backfill operation that runs the occurrences of a past time range. */
  backfillSchedule(
    tenant: string,
    schedule: string,
    body: Backfill,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      skip_succeeded?: boolean | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Operation> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}:backfill`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /**
   * Explains whether a schedule fires, what will block its next occurrence, and what its open executions are waiting
   * for.
   */
  explainSchedule(tenant: string, schedule: string): Promise<Explanation> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}:explain`);
  }

  /** Pauses a schedule until it is resumed. */
  pauseSchedule(
    tenant: string,
    schedule: string,
    body?: PauseSchedule,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<Schedule> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}:pause`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Resumes a schedule. Occurrences missed during the pause run only if requested. */
  resumeSchedule(
    tenant: string,
    schedule: string,
    body?: ResumeSchedule,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
      if_match?: string;
    } = {},
  ): Promise<ResumeResult> {
    const { idempotency_key, if_match, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}:resume`,
      { body, query, headers: { "Idempotency-Key": idempotency_key, "If-Match": if_match } },
    );
  }

  /** Runs a schedule now, in addition to its regular occurrences. */
  triggerSchedule(
    tenant: string,
    schedule: string,
    body?: TriggerSchedule,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<TriggerResult> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}:trigger`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Creates or replaces up to 1,000 schedules. Each is accepted or rejected on its own. */
  putSchedules(
    tenant: string,
    body: ScheduleBatch,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<ScheduleBatchResult> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/schedules:batch`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Reads the throttle. If none is set, it has no limits. */
  getTenantThrottle(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/throttle`, { query: options });
  }

  /** Sets a throttle: extra limits that can expire automatically. `{}` removes them. */
  putTenantThrottle(
    tenant: string,
    body: Throttle,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Throttle> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "PUT",
      `/v1/tenants/${part(tenant)}/throttle`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Shows a tenant's usage and quotas. */
  tenantUsage(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<TenantUsage> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/usage`, { query: options });
  }

  /** Pauses a tenant: its schedules do not fire and its executions are not leased until it is resumed. */
  pauseTenant(
    tenant: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Tenant> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}:pause`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Resumes firing schedules and granting leases. */
  resumeTenant(
    tenant: string,
    body?: Pause,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Tenant> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}:resume`,
      { body, query, headers: { "Idempotency-Key": idempotency_key } },
    );
  }

  /** Lists the throttles and ramps that have not ended. */
  listThrottles(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Throttle>> {
    return this.call("GET", "/v1/throttles", { query: options });
  }

  /** Lists tokens by name. */
  listTokens(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      page_size?: number | null;
      cursor?: string | null;
    } = {},
  ): Promise<Page<Token>> {
    return this.call("GET", "/v1/tokens", { query: options });
  }

  /** Creates a token. */
  createToken(
    body: CreateToken,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<NewToken> {
    return this.call("POST", "/v1/tokens", { body, query: options });
  }

  /**
   * Revokes a token and the tokens derived from it, at once. Any caller can revoke their own token and those derived
   * from it.
   */
  revokeToken(token: string, options: { dry_run?: boolean | null; reason?: string | null } = {}): Promise<null> {
    return this.call("DELETE", `/v1/tokens/${part(token)}`, { query: options });
  }

  /** Replaces a token's secret. The old secret, and the tokens minted with it, expire after `keep_old`. */
  rotateToken(
    token: string,
    body?: RotateToken,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<NewToken> {
    return this.call("POST", `/v1/tokens/${part(token)}:rotate`, { body, query: options });
  }

  /** Creates a token derived from the caller's token. It has at most the same permissions and ends when its parent does. */
  mintToken(body?: CreateToken, options: { dry_run?: boolean | null; reason?: string | null } = {}): Promise<NewToken> {
    return this.call("POST", "/v1/tokens:mint", { body, query: options });
  }

  /** The token that the caller sent. */
  getOwnToken(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Token> {
    return this.call("GET", "/v1/tokens:self", { query: options });
  }

  /** Shows which time zone data is active. */
  getTzdata(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Tzdata> {
    return this.call("GET", "/v1/tzdata", { query: options });
  }

  /**
   * Activates time zone data on all nodes, and recomputes the times of schedules. A dry run lists the times that would
   * change.
   */
  putTzdata(
    body: PutTzdata,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      cursor?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<Tzdata> {
    const { idempotency_key, ...query } = options;
    return this.call("PUT", "/v1/tzdata", { body, query, headers: { "Idempotency-Key": idempotency_key } });
  }

  /** Lists upcoming occurrences, by time. */
  listUpcoming(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      count?: number | null;
      tenant?: string | null;
    } = {},
  ): Promise<UpcomingOccurrences> {
    return this.call("GET", "/v1/upcoming", { query: options });
  }

  /** Lists the workers seen since the current leader was elected, by id. */
  listWorkers(options: { page_size?: number | null; cursor?: string | null } = {}): Promise<Page<Worker>> {
    return this.call("GET", "/v1/workers", { query: options });
  }

  /** Signs a worker off: ends its polls and releases its leases without using an attempt. */
  signOffWorker(worker: string, options: { dry_run?: boolean | null } = {}): Promise<SignedOff> {
    return this.call("DELETE", `/v1/workers/${part(worker)}`, { query: options });
  }

  /** Drains a worker: asks it to stop claiming work. */
  drainWorker(worker: string, options: { dry_run?: boolean | null } = {}): Promise<Worker> {
    return this.call("POST", `/v1/workers/${part(worker)}:drain`, { query: options });
  }
}
