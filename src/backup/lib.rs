//! Backups as directories: received, listed, checked, and made the beginning of a new cluster.
//!
//! Purpose: everything that `punctual backup` does with files. The format is that of `state::backup`.
//! Callers: `cli::backup`. Invariants:
//! 1. A backup appears under its name when it is whole and synced, never before.
//! 2. A backup is never changed, and a restore overwrites nothing.
//! 3. Everything here is readable by its owner only: payloads are in it.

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

mod check;
mod incoming;
mod restore;
mod scheduled;
mod shelf;
#[cfg(test)]
mod tests;

pub use check::{check, manifest};
pub use incoming::Incoming;
pub use restore::{RestoreError, Restored, restore};
pub use scheduled::on_schedule;
pub use shelf::{Found, list};
