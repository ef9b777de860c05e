//! Leases that this worker holds, and until when.
//!
//! Callers: `worker::{run, renew, attempt}`, and handlers through [`super::Work`].
//! Invariants:
//! 1. All instants are monotonic. A lease's deadline counts from when the request was **sent**, so that it is over here
//!    before it is over there, and only an accepted renewal moves it.
//! 2. A claim may wait long before it is answered, and when in that time the lease began is not known here: such a
//!    lease is unconfirmed, and a renewal has to be accepted before its handler starts.
//! 3. The attempt's time limit counts from when an answer was **received**: a person chose it for the work, and neither
//!    the wait for work nor a tenth in reserve may shorten it. It is no promise to others: the server ends the attempt
//!    by its own clock, and this side follows by the shortest way that an answer has taken so far.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::health::Health;
use super::log::Buffer;
use punctual_wire::{Instant as ServerTime, Json, Lease, LeaseAdded, LeaseRef, RenewItem};

/// How long new progress waits for more, so that a job sends at most two renewals a second.
const PROGRESS_DELAY: Duration = Duration::from_millis(500);
/// Longest time for which a report waits for the job's last progress.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(5);
/// Enough for the other jobs of the same claim to start.
const LAST_ATTEMPT_WAIT: Duration = Duration::from_millis(10);

/// Why a handler should stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Somebody asked for a cancel. Success still counts; anything else ends as cancelled.
    CancelRequested,
    /// The lease is over on the server, for this reason; a report would change nothing.
    LeaseLost(String),
    /// The lease could not be renewed and is about to end.
    LeaseEnding,
    /// The attempt's time is up.
    TimedOut,
    /// The worker is being stopped.
    Shutdown,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CancelRequested => f.write_str("a cancel was requested"),
            Self::LeaseLost(reason) => write!(f, "the lease was lost ({reason})"),
            Self::LeaseEnding => {
                f.write_str("the lease could not be renewed and was about to expire")
            }
            Self::TimedOut => f.write_str("the attempt reached its time limit"),
            Self::Shutdown => f.write_str("the worker was stopped"),
        }
    }
}

/// Where a held lease stands on this side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Its handler runs.
    Running,
    /// Its handler ended; a report waits to be sent.
    Ended,
    /// The report is under way.
    Reporting,
}

#[derive(Clone, Debug)]
struct State {
    phase: Phase,
    lease: Duration,
    deadline: Instant,
    renew_at: Instant,
    /// Until then, at most, the server may have it as live; `None`: confirmed.
    unconfirmed_until: Option<Instant>,
    stop: Option<Stop>,
    hard_stop_at: Option<Instant>,
    /// When the attempt's time limit is reached, at the latest.
    time_up: Option<Instant>,
    /// Progress that waits for a renewal.
    progress: Option<Json>,
    /// Whether a renewal with progress is under way.
    is_sending_progress: bool,
}

impl State {
    /// Brings the next renewal forward if there is progress to send.
    fn schedule_progress(&mut self) {
        if self.progress.is_some() {
            // A job that has ended sets no more.
            let delay = if self.phase == Phase::Running {
                PROGRESS_DELAY
            } else {
                Duration::ZERO
            };
            self.renew_at = self.renew_at.min(Instant::now() + delay);
        }
    }
}

/// One lease.
pub(super) struct Held {
    lease: Lease,
    pub(super) added: LeaseAdded,
    pub(super) table: Weak<Table>,
    /// Its claim asked for start confirmation: until it is renewed, losing it costs no attempt.
    pub(super) needs_confirmation: bool,
    reference: LeaseRef,
    stop_grace: Duration,
    /// Most time between the notice and the end that a time limit makes.
    limit_notice: Duration,
    state: watch::Sender<State>,
    log: Mutex<Buffer>,
}

