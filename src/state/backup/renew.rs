//! A new cluster that goes on from the state of an old one.
//!
//! Purpose: what a restore changes in the state, and nothing else: who belongs to the cluster, which numbers it gives, and that
//! nobody holds a lease. Everything else is as it was, and the ordinary rules decide about what became due since.
//! Callers: the binary's room `backup`, on a copy that no node uses yet.
//! Invariants:
//! 1. Every number that the new cluster gives (token, id, revision) is above every one that was ever given, also after the
//!    backup, and by another cluster that was restored from it.
//! 2. No worker holds a lease: each is over when the first leader takes office, and is ended by it in the ordinary way, command
//!    by command, with retries, dead letters and limits.

use bytes::Bytes;

use crate::replica::token_of;
use crate::resident::{Resident, encode_membership};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::lease::Lease;
use punctual_store::log::Position;
use punctual_store::{Family, View, WriteBatch, keys, value};

/// More entries than any cluster writes in a millisecond, over the days.
const ENTRIES_A_MILLISECOND: u64 = 1_024;
/// By less than this the clocks of the old leader and of the machine that restores differ.
const CLOCKS_DIFFER: Millis = Millis::days(1);
/// Every number in an answer stays below this.
const INTEGER_END: u64 = 1 << 53;

/// The new cluster.
#[derive(Clone, Debug)]
pub struct New {
    /// Its number, drawn at random.
    pub cluster_id: u64,
    /// Its first node.
    pub node: u64,
    /// The list of members that holds this node alone, in Raft's own form.
    pub members: Bytes,
    /// What time it is.
    pub wall: Timestamp,
}

/// What to write, and what it means.
#[derive(Clone, Debug)]
pub struct Renewed {
    /// All of it, to be written in one piece.
    pub writes: WriteBatch,
    /// The last entry in the state: the log begins after it.
    pub position: Position,
    /// The number that `position` stands for from now on; all that are given later are above it.
    pub token: u64,
    /// Who held what.
    pub leased: Vec<Held>,
}

/// A lease that ends by the restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The tenant's name.
    pub tenant: String,
    /// What ran.
    pub execution: ExecutionId,
    /// The queue's name.
    pub queue: String,
    /// Who ran it.
    pub worker: WorkerId,
    /// Which attempt.
    pub attempt: u32,
    /// The token that counts no more.
    pub fencing_token: u64,
}

/// Plans what makes the state in `view` that of a new cluster.
///
/// # Errors
/// [`Fault::Invariant`] for a state in which nothing ever happened, and when no numbers are left; any fault of reading.
pub fn renew(view: &dyn View, new: &New) -> Result<Renewed, Fault> {
    let mut state = Resident::load(view)?;
    let Some(position) = state.applied.position else {
        return Err(Fault::invariant("nothing was ever written to this state"));
    };
    let token = first_token(
        token_of(&state),
        state.cluster.corrections.shown(state.applied.now),
        new.wall,
    )?;
    let mut writes = WriteBatch::default();
    let members = encode_membership(position, &new.members);
    writes.put(Family::Meta, keys::MEMBERSHIP.to_vec(), members);
    let mut leased = Vec::with_capacity(state.leases.len());
    for lease in state.leases.values() {
        leased.push(held(&state, lease));
        let key = keys::lease(lease.tenant, &lease.execution);
        writes.put(Family::Live, key, value::encode(&over(lease))?);
    }
    state.cluster.index_base = token.saturating_sub(position.index);
    state.cluster.id = new.cluster_id;
    state.cluster.recorded_members.clear();
    if state.feed.retention.is_some() {
        // Consumers may have seen events that are undone now: all of them must begin anew.
        state.feed.from = token;
        state.feed.stretches.clear();
        writes.put(
            Family::Meta,
            keys::FEED.to_vec(),
            value::encode(&state.feed)?,
        );
    }
    let row = value::encode(&state.cluster)?;
    writes.put(Family::Meta, keys::CLUSTER.to_vec(), row);
    Ok(Renewed {
        writes,
        position,
        token,
        leased,
    })
}

/// Where the new cluster's numbers begin: above all that can have been given since `last`, which was at `log_time`. No counter
/// inside the backup could know that.
fn first_token(last: u64, log_time: Timestamp, wall: Timestamp) -> Result<u64, Fault> {
    let since = wall.plus(CLOCKS_DIFFER).since(log_time);
    let token = last.saturating_add(since.0.saturating_mul(ENTRIES_A_MILLISECOND));
    match token < INTEGER_END {
        true => Ok(token),
        false => Err(Fault::invariant(format!(
            "no numbers are left above {last} of {log_time}: is this machine's clock right? It says {wall}"
        ))),
    }
}

fn held(state: &Resident, lease: &Lease) -> Held {
    let tenant = |no: TenantNo| state.tenants.get(&no).map(|row| row.id.to_string());
    let queue = state.queue_name(lease.queue);
    Held {
        tenant: tenant(lease.tenant).unwrap_or_default(),
        execution: lease.execution.clone(),
        queue: queue.map(ToString::to_string).unwrap_or_default(),
        worker: lease.worker.clone(),
        attempt: lease.attempt,
        fencing_token: lease.fencing_token,
    }
}

/// The same lease without any time: what is received in the new cluster comes too late for it. The bound of the execution as a
/// whole stays, because time went on.
fn over(lease: &Lease) -> Lease {
    Lease {
        request_id: None,
        duration: Millis::ZERO,
        deadline_at: lease.granted_at,
        attempt_deadline_at: None,
        confirm_by_at: None,
        ..lease.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_restore_begins_above_what_any_cluster_gave_before() {
        let backup = Timestamp::from_millis(1_800_000_000_000);
        let at = |days: u64| backup.plus(Millis::days(days));
        // A busy cluster wrote a hundred entries a millisecond until it was destroyed.
        let entries = |days: u64| 100 * Millis::days(days).0;
        let first = first_token(5_000, backup, at(1)).expect("numbers");
        assert!(first > 5_000 + entries(1));
        // The same backup, restored again two days later; and a backup of the restored cluster.
        assert!(first_token(5_000, backup, at(3)).expect("numbers") > first + entries(2));
        let last = first + entries(2);
        assert!(first_token(last, at(3), at(3)).expect("numbers") > last);
    }

    #[test]
    fn a_clock_that_is_far_ahead_uses_up_no_numbers() {
        let backup = Timestamp::from_millis(1_800_000_000_000);
        let decades = Millis::days(365 * 100);
        assert!(first_token(7, backup, backup.plus(decades)).is_ok());
        let centuries = Millis::days(365 * 400);
        assert!(first_token(7, backup, backup.plus(centuries)).is_err());
    }
}
