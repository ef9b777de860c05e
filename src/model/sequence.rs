//! Defines sequences: jobs with the same key, which run one at a time in the order of their submission.
//!
//! A sequence's row stores the id of its first job. The other jobs wait in a linked list of small rows, so that every
//! change needs only point reads. A scan would slow down with each deleted row that the store has not compacted yet.

use serde::{Deserialize, Serialize};

use crate::command::Idempotency;
use punctual_base::ids::{ExecutionId, Kind, QueueNo};
use punctual_base::time::Timestamp;
pub use punctual_base::vocabulary::OnFailure;

/// The sequence that a submission joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceSpec {
    /// Names the sequence in its tenant.
    pub key: String,
    pub on_failure: OnFailure,
    /// If one request submits several jobs to this sequence, the idempotency key of the job before this one. If that
    /// job was rejected, this one is rejected too. Otherwise a retry of the request would add that job after this one.
    pub previous: Option<Idempotency>,
}

/// An execution's place in its sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequencePlace {
    pub key: String,
    /// What the sequence does if this execution becomes a dead letter.
    pub on_failure: OnFailure,
    /// The execution's position in the sequence. Positions count from 0, and start again after the
    /// sequence has been empty.
    pub position: u64,
    /// Whether the execution waits for its turn. If so, it has no timer and is in no ready queue.
    pub is_waiting: bool,
}

/// The state of a sequence: jobs with the same key that run one at a time. It exists while one of the jobs is
/// unfinished, or a dead letter blocks (holds) the sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    pub key: String,
    /// The job whose turn it is, or the dead letter that blocks the sequence.
    pub first: ExecutionId,
    /// The position of `first`.
    pub position: u64,
    /// Set while `first` is a dead letter.
    pub hold: Option<Hold>,
    /// Number of members behind `first`.
    pub waiting: u64,
    /// The position of the first waiting job. It equals `end` if no job is waiting.
    pub next: u64,
    /// The position of the last waiting job. The value is meaningless if no job is waiting.
    pub last: u64,
    /// The position that the next submission gets.
    pub end: u64,
}

/// Describes the dead letter that blocks a sequence. This record stays even after retention removes the dead letter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// When the dead letter ended, on the cluster's replicated clock.
    pub since: Timestamp,
    pub queue: QueueNo,
    pub kind: Kind,
    /// See [`crate::execution::FinalExecution::error_group`].
    pub error_group: Option<u64>,
}

/// A job that waits for its turn in a sequence. It is a node of a doubly linked list, stored under the job's position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingMember {
    pub execution: ExecutionId,
    /// The position of the previous waiting job. The value is meaningless for the first waiting job.
    pub previous: u64,
    /// The position of the next waiting job. For the last job, it is [`Sequence::end`], the position that the next
    /// submitted job will get. Appending a job therefore needs no update to this row.
    pub next: u64,
}
