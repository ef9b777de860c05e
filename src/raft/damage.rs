//! Distinguishes proven data corruption from other faults, records it, and builds the advice for the operator.
//!
//! [`diagnose`] matches on the fault's text, because RocksDB and openraft pass on nothing else. Code that uses the
//! state store marks its faults with [`of_state`]. Unmarked corruption is attributed to the log. That is the safe
//! assumption, because a node with a damaged log does not vote.

use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;

use super::node::RaftNode;
use super::runtime::NodeRuntime;
use super::step_down::SendGate;
use punctual_base::fault::Fault;
use punctual_state::state_machine::AppliedPosition;
use punctual_store::log::high_water_mark::REJOIN_INSTRUCTIONS;
use punctual_store::log::recovery_files::{Damage, DamagedPart, RecoveryFiles, SavedMembers};

const UNREADABLE: &str = "it cannot read its own state";
const IF_IT_REPEATS: &str = "If this repeats after a restart";
const LOG_LOST: &str = "the log has lost data that was durable";
/// The advice for a damaged node whose data the cluster may still need. It replaces the advice to
/// empty the data directory.
const KEEP_INSTRUCTIONS: &str = "keep its data directory, because no majority of the voters is known to work without it. \
    Start any other nodes that are down. If there are none, or they are lost too, restore a backup with --hold, as in the \
    manual's runbook \"Recover from a lost majority\"";

/// Whether the error `text` proves that stored bytes are wrong.
fn is_proven(text: &str) -> bool {
    let is_missing = text.contains("No such file");
    // RocksDB also reports corruption when it lacks permission to open a file, or does not know the file's format.
    // Neither proves damage.
    let has_other_cause = (text.contains("IO error") && !is_missing)
        || ["nsupported", "unknown tag", "unknown format"]
            .iter()
            .any(|it| text.contains(it));
    let is_corrupt = text.contains("corrupt data: ")
        || text.starts_with(LOG_LOST)
        || (is_missing && (text.contains("/MANIFEST") || text.contains("/CURRENT")));
    is_corrupt && !has_other_cause
}

/// Builds the fatal error, with recovery instructions, for a node that cannot read its state.
#[must_use]
pub fn unreadable(fault: &Fault) -> Fault {
    Fault::Lost(format!(
        "{UNREADABLE} ({fault}). Check the disk. {IF_IT_REPEATS}, {REJOIN_INSTRUCTIONS}"
    ))
}

/// If a state store error proves corruption, converts it to the fatal error from `unreadable`. Returns other errors
/// unchanged.
#[must_use]
pub fn of_state(fault: Fault) -> Fault {
    match is_proven(&fault.to_string()) {
        true => unreadable(&fault),
        false => fault,
    }
}

/// Works out which part of the data directory is damaged, given a fatal fault. Returns `None` if replacing the node's
/// data would not fix the fault.
#[must_use]
pub fn diagnose(fault: &Fault) -> Option<Damage> {
    let why = fault.to_string();
    let part = match is_proven(&why) {
        _ if matches!(fault, Fault::Diverged(_)) => DamagedPart::State,
        true if why.contains(UNREADABLE) => DamagedPart::State,
        true => DamagedPart::Log,
        false if why.contains(REJOIN_INSTRUCTIONS) => DamagedPart::Unproven,
        false => return None,
    };
    Some(Damage { part, why })
}

/// Builds the error message that tells the operator how to recover. It advises emptying the data directory only if
/// `may_empty` is set, which means that the other voters are a majority without this node.
#[must_use]
pub fn advice(damage: &Damage, may_empty: bool) -> String {
    let text = match damage.why.contains(REJOIN_INSTRUCTIONS) {
        true => damage.why.clone(),
        false => format!("{}. Check the disk, and {REJOIN_INSTRUCTIONS}", damage.why),
    };
    match may_empty {
        true => text,
        false => text
            .replace(&format!(". {IF_IT_REPEATS},"), ", and")
            .replace(REJOIN_INSTRUCTIONS, KEEP_INSTRUCTIONS),
    }
}

/// A running node's record of its own damage, which is saved in its [`RecoveryFiles`].
#[derive(Default)]
pub(super) struct DamageRecord {
    id: u64,
    pub(super) files: Arc<RecoveryFiles>,
    /// Set once this process has failed to read damaged data that it needed. Damage that only a check has found, such
    /// as a backup's verification, does not set it.
    met: OnceLock<()>,
    pub(super) found: Notify,
}

