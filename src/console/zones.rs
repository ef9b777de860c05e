//! Converts between timestamps and the text in form inputs, and finds the time zone that the visitor has chosen.

use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::{Timestamp, instant};
use punctual_calendar::{CompiledRule, ZoneData, parse_at};

use crate::formatting::utc;
use crate::visitor::RequestContext;

/// The cookie in which the page's script stores the browser's time zone, if the user has chosen local time.
const COOKIE: &str = "punctual-zone";

impl RequestContext {
    /// The time zone that the visitor has chosen. Returns `None` for UTC, and for a zone that this node does not know.
    pub(crate) fn zone(&self) -> Option<&str> {
        let (_, zone) = crate::session::pairs(self.cookies()).find(|it| it.0 == COOKIE)?;
        let is_known = read_local("2000-01-01 00:00", zone).is_some();
        (is_known && zone != "UTC").then_some(zone)
    }
}

/// Parses a local time in `zone` as the API does. A time that a clock change skips moves later by the length of the
/// gap, and a time that occurs twice means the first occurrence.
pub(crate) fn read_local(text: &str, zone: &str) -> Option<Timestamp> {
    parse_at(text, Some(zone), &ZoneData::bundled()).ok()
}

/// Formats `at` as a local time in `zone` that [`read_local`] can parse. The UTC offset is included only if the text
/// would otherwise be read as a different instant.
pub(crate) fn write_local(at: Timestamp, zone: &str) -> Option<String> {
    let mut spec = RuleSpec::new(When::At(at));
    spec.time_zone = Some(zone.to_owned());
    let rule = CompiledRule::stored(&spec, &ZoneData::bundled(), "", &|_| None).ok()?;
    let text = rule.local(at);
    let whole = text.split_once('[')?.0.replace('T', " ");
    let (plain, _) = whole.rsplit_once(['+', '-'])?;
    match read_local(plain, zone) == Some(at) {
        true => Some(plain.to_owned()),
        false => Some(whole),
    }
}

/// Parses an RFC 3339 timestamp, or a date with an optional time, which is taken as UTC. Text without an offset is
/// accepted only in the formats that the page's script converts to UTC before submitting. The script leaves other
/// formats unconverted, so they could be local times.
pub(crate) fn read_utc(text: &str) -> Option<Timestamp> {
    let completed = |rest: &str| instant::read_strictly(&format!("{text}{rest}"))?.instant();
    Timestamp::parse_rfc3339(text)
        .or_else(|| completed("Z"))
        .or_else(|| completed("T00:00Z"))
}

/// Converts an RFC 3339 timestamp to the console's date format, for display in a form input. Leaves `text` unchanged if
/// the conversion would lose milliseconds.
pub(crate) fn for_input(text: &str) -> String {
    let at = Timestamp::parse_rfc3339(text).filter(|at| at.millis() % 1_000 == 0);
    at.map_or_else(|| text.to_owned(), utc)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_time_is_read_back_as_the_same_instant() {
        for (at, text) in [
            ("2027-03-28T01:30:00Z", "2027-03-28 03:30:00"),
            ("2027-10-31T00:30:00Z", "2027-10-31 02:30:00"),
            ("2027-10-31T01:30:00Z", "2027-10-31 02:30:00+01:00"),
            ("2027-01-01T23:00:00.250Z", "2027-01-02 00:00:00.250"),
        ] {
            let at = Timestamp::parse_rfc3339(at).unwrap();
            assert_eq!(write_local(at, "Europe/Berlin").as_deref(), Some(text));
            assert_eq!(read_local(text, "Europe/Berlin"), Some(at));
        }
    }

    #[test]
    fn a_time_without_an_offset_is_in_utc() {
        let midnight = Timestamp::parse_rfc3339("2027-03-01T00:00:00Z");
        for text in [
            "2027-03-01",
            "2027-03-01 00:00",
            "2027-03-01T00:00:00.000",
            "2027-03-01T01:00:00+01:00",
        ] {
            assert_eq!(read_utc(text), midnight, "{text}");
        }
        for text in ["", "soon", "2027-02-30 09:00", "2027-03-01 09"] {
            assert_eq!(read_utc(text), None, "{text}");
        }
    }
}
