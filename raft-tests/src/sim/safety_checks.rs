//! Checks Raft's safety properties for every workload. It compares each applied or acknowledged entry with the entry
//! that was first applied at that index.
//!
//! Invariants checked:
//! 1. Agreement: all nodes apply the same entry (term, leader and content) at an index, even across restarts.
//! 2. Order: between restarts, a node applies consecutive indexes, unless it skips ahead by installing a snapshot.
//! 3. Durability: an acknowledged entry is the entry that was applied at its index.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use punctual_base::fault::Fault;
use punctual_state::digest::Digest;
use punctual_state::state_machine::{AppliedPosition, EntryResult, ReplicatedStateMachine};
use punctual_store::log::{LogBody, LogRecord, Position};
use punctual_store::{Checkpoint, StagingArea};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::counters::Counters;
use super::recovery::SharedTables;
use super::runtime::TaskScope;
use super::trace::Trace;

#[derive(Default)]
struct ObserverState {
    first: BTreeMap<u64, (u64, u64)>,
    acked: BTreeMap<u64, u64>,
    violations: Vec<String>,
    term: u64,
}

/// Records the applied entries, acknowledged entries and invariant violations of a run.
#[derive(Clone)]
pub struct Observer {
    inner: Arc<Mutex<ObserverState>>,
    trace: Trace,
    counters: Counters,
}

/// Hashes a log entry's position and content.
#[must_use]
pub fn entry_hash(position: &Position, payload: &LogBody) -> u64 {
    let (kind, bytes): (u64, &[u8]) = match payload {
        LogBody::Blank => (0, &[]),
        LogBody::Membership(bytes) => (1, bytes),
        LogBody::Batch(bytes) => (2, bytes),
    };
    let mut hash = xxh3_64_with_seed(bytes, kind);
    for number in [position.term, position.leader, position.index] {
        hash = xxh3_64_with_seed(&number.to_le_bytes(), hash);
    }
    hash
}

impl Observer {
    #[must_use]
    pub fn new(trace: Trace, counters: Counters) -> Self {
        Self {
            inner: Arc::default(),
            trace,
            counters,
        }
    }

    /// Records an invariant violation. The run continues, to find further violations, and fails at the end.
    pub fn violation(&self, what: String) {
        self.trace.event("violation", 0, &[]);
        let at = self.trace.now_ms();
        self.inner
            .lock()
            .violations
            .push(format!("{at} ms: {what}"));
    }

    /// Records that a client was told that `payload` is committed at `position`.
    pub fn acknowledged(&self, position: &Position, payload: &Bytes) {
        let hash = entry_hash(position, &LogBody::Batch(payload.clone()));
        self.trace.event("ack", 0, &[position.index, hash]);
        self.counters.add("acked", 1);
        let other = {
            let mut inner = self.inner.lock();
            inner.acked.insert(position.index, hash)
        };
        if other.is_some_and(|other| other != hash) {
            self.violation(format!("two entries acknowledged at {}", position.index));
        }
    }

    fn applied(&self, scope: TaskScope, entry: &LogRecord) {
        let position = entry.position;
        let hash = entry_hash(&position, &entry.body);
        self.trace
            .event("apply", scope.node, &[position.index, hash]);
        let first = {
            let mut inner = self.inner.lock();
            if position.term > inner.term {
                self.counters.add("elections", u64::from(inner.term > 0));
                inner.term = position.term;
            }
            *inner
                .first
                .entry(position.index)
                .or_insert((hash, scope.node))
        };
        if first.0 != hash {
            self.violation(format!(
                "node {} applied another entry at {} than node {} did",
                scope.node, position.index, first.1
            ));
        }
    }

    /// Checks every acknowledgement against what was applied, and returns all violations.
    #[must_use]
    pub fn finish(&self) -> Vec<String> {
        let mut inner = self.inner.lock();
        let mut lost = Vec::new();
        for (index, hash) in &inner.acked {
            match inner.first.get(index) {
                Some((applied, _)) if applied == hash => {}
                Some(_) => lost.push(format!(
                    "acknowledged entry {index} is not what was applied there"
                )),
                None => lost.push(format!("acknowledged entry {index} was never applied")),
            }
        }
        inner.violations.append(&mut lost);
        inner.violations.clone()
    }

    /// The highest acknowledged index so far.
    #[must_use]
    pub fn last_acked(&self) -> u64 {
        let inner = self.inner.lock();
        inner.acked.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// The highest index that any node has applied.
    #[must_use]
    pub fn last_applied(&self) -> u64 {
        let inner = self.inner.lock();
        inner.first.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// How many entries were acknowledged.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.inner.lock().acked.len() as u64
    }
}

/// Wraps a state machine, and reports each applied entry to the observer.
pub struct ObservedMachine {
    inner: Arc<dyn ReplicatedStateMachine>,
    observer: Observer,
    scope: TaskScope,
    next: Mutex<Option<u64>>,
    has_bad_table: Arc<AtomicBool>,
}

impl ObservedMachine {
    /// Wraps `inner` for the node process identified by `scope`.
    #[must_use]
    pub fn new(
        inner: Arc<dyn ReplicatedStateMachine>,
        observer: Observer,
        scope: TaskScope,
        has_bad_table: Arc<AtomicBool>,
    ) -> Self {
        let next = inner.applied().position.map(|p| p.index + 1);
        Self {
            inner,
            observer,
            scope,
            next: Mutex::new(next),
            has_bad_table,
        }
    }
}

impl ReplicatedStateMachine for ObservedMachine {
    fn feature_level(&self) -> u16 {
        self.inner.feature_level()
    }

    fn has_state(&self) -> bool {
        self.inner.has_state()
    }

    fn applied(&self) -> AppliedPosition {
        self.inner.applied()
    }

    fn durable_index(&self) -> u64 {
        self.inner.durable_index()
    }

    fn apply(&self, entries: Vec<LogRecord>) -> Result<Vec<EntryResult>, Fault> {
        for entry in &entries {
            let expected = self.next.lock().replace(entry.position.index + 1);
            if expected.is_some_and(|e| e != entry.position.index) {
                self.observer.violation(format!(
                    "node {} applied {} after {}",
                    self.scope.node,
                    entry.position.index,
                    expected.unwrap_or(0).saturating_sub(1)
                ));
            }
            self.observer.applied(self.scope, entry);
        }
        self.inner.apply(entries)
    }

    fn flush(&self) -> Result<u64, Fault> {
        self.inner.flush()
    }

    fn checkpoint(&self) -> Result<(AppliedPosition, Arc<dyn Checkpoint>), Fault> {
        self.observer.counters.add("checkpoints", 1);
        let (applied, files) = self.inner.checkpoint()?;
        let shared = SharedTables(files, Arc::clone(&self.has_bad_table));
        Ok((applied, Arc::new(shared)))
    }

    fn digests(&self) -> Vec<Digest> {
        self.inner.digests()
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.inner.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<AppliedPosition, Fault> {
        let applied = self.inner.install(staged)?;
        self.has_bad_table.store(false, Ordering::Relaxed);
        let index = applied.position.map_or(0, |p| p.index);
        *self.next.lock() = Some(index + 1);
        self.observer
            .trace
            .event("install", self.scope.node, &[index]);
        self.observer.counters.add("snapshot_installs", 1);
        Ok(applied)
    }
}
