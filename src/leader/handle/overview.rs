//! Exposes the leader's recent activity for the status overview.

use super::Leader;
use crate::recent_activity::ActivityCounts;
use punctual_base::time::Timestamp;

impl Leader {
    /// Returns the activity in each minute of the last hour, or since this node became leader, oldest first.
    #[must_use]
    pub fn last_hour(&self) -> Vec<(Timestamp, ActivityCounts)> {
        self.shared
            .metrics
            .hour
            .lock()
            .list(self.shared.runtime.clock().wall())
    }

    /// The time from which one of the minutes of [`Self::last_hour`] was counted.
    #[must_use]
    pub fn counted_from(&self, minute: Timestamp) -> Timestamp {
        self.shared.metrics.hour.lock().counted_from(minute)
    }

    /// Due time of the oldest occurrence that waits to be fired or skipped.
    #[must_use]
    pub fn oldest_due(&self) -> Option<Timestamp> {
        *self.shared.metrics.oldest_due.lock()
    }
}
