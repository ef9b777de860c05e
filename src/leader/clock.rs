//! Produces the leader's timestamps (`proposed_at` and `received_at`). Replicated time can never go back, so this
//! module protects it from a wall clock that is wrong or jumps.
//!
//! Invariants:
//! 1. Timestamps never decrease while a node leads, and never fall below replicated time.
//! 2. A new leader checks its wall clock against *trusted time*: the last applied entry's timestamp plus the monotonic
//!    time since then. A later jump of the wall clock ends the leadership, and timestamps ignore the jump until then.
//! 3. Without confirmation ([`LogTimeClock::check_wall_clock`]), timestamps are never further ahead of trusted time
//!    than [`ClockLimits`] allows.
//!
//! The table in docs/concepts/clocks.md says who may lead, and which clock is used. `tests` has a case for each row.
//! Trusted time is stored as one instant, `zero`: its value when the monotonic clock was at zero.

mod offset;

use std::sync::Arc;

use punctual_base::canary::planted;
use punctual_base::time::{Clock, Millis, Timestamp};

/// Minimum interval between two leadership handovers caused by this node's clock.
const HANDOVER_INTERVAL: Millis = Millis::minutes(1);
/// How long a newly started node waits for the other nodes' clock readings.
const PEER_CLOCK_WAIT: Millis = Millis::secs(3);
/// Time after boot by which the machine's clock is assumed to be synchronised.
pub const BOOT_SYNC_TIME: Millis = Millis::minutes(2);
/// How often the reference time, against which the wall clock is checked, adopts small wall clock changes. Otherwise,
/// years of drift would look like a jump.
const FOLLOW_EVERY: Millis = Millis::days(1);
/// The reference time for checking the wall clock is saved again when it differs from the saved value by more than
/// this.
const SAVE_THRESHOLD: Millis = Millis::secs(1);

/// The result of comparing this node's clock with those of the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockAgreement {
    /// There are no other voters.
    Alone,
    /// A majority of the cluster's clocks lies within `max_clock_skew` of ours.
    Agree,
    /// A majority of the cluster's clocks differ from ours by more than `max_clock_skew`.
    Disagree,
    /// Too few nodes have responded recently, or their clocks contradict each other.
    Unknown,
}

/// Compares this node's clock with readings from the other nodes.
pub trait PeerClocks: Send + Sync + 'static {
    /// Compares `wall` with the other nodes' clock readings of the last few seconds. Must not block.
    fn compare(&self, wall: Timestamp) -> ClockAgreement;
}

/// Persists trusted time, the reference against which the wall clock is checked, across process restarts. The `node`
/// crate stores it in the data directory.
pub trait TrustedTimeStore: Send + Sync + 'static {
    /// Returns the saved reference time for checking the wall clock, or `None` if none was saved since the machine
    /// booted.
    fn zero(&self) -> Option<Timestamp>;

    /// Saves the reference time for checking the wall clock. Blocks on the disk.
    fn save(&self, zero: Timestamp);
}

/// Saves nothing, so every process start looks like a reboot.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoopTrustedTimeStore;

impl TrustedTimeStore for NoopTrustedTimeStore {
    fn save(&self, _: Timestamp) {}

    fn zero(&self) -> Option<Timestamp> {
        None
    }
}

/// How far a wall clock may be off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockLimits {
    /// `max_clock_skew`: the maximum difference from other nodes' clocks, and the largest jump of the wall clock that a
    /// leader tolerates.
    pub skew: Millis,
    /// `max_clock_leap`: how far the wall clock may differ, without confirmation, from the time expected from the log
    /// and the monotonic clock.
    pub leap: Millis,
}

/// The decision that a newly elected node makes after checking its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadershipDecision {
    /// Become the leader.
    Leads,
    /// Check again shortly, because the other nodes' clocks are not known yet.
    Waits,
    /// Hand leadership to another node, whose clock may be better.
    HandsOver,
}

/// The status of the leader's clock, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockState {
    /// Whether cluster time follows the wall clock. If not, it follows the monotonic clock until the wall clock is
    /// confirmed.
    pub accepted: bool,
    /// How far the wall clock is ahead of cluster time. Negative if it is behind.
    pub ahead_ms: i64,
}

