//! A scheduler inside a program, as the `cron` crate over `chrono-tz` makes it run.
//!
//! Callers: `compare`. Invariant: each answer is later than the one before, whatever the crate says.

use chrono::{DateTime, TimeDelta, TimeZone};
use chrono_tz::Tz;
use cron::Schedule;

use punctual_base::time::Timestamp;

/// No repeated stretch of a wall clock is longer, in seconds.
const REPEATED_MAX: usize = 86_400;

/// Reads an expression as the crate does. It wants a second in front of the five fields of a crontab: then the expression
/// that was read comes too.
pub(super) fn read(text: &str) -> Result<(Schedule, Option<String>), String> {
    if text.split_whitespace().count() != 5 {
        return parse(text).map(|schedule| (schedule, None));
    }
    let with_second = format!("0 {text}");
    parse(&with_second).map(|schedule| (schedule, Some(with_second)))
}

/// The crate's message is the expression, a mark below the place, and mostly a reason.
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

/// A start of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) at: Timestamp,
    /// Not because this time has come, but because the answer had passed already.
    pub(super) at_once: bool,
}

/// The loop of such a program: `schedule.after(&last).next()`, wait, run, again.
pub(super) struct Process {
    schedule: Schedule,
    last: DateTime<Tz>,
}

impl Process {
    /// A program that begins to wait at `after`. None if `chrono-tz` has no such zone.
    pub(super) fn new(schedule: Schedule, zone: &str, after: Timestamp) -> Option<Self> {
        let zone: Tz = zone.parse().ok()?;
        let last = zone.timestamp_millis_opt(after.millis()).single()?;
        Some(Self { schedule, last })
    }

    pub(super) fn next(&mut self) -> Option<Start> {
        let next = self.schedule.after(&self.last).next()?;
        if next > self.last {
            self.last = next;
            return Some(start(next, false));
        }
        // In the second pass of a repeated hour the crate answers with the first one. The program does not wait for what
        // has passed, so it runs the job at once and asks again, until the hour is over.
        let second = TimeDelta::seconds(1);
        let at = self.last + second;
        for _ in 0..REPEATED_MAX {
            self.last += second;
            if self
                .schedule
                .after(&self.last)
                .next()
                .is_none_or(|next| next > self.last)
            {
                break;
            }
        }
        Some(start(at, true))
    }

    /// An instant on the wall clock of this zone data, as `2026-03-29T03:00:00`.
    pub(super) fn local(&self, at: Timestamp) -> String {
        let there = self
            .last
            .timezone()
            .timestamp_millis_opt(at.millis())
            .single();
        there.map_or_else(String::new, |at| format!("{:?}", at.naive_local()))
    }
}

fn start(at: DateTime<Tz>, at_once: bool) -> Start {
    Start {
        at: Timestamp::from_millis(at.timestamp_millis()),
        at_once,
    }
}
