//! Defines the entries of the *due index*, which stores a timer for everything that waits for a point in time. Entries
//! are grouped into *levels* by how far ahead they are due; `store::due` defines their keys.
//!
//! Invariants:
//! 1. An entry's level is chosen at insertion and never changes. The entry's owner stores a [`DueKey`], which together
//!    with the owner's tenant, kind and id gives the whole key.
//! 2. No entry is inserted in the past: `at` is at least the time of insertion on the cluster's replicated clock. So
//!    once a level is seen to be empty up to a time that has passed, it stays empty there, and scans can start at that
//!    time (the level's *watermark*).

use serde::{Deserialize, Serialize};

use punctual_base::ids::TenantNo;
use punctual_base::time::{Millis, Timestamp};

/// A section of the timer index. Timers that are due further ahead go into sections with wider time buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// Timers due within an hour, grouped by minute.
    Minute,
    /// Timers due within two days, grouped by hour.
    Hour,
    /// Timers due within two months, grouped by day.
    Day,
    /// Timers due in more than two months, grouped into periods of thirty days.
    Far,
}

impl Level {
    /// All sections of the timer index, from the nearest future to the furthest.
    pub const ALL: [Self; 4] = [Self::Minute, Self::Hour, Self::Day, Self::Far];

    /// Chooses the section of the timer index for a timer that is set at `now` and due at `at`.
    #[must_use]
    pub fn choose(now: Timestamp, at: Timestamp) -> Self {
        let distance = at.since(now);
        if distance <= Millis::hours(1) {
            Self::Minute
        } else if distance <= Millis::days(2) {
            Self::Hour
        } else if distance <= Millis::days(60) {
            Self::Day
        } else {
            Self::Far
        }
    }

    /// The time span of one bucket of timers in this section of the index.
    #[must_use]
    pub const fn width(self) -> Millis {
        match self {
            Self::Minute => Millis::minutes(1),
            Self::Hour => Millis::hours(1),
            Self::Day => Millis::days(1),
            Self::Far => Millis::days(30),
        }
    }

    /// The level's index in per-level arrays.
    #[must_use]
    pub const fn index(self) -> usize {
        self as usize
    }

    /// The bucket that holds `at`.
    #[must_use]
    pub fn bucket(self, at: Timestamp) -> u32 {
        let from = at.since(Timestamp::MIN).0;
        u32::try_from(from / self.width().0).unwrap_or(u32::MAX)
    }

    /// When the bucket that holds `at` begins.
    #[must_use]
    pub fn bucket_start(self, at: Timestamp) -> Timestamp {
        let from = at.since(Timestamp::MIN).0;
        at.minus(Millis(from % self.width().0))
    }
}

/// Locates a timer in the timer index. The object that set the timer stores this key to find it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DueKey {
    /// The section of the timer index, chosen by how far ahead the timer was due when it was set.
    pub level: Level,
    /// The due time, or the time when the timer was set if that is later, on the cluster's replicated clock.
    pub at: Timestamp,
}

impl DueKey {
    /// The key for a timer that is set at `now` and due at `due_at`.
    #[must_use]
    pub fn new(now: Timestamp, due_at: Timestamp) -> Self {
        let at = due_at.max(now);
        Self {
            level: Level::choose(now, at),
            at,
        }
    }
}

/// The event that a stored timer triggers. Each variant says what the timer's id names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum DueKind {
    /// A schedule's next occurrence; id: schedule.
    Occurrence = 1,
    /// The next event of a waiting or backing-off execution: it becomes ready, or `timeouts.total` ends it; id: execution.
    Execution = 2,
    /// The deadline of a ready execution: `timeouts.start`, or after a first lease `timeouts.total`; id: execution.
    StartDeadline = 3,
    /// The removal of a completed schedule; id: schedule.
    Removal = 4,
    /// The end of a schedule's timed pause; id: schedule.
    PauseEnd = 5,
    /// The next check of a schedule's `not_succeeded_within`; id: schedule.
    Alarm = 6,
    /// The next step of a batch; id: batch.
    Batch = 7,
    /// The next check of the parents of a chained schedule's run; id: [`crate::chain::ChainRun::join_name`].
    Join = 8,
    /// A channel's delayed notification; id: [`crate::channel::timer_id`].
    Notification = 9,
}

impl DueKind {
    /// Decodes the kind from its byte in a storage key.
    #[must_use]
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Occurrence),
            2 => Some(Self::Execution),
            3 => Some(Self::StartDeadline),
            4 => Some(Self::Removal),
            5 => Some(Self::PauseEnd),
            6 => Some(Self::Alarm),
            7 => Some(Self::Batch),
            8 => Some(Self::Join),
            9 => Some(Self::Notification),
            _ => None,
        }
    }
}

/// A stored timer: one entry of the index of everything that waits for a point in time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DueEntry {
    pub key: DueKey,
    pub tenant: TenantNo,
    pub kind: DueKind,
    /// The id of the schedule, execution or other object that the timer is for; see [`DueKind`].
    pub id: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_follows_distance_and_late_inserts_take_log_time() {
        let now = Timestamp::from_millis(1_800_000_000_000);
        let level = |d: Millis| DueKey::new(now, now.plus(d)).level;
        assert_eq!(level(Millis::hours(1)), Level::Minute);
        assert_eq!(level(Millis(3_600_001)), Level::Hour);
        assert_eq!(level(Millis::days(3)), Level::Day);
        assert_eq!(level(Millis::days(61)), Level::Far);
        assert_eq!(DueKey::new(now, now.minus(Millis::days(1))).at, now);
    }
}
