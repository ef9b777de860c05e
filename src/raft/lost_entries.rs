//! Detects the loss of committed entries, and builds the error messages for operators.
//!
//! Raft never replaces committed entries. If the log contradicts the state, or a leader tries to remove applied
//! entries, some node has lost data. Continuing would let the nodes diverge silently.

use super::types::{stored_members, to_members};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_state::state_machine::{AppliedPosition, ReplicatedStateMachine};
use punctual_store::log::high_water_mark::{LogDataLoss, REJOIN_INSTRUCTIONS};
use punctual_store::log::{LogStatus, LogStore, LogWrite, Position};

/// Counts the voters other than node `id` in the applied membership.
///
/// # Errors
/// [`Fault::Corrupt`], [`Fault::UnknownFormat`].
pub fn other_voters(applied: &AppliedPosition, id: u64) -> Result<usize, Fault> {
    let members = to_members(&stored_members(applied.membership.as_ref())?);
    Ok(members.voters.keys().filter(|voter| **voter != id).count())
}

/// Checks at startup that the last applied entry matches the log. An older entry at that index is left over from an
/// interrupted snapshot installation, and is discarded.
///
/// # Errors
/// [`Fault::Lost`] if the log has a newer entry at that index, or has lost its vote.
pub(super) fn compare(
    log: &dyn LogStore,
    machine: &dyn ReplicatedStateMachine,
) -> Result<(), Fault> {
    let Some(applied) = machine.applied().position else {
        return Ok(());
    };
    let LogStatus {
        vote, purged, last, ..
    } = log.status()?;
    // A node saves a term's vote before it accepts the term's first entry, so an older vote means data loss.
    if vote.map(|v| (v.term, v.leader)) < Some((applied.term, applied.leader)) {
        let what = format!(
            "the Raft log has no vote for term {}, although the stored state is from that term",
            applied.term
        );
        return Err(LogDataLoss::new(what).into());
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
        // The log ends before the snapshot, with uncommitted entries of a later term. openraft compares terms first, so
        // it would keep them and leave a gap.
        None if last.is_some_and(|last| last.index < applied.index && last > applied) => {
            log.submit(LogWrite::Purge(applied), Box::new(drop))
        }
        _ => Ok(()),
    }
}

/// Checks at startup that the state has all the entries that were purged from the log.
///
/// # Errors
/// Damage to the state store, or [`Fault::Lost`] with recovery instructions if the store is merely empty.
pub(super) fn check_purged(
    log: &dyn LogStore,
    machine: &dyn ReplicatedStateMachine,
    is_damaged: bool,
) -> Result<(), Fault> {
    let what = "the state lacks entries that were purged from the log";
    let applied = machine.applied().position;
    match applied < log.status()?.purged {
        false => Ok(()),
        // The state store lacks entries that were purged from the log. Report that as damage if the store has some
        // data, or is already known to be damaged. Either RocksDB's manifest was truncated, or the node discarded a
        // snapshot while it ran without its store. An empty store alone proves nothing, because a mount may be missing.
        true if is_damaged || applied.is_some() => {
            Err(super::damage::of_state(Fault::corrupt(what)))
        }
        true => Err(Fault::Lost(format!(
            "{what}. Check that the whole data directory is mounted. If it is, {REJOIN_INSTRUCTIONS}"
        ))),
    }
}

/// Checks that the leader's entry `theirs` matches the one that this node applied. openraft simply assumes that
/// committed entries match.
///
/// # Errors
/// [`Fault::Lost`], with recovery instructions.
pub(super) fn check_applied_entry(
    log: &dyn LogStore,
    machine: &dyn ReplicatedStateMachine,
    applied: &Position,
    theirs: &Position,
) -> Result<(), Fault> {
    let held = log.read(theirs.index, theirs.index.saturating_add(1), 1)?;
    match held.first() {
        Some(own) if own.position != *theirs && !planted("applied_entry_replaced") => {
            Err(keep_applied(machine, applied))
        }
        _ => Ok(()),
    }
}

/// Rejects a truncation that would remove applied entries.
///
/// # Errors
/// [`Fault::Lost`], with recovery instructions.
pub(super) fn check_truncation(
    machine: &dyn ReplicatedStateMachine,
    after: Option<u64>,
) -> Result<(), Fault> {
    match machine.applied().position {
        Some(applied) if after < Some(applied.index) && !planted("truncation_below_applied") => {
            Err(keep_applied(machine, &applied))
        }
        _ => Ok(()),
    }
}

/// Flushes the state, and returns the error for a leader that replaces applied entries. Without the flush, a restart
/// would forget that the entries were applied, and let the leader remove what may be their only copy. Blocks.
fn keep_applied(machine: &dyn ReplicatedStateMachine, applied: &Position) -> Fault {
    if let Err(fault) = machine.flush() {
        tracing::error!(%fault, "cannot save the state; copy the data directory before this node starts again");
    }
    replaced(applied, None)
}

/// Builds the error for a replaced committed entry, which means that other nodes have lost data.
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
         To let this node rejoin the cluster, {REJOIN_INSTRUCTIONS}"
    ))
}
