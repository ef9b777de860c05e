//! Adds up the occurrences of a sample of schedules, by the second in which they become due.

use std::iter::successors;
use std::ops::Range;

use super::bursts::WINDOW_MAX;
use super::{MINUTE, minute_of};
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_calendar::CompiledRule;
use punctual_model::schedule::ScheduleStatus;

/// One run, as a fixed-point number, so that a run can be divided among the seconds of its jitter window.
pub(super) const UNIT: u64 = 1 << 26;

pub(super) struct Load {
    period: Range<Timestamp>,
    pub(super) due: PerSecond,
    /// The load if every schedule had the widest jitter. Jitter never delays a run past the next one.
    pub(super) flattest: PerSecond,
    /// Whether each schedule stands for several. Their jitter differs, so a run is then spread over its whole window.
    is_partial: bool,
}

impl Load {
    pub(super) fn new(start: Timestamp, minutes: u64, is_partial: bool) -> Self {
        Self {
            period: start..start.plus(Millis::minutes(minutes)),
            due: PerSecond::new(start, minutes),
            flattest: PerSecond::new(start, minutes),
            is_partial,
        }
    }

    /// Adds a schedule's occurrences from `first` on, and returns their number. With `is_next_counted`, the next one is
    /// only included in that number.
    pub(super) fn add(
        &mut self,
        rule: &CompiledRule,
        spec: &RuleSpec,
        status: &ScheduleStatus,
        first: Timestamp,
        is_next_counted: bool,
    ) -> u64 {
        let period = self.period.clone();
        let mut added = 0;
        let mut add = |nominal: Timestamp, gap: Millis| {
            let stored = status.next.filter(|next| next.nominal_at == nominal);
            let window = spec.jitter.min(gap);
            let due = match stored {
                Some(next) => next.due_at,
                None if window == Millis::ZERO => nominal,
                None => rule.due_within(nominal, gap),
            };
            added += u64::from(period.contains(&due));
            let widest = match gap {
                Millis::ZERO => WINDOW_MAX,
                _ => gap.min(WINDOW_MAX),
            };
            self.flattest.spread(nominal, widest);
            match stored {
                Some(_) if is_next_counted => {}
                _ if self.is_partial && window > Millis::ZERO => self.due.spread(nominal, window),
                _ => self.due.spread(due, Millis(1)),
            }
        };
        if rule.after_end().is_none() {
            // Include the last occurrence before the period, because jitter may delay it into the period.
            let from = rule
                .prev(period.start)
                .map_or(period.start, |fire| fire.nominal)
                .max(first);
            let left = spec.max_occurrences.map_or(u64::MAX, |max| {
                max.saturating_sub(status.created_count + rule.count(first, from, max).n)
            });
            visit_times(rule, from..period.end, left, add);
        } else if let Some(next) = status.next.filter(|next| next.nominal_at >= first) {
            add(next.nominal_at, Millis::ZERO);
        }
        added
    }
}

pub(super) struct PerSecond {
    start: Timestamp,
    /// Each second's load minus that of the second before, in wrapping arithmetic.
    differences: Vec<u64>,
}

impl PerSecond {
    fn new(start: Timestamp, minutes: u64) -> Self {
        Self {
            start,
            differences: vec![0; width::to_usize(minutes * 60)],
        }
    }

    /// Divides one run evenly among the seconds of a window.
    fn spread(&mut self, from: Timestamp, window: Millis) {
        let seconds = window.0.div_ceil(1_000);
        let share = UNIT / seconds;
        for (at, change) in [
            (from, share),
            (from.plus(Millis::secs(seconds)), share.wrapping_neg()),
        ] {
            let second = width::to_usize(at.since(self.start).0 / 1_000);
            if let Some(difference) = self.differences.get_mut(second) {
                *difference = difference.wrapping_add(change);
            }
        }
    }

    /// Adds to `seconds` the load of `population` schedules, of which `examined` were added here.
    pub(super) fn add_scaled_to(&self, seconds: &mut [u64], population: u64, examined: u64) {
        let mut load = 0_u64;
        for (sum, difference) in seconds.iter_mut().zip(&self.differences) {
            load = load.wrapping_add(*difference);
            let scaled = u128::from(load) * u128::from(population) / u128::from(examined.max(1));
            *sum += u64::try_from(scaled).unwrap_or_default();
        }
    }
}

/// Visits up to `left` scheduled times in `period`, each with the gap to the next.
///
/// Evaluating a rule for every second of a day is slow. So a minute reuses the previous minute's gaps, if it has as many
/// times and starts at the same second.
fn visit_times(
    rule: &CompiledRule,
    period: Range<Timestamp>,
    mut left: u64,
    mut visit: impl FnMut(Timestamp, Millis),
) {
    let after = |at: &Timestamp| rule.next(*at).map(|fire| fire.nominal);
    let (mut pattern, mut offsets) = (None, Vec::new());
    let mut next = after(&period.start.minus(Millis(1)));
    while let Some(mut at) = next.filter(|at| *at < period.end && left > 0) {
        let minute = minute_of(at);
        let count = rule.count(at, minute.plus(MINUTE), left).n.max(1);
        if pattern != Some((at.since(minute), count)) {
            pattern = Some((at.since(minute), count));
            let times = successors(Some(at), after).take(width::to_usize(count));
            offsets = times.map(|time| time.since(minute)).collect();
        }
        for following in offsets.iter().skip(1).map(|offset| minute.plus(*offset)) {
            visit(at, following.since(at));
            at = following;
        }
        next = after(&at);
        visit(at, next.map_or(Millis(u64::MAX), |next| next.since(at)));
        left -= count;
    }
}
