//! Simulates an in-process scheduler that is built on the `cron` and `chrono-tz` crates.

use chrono::{DateTime, TimeZone};
use chrono_tz::Tz;
use cron::Schedule;

use punctual_base::time::Timestamp;

/// Parses an expression with the `cron` crate. A five-field expression first gets a seconds field, and that longer
/// expression is returned too.
pub(super) fn read(text: &str) -> Result<(Schedule, Option<String>), String> {
    if text.split_whitespace().count() != 5 {
        return parse(text).map(|schedule| (schedule, None));
    }
    let with_second = format!("0 {text}");
    parse(&with_second).map(|schedule| (schedule, Some(with_second)))
}

/// Parses an expression, and shortens the `cron` crate's error to one line. The original has the expression, a `^`
/// marker, and usually a reason.
fn parse(text: &str) -> Result<Schedule, String> {
    text.parse::<Schedule>().map_err(|error| {
        let message = error.to_string();
        let last = message.lines().last().unwrap_or_default();
        match last.find('^') {
            Some(at) if last.trim() == "^" => format!("{text}: invalid at character {}", at + 1),
            _ => format!("{text}: {last}"),
        }
    })
}

/// Simulates the usual loop around the `cron` crate: call `schedule.after(&last).next()`, wait, run the job, and
/// repeat.
pub(super) struct CronCrateScheduler {
    schedule: Schedule,
    last: DateTime<Tz>,
}

impl CronCrateScheduler {
    /// Starts the simulation at `after`. Returns `None` if `chrono-tz` does not know the time zone.
    pub(super) fn new(schedule: Schedule, zone: &str, after: Timestamp) -> Option<Self> {
        let zone: Tz = zone.parse().ok()?;
        let last = zone.timestamp_millis_opt(after.millis()).single()?;
        Some(Self { schedule, last })
    }

    /// The time at which the job next starts.
    pub(super) fn next(&mut self) -> Option<Timestamp> {
        self.last = self.schedule.after(&self.last).next()?;
        Some(Timestamp::from_millis(self.last.timestamp_millis()))
    }

    /// Formats `at` as local time with `chrono-tz`'s zone data, such as `2026-03-29T03:00:00`.
    pub(super) fn local(&self, at: Timestamp) -> String {
        let there = self
            .last
            .timezone()
            .timestamp_millis_opt(at.millis())
            .single();
        there.map_or_else(String::new, |at| format!("{:?}", at.naive_local()))
    }
}
