//! Executions: one unit of work to finish.
//!
//! Callers: `state`, `leader`, `api`. While open, an execution is one row in the live family; a live lease is a row
//! of its own beside it ([`crate::lease::Lease`]), so a grant does not rewrite the execution: it is *leased*
//! exactly when its lease row exists, whatever [`Execution::state`] says. Final ones move to the history family.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::after::{Awaited, Verdict};
use crate::batch::{Links, Membership};
use crate::due::DueKey;
use crate::schedule::JobTemplate;
use punctual_base::ids::{
    ExecutionId, OperationId, QueueNo, Revision, ScheduleId, TenantNo, WorkerId,
};
use punctual_base::limits;
use punctual_base::time::corrections::Corrections;
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{AttemptOutcome, Cause, ExecutionState, FinalReason};

/// Attempts kept in full with an execution: the first one and the latest others.
pub const ATTEMPTS_KEPT_MAX: usize = punctual_base::limits::ATTEMPTS_KEPT.longest();
/// Leases of one execution that may be given back without a delay before it has to back off. They never spend an attempt.
pub const RELEASES_AT_ONCE_MAX: u32 = 100;
/// Payloads up to this many bytes are stored inside the row of an open execution; a final one holds any.
pub const INLINE_PAYLOAD_MAX: usize = 1_024;
/// Longest error of an attempt and longest progress that apply stores, in bytes. Requests are cut to it before they
/// are proposed; apply drops a longer one, because a value over the bound of the store would stop the node.
pub const NOTE_MAX: usize = limits::ERROR_BYTES.longest();
const _: () = assert!(limits::PROGRESS_BYTES.longest() == NOTE_MAX);
/// Longest result that apply stores, in bytes; as [`NOTE_MAX`].
pub const RESULT_MAX: usize = limits::RESULT_BYTES.longest();

/// Which occurrence an execution stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OccurrenceRef {
    pub schedule: ScheduleId,
    /// Which schedule of that name.
    pub incarnation: u64,
    /// The definition in force at creation.
    pub generation: u64,
    /// The nominal time; `None` when triggered by hand.
    pub nominal_at: Option<Timestamp>,
}

/// A finished attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// From 1; grants that spend none repeat the number.
    pub attempt: u32,
    /// Token of its lease.
    pub fencing_token: u64,
    /// Who had it.
    pub worker: WorkerId,
    /// Log time of the grant.
    pub leased_at: Timestamp,
    /// Log time of the end.
    pub ended_at: Timestamp,
    /// How it ended.
    pub outcome: AttemptOutcome,
    /// JSON text of the worker's error or release reason, cut to 16 KiB; empty: none.
    #[serde(with = "serde_bytes")]
    pub error: Vec<u8>,
    /// Delay before the next attempt; `None` when there is none.
    pub delay: Option<Millis>,
    /// The error was cut or left out for its size.
    pub truncated: bool,
    /// Length of its log, dropped bytes included; 0: it has none.
    pub log_bytes: u64,
}

/// A request to cancel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelRequest {
    /// Log time.
    pub at: Timestamp,
    /// Who asked.
    pub by: String,
    pub reason: Option<String>,
}

/// Where a payload is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredPayload {
    /// Inside the row: `template.payload` (at most [`INLINE_PAYLOAD_MAX`] bytes while it is open).
    Inline,
    /// In the body family under the execution's key; `template.payload` is empty.
    Body {
        /// Its size in bytes.
        len: u32,
    },
}

