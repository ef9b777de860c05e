//! The control plane against real providers: three nodes, `punctual provider run`, PostgreSQL, cron and the fault server.
//!
//! `scripts/test` plays the stories with few resources. `scripts/acceptance providers` sets `FULL_SIZE`, and adds those that
//! wait for real minutes.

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
