//! Defines notification settings, and the state that remembers which notifications were sent. A notification itself is
//! an ordinary execution.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::due::DueKey;
use punctual_base::ids::{ChannelId, Kind, QueueId, ScheduleId, TenantId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::NoticeEvent;

/// The notification settings of a schedule or execution: which events to report, and the jobs that deliver them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notify {
    /// The events to report.
    pub on: BTreeSet<NoticeEvent>,
    /// Notify when the schedule has had no success for this long; `None`: disabled.
    pub not_succeeded_within: Option<Millis>,
    /// Minimum time between two notifications for the same schedule and event.
    pub at_most_every: Millis,
    /// The queue for notification jobs, which is created if it does not exist.
    pub queue: QueueId,
    /// The kind of the notification jobs.
    pub kind: Kind,
    /// Labels that a worker needs to claim the notification jobs.
    pub requires: BTreeMap<String, String>,
    /// The JSON text that precedes the event in the notification's payload.
    #[serde(with = "serde_bytes")]
    pub before: Vec<u8>,
    /// The JSON text that follows the event in the notification's payload.
    #[serde(with = "serde_bytes")]
    pub after: Vec<u8>,
    /// Notify when an attempt has run for this long; `None`: disabled.
    pub running_longer_than: Option<Millis>,
    /// Channels of the job's tenant that are notified.
    pub channels: BTreeSet<ChannelId>,
    /// Report failures only once there are this many in a row; `None`: report the first.
    pub after_failures: Option<u32>,
}

impl Notify {
    /// Whether `event` is reported. `attempt_failed` and `problem` often end by themselves, so they imply `recovered`.
    #[must_use]
    pub fn wants(&self, event: NoticeEvent) -> bool {
        let has = |event| self.on.contains(&event);
        has(event)
            || (event == NoticeEvent::DailyReminder && has(NoticeEvent::Recommended))
            || (event == NoticeEvent::Recovered
                && (has(NoticeEvent::AttemptFailed) || has(NoticeEvent::Problem)))
    }

    /// Whether a worker or URL is notified, in addition to any channels.
    #[must_use]
    pub fn has_own_destination(&self) -> bool {
        self.channels.is_empty() || self.kind.as_str() != crate::channel::KIND
    }
}

/// The latest notifications sent to one destination about one schedule, kind or circuit breaker, by event.
pub type NotificationHistory = BTreeMap<NoticeEvent, Told>;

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
            | NoticeEvent::AttemptFailed
            | NoticeEvent::Problem
    )
}

/// Whether a problem was reported, and no recovery since.
#[must_use]
pub fn has_problem(memory: &NotificationHistory) -> bool {
    let mut all = memory.iter();
    all.any(|(event, told)| is_problem(*event) && told.at.is_some())
}

/// Whether the event reports that a job or circuit breaker is healthy.
#[must_use]
pub const fn is_healthy(event: NoticeEvent) -> bool {
    matches!(
        event,
        NoticeEvent::Recovered | NoticeEvent::Succeeded | NoticeEvent::BrakeReleased
    )
}

/// Whether `event` reports another state than the latest notification did. Before the first one, the state is healthy.
#[must_use]
pub fn changes_state(memory: &NotificationHistory, event: NoticeEvent) -> bool {
    // If a problem and a recovery have the same time, the problem came last: a later recovery would have cleared the
    // problem's time.
    let sent = memory
        .iter()
        .filter_map(|(event, told)| Some((told.at?, !is_healthy(*event))));
    sent.max().is_some_and(|(_, is_alert)| is_alert) == is_healthy(event)
}

/// Tracks the notifications sent for one type of event, to limit their rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// Time of the latest notification, on the cluster's replicated clock.
    pub at: Option<Timestamp>,
    /// Number of notifications suppressed since the latest one, because of `at_most_every`, a quota or a mute.
    pub left_out: u64,
}

/// The timer for a schedule's `not_succeeded_within` notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Maximum time without a successful run.
    pub within: Millis,
    /// The time of the last success, or the time when monitoring began.
    pub since: Timestamp,
    /// The key of the stored timer, which is due at or before the deadline; `None` once the alarm has fired.
    pub due_key: Option<DueKey>,
}

/// The object whose notifications a mute holds back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MuteTarget {
    Schedule(ScheduleId),
    Channel(ChannelId),
}

/// Starts, replaces or ends a mute. It changes nothing if the target does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMute {
    pub tenant: TenantId,
    pub target: MuteTarget,
    /// `None` ends the mute.
    pub duration: Option<Millis>,
}
