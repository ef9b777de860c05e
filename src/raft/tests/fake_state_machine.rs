//! Provides a minimal state machine for tests. It stores only the log position, the membership and a count of batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Receiver;

use bytes::Bytes;
use parking_lot::Mutex;

use punctual_base::fault::Fault;
use punctual_base::framing::fields::{Reader, Writer};
use punctual_state::state_machine::{AppliedPosition, EntryResult, ReplicatedStateMachine};
use punctual_store::log::{LogBody, LogRecord, Position};
use punctual_store::{
    Checkpoint, CheckpointFile, Family, MemStore, StagingArea, StateStore, View, WriteBatch,
};

const APPLIED: &[u8] = b"applied";

/// The test state machine's only stored row.
#[derive(Default)]
struct Row {
    applied: AppliedPosition,
    batches: u64,
}

fn put(w: &mut Writer, p: &Position) {
    w.u64(p.term);
    w.u64(p.leader);
    w.u64(p.index);
}

fn take(r: &mut Reader) -> Result<Position, Fault> {
    Ok(Position {
        term: r.u64()?,
        leader: r.u64()?,
        index: r.u64()?,
    })
}

fn read(view: &dyn View) -> Result<Row, Fault> {
    let Some(bytes) = view.get(Family::Meta, APPLIED)? else {
        return Ok(Row::default());
    };
    let mut r = Reader::new(Bytes::from(bytes), "test machine");
    let batches = r.u64()?;
    let position = Some(take(&mut r)?);
    let membership = if r.bool()? {
        Some((take(&mut r)?, r.bytes()?))
    } else {
        None
    };
    let applied = AppliedPosition {
        position,
        membership,
    };
    Ok(Row { applied, batches })
}

/// A [`ReplicatedStateMachine`] whose durable index can be held back and whose apply can be made to fail.
pub(super) struct FakeStateMachine {
    store: Arc<MemStore>,
    durable_max: AtomicU64,
    /// Total size of the batches applied since it was opened.
    pub(super) applied_bytes: AtomicU64,
    fails: AtomicBool,
    flush_fails: AtomicBool,
    /// Whether new checkpoints fail their verification.
    pub(super) is_damaged: AtomicBool,
    checkpoint_barrier: Mutex<Option<Receiver<()>>>,
}

impl FakeStateMachine {
    pub(super) fn open(store: Arc<MemStore>) -> Arc<Self> {
        Arc::new(Self {
            store,
            durable_max: AtomicU64::new(u64::MAX),
            applied_bytes: AtomicU64::new(0),
            fails: AtomicBool::new(false),
            flush_fails: AtomicBool::new(false),
            is_damaged: AtomicBool::new(false),
            checkpoint_barrier: Mutex::default(),
        })
    }

    /// From now on nothing above `index` counts as durable.
    pub(super) fn hold_durable(&self, index: u64) {
        self.durable_max.store(index, Ordering::SeqCst);
    }

    /// Makes applying entries fail from now on.
    pub(super) fn fail(&self) {
        self.fails.store(true, Ordering::SeqCst);
    }

    /// Makes flushes fail from now on.
    pub(super) fn fail_flush(&self) {
        self.flush_fails.store(true, Ordering::SeqCst);
    }

    /// Makes the next checkpoint block after it is taken, until the channel's sender is dropped.
    pub(super) fn hold_checkpoint(&self, condition: Receiver<()>) {
        *self.checkpoint_barrier.lock() = Some(condition);
    }

    /// Whether a checkpoint has reached the blocking point set by `hold_checkpoint`.
    pub(super) fn has_reached_barrier(&self) -> bool {
        self.checkpoint_barrier.lock().is_none()
    }

    /// How many batches were ever applied.
    pub(super) fn batches(&self) -> Result<u64, Fault> {
        Ok(read(self.store.as_ref())?.batches)
    }
}

impl ReplicatedStateMachine for FakeStateMachine {
    fn feature_level(&self) -> u16 {
        punctual_base::record::level()
    }

    fn applied(&self) -> AppliedPosition {
        read(self.store.as_ref()).unwrap_or_default().applied
    }

    fn durable_index(&self) -> u64 {
        let applied = self.applied().position.map_or(0, |p| p.index);
        applied.min(self.durable_max.load(Ordering::SeqCst))
    }

    fn apply(&self, entries: Vec<LogRecord>) -> Result<Vec<EntryResult>, Fault> {
        if self.fails.load(Ordering::SeqCst) {
            return Err(Fault::invariant("told to fail"));
        }
        let mut row = read(self.store.as_ref())?;
        let mut answers = Vec::new();
        for entry in entries {
            row.applied.position = Some(entry.position);
            let answer: EntryResult = match entry.body {
                LogBody::Blank => None,
                LogBody::Membership(bytes) => {
                    row.applied.membership = Some((entry.position, bytes));
                    None
                }
                LogBody::Batch(bytes) => {
                    self.applied_bytes
                        .fetch_add(bytes.len() as u64, Ordering::SeqCst);
                    row.batches += 1;
                    Some(Arc::new(row.batches))
                }
            };
            answers.push(answer);
        }
        let mut w = Writer::default();
        w.u64(row.batches);
        if let Some(position) = &row.applied.position {
            put(&mut w, position);
        }
        w.bool(row.applied.membership.is_some());
        if let Some((position, bytes)) = &row.applied.membership {
            put(&mut w, position);
            w.bytes(bytes);
        }
        let mut batch = WriteBatch::default();
        batch.put(Family::Meta, APPLIED.to_vec(), w.finish());
        self.store.write(batch)?;
        Ok(answers)
    }

    fn flush(&self) -> Result<u64, Fault> {
        if self.flush_fails.load(Ordering::SeqCst) {
            return Err(Fault::invariant("told to fail"));
        }
        self.store.flush()?;
        Ok(self.durable_index())
    }

    fn checkpoint(&self) -> Result<(AppliedPosition, Arc<dyn Checkpoint>), Fault> {
        let checkpoint = self.store.checkpoint()?;
        let applied = read(checkpoint.view()?.as_ref())?.applied;
        let condition = self.checkpoint_barrier.lock().take();
        if let Some(condition) = condition {
            let _opened = condition.recv();
        }
        match self.is_damaged.load(Ordering::SeqCst) {
            true => Ok((applied, Arc::new(DamagedCheckpoint(checkpoint)))),
            false => Ok((applied, checkpoint)),
        }
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.store.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<AppliedPosition, Fault> {
        self.store.install(staged)?;
        Ok(self.applied())
    }
}

struct DamagedCheckpoint(Arc<dyn Checkpoint>);

impl Checkpoint for DamagedCheckpoint {
    fn files(&self) -> &[CheckpointFile] {
        self.0.files()
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fault> {
        self.0.read(name, offset, len)
    }

    fn verify(&self) -> Result<(), Fault> {
        Err(Fault::corrupt("block checksum mismatch"))
    }

    fn view(&self) -> Result<Arc<dyn View>, Fault> {
        self.0.view()
    }
}
