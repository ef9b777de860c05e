//! Finds the rows in which two nodes' states differ, for `store verify --peer`.
//!
//! Invariant: nothing is written. The lagging state catches up in memory from the other node's log, whose applied
//! entries are known to be committed.

use std::sync::Arc;

use super::rows::{RowScanner, rewritten};
use crate::apply::apply_batch;
use crate::memory::MemoryState;
use crate::replica::bare_entry;
use punctual_base::fault::Fault;
use punctual_model::command::codec;
use punctual_store::log::{LogBody, LogRecord};
use punctual_store::{Family, Txn, View};

/// Maximum number of log bytes replayed in memory.
pub const REPLAY_BYTES_MAX: u64 = 256 << 20;

/// Reads the log entries from the first index up to, but not including, the second.
pub type ReadLogEntries<'a> = &'a dyn Fn(u64, u64) -> Result<Vec<LogRecord>, Fault>;
/// A node's state, and its log.
pub type StateAndLog<'a> = (Arc<dyn View>, ReadLogEntries<'a>);

/// Calls `differs` with each row that differs between the nodes, and a description. Returns the log index at which they
/// were compared, or `None` if the entries between the two states are purged or exceed 256 MiB.
///
/// # Errors
/// Any [`Fault`] from reading rows or applying entries.
pub fn compare(
    own: StateAndLog<'_>,
    peer: StateAndLog<'_>,
    mut differs: impl FnMut(Family, &[u8], &'static str),
) -> Result<Option<u64>, Fault> {
    let mut states = (
        MemoryState::load(own.0.as_ref())?,
        MemoryState::load(peer.0.as_ref())?,
    );
    let end = next_index(&states.0).max(next_index(&states.1));
    let here = replayed(&mut states.0, own.0, peer.1, end)?;
    let there = replayed(&mut states.1, peer.0, own.1, end)?;
    let Some((here, there)) = here.zip(there) else {
        return Ok(None);
    };
    for (one, other, is_here) in [(&here, &there, true), (&there, &here, false)] {
        let mut failed = Ok(());
        let mut rows = RowScanner::new(Arc::clone(one), &states.0.cluster, &Family::ALL);
        rows.read(
            usize::MAX,
            &mut |family, key, value| match other.get(family, key) {
                Ok(None) if is_here => differs(family, key, "the peer does not have this row"),
                Ok(None) => differs(family, key, "only the peer has this row"),
                Ok(Some(theirs)) => {
                    if is_here && rewritten(family, key, &theirs).unwrap_or(theirs) != value {
                        differs(family, key, "the peer has a different value for this row");
                    }
                }
                Err(fault) => failed = Err(fault),
            },
        )?;
        failed?;
    }
    Ok(Some(end.saturating_sub(1)))
}

fn next_index(state: &MemoryState) -> u64 {
    state.applied.position.map_or(0, |at| at.index + 1)
}

/// Applies the entries of `log` before `end` on top of `view`, in memory. Returns `None` if entries are missing.
fn replayed(
    state: &mut MemoryState,
    view: Arc<dyn View>,
    log: ReadLogEntries<'_>,
    end: u64,
) -> Result<Option<Arc<dyn View>>, Fault> {
    let from = next_index(state);
    if from == end {
        return Ok(Some(view));
    }
    let entries = log(from, end)?;
    if !entries
        .iter()
        .map(|entry| entry.position.index)
        .eq(from..end)
    {
        return Ok(None);
    }
    let mut overlay = Txn::with_shared_base(view);
    for entry in entries {
        let at = entry.position;
        let writes = match entry.body {
            LogBody::Blank => bare_entry(state, at, None)?,
            LogBody::Membership(bytes) => bare_entry(state, at, Some(bytes))?,
            LogBody::Batch(bytes) => {
                apply_batch(state, &overlay, at, &codec::decode(&bytes)?)?.writes
            }
        };
        overlay.write(writes);
    }
    Ok(Some(Arc::new(overlay)))
}
