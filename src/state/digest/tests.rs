//! Tests that digests differ exactly when the states differ.

use super::*;
use crate::testkit::{StateFixture, a_put, complete};
use punctual_model::retention::RetentionClass;
use punctual_store::{WriteBatch, keys, value};

fn used() -> StateFixture {
    let mut world = StateFixture::new();
    world.put_seen(a_put("nightly"));
    let done = world.plain();
    let granted = world.grant("w", &done);
    world.report("w", &granted.lease, complete());
    world.plain();
    world
}

fn marked(world: &StateFixture, before: Timestamp) -> Digests {
    let digests = Digests::default();
    digests.mark(before, &world.state, &world.store);
    digests
}

fn finish(digests: &Digests, step: usize) -> Vec<Digest> {
    while digests.is_reading() {
        digests.step(step).unwrap();
    }
    digests.done()
}

fn of(world: &StateFixture) -> Vec<Digest> {
    finish(&marked(world, Timestamp::EPOCH), usize::MAX)
}

fn write(world: &StateFixture, family: Family, key: &[u8], value: Option<Vec<u8>>) {
    let ops = vec![(family, key.to_vec().into(), value.map(Into::into))];
    world
        .store
        .write(WriteBatch {
            ops,
            ..WriteBatch::default()
        })
        .unwrap();
}

#[test]
fn every_row_counts() {
    let world = used();
    let sound = of(&world);
    for family in Family::ALL {
        for (key, value) in world.rows(family, b"") {
            for other in [None, Some([&value[..], b"x"].concat())] {
                write(&world, family, &key, other);
                let changed = of(&world);
                assert_eq!(changed[0] != sound[0], family == Family::Meta);
                assert_ne!(changed[1], sound[1], "{family:?} {key:?}");
            }
            write(&world, family, &key, Some(value));
        }
    }
    assert_eq!(of(&world), sound);
}

#[test]
fn a_digest_ignores_entries_applied_while_it_is_computed() {
    let mut world = used();
    let (wanted, slow) = (of(&world), marked(&world, Timestamp::EPOCH));
    slow.step(1).unwrap();
    assert_eq!(slow.done(), []);
    world.plain();
    assert_eq!(finish(&slow, 1), wanted);
}

#[test]
fn the_first_entry_of_a_minute_or_a_week_starts_a_digest() {
    let mut world = used();
    let week = FIRST_SPAN.plus(Millis::days(7 * 3_000));
    for (after, count) in [(0, 2), (1, 0), (59_999, 0), (60_000, 1)] {
        let now = week.plus(Millis(after));
        world.state.applied.now = now;
        assert_eq!(
            finish(&marked(&world, now.minus(Millis(1))), 100).len(),
            count
        );
    }
}

#[test]
fn expired_rows_and_record_formats_do_not_affect_the_digest() {
    let mut world = used();
    world.state.cluster.history_from[1] = 5;
    let sound = of(&world);
    let in_bucket = |bucket| [keys::history_bucket(RetentionClass(1), bucket), vec![0]].concat();
    write(&world, Family::History, &in_bucket(4), Some(Vec::new()));
    let mut old = value::encode(&world.state.applied).unwrap()[..4].to_vec();
    old[0] = 1;
    old.extend(bincode::serialize(&world.state.applied).unwrap());
    write(&world, Family::Meta, keys::APPLIED, Some(old));
    assert_eq!(of(&world), sound);
    write(&world, Family::History, &in_bucket(5), Some(Vec::new()));
    assert_ne!(of(&world), sound);
}

#[test]
fn a_comparison_names_each_row_that_differs() {
    let (own, peer, mut ahead) = (used(), used(), used());
    write(&own, Family::Body, b"a", Some(vec![1]));
    write(&own, Family::Body, b"b", Some(vec![1]));
    write(&peer, Family::Body, b"b", Some(vec![2]));
    write(&peer, Family::Body, b"c", Some(vec![1]));
    let log = |_, _| Ok(Vec::new());
    let compared = |peer: &StateFixture| {
        let mut keys = Vec::new();
        let note = |_, key: &[u8], _| keys.extend_from_slice(key);
        let index = compare::compare(
            (own.store.snapshot(), &log),
            (peer.store.snapshot(), &log),
            note,
        );
        index.unwrap().map(|_| keys)
    };
    assert_eq!(compared(&peer), Some(b"abc".to_vec()));
    ahead.plain();
    assert_eq!(compared(&ahead), None, "the log does not have that entry");
}

#[cfg(feature = "disk")]
#[test]
fn the_weekly_digest_finds_a_damaged_table_that_is_never_read() {
    use punctual_rocks::{RocksResourceLimits, RocksStore};
    let dir = tempfile::tempdir().unwrap();
    let open = || RocksStore::open(dir.path(), &RocksResourceLimits::default()).unwrap();
    let row = |n: u64| {
        let noise = (0..40).flat_map(|i| xxh3_64_with_seed(&[i], n).to_be_bytes());
        (
            Family::Body,
            n.to_be_bytes().to_vec().into(),
            Some(noise.collect::<Vec<_>>().into()),
        )
    };
    let (store, ops) = (open(), (0..1_000).map(row).collect());
    store
        .write(WriteBatch {
            ops,
            ..WriteBatch::default()
        })
        .unwrap();
    store.flush().unwrap();
    drop(store);
    for entry in std::fs::read_dir(dir.path().join("state/1")).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(byte) = bytes
            .get_mut(100_000)
            .filter(|_| path.extension() == Some("sst".as_ref()))
        {
            *byte ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }
    let store =
        punctual_store::ErrorReportingStore::new(Arc::new(open()), Arc::new(|_: &Fault| {}));
    let digests = Digests::default();
    digests.mark(Timestamp::EPOCH, &used().state, &store);
    while digests.is_reading() && digests.step(4_096).is_ok() {}
    assert!(matches!(store.damage(), Some(Fault::Corrupt(_))));
}
