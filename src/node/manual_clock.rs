//! Implements the manual clock of `serve --dev --clock manual`, which lets users test a month-end run in a second. Wall
//! time and monotonic time advance together, and only through the API, so the leader never sees a clock jump.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::DataDir;
use punctual_base::fault::Fault;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock, Millis, Timestamp};
use punctual_config::{ClockMode, ServeConfig};
use punctual_leader::clock::has_begun;
use punctual_model::command::codec;
use punctual_rocks::log::RocksLog;
use punctual_state::replica::Replica;
use punctual_store::log::identity::NodeIdentity;
use punctual_store::log::{LogBody, LogStore};

/// Creates the configured clock. A manual clock must start directly at the time at which it last stopped. If it were
/// moved there after startup, the leader would count that move as elapsed time, on top of the time in the Raft log.
pub(super) fn clock_of(
    config: &ServeConfig,
    data: &DataDir,
    replica: &Replica,
) -> Result<Arc<dyn Clock>, Fault> {
    if config.clock == ClockMode::System {
        return Ok(Arc::new(SystemClock));
    }
    let state = replica.memory();
    let mut stood = state.applied.now;
    // Also check the time of the last Raft entry, because after a crash the stored state is older than the log.
    if NodeIdentity::read(data.path())?.is_some() && !config.accept_data_loss {
        stood = stood.max(last_entry_timestamp(&RocksLog::open(data.path())?)?);
    }
    let start = match has_begun(stood) {
        true => state.cluster.corrections.shown(stood),
        false => SystemClock.wall(),
    };
    Ok(Arc::new(ManualClock::new(start)))
}

fn last_entry_timestamp(log: &dyn LogStore) -> Result<Timestamp, Fault> {
    let last = log.status()?.last.map_or(0, |position| position.index);
    for index in (0..=last).rev() {
        match log.read(index, index + 1, 1)?.pop().map(|entry| entry.body) {
            Some(LogBody::Batch(bytes)) => return Ok(codec::decode(&bytes)?.proposed_at),
            Some(_) => {}
            None => break,
        }
    }
    Ok(Timestamp::EPOCH)
}

struct ManualClock {
    now: Mutex<(Timestamp, Millis)>,
}

impl ManualClock {
    fn new(start: Timestamp) -> Self {
        // Start monotonic time at one day, because zero would look like a machine that has just booted.
        Self {
            now: Mutex::new((start, Millis::days(1))),
        }
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> Timestamp {
        self.now.lock().0
    }

    fn monotonic(&self) -> Millis {
        self.now.lock().1
    }

    fn is_manual(&self) -> bool {
        true
    }

    fn move_to(&self, at: Timestamp) {
        let mut now = self.now.lock();
        let by = at.since(now.0);
        now.0 = now.0.plus(by);
        now.1 = Millis(now.1.0.saturating_add(by.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_and_monotonic_time_advance_together_and_only_on_request() {
        let clock = ManualClock::new(Timestamp::from_millis(1_000));
        let (wall, monotonic) = (clock.wall(), clock.monotonic());
        assert_eq!((clock.wall(), clock.monotonic()), (wall, monotonic));
        for at in [Millis::days(3), Millis::days(2)] {
            clock.move_to(wall.plus(at));
            assert_eq!(clock.wall(), wall.plus(Millis::days(3)), "never back");
            assert_eq!(clock.monotonic().0 - monotonic.0, Millis::days(3).0);
        }
    }
}
