//! Converts holiday files to the days of a Punctual calendar. It accepts iCalendar files and lists with one date per
//! line, and does no I/O.
//!
//! Invariant: every day in the file becomes an excluded day, unless a filter, a note or an error explains why not.

mod ambiguous_rows;
mod date_list;
mod ical_events;
mod ical_file;
mod ical_past;
mod ical_rules;
mod ical_time;
mod selection;

use std::collections::{BTreeMap, BTreeSet};

use punctual_base::limits;
use punctual_base::time::Timestamp;
use punctual_base::time::date::{CivilDate, civil_from_days, days_from_civil};
use punctual_crontab::{MONTHS, WEEKDAYS};
use selection::{Action, EventSelector, Labels};

pub use selection::Filters;

/// A set of dates, as days since 1970-01-01.
type DaySet = BTreeSet<i64>;

const DAY_MS: i64 = 86_400_000;
/// The first day that calendars do not support, 2200-01-01.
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
    /// Working days. Also the exceptions to a yearly rule that has too many days to list as dates.
    pub include_dates: Vec<String>,
    /// Lines of text that tell the user which of the file's events were imported.
    pub events: Vec<String>,
    /// Notes for the user about omitted data.
    pub notes: Vec<String>,
}

/// The days and yearly patterns found in a holiday file.
#[derive(Default)]
struct ParsedHolidays {
    today: i64,
    selection: EventSelector,
    days: DaySet,
    workdays: DaySet,
    patterns: BTreeSet<YearlyPattern>,
    /// The upcoming days of the file's events, keyed by the event's effect on the calendar and its one-line
    /// description.
    events: BTreeMap<(Action, String), DaySet>,
    notes: Vec<String>,
}

/// Decodes a holiday file as text. Holiday names that are not UTF-8 do not stop the import.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let mut joined = Vec::with_capacity(bytes.len());
    for &byte in bytes {
        // Rejoin UTF-8 characters that iCalendar's line folding has split (RFC 5545, section 3.1).
        let fold = match (byte, joined.as_slice()) {
            (0x80..=0xBF, [.., 0x80..=0xFF, b'\r', b'\n', b' ' | b'\t']) => 3,
            (0x80..=0xBF, [.., 0x80..=0xFF, b'\n', b' ' | b'\t']) => 2,
            _ => 0,
        };
        joined.truncate(joined.len() - fold);
        joined.push(byte);
    }
    let text = String::from_utf8_lossy(&joined);
    let text = text.trim_start_matches(punctual_base::text::MARK);
    text.replace("\r\r\n", "\n")
        .replace("\r\n", "\n")
        .replace('\r', "\n")
}

/// Whether `text` is meant as a calendar in the API's JSON form, and not as a holiday file.
#[must_use]
pub fn is_json_calendar(text: &str) -> bool {
    text.trim_start().starts_with('{') && date_list::names_by_date(text).is_none()
}

/// Reads an iCalendar file or a list of dates.
///
/// # Errors
/// The file cannot be read, names no day, or has more dates than a calendar may have. Or a filter matches no event.
pub fn read(text: &str, filters: Filters, now: Timestamp) -> Result<Holidays, String> {
    let mut found = ParsedHolidays {
        today: now.millis().div_euclid(DAY_MS),
        selection: EventSelector::new(filters),
        ..ParsedHolidays::default()
    };
    let start = text.trim_start().get(..6);
    match start.is_some_and(|start| start.eq_ignore_ascii_case("BEGIN:")) {
        true => ical_events::read(text, &mut found)?,
        false => date_list::read(text, &mut found)?,
    }
    found.selection.check()?;
    if found.days.is_empty() && found.workdays.is_empty() {
        return Err(
            "no day is left to import; check the file's dates, and --only and --skip".into(),
        );
    }
    found.into_calendar()
}

impl ParsedHolidays {
    fn add(&mut self, action: Action, labels: &Labels, days: &DaySet) {
        let upcoming = self.events.entry((action, labels.summary())).or_default();
        upcoming.extend(days.range(self.today..));
        match action {
            Action::Exclude => self.days.extend(days),
            Action::Include => self.workdays.extend(days),
            Action::Skip => {}
        }
    }

    /// Records an event that a filter leaves out, without parsing its dates, which may be malformed.
    fn skip(&mut self, labels: &Labels, is_upcoming: bool) {
        let days = DaySet::from_iter(is_upcoming.then_some(self.today));
        self.add(Action::Skip, labels, &days);
    }

