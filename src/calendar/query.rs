//! Implements the queries on a compiled rule: next and previous occurrence, counts, due times, and skipped times. The
//! cost of each query is limited.
//!
//! Invariants:
//! 1. `next` returns a strictly later time and `prev` a strictly earlier one; both skip excluded dates.
//! 2. Ranges are half-open: they include `from` and exclude `to`.
//! 3. No query reads a clock, so equal arguments give equal results.

use super::clock_changes::{DstPolicy, FireReason, RawDstGapTimes, RawOccurrence, ZonedRule};
use super::compiled_rule::{CompiledRule, RuleKind, wall_at};
use super::local_time::{DAY, END_LOCAL_TIME, WallTime, day_of};
use super::local_time_set::LocalTimeSet;
use super::zone::{ResolvedTime, Zone, offset_text};
use crate::excluded_days::{DayExclusions, NONE};
use punctual_base::rule::{DstGap, DstOverlap};
use punctual_base::time::{Millis, Timestamp};

/// Maximum number of occurrences to visit when they must be counted one by one.
const STEPS_MAX: u64 = 1_000_000;
/// Maximum number of entries in a list of times that did not run because of a clock change or an excluded date.
const RECORDS_MAX: usize = 1_000;

/// The clock change policy of RFC 5545: a skipped local time uses the offset before the gap, and a repeated one means
/// its first occurrence.
const RFC_5545: DstPolicy = DstPolicy {
    wildcard: false,
    gap: DstGap::Shift,
    overlap: DstOverlap::First,
};

/// One occurrence of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FireTime {
    /// The scheduled time, which identifies the occurrence within its schedule.
    pub nominal: Timestamp,
    /// The local time that the rule names. It differs from the local time of `nominal` if a clock change or an excluded
    /// date moved the run.
    pub wall: WallTime,
    /// Whether a clock change or an excluded date affected the time.
    pub reason: FireReason,
}

/// How many occurrences a range has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OccurrenceCount {
    /// The number of occurrences, limited to the requested cap.
    pub n: u64,
    /// Whether the range has more than `n` occurrences.
    pub at_least: bool,
}

/// The matching local times that one clock change skipped, and that get no substitute run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DstGapTimes {
    /// The instant of the clock change.
    pub at: Timestamp,
    /// The first of the rule's local times that the clock change skipped, such as `2026-03-08T02:30:00`.
    pub local: String,
    /// The last of the rule's local times that the clock change skipped; equal to `local` if there is only one.
    pub local_last: String,
    pub count: u64,
    pub zone: String,
}

/// The occurrences that were dropped on one excluded date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExcludedOccurrences {
    /// The first scheduled time dropped on this date.
    pub from: Timestamp,
    /// The last scheduled time dropped on this date.
    pub to: Timestamp,
    pub count: u64,
    /// Whether counting stopped early, so that there are more than `count`.
    pub at_least: bool,
    /// The excluded local date, as `2026-12-24`.
    pub date: String,
}

impl CompiledRule {
    /// The first occurrence strictly later than `after`.
    ///
    /// For `after_end` this is the occurrence that follows an execution which ended at `after`.
    #[must_use]
    pub fn next(&self, after: Timestamp) -> Option<FireTime> {
        let regular = self.next_in(after, &self.excluded);
        self.next_rolled(after, regular).or(regular)
    }

    /// The last occurrence strictly earlier than `before`; none for `after_end`.
    #[must_use]
    pub fn prev(&self, before: Timestamp) -> Option<FireTime> {
        let regular = self.prev_in(before, &self.excluded);
        self.prev_rolled(before, regular).or(regular)
    }

    pub(super) fn prev_in(&self, before: Timestamp, excluded: &DayExclusions) -> Option<FireTime> {
        let before = before.millis().min(self.until.saturating_add(1));
        let fire = match &self.kind {
            RuleKind::At(at) => self
                .plain(*at)
                .filter(|_| *at < before && !excludes(&self.zone, excluded, *at))?,
            RuleKind::Cron(_) | RuleKind::Rrule(_) => {
                fire(self.fires(excluded)?.prev(ceil_seconds(before))?)
            }
            RuleKind::Every(_) | RuleKind::Repeat(_) => {
                let mut bound = before;
                loop {
                    let found = self.grid_prev(bound)?;
                    let at = found.nominal.millis();
                    if !excludes(&self.zone, excluded, at) {
                        break found;
                    }
                    bound = self.stretch(at).0.min(at);
                }
            }
            RuleKind::AfterEnd(_) | RuleKind::After(_) => return None,
        };
        (fire.nominal.millis() >= self.from).then_some(fire)
    }

