//! Checks that the channels' delayed notifications match the stored timers.

use super::StateVerifier;
use punctual_base::fault::Fault;
use punctual_model::channel::{Channel, parse_timer_id};
use punctual_model::due::DueEntry;

impl StateVerifier<'_> {
    pub(super) fn channels(&mut self) -> Result<(), Fault> {
        let memory = self.memory;
        for timer in memory.channels.values().flat_map(Channel::timers) {
            if !self.has_due(&timer)? {
                self.problem(
                    || format!("channel {}/{}", timer.tenant.0, timer.id),
                    "the delayed notification has no timer, so it would never be sent",
                );
            }
        }
        Ok(())
    }

    /// Whether `entry` is the current timer of a delayed notification.
    pub(super) fn channel_wants(&self, entry: &DueEntry) -> bool {
        let delayed = parse_timer_id(&entry.id).and_then(|(id, source)| {
            self.memory
                .channels
                .get(&(entry.tenant, id))?
                .delayed
                .get(source)
        });
        delayed.is_some_and(|delayed| delayed.due_key == entry.key)
    }
}
