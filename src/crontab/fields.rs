//! Parses the time fields of a crontab line, following the rules of the cron that runs it today. It does no I/O.
//!
//! Invariant: the resulting expression means the same to the `calendar` crate as the original does to that cron. Syntax
//! that only `calendar` supports is rejected. Syntax with a different meaning is rewritten or rejected.

use super::line::{BLANKS, split_word};
use super::{Dialect, Flavour};

/// The schedule aliases that cron accepts after `@`.
pub const ALIASES: [&str; 7] = [
    "yearly", "annually", "monthly", "weekly", "daily", "midnight", "hourly",
];

/// The parsed time fields of a crontab line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ParsedTimeFields {
    /// The cron expression, in Punctual's syntax.
    pub(super) cron: String,
    /// Notes for the user about the expression.
    pub(super) notes: Vec<String>,
    /// The first item in a time field whose syntax cron does not support, although Punctual might.
    pub(super) unsupported_item: Option<String>,
}

/// The valid values of one of cron's five time fields.
struct CronField {
    name: &'static str,
    min: u16,
    max: u16,
    /// Number of values that `*` matches. Any larger step has the same effect as a step of this size.
    size: u16,
    names: &'static [&'static str],
}

pub const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
pub const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

const fn field(
    name: &'static str,
    min: u16,
    max: u16,
    names: &'static [&'static str],
) -> CronField {
    // Weekdays have only seven distinct values, because both 0 and 7 mean Sunday.
    let size = if names.len() == 7 { 7 } else { max - min + 1 };
    CronField {
        name,
        min,
        max,
        size,
        names,
    }
}

const FIELDS: [CronField; 5] = [
    field("minute", 0, 59, &[]),
    field("hour", 0, 23, &[]),
    field("day of month", 1, 31, &[]),
    field("month", 1, 12, &MONTHS),
    field("day of week", 0, 7, &WEEKDAYS),
];

/// Whether a word consists only of time field syntax: numbers, wildcards, month and weekday names, and separators.
pub fn looks_like_field(word: &str) -> bool {
    let piece = |p: &str| {
        let number = p.trim_end_matches(['L', 'W']);
        let name = p.to_ascii_lowercase();
        (!number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()))
            || matches!(p, "*" | "?" | "L" | "LW")
            || MONTHS.contains(&name.as_str())
            || WEEKDAYS.contains(&name.as_str())
    };
    word.starts_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '*' | '?' | '~'))
        && word
            .split([',', '-', '/', '~', '#'])
            .all(|p| p.is_empty() || piece(p))
}

/// Like [`split`], for an `@reboot` line. A schedule needs a rule, so the line gets the last possible day.
pub(super) fn split_reboot(text: &str) -> Option<(ParsedTimeFields, &str)> {
    let (word, rest) = split_word(text);
    let time = ParsedTimeFields {
        cron: "0 0 0 31 12 * 2199".into(),
        ..ParsedTimeFields::default()
    };
    (word == "@reboot").then_some((time, rest))
}

/// Splits a line into its parsed time fields and the remaining text.
///
/// # Errors
/// The reason why the line is rejected.
pub(super) fn split(
    text: &str,
    dialect: Dialect,
    flavour: Flavour,
) -> Result<(ParsedTimeFields, &str), String> {
    if let Some(word) = text.strip_prefix('@') {
        let (word, rest) = split_word(word);
        let cron = alias(word, rest)?;
        let (first, _) = split_word(rest);
        if first.starts_with(|c: char| c.is_ascii_digit() || c == '*') && looks_like_field(first) {
            return Err(format!(
                "{first:?} is where the command should be: write @{word} or the time fields, not both"
            ));
        }
        let time = ParsedTimeFields {
            cron,
            ..ParsedTimeFields::default()
        };
        return Ok((time, rest));
    }
    if flavour == Flavour::Supercronic {
        return super::supercronic::split(text);
    }
    let count = count(text, dialect)?;
    let (fields, rest) = take(text, count);
    if fields.len() < count {
        return Err(format!(
            "has {} words; a job needs five time fields and a command, a setting needs NAME=value",
            fields.len()
        ));
    }
    let time = if count == 5 {
        unix(&fields, flavour)?
    } else {
        extended_fields(&fields, dialect)?
    };
    Ok((time, rest))
}

