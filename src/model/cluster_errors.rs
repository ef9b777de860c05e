//! Why the cluster cannot handle a request now.
//!
//! `raft` and `leader` return these errors. They are defined here so that `validate` can convert them without depending on either.

use punctual_base::time::Millis;

/// Why the leader of this node cannot answer now. Nothing was applied unless it is [`Unavailable::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// This node does not lead (or is still rebuilding).
    #[error("this node is not the leader")]
    NotLeader {
        /// Who leads, as far as it knows.
        leader: Option<u64>,
    },
    /// A queue in front of the log is full.
    #[error("the leader is overloaded: too many writes are waiting; retry later")]
    Overloaded {
        /// When to try again.
        retry_after: Millis,
    },
    /// Leadership was lost after the command was handed over: it may or may not have been applied.
    #[error("leadership was lost while the command was in progress; its outcome is unknown")]
    Unknown,
    /// The node stops.
    #[error("the node is stopping")]
    Stopping,
    /// A command is larger than a log entry may be.
    #[error("{0}")]
    TooLarge(String),
    /// A command uses something that a node of the cluster cannot read yet.
    #[error(
        "this needs all nodes to run version {} or later; `punctual cluster status` shows what each node supports",
        env!("CARGO_PKG_VERSION")
    )]
    TooNew,
}

/// Why a read barrier could not be passed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// No leader is known or reachable now; a retry is safe.
    #[error("no leader is known or reachable")]
    NoLeader,
    /// No majority answered within the deadline; a retry is safe.
    #[error("a majority of the nodes did not respond in time")]
    NoQuorum,
    /// This node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Why a change of membership was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes members.
    #[error("this node is not the leader")]
    NotLeader {
        /// Who leads, as far as this node knows.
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
        /// Whom.
        id: u64,
        /// The last index known to be replicated to it.
        applied: Option<u64>,
        /// What it must have reached.
        needed: u64,
    },
    /// The request makes no sense for the present members.
    #[error("refused: {0}")]
    Refused(String),
    /// It was proposed, then leadership was lost: look at the membership again.
    #[error("leadership was lost while the change was in progress; its outcome is unknown")]
    Unknown,
    /// This node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Why a forwarded request has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The request never left this node: a retry is safe.
    #[error("node {0} is unreachable")]
    Unreachable(u64),
    /// It was sent, and no answer came: it may have been carried out.
    #[error("no response from node {0}; the request may have been carried out")]
    Unknown(u64),
    /// The request or answer is larger than 8 MiB.
    #[error("the message is too large to send to another node")]
    TooLarge,
}
