//! Provides low-level encodings for the log, the store and messages between nodes: the shared bincode configuration,
//! and fixed-width [`fields`]. Each caller defines its own kind and version tags.

pub mod fields;

use bincode::Options;

/// Bincode as we use it everywhere: fixed-width integers, a byte limit, no trailing bytes.
#[must_use]
pub fn bincode(limit: u64) -> impl Options + Copy {
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .with_limit(limit)
        .reject_trailing_bytes()
}
