//! Limits the number and total size of the commands that wait for the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::Unavailable;
use crate::command_queues::{BYTES_SOFT, EncodedCommand};
use crate::handle::SharedLeaderState;
use punctual_base::time::Millis;
use punctual_budget::Part;

/// Capacity reserved for one request's commands. Dropping the permit releases it.
pub(super) struct CommandPermit {
    shared: Arc<SharedLeaderState>,
    commands: usize,
    bytes: usize,
}

impl CommandPermit {
    pub(super) fn take(
        shared: &Arc<SharedLeaderState>,
        encoded_commands: &[EncodedCommand],
    ) -> Result<Self, Unavailable> {
        let reservation = Self {
            shared: Arc::clone(shared),
            commands: encoded_commands.len(),
            bytes: encoded_commands.iter().map(|p| p.frame.len()).sum(),
        };
        let commands = shared
            .commands
            .fetch_add(reservation.commands, Ordering::Relaxed)
            + reservation.commands;
        let bytes =
            shared.bytes.fetch_add(reservation.bytes, Ordering::Relaxed) + reservation.bytes;
        // A request of any size is accepted if no other request is pending.
        let is_alone = commands == reservation.commands;
        let settings = &shared.settings;
        // A request's memory covers its commands, but these stay queued if its client disconnects.
        let queued_max = shared.budget.pool(Part::Requests).size() / 2;
        let is_over_budget = reservation.bytes > BYTES_SOFT / 8
            && shared.queued_bytes.load(Ordering::Relaxed) > queued_max;
        if is_over_budget
            || (!is_alone && (commands > settings.commands_max || bytes > settings.bytes_max))
        {
            return Err(Unavailable::Overloaded {
                retry_after: Millis(200),
            });
        }
        Ok(reservation)
    }
}

impl Drop for CommandPermit {
    fn drop(&mut self) {
        self.shared
            .commands
            .fetch_sub(self.commands, Ordering::Relaxed);
        self.shared.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
