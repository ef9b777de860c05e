//! Parses the `NAME=value` parts of an `RRULE`, and combines them with DTSTART into an [`Rrule`].

use super::{IcalDateTime, POINTER, date_time, shown, syntax_error};
use crate::error::RuleError;
use crate::local_time::{DAY, END_LOCAL_TIME, weekday};
use crate::rrule::day_filter::{ByDay, DayFilter, WeekdayScope};
use crate::rrule::{COUNT_MAX, Freq, Rrule, TimeFilter, TimesOfDay};
use crate::unsupported_syntax::UnsupportedNotation;
use crate::zone::Zone;
use punctual_base::time::date::civil_from_days;

const WEEKDAYS: [&str; 7] = ["SU", "MO", "TU", "WE", "TH", "FR", "SA"];

/// The parts of a rule as written; lists are empty when not given.
#[derive(Default)]
pub(super) struct RruleParts {
    text: String,
    freq: Option<Freq>,
    interval: i64,
    count: Option<u64>,
    until: Option<IcalDateTime>,
    seconds: Vec<i64>,
    minutes: Vec<i64>,
    hours: Vec<i64>,
    weekdays: Vec<ByDay>,
    month_days: Vec<i64>,
    year_days: Vec<i64>,
    weeks: Vec<i64>,
    months: Vec<i64>,
    positions: Vec<i64>,
    week_starts_on: u8,
}

impl RruleParts {
    pub(super) fn read(text: &str) -> Result<Self, RuleError> {
        let mut parts = Self {
            text: text.to_ascii_uppercase(),
            interval: 1,
            week_starts_on: 1,
            ..Self::default()
        };
        let mut seen: Vec<String> = Vec::new();
        for part in text.split(';') {
            let (name, value) = part.split_once('=').ok_or_else(|| {
                syntax_error(
                    "each part of the RRULE must have the form NAME=value, such as FREQ=DAILY",
                )
            })?;
            let name = name.to_ascii_uppercase();
            if seen.contains(&name) {
                return Err(syntax_error(format!(
                    "{} is given twice: keep one",
                    shown(&name)
                )));
            }
            parts.set(&name, &value.to_ascii_uppercase())?;
            seen.push(name);
        }
        Ok(parts)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), RuleError> {
        match name {
            "FREQ" => self.freq = Some(freq(value)?),
            "INTERVAL" => self.interval = number(name, value, 1, 1_000_000)?,
            "COUNT" => {
                let n = number(name, value, 1, i64::try_from(COUNT_MAX).unwrap_or(1))?;
                self.count = u64::try_from(n).ok();
            }
            "UNTIL" => self.until = Some(date_time(value)?),
            "BYSECOND" => self.seconds = list(name, value, 0, 59, false)?,
            "BYMINUTE" => self.minutes = list(name, value, 0, 59, false)?,
            "BYHOUR" => self.hours = list(name, value, 0, 23, false)?,
            "BYMONTHDAY" => self.month_days = list(name, value, 1, 31, true)?,
            "BYYEARDAY" => self.year_days = list(name, value, 1, 366, true)?,
            "BYWEEKNO" => self.weeks = list(name, value, 1, 53, true)?,
            "BYMONTH" => self.months = list(name, value, 1, 12, false)?,
            "BYSETPOS" => self.positions = list(name, value, 1, 366, true)?,
            "BYDAY" => self.weekdays = value.split(',').map(by_day).collect::<Result<_, _>>()?,
            "WKST" => self.week_starts_on = by_day(value)?.weekday,
            "BYEASTER" | "RSCALE" | "SKIP" => {
                return Err(UnsupportedNotation::RruleExtension.to_error(POINTER));
            }
            _ => {
                return Err(syntax_error(format!(
                    "{} is not a known part of an RRULE",
                    shown(name)
                )));
            }
        }
        Ok(())
    }

