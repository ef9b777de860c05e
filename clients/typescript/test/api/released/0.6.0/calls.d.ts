export interface Page<Item> {
    items: Item[];
    next_cursor: string | null;
}
export interface CallParts {
    body?: unknown;
    query?: object;
    headers?: Record<string, string | undefined>;
}
export interface AcknowledgeProblems {
    all?: boolean | null;
    cause?: string | null;
    older_than?: Span | null;
    queue?: string | null;
    reason?: string | null;
    tenant?: string | null;
}
export interface AcknowledgedProblems {
    acknowledged: number;
    more: number;
    skipped: number;
}
export interface Activity {
    failed: number;
    from: Instant | null;
    lateness_p50_ms: number;
    lateness_p99_ms: number;
    skipped: number;
    started: number;
    succeeded: number;
}
export interface AddMember {
    api: string;
    node: number;
    peer: string;
    voter?: boolean | null;
}
export interface AdvanceClock {
    by: Span;
    until_idle?: boolean | null;
}
export interface AppendLogs {
    logs: LogItem[];
    worker_id: string;
}
export interface AppendLogsResult {
    results: LogItemResult[];
    retry_after_ms: number;
}
export interface Approvers {
    allow_author?: boolean | null;
    count?: number | null;
    expires_after?: Span | null;
    group?: string[] | null;
    only_over_limits?: boolean | null;
}
export interface Attempt {
    attempt: number;
    delay_ms: number | null;
    ended_at: Instant | null;
    error: Json;
    fencing_token: number;
    lease_expires_at?: Instant | null;
    leased_at: Instant | null;
    outcome: AttemptOutcome | null;
    truncated: boolean;
    worker_id: string;
}
export type AttemptOutcome = "succeeded" | "failed" | "released" | "undelivered" | "lease_expired" | "start_unconfirmed" | "attempt_timeout" | "total_timeout" | "cancelled" | "revoked";
export interface Attribution {
    at: Instant;
    by: string;
    reason: string | null;
}
export interface AuditLink {
    hash: string | null;
    link: number | null;
    log_index: number;
    previous: string | null;
    problem: string | null;
    records: LinkedRecord[];
}
export interface AuditRecord {
    action: string;
    actor: string;
    at: Instant;
    detail: string | null;
    filter: string | null;
    id: string;
    log_index: number;
    object: string;
    reason: string | null;
    request_id: string | null;
    tenant: string | null;
}
export interface Backfill {
    canary?: number | null;
    chain?: boolean | null;
    from: Instant;
    max_failed?: number | null;
    overlap?: Overlap | null;
    ramp?: Span | null;
    rate?: number | null;
    reason?: string | null;
    to: Instant;
}
export interface Backlog {
    backing_off: number;
    leased: number;
    parked: number;
    ready: number;
    waiting: number;
}
export interface BackupStatus {
    age_ms: number | null;
    error: string | null;
    expected?: boolean;
    name: string | null;
    node: number | null;
    scheduled: boolean;
    succeeded_at: Instant | null;
}
export interface Batch {
    batch_id: string;
    blocked: string | null;
    counts: BatchCounts;
    created_at: Instant | null;
    description: string;
    ended_at: Instant | null;
    expires_at: Instant | null;
    follow_ups: BatchFollowUp[];
    hosts?: BatchMember[] | null;
    labels: Record<string, string>;
    nominal_at: Instant | null;
    queue: string;
    schedule_id: string | null;
    state: string;
    tenant: string;
    warnings?: Warning[];
}
export interface BatchCounts {
    cancelled: number;
    failed: number;
    missed: number;
    open: number;
    pending: number;
    succeeded: number;
    total: number;
}
export interface BatchFollowUp {
    execution_id: string | null;
    run_if: RunIf;
}
export interface BatchMember {
    execution_id: string | null;
    host: string | null;
    state: string;
}
export type BlockedBy = "limit" | "breaker" | "connection" | "window" | "policy_recheck" | "approval" | "paused" | "due_time";
export interface Brake {
    max_failed?: number | null;
    mode?: BrakeMode | null;
    notify?: Notify | null;
    probe_every?: Span | null;
    ramp?: Span | null;
    status?: BrakeStatus | null;
    warnings?: Warning[];
    window?: number | null;
}
export type BrakeMode = "automatic" | "manual" | "off";
export type BrakeState = "released" | "engaged" | "opening";
export interface BrakeStatus {
    failed: number;
    name: string;
    rate: Rate | null;
    scope: string;
    since: Instant | null;
    state: BrakeState;
}
export type BufferDrop = "newest" | "oldest";
export interface Calendar {
    calendar?: string | null;
    description?: string | null;
    exclude_dates?: string[] | null;
    exclude_rules?: string[] | null;
    generation?: number | null;
    include_dates?: string[] | null;
    include_rules?: string[] | null;
    revision?: string | null;
    status?: CalendarStatus | null;
}
export interface CalendarStatus {
    moves: Moves | null;
    replanning: boolean;
    schedules: number;
    updated_at: Instant;
    warnings?: Warning[];
}
export interface Cancel {
    mode?: CancelMode | null;
    reason?: string | null;
}
export type CancelMode = "request" | "now";
export interface CancelRequested {
    at: Instant;
    by: string;
    reason: string | null;
}
export interface CancelResult {
    execution_id: string;
    outcome: Cancelled;
    state: ExecutionState;
}
export type Cancelled = "cancelled" | "requested" | "already_final";
export type CatchUp = "none" | "latest" | "all";
export type Cause = "due" | "catch_up" | "backfill" | "triggered" | "submitted" | "replay" | "notification" | "dependency";
export interface Chain {
    nominal_at: Instant | null;
    schedules: ChainedSchedule[];
    started_by: string | null;
    truncated: boolean;
}
export interface ChainedSchedule {
    after_schedules: string[];
    blocked_by: string[];
    depth: number;
    execution_id: string | null;
    reason: string | null;
    run_if: RunIf | null;
    schedule_id: string;
    schedule_state: string;
    state: string | null;
}
export type ChangeAction = "create" | "adopt" | "update" | "restore" | "delete" | "release";
export interface ChangeWindow {
    cron: string;
    duration: Span;
    time_zone?: string | null;
}
export interface Channel {
    body?: Json;
    channel?: string | null;
    from?: string | null;
    headers?: Record<string, string> | null;
    key?: string | null;
    log_lines?: number | null;
    password?: string | null;
    response_body?: boolean | null;
    revision?: string | null;
    sign?: string | null;
    status?: ChannelStatus | null;
    to?: string[] | null;
    type?: string | null;
    url?: string | null;
    username?: string | null;
}
export interface ChannelStatus {
    delivered_at: Instant | null;
    error: string | null;
    failing_since: Instant | null;
    muted_until?: Instant | null;
    warnings: Warning[];
}
export interface ChannelTest {
    delivered: boolean;
    error: string | null;
    execution_id: string;
}
export interface ChildPlan {
    applied_count: number;
    change_count: number;
    hash: string;
}
export interface Claim {
    kinds?: string[] | null;
    labels?: Record<string, string> | null;
    last_attempt_confirmation_ms?: number | null;
    lease_ms?: number | null;
    logs?: LogItem[];
    max?: number | null;
    max_bytes?: number | null;
    queues?: string[] | null;
    reports?: ReportItem[];
    request_id?: string | null;
    slots?: number | null;
    start_confirmation_ms?: number | null;
    wait_ms?: number | null;
    worker_id: string;
}
export interface ClaimResult {
    accepts_logs: boolean;
    drain: boolean;
    leases: Lease[];
    poll_after_ms: number;
    replayed: boolean;
    reports: ReportResult[];
    server_time: Instant | null;
}
export interface ClockNow {
    left_ms: number;
    now: Instant;
}
export interface Cluster {
    applied_index: number | null;
    clock: LeaderClock | null;
    committed_index: number | null;
    feature_level: number;
    figures: Figure[];
    in_office: boolean | null;
    joint: boolean;
    last_log_index: number | null;
    leader: number | null;
    log_time: Instant | null;
    members: Member[];
    node: number;
    paused: Paused | null;
    purged_index: number | null;
    quorum_ack_age_ms: number | null;
    snapshot_index: number | null;
    term: number;
    totals: ClusterLimits;
    tzdata: string | null;
    version: string;
}
export interface ClusterConnection {
    certificate: string;
    servers: string[];
}
export interface ClusterLimits {
    leased: number;
    open_executions: number;
    queues: number;
    schedules: number;
    tenants: number;
}
export interface CollectionSummary {
    drift_age_ms: number;
    resources: Record<string, number>;
    unfinished_plans: string[];
}
export interface CommandJob {
    argv?: string[] | null;
    directory?: string | null;
    env?: Record<string, string> | null;
    host?: string | null;
    mail_only_on_failure?: boolean | null;
    secrets?: Record<string, string> | null;
    shell?: string | null;
    stdin?: string | null;
    success_codes?: number[] | null;
    user?: string | null;
}
export interface CommandSummary {
    host?: string | null;
    program: string;
}
export interface CompleteItem {
    attempt: number;
    execution_id: string;
    fencing_token: number;
    result?: Json;
}
export interface CompleteLeases {
    leases: CompleteItem[];
    logs?: LogItem[];
    worker_id: string;
}
export interface Concern {
    condition: string;
    count: number;
    detail: string;
    id: string;
    object: ConcernObject;
    tenant: string | null;
}
export type ConcernObject = "cluster" | "dead_letters" | "schedule" | "queue" | "operation" | "resources" | "provider" | "plans";
export interface ControlSummary {
    approval_age_ms: number;
    awaiting_approval: number;
    backlog: number;
    backlog_age_ms: number;
    collections: Record<string, CollectionSummary>;
    denials: Record<string, number>;
    drift_age_ms: number;
    providers: ProviderInstance[];
    resources: Record<string, number>;
    unknown_age_ms: number;
}
export interface CreateBatch {
    description?: string | null;
    expires_after?: Span | null;
    labels?: Record<string, string> | null;
    on_end?: SubmitExecution | null;
    on_failure?: SubmitExecution | null;
    on_success?: SubmitExecution | null;
    queue?: string | null;
}
export interface CreateInvitation {
    accept_existing_jobs?: boolean | null;
    host?: string | null;
    person?: CreateToken | null;
    purpose?: string;
    tenant?: string | null;
}
export interface CreateOperation {
    action: OperationAction;
    all_tenants?: boolean | null;
    canary?: number | null;
    filter: OperationFilter;
    max_failed?: number | null;
    mode?: CancelMode | null;
    only_widen?: boolean | null;
    ramp?: Span | null;
    rate?: number | null;
    reason?: string | null;
    scan_cursor?: string | null;
    schedule_group?: string | null;
    set?: ScheduleChanges | null;
    tenant?: string | null;
}
export interface CreatePlan {
    adopt?: boolean | null;
    allow_mass_prune?: boolean | null;
    collection: string;
    hold?: Span | null;
    manifests?: Manifest[];
    prune?: boolean | null;
    source_ref?: string | null;
    unpin?: boolean | null;
}
export interface CreateRollback {
    plan?: string | null;
    resource?: string | null;
    version?: number | null;
}
export interface CreateToken {
    collections?: string[] | null;
    expires_in?: Span | null;
    payloads?: boolean | null;
    providers?: string[] | null;
    queues?: string[] | null;
    roles?: Role[] | null;
    tenants?: string[] | null;
    token?: string | null;
}
export type DayMatch = "and" | "or";
export interface DeadLetterChoice {
    execution_ids?: string[] | null;
    filter?: OperationFilter | null;
    reason?: string | null;
}
export interface DeadLetterGroup {
    count: number;
    error_type: string | null;
    execution_id: string | null;
    first_at: Instant | null;
    group: string;
    kind: string | null;
    last_at: Instant | null;
    message: string | null;
    queue: string | null;
    recent_count: number;
    recent_since: Instant | null;
}
export interface DeadLetterGroups {
    complete: boolean;
    items: DeadLetterGroup[];
}
export interface DeadLetterLimit {
    max?: number | null;
}
export interface DeadLetterResult {
    execution_id: string;
    replayed_as: string | null;
    result: ItemStatus;
}
export interface DeadLetterResults {
    items: DeadLetterResult[];
    operation: Operation | null;
    warnings?: Warning[];
}
export interface DeadLetterStats {
    dropped: number;
    expired: number;
    last_removed_at: Instant | null;
    max: number | null;
}
export interface Deadline {
    at: Instant;
    detail: string;
    kind: string;
    name: string;
    next_step: string;
    passed: boolean;
    tenant: string | null;
}
export type Dialect = "unix" | "quartz" | "eventbridge";
export interface DifferingSettings {
    keys: string[];
    leader: number;
    node: number;
}
export interface Drift {
    class: DriftClass;
    fields: PlanField[];
    kind: DriftKind;
    since: Instant;
}
export type DriftClass = "automatic" | "approval" | "ignore" | "quarantine";
export type DriftKind = "modified" | "disabled" | "ineffective" | "missing" | "duplicate";
export type DstGap = "run_after" | "shift" | "skip";
export type DstOverlap = "first" | "second" | "both";
export interface ExchangeJwt {
    jwt?: string;
}
export interface Execution {
    after: string[];
    attempts: Attempt[];
    attempts_started: number;
    batch_id?: string | null;
    cancel: CancelRequested | null;
    cause: Cause;
    command_summary?: CommandSummary | null;
    concurrency_key: string | null;
    created_at: Instant | null;
    due_at: Instant | null;
    each?: string | null;
    error_group: string | null;
    execution_id: string;
    final_reason: FinalReason | null;
    finished_at: Instant | null;
    follow_up_of?: string | null;
    generation: number | null;
    host?: string | null;
    incarnation: number | null;
    key_slots?: number | null;
    kind: string;
    labels: Record<string, string>;
    lateness_ms: number | null;
    lease_losses: number;
    next_attempt_at: Instant | null;
    nominal_at: Instant | null;
    notify?: Notify | null;
    operation: string | null;
    otherwise: Otherwise | null;
    payload?: Json;
    payload_types?: Json;
    prefers?: Preference | null;
    priority: number;
    progress: Json;
    queue: string;
    releases: number;
    replay_of: string | null;
    replayed_as: string | null;
    requires: Record<string, string>;
    result: Json;
    result_types?: Json;
    retry: RetryPolicy;
    revision: string;
    run_if: RunIf | null;
    schedule_id: string | null;
    sequence?: Sequence | null;
    spared: number;
    started_at: Instant | null;
    state: ExecutionState;
    state_since: Instant | null;
    tenant: string;
    timeouts: Timeouts;
    traceparent: string | null;
    tracestate?: string | null;
    truncated: boolean;
    unique_key: string | null;
    view?: View | null;
    waiting_for: string | null;
    warnings?: Warning[];
}
export type ExecutionState = "waiting" | "ready" | "leased" | "backing_off" | "succeeded" | "cancelled" | "dead_lettered" | "expired";
export interface ExplainedGate {
    blockers: string[];
    by: string | null;
    detail: string | null;
    gate: string;
    limit: number | null;
    passed: boolean;
    reason: string | null;
    since: Instant | null;
    until: Instant | null;
    used: number | null;
}
export interface Explanation {
    at: Instant | null;
    gates: ExplainedGate[];
    notes: string[];
    since: Instant | null;
    state: string;
    summary: string;
    waiting: WaitingWork[];
    waiting_for: ExplainedGate | null;
}
export interface FailItem {
    attempt: number;
    error?: WorkerError | null;
    execution_id: string;
    fencing_token: number;
    retry_in_ms?: number | null;
    retryable?: boolean | null;
}
export interface FailLeases {
    leases: FailItem[];
    logs?: LogItem[];
    worker_id: string;
}
export interface Feed {
    enabled?: boolean | null;
    retention?: Span | null;
}
export interface FeedEvent {
    action: string;
    actor: string;
    at: Instant;
    attempt: number | null;
    cause: string | null;
    event_id: string;
    id: string;
    kind: string | null;
    log_index: number;
    queue: string | null;
    reason: string | null;
    request_id: string | null;
    schedule_id: string | null;
    tenant: string | null;
    worker_id: string | null;
}
export interface FeedEvents {
    events: FeedEvent[];
    more: boolean;
    next: string;
}
export interface FieldError {
    code: string;
    detail: string;
    pointer: string;
}
export interface Figure {
    name: string;
    value: number;
}
export type FinalReason = "completed" | "cancel_requested" | "attempts_exhausted" | "max_elapsed" | "non_retryable" | "poison" | "start_timeout" | "total_timeout" | "removed" | "dependency_unmet";
export interface FixDrift {
    collection: string;
    provider?: string | null;
}
export interface Forecast {
    bursts?: number;
    busiest: ForecastSchedule[];
    counted_until?: Instant | null;
    examined: number;
    largest_burst?: ForecastBurst | null;
    minutes: number[];
    peaks_per_second?: number[];
    sampled: boolean;
    schedules: number;
    start: Instant;
}
export interface ForecastBurst {
    command: string;
    due_from: Instant;
    due_to: Instant;
    jitter: Span;
    occurrences: number;
}
export interface ForecastSchedule {
    occurrences: number;
    queue: string;
    schedule_id: string;
    tenant: string;
}
export interface Generation {
    current: boolean;
    generation: number;
    revision: string;
    schedule: Schedule;
    since: Instant | null;
}
export interface Health {
    checks: HealthCheck[];
    status: string;
}
export interface HealthCheck {
    detail: string;
    name: string;
    ok: boolean;
}
export interface Host {
    activity?: HostActivity | null;
    first_seen_at: Instant | null;
    forget_at: Instant | null;
    host: string;
    labels: Record<string, string>;
    last_seen_at: Instant | null;
    queues: string[];
    shared: boolean;
    state?: string | null;
    version?: string | null;
}
export interface HostActivity {
    failed_at: Instant | null;
    failed_execution_id: string | null;
    next_at: Instant | null;
    next_schedule_id: string | null;
    running: number;
    truncated: boolean;
    workers: string[];
}
export interface HourActivity {
    cancelled: number;
    failed: number;
    from: Instant | null;
    lateness_max_ms: number | null;
    lateness_mean_ms: number | null;
    skipped: number;
    succeeded: number;
}
export interface HttpCall {
    body?: Json;
    expect?: number[] | null;
    headers?: Record<string, string> | null;
    method?: string | null;
    require_complete_response?: boolean | null;
    retry_on?: number[] | null;
    secrets?: string[] | null;
    sign?: string | null;
    timeout?: Span | null;
    url?: string | null;
}
export interface IndexedLabels {
    building?: string[];
    labels?: string[];
}
export type Instant = string;
export interface Invitation {
    created_by: string;
    expires_at: Instant | null;
    host: string | null;
    id: string;
    person?: string | null;
    purpose: string;
    tenant: string | null;
    used: boolean;
}
export interface ItemStatus {
    problem: Problem | null;
    status: number;
}
export interface JobRuns {
    error?: string | null;
    finished_at?: Instant | null;
    running?: boolean | null;
    started_at?: Instant | null;
    succeeded?: boolean | null;
}
export interface JoinSettings {
    authority: string | null;
    backup?: string | null;
    cluster_name: string | null;
    http_calls: string | null;
    left_out_files?: string[];
    left_out_settings?: string[];
    node: number | null;
    peers: string[];
    person?: Token | null;
    server_time: Instant | null;
    servers: string[];
}
export type Json = any;
export interface KeyLimits {
    key?: string | null;
    leased?: number | null;
    max_leased?: number | null;
    parked?: number | null;
    paused?: Paused | null;
    rate?: Rate | null;
    ready?: number | null;
}
export interface KindPause {
    kind: string;
    paused: Paused | null;
}
export interface LastOutcome {
    execution_id: string;
    finished_at: Instant | null;
    nominal_at: Instant | null;
    state: ExecutionState;
}
export interface LeaderClock {
    ahead_ms: number;
    confirmed: boolean;
    corrected_at: Instant | null;
    corrected_ms: number;
    replanning: boolean;
}
export interface Lease {
    attempt: number;
    batch?: Batch | null;
    batch_id?: string | null;
    cause: Cause;
    deadline_at: Instant | null;
    due_at: Instant | null;
    execution_id: string;
    expires_in_ms: number;
    fencing_token: number;
    generation: number | null;
    host?: string | null;
    kind: string;
    labels: Record<string, string>;
    lateness_ms: number;
    lease_expires_at: Instant | null;
    lease_ms: number;
    max_attempts: number;
    needs_confirmation?: boolean;
    nominal_at: Instant | null;
    parents?: ParentResult[];
    payload: Json;
    payload_types?: Json;
    previous_error: Json;
    progress: Json;
    queue: string;
    required_user?: string | null;
    schedule_id: string | null;
    tenant: string;
    traceparent: string | null;
    tracestate?: string | null;
}
export interface LeaseRef {
    attempt: number;
    execution_id: string;
    fencing_token: number;
}
export interface Limit {
    description: string;
    max: number;
    min: number | null;
    name: string;
    unit: string;
}
export interface Limits {
    defaults: Record<string, Json>;
    limits: Limit[];
}
export interface LinkedRecord {
    action: string;
    actor: string;
    at: Instant;
    reason: string | null;
    request_id: string | null;
    target: string;
}
export interface LogEntry {
    attempt: number;
    dropped_bytes: number;
    offset: number;
    text: string;
}
export interface LogItem {
    attempt: number;
    data?: string | null;
    execution_id: string;
    fencing_token: number;
    offset: number;
    text?: string | null;
}
export interface LogItemResult {
    attempt: number;
    execution_id: string;
    fencing_token: number;
    next_offset: number;
    status: ReportStatus;
}
export interface LogLimit {
    max_bytes?: number | null;
}
export interface LogPage {
    entries: LogEntry[];
    finished: boolean;
    more: boolean;
    next_cursor: string;
}
export type LostReason = "lease_expired" | "attempt_timeout" | "total_timeout" | "cancelled" | "revoked" | "released" | "failed" | "succeeded" | "unknown";
export interface Manifest {
    class?: string | null;
    disabled?: boolean | null;
    drift?: DriftClass | null;
    expected_version?: number | null;
    external_name?: string | null;
    ignore_fields?: string[] | null;
    kind: ResourceKind | null;
    name: string;
    orphan?: boolean | null;
    protect?: boolean | null;
    provider?: string | null;
    region?: string | null;
    spec?: Json;
}
export interface Member {
    api: string;
    clock_ahead_ms: number | null;
    feature_level: number | null;
    leader: boolean;
    name: number;
    node: number;
    peer: string;
    replicated_index: number | null;
    status?: string | null;
    voter: boolean;
}
export type Misfire = "skip" | "fire_latest" | "fire_all";
export interface MisfirePolicy {
    catch_up_max?: number | null;
    catch_up_rate?: string | null;
    catch_up_window?: Span | null;
    policy?: Misfire | null;
    threshold?: Span | null;
}
export interface Move {
    after: Instant | null;
    before: Instant | null;
    schedule_id: string;
    tenant: string;
}
export interface Moves {
    items: Move[];
    next_cursor: string | null;
}
export interface Mutation {
    deadline_ms: number;
    delete: boolean;
    enabled: boolean;
    fence: number;
    name: string;
    owner: string;
    spec: Json;
    token: string;
    version: number;
}
export interface Mute {
    duration?: Span | null;
    reason?: string | null;
}
export interface MuteStatus {
    muted_until: Instant | null;
}
export interface NewInvitation {
    invitation: Invitation;
    link?: string | null;
    secret: string;
}
export interface NewToken {
    secret: string;
    token: Token;
}
export interface NextOccurrence {
    due_at: Instant;
    local: string;
    nominal_at: Instant;
}
export interface NextOccurrences {
    exhausted: boolean;
    occurrences: PlannedOccurrence[];
    tzdata: string;
    warnings: Warning[];
}
export interface NextStepPart {
    arguments: Record<string, string>;
    command: string | null;
    operation: string | null;
    shows_details: boolean;
    text: string;
}
export interface Notify {
    after_failures?: number | null;
    at_most_every?: Span | null;
    channels?: string[] | null;
    http?: HttpCall | null;
    kind?: string | null;
    on?: string[] | null;
    queue?: string | null;
}
export type OccurrenceKind = "execution" | "skipped";
export type OccurrenceReason = FinalReason | SkipReason;
export interface OccurrenceRecord {
    at_least: boolean;
    blocker: string | null;
    cause: Cause | null;
    count: number;
    execution_id: string | null;
    incarnation: number | null;
    kind: OccurrenceKind;
    local: string | null;
    local_last: string | null;
    nominal_at: Instant | null;
    other_program?: string | null;
    parent?: string | null;
    parent_reason?: string | null;
    reason: OccurrenceReason | null;
    state: ExecutionState | null;
    to: Instant | null;
    triggered_at: Instant | null;
}
export interface OnCompleted {
    keep_for?: Span | null;
}
export type OnConflict = "reject" | "return_existing" | "replace" | "buffer_one";
export type OnFailure = "hold" | "continue";
export interface OpenCounts {
    backing_off: number;
    leased: number;
    ready: number;
    total: number;
    waiting: number;
}
export interface OpenProblem {
    acknowledged_by: string | null;
    can_acknowledge: boolean;
    cause: string;
    count: number;
    detail: string;
    execution_id: string | null;
    id: string;
    name: string;
    next_step: string;
    next_step_parts?: NextStepPart[];
    object: ConcernObject;
    pending?: boolean;
    schedule_group?: string | null;
    schedules: string[];
    since: Instant | null;
    tenant: string | null;
}
export interface OpenProblems {
    acknowledged?: number;
    deadlines?: Deadline[];
    items: OpenProblem[];
    more: number;
    more_deadlines?: number | null;
    paused_schedules?: number | null;
    warnings?: Warning[];
}
export interface Operation {
    action: OperationAction;
    all_tenants?: boolean | null;
    at_least: boolean;
    canary: number;
    created_at: Instant;
    created_by: string;
    done: number;
    ended_at: Instant | null;
    executions: OperationExecutions;
    filter: OperationFilter;
    from: Instant | null;
    hold_until: Instant | null;
    jitter?: Span | null;
    left: number;
    managed?: number | null;
    matched: number;
    max_failed: number;
    new_schedule_group?: string | null;
    operation: string | null;
    paused: Paused | null;
    ramp: Span | null;
    rate: number;
    reason: string | null;
    refusal: OperationObstacle | null;
    refused: number;
    sample: string[];
    scan_cursor?: string | null;
    schedule_group?: string | null;
    set: ScheduleChanges | null;
    state: OperationState;
    tenant: string;
    to: Instant | null;
    waits_for: OperationObstacle | null;
    warnings?: Warning[];
}
export type OperationAction = "replay" | "discard" | "cancel" | "pause_schedules" | "resume_schedules" | "delete_schedules" | "backfill" | "update_schedules" | "delete_tenant";
export interface OperationExecutions {
    failed: number;
    made: number;
    open: number;
    tried: number;
}
export interface OperationFilter {
    due_from?: Instant | null;
    due_to?: Instant | null;
    group?: string | null;
    kind?: string | null;
    label?: string | null;
    operation?: string | null;
    queue?: string | null;
    schedule?: string | null;
    state?: ExecutionState[] | null;
}
export interface OperationObstacle {
    code: string;
    detail: string;
}
export interface OperationRecord {
    author: string;
    created_at: Instant;
    operation_id: string;
    purpose: StepPurpose;
    resource_version: number;
    status: StepStatus;
}
export type OperationState = "running" | "paused" | "done" | "aborted";
export type Otherwise = "cancel" | "dead_letter";
export type Overlap = "allow" | "skip" | "buffer_one" | "buffer" | "cancel_running";
export interface OverlapPolicy {
    buffer?: number | null;
    drop?: BufferDrop | null;
    max_open?: number | null;
    policy?: Overlap | null;
}
export interface Overview {
    concerns: Concern[];
    deadlines?: Deadline[];
    differing_settings?: DifferingSettings[];
    hour: Activity | null;
    minutes: Activity[];
    more: number;
    more_deadlines?: number | null;
    paused_schedules?: number | null;
    warnings?: Warning[];
}
export interface ParentResult {
    execution_id: string;
    expired?: boolean;
    kind?: string | null;
    result: Json;
    result_types?: Json;
    schedule_id: string | null;
    state: ExecutionState | null;
    truncated: boolean;
}
export type PastPolicy = "run" | "reject";
export interface Pause {
    ramp?: Span | null;
    reason?: string | null;
    until?: Instant | null;
}
export interface PauseSchedule {
    reason?: string | null;
    until?: Instant | null;
}
export interface Paused {
    by: string;
    reason?: string | null;
    since: Instant;
    until?: Instant | null;
}
export interface Plan {
    applied_count: number;
    approvals: Attribution[];
    author: Attribution;
    change_count: number;
    changes: PlanChange[];
    children: ChildPlan[];
    collection: string;
    counts: Record<string, number>;
    detail: string;
    expires_at: Instant;
    findings: PolicyFinding[];
    hold: Span;
    kept: string[];
    outcome?: string | null;
    plan_hash: string;
    plan_id: string;
    policy_version: number;
    rejected: Attribution | null;
    source_ref: string | null;
    status: PlanStatus;
    warnings?: Warning[];
}
export interface PlanChange {
    action: ChangeAction;
    base_version: number;
    fields: PlanField[];
    resource: string;
}
export interface PlanDecision {
    plan_hash: string;
    reason?: string | null;
}
export interface PlanField {
    after: Json;
    before: Json;
    hidden: boolean;
    path: string;
}
export type PlanStatus = "draft" | "empty" | "denied" | "awaiting_approval" | "awaiting_window" | "approved" | "applying" | "succeeded" | "stale" | "expired" | "rejected";
export interface PlannedOccurrence {
    due_at: Instant;
    local: string;
    nominal_at: Instant;
}
export interface PolicyFinding {
    detail: string;
    effect: RuleEffect;
    policy_id: string;
    resource: string | null;
    rule: string;
    shadow: boolean;
    version: number;
}
export interface PolicyRules {
    allowed_commands?: string[] | null;
    allowed_names?: string[] | null;
    allowed_providers?: string[] | null;
    approve_pauses?: boolean | null;
    approvers?: Approvers | null;
    denied_commands?: string[] | null;
    max_changes?: number | null;
    max_deletes?: number | null;
    max_in_flight?: Record<string, number> | null;
    max_percent?: number | null;
    max_resources?: number | null;
    min_interval?: Span | null;
    require?: string[] | null;
    waves?: PolicyWaves | null;
    windows?: ChangeWindow[] | null;
}
export interface PolicyScope {
    actions?: ChangeAction[] | null;
    classes?: string[] | null;
    collections?: string[] | null;
    kinds?: ResourceKind[] | null;
    labels?: Record<string, string> | null;
    operations?: StepPurpose[] | null;
    providers?: string[] | null;
    regions?: string[] | null;
    tenants?: string[] | null;
}
export interface PolicySpec {
    effective_at?: Instant | null;
    rules?: PolicyRules | null;
    scope?: PolicyScope | null;
    status?: PolicyStatus | null;
}
export type PolicyStatus = "draft" | "shadow" | "active" | "retired";
export interface PolicyVersion {
    effective_at: Instant;
    policy_id: string;
    rules: PolicyRules;
    scope: PolicyScope;
    status: PolicyStatus;
    version: number;
}
export interface PolicyWaves {
    first?: number | null;
    max_failures?: number | null;
    size?: number | null;
}
export interface Preference {
    labels?: Record<string, string>;
    wait?: Span | null;
}
export interface Preview {
    after?: Instant | null;
    count?: number | null;
    rule: Rule;
    schedule_id?: string | null;
    tenant?: string | null;
}
export interface PreviewResult {
    description: string;
    exhausted: boolean;
    expression: string | null;
    occurrences: PreviewedOccurrence[];
    tzdata: string;
    warnings: Warning[];
    zone_changes: ZoneChange[];
}
export interface PreviewedOccurrence {
    due_at: Instant;
    local: string;
    nominal_at: Instant;
    reason: string;
}
export interface Problem {
    blocker?: string | null;
    code: string;
    current?: number | null;
    current_revision?: string | null;
    detail: string;
    errors: FieldError[];
    limit?: number | null;
    quota?: string | null;
    request_id: string;
    retryable: boolean;
    scope?: string | null;
    status: number;
    title: string;
    type: string;
}
export interface ProviderInstance {
    action: string | null;
    breaker: BrakeState | null;
    name: string;
    paused: boolean;
    queue: string;
    resolved_total: number;
    resolved_total_ms: number;
    scan_error: string | null;
    sent_total: number;
    settings: ProviderSpec;
    stale: boolean;
    throttled_total: number;
    type: ProviderType;
    unmanaged: number;
    watermark: Instant | null;
}
export interface ProviderJob {
    changed_at?: Instant | null;
    duplicate?: boolean | null;
    enabled: boolean;
    fence?: number | null;
    last_run_at?: Instant | null;
    name: string;
    owner?: string | null;
    problem?: string | null;
    runs?: JobRuns | null;
    spec?: Json;
}
export interface ProviderSpec {
    breaker?: Brake | null;
    cluster?: string | null;
    max_in_flight?: number | null;
    rate?: Rate | null;
    scan_every?: Span | null;
    send_deadline?: Span | null;
    settle?: Span | null;
    soak?: Span | null;
    time_zone?: string | null;
    token_ttl?: Span | null;
    type: ProviderType | null;
    unknown_budget?: Span | null;
}
export type ProviderType = "worker" | "http" | "pg_cron" | "crontab";
export interface PutTzdata {
    release: string;
    zones: Record<string, string>;
}
export type QuarantineCause = "conflict" | "flapping" | "unresolved" | "drift";
export interface Queue {
    ageing?: Span | null;
    allowed_tenants?: string[] | null;
    defaults?: QueueDefaults | null;
    fair_keys?: boolean | null;
    max_leased?: number | null;
    max_leased_per_key?: number | null;
    max_pending?: number | null;
    order?: QueueOrder | null;
    queue?: string | null;
    rate?: Rate | null;
    rate_per_key?: Rate | null;
    retention?: QueueRetention | null;
    revision?: string | null;
    status?: QueueStatus | null;
    weights?: Record<string, number> | null;
}
export interface QueueDefaults {
    priority?: number | null;
    retry?: RetryPolicy | null;
    timeouts?: Timeouts | null;
}
export type QueueOrder = "fair_first" | "priority_first";
export interface QueueRetention {
    dead_lettered?: Span | null;
    other?: Span | null;
    succeeded?: Span | null;
}
export interface QueueStats {
    backlog: Backlog;
    dead_letters: DeadLetterStats;
    oldest_due_at: Instant | null;
    oldest_wait_ms: number | null;
    queue: string;
    tenants: TenantStats[];
}
export interface QueueStatus {
    backlog: Backlog;
    created_at: Instant | null;
    paused: Paused | null;
}
export interface Rate {
    burst?: number | null;
    count: number;
    per: Span;
}
export interface RecentActivity {
    has_more_running: boolean;
    has_more_schedules: boolean;
    hours: HourActivity[];
    is_counted: boolean;
    running: Execution[];
    schedules: ScheduleActivity[];
}
export interface ReconciliationCheckpoint {
    adapter_version: string | null;
    cursor: Instant | null;
    external_name: string;
    last_error: string | null;
    observed_hash: string | null;
    observed_version: number;
    provider: string;
    resource_id: string;
    sent_at: Instant | null;
    token: string | null;
    updated_at: Instant | null;
}
export interface RedeemCode {
    code?: string;
    code_verifier?: string;
}
export interface RedeemInvitation {
    addresses?: string[] | null;
    check_only?: boolean | null;
    invitation?: string;
    session?: boolean | null;
    token?: string;
}
export interface ReleaseItem {
    attempt: number;
    delay_ms?: number | null;
    execution_id: string;
    fencing_token: number;
    reason?: string | null;
}
export interface ReleaseLeases {
    leases: ReleaseItem[];
    logs?: LogItem[];
    worker_id: string;
}
export interface RenewItem {
    attempt: number;
    execution_id: string;
    fencing_token: number;
    lease_ms?: number | null;
    progress?: Json;
}
export interface RenewLeases {
    leases: RenewItem[];
    worker_id: string;
}
export interface Replay {
    force?: boolean | null;
    reason?: string | null;
}
export type ReportAction = "complete" | "fail" | "release";
export interface ReportItem {
    action: ReportAction;
    attempt: number;
    delay_ms?: number | null;
    error?: WorkerError | null;
    execution_id: string;
    fencing_token: number;
    reason?: string | null;
    result?: Json;
    retry_in_ms?: number | null;
    retryable?: boolean | null;
}
export interface ReportLeases {
    leases: ReportItem[];
    logs?: LogItem[];
    worker_id: string;
}
export interface ReportResult {
    attempt: number;
    cancel_requested?: boolean | null;
    execution_id: string;
    expires_in_ms?: number | null;
    fencing_token: number;
    final_reason?: FinalReason | null;
    next_attempt_at?: Instant | null;
    reason?: LostReason | null;
    replayed?: boolean | null;
    state?: ExecutionState | null;
    status: ReportStatus;
}
export interface ReportResults {
    drain: boolean;
    results: ReportResult[];
    server_time: Instant | null;
    warnings?: Warning[];
}
export type ReportStatus = "ok" | "lease_lost";
export interface Reschedule {
    delay?: Span | null;
    due_at?: Instant | null;
    reason?: string | null;
}
export type ResourceAction = "reconcile" | "repair" | "approve" | "undo" | "abandon" | "pause" | "resume";
export interface ResourceHealth {
    action: string | null;
    collection: string;
    drift: Drift | null;
    flaps: number;
    fresh: boolean;
    health: string;
    observed: ReconciliationCheckpoint | null;
    operation: ResourceOperation | null;
    paused_until: Instant | null;
    provider: string;
    quarantine: QuarantineCause | null;
    resource: string;
    run_problem: string | null;
    spec_hash: string;
    sync: SyncState;
    updated: Attribution;
    version: number;
}
export type ResourceKind = "Tenant" | "Queue" | "Calendar" | "Schedule" | "Policy" | "Provider";
export interface ResourceOperation {
    approvals: Attribution[];
    approvals_missing: number;
    attempt: number;
    blocked: BlockedBy | null;
    created_at: Instant;
    cut_at: Instant | null;
    execution_id: string | null;
    last_error: string | null;
    may_have_applied: boolean;
    missed: number;
    next_at: Instant | null;
    operation_id: string;
    plan_id: string;
    policy_version: number;
    prior_version: number;
    purpose: StepPurpose;
    request_hash: string;
    resource_id: string;
    resource_version: number;
    source: string | null;
    status: StepStatus;
    step: number;
    steps: StepKind[];
    undoable: boolean;
}
export interface ResourceSpec {
    collection: string;
    desired_state: Manifest;
    drift: Attribution | null;
    held_until: Instant | null;
    pinned: string[];
    plan_id: string;
    policy_version: number;
    resource: string;
    resource_id: string;
    spec_hash: string;
    tenant: string | null;
    updated: Attribution;
    version: number;
}
export interface ResumeResult {
    caught_up: number;
    schedule: Schedule;
    skipped: number;
}
export interface ResumeSchedule {
    catch_up?: CatchUp | null;
    catch_up_max?: number | null;
    reason?: string | null;
}
export interface RetryDelay {
    attempt: number;
    delay_ms: number;
    max_ms: number;
    min_ms: number;
    total_ms: number;
}
export interface RetryNow {
    reason?: string | null;
}
export interface RetryPolicy {
    initial_backoff?: Span | null;
    jitter?: number | null;
    max_attempts?: number | null;
    max_backoff?: Span | null;
    max_elapsed?: Span | null;
    max_lease_losses?: number | null;
    multiplier?: number | null;
    non_retryable?: string[] | null;
}
export interface RetryPreview {
    count?: number | null;
    retry?: RetryPolicy;
}
export interface RetryPreviewResult {
    delays: RetryDelay[];
    retry: RetryPolicy;
}
export interface RevokeItem {
    execution_id: string;
    fencing_token?: number | null;
    tenant?: string | null;
}
export interface RevokeLeases {
    leases: RevokeItem[];
    reason?: string | null;
}
export interface RevokeResult {
    revoked: number;
}
export type Role = "viewer" | "producer" | "worker" | "operator" | "admin";
export type Roll = "next" | "previous";
export interface RotateToken {
    expires_in?: Span | null;
    keep_old?: Span | null;
}
export interface Rule {
    after_end?: Span | null;
    anchor?: Instant | null;
    at?: string | null;
    calendars?: string[] | null;
    cron?: string | null;
    day_match?: DayMatch | null;
    dialect?: Dialect | null;
    dst_gap?: DstGap | null;
    dst_overlap?: DstOverlap | null;
    end_at?: Instant | null;
    every?: Span | null;
    exclude_dates?: string[] | null;
    iso8601?: string | null;
    jitter?: Span | null;
    max_occurrences?: number | null;
    roll?: Roll | null;
    rrule?: string | null;
    start_at?: Instant | null;
    time_zone?: string | null;
}
export type RuleEffect = "deny" | "wait" | "approval";
export type RunIf = "succeeded" | "failed" | "ended";
export interface ScanAnswer {
    complete: boolean;
    suspects: number;
}
export interface ScanReport {
    error?: string | null;
    jobs?: ProviderJob[] | null;
    lease: LeaseRef;
    worker_id: string;
}
export interface Schedule {
    after_schedules?: string[] | null;
    command?: CommandJob | null;
    concurrency_key?: string | null;
    description?: string | null;
    each?: string | null;
    generation?: number | null;
    http?: HttpCall | null;
    incarnation?: number | null;
    include_upstream?: boolean | null;
    key_slots?: number | null;
    kind?: string | null;
    labels?: Record<string, string> | null;
    long_history?: boolean | null;
    max_failures?: number | null;
    max_parallel?: number | null;
    misfire?: MisfirePolicy | null;
    notify?: Notify | null;
    on_completed?: OnCompleted | null;
    overlap?: OverlapPolicy | null;
    parents_within?: Span | null;
    past?: PastPolicy | null;
    pause_after_failures?: number | null;
    payload?: Json;
    payload_types?: Json;
    prefers?: Preference | null;
    priority?: number | null;
    queue?: string | null;
    requires?: Record<string, string> | null;
    retry?: RetryPolicy | null;
    revision?: string | null;
    rule: Rule;
    run_if?: RunIf | null;
    schedule_group?: string | null;
    schedule_id?: string | null;
    schedule_key?: string | null;
    status?: ScheduleStatus | null;
    tenant?: string | null;
    timeouts?: Timeouts | null;
    view?: View | null;
}
export interface ScheduleActivity {
    outcomes: string[];
    schedule_id: string;
    tenant: string;
}
export interface ScheduleBatch {
    delete?: string[] | null;
    items: Schedule[];
    skip_past?: Span | null;
}
export interface ScheduleBatchResult {
    items: ScheduleResult[];
    warnings?: Warning[];
}
export interface ScheduleChanges {
    jitter?: Span | null;
    priority?: number | null;
    queue?: string | null;
    retry?: RetryPolicy | null;
    schedule_group?: string | null;
    timeouts?: Timeouts | null;
}
export interface ScheduleDay {
    cancelled: number;
    date: string;
    failed: number;
    succeeded: number;
    worst_lateness_ms: number;
}
export interface ScheduleDays {
    days: ScheduleDay[];
}
export interface ScheduleGroup {
    queues: string[];
    schedule_group: string;
    schedules: number;
}
export interface SchedulePatch {
    after_schedules?: string[] | null;
    command?: CommandJob | null;
    concurrency_key?: string | null;
    description?: string | null;
    each?: string | null;
    generation?: number | null;
    http?: HttpCall | null;
    incarnation?: number | null;
    include_upstream?: boolean | null;
    key_slots?: number | null;
    kind?: string | null;
    labels?: Record<string, string> | null;
    long_history?: boolean | null;
    max_failures?: number | null;
    max_parallel?: number | null;
    misfire?: MisfirePolicy | null;
    notify?: Notify | null;
    on_completed?: OnCompleted | null;
    overlap?: OverlapPolicy | null;
    parents_within?: Span | null;
    past?: PastPolicy | null;
    pause_after_failures?: number | null;
    payload?: Json;
    payload_types?: Json;
    prefers?: Preference | null;
    priority?: number | null;
    queue?: string | null;
    requires?: Record<string, string> | null;
    retry?: RetryPolicy | null;
    revision?: string | null;
    rule?: Rule;
    run_if?: RunIf | null;
    schedule_group?: string | null;
    schedule_id?: string | null;
    schedule_key?: string | null;
    status?: ScheduleStatus | null;
    tenant?: string | null;
    timeouts?: Timeouts | null;
    view?: View | null;
}
export interface ScheduleResult {
    outcome: string | null;
    result: ItemStatus;
    revision: string | null;
    schedule_id: string | null;
}
export type ScheduleState = "active" | "paused" | "completed";
export interface ScheduleStatus {
    command_summary?: CommandSummary | null;
    completed_at: Instant | null;
    created_at: Instant | null;
    created_count: number;
    failures_in_row: number;
    last: LastOutcome | null;
    muted_until?: Instant | null;
    next: NextOccurrence | null;
    open: OpenCounts;
    outdated_runs?: string[];
    paused: Paused | null;
    recent: LastOutcome[];
    state: ScheduleState;
    totals: Totals;
    upcoming?: NextOccurrence[];
    updated_at: Instant | null;
    warnings: Warning[];
}
export type SendOutcome = "unknown" | "applied" | "rejected" | "throttled" | "superseded";
export interface SendResult {
    detail?: string | null;
    outcome: SendOutcome;
    request_id?: string | null;
    retry_after_ms?: number | null;
}
export interface Sequence {
    key: string;
    on_failure?: OnFailure | null;
}
export interface SignedOff {
    released: number;
    worker_id: string;
}
export type SkipReason = "paused" | "overlap" | "misfire" | "calendar" | "dst_gap" | "quota" | "superseded";
export type Span = string;
export interface SsoProvider {
    authorization_url: string;
    issuer: string;
}
export interface SteerOperation {
    reason?: string | null;
}
export interface SteerResource {
    action: ResourceAction | null;
    reason?: string | null;
    until?: Instant | null;
}
export interface StepAnswer {
    send: Mutation | null;
}
export type StepKind = "put" | "disable" | "delete" | "create_target" | "verify_target" | "disable_source" | "enable_target" | "soak" | "delete_source";
export type StepPurpose = "apply" | "delete" | "repair" | "move" | "undo";
export interface StepReport {
    absent?: boolean | null;
    adapter_version?: string | null;
    error?: string | null;
    job?: ProviderJob | null;
    lease: LeaseRef;
    sent?: SendResult | null;
    worker_id: string;
}
export type StepStatus = "queued" | "blocked" | "sending" | "unknown" | "succeeded" | "failed" | "cancelled";
export interface SubmitBatch {
    idempotency_keys?: (string | null)[] | null;
    items: SubmitExecution[];
    traceparents?: (string | null)[] | null;
    tracestates?: (string | null)[] | null;
}
export interface SubmitBatchResult {
    items: SubmitResult[];
    warnings?: Warning[];
}
export interface SubmitExecution {
    after?: string[] | null;
    command?: CommandJob | null;
    concurrency_key?: string | null;
    delay?: Span | null;
    due_at?: Instant | null;
    execution_id?: string | null;
    http?: HttpCall | null;
    key_slots?: number | null;
    kind?: string | null;
    labels?: Record<string, string> | null;
    notify?: Notify | null;
    otherwise?: Otherwise | null;
    past?: PastPolicy | null;
    payload?: Json;
    payload_types?: Json;
    prefers?: Preference | null;
    priority?: number | null;
    queue?: string | null;
    requires?: Record<string, string> | null;
    retry?: RetryPolicy | null;
    run_if?: RunIf | null;
    sequence?: Sequence | null;
    timeouts?: Timeouts | null;
    unique?: Unique | null;
    view?: View | null;
}
export interface SubmitResult {
    etag?: string | null;
    execution?: Execution | null;
    execution_id: string | null;
    next_ids?: string[] | null;
    next_revisions?: string[] | null;
    outcome: string | null;
    replayed?: boolean | null;
    result: ItemStatus;
}
export type SyncState = "in_sync" | "pending" | "deleting" | "unknown" | "failed" | "drifted" | "missing" | "duplicate" | "quarantined" | "stale";
export interface Tenant {
    max_leased?: number | null;
    open_executions_max?: number | null;
    rate?: Rate | null;
    retention?: QueueRetention | null;
    revision?: string | null;
    schedules_max?: number | null;
    status?: TenantStatus | null;
    tenant?: string | null;
    weight?: number | null;
}
export interface TenantStats {
    backlog: Backlog;
    tenant: string;
    weight: number;
}
export interface TenantStatus {
    created_at: Instant | null;
    deletion: string | null;
    paused: Paused | null;
}
export interface TenantUsage {
    leased: number;
    max_leased: number | null;
    open_executions: number;
    open_executions_max: number | null;
    schedules: number;
    schedules_max: number | null;
    tenant: string;
}
export interface TestPolicy {
    last?: number | null;
    spec?: PolicySpec;
}
export interface TestedPlan {
    collection: string;
    findings: PolicyFinding[];
    plan_id: string;
}
export interface TestedPlans {
    plans: TestedPlan[];
}
export interface Throttle {
    max_leased?: number | null;
    rate?: Rate | null;
    status?: ThrottleStatus | null;
    until?: Instant | null;
}
export interface ThrottleStatus {
    name: string;
    ramp_ends_at: Instant | null;
    scope: string;
}
export interface Timeouts {
    attempt?: Span | null;
    start?: Span | null;
    total?: Span | null;
}
export interface Token {
    collections?: string[] | null;
    created_at: Instant | null;
    created_by?: string | null;
    expires_at: Instant | null;
    grants?: TokenGrant[] | null;
    last_used_at: Instant | null;
    parent: string | null;
    payloads: boolean;
    person?: boolean | null;
    providers?: string[] | null;
    queues: string[] | null;
    roles: Role[];
    tenants: string[] | null;
    token: string;
}
export interface TokenGrant {
    collections: string[];
    payloads: boolean;
    providers: string[];
    queues: string[] | null;
    roles: Role[];
    tenants: string[] | null;
}
export interface Totals {
    cancelled: number;
    dead_lettered: number;
    expired: number;
    skipped: Record<string, number>;
    succeeded: number;
}
export interface TransferLeadership {
    to?: number | null;
}
export interface Transferred {
    leader: number | null;
    transferred: boolean;
}
export interface TriggerResult {
    execution_id: string | null;
}
export interface TriggerSchedule {
    command?: Json;
    overlap?: Overlap | null;
    payload?: Json;
    payload_types?: Json;
    reason?: string | null;
}
export interface Tzdata {
    activated_at: Instant | null;
    bundled: string;
    moves: Moves | null;
    release: string;
    replanning: boolean;
    zones: number;
}
export interface Unique {
    key: string;
    on_conflict?: OnConflict | null;
}
export interface Unmute {
    reason?: string | null;
}
export interface Upcoming {
    next: NextOccurrence;
    queue: string;
    schedule_id: string;
    tenant: string;
}
export interface UpcomingOccurrences {
    occurrences: Upcoming[];
}
export type View = "basic" | "full";
export interface WaitingWork {
    at_least: boolean;
    concurrency_key: string | null;
    count: number;
    execution_id: string | null;
    kind: string | null;
    requires: Record<string, string>;
    since: Instant | null;
    state: string | null;
    tenant: string;
    waiting_for: ExplainedGate | null;
}
export interface Warning {
    code: string;
    detail: string;
}
export interface Worker {
    draining: boolean;
    first_seen_at: Instant | null;
    kinds: string[] | null;
    labels: Record<string, string>;
    last_seen_at: Instant | null;
    leased: number;
    polling: number;
    queues: string[];
    state?: string | null;
    worker_id: string;
}
export interface WorkerError {
    details?: Json;
    message?: string | null;
    type?: string | null;
}
export interface ZoneChange {
    at: Instant;
    from: string;
    to: string;
}
export declare abstract class Calls {
    abstract call<T>(method: string, path: string, parts?: CallParts): Promise<T>;
    getActivity(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        tenant?: string | null;
    }): Promise<RecentActivity>;
    listAudit(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        tenant?: string | null;
        object?: string | null;
        id?: string | null;
        since?: string | null;
        until?: string | null;
    }): Promise<Page<AuditRecord>>;
    listAuditChain(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<AuditLink>>;
    listBrakes(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Brake>>;
    getCluster(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Cluster>;
    getBackupStatus(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<BackupStatus>;
    confirmBackupsOff(options?: {
        dry_run?: boolean | null;
    }): Promise<BackupStatus>;
    getConnection(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<ClusterConnection>;
    addMember(body: AddMember, options?: {
        dry_run?: boolean | null;
    }): Promise<Member>;
    removeMember(node: string, options?: {
        dry_run?: boolean | null;
    }): Promise<null>;
    getClusterThrottle(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Throttle>;
    putClusterThrottle(body: Throttle, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Throttle>;
    acceptClock(options?: {
        dry_run?: boolean | null;
    }): Promise<LeaderClock>;
    pauseCluster(body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Cluster>;
    resumeCluster(body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Cluster>;
    takeSnapshot(options?: {
        dry_run?: boolean | null;
    }): Promise<null>;
    transferLeadership(body?: TransferLeadership, options?: {
        dry_run?: boolean | null;
    }): Promise<Transferred>;
    advanceClock(body: AdvanceClock, options?: {
        dry_run?: boolean | null;
    }): Promise<ClockNow>;
    listDrift(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        collection?: string | null;
        provider?: string | null;
        sync?: string | null;
    }): Promise<Page<ResourceHealth>>;
    fixDrift(body: FixDrift, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    getControlSummary(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<ControlSummary>;
    pollEvents(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        after?: string | null;
        tenant?: string | null;
        action?: string | null;
        queue?: string | null;
        kind?: string | null;
        page_size?: number | null;
        wait_ms?: number | null;
    }): Promise<FeedEvents>;
    getFeed(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Feed>;
    putFeed(body: Feed, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Feed>;
    getForecast(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        start?: string | null;
        minutes?: number | null;
        tenant?: string | null;
        queue?: string | null;
    }): Promise<Forecast>;
    listInvitations(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Invitation>>;
    createInvitation(body: CreateInvitation, options?: {
        dry_run?: boolean | null;
    }): Promise<NewInvitation>;
    redeemInvitation(body: RedeemInvitation): Promise<JoinSettings>;
    listPausedKinds(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<KindPause>>;
    getKindBrake(kind: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Brake>;
    putKindBrake(kind: string, body: Brake, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<Brake>;
    getKindThrottle(kind: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Throttle>;
    putKindThrottle(kind: string, body: Throttle, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Throttle>;
    pauseKind(kind: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<KindPause>;
    resumeKind(kind: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<KindPause>;
    claim(body: Claim, options?: {
        dry_run?: boolean | null;
    }): Promise<ClaimResult>;
    completeLeases(body: CompleteLeases, options?: {
        dry_run?: boolean | null;
    }): Promise<ReportResults>;
    failLeases(body: FailLeases, options?: {
        dry_run?: boolean | null;
    }): Promise<ReportResults>;
    appendLogs(body: AppendLogs, options?: {
        dry_run?: boolean | null;
    }): Promise<AppendLogsResult>;
    releaseLeases(body: ReleaseLeases, options?: {
        dry_run?: boolean | null;
    }): Promise<ReportResults>;
    renewLeases(body: RenewLeases, options?: {
        dry_run?: boolean | null;
    }): Promise<ReportResults>;
    reportLeases(body: ReportLeases, options?: {
        dry_run?: boolean | null;
    }): Promise<ReportResults>;
    revokeLeases(body: RevokeLeases, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<RevokeResult>;
    getLimits(): Promise<Limits>;
    listOperations(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        tenant?: string | null;
    }): Promise<Page<Operation>>;
    createOperation(body: CreateOperation, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Operation>;
    getOperation(operation: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Operation>;
    abortOperation(operation: string, body?: SteerOperation, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Operation>;
    pauseOperation(operation: string, body?: SteerOperation, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Operation>;
    resumeOperation(operation: string, body?: SteerOperation, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Operation>;
    getOverview(): Promise<Overview>;
    listPlans(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        collection?: string | null;
    }): Promise<Page<Plan>>;
    createPlan(body: CreatePlan, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    getPlan(plan: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Plan>;
    listPlanChanges(plan: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<PlanChange>>;
    applyPlan(plan: string, body: PlanDecision, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    approvePlan(plan: string, body: PlanDecision, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    rejectPlan(plan: string, body: PlanDecision, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    reopenPlan(plan: string, body: PlanDecision, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    createRollback(body: CreateRollback, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    listPolicies(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<PolicyVersion>>;
    testPolicy(body: TestPolicy, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<TestedPlans>;
    listProblems(options?: {
        tenant?: string | null;
        schedule?: string | null;
        acknowledged?: boolean | null;
        limit?: number | null;
    }): Promise<OpenProblems>;
    acknowledgeProblem(problem: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<null>;
    acknowledgeProblems(body: AcknowledgeProblems, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<AcknowledgedProblems>;
    listProviders(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<ProviderInstance>>;
    listUnmanagedJobs(provider: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<ProviderJob>>;
    listQueues(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Queue>>;
    deleteQueue(queue: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<null>;
    getQueue(queue: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Queue>;
    putQueue(queue: string, body: Queue, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
        if_none_match?: string;
    }): Promise<Queue>;
    getQueueBrake(queue: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Brake>;
    putQueueBrake(queue: string, body: Brake, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<Brake>;
    putDeadLetterLimit(queue: string, body: DeadLetterLimit, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<DeadLetterLimit>;
    claimFromQueue(queue: string, body: Claim, options?: {
        dry_run?: boolean | null;
    }): Promise<ClaimResult>;
    getLogLimit(queue: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<LogLimit>;
    putLogLimit(queue: string, body: LogLimit, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<LogLimit>;
    getQueueNotify(queue: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Notify>;
    putQueueNotify(queue: string, body: Notify, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<Notify>;
    reportScan(queue: string, body: ScanReport, options?: {
        dry_run?: boolean | null;
    }): Promise<ScanAnswer>;
    requestScan(queue: string, options?: {
        dry_run?: boolean | null;
    }): Promise<null>;
    queueStats(queue: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        tenant?: string | null;
        requires?: string | null;
    }): Promise<QueueStats>;
    reportStep(queue: string, body: StepReport, options?: {
        dry_run?: boolean | null;
    }): Promise<StepAnswer>;
    getQueueThrottle(queue: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Throttle>;
    putQueueThrottle(queue: string, body: Throttle, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Throttle>;
    explainQueue(queue: string): Promise<Explanation>;
    pauseQueue(queue: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Queue>;
    resumeQueue(queue: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Queue>;
    listResources(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        collection?: string | null;
    }): Promise<Page<ResourceSpec>>;
    getResource(resource: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<ResourceSpec>;
    getResourceHealth(resource: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<ResourceHealth>;
    listResourceVersions(resource: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<ResourceSpec>>;
    listResourceOperations(resource: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<OperationRecord>>;
    acceptDrift(resource: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<Plan>;
    steerResource(resource: string, body: SteerResource, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<ResourceHealth>;
    previewRetries(body: RetryPreview): Promise<RetryPreviewResult>;
    previewSchedule(body: Preview): Promise<PreviewResult>;
    getSso(): Promise<SsoProvider>;
    exchangeJwt(body: ExchangeJwt, options?: {
        dry_run?: boolean | null;
    }): Promise<NewToken>;
    redeemCode(body: RedeemCode): Promise<NewToken>;
    listTenants(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Tenant>>;
    deleteTenant(tenant: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        hold?: string | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<Operation>;
    getTenant(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Tenant>;
    putTenant(tenant: string, body: Tenant, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
        if_none_match?: string;
    }): Promise<Tenant>;
    listBatches(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        state?: string | null;
        schedule?: string | null;
        label?: string | null;
        view?: "basic" | "full" | null;
    }): Promise<Page<Batch>>;
    createBatch(tenant: string, body?: CreateBatch, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Batch>;
    getBatch(tenant: string, batch: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Batch>;
    listBatchMembers(tenant: string, batch: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        state?: string | null;
    }): Promise<Page<BatchMember>>;
    cancelBatch(tenant: string, batch: string, body?: Cancel, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Batch>;
    retryBatch(tenant: string, batch: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Batch>;
    sealBatch(tenant: string, batch: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Batch>;
    listCalendars(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Calendar>>;
    deleteCalendar(tenant: string, calendar: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<null>;
    getCalendar(tenant: string, calendar: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Calendar>;
    putCalendar(tenant: string, calendar: string, body: Calendar, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        cursor?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
        if_none_match?: string;
    }): Promise<Calendar>;
    listCalendarGenerations(tenant: string, calendar: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Calendar>>;
    listChannels(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Channel>>;
    deleteChannel(tenant: string, channel: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<null>;
    getChannel(tenant: string, channel: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Channel>;
    putChannel(tenant: string, channel: string, body: Channel, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
        if_none_match?: string;
    }): Promise<Channel>;
    muteChannel(tenant: string, channel: string, body: Mute, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<MuteStatus>;
    testChannel(tenant: string, channel: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<ChannelTest>;
    unmuteChannel(tenant: string, channel: string, body?: Unmute, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<MuteStatus>;
    listDeadLetters(tenant: string, options?: {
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
    }): Promise<Page<Execution>>;
    groupDeadLetters(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<DeadLetterGroups>;
    discardDeadLetters(tenant: string, body: DeadLetterChoice, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<DeadLetterResults>;
    replayDeadLetters(tenant: string, body: DeadLetterChoice, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<DeadLetterResults>;
    listExecutions(tenant: string, options?: {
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
        hide_notifications?: boolean | null;
        sequence?: string | null;
    }): Promise<Page<Execution>>;
    submitExecution(tenant: string, body: SubmitExecution, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        keep_latest?: boolean | null;
        batch?: string | null;
        added_by?: string | null;
        max_wait?: string | null;
        idempotency_key?: string;
        prefer?: string;
    }): Promise<Execution>;
    deleteExecution(tenant: string, execution: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<null>;
    getExecution(tenant: string, execution: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        wait_ms?: number | null;
        view?: "basic" | "full" | null;
    }): Promise<Execution>;
    getExecutionLogs(tenant: string, execution: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        attempt?: string | null;
        cursor?: string | null;
        tail_bytes?: number | null;
        wait_ms?: number | null;
        carriage_returns?: boolean | null;
    }): Promise<LogPage>;
    cancelExecution(tenant: string, execution: string, body?: Cancel, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<CancelResult>;
    explainExecution(tenant: string, execution: string): Promise<Explanation>;
    replayExecution(tenant: string, execution: string, body?: Replay, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Execution>;
    rescheduleExecution(tenant: string, execution: string, body: Reschedule, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<Execution>;
    retryExecutionNow(tenant: string, execution: string, body?: RetryNow, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<Execution>;
    submitExecutions(tenant: string, body: SubmitBatch, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        keep_latest?: boolean | null;
        batch?: string | null;
        added_by?: string | null;
        max_wait?: string | null;
        idempotency_key?: string;
        prefer?: string;
    }): Promise<SubmitBatchResult>;
    listHosts(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        activity?: boolean | null;
    }): Promise<Page<Host>>;
    retireHost(tenant: string, host: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<null>;
    getIndexedLabels(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<IndexedLabels>;
    putIndexedLabels(tenant: string, body: IndexedLabels, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<IndexedLabels>;
    listKeys(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<KeyLimits>>;
    getKey(tenant: string, key: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<KeyLimits>;
    putKey(tenant: string, key: string, body: KeyLimits, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<KeyLimits>;
    getKeyBrake(tenant: string, key: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Brake>;
    putKeyBrake(tenant: string, key: string, body: Brake, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<Brake>;
    getKeyThrottle(tenant: string, key: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Throttle>;
    putKeyThrottle(tenant: string, key: string, body: Throttle, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Throttle>;
    pauseKey(tenant: string, key: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<KeyLimits>;
    resumeKey(tenant: string, key: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<KeyLimits>;
    getTenantNotify(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Notify>;
    putTenantNotify(tenant: string, body: Notify, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        force?: boolean | null;
        idempotency_key?: string;
    }): Promise<Notify>;
    listScheduleGroups(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        prefix?: string | null;
    }): Promise<Page<ScheduleGroup>>;
    listSchedules(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        view?: "basic" | "full" | null;
        state?: string | null;
        calendar?: string | null;
        prefix?: string | null;
        contains?: string | null;
        command?: string | null;
        host?: string | null;
        queue?: string | null;
        kind?: string | null;
        label?: string | null;
        last_outcome?: string | null;
        schedule_group?: string | null;
        schedule_key?: string | null;
        grouped?: boolean | null;
    }): Promise<Page<Schedule>>;
    createSchedule(tenant: string, body: Schedule, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Schedule>;
    deleteSchedule(tenant: string, schedule: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        cancel_open?: "request" | "now" | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<null>;
    getSchedule(tenant: string, schedule: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Schedule>;
    patchSchedule(tenant: string, schedule: string, body: SchedulePatch, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        pending?: "keep" | "drop" | null;
        payload?: "merge" | "replace" | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<Schedule>;
    putSchedule(tenant: string, schedule: string, body: Schedule, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        pending?: "keep" | "drop" | null;
        force?: boolean | null;
        idempotency_key?: string;
        if_match?: string;
        if_none_match?: string;
    }): Promise<Schedule>;
    getChain(tenant: string, schedule: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        nominal_at?: string | null;
        execution?: string | null;
    }): Promise<Chain>;
    scheduleDays(tenant: string, schedule: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<ScheduleDays>;
    listGenerations(tenant: string, schedule: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        view?: "basic" | "full" | null;
    }): Promise<Page<Generation>>;
    nextOccurrences(tenant: string, schedule: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        count?: number | null;
    }): Promise<NextOccurrences>;
    listOccurrences(tenant: string, schedule: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        skipped?: boolean | null;
    }): Promise<Page<OccurrenceRecord>>;
    backfillSchedule(tenant: string, schedule: string, body: Backfill, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        skip_succeeded?: boolean | null;
        idempotency_key?: string;
    }): Promise<Operation>;
    explainSchedule(tenant: string, schedule: string): Promise<Explanation>;
    muteSchedule(tenant: string, schedule: string, body: Mute, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<MuteStatus>;
    pauseSchedule(tenant: string, schedule: string, body?: PauseSchedule, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<Schedule>;
    resumeSchedule(tenant: string, schedule: string, body?: ResumeSchedule, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
        if_match?: string;
    }): Promise<ResumeResult>;
    triggerSchedule(tenant: string, schedule: string, body?: TriggerSchedule, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<TriggerResult>;
    unmuteSchedule(tenant: string, schedule: string, body?: Unmute, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<MuteStatus>;
    putSchedules(tenant: string, body: ScheduleBatch, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<ScheduleBatchResult>;
    getTenantThrottle(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Throttle>;
    putTenantThrottle(tenant: string, body: Throttle, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Throttle>;
    tenantUsage(tenant: string, options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<TenantUsage>;
    pauseTenant(tenant: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Tenant>;
    resumeTenant(tenant: string, body?: Pause, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        idempotency_key?: string;
    }): Promise<Tenant>;
    listThrottles(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
    }): Promise<Page<Throttle>>;
    listTokens(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        page_size?: number | null;
        cursor?: string | null;
        contains?: string | null;
        derived?: boolean | null;
        parent?: string | null;
        created_by?: string | null;
    }): Promise<Page<Token>>;
    createToken(body: CreateToken, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<NewToken>;
    revokeToken(token: string, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<null>;
    rotateToken(token: string, body?: RotateToken, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<NewToken>;
    mintToken(body?: CreateToken, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
    }): Promise<NewToken>;
    getOwnToken(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Token>;
    getTzdata(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
    }): Promise<Tzdata>;
    putTzdata(body: PutTzdata, options?: {
        dry_run?: boolean | null;
        reason?: string | null;
        cursor?: string | null;
        idempotency_key?: string;
    }): Promise<Tzdata>;
    listUpcoming(options?: {
        consistency?: "linearizable" | "stale" | null;
        min_index?: number | null;
        count?: number | null;
        tenant?: string | null;
    }): Promise<UpcomingOccurrences>;
    listWorkers(options?: {
        page_size?: number | null;
        cursor?: string | null;
        shared?: boolean | null;
    }): Promise<Page<Worker>>;
    signOffWorker(worker: string, options?: {
        dry_run?: boolean | null;
    }): Promise<SignedOff>;
    drainWorker(worker: string, options?: {
        dry_run?: boolean | null;
    }): Promise<Worker>;
}
