//! Tests the control plane with three nodes and `punctual provider run`, against PostgreSQL, cron and the fault server.
//!
//! `scripts/test` runs these tests with few resources. `scripts/acceptance providers` sets `FULL_SIZE`, and adds the
//! tests that take minutes.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests fail by panicking and print figures"
)]

mod crontab;
mod faults;
mod gate;
mod health;
mod isolation;
mod kit;
mod moves;
mod pg_cron;
mod postgres;
mod rig;
