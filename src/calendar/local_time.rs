//! Represents dates and local times as plain integers, for the arithmetic behind every rule.
//!
//! A day number counts days since 1970-01-01. A local time (`label` in variable names) is a wall clock reading in
//! seconds since `1970-01-01T00:00:00`, with 86,400 seconds in every day. It has no time zone; `zone` maps it to an
//! instant.
//!
//! Invariants: the functions work for the years 1 to 9999, and only formatting allocates memory.

use std::fmt;

use punctual_base::time::date::{CivilDate, civil_from_days, days_from_civil};

/// Seconds of a day on a wall clock.
pub(crate) const DAY: i64 = 86_400;
/// The earliest local time that rules support: 1970-01-01T00:00:00.
pub(crate) const FIRST_LOCAL_TIME: i64 = 0;
/// The first year that rules support.
pub(crate) const FIRST_YEAR: u16 = 1970;
/// The last year that rules support.
pub(crate) const LAST_YEAR: u16 = 2199;
/// The exclusive end of the local times that rules support: 2200-01-01T00:00:00.
pub(crate) const END_LOCAL_TIME: i64 = days_from_civil(LAST_YEAR as i64 + 1, 1, 1) * DAY;

/// The weekday of a day number, with 0 for Sunday.
#[expect(clippy::cast_possible_truncation, reason = "a remainder of 7")]
pub(crate) const fn weekday(days: i64) -> u8 {
    (days + 4).rem_euclid(7) as u8
}

/// Converts a local time to days since 1970.
pub(crate) const fn day_of(label: i64) -> i64 {
    label.div_euclid(DAY)
}

/// Converts a date to days since 1970.
pub(crate) fn day_of_date(date: CivilDate) -> i64 {
    days_from_civil(i64::from(date.year), date.month, date.day)
}

/// A local date and time without a time zone, in whole seconds. It is displayed as `2026-03-08T02:30:00`, and may be a
/// time that a clock change skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallTime(pub(crate) i64);

impl WallTime {
    /// The date part, if its year fits four digits.
    #[must_use]
    pub fn date(self) -> Option<CivilDate> {
        let (y, m, d) = civil_from_days(day_of(self.0));
        CivilDate::new(i16::try_from(y).ok()?, m, d)
    }
}

impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (y, m, d) = civil_from_days(day_of(self.0));
        let tod = self.0.rem_euclid(DAY);
        let (h, min, s) = (tod / 3_600, tod / 60 % 60, tod % 60);
        write!(f, "{y:04}-{m:02}-{d:02}T{h:02}:{min:02}:{s:02}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_agree_with_an_independent_calendar_over_all_supported_years() {
        let mut date = jiff::civil::date(1969, 12, 1);
        for n in -31..84_400 {
            let (y, m, d) = civil_from_days(n);
            assert_eq!(
                (y, m, d),
                (
                    i64::from(date.year()),
                    date.month().cast_unsigned(),
                    date.day().cast_unsigned()
                )
            );
            assert_eq!(days_from_civil(y, m, d), n);
            assert_eq!(
                weekday(n),
                date.weekday().to_sunday_zero_offset().cast_unsigned()
            );
            date = date.tomorrow().unwrap();
        }
    }

    #[test]
    fn supported_times_run_from_1970_to_the_end_of_2199() {
        assert_eq!(
            WallTime(END_LOCAL_TIME - 1).to_string(),
            "2199-12-31T23:59:59"
        );
        assert_eq!(
            WallTime(FIRST_LOCAL_TIME).to_string(),
            "1970-01-01T00:00:00"
        );
    }
}
