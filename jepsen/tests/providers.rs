//! Tests the control plane with three nodes and `punctual provider run`, against PostgreSQL, cron and the fault server.
//!
//! `scripts/test` runs these tests with few resources. `scripts/acceptance providers` sets `FULL_SIZE`, and adds the
//! tests that take minutes.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests fail by panicking and print measurements"
)]

mod conformance;
mod crontab;
mod faults;
mod fixture;
mod health;
mod isolation;
mod moves;
mod pg_cron;
mod policies;
mod postgres;
