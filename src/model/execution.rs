//! Defines executions: single jobs, created by a schedule or submitted directly.
//!
//! An open execution is one row in the live column family, and a finished one moves to the history column family. A
//! lease is a separate row ([`crate::lease::Lease`]), so a grant does not rewrite the execution.
//!
//! Invariant: an execution is *leased* exactly when its lease row exists, whatever [`Execution::state`] says.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::batch::{Links, Membership};
use crate::dependency::{Awaited, DependencyStatus};
use crate::due::DueKey;
use crate::schedule::JobTemplate;
use crate::sequence::SequencePlace;
use punctual_base::ids::{
    ExecutionId, OperationId, QueueNo, Revision, ScheduleId, TenantNo, WorkerId,
};
use punctual_base::limits;
use punctual_base::time::corrections::Corrections;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{AttemptOutcome, Cause, ExecutionState, FinalReason};

/// The label of housekeeping jobs. Lists leave them out by default, and their waiting is no problem.
pub const UNLISTED_LABEL: &str = "punctual.unlisted";
/// A job with this label is a short-lived message. It is deleted when it ends, unless it becomes a dead letter.
const TRANSIENT_LABEL: &str = "punctual.transient";
/// Maximum number of attempts stored with an execution. The first attempt and the latest ones are kept.
pub const ATTEMPTS_KEPT_MAX: usize = punctual_base::limits::ATTEMPTS_KEPT.longest();
/// Number of times that workers can give an execution back without a delay before it has to back off. Giving it back
/// never uses up an attempt.
pub const RELEASES_AT_ONCE_MAX: u32 = 100;
/// Payloads up to this many bytes are stored inside an open execution's row. A finished execution's row always contains
/// its payload.
pub const INLINE_PAYLOAD_MAX: usize = 1_024;
/// Maximum size of a stored error or progress value, in bytes. The API truncates longer values. The state machine drops
/// any that remain, because a row over the store's size limit would stop the node.
pub const NOTE_MAX: usize = limits::ERROR_BYTES.longest();
const _: () = assert!(limits::PROGRESS_BYTES.longest() == NOTE_MAX);
/// Maximum size of a stored result, in bytes. It is enforced like [`NOTE_MAX`].
pub const RESULT_MAX: usize = limits::RESULT_BYTES.longest();

/// Identifies the schedule occurrence that an execution runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OccurrenceRef {
    pub schedule: ScheduleId,
    /// Distinguishes the schedule from a deleted one with the same name.
    pub incarnation: u64,
    /// The version of the schedule's definition when the execution was created.
    pub generation: u64,
    /// The scheduled time; `None` for a manually triggered run.
    pub nominal_at: Option<Timestamp>,
    /// Whether the run is kept longer if its schedule is infrequent. Other runs end without reading the definition.
    pub long_history: bool,
}

/// A finished attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The attempt number, starting at 1. The number repeats after a lease that used up no attempt.
    pub attempt: u32,
    pub fencing_token: u64,
    pub worker: WorkerId,
    /// When the lease was granted, on the cluster's replicated clock.
    pub leased_at: Timestamp,
    /// End time, on the cluster's replicated clock.
    pub ended_at: Timestamp,
    pub outcome: AttemptOutcome,
    /// JSON text of the worker's error or release reason, cut to 16 KiB; empty: none.
    #[serde(with = "serde_bytes")]
    pub error: Vec<u8>,
    /// Delay before the next attempt; `None` when there is none.
    pub delay: Option<Millis>,
    /// Whether the error was truncated or dropped because of its size.
    pub truncated: bool,
    /// Length of the attempt's log, including dropped bytes; 0 if there is no log.
    pub log_bytes: u64,
}

/// A request to cancel an execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelRequest {
    /// Time of the request, on the cluster's replicated clock.
    pub at: Timestamp,
    /// Who requested the cancellation.
    pub by: String,
    pub reason: Option<String>,
}

/// Where an execution's payload is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredPayload {
    /// In the execution's row, as `template.payload`. An open execution stores at most [`INLINE_PAYLOAD_MAX`] bytes
    /// there.
    Inline,
    /// In the body column family, under the execution's key. `template.payload` is empty.
    Body {
        /// The payload's size in bytes.
        len: u32,
    },
}

