//! Defines leases: a worker's exclusive, time-limited right to run one attempt. Each lease is a row in the live column
//! family, and every node keeps all leases in memory.
//!
//! Invariant: an execution has at most one lease, whose fencing token is larger than that of any earlier lease.

use serde::{Deserialize, Serialize};

use crate::execution::AttemptOutcome;
use crate::log::LogState;
use crate::suspicion::Suspicion;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};

/// A live lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Owner of the execution.
    pub tenant: TenantNo,
    pub execution: ExecutionId,
    pub queue: QueueNo,
    /// Attempt number, from 1.
    pub attempt: u32,
    /// Index of the Raft log entry that granted the lease, plus the offset that restoring a backup adds.
    pub fencing_token: u64,
    /// The worker that holds the lease.
    pub worker: WorkerId,
    /// The claim's request id, so that a repeated claim returns the same lease.
    pub request_id: Option<String>,
    /// The concurrency key against whose limit the lease counts.
    pub concurrency_key: Option<String>,
    /// When the lease was granted, on the cluster's replicated clock.
    pub granted_at: Timestamp,
    /// The requested lease duration. Each renewal grants at least this much again.
    pub duration: Millis,
    /// When the lease ends unless renewed, on the cluster's replicated clock. The effective deadline is at least
    /// `duration` after the current leader took over, so an election alone expires no lease.
    pub deadline_at: Timestamp,
    /// When `timeouts.attempt` ends the lease, on the cluster's replicated clock; `None`: never.
    pub attempt_deadline_at: Option<Timestamp>,
    /// When `timeouts.total` ends the lease, on the cluster's replicated clock; `None`: never.
    pub total_deadline_at: Option<Timestamp>,
    /// Time by which the worker must confirm the start (first renewal), on the cluster's replicated clock; `None`:
    /// confirmed or not asked for.
    pub confirm_by_at: Option<Timestamp>,
    /// Whether cancellation was requested. The next renewal response informs the worker.
    pub cancel_requested: bool,
    /// Last progress (JSON text, at most 16 KiB); empty: none yet under this lease.
    #[serde(with = "serde_bytes")]
    pub progress: Vec<u8>,
    /// Number of concurrency key slots that the lease uses; `None`: one.
    pub key_slots: Option<u32>,
    /// The state of the attempt's log; `None` until the worker sends output.
    pub log: Option<LogState>,
    /// When the attempt next exceeds a `running_longer_than` notification threshold, on the cluster's replicated clock;
    /// `None`: never.
    pub overdue_at: Option<Timestamp>,
    /// Whether the job may have crashed an earlier worker.
    pub suspicion: Option<Suspicion>,
}

impl Lease {
    /// The lease's deadline, including the grace period after the latest change of leadership.
    #[must_use]
    pub fn effective_deadline(&self, took_office_at: Timestamp) -> Timestamp {
        self.deadline_at.max(took_office_at.plus(self.duration))
    }

    /// The deadline for confirming the start. The period restarts after a change of leadership.
    fn effective_confirm_by(&self, took_office_at: Timestamp) -> Option<Timestamp> {
        let by = self.confirm_by_at?;
        Some(by.max(took_office_at.plus(by.since(self.granted_at))))
    }

    /// The earliest deadline at which the lease ends unless its worker reports.
    #[must_use]
    pub fn ends_at(&self, took_office_at: Timestamp) -> Timestamp {
        self.earliest_deadline(took_office_at).0
    }

    /// The earliest deadline at which the lease ends unless its worker reports, and the attempt's outcome in that case.
    /// The lease is valid strictly before that time. Ties are resolved in this order: total timeout, attempt timeout,
    /// start confirmation, lease expiry.
    #[must_use]
    pub fn earliest_deadline(&self, took_office_at: Timestamp) -> (Timestamp, AttemptOutcome) {
        let mut first = (
            self.effective_deadline(took_office_at),
            AttemptOutcome::LeaseExpired,
        );
        let bounds = [
            (
                self.effective_confirm_by(took_office_at),
                AttemptOutcome::StartUnconfirmed,
            ),
            (self.attempt_deadline_at, AttemptOutcome::AttemptTimeout),
            (self.total_deadline_at, AttemptOutcome::TotalTimeout),
        ];
        for (at, outcome) in bounds {
            if let Some(at) = at.filter(|at| *at <= first.0) {
                first = (at, outcome);
            }
        }
        first
    }
}
