//! Maps a rule's local times to instants in a time zone, and implements all behaviour at clock changes. Instants and
//! local times are whole seconds.
//!
//! Invariants:
//! 1. A rule fires at most once per instant, and `next` and `prev` find the same occurrences.
//! 2. A wildcard rule fires at each real second whose local time matches. So it fires in both passes of a repeated
//!    hour, and skipped times are not caught up.
//! 3. Any other rule handles each local time once, by default when the clock first reaches it. A time that the clock
//!    skips (by at most three hours) follows the gap policy.
//! 4. Every call examines each offset span of the zone at most once.

use serde::{Deserialize, Serialize};

use super::local_time::DAY;
use super::local_time_set::LocalTimeSet;
use super::zone::{OffsetSpan, Zone};
use crate::excluded_days::DayExclusions;
use punctual_base::rule::{DstGap, DstOverlap};

/// Largest forward clock change, in seconds, whose skipped times are caught up. Larger jumps, such as a skipped day,
/// are not.
const CAUGHT_UP_MAX: i64 = 3 * 3_600;
/// Maximum difference between any two UTC offsets of a zone, in seconds.
const OFFSETS_APART_MAX: i64 = 2 * DAY;

/// How a clock change or an excluded date affected an occurrence's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FireReason {
    /// The time matches the rule, without any adjustment.
    Regular,
    /// The rule's local time does not exist that day, so the job runs at the end of the gap.
    GapEnd,
    /// The rule's local time does not exist that day, so the run moved by the length of the gap.
    Shifted,
    /// The rule's local time occurs twice, and this is the first.
    FirstPass,
    /// The rule's local time occurs twice, and this is the second.
    SecondPass,
    /// The rule's date is excluded, so the run moved to an included day.
    Rolled,
}

impl FireReason {
    /// The reason's name in API responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Regular => "regular",
            Self::GapEnd => "gap_end",
            Self::Shifted => "shifted",
            Self::FirstPass => "first_pass",
            Self::SecondPass => "second_pass",
            Self::Rolled => "rolled",
        }
    }
}

/// One occurrence, with its times in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RawOccurrence {
    pub(crate) at: i64,
    /// The local time that matched the rule. If a clock change skipped that time, it differs from the local time at
    /// `at`.
    pub(crate) label: i64,
    pub(crate) reason: FireReason,
}

/// The matching local times that one forward clock change skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RawDstGapTimes {
    /// The instant of the clock change.
    pub(crate) at: i64,
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) count: u64,
}

/// How a rule behaves at clock changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DstPolicy {
    pub(crate) wildcard: bool,
    pub(crate) gap: DstGap,
    pub(crate) overlap: DstOverlap,
}

/// A borrowed view of a rule with its time zone, used to search for occurrences.
#[derive(Clone, Copy)]
pub(crate) struct ZonedRule<'a> {
    pub(crate) labels: LocalTimeSet<'a>,
    pub(crate) zone: &'a Zone,
    pub(crate) policy: DstPolicy,
    /// Days on which nothing fires.
    pub(crate) excluded: &'a DayExclusions,
}