    /// Like [`CompiledRule::next`], but also returns occurrences on excluded dates, flagged with `true`, for the
    /// occurrence history.
    #[must_use]
    pub fn next_with_excluded(&self, after: Timestamp) -> Option<(FireTime, bool)> {
        let fire = self.next_in(after, &NONE)?;
        Some((fire, self.excluded.has(day_of(fire.wall.0))))
    }

    /// Counts the occurrences in `from..to`, up to `cap`. The count is exact, except that RFC 5545 recurrences and ISO
    /// 8601 repeats in days or months are counted only up to a million. Always zero for `after_end`.
    #[must_use]
    pub fn count(&self, from: Timestamp, to: Timestamp, cap: u64) -> OccurrenceCount {
        let cap = match self.kind {
            RuleKind::Repeat(_) | RuleKind::Rrule(_) => cap.min(STEPS_MAX),
            _ => cap,
        };
        let n = self.count_in(from, to, cap, &self.excluded) + self.count_rolled(from, to);
        OccurrenceCount {
            n: n.min(cap),
            at_least: n > cap,
        }
    }

    /// The due time of an occurrence: its scheduled time plus jitter.
    ///
    /// The jitter is a stable hash of the schedule's identity and the scheduled time. It is spread evenly over the
    /// jitter window, which ends before the next scheduled time.
    #[must_use]
    pub fn due_at(&self, nominal: Timestamp) -> Timestamp {
        if self.jitter == 0 {
            return nominal;
        }
        let at = nominal.millis();
        let gap_ms = self
            .next(nominal)
            .map_or(i64::MAX, |f| f.nominal.millis() - at);
        self.due_within(nominal, Millis(gap_ms.unsigned_abs()))
    }

    /// Like [`CompiledRule::due_at`], for a caller that knows the `gap` to the next scheduled time.
    #[must_use]
    pub fn due_within(&self, nominal: Timestamp, gap: Millis) -> Timestamp {
        let at = nominal.millis();
        let window = self.jitter.unsigned_abs().min(gap.0).max(1);
        let share = self.seed.for_instant(at) % window;
        Timestamp::from_millis(at.saturating_add_unsigned(share))
    }

    /// The local times that clock changes in `from..to` skipped and that get no substitute run. Returns one entry per
    /// change, up to 1,000. Only cron rules and RFC 5545 recurrences can lose times.
    #[must_use]
    pub fn lost_between(&self, from: Timestamp, to: Timestamp) -> Vec<DstGapTimes> {
        let Some(fires) = self.fires(&self.excluded) else {
            return Vec::new();
        };
        let from = from.millis().max(self.from);
        let to = to.millis().min(self.until.saturating_add(1));
        let lost = fires.lost(ceil_seconds(from), ceil_seconds(to), RECORDS_MAX);
        let entry = |l: RawDstGapTimes| DstGapTimes {
            at: seconds(l.at),
            local: WallTime(l.first).to_string(),
            local_last: WallTime(l.last).to_string(),
            count: l.count,
            zone: self.zone.name().to_owned(),
        };
        lost.into_iter().map(entry).collect()
    }

    /// The occurrences in `from..to` that fall on excluded dates, with one entry per date. It stops after 1,000 entries
    /// or a million steps, and then sets `at_least` in the last entry.
    #[must_use]
    pub fn excluded_between(&self, from: Timestamp, to: Timestamp) -> Vec<ExcludedOccurrences> {
        let mut out: Vec<ExcludedOccurrences> = Vec::new();
        // Fast path: this runs at every firing, and most rules exclude nothing.
        if self.excluded.is_empty() {
            return out;
        }
        let mut on = i64::MIN;
        let mut at = from.minus(Millis(1));
        let mut is_whole = false;
        for _ in 0..STEPS_MAX {
            let next = self.next_with_excluded(at);
            let Some((fire, excluded)) = next.filter(|(fire, _)| fire.nominal < to) else {
                is_whole = true;
                break;
            };
            at = fire.nominal;
            let day = day_of(fire.wall.0);
            let full = out.len() >= RECORDS_MAX;
            match out.last_mut() {
                _ if !excluded => at = at.max(self.before_excluded_day(day, to)),
                _ if self.is_rolled(&fire) => {}
                Some(record) if on == day => {
                    record.to = at;
                    record.count += 1;
                }
                _ if full => break,
                _ => {
                    on = day;
                    out.push(ExcludedOccurrences {
                        from: at,
                        to: at,
                        count: 1,
                        at_least: false,
                        date: WallTime(day * DAY).to_string().chars().take(10).collect(),
                    });
                }
            }
        }
        if let Some(last) = out.last_mut() {
            last.at_least = !is_whole;
        }
        out
    }