impl Held {
    /// From a claim's answer; `sent` is when the claim was sent.
    pub(super) fn new(
        lease: Lease,
        sent: Instant,
        server_time: Option<ServerTime>,
        stop_grace: Duration,
    ) -> Self {
        let left = Duration::from_millis(lease.expires_in_ms);
        let limit = limit_left(&lease, server_time);
        // What ends first is told, and a time limit may be that: then the lease itself lasts longer.
        let length = match limit {
            Some(limit) if limit <= left => length_of(&lease),
            _ => left,
        };
        let received = Instant::now();
        let late = received.duration_since(sent) > left / 3;
        let state = State {
            phase: Phase::Running,
            unconfirmed_until: late.then(|| received + left),
            lease: length,
            deadline: deadline(sent, length),
            renew_at: if late { received } else { sent + length / 3 },
            stop: None,
            hard_stop_at: None,
            time_up: limit.map(|limit| received + limit),
            progress: None,
            is_sending_progress: false,
        };
        Self {
            reference: lease.reference(),
            lease,
            added: LeaseAdded::default(),
            table: Weak::new(),
            needs_confirmation: false,
            stop_grace,
            // A tenth: most of the time is for the work.
            limit_notice: limit.unwrap_or_default() / 10,
            state: watch::Sender::new(state),
            log: Mutex::default(),
        }
    }

    pub(super) const fn lease(&self) -> &Lease {
        &self.lease
    }

    pub(super) const fn reference(&self) -> &LeaseRef {
        &self.reference
    }