#[derive(Clone, Copy, Debug)]
enum TimeSource {
    /// The node is not leading, so its timestamps have no effect.
    Idle,
    /// Timestamps follow the wall clock. `zero` is its value at monotonic zero, measured when leadership began. While
    /// the wall clock is behind, timestamps advance at half speed; `behind` holds the timestamp and monotonic time when
    /// that began.
    Wall {
        zero: Timestamp,
        behind: Option<(Timestamp, Millis)>,
    },
    /// Timestamps follow the monotonic clock.
    Monotonic { from: Timestamp, since: Millis },
}

pub struct LogTimeClock {
    clock: Arc<dyn Clock>,
    peers: Arc<dyn PeerClocks>,
    limits: ClockLimits,
    begun: Millis,
    /// The reference against which the wall clock is checked ("trusted time"), as its value when the monotonic clock
    /// was at zero. `None` if not yet known.
    zero: Option<Timestamp>,
    /// The reference time (`zero`) that was last handed out to be saved to disk.
    kept: Option<Timestamp>,
    /// Monotonic time at which the reference time (`zero`) was last adjusted to the wall clock.
    followed: Millis,
    /// Whether the machine has rebooted since the reference time (`zero`) was saved, and the wall clock has not been
    /// accepted since.
    is_new_boot: bool,
    /// The wall clock reading that an operator confirmed, minus the monotonic clock's reading at that moment.
    confirmed: Option<Timestamp>,
    last_handover: Option<Millis>,
    /// The most recently observed replicated time.
    seen: Option<Timestamp>,
    source: TimeSource,
    last: Timestamp,
    /// Size of the last confirmed clock jump, in milliseconds.
    leap: Option<i64>,
    calendar: offset::CalendarOffset,
}

impl LogTimeClock {
    /// Creates the clock of a node that is not leading yet. `kept` is the reference time for checking the wall clock,
    /// as saved by an earlier process.
    #[must_use]
    pub fn new(
        clock: Arc<dyn Clock>,
        peers: Arc<dyn PeerClocks>,
        kept: Option<Timestamp>,
        bounds: ClockLimits,
    ) -> Self {
        let begun = clock.monotonic();
        Self {
            clock,
            peers,
            limits: bounds,
            begun,
            zero: kept,
            kept,
            followed: begun,
            is_new_boot: kept.is_none(),
            confirmed: None,
            last_handover: None,
            seen: None,
            source: TimeSource::Idle,
            last: Timestamp::MIN,
            leap: None,
            calendar: offset::CalendarOffset::default(),
        }
    }

    /// Updates this node's reference time from the log's latest timestamp and the other nodes' clocks. Followers call
    /// this regularly, so that they can check their wall clock if they are elected.
    pub fn observe(&mut self, replicated: Timestamp) {
        let (wall, now) = (self.wall(), self.clock.monotonic());
        if self.peers.compare(self.calendar_time(wall)) == ClockAgreement::Agree {
            self.trust(wall.minus(now), now);
        }
        // The first log entry seen after startup has an unknown age, so prefer the reference time saved on disk.
        let is_news = match self.seen.replace(replicated) {
            Some(seen) => replicated > seen,
            None => self.zero.is_none(),
        };
        if is_news && has_begun(replicated) {
            let zero = replicated.minus(now);
            self.zero = Some(self.zero.map_or(zero, |known| known.max(zero)));
            self.note_entry(zero, wall.minus(now));
        }
        self.last = self.last.max(replicated);
    }

