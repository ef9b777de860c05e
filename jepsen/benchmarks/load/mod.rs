//! Benchmarks real server processes over HTTP, and prints the results as JSON lines. Run it with `scripts/bench`.
//!
//! The benchmarks are: W1 create, W2 claim and complete, W3 a burst, W4 steady load, W5 idle schedules, W6 every-minute
//! schedules, W7 to W10 failover and maintenance, W11 the console, W12 to W14 high concurrency, W15 data growth, W16
//! and W17 disruptions, and `mission`, a burst at full scale.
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
mod raft_meter;
pub mod replan;
pub mod report;
pub mod workloads;