/// An open execution, or the last state of a finished one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Execution {
    pub tenant: TenantNo,
    /// Name, unique in the tenant.
    pub id: ExecutionId,
    /// Whether the client chose the id. If so, the keys column family has a lookup row for it.
    pub chosen_id: bool,
    /// The schedule occurrence, if a schedule created the execution.
    pub occurrence: Option<OccurrenceRef>,
    /// Why the execution was created.
    pub cause: Cause,
    pub queue: QueueNo,
    pub template: JobTemplate,
    /// Where the payload is stored.
    pub payload: StoredPayload,
    /// Forbids a second open execution with the same key in the tenant.
    pub unique_key: Option<String>,
    /// W3C trace context of the creator. From feature level 5, a space and the `tracestate` may follow.
    pub traceparent: Option<String>,
    /// Hash of the submission. When a client-chosen id is reused, it distinguishes a repeated request from a conflict.
    pub fingerprint: u64,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    /// When the execution may first become ready.
    pub due_at: Timestamp,
    /// Waiting, ready or backing off. Only the lease row shows that the execution is leased.
    pub state: ExecutionState,
    /// Time of the last change of state that rewrote this row, on the cluster's replicated clock.
    pub state_since: Timestamp,
    /// When the next attempt may start, if the job is backing off before a retry or its worker gave it back with a
    /// delay.
    pub next_attempt_at: Option<Timestamp>,
    /// The execution's only stored timer; `None` while leased. It fires at the due time or the end of a backoff or
    /// delay, or at `timeouts.total` if that comes first. While the execution is ready or waits for an overlapping run,
    /// it fires at [`Execution::ready_deadline`].
    pub due_key: Option<DueKey>,
    /// While the execution is ready, the timestamp that orders it in the ready queue or in its concurrency key's
    /// waiting list.
    pub line_at: Option<Timestamp>,
    /// Whether the execution is ready but waits for a free slot of its concurrency key.
    pub parked: bool,
    /// Attempts used up by leases that have ended. A live lease is not counted yet.
    pub attempts_started: u32,
    /// Total number of leases lost.
    pub lease_losses: u32,
    /// Leases lost since a worker last reported (failure or release).
    pub lease_losses_in_row: u32,
    /// Number of leases that a worker gave back, or that never reached their worker.
    pub releases: u32,
    /// Time of the first lease that reached its worker, on the cluster's replicated clock. It is written only when that
    /// lease ends; until then, use the lease's `granted_at`.
    pub started_at: Option<Timestamp>,
    /// Last progress that a worker gave (JSON text, at most 16 KiB); empty: none.
    #[serde(with = "serde_bytes")]
    pub progress: Vec<u8>,
    /// Set once cancellation has been requested.
    pub cancel: Option<CancelRequest>,
    /// The dead letter that this execution replays.
    pub replay_of: Option<ExecutionId>,
    /// Finished attempts, oldest first; at most [`ATTEMPTS_KEPT_MAX`], the first one always kept.
    pub attempts: Vec<Attempt>,
    /// Revision of the last change by a user.
    pub revision: Revision,
    /// Whether the overlap policy makes the execution wait, regardless of its due time, until the schedule's other open
    /// executions have ended.
    pub buffered: bool,
    /// The bulk operation that created the execution.
    pub operation: Option<OperationId>,
    /// The executions that this one depends on.
    pub awaited: Option<Box<Awaited>>,
    /// The executions that were submitted to run after this one. Some may no longer be waiting.
    pub dependents: Vec<ExecutionId>,
    /// Number of failures that used up no attempt because a circuit breaker was engaged.
    pub spared: u32,
    /// If the user gave an absolute time, the clock correction (in milliseconds) that was added to it to get `due_at`.
    /// `None` if the user gave a delay.
    pub due_offset: Option<i64>,
    /// The value that an HTTP job sends as `Idempotency-Key` and `webhook-id`, unique across clusters and tenants. If
    /// `None`, an HTTP job sends its execution id.
    pub delivery_id: Option<Box<str>>,
    /// Links to batches and schedule chains.
    pub links: Option<Box<Links>>,
    /// Whether the problem index lists the execution, because it was retried or postponed.
    pub is_watched: bool,
    /// Whether the last attempt lost its lease or timed out, so that the job may have crashed its worker. Giving the job
    /// back does not change this.
    pub is_suspect: bool,
    /// The execution's place in its sequence, if it has one.
    pub sequence: Option<Box<SequencePlace>>,
}

impl Execution {
    /// Whether the execution is waiting for earlier jobs in its sequence to finish.
    #[must_use]
    pub fn waits_in_sequence(&self) -> bool {
        self.sequence.as_ref().is_some_and(|place| place.is_waiting)
    }

    /// Whether losing the next lease would make the execution a dead letter.
    #[must_use]
    pub const fn ends_at_next_loss(&self) -> bool {
        let retry = &self.template.retry;
        self.attempts_started.saturating_add(1) >= retry.max_attempts
            || self.lease_losses_in_row.saturating_add(1) >= retry.max_lease_losses
    }

