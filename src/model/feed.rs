//! Defines the change feed, which lists events in log order.
//!
//! Invariant: an event stores tenant and queue names rather than numbers, so it stays readable after they are deleted.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::history::AuditRecord;
use punctual_base::ids::{Kind, QueueId, ScheduleId, WorkerId};
use punctual_base::time::Millis;

/// The change feed's settings, and the history buckets that hold its events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedState {
    /// How long events are kept at least; `None`: the feed is off.
    pub retention: Option<Millis>,
    /// The feed has every event after this Raft log index.
    pub from: u64,
    /// The ranges of log entries with stored events, oldest first.
    pub stretches: Vec<FeedStretch>,
}

/// A range of log entries whose events are stored in the same history bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedStretch {
    pub class: u8,
    pub bucket: u32,
    /// Log index of the last entry in the range.
    pub last: u64,
}

/// The events of one log entry, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRow {
    pub events: Vec<FeedEvent>,
}

/// One event in the change feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEvent {
    /// Who did what to which object.
    pub record: AuditRecord,
    /// Details of the job; `None` if the event is only an audit record.
    pub work: Option<EventWork>,
}

/// Details of the execution or schedule that a feed event concerns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventWork {
    pub queue: Option<QueueId>,
    pub kind: Option<Kind>,
    pub schedule: Option<ScheduleId>,
    /// The API's name for the reason why the job was created, requeued, ended or skipped.
    pub cause: Option<String>,
    /// The number of the latest attempt, and its worker.
    pub attempt: Option<(u32, WorkerId)>,
}

/// A consumer's position in the change feed. `8123.4` is event 4 of log entry 8123, and `8123` is the end of that
/// entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedPosition {
    pub log_index: u64,
    /// Index of the event within its log entry.
    pub event: u32,
}

impl FeedPosition {
    /// The position after all events of the given log entry.
    #[must_use]
    pub const fn after(token: u64) -> Self {
        Self {
            log_index: token,
            event: u32::MAX,
        }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.event {
            u32::MAX => write!(f, "{}", self.log_index),
            event => write!(f, "{}.{event}", self.log_index),
        }
    }
}

impl FromStr for FeedPosition {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once('.') {
            Some((token, event)) => Self {
                log_index: token.parse()?,
                event: event.parse()?,
            },
            None => Self::after(text.parse()?),
        })
    }
}
