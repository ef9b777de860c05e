//! What shows that a node, or the cluster, has lost what was committed; and what to tell people then.
//!
//! Purpose: committed entries are never replaced. Where a log and a state contradict each other, or a leader wants to remove
//! what is applied, somebody has lost data, and going on would let the nodes drift apart in silence.
//! Callers: [`super::node`] at the start, [`super::log`] before each truncation, [`super::network`]; `node`.

use super::types::{stored_members, to_members};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_state::machine::{Applied, Machine};
use punctual_store::log::witness::{Loss, WAY_BACK};
use punctual_store::log::{LogStatus, LogStore, LogWrite, Position};

/// The voters besides node `id` in the state that goes to `applied`.
///
/// # Errors
/// [`Fault::Corrupt`], [`Fault::UnknownFormat`].
pub fn other_voters(applied: &Applied, id: u64) -> Result<usize, Fault> {
    let members = to_members(&stored_members(applied.membership.as_ref())?);
    Ok(members.voters.keys().filter(|voter| **voter != id).count())
}

/// Why a node that cannot read its own state stops when others have it, with the way back.
#[must_use]
pub fn unreadable(fault: &Fault) -> Fault {
    Fault::Lost(format!(
        "it cannot read its own state ({fault}); the other nodes have intact copies. Check the disk. If this repeats after a restart, {WAY_BACK}"
    ))
}

/// Compares the end of the state with the log, before anything builds on either. An older entry in the log is what a
/// snapshot was to replace when the node died: it goes.
///
/// # Errors
/// [`Fault::Lost`] when the log holds a newer entry there, or has forgotten its vote.
pub(super) fn compare(log: &dyn LogStore, machine: &dyn Machine) -> Result<(), Fault> {
    let Some(applied) = machine.applied().position else {
        return Ok(());
    };
    let LogStatus { vote, purged, .. } = log.status()?;
    // A node votes, durably, before it takes the first entry of a term.
    if vote.map(|v| (v.term, v.leader)) < Some((applied.term, applied.leader)) {
        let what = format!(
            "the Raft log has no vote for term {}, although the stored state is from that term",
            applied.term
        );
        return Err(Loss::of(what).into());
    }
    let held = match purged.filter(|purged| purged.index == applied.index) {
        Some(purged) => Some(purged),
        None => {
            let next = applied.index.saturating_add(1);
            let read = log.read(applied.index, next, 1)?;
            read.first().map(|record| record.position)
        }
    };
    match held {
        Some(newer) if newer > applied => Err(replaced(&applied, Some(&newer))),
        Some(older) if older < applied => {
            let before = applied.index.checked_sub(1);
            log.submit(LogWrite::TruncateAfter(before), Box::new(drop))?;
            log.submit(LogWrite::Purge(applied), Box::new(drop))
        }
        _ => Ok(()),
    }
}

/// Compares the entry `theirs` of a leader with that of this node, which has applied it. The Raft library takes for equal
/// what is committed.
///
/// # Errors
/// [`Fault::Lost`], with the way back.
pub(super) fn check_held(
    log: &dyn LogStore,
    applied: &Position,
    theirs: &Position,
) -> Result<(), Fault> {
    let held = log.read(theirs.index, theirs.index.saturating_add(1), 1)?;
    match held.first() {
        Some(own) if own.position != *theirs && !planted("applied_entry_replaced") => {
            Err(replaced(applied, None))
        }
        _ => Ok(()),
    }
}

/// Refuses to remove entries that are applied.
///
/// # Errors
/// [`Fault::Lost`], with the way back.
pub(super) fn check_truncation(machine: &dyn Machine, after: Option<u64>) -> Result<(), Fault> {
    match machine.applied().position {
        Some(applied) if after < Some(applied.index) && !planted("truncation_below_applied") => {
            Err(replaced(&applied, None))
        }
        _ => Ok(()),
    }
}

/// Committed entries are never replaced, so somebody has lost some.
fn replaced(applied: &Position, by: Option<&Position>) -> Fault {
    let Position {
        term,
        leader,
        index,
    } = applied;
    let what = match by {
        Some(other) => format!(
            "the log's entry {index} is from term {}, but this node has already applied that entry from term {term} (leader \
             {leader})",
            other.term
        ),
        None => format!(
            "the leader wants to replace entries that this node has applied, up to {index} of term {term} (leader \
             {leader})"
        ),
    };
    Fault::Lost(format!(
        "{what}. Those entries were committed, so the other nodes have lost data, most likely because one was started \
         from an old copy of its data directory. Keep a copy of this node's data directory, which still holds that data. \
         To let this node rejoin the cluster, {WAY_BACK}"
    ))
}
