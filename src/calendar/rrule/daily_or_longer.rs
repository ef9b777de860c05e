//! Searches recurrences whose period is a day or longer.
//!
//! A period's times are never listed, because a year can have 31 million. They are indexed and found by arithmetic.

use super::{END_DAY, Freq, Rrule, successors};
use crate::excluded_days::DayExclusions;
use crate::local_time::DAY;
use punctual_base::time::date::{civil_from_days, days_from_civil};

/// Every combination of some hours, minutes and seconds. Each list is sorted and not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimesOfDay {
    pub(super) hours: Vec<i64>,
    pub(super) minutes: Vec<i64>,
    pub(super) seconds: Vec<i64>,
}

fn len(list: &[i64]) -> i64 {
    i64::try_from(list.len()).unwrap_or(0)
}

fn item(list: &[i64], index: i64) -> Option<i64> {
    list.get(usize::try_from(index).ok()?).copied()
}

/// How many items of a sorted list are below `value`, and whether `value` is in it.
fn rank(list: &[i64], value: i64) -> (i64, bool) {
    let found = list.binary_search(&value);
    let (Ok(below) | Err(below)) = found;
    (i64::try_from(below).unwrap_or(0), found.is_ok())
}

impl TimesOfDay {
    fn len(&self) -> i64 {
        len(&self.hours) * len(&self.minutes) * len(&self.seconds)
    }

    /// The time of day at `index`, in seconds.
    fn get(&self, index: i64) -> Option<i64> {
        let (minutes, seconds) = (len(&self.minutes), len(&self.seconds));
        let hour = item(&self.hours, index.div_euclid(minutes * seconds))?;
        let minute = item(&self.minutes, index / seconds % minutes)?;
        Some(hour * 3_600 + minute * 60 + item(&self.seconds, index % seconds)?)
    }

    /// How many of these times of day are before `time`, in seconds since midnight. `time` may lie outside the day.
    fn before(&self, time: i64) -> i64 {
        let time = time.clamp(0, DAY);
        let (hours, has_hour) = rank(&self.hours, time / 3_600);
        let (minutes, has_minute) = rank(&self.minutes, time / 60 % 60);
        let (seconds, _) = rank(&self.seconds, time % 60);
        let in_hour = minutes * len(&self.seconds) + if has_minute { seconds } else { 0 };
        hours * len(&self.minutes) * len(&self.seconds) + if has_hour { in_hour } else { 0 }
    }
}

/// The local times in one period of a recurrence: each matching day with the same times of day, optionally filtered by
/// `BYSETPOS`.
struct PeriodTimes<'a> {
    days: Vec<i64>,
    times: &'a TimesOfDay,
    positions: &'a [i64],
}

impl PeriodTimes<'_> {
    fn len(&self) -> i64 {
        len(&self.days) * self.times.len()
    }

    fn get(&self, index: i64) -> Option<i64> {
        let day = item(&self.days, index.div_euclid(self.times.len()))?;
        Some(day * DAY + self.times.get(index % self.times.len())?)
    }

    /// The number of the period's times before the local time `label`, ignoring `BYSETPOS`.
    fn before(&self, label: i64) -> i64 {
        let (days, has_day) = rank(&self.days, label.div_euclid(DAY));
        let in_day = has_day.then(|| self.times.before(label.rem_euclid(DAY)));
        days * self.times.len() + in_day.unwrap_or(0)
    }

    /// Finds the first `BYSETPOS` value that is `least` or greater, and returns the value `offset` places after it.
    fn position(&self, least: i64, offset: i64) -> Option<i64> {
        item(self.positions, rank(self.positions, least).0 + offset)
    }

    fn next(&self, from: i64) -> Option<i64> {
        let (index, total) = (self.before(from), self.len());
        if self.positions.is_empty() {
            return self.get(index);
        }
        let from_start = self.position(index + 1, 0).map(|p| p - 1);
        let from_end = self.position(index - total, 0).filter(|p| *p < 0);
        let both = [from_start, from_end.map(|p| total + p)];
        self.get(both.into_iter().flatten().min()?)
    }

    /// The last local time at or before `from` that `BYSETPOS` selects.
    fn prev_chosen(&self, from: i64) -> Option<i64> {
        let (end, total) = (self.before(from + 1), self.len());
        let from_start = self.position(end + 1, -1).filter(|p| *p > 0);
        let from_end = self.position(end - total, -1).map(|p| total + p);
        self.get(from_start.map(|p| p - 1).max(from_end)?)
    }
}

