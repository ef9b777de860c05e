//! Implements the replicated state machine, which turns committed log entries into stored state, command outcomes and
//! effects for the leader. This crate also reads and verifies that state.
//!
//! Invariant: applying an entry is a pure function of the state and the entry, so it gives the same result on every
//! node. It uses no clock, randomness, time zone data, floats or hash-map order.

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

pub mod apply;
pub mod audit;
pub mod backup;
pub mod brakes;
pub mod context;
pub mod control;
pub mod desired;
pub mod digest;
pub mod feed;
pub mod gates;
pub mod held;
pub mod history;
pub mod logs;
pub mod machine;
pub mod quotas;
pub mod reader;
pub mod rehearsal;
pub mod replica;
pub mod resident;
pub mod verify;

mod admin;
mod almanac;
mod batches;
mod cancel;
mod chains;
mod channels;
mod checks;
mod dead_groups;
mod dead_letters;
mod dependencies;
mod executions;
mod expiry;
mod finishing;
mod firing;
mod grants;
mod hosts;
mod label_index;
mod lease_end;
mod limits;
mod notices;
mod operations;
mod parking;
mod prefetch;
#[cfg(test)]
mod reference;
mod reports;
mod retrying;
mod schedules;
mod tenant_deletion;
#[cfg(test)]
mod testkit;
mod throttles;
#[cfg(test)]
mod write_budget;

pub use firing::overlap;
