//! Extracts the days of all-day events from an iCalendar file (RFC 5545).
//!
//! Invariant: the processing time is limited, however long an event lasts or repeats.

use std::collections::BTreeSet;

use icalendar::parser::{Component, read_calendar_simple, unfold};

use super::{DAY_MS, DaySet, END, ParsedHolidays, YearlyPattern, compact_date, date};
use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::Timestamp;
use punctual_base::time::date::{civil_from_days, days_from_civil};
use punctual_calendar::{CompiledRule, ZoneData};

/// The properties that decide an event's days or name it. Real files often have malformed text in the others.
const PROPERTIES: [&str; 10] = [
    "DTSTART",
    "DTEND",
    "DURATION",
    "RRULE",
    "RDATE",
    "EXDATE",
    "RECURRENCE-ID",
    "STATUS",
    "UID",
    "SUMMARY",
];
/// Maximum nesting depth of components, because the parser recurses for each level.
const DEPTH_MAX: usize = 16;
/// Maximum total number of days in all events, including their repetitions up to 2199.
const DAYS_MAX: usize = 1_000_000;
/// Maximum number of repeating events, because each is compared with every day up to 2199.
const RULES_MAX: usize = 500;

pub(super) fn read(text: &str) -> Result<ParsedHolidays, String> {
    // Wrap the file in one component, because the parser reads only one, and a file may hold several calendars.
    let text = format!("BEGIN:FILE\n{}END:FILE\n", relevant_lines(text)?);
    let file = read_calendar_simple(&text).map_err(|error| {
        let line = error.input.lines().next().unwrap_or_default();
        format!("is not a valid iCalendar file near {:?}", shorten(line))
    })?;
    let roots = file.first().map_or(&[][..], |file| &file.components);
    let components = roots
        .iter()
        .chain(roots.iter().flat_map(|it| &it.components));
    let events: Vec<_> = components.filter(|it| it.name == "VEVENT").collect();
    let mut reader = EventParser {
        found: ParsedHolidays::default(),
        zones: ZoneData::bundled(),
        moved: events.iter().filter_map(|it| moved_from(it)).collect(),
        days_left: DAYS_MAX,
        rules_left: RULES_MAX,
        timed: Vec::new(),
    };
    for event in events {
        let name = shorten(value(event, "SUMMARY").unwrap_or("without a name"));
        let read = reader.event(event, &name);
        read.map_err(|why| format!("event {name:?}: {why}"))?;
    }
    if let [first, ..] = &reader.timed[..] {
        reader.found.notes.push(format!(
            "left out events that have a time of day: {}, such as {first:?}",
            reader.timed.len()
        ));
    }
    match reader.found.days.is_empty() {
        true => Err("the iCalendar file has no all-day event".into()),
        false => Ok(reader.found),
    }
}

/// Joins continuation lines, keeps only the relevant properties, and converts their names to upper case.
fn relevant_lines(text: &str) -> Result<String, String> {
    let (mut kept, mut depth) = (String::new(), 0_usize);
    for line in unfold(text).lines().map(punctual_base::text::trim) {
        let (name, rest) = line.split_at(line.find([':', ';']).unwrap_or(0));
        let name = name.to_ascii_uppercase();
        match name.as_str() {
            "BEGIN" => depth += 1,
            "END" => depth = depth.saturating_sub(1),
            name if depth > 0 && PROPERTIES.contains(&name) => {}
            _ => continue,
        }
        if depth > DEPTH_MAX {
            return Err(format!("is nested deeper than {DEPTH_MAX} levels"));
        }
        kept += &match name.as_str() {
            "SUMMARY" | "UID" => format!("{name}{rest}\n"),
            _ => line.to_ascii_uppercase() + "\n",
        };
    }
    match depth {
        0 => Ok(kept),
        _ => Err("the iCalendar file is incomplete: a BEGIN has no END; download it again".into()),
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(60).collect()
}

fn values<'a>(event: &'a Component<'_>, name: &str) -> impl Iterator<Item = &'a str> {
    let named = event.properties.iter().filter(move |it| it.name == name);
    named.map(|it| it.val.as_str().trim())
}

fn value<'a>(event: &'a Component<'_>, name: &str) -> Option<&'a str> {
    values(event, name).next()
}

/// The day of a date or date-time, and its time of day (`000000` for a date).
fn parse_date_time(text: &str) -> Result<(i64, &str), String> {
    let (day, time) = text.split_once('T').unwrap_or((text, "000000"));
    let day = compact_date(&day.replace('-', ""));
    let day = day.ok_or_else(|| format!("{:?} is not a date such as 20321224", shorten(text)))?;
    Ok((day, time.trim_end_matches('Z')))
}

/// If `event` overrides one repetition of another event, returns that event's UID and the replaced day.
fn moved_from<'a>(event: &'a Component<'_>) -> Option<(&'a str, i64)> {
    let (day, _) = parse_date_time(value(event, "RECURRENCE-ID")?).ok()?;
    Some((value(event, "UID")?, day))
}

