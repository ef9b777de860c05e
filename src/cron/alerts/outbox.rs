//! Keeps the process's undelivered alerts. Like a node's alerts, each is retried until it arrives or a newer one replaces it.

use std::collections::VecDeque;
use std::time::Duration;

use punctual_channels::DirectAlert;

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Holds at most one message for each cause.
#[derive(Default)]
pub(super) struct Outbox {
    waiting: VecDeque<DirectAlert>,
    pause: Duration,
}

impl Outbox {
    pub(super) fn add(&mut self, alert: DirectAlert) {
        self.waiting.retain(|it| it.cause != alert.cause);
        self.waiting.push_front(alert);
    }

    /// The message to try next.
    pub(super) fn first(&self) -> Option<&DirectAlert> {
        self.waiting.front()
    }

    /// How long to wait before the next retry.
    pub(super) const fn pause(&self) -> Duration {
        self.pause
    }

    /// A message that failed goes last, so that it cannot block the others.
    pub(super) fn note_attempt(&mut self, is_delivered: bool) {
        let tried = self.waiting.pop_front();
        if is_delivered {
            self.pause = Duration::ZERO;
        } else {
            self.waiting.extend(tried);
            self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_base::time::Timestamp;

    #[test]
    fn after_a_long_outage_the_latest_message_about_each_cause_arrives() {
        let mut outbox = Outbox::default();
        for (id, cause) in [("full", "disk"), ("step", "clock"), ("freed", "disk")] {
            outbox.add(DirectAlert {
                id: id.to_owned(),
                at: Timestamp::default(),
                name: String::new(),
                cause,
                problem: None,
                console_url: String::new(),
            });
            for _ in 0..100 {
                outbox.note_attempt(false);
            }
        }
        assert_eq!(outbox.pause(), PAUSE_MAX);
        for id in ["freed", "step"] {
            assert_eq!(outbox.first().unwrap().id, id);
            outbox.note_attempt(true);
        }
        assert!(outbox.first().is_none() && outbox.pause().is_zero());
    }
}
