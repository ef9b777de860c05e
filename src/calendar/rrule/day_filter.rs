//! Tests whether a day matches a recurrence's day-level parts, such as `BYMONTH` and `BYDAY`.
//!
//! Invariant: a day must match every part that is given, and an absent part matches every day.

use crate::local_time::weekday;
use punctual_base::time::date::{civil_from_days, days_from_civil, days_in_month};

/// A weekday with an optional position: `FR`, `2FR`, `-1FR`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ByDay {
    /// Which of these weekdays in the month or year matches: 1 is the first, -1 the last, and 0 all.
    pub(crate) nth: i64,
    /// 0 = Sunday.
    pub(crate) weekday: u8,
}

/// Whether a numbered weekday, such as `2FR`, is counted within the month or the year.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WeekdayScope {
    Month,
    Year,
}

/// The day-level `BY…` parts of a recurrence. The lists are sorted, and an empty list matches every day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DayFilter {
    /// `BYMONTH`: 1 to 12.
    pub(crate) months: Vec<i64>,
    /// `BYMONTHDAY`: 1 to 31; negative values count from the end.
    pub(crate) month_days: Vec<i64>,
    /// `BYYEARDAY`: 1 to 366; negative values count from the end.
    pub(crate) year_days: Vec<i64>,
    /// `BYWEEKNO`: ISO weeks 1 to 53; negative values count from the end.
    pub(crate) weeks: Vec<i64>,
    pub(crate) weekdays: Vec<ByDay>,
    pub(crate) scope: WeekdayScope,
    /// First day of a week, 0 = Sunday.
    pub(crate) week_starts_on: u8,
}

impl DayFilter {
    /// Whether `day` matches `BYMONTH`, `BYDAY` and the recurrence's other day filters.
    pub(crate) fn has(&self, day: i64) -> bool {
        let (year, month, dom) = civil_from_days(day);
        let from_either_end = |list: &[i64], position: i64, length: i64| {
            let has = |value: i64| list.binary_search(&value).is_ok();
            list.is_empty() || has(position) || has(position - length - 1)
        };
        let length = i64::from(days_in_month(year, month));
        let (year_day, year_length) = position_in_year(year, day);
        (self.months.is_empty() || self.months.contains(&i64::from(month)))
            && from_either_end(&self.month_days, dom.into(), length)
            && from_either_end(&self.year_days, year_day, year_length)
            && self.has_week(day)
            && self.has_weekday(day, dom.into(), length, year_day, year_length)
    }

    /// First day of the week that a day is in.
    pub(crate) fn week_start(&self, day: i64) -> i64 {
        day - i64::from((weekday(day) + 7 - self.week_starts_on) % 7)
    }

    fn has_weekday(
        &self,
        day: i64,
        month_day: i64,
        month_length: i64,
        year_day: i64,
        year_length: i64,
    ) -> bool {
        let (position, length) = match self.scope {
            WeekdayScope::Month => (month_day, month_length),
            WeekdayScope::Year => (year_day, year_length),
        };
        let from_start = (position - 1) / 7 + 1;
        let from_end = -((length - position) / 7 + 1);
        let weekday = weekday(day);
        let has = |nth| self.weekdays.binary_search(&ByDay { nth, weekday }).is_ok();
        self.weekdays.is_empty() || [0, from_start, from_end].into_iter().any(has)
    }

    fn has_week(&self, day: i64) -> bool {
        if self.weeks.is_empty() {
            return true;
        }
        // A week belongs to the year that has at least four of its days.
        let number = |day: i64| {
            let fourth = self.week_start(day) + 3;
            let year = civil_from_days(fourth).0;
            (year, (position_in_year(year, fourth).0 - 1) / 7 + 1)
        };
        let (year, week) = number(day);
        // 28 December is always in the last week of its year.
        let weeks = number(days_from_civil(year, 12, 28)).1;
        self.weeks.contains(&week) || self.weeks.contains(&(week - weeks - 1))
    }
}

/// Position of a day in its year, from 1, and the length of the year.
fn position_in_year(year: i64, day: i64) -> (i64, i64) {
    let first = days_from_civil(year, 1, 1);
    (day - first + 1, days_from_civil(year + 1, 1, 1) - first)
}
