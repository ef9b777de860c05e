//! Holds one node's copy of the replicated state, in memory and in the store. It implements [`ReplicatedStateMachine`]
//! for Raft, returns outcomes to the proposer, sends the leader hints (effects) such as timers to set, and serves
//! reads.
//!
//! Invariants:
//! 1. The write lock is held until no read of the store can miss the entry, so a [`StateReader`] sees memory and store at
//!    the same entry.
//! 2. Effects are delivered after that point.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard};

use crate::apply::apply_prefetched;
use crate::cost::weight;
use crate::digest::{Digest, Digests};
use crate::dry_run::DryRunState;
use crate::memory::{MemoryState, encode_membership};
use crate::prefetch;
use crate::published::PublishedState;
use crate::read_guard::MemoryReadGuard;
use crate::reader::StateReader;
use crate::state_machine::{AppliedPosition, EntryResult, ReplicatedStateMachine};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_model::command::codec;
use punctual_model::command::outcome::{Effect, Outcome};
use punctual_store::log::{LogBody, LogRecord, Position};
use punctual_store::{
    Checkpoint, Family, StagingArea, StateStore, Txn, TxnBuffers, View, WriteBatch, keys, value,
};

/// The result of a batch of commands, which the proposer receives inside [`EntryResult`].
#[derive(Debug)]
pub struct CommandBatchResult {
    /// The entry's log index as clients see it: the Raft index plus the cluster's offset (`index_base`).
    pub log_index: u64,
    /// The replicated clock's time after the log entry.
    pub now: Timestamp,
    /// One outcome for each command, in command order.
    pub outcomes: Vec<Outcome>,
}

/// Receives the state machine's hints for the leader (effects), such as timers to set, once reads see their log
/// entry. It is called on the apply thread, and must not block or read the state.
pub trait EffectSink: Send + Sync + 'static {
    /// Delivers one log entry's hints for the leader, such as timers to set. The sink may drop them.
    fn deliver(&self, entry: Position, effects: Vec<Effect>);

    /// Reports that a snapshot has replaced the whole state, so everything cached from the old state is stale.
    fn replaced(&self);
}

/// Discards the state machine's hints for the leader. Used by nodes and tests without a leader loop.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoopEffectSink;

impl EffectSink for NoopEffectSink {
    fn deliver(&self, _: Position, _: Vec<Effect>) {}

    fn replaced(&self) {}
}

pub struct Replica {
    store: Arc<dyn StateStore>,
    memory: RwLock<MemoryState>,
    sink: RwLock<Arc<dyn EffectSink>>,
    /// Allocations that each transaction reuses. Only the thread that applies log entries takes this lock.
    buffers: Mutex<TxnBuffers>,
    durable: AtomicU64,
    published: RwLock<PublishedState>,
    unflushed_weight: AtomicU64,
    /// The replicated clock's time at the last applied entry, for readers that must not wait for the state lock.
    applied_time: AtomicI64,
    /// The position of the last applied log entry. It has its own lock, so that Raft's thread never waits for the state
    /// lock.
    applied: Mutex<AppliedPosition>,
    /// Hashes of the state, which nodes compare to detect divergence. The node must call [`Digests::step`] regularly to
    /// compute them.
    pub digests: Digests,
}

impl Replica {
    /// Loads the state from `store`. The store was just opened, so its contents count as durable.
    ///
    /// # Errors
    /// Any [`Fault`] from reading or decoding.
    pub fn open(store: Arc<dyn StateStore>) -> Result<Self, Fault> {
        let memory = MemoryState::load(store.as_ref() as &dyn View)?;
        let durable = memory.applied.position.map_or(0, |p| p.index);
        Ok(Self {
            store,
            published: RwLock::new(PublishedState::of(&memory)),
            applied_time: AtomicI64::new(memory.applied.now.millis()),
            applied: Mutex::new(memory.as_applied()),
            memory: RwLock::new(memory),
            sink: RwLock::new(Arc::new(NoopEffectSink)),
            buffers: Mutex::default(),
            durable: AtomicU64::new(durable),
            unflushed_weight: AtomicU64::new(0),
            digests: Digests::default(),
        })
    }

    /// Sends the state machine's hints for the leader, such as timers to set, to `sink` from now on.
    pub fn set_sink(&self, sink: Arc<dyn EffectSink>) {
        *self.sink.write() = sink;
    }

    /// Returns the replicated clock's time at the last applied entry. It does not wait for an entry that is being
    /// applied.
    #[must_use]
    pub fn applied_time(&self) -> Timestamp {
        Timestamp::from_millis(self.applied_time.load(Ordering::Acquire))
    }

