//! Hashes the stored state at log positions that all nodes agree on, so that nodes can detect diverging states. Raft
//! itself only compares logs. The weekly digest reads every row, so it also finds corruption in rarely read files.
//!
//! Invariants:
//! 1. A digest is taken at the first entry of each interval on the replicated clock, so its position depends only on
//!    the log.
//! 2. Equal states have equal digests, regardless of expired rows that are still on disk and of the format in which a
//!    row was written.
//! 3. The rows and hash function of each [`Scope`] never change, because nodes of different versions compare digests.
//! 4. Each scope holds at most one store snapshot. Applying entries never waits for hashing.

pub mod compare;
mod rows;

pub use rows::below_watermarks;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::memory::MemoryState;
use punctual_base::fault::Fault;
use punctual_base::time::{Millis, Timestamp};
use punctual_store::{Family, StateStore};
use rows::RowScanner;

/// Number of digests kept of each kind ([`Scope`]), so that a slightly lagging node still finds one to compare with.
const KEPT: usize = 3;
/// Digest intervals are aligned to a Sunday at 03:37:23 UTC, when few jobs are due.
const FIRST_SPAN: Timestamp = Timestamp::from_millis(272_243_000);

/// The set of rows that a digest covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// Settings, limits and all counts. They are hashed once a minute.
    Meta,
    /// All rows. They are hashed once a week.
    Whole,
}

/// The hash of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// Log index of the last entry applied to the hashed state.
    pub index: u64,
    /// The set of rows that was hashed.
    pub scope: Scope,
    /// XXH3, chained over keys and values in their order.
    pub sum: u64,
}

#[derive(Default)]
struct ScopeDigests {
    reading: Option<Arc<Mutex<(RowScanner, Digest)>>>,
    done: VecDeque<Digest>,
}

/// One replica's completed digests, and those still being computed.
pub struct Digests {
    spans: [(Scope, Millis); 2],
    scopes: Mutex<BTreeMap<Scope, ScopeDigests>>,
}

impl Default for Digests {
    fn default() -> Self {
        Self::every(Millis::minutes(1), Millis::days(7))
    }
}

impl Digests {
    /// Uses custom intervals, for simulations that last only seconds.
    #[must_use]
    pub fn every(meta: Millis, whole: Millis) -> Self {
        Self {
            spans: [(Scope::Meta, meta), (Scope::Whole, whole)],
            scopes: Mutex::default(),
        }
    }

    /// Starts each digest for which a new interval has begun since `before`, the previous log entry's time. Call it
    /// after applying an entry, while nothing else writes to `store`.
    pub(crate) fn mark(&self, before: Timestamp, state: &MemoryState, store: &dyn StateStore) {
        for (scope, span) in self.spans {
            let number = |at: Timestamp| at.since(FIRST_SPAN).0.checked_div(span.0);
            if number(before) == number(state.applied.now) {
                continue;
            }
            let families: &[Family] = match scope {
                Scope::Meta => &[Family::Meta],
                Scope::Whole => &Family::ALL,
            };
            let index = state.applied.position.map_or(0, |at| at.index);
            let mut scopes = self.scopes.lock();
            scopes
                .entry(scope)
                .or_default()
                .reading
                .get_or_insert_with(|| {
                    let rows = RowScanner::new(store.snapshot(), &state.cluster, families);
                    Arc::new(Mutex::new((
                        rows,
                        Digest {
                            index,
                            scope,
                            sum: 0,
                        },
                    )))
                });
        }
    }

    /// Discards all digests, after a Raft snapshot has replaced the state.
    pub(crate) fn forget(&self) {
        self.scopes.lock().clear();
    }

    /// Whether a digest is reading a store snapshot. Expired files must not be deleted meanwhile, because they would
    /// vanish from the snapshot too.
    #[must_use]
    pub fn is_reading(&self) -> bool {
        self.scopes.lock().values().any(|of| of.reading.is_some())
    }

    /// Hashes about `bytes` more bytes for each digest in progress. Blocks on disk I/O.
    ///
    /// # Errors
    /// Any [`Fault`] from reading the store. The affected digest is abandoned.
    pub fn step(&self, bytes: usize) -> Result<(), Fault> {
        for (scope, _) in self.spans {
            let reading = self
                .scopes
                .lock()
                .get(&scope)
                .and_then(|of| of.reading.clone());
            let Some(reading) = reading else { continue };
            let (rows, digest) = &mut *reading.lock();
            let has_more = rows.read(bytes, &mut |family, key, value| {
                digest.sum = xxh3_64_with_seed(key, digest.sum ^ family as u64);
                digest.sum = xxh3_64_with_seed(value, digest.sum);
            });
            if matches!(has_more, Ok(true)) {
                continue;
            }
            let mut scopes = self.scopes.lock();
            let of = scopes.entry(scope).or_default();
            if of
                .reading
                .take_if(|own| Arc::ptr_eq(own, &reading))
                .is_some()
            {
                has_more?;
                of.done.push_front(*digest);
                of.done.truncate(KEPT);
            }
        }
        Ok(())
    }

    /// Returns the latest completed digests of each scope, newest first.
    #[must_use]
    pub fn done(&self) -> Vec<Digest> {
        self.scopes
            .lock()
            .values()
            .flat_map(|of| &of.done)
            .copied()
            .collect()
    }
}

#[cfg(test)]
mod tests;
