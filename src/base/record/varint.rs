//! Encodes variable-length integers as bincode does, in one to nine bytes.
//!
//! A number up to 250 is a single byte. A larger one is the marker 251, 252 or 253, followed by two, four or eight
//! little-endian bytes. Signed numbers are zigzag-encoded first (0, -1, 1, -2 … become 0, 1, 2, 3 …).

/// Largest number that is encoded as a single byte.
const BYTE_MAX: u64 = 250;
const TWO: u8 = 251;
const FOUR: u8 = 252;
const EIGHT: u8 = 253;

/// Appends `value`.
#[inline(always)]
pub(super) fn put(out: &mut Vec<u8>, value: u64) {
    match value <= BYTE_MAX {
        true => out.push(value.to_le_bytes()[0]),
        false => put_wide(out, value),
    }
}

fn put_wide(out: &mut Vec<u8>, value: u64) {
    let [a, b, c, d, ..] = value.to_le_bytes();
    if value <= u64::from(u16::MAX) {
        out.extend_from_slice(&[TWO, a, b]);
    } else if value <= u64::from(u32::MAX) {
        out.extend_from_slice(&[FOUR, a, b, c, d]);
    } else {
        out.push(EIGHT);
        out.extend_from_slice(&value.to_le_bytes());
    }
}

/// Reads a number from the front of `input`. Returns `None` if the input ends early or the first byte is invalid.
#[inline]
pub(super) fn take(input: &mut &[u8]) -> Option<u64> {
    let (first, rest) = input.split_first()?;
    *input = rest;
    match *first {
        TWO => wide::<2>(input),
        FOUR => wide::<4>(input),
        EIGHT => wide::<8>(input),
        254.. => None,
        first => Some(u64::from(first)),
    }
}

#[inline]
fn wide<const N: usize>(input: &mut &[u8]) -> Option<u64> {
    let (number, rest) = input.split_first_chunk::<N>()?;
    *input = rest;
    let mut word = [0; 8];
    word.get_mut(..N)?.copy_from_slice(number);
    Some(u64::from_le_bytes(word))
}

/// Zigzag-encodes a signed number, so that small positive and negative numbers both stay short.
#[inline]
pub(super) const fn zigzag_encode(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

/// Reverses [`zigzag_encode`].
#[inline]
pub(super) const fn zigzag_decode(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}