    /// Builds the summary for the user. It lists each upcoming event with its next dates, and counts the past events.
    fn report(&self) -> Vec<String> {
        let upcoming = self
            .events
            .iter()
            .filter_map(|((action, labels), days)| Some((*action, *days.first()?, labels, days)));
        let line = |(action, day, labels, days): (Action, i64, &String, &DaySet)| {
            let verb = action.as_str();
            match (action, days.len()) {
                (Action::Skip, _) => format!("{verb}              {labels}"),
                (_, 1) => format!("{verb}  {}  {labels}", date(day)),
                (_, count) => format!(
                    "{verb}  {}  {labels}  ({count} days: {})",
                    date(day),
                    spans(days)
                ),
            }
        };
        let mut lines: Vec<_> = BTreeSet::from_iter(upcoming)
            .into_iter()
            .map(line)
            .collect();
        match self.events.len() - lines.len() {
            0 => {}
            _ if lines.is_empty() => {
                lines.push("all events are in the past; check for a newer file".into())
            }
            past => lines.push(format!("past events that are not listed: {past}")),
        }
        lines
    }

    /// Drops the yearly patterns that have exceptions, so that their days are stored as dates. An exception would need
    /// an included date, which also overrides the calendar's other exclusions.
    fn drop_inexact_patterns(&mut self, year: i64) {
        let first = days_from_civil(year, 1, 1);
        let ordinary =
            (first..END).filter(|day| !self.days.contains(day) && !self.workdays.contains(day));
        let ordinary: BTreeMap<_, _> = ordinary.map(|day| (YearlyPattern::of(day), day)).collect();
        let mut exact = self.patterns.clone();
        exact.retain(|it| {
            !ordinary
                .values()
                .any(|day| matches(std::iter::once(it), *day))
        });
        let soon = self
            .days
            .range(first..days_from_civil(year + YEARS_AHEAD, 1, 1));
        if soon.filter(|day| !matches(exact.iter(), **day)).count()
            <= limits::CALENDAR_DATES.longest()
        {
            self.patterns = exact;
        } else {
            let note = "the events have too many days to list, so their exceptions became included dates, which override --exclude; put other exclusions in a second calendar";
            self.notes.push(note.into());
        }
    }

    fn into_calendar(mut self) -> Result<Holidays, String> {
        let (events, year) = (self.report(), civil_from_days(self.today).0);
        self.days.retain(|day| !self.workdays.contains(day));
        let this_year = days_from_civil(year, 1, 1);
        let listed = self.days.len();
        self.days.retain(|day| (0..END).contains(day));
        if self.days.len() < listed {
            let note = "left out dates outside the years 1970 to 2199";
            self.notes.push(note.into());
        }
        if self.days.range(self.today..).next().is_none() {
            let note =
                "no upcoming holiday was taken; check the file's dates, and --only and --skip";
            self.notes.push(note.into());
        }
        self.drop_inexact_patterns(year);
        let patterns = self.patterns.iter().take(limits::CALENDAR_RULES.longest());
        let patterns: Vec<_> = patterns.collect();
        let ruled = |day: &i64| matches(patterns.iter().copied(), *day);
        let mut excluded: Vec<i64> = self.days.iter().copied().filter(|d| !ruled(d)).collect();
        // A calendar's yearly rules have no start year or exceptions, so they can match days that are not holidays.
        // List those as working days, from this year on.
        let included = (this_year..END).filter(|day| !self.days.contains(day) && ruled(day));
        let included: DaySet = included
            .chain(self.workdays.range(0..END).copied())
            .collect();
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
            events,
            notes: self.notes,
        })
    }
}

/// The start of a text's first line, for messages.
fn shorten(text: &str) -> String {
    text.chars().take_while(|c| *c != '\n').take(60).collect()
}

fn date(day: i64) -> String {
    let (year, month, day) = civil_from_days(day);
    format!("{year:04}-{month:02}-{day:02}")
}

/// Formats the first few spans of consecutive days.
fn spans(days: &DaySet) -> String {
    const SHOWN: usize = 6;
    let days: Vec<i64> = days.iter().copied().collect();
    let mut spans = days.chunk_by(|a, b| a + 1 == *b).map(|span| match span {
        [first, .., last] => format!("{} to {}", date(*first), date(*last)),
        one => one.iter().copied().map(date).collect(),
    });
    let mut shown: Vec<String> = spans.by_ref().take(SHOWN).collect();
    shown.extend(spans.next().map(|_| "...".to_owned()));
    shown.join(", ")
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

/// A yearly rule of a calendar, as bit masks. A date matches if the bits for its month, day of the month and weekday
/// are all set.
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
