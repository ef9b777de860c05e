//! Decides which nodes are fit to be the leader. [`Symptoms::unfit`] returns the reason why a node should not lead, and
//! [`successor`] chooses the voter that takes over from an unfit leader.
//!
//! | Reason | As the leader | As a follower |
//! |---|---|---|
//! | Hung disk | Stops its heartbeats ([`super::step_down`]) | Starts no election |
//! | Its clock disagrees with a majority | Hands over; the `leader` crate does this | Its elections are not delayed here |
//! | Low space | Hands over to a fit voter, if a majority has space | Lets fit voters start an election first |
//! | No space | As for low space | As for low space, and is sent no entries while the others are a majority |
//! | Damaged database | Hands over to a fit voter | Lets fit voters start an election first |
//! | No database (runs only to vote) | Hands over, even to a voter with a damaged one | As for a damaged database |
//!
//! An unfit node still leads if nobody else can, for example because it has the longest log. Once a second, an unfit
//! node tells the others why it is unfit. A node whose release is too old to send these messages counts as fit.
//!
//! Invariant: this module only delays or drops messages and starts ordinary leadership transfers, so it cannot affect
//! Raft's safety.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::NodeAddress;
use super::message::{Reply, Request};
use super::node::{RaftNode, SharedRaftState};
use super::runtime::NodeRuntime;
use super::settings::RaftSettings;
use super::transport::{ConnectionKind, PeerTransport};

/// A member that reported itself unfit to lead counts as fit again after it answers this many polls without repeating
/// the report.
const REPORT_POLLS: u32 = 3;
const DEADLINE: Duration = Duration::from_millis(500);

/// Why a node should not lead, from the mildest reason to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Unfit {
    /// The node's free disk space fell below `disk_reserve`.
    LowSpace,
    /// The node's free disk space fell below a quarter of `disk_reserve`.
    NoSpace,
    /// The node's clock disagrees with the clocks of a majority of the voters.
    Clock,
    /// Part of the node's state store cannot be read.
    Damaged,
    /// The node runs without its state store, only to vote.
    NoState,
    DiskStalled,
}

impl Unfit {
    /// The reason's name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::LowSpace => "low_space",
            Self::NoSpace => "no_space",
            Self::Clock => "clock",
            Self::Damaged | Self::NoState => "damaged",
            Self::DiskStalled => "disk_stalled",
        }
    }

    #[must_use]
    pub const fn is_damage(self) -> bool {
        matches!(self, Self::Damaged | Self::NoState)
    }

    pub(super) const fn is_space(self) -> bool {
        matches!(self, Self::LowSpace | Self::NoSpace)
    }
}

/// What a node knows about its own condition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Symptoms {
    pub(super) is_disk_stalled: bool,
    pub(super) lacks_state: bool,
    pub(super) is_damaged: bool,
    pub(super) is_clock_contradicted: bool,
    space: Option<Unfit>,
}

impl Symptoms {
    /// The worst reason why this node should not lead.
    fn unfit(self) -> Option<Unfit> {
        let reasons = [
            self.is_disk_stalled.then_some(Unfit::DiskStalled),
            self.lacks_state.then_some(Unfit::NoState),
            self.is_damaged.then_some(Unfit::Damaged),
            self.is_clock_contradicted.then_some(Unfit::Clock),
            self.space,
        ];
        reasons.into_iter().flatten().max()
    }

    /// Updates whether this node is low on disk space or out of it. Each condition ends at a higher
    /// threshold than it begins, so that leadership does not flap.
    fn note_space(&mut self, free: u64, reserve: u64) {
        let (none_below, low_below) = match self.space {
            None => (reserve / 4, reserve),
            Some(Unfit::NoSpace) => (reserve / 2, reserve.saturating_add(reserve / 2)),
            Some(_) => (reserve / 4, reserve.saturating_add(reserve / 2)),
        };
        let none = (free < none_below).then_some(Unfit::NoSpace);
        self.space = none.or((free < low_below).then_some(Unfit::LowSpace));
    }
}

/// Maps each member that responded to the reason why it should not lead, or to `None` if it is fit.
pub(super) type Reports = BTreeMap<u64, Option<Unfit>>;

