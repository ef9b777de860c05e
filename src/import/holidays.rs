//! Converts holiday files to the days of a Punctual calendar. It accepts iCalendar files and lists with one date per
//! line, and does no I/O.
//!
//! Invariant: every day in the file becomes an excluded day, unless a note or an error explains why not.

mod date_list;
mod ical_events;

use std::collections::{BTreeMap, BTreeSet};

use punctual_base::limits;
use punctual_base::time::Timestamp;
use punctual_base::time::date::{CivilDate, civil_from_days, days_from_civil};
use punctual_crontab::{MONTHS, WEEKDAYS};

/// A set of dates, as days since 1970-01-01.
type DaySet = BTreeSet<i64>;

const DAY_MS: i64 = 86_400_000;
/// The first day after the years that a calendar covers.
const END: i64 = days_from_civil(2200, 1, 1);
/// A file with too many dates is truncated only if the kept dates cover this many years. Otherwise it is rejected.
const YEARS_AHEAD: i64 = 10;

/// The calendar definition that was parsed from a holiday file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Holidays {
    /// Yearly rules, for the events that repeat without an end.
    pub exclude_rules: Vec<String>,
    /// The holidays that no yearly rule covers.
    pub exclude_dates: Vec<String>,
    /// Exceptions: days that match a yearly rule but are not holidays in the file, such as those in `EXDATE`.
    pub include_dates: Vec<String>,
    /// Notes for the user about omitted data.
    pub notes: Vec<String>,
}

/// The days and yearly patterns found in a holiday file.
#[derive(Default)]
struct ParsedHolidays {
    days: DaySet,
    patterns: BTreeSet<YearlyPattern>,
    notes: Vec<String>,
}

/// Reads an iCalendar file or a list of dates.
///
/// # Errors
/// The file cannot be read, names no day, or has more dates than a calendar may have.
pub fn read(text: &str, now: Timestamp) -> Result<Holidays, String> {
    let start = text.trim_start().get(..6);
    let found = match start.is_some_and(|start| start.eq_ignore_ascii_case("BEGIN:")) {
        true => ical_events::read(text)?,
        false => date_list::read(text)?,
    };
    found.into_calendar(civil_from_days(now.millis().div_euclid(DAY_MS)).0)
}

impl ParsedHolidays {
    fn into_calendar(mut self, year: i64) -> Result<Holidays, String> {
        let this_year = days_from_civil(year, 1, 1);
        let listed = self.days.len();
        self.days.retain(|day| (0..END).contains(day));
        if self.days.len() < listed {
            let note = "left out dates outside the years 1970 to 2199";
            self.notes.push(note.into());
        }
        let patterns = self.patterns.iter().take(limits::CALENDAR_RULES.longest());
        let patterns: Vec<_> = patterns.collect();
        let ruled = |day: &i64| matches(patterns.iter().copied(), *day);
        let mut excluded: Vec<i64> = self.days.iter().copied().filter(|d| !ruled(d)).collect();
        // Calendar rules have no start year or exceptions, so list the days that they wrongly match. Past years do not
        // matter.
        let included = (this_year..END).filter(|day| !self.days.contains(day) && ruled(day));
        let included: Vec<i64> = included.collect();
        let max = limits::CALENDAR_DATES.longest();
        let limit = format!("a calendar holds at most {max} dates");
        if excluded.len() > max && excluded.first().is_some_and(|day| *day < this_year) {
            excluded.retain(|day| *day >= this_year);
            let note = format!("left out the dates before {year}: {limit}");
            self.notes.push(note);
        }
        let cut = excluded.get(max).copied();
        let is_soon = |day: i64| day < days_from_civil(year + YEARS_AHEAD, 1, 1);
        if included.len() > max || cut.is_some_and(is_soon) {
            return Err(format!(
                "has too many dates: {limit}; split the file into several calendars"
            ));
        }
        if let Some(cut) = cut {
            excluded.truncate(max);
            self.notes.push(format!(
                "left out the dates from {} on: {limit}; load the file again before then",
                date(cut)
            ));
        }
        Ok(Holidays {
            exclude_rules: patterns.iter().map(|pattern| pattern.rule()).collect(),
            exclude_dates: excluded.into_iter().map(date).collect(),
            include_dates: included.into_iter().map(date).collect(),
            notes: self.notes,
        })
    }
}

