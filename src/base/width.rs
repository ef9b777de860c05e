//! Converts between `usize` and `u64`. Punctual builds only for 64-bit machines, so neither conversion can fail.

const _: () = assert!(
    usize::BITS == u64::BITS,
    "Punctual needs a 64-bit machine: its bounds, offsets and counts are 64 bits wide"
);

/// Converts a length or index to `u64`.
#[must_use]
pub const fn to_u64(length: usize) -> u64 {
    length as u64
}

/// Converts a `u64` to a length or index.
#[must_use]
#[allow(
    clippy::cast_possible_truncation,
    reason = "the widths are compared above"
)]
pub const fn to_usize(number: u64) -> usize {
    number as usize
}
