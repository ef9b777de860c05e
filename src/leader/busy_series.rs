//! Limits the number of per-queue time series in `/metrics`. The oldest queues have permanent series. This module gives
//! temporary series to the other queues while they have work.
//!
//! Invariants:
//! 1. A `BusySeries` holds at most `metrics_busy_queues_max` series.
//! 2. A series ends only after it has been unused for [`QUIET_AFTER`], so that its last values can be scraped.

use std::collections::BTreeMap;

use crate::outcome_metrics::QUEUES_MAX;
use punctual_base::ids::QueueNo;
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::queue::Queue;
use punctual_state::memory::MemoryState;

/// Once the limit on metric series is reached, a series that has been unused for this long can be replaced by a new
/// one.
const QUIET_AFTER: Millis = Millis::minutes(5);
/// A metric series ends after it has been unused for this long. This is over a week, so a weekly job keeps its series.
const IDLE_AFTER: Millis = Millis::days(8);

/// Lists the queues that need temporary metric series. These are the queues with unfinished executions, except the
/// [`QUEUES_MAX`] oldest queues, which have permanent series.
///
/// Queues with due work come first. For fairness, the list alternates between the tenants that created the queues.
/// Every node computes the same list.
#[must_use]
pub fn queues_with_work(memory: &MemoryState) -> Vec<QueueNo> {
    let mut turns = BTreeMap::<_, usize>::new();
    let rank = |(no, row): (&QueueNo, &Queue)| {
        let counts = memory.tenant_counts(*no).map(|(_, counts)| counts);
        let open = counts.filter(|it| it.open() > 0);
        let is_later = open.map(|it| it.ready == 0 && it.leased == 0).min()?;
        let turn = turns.entry((is_later, row.created_by)).or_default();
        *turn += 1;
        Some((is_later, *turn, *no))
    };
    let mut ranked = Vec::from_iter(memory.queues.iter().skip(QUEUES_MAX).filter_map(rank));
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., no)| no).collect()
}

/// A limited number of temporary metric series, by key (such as a queue). Each has a value and the time of its last
/// use.
#[derive(Debug)]
pub(crate) struct BusySeries<K, V> {
    limit: usize,
    new_value: fn() -> V,
    own: BTreeMap<K, (V, Timestamp)>,
    /// The keys that were recently used, but got no metric series because `limit` was reached.
    omitted: BTreeMap<K, Timestamp>,
}

impl<K: Copy + Ord, V> BusySeries<K, V> {
    pub(crate) const fn new(limit: usize, new_value: fn() -> V) -> Self {
        Self {
            limit,
            new_value,
            own: BTreeMap::new(),
            omitted: BTreeMap::new(),
        }
    }

    /// Records a use of `key`, and returns the value of its metric series. Returns `None` if `key` has no series and
    /// the limit is reached.
    pub(crate) fn touch(&mut self, key: K, now: Timestamp) -> Option<&mut V> {
        if self.own.len() >= self.limit && !self.own.contains_key(&key) {
            if self.omitted.len() < limits::QUEUES_MAX.longest() {
                self.omitted.insert(key, now);
            }
            return None;
        }
        self.omitted.remove(&key);
        let new_value = self.new_value;
        let (value, used_at) = self.own.entry(key).or_insert_with(|| (new_value(), now));
        *used_at = now.max(*used_at);
        Some(value)
    }

    /// Returns the value of `key`, without counting that as a use.
    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.own.get_mut(&key).map(|(value, _)| value)
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        self.omitted.remove(&key);
        self.own.remove(&key).map(|(value, _)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.own.iter().map(|(key, (value, _))| (key, value))
    }

    pub(crate) fn omitted(&self) -> impl Iterator<Item = K> {
        self.omitted.keys().copied()
    }

    /// Ends the metric series of deleted and idle keys, and returns their values. Then starts series in the free slots:
    /// first for the keys in `wanted`, then for keys that earlier got no series because of the limit.
    pub(crate) fn review(
        &mut self,
        wanted: &[K],
        exists: impl Fn(K) -> bool,
        now: Timestamp,
    ) -> Vec<V> {
        for key in wanted {
            if let Some((_, used_at)) = self.own.get_mut(key) {
                *used_at = now;
            } else {
                self.omitted.insert(*key, now);
            }
        }
        self.omitted
            .retain(|key, at| exists(*key) && now.since(*at) < QUIET_AFTER);
        let is_over =
            |key: &K, (_, at): &mut (V, Timestamp)| !exists(*key) || now.since(*at) >= IDLE_AFTER;
        let mut ended = Vec::from_iter(
            self.own
                .extract_if(.., is_over)
                .map(|(_, (value, _))| value),
        );
        let mut quiet = Vec::from_iter(self.own.iter().map(|(key, (_, at))| (*at, *key)));
        quiet.retain(|(at, _)| now.since(*at) >= QUIET_AFTER);
        quiet.sort_unstable();
        let lacking = (self.own.len() + self.omitted.len()).saturating_sub(self.limit);
        ended.extend(
            quiet
                .into_iter()
                .take(lacking)
                .filter_map(|(_, key)| self.remove(key)),
        );
        for key in Vec::from_iter(wanted.iter().copied().chain(self.omitted())) {
            if self.own.len() < self.limit {
                self.touch(key, now);
            }
        }
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp::EPOCH;

    fn keys(series: &BusySeries<u32, u32>) -> (Vec<u32>, Vec<u32>) {
        (
            series.iter().map(|(key, _)| *key).collect(),
            series.omitted().collect(),
        )
    }

    #[test]
    fn the_next_key_is_omitted_until_a_series_is_quiet() {
        let mut series = BusySeries::new(2, || 0_u32);
        *series.touch(1, START).unwrap() += 7;
        series.touch(2, START);
        assert!(series.touch(3, START).is_none());
        assert!(series.review(&[2, 4], |_| true, START).is_empty());
        assert_eq!(keys(&series), (vec![1, 2], vec![3, 4]));
        let later = START.plus(QUIET_AFTER);
        series.touch(3, later);
        assert_eq!(series.review(&[2, 4], |_| true, later), [7]);
        assert_eq!(keys(&series), (vec![2, 4], vec![3]));
        series.review(&[2, 4], |_| true, later.plus(QUIET_AFTER));
        assert_eq!(keys(&series), (vec![2, 4], vec![]));
    }

    #[test]
    fn series_stay_flat_while_keys_come_and_go() {
        let (mut series, mut ended) = (BusySeries::new(500, || 1_u32), 0);
        for day in 0..400_u32 {
            let now = START.plus(Millis(Millis::days(1).0 * u64::from(day)));
            series.touch(day, now);
            ended += series.review(&[], |_| true, now).len();
        }
        assert_eq!((series.iter().count(), ended), (8, 392));
        assert_eq!(series.review(&[], |key| key != 399, START).len(), 1);
    }
}