impl Rrule {
    pub(super) fn next_long(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        let today = from.div_euclid(DAY);
        let periods = (self.period_of(today).max(0)..).map_while(|k| self.period(k));
        let mut periods = periods.take_while(|(low, _)| low * DAY <= self.last);
        periods.find_map(|(low, high)| {
            if self.positions.is_empty() {
                let days = low.max(today)..high;
                return days
                    .filter(|day| self.fires_on(*day, excluded))
                    .find_map(|day| {
                        Some(day * DAY + self.times.get(self.times.before(from - day * DAY))?)
                    });
            }
            let period = self.period_times(low, high);
            let next_day = |label: i64| period.next((label.div_euclid(DAY) + 1) * DAY);
            successors(period.next(from), next_day)
                .find(|label| !excluded.has(label.div_euclid(DAY)))
        })
    }

    pub(super) fn prev_long(&self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        let today = from.div_euclid(DAY);
        // Periods after the last supported year are left out.
        let mut periods = (0..=self.period_of(today))
            .rev()
            .filter_map(|k| self.period(k));
        periods.find_map(|(low, high)| {
            if self.positions.is_empty() {
                let days = (low..high.min(today + 1)).rev();
                return days
                    .filter(|day| self.fires_on(*day, excluded))
                    .find_map(|day| {
                        Some(
                            day * DAY
                                + self
                                    .times
                                    .get(self.times.before(from + 1 - day * DAY) - 1)?,
                        )
                    });
            }
            let period = self.period_times(low, high);
            let day_before = |label: i64| period.prev_chosen(label.div_euclid(DAY) * DAY - 1);
            successors(period.prev_chosen(from), day_before)
                .find(|label| !excluded.has(label.div_euclid(DAY)))
        })
    }

    /// The local time of occurrence number `count`, counted from 1. Each period is expanded once.
    pub(super) fn nth_long(&self, mut count: usize) -> Option<i64> {
        for (low, high) in (0..).map_while(|k| self.period(k)) {
            let period = self.period_times(low, high);
            for label in successors(period.next(self.start), |label| period.next(label + 1)) {
                count = count.checked_sub(1)?;
                if count == 0 {
                    return Some(label);
                }
            }
        }
        None
    }

    /// The index of the period that contains `day`, or of the preceding period if `INTERVAL` skips that day.
    fn period_of(&self, day: i64) -> i64 {
        let origin = self.start.div_euclid(DAY);
        let units = match self.freq {
            Freq::Yearly => civil_from_days(day).0 - civil_from_days(origin).0,
            Freq::Monthly => month_number(day) - month_number(origin),
            Freq::Weekly => {
                self.days.week_start(day).div_euclid(7) - self.days.week_start(origin).div_euclid(7)
            }
            _ => day - origin,
        };
        units.div_euclid(self.interval)
    }

    /// The days `low..high` of the k-th period; `None` after the last supported year.
    fn period(&self, k: i64) -> Option<(i64, i64)> {
        let origin = self.start.div_euclid(DAY);
        let step = k.checked_mul(self.interval)?;
        let (low, high) = match self.freq {
            Freq::Yearly => {
                let year = civil_from_days(origin)
                    .0
                    .checked_add(step)
                    .filter(|y| *y < 3_000)?;
                (days_from_civil(year, 1, 1), days_from_civil(year + 1, 1, 1))
            }
            Freq::Monthly => {
                let month = month_number(origin)
                    .checked_add(step)
                    .filter(|m| *m < 36_000)?;
                (first_of_month(month), first_of_month(month + 1))
            }
            Freq::Weekly => {
                let low = self
                    .days
                    .week_start(origin)
                    .checked_add(step.checked_mul(7)?)?;
                (low, low + 7)
            }
            _ => {
                let low = origin.checked_add(step)?;
                (low, low.checked_add(1)?)
            }
        };
        (low < END_DAY).then_some((low, high.min(END_DAY)))
    }

    fn period_times(&self, low: i64, high: i64) -> PeriodTimes<'_> {
        PeriodTimes {
            days: (low..high).filter(|day| self.days.has(*day)).collect(),
            times: &self.times,
            positions: &self.positions,
        }
    }
}

/// Months since January of year 0.
fn month_number(day: i64) -> i64 {
    let (y, m, _) = civil_from_days(day);
    y * 12 + i64::from(m) - 1
}

fn first_of_month(number: i64) -> i64 {
    let month = u8::try_from(number.rem_euclid(12) + 1).unwrap_or(1);
    days_from_civil(number.div_euclid(12), month, 1)
}
