//! Notices: what is told, of whom, and how.
//!
//! Callers: `model::schedule`, `state::notices`, `validate::convert`. A notice is an execution like any other; here is what a person
//! asked for, and what a schedule remembers of what it told.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::due::DueKey;
use punctual_base::ids::{ChannelId, Kind, QueueId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::NoticeEvent;

/// Which notices a schedule or an execution gives, and the executions that they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notify {
    /// What is told.
    pub on: BTreeSet<NoticeEvent>,
    /// Without a success for so long a schedule says so; `None`: it does not.
    pub not_succeeded_within: Option<Millis>,
    /// Of one schedule and event there is at most one notice in this time.
    pub at_most_every: Millis,
    /// Queue of the notices; created if it does not exist.
    pub queue: QueueId,
    /// Handler that their worker must have.
    pub kind: Kind,
    /// Labels that their worker must show.
    pub requires: BTreeMap<String, String>,
    /// JSON text of their payload in front of the event.
    #[serde(with = "serde_bytes")]
    pub before: Vec<u8>,
    /// JSON text behind the event.
    #[serde(with = "serde_bytes")]
    pub after: Vec<u8>,
    /// An attempt that runs this long is reported; `None`: it is not.
    pub running_longer_than: Option<Millis>,
    /// Channels of the job's tenant that are notified.
    pub channels: BTreeSet<ChannelId>,
}

impl Notify {
    /// Whether a worker or URL is notified, in addition to any channels.
    #[must_use]
    pub fn has_own_destination(&self) -> bool {
        self.channels.is_empty() || self.kind.as_str() != crate::channel::KIND
    }
}

/// What one destination was sent about one schedule, kind or circuit breaker.
pub type Memory = BTreeMap<NoticeEvent, Told>;

/// Whether a success after this event counts as a recovery.
#[must_use]
pub const fn is_problem(event: NoticeEvent) -> bool {
    matches!(
        event,
        NoticeEvent::DeadLettered
            | NoticeEvent::Failed
            | NoticeEvent::Skipped
            | NoticeEvent::PausedItself
            | NoticeEvent::NotSucceeded
            | NoticeEvent::RunningLong
    )
}

/// Whether a problem was reported, and no recovery since.
#[must_use]
pub fn has_problem(memory: &Memory) -> bool {
    let mut all = memory.iter();
    all.any(|(event, told)| is_problem(*event) && told.at.is_some())
}

/// What a schedule remembers of its notices about one event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// Log time of the latest notice.
    pub at: Option<Timestamp>,
    /// How often there was none since, because that one was too short ago or there was no room.
    pub left_out: u64,
}

/// The watch over a schedule that has to succeed every so often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// How long it may go without a success.
    pub within: Millis,
    /// Since when it has: the last success, or the beginning of the watch.
    pub since: Timestamp,
    /// Its entry in the due index, at or before the time at which it sounds; `None`: it has sounded.
    pub due_key: Option<DueKey>,
}
