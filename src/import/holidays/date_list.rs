//! Parses a list with one date per line, typed by hand or saved from a spreadsheet. A line may contain other text too,
//! such as the holiday's name.
//!
//! Invariant: only dates that start with the year are accepted, because 01/02/2032 means different days in different
//! countries.

use super::{ParsedHolidays, compact_date, day_of};

const HOW: &str = "write one date on each line, with the year first: 2032-12-24";

pub(super) fn read(text: &str) -> Result<ParsedHolidays, String> {
    let mut found = ParsedHolidays::default();
    // Also accept a JSON array of dates.
    let lines = serde_json::from_str::<Vec<String>>(text)
        .unwrap_or_else(|_| text.split(['\n', '\r']).map(str::to_owned).collect());
    let mut headings = Vec::new();
    for (number, line) in (1_usize..).zip(&lines) {
        let line = line.split('#').next().unwrap_or_default();
        let words = line.split(|c: char| c.is_whitespace() || ",;|\"'=[]".contains(c));
        let dates: Vec<&str> = words.filter(|word| looks_like_date(word)).collect();
        let wrong = |why: String| Err(format!("line {number}: {why}; {HOW}"));
        match dates[..] {
            [] if !line.contains(char::is_alphanumeric) => {}
            [] if found.days.is_empty() => headings.push(number.to_string()),
            [] => return wrong("has no date".into()),
            [date] => match day(date) {
                Some(day) => drop(found.days.insert(day)),
                None => return wrong(format!("{date:?} is not a valid date in this format")),
            },
            _ => return wrong("has several dates, which may be a list or a range".into()),
        }
    }
    if found.days.is_empty() {
        return Err(format!(
            "is not a JSON object, an iCalendar file or a list of dates; {HOW}"
        ));
    }
    if !headings.is_empty() {
        headings.truncate(10);
        let note = format!("skipped as a heading: line {}", headings.join(", "));
        found.notes.push(note);
    }
    Ok(found)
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
