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
mod chain_backfill;
pub mod claims;
pub mod clock;
pub mod compiler;
pub mod due_index;
pub mod ends;
pub mod expiry;
pub mod fair;
pub mod figures;
pub mod firing;
mod gathering;
pub mod handle;
pub mod hour;
pub mod inbox;
mod label_index;
mod leadership;
pub mod levels;
pub mod lines;
pub mod metric;
pub mod operations;
pub mod peer_clocks;
pub mod proposer;
pub mod replanning;
mod retiming;
pub mod rules;
pub mod sweeps;
pub mod waiters;
pub mod wheel;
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

pub use handle::{Leader, LeaderParts, LeaderSettings};
pub use metric::Figure;

/// The outcome of one command, with its log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Log index of the command's entry, including the base that a restore adds. Sent as `X-Log-Index`.
    pub index: u64,
    pub outcome: Outcome,
}

/// A worker's request for jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub worker: WorkerId,
    /// The scope of the worker's token.
    pub owner: workers::Owner,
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
    /// Reports on earlier leases. They are applied first, in the same log entry as the grant if work is available.
    pub reports: Vec<ReportItem>,
}

impl Claim {
    /// The worker that claims.
    #[must_use]
    pub fn worker_key(&self) -> workers::WorkerKey {
        (self.worker.clone(), self.owner.clone())
    }
}

/// The response to a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimed {
    /// The granted leases. Their remaining time counts from `now`.
    pub leases: Vec<Granted>,
    /// Separately stored payloads, in the order of `leases`. `None` means that the payload is inline.
    pub bodies: Vec<Option<Vec<u8>>>,
    /// Results of the claim's reports.
    pub reports: Vec<ReportResult>,
    /// The leases are those of an earlier claim with the same request id.
    pub replayed: bool,
    /// Whether the worker should stop claiming.
    pub drain: bool,
    /// How long to wait before the next claim.
    pub poll_after: Millis,
    /// Log time of the response.
    pub now: Timestamp,
    /// When each lease ends unless it is renewed, in the order of `leases`.
    pub deadlines: Vec<Timestamp>,
}

/// The response to a worker's reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reported {
    /// One result for each reported item.
    pub results: Vec<ReportResult>,
    /// Whether the worker should stop claiming.
    pub drain: bool,
    /// Log index of the entry.
    pub index: u64,
}

/// A worker that has contacted this node since it became leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerSeen {
    pub worker: WorkerId,
    /// The scope of the worker's token.
    pub owner: workers::Owner,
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
    /// The filter of the worker's last claim.
    pub takes: lines::Filter,
}
