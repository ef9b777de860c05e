//! Parses a cron expression into a [`CronExpr`].
//!
//! Invariants:
//! 1. Parsing never panics, and takes time linear in the text's length, which is limited.
//! 2. Every error names the field, the character position (from 1), and what to write instead.

use super::field::{CronField, CronItem, FieldExpr};
use super::parse_item::digits;
use super::{CronExpr, parse_item};
use crate::error::{Code, RuleError};
use crate::stable_hash::HashSeed;
use crate::unsupported_syntax::UnsupportedNotation;
use punctual_base::limits;
use punctual_base::rule::Dialect;

/// The JSON pointer used in cron errors.
pub(crate) const POINTER: &str = "/cron";

/// Shorthands of Unix cron, each with the expression that it stands for.
pub(crate) const ALIASES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

/// systemd's `OnCalendar` shorthands, which are recognised to give a helpful error.
const ON_CALENDAR_WORDS: [&str; 9] = [
    "minutely",
    "hourly",
    "daily",
    "weekly",
    "monthly",
    "quarterly",
    "semiannually",
    "yearly",
    "annually",
];

type Errors = Vec<RuleError>;

/// Parses a cron expression.
///
/// # Errors
/// All problems found; the list is never empty.
pub(crate) fn parse(text: &str, dialect: Dialect, seed: HashSeed) -> Result<CronExpr, Errors> {
    check_characters(text).map_err(one)?;
    let (zone_prefix, start) = split_prefix(text).map_err(one)?;
    let body = text.get(start..).unwrap_or("");
    let trimmed = body.trim();
    if trimmed.is_empty() {
        let detail = "the expression is empty: write five fields, such as 0 9 * * MON-FRI";
        return Err(one(syntax(detail)));
    }
    if trimmed.starts_with('@') {
        let fields = alias(trimmed).map_err(one)?;
        return fields_of(
            &split(fields, 0),
            dialect_of_alias(dialect),
            seed,
            zone_prefix,
        );
    }
    let (trimmed, offset) = unwrap_call(text, body, start, dialect).map_err(one)?;
    reject_foreign(trimmed).map_err(one)?;
    fields_of(&split(trimmed, offset), dialect, seed, zone_prefix)
}

fn one(e: RuleError) -> Errors {
    vec![e]
}

pub(super) fn syntax(detail: impl Into<String>) -> RuleError {
    RuleError::new(POINTER, Code::Syntax, detail)
}

/// Checks the text's length, which limits the cost of all later steps, and then its characters.
fn check_characters(text: &str) -> Result<(), RuleError> {
    let max = limits::CRON_CHARACTERS.longest();
    if text.len() > max && text.chars().count() > max {
        let detail = format!("longer than {max} characters: split it into several schedules");
        return Err(RuleError::new(POINTER, Code::TooLong, detail));
    }
    let stranger = |c: &char| !matches!(c, ' '..='~' | '\t');
    let Some((at, c)) = text.chars().enumerate().find(|(_, c)| stranger(c)) else {
        return Ok(());
    };
    let (name, fix) = match c {
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "write -"),
        '\u{a0}' | '\u{2000}'..='\u{200b}' | '\u{202f}' | '\u{3000}' | '\u{feff}' => {
            ("a special space character", "write an ordinary space")
        }
        '\u{2217}' | '\u{ff0a}' | '\u{d7}' => ("a typographic asterisk", "write *"),
        '\n' | '\r' => ("a line break", "remove it"),
        c if c.is_control() => ("a control character", "remove it"),
        _ => (
            "not an ASCII character",
            "a cron expression can contain only ASCII, so remove or replace this character",
        ),
    };
    let code = u32::from(c);
    let detail = format!("character {}: U+{code:04X} is {name}: {fix}", at + 1);
    Err(RuleError::new(POINTER, Code::Character, detail))
}

/// Returns the zone of a `CRON_TZ=` or `TZ=` prefix, if there is one, and the offset of the remaining text.
fn split_prefix(text: &str) -> Result<(Option<String>, usize), RuleError> {
    let lead = text.len() - text.trim_start().len();
    let body = text.trim_start();
    let upper = body.get(..8).unwrap_or(body).to_ascii_uppercase();
    let key = match upper {
        u if u.starts_with("CRON_TZ=") => 8,
        u if u.starts_with("TZ=") => 3,
        _ => return Ok((None, 0)),
    };
    let value = body.get(key..).unwrap_or("");
    let end = value.find([' ', '\t']).unwrap_or(value.len());
    let zone = value.get(..end).unwrap_or("");
    if zone.is_empty() {
        let detail = "the zone after TZ= is empty: write TZ=Europe/Rome, or use time_zone";
        return Err(syntax(detail));
    }
    Ok((Some(zone.to_owned()), lead + key + end))
}

