//! Parses RFC 5545 text into an [`Rrule`].
//!
//! Invariants: parsing never panics, and is linear in the text's length, which is limited. Anything that the RFC
//! forbids is rejected with an error that names the part.

mod rule_parts;

use std::sync::Arc;

use super::{FIRST_START, Freq, Rrule, successors};
use crate::error::{Code, RuleError};
use crate::excluded_days::NONE;
use crate::local_time::{DAY, END_LOCAL_TIME};
use crate::rrule::parse::rule_parts::RruleParts;
use crate::unsupported_syntax::UnsupportedNotation;
use crate::zone::Zone;
use crate::zone_data::ZoneData;
use punctual_base::limits;
use punctual_base::time::date::{CivilDate, days_from_civil};

/// The JSON pointer used in recurrence errors.
pub(crate) const POINTER: &str = "/rrule";
/// Maximum number of dates in `RDATE` or `EXDATE`.
const DATES_MAX: usize = 1_000;

/// A parsed recurrence and its time zone.
pub(crate) struct ParsedRrule {
    pub(crate) rule: Rrule,
    pub(crate) zone: Option<Arc<Zone>>,
}

/// The inputs that parsing a recurrence needs besides its text.
#[derive(Clone, Copy)]
pub(crate) struct ParseContext<'a> {
    pub(crate) zones: &'a ZoneData,
    /// The zone from the rule's `time_zone` field, if it is set.
    pub(crate) zone: Option<&'a Arc<Zone>>,
    /// `start_at` in seconds, which is used if there is no DTSTART.
    pub(crate) start: Option<i64>,
}

/// One line of iCalendar text, split into its property name, `TZID` parameter and value.
struct ContentLine<'t> {
    name: String,
    zone: Option<&'t str>,
    value: &'t str,
}

/// An iCalendar date or date-time value. `utc` is set if it ended in `Z`.
#[derive(Clone, Copy)]
struct IcalDateTime {
    label: i64,
    utc: bool,
    /// Whether the value is only a date, in which case `label` is its midnight.
    is_date: bool,
}

/// Parses a recurrence's `DTSTART`, `RRULE`, `RDATE` and `EXDATE` lines.
pub(crate) fn parse(text: &str, given: ParseContext<'_>) -> Result<ParsedRrule, RuleError> {
    let max = limits::RRULE_BYTES.longest();
    if text.len() > max {
        let detail = format!("longer than {max} bytes");
        return Err(RuleError::new(POINTER, Code::TooLong, detail));
    }
    let unfolded = unfold(text);
    let lines = unfolded.lines().map(str::trim).filter(|l| !l.is_empty());
    let lines: Vec<ContentLine<'_>> = lines.map(line).collect::<Result<_, _>>()?;
    let zone = zone_of(&lines, given)?;
    let single = |name: &str| -> Result<Option<&ContentLine<'_>>, RuleError> {
        let mut found = lines.iter().filter(|l| l.name == name);
        match (found.next(), found.next()) {
            (_, Some(_)) => Err(syntax_error(format!("{name} is given twice: keep one"))),
            (one, None) => Ok(one),
        }
    };
    let start = match single("DTSTART")? {
        Some(line) => date_time(line.value)?,
        None => start_from_rule(given, zone.as_ref())?,
    };
    let utc = start.utc && zone.is_none();
    if zone.is_none() && !utc {
        let why = "DTSTART needs a zone: end it with Z, write DTSTART;TZID=…, or give time_zone";
        return Err(syntax_error(why));
    }
    let local = |s: IcalDateTime| match (&zone, s.utc) {
        (Some(zone), true) => zone.local_time_at(s.label),
        _ => s.label,
    };
    let rule = single("RRULE")?.ok_or_else(|| syntax_error("there is no RRULE line"))?;
    let mut rule = RruleParts::read(rule.value)?.build(local(start), zone.as_deref())?;
    let time_of_day = rule.start.rem_euclid(DAY);
    let added = |s: IcalDateTime| Some(local(s) + if s.is_date { time_of_day } else { 0 });
    rule.extra = dates(&lines, "RDATE", added)?;
    rule.removed = dates(&lines, "EXDATE", |s| (!s.is_date).then(|| local(s)))?;
    rule.removed_days = dates(&lines, "EXDATE", |s| s.is_date.then_some(s.label / DAY))?;
    Ok(ParsedRrule { rule, zone })
}

