//! Converts from the types that in-process schedulers use: `cron::Schedule`, `chrono_tz::Tz` and `chrono::DateTime`.
//! This helps programs migrate to Punctual.
//!
//! Invariant: a converted rule has the same wall-clock times as the original schedule, up to the `cron` crate's last
//! year, 2100. Only the handling of clock changes differs (`docs/reference/schedules.md`).

#[cfg(feature = "chrono")]
mod instant {
    use crate::Instant;
    use punctual_base::time::Timestamp;

    /// Truncates the time to milliseconds, and clamps it to the years 1900 to 9999.
    ///
    /// ```
    /// use punctual_wire::Instant;
    ///
    /// let at = chrono::DateTime::parse_from_rfc3339("2026-03-01T10:00:00+01:00")?;
    /// assert_eq!(Instant::from(at).to_string(), "2026-03-01T09:00:00.000Z");
    /// # Ok::<(), chrono::ParseError>(())
    /// ```
    impl<Z: chrono::TimeZone> From<chrono::DateTime<Z>> for Instant {
        fn from(at: chrono::DateTime<Z>) -> Self {
            Self(Timestamp::from_millis(at.timestamp_millis()))
        }
    }

    /// Converts a timestamp from a response to a `chrono` time.
    ///
    /// ```
    /// let next: punctual_wire::Instant = "2026-03-01T09:00:00Z".parse()?;
    /// assert_eq!(chrono::DateTime::<chrono::Utc>::from(next).timestamp(), 1_772_355_600);
    /// # Ok::<(), String>(())
    /// ```
    impl From<Instant> for chrono::DateTime<chrono::Utc> {
        fn from(at: Instant) -> Self {
            // Every timestamp is in the range of chrono.
            Self::from_timestamp_millis(at.0.millis()).unwrap_or_default()
        }
    }
}

#[cfg(feature = "chrono-tz")]
impl crate::Rule {
    /// Sets the rule's time zone.
    ///
    /// ```
    /// use punctual_wire::Rule;
    ///
    /// let rule = Rule { cron: Some("0 9 * * MON-FRI".into()), ..Rule::default() };
    /// assert_eq!(rule.in_zone(chrono_tz::Europe::Berlin).time_zone.as_deref(), Some("Europe/Berlin"));
    /// ```
    #[must_use]
    pub fn in_zone(mut self, zone: chrono_tz::Tz) -> Self {
        self.time_zone = Some(zone.name().to_owned());
        self
    }
}

#[cfg(feature = "cron")]
mod rule {
    use cron::TimeUnitSpec;

    use crate::{DayMatch, Rule};

    const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

    /// Converts a schedule of the `cron` crate to a rule with the same wall-clock times.
    ///
    /// The `cron` crate numbers weekdays from 1 = Sunday, and requires both day fields to match. So the rule has
    /// weekday names, and sets `day_match` to `and` where it matters. The crate loses or doubles the times that a clock
    /// change skips or repeats. Punctual runs them once, unless you set `dst_gap` and `dst_overlap`.
    ///
    /// A schedule that never fires (30 February) is converted too, but the server rejects it.
    ///
    /// ```
    /// use punctual_wire::{DayMatch, Rule};
    ///
    /// let schedule: cron::Schedule = "0 0 9 1,15 * 2-6".parse()?;
    /// let rule = Rule::from(&schedule);
    /// assert_eq!(rule.cron.as_deref(), Some("0 0 9 1,15 * MON-FRI"));
    /// assert_eq!(rule.day_match, Some(DayMatch::And));
    /// # Ok::<(), cron::error::Error>(())
    /// ```
    impl From<&cron::Schedule> for Rule {
        fn from(schedule: &cron::Schedule) -> Self {
            let (days, weekdays) = (schedule.days_of_month(), schedule.days_of_week());
            let restricts_both = !days.is_all() && !weekdays.is_all();
            Self {
                cron: Some(expression(schedule)),
                day_match: restricts_both.then_some(DayMatch::And),
                ..Self::default()
            }
        }
    }

