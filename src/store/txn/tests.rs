//! Tests the reads and writes of a [`Txn`] by comparing them with plain maps.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;

use super::*;

/// A view backed by a map, which counts its reads.
#[derive(Default)]
struct CountingView {
    rows: BTreeMap<(Family, Vec<u8>), Vec<u8>>,
    gets: AtomicUsize,
    multi_gets: AtomicUsize,
}

impl CountingView {
    fn of(rows: &[(&str, &str)]) -> Self {
        let rows = rows
            .iter()
            .map(|(k, v)| ((Family::Live, k.as_bytes().to_vec()), v.as_bytes().to_vec()))
            .collect();
        Self {
            rows,
            ..Self::default()
        }
    }
}

impl View for CountingView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.gets.fetch_add(1, Ordering::Relaxed);
        Ok(self.rows.get(&(family, key.to_vec())).cloned())
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        assert!(keys.is_sorted_by(|a, b| a < b), "sorted, without repeats");
        self.multi_gets.fetch_add(1, Ordering::Relaxed);
        Ok(keys
            .iter()
            .map(|k| self.rows.get(&(family, k.to_vec())).cloned())
            .collect())
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        let mut rows: Vec<_> = self
            .rows
            .iter()
            .filter(|((f, key), _)| *f == family && range.contains(key))
            .collect();
        if direction == Direction::Backward {
            rows.reverse();
        }
        for ((_, key), value) in rows {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn scan(view: &dyn View, range: &KeyRange, direction: Direction, limit: usize) -> Vec<String> {
    let mut seen = Vec::new();
    view.scan(Family::Live, range, direction, &mut |key, value| {
        seen.push(format!("{}={}", text(key), text(value)));
        if seen.len() >= limit {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
    .unwrap();
    seen
}

fn put(txn: &mut Txn<'_>, key: &str, value: &str) {
    txn.put(Family::Live, Vec::from(key), Vec::from(value));
}

fn delete(txn: &mut Txn<'_>, key: &str) {
    txn.delete(Family::Live, Vec::from(key));
}

#[test]
fn a_scan_merges_pending_and_stored_rows_in_both_directions() {
    let base = CountingView::of(&[("b", "1"), ("d", "1"), ("f", "1"), ("h", "1")]);
    let mut txn = Txn::new(&base);
    put(&mut txn, "a", "2");
    delete(&mut txn, "b");
    put(&mut txn, "c", "2");
    put(&mut txn, "d", "2");
    delete(&mut txn, "e");
    put(&mut txn, "z", "2");
    let all = KeyRange::prefix(b"");
    let forward = scan(&txn, &all, Direction::Forward, 9);
    assert_eq!(forward, ["a=2", "c=2", "d=2", "f=1", "h=1", "z=2"]);
    let backward = scan(&txn, &all, Direction::Backward, 9);
    assert!(backward.iter().eq(forward.iter().rev()));
    let middle = KeyRange::new(b"c".to_vec(), b"h".to_vec());
    assert_eq!(
        scan(&txn, &middle, Direction::Forward, 9),
        ["c=2", "d=2", "f=1"]
    );
    assert_eq!(
        scan(&txn, &middle, Direction::Backward, 9),
        ["f=1", "d=2", "c=2"]
    );
}

#[test]
fn a_break_ends_a_scan_whether_at_a_stored_or_a_pending_row() {
    let base = CountingView::of(&[("b", "1"), ("d", "1")]);
    let mut txn = Txn::new(&base);
    put(&mut txn, "c", "2");
    put(&mut txn, "e", "2");
    let all = KeyRange::prefix(b"");
    for limit in 1..=4 {
        assert_eq!(scan(&txn, &all, Direction::Forward, limit).len(), limit);
        assert_eq!(scan(&txn, &all, Direction::Backward, limit).len(), limit);
    }
}

#[test]
fn an_inverted_or_empty_range_has_no_rows() {
    let base = CountingView::of(&[("b", "1")]);
    let mut txn = Txn::new(&base);
    put(&mut txn, "b", "2");
    for range in [
        KeyRange::new(b"c".to_vec(), b"a".to_vec()),
        KeyRange::new(b"b".to_vec(), b"b".to_vec()),
    ] {
        assert!(scan(&txn, &range, Direction::Forward, 9).is_empty());
        assert!(scan(&txn, &range, Direction::Backward, 9).is_empty());
    }
}

#[test]
fn prefetched_keys_are_read_once_and_absences_are_remembered() {
    let base = CountingView::of(&[("a", "1"), ("b", "1")]);
    let mut txn = Txn::new(&base);
    put(&mut txn, "b", "2");
    let key = |family, key: &str| (family, InlineKey::new(key.as_bytes()));
    let wanted = vec![
        key(Family::Live, "x"),
        key(Family::Live, "a"),
        key(Family::Keys, "a"),
        key(Family::Live, "x"),
        key(Family::Live, "b"),
    ];
    txn.prefetch(wanted.clone()).unwrap();
    txn.prefetch(wanted).unwrap();
    txn.prefetch(vec![key(Family::Live, "m"), key(Family::Live, "0")])
        .unwrap();
    assert_eq!(
        base.multi_gets.load(Ordering::Relaxed),
        3,
        "one a family, once"
    );
    let get = |key: &str| {
        txn.get(Family::Live, key.as_bytes())
            .unwrap()
            .map(|v| text(&v))
    };
    assert_eq!(get("a").as_deref(), Some("1"));
    assert_eq!(get("b").as_deref(), Some("2"));
    for absent in ["x", "m", "0"] {
        assert_eq!(get(absent), None);
    }
    assert!(!txn.contains(Family::Keys, b"a").unwrap());
    assert_eq!(base.gets.load(Ordering::Relaxed), 0);
    assert_eq!(get("unknown"), None);
    assert_eq!(base.gets.load(Ordering::Relaxed), 1);
}

#[test]
fn a_pending_write_hides_a_prefetched_value() {
    let base = CountingView::of(&[("a", "1")]);
    let mut txn = Txn::new(&base);
    txn.prefetch(vec![(Family::Live, InlineKey::new(b"a"))])
        .unwrap();
    delete(&mut txn, "a");
    assert!(!txn.contains(Family::Live, b"a").unwrap());
    put(&mut txn, "a", "3");
    assert_eq!(
        txn.get(Family::Live, b"a").unwrap().as_deref(),
        Some(&b"3"[..])
    );
}

#[test]
fn the_batch_holds_the_final_value_of_each_key_in_order() {
    let base = CountingView::default();
    let mut txn = Txn::new(&base);
    txn.put(Family::Keys, b"k".to_vec(), b"1".to_vec());
    put(&mut txn, "b", "1");
    put(&mut txn, "a", "1");
    put(&mut txn, "b", "2");
    delete(&mut txn, "a");
    txn.put(Family::Meta, b"m".to_vec(), b"1".to_vec());
    assert_eq!(txn.touched_count(), 4);
    let mut expected = WriteBatch::default();
    expected.put(Family::Meta, b"m".to_vec(), b"1".to_vec());
    expected.put(Family::Live, b"b".to_vec(), b"2".to_vec());
    expected.delete(Family::Live, b"a".to_vec());
    expected.put(Family::Keys, b"k".to_vec(), b"1".to_vec());
    assert_eq!(txn.into_batch(), expected);
}

#[test]
fn reused_buffers_carry_no_row_into_the_next_transaction_and_stay_small() {
    let (base, mut buffers) = (CountingView::of(&[("a", "1")]), TxnBuffers::default());
    for count in [100, 100, 2 * KEPT_ROWS_MAX] {
        let mut txn = Txn::with_buffers(&base, &mut buffers);
        assert_eq!(
            scan(&txn, &KeyRange::prefix(b""), Direction::Forward, 9),
            ["a=1"]
        );
        txn.prefetch(vec![(Family::Live, InlineKey::new(b"z"))])
            .unwrap();
        (0..count).for_each(|number| put(&mut txn, &number.to_string(), "2"));
        assert_eq!(txn.touched_count(), count);
        let batch = txn.into_batch();
        assert_eq!(batch.ops.len(), count);
        buffers.keep(batch);
        assert_eq!(buffers.rows.is_some(), count == 100);
        assert_eq!(buffers.batch.ops.capacity() > 0, count == 100);
    }
}

type Change = (Vec<u8>, Option<Vec<u8>>);

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(0_u8..3, 0..4)
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    prop::collection::vec((key(), prop::option::of(Just(b"new".to_vec()))), 0..24)
}

proptest! {
    #[test]
    fn reads_equal_those_of_a_store_with_everything_written(
        stored in prop::collection::btree_set(key(), 0..24),
        changes in changes(),
        ranges in prop::collection::vec((key(), prop::option::of(key())), 1..6),
        fetch in prop::collection::vec(key(), 0..6),
    ) {
        let mut written = CountingView::default();
        for key in stored {
            written.rows.insert((Family::Live, key), b"old".to_vec());
        }
        let base = CountingView { rows: written.rows.clone(), ..CountingView::default() };
        let mut txn = Txn::new(&base);
        txn.prefetch(fetch.into_iter().map(|key| (Family::Live, InlineKey::new(&key))).collect()).unwrap();
        for (key, value) in changes {
            let place = (Family::Live, key.clone());
            if let Some(value) = value {
                written.rows.insert(place, value.clone());
                txn.put(Family::Live, key, value);
            } else {
                written.rows.remove(&place);
                txn.delete(Family::Live, key);
            }
        }
        for (from, to) in ranges {
            let range = KeyRange { from, to };
            for direction in [Direction::Forward, Direction::Backward] {
                for limit in [1, 3, usize::MAX] {
                    let expected = scan(&written, &range, direction, limit);
                    prop_assert_eq!(scan(&txn, &range, direction, limit), expected);
                }
            }
            let one = View::get(&txn, Family::Live, &range.from).unwrap();
            prop_assert_eq!(&one, &written.get(Family::Live, &range.from).unwrap());
            let many = txn.multi_get(Family::Live, &[&range.from]).unwrap();
            prop_assert_eq!(many, vec![one]);
        }
    }
}
