//! RFC 5545 recurrence rules as sets of wall-clock labels.
//!
//! Purpose: `next` and `prev` over the labels that an `RRULE` names, with `RDATE` and `EXDATE`. The
//! zone is the business of `fires`: a removed local time is read with the offset before the gap, a
//! repeated one is the first pass, as the RFC says.
//! Callers: `compiled` through `label_set`. Reading order: `parse` (text), `days` (which days of a
//! period), `clock` and `short` (periods shorter than a day), `long` (a day or longer).
//! Invariants: labels lie between DTSTART and 2199; `COUNT` is turned into a last label when the
//! rule is compiled, so that every question starts near its answer; every call is bounded by the
//! days of the horizon.

mod clock;
pub(crate) mod days;
mod long;
pub(crate) mod parse;
mod short;

use super::civil::{DAY, END_LABEL, FIRST_YEAR};
use crate::days::{Exclusions, NONE};
use clock::Clock;
use days::DayFilter;
use long::Times;
use punctual_base::time::date::days_from_civil;
use punctual_base::width;

/// `COUNT` at most: it is walked once.
pub(crate) const COUNT_MAX: u64 = 10_000;
/// Day count after the last one of the horizon.
const END_DAY: i64 = END_LABEL / DAY;

/// How often, from the longest period to the shortest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Freq {
    Yearly,
    Monthly,
    Weekly,
    Daily,
    Hourly,
    Minutely,
    Secondly,
}

impl Freq {
    /// Seconds of a period that is shorter than a day.
    const fn unit(self) -> i64 {
        match self {
            Self::Hourly => 3_600,
            Self::Minutely => 60,
            _ => 1,
        }
    }
}

/// A compiled recurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rrule {
    pub(crate) freq: Freq,
    /// At least 1.
    pub(crate) interval: i64,
    /// Label of DTSTART.
    pub(crate) start: i64,
    /// Last label, inclusive.
    pub(crate) last: i64,
    pub(crate) days: DayFilter,
    /// Times of day of a day or longer period.
    times: Times,
    /// Times of day of a shorter period.
    clock: Clock,
    /// `BYSETPOS`, sorted. For a period shorter than a day, `clock` has chosen already.
    pub(crate) positions: Vec<i64>,
    /// Labels of `RDATE`, sorted.
    pub(crate) extra: Vec<i64>,
    /// Labels of `EXDATE`, sorted.
    pub(crate) removed: Vec<i64>,
    /// Days of `EXDATE` values that have no time, sorted.
    pub(crate) removed_days: Vec<i64>,
    /// The rule as understood, for description.
    pub(crate) text: String,
}

impl Rrule {
    /// The first label at or after `from` whose day is not excluded.
    pub(crate) fn next(&self, from: i64, excluded: &Exclusions) -> Option<i64> {
        let ruled = successors(self.next_ruled(from.max(self.start), excluded), |label| {
            let last = self
                .removed_day(label)
                .map_or(label, |day| (day + 1) * DAY - 1);
            self.next_ruled(last + 1, excluded)
        });
        let later = self.extra.partition_point(|label| *label < from);
        let extra = self.extra.iter().skip(later).copied();
        let firsts = [
            self.first_kept(ruled, &NONE),
            self.first_kept(extra, excluded),
        ];
        firsts.into_iter().flatten().min()
    }

    /// The last label at or before `from` whose day is not excluded.
    pub(crate) fn prev(&self, from: i64, excluded: &Exclusions) -> Option<i64> {
        let ruled = successors(self.prev_ruled(from.min(self.last), excluded), |label| {
            let first = self.removed_day(label).map_or(label, |day| day * DAY);
            self.prev_ruled(first - 1, excluded)
        });
        let earlier = self.extra.partition_point(|label| *label <= from);
        let extra = self.extra.iter().take(earlier).rev().copied();
        self.first_kept(ruled, &NONE)
            .max(self.first_kept(extra, excluded))
    }

    /// The day of a label, if `EXDATE` removes all of it. A search passes such a day in one step.
    fn removed_day(&self, label: i64) -> Option<i64> {
        let day = label.div_euclid(DAY);
        self.removed_days.binary_search(&day).is_ok().then_some(day)
    }

    fn first_kept(
        &self,
        mut labels: impl Iterator<Item = i64>,
        excluded: &Exclusions,
    ) -> Option<i64> {
        labels.find(|label| {
            self.removed.binary_search(label).is_err()
                && self.removed_day(*label).is_none()
                && !excluded.has(label.div_euclid(DAY))
        })
    }

    /// Turns `COUNT` into a last label.
    pub(crate) fn stop_after(&mut self, count: u64) {
        let count = width::to_usize(count);
        let last = match self.freq > Freq::Daily {
            true => self.nth_short(count),
            false => self.nth_long(count),
        };
        self.last = last.unwrap_or(self.last);
    }

    fn next_ruled(&self, from: i64, excluded: &Exclusions) -> Option<i64> {
        if from > self.last {
            return None;
        }
        let label = match self.freq > Freq::Daily {
            true => self.next_short(from, excluded)?,
            false => self.next_long(from, excluded)?,
        };
        (label <= self.last).then_some(label)
    }

    fn prev_ruled(&self, from: i64, excluded: &Exclusions) -> Option<i64> {
        let from = from.min(END_LABEL - 1);
        if from < self.start {
            return None;
        }
        let label = match self.freq > Freq::Daily {
            true => self.prev_short(from, excluded)?,
            false => self.prev_long(from, excluded)?,
        };
        (label >= self.start).then_some(label)
    }

    fn fires_on(&self, day: i64, excluded: &Exclusions) -> bool {
        self.days.has(day) && !excluded.has(day)
    }
}

/// Like [`std::iter::successors`], but it computes an item only when that is asked for: one step may search for years.
fn successors(first: Option<i64>, step: impl Fn(i64) -> Option<i64>) -> impl Iterator<Item = i64> {
    let (mut last, mut is_first) = (first, true);
    std::iter::from_fn(move || {
        if !std::mem::take(&mut is_first) {
            last = step(last?);
        }
        last
    })
}

/// The first label that a recurrence may start at.
pub(crate) const FIRST_START: i64 = days_from_civil(FIRST_YEAR as i64, 1, 1) * DAY;
