//! The offset between the stamps and the wall clock.
//!
//! Purpose: a wall clock that was set, and is believed, moves the offset; stamps go on at their speed. Callers: the stamp clock,
//! which reads the wall clock only through [`StampClock::wall`]; the office as it begins.
//! Invariant: a gap that this process has not measured itself is an outage, not a correction: stamps leap over it.

use super::{PeerVerdict, Rate, StampClock, elapsed, has_begun, is_near};
use punctual_base::time::{Millis, Timestamp};

/// So long after a node alone had to take its clock's word, the time service may still set it back.
const FIRST_SETTING: Millis = Millis::minutes(10);
/// By how much: more than any time zone that a hardware clock may be in.
const FIRST_SETTING_MAX: Millis = Millis::days(1);
/// Whatever the bounds are: a follower knows the log's time only to a second or two, and a correction plans every schedule anew.
const CORRECTION_MIN: Millis = Millis::secs(5);

#[derive(Debug, Default)]
pub(super) struct Calendar {
    /// Log time minus calendar time.
    offset: i64,
    /// Log time at monotonic zero, as of when this process last saw log and wall clock agree.
    pub(super) steady: Option<Timestamp>,
    /// When the wall clock was believed because there was nothing to compare it with.
    pub(super) assumed: Option<Millis>,
}

impl StampClock {
    /// The wall clock as log time.
    pub(super) fn wall(&self) -> Timestamp {
        self.clock.wall().shifted(self.calendar.offset)
    }

    pub(super) fn shown(&self, at: Timestamp) -> Timestamp {
        at.shifted(-self.calendar.offset)
    }

    /// Takes the offset of the replicated state; out of office only.
    pub fn set_offset(&mut self, offset: i64) {
        if std::mem::replace(&mut self.calendar.offset, offset) != offset {
            // The others' clocks may have moved trusted time before the correction came.
            self.zero = self.calendar.steady.or(self.zero);
        }
    }

    fn correction_min(&self) -> Millis {
        CORRECTION_MIN.max(Millis(self.bounds.skew.0.saturating_mul(2)))
    }

    /// A new entry and the wall clock, each as its time at monotonic zero.
    pub(super) fn note_entry(&mut self, entry: Timestamp, wall: Timestamp) {
        let (steady, leap) = (self.calendar.steady, self.correction_min());
        self.calendar.steady = match is_near(entry, wall, leap) {
            true => Some(wall),
            false => steady.filter(|steady| entry <= steady.plus(leap)),
        };
    }

    pub(super) fn is_first_setting(&self, zero: Timestamp, now: Millis) -> bool {
        let back = self.zero.map_or(Millis::ZERO, |known| known.since(zero));
        (self.bounds.leap..=FIRST_SETTING_MAX).contains(&back)
            && self
                .calendar
                .assumed
                .is_some_and(|at| elapsed(now, at) < FIRST_SETTING)
    }

    /// After [`StampClock::take_office`] and before the first stamp: the offset that this office has to log, if it is a new one.
    /// `is_read`: every member reads that command.
    pub fn correct(&mut self, replicated: Timestamp, is_read: bool) -> Option<i64> {
        let Rate::Wall { zero, .. } = self.rate else {
            return None;
        };
        let now = self.clock.monotonic();
        let steady = self.calendar.steady.replace(zero);
        let going = steady.unwrap_or(zero).max(replicated.minus(now));
        let least = self.correction_min();
        let unconfirmed = match self.peers.judge(self.clock.wall()) {
            PeerVerdict::Agree => least,
            _ => self.bounds.leap.max(least),
        };
        let is_leap = !is_near(going, zero, unconfirmed);
        if !((is_leap || going.since(zero) > least) && is_read && has_begun(replicated)) {
            return None;
        }
        self.calendar.offset += going.millis() - zero.millis();
        self.calendar.steady = Some(going);
        // A smaller one needed nobody's word, so steps back and forth must not add up.
        if is_leap {
            self.trust(going, now);
        }
        self.rate = Rate::Wall {
            zero: going,
            behind: None,
        };
        Some(self.calendar.offset)
    }
}
