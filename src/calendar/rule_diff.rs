//! Finds where a rule's occurrences change under different calendars or time zone data, for the API's dry runs.
//!
//! Invariant: the cost depends on the number of days examined, not on the number of occurrences in them.

use super::compiled_rule::{CompiledRule, wall_at};
use super::local_time::{DAY, day_of};
use super::roll::ROLL_DISTANCE_MAX;
use punctual_base::time::{Millis, Timestamp};

/// Maximum number of occurrences to compare when searching for the start of a known difference.
const STEPS_MAX: usize = 1_000;

impl CompiledRule {
    /// The first scheduled times after `after` at which the two rules differ, as `[self, other]`. Only differences
    /// caused by a day up to `until` are found. An inner `None` means that the rule has no further occurrence.
    #[must_use]
    pub fn first_difference(
        &self,
        other: &Self,
        after: Timestamp,
        until: Timestamp,
    ) -> Option<[Option<Timestamp>; 2]> {
        if self == other || self.after_end().is_some() {
            return None;
        }
        let walk = |from: Timestamp, steps| {
            let mut at = from.max(after);
            for _ in 0..steps {
                let [own, theirs] =
                    [self, other].map(|rule| rule.next(at).map(|fire| fire.nominal));
                if own != theirs {
                    return Some([own, theirs]);
                }
                at = own?;
            }
            None
        };
        let is_shifted =
            |day: i64| self.zone.offset_at(day * DAY) != other.zone.offset_at(day * DAY);
        let differs = |day: &i64| {
            self.excluded.has(*day) != other.excluded.has(*day)
                || is_shifted(*day)
                || is_shifted(day + 1)
        };
        let [first, last] = [after, until].map(|at| day_of(wall_at(&self.zone, at.millis()).0));
        (first..=last).filter(differs).find_map(|day| {
            let from = self.midnight(day).min(other.midnight(day)).minus(Millis(1));
            let found = walk(from, 2)?;
            let back = if self.rolls() {
                ROLL_DISTANCE_MAX
            } else {
                Millis::days(1)
            };
            walk(from.minus(back), STEPS_MAX).or(Some(found))
        })
    }
}
