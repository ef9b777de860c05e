//! Moves ("rolls") the occurrences of an excluded date to the next or previous included day.
//!
//! Invariants:
//! 1. An occurrence never rolls onto or past another day that the rule matches. So rolling preserves order, and no day
//!    gets the occurrences of two days.
//! 2. An occurrence that cannot roll is skipped, and `query` lists it as excluded.

use std::iter::successors;

use super::clock_changes::FireReason;
use super::compiled_rule::CompiledRule;
use super::error::{Code, RuleError};
use super::excluded_days::NONE;
use super::local_time::{DAY, day_of};
use super::query::{FireTime, seconds};
use punctual_base::limits::{ROLL_DAYS, ROLL_TIMES};
use punctual_base::rule::Roll;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;

/// Maximum time by which an occurrence can move to avoid an excluded date.
pub(super) const ROLL_DISTANCE_MAX: Millis = Millis::days(ROLL_DAYS.max + 2);

impl CompiledRule {
    pub(super) fn rolls(&self) -> bool {
        self.roll.is_some() && !self.excluded.is_empty()
    }

    pub(super) fn check_it_rolls(&self) -> Result<(), RuleError> {
        if self.roll.is_none() {
            return Ok(());
        }
        // Check two days, because the rule may start partway through the first.
        let is_dense = || {
            self.days_after(Timestamp::MIN)
                .take(2)
                .any(|day| self.matches_on(day).is_empty())
        };
        if self.after_end().is_none() && !is_dense() {
            return Ok(());
        }
        let why = format!(
            "works only with a rule that has fixed times of day, at most {} a day: remove the field `roll`",
            ROLL_TIMES.max
        );
        Err(RuleError::new("/roll", Code::CannotRoll, why))
    }

    /// Among the occurrences moved off excluded dates, the first that is later than `after` and earlier than `regular`.
    pub(super) fn next_rolled(
        &self,
        after: Timestamp,
        regular: Option<FireTime>,
    ) -> Option<FireTime> {
        if !self.rolls() {
            return None;
        }
        self.days_to_roll_after(after.minus(ROLL_DISTANCE_MAX))
            .take_while(|day| regular.is_none_or(|fire| *day < day_of(fire.wall.0)))
            .flat_map(|day| self.rolled_from(day))
            .find(|fire| fire.nominal > after)
    }

    /// Among the occurrences moved off excluded dates, the last that is earlier than `before` and later than `regular`.
    pub(super) fn prev_rolled(
        &self,
        before: Timestamp,
        regular: Option<FireTime>,
    ) -> Option<FireTime> {
        if !self.rolls() {
            return None;
        }
        let last = |before| self.prev_in(before, &NONE).map(|fire| day_of(fire.wall.0));
        successors(last(before.plus(ROLL_DISTANCE_MAX)), |day| {
            let day = self.last_day_to_roll(day - 1);
            Some(last(self.midnight(day + 1))?.min(day))
        })
        .take_while(|day| regular.is_none_or(|fire| *day > day_of(fire.wall.0)))
        .flat_map(|day| self.rolled_from(day).into_iter().rev())
        .find(|fire| fire.nominal < before)
    }

    pub(super) fn count_rolled(&self, from: Timestamp, to: Timestamp) -> u64 {
        if !self.rolls() {
            return 0;
        }
        let days = self
            .days_to_roll_after(from.minus(ROLL_DISTANCE_MAX))
            .take_while(|day| self.midnight(*day) < to.plus(ROLL_DISTANCE_MAX));
        let rolled = days.flat_map(|day| self.rolled_from(day));
        width::to_u64(
            rolled
                .filter(|fire| (from..to).contains(&fire.nominal))
                .count(),
        )
    }

    /// Whether an occurrence on an excluded date runs on another day.
    pub(super) fn is_rolled(&self, fire: &FireTime) -> bool {
        self.rolls()
            && self
                .rolled_from(day_of(fire.wall.0))
                .iter()
                .any(|to| to.wall == fire.wall)
    }

