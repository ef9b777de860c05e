//! Finds the IANA name of this machine's time zone.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use punctual_calendar::ZoneData;

/// A winter and a summer day in 2015, on which old and new time zone data agree.
const SAMPLES: [Timestamp; 2] = [
    Timestamp::constant(1_421_280_000, 0),
    Timestamp::constant(1_436_918_400, 0),
];

/// The zone in `TZ`, or else the machine's. A container often has no zone files, and is then in UTC.
pub fn name() -> Result<String, String> {
    let variable = std::env::var_os("TZ").unwrap_or_default();
    let variable = variable.to_string_lossy();
    let variable = variable.trim_start_matches(':');
    if bundled(variable).is_some() {
        return Ok(variable.to_owned());
    }
    let system = TimeZone::system();
    let (source, name) = if variable.is_empty() {
        let declared = std::fs::read_to_string("/etc/timezone").unwrap_or_default();
        ("/etc/localtime".to_owned(), name_of(&system, &declared))
    } else {
        (
            format!("TZ={variable}"),
            system.iana_name().map(str::to_owned),
        )
    };
    name.ok_or_else(|| {
        format!(
            "the time zone in {source} has no IANA name; pass --time-zone Europe/Berlin, or UTC"
        )
    })
}

/// Names the zone in `/etc/localtime`. Its link can be wrong: mounting the host's file into a container replaces the
/// content of the link's target. `declared` is the content of `/etc/timezone`.
fn name_of(system: &TimeZone, declared: &str) -> Option<String> {
    let agrees = |zone: TimeZone| {
        SAMPLES
            .iter()
            .all(|at| zone.to_offset(*at) == system.to_offset(*at))
    };
    let declared = declared.trim_start_matches('\u{feff}').trim();
    let is_utc = agrees(TimeZone::UTC) && system.following(Timestamp::UNIX_EPOCH).next().is_none();
    system
        .iana_name()
        .filter(|linked| bundled(linked).is_none_or(agrees))
        .or(bundled(declared).is_some_and(agrees).then_some(declared))
        .or(is_utc.then_some("UTC"))
        .map(str::to_owned)
}

fn bundled(name: &str) -> Option<TimeZone> {
    let (name, bytes) = ZoneData::bundled_files().find(|(known, _)| *known == name)?;
    TimeZone::tzif(name, bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn linked(link: &str, content: &str) -> TimeZone {
        let file = ZoneData::bundled_files().find(|(name, _)| *name == content);
        TimeZone::tzif(link, file.unwrap().1).unwrap()
    }

    #[test]
    fn a_name_counts_only_if_it_agrees_with_the_zone_file() {
        let (tokyo, copied) = (Some("Asia/Tokyo"), TimeZone::posix("JST-9").unwrap());
        for (system, declared, expected) in [
            (linked("Asia/Tokyo", "Asia/Tokyo"), "Etc/UTC\n", tokyo),
            (linked("Etc/UTC", "Asia/Tokyo"), "Asia/Tokyo\n", tokyo),
            (linked("Etc/UTC", "Asia/Tokyo"), "Etc/UTC\n", None),
            (linked("Etc/UTC", "Europe/London"), "", None),
            (copied.clone(), "\u{feff}Asia/Tokyo\r\n", tokyo),
            (copied, "", None),
            (TimeZone::unknown(), "Asia/Tokyo\n", Some("UTC")),
        ] {
            assert_eq!(
                name_of(&system, declared).as_deref(),
                expected,
                "{system:?}"
            );
        }
    }
}