    /// Rejects combinations of parts that RFC 5545 forbids.
    fn check(&self, freq: Freq) -> Result<(), RuleError> {
        let numbered = self.weekdays.iter().any(|d| d.nth != 0);
        let wrong = if self.count.is_some() && self.until.is_some() {
            "COUNT and UNTIL cannot be combined: keep one"
        } else if !self.weeks.is_empty() && freq != Freq::Yearly {
            "BYWEEKNO needs FREQ=YEARLY"
        } else if !self.year_days.is_empty()
            && matches!(freq, Freq::Daily | Freq::Weekly | Freq::Monthly)
        {
            "BYYEARDAY cannot be combined with FREQ=DAILY, WEEKLY or MONTHLY"
        } else if !self.month_days.is_empty() && freq == Freq::Weekly {
            "BYMONTHDAY cannot be combined with FREQ=WEEKLY"
        } else if numbered && !matches!(freq, Freq::Monthly | Freq::Yearly) {
            "a numbered BYDAY, such as 2FR, needs FREQ=MONTHLY or YEARLY"
        } else if numbered && !self.weeks.is_empty() {
            "a numbered BYDAY cannot be combined with BYWEEKNO"
        } else if !self.positions.is_empty() && !self.has_other_list() {
            "BYSETPOS needs another BY… part to choose from"
        } else {
            return Ok(());
        };
        Err(syntax_error(wrong))
    }

    const fn has_other_list(&self) -> bool {
        !(self.seconds.is_empty()
            && self.minutes.is_empty()
            && self.hours.is_empty()
            && self.weekdays.is_empty()
            && self.month_days.is_empty()
            && self.year_days.is_empty()
            && self.weeks.is_empty()
            && self.months.is_empty())
    }

    /// Takes the day from DTSTART if the rule specifies no days.
    fn fill_in_days(&mut self, freq: Freq, day: i64) {
        let given =
            !(self.weekdays.is_empty() && self.month_days.is_empty() && self.year_days.is_empty());
        if given {
            return;
        }
        let (_, month, dom) = civil_from_days(day);
        let own_weekday = ByDay {
            nth: 0,
            weekday: weekday(day),
        };
        match freq {
            Freq::Yearly if !self.weeks.is_empty() => self.weekdays.push(own_weekday),
            Freq::Yearly => {
                self.month_days.push(dom.into());
                if self.months.is_empty() {
                    self.months.push(month.into());
                }
            }
            Freq::Monthly => self.month_days.push(dom.into()),
            Freq::Weekly => self.weekdays.push(own_weekday),
            _ => {}
        }
    }

    /// Builds the time-of-day filter. Without `BYMINUTE`, an hourly rule keeps the minute of DTSTART, while a more
    /// frequent rule matches every minute.
    fn clock(&self, freq: Freq, minutes: &[i64], seconds: &[i64]) -> TimeFilter {
        let limit = |free: bool, values: &[i64]| if free { u64::MAX } else { bits(values) };
        let mut clock = TimeFilter::new(
            limit(self.hours.is_empty(), &self.hours),
            limit(self.minutes.is_empty() && freq > Freq::Hourly, minutes),
            limit(self.seconds.is_empty() && freq > Freq::Minutely, seconds),
        );
        if freq > Freq::Daily && !self.positions.is_empty() {
            clock.choose(freq.unit(), &self.positions);
        }
        clock
    }

    /// Builds the recurrence, taking unspecified parts from DTSTART.
    pub(super) fn build(mut self, start: i64, zone: Option<&Zone>) -> Result<Rrule, RuleError> {
        let freq = self
            .freq
            .ok_or_else(|| syntax_error("the rule has no FREQ"))?;
        self.check(freq)?;
        let by_year = freq == Freq::Yearly && self.months.is_empty();
        self.fill_in_days(freq, start.div_euclid(DAY));
        let time = start.rem_euclid(DAY);
        let or = |list: &[i64], own: i64| {
            if list.is_empty() {
                vec![own]
            } else {
                list.to_vec()
            }
        };
        let hours = or(&self.hours, time / 3_600);
        let minutes = or(&self.minutes, time / 60 % 60);
        let seconds = or(&self.seconds, time % 60);
        self.weekdays.sort_unstable();
        self.weekdays.dedup();
        let mut rule = Rrule {
            freq,
            interval: self.interval,
            start,
            last: self
                .until
                .map_or(END_LOCAL_TIME - 1, |u| last_local_time(u, zone)),
            clock: self.clock(freq, &minutes, &seconds),
            times: TimesOfDay {
                hours,
                minutes,
                seconds,
            },
            positions: self.positions,
            extra: Vec::new(),
            removed: Vec::new(),
            removed_days: Vec::new(),
            text: self.text,
            days: DayFilter {
                months: self.months,
                month_days: self.month_days,
                year_days: self.year_days,
                weeks: self.weeks,
                weekdays: self.weekdays,
                scope: if by_year {
                    WeekdayScope::Year
                } else {
                    WeekdayScope::Month
                },
                week_starts_on: self.week_starts_on,
            },
        };
        if let Some(count) = self.count {
            rule.check_reachable()?;
            rule.stop_after(count);
        }
        Ok(rule)
    }
}

