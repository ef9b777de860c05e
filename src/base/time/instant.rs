//! Parses timestamps in RFC 3339 and the other ISO 8601 forms, for every field, parameter and flag. A rule may omit the
//! UTC offset, because its time zone supplies one.
//!
//! Invariants: parsing never panics. A zone in brackets is accepted only after an offset, and the offset takes
//! precedence.

use crate::time::Timestamp;
use crate::time::date::{CivilDate, days_from_civil};

/// A parsed local date and time, with its UTC offset if the text had one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The local time, in whole seconds since 1970-01-01T00:00:00 local time.
    pub label: i64,
    /// Milliseconds within the second, 0 to 999.
    pub millis: i64,
    /// Local time minus UTC in seconds, if the text had an offset.
    pub offset: Option<i64>,
}

impl Written {
    /// Converts to a [`Timestamp`]. Returns `None` if there is no offset or the time is out of range.
    #[must_use]
    pub fn instant(self) -> Option<Timestamp> {
        let ms = (self.label - self.offset?) * 1_000 + self.millis;
        let at = Timestamp::from_millis(ms);
        (at.millis() == ms).then_some(at)
    }
}

/// Reads `2026-05-01T12:00:00.000+02:00`. Dashes, colons, the smaller units and the offset may be left out, and a blank may
/// stand for the `T`.
#[must_use]
pub fn read(text: &str) -> Option<Written> {
    let (text, annotations) = text.split_at(text.find('[').unwrap_or(text.len()));
    let (date, rest) = text.split_once(['T', 't', ' '])?;
    let (time, offset) = rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len()));
    let offset = match offset.split_at_checked(1) {
        None => None,
        Some(("Z" | "z", "")) => Some(0),
        Some(("+", size)) => Some(seconds(size, 59)?),
        Some(("-", size)) => Some(-seconds(size, 59)?),
        Some(_) => return None,
    };
    if !annotations.is_empty() && (offset.is_none() || !annotations.ends_with(']')) {
        return None;
    }
    let (time, millis) = match time.split_once(['.', ',']) {
        // Only seconds have a fraction.
        Some((time, _)) if time.len() < "120000".len() => return None,
        Some((time, fraction)) => (time, millis(fraction)?),
        None => (time, 0),
    };
    Some(Written {
        label: day(date)? * 86_400 + seconds(time, 60)?,
        millis,
        offset,
    })
}

/// Parses only the form `2026-05-01T12:00[:00[.000]][Z|+02:00]`. Use it for text that is stored verbatim, because nodes
/// of version 0.1 must be able to parse that text too.
#[must_use]
pub fn read_strictly(text: &str) -> Option<Written> {
    let (date, rest) = text.split_once(['T', 't', ' '])?;
    let (time, offset) = rest.split_at(rest.find(['+', '-']).unwrap_or(rest.len()));
    let is_strict = date.parse::<CivilDate>().is_ok()
        && time.contains(':')
        && !time.contains(":60")
        && !text.contains(['[', ','])
        && [0, "+02:00".len()].contains(&offset.len());
    read(text).filter(|_| is_strict)
}

/// Parses `2026-05-01` or `20260501` into days since 1970. The year may also be written as `+002026`.
fn day(text: &str) -> Option<i64> {
    let text = text.strip_prefix("+00").unwrap_or(text);
    let date: CivilDate = match text.len() {
        8 => format!("{}-{}-{}", text.get(..4)?, text.get(4..6)?, text.get(6..)?).parse(),
        _ => text.parse(),
    }
    .ok()?;
    Some(days_from_civil(i64::from(date.year), date.month, date.day))
}

