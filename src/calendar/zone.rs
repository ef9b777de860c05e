//! Represents a time zone as a table of spans with a constant UTC offset, to convert between instants and local times
//! in tens of nanoseconds. The table is expanded once from TZif data, including its recurring rule, up to the end
//! of 2199.
//!
//! Invariants:
//! 1. Spans are in order, the first begins before 1970, and neighbours have different offsets.
//! 2. `seen_until` never decreases: it is the latest local time that the clock reached before the span.
//! 3. `repeats_from` is the earliest local time that a later span shows.

use super::local_time::{DAY, END_LOCAL_TIME};
use punctual_base::rule::ZoneTable;

/// Maximum number of spans in a zone, to reject malicious data. Real zones have fewer than 500.
const SPANS_MAX: usize = 5_000;
/// Start of the table: a month before 1970, so that lookups at the start of 1970 have a margin.
const TABLE_FROM: i64 = -31 * DAY;
/// End of the table: a month after the last supported local time.
const TABLE_TO: i64 = END_LOCAL_TIME + 31 * DAY;

/// A period with a constant UTC offset. All fields are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetSpan {
    /// The first instant with this UTC offset; `i64::MIN / 4` for the zone's first offset.
    pub(crate) start: i64,
    /// The instant of the next offset change; `i64::MAX / 4` if there is none.
    pub(crate) end: i64,
    /// Local minus UTC.
    pub(crate) offset: i64,
    /// The UTC offset before `start`; equal to `offset` if there is no earlier one.
    pub(crate) offset_before: i64,
    /// The latest local time that the clock reached before `start` (exclusive).
    pub(crate) seen_until: i64,
    /// The earliest local time that the clock shows from `end` on.
    pub(crate) repeats_from: i64,
}

impl OffsetSpan {
    /// The local time at the start of the span.
    pub(crate) const fn local_start(&self) -> i64 {
        self.start.saturating_add(self.offset)
    }

    /// The local time at the end of the span (exclusive).
    pub(crate) const fn local_end(&self) -> i64 {
        self.end.saturating_add(self.offset)
    }
}

/// The result of converting a local time to an instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResolvedTime {
    /// The instant of the local time, or the first instant if the time is repeated.
    At(i64),
    /// A clock change skips the local time. The instant uses the offset before the change.
    Gap(i64),
}

impl ResolvedTime {
    /// The instant to use: a skipped time moves later by the gap, and a repeated time means its first occurrence.
    pub(crate) const fn instant(self) -> i64 {
        match self {
            Self::At(t) | Self::Gap(t) => t,
        }
    }
}

/// Error for invalid time zone data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct InvalidZone(pub(crate) String);

/// An immutable time zone from one release of the time zone database.
#[derive(Debug, PartialEq, Eq)]
pub struct Zone {
    name: String,
    spans: Box<[OffsetSpan]>,
}

impl Zone {
    /// Expands TZif bytes (RFC 8536).
    pub(crate) fn from_tzif(name: &str, bytes: &[u8]) -> Result<Self, InvalidZone> {
        let tz = jiff::tz::TimeZone::tzif(name, bytes).map_err(|e| InvalidZone(e.to_string()))?;
        let (first, changes) = offsets(&tz)?;
        Ok(Self::from_changes(name, first, &changes))
    }

    /// Expands a replicated table created by [`table_of`].
    pub(crate) fn from_table(name: &str, table: &ZoneTable) -> Result<Self, InvalidZone> {
        let mut changes = table.changes.clone();
        if let Some(&(last, _)) = changes.last().filter(|_| !table.tail.is_empty()) {
            changes.extend(
                changes_by(&table.tail)?
                    .into_iter()
                    .filter(|(at, _)| *at > last),
            );
        }
        Ok(Self::from_changes(name, table.first, &changes))
    }

    /// Builds a zone from its initial offset and its (instant, new offset) pairs in time order.
    pub(crate) fn from_changes(name: &str, first: i64, changes: &[(i64, i64)]) -> Self {
        let mut spans = Vec::with_capacity(changes.len() + 1);
        let mut span = OffsetSpan {
            start: i64::MIN / 4,
            end: i64::MAX / 4,
            offset: first,
            offset_before: first,
            seen_until: i64::MIN / 4 + first,
            repeats_from: i64::MAX / 4,
        };
        for &(at, offset) in changes {
            let seen = span.seen_until.max(at.saturating_add(span.offset));
            let before = span.offset;
            span.end = at;
            spans.push(span);
            span = OffsetSpan {
                start: at,
                end: i64::MAX / 4,
                offset,
                offset_before: before,
                seen_until: seen,
                repeats_from: i64::MAX / 4,
            };
        }
        spans.push(span);
        let mut lowest = i64::MAX / 4;
        for span in spans.iter_mut().rev() {
            span.repeats_from = lowest;
            lowest = lowest.min(span.local_start());
        }
        Self {
            name: name.to_owned(),
            spans: spans.into(),
        }
    }

    /// The zone's name, as spelt in the time zone database.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The zone's periods of constant UTC offset, in time order; at least one.
    pub(crate) fn spans(&self) -> &[OffsetSpan] {
        &self.spans
    }

