//! Checks that the terms and log indexes in peer messages are plausible. A value near the end of its range would be
//! stored, and would then overflow on every restart.

use super::{Reply, Request};
use punctual_store::log::{LogVote, Position};

/// Terms and log indexes stay below this; a cluster that elects and writes a million times a second gets there in 285 years.
const END: u64 = 1 << 53;

fn vote(vote: &LogVote) -> bool {
    vote.term < END
}

fn position(at: &Position) -> bool {
    at.term < END && at.index < END
}

fn maybe(at: Option<&Position>) -> bool {
    at.is_none_or(position)
}

impl Request {
    /// The term that this request asks the receiver to adopt, if any.
    pub(crate) const fn term(&self) -> Option<u64> {
        match self {
            Self::Append { vote, .. }
            | Self::Vote { vote, .. }
            | Self::Transfer { from: vote, .. }
            | Self::SnapshotBegin { vote, .. } => Some(vote.term),
            Self::ReadIndex
            | Self::SnapshotChunk { .. }
            | Self::SnapshotEnd { .. }
            | Self::Forward(_)
            | Self::Replace { .. }
            | Self::Invite(_)
            | Self::Reach { .. }
            | Self::SetAddress(_)
            | Self::Fitness(_)
            | Self::Repair(_)
            | Self::Clock { .. } => None,
        }
    }

    /// Whether all terms and indexes in the request are within the plausible range.
    pub(crate) fn is_in_range(&self) -> bool {
        match self {
            Self::Append {
                vote: by,
                prev,
                commit,
                records,
            } => {
                let mut entries = records.iter().map(|record| &record.position);
                vote(by) && maybe(prev.as_ref()) && maybe(commit.as_ref()) && entries.all(position)
            }
            Self::Vote { vote: by, last, .. } | Self::Transfer { from: by, last, .. } => {
                vote(by) && maybe(last.as_ref())
            }
            Self::SnapshotBegin {
                vote: by,
                last,
                membership,
                ..
            } => {
                let members_at = membership.as_ref().map(|(at, _)| at);
                vote(by) && maybe(last.as_ref()) && maybe(members_at)
            }
            Self::ReadIndex
            | Self::SnapshotChunk { .. }
            | Self::SnapshotEnd { .. }
            | Self::Forward(_)
            | Self::Replace { .. }
            | Self::Invite(_)
            | Self::Reach { .. }
            | Self::SetAddress(_)
            | Self::Fitness(_)
            | Self::Repair(_)
            | Self::Clock { .. } => true,
        }
    }
}

impl Reply {
    /// Whether all terms and indexes in the response are within the plausible range.
    pub(crate) fn is_in_range(&self) -> bool {
        match self {
            Self::Appended(upto) => maybe(upto.as_ref().and_then(Option::as_ref)),
            Self::HigherVote(by) | Self::Installed(by) => vote(by),
            Self::Voted { vote: by, last, .. } => vote(by) && maybe(last.as_ref()),
            Self::ReadIndex(index) => *index < END,
            Self::Conflict
            | Self::Transferred(_)
            | Self::NotLeader
            | Self::NoQuorum
            | Self::Session(_)
            | Self::Forwarded(_)
            | Self::Replacing(_)
            | Self::Invited
            | Self::Reached(_)
            | Self::AddressSet(_)
            | Self::Fitness(_)
            | Self::Repair(_)
            | Self::Clock { .. }
            | Self::Failed(_) => true,
        }
    }
}
