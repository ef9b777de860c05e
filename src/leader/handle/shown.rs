//! What the leader has seen, for the overview.

use super::Leader;
use crate::hour::Activity;
use punctual_base::time::Timestamp;

impl Leader {
    /// What happened in each minute of the last hour, or since this node took office; oldest first.
    #[must_use]
    pub fn last_hour(&self) -> Vec<(Timestamp, Activity)> {
        self.shared
            .board
            .hour
            .lock()
            .list(self.shared.runtime.clock().wall())
    }

    /// Due time of the oldest occurrence that waits to be fired or skipped.
    #[must_use]
    pub fn oldest_due(&self) -> Option<Timestamp> {
        *self.shared.board.oldest_due.lock()
    }
}
