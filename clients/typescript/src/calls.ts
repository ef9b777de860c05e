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
  /** Half of those started were at most so late; rounded up by less than an eighth. */
  lateness_p50_ms: number;
  /** The same for 99 of 100. */
  lateness_p99_ms: number;
  /** Occurrences that did not run. */
  skipped: number;
  /** Executions that got their first lease. */
  started: number;
  /** Executions that ended well. */
  succeeded: number;
}

/** Body of `POST /v1/cluster/members`: an empty node joins. */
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

/** Body of `POST /v1/dev/clock:advance`. */
export interface AdvanceClock {
  /** How far to move the clock, at most 400 days. From 1ms to 400d. */
  by: Span;
  /**
   * `false` (default): at once, which is like an outage of that length. `true`: from one due time to the next, as time
   * passes; at each the clock stands still until no worker has anything left to do. Workers that are silent for the
   * length of a lease, in real time, are not waited for; one call waits 50 s at most.
   */
  until_idle?: boolean | null;
}

/** Who has to approve a plan. */
export interface Approvers {
  /** The plan's author may be one of them. */
  allow_author?: boolean | null;
  /** How many of them; left out: 1. */
  count?: number | null;
  /** From 1m to 7d. */
  expires_after?: Span | null;
  /** Globs of names of tokens; left out: every operator and admin. A minted token counts as the one that minted it. */
  group?: string[] | null;
  /** Ask them only for plans over `max_changes`, `max_deletes` or `max_percent`, which are then not denied. */
  only_over_limits?: boolean | null;
}

