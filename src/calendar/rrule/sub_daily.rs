//! Searches recurrences whose period is shorter than a day. Step `n` is the period that starts at second `n * unit`.
//!
//! A day's matching times depend only on the time of its first step. Searches cache results by that time, so the cost
//! of a rarely matching rule is the number of days plus the steps per day, not their product.

use std::collections::{BTreeMap, BTreeSet};

use super::{END_DAY, Rrule, successors};
use crate::excluded_days::{DayExclusions, NONE};
use crate::local_time::DAY;

/// If a recurrence repeats at most this many times a day, checking each repetition is faster than caching the day's
/// result.
const FEW_STEPS: i64 = 8;

impl Rrule {
    /// The number of the first hour, minute or second that `INTERVAL` selects and that ends after the local time
    /// `label`.
    fn step_from(&self, label: i64) -> i64 {
        let before = self.step_upto(label.max(self.start));
        match before < label.div_euclid(self.freq.unit()) {
            true => before + self.interval,
            false => before,
        }
    }

    /// The number of the last hour, minute or second that `INTERVAL` selects and that starts at or before the local
    /// time `label`.
    fn step_upto(&self, label: i64) -> i64 {
        let unit = self.freq.unit();
        let origin = self.start.div_euclid(unit);
        origin + (label.div_euclid(unit) - origin).div_euclid(self.interval) * self.interval
    }

    /// The cache key shared by days with the same matching times; `None` if caching is not worthwhile. `label` is a
    /// local time in the day's first or last period that `INTERVAL` selects.
    fn phase(&self, label: i64) -> Option<i64> {
        (self.interval * self.freq.unit() * FEW_STEPS < DAY).then_some(label.rem_euclid(DAY))
    }

    /// The first second at or after `from` that lies in a period that `INTERVAL` selects, on a day when the rule fires.
    fn start_from(&self, mut from: i64, excluded: &DayExclusions) -> Option<i64> {
        loop {
            from = from.max(self.step_from(from) * self.freq.unit());
            let today = from.div_euclid(DAY);
            let end = END_DAY.min(self.last.div_euclid(DAY) + 1);
            match (today..end).find(|day| self.fires_on(*day, excluded))? {
                day if day == today => return Some(from),
                day => from = day * DAY,
            }
        }
    }

    /// The last second at or before `from` that lies in a period that `INTERVAL` selects, on a day when the rule fires.
    fn end_upto(&self, mut from: i64, excluded: &DayExclusions) -> Option<i64> {
        loop {
            from = from.min((self.step_upto(from) + 1) * self.freq.unit() - 1);
            let today = from.div_euclid(DAY);
            let mut days = (self.start.div_euclid(DAY)..=today).rev();
            match days.find(|day| self.fires_on(*day, excluded))? {
                day if day == today => return Some(from),
                day => from = (day + 1) * DAY - 1,
            }
        }
    }

    /// The first matching local time on `day` at or after `from`.
    fn next_on(&self, day: i64, from: i64) -> Option<i64> {
        let unit = self.freq.unit();
        let mut step = self.step_from(from);
        while step * unit < (day + 1) * DAY {
            let time = (step * unit).max(from) - day * DAY;
            if !self.clock.has_hour(time / 3_600) {
                step = self.step_from(day * DAY + (time / 3_600 + 1) * 3_600);
            } else if let Some(time) = self.clock.next(time, unit - time % unit) {
                return Some(day * DAY + time);
            } else {
                step += self.interval;
            }
        }
        None
    }

    /// The last matching local time on `day` at or before `from`.
    fn prev_on(&self, day: i64, from: i64) -> Option<i64> {
        let unit = self.freq.unit();
        let mut step = self.step_upto(from);
        while step * unit >= day * DAY {
            let time = from.min((step + 1) * unit - 1) - day * DAY;
            if !self.clock.has_hour(time / 3_600) {
                step = self.step_upto(day * DAY + time / 3_600 * 3_600 - 1);
            } else if let Some(time) = self.clock.prev(time, time % unit + 1) {
                return Some(day * DAY + time);
            } else {
                step -= self.interval;
            }
        }
        None
    }

    /// The local time at which to start searching on each matching day, from `from` onwards.
    fn days_from(&self, from: i64, excluded: &DayExclusions) -> impl Iterator<Item = i64> {
        successors(self.start_from(from, excluded), move |from| {
            self.start_from((from.div_euclid(DAY) + 1) * DAY, excluded)
        })
    }

    pub(super) fn next_short(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        self.search(self.days_from(from, excluded), Self::next_on)
    }

    pub(super) fn prev_short(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        let days = successors(self.end_upto(from, excluded), |from| {
            self.end_upto(from.div_euclid(DAY) * DAY - 1, excluded)
        });
        self.search(days, Self::prev_on)
    }

    fn search(
        &self,
        mut starts: impl Iterator<Item = i64>,
        on_day: fn(&Self, i64, i64) -> Option<i64>,
    ) -> Option<i64> {
        let mut empty = BTreeSet::new();
        starts.find_map(|from| {
            let phase = self.phase(from);
            if phase.is_some_and(|phase| empty.contains(&phase)) {
                return None;
            }
            let found = on_day(self, from.div_euclid(DAY), from);
            empty.extend(phase.filter(|_| found.is_none()));
            found
        })
    }

    /// The local time of occurrence number `count`, counted from 1.
    pub(super) fn nth_short(&self, mut count: usize) -> Option<i64> {
        let mut counts = BTreeMap::new();
        for from in self.days_from(self.start, &NONE) {
            let (day, phase) = (from.div_euclid(DAY), self.phase(from));
            let labels = || {
                successors(self.next_on(day, from), |label| {
                    self.next_on(day, label + 1)
                })
            };
            let walk = || labels().take(count).count();
            let found = match phase {
                Some(phase) => *counts.entry(phase).or_insert_with(walk),
                None => walk(),
            };
            if found >= count {
                return labels().nth(count.checked_sub(1)?);
            }
            count -= found;
        }
        None
    }
}
