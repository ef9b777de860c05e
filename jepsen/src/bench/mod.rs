//! Benchmarks that print JSON lines.
//!
//! Purpose: measure real processes over HTTP: W1 create, W2 claim and complete, W3 a burst due at one instant, W4 steady
//! load, W5 resting schedules, W6 every-minute schedules, W7 to W10 drills, W11 the console, W12 to W14 crowds,
//! W15 four decades, W16 and W17 hard times, and the mission.
//! Callers: the `bench` binary (`scripts/bench`).
//! Invariants: a figure is what clients or `/proc` saw in this run; nothing is acknowledged before a majority has synced
//! it (the product's default); payloads have 100 bytes; client and servers share the machine, so server CPU per
//! execution is the steadier figure.

pub mod crowds;
pub mod decades;
pub mod disturbed;
pub mod drain;
pub mod drills;
pub mod flood;
pub mod labels;
pub mod load;
pub mod mission;
pub mod pages;
pub mod replan;
pub mod report;
pub mod resting;
pub mod workloads;