/** One try under one lease. */
export interface Attempt {
  /** Number of the attempt, from 1; a lease that spends none repeats it. */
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
  /** The error was cut or left out for its size. */
  truncated: boolean;
  /** Id of the worker that had it. */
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
  /** When. */
  at: Instant;
  /** Name of their token. */
  by: string;
  /** Why, in their words. */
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
  /** What the answering node finds wrong here; `null`: nothing. */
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

/** Body of `:backfill`: runs the nominal times of a schedule from `from` to before `to`, whether they ran or not. */
export interface Backfill {
  /** Executions that are made first. It goes on when each of them has been tried. */
  canary?: number | null;
  /** The first nominal time at the earliest. */
  from: Instant;
  /** It pauses itself when more of its executions than this fail at their first attempt, in percent; 100: never. */
  max_failed?: number | null;
  /** Instead of the schedule's overlap policy. With `allow` they run side by side, with any other one after the other. */
  overlap?: Overlap | null;
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Most executions created in a second. */
  rate?: number | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
  /** All nominal times are before it; not in the future. */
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
   * Executions that are due and wait for a worker, or for a pause, a rate or a limit of their queue or tenant to let
   * them go.
   */
  ready: number;
  /** Executions that are due later. */
  waiting: number;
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

/** A circuit breaker: while most attempts fail, it lets only single probes through, and the rest waits. */
export interface Brake {
  /** It engages when more of the latest attempts than this have failed, in percent. */
  max_failed?: number | null;
  /** `automatic`: by outcomes; `manual`: engaged until the mode is changed; `off`: there is none. */
  mode?: BrakeMode | null;
  /** Who is told of `brake_engaged` and `brake_released`. */
  notify?: Notify | null;
  /** From 1s to 1h. */
  probe_every?: Span | null;
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Set by the server; ignored in requests. */
  status?: BrakeStatus | null;
  /** How many of the latest attempts count. */
  window?: number | null;
}

/** Who engages and releases a brake. */
export type BrakeMode = "automatic" | "manual" | "off";

/** How much a brake lets through. */
export type BrakeState = "released" | "engaged" | "opening";

/** Where a brake stands. */
export interface BrakeStatus {
  /** Failures among the latest attempts; counted anew when it begins to open. */
  failed: number;
  /** Which one; of a key `tenant/key`. */
  name: string;
  /** Leases that it allows now; `null`: all. */
  rate: Rate | null;
  /** What it watches: `queue`, `kind` or `key`. */
  scope: string;
  /** When it last engaged; `null`: it is released. */
  since: Instant | null;
  /** How much it lets through. */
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

/** Who uses a calendar, and whether they follow its latest change. */
export interface CalendarStatus {
  /** In a dry run: what the change would move. */
  moves: Moves | null;
  /** Some of them may still show times of an earlier definition. */
  replanning: boolean;
  /** How many schedules name the calendar now. */
  schedules: number;
  /** When this definition was written. */
  updated_at: Instant;
}

/** Body of `:cancel`; may be left out. */
export interface Cancel {
  /** What happens to an execution that is leased. */
  mode?: CancelMode | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
}

/** How a leased execution is cancelled. */
export type CancelMode = "request" | "now";

/** A request to cancel, on record. */
export interface CancelRequested {
  /** When somebody asked. */
  at: Instant;
  /** Who asked: a name, or `anonymous`. */
  by: string;
  /** Why, in their words. */
  reason: string | null;
}

/** Answer of `:cancel`: what it did. */
export interface CancelResult {
  /** Id of the execution. */
  execution_id: string;
  /** What the cancel did. */
  outcome: Cancelled;
  /** State of the execution now. */
  state: ExecutionState;
}

/** What a cancel did. */
export type Cancelled = "cancelled" | "requested" | "already_final";

/** What is caught up of a pause. */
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
  /** In which `cron` is read; left out: UTC. */
  time_zone?: string | null;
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

/** A wish for work. Only `worker_id` is required (and `queues`, where the path names none). */
export interface Claim {
  /** Kinds that it has handlers for, at most 256; `null`: all. */
  kinds?: string[] | null;
  /** Labels that it shows to executions with `requires`; at most 32. `ann,bob` shows both values, and `*` every one. */
  labels?: Record<string, string> | null;
  /** Length of each lease: 1 s to 24 h. */
  lease_ms?: number | null;
  /** Most leases to give, up to 1,000. */
  max?: number | null;
  /** Most payload bytes of all leases together, up to 8 MiB; the first lease is given whatever its size. */
  max_bytes?: number | null;
  /** Queues in order of preference, at most 32; `*` alone: every queue. Not where the path names one. */
  queues?: string[] | null;
  /** Reports on earlier leases, at most 1,000. Applied first, in the same log entry. Default: `[]`. */
  reports?: ReportItem[];
  /** At least 128 random bits as text: a repeat within five minutes answers the leases of the first answer. */
  request_id?: string | null;
  /** Most leases that the worker may hold in all; `null`: no bound. */
  slots?: number | null;
  /**
   * It will confirm the start (by a renewal) within this, 100 ms to 10 s; `null`: not asked for. Otherwise the work is
   * given back, and no attempt is spent.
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

/** Answer to a claim. */
export interface ClaimResult {
  /** An operator wants this worker to claim no more: finish, and sign off. */
  drain: boolean;
  /** What was granted; empty when nothing came in time. */
  leases: Lease[];
  /** How long to wait before the next claim. */
  poll_after_ms: number;
  /** The leases are those of an earlier claim with the same `request_id`. */
  replayed: boolean;
  /** Answers to `reports`, in order. */
  reports: ReportResult[];
  /** The cluster's clock when the answer was made: compare `deadline_at` with it, not with your own. */
  server_time: Instant | null;
}

/** Answer of `POST /v1/dev/clock:advance`. */
export interface ClockNow {
  /** What is left of `by`, when `until_idle` took too long for one answer: ask for that next. */
  left_ms: number;
  /** What the clock shows now. */
  now: Instant;
}

/** The cluster as the answering node sees it. */
export interface Cluster {
  /** Last index applied here. */
  applied_index: number | null;
  /** The leader's clock, when this node leads. */
  clock: LeaderClock | null;
  /** Last index known to be committed. */
  committed_index: number | null;
  /** What the cluster may use: rises by itself once every member reads a higher level, and never falls. */
  feature_level: number;
  /** Figures of the leader, when this node leads. */
  figures: Figure[];
  /** The leader is in office: it fires and grants. */
  in_office: boolean | null;
  /** A change of members is under way. */
  joint: boolean;
  /** Last index in this node's log. */
  last_log_index: number | null;
  /** Id of the leader, as far as the node knows. */
  leader: number | null;
  /** Time of the replicated state on this node; `null` until somebody uses the cluster. */
  log_time: Instant | null;
  /** Everybody who belongs to it. */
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
  /** Version of its program. */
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

/** One lease whose work is done, with its result. */
export interface CompleteItem {
  /** Number of the attempt, as its lease names it. */
  attempt: number;
  /** Id of the execution, as its lease names it. */
  execution_id: string;
  /** Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** Kept with the execution; at most 64 KiB. */
  result?: Json;
}

/** Body of `leases:complete`: work that is done. */
export interface CompleteLeases {
  /** What is done, at most 1,000; each has an answer of its own. */
  leases: CompleteItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** Something that needs somebody. */
export interface Concern {
  /** In one word: `failed`, `late`, `paused`, `behind`, `away`, `clock`, `awaiting_approval`, or a sync state. */
  condition: string;
  /** How many executions, resources or plans it is about, where that is known; else 0. */
  count: number;
  /** In a sentence, for people. */
  detail: string;
  /** Name of the group, schedule, queue, operation or provider; empty for the cluster. */
  id: string;
  /** The kind of thing that `id` names. */
  object: ConcernObject;
  /** Whose it is; `null` for the cluster and for queues. */
  tenant: string | null;
}

/** What a `Concern` is about; the worst first. */
export type ConcernObject =
  | "cluster"
  | "dead_letters"
  | "schedule"
  | "queue"
  | "operation"
  | "resources"
  | "provider"
  | "plans";

/** The control plane in numbers. */
export interface ControlSummary {
  /** Age of the oldest of them. */
  approval_age_ms: number;
  /** Plans that wait for approval. */
  awaiting_approval: number;
  /** Operations whose step is due. */
  backlog: number;
  /** How long the oldest of these steps has been due. */
  backlog_age_ms: number;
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

/** Body that begins an operation. Only `action` is required. */
export interface CreateOperation {
  /** What is done. A `backfill` has a call of its own, `…/schedules/{schedule}:backfill`. */
  action: OperationAction;
  /** Executions that `replay` makes first. It goes on when each of them has been tried. */
  canary?: number | null;
  /** To what; `{}`: to all that the action is about. */
  filter: OperationFilter;
  /** `replay` pauses itself when more of its executions than this fail at their first attempt, in percent; 100: never. */
  max_failed?: number | null;
  /** How `cancel` ends running executions. */
  mode?: CancelMode | null;
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Most things dealt with in a second. */
  rate?: number | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
  /** What `update_schedules` changes. */
  set?: ScheduleChanges | null;
  /** Tenant whose work is meant. */
  tenant?: string | null;
}

/** Asks what has to change so that a collection is as its manifests say. */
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
  /** Allow what was rolled back. */
  unpin?: boolean | null;
}

/** Asks for a plan that goes back: exactly one of `plan` and `resource`. */
export interface CreateRollback {
  /** Id or hash of the plan whose applied changes are undone. */
  plan?: string | null;
  /** One resource, such as `Schedule/billing/close-day`. */
  resource?: string | null;
  /** The version of `resource` to go back to; left out: the previous one. */
  version?: number | null;
}

/** Body of `POST /v1/tokens` and of `:mint`. */
export interface CreateToken {
  /** From 1s to 3650d. */
  expires_in?: Span | null;
  /** Show payloads, results, progress and errors to its holder (default: no). */
  payloads?: boolean | null;
  /** Queues that it reaches, in the same way. */
  queues?: string[] | null;
  /** What it is for. `:mint`: as the parent, if left out. */
  roles?: Role[] | null;
  /** Tenants that it reaches, by name, or by prefix with `*` at the end; `null`: all, or those of the parent. */
  tenants?: string[] | null;
  /** Its name. `:mint` may leave it out, and draws one that begins with the name of the parent. */
  token?: string | null;
}

/** How two restricted day fields combine. */
export type DayMatch = "and" | "or";

/** Body of `dead-letters:replay` and `:discard`: either `execution_ids` or `filter`. */
export interface DeadLetterChoice {
  /** Ids of dead letters, at most 1,000. */
  execution_ids?: string[] | null;
  /** Begins an operation on all that match, at the default pace; `POST /v1/operations` takes another. */
  filter?: OperationFilter | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
}

/**
 * Dead letters of a tenant that failed alike: the same type of error, and the same first line but for numbers, ids and
 * quoted text.
 */
export interface DeadLetterGroup {
  /** How many there are. */
  count: number;
  /** Type of the last error, or the way in which the last attempt ended; `null`: the token does not see errors. */
  error_type: string | null;
  /** Id of the latest one; `null`: it was discarded. */
  execution_id: string | null;
  /** When the first of them ended. */
  first_at: Instant | null;
  /** Its name, for the parameter `group` of lists. That of zeros only holds what found no room for a group of its own. */
  group: string;
  /** Kind of the latest one. */
  kind: string | null;
  /** When the latest of them ended. */
  last_at: Instant | null;
  /** First line of the error, with `#` for what holds a number and `…` for quoted text. */
  message: string | null;
  /** The queue that they were in; `null`: it is the group of those without one of their own. */
  queue: string | null;
  /** How many have come since `recent_since`. */
  recent_count: number;
  /** Since when they have been coming without a break of more than an hour. */
  recent_since: Instant | null;
}

/** Answer of `dead-letters/groups`: the largest groups first. */
export interface DeadLetterGroups {
  /** These are all of them, with all that they count. */
  complete: boolean;
  /** The groups, at most 1,000. */
  items: DeadLetterGroup[];
}

/** What became of one dead letter. */
export interface DeadLetterResult {
  /** Id as it was sent. */
  execution_id: string;
  /** Id of its replay; `null` after a discard, a refusal or a dry run. */
  replayed_as: string | null;
  /** Status (201: replayed, 200: it was already, 204: discarded) and, when refused, why. */
  result: ItemStatus;
}

/** Answer of `dead-letters:replay` and `:discard`. */
export interface DeadLetterResults {
  /** One for each id, in request order. */
  items: DeadLetterResult[];
  /** The operation that a filter has begun. */
  operation: Operation | null;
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

/** One unit of work to finish. */
export interface Execution {
  /** Executions that must end first. */
  after: string[];
  /** The first attempt and the latest others, oldest first; the last one may be under way. */
  attempts: Attempt[];
  /** Attempts spent so far. */
  attempts_started: number;
  /** Who asked for it to be cancelled, when and why. */
  cancel: CancelRequested | null;
  /** Why it exists: its occurrence came, or somebody asked for it. */
  cause: Cause;
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key: string | null;
  /** When it was created. */
  created_at: Instant | null;
  /** When it may run for the first time. */
  due_at: Instant | null;
  /** The dead letters that failed alike: a name for the parameter `group` of lists. */
  error_group: string | null;
  /** Id, unique in the tenant. */
  execution_id: string;
  /** Why it is final. */
  final_reason: FinalReason | null;
  /** When it became final. */
  finished_at: Instant | null;
  /** Generation of the schedule's definition that it was created with. */
  generation: number | null;
  /** Tells its schedule from an earlier one of the same name. */
  incarnation: number | null;
  /** Slots of its concurrency key that a lease takes; left out: one. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have. */
  kind: string;
  /** Names and values to find it by. */
  labels: Record<string, string>;
  /** From its due time to its first lease. */
  lateness_ms: number | null;
  /** Leases that ended without a report, or were taken away. */
  lease_losses: number;
  /** When it may be leased again, while it is backing off. */
  next_attempt_at: Instant | null;
  /** Nominal time of its occurrence; `null`: submitted, or fired by hand. */
  nominal_at: Instant | null;
  /** What is told of its end, and to whom; left out: nothing. */
  notify?: Notify | null;
  /** The operation that made it. */
  operation: string | null;
  /** What becomes of it if they end differently. */
  otherwise: Otherwise | null;
  /** Given to the worker; left out in the basic view. */
  payload?: Json;
  /** Workers that get it first. */
  prefers?: Preference | null;
  /** 0 to 9; 9 goes first. */
  priority: number;
  /** Last progress that a worker reported, at most 16 KiB. */
  progress: Json;
  /** Name of its queue. */
  queue: string;
  /** Leases given back or not delivered; they spend no attempt. */
  releases: number;
  /** The dead letter that it runs again. */
  replay_of: string | null;
  /** The execution that runs this dead letter again. */
  replayed_as: string | null;
  /** Labels that a worker must show to get it. */
  requires: Record<string, string>;
  /** What the worker returned, at most 64 KiB. */
  result: Json;
  /** How often and when a failed attempt is tried again. */
  retry: RetryPolicy;
  /** Its ETag: changes when a person changes it. Opaque. */
  revision: string;
  /** How they must end; `null`: there are none. */
  run_if: RunIf | null;
  /** Name of its schedule; `null`: submitted directly. */
  schedule_id: string | null;
  /** Failures that spent no attempt because a brake was engaged. */
  spared: number;
  /** When it was leased for the first time. */
  started_at: Instant | null;
  /** Where it stands; the last four states are final. */
  state: ExecutionState;
  /** Since when it is in this state. */
  state_since: Instant | null;
  /** Tenant that owns it. */
  tenant: string;
  /** How long it may take. */
  timeouts: Timeouts;
  /** W3C trace context of its creator. */
  traceparent: string | null;
  /** Error, result or progress was cut to its bound. */
  truncated: boolean;
  /** Forbids a second open execution with the same key in the tenant. */
  unique_key: string | null;
  /** `basic`: the payload was left out; read it with `?view=full`. */
  view?: View | null;
  /** What it waits for, in a few words for people; `null`: it runs or is final. `:explain` tells more. */
  waiting_for: string | null;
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

/** One thing that must let work through before it goes on. */
export interface ExplainedGate {
  /** Open executions that stand in the way, at most 10. */
  blockers: string[];
  /** Who shut it. */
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
  /** Nothing waits here. */
  passed: boolean;
  /** Why they did, in their words. */
  reason: string | null;
  /** Since when it is shut. */
  since: Instant | null;
  /** When it opens by itself at the earliest; `null`: when something ends or somebody changes it. */
  until: Instant | null;
  /** What is in use of it. */
  used: number | null;
}

/** Answer of `:explain`: what an execution, a schedule or a queue waits for. Grants are decided by the same gates. */
export interface Explanation {
  /** Time of the cluster at which this was true. */
  at: Instant | null;
  /** Every gate on its way, in the order in which they are judged. */
  gates: ExplainedGate[];
  /** What else there is to know. */
  notes: string[];
  /** Since when it is in this state. */
  since: Instant | null;
  /** State of the execution or schedule; of a queue `active` or `paused`. */
  state: string;
  /** The answer in one sentence. */
  summary: string;
  /**
   * Of a schedule its open executions, of a queue its ready work by what it needs, each with what holds it back. The
   * first ones only.
   */
  waiting: WaitingWork[];
  /** The first gate that holds it back; `null`: none does. */
  waiting_for: ExplainedGate | null;
}

/** One lease whose attempt failed, with its error. */
export interface FailItem {
  /** Number of the attempt, as its lease names it. */
  attempt: number;
  /** What went wrong; kept with the attempt. */
  error?: WorkerError | null;
  /** Id of the execution, as its lease names it. */
  execution_id: string;
  /** Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** The worker's own delay, clamped to `max_backoff`. */
  retry_in_ms?: number | null;
  /** `false`: dead-letter at once. */
  retryable?: boolean | null;
}

/** Body of `leases:fail`: attempts that failed. */
export interface FailLeases {
  /** What failed, at most 1,000; each has an answer of its own. */
  leases: FailItem[];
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
  /** Who wanted it: a name, `anonymous`, or `leader` for the server and for workers. */
  actor: string;
  /** When it happened, on the cluster's clock. */
  at: Instant;
  /** Number of the latest attempt. */
  attempt: number | null;
  /** Why it happened: the execution's `cause` or `final_reason`, the attempt's `outcome`, or the reason of a skip. */
  cause: string | null;
  /** Its position, the same on every node. Give it as `after` to resume behind it. */
  event_id: string;
  /** Name of the object. */
  id: string;
  /** Kind of the work. */
  kind: string | null;
  /** The `X-Log-Index` of the write. */
  log_index: number;
  /** Queue of the work; `null` in events that are audit records, as all that follows. */
  queue: string | null;
  /** Why, in their words. */
  reason: string | null;
  /** Id of the request, for support. */
  request_id: string | null;
  /** Its schedule, if it has one. */
  schedule_id: string | null;
  /** Owner of the object, or the tenant itself; `null`: it belongs to none. */
  tenant: string | null;
  /** Who had that attempt. */
  worker_id: string | null;
}

/** Answer of a poll. */
export interface FeedEvents {
  /** Oldest first. */
  events: FeedEvent[];
  /** The end of the feed was not reached: ask again at once. */
  more: boolean;
  /** `after` of the next call. It also moves past events that the filters leave out. */
  next: string;
}

/** One wrong place in a request. */
export interface FieldError {
  /** The broken rule, in snake_case. */
  code: string;
  /** What is wrong and what to write instead. */
  detail: string;
  /** JSON pointer into the body (`/rule/cron`), `query:NAME`, `header:NAME` or `path:NAME`. */
  pointer: string;
}

/** One figure of the leader. */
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

/** Answer of `/v1/forecast`: occurrences by minute. */
export interface Forecast {
  /** The schedules with the most occurrences in these minutes; at most 100. */
  busiest: ForecastSchedule[];
  /** How many of them were read. */
  examined: number;
  /** Occurrences that become due in each minute. */
  minutes: number[];
  /** `minutes` is an estimate from those, and `busiest` names only some. */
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
  /** It is the definition in force. */
  current: boolean;
  /** Its number, from 1. */
  generation: number;
  /** The schedule's revision under it, as it last was. */
  revision: string;
  /** The definition. It has neither `status` nor `revision`, so that a `PUT` of it brings it back. */
  schedule: Schedule;
  /** When it came into force. */
  since: Instant | null;
}

/** Answer of `/healthz` and `/readyz`. */
export interface Health {
  /** What was looked at. */
  checks: HealthCheck[];
  /** `ok`, or why not. */
  status: string;
}

/** One thing that was looked at. */
export interface HealthCheck {
  /** What was found, for people. */
  detail: string;
  /** Name of the check. */
  name: string;
  /** Whether it is well. */
  ok: boolean;
}

/** One HTTP call. */
export interface HttpCall {
  /** What is sent: a text as it is, anything else as JSON. */
  body?: Json;
  /** Statuses that are a success; left out: 200 to 299. */
  expect?: number[] | null;
  /** `${NAME}` in a value stands for the secret of that name, which only the process that calls knows. */
  headers?: Record<string, string> | null;
  /** Left out: POST with a body, GET without. */
  method?: string | null;
  /** Statuses that are worth another attempt, beside 408, 425, 429 and 500 to 599. */
  retry_on?: number[] | null;
  /** Name of the secret that signs the call as Standard Webhooks says. */
  sign?: string | null;
  /** From 1ms to 400d. */
  timeout?: Span | null;
  /** Where to: http or https, without a password. Always needed. */
  url?: string | null;
}

/** RFC 3339; any offset is accepted, answers are in UTC with milliseconds. */
export type Instant = string;

/** What became of one item of a batch. */
export interface ItemStatus {
  /** Why it was refused; `null` when it was not. */
  problem: Problem | null;
  /** The HTTP status that the same request would have got alone. */
  status: number;
}

/** Any JSON value, kept as it was sent. */
export type Json = any;

/** Limits of a concurrency key, over all queues of a tenant. */
export interface KeyLimits {
  /** The key; must equal the one in the path. */
  key?: string | null;
  /** Slots in use now. Set by the server. */
  leased?: number | null;
  /** Its slots: each lease takes one, or its `key_slots`; the rest waits. `null`: no bound. */
  max_leased?: number | null;
  /** Executions parked at `max_leased` now. Set by the server. */
  parked?: number | null;
  /** Who paused it, when and why; `null`: it is not paused. Set by the server. */
  paused?: Paused | null;
  /** How many leases may be granted in a span of time; the rest waits. `null`: no bound. */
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

/** What the cluster's time goes by. */
export interface LeaderClock {
  /** Milliseconds by which the leader's wall clock is ahead of the cluster's time; negative: behind. */
  ahead_ms: number;
  /**
   * Time follows the leader's wall clock. `false`: nobody confirms that clock, and time goes on without it, at its
   * ordinary speed.
   */
  confirmed: boolean;
  /** When the cluster last followed a clock that was set by more than `max_clock_leap`; `null`: never. */
  corrected_at: Instant | null;
  /** The sum of all such corrections, in milliseconds; negative: set back. */
  corrected_ms: number;
  /** Schedules and due times are still being planned anew after the last one. */
  replanning: boolean;
}

/** A granted lease with what its worker is told. */
export interface Lease {
  /** Number of the attempt, from 1. */
  attempt: number;
  /** Why the execution exists: its occurrence came, or somebody asked for it. */
  cause: Cause;
  /** When the first of its attempt and total time-outs ends the attempt; `null`: it has neither. */
  deadline_at: Instant | null;
  /** When it was to run: nominal time plus jitter, or what the submission said. */
  due_at: Instant | null;
  /** Id of the execution. Every call about the lease names it, `attempt` and `fencing_token`. */
  execution_id: string;
  /** Time left when the answer was made. */
  expires_in_ms: number;
  /** The fencing token; hand it to every system that the work touches. */
  fencing_token: number;
  /** Generation of the schedule's definition that it was created with. */
  generation: number | null;
  /** What kind of work it is: the name of the handler that it needs. */
  kind: string;
  /** Labels of the execution. */
  labels: Record<string, string>;
  /** From its due time to its first lease. */
  lateness_ms: number;
  /** The same as an instant on the cluster's clock. */
  lease_expires_at: Instant | null;
  /** Length of the lease; each renewal gives as much again. */
  lease_ms: number;
  /** Attempts that its retry policy allows in all. */
  max_attempts: number;
  /** Nominal time of its occurrence, the same in every attempt; `null`: submitted, or fired by hand. */
  nominal_at: Instant | null;
  /** What to work on, as it was submitted; at most 256 KiB. */
  payload: Json;
  /** Error that the attempt before reported; `null`: none. */
  previous_error: Json;
  /** Last progress that an earlier attempt reported, at most 16 KiB: a place to go on from. */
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

/** How a worker names a lease. */
export interface LeaseRef {
  /** Number of the attempt, from 1. */
  attempt: number;
  /** Id of the execution. */
  execution_id: string;
  /** Fencing token: grows with every new lease of the execution. */
  fencing_token: number;
}

/** One bound, as served by `GET /v1/limits`. */
export interface Limit {
  /** What it bounds. */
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

/** Answer of `GET /v1/limits`. */
export interface Limits {
  /** What a request means where it says nothing, by `Type.field` or `query.parameter`. */
  defaults: Record<string, Json>;
  /** All of them, in order of their names. */
  limits: Limit[];
}

/** What is hashed of an audit record. */
export interface LinkedRecord {
  /** Object and verb, such as `schedule.pause`. */
  action: string;
  /** Who did it. */
  actor: string;
  /** When it was done, on the cluster's clock. */
  at: Instant;
  /** Why, in their words. */
  reason: string | null;
  /** Id of the request. */
  request_id: string | null;
  /** Name of the object; `tenant/name` if a tenant owns it. */
  target: string;
}

/** What ended the lease that a stale call names. */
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
  /** At a provider: the job's name there; left out: one is made from `name`. */
  external_name?: string | null;
  /** At a provider: members of `spec` in which a difference is no drift. */
  ignore_fields?: string[] | null;
  /** What it describes. */
  kind: ResourceKind | null;
  /** `tenant/name` for a schedule or a calendar. */
  name: string;
  /** A prune stops managing it instead of deleting it. */
  orphan?: boolean | null;
  /** A prune leaves it as it is. */
  protect?: boolean | null;
  /** The `Provider` that runs a schedule; left out: `native`, this scheduler. Changing it moves the schedule. */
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
  /** Milliseconds by which its wall clock is ahead of the answering node's, measured within the last seconds. */
  clock_ahead_ms: number | null;
  /** The highest feature level that its version reads, as it said within the last seconds. */
  feature_level: number | null;
  /** It leads, as far as the answering node knows. */
  leader: boolean;
  /** The `node_id` in its configuration. */
  name: number;
  /** Its id: its `node_id`, or the number that it drew when it replaced a lost disk. */
  node: number;
  /** Host and port of its peer listener. */
  peer: string;
  /** Last index known to be on it (told by the leader only). */
  replicated_index: number | null;
  /** It votes, and counts for a majority. */
  voter: boolean;
}

/** What to do with occurrences that are later than the threshold. */
export type Misfire = "skip" | "fire_latest" | "fire_all";

/** The misfire policy of a schedule. */
export interface MisfirePolicy {
  /** Most executions created for one gap, 1 to 10,000. For `fire_all` only. */
  catch_up_max?: number | null;
  /** Occurrences created in a span while catching up, as `count/unit` with unit `s`, `m` or `h`. For `fire_all` only. */
  catch_up_rate?: string | null;
  /** From 0s to 365d. */
  catch_up_window?: Span | null;
  /** Which occurrences of a gap run. */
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

/** One call that a worker may make. It is on record as possibly applied. */
export interface Mutation {
  /** Give the call up so long after the report was sent. */
  deadline_ms: number;
  /** Delete it; otherwise create or replace it. */
  delete: boolean;
  /** Whether it is switched on. */
  enabled: boolean;
  /** Keep it, also after a deletion, and refuse lower ones. A repeat has the same. */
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

/** A token with its secret, which is told this once. */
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

/** Answer of `…/{schedule}/next`. */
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

/** What is told, and to whom. Each notice is an execution of its own with the event as payload. */
export interface Notify {
  /** From 0s to 30d. */
  at_most_every?: Span | null;
  /** Instead of `kind`: a node makes this call, with the event as its body. Left out in the basic view. */
  http?: HttpCall | null;
  /** Handler that their worker must have; left out: `notice`. */
  kind?: string | null;
  /**
   * `dead_lettered`, `failed` (that, or expired), `succeeded`; of a schedule also `skipped`, `paused_itself`, and
   * `not_succeeded_within:2h` with any duration. Of a brake: `brake_engaged`, `brake_released`. Left out beside `http`:
   * `failed`; of a brake `brake_engaged`.
   */
  on?: string[] | null;
  /** Queue of the notices. */
  queue?: string | null;
}

/** What became of a nominal time. */
export type OccurrenceKind = "execution" | "skipped";

/** The reasons of an `OccurrenceRecord`: those of executions and those of skips. */
export type OccurrenceReason = FinalReason | SkipReason;

/** One record of a schedule's ledger: an execution, or a run of nominal times that did not run for one reason. */
export interface OccurrenceRecord {
  /** `count` is a lower bound. */
  at_least: boolean;
  /** The open execution in the way, for `overlap`. */
  blocker: string | null;
  /** Why its execution was created; `triggered`: by hand. */
  cause: Cause | null;
  /** How many nominal times the record stands for. */
  count: number;
  /** Id of its execution; `null`: it did not run. */
  execution_id: string | null;
  /** Which schedule of that name. */
  incarnation: number | null;
  /** What became of it. */
  kind: OccurrenceKind;
  /** The lost wall time, for `dst_gap`; of several, the first one. */
  local: string | null;
  /** The last one of several lost wall times. */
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

/** Open executions by state. They are shown for at most the first hundred; `total` is exact. */
export interface OpenCounts {
  /** Those that wait for their next attempt. */
  backing_off: number;
  /** Those that a worker has. */
  leased: number;
  /** Those that may be leased now. */
  ready: number;
  /** All open executions of the schedule. */
  total: number;
  /** Those that are due later. */
  waiting: number;
}

/** A piece of bulk work, with its progress. */
export interface Operation {
  /** What is done. */
  action: OperationAction;
  /** `matched` and `left` are lower bounds: not everything was looked at. */
  at_least: boolean;
  /** Executions that it makes first. */
  canary: number;
  /** When. */
  created_at: Instant;
  /** Who began it. */
  created_by: string;
  /** Things that it dealt with. */
  done: number;
  /** When it ended. */
  ended_at: Instant | null;
  /** The executions that it made. */
  executions: OperationExecutions;
  /** To what. */
  filter: OperationFilter;
  /** The first nominal time of a backfill at the earliest. */
  from: Instant | null;
  /** When the deletion of a tenant begins to remove things. Until then an abort loses nothing. */
  hold_until: Instant | null;
  /** What is left of `matched`. */
  left: number;
  /** What matched when it began. */
  matched: number;
  /** Share of failures above which it pauses itself, in percent. */
  max_failed: number;
  /** Its name; `null` in a dry run. */
  operation: string | null;
  /** Who paused it, when and why; by `operation`: it paused itself. */
  paused: Paused | null;
  /** Time in which it comes up to that; `null`: at once. */
  ramp: Span | null;
  /** Most things dealt with in a second. */
  rate: number;
  /** Why. */
  reason: string | null;
  /** Why the last one was refused. */
  refusal: OperationObstacle | null;
  /** Things that it could not deal with. */
  refused: number;
  /** In a dry run, the first things that match. */
  sample: string[];
  /** What an update changes. */
  set: ScheduleChanges | null;
  /** Where it stands. */
  state: OperationState;
  /** Tenant whose work it is about. */
  tenant: string;
  /** The end of its range. */
  to: Instant | null;
  /** Why it does not go on just now; it tries again by itself. */
  waits_for: OperationObstacle | null;
}

/** What an operation does with everything that it finds. */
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

/** What became of the executions that an operation made. */
export interface OperationExecutions {
  /** How many failed at it. */
  failed: number;
  /** How many there are; `GET …/executions?operation=` lists them. */
  made: number;
  /** How many are not final. */
  open: number;
  /** How many have had their first attempt, or ended without one. */
  tried: number;
}

/** Which work of the tenant is meant, by the same words as in lists. What is left out does not count. */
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

/** Why something was not done. */
export interface OperationObstacle {
  /**
   * A problem code, as the same call on one object would answer; or `executions_open`: what the operation made needs
   * workers.
   */
  code: string;
  /** For people. */
  detail: string;
}

/** Where an operation stands. */
export type OperationState = "running" | "paused" | "done" | "aborted";

/** What becomes of an execution whose `run_if` cannot hold any more. */
export type Otherwise = "cancel" | "dead_letter";

/** What to do when an occurrence arrives while an execution of its schedule is open. */
export type Overlap = "allow" | "skip" | "buffer_one" | "buffer" | "cancel_running";

/** The overlap policy of a schedule. */
export interface OverlapPolicy {
  /** Most occurrences kept for later. For `buffer` only, where it is 10 when left out. */
  buffer?: number | null;
  /** Which one is skipped when the buffer is full. For `buffer` only, where it is `newest` when left out. */
  drop?: BufferDrop | null;
  /** Most open executions of the schedule under `allow`, 1 to 1,000; one more is skipped as `overlap`. */
  max_open?: number | null;
  /** What happens to the new occurrence. */
  policy?: Overlap | null;
}

/** Answer of `/v1/overview`. */
export interface Overview {
  /** The worst twenty. */
  concerns: Concern[];
  /** The last hour, or the time since the leader took office; `null`: the token does not reach everything. */
  hour: Activity | null;
  /** The same by minute, oldest first; the last one is not over. */
  minutes: Activity[];
  /** How many more were found. */
  more: number;
}

/** What to do with a one-time instant that is already past. */
export type PastPolicy = "run" | "reject";

/** Body of `:pause` and `:resume` of a queue, tenant, kind, key or the cluster. */
export interface Pause {
  /** From 0s to 1d. */
  ramp?: Span | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
  /** When the pause ends by itself; not with `:resume`. */
  until?: Instant | null;
}

/** Body of `:pause` of a schedule. */
export interface PauseSchedule {
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
  /** When the pause ends by itself; left out: on resume only. */
  until?: Instant | null;
}

/** A pause: who, why, since and until when. */
export interface Paused {
  /** Who asked: a name, `anonymous`, or `schedule` when a schedule paused itself. */
  by: string;
  /** Why, in their words. */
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
  /** Only in the answer that creates it: the first page of its changes. */
  changes: PlanChange[];
  /** Of a plan with more than 1,000 changes. They share its approvals, and are applied in order. */
  children: ChildPlan[];
  /** Whose resources it changes. */
  collection: string;
  /** Changes by action. */
  counts: Record<string, number>;
  /** That status in a sentence, with what to do. */
  detail: string;
  /** It cannot be applied from then on. */
  expires_at: Instant;
  /** What policies say of it, the gravest first. */
  findings: PolicyFinding[];
  /** How long its deletions are held. */
  hold: Span;
  /** Only in that answer: the first 1,000 resources that have no manifest and stay, being protected or not pruned. */
  kept: string[];
  /** SHA-256 of what it does. */
  plan_hash: string;
  /** The first 16 digits of its hash. */
  plan_id: string;
  /** Version of the set of policies by which it was evaluated. */
  policy_version: number;
  /** Who ended it. */
  rejected: Attribution | null;
  /** Where the manifests came from. */
  source_ref: string | null;
  /** Where it stands, by its latest evaluation. */
  status: PlanStatus;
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

/** Body of an approval, a rejection or an apply. */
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

/** Where a plan stands. */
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

/** What one rule says of a plan. */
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
  /** Most changes of one plan. */
  max_changes?: number | null;
  /** Most deletions and releases of one plan. */
  max_deletes?: number | null;
  /** Most concurrent calls to providers for each `tenant`, `region`, `cluster` or `class`, or in `total`. */
  max_in_flight?: Record<string, number> | null;
  /** Largest share of the collection's resources in scope that one plan updates or prunes, if there are ten or more. */
  max_percent?: number | null;
  /** Most resources in scope that one collection may have. */
  max_resources?: number | null;
  /** From 1s to 3650d. */
  min_interval?: Span | null;
  /** Fields that must be set to something other than their default, such as `spec.labels.team`. */
  require?: string[] | null;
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
  /** Globs of a manifest's `provider`. */
  providers?: string[] | null;
  /** Globs of a manifest's `region`. */
  regions?: string[] | null;
  /** Globs of tenants. Queues and policies have none. */
  tenants?: string[] | null;
}

/** The `spec` of a manifest of kind `Policy`. */
export interface PolicySpec {
  /** Until then the previous version holds; left out: it takes effect at once. */
  effective_at?: Instant | null;
  /** What must be true of them. */
  rules?: PolicyRules | null;
  /** The changes that it is about; left out: all. */
  scope?: PolicyScope | null;
  /** Left out: `active`. */
  status?: PolicyStatus | null;
}

/** Whether a policy counts. */
export type PolicyStatus = "draft" | "shadow" | "active" | "retired";

/** A version of a policy that is in effect, or will be. */
export interface PolicyVersion {
  /** When it took effect, or will. */
  effective_at: Instant;
  /** The `name` of its manifest. */
  policy_id: string;
  /** What must be true of them. */
  rules: PolicyRules;
  /** The changes that it is about. */
  scope: PolicyScope;
  /** Also `retired` when a later version has taken effect. */
  status: PolicyStatus;
  /** The version of its resource. */
  version: number;
}

/** Keeps an execution for some workers, for a time after each attempt is due. Then any worker may have it. */
export interface Preference {
  /** Labels that those workers show, 1 to 32. Default: `{}`. */
  labels?: Record<string, string>;
  /** From 1ms to 1d. */
  wait?: Span | null;
}

/** Body of `schedules:preview`: a rule whose times are wanted. */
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

/** Answer of `schedules:preview`: when the rule would fire, and how it was read. */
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
  /** What in the rule may surprise. */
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

/** An error answer (`application/problem+json`). */
export interface Problem {
  /**
   * The execution in the way, for `overlap` and `unique_key_held`; for `idempotency_conflict` the one that the key's
   * first request was answered with.
   */
  blocker?: string | null;
  /** One of the documented codes. */
  code: string;
  /** What is in use, or what was sent, where a limit was met. */
  current?: number | null;
  /** Revision of the object now, for `revision_mismatch` and `already_exists`. */
  current_revision?: string | null;
  /** What is wrong with this request, and what to do. */
  detail: string;
  /** The places in the request that are wrong. */
  errors: FieldError[];
  /** Value of the limit that was met. */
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
  /** The state of its brake; `null`: it has none. */
  breaker: BrakeState | null;
  /** The `name` of its manifest. */
  name: string;
  /** Its queue is paused. */
  paused: boolean;
  /** Name of its queue, and of the schedule of its scans in the tenant `sys`. */
  queue: string;
  /** Those whose answer was lost, and whose outcome an observation told. */
  resolved_total: number;
  /** Time from these calls to these observations, in sum. */
  resolved_total_ms: number;
  /** Why its last scan was incomplete. */
  scan_error: string | null;
  /** Calls that were allowed, since it was created. */
  sent_total: number;
  /** Its settings in effect, with the defaults. `rate` and `breaker` are those of its queue, and shown there. */
  settings: ProviderSpec;
  /** Its last scan was incomplete, or none was complete for three scan periods. */
  stale: boolean;
  /** Those that it throttled. */
  throttled_total: number;
  /** What it is. */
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
  /** Its definition, in the form of a manifest's `spec`. In answers `null` if the token does not see payloads. */
  spec?: Json;
}

/**
 * The `spec` of a manifest of kind `Provider`. Addresses and credentials are in the worker's configuration, under the
 * same name.
 */
export interface ProviderSpec {
  /** The brake of its queue; left out: one with the defaults. */
  breaker?: Brake | null;
  /** The cluster that it is part of, for caps of policies. */
  cluster?: string | null;
  /** Most steps at once; left out: 4. */
  max_in_flight?: number | null;
  /** How many attempts may begin in a span of time; left out: no bound. */
  rate?: Rate | null;
  /** From 1s to 1d. */
  scan_every?: Span | null;
  /** From 100ms to 10m. */
  send_deadline?: Span | null;
  /** From 0s to 30d. */
  settle?: Span | null;
  /** From 0s to 30d. */
  soak?: Span | null;
  /** In which it reads cron expressions; left out: UTC. */
  time_zone?: string | null;
  /** From 0s to 30d. */
  token_ttl?: Span | null;
  /** What it is. */
  type: ProviderType | null;
  /** From 0s to 30d. */
  unknown_budget?: Span | null;
}

/** What a provider is. It decides which `spec` its schedules may have. */
export type ProviderType = "worker" | "http" | "pg_cron" | "crontab";

/** Body of `PUT /v1/tzdata`: a release of the IANA time zone database. */
export interface PutTzdata {
  /** Its name, such as `2026f`. */
  release: string;
  /** TZif files in base64, by the names of their zones. A zone that is left out stays as it is. */
  zones: Record<string, string>;
}

/** Why nothing is sent for a resource. */
export type QuarantineCause = "conflict" | "flapping" | "unresolved" | "drift";

/** A named line of work, served by workers of every tenant. */
export interface Queue {
  /** From 1s to 30d. */
  ageing?: Span | null;
  /** Tenants that may use it; `null`: all. */
  allowed_tenants?: string[] | null;
  /** Settings for work that names none of its own. */
  defaults?: QueueDefaults | null;
  /** Most live leases; the rest waits. `null`: no bound. */
  max_leased?: number | null;
  /** `max_leased` for each concurrency key that has none of its own. `null`: no bound. */
  max_leased_per_key?: number | null;
  /**
   * Most executions that are waiting or ready; for one more, submitting is refused and an occurrence is skipped.
   * `null`: no bound.
   */
  max_pending?: number | null;
  /** Which ready execution is granted first. */
  order?: QueueOrder | null;
  /** Its name; must equal the one in the path. */
  queue?: string | null;
  /** How many leases may be granted in a span of time; the rest waits. `null`: no bound. */
  rate?: Rate | null;
  /** How long final executions are kept. */
  retention?: QueueRetention | null;
  /** Opaque; the ETag. Checked in a request if present. */
  revision?: string | null;
  /** What the server knows of it; ignored in a request. */
  status?: QueueStatus | null;
  /** Weights of tenants in this queue, 1 to 10,000; others have their own. */
  weights?: Record<string, number> | null;
}

/** What a submission, or a schedule when it is written, gets for a field that it leaves out. What exists does not change. */
export interface QueueDefaults {
  /** 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Taken as a whole, by work without any `retry`. */
  retry?: RetryPolicy | null;
  /** Taken as a whole, by work without any `timeouts`. */
  timeouts?: Timeouts | null;
}

/** What comes first inside a queue. */
export type QueueOrder = "fair_first" | "priority_first";

/**
 * How long final executions are kept at least; `null`: the cluster's default. History is dropped in whole classes, so a
 * span counts as the next of 1 h, 6 h, 1 d, 3 d, 7 d, 14 d, 30 d, 90 d, 180 d and 400 d. How long an execution is kept
 * is settled when it ends: a later change, shorter or longer, does not touch what has ended already.
 */
export interface QueueRetention {
  /** From 1h to 400d. */
  dead_lettered?: Span | null;
  /** From 1h to 400d. */
  other?: Span | null;
  /** From 1h to 400d. */
  succeeded?: Span | null;
}

/** Answer of `…/stats`: how much waits in a queue, and for how long. */
export interface QueueStats {
  /** Open executions of all tenants. */
  backlog: Backlog;
  /** Due time of the ready execution that has waited longest. */
  oldest_due_at: Instant | null;
  /** How long that one has been waiting. */
  oldest_wait_ms: number | null;
  /** Name of the queue. */
  queue: string;
  /** Tenants with open executions, at most 1,000 by name. */
  tenants: TenantStats[];
}

/** What the server knows of a queue. */
export interface QueueStatus {
  /** Open executions of all tenants. */
  backlog: Backlog;
  /** When it came into being. */
  created_at: Instant | null;
  /** Who paused it, when and why; `null`: it is not paused. */
  paused: Paused | null;
}

/** A rate: `count` grants per `per`, with at most `burst` at one instant. */
export interface Rate {
  /** Grants allowed at one instant after a rest: 1 to 1,000,000. */
  burst?: number | null;
  /** Grants allowed in `per`: 1 to 1,000,000. */
  count: number;
  /** Length of time that `count` belongs to: 1 ms to 24 h. From 1ms to 1d. */
  per: Span;
}

/** What is known of a job at its provider. */
export interface ReconciliationCheckpoint {
  /** Who saw it. */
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

/** One lease given back; no attempt is spent. */
export interface ReleaseItem {
  /** Number of the attempt, as its lease names it. */
  attempt: number;
  /** How long it rests before it may be leased again; at most 24 h. */
  delay_ms?: number | null;
  /** Id of the execution, as its lease names it. */
  execution_id: string;
  /** Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** Why, in words for people; at most 1 KiB, kept with the attempt. */
  reason?: string | null;
}

/** Body of `leases:release`: work that is given back. */
export interface ReleaseLeases {
  /** What is given back, at most 1,000; each has an answer of its own. */
  leases: ReleaseItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** One lease to renew, with the progress of its work. */
export interface RenewItem {
  /** Number of the attempt, as its lease names it. */
  attempt: number;
  /** Id of the execution, as its lease names it. */
  execution_id: string;
  /** Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** New length, from now on: 1 s to 24 h; `null`: as before. */
  lease_ms?: number | null;
  /** Kept with the attempt; `null` or left out: as before. At most 16 KiB. */
  progress?: Json;
}

/** Body of `leases:renew`: the worker is still at it. */
export interface RenewLeases {
  /** Leases to renew, at most 1,000; each has an answer of its own. */
  leases: RenewItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** Body of `:replay`; may be left out. */
export interface Replay {
  /**
   * Run it once more although it was replayed; else the replay that there is answers. One that ended as
   * `dependency_unmet` then waits for nothing.
   */
  force?: boolean | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
}

/** What an item of a report says. */
export type ReportAction = "complete" | "fail" | "release";

/** One item of a report: `action` says which of the other fields may be there. */
export interface ReportItem {
  /** What became of the work. Required. */
  action: ReportAction;
  /** Number of the attempt, as its lease names it. */
  attempt: number;
  /** For `release`: how long it rests before it may be leased again; at most 24 h. */
  delay_ms?: number | null;
  /** For `fail`: what went wrong. */
  error?: WorkerError | null;
  /** Id of the execution, as its lease names it. */
  execution_id: string;
  /** Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes. */
  fencing_token: number;
  /** For `release`: why, in words for people; at most 1 KiB. */
  reason?: string | null;
  /** For `complete`: kept with the execution; at most 64 KiB. */
  result?: Json;
  /** For `fail`: the worker's own delay, cut to `max_backoff`. */
  retry_in_ms?: number | null;
  /** For `fail`; `false`: dead-letter at once. */
  retryable?: boolean | null;
}

/** Body of `leases:report`: completions, failures and releases in one call. */
export interface ReportLeases {
  /** What became of the leases, at most 1,000; each has an answer of its own. */
  leases: ReportItem[];
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** The answer to one item of renew, complete, fail, release or report. */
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
  /** A repeat of an accepted report. Only with `ok`. */
  replayed?: boolean | null;
  /** State of the execution now. Only with `ok`. */
  state?: ExecutionState | null;
  /** Whether the report or renewal was accepted. */
  status: ReportStatus;
}

/** Answer of renew, complete, fail, release and report. */
export interface ReportResults {
  /** An operator wants this worker to claim no more: finish, and sign off. */
  drain: boolean;
  /** One answer for each item, in request order. */
  results: ReportResult[];
  /** The cluster's clock when the answer was made. */
  server_time: Instant | null;
}

/** Whether a call on a lease was accepted. */
export type ReportStatus = "ok" | "lease_lost";

/** Body of `:reschedule`: exactly one of `due_at` and `delay`. */
export interface Reschedule {
  /** From 0s to 3650d. */
  delay?: Span | null;
  /** When it may run; an instant in the past: at once. */
  due_at?: Instant | null;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
}

/** What an operator asks for a resource at a provider. */
export type ResourceAction = "reconcile" | "repair" | "approve" | "undo" | "abandon" | "pause" | "resume";

/** Whether a resource is as its manifest says, and what to do if not. */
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
  /** What was last seen at the provider; `null` for this scheduler's own objects. */
  observed: ReconciliationCheckpoint | null;
  /** Its latest operation. */
  operation: ResourceOperation | null;
  /** Nothing is sent for it until then. */
  paused_until: Instant | null;
  /** Where its manifest wants it. */
  provider: string;
  /** Why nothing is sent for it. */
  quarantine: QuarantineCause | null;
  /** Kind and name, such as `Schedule/billing/close-day`. */
  resource: string;
  /** SHA-256 of the desired state. */
  spec_hash: string;
  /** All of this in a word. */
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
  /** A call was allowed, and no observation has told its outcome. */
  may_have_applied: boolean;
  /** Of a move between two outside providers: due times after the cut that passed before the target was enabled. */
  missed: number;
  /** Its step does not begin before: the end of a hold or a soak. */
  next_at: Instant | null;
  /** Never used again. */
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
  /** The version that it brings about. */
  resource_version: number;
  /** The provider that a move leaves. */
  source: string | null;
  /** Where it stands. */
  status: StepStatus;
  /** The present one, from 1. */
  step: number;
  /** In order. */
  steps: StepKind[];
  /** It is a move that `undo` can turn round; everything else goes back by a rollback. */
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
  /** It was pruned, and is deleted then. */
  held_until: Instant | null;
  /** Hashes that were rolled back; `deleted` for a deletion. */
  pinned: string[];
  /** The plan that wrote this version. */
  plan_id: string;
  /** Version of the set of policies that allowed it. */
  policy_version: number;
  /** Kind and name, such as `Schedule/billing/close-day`. */
  resource: string;
  /** Never used again. */
  resource_id: string;
  /** SHA-256 of `desired_state`. */
  spec_hash: string;
  /** Its owner; `null` for queues and policies. */
  tenant: string | null;
  /** Who applied it. */
  updated: Attribution;
  /** Changes by plans, from 1. */
  version: number;
}

/** Answer of `:resume`: what became of the times of the pause. */
export interface ResumeResult {
  /** Executions created for the pause (with `dry_run`: that would be). */
  caught_up: number;
  /** The schedule as it is now. */
  schedule: Schedule;
  /** Nominal times of the pause recorded as skipped. */
  skipped: number;
}

/** Body of `:resume` of a schedule. */
export interface ResumeSchedule {
  /** What is caught up of the pause. */
  catch_up?: CatchUp | null;
  /** Most executions created for the pause, 1 to 60; for `catch_up: all`. */
  catch_up_max?: number | null;
  /** Why, in words for people; at most 1 KiB. */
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

/** Body of `:retry_now`; may be left out. */
export interface RetryNow {
  /** Why, in words for people; at most 1 KiB. */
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

/** Body of `retries:preview`: a policy whose delays are wanted. */
export interface RetryPreview {
  /** How many delays to show, 1 to 1,000. */
  count?: number | null;
  /** The policy whose delays are asked for. Default: `{}`. */
  retry?: RetryPolicy;
}

/** Answer of `retries:preview`: the pause after each failed attempt. */
export interface RetryPreviewResult {
  /** One for each failed attempt, in order; fewer than asked for when attempts run out. */
  delays: RetryDelay[];
  /** The policy with its defaults filled in. */
  retry: RetryPolicy;
}

/** One lease to take away. */
export interface RevokeItem {
  /** Id of the execution. */
  execution_id: string;
  /** Only if this is its token; `null`: whatever lease it has. */
  fencing_token?: number | null;
  /** Owner of the execution. */
  tenant?: string | null;
}

/** Body of `leases:revoke`: an operator takes leases away. Each counts as a lease loss. */
export interface RevokeLeases {
  /** Leases to take away, at most 1,000. */
  leases: RevokeItem[];
  /** Why: for the audit log, and kept as the error of the attempts that end. */
  reason?: string | null;
}

/** Answer of `leases:revoke`: how many leases it ended. */
export interface RevokeResult {
  /** Leases that were live and have ended. */
  revoked: number;
}

/** What a token is for. A token may have several. */
export type Role = "viewer" | "producer" | "worker" | "operator" | "admin";

/** Where an occurrence on an excluded date moves. */
export type Roll = "next" | "previous";

/** Body of `:rotate`: what becomes of the former secret. */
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
  /** Which pass of a local time that a clock change repeats fires. */
  dst_overlap?: DstOverlap | null;
  /** No occurrence after it (inclusive). */
  end_at?: Instant | null;
  /** From 1s to 3650d. */
  every?: Span | null;
  /** Local dates (`2026-12-24`) without occurrences, at most 1,000. */
  exclude_dates?: string[] | null;
  /** ISO 8601 repeating interval, such as `R5/2026-01-31T09:00:00Z/P1M`. */
  iso8601?: string | null;
  /** From 0s to 7d. */
  jitter?: Span | null;
  /** Most executions that the rule creates; then the schedule is completed. */
  max_occurrences?: number | null;
  /** Where an occurrence on an excluded date moves; `null`: it is skipped. */
  roll?: Roll | null;
  /** RFC 5545 recurrence text, at most 8,000 bytes. */
  rrule?: string | null;
  /** No occurrence before it (inclusive). */
  start_at?: Instant | null;
  /** IANA name of the zone in which the rule is read, such as `Europe/Berlin`. */
  time_zone?: string | null;
}

/** What a rule means for a plan, the gravest first. */
export type RuleEffect = "deny" | "wait" | "approval";

/** How the executions in `after` must end. */
export type RunIf = "succeeded" | "failed" | "ended";

/** What the server made of a scan. */
export interface ScanAnswer {
  /** It moved the watermark. */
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
 * A rule that produces executions. In a request only `rule` is required; what the server sets (`status`, `incarnation`,
 * `generation`) is ignored there, and `revision` is checked if present.
 */
export interface Schedule {
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key?: string | null;
  /** Free text, at most 1 KiB. */
  description?: string | null;
  /** Accepted changes of the definition, from 1. Set by the server. */
  generation?: number | null;
  /** Instead of `kind` and `payload`: each execution is this HTTP call, which a node makes. Left out in the basic view. */
  http?: HttpCall | null;
  /** Tells it from an earlier schedule of the same name. Set by the server. */
  incarnation?: number | null;
  /** Slots of its concurrency key that a lease takes; left out: one. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have; default: the schedule's id. */
  kind?: string | null;
  /** Names and values to find it and its executions by, at most 32. */
  labels?: Record<string, string> | null;
  /** What to do with occurrences that are late, after an outage for example. */
  misfire?: MisfirePolicy | null;
  /** What is told of it and of its executions, and to whom; empty or left out: nothing. */
  notify?: Notify | null;
  /** What happens when it will never fire again. */
  on_completed?: OnCompleted | null;
  /** What to do when an occurrence comes while an execution is open. */
  overlap?: OverlapPolicy | null;
  /** What to do with a one-time instant in the past. */
  past?: PastPolicy | null;
  /** Final failures in a row after which it pauses itself; `null`: never. */
  pause_after_failures?: number | null;
  /** Given to the worker; at most 256 KiB. Left out in the basic view, and of HTTP calls. */
  payload?: Json;
  /** Workers that get its executions first. */
  prefers?: Preference | null;
  /** Priority of its executions, 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Name of the queue of its executions, which comes into being when first named. */
  queue?: string | null;
  /** Labels that a worker must show to get its executions, at most 32. */
  requires?: Record<string, string> | null;
  /** How often and when a failed attempt of its executions is tried again. */
  retry?: RetryPolicy | null;
  /** Opaque; the ETag. In a request: only change what still has this revision. */
  revision?: string | null;
  /** When it fires: exactly one kind of rule, and how it is read. */
  rule: Rule;
  /** Name, unique in the tenant; must equal the one in the path. Minted by `POST` when left out. */
  schedule_id?: string | null;
  /** What the server knows of it; ignored in a request. */
  status?: ScheduleStatus | null;
  /** Owner; must equal the one in the path. */
  tenant?: string | null;
  /** How long its executions may take. */
  timeouts?: Timeouts | null;
  /** `basic`: the payload was left out, so this cannot be written; read it with `?view=full`. */
  view?: View | null;
}

/** Body of `schedules:batch`: at most 1,000, each as a `PUT` of its own (`schedule_id` required). */
export interface ScheduleBatch {
  /** The schedules, at most 1,000. */
  items: Schedule[];
}

/** Answer of `schedules:batch`; each schedule has a result of its own. */
export interface ScheduleBatchResult {
  /** One for each schedule, in request order. */
  items: ScheduleResult[];
}

/** Settings that each schedule gets. What is left out stays as it is. */
export interface ScheduleChanges {
  /** 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Its queue; open executions that no worker has move with it. */
  queue?: string | null;
  /** Replaces the whole policy: what is left out of it becomes the default. */
  retry?: RetryPolicy | null;
  /** Replaces all time-outs. */
  timeouts?: Timeouts | null;
}

/** What became of the executions of a schedule that were due on one day. */
export interface ScheduleDay {
  /** Those that somebody, or the overlap policy, cancelled. */
  cancelled: number;
  /** The day in UTC, as `2026-03-29`. */
  date: string;
  /** Those that were dead-lettered or expired. */
  failed: number;
  /** Those that ended well. */
  succeeded: number;
  /** The longest that one of them waited for its first lease. */
  worst_lateness_ms: number;
}

/** Answer of `schedules/{schedule}/days`. */
export interface ScheduleDays {
  /** The last 35 days, oldest first; the last one is today. */
  days: ScheduleDay[];
}

/** A merge patch of `Schedule`: what is left out stays as it is. */
export interface SchedulePatch {
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key?: string | null;
  /** Free text, at most 1 KiB. */
  description?: string | null;
  /** Accepted changes of the definition, from 1. Set by the server. */
  generation?: number | null;
  /** Instead of `kind` and `payload`: each execution is this HTTP call, which a node makes. Left out in the basic view. */
  http?: HttpCall | null;
  /** Tells it from an earlier schedule of the same name. Set by the server. */
  incarnation?: number | null;
  /** Slots of its concurrency key that a lease takes; left out: one. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have; default: the schedule's id. */
  kind?: string | null;
  /** Names and values to find it and its executions by, at most 32. */
  labels?: Record<string, string> | null;
  /** What to do with occurrences that are late, after an outage for example. */
  misfire?: MisfirePolicy | null;
  /** What is told of it and of its executions, and to whom; empty or left out: nothing. */
  notify?: Notify | null;
  /** What happens when it will never fire again. */
  on_completed?: OnCompleted | null;
  /** What to do when an occurrence comes while an execution is open. */
  overlap?: OverlapPolicy | null;
  /** What to do with a one-time instant in the past. */
  past?: PastPolicy | null;
  /** Final failures in a row after which it pauses itself; `null`: never. */
  pause_after_failures?: number | null;
  /** Given to the worker; at most 256 KiB. Left out in the basic view, and of HTTP calls. */
  payload?: Json;
  /** Workers that get its executions first. */
  prefers?: Preference | null;
  /** Priority of its executions, 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Name of the queue of its executions, which comes into being when first named. */
  queue?: string | null;
  /** Labels that a worker must show to get its executions, at most 32. */
  requires?: Record<string, string> | null;
  /** How often and when a failed attempt of its executions is tried again. */
  retry?: RetryPolicy | null;
  /** Opaque; the ETag. In a request: only change what still has this revision. */
  revision?: string | null;
  /** When it fires: exactly one kind of rule, and how it is read. Default: `{}`. */
  rule?: Rule;
  /** Name, unique in the tenant; must equal the one in the path. Minted by `POST` when left out. */
  schedule_id?: string | null;
  /** What the server knows of it; ignored in a request. */
  status?: ScheduleStatus | null;
  /** Owner; must equal the one in the path. */
  tenant?: string | null;
  /** How long its executions may take. */
  timeouts?: Timeouts | null;
  /** `basic`: the payload was left out, so this cannot be written; read it with `?view=full`. */
  view?: View | null;
}

/** What became of one schedule of a batch. */
export interface ScheduleResult {
  /** `created`, `updated`, `unchanged`; `null` when refused. */
  outcome: string | null;
  /** Status and, when refused, why. */
  result: ItemStatus;
  /** Its revision after the write; `null` when refused. */
  revision: string | null;
  /** Name of the schedule. */
  schedule_id: string | null;
}

/** Where a schedule stands. */
export type ScheduleState = "active" | "paused" | "completed";

/** What the server knows of a schedule. */
export interface ScheduleStatus {
  /** When it was completed. */
  completed_at: Instant | null;
  /** When it was created. */
  created_at: Instant | null;
  /** Executions that the rule created. */
  created_count: number;
  /** Final failures since the last success. */
  failures_in_row: number;
  /** How the execution that ended last ended. */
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
  /** The next five occurrences, in the answer to a dry run only. */
  upcoming?: NextOccurrence[];
  /** Last change of the definition. */
  updated_at: Instant | null;
  /** What in its rule may surprise. */
  warnings: Warning[];
}

/** What came of a call to a provider. */
export type SendOutcome = "unknown" | "applied" | "rejected" | "throttled" | "superseded";

/** What came of one call. */
export interface SendResult {
  /** The provider's answer, or the error. The audit log gets only its hash. */
  detail?: string | null;
  /** If in doubt, `unknown`. */
  outcome: SendOutcome;
  /** The provider's id of the request. */
  request_id?: string | null;
  /** With `throttled`: the whole provider rests so long, at most an hour. Left out: only this step waits. */
  retry_after_ms?: number | null;
}

/** Answer to a sign-off. */
export interface SignedOff {
  /** Leases given back; they spend no attempt. */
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

/** Body of `:pause`, `:resume` and `:abort` of an operation; may be left out. */
export interface SteerOperation {
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
}

/** Body of `:steer` of a resource. */
export interface SteerResource {
  /** What to do. */
  action: ResourceAction | null;
  /** Why, for the audit log. */
  reason?: string | null;
  /** When a `pause` ends; left out: in 24 h. */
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
  /** In the second report: what came of the call before this observation. */
  sent?: SendResult | null;
  /** Id of the worker, as in its claims. */
  worker_id: string;
}

/** Where an operation on a resource stands. */
export type StepStatus = "queued" | "blocked" | "sending" | "unknown" | "succeeded" | "failed" | "cancelled";

/** Body of `executions:batch`: at most 1,000, each as a submission of its own. */
export interface SubmitBatch {
  /** The submissions, at most 1,000. */
  items: SubmitExecution[];
}

/** Answer of `executions:batch`; each submission has a result of its own. */
export interface SubmitBatchResult {
  /** One for each submission, in request order. */
  items: SubmitResult[];
}

/** Work submitted directly. Only `kind` or `http` is required. */
export interface SubmitExecution {
  /** Ids of executions of the tenant that must end first. They must exist, or stand earlier in the same batch. */
  after?: string[] | null;
  /** Limits how many executions with the same key run together in the tenant. */
  concurrency_key?: string | null;
  /** From 0s to 3650d. */
  delay?: Span | null;
  /** When it may run; default: now. Not together with `delay`. */
  due_at?: Instant | null;
  /** Chosen id, unique in the tenant; left out: minted. */
  execution_id?: string | null;
  /** Instead of `kind` and `payload`: an HTTP call, which a node makes. */
  http?: HttpCall | null;
  /** Slots of its concurrency key that a lease takes; left out: one. */
  key_slots?: number | null;
  /** Name of the handler that a worker must have; 1 to 128 characters. */
  kind?: string | null;
  /** Names and values to find it by, at most 32. */
  labels?: Record<string, string> | null;
  /** What is told of its end, and to whom. */
  notify?: Notify | null;
  /** What becomes of it if they end differently: `cancel` (if left out) or `dead_letter`. */
  otherwise?: Otherwise | null;
  /** What to do with a `due_at` in the past. */
  past?: PastPolicy | null;
  /** Given to the worker; at most 256 KiB. */
  payload?: Json;
  /** Workers that get it first. */
  prefers?: Preference | null;
  /** 0 to 9; 9 goes first. */
  priority?: number | null;
  /** Name of its queue, which comes into being when first named. */
  queue?: string | null;
  /** Labels that a worker must show to get it, at most 32. */
  requires?: Record<string, string> | null;
  /** How often and when a failed attempt is tried again. */
  retry?: RetryPolicy | null;
  /** How they must end: all `succeeded` (if left out), one at least `failed`, or all `ended` in any way. */
  run_if?: RunIf | null;
  /** How long it may take. */
  timeouts?: Timeouts | null;
  /** At most one open with the same key. */
  unique?: Unique | null;
  /** `basic`: the payload was left out of what this was made from, so it is refused; read that with `?view=full`. */
  view?: View | null;
}

/** What became of one submission of a batch. */
export interface SubmitResult {
  /** Id of the new execution, or of the existing one; `null` when refused. */
  execution_id: string | null;
  /** `created`, `existing`, `replaced`; `null` when refused. */
  outcome: string | null;
  /** Status and, when refused, why. */
  result: ItemStatus;
}

/** Whether a resource is as its manifest says. */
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
  /** Most live leases; the rest waits. `null`: no bound. */
  max_leased?: number | null;
  /** Most open executions; for one more, submitting is refused and an occurrence is skipped. `null`: no bound. */
  open_executions_max?: number | null;
  /** How many leases may be granted in a span of time; the rest waits. `null`: no bound. */
  rate?: Rate | null;
  /** How long its final executions are kept where their queue does not say. */
  retention?: QueueRetention | null;
  /** Opaque; the ETag. Checked in a request if present. */
  revision?: string | null;
  /** Most schedules; one more is refused. `null`: no bound. */
  schedules_max?: number | null;
  /** What the server knows of it; ignored in a request. */
  status?: TenantStatus | null;
  /** Its name; must equal the one in the path. */
  tenant?: string | null;
  /** Its share of the leases in a queue, against the weights of others: 1 to 10,000. */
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

/** What the server knows of a tenant. */
export interface TenantStatus {
  /** When it came into being. */
  created_at: Instant | null;
  /** The operation that is deleting it; `null`: none is. */
  deletion: string | null;
  /** Who paused it, when and why; `null`: it is not paused. */
  paused: Paused | null;
}

/** What a tenant uses, beside its quotas. */
export interface TenantUsage {
  /** Live leases of its executions. */
  leased: number;
  /** Most live leases that it may have; `null`: no bound. */
  max_leased: number | null;
  /** Its executions that are not final. */
  open_executions: number;
  /** Most open executions that it may have; `null`: no bound. */
  open_executions_max: number | null;
  /** Schedules, completed ones too. */
  schedules: number;
  /** Most schedules that it may have; `null`: no bound. */
  schedules_max: number | null;
  /** Name of the tenant. */
  tenant: string;
}

/** Asks what a policy would have said of the latest plans. */
export interface TestPolicy {
  /** How many plans; left out: 20. */
  last?: number | null;
  /** It is taken as active, whatever its status. Default: `{}`. */
  spec?: PolicySpec;
}

/** What a policy would have said of one plan. */
export interface TestedPlan {
  /** Whose resources it changes. */
  collection: string;
  /** The gravest first; none: it would have passed. */
  findings: PolicyFinding[];
  /** Which. */
  plan_id: string;
}

/** Answer of a test of a policy. */
export interface TestedPlans {
  /** Newest first. */
  plans: TestedPlan[];
}

/** Limits that hold beside all others, for a time or until they are lifted. `{}` lifts them, and ends a ramp. */
export interface Throttle {
  /** Most live leases (of a key: slots); not for a kind. `null`: no bound. */
  max_leased?: number | null;
  /** How many leases may be granted in a span of time. `null`: no bound. */
  rate?: Rate | null;
  /** What the server knows of it; ignored in a request. */
  status?: ThrottleStatus | null;
  /** When both end by themselves; `null`: never. */
  until?: Instant | null;
}

/** What the server knows of a throttle. */
export interface ThrottleStatus {
  /** Which one; of a key `tenant/key`. */
  name: string;
  /** When the ramp after a pause is over; `null`: there is none. */
  ramp_ends_at: Instant | null;
  /** What it holds: `cluster`, `tenant`, `queue`, `kind` or `key`. */
  scope: string;
}

/** Bounds on how long an execution may take; the first one reached decides. `null`: no bound. */
export interface Timeouts {
  /** From 1ms to 400d. */
  attempt?: Span | null;
  /** From 1ms to 400d. */
  start?: Span | null;
  /** From 1ms to 400d. */
  total?: Span | null;
}

/** A token as it is shown: never its secret. */
export interface Token {
  /** When it was created. */
  created_at: Instant | null;
  /** When it ends by itself; `null`: it does not. */
  expires_at: Instant | null;
  /** When it was used last, to the hour; `null`: not yet. */
  last_used_at: Instant | null;
  /** The token that minted it, and ends it. */
  parent: string | null;
  /** It shows payloads, results, progress and errors. */
  payloads: boolean;
  /** Queues that it reaches, in the same way; `null`: all. */
  queues: string[] | null;
  /** What it is for. */
  roles: Role[];
  /** Tenants that it reaches, by name, or by prefix with `*` at the end; `null`: all. */
  tenants: string[] | null;
  /** Its name; the audit log knows its holder by it. */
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

/** Body of `:transfer-leadership`: which node shall lead. */
export interface TransferLeadership {
  /** Id of the voter that shall lead; `null`: the most advanced one. */
  to?: number | null;
}

/** Answer of `:transfer-leadership`: who leads now. */
export interface Transferred {
  /** Who leads, as far as the answering node knows. */
  leader: number | null;
  /** Another node leads now. */
  transferred: boolean;
}

/** Answer of `:trigger`: the execution that it created. */
export interface TriggerResult {
  /** The new execution; `null` in a dry run. */
  execution_id: string | null;
}

/** Body of `:trigger`; may be left out. */
export interface TriggerSchedule {
  /** Instead of the schedule's overlap policy. */
  overlap?: Overlap | null;
  /** Instead of the schedule's payload; left out: the schedule's own. */
  payload?: Json;
  /** Why, in words for people; at most 1 KiB. */
  reason?: string | null;
}

/** The zone data that the cluster plans with. */
export interface Tzdata {
  /** `null`: none was ever activated, so it is the release in the binary. */
  activated_at: Instant | null;
  /** The release in the binary of the node that answers. */
  bundled: string;
  /** In a dry run: what the change would move. */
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
  /** What to do when an open execution holds it. */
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

/** Answer of `/v1/upcoming`: what comes next. */
export interface UpcomingOccurrences {
  /** By due time, earliest first; one for each schedule. */
  occurrences: Upcoming[];
}

/** How much of an object is shown. What is whole carries no mark. */
export type View = "basic" | "full";

/** Work that waits, with what it waits for. */
export interface WaitingWork {
  /** There may be more of them: only the head of the line was looked at. */
  at_least: boolean;
  /** Concurrency key that it has. */
  concurrency_key: string | null;
  /** How many executions are meant. */
  count: number;
  /** Its id, for one execution. */
  execution_id: string | null;
  /** Name of the handler that it needs. */
  kind: string | null;
  /** Labels that a worker must show to get it. */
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

/** Something in a rule that may surprise. */
export interface Warning {
  /** What it is about, in snake_case. */
  code: string;
  /** What it means, for people. */
  detail: string;
}

/** A worker seen since the present leader took office. */
export interface Worker {
  /** It was told to claim no more. */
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
  /** Its claims that wait for work now. */
  polling: number;
  /** Queues of its last claim; `*`: every queue. */
  queues: string[];
  /** Id that it claims under. */
  worker_id: string;
}

/** A worker's error. Its text is cut to 16 KiB and marked. */
export interface WorkerError {
  /** Anything more, as JSON. */
  details?: Json;
  /** What went wrong, for people. */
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

