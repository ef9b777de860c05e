//! When things happen: cron, intervals, zones, clock changes, jitter.
//!
//! Purpose: answer "which instants does this rule name" exactly, from 1970 to 2199, in every IANA
//! zone, from one zone data release. Pure: no clock, no randomness, no environment.
//! Callers: leader (planning), API and CLI (validation, preview). Only [`planner`] knows schedules.
//! Invariants: see each module; the promises to users are in `docs/reference/schedules.md`.
//!
//! Reading order: `civil` (labels), `zone` and `zone_data` (offsets), `cron` (expressions), `fires`
//! (clock changes), `interval`, `repeat`, `rrule`, `instant` (the other rules), `compiled` and
//! `query` (the whole), `days` and `roll` (excluded dates), `warnings` and `preview` (for people), [`planner`] (from a schedule and
//! the time to its next command).

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

mod civil;
mod compiled;
mod cron;
mod days;
mod difference;
mod error;
mod fires;
pub mod foreign;
mod instant;
mod interval;
mod label_set;
pub mod planner;
mod preview;
mod query;
mod repeat;
mod roll;
mod rrule;
mod stable_hash;
mod warnings;
mod zone;
mod zone_data;

#[cfg(test)]
mod tests;

pub use civil::Wall;
pub use compiled::{Calendars, Compiled};
pub use days::CalendarDays;
pub use error::{CODES, RuleError};
pub use fires::FireReason;
pub use instant::parse_at;
pub use preview::{COUNT_MAX, Occurrence, Preview, ZoneChange, preview};
pub use query::{Count, Excluded, Fire, Lost};
pub use rrule::parse::stored_rrule;
pub use warnings::{WARNINGS, Warning};
pub use zone::Zone;
pub use zone_data::{ReleaseError, ZoneData};
