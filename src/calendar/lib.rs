//! Computes when schedules fire, from cron expressions, intervals, time zones, clock changes and jitter. Results are
//! exact from 1970 to 2199 in every IANA zone. `docs/reference/schedules.md` describes the behaviour for users.
//!
//! Invariant: the crate is pure. It uses no clock, randomness or environment, and each rule uses one release of the
//! time zone data.
//!
//! Reading order:
//! - `local_time`, `zone` and `zone_data`: local times and UTC offsets.
//! - `cron` and `clock_changes`: cron expressions, and daylight saving time.
//! - `interval`, `iso_repeat`, `rrule` and `instant`: the other kinds of rule.
//! - `compiled_rule` and `query`: the common interface to all rules.
//! - `excluded_days` and `roll`: excluded dates.
//! - `warnings` and `preview`: explanations for users.
//! - [`planner`]: builds a schedule's next command. It is the only module that knows about schedules.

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

mod clock_changes;
mod compiled_rule;
mod cron;
mod error;
mod excluded_days;
mod instant;
mod interval;
mod iso_repeat;
mod local_time;
mod local_time_set;
pub mod planner;
mod preview;
mod query;
mod roll;
mod rrule;
mod rule_diff;
mod stable_hash;
pub mod unsupported_syntax;
mod warnings;
mod zone;
mod zone_data;

#[cfg(test)]
mod tests;

pub use clock_changes::FireReason;
pub use compiled_rule::{CalendarLookup, CompiledRule};
pub use error::{CODES, RuleError};
pub use excluded_days::CalendarDays;
pub use instant::parse_at;
pub use local_time::WallTime;
pub use preview::{COUNT_MAX, Occurrence, Preview, ZoneChange, preview};
pub use query::{DstGapTimes, ExcludedOccurrences, FireTime, OccurrenceCount};
pub use rrule::parse::{rrule_days, stored_rrule};
pub use warnings::{WARNINGS, Warning};
pub use zone::Zone;
pub use zone_data::{InvalidZoneFile, ZoneData};