  /** Lists what people changed, newest first; records are kept for 90 days. */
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

  /** The hash chain with its records, oldest link first, checked by the answering node. */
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

  /** Lists the brakes that are not off. */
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

  /** The cluster as the answering node sees it. */
  getCluster(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Cluster> {
    return this.call("GET", "/v1/cluster", { query: options });
  }

  /** Lets an empty node join; answers when it votes. */
  addMember(body: AddMember, options: { dry_run?: boolean | null } = {}): Promise<Member> {
    return this.call("POST", "/v1/cluster/members", { body, query: options });
  }

  /** Removes a node, dead or alive; its id is never used again. */
  removeMember(node: string, options: { dry_run?: boolean | null } = {}): Promise<null> {
    return this.call("POST", `/v1/cluster/members/${part(node)}:remove`, { query: options });
  }

  /** Reads its throttle; without one it has no bounds. */
  getClusterThrottle(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", "/v1/cluster/throttle", { query: options });
  }

  /** Sets limits that may end by themselves; `{}` lifts them. */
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

  /** Vouches for the leader's wall clock as it is now; answers when time follows it. */
  acceptClock(options: { dry_run?: boolean | null } = {}): Promise<LeaderClock> {
    return this.call("POST", "/v1/cluster:accept-clock", { query: options });
  }

  /** Nothing fires or is granted until resumed. */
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

  /** Fires and grants again. */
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

  /** Takes a snapshot on the answering node and purges its log. */
  takeSnapshot(options: { dry_run?: boolean | null } = {}): Promise<null> {
    return this.call("POST", "/v1/cluster:snapshot", { query: options });
  }

  /** Hands leadership to another voter. */
  transferLeadership(body?: TransferLeadership, options: { dry_run?: boolean | null } = {}): Promise<Transferred> {
    return this.call("POST", "/v1/cluster:transfer-leadership", { body, query: options });
  }

  /**
   * Moves the clock of `serve --dev --clock manual`, and answers when what became due has been decided (or after 10 s;
   * with `until_idle` after 50 s).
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

  /** Occurrences by minute; estimated from a sample when there are many schedules. */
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

  /** Reads its brake; without one the mode is `off`. */
  getKindBrake(
    kind: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Brake> {
    return this.call("GET", `/v1/kinds/${part(kind)}/brake`, { query: options });
  }

  /** Sets its brake; mode `off` removes it. */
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

  /** Reads its throttle; without one it has no bounds. */
  getKindThrottle(
    kind: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/kinds/${part(kind)}/throttle`, { query: options });
  }

  /** Sets limits that may end by themselves; `{}` lifts them. */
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

  /** Grants nothing of it, in any queue and of any tenant, until resumed. */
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

  /** Asks for work of several queues, in order of preference. */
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

  /** Gives leases back; no attempt is spent. */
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

  /** Takes leases away at an operator's request; each counts as a lease loss. */
  revokeLeases(
    body: RevokeLeases,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
    } = {},
  ): Promise<RevokeResult> {
    return this.call("POST", "/v1/leases:revoke", { body, query: options });
  }

  /** Every bound and default of this contract. */
  getLimits(): Promise<Limits> {
    return this.call("GET", "/v1/limits");
  }

  /** Lists operations, newest first; ended ones for 30 days. */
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

  /** Does one thing to everything that matches now: replays, discards, cancels, pauses, resumes, updates or deletes. */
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

  /** Ends it; what was done stays done. */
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

  /** Stops it until it is resumed. */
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

  /** Lets it go on where it stopped, with new canaries if it has any. */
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

  /** What needs somebody, the worst first; load and lateness of the last hour. */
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

  /** Computes the changes from a collection to its manifests, and what policies say of them. */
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

  /** Applies changes for up to five seconds; call it again while the status is `applying`. */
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

  /** Ends a plan; what is applied of it stays. */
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

  /** Makes a plan that goes back to earlier versions, and pins those that it replaces. */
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

  /** Says what a policy would have said of the latest plans; stores nothing. */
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

  /** Deletes a queue that holds no open execution and that no schedule names. */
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

  /** Reads its brake; without one the mode is `off`. */
  getQueueBrake(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Brake> {
    return this.call("GET", `/v1/queues/${part(queue)}/brake`, { query: options });
  }

  /** Sets its brake; mode `off` removes it. */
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

  /** Asks for work of one queue, waiting for it if need be. */
  claimFromQueue(queue: string, body: Claim, options: { dry_run?: boolean | null } = {}): Promise<ClaimResult> {
    return this.call("POST", `/v1/queues/${part(queue)}/leases:claim`, { body, query: options });
  }

  /** For the worker of a provider: reports all its jobs. */
  reportScan(queue: string, body: ScanReport, options: { dry_run?: boolean | null } = {}): Promise<ScanAnswer> {
    return this.call("POST", `/v1/queues/${part(queue)}/scans:report`, { body, query: options });
  }

  /** Depth by state and tenant, and the oldest due time. */
  queueStats(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<QueueStats> {
    return this.call("GET", `/v1/queues/${part(queue)}/stats`, { query: options });
  }

  /** For the worker of a provider: reports an observation, and asks whether to send. */
  reportStep(queue: string, body: StepReport, options: { dry_run?: boolean | null } = {}): Promise<StepAnswer> {
    return this.call("POST", `/v1/queues/${part(queue)}/steps:report`, { body, query: options });
  }

  /** Reads its throttle; without one it has no bounds. */
  getQueueThrottle(
    queue: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/queues/${part(queue)}/throttle`, { query: options });
  }

  /** Sets limits that may end by themselves; `{}` lifts them. */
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

  /** What the ready work of a queue waits for, by what it needs. */
  explainQueue(queue: string): Promise<Explanation> {
    return this.call("GET", `/v1/queues/${part(queue)}:explain`);
  }

  /** Grants nothing from it until resumed. */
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

  /** Grants from it again. */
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

  /** Lists what manifests manage, by kind and name. */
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

  /** Says whether a resource is as its manifest says. */
  getResourceHealth(
    resource: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<ResourceHealth> {
    return this.call("GET", `/v1/resources/${part(resource)}/health`, { query: options });
  }

  /** Lists the kept versions of a resource, newest first. */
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

  /** Makes a plan by which the job as it is at its provider becomes the desired state. */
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

  /** Delays of a retry policy. */
  previewRetries(body: RetryPreview): Promise<RetryPreviewResult> {
    return this.call("POST", "/v1/retries:preview", { body });
  }

  /** Times of a rule that is not stored. */
  previewSchedule(body: Preview): Promise<PreviewResult> {
    return this.call("POST", "/v1/schedules:preview", { body });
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

  /** Pauses and closes a tenant now, and removes all that it has after a hold. Abort the operation to keep it. */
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

  /** Deletes a calendar that no schedule names. */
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

  /** Creates or replaces a calendar; its schedules are replanned. A dry run lists what would move. */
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

  /** Its last ten definitions, newest first. */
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
    } = {},
  ): Promise<Page<Execution>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/dead-letters`, { query: options });
  }

  /** Counts dead letters by what went wrong: how many failed alike, and since when. */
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

  /** Runs dead letters again: up to 1,000 by id, or all that match. */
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

  /** Asks for the end of an execution. */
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

  /** What an execution waits for: every gate on its way, who shut it, since when, and when it opens. */
  explainExecution(tenant: string, execution: string): Promise<Explanation> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/executions/${part(execution)}:explain`);
  }

