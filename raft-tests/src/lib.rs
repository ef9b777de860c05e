//! Simulates a Punctual cluster deterministically. Real nodes run on a simulated clock, network and disk, thousands of
//! times faster than real time, and any failure can be replayed from its seed.
//!
//! [`sim`] is the simulated environment, and [`workload`] has the clients and their checks. For the options, run
//! `cargo run -p raft-tests --release -- --help`.

pub mod sim;
pub mod workload;