    pub(super) fn log(&self) -> MutexGuard<'_, Buffer> {
        self.log.lock()
    }

    pub(super) fn set_progress(&self, progress: Json) {
        let is_first = self.state.send_if_modified(|s| {
            let is_first = s.progress.replace(progress).is_none();
            if is_first {
                s.schedule_progress();
            }
            is_first
        });
        if is_first {
            self.wake_renewals();
        }
    }

    /// For a job that has ended: sends its last progress, because the server stores progress only from renewals. It gives up
    /// in time for the report, which matters more.
    pub(super) async fn flush_progress(&self) {
        let is_settled = |s: &State| {
            (s.progress.is_none() && !s.is_sending_progress)
                || matches!(s.stop, Some(Stop::LeaseLost(_)))
        };
        let end = match &*self.state.borrow() {
            s if is_settled(s) => return,
            s => s.time_up.map_or(s.deadline, |at| at.min(s.deadline)),
        };
        self.state.send_modify(|s| {
            s.phase = Phase::Ended;
            s.schedule_progress();
        });
        self.wake_renewals();
        let wait = (end.saturating_duration_since(Instant::now()) / 2).min(PROGRESS_WAIT_MAX);
        let mut watch = self.state.subscribe();
        if tokio::time::timeout(wait, watch.wait_for(is_settled))
            .await
            .is_err()
        {
            tracing::warn!(
                execution = self.reference.execution_id,
                "a job's last progress could not be sent before its outcome"
            );
        }
    }

    /// Makes the handler wait for an accepted renewal, which tells the server that the job has started.
    pub(super) fn require_confirmation(&self) {
        self.state.send_modify(|s| {
            s.unconfirmed_until.get_or_insert(s.deadline);
            s.renew_at = Instant::now();
        });
        self.wake_renewals();
    }

    fn wake_renewals(&self) {
        if let Some(table) = self.table.upgrade() {
            table.wake();
        }
    }

    /// A crash of the worker would make the job a dead letter.
    pub(super) const fn is_last_attempt(&self) -> bool {
        self.lease.attempt == self.lease.max_attempts
    }

    /// How long the job may be kept waiting after it was given a slot: a tenth of its time limit.
    pub(super) const fn longest_wait(&self) -> Duration {
        match self.lease.deadline_at {
            _ if self.is_last_attempt() => LAST_ATTEMPT_WAIT,
            Some(_) => self.limit_notice,
            None => Duration::MAX,
        }
    }

    /// Resolves when the worker drains or is gone.
    pub(super) async fn draining(&self) {
        if let Some(health) = self.table.upgrade().map(|table| Arc::clone(&table.health)) {
            health.draining().await;
        }
    }

    /// Waits while a renewal is due, so that handlers that block one after another leave time for it. `false`: the handler
    /// was told to stop meanwhile.
    pub(super) async fn renewal_tried(&self) -> bool {
        let is_tried = |s: &State| Instant::now() < s.renew_at;
        let mut watch = self.state.subscribe();
        tokio::select! {
            biased;
            _ = watch.wait_for(is_tried) => true,
            _ = self.stopped() => false,
        }
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.state.send_modify(|s| s.phase = phase);
    }

    pub(super) fn deadline(&self) -> Instant {
        self.state.borrow().deadline
    }

    pub(super) fn time_left(&self) -> Duration {
        let (at, _) = Self::hard_stop(&self.state.borrow());
        at.saturating_duration_since(Instant::now())
    }

    /// Tells the handler to stop; it is dropped after the grace unless the reason is a request.
    pub(super) fn stop(&self, why: Stop) {
        let grace = self.grace();
        self.state.send_modify(|s| {
            if why != Stop::CancelRequested {
                let hard = Instant::now() + grace;
                s.hard_stop_at = Some(s.hard_stop_at.map_or(hard, |at| at.min(hard)));
                s.stop = Some(why);
            } else if s.stop.is_none() {
                s.stop = Some(why);
            }
        });
    }

    /// A renewal was accepted: the lease has its whole length again.
    pub(super) fn renewed(&self, sent: Instant, server_time: Option<ServerTime>) {
        let length = length_of(&self.lease);
        let time_up = limit_left(&self.lease, server_time).map(|limit| Instant::now() + limit);
        self.state.send_modify(|s| {
            s.lease = length;
            s.deadline = s.deadline.max(deadline(sent, length));
            s.renew_at = sent + length / 3;
            s.unconfirmed_until = None;
            s.is_sending_progress = false;
            s.schedule_progress();
            // Each answer tells the same end; the one that travelled fastest tells it best.
            s.time_up = s.time_up.into_iter().chain(time_up).min();
        });
    }

    /// A renewal failed: try again in a moment. `unsent` progress goes with it, unless the handler has set a newer value.
    pub(super) fn renewal_failed(&self, pause: Duration, unsent: Option<Json>) {
        self.state.send_modify(|s| {
            s.renew_at = Instant::now() + pause.min(s.lease / 6);
            s.progress = s.progress.take().or(unsent);
            s.is_sending_progress = false;
        });
    }

    /// When to renew next; `None` while there is nothing to renew.
    fn renew_at(&self) -> Option<Instant> {
        let s = self.state.borrow();
        let end = s.unconfirmed_until.unwrap_or(s.deadline);
        let lives = s.phase != Phase::Reporting && s.renew_at < end;
        let lost = matches!(s.stop, Some(Stop::LeaseLost(_)));
        (lives && !lost).then_some(s.renew_at)
    }

    fn renewal(&self) -> (RenewItem, Duration) {
        let mut progress = Json::null();
        let mut lease = Duration::ZERO;
        self.state.send_if_modified(|s| {
            s.is_sending_progress = s.progress.is_some();
            progress = s.progress.take().unwrap_or_default();
            lease = s.lease;
            false
        });
        let item = RenewItem {
            execution_id: self.reference.execution_id.clone(),
            attempt: self.reference.attempt,
            fencing_token: self.reference.fencing_token,
            lease_ms: None,
            progress,
        };
        (item, lease)
    }

    fn grace(&self) -> Duration {
        self.stop_grace.min(self.state.borrow().lease / 5)
    }

    fn hard_stop(s: &State) -> (Instant, Stop) {
        let mut first = (s.deadline, Stop::LeaseEnding);
        if let Some(at) = s.time_up.filter(|at| *at < first.0) {
            first = (at, Stop::TimedOut);
        }
        if let Some(at) = s.hard_stop_at.filter(|at| *at < first.0) {
            first = (at, s.stop.clone().unwrap_or(Stop::Shutdown));
        }
        first
    }

    /// When the handler is told to stop if nothing changes.
    fn soft_stop(&self, s: &State) -> (Instant, Stop) {
        let grace = self.stop_grace.min(s.lease / 5);
        let ending = (
            s.deadline.checked_sub(grace).unwrap_or(s.deadline),
            Stop::LeaseEnding,
        );
        let Some(time_up) = s.time_up else {
            return ending;
        };
        let notice = time_up
            .checked_sub(grace.min(self.limit_notice))
            .unwrap_or(time_up);
        if notice < ending.0 {
            (notice, Stop::TimedOut)
        } else {
            ending
        }
    }

    pub(super) async fn stopped(&self) -> Stop {
        let mut watch = self.state.subscribe();
        loop {
            let (at, why) = {
                let s = watch.borrow_and_update();
                if let Some(stop) = &s.stop {
                    return stop.clone();
                }
                self.soft_stop(&s)
            };
            tokio::select! {
                biased;
                _ = watch.changed() => {}
                () = tokio::time::sleep_until(at) => return why,
            }
        }
    }

    /// Resolves when the lease is known to live (`true`), or will never be (`false`).
    pub(super) async fn confirmed(&self) -> bool {
        let mut watch = self.state.subscribe();
        loop {
            let until = {
                let s = watch.borrow_and_update();
                if s.stop
                    .as_ref()
                    .is_some_and(|stop| *stop != Stop::CancelRequested)
                {
                    return false;
                }
                match s.unconfirmed_until {
                    Some(until) => until,
                    None => return true,
                }
            };
            tokio::select! {
                biased;
                _ = watch.changed() => {}
                () = tokio::time::sleep_until(until) => return false,
            }
        }
    }

    /// Resolves when the handler must be gone.
    pub(super) async fn must_end(&self) -> Stop {
        let mut watch = self.state.subscribe();
        loop {
            let (at, why) = Self::hard_stop(&watch.borrow_and_update());
            tokio::select! {
                biased;
                _ = watch.changed() => {}
                () = tokio::time::sleep_until(at) => return why,
            }
        }
    }
}