    /// Builds a cron expression with six fields, or seven if the years are restricted. It uses the parsed values,
    /// because the `cron` crate accepts syntax that Punctual rejects (`Monday`, spaces inside a list, fields with no
    /// space between them).
    fn expression(schedule: &cron::Schedule) -> String {
        let texts = fields(schedule.source());
        let text = |at: usize| texts.get(at).map_or("", String::as_str);
        let mut all = vec![
            field(schedule.seconds(), 0, text(0)),
            field(schedule.minutes(), 0, text(1)),
            field(schedule.hours(), 0, text(2)),
            field(schedule.days_of_month(), 1, text(3)),
            field(schedule.months(), 1, text(4)),
            weekdays(schedule.days_of_week()),
        ];
        if !schedule.years().is_all() {
            all.push(field(schedule.years(), 1970, text(6)));
        }
        all.join(" ")
    }

    /// Splits the original expression into fields. The `cron` crate allows spaces around `,`, `-` and `/`.
    fn fields(source: &str) -> Vec<String> {
        let inside = [',', '-', '/'];
        let mut fields: Vec<String> = Vec::new();
        let mut open = false;
        for word in source.split_whitespace() {
            match fields.last_mut() {
                Some(last) if open || word.starts_with(inside) => last.push_str(word),
                _ => fields.push(word.to_owned()),
            }
            open = word.ends_with(inside);
        }
        fields
    }

    /// Formats one field. A step such as `*/5` is not expanded, because a rule with `*` follows elapsed time during a
    /// clock change, and a rule with a list does not.
    fn field(values: &impl TimeUnitSpec, min: u32, text: &str) -> String {
        if values.is_all() {
            return "*".into();
        }
        let step = text.strip_prefix("*/").and_then(|step| step.parse().ok());
        if let Some(step) = step.filter(|step| *step > 0) {
            let last = values.iter().next_back().unwrap_or(min);
            if values.iter().eq((min..=last).step_by(step)) {
                return format!("*/{step}");
            }
        }
        list(values, |value| value.to_string())
    }

    fn weekdays(values: &impl TimeUnitSpec) -> String {
        if values.is_all() {
            return "*".into();
        }
        let names = WEEKDAYS.iter().zip(1..);
        list(values, |value| {
            let found = names.clone().find(|(_, number)| *number == value);
            found.map_or_else(String::new, |(name, _)| (*name).to_owned())
        })
    }

    /// Formats a comma-separated list, in which three or more consecutive values become a range.
    fn list(values: &impl TimeUnitSpec, name: impl Fn(u32) -> String) -> String {
        let mut runs: Vec<(u32, u32)> = Vec::new();
        for value in values.iter() {
            match runs.last_mut() {
                Some((_, last)) if *last + 1 == value => *last = value,
                _ => runs.push((value, value)),
            }
        }
        let texts = runs.into_iter().map(|(first, last)| match last - first {
            0 => name(first),
            1 => format!("{},{}", name(first), name(last)),
            _ => format!("{}-{}", name(first), name(last)),
        });
        texts.collect::<Vec<_>>().join(",")
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn cron_crate_expressions_convert_to_punctual_syntax() {
            for (theirs, ours, both) in [
                ("0 0 9 * * *", "0 0 9 * * *", false),
                ("0 */15 9-17 ? * Mon-Fri", "0 */15 9-17 * * MON-FRI", false),
                ("0 0,30 9 1,15 * 2", "0 0,30 9 1,15 * MON", true),
                ("0 5/15 * */2 * Sat", "0 5,20,35,50 * */2 * SAT", true),
                (
                    "0 0 12 1 - 5 January 1,7 2030",
                    "0 0 12 1-5 1 SUN,SAT 2030",
                    true,
                ),
                ("0 0 9 ***", "0 0 9 * * *", false),
                ("@weekly", "0 0 0 * * SUN", false),
                ("* * * * * * 2030/40", "* * * * * * 2030,2070", false),
            ] {
                let rule = Rule::from(&theirs.parse::<cron::Schedule>().unwrap());
                assert_eq!(rule.cron.as_deref(), Some(ours), "{theirs}");
                assert_eq!(rule.day_match, both.then_some(DayMatch::And), "{theirs}");
            }
        }
    }
}
