//! Filters the times of day for hourly, minutely and secondly recurrences.
//!
//! Invariant: all matching hours have the same minutes and seconds, so `BYSETPOS` is applied only once, when the rule
//! is compiled.

/// Bit mask of all 60 seconds of a minute.
const SECONDS: u64 = (1 << 60) - 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TimeFilter {
    hours: u64,
    /// A bit set of the matching seconds, for each minute of an hour.
    seconds: Vec<u64>,
}

impl TimeFilter {
    /// Creates a filter from bit sets of the matching hours, minutes and seconds.
    pub(super) fn new(hours: u64, minutes: u64, seconds: u64) -> Self {
        let of_minute = |minute: u32| {
            if minutes >> minute & 1 == 1 {
                seconds & SECONDS
            } else {
                0
            }
        };
        Self {
            hours,
            seconds: (0..60).map(of_minute).collect(),
        }
    }

    /// Applies `BYSETPOS`: in each period of `unit` seconds, keeps only the times at the sorted `positions` (1 is the
    /// first, -1 the last).
    pub(super) fn choose(&mut self, unit: i64, positions: &[i64]) {
        let times: Vec<i64> = (0..3_600)
            .filter(|time| self.seconds_at(*time) >> (time % 60) & 1 == 1)
            .collect();
        let is_named = |position: i64| positions.binary_search(&position).is_ok();
        for period in times.chunk_by(|a, b| a / unit == b / unit) {
            let total = i64::try_from(period.len()).unwrap_or(0);
            for (before, time) in (0..).zip(period) {
                if !is_named(before + 1)
                    && !is_named(before - total)
                    && let Some(seconds) = self.seconds.get_mut(minute_of(*time))
                {
                    *seconds &= !(1 << (time % 60));
                }
            }
        }
    }

    pub(super) const fn has_hour(&self, hour: i64) -> bool {
        self.hours >> hour & 1 == 1
    }

    fn seconds_at(&self, time: i64) -> u64 {
        self.seconds.get(minute_of(time)).copied().unwrap_or(0)
    }

    /// The first matching time of day in the `length` seconds starting at `from`. The range must lie within one hour.
    pub(super) fn next(&self, from: i64, length: i64) -> Option<i64> {
        let mut time = from;
        while time < from + length && self.has_hour(time / 3_600) {
            // Mask out the seconds before `time`.
            let seconds = self.seconds_at(time) & (u64::MAX << (time % 60));
            let found = time - time % 60 + i64::from(seconds.trailing_zeros());
            if seconds != 0 && found < from + length {
                return Some(found);
            }
            time += 60 - time % 60;
        }
        None
    }

    /// The last matching time of day in the `length` seconds ending at `last`. The range must lie within one hour.
    pub(super) fn prev(&self, last: i64, length: i64) -> Option<i64> {
        let mut time = last;
        while time > last - length && self.has_hour(time / 3_600) {
            let seconds = self.seconds_at(time) & (u64::MAX >> (63 - time % 60));
            let found = time - time % 60 + 63 - i64::from(seconds.leading_zeros());
            if seconds != 0 && found > last - length {
                return Some(found);
            }
            time -= time % 60 + 1;
        }
        None
    }
}

fn minute_of(time: i64) -> usize {
    usize::try_from(time / 60 % 60).unwrap_or(0)
}
