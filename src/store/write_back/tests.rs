//! What the buffer keeps from the store. The conformance suite checks the rest.

use proptest::prelude::*;

use super::*;
use crate::conformance::{Subject, contents, puts, scan};
use crate::{MemStore, Txn, conformance_suite};

fn buffered(limit: usize) -> WriteBack<MemStore> {
    WriteBack::new(Arc::default(), limit)
}

struct Buffered;

impl Subject for Buffered {
    type Store = WriteBack<MemStore>;
    const HISTORIES: u32 = 256;

    fn new() -> Self {
        Self
    }

    fn create(&self) -> Arc<Self::Store> {
        Arc::new(buffered(4_096))
    }

    fn restart(&self, old: Arc<Self::Store>) -> Arc<Self::Store> {
        let store = old.store.crash(old.store.unflushed() / 2);
        Arc::new(WriteBack::new(Arc::new(store), old.limit))
    }
}

conformance_suite!(Buffered);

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
    store.drain().unwrap();
    assert_eq!(store.store.unflushed(), 0);
}

#[test]
fn a_full_buffer_goes_to_the_store_in_one_batch() {
    let store = buffered(4_096);
    store.write(puts(Family::Meta, &[(b"a", b"1")])).unwrap();
    assert_eq!(store.store.unflushed(), 0);
    store
        .write(puts(Family::Body, &[(b"b", &[0; 4_096])]))
        .unwrap();
    assert_eq!((store.store.unflushed(), store.buffer.read().bytes), (1, 0));
    assert_eq!(contents(&*store.store).len(), 2);
}

#[test]
fn the_store_of_the_tests_rejects_an_insert_of_a_key_that_exists() {
    let store = MemStore::new();
    let insert = || change(&store, |txn| txn.insert(Family::Live, vec![1], vec![]));
    insert().unwrap();
    assert!(matches!(insert(), Err(Fault::Invariant(_))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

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