    /// Locks the parts of the state that can be read while an entry is applied. Take no other lock meanwhile.
    pub fn published(&self) -> RwLockReadGuard<'_, PublishedState> {
        self.published.read()
    }

    fn publish_applied(&self, memory: &MemoryState) {
        *self.applied.lock() = memory.as_applied();
        self.applied_time
            .store(memory.applied.now.millis(), Ordering::Release);
    }

    /// Returns a consistent reader of memory and store. It blocks entries from being applied, so use it only for point
    /// reads.
    #[must_use]
    #[track_caller]
    pub fn read(&self) -> StateReader<'_> {
        StateReader::new(self.memory(), self.store.as_ref() as &dyn View)
    }

    /// Locks the in-memory state for reading.
    #[track_caller]
    pub fn memory(&self) -> MemoryReadGuard<'_> {
        MemoryReadGuard::take(&self.memory)
    }

    /// Whether a call to [`Self::memory`] would block now. If the cause is a batch of commands that is being applied,
    /// the [`EffectSink`] is called when that batch is done.
    #[must_use]
    pub fn is_applying(&self) -> bool {
        self.memory.is_locked_exclusive()
    }

    /// Takes a cheap snapshot of the store for scans, and returns it with the time and index of its last log entry.
    #[must_use]
    #[track_caller]
    pub fn view(&self) -> (Arc<dyn View>, Timestamp, u64) {
        let memory = self.memory();
        let token = log_index_of(&memory);
        (self.store.snapshot(), memory.applied.now, token)
    }

    /// The estimated work ([`weight`]) of the commands applied since the last flush to disk.
    #[must_use]
    pub fn unflushed_weight(&self) -> u64 {
        self.unflushed_weight.load(Ordering::Relaxed)
    }

    /// The underlying state store.
    #[must_use]
    pub fn store(&self) -> &Arc<dyn StateStore> {
        &self.store
    }

    /// Creates a temporary copy of the current state for a dry run. This reads from disk, so do not call it on an async
    /// thread. Cloning the in-memory state instead would block the state machine, for about 13 ms with 10,000 live
    /// leases.
    ///
    /// # Errors
    /// Any [`Fault`] from reading or decoding.
    pub fn dry_run(&self) -> Result<DryRunState, Fault> {
        let view = self.store.snapshot();
        Ok(DryRunState::new(MemoryState::load(view.as_ref())?, view))
    }

    fn apply_one(&self, entry: LogRecord) -> Result<EntryResult, Fault> {
        match entry.body {
            LogBody::Blank => self.apply_bare(entry.position, None),
            LogBody::Membership(bytes) => self.apply_bare(entry.position, Some(bytes)),
            LogBody::Batch(bytes) => self.apply_commands(entry.position, &bytes),
        }
    }

    fn apply_bare(
        &self,
        position: Position,
        membership: Option<Bytes>,
    ) -> Result<EntryResult, Fault> {
        let mut memory = self.memory.write();
        check_order(&memory, position)?;
        self.store
            .write(bare_entry(&mut memory, position, membership)?)?;
        self.publish_applied(&memory);
        Ok(None)
    }

    fn apply_commands(&self, position: Position, bytes: &[u8]) -> Result<EntryResult, Fault> {
        let batch = codec::decode(bytes)?;
        let mut buffers = self.buffers.lock();
        // Readers continue while the entry's rows are read from the disk.
        let memory = self.memory.upgradable_read();
        check_order(&memory, position)?;
        let mut txn = Txn::with_buffers(self.store.as_ref(), &mut buffers);
        prefetch::fetch(&memory, &mut txn, &batch)?;
        let mut memory = RwLockUpgradableReadGuard::upgrade(memory);
        let before = memory.applied.now;
        let applied = apply_prefetched(&mut memory, txn, position, &batch)?;
        let mut writes = applied.writes;
        self.published.write().update(&memory, &writes);
        let token = log_index_of(&memory);
        // The leader mostly reads the in-memory state, so it can continue while the rows go into the store.
        let mut shared = None;
        let publish = || {
            self.publish_applied(&memory);
            shared = Some(RwLockWriteGuard::downgrade(memory));
            let sink = Arc::clone(&*self.sink.read());
            sink.deliver(position, applied.effects);
        };
        self.store.write_then(&mut writes, Box::new(publish))?;
        buffers.keep(writes);
        if let Some(memory) = shared {
            self.digests.mark(before, &memory, self.store.as_ref());
        }
        let weights = batch.commands.iter().map(|it| weight(&it.command).max(1));
        self.unflushed_weight
            .fetch_add(width::to_u64(weights.sum()), Ordering::Relaxed);
        let answer = CommandBatchResult {
            log_index: token,
            now: applied.now,
            outcomes: applied.outcomes,
        };
        Ok(Some(Arc::new(answer)))
    }
}

