//! Limits the number and total size of the commands that wait for the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::Unavailable;
use crate::handle::Shared;
use crate::proposer::Parcel;
use punctual_base::time::Millis;

/// Capacity reserved for one request's commands. Dropping the permit releases it.
pub(super) struct Room {
    shared: Arc<Shared>,
    commands: usize,
    bytes: usize,
}

impl Room {
    pub(super) fn take(shared: &Arc<Shared>, parcels: &[Parcel]) -> Result<Self, Unavailable> {
        let room = Self {
            shared: Arc::clone(shared),
            commands: parcels.len(),
            bytes: parcels.iter().map(|p| p.frame.len()).sum(),
        };
        let commands = shared.commands.fetch_add(room.commands, Ordering::Relaxed) + room.commands;
        let bytes = shared.bytes.fetch_add(room.bytes, Ordering::Relaxed) + room.bytes;
        // A request of any size is accepted if no other request is pending.
        let is_alone = commands == room.commands;
        let settings = &shared.settings;
        if !is_alone && (commands > settings.commands_max || bytes > settings.bytes_max) {
            return Err(Unavailable::Overloaded {
                retry_after: Millis(200),
            });
        }
        Ok(room)
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.shared
            .commands
            .fetch_sub(self.commands, Ordering::Relaxed);
        self.shared.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
