//! The leader's stamps: what `proposed_at` and `received_at` say.
//!
//! Purpose: turn a wall clock that may be wrong, or leap, into replicated time, which cannot be taken back. Callers: the
//! office (judges, and leaves when it has to judge again), the proposer (stamps), workers' calls (`received_at`), `api`.
//! Invariants:
//! 1. Stamps of one office never decrease, and never fall below replicated time.
//! 2. The wall clock is judged when office is taken, against *trusted time*: what the last applied entry said, plus what
//!    passed since on the monotonic clock. A leap inside an office ends the office; until then stamps do not follow it.
//! 3. Without a word ([`StampClock::judge`]) stamps are never further ahead of trusted time than [`ClockBounds`] say.
//!
//! The table of who may lead, and how fast time goes then, is in ARCHITECTURE.md; `tests` hold one case for each row.
//! Trusted time is kept as a single instant, `zero`: what it was when the monotonic clock stood at zero.

mod calendar;

use std::sync::Arc;

use punctual_base::canary::planted;
use punctual_base::time::{Clock, Millis, Timestamp};

/// Pause before a node gives way once more because of its clock.
const GIVE_WAY_EVERY: Millis = Millis::minutes(1);
/// A node that has just started has not heard the others' clocks yet, and waits so long for them.
const EVIDENCE_WAIT: Millis = Millis::secs(3);
/// So long after a machine has started, whatever sets its clock has done so.
pub const SETTLED: Millis = Millis::minutes(2);
/// Trusted time follows small steps of the wall clock so often, or those of years would add up to a leap.
const FOLLOW_EVERY: Millis = Millis::days(1);
/// Trusted time is kept anew when it differs from what was kept by more than this.
const KEEP_STEP: Millis = Millis::secs(1);

/// What the other nodes' clocks say about ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerVerdict {
    /// There are no other voters.
    Alone,
    /// A majority of the cluster's clocks lies within `max_clock_skew` of ours.
    Agree,
    /// A majority lies outside it.
    Disagree,
    /// Too few have answered lately, or they contradict each other.
    Unknown,
}

/// Evidence from the cluster's clocks; `node` implements it over the peer network.
pub trait PeerClocks: Send + Sync + 'static {
    /// Judges this node's wall clock, from measurements of the last seconds. Must not block.
    fn judge(&self, wall: Timestamp) -> PeerVerdict;
}

/// Trusted time over a restart of the process; `node` keeps it in the data directory.
pub trait KeptClock: Send + Sync + 'static {
    /// What was kept since the machine started. `None`: nothing, or the machine has started anew.
    fn zero(&self) -> Option<Timestamp>;

    /// Keeps it. Blocks on the disk.
    fn keep(&self, zero: Timestamp);
}

/// Keeps nothing: each start counts as one of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct NothingKept;

impl KeptClock for NothingKept {
    fn keep(&self, _: Timestamp) {}

    fn zero(&self) -> Option<Timestamp> {
        None
    }
}

/// How far a wall clock may be off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockBounds {
    /// `max_clock_skew`: from the others' clocks, and how far it may step inside an office.
    pub skew: Millis,
    /// `max_clock_leap`: from trusted time without anybody's word.
    pub leap: Millis,
}

/// What a node that was elected does about its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It takes office.
    Leads,
    /// It asks again in a moment: the others' clocks are not known yet.
    Waits,
    /// It hands over to another node, whose clock may be better.
    GivesWay,
}

/// By what time goes, for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockState {
    /// Time follows the wall clock; else the monotonic one, until somebody vouches for the wall clock.
    pub accepted: bool,
    /// How far the wall clock is ahead of the time that counts; negative: behind.
    pub ahead_ms: i64,
}

#[derive(Clone, Copy, Debug)]
enum Rate {
    /// Out of office: stamps decide nothing.
    Idle,
    /// After the wall clock, which showed `zero` at monotonic zero when office was taken. While it is behind the stamps,
    /// these go at half speed: from where, since when.
    Wall {
        zero: Timestamp,
        behind: Option<(Timestamp, Millis)>,
    },
    /// After the monotonic clock.
    Monotonic { from: Timestamp, since: Millis },
}