    pub(super) fn midnight(&self, day: i64) -> Timestamp {
        seconds(self.zone.resolve(day * DAY).instant())
    }

    /// The rule's matching times from `day` onwards, including those on excluded dates.
    fn matches_from(&self, day: i64) -> impl Iterator<Item = FireTime> {
        let mut at = self.midnight(day).minus(Millis(1));
        let next = move || self.next_in(at, &NONE).inspect(|fire| at = fire.nominal);
        std::iter::from_fn(next).filter(move |fire| day_of(fire.wall.0) >= day)
    }

    /// The rule's matching times on `day`; empty if there are too many to move to another day.
    fn matches_on(&self, day: i64) -> Vec<FireTime> {
        let mut all = self
            .matches_from(day)
            .take_while(|fire| day_of(fire.wall.0) == day);
        let some = all.by_ref().take(ROLL_TIMES.longest()).collect();
        if all.next().is_some() {
            Vec::new()
        } else {
            some
        }
    }

    fn first_day_from(&self, day: i64) -> Option<i64> {
        self.matches_from(day)
            .next()
            .map(|fire| day_of(fire.wall.0))
    }

    fn days_after(&self, after: Timestamp) -> impl Iterator<Item = i64> {
        let first = self.next_in(after, &NONE).map(|fire| day_of(fire.wall.0));
        successors(first, |day| self.first_day_from(day + 1))
    }

    /// Like [`Self::days_after`], but skips days with no allowed day nearby to which their runs could move. This saves
    /// time, because a calendar may exclude centuries.
    fn days_to_roll_after(&self, after: Timestamp) -> impl Iterator<Item = i64> {
        let first = self.next_in(after, &NONE).map(|fire| day_of(fire.wall.0));
        let (back, ahead) = self.roll_range();
        successors(first, move |day| {
            // The search terminates, because no day after the last supported year is excluded.
            let included = (day + 1 - back..i64::MAX).find(|day| !self.excluded.has(*day))?;
            self.first_day_from((included - ahead).max(day + 1))
        })
    }

    /// The last day, up to `day`, that is close enough to an allowed day for its runs to move there.
    fn last_day_to_roll(&self, day: i64) -> i64 {
        let (back, ahead) = self.roll_range();
        let included = (0..=day + ahead).rev().find(|day| !self.excluded.has(*day));
        (included.unwrap_or(-1) + back).min(day)
    }

    /// How many days an occurrence may move back, and how many ahead.
    fn roll_range(&self) -> (i64, i64) {
        let days = ROLL_DAYS.max.cast_signed();
        if self.roll == Some(Roll::Next) {
            (0, days)
        } else {
            (days, 0)
        }
    }

    /// The day to which an excluded day's occurrences move.
    fn target(&self, day: i64) -> Option<i64> {
        let step = if self.roll == Some(Roll::Next) { 1 } else { -1 };
        let mut near = (0..=ROLL_DAYS.max.cast_signed()).map(|n| day + n * step);
        let target = near
            .find(|day| !self.excluded.has(*day))
            .filter(|target| *target != day)?;
        let (low, high) = (target.min(day + step), target.max(day + step));
        self.first_day_from(low)
            .is_none_or(|other| other > high)
            .then_some(target)
    }

    /// The occurrences that move from the excluded date `day` to another day, in order.
    fn rolled_from(&self, day: i64) -> Vec<FireTime> {
        let Some(target) = self.target(day) else {
            return Vec::new();
        };
        let mut fires = self.matches_on(day);
        for fire in &mut fires {
            let fraction = Millis(fire.nominal.millis().rem_euclid(1_000).unsigned_abs());
            let at = self
                .zone
                .resolve(fire.wall.0 + (target - day) * DAY)
                .instant();
            (fire.nominal, fire.reason) = (seconds(at).plus(fraction), FireReason::Rolled);
        }
        fires.retain(|fire| (self.from..=self.until).contains(&fire.nominal.millis()));
        fires.sort_by_key(|fire| fire.nominal);
        fires.dedup_by_key(|fire| fire.nominal);
        fires
    }
}