/// The last local time that `UNTIL` allows.
fn last_local_time(until: IcalDateTime, zone: Option<&Zone>) -> i64 {
    let Some(zone) = zone.filter(|_| until.utc) else {
        return until.label + if until.is_date { DAY - 1 } else { 0 };
    };
    let label = zone.local_time_at(until.label);
    // A clock change can make an hour happen twice. If `UNTIL` falls in the second of the two, the rule includes all of
    // the first.
    let seen = zone
        .spans()
        .get(zone.index_at(until.label))
        .map_or(label, |s| s.seen_until - 1);
    label.max(seen)
}

fn bits(values: &[i64]) -> u64 {
    values.iter().fold(0, |bits, v| bits | 1 << v)
}

fn freq(value: &str) -> Result<Freq, RuleError> {
    Ok(match value {
        "YEARLY" => Freq::Yearly,
        "MONTHLY" => Freq::Monthly,
        "WEEKLY" => Freq::Weekly,
        "DAILY" => Freq::Daily,
        "HOURLY" => Freq::Hourly,
        "MINUTELY" => Freq::Minutely,
        "SECONDLY" => Freq::Secondly,
        _ => {
            return Err(syntax_error(
                "FREQ must be one of YEARLY, MONTHLY, WEEKLY, DAILY, HOURLY, MINUTELY, SECONDLY",
            ));
        }
    })
}

fn number(name: &str, text: &str, min: i64, max: i64) -> Result<i64, RuleError> {
    let plain = text.len() <= 9 && text.bytes().all(|b| b.is_ascii_digit());
    match text.parse() {
        Ok(n) if plain && (min..=max).contains(&n) => Ok(n),
        _ => Err(syntax_error(format!(
            "{name} must be a whole number from {min} to {max}"
        ))),
    }
}

/// Parses a comma-separated list of numbers. With `signed`, negative values count from the end.
fn list(name: &str, text: &str, min: i64, max: i64, signed: bool) -> Result<Vec<i64>, RuleError> {
    let mut out = Vec::new();
    for item in text.split(',') {
        let (sign, digits) = match item.strip_prefix('-') {
            Some(digits) if signed => (-1, digits),
            _ => (1, item.strip_prefix('+').filter(|_| signed).unwrap_or(item)),
        };
        out.push(sign * number(name, digits, min, max)?);
    }
    out.sort_unstable();
    out.dedup();
    Ok(out)
}

/// Parses a `BYDAY` item, such as `FR`, `2FR` or `-1FR`.
fn by_day(text: &str) -> Result<ByDay, RuleError> {
    let bad = || {
        syntax_error(
            "a weekday must be one of MO TU WE TH FR SA SU, optionally preceded by a number from 1 to 53",
        )
    };
    let split = text.len().checked_sub(2).ok_or_else(bad)?;
    let (number, name) = text.split_at_checked(split).ok_or_else(bad)?;
    let found = WEEKDAYS.iter().position(|d| *d == name).ok_or_else(bad)?;
    let nth = match number {
        "" => 0,
        n => *list("BYDAY", n, 1, 53, true)?.first().ok_or_else(bad)?,
    };
    Ok(ByDay {
        nth,
        weekday: u8::try_from(found).unwrap_or(0),
    })
}
