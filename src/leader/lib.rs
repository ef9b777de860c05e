//! The leader fires due schedules, grants and expires leases, and writes commands to the Raft log in batches. It is the
//! only component that changes the state without a request. Other crates use it through [`Leader`].
//!
//! Invariants:
//! 1. All state here is in memory, and a new leader rebuilds it from the store. Losing it costs latency, never
//!    correctness.
//! 2. The leader never writes the store. It only proposes commands, in the term in which it became leader.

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

pub mod admission;
mod batch_delay;
pub mod bulk_steps;
mod burst_prefetch;
pub mod busy_series;
mod chain_backfill;
pub mod claims;
pub mod cleanup;
pub mod clock;
mod clock_correction;
pub mod command_queues;
pub mod completion_waiters;
pub mod due_index;
pub mod fair_queue;
pub mod feature_level;
pub mod firing;
pub mod handle;
pub mod inbox;
mod label_index;
mod leadership;
pub mod lease_timers;
pub mod metric;
pub mod metrics;
pub mod outcome_metrics;
mod pacing;
pub mod peer_clocks;
pub mod problem_lookup;
pub mod ready_queue;
pub mod recent_activity;
mod repair_permits;
pub mod replanning;
mod restore_hold;
pub mod row_weight;
pub mod rule_cache;
pub mod rule_compiler;
mod tick_merger;
pub mod timing_wheel;
mod window;
pub mod workers;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use punctual_model::cluster_errors::Unavailable;

use punctual_base::ids::{Kind, QueueId, TenantNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::leases::ReportItem;
use punctual_model::command::outcome::{Granted, Outcome, ReportResult};

pub use handle::{Leader, LeaderDependencies, LeaderSettings};
pub use metric::MetricSample;

/// The outcome of one command, with its log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOutcome {
    /// Log index of the command's entry, including the base that a restore adds. Sent as `X-Log-Index`.
    pub index: u64,
    pub outcome: Outcome,
}

/// A worker's request for jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub worker: WorkerId,
    /// The scope of the worker's token.
    pub owner: workers::WorkerOwner,
    /// Id of the claim: a repeat within five minutes gets the same live leases.
    pub request_id: Option<String>,
    /// Up to 32 queues, in order of preference. An empty list means all queues.
    pub queues: Vec<QueueId>,
    /// Tenants whose jobs the worker may get. `None` means all.
    pub tenants: Option<BTreeSet<TenantNo>>,
    /// Maximum number of leases, from 1 to 1,000.
    pub max: u32,
    /// Maximum total payload size. The first lease may exceed it.
    pub max_bytes: u64,
    /// How long to wait for work. Zero returns immediately.
    pub wait: Millis,
    /// Length of each lease.
    pub lease: Millis,
    /// Maximum number of leases that the worker may hold. `None` means no limit.
    pub slots: Option<u32>,
    /// Each tenant gets only a share of this worker's slots.
    pub shares_slots: bool,
    /// Job kinds that the worker can run. `None` means all.
    pub kinds: Option<Vec<Kind>>,
    /// The worker's labels, which are matched against a job's `requires`.
    pub labels: BTreeMap<String, String>,
    /// Time within which the worker must confirm that a job has started.
    pub start_confirmation: Option<Millis>,
    /// Like `start_confirmation`, but applies only to a job's last allowed attempt.
    pub last_attempt_confirmation: Option<Millis>,
    /// Reports on earlier leases. They are applied first, in the same log entry as the grant if work is available.
    pub reports: Vec<ReportItem>,
}

impl Claim {
    /// The worker that claims.
    #[must_use]
    pub fn worker_key(&self) -> workers::WorkerKey {
        (self.worker.clone(), self.owner.clone())
    }

    /// Whether `queue` belongs to an invited host, and this claim is for all queues. A token must name such a queue.
    pub(crate) fn passes_over(
        &self,
        memory: &punctual_state::memory::MemoryState,
        queue: punctual_base::ids::QueueNo,
    ) -> bool {
        self.queues.is_empty()
            && self.owner.is_some()
            && memory
                .queues
                .get(&queue)
                .is_some_and(|row| row.invited_for.is_some())
    }
}

/// The response to a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimOutcome {
    /// The granted leases. Their remaining time counts from `now`.
    pub leases: Vec<Granted>,
    /// Separately stored payloads, in the order of `leases`. `None` means that the payload is inline.
    pub bodies: Vec<Option<Vec<u8>>>,
    /// Results of the job reports, such as completions, that the worker sent with its claim.
    pub reports: Vec<ReportResult>,
    /// The leases are those of an earlier claim with the same request id.
    pub replayed: bool,
    /// Whether the worker should stop claiming.
    pub drain: bool,
    /// How long to wait before the next claim.
    pub poll_after: Millis,
    /// The cluster's time when the response was built.
    pub now: Timestamp,
    /// When each lease ends unless it is renewed, in the order of `leases`.
    pub deadlines: Vec<Timestamp>,
    /// The memory reserved for the response, if the node has a memory limit.
    pub memory: Option<std::sync::Arc<punctual_budget::Permit>>,
}

/// The response to a worker's reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerReportOutcome {
    /// One result for each reported item.
    pub results: Vec<ReportResult>,
    /// Whether the worker should stop claiming.
    pub drain: bool,
    /// Index of the log entry that applied the reports.
    pub index: u64,
}

/// A worker that has contacted this node since it became leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownWorker {
    pub worker: WorkerId,
    /// The scope of the worker's token.
    pub owner: workers::WorkerOwner,
    /// The queues of the worker's last claim. An empty list means all queues.
    pub queues: Vec<QueueId>,
    /// Time of the worker's first request to this leader.
    pub first_seen_at: Timestamp,
    /// Time of the worker's latest request.
    pub last_seen_at: Timestamp,
    /// Number of live leases that the worker holds.
    pub leased: u32,
    /// Number of the worker's claims that are waiting now.
    pub polling: u32,
    /// Whether the worker has sent this leader a claim. If not, its queues and filter are unknown.
    pub has_claimed: bool,
    /// Whether the worker was told to stop claiming.
    pub draining: bool,
    /// The job kinds, labels and tenants that the worker last asked for.
    pub filter: ready_queue::ClaimFilter,
}
