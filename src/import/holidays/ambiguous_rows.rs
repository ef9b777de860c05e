//! Detects rows of a date list whose date may not be a holiday, so that the file is rejected instead of misread.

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

/// Returns the field that marks the row as a working day, such as `false` under the heading `is_holiday`.
pub(super) fn workday_mark<'a>(row: &'a str, heading: &str) -> Option<&'a str> {
    let mut titles = fields(heading);
    let is_only_value = fields(row).count() <= 2;
    fields(row).map(str::trim).find(|field| {
        let column = titles.next().unwrap_or_default();
        let (title, value) = field.split_once([':', '=']).unwrap_or((column, *field));
        let (title, value) = (bare(title), bare(value));
        let has = |parts: &[&str]| parts.iter().any(|part| title.contains(part));
        let is_true = ["true", "yes", "y", "t", "1"].contains(&value.as_str());
        let is_false = ["false", "no", "n", "f", "0"].contains(&value.as_str());
        if has(&["holiday", "closed", "offday", "off_day", "non", "free"]) || title.ends_with("off")
        {
            is_false
        } else if has(&["work", "business", "trading", "open"]) {
            is_true
        } else {
            // Other columns, such as `fixed` or `country`, say nothing about the day.
            is_only_value && value == "false"
        }
    })
}
