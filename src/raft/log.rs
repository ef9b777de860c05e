//! Adapts [`LogStore`] to openraft's log storage traits, without adding state.
//!
//! Invariants:
//! 1. Writes happen in call order, and none is acknowledged before the store has synced it.
//! 2. Applied entries are never truncated.
//! 3. Reads are limited in bytes wherever openraft allows it, which includes applying and replication.

use std::fmt::Debug;
use std::io;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::{Stream, stream};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};

use super::lost_entries;
use super::network::HeartbeatStatus;
use super::openraft_guards;
use super::runtime::NodeRuntime;
use super::slow_disk::SlowDisk;
use super::stop_hook::StopHandle;
use super::types::{
    EntryId, OpenraftEntry, OpenraftVote, TypeConfig, from_position, from_record, from_vote,
    io_error, to_position, to_record, to_vote,
};
use punctual_base::canary::planted;
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::log::{LogStore, LogWrite, SyncCallback};

/// Maximum bytes of entries in one read. This limits the size of an append request, and of one batch for the state
/// machine.
pub(super) const READ_BYTES_MAX: u64 = 4 * 1024 * 1024 - 64 * 1024;

/// openraft's interface to the log store. Clones share the store.
pub(super) struct LogAdapter<R> {
    store: Arc<dyn LogStore>,
    /// Gives the last applied entry.
    machine: Arc<dyn ReplicatedStateMachine>,
    stop: StopHandle,
    heartbeats: HeartbeatStatus,
    slow_disk: Arc<SlowDisk>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> Clone for LogAdapter<R> {
    fn clone(&self) -> Self {
        let machine = Arc::clone(&self.machine);
        Self::new(
            Arc::clone(&self.store),
            machine,
            self.stop.clone(),
            self.heartbeats.clone(),
            Arc::clone(&self.slow_disk),
        )
    }
}

impl<R> LogAdapter<R> {
    pub(super) fn new(
        store: Arc<dyn LogStore>,
        machine: Arc<dyn ReplicatedStateMachine>,
        stop: StopHandle,
        heartbeats: HeartbeatStatus,
        slow_disk: Arc<SlowDisk>,
    ) -> Self {
        Self {
            store,
            machine,
            stop,
            heartbeats,
            slow_disk,
            runtime: PhantomData,
        }
    }
}

impl<R: NodeRuntime> LogAdapter<R> {
    fn read(&self, from: u64, to: u64, max_bytes: u64) -> io::Result<Vec<OpenraftEntry>> {
        let records = self
            .store
            .read(from, to, max_bytes)
            .map_err(|f| io_error(&f))?;
        records
            .into_iter()
            .map(|record| from_record(record).map_err(|f| io_error(&f)))
            .collect()
    }

    async fn write_and_sync(&self, write: LogWrite) -> io::Result<()> {
        let (tx, rx) = tokio::sync::oneshot::channel();
        self.store
            .submit(
                write,
                Box::new(move |outcome| {
                    let _caller_gone = tx.send(outcome);
                }),
            )
            .map_err(|f| io_error(&f))?;
        match rx.await {
            Ok(outcome) => outcome.map_err(|f| io_error(&f)),
            Err(_) => Err(io::Error::other(
                "the Raft log is closed, because the node is stopping",
            )),
        }
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl<R: NodeRuntime> RaftLogReader<TypeConfig<R>> for LogAdapter<R> {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<OpenraftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        self.read(from, to, u64::MAX)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<OpenraftEntry>> {
        self.read(start, end, READ_BYTES_MAX)
    }

    // openraft calls this only to apply entries, and collects the whole stream first. So only the chunk that is applied
    // next keeps its batches.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<OpenraftEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let adapter = self.clone();
        let applied = self.machine.applied().position;
        let next_to_apply = applied.map_or(0, |last| last.index.saturating_add(1));
        let chunks = stream::unfold(Some(from), move |at| {
            let adapter = adapter.clone();
            async move {
                let from = at.filter(|from| *from < to)?;
                match adapter.read(from, to, READ_BYTES_MAX) {
                    Ok(mut entries) => {
                        if from != next_to_apply {
                            entries.iter_mut().for_each(openraft_guards::drop_batch);
                            // Reading a long backlog must not block other tasks.
                            tokio::task::yield_now().await;
                        }
                        let next = entries.last().map(|e| e.log_id.index().saturating_add(1));
                        let items: Vec<_> = entries.into_iter().map(Ok).collect();
                        Some((stream::iter(items), next))
                    }
                    Err(error) => Some((stream::iter(vec![Err(error)]), None)),
                }
            }
        });
        Box::pin(futures::StreamExt::flatten(chunks))
    }

    async fn read_vote(&mut self) -> io::Result<Option<OpenraftVote>> {
        let status = self.store.status().map_err(|f| io_error(&f))?;
        Ok(status.vote.map(|vote| from_vote(&vote)))
    }
}

impl<R: NodeRuntime> RaftLogStorage<TypeConfig<R>> for LogAdapter<R> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig<R>>> {
        let status = self.store.status().map_err(|f| io_error(&f))?;
        Ok(LogState {
            last_purged_log_id: status.purged.map(|p| from_position(&p)),
            last_log_id: status.last.map(|p| from_position(&p)),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &OpenraftVote) -> io::Result<()> {
        if planted("vote_forgotten") {
            return Ok(());
        }
        let save = self.write_and_sync(LogWrite::Vote(to_vote(vote)));
        self.slow_disk.save_vote(save).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig<R>>) -> io::Result<()>
    where
        I: IntoIterator<Item = OpenraftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(to_record).collect();
        if planted("acknowledged_before_sync") {
            let written = self.store.submit(LogWrite::Append(records), Box::new(drop));
            callback.io_completed(written.map_err(|f| io_error(&f)));
            return Ok(());
        }
        let (disk, began) = (Arc::clone(&self.slow_disk), tokio::time::Instant::now());
        let synced: SyncCallback = Box::new(move |outcome| {
            disk.note_append(began.elapsed());
            callback.io_completed(outcome.map_err(|f| io_error(&f)));
        });
        // A leader syncs in the background, so that it can replicate entries and send heartbeats meanwhile.
        let submitted = match self.heartbeats.are_sent() {
            true => self.store.submit(LogWrite::Append(records), synced),
            false => self
                .store
                .submit_in_place(LogWrite::Append(records), synced),
        };
        submitted.map_err(|f| io_error(&f))
    }

    // Truncate and purge need not wait for a sync. Writes are ordered, so the next synced vote or append makes them
    // durable too.
    async fn truncate_after(&mut self, last: Option<EntryId>) -> io::Result<()> {
        let after = last.map(|id| id.index());
        if let Err(fault) = lost_entries::check_truncation(self.machine.as_ref(), after) {
            self.stop.because(&fault);
            return Err(io_error(&fault));
        }
        self.store
            .submit(LogWrite::TruncateAfter(after), Box::new(|_| {}))
            .map_err(|f| io_error(&f))
    }

    async fn purge(&mut self, upto: EntryId) -> io::Result<()> {
        self.store
            .submit(LogWrite::Purge(to_position(&upto)), Box::new(|_| {}))
            .map_err(|f| io_error(&f))
    }
}
