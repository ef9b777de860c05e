//! Finding and placing rows of the history family.
//!
//! Purpose: one rule for where a final execution is, for apply and for reads. Callers: `state`, `api` reads.
//! Invariant: a row in a bucket below its class's watermark is absent, bytes present or not.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::apply::NO_TENANT;
use crate::resident::Resident;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::cluster::ClusterState;
use punctual_model::execution::{ExecutionState, FinalExecution};
use punctual_model::history::ChosenId;
use punctual_model::queue::QueueRetention;
use punctual_model::retention::RetentionClass;
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// Reads one row: apply reads through its overlay, everybody else through a view.
pub type GetRow<'a> = dyn FnMut(Family, &[u8]) -> Result<Option<Vec<u8>>, Fault> + 'a;

/// Default retention of succeeded executions.
pub const KEEP_SUCCEEDED: Millis = Millis::days(3);
/// Default retention of cancelled and expired executions.
pub const KEEP_OTHER: Millis = Millis::days(30);
/// Default retention of dead letters.
pub const KEEP_DEAD: Millis = Millis::days(90);

/// The retention class of an execution that ends in `state`: by its queue, else by its tenant, else the default.
#[must_use]
pub fn class_for(
    resident: &Resident,
    (tenant, queue): (TenantNo, QueueNo),
    state: ExecutionState,
) -> RetentionClass {
    let of_queue = resident
        .queues
        .get(&queue)
        .and_then(|row| span_of(row.spec.retention, state));
    let of_tenant = || span_of(resident.tenants.get(&tenant)?.spec.retention?, state);
    RetentionClass::for_span(of_queue.or_else(of_tenant).unwrap_or(match state {
        ExecutionState::Succeeded => KEEP_SUCCEEDED,
        ExecutionState::DeadLettered => KEEP_DEAD,
        _ => KEEP_OTHER,
    }))
}

const fn span_of(retention: QueueRetention, state: ExecutionState) -> Option<Millis> {
    match state {
        ExecutionState::Succeeded => retention.succeeded,
        ExecutionState::DeadLettered => retention.dead_lettered,
        _ => retention.other,
    }
}

/// The keys of a class that are still there.
pub(crate) fn kept_range(cluster: &ClusterState, class: RetentionClass) -> KeyRange {
    KeyRange {
        from: keys::history_bucket(class, watermark(cluster, class)),
        ..KeyRange::prefix(&[class.0])
    }
}

/// The first bucket of a class that is still there.
pub(crate) fn watermark(cluster: &ClusterState, class: RetentionClass) -> u32 {
    cluster
        .history_from
        .get(usize::from(class.0))
        .copied()
        .unwrap_or(0)
}

/// A key with its value.
type Row = (Vec<u8>, Vec<u8>);

/// One seek, for walks that leap.
pub(crate) fn first_row(
    view: &dyn View,
    family: Family,
    range: &KeyRange,
) -> Result<Option<Row>, Fault> {
    let mut first = None;
    view.scan(family, range, Direction::Forward, &mut |key, bytes| {
        first = Some((key.to_vec(), bytes.to_vec()));
        ControlFlow::Break(())
    })?;
    Ok(first)
}

/// Up to `max` rows of a range of `live`.
pub(crate) fn first_rows<T: value::Stored>(
    view: &dyn View,
    (range, direction): (&KeyRange, Direction),
    max: usize,
) -> Result<Vec<T>, Fault> {
    let mut rows = Vec::new();
    view.scan(Family::Live, range, direction, &mut |_, bytes| {
        if rows.len() >= max {
            return ControlFlow::Break(());
        }
        rows.push(value::decode(bytes));
        ControlFlow::Continue(())
    })?;
    rows.into_iter().collect()
}

/// The first key behind all rows that share bucket, tenant and tag with `key`.
pub(crate) fn past_its_tag(key: &[u8]) -> Vec<u8> {
    let prefix = key.get(..keys::HistoryKey::PREFIX_LEN);
    let past = prefix.and_then(|prefix| KeyRange::prefix(prefix).to);
    past.unwrap_or_else(|| [key, &[0]].concat())
}

/// Whether rows of this bucket are still there.
#[must_use]
pub fn is_kept(cluster: &ClusterState, class: RetentionClass, bucket: u32) -> bool {
    cluster
        .history_from
        .get(usize::from(class.0))
        .is_none_or(|from| bucket >= *from)
}

/// The buckets of a class that may hold rows at `now`, newest first; at most 32.
pub fn kept_buckets(
    cluster: &ClusterState,
    class: RetentionClass,
    now: Timestamp,
) -> impl Iterator<Item = u32> + use<> {
    let first = watermark(cluster, class);
    // A watermark that lags (no leader for long) must not make reads probe without bound.
    let newest = class.bucket(now);
    let oldest = first.max(newest.saturating_sub(31));
    (oldest..=newest).rev()
}

