//! Parses the dates and times of an iCalendar file, and converts them to an event's time zone.
//!
//! Invariant: a zone is looked up only for a conversion, so an event that stays in one unknown zone can be read.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use jiff::tz::{Offset, TimeZone};

use super::ical_file::{Component, Property};
use super::ical_rules::{ExpansionBudget, until};
use super::{END, compact_date, shorten};
use punctual_calendar::ZoneData;

/// Seconds in a day.
pub(super) const DAY: i64 = 86_400;
const UTC: &str = "UTC";

/// A date, or a local date and time.
#[derive(Clone, Copy)]
pub(super) struct Time<'a> {
    pub(super) day: i64,
    /// Seconds since midnight.
    pub(super) second: i64,
    pub(super) is_date: bool,
    /// The time zone's name. `None` for a plain date, or for a time that names no zone.
    zone: Option<&'a str>,
}

impl<'a> Time<'a> {
    pub(super) fn of(property: &'a Property) -> Result<Self, String> {
        Self::parse(&property.value, property.parameter("TZID"))
    }

    pub(super) fn parse(text: &str, zone: Option<&'a str>) -> Result<Self, String> {
        let wrong = || {
            format!(
                "{:?} is not a date such as 20321224 or 20321224T000000",
                shorten(text)
            )
        };
        let (day, time) = text.split_once('T').unwrap_or((text, "000000"));
        let is_date = !text.contains('T');
        Ok(Self {
            day: compact_date(&day.replace('-', "")).ok_or_else(wrong)?,
            second: seconds(time.trim_end_matches('Z')).ok_or_else(wrong)?,
            is_date,
            zone: if time.ends_with('Z') {
                Some(UTC)
            } else {
                zone.filter(|_| !is_date)
            },
        })
    }

    pub(super) const fn local(self) -> i64 {
        self.day * DAY + self.second
    }
}

/// Parses `HHMM` or `HHMMSS`, with or without colons.
fn seconds(text: &str) -> Option<i64> {
    let text = text.replace(':', "");
    let digits = i64::from(text.parse::<u32>().ok()?);
    let digits = match text.len() {
        4 => digits * 100,
        6 => digits,
        _ => return None,
    };
    Some(digits / 10_000 * 3_600 + digits / 100 % 100 * 60 + digits % 100).filter(|it| *it <= DAY)
}

fn offset(text: &str) -> Option<i64> {
    match text.strip_prefix('-') {
        Some(rest) => seconds(rest).map(|it| -it),
        None => seconds(text.trim_start_matches('+')),
    }
}

/// A zone's UTC offsets, by the local time from which each applies.
type Offsets = BTreeMap<i64, i64>;

enum Zone<'a> {
    Iana(&'static [u8], OnceCell<Option<TimeZone>>),
    /// A zone that the file defines, such as Outlook's "W. Europe Standard Time".
    Defined(&'a Component, OnceCell<Option<Offsets>>),
}

/// The time zones that a file can name.
pub(super) struct ZoneTable<'a> {
    by_name: BTreeMap<String, Zone<'a>>,
    /// The file's default time zone, from `X-WR-TIMEZONE` or else its first `TZID`.
    main: Option<&'a str>,
    budget: ExpansionBudget,
}

impl<'a> ZoneTable<'a> {
    pub(super) fn new(file: &'a [Component]) -> Self {
        let defined = file.iter().filter_map(|it| {
            Some((
                it.value("TZID")?.to_owned(),
                Zone::Defined(it, OnceCell::new()),
            ))
        });
        // Prefer the bundled IANA data to the file's definition of the same time zone, which is often partial or
        // outdated.
        let iana = ZoneData::bundled_files()
            .map(|(name, tzif)| (name.to_ascii_uppercase(), Zone::Iana(tzif, OnceCell::new())));
        let first = |name| file.iter().find_map(|it| it.value(name));
        Self {
            by_name: defined.chain(iana).collect(),
            main: first("X-WR-TIMEZONE").or_else(|| first("TZID")),
            budget: ExpansionBudget::default(),
        }
    }