impl ZonedRule<'_> {
    /// The first occurrence at or after `from`.
    pub(crate) fn next(&self, from: i64) -> Option<RawOccurrence> {
        let spans = self.zone.spans();
        let mut i = self.zone.index_at(from);
        loop {
            let span = spans.get(i)?;
            let (found, label) = self.first_in(span, from);
            if found.is_some() {
                return found;
            }
            i += 1;
            // After two days at one UTC offset without a match, no clock change can lead to a match before the next
            // matching local time (`label`), so skip ahead to it.
            if span.end - from.max(span.start) > OFFSETS_APART_MAX {
                i = i.max(self.zone.index_at(label? - OFFSETS_APART_MAX));
            }
        }
    }

    /// The last occurrence before `before`.
    pub(crate) fn prev(&self, before: i64) -> Option<RawOccurrence> {
        let spans = self.zone.spans();
        let mut i = self.zone.index_at(before.saturating_sub(1));
        loop {
            let span = spans.get(i)?;
            let (found, label) = self.last_in(span, before);
            if found.is_some() {
                return found;
            }
            i = i.checked_sub(1)?;
            if before.min(span.end) - span.start > OFFSETS_APART_MAX {
                i = i.min(self.zone.index_at(label? + OFFSETS_APART_MAX));
            }
        }
    }

    /// The number of occurrences in `from..to`.
    pub(crate) fn count(&self, from: i64, to: i64) -> u64 {
        if from >= to {
            return 0;
        }
        let first = self.zone.index_at(from);
        let spans = self.zone.spans().iter().skip(first);
        spans
            .take_while(|s| s.start < to)
            .map(|s| self.count_in(s, from, to))
            .sum()
    }

    /// The local times that clock changes in `from..to` skipped and that get no substitute run. Returns one entry per
    /// change, up to `max`.
    pub(crate) fn lost(&self, from: i64, to: i64, max: usize) -> Vec<RawDstGapTimes> {
        // A wildcard rule that matches every hour keeps its interval in elapsed time, so it loses no runs.
        if from >= to || self.policy.wildcard && self.labels.has_every_hour() {
            return Vec::new();
        }
        let first = self.zone.index_at(from);
        let spans = self.zone.spans().iter().skip(first);
        spans
            .take_while(|s| s.start < to)
            .filter(|s| s.start >= from)
            .filter_map(|s| self.lost_at(s))
            .take(max)
            .collect()
    }

    /// The first occurrence at or after `from` in `span`, a period with one UTC offset. Also returns the next matching
    /// local time, which may lie beyond `span`.
    fn first_in(&self, span: &OffsetSpan, from: i64) -> (Option<RawOccurrence>, Option<i64>) {
        let (low, high) = self.window(span);
        let from = from.max(span.start);
        let label = self.labels.next(low.max(from + span.offset), self.excluded);
        let regular = label.filter(|l| *l < high).map(|l| regular(span, l));
        let made_up = self.next_substitute(span, from);
        (earlier(regular, made_up), label)
    }

    fn last_in(&self, span: &OffsetSpan, before: i64) -> (Option<RawOccurrence>, Option<i64>) {
        let (low, high) = self.window(span);
        let before = before.min(span.end);
        let label = self
            .labels
            .prev(high.min(before + span.offset) - 1, self.excluded);
        let regular = label.filter(|l| *l >= low).map(|l| regular(span, l));
        let made_up = self.prev_substitute(span, before);
        let found = match (regular, made_up) {
            (Some(a), Some(b)) => Some(if b.at > a.at { b } else { a }),
            (a, b) => a.or(b),
        };
        (found, label)
    }

    /// The range of local times that may fire in `span`, a period with one UTC offset. `dst_overlap` decides whether it
    /// includes times that a clock change repeats.
    fn window(&self, span: &OffsetSpan) -> (i64, i64) {
        let (mut low, mut high) = (span.local_start(), span.local_end());
        if !self.policy.wildcard {
            match self.policy.overlap {
                DstOverlap::First => low = low.max(span.seen_until),
                DstOverlap::Second => high = high.min(span.repeats_from),
                DstOverlap::Both => {}
            }
        }
        (low, high)
    }

    /// The range of local times that the clock change at the start of `span` skipped, and that `dst_gap` runs at
    /// another time instead. It may be empty.
    fn substituted_range(&self, span: &OffsetSpan) -> (i64, i64) {
        let (low, high) = (span.seen_until, span.local_start());
        let caught_up =
            !self.policy.wildcard && self.policy.gap != DstGap::Skip && high - low <= CAUGHT_UP_MAX;
        if caught_up { (low, high) } else { (high, high) }
    }

    /// The first substitute run for a skipped local time, at or after `from`.
    fn next_substitute(&self, span: &OffsetSpan, from: i64) -> Option<RawOccurrence> {
        let (low, high) = self.substituted_range(span);
        if low >= high {
            return None;
        }
        if self.policy.gap == DstGap::Shift {
            let low = low.max(from + span.offset_before);
            let label = self.labels.next(low, self.excluded).filter(|l| *l < high)?;
            return Some(shifted(span, label)).filter(|f| f.at < span.end);
        }
        if from > span.start {
            return None;
        }
        let label = self.labels.next(low, self.excluded).filter(|l| *l < high)?;
        Some(gap_end(span, label))
    }

    fn prev_substitute(&self, span: &OffsetSpan, before: i64) -> Option<RawOccurrence> {
        let (low, high) = self.substituted_range(span);
        if low >= high || before <= span.start {
            return None;
        }
        if self.policy.gap == DstGap::Shift {
            let last = high.min(before + span.offset_before) - 1;
            let label = self
                .labels
                .prev(last, self.excluded)
                .filter(|l| *l >= low)?;
            return Some(shifted(span, label));
        }
        let label = self.labels.next(low, self.excluded).filter(|l| *l < high)?;
        Some(gap_end(span, label))
    }

    fn count_in(&self, span: &OffsetSpan, from: i64, to: i64) -> u64 {
        let (low, high) = self.window(span);
        let (from, to) = (from.max(span.start), to.min(span.end));
        let (low, high) = (low.max(from + span.offset), high.min(to + span.offset));
        let mut n = self.labels.count(low, high, self.excluded);
        // Count the runs that replace skipped local times one by one, since they cover at most three hours. Leave out
        // those that coincide with a regular occurrence.
        let mut at = from;
        while let Some(f) = self.next_substitute(span, at).filter(|f| f.at < to) {
            let label = f.at + span.offset;
            if !(low..high).contains(&label) || !self.labels.matches(label, self.excluded) {
                n += 1;
            }
            at = f.at + 1;
        }
        n
    }

    fn lost_at(&self, span: &OffsetSpan) -> Option<RawDstGapTimes> {
        let (mut low, high) = (span.seen_until, span.local_start());
        let stands_in = self.next_substitute(span, span.start);
        match stands_in {
            Some(_) if self.policy.gap == DstGap::Shift => return self.lost_by_shift(span),
            // The first skipped time runs at the end of the gap, unless another occurrence is already there.
            Some(f) if !self.labels.matches(high, self.excluded) => low = f.label + 1,
            _ => {}
        }
        let first = self.labels.next(low, self.excluded).filter(|l| *l < high)?;
        let last = self.labels.prev(high - 1, self.excluded)?;
        Some(RawDstGapTimes {
            at: span.start,
            first,
            last,
            count: self.labels.count(first, high, self.excluded),
        })
    }

    /// The times lost under the `shift` policy: those whose shifted time coincides with another occurrence.
    fn lost_by_shift(&self, span: &OffsetSpan) -> Option<RawDstGapTimes> {
        let high = span.local_start();
        let moved = span.offset - span.offset_before;
        let mut lost: Option<RawDstGapTimes> = None;
        let mut label = self.labels.next(span.seen_until, self.excluded);
        while let Some(l) = label.filter(|l| *l < high) {
            if self.labels.matches(l + moved, self.excluded) {
                let so_far = lost.get_or_insert(RawDstGapTimes {
                    at: span.start,
                    first: l,
                    last: l,
                    count: 0,
                });
                so_far.last = l;
                so_far.count += 1;
            }
            label = self.labels.next(l + 1, self.excluded);
        }
        lost
    }
}

fn regular(span: &OffsetSpan, label: i64) -> RawOccurrence {
    let reason = if label < span.seen_until {
        FireReason::SecondPass
    } else if label >= span.repeats_from {
        FireReason::FirstPass
    } else {
        FireReason::Regular
    };
    RawOccurrence {
        at: label - span.offset,
        label,
        reason,
    }
}

const fn gap_end(span: &OffsetSpan, label: i64) -> RawOccurrence {
    RawOccurrence {
        at: span.start,
        label,
        reason: FireReason::GapEnd,
    }
}

const fn shifted(span: &OffsetSpan, label: i64) -> RawOccurrence {
    RawOccurrence {
        at: label - span.offset_before,
        label,
        reason: FireReason::Shifted,
    }
}

/// The earlier of two occurrences. In a tie, the regular one wins.
const fn earlier(
    regular: Option<RawOccurrence>,
    made_up: Option<RawOccurrence>,
) -> Option<RawOccurrence> {
    match (regular, made_up) {
        (Some(a), Some(b)) if b.at < a.at => Some(b),
        (None, b) => b,
        (a, _) => a,
    }
}
