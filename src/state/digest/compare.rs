//! The rows in which the states of two nodes differ.
//!
//! Callers: `store verify --peer`. Invariant: nothing is written. The state that is behind is brought up to the other one in
//! memory, from the other one's log: what that has applied is committed.

use std::sync::Arc;

use super::rows::{Rows, rewritten};
use crate::apply::apply_batch;
use crate::replica::bare_entry;
use crate::resident::Resident;
use punctual_base::fault::Fault;
use punctual_model::command::codec;
use punctual_store::log::{LogBody, LogRecord};
use punctual_store::{Family, Txn, View};

/// Most log that is replayed in memory.
pub const REPLAY_BYTES_MAX: u64 = 256 << 20;

/// Reads the entries from one index up to before another.
pub type Log<'a> = &'a dyn Fn(u64, u64) -> Result<Vec<LogRecord>, Fault>;
/// A node's state, and its log.
pub type Side<'a> = (Arc<dyn View>, Log<'a>);

/// Tells `differs` each row that is not the same on both sides, and how. Answers the log index at which they were compared;
/// `None`: the entries between the two are purged, or more than 256 MiB.
///
/// # Errors
/// Any [`Fault`] of reading or applying.
pub fn compare(
    own: Side<'_>,
    peer: Side<'_>,
    mut differs: impl FnMut(Family, &[u8], &'static str),
) -> Result<Option<u64>, Fault> {
    let mut states = (
        Resident::load(own.0.as_ref())?,
        Resident::load(peer.0.as_ref())?,
    );
    let end = next_index(&states.0).max(next_index(&states.1));
    let here = replayed(&mut states.0, own.0, peer.1, end)?;
    let there = replayed(&mut states.1, peer.0, own.1, end)?;
    let Some((here, there)) = here.zip(there) else {
        return Ok(None);
    };
    for (one, other, is_here) in [(&here, &there, true), (&there, &here, false)] {
        let mut failed = Ok(());
        let mut rows = Rows::new(Arc::clone(one), &states.0.cluster, &Family::ALL);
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

fn next_index(state: &Resident) -> u64 {
    state.applied.position.map_or(0, |at| at.index + 1)
}

/// `view` with the entries of `log` before `end`.
fn replayed(
    state: &mut Resident,
    view: Arc<dyn View>,
    log: Log<'_>,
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
    let mut overlay = Txn::keeping(view);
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