pub(super) fn take(text: &str, count: usize) -> (Vec<&str>, &str) {
    let mut rest = text;
    let mut fields = Vec::with_capacity(count);
    for _ in 0..count {
        let (field, after) = split_word(rest);
        if field.is_empty() {
            break;
        }
        fields.push(field);
        rest = after;
    }
    (fields, rest)
}

/// Returns how many time fields to read from the line: five, six or seven. A line with fewer also gives five.
fn count(text: &str, dialect: Dialect) -> Result<usize, String> {
    let words = text.split(BLANKS).filter(|w| !w.is_empty());
    let seen = words.take(7).take_while(|w| looks_like_field(w)).count();
    if seen <= 5 {
        return Ok(5);
    }
    if dialect != Dialect::Unix {
        let (fields, _) = take(text, 7);
        let year = |w: &&str| w.starts_with('*') || w.split(['-', ',', '/']).any(|p| p.len() == 4);
        return Ok(if seen == 7 && fields.last().is_some_and(year) {
            7
        } else {
            6
        });
    }
    let (_, command) = take(text, 5);
    let (sixth, _) = split_word(command);
    let n = if seen == 6 { "six" } else { "seven" };
    Err(format!(
        "has {n} time fields, but cron reads five and would run {sixth:?} as the command. Write five fields, or pass \
         --dialect seconds if the first field holds seconds (ofelia, go-crond, node-cron), --dialect years if the last \
         field is the year, or --flavour supercronic"
    ))
}

fn alias(word: &str, rest: &str) -> Result<String, String> {
    if ALIASES.contains(&word) {
        return Ok(format!("@{word}"));
    }
    let lower = word.to_ascii_lowercase();
    let (value, _) = split_word(rest);
    Err(match lower.as_str() {
        "reboot" => "@reboot runs when a machine starts, which is not a time that can be scheduled; leave it to the machine's init system, or run the file with `punctual cron` without --name"
            .into(),
        known if ALIASES.contains(&known) => {
            format!("cron accepts @{known} only in lower case, and rejects @{word}; write @{known}")
        }
        "every_minute" => "@every_minute works only in FreeBSD's cron; write * * * * *".into(),
        "every_second" => {
            "@every_second works only in FreeBSD's cron; create a schedule with \"every\": \"1s\"".into()
        }
        "every" => format!(
            "@every is an interval used by Go schedulers, not a time of day; create a schedule with \"every\": {value:?}"
        ),
        other if !other.is_empty() && other.bytes().all(|b| b.is_ascii_digit()) => format!(
            "@{other} works only in FreeBSD's cron, where it means that many seconds after the last run ended; create a \
             schedule with \"after_end\": \"{other}s\""
        ),
        _ => format!(
            "@{word} is not known; use @yearly, @monthly, @weekly, @daily, @hourly or five fields"
        ),
    })
}

/// Parses the six or seven time fields of other schedulers, whose syntax matches Punctual's.
fn extended_fields(fields: &[&str], dialect: Dialect) -> Result<ParsedTimeFields, String> {
    let mut cron = fields.join(" ");
    if dialect == Dialect::Years && fields.len() == 6 {
        cron.insert_str(0, "0 ");
    }
    let days = if dialect == Dialect::Years && fields.len() == 6 {
        (fields.get(2), fields.get(4))
    } else {
        (fields.get(3), fields.get(5))
    };
    let (Some(month_day), Some(weekday)) = days else {
        return Err("a field is missing".into());
    };
    let bare = |f: &str| f == "*" || f == "?";
    if !bare(month_day)
        && !bare(weekday)
        && (month_day.starts_with('*') || weekday.starts_with('*'))
    {
        return Err(format!(
            "sets both the day of the month and the day of the week, one of them with */n. Schedulers disagree on what that means; list the days instead of {}",
            if month_day.starts_with('*') {
                month_day
            } else {
                weekday
            }
        ));
    }
    Ok(ParsedTimeFields {
        cron,
        ..ParsedTimeFields::default()
    })
}

