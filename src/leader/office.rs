//! A term of office: the one task that owns everything volatile of the leader.
//!
//! Purpose: take office when this node leads, rebuild from the store, serve until leadership ends, and leave nobody
//! without an answer. Callers: [`crate::Leader`] spawns [`follow`].
//! Invariants:
//! 1. Nothing is proposed in a term before its `TakeOffice` is applied here; every earlier entry is applied by then.
//! 2. One task owns wheel, lines, claims and lanes: no locks, and the same order of events gives the same commands.
//! 3. An answer is handled after the effects of its entry; entries are answered in log order.
//! 4. Expiry waits while office is being renewed (after a stall or a slow commit).
//!
//! ```text
//! follower ──leads──► taking ──applied──► rebuilding ──► leading ──other term, fault, clock──► follower
//! ```
//! Reading order: here (life cycle and loop), `taking` (how it begins), `intake` (calls and effects), `serving` (claims and
//! grants), `parked` (free slots of keys), `timing` (what becomes due), `bulk` (operations), `entries` (into the log and back),
//! `answers` (what apply said). Tests: `leader::tests`.

mod answers;
mod bulk;
mod entries;
mod intake;
mod parked;
mod replan;
mod serving;
mod taking;
mod timing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::admission::Admission;
use crate::claims::{Claims, NewClaim};
use crate::clock::has_begun;
use crate::due_index::{DueIndex, Scan};
use crate::expiry::Expiry;
use crate::figures::LeaderMetric;
use crate::firing::{Firing, Task};
use crate::handle::Shared;
use crate::inbox::Reply;
use crate::label_index::LabelIndexer;
use crate::office::bulk::Pace;
use crate::office::parked::FreeSlots;
use crate::proposer::{Lanes, Queued};
use crate::sweeps::{Removed, Resume};
use crate::wheel::tick_for;
use crate::{Answer, Claimed, Reported, Unavailable};
use punctual_base::fault::Fault;
use punctual_base::ids::{OperationId, QueueNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{Outcome, ReadyItem};
use punctual_model::due::DueEntry;
use punctual_raft::{Committed, ProposeError};
use punctual_state::replica::BatchAnswer;
use punctual_state::resident::LeaseKey;

/// The loop looks at clock and leadership at least this often.
const BEAT: Duration = Duration::from_millis(250);
/// A leader that has not ticked or committed for so long renews its office before it expires anything.
const STALL: Millis = Millis::secs(1);
/// A leader that no majority has confirmed for so long leaves office: others have elected one, or soon will, and whoever
/// waits here is told so instead of waiting for the network. Far above an election time-out, so that a busy machine keeps
/// its office.
const QUORUM_LOST: Millis = Millis::secs(2);
/// Pause before office is tried again in a term that it could not be held in.
const RETRY: Duration = Duration::from_millis(200);
/// How often a follower looks at the log's time and at the other clocks.
const OBSERVE: Duration = Duration::from_secs(1);

/// Who waits for the outcome of a command.
#[derive(Debug)]
pub(super) enum Origin {
    /// A part of a call with several commands.
    Part {
        group: u64,
        position: usize,
    },
    /// A claim.
    Grant {
        claim: u64,
        worker: WorkerId,
        items: Vec<ReadyItem>,
    },
    /// Executions whose time came.
    Due(Vec<Arc<DueEntry>>),
    /// A schedule.
    Fire(Task),
    /// New plans of so many schedules.
    Replan(usize),
    /// Leases whose time is over.
    Expire(Vec<LeaseKey>),
    /// Final executions that leave history, by queue and state.
    Removal(Removed),
    /// A step of an operation.
    Step {
        operation: OperationId,
        items: usize,
    },
    Renewal,
    Nobody,
    /// A report of hosts. It needs a real time, so unlike the leader's other commands it begins the time of an unused cluster.
    Hosts,
}

/// Where the answer of a call goes when all its parts are there.
#[derive(Debug)]
pub(super) enum GroupReply {
    Submit(Reply<Vec<Answer>>),
    Report(Reply<Reported>),
    Count(Reply<u32>),
    /// The reports of a claim.
    Claim(u64),
}

#[derive(Debug)]
pub(super) struct Group {
    outcomes: Vec<Option<(u64, Outcome)>>,
    left: usize,
    reply: GroupReply,
}

struct Flight {
    future: BoxFuture<'static, Result<Committed, ProposeError>>,
    entry: Vec<Queued<Origin>>,
    since: Instant,
}

/// Why a term of office ended.
#[derive(Debug)]
enum Ended {
    /// Another term, another leader, or no majority.
    Deposed,
    /// This node cannot lead, in words; it asks another one to.
    Unfit(String),
    /// Raft has stopped here.
    Stopping,
}

/// Follows consensus for the life of the node, holding office whenever this node leads.
pub(super) async fn follow(shared: Arc<Shared>) {
    loop {
        let status = shared.consensus.status();
        if !status.running {
            return;
        }
        if !status.is_leader() {
            shared.observe_clock();
            let changed = shared.consensus.changed(status.revision);
            let _quiet = tokio::time::timeout(OBSERVE, changed).await;
            continue;
        }
        match hold(&shared, status.term).await {
            Ended::Stopping => return,
            Ended::Deposed => {
                tracing::info!(term = status.term, "this node stopped acting as the leader")
            }
            Ended::Unfit(why) => {
                tracing::error!(
                    term = status.term,
                    "this node cannot act as the leader and is handing leadership over: {why}"
                );
                (shared.on_unfit)();
                let _moved = shared.consensus.transfer_leader(None).await;
            }
        }
        // The same term may go on (a lost answer, a fault that passes): not in a hot loop.
        tokio::time::sleep(RETRY).await;
    }
}

/// Takes office in `term`, holds it as long as possible, and answers everybody at its end.
async fn hold(shared: &Arc<Shared>, term: u64) -> Ended {
    shared.inbox.open();
    shared.workers.lock().clear();
    let ended = match taking::take_office(shared, term).await {
        Ok(()) => match Office::rebuild(shared, term) {
            Ok(mut office) => {
                shared.in_office.store(true, Ordering::Release);
                let _ends_with_the_office = crate::retiming::start(shared);
                let ended = office.lead().await;
                shared.in_office.store(false, Ordering::Release);
                office.leave(&ended);
                ended
            }
            Err(fault) => Ended::Unfit(fault.to_string()),
        },
        Err(ended) => ended,
    };
    shared.clock.lock().leave_office();
    let mail = shared.inbox.close();
    let why = match ended {
        Ended::Stopping => Unavailable::Stopping,
        Ended::Deposed | Ended::Unfit(_) => shared.not_leader(),
    };
    for message in mail.messages {
        shared.turn_away(message, &why);
    }
    ended
}

/// Token, outcomes and log time of a committed batch.
fn outcomes_of(committed: Committed) -> Result<(u64, Vec<Outcome>, Timestamp), Fault> {
    let answer = committed
        .answer
        .and_then(|answer| answer.downcast::<BatchAnswer>().ok());
    let answer = answer.ok_or_else(|| Fault::invariant("a batch is answered with outcomes"))?;
    Ok(match Arc::try_unwrap(answer) {
        Ok(answer) => (answer.token, answer.outcomes, answer.now),
        Err(shared) => (shared.token, shared.outcomes.clone(), shared.now),
    })
}

pub(super) struct Office {
    shared: Arc<Shared>,
    term: u64,
    /// The last stamp.
    now: Timestamp,
    time_has_begun: bool,
    ended: Option<Ended>,

    lanes: Lanes<Origin>,
    flights: VecDeque<Flight>,
    groups: BTreeMap<u64, Group>,
    next_group: u64,
    /// No entry before then (the log was full).
    hold_until: Option<Instant>,

    due: DueIndex,
    scans: Vec<Scan>,
    reading: bool,
    firing: Firing,
    plan_jobs: usize,
    replanning: replan::Replanning,

    admission: Admission,
    free_slots: FreeSlots,
    claims: Claims,
    /// Claims with the request id of one whose grant is under way.
    deferred: BTreeMap<u64, Vec<NewClaim>>,
    granting: BTreeMap<WorkerId, u32>,
    /// Who waits until everything due at a time is decided; each is an API request in hand.
    catching_up: Vec<(Timestamp, Reply<Option<Timestamp>>)>,
    dirty: BTreeSet<QueueNo>,
    hungry: BTreeSet<QueueNo>,
    /// Grants made: with which queue a claim of every queue begins.
    turns: u64,
    page_jobs: usize,
    /// Counts how often all lines were begun anew: a page read before then is not theirs.
    reading_lines: u64,

    expiry: Expiry,
    /// Leases that ran out while office was being renewed.
    expired: Vec<LeaseKey>,
    renewing: bool,
    renew_wanted: bool,
    last_beat: Millis,
    last_commit: Instant,
    next_gauges: Instant,
    next_look: Instant,
    next_level_look: Instant,

    next_watermarks: Instant,
    /// On the runtime's clock, so that a development clock that leaps takes history along.
    next_retention: Millis,
    retention_resume: Option<Resume>,
    /// When the sweep of dead letters runs next, and the key at which its grouping continues.
    next_dead_letters: (Instant, Vec<u8>),
    /// When the sweep of logs runs next, and where it continues.
    next_logs: (Instant, crate::sweeps::logs::Cursors),
    sweeping: bool,
    label_indexer: LabelIndexer,
    next_host_report: Instant,
    next_pause_end: Option<Timestamp>,
    pace: Pace,
    /// Parked work may be waiting although its key has free slots (a limit rose, or office changed in between).
    promoting: bool,
    next_promotion: Instant,
}

impl Office {
    fn rebuild(shared: &Arc<Shared>, term: u64) -> Result<Self, Fault> {
        let resident = shared.replica.resident();
        // Entries of the former leader that were applied since the inbox opened: the state has them.
        shared.inbox.forget_effects();
        taking::check_zones(shared, &resident)?;
        let now = shared.clock.lock().stamp();
        let tick = tick_for(shared.runtime.clock().as_ref());
        let begin = Instant::now();
        shared.board.add(LeaderMetric::Offices, 1);
        tracing::info!(
            term,
            leases = resident.leases.len(),
            "this node is now the leader"
        );
        Ok(Self {
            shared: Arc::clone(shared),
            term,
            now,
            time_has_begun: has_begun(resident.applied.now),
            ended: None,
            lanes: Lanes::default(),
            flights: VecDeque::new(),
            groups: BTreeMap::new(),
            next_group: 0,
            hold_until: None,
            due: DueIndex::new(now, resident.cluster.due_from, tick),
            scans: Vec::new(),
            reading: false,
            firing: Firing::default(),
            plan_jobs: 0,
            replanning: replan::Replanning::default(),
            admission: Admission::rebuild(&resident),
            free_slots: FreeSlots::rebuild(&resident),
            claims: Claims::default(),
            deferred: BTreeMap::new(),
            granting: BTreeMap::new(),
            catching_up: Vec::new(),
            dirty: BTreeSet::new(),
            hungry: BTreeSet::new(),
            turns: 0,
            page_jobs: 0,
            reading_lines: 0,
            expiry: Expiry::rebuild(now, &resident, tick),
            expired: Vec::new(),
            renewing: false,
            renew_wanted: false,
            last_beat: shared.runtime.clock().monotonic(),
            last_commit: begin,
            next_gauges: begin,
            next_look: begin,
            next_level_look: begin,
            next_watermarks: begin,
            next_retention: Millis::ZERO,
            retention_resume: None,
            next_dead_letters: (begin, Vec::new()),
            next_logs: (begin, crate::sweeps::logs::Cursors::new()),
            sweeping: false,
            next_pause_end: Some(now),
            pace: Pace::new(),
            promoting: true,
            next_promotion: begin,
            label_indexer: LabelIndexer::default(),
            next_host_report: Instant::now(),
        })
    }

    /// The loop. Answers why it ended.
    async fn lead(&mut self) -> Ended {
        let shared = Arc::clone(&self.shared);
        let mut changed = shared.consensus.changed(shared.consensus.status().revision);
        // What changed before that is seen here, what changes later through it.
        self.ended = self.is_deposed();
        loop {
            self.watch();
            self.take_mail();
            self.take_answers();
            self.beat();
            self.serve();
            self.start_jobs();
            self.propose();
            self.tell_caught_up();
            if let Some(ended) = self.ended.take() {
                return ended;
            }
            let wake = self.next_wake();
            tokio::select! {
                biased;
                () = self.first_answer() => {}
                revision = &mut changed => {
                    changed = shared.consensus.changed(revision);
                    self.ended = self.is_deposed();
                }
                // Calls come in bursts: those whose tasks are ready now shall be in the same entry as the first.
                () = shared.inbox.added() => tokio::task::yield_now().await,
                () = tokio::time::sleep_until(wake) => {}
            }
        }
    }

    fn is_deposed(&self) -> Option<Ended> {
        let status = self.shared.consensus.status();
        if !status.running {
            return Some(Ended::Stopping);
        }
        (!status.is_leader() || status.term != self.term).then_some(Ended::Deposed)
    }

    fn new_group(&mut self, parts: usize, reply: GroupReply) -> u64 {
        let number = self.next_group;
        self.next_group += 1;
        let group = Group {
            outcomes: (0..parts).map(|_| None).collect(),
            left: parts,
            reply,
        };
        self.groups.insert(number, group);
        number
    }

    /// Everything that waits is told that the term is over.
    fn leave(&mut self, ended: &Ended) {
        let not_leader = match ended {
            Ended::Stopping => Unavailable::Stopping,
            Ended::Deposed | Ended::Unfit(_) => self.shared.not_leader(),
        };
        for flight in std::mem::take(&mut self.flights) {
            self.fail_entry(flight.entry, &Unavailable::Unknown);
        }
        let queued: Vec<_> = self.lanes.drain().collect();
        self.fail_entry(queued, &not_leader);
        for waiter in self.claims.drain() {
            let _gone = waiter.reply.send(Err(not_leader.clone()));
        }
        for new in std::mem::take(&mut self.deferred).into_values().flatten() {
            let _gone = new.reply.send(Err(not_leader.clone()));
        }
        for reply in self.firing.drain_settlers() {
            let _gone = reply.send(Err(not_leader.clone()));
        }
        for (_, reply) in std::mem::take(&mut self.catching_up) {
            let _gone = reply.send(Err(not_leader.clone()));
        }
    }

    /// Counting lines takes a walk over them: not at every look.
    fn show_gauges(&mut self) {
        let now = Instant::now();
        if now < self.next_gauges {
            return;
        }
        self.next_gauges = now + BEAT;
        let (items, lines) = self.admission.size();
        let board = &self.shared.board;
        *board.oldest_due.lock() = self.due.oldest_occurrence();
        for (gauge, value) in [
            (LeaderMetric::Queued, self.lanes.len()),
            (LeaderMetric::InFlight, self.flights.len()),
            (LeaderMetric::DueHeld, self.due.len()),
            (LeaderMetric::DueSpilled, self.due.spill_count()),
            (LeaderMetric::DueBacklog, self.firing.backlog()),
            (LeaderMetric::LeasesWatched, self.expiry.len()),
            (LeaderMetric::LineItems, items),
            (LeaderMetric::Lines, lines),
            (LeaderMetric::ClaimsWaiting, self.claims.waiting()),
        ] {
            board.set(gauge, value);
        }
    }
}

fn elapsed_since(at: Instant) -> Millis {
    at.elapsed().into()
}

/// An empty answer to a claim of `worker` at log time `now`.
fn no_leases(now: Timestamp, drain: bool, poll_after: Millis) -> Claimed {
    Claimed {
        leases: Vec::new(),
        bodies: Vec::new(),
        reports: Vec::new(),
        replayed: false,
        drain,
        poll_after,
        now,
        deadlines: Vec::new(),
    }
}
