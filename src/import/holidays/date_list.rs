//! Parses a list with one date per line, typed by hand or saved from a spreadsheet. A line may contain other text too,
//! such as the holiday's name. Also parses a JSON array of dates, and a JSON object from dates to names.
//!
//! Invariant: only dates that start with the year are accepted, because 01/02/2032 means different days in different
//! countries.

use serde_json::{Map, Value};

use super::ambiguous_rows::{check_structure, workday_mark};
use super::selection::{Action, Labels};
use super::{DaySet, ParsedHolidays, compact_date, day_of, shorten};

const HOW: &str = "write one date on each line, with the year first: 2032-12-24";

pub(super) const SEPARATORS: [char; 4] = [',', ';', '|', '\t'];

/// Parses `text` if it is a JSON object with dates as keys.
pub(super) fn names_by_date(text: &str) -> Option<Map<String, Value>> {
    let object: Map<String, Value> = serde_json::from_str(text).ok()?;
    object
        .keys()
        .any(|key| looks_like_date(key))
        .then_some(object)
}

pub(super) fn read(text: &str, found: &mut ParsedHolidays) -> Result<(), String> {
    let Some(object) = names_by_date(text) else {
        return read_rows(text, found);
    };
    for (date, name) in &object {
        // Require a string as the value. Anything else, such as `false`, could mean that the day is not a holiday.
        let (Some(day), Some(name)) = (day(date), name.as_str()) else {
            return Err(format!(
                "key {:?}: expected a date and a name, such as \"2032-01-01\": \"New Year\"",
                shorten(date)
            ));
        };
        add(day, name, found);
    }
    Ok(())
}

fn add(day: i64, name: &str, found: &mut ParsedHolidays) -> Action {
    let is_padding = |c: char| c.is_whitespace() || c == '"' || SEPARATORS.contains(&c);
    let labels = Labels {
        name: name.trim_matches(is_padding).replace('\n', " "),
        ..Labels::default()
    };
    let action = found.selection.action(&labels);
    found.add(action, &labels, &DaySet::from([day]));
    action
}

/// Splits the text into rows, each with the number of its first line. A quoted field may contain line breaks.
fn rows(text: &str) -> Vec<(usize, String)> {
    let mut rows: Vec<(usize, String)> = Vec::new();
    let mut is_quoted = false;
    for (number, line) in (1..).zip(text.lines()) {
        // A line that starts with a date always starts a new row, so that an unclosed quote above cannot swallow that
        // date.
        is_quoted &= !line
            .split([',', ';', '|', '\t', ' '])
            .next()
            .is_some_and(looks_like_date);
        match rows.last_mut().filter(|_| is_quoted) {
            Some((_, row)) => *row += &format!("\n{line}"),
            None => rows.push((number, line.to_owned())),
        }
        let mut may_open = true;
        for c in line.chars() {
            match c {
                '#' if !is_quoted => break,
                '"' if is_quoted || may_open => (is_quoted, may_open) = (!is_quoted, true),
                ' ' => {}
                _ => may_open = SEPARATORS.contains(&c),
            }
        }
    }
    rows
}

fn read_rows(text: &str, found: &mut ParsedHolidays) -> Result<(), String> {
    let rows = match serde_json::from_str::<Vec<String>>(text) {
        Ok(dates) => (1..).zip(dates).collect(),
        Err(_) => rows(text),
    };
    let (mut headings, mut doubt) = (Vec::new(), None);
    let (mut heading, mut has_plain_date) = (String::new(), false);
    for (number, row) in rows {
        let starts_with =
            |marks: &[&str]| marks.iter().any(|mark| row.trim_start().starts_with(mark));
        if starts_with(&["//", "/*", "<!--"]) {
            continue;
        }
        let mut is_quoted = false;
        let starts_comment = |c: char| {
            is_quoted ^= c == '"';
            c == '#' && !is_quoted
        };
        let line = row.split(starts_comment).next().unwrap_or_default();
        let words = line.split(|c: char| c.is_whitespace() || ",;|\"'=[]".contains(c));
        let dates: Vec<&str> = words.filter(|word| looks_like_date(word)).collect();
        let wrong = |why: String| Err(format!("line {number}: {why}; {HOW}"));
        check_structure(line).map_err(|why| format!("line {number}: {why}"))?;
        let is_json = starts_with(&["{", "[\"", "[{"]) || line.trim() == "[";
        if is_json && has_plain_date {
            return Err(format!(
                "line {number}: JSON begins below a line with a date; remove the text above it"
            ));
        }
        has_plain_date |= !is_json && !dates.is_empty() && !line.contains("\":");
        match dates[..] {
            [] if !line.contains(char::is_alphanumeric) => {}
            [] if found.events.is_empty() => {
                headings.push(number.to_string());
                line.clone_into(&mut heading);
            }
            [] => return wrong("has no date".into()),
            [date] => match day(date) {
                Some(day) => {
                    let action = add(day, &line.replacen(date, "", 1), found);
                    match workday_mark(line, &heading).filter(|_| action == Action::Exclude) {
                        Some(mark) if mark.is_certain => {
                            return Err(format!(
                                "line {number}: {:?} marks {date} as a working day; remove such rows, or select them with --skip or --workdays. If they are days off, remove that column",
                                shorten(mark.value)
                            ));
                        }
                        Some(mark) if doubt.is_none() => {
                            doubt = Some(format!(
                                "warning: line {number}: {date} is loaded as a day off, although it has {:?} under {:?}; if such rows are working days, select them with --skip or --workdays",
                                shorten(mark.value),
                                shorten(&mark.title)
                            ));
                        }
                        _ => {}
                    }
                }
                None => return wrong(format!("{date:?} is not a valid date in this format")),
            },
            _ => return wrong("has several dates, which may be a list or a range".into()),
        }
    }
    if found.events.is_empty() {
        return Err(format!(
            "is not a JSON object, an iCalendar file or a list of dates; {HOW}"
        ));
    }
    if !headings.is_empty() {
        headings.truncate(10);
        let note = format!("skipped as a heading: line {}", headings.join(", "));
        found.notes.push(note);
    }
    found.notes.extend(doubt);
    Ok(())
}

fn looks_like_date(word: &str) -> bool {
    let is_compact = word.len() == 8 && word.bytes().all(|b| b.is_ascii_digit());
    let parts = word.split(['-', '/', '.']).filter(|part| !part.is_empty());
    word.starts_with(|c: char| c.is_ascii_digit()) && (is_compact || parts.count() >= 3)
}

fn day(word: &str) -> Option<i64> {
    // Exported files often write a date as a timestamp at midnight.
    let word = match word.split_once('T') {
        Some((date, time)) if time.starts_with("00:00") => date,
        _ => word.trim_end_matches(':'),
    };
    match word.split(['-', '/', '.']).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 => day_of(year, month, day),
        _ => compact_date(word),
    }
}