/// Parses the five standard time fields, following cron's rules.
fn unix(fields: &[&str], flavour: Flavour) -> Result<ParsedTimeFields, String> {
    let mut time = ParsedTimeFields::default();
    let mut texts = Vec::with_capacity(5);
    for (text, field) in fields.iter().zip(&FIELDS) {
        let mut items = Vec::new();
        for item in text.split(',') {
            items.push(field.item(item, flavour, &mut time)?);
        }
        texts.push(items.join(","));
    }
    time.cron = texts.join(" ");
    Ok(time)
}

impl CronField {
    /// Translates one item of a comma-separated list into Punctual's syntax.
    fn item(
        &self,
        item: &str,
        flavour: Flavour,
        time: &mut ParsedTimeFields,
    ) -> Result<String, String> {
        let name = self.name;
        if item.contains('~') {
            return Err(format!(
                "{name}: {item:?} picks a new random value each time cron starts, and Debian's cron reads only the part \
                 before ~; write one value, such as the first of the range"
            ));
        }
        let (body, step) = match item.split_once('/') {
            Some((body, step)) => (body, Some(step)),
            None => (item, None),
        };
        let range = body.split_once('-');
        let known = |v: &str| self.value(v).is_some();
        let plain = match range {
            Some((from, to)) => known(from) && known(to),
            None => body == "*" || known(body),
        };
        if !plain {
            // Record the unsupported item instead of failing now. If the `calendar` crate rejects it too, that crate's
            // error message is better.
            time.unsupported_item.get_or_insert_with(|| item.to_owned());
            return Ok(item.to_owned());
        }
        if let (Some(step), None) = (step, range)
            && body != "*"
        {
            let max = self.max.min(self.min + self.size - 1);
            return Err(format!(
                "{name}: {item:?}: cron takes a step only after * or a range; write {body}-{max}/{step}"
            ));
        }
        let ends = range.and_then(|(a, b)| Some((self.value(a)?, self.value(b)?)));
        let body = match ends {
            Some((from, to)) if from > to => self.backwards(from, to, item, step, flavour)?,
            _ => body.to_owned(),
        };
        Ok(match step {
            None => body,
            Some(step) => format!("{body}/{}", self.step(step, item, time)),
        })
    }

    /// Handles a range whose end is before its start. It is an error, except that cronie reads a final Sunday as day 7.
    fn backwards(
        &self,
        from: u16,
        to: u16,
        item: &str,
        step: Option<&str>,
        flavour: Flavour,
    ) -> Result<String, String> {
        let (name, max, week) = (self.name, self.max, self.names.len() == 7);
        if week && to == 0 {
            if flavour == Flavour::Cronie && step.is_none() {
                return Ok(format!("{from}-7"));
            }
            return Err(format!(
                "{name}: {item:?} ends before it begins: Debian's cron never runs it, cronie reads {from}-7; write {from}-7"
            ));
        }
        let min = if week { 1 } else { self.min };
        let range = |from: u16, to: u16| match from == to {
            true => to.to_string(),
            false => format!("{from}-{to}"),
        };
        let (first, rest) = (range(from, max), range(min, to));
        Err(format!(
            "{name}: {item:?} ends before it begins, so cron never runs it; write {first},{rest}"
        ))
    }

    /// Caps a step, such as the 90 in `*/90`, at the field's number of values, as the `calendar` crate requires. The
    /// meaning stays the same: only the first value matches.
    fn step(&self, step: &str, item: &str, time: &mut ParsedTimeFields) -> String {
        let larger = step.parse::<u32>().is_ok_and(|n| n > u32::from(self.size))
            && step.bytes().all(|b| b.is_ascii_digit());
        if !larger {
            return step.to_owned();
        }
        time.notes.push(format!(
            "{}: {item:?} does not mean every {step}: the step is larger than the field's range, so only the first value matches",
            self.name
        ));
        self.size.to_string()
    }

    /// Parses a number, or a month or weekday name.
    fn value(&self, text: &str) -> Option<u16> {
        if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
            return text.parse().ok();
        }
        let name = text.to_ascii_lowercase();
        let at = self.names.iter().position(|n| *n == name)?;
        u16::try_from(at).ok().map(|at| at + self.min)
    }
}