    /// An instant safely before the next excluded date after `day`, if one comes before `to`.
    fn before_excluded_day(&self, day: i64, to: Timestamp) -> Timestamp {
        let mut later = self.excluded.around(day * DAY * 1_000, to.millis());
        let Some(next) = later.find(|later| *later > day) else {
            return Timestamp::MAX;
        };
        // Leave a margin, because a clock change can make a date begin up to three hours before its computed midnight.
        seconds(self.zone.resolve(next * DAY).instant() - 3 * 3_600 - 1)
    }

    /// Formats an instant in the rule's time zone, such as `2026-03-29T03:00:00+02:00[Europe/Berlin]`.
    #[must_use]
    pub fn local(&self, at: Timestamp) -> String {
        let ms = at.millis();
        let offset = self.zone.offset_at(ms.div_euclid(1_000));
        let wall = wall_at(&self.zone, ms);
        let fraction = match ms.rem_euclid(1_000) {
            0 => String::new(),
            n => format!(".{n:03}"),
        };
        format!(
            "{wall}{fraction}{}[{}]",
            offset_text(offset),
            self.zone.name()
        )
    }

    pub(super) fn next_in(&self, after: Timestamp, excluded: &DayExclusions) -> Option<FireTime> {
        let from = after.millis().saturating_add(1).max(self.from);
        let found = match &self.kind {
            RuleKind::At(at) => self.plain(*at).filter(|_| *at >= from)?,
            RuleKind::Cron(_) | RuleKind::Rrule(_) => {
                fire(self.fires(excluded)?.next(ceil_seconds(from))?)
            }
            RuleKind::Every(_) | RuleKind::Repeat(_) => self.grid_next(from)?,
            RuleKind::After(_) => return None,
            RuleKind::AfterEnd(delay) => {
                self.plain(after.millis().saturating_add(*delay).max(self.from).max(0))?
            }
        };
        let at = found.nominal.millis();
        if at > self.until {
            return None;
        }
        // Cron and RRULE searches already skip excluded dates; other rules skip them here.
        if matches!(self.kind, RuleKind::Cron(_) | RuleKind::Rrule(_))
            || !excludes(&self.zone, excluded, at)
        {
            return Some(found);
        }
        self.next_past(at, excluded)
    }

    /// The first occurrence after the excluded dates that begin at `at`.
    fn next_past(&self, mut at: i64, excluded: &DayExclusions) -> Option<FireTime> {
        loop {
            let resume = self.stretch(at).1;
            let found = match &self.kind {
                RuleKind::Every(_) | RuleKind::Repeat(_) => self.grid_next(resume)?,
                RuleKind::AfterEnd(_) => self.plain(resume)?,
                RuleKind::After(_) | RuleKind::At(_) | RuleKind::Cron(_) | RuleKind::Rrule(_) => {
                    return None;
                }
            };
            at = found.nominal.millis();
            if at > self.until {
                return None;
            }
            if !excludes(&self.zone, excluded, at) {
                return Some(found);
            }
        }
    }

    pub(super) fn fires<'a>(&'a self, excluded: &'a DayExclusions) -> Option<ZonedRule<'a>> {
        let (labels, policy) = match &self.kind {
            RuleKind::Cron(rule) => (LocalTimeSet::Cron(&rule.matcher), rule.policy),
            RuleKind::Rrule(rule) => (LocalTimeSet::Rrule(rule), RFC_5545),
            _ => return None,
        };
        Some(ZonedRule {
            labels,
            zone: &self.zone,
            policy,
            excluded,
        })
    }

