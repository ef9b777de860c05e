//! Tests which reads and writes the buffer keeps from reaching the underlying store. The conformance suite covers its
//! other behaviour.

use proptest::prelude::*;

use super::read_ahead::READ_AHEAD_FLUSHES;
use super::*;
use crate::conformance::{StoreFixture, contents, puts, scan};
use crate::{MemStore, Txn, conformance_suite, value};
use punctual_base::time::Timestamp;
use punctual_model::schedule::ScheduleStatus;

fn buffered(limit: usize) -> WriteBackStore<MemStore> {
    WriteBackStore::new(Arc::default(), limit)
}

struct WriteBackFixture;

impl StoreFixture for WriteBackFixture {
    type Store = WriteBackStore<MemStore>;
    const HISTORIES: u32 = 256;

    fn new() -> Self {
        Self
    }

    fn create(&self) -> Arc<Self::Store> {
        Arc::new(buffered(4_096))
    }

    fn restart(&self, old: Arc<Self::Store>) -> Arc<Self::Store> {
        let store = old.store.crash(old.store.unflushed() / 2);
        Arc::new(WriteBackStore::new(Arc::new(store), old.limit))
    }
}

conformance_suite!(WriteBackFixture);

fn change(store: &impl StateStore, change: impl FnOnce(&mut Txn<'_>)) -> Result<(), Fault> {
    let mut txn = Txn::new(store);
    change(&mut txn);
    store.write(txn.into_batch())
}

#[test]
fn a_row_that_is_created_changed_and_deleted_never_reaches_the_store() {
    let store = buffered(4_096);
    for key in 0..=u8::MAX {
        change(&store, |txn| txn.insert(Family::Live, vec![key], vec![1])).unwrap();
        change(&store, |txn| txn.put(Family::Live, vec![key], vec![2; 99])).unwrap();
        change(&store, |txn| txn.delete(Family::Live, vec![key])).unwrap();
    }
    store.drain(&mut store.writer.lock()).unwrap();
    assert_eq!(store.store.unflushed(), 0);
}

#[test]
fn a_read_or_flush_that_begins_once_a_write_is_visible_includes_it() {
    for bulk_rows in [1, usize::MAX] {
        let store = buffered(4_096).with_bulk_rows(bulk_rows);
        let read_and_flush = || {
            assert_eq!(contents(&store).len(), 1);
            store.flush().unwrap();
        };
        std::thread::scope(|scope| {
            let on_visible = || {
                assert!(store.memory.is_locked_exclusive() || contents(&store).len() == 1);
                scope.spawn(read_and_flush);
            };
            let mut batch = puts(Family::Body, &[(b"a", b"1")]);
            store.write_then(&mut batch, Box::new(on_visible)).unwrap();
        });
        assert_eq!(contents(&store.store.crash(0)).len(), 1);
    }
}

#[test]
fn a_second_full_buffer_waits_for_the_writing_thread() {
    let (wake, woken) = std::sync::mpsc::channel();
    let store = buffered(4_096).on_sealed(move || wake.send(()).unwrap());
    let fill = |key: &[u8]| {
        store
            .write(puts(Family::Body, &[(key, &[0; 4_096])]))
            .unwrap()
    };
    fill(b"a");
    std::thread::scope(|scope| {
        scope.spawn(|| fill(b"b"));
        woken.iter().take(2).for_each(drop);
        assert_eq!(store.store.unflushed(), 0);
        store.write_sealed().unwrap();
    });
    assert_eq!((store.store.unflushed(), contents(&store).len()), (1, 2));
}

#[test]
fn a_full_buffer_stays_readable_until_another_thread_writes_it_in_one_batch() {
    let (wake, woken) = std::sync::mpsc::channel();
    let store = buffered(4_096).on_sealed(move || wake.send(()).unwrap());
    store.write(puts(Family::Meta, &[(b"a", b"1")])).unwrap();
    store
        .write(puts(Family::Body, &[(b"b", &[0; 4_096])]))
        .unwrap();
    store.write(puts(Family::Meta, &[(b"c", b"2")])).unwrap();
    assert_eq!((woken.try_iter().count(), store.store.unflushed()), (1, 0));
    assert_eq!(contents(&store).len(), 3);
    store.write_sealed().unwrap();
    store.write_sealed().unwrap();
    assert_eq!(
        (store.store.unflushed(), contents(&*store.store).len()),
        (1, 2)
    );
    assert_eq!(contents(&store).len(), 3);
}

#[test]
fn readers_see_whole_writes_in_order_while_other_threads_write_and_cache_rows() {
    let store = buffered(2_000).with_bulk_rows(4);
    let keys: [&[u8]; 2] = [b"a", b"b"];
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for number in 0..3_000_u16 {
                let (value, filler) =
                    (number.to_be_bytes(), vec![0; usize::from(number % 7) * 300]);
                let rows: [(&[u8], &[u8]); 4] =
                    [(b"a", &value), (b"b", &value), (b"c", &filler), (b"d", b"")];
                let count = if number % 5 == 0 { 4 } else { 3 };
                store.write(puts(Family::Live, &rows[..count])).unwrap();
                assert_eq!(store.get(Family::Live, b"a").unwrap().unwrap(), value);
            }
        });
        let mut newest = None;
        for round in (0..).take_while(|_| !writing.is_finished()) {
            match round % 3 {
                0 => store.write_sealed().unwrap(),
                1 => {
                    _ = store
                        .read_ahead(Family::Live, vec![b"a".into()], 1)
                        .unwrap()
                }
                _ => store.flush().unwrap(),
            }
            let prepared = overlay::encode_all(&store.rows_to_apply(Family::Live, &keys).unwrap());
            for pair in [prepared, store.snapshot().multi_get(Family::Live, &keys)] {
                let pair = pair.unwrap();
                assert!(
                    pair[0] == pair[1] && pair[0] >= newest,
                    "{pair:?} after {newest:?}"
                );
                newest.clone_from(&pair[0]);
            }
        }
    });
}

