//! Defines the errors that say why the cluster cannot handle a request now.
//!
//! `raft` and `leader` return these errors. They are defined here so that `validate` can convert them without depending
//! on either.

use punctual_base::time::Millis;

/// Why this node cannot handle a request as leader now. Nothing was applied, except possibly with
/// [`Unavailable::Unknown`] and [`Unavailable::Replaced`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// This node is not the leader, or is still rebuilding the leader's in-memory state.
    #[error("this node is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<u64>,
    },
    /// A queue of commands waiting for the Raft log is full.
    #[error("the leader is overloaded: too many writes are waiting; retry later")]
    Overloaded {
        /// When to try again.
        retry_after: Millis,
    },
    /// Leadership was lost after the command was handed over: it may or may not have been applied.
    #[error("leadership was lost while the command was in progress; its outcome is unknown")]
    Unknown,
    /// Another copy of a waiting claim arrived, and may get leases.
    #[error("another claim with this request_id replaced this one; repeat it to get any leases")]
    Replaced,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
    /// A command is larger than a log entry may be.
    #[error("{0}")]
    TooLarge(String),
    /// A command uses something that a node of the cluster cannot read yet.
    #[error(
        "this needs all nodes to run version {} or later, without a lower feature_level_max; `punctual cluster status` shows what each node supports",
        env!("CARGO_PKG_VERSION")
    )]
    TooNew,
}

/// Why a node could not confirm, before a read, that its data is up to date.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadBarrierError {
    /// No leader is known or reachable now; a retry is safe.
    #[error("no leader is known or reachable")]
    NoLeader,
    /// No majority responded before the deadline; a retry is safe.
    #[error("a majority of the nodes did not respond in time")]
    NoQuorum,
    /// This node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes members.
    #[error("this node is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<u64>,
    },
    /// Another change has not committed yet; one at a time.
    #[error("another membership change is in progress")]
    InProgress,
    /// The learner has not caught up; promote it later.
    #[error(
        "node {id} is behind: it has applied the log up to index {applied:?}, but needs index {needed}"
    )]
    Behind {
        /// The learner's node id.
        id: u64,
        /// The last log index known to be replicated to the learner.
        applied: Option<u64>,
        /// The log index that the learner must reach.
        needed: u64,
    },
    /// The request is invalid for the current membership.
    #[error("refused: {0}")]
    Rejected(String),
    /// Leadership was lost after the change was proposed. Read the membership to find out whether it took effect.
    #[error("leadership was lost while the change was in progress; its outcome is unknown")]
    Unknown,
    /// This node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Why a forwarded request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The request never left this node: a retry is safe.
    #[error("node {0} is unreachable")]
    Unreachable(u64),
    /// The request was sent but no response arrived, so it may have been carried out.
    #[error("no response from node {0}; the request may have been carried out")]
    Unknown(u64),
    /// The request or response is larger than 8 MiB.
    #[error("the message is too large to send to another node")]
    TooLarge,
}
