//! Provides a sorted copy-on-write map for the rows in memory. It is a list of small pages.
//!
//! Jobs tend to access adjacent keys one after another, because generated ids ascend and schedules that are due
//! together are sorted. The map is built for that pattern. A search first tries the page on which the previous search
//! for the same kind of row ended. A page adds and removes rows at either end without moving its other rows.
//!
//! Invariants:
//! 1. No page is empty. A page holds the keys from its own `from` up to the next page's `from`. The first page has no
//!    lower limit.
//! 2. A clone copies nothing. The next write copies the list of pages, and each page is copied when it changes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::{InlineKey, KeyRange};

const PAGE_ROWS: usize = 64;
/// A page is always allowed spare capacity for this many rows, even if it holds very few rows.
const SLOTS_MIN: usize = 4;
/// The length of `PagedMap::recent`, which is indexed by a key's first byte modulo this number. With 17, the kinds of
/// rows that a job uses all get different indexes.
const HINTS: usize = 17;

type Rows<V> = VecDeque<(InlineKey, V)>;

#[derive(Clone)]
struct Page<V> {
    from: InlineKey,
    rows: Arc<Rows<V>>,
}

pub(super) struct PagedMap<V> {
    pages: Arc<Vec<Page<V>>>,
    /// For each kind of row (a key's first byte), the page on which the previous search ended. A search tries that page
    /// first.
    recent: [AtomicUsize; HINTS],
}

impl<V> Clone for PagedMap<V> {
    fn clone(&self) -> Self {
        Self {
            pages: Arc::clone(&self.pages),
            recent: Default::default(),
        }
    }
}

impl<V> Default for PagedMap<V> {
    fn default() -> Self {
        Self {
            pages: Arc::default(),
            recent: Default::default(),
        }
    }
}

impl<V: Clone> PagedMap<V> {
    pub(super) fn get(&self, key: &InlineKey) -> Option<&V> {
        let rows = &self.pages.get(self.page_of(key))?.rows;
        rows.get(search(rows, key).ok()?).map(|(_, value)| value)
    }

    /// Replaces the value of `key` with the result of `change`, which gets the old value. `None` means no row.
    pub(super) fn update(
        &mut self,
        key: InlineKey,
        change: impl FnOnce(&InlineKey, Option<&V>) -> Option<V>,
    ) {
        let number = self.page_of(&key);
        let pages = Arc::make_mut(&mut self.pages);
        if pages.is_empty() {
            let (from, rows) = (key.clone(), Arc::default());
            pages.push(Page { from, rows });
        }
        let rows = Arc::make_mut(&mut pages[number].rows);
        match search(rows, &key) {
            Ok(at) => match change(&key, Some(&rows[at].1)) {
                Some(value) => rows[at].1 = value,
                None => remove(rows, at),
            },
            Err(at) => {
                if let Some(value) = change(&key, None)
                    && let Some(next) = insert(rows, at, (key, value))
                {
                    pages.insert(number + 1, next);
                }
            }
        }
        if pages[number].rows.is_empty() {
            pages.remove(number);
        }
    }