    /// Checks the wall clock after an election, and decides whether to lead. Timestamps continue from `replicated`.
    pub fn become_leader(&mut self, replicated: Timestamp) -> LeadershipDecision {
        if self.calendar.steady.is_none() {
            // A manual (development) clock starts at the log's last timestamp.
            self.clock.move_to(self.calendar_time(replicated));
        }
        if !has_begun(replicated) {
            // Nobody has used the cluster: there is nothing to compare with, and nothing to lose.
            self.zero = None;
        }
        self.observe(replicated);
        let (wall, now) = (self.wall(), self.clock.monotonic());
        let (mut accepted, verdict) = self.check_wall_clock(wall, now);
        if !accepted {
            let is_young = elapsed(now, self.begun) < PEER_CLOCK_WAIT;
            if verdict == ClockAgreement::Unknown && is_young {
                return LeadershipDecision::Waits;
            }
            if verdict != ClockAgreement::Alone && self.may_hand_over(now) {
                self.last_handover = Some(now);
                return LeadershipDecision::HandsOver;
            }
            if self.zero.is_none() {
                self.calendar.assumed = Some(now);
                self.trust(wall.minus(now), now);
                accepted = verdict != ClockAgreement::Disagree;
            }
        }
        self.last = replicated;
        self.source = match accepted {
            true => TimeSource::Wall {
                zero: wall.minus(now),
                behind: (wall < replicated).then_some((replicated, now)),
            },
            false => TimeSource::Monotonic {
                from: self.trusted(now).max(replicated),
                since: now,
            },
        };
        LeadershipDecision::Leads
    }

    /// Ensures that no later timestamp is below replicated time.
    pub fn raise(&mut self, replicated: Timestamp) {
        self.clock.move_to(self.calendar_time(replicated));
        if replicated <= self.timestamp() {
            return;
        }
        self.last = replicated;
        if matches!(self.source, TimeSource::Monotonic { .. }) {
            self.source = TimeSource::Monotonic {
                from: replicated,
                since: self.clock.monotonic(),
            };
        }
    }

    /// Returns the size in milliseconds of a clock jump that was accepted since the last call.
    pub fn take_leap(&mut self) -> Option<i64> {
        self.leap.take()
    }

    pub fn end_leadership(&mut self) {
        self.source = TimeSource::Idle;
        // This node's own timestamps must not count as evidence about its clock.
        self.seen = Some(self.last);
    }

    /// Whether leadership must end, because the wall clock has jumped or its check now gives a different result.
    pub fn is_outdated(&mut self) -> bool {
        let (wall, now) = (self.wall(), self.clock.monotonic());
        let (accepted, verdict) = self.check_wall_clock(wall, now);
        match self.source {
            TimeSource::Idle => false,
            TimeSource::Wall { zero, .. } => {
                !accepted || !is_near(zero, wall.minus(now), self.limits.skew)
            }
            TimeSource::Monotonic { .. } => {
                accepted || (verdict == ClockAgreement::Disagree && self.may_hand_over(now))
            }
        }
    }

    /// Checks whether timestamps may follow the wall clock. A confirmation also moves the reference for future checks
    /// to the wall clock. It can come from a majority of the cluster's clocks, from an operator, or, on a single node,
    /// from a reboot once the clock has had time to synchronise.
    fn check_wall_clock(&mut self, wall: Timestamp, now: Millis) -> (bool, ClockAgreement) {
        let zero = wall.minus(now);
        let verdict = self.peers.compare(self.calendar_time(wall));
        let is_told = self
            .confirmed
            .is_some_and(|told| is_near(told, self.calendar_time(zero), self.limits.skew));
        // Downtime can explain a clock that is ahead of the expected time, but not one that is behind.
        let has_settled = verdict == ClockAgreement::Alone
            && self.is_new_boot
            && now >= BOOT_SYNC_TIME
            && self.zero.is_some_and(|known| known < zero);
        if has_settled {
            self.calendar.assumed = Some(now);
        }
        let has_word = is_told
            || has_settled
            || (verdict == ClockAgreement::Alone && self.is_initial_sync(zero, now))
            || verdict == ClockAgreement::Agree
            || planted("unconfirmed_clock_leads");
        let is_expected = verdict != ClockAgreement::Disagree
            && self
                .zero
                .is_some_and(|known| is_near(known, zero, self.limits.leap));
        if has_word
            && let Some(known) = self.zero
            && !is_near(known, zero, self.limits.leap)
        {
            self.leap = Some(zero.millis().saturating_sub(known.millis()));
        }
        if has_word || (is_expected && elapsed(now, self.followed) >= FOLLOW_EVERY) {
            self.trust(zero, now);
        }
        let accepted = has_word || is_expected;
        self.is_new_boot &= !accepted;
        (accepted, verdict)
    }