/// Nine tenths of what was left, from when the request was sent.
fn deadline(sent: Instant, left: Duration) -> Instant {
    sent + left - left / 10
}

/// How long a lease lasts from its grant or a renewal, unless something else ends the attempt.
const fn length_of(lease: &Lease) -> Duration {
    Duration::from_millis(lease.lease_ms)
}

/// Time until the server ends the attempt because its limit is reached, when the answer was made.
fn limit_left(lease: &Lease, server_time: Option<ServerTime>) -> Option<Duration> {
    let (deadline, now) = lease.deadline_at.zip(server_time)?;
    Some(deadline.0.since(now.0).to_duration())
}

/// All leases held.
#[derive(Default)]
pub(super) struct Table {
    leases: Mutex<BTreeMap<LeaseRef, Arc<Held>>>,
    /// The renewal task looks again.
    changed: Notify,
    /// The task that sends logs looks again.
    pub(super) logged: Arc<Notify>,
    pub(super) health: Arc<Health>,
}

impl Table {
    /// `false` when it is held already.
    pub(super) fn insert(&self, held: Arc<Held>) -> bool {
        let mut leases = self.leases.lock();
        if leases.contains_key(held.reference()) {
            return false;
        }
        leases.insert(held.reference().clone(), held);
        self.changed.notify_one();
        true
    }

    pub(super) fn get(&self, reference: &LeaseRef) -> Option<Arc<Held>> {
        self.leases.lock().get(reference).cloned()
    }

    pub(super) fn remove(&self, reference: &LeaseRef) -> Option<Arc<Held>> {
        self.leases.lock().remove(reference)
    }

    pub(super) fn all(&self) -> Vec<Arc<Held>> {
        self.leases.lock().values().cloned().collect()
    }

    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The renewal task looks again, because a lease has become renewable.
    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    /// The earliest instant at which a lease wants to be renewed.
    pub(super) fn next_renewal(&self) -> Option<Instant> {
        self.leases
            .lock()
            .values()
            .filter_map(|h| h.renew_at())
            .min()
    }

    /// Renewals that are due by `now`, with those that will be within a tenth of their lease; and the shortest lease.
    pub(super) fn due_renewals(&self, now: Instant, max: usize) -> Option<DueRenewals> {
        let mut due = DueRenewals {
            leases: Vec::new(),
            items: Vec::new(),
            shortest: Duration::MAX,
        };
        for held in self.all() {
            let Some(at) = held.renew_at() else { continue };
            let slack = held.state.borrow().lease / 10;
            if at <= now + slack && due.items.len() < max {
                let (item, lease) = held.renewal();
                due.items.push(item);
                due.shortest = due.shortest.min(lease);
                due.leases.push(held);
            }
        }
        (!due.items.is_empty()).then_some(due)
    }
}

/// One call's worth of renewals; `leases` and `items` go together.
pub(super) struct DueRenewals {
    pub(super) leases: Vec<Arc<Held>>,
    pub(super) items: Vec<RenewItem>,
    pub(super) shortest: Duration,
}