/// Chooses the voter that an unfit leader hands over to. `own` is the reason why the leader is unfit, and `others` are
/// the other voters. `is_majority` says whether the voters that match a predicate are a majority. `keeps_up` says
/// whether a voter has caught up with the leader's log.
pub(super) fn successor(
    own: Unfit,
    others: &Reports,
    is_majority: impl Fn(&dyn Fn(u64) -> bool) -> bool,
    keeps_up: impl Fn(u64) -> bool,
) -> Option<u64> {
    let has_space = |id: u64| {
        let report = others.get(&id);
        report.is_some_and(|it| !it.is_some_and(Unfit::is_space))
    };
    let worst_accepted = match own {
        // A leader that is short of disk space keeps leading unless a majority of the voters has enough space.
        // Otherwise the new leader would accept more work, and fill the disk of a node that is needed for a majority.
        Unfit::LowSpace | Unfit::NoSpace if !is_majority(&has_space) => return None,
        Unfit::LowSpace | Unfit::NoSpace | Unfit::Damaged => None,
        Unfit::NoState => Some(Unfit::Damaged),
        Unfit::Clock | Unfit::DiskStalled => return None,
    };
    let able = others
        .iter()
        .filter(|(id, unfit)| **unfit <= worst_accepted && keeps_up(**id));
    able.min_by_key(|(_, unfit)| **unfit).map(|(id, _)| *id)
}

/// Tracks why this node, or any other member, should not be the leader.
#[derive(Default)]
pub(super) struct Fitness {
    own: Mutex<Symptoms>,
    /// For each member that reported itself unfit to lead: its reason, and the number of polls until that report
    /// expires.
    peers: Mutex<BTreeMap<u64, (Unfit, u32)>>,
    are_all_others_unfit: AtomicBool,
    /// The first and the latest of this node's recent attempts to start an election.
    attempts: Mutex<Option<(Instant, Instant)>>,
    /// The members to which this leader sends no log entries, because they are out of disk space.
    paused: Mutex<BTreeSet<u64>>,
}

impl Fitness {
    pub(super) fn own(&self) -> Option<Unfit> {
        self.symptoms().unfit()
    }

    pub(super) fn symptoms(&self) -> Symptoms {
        *self.own.lock()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Symptoms)) {
        change(&mut self.own.lock());
    }

    pub(super) fn of_peer(&self, node: u64) -> Option<Unfit> {
        self.peers.lock().get(&node).map(|(unfit, _)| *unfit)
    }

    pub(super) fn note_report(&self, node: u64, unfit: Option<Unfit>) {
        let mut peers = self.peers.lock();
        match unfit {
            Some(unfit) => peers.insert(node, (unfit, REPORT_POLLS)),
            None => peers.remove(&node),
        };
    }

    pub(super) fn set_paused(&self, nodes: BTreeSet<u64>) {
        *self.paused.lock() = nodes;
    }

    pub(super) fn is_paused(&self, node: u64) -> bool {
        self.paused.lock().contains(&node)
    }

    pub(super) fn holds_back(&self, to: u64, request: &Request, settings: &RaftSettings) -> bool {
        match request {
            Request::Vote { pre: true, .. } => self.lets_others_go_first(settings),
            Request::Append { records, .. } => !records.is_empty() && self.is_paused(to),
            _ => false,
        }
    }

    fn lets_others_go_first(&self, settings: &RaftSettings) -> bool {
        if !self.own().is_some_and(|it| it.is_space() || it.is_damage())
            || self.are_all_others_unfit.load(Ordering::Relaxed)
        {
            return false;
        }
        let (mut attempts, now) = (self.attempts.lock(), Instant::now());
        let recent = attempts.filter(|(_, latest)| now - *latest < settings.leader_silence() * 2);
        let first = recent.map_or(now, |(first, _)| first);
        *attempts = Some((first, now));
        now - first < settings.leader_silence() / 2
    }
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Whether another node is the leader and has a usable state store. A node that has lost its store runs only to
    /// vote.
    #[must_use]
    pub fn follows_leader_with_state(&self) -> bool {
        let shared = &self.shared;
        let has_state = |id| shared.gate.fitness.of_peer(id) != Some(Unfit::NoState);
        (shared.status().leader).is_some_and(|id| id != shared.id && has_state(id))
    }

    /// Reports the free bytes on this node's disk, and its setting `disk_reserve`.
    pub fn set_free_space(&self, free: u64, reserve: u64) {
        let fitness = &self.shared.gate.fitness;
        fitness.update(|it| it.note_space(free, reserve));
    }
}

