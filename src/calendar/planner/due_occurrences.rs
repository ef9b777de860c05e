//! Applies the misfire policy to a schedule's due occurrences, choosing which run and which are recorded as skipped.

use crate::CompiledRule;
use crate::planner::skip_records::{calendar_skips, skip_range};
use crate::planner::{CREATES_MAX, FIRE_ALL_WINDOW, FiringDecision, plan_after, planned};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::command::schedules::Step;
use punctual_model::execution::Cause;
use punctual_model::policy::{Misfire, MisfirePolicy};
use punctual_model::schedule::{CatchingUp, Planned, SkipReason, SkipRecord};

/// A schedule's occurrences that are due but have not been run or skipped yet.
pub(super) struct DueOccurrences<'a> {
    pub(super) compiled: &'a CompiledRule,
    pub(super) cursor: Timestamp,
    pub(super) oldest: Planned,
    pub(super) now: Timestamp,
}

impl DueOccurrences<'_> {
    /// Runs or skips the due occurrences. If the oldest is late, the policy for missed runs applies. `gap` is an
    /// unfinished catch-up of missed runs, and the second result is what remains to catch up.
    pub(super) fn fire(
        &self,
        misfire: &MisfirePolicy,
        held: bool,
        gap: Option<CatchingUp>,
    ) -> (FiringDecision, Option<CatchingUp>) {
        if held {
            return (self.decide(&[], SkipReason::Paused, Cause::Due), None);
        }
        if let Some(gap) = gap {
            let mut rest = self.oldest_first(CREATES_MAX);
            rest.retain(|planned| planned.nominal_at <= gap.upto);
            return self.pace_catch_up(misfire, rest, gap);
        }
        if self.now.since(self.oldest.due_at) <= misfire.threshold {
            let due = self.oldest_first(CREATES_MAX);
            return (self.decide_upto(&due, Cause::Due), None);
        }
        let window = misfire.catch_up_window;
        let kept = match misfire.policy {
            Misfire::Skip => {
                let on_time = self.within(misfire.threshold);
                return (self.decide(&on_time, SkipReason::Misfire, Cause::Due), None);
            }
            Misfire::FireLatest => self.newest(1, window),
            Misfire::FireAll => {
                let max = width::to_usize(misfire.catch_up_max.into());
                let kept = self.newest(max, Some(window.unwrap_or(FIRE_ALL_WINDOW)));
                let gap = CatchingUp {
                    upto: self.last().nominal_at,
                    due_at: self.now,
                };
                return self.pace_catch_up(misfire, kept, gap);
            }
        };
        let decision = self.decide(&kept, SkipReason::Misfire, Cause::CatchUp);
        (decision, None)
    }

    /// Creates executions for the first occurrences in `kept`, with due times spaced by the catch-up rate. Earlier
    /// occurrences are skipped.
    fn pace_catch_up(
        &self,
        misfire: &MisfirePolicy,
        mut kept: Vec<Planned>,
        gap: CatchingUp,
    ) -> (FiringDecision, Option<CatchingUp>) {
        let every = misfire.catch_up_rate_per.0 / u64::from(misfire.catch_up_rate.max(1));
        let mut due_at = gap.due_at.max(self.now);
        kept.truncate(CREATES_MAX);
        for planned in &mut kept {
            planned.due_at = due_at;
            due_at = due_at.plus(Millis(every));
        }
        let decision = self.decide(&kept, SkipReason::Misfire, Cause::CatchUp);
        let is_left = decision.plan.cursor < gap.upto;
        let left = CatchingUp { due_at, ..gap };
        (decision, is_left.then_some(left))
    }

    /// The due occurrences from the oldest on, at most `max`.
    fn oldest_first(&self, max: usize) -> Vec<Planned> {
        let mut due = vec![self.oldest];
        let mut last = self.oldest.nominal_at;
        while due.len() < max {
            let Some(fire) = self.compiled.next(last) else {
                break;
            };
            let next = planned(self.compiled, fire.nominal);
            if next.due_at > self.now {
                break;
            }
            last = next.nominal_at;
            due.push(next);
        }
        due
    }

    /// The earliest due occurrences that are at most `threshold` late. Call this only if the oldest occurrence is later
    /// than that.
    fn within(&self, threshold: Millis) -> Vec<Planned> {
        let edge = self.now.minus(threshold);
        // Jitter never delays a run past the next scheduled time, so at most one run scheduled before `edge` is due
        // after it.
        let around = [
            self.compiled.prev(edge),
            self.compiled.next(edge.minus(Millis(1))),
        ];
        let around = around.into_iter().flatten();
        let first = around
            .map(|fire| planned(self.compiled, fire.nominal))
            .find(|it| {
                it.nominal_at > self.oldest.nominal_at && (edge..=self.now).contains(&it.due_at)
            });
        first.map_or_else(Vec::new, |oldest| {
            DueOccurrences { oldest, ..*self }.oldest_first(CREATES_MAX)
        })
    }

    /// The newest due occurrence; the oldest one when there is no other.
    fn last(&self) -> Planned {
        let mut before = self.now.plus(Millis(1));
        // Jitter never delays a run past the next scheduled time, so at most one run scheduled up to now is not due
        // yet.
        for _ in 0..2 {
            let Some(fire) = self.compiled.prev(before) else {
                break;
            };
            if fire.nominal <= self.oldest.nominal_at {
                break;
            }
            let last = planned(self.compiled, fire.nominal);
            if last.due_at <= self.now {
                return last;
            }
            before = fire.nominal;
        }
        self.oldest
    }

    /// The newest `max` due occurrences that are not older than `window`, oldest first.
    pub(super) fn newest(&self, max: usize, window: Option<Millis>) -> Vec<Planned> {
        let in_window = |p: &Planned| window.is_none_or(|w| self.now.since(p.due_at) <= w);
        let mut kept = Vec::new();
        let mut candidate = Some(self.last());
        while let Some(found) = candidate.filter(in_window) {
            if kept.len() >= max {
                break;
            }
            kept.push(found);
            candidate = self
                .compiled
                .prev(found.nominal_at)
                .map(|fire| planned(self.compiled, fire.nominal))
                .filter(|earlier| earlier.nominal_at >= self.oldest.nominal_at);
        }
        kept.reverse();
        kept
    }

    /// Creates executions for `kept` and skips all earlier due occurrences. If `kept` is empty, all are skipped.
    pub(super) fn decide(
        &self,
        kept: &[Planned],
        reason: SkipReason,
        cause: Cause,
    ) -> FiringDecision {
        let last = kept.last().copied().unwrap_or_else(|| self.last());
        let run = match kept.first() {
            Some(first) if first.nominal_at <= self.oldest.nominal_at => None,
            Some(first) => self.skip_until(first.nominal_at, reason),
            None => self.skip_until(last.nominal_at.plus(Millis(1)), reason),
        };
        let skips = run.into_iter().collect();
        self.assemble(skips, kept, last.nominal_at, cause)
    }

    /// Creates executions for `due`, which are the oldest due occurrences.
    fn decide_upto(&self, due: &[Planned], cause: Cause) -> FiringDecision {
        let last = due.last().copied().unwrap_or(self.oldest);
        self.assemble(Vec::new(), due, last.nominal_at, cause)
    }

    /// Builds one skip record from the oldest occurrence up to, but excluding, `end`.
    fn skip_until(&self, end: Timestamp, reason: SkipReason) -> Option<SkipRecord> {
        skip_range(self.compiled, self.oldest.nominal_at, end, reason)
    }

    fn assemble(
        &self,
        mut skips: Vec<SkipRecord>,
        creates: &[Planned],
        cursor: Timestamp,
        cause: Cause,
    ) -> FiringDecision {
        let (from, to) = (self.cursor.plus(Millis(1)), cursor.plus(Millis(1)));
        skips.extend(calendar_skips(self.compiled, from, to));
        let mut steps: Vec<(Timestamp, Step)> = skips
            .into_iter()
            .map(|skip| (skip.from, Step::Skip(skip)))
            .collect();
        steps.extend(creates.iter().map(|planned| {
            let planned = *planned;
            (planned.nominal_at, Step::Create { planned, cause })
        }));
        // The sort is stable, so a skip record stays before a run with the same time.
        steps.sort_by_key(|(at, _)| *at);
        FiringDecision {
            steps: steps.into_iter().map(|(_, step)| step).collect(),
            plan: plan_after(self.compiled, cursor),
        }
    }
}