#[test]
fn a_row_that_was_planned_with_is_applied_without_decoding_and_frees_its_read_ahead_memory() {
    let store = buffered(4_096);
    store
        .write(puts(
            Family::Live,
            &[(&[1], &value::encode(&*status(7)).unwrap())],
        ))
        .unwrap();
    store.flush().unwrap();
    assert!(
        store
            .read_ahead(Family::Live, vec![vec![1]], 1_000)
            .unwrap()
    );
    let planned = store
        .rows_to_apply(Family::Live, &[&[1]])
        .unwrap()
        .remove(0)
        .unwrap();
    assert_eq!(store.memory.read().ahead.bytes, 0);
    store
        .write(puts(Family::Body, &[(b"b", &[0; 4_096])]))
        .unwrap();
    store.write_sealed().unwrap();
    assert!(Arc::ptr_eq(
        &shared(&store, 1).unwrap(),
        &planned.share().unwrap()
    ));
}

#[test]
fn mem_store_rejects_an_insert_of_an_existing_key() {
    let store = MemStore::new();
    let insert = || change(&store, |txn| txn.insert(Family::Live, vec![1], vec![]));
    insert().unwrap();
    assert!(matches!(insert(), Err(Fault::Invariant(_))));
}

#[test]
fn test_builds_reject_an_insert_of_a_buffered_or_stored_key() {
    let store = buffered(4_096);
    let insert = || change(&store, |txn| txn.insert(Family::Live, vec![1], vec![]));
    insert().unwrap();
    assert!(matches!(insert(), Err(Fault::Invariant(_))));
    store.flush().unwrap();
    assert!(matches!(insert(), Err(Fault::Invariant(_))));
    change(&store, |txn| txn.delete(Family::Live, vec![1])).unwrap();
    insert().unwrap();
}

#[test]
fn a_row_that_changes_after_it_was_read_ahead_stays_changed() {
    let store = buffered(4_096);
    bulk_load(&store, 1);
    store
        .read_ahead(Family::Live, vec![b"a".into()], 1)
        .unwrap();
    store.write(puts(Family::Live, &[(b"a", &[2])])).unwrap();
    store.flush().unwrap();
    assert_eq!(store.get(Family::Live, b"a").unwrap(), Some(vec![2]));
}

fn status(number: u8) -> Arc<ScheduleStatus> {
    Arc::new(ScheduleStatus::new(Timestamp::from_millis(number.into())))
}

fn shared(store: &impl StateStore, key: u8) -> Option<Arc<ScheduleStatus>> {
    let mut row = None;
    change(store, |txn| row = txn.share(Family::Live, &[key]).unwrap()).unwrap();
    row
}

#[test]
fn a_hot_row_is_decoded_once_and_written_only_if_it_changed() {
    let (store, written) = (buffered(4_096), status(7));
    let row = Row::hot(Arc::clone(&written)).unwrap();
    change(&store, |txn| txn.put(Family::Live, vec![1], row)).unwrap();
    assert!(Arc::ptr_eq(&shared(&store, 1).unwrap(), &written));
    store.flush().unwrap();

    let read = shared(&store, 1).unwrap();
    assert_eq!(read, written);
    assert!(Arc::ptr_eq(&shared(&store, 1).unwrap(), &read));
    assert_eq!(store.memory.read().buffer.all_changes().count(), 0);
}