impl DamageRecord {
    pub(super) fn new(id: u64, files: Arc<RecoveryFiles>) -> Self {
        Self {
            id,
            files,
            ..Self::default()
        }
    }

    pub(super) fn was_met(&self) -> bool {
        self.met.get().is_some() && self.files.damage().is_some()
    }

    /// Saves the cluster's membership outside the state store, so that the node can find the other nodes and vote even
    /// if the store is damaged. Blocks on disk I/O.
    pub(super) fn save_members(&self, applied: AppliedPosition, cluster: u64) -> Result<(), Fault> {
        let (Some(position), Some(membership)) = (applied.position, applied.membership) else {
            return Ok(());
        };
        self.files.save_members(SavedMembers {
            node: self.id,
            cluster,
            position,
            membership,
        })
    }
}

impl SendGate {
    /// Returns whether a failed read of the state store proves corruption, and if so, records the damage. Blocks on
    /// disk I/O.
    pub(super) fn note_failed_read(&self, fault: &Fault) -> bool {
        let is_damage = self.note_damage(fault);
        if is_damage {
            self.damage.met.get_or_init(|| ());
            self.damage.found.notify_one();
        }
        is_damage
    }

    /// Returns whether `fault` proves that the state store is corrupt, and if so, records the damage. Call it for a
    /// fault from a check, such as a backup's verification. Unlike [`Self::note_failed_read`], it does not record that
    /// a request needed the damaged rows.
    pub(super) fn note_damage(&self, fault: &Fault) -> bool {
        let found = diagnose(&unreadable(fault));
        let Some(damage) = found.filter(|it| it.part == DamagedPart::State) else {
            return false;
        };
        self.fitness.update(|it| it.is_damaged = true);
        if let Err(fault) = self.damage.files.note_damage(&damage) {
            tracing::error!(%fault, "cannot record that this node's state is damaged");
        }
        self.damage.found.notify_one();
        true
    }
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Reports a failed read of the state store, and returns whether it proves corruption. If so, the node lets other
    /// nodes lead, and [`Self::await_remedy`] decides whether it repairs itself or stops. Blocks on disk I/O.
    #[must_use]
    pub fn note_failed_read(&self, fault: &Fault) -> bool {
        self.shared.gate.note_failed_read(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::DamagedPart::{Log, State, Unproven};
    use super::*;
    use crate::types::{fault_of, io_error};
    use punctual_store::log::high_water_mark::LogDataLoss;

    #[test]
    fn only_wrong_bytes_are_proven_damage() {
        let checksum = || Fault::corrupt("Corruption: block checksum mismatch");
        let denied = "Corruption: IO error: While open a file: 7.sst: Permission denied";
        let newer = "Corruption: Corrupt or unsupported format_version: 9";
        let io = || Fault::storage("read", std::io::Error::other("Input/output error"));
        let gone = std::io::Error::other("IO error: state/1/CURRENT: No such file or directory");
        let loss = LogDataLoss::new("it ends at entry 5");
        for (fault, expected) in [
            (of_state(checksum()), Some(State)),
            (fault_of(&io_error(&of_state(checksum()))), Some(State)),
            (Fault::Diverged("it differs".into()), Some(State)),
            (of_state(Fault::storage("open", gone)), Some(State)),
            (checksum(), Some(Log)),
            (loss.clone().into(), Some(Log)),
            (Fault::Lost(format!("an old copy: {loss}")), Some(Unproven)),
            (LogDataLoss::new(denied).into(), Some(Unproven)),
            (unreadable(&io()), Some(Unproven)),
            (of_state(io()), None),
            (of_state(Fault::corrupt(denied)), None),
            (of_state(Fault::corrupt(newer)), None),
            (of_state(Fault::UnknownFormat("a row".into())), None),
        ] {
            assert_eq!(diagnose(&fault).map(|it| it.part), expected, "{fault}");
        }
    }

    #[test]
    fn the_advice_to_empty_a_directory_needs_a_majority() {
        let corrupt = || Fault::corrupt("births is damaged");
        for fault in [corrupt(), of_state(corrupt())] {
            let damage = diagnose(&fault).unwrap();
            assert!(advice(&damage, true).contains("empty its data directory"));
            let text = advice(&damage, false);
            assert!(!text.contains("empty") && text.contains("Recover from a lost majority"));
        }
    }
}
