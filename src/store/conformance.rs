//! Provides a test suite that every [`StateStore`] must pass, so that the simulation's memory store behaves like the
//! RocksDB store. [`conformance_suite`] generates the tests for one store.
//!
//! This file has the fixture trait and helper functions. The submodules have the test cases.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::needless_pass_by_value,
    reason = "tests: their names say what they check, and they fail by panicking"
)]

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::{Checkpoint, Direction, Family, KeyRange, StagingArea, StateStore, View, WriteBatch};

pub mod histories;
pub mod reads;
pub mod transfer;
pub mod writes;

/// Creates and restarts the stores that the conformance suite tests.
pub trait StoreFixture: Sized {
    /// The store implementation under test.
    type Store: StateStore;

    /// Number of random operation sequences to run. Stores on disk use fewer, because they are slow to open.
    const HISTORIES: u32;

    fn new() -> Self;

    /// A new empty store.
    fn create(&self) -> Arc<Self::Store>;

    /// Ends the process that holds `store`, in a way that may lose unflushed writes, and opens it
    /// again.
    fn restart(&self, store: Arc<Self::Store>) -> Arc<Self::Store>;
}

/// Generates one test for each conformance case, using the given fixture type.
#[macro_export]
macro_rules! conformance_suite {
    ($subject:ty) => {
        $crate::conformance_suite!(@ $subject,
            reads: keys_are_ordered_as_unsigned_bytes_within_their_family;
            reads: ranges_are_half_open_both_ways;
            reads: a_prefix_range_holds_exactly_the_keys_with_that_prefix;
            reads: a_break_ends_a_scan;
            reads: multi_get_keeps_order_and_reports_missing_keys;
            reads: empty_keys_and_values_are_kept;
            reads: large_values_are_kept_whole;
            reads: a_scan_may_read_the_store_again;
            reads: an_overlay_reads_as_if_it_were_written;
            writes: the_last_operation_on_a_key_of_a_batch_wins;
            writes: a_batch_is_never_seen_in_part;
            writes: a_snapshot_does_not_change;
            writes: a_flush_survives_a_restart;
            writes: a_restart_keeps_a_prefix_of_the_writes;
            writes: rows_above_a_discarded_range_stay;
            transfer: a_checkpoint_is_an_image_of_its_moment;
            transfer: a_checkpoint_travels_in_pieces_and_installs;
            transfer: a_snapshot_from_before_an_install_keeps_the_old_content;
            transfer: an_install_is_durable_and_takes_writes;
            transfer: an_unsealed_or_foreign_staging_is_not_installed;
            transfer: a_damaged_or_incomplete_staging_is_not_sealed;
            transfer: names_that_leave_the_directory_are_rejected;
            transfer: a_dropped_staging_leaves_the_store_as_it_was;
            histories: random_histories_equal_a_plain_map;
        );
    };
    (@ $subject:ty, $($area:ident: $name:ident;)*) => {
        $(
            #[test]
            fn $name() {
                let subject = <$subject as $crate::conformance::StoreFixture>::new();
                $crate::conformance::$area::$name(&subject);
            }
        )*
    };
}

/// The expected contents of a store.
pub type ExpectedContents = BTreeMap<(Family, Vec<u8>), Vec<u8>>;

/// A key and its value.
pub type KeyValuePair = (Vec<u8>, Vec<u8>);

/// Writes `batch` to the model as a store would.
pub fn write_model(model: &mut ExpectedContents, batch: &WriteBatch) {
    for (family, key, value) in &batch.ops {
        let place = (*family, key.to_vec());
        match value {
            Some(value) => model.insert(place, value.to_vec().unwrap()),
            None => model.remove(&place),
        };
    }
}

/// A batch that puts each of `rows`.
pub fn puts(family: Family, rows: &[(&[u8], &[u8])]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (key, value) in rows {
        batch.put(family, key.to_vec(), value.to_vec());
    }
    batch
}

/// Collects the keys and values in `range`.
pub fn scan(
    view: &dyn View,
    family: Family,
    range: &KeyRange,
    direction: Direction,
) -> Vec<KeyValuePair> {
    let mut pairs = Vec::new();
    view.scan(family, range, direction, &mut |key, value| {
        pairs.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })
    .unwrap();
    pairs
}

/// Collects all rows of all column families.
pub fn contents(view: &dyn View) -> ExpectedContents {
    let all = KeyRange::prefix(b"");
    let mut model = ExpectedContents::new();
    for family in Family::ALL {
        let pairs = scan(view, family, &all, Direction::Forward);
        assert!(pairs.is_sorted_by(|a, b| a.0 < b.0), "strictly ascending");
        model.extend(pairs.into_iter().map(|(key, value)| ((family, key), value)));
    }
    model
}

/// Copies every file of `checkpoint` into `staging`, `piece` bytes at a time.
pub fn copy(checkpoint: &dyn Checkpoint, staging: &mut dyn StagingArea, piece: usize) {
    for file in checkpoint.files() {
        staging.append(&file.name, b"").unwrap();
        let mut offset = 0;
        while offset < file.len {
            let bytes = checkpoint.read(&file.name, offset, piece).unwrap();
            assert!(!bytes.is_empty() && bytes.len() <= piece);
            offset += bytes.len() as u64;
            staging.append(&file.name, &bytes).unwrap();
        }
        assert_eq!(offset, file.len);
        let past = checkpoint.read(&file.name, offset, piece).unwrap();
        assert!(past.is_empty());
    }
}
