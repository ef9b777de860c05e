//! Defines retention classes, which determine how long history is kept. The key of every history row starts with its
//! class and time bucket.
//!
//! Invariant: the number of a class and the width of its buckets are part of the stored format.

use punctual_base::time::{Millis, Timestamp};

/// One of the fixed retention periods for history rows. A bucket covers a thirtieth of the period, so a class has at
/// most 32 live buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RetentionClass(pub u8);

impl RetentionClass {
    /// The available retention periods, shortest first: 1 h, 6 h, 1 d, 3 d, 7 d, 14 d, 30 d, 90 d, 180 d, 400 d.
    pub const SPANS: [Millis; 10] = [
        Millis::hours(1),
        Millis::hours(6),
        Millis::days(1),
        Millis::days(3),
        Millis::days(7),
        Millis::days(14),
        Millis::days(30),
        Millis::days(90),
        Millis::days(180),
        Millis::days(400),
    ];

    /// The shortest retention period that is at least `span`, or the longest one if none is.
    #[must_use]
    pub fn for_span(span: Millis) -> Self {
        let found = Self::SPANS.iter().position(|s| *s >= span);
        Self(u8::try_from(found.unwrap_or(Self::SPANS.len() - 1)).unwrap_or(0))
    }

    /// All retention periods, shortest first.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> {
        (0..Self::SPANS.len()).filter_map(|i| u8::try_from(i).ok().map(Self))
    }

    /// The length of this retention period.
    #[must_use]
    pub fn span(self) -> Millis {
        Self::SPANS
            .get(usize::from(self.0))
            .copied()
            .unwrap_or(Millis::days(400))
    }

    /// The time span of one bucket, a group of history rows that expire together.
    #[must_use]
    pub fn width(self) -> Millis {
        Millis(self.span().0 / 30)
    }

    /// The bucket for rows created at `at`.
    #[must_use]
    pub fn bucket(self, at: Timestamp) -> u32 {
        u32::try_from(at.since(Timestamp::MIN).0 / self.width().0).unwrap_or(u32::MAX)
    }

    /// The oldest time bucket that is still kept at `now`. All rows in earlier buckets are past the retention period.
    #[must_use]
    pub fn first_kept(self, now: Timestamp) -> u32 {
        self.bucket(now.minus(self.span()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_keeps_at_least_its_span_in_at_most_32_buckets() {
        let now = Timestamp::from_millis(1_800_000_000_123);
        for class in RetentionClass::all() {
            assert!(RetentionClass::for_span(class.span()) == class);
            let first = class.first_kept(now);
            assert!(class.bucket(now.minus(class.span())) >= first);
            assert!(class.bucket(now) - first < 32, "{class:?}");
        }
    }
}
