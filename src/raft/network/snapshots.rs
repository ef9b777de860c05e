//! Sends a snapshot to another node, with several chunks in flight.

use bytes::Bytes;
use openraft::error::{NetworkError, RPCError};
use xxhash_rust::xxh3::xxh3_64;

use super::pipeline::Pipeline;
use super::{PeerClient, RpcFailure, failure, unexpected_reply};
use crate::damage::unreadable;
use crate::message::{Reply, Request};
use crate::runtime::NodeRuntime;
use crate::state_machine::{RaftSnapshot, SnapshotContents};
use crate::transport::PeerError;
use crate::types::{OpenraftVote, encode_members, from_vote, to_position, to_vote};
use punctual_base::fault::Fault;
use punctual_base::width::{to_u64, to_usize};
use punctual_store::Checkpoint;

/// How many times a lost chunk is resent. Without retries, a large snapshot might never cross an unreliable link.
const RETRIES: u32 = 2;

/// A chunk with the result of its first attempt, and whether earlier chunks were in flight at that time.
type SentChunk<R> = (Request, Result<Reply, RpcFailure<R>>, bool);

impl<R: NodeRuntime> PeerClient<R> {
    /// Handles the result of reading this node's snapshot. If the read failed because of corruption, records the damage
    /// so that another node takes over as leader. Any other read error stops this node.
    fn readable<T>(&self, read: Result<T, Fault>) -> Result<T, RpcFailure<R>> {
        read.map_err(|fault| {
            if !R::blocking(|| self.gate.note_failed_read(&fault)) {
                self.stop.because(&unreadable(&fault));
            }
            RPCError::Network(NetworkError::from_string(fault))
        })
    }

    pub(super) async fn send_snapshot(
        &self,
        vote: OpenraftVote,
        snapshot: RaftSnapshot,
    ) -> Result<OpenraftVote, RpcFailure<R>> {
        let SnapshotContents::Local(checkpoint) = snapshot.snapshot else {
            let why = "a received snapshot cannot be forwarded to another node";
            return Err(RPCError::Network(NetworkError::from_string(why)));
        };
        if let Some(why) = self.gate.withholds_snapshot(self.to) {
            return Err(failure(&PeerError::Unreachable(why.into())));
        }
        let idle = self.settings.snapshot_idle();
        // Verifying the snapshot reads all of it, so first check that the node is reachable.
        let greeted = self.transport.check_peer(self.to, &self.address, idle);
        greeted.await.map_err(|e| failure(&e))?;
        let index = snapshot.meta.last_log_id.as_ref().map_or(0, |id| id.index);
        let bytes = checkpoint.files().iter().map(|file| file.len).sum();
        self.transfers.begin(self.to, index, bytes);
        self.readable(R::blocking(|| checkpoint.verify()))?;
        let members = &snapshot.meta.last_membership;
        let begin = Request::SnapshotBegin {
            vote: to_vote(&vote),
            last: snapshot.meta.last_log_id.as_ref().map(to_position),
            membership: members.log_id().as_ref().map(|id| {
                (
                    to_position(id),
                    encode_members(members.membership()).to_vec(),
                )
            }),
            files: checkpoint
                .files()
                .iter()
                .map(|f| (f.name.clone(), f.len))
                .collect(),
        };
        let session = match self.call(self.kind, &begin, idle).await? {
            Reply::Session(session) => session,
            Reply::Installed(vote) => return Ok(from_vote(&vote)),
            other => return Err(unexpected_reply(&other)),
        };
        self.send_files(session, checkpoint.as_ref()).await?;
        let end = Request::SnapshotEnd { session };
        let within = self.settings.snapshot_install();
        match self.call(self.kind, &end, within).await? {
            Reply::Installed(vote) => Ok(from_vote(&vote)),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn send_files(
        &self,
        session: u64,
        checkpoint: &dyn Checkpoint,
    ) -> Result<(), RpcFailure<R>> {
        let (idle, mut pipeline) = (self.settings.snapshot_idle(), Pipeline::new());
        for (number, file) in checkpoint.files().iter().enumerate() {
            let mut offset = 0u64;
            while offset < file.len {
                // Set while chunks are being resent. After a lost chunk, the receiver rejects all later ones, so they
                // must be resent before any new chunk.
                let mut is_repeating = false;
                while (is_repeating || !pipeline.has_space(self))
                    && let Some(sent) = pipeline.next().await
                {
                    is_repeating |= self.finish_chunk(session, sent).await?;
                }
                let piece = to_usize(self.speeds.piece_bytes(self.to));
                let piece = piece.min(self.settings.snapshot_piece_bytes);
                let bytes = R::blocking(|| checkpoint.read(&file.name, offset, piece));
                let bytes = self.readable(bytes)?;
                let (length, ahead) = (to_u64(bytes.len()), pipeline.bytes());
                if length == 0 {
                    let why = format!("snapshot file {} ends early", file.name);
                    return Err(RPCError::Network(NetworkError::from_string(why)));
                }
                let chunk = Request::SnapshotChunk {
                    session,
                    file: u32::try_from(number).unwrap_or(u32::MAX),
                    offset,
                    checksum: xxh3_64(&bytes),
                    bytes: Bytes::from(bytes),
                };
                pipeline.push(length, async move {
                    let result = self.call_behind(ahead, self.kind, &chunk, idle).await;
                    (chunk, result, ahead > 0)
                });
                offset += length;
            }
        }
        while let Some(sent) = pipeline.next().await {
            self.finish_chunk(session, sent).await?;
        }
        Ok(())
    }

    /// Checks the result of sending a chunk. Resends the chunk if it was lost, or may have been rejected because an
    /// earlier one was lost. Returns whether it was resent.
    async fn finish_chunk(
        &self,
        session: u64,
        (chunk, mut result, was_behind): SentChunk<R>,
    ) -> Result<bool, RpcFailure<R>> {
        let mut retries = 0;
        loop {
            match result {
                Ok(Reply::Session(same)) if same == session => return Ok(retries > 0),
                Err(RPCError::Network(_)) if retries < RETRIES => {}
                _ if was_behind && retries == 0 => {}
                other => return Err(unexpected_reply(&other?)),
            }
            retries += 1;
            let idle = self.settings.snapshot_idle();
            result = self.call(self.kind, &chunk, idle).await;
        }
    }
}
