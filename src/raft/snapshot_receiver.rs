//! Receives a snapshot from another node in chunks, checks them, and hands the result to Raft.
//!
//! Invariants:
//! 1. Only one transfer runs at a time. Accepting a new one discards the previous one.
//! 2. Chunks are written in order, and each has a checksum. A repeated chunk is ignored. One that comes too early is
//!    rejected, so that the sender repeats it. Any other unexpected chunk ends the transfer.
//! 3. Received chunks are in the staging area, not in memory. A transfer that is idle for too long is discarded.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::Snapshot;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::message::Reply;
use super::network::failed;
use super::node::SharedRaftState;
use super::runtime::NodeRuntime;
use super::state_machine::SnapshotContents;
use super::types::{
    RaftSnapshotMeta, StoredMembers, decode_members, fault_of, from_position, from_vote, to_vote,
};
use punctual_base::fault::Fault;
use punctual_base::rt::TaskHandle;
use punctual_store::StagingArea;
use punctual_store::log::{LogVote, Position};

struct IncomingSnapshot {
    session: u64,
    vote: LogVote,
    meta: RaftSnapshotMeta,
    files: Vec<(String, u64)>,
    /// Index of the file being received. `received` counts its bytes so far.
    file: usize,
    received: u64,
    staging: Box<dyn StagingArea>,
    touched: tokio::time::Instant,
}

/// Receives snapshots, one transfer at a time.
pub(super) struct SnapshotReceiver<R: NodeRuntime> {
    shared: Arc<SharedRaftState<R>>,
    current: Mutex<Option<IncomingSnapshot>>,
    /// Held while a complete snapshot waits or is installed. A new transfer would invalidate its staging area.
    installing: tokio::sync::Mutex<()>,
}

fn meta_of(
    last: Option<Position>,
    membership: Option<(Position, Bytes)>,
) -> Result<RaftSnapshotMeta, Fault> {
    let last_membership = match membership {
        None => StoredMembers::default(),
        Some((position, bytes)) => {
            StoredMembers::new(Some(from_position(&position)), decode_members(bytes)?)
        }
    };
    Ok(RaftSnapshotMeta {
        last_log_id: last.map(|p| from_position(&p)),
        last_membership,
    })
}

/// Starts a task that discards idle transfers, so that their staged files do not fill the disk.
pub(super) fn start_cleanup<R: NodeRuntime>(incoming: &Arc<SnapshotReceiver<R>>) -> TaskHandle {
    let pause = incoming.shared.settings.snapshot_idle();
    let weak = Arc::downgrade(incoming);
    let task = async move {
        loop {
            tokio::time::sleep(pause).await;
            let Some(incoming) = weak.upgrade() else {
                return;
            };
            incoming.drop_if_silent(pause);
        }
    };
    incoming
        .shared
        .rt
        .spawn("raft-snapshot-sweep", Box::pin(task))
}

