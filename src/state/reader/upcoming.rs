//! Finds the next occurrences across all schedules.

use std::ops::ControlFlow;

use crate::reader::StateReader;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::due::{DueEntry, DueKind, Level};
use punctual_store::{Direction, KeyRange, due_keys};

/// Maximum number of timers read from one partition of the timer index (one shard of one time bucket).
const ENTRIES: usize = 1_000;
const BUCKETS: usize = 50;

impl StateReader<'_> {
    /// Returns up to `max` occurrences from `now` on, in time order, for the tenants that `keep` accepts. Only a
    /// limited number of stored timers is read, so occurrences after thousands of other timers may be missed.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn upcoming(
        &self,
        now: Timestamp,
        max: usize,
        keep: impl Fn(TenantNo) -> bool,
    ) -> Result<Vec<DueEntry>, Fault> {
        let is_wanted = |entry: &DueEntry| entry.kind == DueKind::Occurrence && keep(entry.tenant);
        let mut all = Vec::new();
        for level in Level::ALL {
            let mut found = Vec::new();
            let mut from = Some(now);
            for _ in 0..BUCKETS {
                let Some(at) = from.filter(|_| found.len() < max) else {
                    break;
                };
                for shard in 0..due_keys::SHARDS {
                    let end = [due_keys::bucket_start(level.bucket(at)), vec![shard + 1]].concat();
                    let range = KeyRange::new(due_keys::seek(level, shard, at), end);
                    self.some_due(level, &range, max, &is_wanted, &mut found)?;
                }
                from = self.next_bucket(level, at)?;
            }
            all.extend(found);
        }
        all.sort_unstable_by(|a, b| (a.key.at, a.tenant, &a.id).cmp(&(b.key.at, b.tenant, &b.id)));
        all.truncate(max);
        Ok(all)
    }

    /// Appends to `found` the first `max` timers in `range` that `is_wanted` accepts.
    fn some_due(
        &self,
        level: Level,
        range: &KeyRange,
        max: usize,
        is_wanted: &impl Fn(&DueEntry) -> bool,
        found: &mut Vec<DueEntry>,
    ) -> Result<(), Fault> {
        let (mut read, mut taken) = (0, 0);
        let mut take = |key: &[u8], _: &[u8]| {
            read += 1;
            if let Some(entry) = due_keys::decode(level, key).filter(is_wanted) {
                found.push(entry);
                taken += 1;
            }
            match read < ENTRIES && taken < max {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        };
        self.store.scan(
            due_keys::family(level),
            range,
            Direction::Forward,
            &mut take,
        )
    }
}