/// Tells `nodes` whether this node is fit to lead (`own` is the reason if not). Returns the same information about each
/// node that responds.
pub(super) async fn exchange(
    transport: &dyn PeerTransport,
    own: Option<Unfit>,
    nodes: &BTreeMap<u64, NodeAddress>,
) -> Reports {
    let asked = nodes.iter().map(|(id, address)| async move {
        let request = Request::Fitness(own).encode();
        let call = transport.call(*id, address, ConnectionKind::Control, request, DEADLINE);
        match Reply::decode(&call.await.ok()?).ok()? {
            Reply::Fitness(unfit) => Some((*id, unfit)),
            _from_an_earlier_release => Some((*id, None)),
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Asks the other voters whether they are fit now.
pub(super) async fn ask_voters<R: NodeRuntime>(shared: &SharedRaftState<R>) -> Reports {
    let mut voters = shared.status().members.voters;
    voters.remove(&shared.id);
    let own = shared.gate.fitness.own();
    exchange(shared.transport.as_ref(), own, &voters).await
}

/// Handles [`Request::Fitness`].
pub(super) fn respond<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    from: u64,
    unfit: Option<Unfit>,
) -> Reply {
    let fitness = &shared.gate.fitness;
    if shared.address_of(from).is_some() {
        fitness.note_report(from, unfit);
    }
    Reply::Fitness(fitness.own())
}

/// Updates which nodes are unfit to lead, after a round of polls to the members `others`. `answered` are the members
/// that responded, and `off` are those whose clocks differ from this node's. An unfit member that did not respond stays
/// unfit, because nothing shows that it has recovered.
pub(super) async fn after_polls<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    others: &BTreeMap<u64, NodeAddress>,
    answered: &BTreeSet<u64>,
    off: &BTreeSet<u64>,
) {
    let (fitness, voters) = (&shared.gate.fitness, shared.status().members.voters);
    let contradicting = voters.keys().filter(|id| off.contains(*id)).count();
    fitness.update(|it| it.is_clock_contradicted = contradicting * 2 > voters.len());
    fitness.peers.lock().retain(|id, (_, polls)| {
        *polls = polls.saturating_sub(u32::from(answered.contains(id)));
        *polls > 0 && others.contains_key(id)
    });
    let is_unfit = |id: &u64| *id == shared.id || fitness.of_peer(*id).is_some();
    let are_all_unfit = !voters.is_empty() && voters.keys().all(is_unfit);
    fitness
        .are_all_others_unfit
        .store(are_all_unfit, Ordering::Relaxed);
    // Tell the members that responded why this node is unfit. A hung disk needs no message, because
    // the responses to polls already report it.
    if let Some(own) = fitness.own().filter(|it| *it != Unfit::DiskStalled) {
        let mut listening = others.clone();
        listening.retain(|id, _| answered.contains(id));
        exchange(shared.transport.as_ref(), Some(own), &listening).await;
    }
}

#[cfg(test)]
mod tests {
    use super::Unfit::{Clock, Damaged, DiskStalled, LowSpace, NoSpace, NoState};
    use super::*;

    #[test]
    fn an_unfit_leader_hands_over_only_to_a_better_voter() {
        // Columns: the reason of leader 1, the reports of nodes 2 and 3 if they respond, and the successor.
        for (own, reports, expected) in [
            (LowSpace, vec![None, None], Some(2)),
            (NoSpace, vec![Some(Clock), None], Some(3)),
            (LowSpace, vec![None, Some(LowSpace)], None),
            (LowSpace, vec![None], None),
            (Damaged, vec![None], Some(2)),
            (Damaged, vec![Some(Damaged), Some(LowSpace)], None),
            (NoState, vec![Some(Damaged), Some(LowSpace)], Some(3)),
            (NoState, vec![Some(NoState), Some(DiskStalled)], None),
            (Clock, vec![None, None], None),
        ] {
            let others: Reports = (2..).zip(reports).collect();
            let is_majority =
                |test: &dyn Fn(u64) -> bool| (1..=3).filter(|id| test(*id)).count() > 1;
            let chosen = successor(own, &others, is_majority, |_| true);
            assert_eq!(chosen, expected, "{own:?} {others:?}");
            assert_eq!(successor(own, &others, is_majority, |_| false), None);
        }
    }

    #[test]
    fn free_space_around_a_threshold_changes_the_reason_once() {
        let mut symptoms = Symptoms::default();
        for (free, expected) in [
            (100, None),
            (99, Some(LowSpace)),
            (149, Some(LowSpace)),
            (25, Some(LowSpace)),
            (24, Some(NoSpace)),
            (49, Some(NoSpace)),
            (50, Some(LowSpace)),
            (150, None),
        ] {
            symptoms.note_space(free, 100);
            assert_eq!(symptoms.unfit(), expected, "{free}");
        }
        symptoms.note_space(0, 0);
        assert_eq!(symptoms.unfit(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unfit_node_starts_an_election_only_if_the_others_have_not() {
        let (fitness, settings) = (Fitness::default(), RaftSettings::default());
        assert!(!fitness.lets_others_go_first(&settings));
        fitness.update(|it| it.is_damaged = true);
        for (pause_ms, waits) in [(0, true), (799, true), (1, false), (60_000, true)] {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            assert_eq!(fitness.lets_others_go_first(&settings), waits);
        }
        fitness.are_all_others_unfit.store(true, Ordering::Relaxed);
        assert!(!fitness.lets_others_go_first(&settings));
    }
}
