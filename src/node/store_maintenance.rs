//! Runs the state store's background maintenance on every node. It flushes by age and amount of work, so that a restart
//! replays little and the log can be purged. It also deletes the files of expired history, and reads rows to compute
//! state digests.
//!
//! Invariant: at most [`FLUSH_AFTER`] or [`FLUSH_WEIGHT`] of work is replayed after a crash, and twice that weight during a
//! burst. The store also flushes by itself when its memory budget is full.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use punctual_api::Api;
use punctual_api::disk::DiskSpace;
use punctual_base::fault::Fault;
use punctual_base::rt::{AbortOnDrop, Runtime, blocking};
use punctual_base::ticks::next_tick;
use punctual_rocks::RocksStore;
use punctual_state::digest::below_watermarks;
use punctual_state::replica::Replica;
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::{StateStore, WriteBackStore};

/// Applied changes are flushed to disk at least this often.
pub(super) const FLUSH_AFTER: Duration = Duration::from_secs(10);
/// The state is also flushed to disk after this many applied changes. A command with a hundred leases counts as a
/// hundred.
pub(super) const FLUSH_WEIGHT: u64 = 120_000;
/// During a burst of jobs, [`FLUSH_WEIGHT`] is multiplied by this factor, because a flush would slow the burst down.
/// The cost is that a restart has more to replay.
const BURST_FACTOR: u64 = 2;
/// How often the files of expired history are deleted.
const DISCARD_EVERY: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Number of bytes that each maintenance round reads while computing a digest, the checksum with which nodes compare
/// their state.
const DIGEST_BYTES: usize = 4 << 20;

/// Callback for a fault. In production, it ends the process.
pub(super) type FaultCallback = Arc<dyn Fn(&Fault) + Send + Sync>;

/// Starts the thread that writes full buffers to RocksDB. It ends when the returned store is dropped.
pub(super) fn start_writer<S: StateStore>(
    store: WriteBackStore<S>,
    on_fault: fn(&Fault),
) -> Result<Arc<WriteBackStore<S>>, Fault> {
    let (wake, woken) = std::sync::mpsc::sync_channel(1);
    // A full channel already holds a wake-up.
    let store = Arc::new(store.on_sealed(move || _ = wake.try_send(())));
    let weak = Arc::downgrade(&store);
    let write = move || {
        for store in woken.iter().map_while(|()| weak.upgrade()) {
            store
                .write_sealed()
                .unwrap_or_else(|fault| on_fault(&fault));
        }
    };
    let started = std::thread::Builder::new()
        .name("store-writer".into())
        .spawn(write);
    started.map_err(|error| Fault::storage("start the thread that writes the state", error))?;
    Ok(store)
}

/// Runs the maintenance loop until the future is dropped.
pub(super) fn run(
    replica: Arc<Replica>,
    rt: Arc<dyn Runtime>,
    is_burst_near: impl Fn() -> bool + Send + 'static,
    on_fault: FaultCallback,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut flushed_at = Instant::now();
        let mut discarded_at = Instant::now();
        loop {
            next_tick(LOOK_EVERY).await;
            let waiting = replica.unflushed_weight();
            let due = flushed_at.elapsed() >= FLUSH_AFTER && waiting > 0;
            let factor = if is_burst_near() { BURST_FACTOR } else { 1 };
            if due || waiting >= FLUSH_WEIGHT * factor {
                let store = Arc::clone(&replica);
                let flushed = blocking(rt.as_ref(), move || store.flush().map(drop)).await;
                report(flushed, &on_fault);
                flushed_at = Instant::now();
            } else if waiting == 0 {
                flushed_at = Instant::now();
            }
            if replica.digests.is_reading() {
                let store = Arc::clone(&replica);
                // Ignore the result: the store has already reported any failed read to `read_failures`.
                let _heard = blocking(rt.as_ref(), move || store.digests.step(DIGEST_BYTES)).await;
            } else if discarded_at.elapsed() >= DISCARD_EVERY {
                let store = Arc::clone(&replica);
                let done = blocking(rt.as_ref(), move || discard(&store)).await;
                report(done, &on_fault);
                discarded_at = Instant::now();
            }
        }
    })
}

/// Starts the task that keeps compaction out of bursts, where it can use more CPU time than the jobs.
pub(super) fn defer_compaction_in_bursts(api: &Arc<Api>, store: Weak<RocksStore>) -> AbortOnDrop {
    let node = Arc::clone(api);
    let task = async move {
        let mut is_deferred = false;
        loop {
            next_tick(LOOK_EVERY).await;
            // Compaction frees disk space, so it never waits on a disk that is short of it.
            let is_wanted = node.leader.is_burst_near()
                && (node.free_bytes)().is_none_or(|free| {
                    DiskSpace::of(free, node.config.disk_reserve) == DiskSpace::Enough
                });
            if (is_wanted || is_deferred)
                && let Some(store) = store.upgrade()
            {
                let defer = move || store.defer_compaction(is_wanted);
                let result = blocking(node.runtime.as_ref(), defer).await;
                is_deferred = !matches!(result, Some(Ok(false)));
                if let Some(Err(fault)) = result {
                    tracing::warn!(%fault, "cannot change when compaction starts");
                }
            }
        }
    };
    api.runtime.spawn("compaction", Box::pin(task)).into()
}

fn report(done: Option<Result<(), Fault>>, on_fault: &FaultCallback) {
    if let Some(Err(fault)) = done {
        on_fault(&fault);
    }
}

/// Deletes the files of expired history. It first reads the expiry cutoffs (watermarks) and flushes them to disk.
/// Otherwise a crash could bring back an older cutoff whose rows are already gone.
fn discard(replica: &Replica) -> Result<(), Fault> {
    let cluster = replica.memory().cluster.clone();
    // Delete nothing while a checksum of the state is being computed. Check this after reading the history's expiry
    // cutoffs, so that a checksum that starts later sees the same cutoffs or higher ones.
    if replica.digests.is_reading() {
        return Ok(());
    }
    replica.flush()?;
    for (family, range) in below_watermarks(&cluster) {
        replica.store().discard_files(family, &range)?;
    }
    Ok(())
}
