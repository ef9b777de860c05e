//! Parses a crontab line as supercronic does. It does no I/O.
//!
//! This module finds the time fields, and rewrites those that Punctual spells or reads differently. The `calendar` crate
//! checks their values, so some expressions that supercronic rejects, such as `FRI-SUN`, are accepted.

use super::fields::{ParsedTimeFields, looks_like_field, take};
use super::line::{BLANKS, Line, Setting, split_word};

const LONG_NAMES: &str = "JANUARY FEBRUARY MARCH APRIL JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER \
    SUNDAY MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY";

/// Classifies a line. Unlike in cron, a value keeps its trailing blanks, and its quotes need not match.
pub(super) fn read(text: &str) -> Line<'_> {
    let text = text.trim_start_matches(BLANKS);
    if text.is_empty() || text.starts_with('#') {
        return Line::Empty;
    }
    let (name, value) = text.split_once('=').unwrap_or_default();
    let name = name.trim_end_matches(BLANKS);
    if name.is_empty() || name.contains(BLANKS) {
        return Line::Job { quiet: false, text };
    }
    let value = value.trim_start_matches(BLANKS);
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    let unquoted = within('"').or(within('\''));
    Line::Setting(Setting {
        name,
        value: unquoted.unwrap_or(value),
        quoted: unquoted.is_some(),
    })
}

/// Splits a line into its five, six or seven time fields and its command.
pub(super) fn split(text: &str) -> Result<(ParsedTimeFields, &str), String> {
    let count = match take(text, 7).0.as_slice() {
        [_, _, _, _, _, weekday, year] if is_weekday(weekday) && is_year(year) => 7,
        [_, _, _, _, _, year, ..] if is_year(year) => 6,
        _ => 5,
    };
    let (words, command) = take(text, count);
    let mut fields: Vec<String> = words.into_iter().map(normalise).collect();
    let Some([_, _, day, _, weekday, ..]) = fields.get_mut(usize::from(count == 7)..) else {
        return Err(
            "a job needs five time fields and a command, and a setting needs NAME=value".into(),
        );
    };
    let (program, _) = split_word(command);
    if looks_like_field(program) {
        return Err(format!(
            "supercronic would run {program:?} as the command; write five time fields, six that end with the year, or \
             seven that also start with the second"
        ));
    }
    let mut time = ParsedTimeFields::default();
    let items = weekday.split(',').map(weekday_item);
    *weekday = items.collect::<Result<Vec<_>, _>>()?.join(",");
    // Either day field may match unless one is a bare `*`. Punctual, like cron, would take `*/2` for a wildcard too.
    if day != "*" && weekday != "*" {
        *day = day.replace('*', "1-31");
        *weekday = weekday.replace('*', "0-6");
    }
    if count == 6 {
        fields.insert(0, "0".into());
        let note = "six time fields start with the minute and end with the year; to give seconds, write seven";
        time.notes.push(note.into());
    }
    time.cron = fields.join(" ");
    Ok((time, command))
}

/// Shortens names, drops empty list items, and reduces a list with a wildcard to `*`.
fn normalise(field: &str) -> String {
    let mut field = field.to_ascii_uppercase();
    for name in LONG_NAMES.split(' ') {
        field = field.replace(name, name.get(..3).unwrap_or(name));
    }
    let items: Vec<&str> = field.split(',').filter(|item| !item.is_empty()).collect();
    if items.iter().any(|item| matches!(*item, "*" | "?")) {
        "*".into()
    } else if items.is_empty() {
        field
    } else {
        items.join(",")
    }
}

fn is_weekday(word: &str) -> bool {
    looks_like_field(&normalise(word).replace('L', ""))
}

fn is_year(word: &str) -> bool {
    let first = word.split([',', '-', '/']).next().unwrap_or_default();
    looks_like_field(word) && (matches!(first, "*" | "?") || first.len() == 4)
}

/// Supercronic turns 7, and any weekday with a leading zero, into 0 before it expands a range. Where its reading then
/// differs from cron's, the line is rejected, because either could be meant.
fn weekday_item(item: &str) -> Result<String, String> {
    let days = item.split(['/', '#', 'L']).next().unwrap_or_default();
    let is_padded = |day: &str| matches!(day.as_bytes(), [b'0', b'1'..=b'7']);
    if days.split('-').any(is_padded) || matches!(days, "0-7" | "SUN-7" | "7-7") {
        return Err(format!(
            "day of week: supercronic reads {days:?} as Sunday, unlike cron; write *, or the days from 0 to 6 without leading zeros"
        ));
    }
    let ends_on_sunday = ["-7/", "-SUN/"].iter().any(|end| item.contains(end));
    if ends_on_sunday {
        return Err(format!(
            "day of week: supercronic ignores {item:?}, because Sunday is its first day; list the days instead"
        ));
    }
    Ok(match item.strip_prefix('7') {
        Some(rest) if rest.starts_with(['-', '/']) => format!("0{rest}"),
        _ => item.to_owned(),
    })
}
