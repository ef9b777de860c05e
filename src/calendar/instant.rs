//! Parses a single instant, written in RFC 3339 or as a local time in a time zone.
//!
//! Invariants: parsing is strict and never panics. A local time that a clock change skips uses the earlier offset, so
//! it moves later by the gap. A repeated local time means its first occurrence.

use super::error::{Code, RuleError};
use super::local_time::{END_LOCAL_TIME, FIRST_LOCAL_TIME};
use super::zone_data::ZoneData;
use punctual_base::time::{Timestamp, instant};

/// Parses a rule's `at`: a timestamp with an offset, or a local time in `time_zone`. A local time without a zone is
/// rejected.
///
/// # Errors
/// `instant_syntax` for invalid text, `time_zone_unknown` for the zone, and `instant_out_of_range` outside 1970
/// to 2199. Errors point at `/at` or `/time_zone`.
pub fn parse_at(
    text: &str,
    time_zone: Option<&str>,
    zones: &ZoneData,
) -> Result<Timestamp, RuleError> {
    let written = instant::read(text).ok_or_else(|| not_an_instant("/at", text))?;
    let seconds = match (written.offset, time_zone) {
        (Some(offset), _) => written.label - offset,
        (None, Some(name)) => zones
            .zone(name, "/time_zone")?
            .resolve(written.label)
            .instant(),
        (None, None) => {
            let detail = "a local time needs a zone: end it with Z or an offset, or give time_zone";
            return Err(RuleError::new("/at", Code::InstantSyntax, detail));
        }
    };
    let at = seconds * 1_000 + written.millis;
    if !within_horizon(at) {
        return Err(outside_horizon("/at"));
    }
    Ok(Timestamp::from_millis(at))
}

/// Whether an instant lies in the supported years, 1970 to 2199.
pub(crate) const fn within_horizon(ms: i64) -> bool {
    ms >= FIRST_LOCAL_TIME * 1_000 && ms < END_LOCAL_TIME * 1_000
}

pub(crate) fn outside_horizon(pointer: &str) -> RuleError {
    RuleError::new(pointer, Code::Horizon, "outside the years 1970 to 2199")
}

pub(crate) fn not_an_instant(pointer: &str, text: &str) -> RuleError {
    let shown: String = text
        .chars()
        .take(80)
        .flat_map(char::escape_default)
        .collect();
    let detail = format!(
        "\"{shown}\" is not a valid date and time in the years 1970 to 2199: write 2026-05-01T12:00:00Z, \
         2026-05-01T12:00:00+02:00, or 2026-05-01T12:00:00 with time_zone"
    );
    RuleError::new(pointer, Code::InstantSyntax, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn at(text: &str, zone: Option<&str>) -> Result<String, &'static str> {
        parse_at(text, zone, &ZoneData::bundled())
            .map(Timestamp::to_rfc3339)
            .map_err(|e| e.code)
    }

    #[test]
    fn instants_and_local_times_are_read() {
        let berlin = Some("Europe/Berlin");
        for (text, zone, expected) in [
            (
                "2026-05-01T12:00:00+05:45",
                None,
                "2026-05-01T06:15:00.000Z",
            ),
            (
                "2026-05-01T12:00:00.2567Z",
                berlin,
                "2026-05-01T12:00:00.256Z",
            ),
            ("2026-05-01 12:00", berlin, "2026-05-01T10:00:00.000Z"),
            // A skipped time moves an hour later. A repeated time means its first occurrence.
            ("2026-03-29T02:30:00", berlin, "2026-03-29T01:30:00.000Z"),
            ("2026-10-25T02:30:00", berlin, "2026-10-25T00:30:00.000Z"),
            // Samoa skipped this whole day.
            (
                "2011-12-30T12:00:00",
                Some("Pacific/Apia"),
                "2011-12-30T22:00:00.000Z",
            ),
        ] {
            assert_eq!(at(text, zone).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_instants_are_rejected() {
        for text in [
            "",
            "tomorrow",
            "2026-01-01",
            "2026-01-01T25:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-02-30T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-01-01T00:00:61Z",
            "2026-01-01T00:00:00",
            "2026-01-01T00:00:00+2",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00Z ",
            "２026-01-01T00:00:00Z",
        ] {
            assert_eq!(at(text, None), Err("instant_syntax"), "{text}");
        }
        for text in ["12026-01-01T00:00:00Z", "-2026-01-01T00:00:00Z"] {
            let error = parse_at(text, None, &ZoneData::bundled()).unwrap_err();
            assert!(error.detail.contains("1970 to 2199"), "{}", error.detail);
        }
        assert_eq!(
            at("2026-01-01T00:00:00", Some("Mars/Base")),
            Err("time_zone_unknown")
        );
        assert_eq!(
            at("1969-12-31T23:59:59Z", None),
            Err("instant_out_of_range")
        );
        assert_eq!(
            at("2200-01-01T00:00:00Z", None),
            Err("instant_out_of_range")
        );
    }

    proptest! {
        #[test]
        fn every_instant_reads_back(ms in 0..END_LOCAL_TIME * 1_000) {
            let t = Timestamp::from_millis(ms);
            prop_assert_eq!(parse_at(&t.to_rfc3339(), None, &ZoneData::bundled()), Ok(t));
        }

        #[test]
        fn no_text_panics(text in "\\PC{0,40}") {
            let _ = parse_at(&text, Some("Europe/Berlin"), &ZoneData::bundled());
        }
    }
}
