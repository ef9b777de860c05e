//! Prefetches the rows of a burst (many timers that are due together) shortly before they fire.
//!
//! Among millions of schedules, each row of a burst is in a different disk block. Reading these blocks delays firing,
//! and together they exceed the block cache. If the rows do not all fit in memory, planning reads the rest as the burst
//! proceeds, a few hundred schedules before the state machine needs them.

use std::ops::Range;
use std::sync::Arc;

use super::term::TermContext;
use crate::Leader;
use crate::due_index::{DueIndex, DueScan};
use crate::handle::LeaderSettings;
use crate::inbox::Message;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::due::{DueEntry, DueKind, Level};
use punctual_store::{Family, StateStore, keys};

/// Counting a burst's timers stops here. So many rows need over a gigabyte when they are decoded.
const COUNTED_MAX: usize = 250_000;
/// A burst lasts this long after its timers have fired, because its jobs must still be claimed and completed.
const BURST_TIME: Millis = Millis::secs(20);

impl Leader {
    /// Whether many jobs become due soon, or have just become due.
    #[must_use]
    pub fn is_burst_near(&self) -> bool {
        let end = *self.shared.burst_end.lock();
        self.now() < end
    }
}

/// Records that many timers fire at the time `at`.
pub(super) fn extend_burst(term: &TermContext, at: Timestamp) {
    let mut end = term.shared.burst_end.lock();
    *end = at.plus(BURST_TIME).max(*end);
}

#[derive(Default)]
pub(super) struct BurstPrefetcher {
    read_until: Timestamp,
    is_reading: bool,
}

struct Burst {
    due: Range<Timestamp>,
}

impl Burst {
    /// Reads the rows in the order in which each tenant's timers fire, until the store has no memory for more.
    fn read(&self, store: &dyn StateStore) -> Result<(), Fault> {
        // Count in the store, because a memory limit may keep most timers out of memory.
        let mut timers = 0;
        self.scan(store, |page| {
            timers += page.len();
            Ok(timers < COUNTED_MAX)
        })?;
        self.scan(store, |page| {
            store.read_ahead(Family::Live, keys_of(page), 2 * timers)
        })
    }

    /// Passes pages of the burst's timers to `visit` while it returns true.
    fn scan(
        &self,
        store: &dyn StateStore,
        mut visit: impl FnMut(&[DueEntry]) -> Result<bool, Fault>,
    ) -> Result<(), Fault> {
        for level in Level::ALL {
            let mut rest = Some(DueScan::new(level, self.due.start, self.due.end));
            while let Some(scan) = rest {
                let page = scan.read(store.snapshot().as_ref())?;
                if !visit(&page.entries)? {
                    return Ok(());
                }
                rest = page.rest;
            }
        }
        Ok(())
    }
}

impl BurstPrefetcher {
    /// Starts prefetching rows for the next window of timers, once those are due within [`LeaderSettings::burst_lead`].
    pub(super) fn read_next(&mut self, term: &TermContext, due: &DueIndex) {
        if let Some(burst) = self.begin_read(term.now, due, &term.shared.settings) {
            extend_burst(term, burst.due.end);
            let store = Arc::clone(term.shared.replica.store());
            term.spawn_job(move || burst.read(store.as_ref()).map(|()| Message::BurstRead));
        }
    }

    fn begin_read(
        &mut self,
        now: Timestamp,
        due: &DueIndex,
        settings: &LeaderSettings,
    ) -> Option<Burst> {
        let horizon = now.plus(settings.burst_lead);
        if self.is_reading || self.read_until > horizon {
            return None;
        }
        // Skip timers that are already due, because firing reads their rows anyway.
        let from = self.read_until.max(now.plus(Millis(1)));
        self.read_until = horizon.plus(Millis(settings.burst_lead.0 / 4));
        let timers = due
            .between(from, self.read_until)
            .take(settings.burst_timers_min)
            .count();
        self.is_reading = timers >= settings.burst_timers_min;
        let due = from..self.read_until;
        self.is_reading.then_some(Burst { due })
    }

    pub(super) fn finish_read(&mut self) {
        self.is_reading = false;
    }
}

fn keys_of(timers: &[DueEntry]) -> Vec<Vec<u8>> {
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
    use punctual_model::due::DueKey;
    use punctual_store::{MemStore, WriteBackStore, WriteBatch, due_keys};

    #[test]
    fn each_burst_is_read_once_before_it_is_due_and_a_few_timers_are_not() {
        let mut due = DueIndex::new(START, [START; Level::ALL.len()], TICK).with_tenant_max(1_100);
        let mut rows = WriteBatch::default();
        due.begin_fill(START);
        for (second, kind, count) in [
            (60, DueKind::Occurrence, 1_000),
            (90, DueKind::Occurrence, 999),
            (124, DueKind::Execution, 1_500),
        ] {
            let key = DueKey::new(START, START.plus(Millis::secs(second)));
            for n in 0..count {
                let (tenant, id) = (TenantNo(1 + n % 3), format!("n{n}"));
                let entry = DueEntry {
                    key,
                    tenant,
                    kind,
                    id,
                };
                rows.put(
                    due_keys::family(key.level),
                    due_keys::encode(&entry),
                    Vec::new(),
                );
                for key in keys_of(std::slice::from_ref(&entry)) {
                    rows.put(Family::Live, key, vec![1]);
                }
                due.arm(entry);
            }
        }
        assert_eq!(
            due.len(),
            3_300,
            "some timers of the last burst are only in the store"
        );
        let store = WriteBackStore::new(Arc::new(MemStore::new()), 1 << 20);
        store.write(rows).unwrap();
        let mut bursts = BurstPrefetcher::default();
        let reads = (0..200).filter_map(|second| {
            let burst = bursts.begin_read(
                START.plus(Millis::secs(second)),
                &due,
                &LeaderSettings::new(1),
            )?;
            bursts.finish_read();
            burst.read(&store).unwrap();
            let [_, (_, rows_read)] = store.take_counts();
            Some((second, rows_read))
        });
        assert_eq!(reads.collect::<Vec<_>>(), [(40, 2_000), (100, 1_500)]);
    }
}