/// An open execution (or the last image of a final one).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Execution {
    pub tenant: TenantNo,
    /// Name, unique in the tenant.
    pub id: ExecutionId,
    /// The caller chose the id: a pointer row exists in the keys family.
    pub chosen_id: bool,
    /// Its occurrence, for one of a schedule.
    pub occurrence: Option<OccurrenceRef>,
    /// Why it exists.
    pub cause: Cause,
    pub queue: QueueNo,
    /// What to run.
    pub template: JobTemplate,
    /// Where the payload is.
    pub payload: StoredPayload,
    /// Forbids a second open execution with the same key in the tenant.
    pub unique_key: Option<String>,
    /// W3C trace context of the creator.
    pub traceparent: Option<String>,
    /// Hash of what the creator sent, to tell a repeat of a chosen id from a conflict.
    pub fingerprint: u64,
    /// Log time of creation.
    pub created_at: Timestamp,
    /// When it may become ready for the first time.
    pub due_at: Timestamp,
    /// Waiting, ready or backing off; *leased* is told by the lease row.
    pub state: ExecutionState,
    /// Log time of the last change of state that rewrote this row.
    pub state_since: Timestamp,
    /// End of backoff, when backing off; end of the delay, when waiting after a delayed release.
    pub next_attempt_at: Option<Timestamp>,
    /// Its one entry in the due index: due time, end of backoff or delay (or `timeouts.total`, if that comes first);
    /// while ready or buffered, the deadline that ends it there ([`Execution::ready_deadline`]). `None` while leased.
    pub due_key: Option<DueKey>,
    /// Time used in its key in a ready or parked line, while ready.
    pub line_at: Option<Timestamp>,
    /// Ready, but waiting in the parked line of its concurrency key.
    pub parked: bool,
    /// Attempts spent by leases that have ended; a live lease spends one more.
    pub attempts_started: u32,
    /// Leases lost, ever.
    pub lease_losses: u32,
    /// Leases lost since a worker last reported (failure or release).
    pub lease_losses_in_row: u32,
    /// Releases and undelivered grants.
    pub releases: u32,
    /// Log time of the first lease that reached its worker. Written when that lease ends: while it lives, the answer
    /// is the lease's `granted_at`.
    pub started_at: Option<Timestamp>,
    /// Last progress that a worker gave (JSON text, at most 16 KiB); empty: none.
    #[serde(with = "serde_bytes")]
    pub progress: Vec<u8>,
    /// A request to cancel.
    pub cancel: Option<CancelRequest>,
    /// The dead letter that this one runs again.
    pub replay_of: Option<ExecutionId>,
    /// Finished attempts, oldest first; at most [`ATTEMPTS_KEPT_MAX`], the first one always kept.
    pub attempts: Vec<Attempt>,
    /// The last change by a person.
    pub revision: Revision,
    /// It waits, whatever its due time, until the other open executions of its schedule have ended (its overlap policy).
    pub buffered: bool,
    /// The operation that made it.
    pub operation: Option<OperationId>,
    /// The executions that it runs after.
    pub awaited: Option<Box<Awaited>>,
    /// Those that were submitted to run after it; some may have stopped waiting.
    pub dependents: Vec<ExecutionId>,
    /// Failures that spent no attempt because a brake was engaged.
    pub spared: u32,
    /// `due_at` was given as a calendar time, and is that plus this offset. `None`: it is the end of a delay.
    pub due_offset: Option<i64>,
    /// What an HTTP job sends as `Idempotency-Key` and `webhook-id`; unique across clusters and tenants. `None`: it sends
    /// its id, or is no HTTP job.
    pub delivery_id: Option<Box<str>>,
    /// Its part in batches and chains.
    pub links: Option<Box<Links>>,
}

impl Execution {
    /// The batch that it was added to.
    #[must_use]
    pub fn membership(&self) -> Option<&Membership> {
        self.links.as_ref()?.member.as_ref()
    }

    /// Its host, if it is a member of a run on every host.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        let member = self.membership().filter(|member| member.is_host)?;
        Some(&member.name)
    }

    /// Whether it stands for a run on every host. Once it has `started_at`, there is a batch with its id.
    #[must_use]
    pub fn is_host_run(&self) -> bool {
        self.links
            .as_ref()
            .is_some_and(|links| links.each.is_some())
    }

    /// The occurrence whose outcome it decides. A single host's execution has an occurrence, but does not decide it.
    #[must_use]
    pub fn run_of(&self) -> Option<&OccurrenceRef> {
        self.occurrence.as_ref().filter(|_| self.host().is_none())
    }

    /// Whether the executions that it runs after let it run; without any they do.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.awaited
            .as_deref()
            .map_or(Verdict::Met, Awaited::verdict)
    }

    /// Moves a due time that it still waits for, and that was given as a calendar time, to where that is now. Whether it moved.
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

    /// Log time at which `timeouts.total` ends it; `None`: no such bound, or no lease has ended yet.
    #[must_use]
    pub fn total_deadline(&self) -> Option<Timestamp> {
        let total = self.template.timeouts.total?;
        self.started_at.map(|at| at.plus(total))
    }

    /// Log time at which it ends if it is still ready: `timeouts.start` before the first lease, else `timeouts.total`.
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
            // No other worker can retry it, so a host that dies during an attempt must not hold up its run.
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
    /// Its last image; `state` is final and the payload is inline, whatever its size.
    pub execution: Execution,
    pub reason: FinalReason,
    /// Log time of the end.
    pub finished_at: Timestamp,
    /// JSON text that the worker returned (at most 64 KiB); empty: none.
    #[serde(with = "serde_bytes")]
    pub result: Vec<u8>,
    /// Error, result or progress was cut.
    pub truncated: bool,
    /// The latest execution that runs this dead letter again.
    pub replayed_as: Option<ExecutionId>,
    /// Among which dead letters it is counted ([`crate::history::DeadGroup`]); `None`: it is no dead letter, or older than groups.
    pub error_group: Option<u64>,
}

/// Labels or requirements as a sorted map.
pub type Labels = BTreeMap<String, String>;