    /// The index of the period of constant UTC offset that contains the instant `t`.
    pub(crate) fn index_at(&self, t: i64) -> usize {
        self.spans
            .partition_point(|s| s.start <= t)
            .saturating_sub(1)
    }

    /// Local minus UTC at an instant, in seconds.
    pub(crate) fn offset_at(&self, t: i64) -> i64 {
        self.spans.get(self.index_at(t)).map_or(0, |s| s.offset)
    }

    /// The local time at an instant.
    pub(crate) fn local_time_at(&self, t: i64) -> i64 {
        t.saturating_add(self.offset_at(t))
    }

    /// Converts a local time to an instant. A repeated time gives its first occurrence, and a skipped time uses the
    /// offset before the gap.
    pub(crate) fn resolve(&self, label: i64) -> ResolvedTime {
        // UTC offsets are less than 26 hours, so only those in force within two days of the local time can apply.
        let from = self.index_at(label.saturating_sub(2 * DAY));
        let to = self.index_at(label.saturating_add(2 * DAY));
        let near = self.spans.get(from..=to).unwrap_or(&[]);
        if let Some(s) = near
            .iter()
            .find(|s| (s.local_start()..s.local_end()).contains(&label))
        {
            return ResolvedTime::At(label - s.offset);
        }
        let lost = |s: &&OffsetSpan| label >= s.start + s.offset_before && label < s.local_start();
        match near.iter().find(lost) {
            Some(s) => ResolvedTime::Gap(label - s.offset_before),
            None => ResolvedTime::At(label - near.first().map_or(0, |s| s.offset)),
        }
    }

    /// The ranges of instants whose local date is `day`, in order.
    pub(crate) fn stretches_of_day(&self, day: i64) -> impl Iterator<Item = (i64, i64)> {
        let (from, to) = (day * DAY, (day + 1) * DAY);
        let low = self.index_at(from - 2 * DAY);
        let high = self.index_at(to + 2 * DAY);
        let near = self.spans.get(low..=high).unwrap_or(&[]).iter();
        near.map(move |s| ((from - s.offset).max(s.start), (to - s.offset).min(s.end)))
            .filter(|(a, b)| a < b)
    }

    /// Whether two zones always have the same offset, as aliases do.
    pub(crate) fn same_time(&self, other: &Self) -> bool {
        self.spans == other.spans
    }
}

/// The zone's initial offset, and all later offset changes.
fn offsets(tz: &jiff::tz::TimeZone) -> Result<(i64, Vec<(i64, i64)>), InvalidZone> {
    let from = jiff::Timestamp::from_second(TABLE_FROM).map_err(|e| InvalidZone(e.to_string()))?;
    let first = i64::from(tz.to_offset(from).seconds());
    let mut changes: Vec<(i64, i64)> = Vec::new();
    for (count, change) in tz.following(from).enumerate() {
        let (at, offset) = (
            change.timestamp().as_second(),
            i64::from(change.offset().seconds()),
        );
        if at >= TABLE_TO {
            break;
        }
        let (since, last) = changes.last().copied().unwrap_or((TABLE_FROM, first));
        if count >= SPANS_MAX || at < since {
            return Err(InvalidZone(format!(
                "the time zone's clock changes are out of order, or there are more than {SPANS_MAX}"
            )));
        }
        // Ignore transitions that change only the zone's abbreviation.
        if offset != last {
            changes.push((at, offset));
        }
    }
    Ok((first, changes))
}

fn changes_by(posix: &str) -> Result<Vec<(i64, i64)>, InvalidZone> {
    let tz = jiff::tz::TimeZone::posix(posix).map_err(|e| InvalidZone(e.to_string()))?;
    Ok(offsets(&tz)?.1)
}

/// Converts TZif data to a compact table. It drops years before 1970, abbreviations, and changes that follow from the
/// trailing POSIX rule.
pub(crate) fn table_of(bytes: &[u8]) -> Result<ZoneTable, InvalidZone> {
    let tz = jiff::tz::TimeZone::tzif("", bytes).map_err(|e| InvalidZone(e.to_string()))?;
    let (first, mut changes) = offsets(&tz)?;
    let line = bytes
        .rsplit(|byte| *byte == b'\n')
        .nth(1)
        .unwrap_or_default();
    let mut tail = String::from_utf8_lossy(line).into_owned();
    let given = changes_by(&tail).unwrap_or_default();
    match changes
        .iter()
        .rev()
        .zip(given.iter().rev())
        .take_while(|(a, b)| a == b)
        .count()
    {
        0 => tail.clear(),
        same => changes.truncate(changes.len() - same + 1),
    }
    Ok(ZoneTable {
        first,
        changes,
        tail,
    })
}

/// Renders an offset as `+02:00`, with seconds only where a zone has them.
pub(crate) fn offset_text(offset: i64) -> String {
    let sign = if offset < 0 { '-' } else { '+' };
    let n = offset.unsigned_abs();
    let (h, m, s) = (n / 3_600, n / 60 % 60, n % 60);
    if s == 0 {
        format!("{sign}{h:02}:{m:02}")
    } else {
        format!("{sign}{h:02}:{m:02}:{s:02}")
    }
}
