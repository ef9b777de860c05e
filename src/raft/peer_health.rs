//! Derives the faults of other members from the polls that all members send to each other.
//!
//! Invariant: faults are counted in polls, not in time, so a node that was paused itself blames no other node.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::NodeAddress;

/// A member is silent once it has missed this many polls in a row.
const MISSED_MAX: u32 = 3;
/// A member cannot connect to this node once it has answered this many polls without sending one.
const UNRETURNED_MAX: u32 = 4;

/// The error with which a node answers polls while its disk hangs.
pub(super) const DISK_STALLED: &str = "the disk is not responding";

/// The reason why another member cannot work with this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFault {
    /// It does not respond.
    Silent,
    /// It reports that its disk hangs.
    DiskStalled,
    /// It responds, but its own requests do not arrive here.
    CannotConnect,
}

#[derive(Default)]
struct PollCounts {
    missed: u32,
    unreturned: u32,
    is_disk_stalled: bool,
}

#[derive(Default)]
pub(super) struct PeerHealth(Mutex<BTreeMap<u64, PollCounts>>);

impl PeerHealth {
    pub(super) fn note_round(
        &self,
        members: &BTreeMap<u64, NodeAddress>,
        answered: impl Fn(u64) -> bool,
    ) {
        let mut all = self.0.lock();
        all.retain(|node, _| members.contains_key(node));
        for node in members.keys() {
            let counts = all.entry(*node).or_default();
            *counts = match answered(*node) {
                true => PollCounts {
                    unreturned: counts.unreturned.saturating_add(1),
                    ..PollCounts::default()
                },
                false => PollCounts {
                    missed: counts.missed.saturating_add(1),
                    unreturned: 0,
                    ..*counts
                },
            };
        }
    }

    pub(super) fn note_poll_from(&self, node: u64) {
        self.0.lock().entry(node).and_modify(|it| it.unreturned = 0);
    }

    pub(super) fn note_disk_stall(&self, node: u64) {
        self.0
            .lock()
            .entry(node)
            .and_modify(|it| it.is_disk_stalled = true);
    }

    pub(super) fn has_stalled_disk(&self) -> bool {
        self.0.lock().values().any(|it| it.is_disk_stalled)
    }

    pub(super) fn fault_of(&self, node: u64) -> Option<MemberFault> {
        match self.0.lock().get(&node)? {
            it if it.is_disk_stalled => Some(MemberFault::DiskStalled),
            it if it.missed >= MISSED_MAX => Some(MemberFault::Silent),
            it if it.unreturned >= UNRETURNED_MAX => Some(MemberFault::CannotConnect),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_need_several_polls_and_end_with_one() {
        let members = BTreeMap::from([2, 3, 4].map(|id| (id, NodeAddress::default())));
        let health = PeerHealth::default();
        let faults = || [2, 3, 4].map(|id| health.fault_of(id));
        for round in 0..UNRETURNED_MAX {
            assert_eq!(faults() == [None; 3], round < MISSED_MAX);
            health.note_round(&members, |id| id == 2);
        }
        health.note_disk_stall(4);
        let expected = [
            MemberFault::CannotConnect,
            MemberFault::Silent,
            MemberFault::DiskStalled,
        ];
        assert_eq!(faults(), expected.map(Some));
        health.note_poll_from(2);
        health.note_round(&members, |_| true);
        assert_eq!(faults(), [None; 3]);
    }
}
