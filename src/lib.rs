//! Punctual: a distributed job scheduler in one binary.
//!
//! Data goes one way: HTTP or CLI → command → Raft log → deterministic apply → store; effects after commit,
//! by the leader, as hints. `ARCHITECTURE.md` is the map; `STORAGE.md` lists every stored key.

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

pub mod backup;
pub mod cli;
pub mod compare;
pub mod config;
pub mod crontab;
pub mod import;
pub mod node;
pub mod provider;
#[cfg(test)]
#[path = "../jepsen/src/skip.rs"]
mod skip;

/// For programs in Rust that talk to Punctual: the typed client, the worker loop, the JSON types, and conversions from the
/// types of `cron`, `chrono-tz` and `chrono`. The crate `punctual-client` alone is a smaller dependency.
pub use punctual_client::{self as client, worker};
pub use punctual_wire as wire;