pub struct StampClock {
    clock: Arc<dyn Clock>,
    peers: Arc<dyn PeerClocks>,
    bounds: ClockBounds,
    begun: Millis,
    /// `None` until anything is known.
    zero: Option<Timestamp>,
    /// The last `zero` that was handed out to be kept.
    kept: Option<Timestamp>,
    /// When `zero` last followed the wall clock.
    followed: Millis,
    /// The machine has started since `zero` was kept, and the wall clock was not accepted yet.
    is_new_boot: bool,
    /// The wall clock at monotonic zero that an operator vouches for.
    told: Option<Timestamp>,
    gave_way: Option<Millis>,
    /// Replicated time when it was looked at last.
    seen: Option<Timestamp>,
    rate: Rate,
    last: Timestamp,
    /// Milliseconds of the last leap that somebody vouched for.
    leap: Option<i64>,
    calendar: calendar::Calendar,
}

impl StampClock {
    /// A clock out of office. `kept`: trusted time of earlier starts.
    #[must_use]
    pub fn new(
        clock: Arc<dyn Clock>,
        peers: Arc<dyn PeerClocks>,
        kept: Option<Timestamp>,
        bounds: ClockBounds,
    ) -> Self {
        let begun = clock.monotonic();
        Self {
            clock,
            peers,
            bounds,
            begun,
            zero: kept,
            kept,
            followed: begun,
            is_new_boot: kept.is_none(),
            told: None,
            gave_way: None,
            seen: None,
            rate: Rate::Idle,
            last: Timestamp::MIN,
            leap: None,
            calendar: calendar::Calendar::default(),
        }
    }

