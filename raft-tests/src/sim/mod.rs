//! Simulates the runtime, network, disks, clocks and faults, and checks the invariants common to all workloads. The
//! real Raft, log adapter, state machine and leader code of several nodes runs on one thread, in virtual time.
//!
//! Invariants:
//! 1. All randomness comes from the seed, through one stream per component ([`seed::Seed`]). Nothing depends on a real
//!    clock, a thread-local generator or hash map order. A seed gives the same trace hash in any process, and after any
//!    other seed.
//! 2. A crash drops all of the node's tasks, and keeps its synced data plus a random prefix of the rest.
//! 3. Messages are lost silently, so a request whose message was lost ends only at its deadline.

pub mod chaos;
pub mod clock;
pub mod counters;
pub mod disk;
pub mod fault_scenarios;
pub mod faults;
pub mod handshakes;
pub mod network;
pub mod options;
pub mod recovery;
pub mod run;
pub mod runtime;
pub mod safety_checks;
pub mod seed;
pub mod short_runs;
pub mod trace;
pub mod watch_channel;
pub mod world;

pub use options::Options;
pub use run::{SeedReport, run_seed};
pub use world::{NodeContext, Workload, World};