impl<R: NodeRuntime> SnapshotReceiver<R> {
    pub(super) fn new(shared: Arc<SharedRaftState<R>>) -> Self {
        Self {
            shared,
            current: Mutex::new(None),
            installing: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn begin(
        &self,
        from: u64,
        vote: LogVote,
        last: Option<Position>,
        membership: Option<(Position, Bytes)>,
        files: Vec<(String, u64)>,
    ) -> Reply {
        let known = self.shared.vote();
        if vote < known {
            return Reply::Installed(known);
        }
        let Ok(_not_installing) = self.installing.try_lock() else {
            return Reply::Failed("another snapshot is being installed".into());
        };
        let busy = self.current.lock().as_ref().is_some_and(|t| {
            t.vote > vote || (t.vote == vote && t.touched.elapsed() < self.half_idle())
        });
        if busy {
            return Reply::Failed("another snapshot is being received".into());
        }
        // Drop the old transfer first, because there is only one staging area.
        *self.current.lock() = None;
        let opened = meta_of(last, membership)
            .and_then(|meta| R::blocking(|| self.shared.machine.stage()).map(|s| (meta, s)));
        let (meta, staging) = match opened {
            Ok(opened) => opened,
            Err(fault) => return failed(&fault),
        };
        let session = self.shared.rt.random_u64();
        tracing::info!(from, ?last, files = files.len(), "receiving a snapshot");
        *self.current.lock() = Some(IncomingSnapshot {
            session,
            vote,
            meta,
            files,
            file: 0,
            received: 0,
            staging,
            touched: tokio::time::Instant::now(),
        });
        Reply::Session(session)
    }

    fn half_idle(&self) -> Duration {
        self.shared.settings.snapshot_idle() / 2
    }

    pub(super) fn chunk(
        &self,
        session: u64,
        file: u32,
        offset: u64,
        checksum: u64,
        bytes: &Bytes,
    ) -> Reply {
        let mut current = self.current.lock();
        let Some(transfer) = current.as_mut().filter(|t| t.session == session) else {
            return Reply::Failed("this snapshot transfer is not in progress".into());
        };
        transfer.touched = tokio::time::Instant::now();
        if xxh3_64(bytes) != checksum {
            *current = None;
            return Reply::Failed("a piece of the snapshot is damaged".into());
        }
        match R::blocking(|| accept(transfer, file as usize, offset, bytes)) {
            Ok(true) => Reply::Session(session),
            Ok(false) => Reply::Failed("an earlier piece of the snapshot is missing".into()),
            Err(fault) => {
                *current = None;
                failed(&fault)
            }
        }
    }

    pub(super) async fn end(&self, session: u64) -> Reply {
        let _installing = self.installing.lock().await;
        let taken = {
            let mut current = self.current.lock();
            match current.take() {
                Some(transfer) if transfer.session == session => transfer,
                other => {
                    *current = other;
                    return Reply::Failed("this snapshot transfer is not in progress".into());
                }
            }
        };
        let vote = taken.vote;
        let meta = taken.meta.clone();
        let sealed = R::blocking(|| seal(taken));
        let staging = match sealed {
            Ok(staging) => staging,
            Err(fault) => return failed(&fault),
        };
        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotContents::Received(staging),
        };
        let raft = &self.shared.raft;
        let seen = match raft.install_full_snapshot(from_vote(&vote), snapshot).await {
            Ok(response) => to_vote(&response.vote),
            Err(error) => return failed(&fault_of(&error)),
        };
        if seen == vote {
            self.shared.count_install();
        }
        Reply::Installed(seen)
    }

    fn drop_if_silent(&self, idle: Duration) {
        let mut current = self.current.lock();
        if current
            .as_ref()
            .is_some_and(|t| t.touched.elapsed() > idle.saturating_mul(2))
        {
            *current = None;
        }
    }
}

/// Adds a received chunk to the snapshot. Returns `false` without adding it if an earlier chunk is missing.
fn accept(
    transfer: &mut IncomingSnapshot,
    file: usize,
    offset: u64,
    bytes: &Bytes,
) -> Result<bool, Fault> {
    let end = offset.saturating_add(bytes.len() as u64);
    if (file, end) <= (transfer.file, transfer.received) && !bytes.is_empty() {
        // The sender repeated a chunk because our response was lost.
        return Ok(true);
    }
    skip_finished(transfer)?;
    if (file, offset) > (transfer.file, transfer.received) {
        return Ok(false);
    }
    let Some((name, len)) = transfer.files.get(transfer.file) else {
        return Err(Fault::corrupt(
            "received more files than the snapshot lists",
        ));
    };
    if file != transfer.file || offset != transfer.received || end > *len || bytes.is_empty() {
        return Err(Fault::corrupt(format!(
            "received a piece of snapshot file {file} at offset {offset}, but expected file {} at offset {}",
            transfer.file, transfer.received
        )));
    }
    transfer.staging.append(name, bytes)?;
    transfer.received = end;
    Ok(true)
}

/// Advances past completely received files, creating any that are empty.
fn skip_finished(transfer: &mut IncomingSnapshot) -> Result<(), Fault> {
    while let Some((name, len)) = transfer.files.get(transfer.file) {
        if transfer.received < *len {
            break;
        }
        if *len == 0 {
            transfer.staging.append(name, &[])?;
        }
        transfer.file += 1;
        transfer.received = 0;
    }
    Ok(())
}

fn seal(mut transfer: IncomingSnapshot) -> Result<Box<dyn StagingArea>, Fault> {
    skip_finished(&mut transfer)?;
    if transfer.file != transfer.files.len() {
        return Err(Fault::corrupt("the snapshot ended before its last file"));
    }
    transfer.staging.seal()?;
    Ok(transfer.staging)
}
