//! Digests of the state at places in the log that all nodes choose alike.
//!
//! Purpose: Raft compares logs, and nothing else would notice a node whose state went another way. The rows are read from the
//! store, so the weekly digest also finds damage in tables that nobody asks for.
//! Callers: [`crate::replica`] marks the places; `node` does the reading, step by step; `raft` compares.
//! Invariants:
//! 1. A place is the first entry of a span of replicated time, so it follows from the log alone.
//! 2. Equal states have equal digests, whatever lies below watermarks and in whichever format a row was written.
//! 3. What a scope hashes, and how, never changes: nodes of two versions compare it.
//! 4. At most one image a scope is held. Apply never waits for the reading.

pub mod compare;
mod rows;

pub use rows::below_watermarks;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::resident::Resident;
use punctual_base::fault::Fault;
use punctual_base::time::{Millis, Timestamp};
use punctual_store::{Family, StateStore};
use rows::Rows;

/// Digests kept of each scope: a node that is a little behind still finds one to compare with.
const KEPT: usize = 3;
/// Spans are counted from a Sunday at 03:37:23 UTC, when few jobs are due.
const FIRST_SPAN: Timestamp = Timestamp::from_millis(272_243_000);

/// What a digest covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// Settings, limits and all counts; once a minute.
    Meta,
    /// Every row; once a week.
    Whole,
}

/// The hash of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The last entry in that state.
    pub index: u64,
    /// Which of its rows.
    pub scope: Scope,
    /// XXH3, chained over keys and values in their order.
    pub sum: u64,
}

#[derive(Default)]
struct OfScope {
    reading: Option<Arc<Mutex<(Rows, Digest)>>>,
    done: VecDeque<Digest>,
}

/// Those of one replica, done and under way.
pub struct Digests {
    spans: [(Scope, Millis); 2],
    scopes: Mutex<BTreeMap<Scope, OfScope>>,
}

impl Default for Digests {
    fn default() -> Self {
        Self::every(Millis::minutes(1), Millis::days(7))
    }
}

impl Digests {
    /// With other spans, for a simulation whose runs last seconds.
    #[must_use]
    pub fn every(meta: Millis, whole: Millis) -> Self {
        Self {
            spans: [(Scope::Meta, meta), (Scope::Whole, whole)],
            scopes: Mutex::default(),
        }
    }

    /// After an entry that moved time on from `before`, while nothing else writes to `store`.
    pub(crate) fn mark(&self, before: Timestamp, state: &Resident, store: &dyn StateStore) {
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
                    let rows = Rows::new(store.snapshot(), &state.cluster, families);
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

    /// A snapshot has replaced the state that they were of.
    pub(crate) fn forget(&self) {
        self.scopes.lock().clear();
    }

    /// Whether an image is held. No files may be discarded meanwhile: they would go from the image too.
    #[must_use]
    pub fn is_reading(&self) -> bool {
        self.scopes.lock().values().any(|of| of.reading.is_some())
    }

    /// Reads about `bytes` more for each digest under way. Blocks on the disk.
    ///
    /// # Errors
    /// Any [`Fault`] of reading; that digest is given up.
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

    /// The latest ones of each scope, newest first.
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