fn date(day: i64) -> String {
    let (year, month, day) = civil_from_days(day);
    format!("{year:04}-{month:02}-{day:02}")
}

fn day_of(year: &str, month: &str, day: &str) -> Option<i64> {
    let date = CivilDate::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?)?;
    Some(days_from_civil(date.year.into(), date.month, date.day))
}

/// Parses a date such as `20320101` into days since 1970.
fn compact_date(text: &str) -> Option<i64> {
    let is_digits = text.len() == 8 && text.bytes().all(|b| b.is_ascii_digit());
    day_of(text.get(..4)?, text.get(4..6)?, text.get(6..)?).filter(|_| is_digits)
}

/// A yearly rule of a calendar, as bit masks. A date matches when all three have its bit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct YearlyPattern {
    /// Bit mask of months. January is bit 0.
    months: u32,
    /// Bit mask of days of the month. The first day is bit 0.
    days: u32,
    /// Bit mask of weekdays. Sunday is bit 0.
    weekdays: u32,
}

impl YearlyPattern {
    fn of(day: i64) -> Self {
        let (_, month, day_of_month) = civil_from_days(day);
        Self {
            months: 1 << (month - 1),
            days: 1 << (day_of_month - 1),
            weekdays: 1 << (day + 4).rem_euclid(7),
        }
    }

    /// Finds yearly patterns that match exactly these days, from the first day until 2199. The list is empty if that is
    /// impossible.
    fn all_of(days: &DaySet) -> Vec<Self> {
        let mut by_month = BTreeMap::<u32, (u32, u32)>::new();
        for one in days.iter().map(|day| Self::of(*day)) {
            let (days, weekdays) = by_month.entry(one.months).or_default();
            (*days, *weekdays) = (*days | one.days, *weekdays | one.weekdays);
        }
        let mut joined = BTreeMap::<(u32, u32), u32>::new();
        for (month, rest) in by_month {
            *joined.entry(rest).or_default() |= month;
        }
        let pattern = |((days, weekdays), months)| Self {
            months,
            days,
            weekdays,
        };
        let patterns: Vec<Self> = joined.into_iter().map(pattern).collect();
        let first = days.first().copied().unwrap_or(END);
        let named = (first..END).filter(|day| matches(patterns.iter(), *day));
        let is_short = |it: &Self| it.rule().len() <= limits::CALENDAR_RULE_BYTES.longest();
        match named.eq(days.iter().copied()) && patterns.iter().all(is_short) {
            true => patterns,
            false => Vec::new(),
        }
    }

    /// Formats the pattern as three cron fields: day of the month, month and weekday.
    fn rule(self) -> String {
        let numbers: Vec<String> = (1..=31).map(|day: u8| day.to_string()).collect();
        let numbers: Vec<&str> = numbers.iter().map(String::as_str).collect();
        let fields = [
            field(self.days, &numbers),
            field(self.months, &MONTHS),
            field(self.weekdays, &WEEKDAYS),
        ];
        fields.join(" ").to_ascii_uppercase()
    }
}

fn matches<'a>(mut patterns: impl Iterator<Item = &'a YearlyPattern>, day: i64) -> bool {
    let day = YearlyPattern::of(day);
    patterns.any(|it| {
        it.months & day.months != 0 && it.days & day.days != 0 && it.weekdays & day.weekdays != 0
    })
}

/// Formats the names whose bits are set as a cron field, joining consecutive names into ranges.
fn field(bits: u32, names: &[&str]) -> String {
    let set: Vec<_> = (0_u32..)
        .zip(names)
        .filter(|(n, _)| bits >> n & 1 == 1)
        .collect();
    if set.len() == names.len() {
        return "*".into();
    }
    let runs = set.chunk_by(|(a, _), (b, _)| a + 1 == *b);
    let runs = runs.map(|run| match run {
        [(_, first), .., (_, last)] => format!("{first}-{last}"),
        one => one.iter().map(|(_, name)| **name).collect(),
    });
    runs.collect::<Vec<_>>().join(",")
}
