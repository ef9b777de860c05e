//! The leader: the only place that makes things happen by themselves.
//!
//! Purpose: while this node leads, take office, rebuild the wheel, the lines and the waiters from the store, fire what
//! is due, grant leases, expire them, and carry commands into the log in batches.
//! Callers: `api::actions` and `node`, through [`Leader`].
//! Invariants:
//! 1. Everything here is volatile and rebuilt from the store; losing it costs latency, never correctness.
//! 2. It makes commands and proposes them in the term in which it took office; it never writes the store.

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

/// The answer to one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Log index (base included) of the entry that carried it: `X-Log-Index`.
    pub index: u64,
    /// What apply said.
    pub outcome: Outcome,
}

/// A worker's wish for work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub worker: WorkerId,
    /// The scope of the worker's token.
    pub owner: workers::Owner,
    /// Id of the claim: a repeat within five minutes gets the same live leases.
    pub request_id: Option<String>,
    /// Queues, in order of preference; at most 32. None: every queue.
    pub queues: Vec<QueueId>,
    /// Tenants whose work it may get; `None`: all.
    pub tenants: Option<BTreeSet<TenantNo>>,
    /// Most leases, 1–1,000.
    pub max: u32,
    /// Most payload bytes (the first lease is given whatever its size).
    pub max_bytes: u64,
    /// How long to wait for work; zero: do not.
    pub wait: Millis,
    /// Length of each lease.
    pub lease: Millis,
    /// Most leases that this worker may hold; `None`: no bound.
    pub slots: Option<u32>,
    /// Each tenant gets only a share of this worker's slots.
    pub shares_slots: bool,
    /// Handlers it has; `None`: all.
    pub kinds: Option<Vec<Kind>>,
    /// What it shows to `requires`.
    pub labels: BTreeMap<String, String>,
    /// Must confirm the start within this.
    pub start_confirmation: Option<Millis>,
    /// Applied first, in the same log entry as the grant when one follows at once.
    pub reports: Vec<ReportItem>,
}

impl Claim {
    /// The worker that claims.
    #[must_use]
    pub fn worker_key(&self) -> workers::WorkerKey {
        (self.worker.clone(), self.owner.clone())
    }
}

/// The answer to a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimed {
    /// What was granted, with the remaining time counted from `now`.
    pub leases: Vec<Granted>,
    /// Payloads stored apart, by position in `leases`; `None`: inline.
    pub bodies: Vec<Option<Vec<u8>>>,
    /// Answers to `reports`.
    pub reports: Vec<ReportResult>,
    /// The leases are those of an earlier claim with the same request id.
    pub replayed: bool,
    /// Claim no more.
    pub drain: bool,
    /// How long to wait before the next claim.
    pub poll_after: Millis,
    /// Log time of the answer.
    pub now: Timestamp,
    /// When each lease ends unless renewed (effective deadline), by position.
    pub deadlines: Vec<Timestamp>,
}

/// Answers to a worker's report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reported {
    /// By item.
    pub results: Vec<ReportResult>,
    /// Claim no more.
    pub drain: bool,
    /// Log index of the entry.
    pub index: u64,
}

/// A worker seen by this leader since it took office.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerSeen {
    pub worker: WorkerId,
    /// The scope of its token.
    pub owner: workers::Owner,
    /// Queues of its last claim; none: every queue.
    pub queues: Vec<QueueId>,
    /// First call in this term of office.
    pub first_seen_at: Timestamp,
    /// Last call.
    pub last_seen_at: Timestamp,
    /// Live leases it holds.
    pub leased: u32,
    /// Claims waiting now.
    pub polling: u32,
    /// Whether it has sent this leader a claim. If not, `queues` and `takes` are unknown.
    pub has_claimed: bool,
    /// Told to claim no more.
    pub draining: bool,
    /// What its last claim took.
    pub takes: lines::Filter,
}
