//! Looks up feature levels and field counts in a table of additions.

use super::{Added, FIRST_LEVEL};

/// The entries of `rows` that extend the struct or enum variant named by `to` and `variant`.
#[inline]
fn of<'a>(rows: &'a [Added], to: &'a str, variant: &'a str) -> impl Iterator<Item = &'a Added> {
    // `variant` is empty for a struct. Test that case with `is_empty` instead of `==`, for speed: `==` calls `memcmp`,
    // whose AVX-512 version is slow when it is given an empty string's dangling pointer.
    let is_variant = move |name: &str| match variant.is_empty() {
        true => name.is_empty(),
        false => name == variant,
    };
    rows.iter()
        .filter(move |row| row.to == to && is_variant(row.variant))
}

/// The data version (feature level) needed to read the first `count` fields of a struct or variant.
#[inline(never)]
pub(in crate::record) fn level(rows: &[Added], to: &str, variant: &str, count: u8) -> u16 {
    of(rows, to, variant)
        .filter(|row| row.from == 0 || row.from < count)
        .fold(FIRST_LEVEL, |level, row| level.max(row.level))
}

/// How many fields a struct or variant had in the first storage format. `known` is its current number of fields.
#[inline]
pub(in crate::record) fn fields_in_format_1(
    rows: &[Added],
    to: &str,
    variant: &str,
    known: usize,
) -> usize {
    of(rows, to, variant).fold(known, |known, row| known.min(usize::from(row.from)))
}
