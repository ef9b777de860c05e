//! The change feed: what happened, in the order of the log.
//!
//! Callers: `state` writes and reads it, `api` shows it. Invariant: an event holds names, not numbers, so it says the same
//! after its tenant or queue was deleted.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::history::AuditRecord;
use punctual_base::ids::{Kind, QueueId, ScheduleId, WorkerId};
use punctual_base::time::Millis;

/// Whether events are recorded, and where they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedState {
    /// How long events are kept at least; `None`: the feed is off.
    pub retention: Option<Millis>,
    /// Every event of a later entry than this is in `stretches`.
    pub from: u64,
    /// Oldest first.
    pub stretches: Vec<FeedStretch>,
}

/// Entries whose events lie in one bucket of history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedStretch {
    pub class: u8,
    pub bucket: u32,
    /// Token of the last of them.
    pub last: u64,
}

/// Events of one entry, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRow {
    pub events: Vec<FeedEvent>,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEvent {
    /// Who did what to which object.
    pub record: AuditRecord,
    /// `None`: the event is an audit record and no more.
    pub work: Option<EventWork>,
}

/// What an event says of the execution or schedule that it is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventWork {
    pub queue: Option<QueueId>,
    pub kind: Option<Kind>,
    pub schedule: Option<ScheduleId>,
    /// Why it was created, requeued, ended or skipped, as a word of the API.
    pub cause: Option<String>,
    /// The latest attempt, and who had it.
    pub attempt: Option<(u32, WorkerId)>,
}

/// How far a consumer has read: `8123.4` is an event, `8123` all of that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedPosition {
    pub token: u64,
    /// Place of the event in its entry.
    pub event: u32,
}

impl FeedPosition {
    /// Behind every event of an entry.
    #[must_use]
    pub const fn after(token: u64) -> Self {
        Self {
            token,
            event: u32::MAX,
        }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.event {
            u32::MAX => write!(f, "{}", self.token),
            event => write!(f, "{}.{event}", self.token),
        }
    }
}

impl FromStr for FeedPosition {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once('.') {
            Some((token, event)) => Self {
                token: token.parse()?,
                event: event.parse()?,
            },
            None => Self::after(text.parse()?),
        })
    }
}
