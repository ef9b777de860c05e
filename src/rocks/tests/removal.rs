//! Tests that nothing waits for a slow deletion, and that a directory's name is not reused while it is being deleted.

use std::sync::mpsc::{Sender, channel};

use super::*;

/// Holds back the store's deletions until the result is dropped.
fn stall_removals(store: &RocksStore) -> Sender<()> {
    let (release, released) = channel();
    store.layout.remover.enqueue(move || _ = released.recv());
    release
}

#[test]
fn replacing_a_checkpoint_or_the_database_does_not_wait_for_the_deletion() {
    let (dir, store) = opened();
    let checkpoint = store.checkpoint().unwrap();
    let mut staging = store.stage().unwrap();
    copy(&*checkpoint, &mut *staging, 1 << 20);
    drop(staging.seal().unwrap());
    let stalled = stall_removals(&store);
    drop(checkpoint);
    store.install(staging).unwrap();
    let waiting = ["1", "2", "CURRENT", "checkpoint-1"];
    assert_eq!(names(dir.path()), set(&waiting));
    drop(stalled);
    drop(store);
    assert_eq!(names(dir.path()), set(&["2", "CURRENT"]));
}

#[test]
fn a_start_does_not_wait_for_the_deletion_of_leftovers() {
    let (dir, store) = opened();
    for name in ["2", "checkpoint-7"] {
        fs::create_dir(dir.path().join("state").join(name)).unwrap();
    }
    let stalled = stall_removals(&store);
    store.layout.remove_leftovers(1).unwrap();
    let waiting = ["1", "2", "CURRENT", "checkpoint-7"];
    assert_eq!(names(dir.path()), set(&waiting));
    drop(stalled);
    store.finish_removals();
    assert_eq!(names(dir.path()), set(&["1", "CURRENT"]));
}

#[test]
fn the_deletion_of_leftovers_spares_new_directories() {
    let (dir, store) = opened();
    drop(store);
    for name in ["2", "checkpoint-1", "checkpoint-9", "checkpoint-10"] {
        fs::create_dir(dir.path().join("state").join(name)).unwrap();
    }
    let store = reopen(&dir).unwrap();
    let _in_use = (store.checkpoint().unwrap(), store.stage().unwrap());
    store.finish_removals();
    let expected = ["1", "2", "CURRENT", "checkpoint-11"];
    assert_eq!(names(dir.path()), set(&expected));
}

#[test]
fn the_number_of_an_unfinished_checkpoint_is_not_reused() {
    let (dir, store) = opened();
    drop(store);
    fs::create_dir(dir.path().join("state/checkpoint-1.tmp")).unwrap();
    let store = reopen(&dir).unwrap();
    let _in_use = store.checkpoint().unwrap();
    store.finish_removals();
    assert_eq!(names(dir.path()), set(&["1", "CURRENT", "checkpoint-2"]));
}
