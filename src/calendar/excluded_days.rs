//! Represents excluded local dates, both from named calendars and from a rule's own list. A calendar is expanded once
//! into one bit per day from 1970 to 2199, so that many rules can share it.
//!
//! Invariant: in a month's bit mask, the first day is bit 1.

use std::sync::Arc;

use super::cron::matcher::CronMatcher;
use super::cron::parse;
use super::error::{Code, RuleError};
use super::local_time::{FIRST_YEAR, LAST_YEAR, day_of_date};
use super::stable_hash::HashSeed;
use punctual_base::rule::{CalendarSpec, DayMatch, Dialect};
use punctual_base::time::date::{CivilDate, civil_from_days, days_from_civil, days_in_month};

/// The offsets from Easter, in days, that always stay within the same year.
const AROUND_EASTER: std::ops::RangeInclusive<i64> = -80..=250;

/// The days that a named calendar excludes.
#[derive(Debug, PartialEq, Eq)]
pub struct CalendarDays {
    /// One bit mask of excluded days for each month since January 1970.
    months: Box<[u64]>,
}

impl CalendarDays {
    /// Expands a calendar's rules and dates into its excluded days.
    ///
    /// # Errors
    /// A rule is invalid or matches no day, or the calendar excludes every day.
    pub fn new(spec: &CalendarSpec) -> Result<Self, RuleError> {
        let excluding = YearlyRule::all(&spec.exclude_rules, "exclude_rules")?;
        let including = YearlyRule::all(&spec.include_rules, "include_rules")?;
        let any = |rules: &[YearlyRule], year, month| {
            rules
                .iter()
                .fold(0, |days, r| days | r.days_of(year, month))
        };
        let mut months: Box<[u64]> = all_months()
            .map(|(year, month)| any(&excluding, year, month) & !any(&including, year, month))
            .collect();
        for (dates, bit) in [(&spec.exclude_dates, 1), (&spec.include_dates, 0)] {
            for date in dates {
                if let Some(days) = months.get_mut(month_index(date.year.into(), date.month)) {
                    *days = (*days & !(1 << date.day)) | (bit << date.day);
                }
            }
        }
        let lengths = all_months().map(|(year, month)| u32::from(days_in_month(year, month)));
        if lengths.eq(months.iter().map(|days| days.count_ones())) {
            let why = "every day is excluded: add include_dates or include_rules";
            return Err(RuleError::new(
                "/exclude_rules",
                Code::NoFutureOccurrence,
                why,
            ));
        }
        Ok(Self { months })
    }
}

fn all_months() -> impl Iterator<Item = (i64, u8)> {
    (FIRST_YEAR..=LAST_YEAR).flat_map(|year| (1..=12).map(move |month| (year.into(), month)))
}

/// The index of a month's bit mask. It is out of range for unsupported years.
fn month_index(year: i64, month: u8) -> usize {
    usize::try_from((year - i64::from(FIRST_YEAR)) * 12 + i64::from(month) - 1)
        .unwrap_or(usize::MAX)
}

enum YearlyRule {
    /// Day of the month, month and weekday of a cron expression; all three must match.
    Fields(CronMatcher),
    /// This many days after Easter Sunday.
    Easter(i64),
}

impl YearlyRule {
    fn all(texts: &[String], field: &str) -> Result<Vec<Self>, RuleError> {
        let one = |(i, text): (usize, &String)| {
            Self::read(text).ok_or_else(|| {
                let why = "is not a valid day rule: write day, month and weekday as in cron (25 DEC *, * * SAT,SUN, * NOV THU#4), or \
                    easter-80 to easter+250";
                RuleError::new(format!("/{field}/{i}"), Code::CalendarSyntax, why)
            })
        };
        texts.iter().enumerate().map(one).collect()
    }

    fn read(text: &str) -> Option<Self> {
        if let Some(rest) = text.trim().to_ascii_lowercase().strip_prefix("easter") {
            let days = if rest.is_empty() {
                0
            } else {
                rest.parse().ok()?
            };
            return AROUND_EASTER.contains(&days).then_some(Self::Easter(days));
        }
        // Reject `H`: it depends on a schedule's name, but many schedules share a calendar.
        let draws = text
            .split([' ', '\t', ','])
            .any(|item| item.starts_with(['H', 'h']));
        if draws || text.split_whitespace().count() != 3 {
            return None;
        }
        let expr = parse::parse(&format!("0 0 {text}"), Dialect::Unix, HashSeed::of("")).ok()?;
        let labels = CronMatcher::of(&expr, Some(DayMatch::And));
        labels.next(0, &NONE).map(|_| Self::Fields(labels))
    }

    fn days_of(&self, year: i64, month: u8) -> u64 {
        match self {
            Self::Fields(labels) => labels.days_of(year, month),
            Self::Easter(after) => {
                let (_, its_month, day) = civil_from_days(easter(year) + after);
                u64::from(its_month == month) << day
            }
        }
    }
}

/// Gregorian Easter Sunday in days since 1970, by Gauss's formula in Lichtenberg's form.
const fn easter(year: i64) -> i64 {
    let (century, cycle) = (year / 100, year % 19);
    let dropped_leap_days = (3 * century + 3) / 4;
    let moon = (19 * cycle + 15 + dropped_leap_days - (8 * century + 13) / 25) % 30;
    let full_moon = days_from_civil(year, 3, 21) + moon - (moon + cycle / 11) / 29;
    full_moon + 7 - (full_moon + 4).rem_euclid(7)
}

/// The days on which a rule does not fire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DayExclusions {
    /// The rule's own excluded dates in days since 1970, sorted.
    pub(crate) own: Vec<i64>,
    pub(crate) named: Vec<(String, Arc<CalendarDays>)>,
}

pub(crate) static NONE: DayExclusions = DayExclusions {
    own: Vec::new(),
    named: Vec::new(),
};

impl DayExclusions {
    pub(crate) fn of_dates(dates: &[CivilDate]) -> Self {
        let mut own: Vec<i64> = dates.iter().map(|date| day_of_date(*date)).collect();
        own.sort_unstable();
        own.dedup();
        Self {
            own,
            named: Vec::new(),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.own.is_empty() && self.named.is_empty()
    }

    pub(crate) fn has(&self, day: i64) -> bool {
        if self.named.is_empty() {
            return self.own.binary_search(&day).is_ok();
        }
        let (year, month, day) = civil_from_days(day);
        (self.of_month(year, month) >> day) & 1 == 1
    }

    pub(crate) fn of_month(&self, year: i64, month: u8) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let first = days_from_civil(year, month, 1);
        let own = self
            .own
            .iter()
            .skip(self.own.partition_point(|day| *day < first));
        let own = own
            .take_while(|day| **day < first + 31)
            .map(|day| 1 << (day - first + 1));
        let named = self
            .named
            .iter()
            .filter_map(|(_, days)| days.months.get(month_index(year, month)).copied());
        named.chain(own).fold(0, |all, days| all | days)
    }

    /// The excluded days that may overlap the period between two instants in milliseconds, in order.
    pub(crate) fn around(&self, from: i64, to: i64) -> impl Iterator<Item = i64> {
        let end = if self.is_empty() {
            0
        } else {
            days_from_civil(i64::from(LAST_YEAR) + 1, 1, 1)
        };
        let [from, to] = [from, to].map(|at| at.div_euclid(86_400_000));
        ((from - 2).max(0)..(to + 3).min(end)).filter(|day| self.has(*day))
    }
}