/// Parses `12`, `12:30`, `1230`, `12:30:15` or `123015` into seconds. A leap second counts as the second before it.
fn seconds(text: &str, last_second: i64) -> Option<i64> {
    let (hours, mut rest) = text.split_at_checked(2)?;
    let separator = if rest.starts_with(':') { ":" } else { "" };
    let mut total = two_digits(hours, 23)? * 3_600;
    for (max, unit) in [(59, 60), (last_second, 1)] {
        if !rest.is_empty() {
            let (digits, after) = rest.strip_prefix(separator)?.split_at_checked(2)?;
            (total, rest) = (total + two_digits(digits, max)?.min(59) * unit, after);
        }
    }
    rest.is_empty().then_some(total)
}

/// Parses the digits after the decimal point into milliseconds, dropping any finer precision.
fn millis(digits: &str) -> Option<i64> {
    let plain = (1..=9).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
    let padded = format!("{digits:0<3}");
    if plain {
        padded.get(..3)?.parse().ok()
    } else {
        None
    }
}

fn two_digits(text: &str, max: i64) -> Option<i64> {
    let plain = text.len() == 2 && text.bytes().all(|b| b.is_ascii_digit());
    let n: i64 = if plain {
        text.parse().ok()?
    } else {
        return None;
    };
    (n <= max).then_some(n)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn instants_are_read_with_any_offset() {
        for (text, expected) in [
            ("2026-05-01T12:00:00Z", "2026-05-01T12:00:00.000Z"),
            ("2026-05-01t12:00:00z", "2026-05-01T12:00:00.000Z"),
            ("2026-05-01 12:00+02:00", "2026-05-01T10:00:00.000Z"),
            ("2026-05-01T12:00:00.2567-05:45", "2026-05-01T17:45:00.256Z"),
            ("1900-01-01T00:00:00Z", "1900-01-01T00:00:00.000Z"),
            ("9999-12-30T23:30:00Z", "9999-12-30T23:30:00.000Z"),
        ] {
            let read = Timestamp::parse_rfc3339(text).map(Timestamp::to_rfc3339);
            assert_eq!(read.as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn other_iso_8601_spellings_mean_what_they_mean_to_another_library() {
        for text in [
            "20260630T235959Z",
            "20260630T2359+0530",
            "2026-06-30T23Z",
            "2026-06-30T23:59:59Z[Europe/Berlin]",
            "2026-06-30T23:59:59+02:00[Europe/Berlin][u-ca=iso8601]",
            "2026-06-30T23:59:60Z",
            "2026-06-30 23:59:59.25+02",
            "2026-06-30T23:59:59-0200",
            "2026-06-30T23:59:59+02:00:30",
            "+002026-06-30T23:59:59Z",
            "2026-06-30T23:59:59,5Z",
        ] {
            let theirs: jiff::Timestamp = text.parse().unwrap();
            let ours = Timestamp::parse_rfc3339(text).map(Timestamp::millis);
            assert_eq!(ours, Some(theirs.as_millisecond()), "{text}");
            assert_eq!(read_strictly(text), None, "{text}");
        }
    }

    #[test]
    fn text_that_names_no_instant_is_rejected() {
        for text in [
            "2026-06-30T24:00:00Z",
            "2026-06-30T23:59.5Z",
            "2026-06-30T23:5959Z",
            "2026-06-30T23:59:59+2",
            "2026-06-30T23:59:59Z[",
            "2026-06-30T23:59:59",
            "1899-12-31T23:59:59Z",
            "9999-12-31T12:00:00Z",
        ] {
            assert_eq!(Timestamp::parse_rfc3339(text), None, "{text}");
        }
        assert_eq!(read("2026-06-30T23:59:59[Europe/Berlin]"), None);
    }

    proptest! {
        #[test]
        fn every_instant_is_written_as_another_library_writes_it_and_reads_back(
            ms in Timestamp::MIN.millis()..=253_402_207_200_000
        ) {
            let at = Timestamp::from_millis(ms);
            let theirs = jiff::Timestamp::from_millisecond(ms).unwrap();
            prop_assert_eq!(at.to_rfc3339(), format!("{theirs:.3}"));
            prop_assert_eq!(Timestamp::parse_rfc3339(&at.to_rfc3339()), Some(at));
        }
    }
}