/// The days on which the value of an `RRULE` recurs, from its start at `first` to `last` or the end of 2199. Days are
/// counted from 1970. Unlike a schedule's rule, this one may start before 1970.
///
/// # Errors
/// The rule is not valid.
pub fn rrule_days(
    text: &str,
    first: i64,
    last: i64,
) -> Result<impl Iterator<Item = i64> + use<>, RuleError> {
    let mut rule = RruleParts::read(text)?.build(first * DAY, None)?;
    rule.check_reachable()?;
    rule.last = rule.last.min((last + 1) * DAY - 1);
    let after = move |day: i64| Some(rule.next((day + 1) * DAY, &NONE)?.div_euclid(DAY));
    Ok(successors(after(first - 1), after))
}

/// Joins folded lines: a line that begins with a space or tab continues the previous one.
fn unfold(text: &str) -> String {
    text.replace("\r\n", "\n")
        .replace("\n ", "")
        .replace("\n\t", "")
}

/// Returns a recurrence's text as it is stored. A date-only `UNTIL` becomes the last second of that day. The meaning is
/// the same, but nodes of version 0.1 can parse only this form.
#[must_use]
pub fn stored_rrule(text: &str) -> String {
    const NAME: &str = "UNTIL=";
    let unfolded = unfold(text);
    let start = unfolded.to_ascii_uppercase().find(NAME);
    let parts = start.and_then(|at| unfolded.split_at_checked(at + NAME.len() + "20260131".len()));
    match parts {
        Some((before, after))
            if before.ends_with(|c: char| c.is_ascii_digit())
                && !after.starts_with(char::is_alphanumeric) =>
        {
            format!("{before}T235959{after}")
        }
        _ => text.to_owned(),
    }
}

fn line(text: &str) -> Result<ContentLine<'_>, RuleError> {
    // Accept `FREQ=…` without the `RRULE:` prefix.
    if text
        .get(..5)
        .is_some_and(|t| t.eq_ignore_ascii_case("FREQ="))
    {
        return Ok(ContentLine {
            name: "RRULE".to_owned(),
            zone: None,
            value: text,
        });
    }
    let (head, value) = text.split_once(':').ok_or_else(|| {
        syntax_error("each line must have the form NAME:value, such as RRULE:FREQ=DAILY")
    })?;
    let mut parts = head.split(';');
    let name = parts.next().unwrap_or("").to_ascii_uppercase();
    let mut zone = None;
    for parameter in parts {
        match parameter.split_once('=') {
            Some((k, v)) if k.eq_ignore_ascii_case("TZID") => zone = Some(v),
            Some((k, _)) if k.eq_ignore_ascii_case("VALUE") => {}
            _ => {
                return Err(syntax_error(format!(
                    "{name}: only the parameters TZID and VALUE are supported"
                )));
            }
        }
    }
    match name.as_str() {
        "DTSTART" | "RRULE" | "RDATE" | "EXDATE" => Ok(ContentLine { name, zone, value }),
        "EXRULE" => Err(UnsupportedNotation::ExRule.to_error(POINTER)),
        _ => Err(syntax_error(
            "only DTSTART, RRULE, RDATE and EXDATE lines are supported",
        )),
    }
}