  /** Runs a dead letter again, as a new execution with the same payload and settings. */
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

  /** Ends a backoff or delay early; one that may run already, or does, stays as it is. */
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

  /** Submits up to 1,000 executions, each on its own. */
  submitExecutions(
    tenant: string,
    body: SubmitBatch,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
      idempotency_key?: string;
    } = {},
  ): Promise<SubmitBatchResult> {
    const { idempotency_key, ...query } = options;
    return this.call(
      "POST",
      `/v1/tenants/${part(tenant)}/executions:batch`,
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

  /** Reads its brake; without one the mode is `off`. */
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

  /** Sets its brake; mode `off` removes it. */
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

  /** Reads its throttle; without one it has no bounds. */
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

  /** Sets limits that may end by themselves; `{}` lifts them. */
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

  /** Grants nothing of it, in any queue, until resumed. */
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
      queue?: string | null;
      kind?: string | null;
      label?: string | null;
      last_outcome?: string | null;
    } = {},
  ): Promise<Page<Schedule>> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules`, { query: options });
  }

  /** Creates a schedule; its name is minted when left out. */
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

  /** Deletes a schedule; its open executions stay. */
  deleteSchedule(
    tenant: string,
    schedule: string,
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

  /** Changes a schedule by a JSON merge patch (RFC 7396) of what GET answers. */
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

  /** How its executions ended on each of the last 35 days. */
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

  /** The definitions of a schedule, newest first: the present one and the 99 before it. */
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

  /** The ledger: what became of each nominal time, newest first. */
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

  /** Runs the nominal times of a past range, as an operation. */
  backfillSchedule(
    tenant: string,
    schedule: string,
    body: Backfill,
    options: {
      dry_run?: boolean | null;
      reason?: string | null;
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

  /** Why a schedule fires or does not, what its next occurrence will meet, and what its open executions wait for. */
  explainSchedule(tenant: string, schedule: string): Promise<Explanation> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/schedules/${part(schedule)}:explain`);
  }