fn alias(text: &str) -> Result<&'static str, RuleError> {
    let word = text.to_ascii_lowercase();
    if let Some((_, fields)) = ALIASES.iter().find(|(name, _)| *name == word) {
        return Ok(fields);
    }
    match word.split_whitespace().next().unwrap_or("") {
        "@reboot" => Err(UnsupportedNotation::Reboot.to_error(POINTER)),
        "@every" => Err(UnsupportedNotation::EveryAlias.to_error(POINTER)),
        other => {
            let known: Vec<&str> = ALIASES.iter().map(|(name, _)| *name).collect();
            let detail = format!("{other} is not an alias: write one of {}", known.join(", "));
            Err(syntax(detail))
        }
    }
}

/// Shorthands such as `@weekly` expand to Unix cron, so they are parsed as Unix cron whatever the rule's dialect.
const fn dialect_of_alias(_: Dialect) -> Dialect {
    Dialect::Unix
}

/// Strips the `cron(…)` wrapper in the EventBridge dialect and rejects it in other dialects. Always rejects `rate(…)`.
fn unwrap_call<'t>(
    text: &'t str,
    body: &'t str,
    start: usize,
    dialect: Dialect,
) -> Result<(&'t str, usize), RuleError> {
    let offset = start + (body.len() - body.trim_start().len());
    let trimmed = body.trim();
    let lower = trimmed.get(..5).unwrap_or("").to_ascii_lowercase();
    if lower == "rate(" {
        return Err(rate_error(trimmed));
    }
    if lower != "cron(" {
        return Ok((trimmed, offset));
    }
    if dialect != Dialect::EventBridge {
        let detail = "cron(…) is EventBridge notation, which counts weekdays from 1 = Sunday: set dialect to eventbridge, or write \
         five plain fields, with names for weekdays";
        return Err(RuleError::new(POINTER, Code::AmbiguousDialect, detail));
    }
    let end = offset + trimmed.len();
    if !trimmed.ends_with(')') {
        return Err(syntax(format!(
            "character {end}: cron( is not closed: end it with )"
        )));
    }
    Ok((text.get(offset + 5..end - 1).unwrap_or(""), offset + 5))
}

/// Builds the error for an expression like `rate(5 minutes)`, suggesting the equivalent `every` rule.
fn rate_error(text: &str) -> RuleError {
    let inner = text.get(5..).unwrap_or("").trim_end_matches(')');
    let mut words = inner.split_whitespace();
    let (count, unit) = (words.next().unwrap_or(""), words.next().unwrap_or(""));
    let letter = match unit.trim_end_matches('s') {
        "minute" => "m",
        "hour" => "h",
        "day" => "d",
        _ => return UnsupportedNotation::Rate.to_error(POINTER),
    };
    if digits(count).is_none() {
        return UnsupportedNotation::Rate.to_error(POINTER);
    }
    let what = UnsupportedNotation::Rate.what();
    let detail = format!("{what}: write \"every\": \"{count}{letter}\" in the rule");
    RuleError::new(POINTER, Code::Unsupported, detail)
}

/// Rejects other schedulers' notations with a specific error, rather than as malformed cron.
fn reject_foreign(text: &str) -> Result<(), RuleError> {
    if text.contains('~') {
        return Err(UnsupportedNotation::RandomRange.to_error(POINTER));
    }
    let lower = text.to_ascii_lowercase();
    if text.contains(':') || text.contains("..") || ON_CALENDAR_WORDS.contains(&lower.as_str()) {
        return Err(UnsupportedNotation::OnCalendar.to_error(POINTER));
    }
    Ok(())
}

/// A field's text and the position of its first character, counted from 1.
pub(super) type FieldText<'t> = (&'t str, usize);

/// Splits at blanks. `offset` is where `text` begins in the whole expression.
fn split(text: &str, offset: usize) -> Vec<FieldText<'_>> {
    let base = text.as_ptr() as usize;
    text.split([' ', '\t'])
        .filter(|f| !f.is_empty())
        .map(|f| (f, f.as_ptr() as usize - base + offset + 1))
        .collect()
}

