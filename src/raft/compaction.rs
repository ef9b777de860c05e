//! Builds snapshots and purges the log in the background. The log must stay short enough to store and replay, but long
//! enough that a returning node needs no snapshot.
//!
//! Invariants:
//! 1. An entry is purged only if it is both durable in the state store and included in the current snapshot.
//! 2. The entries that [snapshot receivers](super::snapshot_transfers) need remain. So do the last
//!    [`RaftSettings::log_tail_bytes`](super::RaftSettings), except for [`RaftNode::snapshot_and_purge`].
//! 3. If a leader cannot finish a membership change, the next leader does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::node::{RaftNode, SharedRaftState};
use super::runtime::NodeRuntime;
use punctual_base::fault::Fault;
use punctual_base::rt::TaskHandle;
use punctual_base::time::Millis;

/// How long an explicit snapshot request waits for the snapshot.
const BUILD_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which a snapshot request is repeated until the snapshot exists.
const ASK_AGAIN: Duration = Duration::from_millis(10);

/// How often the other nodes' log positions are saved to disk.
const SAVE_PEERS_EVERY: Duration = Duration::from_secs(60);

/// When the last snapshot was triggered, and when the peers' log positions were last saved.
#[derive(Default)]
struct CompactionProgress {
    /// The applied index when the last snapshot was triggered.
    index: Option<u64>,
    at: Option<tokio::time::Instant>,
    remembered_at: Option<tokio::time::Instant>,
}

/// The log's size and the snapshot's age, for metrics.
#[derive(Default)]
pub(super) struct LogMetrics {
    log_bytes: AtomicU64,
    /// Index of the kept snapshot, and when it was first seen.
    snapshot: Mutex<Option<(u64, tokio::time::Instant)>>,
}

impl LogMetrics {
    pub(super) fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn snapshot_age_ms(&self) -> Option<u64> {
        let (_, seen) = (*self.snapshot.lock())?;
        Some(Millis::from(seen.elapsed()).0)
    }

    fn note(&self, log_bytes: u64, snapshot: Option<u64>) {
        self.log_bytes.store(log_bytes, Ordering::Relaxed);
        let mut kept = self.snapshot.lock();
        if kept.map(|(index, _)| index) != snapshot {
            *kept = snapshot.map(|index| (index, tokio::time::Instant::now()));
        }
    }
}

/// Starts the task that builds snapshots and purges the log.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<SharedRaftState<R>>) -> TaskHandle {
    let weak = Arc::downgrade(shared);
    let pause = shared.settings.upkeep_pause();
    let task = async move {
        let mut marks = CompactionProgress::default();
        loop {
            tokio::time::sleep(pause).await;
            let Some(shared) = weak.upgrade() else {
                return;
            };
            if let Err(fault) = step(&shared, &mut marks).await {
                // Stop the node, because without compaction the log would fill the disk.
                shared.stop.because(&fault);
                return;
            }
        }
    };
    shared.rt.spawn("raft-upkeep", Box::pin(task))
}

async fn step<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    marks: &mut CompactionProgress,
) -> Result<(), Fault> {
    if marks
        .remembered_at
        .is_none_or(|at| at.elapsed() >= SAVE_PEERS_EVERY)
    {
        marks.remembered_at = Some(tokio::time::Instant::now());
        R::blocking(|| shared.peer_progress.write())?;
    }
    let status = shared.status();
    if status.is_leader() && status.members.joint {
        // Finish a membership change that an earlier leader may have begun. A failure is retried in the next round.
        let _later = shared.finish_joint_change().await;
    }
    let held = match status.last_log {
        Some(last) => bytes_between(shared, None, last)?,
        None => 0,
    };
    shared.sizes.note(held, status.snapshot);
    let Some(applied) = status.applied else {
        return Ok(());
    };
    let now = tokio::time::Instant::now();
    let since = marks.at.get_or_insert(now);
    let from = marks.index.or(status.snapshot);
    let interval = Duration::from_millis(shared.settings.snapshot_interval_ms);
    let grown = bytes_between(shared, from, applied)? >= shared.settings.snapshot_log_bytes;
    let late = since.elapsed() >= interval && from != Some(applied);
    if grown || late {
        marks.index = Some(applied);
        marks.at = Some(now);
        snapshot(shared).await?;
    }
    purge(shared, shared.settings.log_tail_bytes).await?;
    Ok(())
}