#[test]
fn a_large_hot_row_is_encoded_at_once() {
    let mut large = status(7);
    Arc::make_mut(&mut large).ran = vec![Default::default(); 2_000];
    assert!(!Row::hot(large).unwrap().is_decoded());
}

/// Sets all 256 one-byte keys to `value`.
fn bulk_load(store: &impl StateStore, value: u8) {
    change(store, |txn| {
        (0..=u8::MAX).for_each(|key| txn.put(Family::Live, vec![key], vec![value]))
    })
    .unwrap();
}

#[test]
fn a_bulk_load_bypasses_the_buffer_and_replaces_rows_in_memory() {
    let store = buffered(1 << 20);
    store.write(puts(Family::Live, &[(b"a", b"old")])).unwrap();
    bulk_load(&store, 1);
    assert_eq!(contents(&*store.store).len(), BULK_ROWS);
    assert_eq!(store.get(Family::Live, b"a").unwrap(), Some(vec![1]));
    store
        .read_ahead(Family::Live, vec![b"a".into()], 1)
        .unwrap();
    bulk_load(&store, 2);
    assert_eq!(store.get(Family::Live, b"a").unwrap(), Some(vec![2]));
}

#[test]
fn rows_that_are_read_ahead_come_from_memory_within_its_limits() {
    let store = buffered(4_096).with_read_ahead(2_000);
    bulk_load(&store, 1);
    let keys = || (0..=u8::MAX).map(|key| vec![key]);
    store
        .read_ahead(Family::Live, keys().rev().collect(), 256)
        .unwrap();
    // Change the underlying store directly, to see which reads reach it.
    bulk_load(&*store.store, 2);
    let in_memory = || {
        keys()
            .filter(|key| store.get(Family::Live, key).unwrap() == Some(vec![1]))
            .count()
    };
    assert!((5..20).contains(&in_memory()));
    (0..READ_AHEAD_FLUSHES).for_each(|_| store.flush().unwrap());
    assert_eq!(in_memory(), 0);
}

#[test]
fn a_row_that_the_state_machine_only_reads_frees_its_space_for_reading_ahead() {
    let store = buffered(4_096);
    bulk_load(&store, 1);
    store
        .read_ahead(Family::Live, vec![vec![7]], usize::MAX)
        .unwrap();
    assert!(store.memory.read().ahead.bytes > 0);
    let (mut batch, row) = (
        WriteBatch::default(),
        store.row(Family::Live, &[7]).unwrap().unwrap(),
    );
    batch
        .unchanged
        .push((Family::Live, InlineKey::new(&[7]), row));
    store.write(batch).unwrap();
    assert_eq!(store.memory.read().ahead.bytes, 0);
}

#[test]
fn a_loan_holds_more_rows_until_it_ends() {
    let store = buffered(4_096);
    bulk_load(&store, 1);
    let read_all = || {
        let keys = (0..=u8::MAX).map(|key| vec![key]).collect();
        store.read_ahead(Family::Live, keys, 256).unwrap()
    };
    assert!(!read_all());
    store.set_loan(20_000);
    assert!(!read_all());
    assert!((10_000..20_000).contains(&store.memory_bytes()));
    assert_eq!(store.read_ahead_usage().free_rows, 0);
    store.set_loan(1 << 20);
    assert!(store.read_ahead_usage().free_rows > 256);
    assert!(read_all());

    for key in [b"a", b"b", b"c"] {
        store
            .write(puts(Family::Body, &[(key, &[7; 4_096])]))
            .unwrap();
    }
    assert_eq!(contents(&*store.store).len(), 256);
    store.end_loan().unwrap();
    assert_eq!(
        (store.memory_bytes(), contents(&*store.store).len()),
        (0, 259)
    );
    assert!(!read_all());
}

