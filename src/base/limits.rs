//! Defines all of Punctual's limits in one table. Request validation, the OpenAPI document, `GET /v1/limits` and the
//! state machine read it; clients use it through `wire::limits`.
//!
//! Invariant: every limit that is enforced on requests is a row of [`TABLE`], and its value is repeated nowhere else.

use crate::width;

/// A named limit with its allowed range: one row of [`TABLE`].
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    pub name: &'static str,
    /// Minimum allowed value.
    pub min: u64,
    /// Maximum allowed value.
    pub max: u64,
    /// The unit of `min` and `max`, such as bytes or items.
    pub unit: &'static str,
    /// Description of the limit for users.
    pub about: &'static str,
}

impl Bound {
    /// The maximum as a `usize`, for comparing with lengths.
    #[must_use]
    pub const fn longest(&self) -> usize {
        width::to_usize(self.max)
    }

    /// Converts the minimum and maximum of a limit in thousandths to the decimal numbers that requests use.
    #[must_use]
    pub fn decimals(&self) -> (f64, f64) {
        let decimal = |number| f64::from(u32::try_from(number).unwrap_or(u32::MAX)) / 1_000.0;
        (decimal(self.min), decimal(self.max))
    }
}

macro_rules! bounds {
    ($($name:ident: $min:literal ..= $max:literal $unit:literal, $about:literal;)*) => {
        $(#[doc = $about]
        pub const $name: Bound = Bound {
            name: stringify!($name), min: $min, max: $max, unit: $unit, about: $about,
        };)*
        /// All limits, in the order in which the documentation lists them.
        pub const TABLE: &[Bound] = &[$($name,)*];
    };
}