    /// Learns from replicated time and from the other clocks; a follower does so all the time, so that it knows what to
    /// expect of its own wall clock should it ever lead.
    pub fn observe(&mut self, replicated: Timestamp) {
        let (wall, now) = (self.wall(), self.clock.monotonic());
        if self.peers.judge(self.shown(wall)) == PeerVerdict::Agree {
            self.trust(wall.minus(now), now);
        }
        // The first look finds an entry of unknown age, which says less than what was kept.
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

    /// Judges the wall clock for a term of office that goes on from replicated time.
    pub fn take_office(&mut self, replicated: Timestamp) -> Standing {
        if self.calendar.steady.is_none() {
            // A manual clock begins where the log ends.
            self.clock.move_to(self.shown(replicated));
        }
        if !has_begun(replicated) {
            // Nobody has used the cluster: there is nothing to compare with, and nothing to lose.
            self.zero = None;
        }
        self.observe(replicated);
        let (wall, now) = (self.wall(), self.clock.monotonic());
        let (mut accepted, verdict) = self.judge(wall, now);
        if !accepted {
            let is_young = elapsed(now, self.begun) < EVIDENCE_WAIT;
            if verdict == PeerVerdict::Unknown && is_young {
                return Standing::Waits;
            }
            if verdict != PeerVerdict::Alone && self.may_give_way(now) {
                self.gave_way = Some(now);
                return Standing::GivesWay;
            }
            if self.zero.is_none() {
                self.calendar.assumed = Some(now);
                self.trust(wall.minus(now), now);
                accepted = verdict != PeerVerdict::Disagree;
            }
        }
        self.last = replicated;
        self.rate = match accepted {
            true => Rate::Wall {
                zero: wall.minus(now),
                behind: (wall < replicated).then_some((replicated, now)),
            },
            false => Rate::Monotonic {
                from: self.trusted(now).max(replicated),
                since: now,
            },
        };
        Standing::Leads
    }

    /// Makes sure that no later stamp is below replicated time.
    pub fn raise(&mut self, replicated: Timestamp) {
        self.clock.move_to(self.shown(replicated));
        if replicated <= self.stamp() {
            return;
        }
        self.last = replicated;
        if matches!(self.rate, Rate::Monotonic { .. }) {
            self.rate = Rate::Monotonic {
                from: replicated,
                since: self.clock.monotonic(),
            };
        }
    }

    /// Milliseconds of a leap that was accepted since the last call.
    pub fn take_leap(&mut self) -> Option<i64> {
        self.leap.take()
    }

    /// Ends the term of office.
    pub fn leave_office(&mut self) {
        self.rate = Rate::Idle;
        // What this node stamped itself tells it nothing new.
        self.seen = Some(self.last);
    }

    /// Whether the office has to end, because the wall clock would be judged otherwise now, or has leapt.
    pub fn is_outdated(&mut self) -> bool {
        let (wall, now) = (self.wall(), self.clock.monotonic());
        let (accepted, verdict) = self.judge(wall, now);
        match self.rate {
            Rate::Idle => false,
            Rate::Wall { zero, .. } => {
                !accepted || !is_near(zero, wall.minus(now), self.bounds.skew)
            }
            Rate::Monotonic { .. } => {
                accepted || (verdict == PeerVerdict::Disagree && self.may_give_way(now))
            }
        }
    }

    /// Whether stamps may follow the wall clock. Whoever vouches for it moves trusted time to it: a majority of the
    /// cluster's clocks; an operator; and for a node without others the start of the machine, once its clock had time to
    /// be set.
    fn judge(&mut self, wall: Timestamp, now: Millis) -> (bool, PeerVerdict) {
        let zero = wall.minus(now);
        let verdict = self.peers.judge(self.shown(wall));
        let is_told = self
            .told
            .is_some_and(|told| is_near(told, self.shown(zero), self.bounds.skew));
        // That the machine was off explains why its clock is ahead of what is known, not why it is behind.
        let has_settled = verdict == PeerVerdict::Alone
            && self.is_new_boot
            && now >= SETTLED
            && self.zero.is_some_and(|known| known < zero);
        if has_settled {
            self.calendar.assumed = Some(now);
        }
        let has_word = is_told
            || has_settled
            || (verdict == PeerVerdict::Alone && self.is_first_setting(zero, now))
            || verdict == PeerVerdict::Agree
            || planted("unconfirmed_clock_leads");
        let is_expected = verdict != PeerVerdict::Disagree
            && self
                .zero
                .is_some_and(|known| is_near(known, zero, self.bounds.leap));
        if has_word
            && let Some(known) = self.zero
            && !is_near(known, zero, self.bounds.leap)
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

    fn may_give_way(&self, now: Millis) -> bool {
        self.gave_way
            .is_none_or(|at| elapsed(now, at) >= GIVE_WAY_EVERY)
    }

    /// An operator vouches for the wall clock as it is now.
    pub fn accept(&mut self) {
        self.told = Some(self.clock.wall().minus(self.clock.monotonic()));
    }

    /// Trusted time, if it should be kept for the next start.
    pub fn to_keep(&mut self) -> Option<Timestamp> {
        let zero = self.zero?;
        if self.kept.is_some_and(|kept| is_near(kept, zero, KEEP_STEP)) {
            return None;
        }
        self.kept = Some(zero);
        self.kept
    }

    /// By what time goes, and how far the wall clock is from it.
    pub fn state(&mut self) -> ClockState {
        let now = self.stamp();
        ClockState {
            accepted: !matches!(self.rate, Rate::Monotonic { .. }),
            ahead_ms: self.wall().millis().saturating_sub(now.millis()),
        }
    }

    /// Up to when history may be removed: never beyond what is trusted by more than the bound, even if replicated time
    /// was led further once.
    pub fn retained_until(&mut self) -> Timestamp {
        let now = self.clock.monotonic();
        let bound = self.trusted(now).plus(self.bounds.leap);
        self.stamp().min(bound)
    }

    /// The next stamp.
    pub fn stamp(&mut self) -> Timestamp {
        let (wall, now) = (self.wall(), self.clock.monotonic());
        let last = self.last;
        let at = match &mut self.rate {
            Rate::Idle => return wall.max(last),
            Rate::Monotonic { from, since } => from.plus(elapsed(now, *since)),
            Rate::Wall { zero, behind } => {
                let is_steady = is_near(*zero, wall.minus(now), self.bounds.skew)
                    || planted("expiry_by_wall_clock");
                let wall = if is_steady { wall } else { zero.plus(now) };
                follow(wall, now, last, behind)
            }
        };
        self.last = last.max(at);
        self.last
    }
}

/// Whether the cluster's time has begun. It does with the first command of a caller, not with the first start: a machine may
/// begin with a wrong clock and set it seconds later.
#[must_use]
pub fn has_begun(replicated: Timestamp) -> bool {
    replicated > Timestamp::EPOCH
}

/// How old replicated time is at `wall`.
#[must_use]
pub fn age(replicated: Timestamp, wall: Timestamp) -> Millis {
    match has_begun(replicated) {
        true => wall.since(replicated),
        false => Millis::ZERO,
    }
}

/// The stamp after `last`: the wall clock's time, or at half speed until that is met.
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
