//! Looks up rows of `ADDED` by type name in a hash table. The encoder needs the feature level of every struct and
//! variant that it writes, and the list grows with each release, so a linear search would be too slow.
//!
//! Invariant: [`FeatureLevelIndex::level`] returns the same result as [`added::level`] for the same rows.

use super::added::{self, Added, FIRST_LEVEL};

const BUCKETS: usize = 2_048;

/// A hash table built at compile time; `ROWS` is the number of rows.
pub(super) struct FeatureLevelTable<const ROWS: usize> {
    /// The rows, sorted by hash bucket.
    rows: [Added; ROWS],
    /// The offset in `rows` of each bucket, followed by the end of the last bucket.
    starts: [u16; BUCKETS + 1],
}

/// A borrowed view of a [`FeatureLevelTable`] of any size.
#[derive(Clone, Copy)]
pub(super) struct FeatureLevelIndex<'a> {
    rows: &'a [Added],
    starts: &'a [u16; BUCKETS + 1],
}

impl<const ROWS: usize> FeatureLevelTable<ROWS> {
    pub(super) const fn new(added: &[Added]) -> Self {
        let (mut rows, mut starts) = ([added[0]; ROWS], [0; BUCKETS + 1]);
        // Counting sort: count each bucket's rows, sum the counts into end offsets, then decrement each offset while
        // placing rows, which leaves the start offsets.
        let mut at = 0;
        while at < ROWS {
            starts[bucket(added[at].to, added[at].variant)] += 1;
            at += 1;
        }
        at = 0;
        while at < BUCKETS {
            starts[at + 1] += starts[at];
            at += 1;
        }
        at = 0;
        while at < ROWS {
            let start = &mut starts[bucket(added[at].to, added[at].variant)];
            *start -= 1;
            rows[*start as usize] = added[at];
            at += 1;
        }
        Self { rows, starts }
    }

    pub(super) const fn index(&self) -> FeatureLevelIndex<'_> {
        FeatureLevelIndex {
            rows: &self.rows,
            starts: &self.starts,
        }
    }
}

impl<'a> FeatureLevelIndex<'a> {
    pub(super) const fn rows(self) -> &'a [Added] {
        self.rows
    }

    /// The data version (feature level) needed to read the first `count` fields of a struct or variant. Inlining makes
    /// the hash bucket a compile-time constant.
    #[inline(always)]
    pub(super) fn level(self, to: &str, variant: &str, count: u8) -> u16 {
        let bucket = bucket(to, variant);
        match &self.rows[self.starts[bucket].into()..self.starts[bucket + 1].into()] {
            [] => FIRST_LEVEL,
            rows => added::level(rows, to, variant, count),
        }
    }
}

#[inline]
const fn bucket(to: &str, variant: &str) -> usize {
    #[inline]
    const fn ends(name: &str) -> usize {
        match name.as_bytes() {
            [first, .., last] => (name.len() * 31 + *first as usize) * 31 + *last as usize,
            _ => 0,
        }
    }
    (ends(to) * 7 + ends(variant)) % BUCKETS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::ADDED;

    #[test]
    fn index_matches_linear_search_and_has_small_buckets() {
        let table = FeatureLevelTable::<{ ADDED.len() }>::new(ADDED);
        for row in ADDED {
            for variant in [row.variant, "", "Other"] {
                for count in [0, row.from, row.from + 1] {
                    let walked = added::level(ADDED, row.to, variant, count);
                    assert_eq!(table.index().level(row.to, variant, count), walked);
                }
            }
        }
        assert!(table.starts.windows(2).all(|pair| pair[1] - pair[0] <= 16));
    }
}