/// Size of the log between indexes `from` and `to`. Starts at the oldest remaining entry if `from` is `None` or purged.
fn bytes_between<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    from: Option<u64>,
    to: u64,
) -> Result<u64, Fault> {
    let Some(end) = shared.log.offset(to)? else {
        return Ok(0);
    };
    let first = shared
        .log
        .status()?
        .purged
        .map_or(0, |p| p.index.saturating_add(1));
    let start = from.map_or(first, |f| f.max(first));
    let start = shared.log.offset(start)?.unwrap_or(end);
    Ok(end.saturating_sub(start))
}

/// Flushes the state and triggers a snapshot.
pub(super) async fn snapshot<R: NodeRuntime>(shared: &SharedRaftState<R>) -> Result<(), Fault> {
    R::blocking(|| shared.machine.flush()).map_err(super::damage::of_state)?;
    // This fails only if Raft has stopped.
    let _stopped = shared.raft.trigger().snapshot().await;
    Ok(())
}

/// Builds a snapshot of the applied state, waits for it, and then purges the log.
pub(super) async fn snapshot_now<R: NodeRuntime>(shared: &SharedRaftState<R>) -> Result<(), Fault> {
    let wanted = shared.status().applied;
    snapshot(shared).await?;
    let built = async {
        while shared.status().snapshot < wanted {
            tokio::time::sleep(ASK_AGAIN).await;
            // Repeat the request, because openraft ignores it while another snapshot is being built.
            if shared.raft.trigger().snapshot().await.is_err() {
                return;
            }
        }
    };
    // After a timeout, the snapshot and the purge still finish in the background.
    if tokio::time::timeout(BUILD_TIMEOUT, built).await.is_ok() {
        purge(shared, shared.settings.log_tail_bytes).await?;
    }
    Ok(())
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Replaces the snapshot, and purges the entries up to `index` however short the log is. The last entry stays.
    ///
    /// # Errors
    /// A [`Fault`] if the state cannot be flushed or the log cannot be read.
    pub async fn snapshot_and_purge(&self, index: u64) -> Result<(), Fault> {
        let shared = &*self.shared;
        if shared.status().applied.is_none() {
            return Ok(());
        }
        snapshot_now(shared).await?;
        let last = shared.status().last_log.unwrap_or(0);
        let newer = bytes_between(shared, Some(index.saturating_add(1)), last)?;
        let wanted = purge(shared, newer).await?;
        // A leader postpones the purge while it sends those entries.
        let began = tokio::time::Instant::now();
        while shared.status().purged < wanted && began.elapsed() < BUILD_TIMEOUT {
            tokio::time::sleep(ASK_AGAIN).await;
        }
        Ok(())
    }
}

/// Starts to purge all but the last `tail` bytes of the log, keeping entries that are not yet flushed and in a snapshot.
/// Returns the last index that will be purged, if any.
pub(super) async fn purge<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    tail: u64,
) -> Result<Option<u64>, Fault> {
    let status = shared.status();
    let (Some(image), Some(last)) = (status.snapshot, status.last_log) else {
        return Ok(None);
    };
    let after = |index| bytes_between(shared, Some(index), last);
    let needed = shared
        .transfers
        .needed_after(&status.replicated, tail, after)?;
    let bound = image.min(shared.machine.durable_index());
    let bound = needed.map_or(bound, |needed| needed.min(bound));
    let first = shared
        .log
        .status()?
        .purged
        .map_or(0, |p| p.index.saturating_add(1));
    let Some(end) = shared.log.offset(last)? else {
        return Ok(None);
    };
    let keep_from = end.saturating_sub(tail);
    // Binary search for the highest index whose entry ends at or before `keep_from`.
    let (mut low, mut high) = (first, bound.saturating_add(1));
    while low < high {
        let middle = low + (high - low) / 2;
        match shared.log.offset(middle.saturating_add(1))? {
            Some(offset) if offset <= keep_from => low = middle.saturating_add(1),
            _ => high = middle,
        }
    }
    if low > first {
        let upto = low.saturating_sub(1);
        let _stopped = shared.raft.trigger().purge_log(upto).await;
        return Ok(Some(upto));
    }
    Ok(None)
}
