//! Decides whether an iCalendar event is over, even if parts of it are malformed.
//!
//! Invariant: an event with no recognisable year, or with a recurrence whose end is unknown, is never over.

use super::END;
use super::ical_file::Component;
use super::ical_rules::{ExpansionBudget, until};
use super::ical_time::{DAY, Time, duration};
use punctual_base::time::date::days_from_civil;

/// The assumed length in days of an event whose end cannot be parsed.
const UNKNOWN_LENGTH: i64 = 366;

pub(super) fn is_over(event: &Component, today: i64, budget: &ExpansionBudget) -> bool {
    // Add a day, so that the event is over in every time zone.
    last_day(event, budget).is_some_and(|day| day + 1 < today)
}

/// The latest day that the event could affect.
fn last_day(event: &Component, budget: &ExpansionBudget) -> Option<i64> {
    let start = event.value("DTSTART").or_else(|| event.value("DTEND"))?;
    let first = latest_meaning(start)?;
    let length = match (event.value("DTEND"), event.value("DURATION")) {
        (Some(end), _) => latest_meaning(end).map(|day| (day - first).max(0)),
        (None, Some(text)) => duration(text).ok().map(|seconds| seconds / DAY),
        (None, None) => Some(0),
    };
    let mut last = first;
    for (property, item) in event.items("RDATE").chain(event.items("RECURRENCE-ID")) {
        if property.parameter("RANGE") == Some("THISANDFUTURE") {
            return None;
        }
        for text in item.split('/') {
            last = last.max(latest_meaning(text)?);
        }
    }
    for rule in event.values("RRULE") {
        last = last.max(match until(rule) {
            Some(text) => latest_meaning(text)?,
            None if rule.contains("COUNT=") => *budget.expand(rule, first, END).ok()?.last()?,
            None => return None,
        });
    }
    Some(last + length.unwrap_or(UNKNOWN_LENGTH))
}

/// Returns the latest day that `text` can mean. For a malformed date, that is 31 December of the year in its first or
/// last four characters.
fn latest_meaning(text: &str) -> Option<i64> {
    let text = text.trim_start_matches(|c: char| !c.is_ascii_digit());
    let date = text.split(['T', ' ']).next()?;
    if let Ok(time) = Time::parse(date, None) {
        return Some(time.day);
    }
    // Six digits may have a two-digit year: 190427 can mean 19 April 2027.
    if date.len() != 4 && date.len() <= 6 {
        return None;
    }
    let ends = [date.get(..4), date.get(date.len().saturating_sub(4)..)];
    let years = ends
        .into_iter()
        .filter_map(|year| year?.parse::<i64>().ok());
    let year = years.filter(|year| (1900..2200).contains(year)).max()?;
    Some(days_from_civil(year, 12, 31))
}