/// The recurrence's time zone. All `TZID` parameters and `time_zone` must agree.
fn zone_of(
    lines: &[ContentLine<'_>],
    given: ParseContext<'_>,
) -> Result<Option<Arc<Zone>>, RuleError> {
    let mut zone = given.zone.cloned();
    for name in lines.iter().filter_map(|l| l.zone) {
        let named = given.zones.zone(name, POINTER)?;
        match &zone {
            Some(zone) if !zone.same_time(&named) => {
                let (a, b) = (named.name(), zone.name());
                let detail = format!("TZID={a} conflicts with {b}: use one zone throughout");
                return Err(RuleError::new(POINTER, Code::ZoneConflict, detail));
            }
            Some(_) => {}
            None => zone = Some(named),
        }
    }
    Ok(zone)
}

fn start_from_rule(
    given: ParseContext<'_>,
    zone: Option<&Arc<Zone>>,
) -> Result<IcalDateTime, RuleError> {
    let at = given.start.ok_or_else(|| {
        syntax_error("the recurrence needs a start time: add a DTSTART line, or give start_at")
    })?;
    Ok(IcalDateTime {
        label: zone.map_or(at, |z| z.local_time_at(at)),
        utc: zone.is_none(),
        is_date: false,
    })
}

fn dates(
    lines: &[ContentLine<'_>],
    name: &str,
    value: impl Fn(IcalDateTime) -> Option<i64>,
) -> Result<Vec<i64>, RuleError> {
    let mut out = Vec::new();
    for text in lines
        .iter()
        .filter(|l| l.name == name)
        .flat_map(|l| l.value.split(','))
    {
        out.extend(value(date_time(text)?));
    }
    if out.len() > DATES_MAX {
        let detail = format!("more than {DATES_MAX} dates in {name}");
        return Err(RuleError::new(POINTER, Code::TooMany, detail));
    }
    out.sort_unstable();
    out.dedup();
    Ok(out)
}

/// Parses `20260131T090000`, with an optional `Z` for UTC, or the date `20260131`.
fn date_time(text: &str) -> Result<IcalDateTime, RuleError> {
    let bad = || {
        let shown: String = text
            .chars()
            .take(40)
            .flat_map(char::escape_default)
            .collect();
        syntax_error(format!(
            "\"{shown}\" is not a date and time of 1970 to 2199: write 20260131T090000 or 20260131T090000Z"
        ))
    };
    let (body, utc) = match text.strip_suffix(['Z', 'z']) {
        Some(body) => (body, true),
        None => (text, false),
    };
    let (date, time) = body.split_once(['T', 't']).unwrap_or((body, "000000"));
    let plain = |t: &str, n: usize| t.len() == n && t.bytes().all(|b| b.is_ascii_digit());
    if !plain(date, 8) || !plain(time, 6) || utc && !body.contains(['T', 't']) {
        return Err(bad());
    }
    let part = |t: &str, a: usize, b: usize| t.get(a..b).and_then(|p| p.parse::<i16>().ok());
    let numbers = (part(date, 0, 4), part(date, 4, 6), part(date, 6, 8));
    let (Some(y), Some(m), Some(d)) = numbers else {
        return Err(bad());
    };
    let small = |n: i16| u8::try_from(n).unwrap_or(0);
    let date = CivilDate::new(y, small(m), small(d)).ok_or_else(bad)?;
    let clock = (part(time, 0, 2), part(time, 2, 4), part(time, 4, 6));
    let (Some(h @ 0..=23), Some(min @ 0..=59), Some(s @ 0..=59)) = clock else {
        return Err(bad());
    };
    let day = days_from_civil(i64::from(date.year), date.month, date.day);
    let label = day * DAY + i64::from(h) * 3_600 + i64::from(min) * 60 + i64::from(s);
    if !(FIRST_START..END_LOCAL_TIME).contains(&label) {
        return Err(bad());
    }
    Ok(IcalDateTime {
        label,
        utc,
        is_date: !body.contains(['T', 't']),
    })
}

impl Rrule {
    /// Rejects a sub-daily rule whose `INTERVAL` never lands on a matching time of day. This avoids a long, futile
    /// search.
    pub(crate) fn check_reachable(&self) -> Result<(), RuleError> {
        if self.freq <= Freq::Daily {
            return Ok(());
        }
        let unit = self.freq.unit();
        let steps = DAY / unit;
        let stride = gcd(self.interval, steps);
        let phase = self.start.div_euclid(unit).rem_euclid(stride);
        let mut reached = (0..steps).filter(|n| n % stride == phase);
        let met = reached.any(|n| self.clock.next(n * unit, unit).is_some());
        if met {
            Ok(())
        } else {
            let why = "the rule never fires, because no step of INTERVAL matches BYHOUR, BYMINUTE, BYSECOND and BYSETPOS";
            Err(RuleError::new(POINTER, Code::NoFutureOccurrence, why))
        }
    }
}

const fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

fn shown(text: &str) -> String {
    text.chars()
        .take(40)
        .flat_map(char::escape_default)
        .collect()
}

fn syntax_error(why: impl Into<String>) -> RuleError {
    RuleError::new(POINTER, Code::RruleSyntax, why)
}
