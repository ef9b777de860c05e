//! Detects rows of a date list whose date may not be a holiday, so that no file is misread silently.

use super::date_list::SEPARATORS;

/// Keys in YAML, TOML or JSON whose meaning a list of holidays cannot express.
const KEYS: [&str; 6] = [
    "include_dates",
    "include_rules",
    "exclude_rules",
    "workdays",
    "working_days",
    "business_days",
];

fn bare(text: &str) -> String {
    text.trim_matches(|c: char| !c.is_alphanumeric())
        .to_lowercase()
}

/// Splits a row at the separators outside quotes.
fn fields(row: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    row.split(move |c| {
        is_quoted ^= c == '"';
        !is_quoted && SEPARATORS.contains(&c)
    })
}

/// Rejects a row that belongs to a manifest or to a calendar's definition.
pub(super) fn check_structure(row: &str) -> Result<(), String> {
    for (key, value) in fields(row).filter_map(|field| field.split_once([':', '='])) {
        let key = bare(key);
        if key == "kind" && bare(value) == "calendar" {
            return Err(
                "this is a manifest, not a list of holidays; load it with `punctual apply`".into(),
            );
        }
        if KEYS.contains(&key.as_str())
            || (key == "exclude_dates" && row.contains('"') && row.contains('{'))
        {
            return Err(format!(
                "a list of holidays cannot have the key {key}; write the calendar as JSON with nothing above it, or load a manifest with `punctual apply`"
            ));
        }
    }
    Ok(())
}

/// Headings that say whether a day is off, or a working day. They may also have `is` in front, and `day` at the end.
const OFF_HEADINGS: [&str; 9] = [
    "holiday",
    "closed",
    "off",
    "dayoff",
    "free",
    "nonwork",
    "nonworking",
    "nonbusiness",
    "nontrading",
];
const WORK_HEADINGS: [&str; 5] = ["work", "working", "business", "trading", "open"];

/// A field that marks its row as a working day.
pub(super) struct WorkdayMark<'a> {
    pub(super) value: &'a str,
    pub(super) title: String,
    /// False if the column may describe something else. An office can be closed on a day that is no `public_holiday`.
    pub(super) is_certain: bool,
}

/// Returns the value that means a working day under this heading, and whether the heading leaves no doubt.
fn workday_value(title: &str, is_only_value: bool) -> Option<(bool, bool)> {
    let word: String = title.chars().filter(|c| c.is_alphabetic()).collect();
    let word = word.strip_prefix("is").unwrap_or(&word);
    let is_one_of = |all: &[&str]| {
        all.iter()
            .any(|it| matches!(word.strip_prefix(it), Some("" | "day")))
    };
    let has = |parts: &[&str]| parts.iter().any(|part| title.contains(part));
    if has(&["holiday", "closed", "offday", "off_day", "non", "free"]) || title.ends_with("off") {
        Some((false, is_one_of(&OFF_HEADINGS)))
    } else if has(&WORK_HEADINGS) {
        Some((true, is_one_of(&WORK_HEADINGS)))
    } else {
        // Other columns, such as `fixed` or `country`, say nothing about the day.
        is_only_value.then_some((false, word.is_empty()))
    }
}

/// Returns the field that most clearly marks the row as a working day, such as `false` under the heading `is_holiday`.
pub(super) fn workday_mark<'a>(row: &'a str, heading: &str) -> Option<WorkdayMark<'a>> {
    let mut titles = fields(heading);
    let is_only_value = fields(row).count() <= 2;
    let (mut marks, mut is_closed) = (Vec::new(), false);
    for field in fields(row).map(str::trim) {
        let column = titles.next().unwrap_or_default();
        let (title, value) = field.split_once([':', '=']).unwrap_or((column, field));
        let (title, value) = (bare(title), bare(value));
        let is_true = match value.as_str() {
            "true" | "yes" | "y" | "t" | "1" => true,
            "false" | "no" | "n" | "f" | "0" => false,
            _ => continue,
        };
        match workday_value(&title, is_only_value && value == "false") {
            Some((workday, is_certain)) if workday == is_true => marks.push(WorkdayMark {
                value: field,
                title,
                is_certain,
            }),
            Some((_, true)) => is_closed |= !title.contains("holiday"),
            _ => {}
        }
    }
    // A row that says `closed` is a day off, even if it is no holiday.
    marks.retain(|it| !(is_closed && it.title.contains("holiday")));
    marks.into_iter().min_by_key(|it| !it.is_certain)
}