/// Which fields, in order, an expression with `count` fields has in this cron dialect.
fn layout(dialect: Dialect, count: usize) -> Result<&'static [CronField], RuleError> {
    use CronField::{DayOfMonth, DayOfWeek, Hour, Minute, Month, Second, Year};
    const ALL: &[CronField] = &[Second, Minute, Hour, DayOfMonth, Month, DayOfWeek, Year];
    let picked = match (dialect, count) {
        (Dialect::Unix, 5) => ALL.get(1..6),
        (Dialect::Unix | Dialect::Quartz, 6) => ALL.get(..6),
        (Dialect::Unix | Dialect::Quartz, 7) => Some(ALL),
        (Dialect::EventBridge, 6) => ALL.get(1..),
        _ => None,
    };
    picked.ok_or_else(|| {
        let wanted = match dialect {
            Dialect::Unix => {
                "five (minute hour day-of-month month day-of-week), six (seconds first) or seven (seconds first and year \
                 last)"
            }
            Dialect::Quartz => {
                "six (second minute hour day-of-month month day-of-week) or seven (year last) in the quartz dialect"
            }
            Dialect::EventBridge => {
                "six (minute hour day-of-month month day-of-week year) in the eventbridge dialect"
            }
        };
        let s = if count == 1 { "" } else { "s" };
        let detail = format!("{count} field{s}, expected {wanted}");
        RuleError::new(POINTER, Code::FieldCount, detail)
    })
}

fn fields_of(
    texts: &[FieldText<'_>],
    dialect: Dialect,
    seed: HashSeed,
    zone_prefix: Option<String>,
) -> Result<CronExpr, Errors> {
    let layout = layout(dialect, texts.len()).map_err(one)?;
    let mut errors = Vec::new();
    let mut slots: [Option<FieldExpr>; 7] = [const { None }; 7];
    for (field, text) in layout.iter().copied().zip(texts) {
        match parse_item::field(field, *text, dialect, seed) {
            Ok(parsed) => {
                if let Some(slot) = slots.get_mut(field as usize) {
                    *slot = Some(parsed);
                }
            }
            Err(mut e) => {
                hint_at_layout(&mut e, field, layout);
                errors.push(e);
            }
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let [second, minute, hour, day_of_month, month, day_of_week, year] = slots;
    let (Some(minute), Some(hour), Some(day_of_month), Some(month), Some(day_of_week)) =
        (minute, hour, day_of_month, month, day_of_week)
    else {
        return Err(one(syntax("a field is missing")));
    };
    let expr = CronExpr {
        dialect,
        zone_prefix,
        second,
        minute,
        hour,
        day_of_month,
        month,
        day_of_week,
        year,
    };
    check_question_marks(&expr, layout, texts).map_err(one)?;
    Ok(expr)
}

/// Adds a hint that the first field is seconds, because users who write six fields often expect the extra one to come
/// last.
fn hint_at_layout(e: &mut RuleError, field: CronField, layout: &[CronField]) {
    let seconds_first = layout.first() == Some(&CronField::Second);
    let late = matches!(
        field,
        CronField::Month | CronField::DayOfWeek | CronField::Year
    );
    if seconds_first && late {
        let n = if layout.len() == 6 { "six" } else { "seven" };
        e.detail
            .push_str(&format!(" ({n} fields: the first field is seconds)"));
    }
}

/// Checks the use of `?`. Quartz and EventBridge require it in exactly one day field. In the Unix dialect, it makes
/// numeric weekdays ambiguous.
fn check_question_marks(
    expr: &CronExpr,
    layout: &[CronField],
    texts: &[FieldText<'_>],
) -> Result<(), RuleError> {
    let asks = |f: &FieldExpr| f.items.contains(&CronItem::Question);
    let (dom, dow) = (asks(&expr.day_of_month), asks(&expr.day_of_week));
    if expr.dialect != Dialect::Unix {
        if dom == dow {
            let detail = "exactly one of day of month and day of week must be ? in this dialect: \
                          put ? into the one that does not matter";
            return Err(syntax(detail));
        }
        return Ok(());
    }
    let place = layout.iter().position(|f| *f == CronField::DayOfWeek);
    let Some((text, at)) = place.and_then(|i| texts.get(i)) else {
        return Ok(());
    };
    // Digits after `/` or `#` are a step or an ordinal, not a weekday.
    let numbered = text.split(',').any(|item| {
        let days = item.split(['/', '#']).next().unwrap_or("");
        days.bytes().any(|b| b.is_ascii_digit())
    });
    if dom && numbered {
        let detail = format!(
            "day of week: \"{text}\" at character {at} is ambiguous in an expression with ?, because 1 is Sunday in \
             Quartz and Monday in Unix cron and Spring: write a name such as MON, replace ? with * if 1 is Monday, or set \
             the dialect to quartz if 1 is Sunday"
        );
        return Err(RuleError::new(POINTER, Code::AmbiguousDialect, detail));
    }
    Ok(())
}