    /// The rows in `range`, in ascending order.
    pub(super) fn range(
        &self,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = &(InlineKey, V)> {
        let from = InlineKey::new(&range.from);
        let to = range.to.as_deref().map(InlineKey::new);
        let end = to
            .as_ref()
            .map_or(self.pages.len(), |to| self.page_of(to) + 1);
        let pages = self.pages.get(self.page_of(&from)..end).unwrap_or_default();
        pages.iter().flat_map(move |page| {
            let place = |key: &InlineKey| search(&page.rows, key).unwrap_or_else(|at| at);
            let (start, end) = (place(&from), to.as_ref().map_or(page.rows.len(), place));
            page.rows.range(start..end.max(start))
        })
    }

    /// The number of the page that has `key` or would get it.
    fn page_of(&self, key: &InlineKey) -> usize {
        let starts_by = |page: &Page<V>| page.from <= *key;
        let later = match self.pages.split_first() {
            Some((_, later)) if !later.is_empty() => later,
            _ => return 0,
        };
        let hint = &self.recent[usize::from(key.first().copied().unwrap_or(0)) % HINTS];
        let recent = hint.load(Relaxed);
        if self.pages.get(recent).is_some_and(starts_by)
            && !later.get(recent).is_some_and(starts_by)
        {
            return recent;
        }
        let number = later.partition_point(starts_by);
        hint.store(number, Relaxed);
        number
    }
}

/// Returns `Ok` with the index of `key` in `rows`, or `Err` with the index at which to insert it. It checks the first
/// and last rows before it searches.
fn search<V>(rows: &Rows<V>, key: &InlineKey) -> Result<usize, usize> {
    if rows.back().is_none_or(|(last, _)| last < key) {
        return Err(rows.len());
    }
    if rows.front().is_some_and(|(first, _)| first == key) {
        return Ok(0);
    }
    rows.binary_search_by(|(other, _)| other.cmp(key))
}

/// Inserts `row` at index `at`. If that fills the page, splits off its last rows and returns them as a new page.
fn insert<V>(rows: &mut Rows<V>, at: usize, row: (InlineKey, V)) -> Option<Page<V>> {
    if rows.len() == rows.capacity() {
        rows.reserve_exact(rows.len().max(SLOTS_MIN).min(PAGE_ROWS - rows.len()));
    }
    rows.insert(at, row);
    if rows.len() < PAGE_ROWS {
        return None;
    }
    // Split just after the new row. If keys keep arriving in ascending order, they are then added at the end of a page,
    // so pages end up nearly full.
    let rest = rows.split_off((at + 1).clamp(PAGE_ROWS / 2, PAGE_ROWS - 2 * SLOTS_MIN));
    Some(Page {
        from: rest.front()?.0.clone(),
        rows: Arc::new(rest),
    })
}

fn remove<V>(rows: &mut Rows<V>, at: usize) {
    rows.remove(at);
    if rows.capacity() > 3 * rows.len() + SLOTS_MIN {
        rows.shrink_to(rows.len().max(SLOTS_MIN));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn key(number: u16) -> InlineKey {
        InlineKey::new(&number.to_be_bytes())
    }

    fn slots(map: &PagedMap<u8>) -> usize {
        map.pages.iter().map(|page| page.rows.capacity()).sum()
    }

    fn rows_in(map: &PagedMap<u8>, range: &KeyRange) -> Vec<(InlineKey, u8)> {
        map.range(range).cloned().collect()
    }

    #[test]
    fn pages_stay_full_in_any_order_and_shrink_with_their_rows() {
        for step in [1_u16, u16::MAX, 7_919] {
            let mut map = PagedMap::default();
            let keys = || (0..10_000_u16).map(move |number| key(number.wrapping_mul(step)));
            keys().for_each(|key| map.update(key, |_, _| Some(0)));
            assert!(slots(&map) <= 2 * 10_000 + PAGE_ROWS, "{step}");
            for (number, key) in keys().enumerate() {
                map.update(key, |_, old| old.copied().filter(|_| number % 50 == 0));
            }
            assert!(slots(&map) <= (3 + SLOTS_MIN) * 200, "{step}");
            keys().for_each(|key| map.update(key, |_, _| None));
            assert!(map.pages.is_empty());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_map_and_its_clones_equal_plain_maps(
            runs in prop::collection::vec((0_u16..1_000, 1_u16..200, -3_i16..4, any::<Option<u8>>()), 1..30),
            (from, to) in (0_u16..1_200, 0_u16..1_200),
        ) {
            let (mut map, mut plain, mut clones) = (PagedMap::default(), BTreeMap::new(), Vec::new());
            for (first, count, step, value) in runs {
                for number in (0..count).map(|n| first.wrapping_add_signed(step * n.cast_signed())) {
                    let before = match value {
                        Some(value) => plain.insert(key(number), value),
                        None => plain.remove(&key(number)),
                    };
                    map.update(key(number), |_, old| {
                        assert_eq!(old.copied(), before);
                        value
                    });
                }
                clones.push((map.clone(), plain.clone()));
            }
            for (map, plain) in clones {
                for range in [KeyRange::prefix(&[]), KeyRange::new(key(from).to_vec(), key(to).to_vec())] {
                    let expected: Vec<_> = plain.clone().into_iter().filter(|(key, _)| range.contains(key)).collect();
                    prop_assert!(map.range(&range).rev().eq(expected.iter().rev()));
                    prop_assert_eq!(rows_in(&map, &range), expected);
                }
                for number in (0..1_200).step_by(7) {
                    prop_assert_eq!(map.get(&key(number)), plain.get(&key(number)));
                }
            }
        }
    }
}
