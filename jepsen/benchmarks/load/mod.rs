//! Benchmarks real server processes over HTTP, and prints the results as JSON lines. Run it with `scripts/bench`.
//!
//! `jepsen/benchmarks/README.md` lists the benchmarks. W1 to W17 are their aliases.
//!
//! Invariants:
//! 1. Every measurement comes from the clients or from `/proc` during this run.
//! 2. No write is acknowledged before a majority has synced it, which is the product's default.
//! 3. Payloads have 100 bytes.
//! 4. Clients and servers share the machine, so server CPU time per execution is the more stable measurement.

pub mod console_pages;
pub mod data_growth;
pub mod disruptions;
pub mod drain;
pub mod fair_keys;
pub mod full_scale;
pub mod high_concurrency;
pub mod idle_schedules;
pub mod job_cost;
pub mod labels;
pub mod load;
pub mod log_flood;
pub mod maintenance;
pub mod names;
mod raft_meter;
pub mod regions;
pub mod replan;
pub mod report;
pub mod workloads;