/// A class and one of its buckets.
pub type Place = (RetentionClass, u32);

/// All kept buckets, the likely ones first: those of the default spans before the others, and among either the newest.
fn places(cluster: &ClusterState, now: Timestamp) -> Vec<Place> {
    let usual = [KEEP_SUCCEEDED, KEEP_DEAD, KEEP_OTHER].map(RetentionClass::for_span);
    let of = |class| kept_buckets(cluster, class, now).map(move |bucket| (class, bucket));
    let mut all: Vec<Place> = RetentionClass::all().flat_map(of).collect();
    all.sort_by_cached_key(|(class, bucket)| (!usual.contains(class), class.bucket(now) - bucket));
    all
}

/// Finds a final execution. `get` reads one key. A chosen id costs two reads. A minted one is in one bucket at most: it is looked
/// for in `near`, where bulk work found those before it, and then in up to 320, the likely ones first.
///
/// # Errors
/// Any [`Fault`] of `get` or of decoding.
pub fn find_final(
    get: &mut GetRow<'_>,
    cluster: &ClusterState,
    (now, near): (Timestamp, &[Place]),
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<Option<(RetentionClass, u32, FinalExecution)>, Fault> {
    if let Some(bytes) = get(Family::Keys, &keys::pointer(id, tenant))? {
        let chosen: ChosenId = value::decode(&bytes)?;
        let Some((class, bucket)) = chosen.history else {
            return Ok(None);
        };
        return probe(get, cluster, RetentionClass(class), bucket, tenant, id);
    }
    let others = std::iter::once_with(|| places(cluster, now)).flatten();
    for (class, bucket) in near.iter().copied().chain(others) {
        let found = probe(get, cluster, class, bucket, tenant, id)?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Retention classes in which the queues and tenants of now put final executions.
#[must_use]
pub fn classes_in_use(resident: &Resident) -> BTreeSet<RetentionClass> {
    let of = |queue: &QueueNo| {
        [
            ExecutionState::Succeeded,
            ExecutionState::Cancelled,
            ExecutionState::DeadLettered,
        ]
        .map(|state| class_for(resident, (NO_TENANT, *queue), state))
    };
    let of_tenants = resident
        .tenants
        .values()
        .filter_map(|row| row.spec.retention);
    let spans = of_tenants.flat_map(|own| [own.succeeded, own.other, own.dead_lettered]);
    let of_tenants = spans.flatten().map(RetentionClass::for_span);
    resident
        .queues
        .keys()
        .flat_map(of)
        .chain(of_tenants)
        .collect()
}

/// Where [`find_recent`] looks.
#[derive(Clone, Copy, Debug)]
pub struct Recent<'a> {
    /// In these classes.
    pub classes: &'a BTreeSet<RetentionClass>,
    /// Log time.
    pub now: Timestamp,
    /// This far back.
    pub back: Millis,
}

/// As [`find_final`], for one that ended lately: a chosen id is always found, a minted one costs a few reads a class.
///
/// # Errors
/// Any [`Fault`] of `get` or of decoding.
pub fn find_recent(
    get: &mut GetRow<'_>,
    cluster: &ClusterState,
    recent: Recent<'_>,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<Option<FinalExecution>, Fault> {
    if let Some(bytes) = get(Family::Keys, &keys::pointer(id, tenant))? {
        let chosen: ChosenId = value::decode(&bytes)?;
        let Some((class, bucket)) = chosen.history else {
            return Ok(None);
        };
        let found = probe(get, cluster, RetentionClass(class), bucket, tenant, id)?;
        return Ok(found.map(|(_, _, done)| done));
    }
    for class in recent.classes {
        let oldest = class.bucket(recent.now.minus(recent.back));
        for bucket in kept_buckets(cluster, *class, recent.now) {
            if bucket < oldest {
                break;
            }
            if let Some((_, _, done)) = probe(get, cluster, *class, bucket, tenant, id)? {
                return Ok(Some(done));
            }
        }
    }
    Ok(None)
}

fn probe(
    get: &mut GetRow<'_>,
    cluster: &ClusterState,
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<Option<(RetentionClass, u32, FinalExecution)>, Fault> {
    if !is_kept(cluster, class, bucket) {
        return Ok(None);
    }
    let key = keys::final_execution(class, bucket, tenant, id);
    let Some(bytes) = get(Family::History, &key)? else {
        return Ok(None);
    };
    Ok(Some((class, bucket, value::decode(&bytes)?)))
}