    /// Whether the execution has the label `punctual.transient`, and no schedule, batch or other job needs its outcome.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.template.labels.contains_key(TRANSIENT_LABEL)
            && self.occurrence.is_none()
            && self.links.is_none()
            && self.dependents.is_empty()
            && self.state != ExecutionState::DeadLettered
    }

    /// Whether the execution is a notification, or has [`UNLISTED_LABEL`].
    #[must_use]
    pub fn is_housekeeping(&self) -> bool {
        self.is_notification() || self.template.labels.contains_key(UNLISTED_LABEL)
    }

    /// Whether the execution delivers a notification, including a channel's test message.
    #[must_use]
    pub fn is_notification(&self) -> bool {
        self.cause == Cause::Notification || self.template.kind.as_str() == crate::channel::KIND
    }

    /// The batch that the execution belongs to.
    #[must_use]
    pub fn membership(&self) -> Option<&Membership> {
        self.links.as_ref()?.member.as_ref()
    }

    /// The host, if the execution is one host's job in a run on every host.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        let member = self.membership().filter(|member| member.is_host)?;
        Some(&member.name)
    }

    /// Whether this is the placeholder execution of a run on every host. Once `started_at` is set, a batch with the
    /// same id exists.
    #[must_use]
    pub fn is_host_run(&self) -> bool {
        self.links
            .as_ref()
            .is_some_and(|links| links.each.is_some())
    }

    /// The occurrence whose outcome this execution determines. `None` for a single host's job, which is only part of
    /// its occurrence.
    #[must_use]
    pub fn run_of(&self) -> Option<&OccurrenceRef> {
        self.occurrence.as_ref().filter(|_| self.host().is_none())
    }

    /// Whether the execution's dependencies allow it to run. Without dependencies, the status is `Met`.
    #[must_use]
    pub fn dependency_status(&self) -> DependencyStatus {
        self.awaited
            .as_deref()
            .map_or(DependencyStatus::Met, Awaited::status)
    }

    /// Adjusts a waiting execution's due time to the latest clock correction, if it was given as a calendar time.
    /// Returns whether it was adjusted.
    pub fn retime(&mut self, corrections: &Corrections) -> bool {
        let waits = self.state == ExecutionState::Waiting && self.started_at.is_none();
        let is_stale = |offset: &i64| waits && *offset != corrections.offset();
        let Some(offset) = self.due_offset.filter(is_stale) else {
            return false;
        };
        self.due_at = corrections.logged(self.due_at.shifted(-offset));
        self.due_offset = Some(corrections.offset());
        true
    }

    /// When `timeouts.total` ends the execution, on the cluster's replicated clock; `None` if there is no such timeout
    /// or no lease has ended yet.
    #[must_use]
    pub fn total_deadline(&self) -> Option<Timestamp> {
        let total = self.template.timeouts.total?;
        self.started_at.map(|at| at.plus(total))
    }

    /// When the execution times out if no worker takes it: by `timeouts.start` before the first lease, and by
    /// `timeouts.total` afterwards. The time is on the cluster's replicated clock.
    #[must_use]
    pub fn ready_deadline(&self) -> Option<Timestamp> {
        let held_until = self.links.as_ref().and_then(|links| links.held_until);
        let start_after = |since: Timestamp| {
            let timeout = self.template.timeouts.start?;
            Some(
                held_until
                    .map_or(since, |until| until.max(since))
                    .plus(timeout),
            )
        };
        match self.started_at {
            None => start_after(self.due_at),
            // No other host can retry this job, so the start timeout also applies to retries. Otherwise a dead host
            // would block the whole run.
            Some(_) if self.host().is_some() => {
                let start = start_after(self.state_since);
                start.into_iter().chain(self.total_deadline()).min()
            }
            Some(_) => self.total_deadline(),
        }
    }
}

/// The history row of an execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalExecution {
    /// The execution as it ended. `state` is final, and the payload is inline whatever its size.
    pub execution: Execution,
    pub reason: FinalReason,
    /// End time, on the cluster's replicated clock.
    pub finished_at: Timestamp,
    /// JSON text that the worker returned (at most 64 KiB); empty: none.
    #[serde(with = "serde_bytes")]
    pub result: Vec<u8>,
    /// Whether the error, result or progress was truncated.
    pub truncated: bool,
    /// The latest replay of this dead letter.
    pub replayed_as: Option<ExecutionId>,
    /// Identifies the group of dead letters with similar errors ([`crate::history::DeadGroup`]) that counts this
    /// execution; `None` if it is not a dead letter or predates grouping.
    pub error_group: Option<u64>,
}

/// Labels or requirements as a sorted map.
pub type Labels = BTreeMap<String, String>;
