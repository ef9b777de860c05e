//! Finds the local times that an RFC 5545 recurrence matches, including `RDATE` and `EXDATE`. `clock_changes` then
//! applies the time zone as the RFC requires: a skipped local time uses the offset before the gap, and a repeated one
//! means its first occurrence.
//!
//! Reading order: `parse`, `day_filter`, then `time_filter` and `short_periods` (shorter than a day), then
//! `long_periods`.
//!
//! Invariants:
//! 1. Local times lie between DTSTART and 2199.
//! 2. `COUNT` is converted to an end time when the rule is compiled, so a query never has to count from the start.
//! 3. The cost of a query is limited by the number of days in the supported years.

mod daily_or_longer;
pub(crate) mod day_filter;
pub(crate) mod parse;
mod sub_daily;
mod time_filter;

use super::local_time::{DAY, END_LOCAL_TIME, FIRST_YEAR};
use crate::excluded_days::{DayExclusions, NONE};
use daily_or_longer::TimesOfDay;
use day_filter::DayFilter;
use punctual_base::time::date::days_from_civil;
use punctual_base::width;
use time_filter::TimeFilter;

/// Maximum value of `COUNT`, which is limited because compilation visits that many occurrences.
pub(crate) const COUNT_MAX: u64 = 10_000;
/// The exclusive end of the supported dates, in days since 1970.
const END_DAY: i64 = END_LOCAL_TIME / DAY;

/// The `FREQ` of a recurrence, ordered from the longest period to the shortest.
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
    /// The period's length in seconds, for frequencies shorter than a day.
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
    /// `INTERVAL`, which is at least 1.
    pub(crate) interval: i64,
    /// Local time of DTSTART.
    pub(crate) start: i64,
    /// The latest allowed local time (inclusive), from `UNTIL` or `COUNT`.
    pub(crate) last: i64,
    pub(crate) days: DayFilter,
    /// The matching times of day, used if the period is a day or longer.
    times: TimesOfDay,
    /// The matching times of day, used if the period is shorter than a day.
    clock: TimeFilter,
    /// `BYSETPOS`, sorted. For a period shorter than a day, it is already applied in `clock`.
    pub(crate) positions: Vec<i64>,
    /// Local times of `RDATE`, sorted.
    pub(crate) extra: Vec<i64>,
    /// Local times of `EXDATE`, sorted.
    pub(crate) removed: Vec<i64>,
    /// Days of `EXDATE` values that have no time, sorted.
    pub(crate) removed_days: Vec<i64>,
    /// The rule's text in upper case, for descriptions.
    pub(crate) text: String,
}

impl Rrule {
    /// The first matching local time at or after `from` whose day is not excluded.
    pub(crate) fn next(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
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

    /// The last matching local time at or before `from` whose day is not excluded.
    pub(crate) fn prev(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        let ruled = successors(self.prev_ruled(from.min(self.last), excluded), |label| {
            let first = self.removed_day(label).map_or(label, |day| day * DAY);
            self.prev_ruled(first - 1, excluded)
        });
        let earlier = self.extra.partition_point(|label| *label <= from);
        let extra = self.extra.iter().take(earlier).rev().copied();
        self.first_kept(ruled, &NONE)
            .max(self.first_kept(extra, excluded))
    }

    /// The day of a local time, if `EXDATE` removes that whole day. Searches skip such a day in one step.
    fn removed_day(&self, label: i64) -> Option<i64> {
        let day = label.div_euclid(DAY);
        self.removed_days.binary_search(&day).is_ok().then_some(day)
    }

    fn first_kept(
        &self,
        mut labels: impl Iterator<Item = i64>,
        excluded: &DayExclusions,
    ) -> Option<i64> {
        labels.find(|label| {
            self.removed.binary_search(label).is_err()
                && self.removed_day(*label).is_none()
                && !excluded.has(label.div_euclid(DAY))
        })
    }

    /// Converts `COUNT` into the local time of the last occurrence.
    pub(crate) fn stop_after(&mut self, count: u64) {
        let count = width::to_usize(count);
        let last = match self.freq > Freq::Daily {
            true => self.nth_short(count),
            false => self.nth_long(count),
        };
        self.last = last.unwrap_or(self.last);
    }

    fn next_ruled(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        if from > self.last {
            return None;
        }
        let label = match self.freq > Freq::Daily {
            true => self.next_short(from, excluded)?,
            false => self.next_long(from, excluded)?,
        };
        (label <= self.last).then_some(label)
    }

    fn prev_ruled(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        let from = from.min(END_LOCAL_TIME - 1);
        if from < self.start {
            return None;
        }
        let label = match self.freq > Freq::Daily {
            true => self.prev_short(from, excluded)?,
            false => self.prev_long(from, excluded)?,
        };
        (label >= self.start).then_some(label)
    }

    fn fires_on(&self, day: i64, excluded: &DayExclusions) -> bool {
        self.days.has(day) && !excluded.has(day)
    }
}

/// Like [`std::iter::successors`], but does not compute an item ahead, because one step may search through many years.
fn successors(first: Option<i64>, step: impl Fn(i64) -> Option<i64>) -> impl Iterator<Item = i64> {
    let (mut last, mut is_first) = (first, true);
    std::iter::from_fn(move || {
        if !std::mem::take(&mut is_first) {
            last = step(last?);
        }
        last
    })
}

/// The earliest local time at which a recurrence may start.
pub(crate) const FIRST_START: i64 = days_from_civil(FIRST_YEAR as i64, 1, 1) * DAY;
