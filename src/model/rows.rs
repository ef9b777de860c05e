//! Assigns each stored row type its kind number and version in the storage format.
//!
//! Invariant: a (kind, version) pair always refers to the same type.

use serde::{Serialize, de::DeserializeOwned};

use crate::command::outcome;
use punctual_base::record::{self, Format};

/// A type that can be stored as a row, identified by its kind number.
pub trait StoredRow: Serialize + DeserializeOwned + Clone + 'static {
    /// The type's kind number, which is never reused.
    const KIND: u16;
    /// The version of the type's stored layout.
    const VERSION: u8;
}

/// Implements [`StoredRow`] for each listed type. Every line is a permanent part of the storage format.
macro_rules! stored {
    ($($kind:literal, $version:literal: $type:ty;)*) => {
        $(impl StoredRow for $type {
            const KIND: u16 = $kind;
            const VERSION: u8 = $version;
        })*

        /// Re-encodes `body`, a row of `kind`, in the current format and appends it to `out`. Returns `None` if it
        /// cannot be decoded.
        pub fn rewrite(kind: u16, format: Format, body: &[u8], out: &mut Vec<u8>) -> Option<()> {
            match kind {
                $($kind => record::encode(&record::decode::<$type>(format, body).ok()?, out).ok().map(drop),)*
                _ => None,
            }
        }

        /// Every stored (kind, version), for `STORAGE.md` and the golden tests.
        pub const KINDS: &[(u16, u8, &str)] = &[$(($kind, $version, stringify!($type))),*];
    };
}

stored! {
    1, 1: crate::cluster::AppliedRow;
    2, 1: crate::cluster::ClusterState;
    3, 1: crate::tenant::Tenant;
    4, 1: crate::tenant::TenantUsage;
    5, 1: crate::queue::Queue;
    6, 1: crate::queue::LineCounts;
    7, 1: crate::queue::KeyState;
    10, 1: crate::schedule::Schedule;
    11, 1: crate::schedule::ScheduleStatus;
    100, 1: crate::calendars::Calendar;
    101, 1: crate::calendars::CalendarUse;
    102, 1: crate::calendars::Zones;
    12, 1: crate::execution::Execution;
    13, 1: crate::lease::Lease;
    14, 1: outcome::LineValue;
    15, 1: crate::execution::FinalExecution;
    16, 1: crate::history::LedgerRow;
    17, 1: crate::history::AuditRecord;
    110, 1: crate::feed::FeedState;
    111, 1: crate::feed::FeedRow;
    112, 1: crate::history::ChainPoint;
    113, 1: crate::history::AuditLink;
    114, 1: crate::history::DeletedTenant;
    18, 1: outcome::IdempotencyRecord;
    19, 1: crate::history::ChosenId;
    20, 1: crate::history::UniqueHolder;
    21, 1: crate::queue::DeletedQueue;
    22, 1: crate::access::Token;
    23, 1: crate::operation::Operation;
    26, 1: crate::circuit_breaker::Brake;
    180, 1: crate::channel::Channel;
    120, 1: crate::throttle::Throttle;
    140, 1: crate::control::ControlState;
    141, 1: crate::control::ResourceSpec;
    142, 1: crate::control::ChangePlan;
    143, 1: crate::control::PlanPart;
    144, 1: crate::provider::ProviderInstance;
    145, 1: crate::provider::Reconciliation;
    146, 1: crate::provider::ExternalName;
    147, 1: crate::provider::CallsInFlight;
    240, 1: crate::log::LogChunk;
    241, 1: crate::log::LogExpiry;
    250, 1: crate::batch::JobBatch;
    251, 1: crate::batch::Member;
    252, 1: crate::batch::FollowUps;
    253, 1: crate::chain::Followers;
    254, 1: crate::chain::Join;
    255, 1: crate::host::Host;
    270, 1: crate::problem::FailedJobs;
    271, 1: crate::problem::Acknowledgement;
    272, 1: crate::alert::HeardProblem;
    273, 1: crate::problem::GroupProblems;
    280, 1: crate::schedule::GroupCount;
    290, 1: crate::sequence::Sequence;
    291, 1: crate::sequence::WaitingMember;
    292, 1: crate::sequence::Hold;
    530, 1: crate::history::DeadGroup;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_unique() {
        let kinds: std::collections::BTreeSet<u16> = KINDS.iter().map(|k| k.0).collect();
        assert_eq!(kinds.len(), KINDS.len());
    }
}