    fn trust(&mut self, zero: Timestamp, now: Millis) {
        self.zero = Some(zero);
        self.followed = now;
    }

    fn trusted(&self, now: Millis) -> Timestamp {
        self.zero.map_or(Timestamp::MIN, |zero| zero.plus(now))
    }

    fn may_hand_over(&self, now: Millis) -> bool {
        self.last_handover
            .is_none_or(|at| elapsed(now, at) >= HANDOVER_INTERVAL)
    }

    /// Records that an operator confirmed the wall clock's current value.
    pub fn accept(&mut self) {
        self.confirmed = Some(self.clock.wall().minus(self.clock.monotonic()));
    }

    /// Returns the reference time for checking the wall clock, if it has changed enough to be saved again.
    pub fn take_unsaved(&mut self) -> Option<Timestamp> {
        let zero = self.zero?;
        if self
            .kept
            .is_some_and(|kept| is_near(kept, zero, SAVE_THRESHOLD))
        {
            return None;
        }
        self.kept = Some(zero);
        self.kept
    }

    /// Returns which clock cluster time follows, and how far the wall clock differs from cluster time.
    pub fn state(&mut self) -> ClockState {
        let now = self.timestamp();
        ClockState {
            accepted: !matches!(self.source, TimeSource::Monotonic { .. }),
            ahead_ms: self.wall().millis().saturating_sub(now.millis()),
        }
    }

    /// The current time for the purpose of deleting history. It exceeds the time expected from the monotonic clock by
    /// at most `max_clock_leap`, even if replicated time has jumped further.
    pub fn retained_until(&mut self) -> Timestamp {
        let now = self.clock.monotonic();
        let bound = self.trusted(now).plus(self.limits.leap);
        self.timestamp().min(bound)
    }

    /// Returns the next timestamp.
    pub fn timestamp(&mut self) -> Timestamp {
        let (wall, now) = (self.wall(), self.clock.monotonic());
        let last = self.last;
        let at = match &mut self.source {
            TimeSource::Idle => return wall.max(last),
            TimeSource::Monotonic { from, since } => from.plus(elapsed(now, *since)),
            TimeSource::Wall { zero, behind } => {
                let is_steady = is_near(*zero, wall.minus(now), self.limits.skew)
                    || planted("expiry_by_wall_clock");
                let wall = if is_steady { wall } else { zero.plus(now) };
                follow(wall, now, last, behind)
            }
        };
        self.last = last.max(at);
        self.last
    }
}

/// Whether replicated time has started. It starts with the first client command rather than at startup, because a
/// machine may boot with a wrong clock and correct it seconds later.
#[must_use]
pub fn has_begun(replicated: Timestamp) -> bool {
    replicated > Timestamp::EPOCH
}

/// How far replicated time is behind `wall`.
#[must_use]
pub fn age(replicated: Timestamp, wall: Timestamp) -> Millis {
    match has_begun(replicated) {
        true => wall.since(replicated),
        false => Millis::ZERO,
    }
}

/// Returns the timestamp after `last`. This is the wall clock's time, unless the wall clock is behind: then timestamps
/// advance at half speed until it catches up.
fn follow(
    wall: Timestamp,
    now: Millis,
    last: Timestamp,
    behind: &mut Option<(Timestamp, Millis)>,
) -> Timestamp {
    let Some((from, since)) = *behind else {
        if wall < last {
            *behind = Some((last, now));
        }
        return wall;
    };
    let half = from.plus(Millis(elapsed(now, since).0 / 2));
    if wall >= half {
        *behind = None;
    }
    wall.max(half)
}

fn is_near(a: Timestamp, b: Timestamp, bound: Millis) -> bool {
    a.millis().abs_diff(b.millis()) <= bound.0
}

fn elapsed(now: Millis, since: Millis) -> Millis {
    Millis(now.0.saturating_sub(since.0))
}

#[cfg(test)]
mod tests;