    /// The first occurrence of an interval or repeat at or after `from`.
    fn grid_next(&self, from: i64) -> Option<FireTime> {
        match &self.kind {
            RuleKind::Every(grid) => self.plain(grid.next(from)?),
            RuleKind::Repeat(repeat) => repeat
                .next(from)
                .map(|(at, reading)| self.read(at, reading)),
            _ => None,
        }
    }

    fn grid_prev(&self, before: i64) -> Option<FireTime> {
        match &self.kind {
            RuleKind::Every(grid) => self.plain(grid.prev(before.min(HORIZON_END))?),
            RuleKind::Repeat(repeat) => repeat
                .prev(before)
                .map(|(at, reading)| self.read(at, reading)),
            _ => None,
        }
    }

    /// Builds a regular occurrence at a fixed instant; `None` outside the supported years.
    fn plain(&self, at: i64) -> Option<FireTime> {
        (0..HORIZON_END).contains(&at).then(|| FireTime {
            nominal: Timestamp::from_millis(at),
            wall: wall_at(&self.zone, at),
            reason: FireReason::Regular,
        })
    }

    fn read(&self, at: i64, reading: ResolvedTime) -> FireTime {
        let reason = match reading {
            ResolvedTime::At(_) => FireReason::Regular,
            ResolvedTime::Gap(_) => FireReason::Shifted,
        };
        FireTime {
            nominal: Timestamp::from_millis(at),
            wall: wall_at(&self.zone, at),
            reason,
        }
    }

    /// The continuous period around an instant that has the same local date, as start and end in milliseconds.
    fn stretch(&self, at: i64) -> (i64, i64) {
        let t = at.div_euclid(1_000);
        let day = day_of(self.zone.local_time_at(t));
        let mut stretches = self.zone.stretches_of_day(day);
        let around = stretches.find(|(a, b)| (*a..*b).contains(&t));
        around.map_or((at, at + 1), |(a, b)| (a * 1_000, b * 1_000))
    }

    fn count_in(&self, from: Timestamp, to: Timestamp, cap: u64, excluded: &DayExclusions) -> u64 {
        let low = from.millis().max(self.from);
        let high = to
            .millis()
            .min(self.until.saturating_add(1))
            .min(HORIZON_END);
        match &self.kind {
            _ if low >= high => 0,
            RuleKind::AfterEnd(_) | RuleKind::After(_) => 0,
            RuleKind::Cron(_) => self
                .fires(excluded)
                .map_or(0, |f| f.count(ceil_seconds(low), ceil_seconds(high))),
            RuleKind::Every(grid) => {
                let days = excluded
                    .around(low, high)
                    .flat_map(|d| self.zone.stretches_of_day(d));
                let gone =
                    days.map(|(a, b)| grid.count((a * 1_000).max(low), (b * 1_000).min(high)));
                grid.count(low, high).saturating_sub(gone.sum())
            }
            RuleKind::At(_) | RuleKind::Repeat(_) | RuleKind::Rrule(_) => {
                let mut n = 0;
                let mut at = Timestamp::from_millis(low - 1);
                while n <= cap
                    && let Some(f) = self
                        .next_in(at, excluded)
                        .filter(|f| f.nominal.millis() < high)
                {
                    n += 1;
                    at = f.nominal;
                }
                n
            }
        }
    }
}

/// End of the last supported year in UTC, in milliseconds, exclusive.
const HORIZON_END: i64 = END_LOCAL_TIME * 1_000;

fn excludes(zone: &Zone, excluded: &DayExclusions, at: i64) -> bool {
    !excluded.is_empty() && excluded.has(day_of(wall_at(zone, at).0))
}

fn fire(raw: RawOccurrence) -> FireTime {
    FireTime {
        nominal: seconds(raw.at),
        wall: WallTime(raw.label),
        reason: raw.reason,
    }
}

pub(super) const fn seconds(t: i64) -> Timestamp {
    Timestamp::from_millis(t.saturating_mul(1_000))
}

/// The first whole second at or after an instant in milliseconds.
const fn ceil_seconds(ms: i64) -> i64 {
    let (whole, rest) = (ms.div_euclid(1_000), ms.rem_euclid(1_000));
    if rest == 0 { whole } else { whole + 1 }
}