bounds! {
    BODY_BYTES: 0 ..= 8_388_608 "bytes", "Body of a request.";
    PAYLOAD_BYTES: 0 ..= 262_144 "bytes", "Payload of a schedule or execution, as JSON text.";
    RESULT_BYTES: 0 ..= 65_536 "bytes", "Result of an execution, as JSON text.";
    PROGRESS_BYTES: 0 ..= 16_384 "bytes", "Progress of an attempt, as JSON text.";
    ERROR_BYTES: 0 ..= 16_384 "bytes", "Error of an attempt, as JSON text; longer errors are truncated and marked.";
    QUOTE_CHARACTERS: 0 ..= 256 "characters", "Input that an error response quotes, and each name in its pointers; longer text is shortened.";
    MESSAGE_BYTES: 0 ..= 4_096 "bytes", "Each message and pointer in an error response; longer ones lose their middle.";
    JSON_DEPTH: 0 ..= 64 "levels", "Nesting depth of arrays and objects in a payload, result, progress or error.";
    BATCH_ITEMS: 1 ..= 1_000 "items", "Items in a batch request, and leases in one worker request.";
    SCHEDULE_BATCH_ITEMS: 0 ..= 1_000 "items", "Schedules that a batch request writes, or deletes. Both together count towards `batch_items`.";
    RESTORE_EXCEPTIONS: 0 ..= 1_000 "items", "Schedules, and likewise queues, that are exceptions when a held cluster continues.";
    PAGE_SIZE: 1 ..= 1_000 "items", "Maximum number of items in a page.";
    PAGE_BYTES: 0 ..= 4_194_304 "bytes", "Approximate size of a page. A page that reaches it ends with a cursor, after at least one item.";
    PAGE_ROWS: 0 ..= 10_000 "items", "Rows scanned for one page. A page that reaches this ends with a cursor, even if it is empty.";
    WAIT_MS: 0 ..= 60_000 "ms", "How long a request can wait for work or for a result.";
    LEASE_MS: 1_000 ..= 86_400_000 "ms", "Length of a lease.";
    START_CONFIRMATION_MS: 100 ..= 10_000 "ms", "Time that a worker has to confirm that it started a leased execution.";
    RELEASE_DELAY_MS: 0 ..= 86_400_000 "ms", "Delay before a released execution can be leased again.";
    CLAIM_LEASES: 1 ..= 1_000 "items", "Leases that one claim returns.";
    CLAIM_BYTES: 1 ..= 8_388_608 "bytes", "Total size of the payloads that one claim returns. The first lease is returned whatever its size.";
    CLAIM_QUEUES: 1 ..= 32 "items", "Queues that one claim can name.";
    CLAIM_KINDS: 1 ..= 256 "items", "Job kinds that one claim can name.";
    CLAIM_SLOTS: 1 ..= 100_000 "items", "Leases that a worker may hold.";
    REQUEST_ID_CHARACTERS: 1 ..= 200 "characters", "Length of a claim's `request_id`, which should contain 128 random bits.";
    NAME_CHARACTERS: 1 ..= 128 "characters", "Length of the name of a tenant, queue, schedule, execution or job kind.";
    WORKER_ID_CHARACTERS: 1 ..= 200 "characters", "Name of a worker.";
    KEY_BYTES: 1 ..= 256 "bytes", "Concurrency, unique, sequence and idempotency keys.";
    SCHEDULE_KEY_BYTES: 1 ..= 512 "bytes", "Key of a schedule in its schedule group.";
    DESCRIPTION_BYTES: 0 ..= 1_024 "bytes", "Description of a schedule or calendar.";
    REASON_BYTES: 0 ..= 1_024 "bytes", "Length of the `reason` that a request gives for a change.";
    LABELS: 0 ..= 32 "items", "Labels on one object. The same limit applies to the worker labels that it requires.";
    LABEL_KEY_BYTES: 1 ..= 63 "bytes", "Key of a label.";
    LABEL_VALUE_BYTES: 0 ..= 255 "bytes", "Value of a label.";
    INDEXED_LABELS: 0 ..= 4 "items", "Labels that one tenant indexes.";
    PRIORITY: 0 ..= 9 "items", "Priority; 9 is highest.";
    MAX_ATTEMPTS: 1 ..= 100_000 "items", "Attempts of an execution.";
    BACKOFF_MS: 0 ..= 2_592_000_000 "ms", "Delay between attempts.";
    MAX_ELAPSED_MS: 1 ..= 34_560_000_000 "ms", "`retry.max_elapsed`.";
    MULTIPLIER_MILLI: 1_000 ..= 100_000 "thousandths", "`retry.multiplier`.";
    RETRY_JITTER_MILLI: 0 ..= 1_000 "thousandths", "`retry.jitter`.";
    LEASE_LOSSES: 1 ..= 1_000 "items", "`retry.max_lease_losses`.";
    NON_RETRYABLE: 0 ..= 64 "items", "Error types in `retry.non_retryable`.";
    ERROR_TYPE_BYTES: 1 ..= 128 "bytes", "Length of the `type` of an error that a worker reports.";
    TIMEOUT_MS: 1 ..= 34_560_000_000 "ms", "Timeouts of an execution and of an HTTP job.";
    HTTP_SECRETS: 0 ..= 32 "items", "Secrets that one HTTP job uses.";
    COMMAND_SECRETS: 0 ..= 32 "items", "Secrets that one command uses.";
    SUCCESS_CODES: 0 ..= 32 "items", "Further exit codes that count as a command's success.";
    COMMAND_ARGUMENT_BYTES: 0 ..= 131_071 "bytes", "Shell line, argument or variable of a command. Linux allows no more.";
    DELAY_MS: 0 ..= 315_360_000_000 "ms", "`delay` and `max_wait` of a submission, and `skip_past` of a batch of schedules.";
    MISFIRE_THRESHOLD_MS: 3_000 ..= 31_536_000_000 "ms", "How late a run can be before it counts as missed (`misfire.threshold`). The minimum leaves time for a failover.";
    CATCH_UP_MAX: 1 ..= 10_000 "items", "`misfire.catch_up_max`.";
    CATCH_UP_WINDOW_MS: 0 ..= 31_536_000_000 "ms", "`misfire.catch_up_window`.";
    CATCH_UP_RATE: 1 ..= 1_000 "items", "Count in `misfire.catch_up_rate`.";
    RESUME_CATCH_UP: 1 ..= 60 "items", "`catch_up_max` of a resume.";
    MAX_OPEN: 1 ..= 1_000 "items", "Open executions of a schedule.";
    OVERLAP_BUFFER: 1 ..= 100 "items", "`overlap.buffer`.";
    MAX_OCCURRENCES: 1 ..= 9_007_199_254_740_991 "items", "`rule.max_occurrences`.";
    JITTER_MS: 0 ..= 604_800_000 "ms", "`rule.jitter`.";
    EXCLUDE_DATES: 0 ..= 1_000 "items", "`rule.exclude_dates`.";
    RULE_CALENDARS: 0 ..= 8 "items", "`rule.calendars`.";
    ROLL_DAYS: 1 ..= 31 "items", "Days by which `rule.roll` can move a run that falls on an excluded day.";
    ROLL_TIMES: 1 ..= 24 "items", "Number of runs per day for a rule that moves runs off excluded days (`rule.roll`).";
    CALENDARS: 0 ..= 1_000 "items", "Calendars of the cluster.";
    TENANT_CALENDARS: 0 ..= 100 "items", "Calendars of a tenant.";
    CALENDAR_DATES: 0 ..= 1_000 "items", "Dates in each of a calendar's lists `exclude_dates` and `include_dates`.";
    CALENDAR_RULES: 0 ..= 50 "items", "Rules in each of a calendar's lists `exclude_rules` and `include_rules`.";
    CALENDAR_RULE_BYTES: 1 ..= 64 "bytes", "Length of one rule in a calendar.";
    CALENDAR_GENERATIONS: 1 ..= 10 "items", "Versions of a calendar's definition that are kept.";
    ZONES: 1 ..= 2_000 "items", "Time zones in one release of the time zone database.";
    ZONE_FILE_BYTES: 1 ..= 65_536 "bytes", "TZif file of a time zone.";
    MOVES_EXAMINED: 1 ..= 10_000 "items", "Schedules examined by one dry run of a calendar or time zone data change; it then returns a cursor.";
    MOVES_AHEAD_MS: 0 ..= 31_622_400_000 "ms", "How far ahead a dry run of a calendar or time zone data change looks.";
    COMPUTING_MS: 0 ..= 2_000 "ms", "Time that a forecast, or a dry run of a calendar or time zone data change, spends reading schedules; it then returns a smaller sample or a cursor.";
    DEAD_LETTER_GROUPS: 0 ..= 1_000 "items", "Dead letter groups in a response; `complete` shows whether there are more.";
    DEAD_LETTER_GROUP_ROWS: 0 ..= 20_000 "items", "Stored rows that the server reads to count dead letter groups for one response.";
    READY_CLASSES: 0 ..= 10_000 "items", "Distinct combinations of job kind, `requires` and `prefers` that the leader caches for each tenant and queue. Ready executions with other combinations are read from disk.";
    FAIR_CLASSES: 0 ..= 2_000 "items", "Distinct combinations of concurrency key, priority, kind and worker labels that the leader loads for each tenant in a queue with `fair_keys`. Others wait in order of their oldest jobs.";
    FAIR_SCAN_JOBS: 0 ..= 500_000 "items", "Ready executions of a tenant that a new leader scans for keys before it starts any of them, in a queue with `fair_keys`.";
    STATS_TENANTS: 0 ..= 1_000 "items", "Tenants in the statistics of a queue.";
    PROBLEMS_LISTED: 1 ..= 1_000 "items", "Problems in one response.";
    PROBLEMS_ACKNOWLEDGED: 0 ..= 1_000 "items", "Problems that one request acknowledges. The response says if more match.";
    RERUN_LISTED: 0 ..= 1_000 "items", "Runs that the response to a rerun lists. It counts the others.";
    PROBLEMS_EXAMINED: 0 ..= 10_000 "items", "Schedules or jobs of each sort that are examined for one tenant's problems.";
    EXPLAIN_TENANTS: 0 ..= 20 "items", "Tenants examined when explaining a queue.";
    EXPLAIN_READY: 0 ..= 1_000 "items", "Ready executions examined when explaining a queue.";
    EXPLAIN_KEYS: 0 ..= 10 "items", "Concurrency keys per tenant that `explain` checks for waiting executions.";
    EXPLAIN_PARKED: 0 ..= 400 "items", "How many executions `explain` examines in one queue to find the concurrency keys that they wait for.";
    EXPLAIN_GROUPS: 0 ..= 50 "items", "Groups of similar work shown when explaining a queue.";
    BACKUPS_AT_ONCE: 0 ..= 2 "items", "Backups that a node sends at a time.";
    FORECAST_MINUTES: 1 ..= 1_440 "items", "Minutes that a forecast of upcoming runs covers.";
    FORECAST_SAMPLE: 1 ..= 10_000 "items", "Approximate number of schedules that a forecast computes; above this, it uses a sample.";
    FORECAST_NAMES: 1 ..= 1_000_000 "items", "Approximate number of schedule names that a forecast reads to choose its sample.";
    FORECAST_TIMERS: 0 ..= 20_000_000 "items", "Next runs that a forecast counts exactly. It estimates the others from a sample.";
    FORECAST_TIMERS_MS: 0 ..= 3_000 "ms", "Time that a forecast spends counting next runs.";
    FORECAST_LISTED: 0 ..= 100 "items", "Schedules that a forecast lists by name.";
    EVERY_MS: 1_000 ..= 315_360_000_000 "ms", "`rule.every`.";
    CRON_CHARACTERS: 1 ..= 1_000 "characters", "A cron expression.";
    RRULE_BYTES: 1 ..= 8_000 "bytes", "`rule.rrule`.";
    ISO8601_BYTES: 1 ..= 200 "bytes", "`rule.iso8601`.";
    KEEP_FOR_MS: 0 ..= 34_560_000_000 "ms", "`on_completed.keep_for`.";
    NOT_SUCCEEDED_MS: 60_000 ..= 34_560_000_000 "ms", "Duration of `not_succeeded_within`.";
    NOTICE_EVERY_MS: 0 ..= 2_592_000_000 "ms", "`notify.at_most_every`.";
    RUNNING_LONGER_MS: 1_000 ..= 34_560_000_000 "ms", "Duration of `running_longer_than`.";
    NOTIFY_AFTER_FAILURES: 1 ..= 1_000 "items", "`notify.after_failures`.";
    MUTE_MS: 1_000 ..= 2_592_000_000 "ms", "Duration of a mute.";
    NOTIFY_CHANNELS: 0 ..= 5 "items", "`notify.channels`.";
    CHANNELS: 0 ..= 1_000 "items", "Channels in the cluster.";
    CHANNEL_BYTES: 0 ..= 16_384 "bytes", "Definition of a channel, as JSON text.";
    CHANNEL_RECIPIENTS: 0 ..= 50 "items", "Recipients of an email channel.";
    CHANNEL_LOG_LINES: 0 ..= 100 "items", "Log lines in a channel's message.";
    CHANNEL_SOURCES: 0 ..= 256 "items", "Schedules and job kinds for which a channel remembers its last notification. It needs this to apply `at_most_every` and to send `recovered`. Also the open alerts of a channel that follows problems; further problems share one summary.";
    PAUSE_AFTER_FAILURES: 1 ..= 1_000_000 "items", "`pause_after_failures`.";
    KEY_LEASED: 0 ..= 4_294_967_295 "items", "Slots of a concurrency key. A running execution takes one by default.";
    KEY_SLOTS: 1 ..= 1_000 "items", "How many slots of a concurrency key one execution takes.";
    KEYS: 0 ..= 100_000 "items", "Concurrency keys of the cluster that have limits or are paused.";
    KEY_RATES: 0 ..= 200_000 "items", "Concurrency keys of the cluster that have used part of their burst under `rate_per_key`. A tenant gets half of what other tenants leave free, and its further keys wait.";
    THROTTLES: 0 ..= 1_000 "items", "Throttles in the cluster, including the temporary rate limits of resumed work that is ramping up.";
    AGEING_MS: 1_000 ..= 2_592_000_000 "ms", "`ageing` of a queue.";
    PREFERS_WAIT_MS: 1 ..= 86_400_000 "ms", "`prefers.wait`.";
    WEIGHT: 1 ..= 10_000 "items", "Weight of a tenant, which sets its share of a queue's workers.";
    WEIGHTS: 0 ..= 1_000 "items", "Entries in a queue's tenant weights, and in its list of allowed tenants.";
    LIMIT_VALUE: 0 ..= 9_007_199_254_740_991 "items", "Largest number that you can enter for a limit or quota.";
    RATE_COUNT: 1 ..= 1_000_000 "items", "`count` and `burst` of a rate limit.";
    RATE_PER_MS: 1 ..= 86_400_000 "ms", "Period of a rate limit.";
    RETENTION_MS: 3_600_000 ..= 34_560_000_000 "ms", "Retention of final executions, and of the change feed.";
    AUDIT_RETENTION_MS: 0 ..= 7_776_000_000 "ms", "How long audit records are kept.";
    ATTEMPTS_KEPT: 0 ..= 20 "items", "Number of attempts kept for an execution. Beyond that, the oldest except the first are dropped.";
    GENERATIONS_KEPT: 0 ..= 100 "items", "Versions of a schedule's definition that are kept.";
    FEED_CONSUMERS: 0 ..= 256 "items", "Streams and polls of the change feed that one node serves at a time.";
    TENANT_HOLD_MS: 0 ..= 7_776_000_000 "ms", "Time before a deleted tenant's data is removed.";
    TENANTS_MAX: 0 ..= 10_000 "items", "Tenants of the cluster.";
    QUEUES_MAX: 0 ..= 10_000 "items", "Queues of the cluster.";
    WORKERS: 0 ..= 50_000 "items", "Size of the list of workers. A worker with many queues, kinds or labels takes one extra entry per KiB of these. When the list is full, the tenant with the most workers loses its oldest entry.";
    TENANT_SHARE: 0 ..= 90 "percent", "Share of the free capacity that one tenant may use. The share applies to queues, derived tokens, concurrency keys, throttles, circuit breakers, channels, parent schedules, managed resources, connections, requests in progress, waiting requests, feed consumers and the slots for HTTP jobs, in total and for each host.";
    TENANT_THREADS: 1 ..= 4 "items", "How many expensive requests of one tenant or token a node processes at once. These include previews, schedule writes, lists, forecasts, plans and large bodies.";
    TENANT_DRY_RUNS: 1 ..= 8 "items", "Dry runs of one tenant or token that a node runs at a time.";
    TENANT_BUFFER_BYTES: 0 ..= 134_217_728 "bytes", "Memory of a node for the large request bodies and list pages of one tenant.";
    TENANT_WRITES: 1 ..= 8_192 "items", "Pending writes of one tenant. A request counts as its number of items or its size in KiB, whichever is larger. Workers' reports have a separate limit of the same size.";
    TENANT_WAIT_MS: 0 ..= 5_000 "ms", "How long a request waits when its tenant has reached `tenant_threads`, `tenant_dry_runs`, `tenant_buffer_bytes` or `tenant_writes` before it gets 429.";
    REQUEST_COMPUTING_MS: 0 ..= 10_000 "ms", "Time that one request may spend evaluating rules. After it, a batch or plan rejects further rules that use `rrule` or `calendars`, and a forecast stops sampling.";
    PAUSED_KINDS_MAX: 0 ..= 1_000 "items", "Job kinds that can be paused at the same time.";
    TOKENS_MAX: 0 ..= 10_000 "items", "Tokens of the cluster.";
    TOKENS_MINTED: 0 ..= 100 "items", "Tokens derived from one token.";
    SESSIONS_MAX: 0 ..= 1_000 "items", "Sessions of one person or machine from single sign-on. A new session replaces the oldest.";
    IDENTITY_BYTES: 1 ..= 256 "bytes", "Name of a person or machine from single sign-on.";
    JWT_BYTES: 1 ..= 32_768 "bytes", "A JWT, an authorization code or a code verifier.";
    SIGN_INS_AT_ONCE: 0 ..= 256 "items", "Sign-ins in progress at one issuer. Further ones get 429.";
    OPERATIONS_MAX: 0 ..= 10 "items", "Bulk operations in progress in one tenant.";
    OPERATIONS_KEPT: 0 ..= 1_000 "items", "Bulk operations that the cluster keeps, including finished ones.";
    TOKEN_NAMES: 1 ..= 100 "items", "Tenant names and prefixes, or queue names and prefixes, in one token's scope.";
    TOKEN_LIFE_MS: 1_000 ..= 315_360_000_000 "ms", "Lifetime of a token that expires.";
    DEADLINE_SERIES: 0 ..= 100 "items", "Deadlines of each kind with their own series of `punctual_deadline_left_seconds`. The others share the name `_other`.";
    TOKEN_OVERLAP_MS: 0 ..= 2_592_000_000 "ms", "How long a token's old secret stays valid after rotation.";
    MANIFESTS: 0 ..= 20_000 "items", "Manifests in one plan. The same limit applies to its changes.";
    SPEC_BYTES: 0 ..= 65_536 "bytes", "`spec` of a manifest, as JSON text.";
    PLAN_BYTES: 0 ..= 33_554_432 "bytes", "Total size of one plan's changes, including the definitions before and after.";
    CHILD_PLAN_CHANGES: 0 ..= 1_000 "items", "Number of changes above which a plan is stored in several parts.";
    PLANS: 0 ..= 500 "items", "Plans that are kept. The tenant with the most loses its oldest first.";
    PLAN_LIFE_MS: 60_000 ..= 604_800_000 "ms", "Duration of an approval, or of a policy's time window for changes. The maximum is also how long a plan stays valid.";
    PRUNE_HOLD_MS: 60_000 ..= 2_592_000_000 "ms", "How long a plan waits before it deletes a resource whose manifest was removed.";
    RESOURCES: 0 ..= 100_000 "items", "Managed resources of the cluster.";
    RESOURCE_VERSIONS: 0 ..= 20 "items", "Versions that are kept of a managed resource.";
    RESOURCE_OPERATIONS: 0 ..= 20 "items", "Past operations that are kept in the history of an external job.";
    DELETED_RESOURCES: 0 ..= 10_000 "items", "Deleted resources whose versions are kept. The tenant with the most loses its oldest first.";
    DELETED_RESOURCE_BYTES: 0 ..= 131_072 "bytes", "Total size of the versions that are kept for one deleted resource; the oldest are removed first.";
    WAVE_CHANGES: 1 ..= 20_000 "items", "Changes to external jobs in one wave (stage) of a plan's rollout.";
    PINS: 0 ..= 10 "items", "Rolled-back versions of one resource that are remembered, so that a later plan does not reapply them by accident.";
    POLICIES: 0 ..= 50 "items", "Policies of the cluster.";
    POLICY_BYTES: 0 ..= 8_192 "bytes", "`spec` of a policy, as JSON text.";
    POLICY_ITEMS: 1 ..= 20 "items", "A list in a policy.";
    GLOB_BYTES: 1 ..= 128 "bytes", "A glob or the path of a field in a policy.";
    PLAN_PERCENT: 0 ..= 100 "percent", "`max_percent` of a policy.";
    APPROVALS: 1 ..= 32 "items", "Approvals of a plan.";
    FINDINGS: 0 ..= 100 "items", "Policy results that are kept for a plan, most severe first.";
    TESTED_PLANS: 1 ..= 50 "items", "Plans that a policy is tested against.";
    JOB_BYTES: 0 ..= 16_384 "bytes", "`spec` of an external job, as JSON text.";
    JOB_NAME_BYTES: 1 ..= 255 "bytes", "Name of a job at its provider.";
    SCANNED_JOBS: 0 ..= 10_000 "items", "Jobs that a scan of one provider reports.";
    SCAN_EVERY_MS: 1_000 ..= 86_400_000 "ms", "Time between two scans of a provider.";
    SEND_DEADLINE_MS: 100 ..= 600_000 "ms", "Duration of a request to a provider.";
    PROVIDER_WAIT_MS: 0 ..= 2_592_000_000 "ms", "`settle`, `token_ttl`, `unknown_budget` and `soak` of a provider.";
    PROVIDER_TEXT: 0 ..= 400 "characters", "Length of an error message or version marker that a provider reports; longer text is truncated.";
    CALLS_IN_FLIGHT: 1 ..= 500 "items", "Number of concurrent requests to providers. This limits each value in `max_in_flight`.";
    STEP_ATTEMPTS: 0 ..= 25 "items", "Requests sent to a provider for one step of a change, including retries.";
    FLAPS: 0 ..= 3 "items", "Automatic drift repairs of one resource per hour. After that, the resource is quarantined and no longer repaired.";
    OPERATION_RATE: 1 ..= 10_000 "items", "Items that a bulk operation processes per second.";
    DEAD_LETTERS_KEPT: 1 ..= 100_000 "items", "Number of dead letters that a queue keeps for each tenant, if you set a limit.";
    LOG_BYTES: 0 ..= 67_108_864 "bytes", "Log output that a queue can be set to keep for each attempt.";
    LOG_PAGE_BYTES: 0 ..= 262_144 "bytes", "Approximate size of a page of a log.";
    LOG_TENANT_RATE: 0 ..= 524_288 "bytes", "Log output that one tenant stores per second, averaged over four seconds. The rate is lower while several tenants together reach `log_cluster_rate`.";
    LOG_CLUSTER_RATE: 0 ..= 1_048_576 "bytes", "Log output that the cluster stores per second.";
    LOG_READERS: 0 ..= 256 "items", "Log streams, downloads and long polls that one node serves at a time.";
    RAMP_MS: 0 ..= 86_400_000 "ms", "Time in which an operation, a circuit breaker or resumed work ramps up to full speed.";
    AFTER: 0 ..= 100 "items", "Executions that one execution can depend on (`after`).";
    DEPENDENTS: 0 ..= 32 "items", "Executions that can depend on the same execution.";
    PARENTS: 1 ..= 16 "items", "Schedules that one schedule runs after.";
    FOLLOWERS: 0 ..= 32 "items", "Schedules that run after one schedule.";
    FOLLOWED_SCHEDULES: 0 ..= 100_000 "items", "Number of schedules in the cluster that are a parent of another schedule (`after_schedules`).";
    CHAIN_WAIT_MS: 0 ..= 2_592_000_000 "ms", "How long a schedule waits for a parent's run to begin, or for a failed parent to be replayed.";
    PARENT_RESULTS_BYTES: 0 ..= 262_144 "bytes", "Total size of the parents' results that a worker receives with a job. Results that do not fit are marked `truncated`.";
    PARENTS_WITHIN_MS: 1 ..= 604_800_000 "ms", "How far the run of a parent may lie from its child's scheduled time (`parents_within`).";
    CHAIN_REACH: 0 ..= 200 "items", "Schedules that a backfill of a chain runs, and that `include_upstream` looks at.";
    CHAIN_SHOWN: 0 ..= 200 "items", "Schedules shown in one chain.";
    OPEN_BATCHES: 0 ..= 100_000 "items", "Batches of one tenant that have not ended. A lower `open_executions_max` applies instead.";
    BATCH_MEMBERS: 0 ..= 100_000_000 "items", "Members of one batch.";
    BATCH_EXPIRY_MS: 1_000 ..= 2_592_000_000 "ms", "Time within which a batch must be sealed.";
    BATCH_KEEP_MS: 0 ..= 1_209_600_000 "ms", "How long a batch is kept after it has ended.";
    FOLLOW_UPS: 0 ..= 3 "items", "Follow-ups of one batch.";
    FOLLOW_UP_BYTES: 0 ..= 65_536 "bytes", "Payload of a batch's follow-up, as JSON text.";
    HOSTS: 0 ..= 2_000 "items", "Number of hosts recorded for one tenant. Hosts whose workers serve all tenants have a separate list of the same size.";
    HOST_WORKERS: 0 ..= 8 "items", "Number of different worker configurations (queues, kinds and labels) remembered for one host.";
    HOST_BYTES: 0 ..= 16_384 "bytes", "Approximate size of the queues, kinds and labels that are remembered for one host.";
    HOST_FORGET_MS: 0 ..= 604_800_000 "ms", "Time without a request from its workers after which a host is forgotten.";
    HOSTS_AT_ONCE: 1 ..= 4_000 "items", "Limit on the hosts that run a schedule's job at a time.";
    HOST_FAILURES: 1 ..= 4_000 "items", "Range of `max_failures`: once this many hosts have failed, the job is not started on the remaining hosts.";
    BRAKES: 0 ..= 1_000 "items", "Circuit breakers in the cluster.";
    BRAKE_FAILED: 0 ..= 99 "percent", "Failure rate above which a circuit breaker engages.";
    BRAKE_WINDOW: 1 ..= 64 "items", "Recent attempts that a circuit breaker evaluates.";
    PROBE_EVERY_MS: 1_000 ..= 3_600_000 "ms", "Time between the trial executions that an engaged circuit breaker lets through.";
    SPARED: 0 ..= 100 "items", "While a circuit breaker is engaged, a failure uses up no attempt. This is how often that can happen to one execution.";
    CANARY: 0 ..= 1_000 "items", "Trial executions (canaries) that a bulk operation runs before the rest.";
    MAX_FAILED: 0 ..= 100 "percent", "Failure rate above which a bulk operation pauses itself.";
    BACKFILL_TIMES: 0 ..= 100_000 "items", "Scheduled times that one backfill covers.";
    PREVIEW_COUNT: 1 ..= 1_000 "items", "Scheduled times or retry delays that one preview lists.";
    CURSOR_BYTES: 0 ..= 4_096 "bytes", "Length of a pagination cursor.";
    CLOCK_ADVANCE_MS: 1 ..= 34_560_000_000 "ms", "How far one request can advance the manual clock of a development node.";
}