    /// Converts `time` to the zone of an event's `start`.
    pub(super) fn localize(&self, time: Time<'a>, start: Time<'a>) -> Result<Time<'a>, String> {
        if let Some(zone) = start.zone {
            return self.convert(time, zone);
        }
        // An all-day event has no time zone, but Exchange and others refer to its day by the first or last local
        // second, written in UTC. So try converting to the file's default zone.
        let is_edge = |it: &Time<'_>| it.second == 0 || it.second == DAY - 1;
        let main = self.main.filter(|_| !is_edge(&time));
        let converted = main.and_then(|zone| self.convert(time, zone).ok());
        // Without a usable zone, a UTC time after noon is the next day's midnight in a zone east of Greenwich.
        let is_eastern = start.is_date
            && converted.is_none()
            && time.zone == Some(UTC)
            && time.second > DAY / 2
            && time.second % 900 == 0;
        if is_eastern {
            return Ok(Time {
                day: time.day + 1,
                second: 0,
                ..time
            });
        }
        Ok(converted.filter(is_edge).unwrap_or(time))
    }

    /// Converts a UTC time to the file's default zone, if it is midnight there.
    pub(super) fn local_midnight(&self, time: Time<'a>) -> Time<'a> {
        let main = self
            .main
            .filter(|_| time.zone == Some(UTC) && time.second != 0);
        let converted = main.and_then(|zone| self.convert(time, zone).ok());
        converted.filter(|it| it.second == 0).unwrap_or(time)
    }

    fn convert(&self, time: Time<'a>, zone: &'a str) -> Result<Time<'a>, String> {
        let Some(own) = time.zone.filter(|own| *own != zone) else {
            return Ok(time);
        };
        let instant = self.instant(time.local(), own)?;
        // Measure from the nearer midnight, so that a day starts at 0 and ends at `DAY` even when the clocks change.
        let since = |day: i64| {
            self.instant(day * DAY, zone)
                .map(|midnight| instant - midnight)
        };
        let mut day = instant.div_euclid(DAY) + 1;
        while since(day)? < 0 {
            day -= 1;
        }
        let second = match since(day)? {
            second if second < DAY / 2 => second,
            _ => DAY + since(day + 1)?,
        };
        Ok(Time {
            day,
            second,
            is_date: false,
            zone: Some(zone),
        })
    }

    /// Converts a local time to UTC. A time that a clock change skips or repeats uses the offset from before the change
    /// (RFC 5545, section 3.3.5).
    fn instant(&self, local: i64, zone: &str) -> Result<i64, String> {
        let offset = self.offset_at(local, zone).ok_or_else(|| {
            format!("the time zone {:?} is not an IANA name, and the file has no valid VTIMEZONE for it", shorten(zone))
        })?;
        Ok(local - offset)
    }

    fn offset_at(&self, local: i64, name: &str) -> Option<i64> {
        match self.by_name.get(name)? {
            Zone::Iana(tzif, parsed) => {
                let zone = parsed
                    .get_or_init(|| TimeZone::tzif(name, tzif).ok())
                    .as_ref()?;
                // Cap the time, because files write "forever" as the end of 9999, which is outside `jiff`'s range.
                let local = local.min(END * DAY);
                let civil = Offset::UTC.to_datetime(jiff::Timestamp::from_second(local).ok()?);
                Some(local - zone.to_timestamp(civil).ok()?.as_second())
            }
            Zone::Defined(zone, parsed) => {
                let offsets = parsed.get_or_init(|| self.offsets(zone)).as_ref()?;
                offsets
                    .range(..=local)
                    .next_back()
                    .map(|(_, offset)| *offset)
            }
        }
    }

    fn offsets(&self, zone: &Component) -> Option<Offsets> {
        let (mut offsets, mut earliest) = (Offsets::new(), i64::MAX);
        for part in &zone.observances {
            let start = Time::of(part.get("DTSTART")?).ok()?;
            let from = offset(part.value("TZOFFSETFROM")?)?;
            let to = offset(part.value("TZOFFSETTO")?)?;
            if start.local() < earliest {
                earliest = start.local();
                offsets.insert(i64::MIN, from);
            }
            let mut changes = vec![start.local()];
            for (_, text) in part.items("RDATE") {
                changes.push(Time::parse(text, None).ok()?.local());
            }
            for rule in part.values("RRULE") {
                let last = until(rule)
                    .map(|text| Time::parse(text, None))
                    .transpose()
                    .ok()?;
                // Add a day instead of converting `UNTIL` from UTC to local time. That is safe, because a zone's clock
                // changes are months apart.
                let days = self
                    .budget
                    .expand(rule, start.day, last.map_or(END, |it| it.day + 1));
                changes.extend(days.ok()?.iter().map(|day| day * DAY + start.second));
            }
            offsets.extend(changes.iter().map(|at| (at + (to - from).max(0), to)));
        }
        Some(offsets)
    }
}

/// Parses a duration such as `P1D` into seconds.
pub(super) fn duration(text: &str) -> Result<i64, String> {
    let length = punctual_base::time::duration::parse(text.trim_start_matches('+'));
    let seconds = length.ok().and_then(|it| i64::try_from(it.0 / 1_000).ok());
    seconds.ok_or_else(|| "DURATION is not a duration such as P1D".into())
}