/// Applies a blank or membership entry. As with [`apply_prefetched`], the node must stop if the returned batch cannot be
/// written.
pub(crate) fn bare_entry(
    memory: &mut MemoryState,
    position: Position,
    membership: Option<Bytes>,
) -> Result<WriteBatch, Fault> {
    let mut writes = WriteBatch::default();
    if let Some(bytes) = membership {
        let value = encode_membership(position, &bytes);
        if !planted("snapshot_without_membership") {
            writes.put(Family::Meta, keys::MEMBERSHIP.to_vec(), value);
        }
        memory.membership = Some((position, bytes));
    }
    memory.applied.position = Some(position);
    writes.put(
        Family::Meta,
        keys::APPLIED.to_vec(),
        value::encode(&memory.applied)?,
    );
    Ok(writes)
}

fn check_order(memory: &MemoryState, position: Position) -> Result<(), Fault> {
    match memory.applied.position {
        Some(last) if position.index != last.index + 1 => Err(Fault::invariant(format!(
            "entry {} applied after entry {}",
            position.index, last.index
        ))),
        _ => Ok(()),
    }
}

/// The public log index of the last applied entry: the Raft index plus the cluster's offset (`index_base`).
#[must_use]
pub fn log_index_of(memory: &MemoryState) -> u64 {
    let index = memory.applied.position.map_or(0, |p| p.index);
    index.saturating_add(memory.cluster.index_base)
}

impl ReplicatedStateMachine for Replica {
    fn feature_level(&self) -> u16 {
        self.published().level
    }

    fn cluster_id(&self) -> u64 {
        self.published().cluster_id
    }

    fn applied(&self) -> AppliedPosition {
        self.applied.lock().clone()
    }

    fn durable_index(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    fn apply(&self, entries: Vec<LogRecord>) -> Result<Vec<EntryResult>, Fault> {
        entries
            .into_iter()
            .map(|entry| self.apply_one(entry))
            .collect()
    }

    fn flush(&self) -> Result<u64, Fault> {
        let index = self.memory().applied.position.map_or(0, |p| p.index);
        self.unflushed_weight.store(0, Ordering::Relaxed);
        if !planted("purge_before_flush") {
            self.store.flush()?;
        }
        // Installing a snapshot may have advanced the durable index in the meantime.
        Ok(self.durable.fetch_max(index, Ordering::AcqRel).max(index))
    }

    fn checkpoint(&self) -> Result<(AppliedPosition, Arc<dyn Checkpoint>), Fault> {
        let checkpoint = self.store.checkpoint()?;
        let view = checkpoint.view()?;
        let applied = MemoryState::load_cluster(view.as_ref())?.as_applied();
        Ok((applied, checkpoint))
    }

    fn digests(&self) -> Vec<Digest> {
        self.digests.done()
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.store.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<AppliedPosition, Fault> {
        let mut memory = self.memory.write();
        self.digests.forget();
        self.store.install(staged)?;
        *memory = MemoryState::load(self.store.as_ref() as &dyn View)?;
        *self.published.write() = PublishedState::of(&memory);
        self.publish_applied(&memory);
        let applied = memory.as_applied();
        drop(memory);
        self.durable
            .store(applied.position.map_or(0, |p| p.index), Ordering::Release);
        self.sink.read().replaced();
        Ok(applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_store::MemStore;

    #[test]
    fn what_is_called_durable_outlasts_a_crash_with_its_membership() {
        let store = Arc::new(MemStore::new());
        let replica = Replica::open(Arc::clone(&store) as _).unwrap();
        let position = Position {
            term: 1,
            leader: 1,
            index: 4,
        };
        let body = LogBody::Membership(Bytes::from_static(b"members"));
        replica.apply(vec![LogRecord { position, body }]).unwrap();
        assert_eq!(replica.flush().unwrap(), 4);
        let again = Replica::open(Arc::new(store.crash(0))).unwrap();
        assert_eq!(again.applied(), replica.applied());
        assert_eq!(again.checkpoint().unwrap().0, replica.applied());
    }

    #[test]
    fn raft_reads_the_applied_position_while_an_entry_is_applied() {
        let replica = Arc::new(Replica::open(Arc::new(MemStore::new())).unwrap());
        let _applying = replica.memory.write();
        let (sender, read) = std::sync::mpsc::channel();
        let shared = Arc::clone(&replica);
        std::thread::spawn(move || sender.send(shared.applied()));
        let patience = std::time::Duration::from_secs(30);
        assert_eq!(read.recv_timeout(patience), Ok(AppliedPosition::default()));
    }
}
