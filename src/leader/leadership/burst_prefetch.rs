//! Prefetches the rows of a burst (many timers that are due together) shortly before they fire.
//!
//! Among millions of schedules, each row of a burst is in a different disk block. Reading these blocks delays firing,
//! and together they exceed the block cache.

use std::sync::Arc;

use crate::LeaderSettings;
use crate::due_index::DueIndex;
use crate::inbox::Message;
use crate::leadership::term::TermContext;
use punctual_base::ids::{ExecutionId, ScheduleId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::due::{DueEntry, DueKind};
use punctual_store::{Family, keys};

/// Maximum number of timers to prefetch for. The rows of more would not fit in the store's read-ahead cache.
const TIMERS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct BurstPrefetcher {
    read_until: Timestamp,
    is_reading: bool,
}

impl BurstPrefetcher {
    /// Starts prefetching rows for the next window of timers, once those are due within [`LeaderSettings::burst_lead`].
    pub(super) fn read_next(&mut self, term: &TermContext, due: &DueIndex) {
        let Some(timers) = self.begin_read(term.now, due, &term.shared.settings) else {
            return;
        };
        let store = Arc::clone(term.shared.replica.store());
        term.spawn_job(move || {
            store.read_ahead(Family::Live, keys_of(&timers))?;
            Ok(Message::BurstRead)
        });
    }

    fn begin_read(
        &mut self,
        now: Timestamp,
        due: &DueIndex,
        settings: &LeaderSettings,
    ) -> Option<Vec<Arc<DueEntry>>> {
        let horizon = now.plus(settings.burst_lead);
        if self.is_reading || self.read_until > horizon {
            return None;
        }
        // Skip timers that are already due, because firing reads their rows anyway.
        let from = self.read_until.max(now.plus(Millis(1)));
        self.read_until = horizon.plus(Millis(settings.burst_lead.0 / 4));
        let timers = due.between(from, self.read_until).take(TIMERS_MAX);
        let timers: Vec<_> = timers.cloned().collect();
        self.is_reading = timers.len() >= settings.burst_timers_min;
        self.is_reading.then_some(timers)
    }

    pub(super) fn finish_read(&mut self) {
        self.is_reading = false;
    }
}

fn keys_of(timers: &[Arc<DueEntry>]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for timer in timers {
        if let (DueKind::Occurrence, Ok(id)) = (timer.kind, ScheduleId::new(&timer.id)) {
            all.extend([
                keys::schedule(timer.tenant, &id),
                keys::status(timer.tenant, &id),
            ]);
        } else if let (DueKind::Execution, Ok(id)) = (timer.kind, ExecutionId::new(&timer.id)) {
            all.push(keys::execution(timer.tenant, &id));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::START;
    use crate::timing_wheel::TICK;
    use punctual_base::ids::TenantNo;
    use punctual_model::due::{DueKey, Level};

    #[test]
    fn each_burst_is_read_once_before_it_is_due_and_a_few_timers_are_not() {
        let mut due = DueIndex::new(START, [START; Level::ALL.len()], TICK);
        due.begin_fill(START);
        for (second, kind, count) in [
            (60, DueKind::Occurrence, 1_000),
            (90, DueKind::Occurrence, 999),
            (124, DueKind::Execution, 1_500),
        ] {
            let key = DueKey::new(START, START.plus(Millis::secs(second)));
            for n in 0..count {
                let (tenant, id) = (TenantNo(1 + n % 3), format!("n{n}"));
                due.arm(DueEntry {
                    key,
                    tenant,
                    kind,
                    id,
                });
            }
        }
        let mut bursts = BurstPrefetcher::default();
        let reads = (0..200).filter_map(|second| {
            let timers = bursts.begin_read(
                START.plus(Millis::secs(second)),
                &due,
                &LeaderSettings::new(1),
            )?;
            bursts.finish_read();
            Some((second, keys_of(&timers).len()))
        });
        assert_eq!(reads.collect::<Vec<_>>(), [(40, 2_000), (100, 1_500)]);
    }
}
