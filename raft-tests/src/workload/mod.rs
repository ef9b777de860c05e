//! Lists the workloads that can run on the simulated cluster. Each implements [`crate::sim::Workload`].
//!
//! To add one, implement the trait, add a variant to [`WorkloadKind`], and list the events that its seeds must cover in
//! [`WorkloadKind::required`].

use std::sync::Arc;

use crate::sim::seed::Seed;
use crate::sim::{Options, Workload};

pub mod hash_chain;
pub mod scheduler;

/// The workloads by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum WorkloadKind {
    /// Raft alone, with a state machine that is a chain of hashes.
    Chronicle,
    /// The whole scheduler: state machine, leader, schedules, workers.
    Scheduler,
    /// The whole scheduler with chained schedules, batches and runs on every host.
    Groups,
}

impl WorkloadKind {
    /// The name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Chronicle => "chronicle",
            Self::Scheduler => "scheduler",
            Self::Groups => "groups",
        }
    }

    /// A fresh workload for one run.
    #[must_use]
    pub fn make(self, seed: Seed, _options: &Options) -> Arc<dyn Workload> {
        match self {
            Self::Chronicle => Arc::new(hash_chain::HashChainWorkload::default()),
            Self::Scheduler => Arc::new(scheduler::SchedulerWorkload::new(seed)),
            Self::Groups => Arc::new(scheduler::SchedulerWorkload::with_groups(seed)),
        }
    }

    /// The counters that must be non-zero after 100 or more seeds, to show that the seeds covered these events.
    #[must_use]
    pub fn required(self) -> &'static [&'static str] {
        match self {
            Self::Chronicle => &[
                "acked",
                "faults",
                "snapshot_installs",
                "fast_leader_returns",
                "ends_told",
                "fault_one_way",
                "fault_narrow_link",
                "fault_low_space",
                "nodes_replaced",
                "barriers",
            ],
            Self::Scheduler => &[
                "acked",
                "faults",
                "snapshot_installs",
                "fast_leader_returns",
                "ends_told",
                "fault_one_way",
                "fault_narrow_link",
                "fault_low_space",
                "repairs",
                "digests",
                "bulk_loads",
                "rows_read_ahead",
                "fired",
                "granted",
                "lease_expiries",
                "stale_tokens",
                "renewals",
                "cancels",
                "hang_ups",
                "leases_given_back",
                "members_started",
            ],
            Self::Groups => &[
                "faults",
                "snapshot_installs",
                "chained_runs",
                "replays",
                "follow_ups",
                "batches_succeeded",
                "batches_failed",
                "batches_cancelled",
                "batches_expired",
                "hosts_run",
                "hosts_missed",
            ],
        }
    }
}
