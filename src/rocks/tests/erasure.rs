//! Searches the files of the state and the log for the bytes of deleted data.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::*;
use crate::log::RocksLog;
use punctual_store::log::{LogBody, LogRecord, LogStore, LogWrite, Position};

/// Bytes that cannot be compressed, so that they appear in files as they are.
fn noise(seed: u64, len: u64) -> Vec<u8> {
    let word = |n: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&n.to_le_bytes(), seed).to_le_bytes();
    (0..len / 8).flat_map(word).collect()
}

fn files_under(path: &Path) -> BTreeSet<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|it| files_under(&it.path()))
            .collect(),
        Err(_) => BTreeSet::from([path.to_owned()]),
    }
}

/// A compaction can move the marker to a new file during a search, so a miss counts only if the files stayed the same.
fn is_on_disk(path: &Path, seed: u64) -> bool {
    let marker = &noise(seed, 32)[16..];
    loop {
        let files = files_under(path);
        let is_found = files.iter().any(|file| {
            let bytes = fs::read(file).unwrap_or_default();
            bytes.windows(marker.len()).any(|found| found == marker)
        });
        if is_found || files == files_under(path) {
            return is_found;
        }
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "RocksDB deletes files on its own threads"
)]
fn assert_erased(path: &Path, seed: u64) {
    for _ in 0..3_000 {
        if !is_on_disk(path, seed) {
            return;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("marker {seed} is still on disk");
}

fn erase(store: &RocksStore) {
    for (family, range) in store.slices().unwrap() {
        store.compact(family, &range).unwrap();
    }
    store.renew_manifest().unwrap();
}

fn put(store: &RocksStore, family: Family, key: &[u8], seed: u64) {
    let row = noise(seed, 16_384);
    store.write(puts(family, &[(key, &row)])).unwrap();
}

fn delete(store: &RocksStore, family: Family, key: &[u8]) {
    let mut batch = WriteBatch::default();
    batch.delete(family, key.to_vec());
    store.write(batch).unwrap();
}

#[test]
fn expired_deleted_and_overwritten_rows_leave_every_slice() {
    let dir = TempDir::new().unwrap();
    let store = RocksStore::open(dir.path(), &memory().with_file_bytes(64 << 10)).unwrap();
    for n in 0..60 {
        put(&store, Family::History, &[n], n.into());
    }
    put(&store, Family::Keys, &noise(100, 32), 101);
    erase(&store);
    assert!(store.slices().unwrap().len() > Family::COUNT);
    let expired = KeyRange::new(vec![1], vec![2]);
    let gone = [1, 30, 59, 100, 101];
    assert!(gone.iter().all(|seed| is_on_disk(dir.path(), *seed)));

    store.delete_expired(Family::History, &expired).unwrap();
    delete(&store, Family::History, &[30]);
    put(&store, Family::History, &[59], 200);
    delete(&store, Family::Keys, &noise(100, 32));
    erase(&store);
    for seed in gone {
        assert_erased(dir.path(), seed);
    }
    assert!([0, 2, 200].iter().all(|seed| is_on_disk(dir.path(), *seed)));
    assert_eq!(contents(&store).len(), 58);
}

#[test]
fn a_snapshot_keeps_expired_rows_only_until_it_ends() {
    let dir = TempDir::new().unwrap();
    let store = RocksStore::open(dir.path(), &memory()).unwrap();
    put(&store, Family::History, b"a", 1);
    let snapshot = store.snapshot();
    let expired = KeyRange::prefix(b"a");
    store.delete_expired(Family::History, &expired).unwrap();
    erase(&store);
    assert_eq!(contents(&*snapshot).len(), 1);
    assert!(is_on_disk(dir.path(), 1));
    drop(snapshot);
    assert_erased(dir.path(), 1);
}

#[test]
fn blocks_of_replaced_files_leave_the_cache() {
    let (dir, memory) = (TempDir::new().unwrap(), memory());
    let store = RocksStore::open(dir.path(), &memory).unwrap();
    for round in 0..10 {
        for n in 0..16 {
            put(&store, Family::Live, &[n], round);
        }
        store.compact(Family::Live, &KeyRange::prefix(b"")).unwrap();
        assert_eq!(contents(&store).len(), 16);
    }
    // Closing waits for the threads that delete files.
    drop(store);
    assert!(
        memory.cache_usage().0 < 1 << 20,
        "{:?}",
        memory.cache_usage()
    );
}

#[test]
fn purged_entries_leave_the_write_ahead_and_table_files() {
    let dir = TempDir::new().unwrap();
    let record = |index| LogRecord {
        position: Position {
            term: 1,
            leader: 1,
            index,
        },
        body: LogBody::Batch(noise(index, 16_384).into()),
    };
    let log = RocksLog::open(dir.path()).unwrap();
    let write = |write| log.submit(write, Box::new(drop)).unwrap();
    write(LogWrite::Append((0..3).map(record).collect()));
    // The first round moves the remaining entries from the write-ahead file to a table file.
    for index in 0..2 {
        write(LogWrite::Purge(record(index).position));
        log.erase_purged().unwrap();
        assert_erased(dir.path(), index);
        assert!(is_on_disk(dir.path(), index + 1));
    }
    drop(log);
    let log = RocksLog::open(dir.path()).unwrap();
    assert_eq!(log.read(0, 9, u64::MAX).unwrap(), [record(2)]);
}
