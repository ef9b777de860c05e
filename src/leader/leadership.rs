//! One term of leadership: the task that owns all in-memory state of the leader.
//!
//! [`follow`] waits until this node is the Raft leader, rebuilds that state from the store, and runs the event loop until
//! leadership ends. Every waiting request then gets a response.
//! Invariants:
//! 1. Nothing is proposed in a term before its `TakeOffice` is applied here; every earlier entry is applied by then.
//! 2. One task owns all parts, so they need no locks, and the same order of events gives the same commands.
//! 3. An outcome is handled after the effects of its entry; entries are handled in log order.
//! 4. No lease expires while leadership is being renewed (after a stall or a slow commit).
//!
//! ```text
//! follower ──elected──► starting ──applied──► rebuilding ──► leading ──other term, fault, clock──► follower
//! ```
//! [`Leadership`] only routes events: `intake` routes requests and effects, and `answers` routes outcomes. Each of its parts
//! has its own module and state, and shares nothing with the others but the [`Term`]. Tests: `leader::tests`.

mod answers;
mod bulk;
mod bursts;
mod claim_server;
mod intake;
mod leases;
mod maintenance;
mod pipeline;
mod replan;
mod scheduler;
mod start;
mod term;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::Unavailable;
use crate::figures::LeaderMetric;
use crate::handle::Shared;
use crate::inbox::Reply;
use crate::leadership::bulk::BulkOperations;
use crate::leadership::claim_server::ClaimServer;
use crate::leadership::leases::LeaseExpiry;
use crate::leadership::maintenance::Maintenance;
use crate::leadership::pipeline::Pipeline;
use crate::leadership::replan::Replanning;
use crate::leadership::scheduler::Scheduler;
use crate::leadership::term::Term;
use crate::wheel::tick_for;
use punctual_base::fault::Fault;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::Outcome;
use punctual_raft::Committed;
use punctual_state::replica::BatchAnswer;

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
    let ended = match start::take_office(shared, term).await {
        Ok(()) => match Leadership::rebuild(shared, term) {
            Ok(mut leadership) => {
                shared.in_office.store(true, Ordering::Release);
                let _ends_with_the_office = crate::retiming::start(shared);
                let ended = leadership.lead().await;
                shared.in_office.store(false, Ordering::Release);
                leadership.leave(&ended);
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

/// The event loop of the leader, and its parts.
struct Leadership {
    term: Term,
    pipeline: Pipeline,
    scheduler: Scheduler,
    replanning: Replanning,
    claims: ClaimServer,
    leases: LeaseExpiry,
    maintenance: Maintenance,
    operations: BulkOperations,
    /// API requests that wait until everything due at a time has been applied.
    catching_up: Vec<(Timestamp, Reply<Option<Timestamp>>)>,
    next_gauges: Instant,
    next_look: Instant,
}

impl Leadership {
    fn rebuild(shared: &Arc<Shared>, number: u64) -> Result<Self, Fault> {
        let resident = shared.replica.resident();
        // Entries of the former leader that were applied since the inbox opened: the state has them.
        shared.inbox.forget_effects();
        start::check_zones(shared, &resident)?;
        let term = Term::new(shared, number, &resident);
        let tick = tick_for(shared.runtime.clock().as_ref());
        shared.board.add(LeaderMetric::Offices, 1);
        tracing::info!(
            term = number,
            leases = resident.leases.len(),
            "this node is now the leader"
        );
        Ok(Self {
            pipeline: Pipeline::new(),
            scheduler: Scheduler::new(term.now, &resident, tick),
            replanning: Replanning::default(),
            claims: ClaimServer::new(&resident),
            leases: LeaseExpiry::new(term.now, &resident, tick),
            maintenance: Maintenance::new(term.now),
            operations: BulkOperations::new(),
            term,
            catching_up: Vec::new(),
            next_gauges: Instant::now(),
            next_look: Instant::now(),
        })
    }

    /// The loop. Answers why it ended.
    async fn lead(&mut self) -> Ended {
        let shared = Arc::clone(&self.term.shared);
        let mut changed = shared.consensus.changed(shared.consensus.status().revision);
        // What changed before that is seen here, what changes later through it.
        self.term.ended = self.is_deposed();
        loop {
            self.watch();
            self.drain_inbox();
            self.take_answers();
            self.beat();
            self.claims.serve(&mut self.term);
            self.start_jobs();
            self.pipeline.propose(&mut self.term);
            self.notify_caught_up();
            if let Some(ended) = self.term.ended.take() {
                return ended;
            }
            let wake = self.next_wake();
            tokio::select! {
                biased;
                () = self.pipeline.first_answer() => {}
                revision = &mut changed => {
                    changed = shared.consensus.changed(revision);
                    self.term.ended = self.is_deposed();
                }
                // Calls come in bursts: those whose tasks are ready now shall be in the same entry as the first.
                () = shared.inbox.added() => tokio::task::yield_now().await,
                () = tokio::time::sleep_until(wake) => {}
            }
        }
    }

    fn is_deposed(&self) -> Option<Ended> {
        let status = self.term.shared.consensus.status();
        if !status.running {
            return Some(Ended::Stopping);
        }
        (!status.is_leader() || status.term != self.term.number).then_some(Ended::Deposed)
    }

    /// One look at the clock and at everything that hangs on it.
    fn beat(&mut self) {
        let clock = self.term.shared.runtime.clock();
        let monotonic = clock.monotonic();
        if monotonic.0.saturating_sub(self.term.last_beat.0) > STALL.0 && !clock.is_manual() {
            self.leases.note_stall();
        }
        self.term.last_beat = monotonic;
        self.term.now = self.term.shared.clock.lock().stamp();
        self.leases.renew_leadership(&mut self.term);
        self.maintenance.raise_level(&mut self.term);
        self.scheduler.advance(&mut self.term);
        self.leases.expire(&mut self.term);
        self.maintenance.run_periodic_tasks(&mut self.term);
        self.show_gauges();
    }

    /// Whether this node may go on leading, four times a second. Before the mail: the process may have stood still.
    fn watch(&mut self) {
        let now = Instant::now();
        if now < self.next_look {
            return;
        }
        self.next_look = now + BEAT;
        self.watch_clock();
        self.watch_quorum();
    }

    /// The clock is judged when office is taken, and only then.
    fn watch_clock(&mut self) {
        if self.term.shared.clock.lock().is_outdated() {
            tracing::warn!(
                "the leader is reinitialising to compare its wall clock with the other nodes' clocks again"
            );
            self.term.ended = Some(Ended::Deposed);
            // Trusted time may stand at a leap that the next office makes a correction of.
            return;
        }
        self.term.shared.keep_clock();
    }

    /// Raft itself goes on leading without a majority until it hears of a new term.
    fn watch_quorum(&mut self) {
        let age = self.term.shared.consensus.status().quorum_ack_age_ms;
        if let Some(age) = age.filter(|age| *age > QUORUM_LOST.0) {
            tracing::warn!(
                age_ms = age,
                "a majority of the nodes is not responding; the leader is suspended until they respond again"
            );
            self.term.ended = Some(Ended::Deposed);
        }
    }

    /// Starts what reads the store.
    fn start_jobs(&mut self) {
        self.claims.read_lines(&self.term);
        self.claims.search_parked(&self.term);
        self.scheduler.plan_schedules(&self.term);
        self.replanning.step_replanning(&mut self.term);
        self.scheduler.read_ahead(&self.term);
        self.maintenance.sweep(&self.term, &self.scheduler);
        self.operations
            .step_operations(&self.term, self.scheduler.backlog());
    }

    /// Answers those who wait until what is due is decided.
    fn notify_caught_up(&mut self) {
        if self.catching_up.is_empty() || !self.has_caught_up() {
            return;
        }
        let now = self.term.now;
        let wakes = [
            self.claims.next_admission(),
            self.maintenance.next_pause_end(),
        ];
        let next = wakes.into_iter().flatten().filter(|at| *at > now).min();
        for (until, reply) in std::mem::take(&mut self.catching_up) {
            if until > now {
                self.catching_up.push((until, reply));
            } else {
                let _gone = reply.send(Ok(next));
            }
        }
    }

    /// Whether everything due by now is decided and its entries are applied.
    fn has_caught_up(&self) -> bool {
        self.scheduler.has_fired_all(&self.term)
            && self.maintenance.has_swept(&self.term)
            && self.leases.has_expired_all(&self.term)
            && replan::is_done(&self.term)
            && self.pipeline.in_flight() == 0
            && self.term.lanes.is_empty()
    }

    /// When the loop must look again although nothing arrives.
    fn next_wake(&self) -> Instant {
        let now = Instant::now();
        let mut wake = now + BEAT;
        let mut look = |at: Instant| wake = wake.min(at);
        let timers = [
            self.scheduler.next_due(),
            self.leases.next_expiry(),
            self.claims.next_admission(),
            self.maintenance.next_pause_end(),
        ];
        for at in timers.into_iter().flatten() {
            look(now + self.until(at));
        }
        let others = [
            self.claims.next_deadline(),
            self.pipeline.hold_until(),
            self.term.lanes.gathering.until(),
            self.operations.next_look(),
            self.replanning.next_look(),
            self.maintenance.next_index_step(),
        ];
        for at in others {
            look(at.unwrap_or(now + BEAT));
        }
        wake.max(now)
    }

    /// How long until the stamps reach `at`; at least a millisecond, since clocks are cut to whole ones.
    fn until(&self, at: Timestamp) -> std::time::Duration {
        at.since(self.term.now).max(Millis(1)).to_duration()
    }

    /// Everything that waits is told that the term is over.
    fn leave(&mut self, ended: &Ended) {
        let not_leader = match ended {
            Ended::Stopping => Unavailable::Stopping,
            Ended::Deposed | Ended::Unfit(_) => self.term.shared.not_leader(),
        };
        for proposal in self.pipeline.abandon() {
            self.fail_entry(proposal.entry, &Unavailable::Unknown);
        }
        let queued: Vec<_> = self.term.lanes.drain().collect();
        self.fail_entry(queued, &not_leader);
        self.claims.reject_claims(&not_leader);
        self.scheduler.reject_waiting(&not_leader);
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
        let board = &self.term.shared.board;
        board.set(LeaderMetric::Queued, self.term.lanes.len());
        board.set(LeaderMetric::InFlight, self.pipeline.in_flight());
        self.scheduler.set_timer_gauges(&self.term);
        self.leases.set_lease_gauge(&self.term);
        self.claims.set_queue_gauges(&self.term);
    }
}

fn elapsed_since(at: Instant) -> Millis {
    at.elapsed().into()
}