#[test]
fn a_row_that_changes_while_it_is_read_ahead_is_not_kept() {
    for (is_bulk, limit) in [(false, 0), (false, 4_096), (true, 0)] {
        let store = buffered(limit).with_read_ahead(4_096);
        bulk_load(&store, 1);
        let outdated = store.read_unlocked(Family::Live, &[b"a"], false).unwrap();
        match is_bulk {
            true => bulk_load(&store, 2),
            false => store.write(puts(Family::Live, &[(b"a", &[2])])).unwrap(),
        }
        store.keep_in_buffer(Family::Live, &outdated);
        store.keep_ahead(Family::Live, &outdated);
        assert_eq!(store.get(Family::Live, b"a").unwrap(), Some(vec![2]));
        store.flush().unwrap();
        assert_eq!(store.get(Family::Live, b"a").unwrap(), Some(vec![2]));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn decoded_rows_and_rows_that_are_read_ahead_change_no_result(
        limit in 0_usize..10_000,
        writes in prop::collection::vec(prop::collection::vec((0..10, 0_u8..8, any::<u8>()), 1..6), 1..60),
    ) {
        let (store, plain) = (buffered(limit), MemStore::new());
        let keys: [&[u8]; 8] = [&[0], &[1], &[2], &[3], &[4], &[5], &[6], &[7]];
        for ops in writes {
            let apply = |txn: &mut Txn<'_>| {
                for &(op, key, number) in &ops {
                    let (key, row) = (vec![key], status(number));
                    match op {
                        0 | 1 if !txn.contains(Family::Live, &key).unwrap() => txn.insert(Family::Live, key, value::encode(&*row).unwrap()),
                        0 => txn.put(Family::Live, key, value::encode(&*row).unwrap()),
                        1 => txn.put(Family::Live, key, Row::hot(row).unwrap()),
                        2 => txn.delete(Family::Live, key),
                        3 => _ = store.read_ahead(Family::Live, vec![key], usize::from(number % 4)).unwrap(),
                        5 => drop(store.rows_to_apply(Family::Live, &[&key]).unwrap()),
                        6 => store.write_sealed().unwrap(),
                        7 => txn.release(Family::Live, key.into()),
                        // Another thread flushes while an entry is applied.
                        4 if number < 64 => store.flush().unwrap(),
                        4 if number < 128 => store.end_loan().unwrap(),
                        4 if number < 192 => store.set_loan(usize::from(number) << 9),
                        _ => drop(txn.share::<ScheduleStatus>(Family::Live, &key).unwrap()),
                    }
                }
            };
            let (snapshot, before) = (store.snapshot(), plain.multi_get(Family::Live, &keys).unwrap());
            change(&store, apply).unwrap();
            change(&plain, apply).unwrap();
            prop_assert_eq!(snapshot.multi_get(Family::Live, &keys).unwrap(), before);
            prop_assert_eq!(store.rows(Family::Live, &keys).unwrap(), plain.rows(Family::Live, &keys).unwrap());
            prop_assert_eq!(contents(&store), contents(&plain));
        }
        store.flush().unwrap();
        prop_assert_eq!(contents(&*store.store), contents(&plain));
    }

    #[test]
    fn inserts_and_deletes_give_the_same_rows_wherever_the_buffer_fills(
        limit in 0_usize..40_000,
        writes in prop::collection::vec(prop::collection::vec(any::<(u8, Option<u8>)>(), 1..40), 1..40),
    ) {
        let (store, plain) = (buffered(limit), MemStore::new());
        for ops in writes {
            let apply = |txn: &mut Txn<'_>| {
                for &(key, value) in &ops {
                    match (value, txn.contains(Family::Live, &[key]).unwrap()) {
                        (None, _) => txn.delete(Family::Live, vec![key]),
                        (Some(value), true) => txn.put(Family::Live, vec![key], vec![value]),
                        (Some(value), false) => txn.insert(Family::Live, vec![key], vec![value]),
                    }
                }
            };
            change(&store, apply).unwrap();
            change(&plain, apply).unwrap();
            let range = KeyRange::new(vec![ops[0].0], vec![ops[ops.len() - 1].0]);
            for way in [Direction::Forward, Direction::Backward] {
                prop_assert_eq!(scan(&store, Family::Live, &range, way), scan(&plain, Family::Live, &range, way));
            }
        }
        store.flush().unwrap();
        prop_assert_eq!(contents(&*store.store), contents(&plain));
    }
}

#[test]
fn a_row_that_was_only_read_stays_in_memory_until_its_job_changes() {
    let (store, key) = (buffered(0).with_read_ahead(1 << 20), [keys::EXECUTION, 1]);
    let mut batch = WriteBatch::default();
    batch
        .unchanged
        .push((Family::Live, InlineKey::new(&key), vec![1].into()));
    store.write(batch).unwrap();
    store.flush().unwrap();
    assert_eq!(store.get(Family::Live, &key).unwrap(), Some(vec![1]));
    store.write(puts(Family::Live, &[(&key, &[2])])).unwrap();
    assert_eq!(store.get(Family::Live, &key).unwrap(), Some(vec![2]));
}
