//! Builds every stored key except those of timers (see `due_keys`). `STORAGE.md` documents the same layout. Names such
//! as `meta` and `live` in the comments are column families.
//!
//! Invariants:
//! 1. Numbers are big-endian, so keys sort in the order of their parts.
//! 2. A name in a key comes last or ends with a zero byte, which no name contains.

mod audit_and_feed;
mod calendars;
pub mod control;
mod groups;
pub mod inline;
mod labels;
mod logs;
mod problems;
mod schedule_groups;
mod sequences;

pub use self::problems::{PROBLEM, ProblemRow, missed_host, problem, problem_in, set_member};
pub use self::sequences::*;
pub use {audit_and_feed::*, calendars::*, groups::*, labels::*, logs::*, schedule_groups::*};

use punctual_base::ids::{ExecutionId, OperationId, QueueNo, ScheduleId, TenantNo, TokenId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::circuit_breaker::BrakeScope;
use punctual_model::command::admin::PauseScope;
use punctual_model::retention::RetentionClass;
use punctual_model::schedule::SkipReason;

/// Key of the last applied log entry's position and timestamp, in the `meta` column family.
pub const APPLIED: &[u8] = b"A";
/// Key of the encoded Raft membership, in the `meta` column family.
pub const MEMBERSHIP: &[u8] = b"M";
/// Key of the cluster-wide state, in the `meta` column family.
pub const CLUSTER: &[u8] = b"C";

/// First key byte for a tenant's row, in the `meta` column family.
pub const TENANT: u8 = b'T';
/// First key byte for a tenant's usage, in the `meta` column family.
pub const USAGE: u8 = b't';
/// First key byte for a queue's row, in the `meta` column family.
pub const QUEUE: u8 = b'Q';
/// First key byte for a deleted queue's name, in the `meta` column family.
pub const DELETED_QUEUE: u8 = b'q';
/// First key byte for an API token, in the `meta` column family.
pub const TOKEN: u8 = b'a';
/// First key byte for a bulk operation, in the `meta` column family.
pub const OPERATION: u8 = b'o';
/// First key byte for a circuit breaker, in the `meta` column family.
pub const CIRCUIT_BREAKER: u8 = b'b';
/// First key byte for a notification channel, in the `meta` column family.
pub const CHANNEL: u8 = b'd';
/// First key byte for a tenant's job counts in a queue, in the `meta` column family.
pub const COUNTS: u8 = b'c';
/// First key byte for a concurrency key's state, in the `meta` column family.
pub const KEY_STATE: u8 = b'K';
/// First key byte for a concurrency key's limiter under `rate_per_key`, in the `meta` column family.
pub const KEY_RATE: u8 = b'r';
/// First key byte for a throttle, in the `meta` column family.
pub const THROTTLE: u8 = b'w';
/// First key byte for a schedule's definition, in the `live` column family.
pub const SCHEDULE: u8 = b'S';
/// First key byte for a schedule's status, in the `live` column family.
pub const STATUS: u8 = b's';
/// First key byte for a schedule's earlier definition, in the `live` column family.
pub const GENERATION: u8 = b'G';
/// First key byte for an open execution, in the `live` column family.
pub const EXECUTION: u8 = b'E';
/// First key byte for a live lease, in the `live` column family.
pub const LEASE: u8 = b'L';
/// First key byte for a ready job, in the `lines` column family.
pub const READY: u8 = b'R';
/// First key byte for a job that waits for its concurrency key, in the `lines` column family.
pub const PARKED: u8 = b'P';
/// First key byte for an idempotency record, in the `keys` column family.
pub const IDEMPOTENCY: u8 = b'I';
/// First key byte for a client-chosen execution id, in the `keys` column family.
pub const POINTER: u8 = b'X';
/// First key byte for the row that names the execution holding a unique key, in the `keys` column family.
pub const UNIQUE: u8 = b'U';
/// Time span of one bucket of idempotency records.
const IDEMPOTENCY_SPAN: Millis = Millis::hours(12);
/// Key tag for a finished execution, in the `history` column family.
pub const FINAL: u8 = b'E';
/// Key tag for an occurrence history row, in the `history` column family.
pub const OCCURRENCE: u8 = b'O';
/// Key tag for an audit record, in the `history` column family.
pub const AUDIT: u8 = b'A';
/// Key tag for the count of dead letters with the same error, in the `history` column family.
pub const DEAD_GROUP: u8 = b'G';

/// Marks a manually started run in an occurrence history key, in the byte where a skip record has its reason.
const MANUAL: u8 = u8::MAX;

/// Whether two keys look like those of open executions that one log entry created. Use it only as a hint.
#[must_use]
pub fn may_be_created_together(a: &[u8], b: &[u8]) -> bool {
    // The tag, the tenant, and the characters of a generated id that hold only the log index.
    const SHARED: usize = 1 + 4 + 10;
    a.first() == Some(&EXECUTION)
        && a.first_chunk::<SHARED>()
            .is_some_and(|head| b.starts_with(head))
}

fn with_u32(tag: u8, number: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(40);
    key.push(tag);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

fn named(tag: u8, tenant: TenantNo, name: &str) -> Vec<u8> {
    let mut key = with_u32(tag, tenant.0);
    key.extend_from_slice(name.as_bytes());
    key
}

fn push_time(key: &mut Vec<u8>, at: Timestamp) {
    key.extend_from_slice(&at.since(Timestamp::MIN).0.to_be_bytes());
}

/// Key of a tenant, in the `meta` column family.
#[must_use]
pub fn tenant(no: TenantNo) -> Vec<u8> {
    with_u32(TENANT, no.0)
}

/// Key of a tenant's usage, in the `meta` column family.
#[must_use]
pub fn usage(no: TenantNo) -> Vec<u8> {
    with_u32(USAGE, no.0)
}

/// Key of a queue, in the `meta` column family.
#[must_use]
pub fn queue(no: QueueNo) -> Vec<u8> {
    with_u32(QUEUE, no.0)
}

/// Key of the name of a deleted queue, in the `meta` column family.
#[must_use]
pub fn deleted_queue(no: QueueNo) -> Vec<u8> {
    with_u32(DELETED_QUEUE, no.0)
}

/// Key of an API token, in the `meta` column family.
#[must_use]
pub fn token(id: &TokenId) -> Vec<u8> {
    [&[TOKEN], id.as_str().as_bytes()].concat()
}

/// Key of a throttle, in the `meta` column family.
#[must_use]
pub fn throttle(scope: &PauseScope) -> Vec<u8> {
    let (noun, name) = scope.type_and_name();
    [&[THROTTLE], noun.as_bytes(), &[0], name.as_bytes()].concat()
}

/// Key of a notification channel, in the `meta` column family.
#[must_use]
pub fn channel(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(CHANNEL, tenant, name)
}

/// Key of a circuit breaker, in the `meta` column family.
#[must_use]
pub fn circuit_breaker(scope: &BrakeScope) -> Vec<u8> {
    let (noun, name) = (scope.noun(), scope.name());
    [&[CIRCUIT_BREAKER], noun.as_bytes(), &[0], name.as_bytes()].concat()
}

/// Key of a bulk operation, in the `meta` column family.
#[must_use]
pub fn operation(id: OperationId) -> Vec<u8> {
    [&[OPERATION], id.0.number().to_be_bytes().as_slice()].concat()
}

/// Key of a tenant's job counts in one queue, in the `meta` column family.
#[must_use]
pub fn counts(queue: QueueNo, tenant: TenantNo) -> Vec<u8> {
    let mut key = with_u32(COUNTS, queue.0);
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key
}

/// Key of a concurrency key's state, in the `meta` column family.
#[must_use]
pub fn key_state(tenant: TenantNo, key: &str) -> Vec<u8> {
    named(KEY_STATE, tenant, key)
}

/// Key of a concurrency key's limiter under `rate_per_key`, in the `meta` column family.
#[must_use]
pub fn key_rate(hash: u64, tenant: TenantNo) -> Vec<u8> {
    let mut key = vec![KEY_RATE];
    key.extend_from_slice(&hash.to_be_bytes());
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key
}

/// Key of a schedule's definition, in the `live` column family.
#[must_use]
pub fn schedule(tenant: TenantNo, id: &ScheduleId) -> Vec<u8> {
    inline::schedule(tenant, id).to_vec()
}

/// Key of a schedule's status, in the `live` column family.
#[must_use]
pub fn status(tenant: TenantNo, id: &ScheduleId) -> Vec<u8> {
    inline::status(tenant, id).to_vec()
}

/// Key prefix of a schedule's earlier definitions, in the `live` column family.
#[must_use]
pub fn generations(tenant: TenantNo, id: &ScheduleId, incarnation: u64) -> Vec<u8> {
    let mut key = named(GENERATION, tenant, id.as_str());
    key.push(0);
    key.extend_from_slice(&incarnation.to_be_bytes());
    key
}

/// Key of one earlier definition of a schedule, in the `live` column family.
#[must_use]
pub fn generation(tenant: TenantNo, id: &ScheduleId, incarnation: u64, generation: u64) -> Vec<u8> {
    let mut key = generations(tenant, id, incarnation);
    key.extend_from_slice(&generation.to_be_bytes());
    key
}

/// Key of an open execution, in the `live` column family.
#[must_use]
pub fn execution(tenant: TenantNo, id: &ExecutionId) -> Vec<u8> {
    inline::execution(tenant, id).to_vec()
}

/// Key of a live lease, in the `live` column family.
#[must_use]
pub fn lease(tenant: TenantNo, id: &ExecutionId) -> Vec<u8> {
    inline::lease(tenant, id).to_vec()
}

/// Key of a payload too large to store inline, in the `body` column family.
#[must_use]
pub fn body(tenant: TenantNo, id: &ExecutionId) -> Vec<u8> {
    named(EXECUTION, tenant, id.as_str())
}

/// Key prefix of a tenant's ready jobs in one queue, in the `lines` column family.
#[must_use]
pub fn ready_prefix(queue: QueueNo, tenant: TenantNo) -> Vec<u8> {
    let mut key = with_u32(READY, queue.0);
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key
}

/// Encodes the suffix that orders jobs in a ready queue or a concurrency key's waiting list: priority descending, then
/// time, then id.
#[must_use]
pub fn queue_order(priority: u8, at: Timestamp, id: &ExecutionId) -> Vec<u8> {
    [
        rank_and_time(priority, at).as_slice(),
        id.as_str().as_bytes(),
    ]
    .concat()
}

fn rank_and_time(priority: u8, at: Timestamp) -> [u8; 9] {
    let mut bytes = [9_u8.saturating_sub(priority); 9];
    bytes[1..].copy_from_slice(&at.since(Timestamp::MIN).0.to_be_bytes());
    bytes
}

/// Decodes a suffix made by [`queue_order`].
#[must_use]
pub fn decode_queue_order(order: &[u8]) -> Option<(u8, Timestamp, ExecutionId)> {
    let (rank, rest) = order.split_first()?;
    let (at, id) = rest.split_at_checked(8)?;
    let offset = u64::from_be_bytes(at.try_into().ok()?);
    let id = ExecutionId::new(std::str::from_utf8(id).ok()?).ok()?;
    Some((
        9_u8.checked_sub(*rank)?,
        Timestamp::MIN.plus(Millis(offset)),
        id,
    ))
}

/// Key of one ready execution, in the `lines` column family.
#[must_use]
pub fn ready(
    queue: QueueNo,
    tenant: TenantNo,
    priority: u8,
    at: Timestamp,
    id: &ExecutionId,
) -> Vec<u8> {
    inline::ready(queue, tenant, priority, at, id).to_vec()
}

/// Key prefix of the jobs that wait for one concurrency key, in the `lines` column family.
#[must_use]
pub fn parked_prefix(tenant: TenantNo, concurrency_key: &str) -> Vec<u8> {
    let mut key = named(PARKED, tenant, concurrency_key);
    key.push(0);
    key
}

/// Key of one execution that waits for its concurrency key, in the `lines` column family.
#[must_use]
pub fn parked(
    tenant: TenantNo,
    concurrency_key: &str,
    priority: u8,
    at: Timestamp,
    id: &ExecutionId,
) -> Vec<u8> {
    let mut key = parked_prefix(tenant, concurrency_key);
    key.extend_from_slice(&queue_order(priority, at, id));
    key
}

/// Key of an idempotency record in the `keys` column family. `bucket` comes from [`idempotency_bucket`].
#[must_use]
pub fn idempotency(bucket: u32, tenant: TenantNo, hash: &[u8; 16]) -> Vec<u8> {
    let mut key = with_u32(IDEMPOTENCY, bucket);
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key.extend_from_slice(hash);
    key
}

/// The smallest possible key of an idempotency bucket.
#[must_use]
pub fn idempotency_bucket_start(bucket: u32) -> Vec<u8> {
    with_u32(IDEMPOTENCY, bucket)
}

/// The number of the twelve-hour bucket that contains `at`.
#[must_use]
pub fn idempotency_bucket(at: Timestamp) -> u32 {
    let from = at.since(Timestamp::MIN).0;
    u32::try_from(from / IDEMPOTENCY_SPAN.0).unwrap_or(u32::MAX)
}

/// When the twelve-hour span `bucket` begins.
#[must_use]
pub fn idempotency_bucket_begins(bucket: u32) -> Timestamp {
    let from = IDEMPOTENCY_SPAN.0.saturating_mul(u64::from(bucket));
    Timestamp::MIN.plus(Millis(from))
}

/// Key that records a client-chosen execution id, in the `keys` column family. The id precedes the tenant, because
/// workers' requests name no tenant.
#[must_use]
pub fn pointer(id: &ExecutionId, tenant: TenantNo) -> Vec<u8> {
    let mut key = pointer_prefix(id);
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key
}

/// Key prefix that finds a client-chosen execution id in all tenants.
#[must_use]
pub fn pointer_prefix(id: &ExecutionId) -> Vec<u8> {
    let mut key = vec![POINTER];
    key.extend_from_slice(id.as_str().as_bytes());
    key.push(0);
    key
}

/// Key of the row that names the open execution with a given unique key, in the `keys` column family.
#[must_use]
pub fn unique(tenant: TenantNo, unique_key: &str) -> Vec<u8> {
    named(UNIQUE, tenant, unique_key)
}

fn history(class: RetentionClass, bucket: u32, tenant: TenantNo, tag: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(48);
    key.push(class.0);
    key.extend_from_slice(&bucket.to_be_bytes());
    key.extend_from_slice(&tenant.0.to_be_bytes());
    key.push(tag);
    key
}

/// Key prefix of one time bucket of the rows with retention period `class`, in the `history` column family.
#[must_use]
pub fn history_bucket(class: RetentionClass, bucket: u32) -> Vec<u8> {
    let mut key = vec![class.0];
    key.extend_from_slice(&bucket.to_be_bytes());
    key
}

/// Key of a finished execution, bucketed by its end time, in the `history` column family.
#[must_use]
pub fn final_execution(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Vec<u8> {
    inline::final_execution(class, bucket, tenant, id).to_vec()
}

/// Key prefix of a tenant's finished executions in one bucket, in the `history` column family.
#[must_use]
pub fn final_prefix(class: RetentionClass, bucket: u32, tenant: TenantNo) -> Vec<u8> {
    history(class, bucket, tenant, FINAL)
}

/// Key prefix of a schedule's occurrence history in one bucket, in the `history` column family.
#[must_use]
pub fn occurrence_prefix(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ScheduleId,
) -> Vec<u8> {
    let mut key = history(class, bucket, tenant, OCCURRENCE);
    key.extend_from_slice(id.as_str().as_bytes());
    key.push(0);
    key
}

/// Key of a finished run's occurrence history row, in the `history` column family.
#[must_use]
pub fn occurrence(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ScheduleId,
    nominal_at: Timestamp,
    incarnation: u64,
) -> Vec<u8> {
    let mut key = occurrence_prefix(class, bucket, tenant, id);
    push_time(&mut key, nominal_at);
    key.extend_from_slice(&incarnation.to_be_bytes());
    key
}

/// A position in a schedule's occurrence history.
#[derive(Clone, Copy, Debug)]
pub struct OccurrenceTime {
    /// The scheduled time, or the creation time of a manual run.
    pub at: Timestamp,
    /// Distinguishes the schedule from deleted ones with the same id.
    pub incarnation: u64,
}

/// Occurrence history key of a run that was started manually at the given time, or that replays that scheduled time. It
/// sorts after the rule's own occurrence at the same time.
#[must_use]
pub fn manual_occurrence(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ScheduleId,
    OccurrenceTime { at, incarnation }: OccurrenceTime,
    execution: &ExecutionId,
) -> Vec<u8> {
    let mut key = occurrence(class, bucket, tenant, id, at, incarnation);
    key.push(MANUAL);
    key.extend_from_slice(execution.as_str().as_bytes());
    key
}

/// Occurrence history key of consecutive skips that begin at the given time. It sorts by reason, after an execution with
/// the same time, which is possible in a daylight saving gap.
#[must_use]
pub fn skipped_occurrence(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ScheduleId,
    OccurrenceTime { at, incarnation }: OccurrenceTime,
    reason: SkipReason,
) -> Vec<u8> {
    let mut key = occurrence(class, bucket, tenant, id, at, incarnation);
    key.push(reason as u8);
    key
}

/// Key prefix of a tenant's dead letter counts by error in one time bucket, in the `history` column family.
#[must_use]
pub fn dead_groups(class: RetentionClass, bucket: u32, tenant: TenantNo) -> Vec<u8> {
    history(class, bucket, tenant, DEAD_GROUP)
}

/// Key of the count of dead letters with the same error, in the `history` column family.
#[must_use]
pub fn dead_group(class: RetentionClass, bucket: u32, tenant: TenantNo, group: u64) -> Vec<u8> {
    let mut key = dead_groups(class, bucket, tenant);
    key.extend_from_slice(&group.to_be_bytes());
    key
}

#[cfg(test)]
mod tests;