  /** Stops firing until resumed. */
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

  /** Fires again; a pause is caught up only when asked for. */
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

  /** Creates an execution now, beside the rule. */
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

  /** Creates or replaces up to 1,000 schedules, each on its own. */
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

  /** Reads its throttle; without one it has no bounds. */
  getTenantThrottle(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Throttle> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/throttle`, { query: options });
  }

  /** Sets limits that may end by themselves; `{}` lifts them. */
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

  /** What a tenant uses, beside its quotas. */
  tenantUsage(
    tenant: string,
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<TenantUsage> {
    return this.call("GET", `/v1/tenants/${part(tenant)}/usage`, { query: options });
  }

  /** Nothing of it fires or is granted until resumed. */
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

  /** Fires and grants again. */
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

  /** Ends a token and those that it minted, at once. Everybody may end their own, and what they minted. */
  revokeToken(token: string, options: { dry_run?: boolean | null; reason?: string | null } = {}): Promise<null> {
    return this.call("DELETE", `/v1/tokens/${part(token)}`, { query: options });
  }

  /** Gives a token another secret; the former one holds for a while. */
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

  /** Makes a token of the caller's own, which may no more than they may and ends with theirs. */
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

  /** Says which zone data is active. */
  getTzdata(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
    } = {},
  ): Promise<Tzdata> {
    return this.call("GET", "/v1/tzdata", { query: options });
  }

  /** Activates zone data on all nodes; schedules are replanned. A dry run lists what would move. */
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

  /** What comes next, over all schedules, by time. */
  listUpcoming(
    options: {
      consistency?: "linearizable" | "stale" | null;
      min_index?: number | null;
      count?: number | null;
    } = {},
  ): Promise<UpcomingOccurrences> {
    return this.call("GET", "/v1/upcoming", { query: options });
  }

  /** Lists the workers seen since the leader took office, by id. */
  listWorkers(options: { page_size?: number | null; cursor?: string | null } = {}): Promise<Page<Worker>> {
    return this.call("GET", "/v1/workers", { query: options });
  }

  /** Ends a worker's polls and gives its leases back; no attempt is spent. */
  signOffWorker(worker: string, options: { dry_run?: boolean | null } = {}): Promise<SignedOff> {
    return this.call("DELETE", `/v1/workers/${part(worker)}`, { query: options });
  }

  /** Tells a worker to claim no more. */
  drainWorker(worker: string, options: { dry_run?: boolean | null } = {}): Promise<Worker> {
    return this.call("POST", `/v1/workers/${part(worker)}:drain`, { query: options });
  }
}
