//! Builds the skip records for occurrences that do not run.

use crate::CompiledRule;
use crate::planner::{COUNT_MAX, RECORDS_MAX};
use punctual_base::time::Timestamp;
use punctual_model::schedule::{SkipReason, SkipRecord};

/// Builds one skip record for the occurrences in `from..end`. `from` must be an occurrence.
pub(super) fn skip_range(
    compiled: &CompiledRule,
    from: Timestamp,
    end: Timestamp,
    reason: SkipReason,
) -> Option<SkipRecord> {
    if from >= end {
        return None;
    }
    let count = compiled.count(from, end, COUNT_MAX);
    let to = compiled.prev(end).map_or(from, |fire| fire.nominal);
    Some(SkipRecord {
        from,
        to: to.max(from),
        count: count.n.max(1),
        at_least: count.at_least,
        reason,
        blocker: None,
        local: None,
        parent: None,
    })
}

/// Builds skip records for the times in `from..to` that fall on excluded dates or that a clock change skipped.
pub(super) fn calendar_skips(
    compiled: &CompiledRule,
    from: Timestamp,
    to: Timestamp,
) -> Vec<SkipRecord> {
    let excluded = |e: crate::ExcludedOccurrences| SkipRecord {
        from: e.from,
        to: e.to,
        count: e.count,
        at_least: e.at_least,
        reason: SkipReason::Calendar,
        blocker: None,
        local: None,
        parent: None,
    };
    let lost = |lost: crate::DstGapTimes| SkipRecord {
        from: lost.at,
        to: lost.at,
        count: lost.count,
        at_least: false,
        reason: SkipReason::DstGap,
        blocker: None,
        local: Some(local_span(&lost.local, &lost.local_last)),
        parent: None,
    };
    let days = compiled.excluded_between(from, to).into_iter();
    let times = compiled.lost_between(from, to).into_iter();
    let mut records = merge_excess(days.map(excluded).collect());
    records.extend(merge_excess(times.map(lost).collect()));
    records
}

/// Formats skipped local times for a skip record: a single time, or `first/last`.
fn local_span(first: &str, last: &str) -> String {
    if first == last {
        return first.to_owned();
    }
    format!("{first}/{last}")
}

/// Splits a skip record's `local` text into the first and last skipped local time.
#[must_use]
pub fn local_ends(local: &str) -> (&str, &str) {
    local.split_once('/').unwrap_or((local, local))
}

/// Merges all records beyond [`RECORDS_MAX`] into the last one, so that a long outage cannot produce more records.
fn merge_excess(mut records: Vec<SkipRecord>) -> Vec<SkipRecord> {
    let rest = records.split_off(records.len().min(RECORDS_MAX));
    if let Some(last) = records.last_mut() {
        for record in rest {
            last.to = last.to.max(record.to);
            last.count = last.count.saturating_add(record.count);
            last.at_least |= record.at_least;
            if let (Some(from), Some(to)) = (&last.local, &record.local) {
                last.local = Some(local_span(local_ends(from).0, local_ends(to).1));
            }
        }
    }
    records
}