/// The first day and the number of days. `None`: the event does not run from midnight to midnight.
fn span(event: &Component<'_>) -> Result<Option<(i64, i64)>, String> {
    let start = value(event, "DTSTART").ok_or("has no DTSTART")?;
    let (first, time) = parse_date_time(start)?;
    let length = match (value(event, "DTEND"), value(event, "DURATION")) {
        (Some(end), _) => match parse_date_time(end)? {
            (day, _) if day < first => return Err("DTEND is before DTSTART".into()),
            (day, "000000") => day - first,
            (day, "235900" | "235959") => day - first + 1,
            _ => return Ok(None),
        },
        (None, Some(duration)) => {
            let length = punctual_base::time::duration::parse(duration.trim_start_matches('+'));
            let ms = length.ok().and_then(|it| i64::try_from(it.0).ok());
            match ms.ok_or("DURATION is not a duration such as P1D")? {
                ms if ms % DAY_MS == 0 => ms / DAY_MS,
                _ => return Ok(None),
            }
        }
        (None, None) => 0,
    };
    // Some programs write a one-day event with DTEND equal to DTSTART.
    let is_all_day = time == "000000" && (length > 0 || !start.contains('T'));
    Ok(is_all_day.then_some((first, length.max(1))))
}

struct EventParser<'a> {
    found: ParsedHolidays,
    zones: ZoneData,
    /// UID and day of the repetitions that another event replaces.
    moved: BTreeSet<(&'a str, i64)>,
    days_left: usize,
    rules_left: usize,
    /// The names of events that are not all-day events.
    timed: Vec<String>,
}

impl EventParser<'_> {
    fn event(&mut self, event: &Component<'_>, name: &str) -> Result<(), String> {
        if value(event, "STATUS") == Some("CANCELLED") {
            return Ok(());
        }
        let Some((first, length)) = span(event)? else {
            self.timed.push(name.to_owned());
            return Ok(());
        };
        let mut starts = DaySet::from([first]);
        for rule in values(event, "RRULE") {
            let repeated = self.repetitions(first, rule.trim_end_matches(';'))?;
            if !rule.contains("COUNT=") && !rule.contains("UNTIL=") {
                let mut days = self.days(&repeated, length)?;
                days.retain(|day| *day < END);
                self.found.patterns.extend(YearlyPattern::all_of(&days));
            }
            // Drop a first day before 1970 without a note, because the rule's later repetitions are still imported.
            starts.retain(|day| *day >= 0);
            starts.extend(repeated);
        }
        let listed = |name| values(event, name).flat_map(|list| list.split(','));
        for extra in listed("RDATE") {
            starts.insert(parse_date_time(extra)?.0);
        }
        for removed in listed("EXDATE") {
            starts.remove(&parse_date_time(removed)?.0);
        }
        if let (Some(uid), None) = (value(event, "UID"), moved_from(event)) {
            starts.retain(|day| !self.moved.contains(&(uid, *day)));
        }
        let mut days = self.days(&starts, length)?;
        days.retain(|day| *day < END || first >= END);
        self.found.days.extend(days);
        Ok(())
    }

    fn days(&mut self, starts: &DaySet, length: i64) -> Result<DaySet, String> {
        let count = usize::try_from(length).unwrap_or(usize::MAX);
        let left = self
            .days_left
            .checked_sub(count.saturating_mul(starts.len()));
        self.days_left = left.ok_or(format!("the events cover more than {DAYS_MAX} days"))?;
        Ok(starts.iter().flat_map(|day| *day..day + length).collect())
    }

    /// Returns the start days of a repeating event, from 1970 to 2199.
    fn repetitions(&mut self, mut first: i64, rule: &str) -> Result<DaySet, String> {
        let left = self.rules_left.checked_sub(1);
        self.rules_left = left.ok_or(format!("more than {RULES_MAX} events repeat"))?;
        let is_plain = |part: &str| {
            !part.starts_with("COUNT=") && (!part.starts_with("INTERVAL=") || part == "INTERVAL=1")
        };
        // Rules begin in 1970 at the earliest. A plain yearly rule is the same from any year, and 1972 has a 29 February.
        if first < 0 && rule.contains("FREQ=YEARLY") && rule.split(';').all(is_plain) {
            let (_, month, day) = civil_from_days(first);
            first = days_from_civil(1972, month, day);
        }
        let start = date(first).replace('-', "");
        let spec = RuleSpec::new(When::Rrule(format!(
            "DTSTART:{start}T000000Z\nRRULE:{rule}"
        )));
        let rule = CompiledRule::stored(&spec, &self.zones, "", &|_| None).map_err(|errors| {
            let details: Vec<_> = errors.into_iter().map(|error| error.detail).collect();
            format!("RRULE: {}", details.join("; "))
        })?;
        let after = |day: &i64| {
            let next = rule.next(Timestamp::from_millis((day + 1) * DAY_MS - 1))?;
            Some(next.nominal.millis().div_euclid(DAY_MS))
        };
        Ok(std::iter::successors(after(&(first - 1)), after).collect())
    }
}
