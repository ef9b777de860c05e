//! Records load and lateness for each minute of the last hour, so that the console and `punctual status` can show them
//! without Prometheus. Nothing is stored, so a new leader starts empty.
//!
//! Invariant: memory holds at most [`MINUTES`] minutes, each with at most eight histogram buckets per power of two.

use std::collections::BTreeMap;

use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{Effect, GroupEvent};
use punctual_model::execution::ExecutionState;

const MINUTES: i64 = 60;
const MINUTE_MS: i64 = 60_000;

/// Execution outcomes and lateness during a period.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActivityCounts {
    pub succeeded: u64,
    /// Dead-lettered or expired.
    pub failed: u64,
    pub skipped: u64,
    /// Histogram of lateness at the first lease. Keys are milliseconds, rounded up to four significant bits.
    late: BTreeMap<u64, u64>,
}

impl ActivityCounts {
    /// Executions that got their first lease.
    #[must_use]
    pub fn started(&self) -> u64 {
        self.late.values().sum()
    }

    /// The given percentile of lateness, or zero if no execution has started.
    #[must_use]
    pub fn lateness(&self, percent: u64) -> Millis {
        let mut left = (self.started() * percent).div_ceil(100);
        let found = self.late.iter().find(|(_, count)| {
            left = left.saturating_sub(**count);
            left == 0
        });
        Millis(found.map_or(0, |(ms, _)| *ms))
    }

    /// Adds the counts of another period.
    pub fn join(&mut self, other: &Self) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.skipped = self.skipped.saturating_add(other.skipped);
        for (ms, count) in &other.late {
            *self.late.entry(*ms).or_default() += count;
        }
    }
}

/// Activity per minute of the last hour, by this node's wall clock.
#[derive(Debug, Default)]
pub struct RecentActivity {
    /// When counting began.
    began: Timestamp,
    minutes: BTreeMap<i64, ActivityCounts>,
}

const fn minute_of(at: Timestamp) -> i64 {
    at.millis().div_euclid(MINUTE_MS)
}

impl RecentActivity {
    /// Starts an empty record at `now`.
    #[must_use]
    pub const fn since(now: Timestamp) -> Self {
        Self {
            began: now,
            minutes: BTreeMap::new(),
        }
    }

    fn at(&mut self, now: Timestamp) -> &mut ActivityCounts {
        let minute = minute_of(now);
        if !self.minutes.contains_key(&minute) {
            self.minutes
                .retain(|m, _| (1..MINUTES).contains(&(minute - m)));
        }
        self.minutes.entry(minute).or_default()
    }

    /// Records an execution's first lease and its lateness.
    pub fn start(&mut self, now: Timestamp, late: Millis) {
        let rounded = late.0 | ((1 << late.0.max(8).ilog2().saturating_sub(3)) - 1);
        *self.at(now).late.entry(rounded).or_default() += 1;
    }

    /// Counts the finished executions and skipped occurrences that a log entry reports.
    pub fn record(&mut self, now: Timestamp, effects: &[Effect]) {
        let minute = self.at(now);
        for effect in effects {
            match effect {
                Effect::AnnounceFinal {
                    state,
                    is_transient: false,
                    ..
                } => match state {
                    ExecutionState::Succeeded => minute.succeeded += 1,
                    ExecutionState::Cancelled => {}
                    _ => minute.failed += 1,
                },
                Effect::NoteSkipped { count, .. }
                | Effect::NoteGroup(GroupEvent::ParentSkips(count)) => {
                    minute.skipped = minute.skipped.saturating_add(*count)
                }
                _ => {}
            }
        }
    }

    /// The time from which the minute that starts at `minute` was counted. A leader misses part of its first minute.
    #[must_use]
    pub const fn counted_from(&self, minute: Timestamp) -> Timestamp {
        match minute_of(self.began) == minute_of(minute) {
            true => self.began,
            false => minute,
        }
    }

    /// Returns the start time and activity of each minute up to `now`, oldest first, including empty minutes.
    #[must_use]
    pub fn list(&self, now: Timestamp) -> Vec<(Timestamp, ActivityCounts)> {
        let last = minute_of(now);
        let one = |minute| {
            let activity = self.minutes.get(&minute).cloned().unwrap_or_default();
            (Timestamp::from_millis(minute * MINUTE_MS), activity)
        };
        (minute_of(self.began).clamp(last - MINUTES + 1, last)..=last)
            .map(one)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_rounded_up_by_less_than_an_eighth() {
        let mut hour = RecentActivity::since(Timestamp::EPOCH);
        for ms in 1..=1_000 {
            hour.start(Timestamp::EPOCH, Millis(ms));
        }
        let minute = &hour.list(Timestamp::EPOCH)[0].1;
        assert_eq!(minute.started(), 1_000);
        assert_eq!([1, 50, 99].map(|p| minute.lateness(p).0), [10, 511, 1_023]);
    }

    #[test]
    fn a_new_leader_does_not_claim_to_have_counted_its_whole_first_minute() {
        let at = |seconds| Timestamp::EPOCH.plus(Millis::secs(seconds));
        let hour = RecentActivity::since(at(90));
        let from = |now| hour.counted_from(hour.list(at(now))[0].0);
        assert_eq!([100, 3_659, 3_660].map(from), [90, 90, 120].map(at));
    }

    #[test]
    fn it_holds_an_hour_also_when_the_clock_is_set_back() {
        let at = |minutes| Timestamp::EPOCH.plus(Millis::minutes(minutes));
        let mut hour = RecentActivity::since(at(5));
        assert_eq!(hour.list(at(7)).len(), 3);
        for minute in (5..200).chain(0..3) {
            hour.start(at(minute), Millis(1));
            assert!(hour.minutes.len() <= 60 && hour.list(at(minute)).len() <= 60);
            assert_eq!(hour.list(at(minute)).pop().unwrap().1.started(), 1);
        }
    }
}