/// How much of a shared `limit` one tenant may use while other tenants use `others`. It is at least 1 if anything is free.
#[must_use]
pub const fn tenant_share(limit: u64, others: u64) -> u64 {
    let free = limit.saturating_sub(others);
    let share = free.saturating_mul(TENANT_SHARE.max) / 100;
    if share == 0 && free > 0 { 1 } else { share }
}

macro_rules! fields {
    ($($schema:ident { $($field:ident: $row:ident,)* })*) => {
        /// The limit of each request field, as (type name, field name, limit). For a map, the limit applies to its
        /// values.
        pub const FIELDS: &[(&str, &str, &Bound)] =
            &[$($((stringify!($schema), stringify!($field), &$row),)*)*];
    };
}

// The limit that validation applies to each field, for the OpenAPI document. A test sends a value below and above each
// range.
fields! {
    AdvanceClock { by: CLOCK_ADVANCE_MS, }
    AppendLogs { worker_id: WORKER_ID_CHARACTERS, logs: BATCH_ITEMS, }
    Approvers { count: APPROVALS, expires_after: PLAN_LIFE_MS, }
    Backfill { rate: OPERATION_RATE, ramp: RAMP_MS, canary: CANARY, max_failed: MAX_FAILED, }
    Brake { max_failed: BRAKE_FAILED, window: BRAKE_WINDOW, probe_every: PROBE_EVERY_MS, ramp: RAMP_MS, }
    Calendar {
        description: DESCRIPTION_BYTES,
        exclude_rules: CALENDAR_RULES,
        include_rules: CALENDAR_RULES,
        exclude_dates: CALENDAR_DATES,
        include_dates: CALENDAR_DATES,
    }
    Channel { to: CHANNEL_RECIPIENTS, log_lines: CHANNEL_LOG_LINES, }
    Claim {
        worker_id: WORKER_ID_CHARACTERS,
        request_id: REQUEST_ID_CHARACTERS,
        queues: CLAIM_QUEUES,
        max: CLAIM_LEASES,
        max_bytes: CLAIM_BYTES,
        wait_ms: WAIT_MS,
        lease_ms: LEASE_MS,
        slots: CLAIM_SLOTS,
        kinds: CLAIM_KINDS,
        start_confirmation_ms: START_CONFIRMATION_MS,
        last_attempt_confirmation_ms: START_CONFIRMATION_MS,
    }
    CompleteLeases { worker_id: WORKER_ID_CHARACTERS, leases: BATCH_ITEMS, }
    CreateBatch {
        description: DESCRIPTION_BYTES,
        expires_after: BATCH_EXPIRY_MS,
    }
    CreateOperation { rate: OPERATION_RATE, ramp: RAMP_MS, canary: CANARY, max_failed: MAX_FAILED, schedule_group: NAME_CHARACTERS, }
    CreatePlan { manifests: MANIFESTS, hold: PRUNE_HOLD_MS, source_ref: REASON_BYTES, }
    CreateToken {
        token: NAME_CHARACTERS,
        tenants: TOKEN_NAMES,
        queues: TOKEN_NAMES,
        expires_in: TOKEN_LIFE_MS,
    }
    DeadLetterChoice { execution_ids: BATCH_ITEMS, }
    DeadLetterLimit { max: DEAD_LETTERS_KEPT, }
    IndexedLabels { labels: INDEXED_LABELS, }
    FailItem { retry_in_ms: BACKOFF_MS, }
    FailLeases { worker_id: WORKER_ID_CHARACTERS, leases: BATCH_ITEMS, }
    Feed { retention: RETENTION_MS, }
    HttpCall { timeout: TIMEOUT_MS, secrets: HTTP_SECRETS, }
    KeyLimits { max_leased: KEY_LEASED, }
    LogItem { offset: LIMIT_VALUE, }
    LogLimit { max_bytes: LOG_BYTES, }
    MisfirePolicy {
        threshold: MISFIRE_THRESHOLD_MS,
        catch_up_window: CATCH_UP_WINDOW_MS,
        catch_up_max: CATCH_UP_MAX,
    }
    Mute { duration: MUTE_MS, }
    Notify { after_failures: NOTIFY_AFTER_FAILURES, channels: NOTIFY_CHANNELS, queue: NAME_CHARACTERS, kind: NAME_CHARACTERS, at_most_every: NOTICE_EVERY_MS, }
    OnCompleted { keep_for: KEEP_FOR_MS, }
    OverlapPolicy { max_open: MAX_OPEN, buffer: OVERLAP_BUFFER, }
    PolicyRules {
        min_interval: EVERY_MS,
        max_resources: LIMIT_VALUE,
        max_changes: LIMIT_VALUE,
        max_deletes: LIMIT_VALUE,
        max_percent: PLAN_PERCENT,
    }
    PolicyWaves { first: WAVE_CHANGES, size: WAVE_CHANGES, max_failures: MANIFESTS, }
    Pause { ramp: RAMP_MS, }
    Preference { wait: PREFERS_WAIT_MS, }
    Preview { count: PREVIEW_COUNT, }
    Queue {
        max_pending: LIMIT_VALUE,
        max_leased: LIMIT_VALUE,
        weights: WEIGHT,
        allowed_tenants: WEIGHTS,
        max_leased_per_key: KEY_LEASED,
        ageing: AGEING_MS,
    }
    QueueDefaults { priority: PRIORITY, }
    QueueRetention { succeeded: RETENTION_MS, other: RETENTION_MS, dead_lettered: RETENTION_MS, }
    ProviderJob { fence: LIMIT_VALUE, }
    ProviderSpec {
        max_in_flight: CALLS_IN_FLIGHT,
        send_deadline: SEND_DEADLINE_MS,
        settle: PROVIDER_WAIT_MS,
        token_ttl: PROVIDER_WAIT_MS,
        unknown_budget: PROVIDER_WAIT_MS,
        scan_every: SCAN_EVERY_MS,
        soak: PROVIDER_WAIT_MS,
    }
    Rate { count: RATE_COUNT, per: RATE_PER_MS, burst: RATE_COUNT, }
    ReleaseItem { delay_ms: RELEASE_DELAY_MS, reason: REASON_BYTES, }
    ReleaseLeases { worker_id: WORKER_ID_CHARACTERS, leases: BATCH_ITEMS, }
    RenewItem { lease_ms: LEASE_MS, }
    RenewLeases { worker_id: WORKER_ID_CHARACTERS, leases: BATCH_ITEMS, }
    ReportItem { retry_in_ms: BACKOFF_MS, delay_ms: RELEASE_DELAY_MS, reason: REASON_BYTES, }
    ReportLeases { worker_id: WORKER_ID_CHARACTERS, leases: BATCH_ITEMS, }
    Reschedule { delay: DELAY_MS, }
    RerunProblem { rate: OPERATION_RATE, }
    ResumeSchedule { catch_up_max: RESUME_CATCH_UP, }
    RetryPolicy {
        max_attempts: MAX_ATTEMPTS,
        initial_backoff: BACKOFF_MS,
        multiplier: MULTIPLIER_MILLI,
        max_backoff: BACKOFF_MS,
        jitter: RETRY_JITTER_MILLI,
        max_elapsed: MAX_ELAPSED_MS,
        max_lease_losses: LEASE_LOSSES,
        non_retryable: NON_RETRYABLE,
    }
    RetryPreview { count: PREVIEW_COUNT, }
    RevokeLeases { leases: BATCH_ITEMS, }
    RotateToken { keep_old: TOKEN_OVERLAP_MS, expires_in: TOKEN_LIFE_MS, }
    Rule {
        cron: CRON_CHARACTERS,
        every: EVERY_MS,
        after_end: EVERY_MS,
        rrule: RRULE_BYTES,
        iso8601: ISO8601_BYTES,
        max_occurrences: MAX_OCCURRENCES,
        jitter: JITTER_MS,
        exclude_dates: EXCLUDE_DATES,
        calendars: RULE_CALENDARS,
    }
    ScanReport { jobs: SCANNED_JOBS, }
    Schedule {
        schedule_id: NAME_CHARACTERS,
        description: DESCRIPTION_BYTES,
        kind: NAME_CHARACTERS,
        queue: NAME_CHARACTERS,
        priority: PRIORITY,
        concurrency_key: KEY_BYTES,
        key_slots: KEY_SLOTS,
        pause_after_failures: PAUSE_AFTER_FAILURES,
        after_schedules: PARENTS,
        parents_within: PARENTS_WITHIN_MS,
        max_parallel: HOSTS_AT_ONCE,
        max_failures: HOST_FAILURES,
        schedule_group: NAME_CHARACTERS,
        schedule_key: SCHEDULE_KEY_BYTES,
    }
    ScheduleBatch { items: SCHEDULE_BATCH_ITEMS, delete: SCHEDULE_BATCH_ITEMS, skip_past: DELAY_MS, }
    ScheduleChanges { queue: NAME_CHARACTERS, priority: PRIORITY, jitter: JITTER_MS, schedule_group: NAME_CHARACTERS, }
    SendResult { retry_after_ms: LIMIT_VALUE, }
    Sequence { key: KEY_BYTES, }
    SubmitBatch { items: BATCH_ITEMS, idempotency_keys: BATCH_ITEMS, traceparents: BATCH_ITEMS, tracestates: BATCH_ITEMS, }
    SubmitExecution {
        after: AFTER,
        execution_id: NAME_CHARACTERS,
        kind: NAME_CHARACTERS,
        queue: NAME_CHARACTERS,
        delay: DELAY_MS,
        priority: PRIORITY,
        concurrency_key: KEY_BYTES,
        key_slots: KEY_SLOTS,
    }
    Tenant {
        weight: WEIGHT,
        max_leased: LIMIT_VALUE,
        schedules_max: LIMIT_VALUE,
        open_executions_max: LIMIT_VALUE,
    }
    TestPolicy { last: TESTED_PLANS, }
    Throttle { max_leased: LIMIT_VALUE, }
    Timeouts { start: TIMEOUT_MS, attempt: TIMEOUT_MS, total: TIMEOUT_MS, }
    Unique { key: KEY_BYTES, }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_nonempty_ranges_of_json_safe_integers() {
        assert!(TABLE.iter().all(|b| b.min <= b.max && b.max < (1 << 53)));
    }

    #[test]
    fn no_limit_is_listed_twice() {
        let names: std::collections::BTreeSet<_> = TABLE.iter().map(|b| b.name).collect();
        assert_eq!(names.len(), TABLE.len());
    }
}
