//! Receives the state machine's change notifications (effects), and passes them to the metrics, waiting requests and
//! the event loop.

use std::sync::Arc;

use crate::completion_waiters::CompletionWaiters;
use crate::inbox::Inbox;
use crate::metrics::MetricsRecorder;
use punctual_base::time::Clock;
use punctual_model::command::outcome::Effect;
use punctual_state::replica::EffectSink;
use punctual_store::log::Position;

/// Receives change notifications from the thread that applies log entries.
pub(super) struct LeaderEffectSink {
    pub(super) inbox: Inbox,
    pub(super) finals: CompletionWaiters,
    pub(super) metrics: Arc<MetricsRecorder>,
    pub(super) clock: Arc<dyn Clock>,
}

impl EffectSink for LeaderEffectSink {
    fn deliver(&self, entry: Position, mut effects: Vec<Effect>) {
        let wall = self.clock.wall();
        self.metrics.outcomes.lock().record(entry, &effects, wall);
        self.metrics.hour.lock().record(wall, &effects);
        effects.retain(|effect| match effect {
            Effect::AnnounceFinal {
                tenant, execution, ..
            } => {
                self.finals.announce(*tenant, execution);
                false
            }
            Effect::NoteSkipped { .. } => false,
            _ => true,
        });
        if !effects.is_empty() {
            self.inbox.deliver(effects);
        }
        self.inbox.applied.notify_waiters();
    }

    fn replaced(&self) {
        self.finals.announce_all();
        self.inbox.lose_effects();
    }
}
