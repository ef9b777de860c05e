//! Parses and formats durations and sizes, as used in configuration files and flags.

use std::time::Duration;

use punctual_base::time;

const SIZE_UNITS: [(&str, u64); 8] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TiB", 1 << 40),
];

/// Parses a duration such as `1h30m`, `250ms` or `2d`: whole numbers with units, largest unit first.
///
/// # Errors
/// A message that describes the error and shows a valid example.
pub fn duration(text: &str) -> Result<Duration, String> {
    let read = time::duration::parse(text).map_err(|e| format!("{text:?} is {e}"))?;
    Ok(read.to_duration())
}

/// Parses a size such as `64MiB`: whole numbers with a unit (`B`, `KiB`, `MiB`, `GiB`, `TiB`, `kB`, `MB`, `GB`).
///
/// # Errors
/// A message that describes the error and shows a valid example.
pub fn size(text: &str) -> Result<u64, String> {
    sum_of_units(text, &SIZE_UNITS)
        .map_err(|what| format!("{what}; write a size such as \"64MiB\" or \"1GiB\""))
}

fn sum_of_units(text: &str, units: &[(&str, u64)]) -> Result<u64, String> {
    let mut rest = text.trim();
    if rest.is_empty() {
        return Err("is empty".into());
    }
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let (number, after) = rest.split_at(digits);
        let letters = after.len()
            - after
                .trim_start_matches(|c: char| c.is_ascii_alphabetic())
                .len();
        let (unit, after) = after.split_at(letters);
        if number.is_empty() {
            return Err(format!("{text:?} has no number before {rest:?}"));
        }
        let Some((_, factor)) = units.iter().find(|(name, _)| *name == unit) else {
            let known: Vec<_> = units.iter().map(|(name, _)| *name).collect();
            return Err(if unit.is_empty() {
                format!("{number:?} has no unit ({})", known.join(", "))
            } else {
                format!("{unit:?} is not a unit ({})", known.join(", "))
            });
        };
        total = number
            .parse::<u64>()
            .ok()
            .and_then(|n| n.checked_mul(*factor))
            .and_then(|n| n.checked_add(total))
            .ok_or_else(|| format!("{text:?} is too large"))?;
        rest = after.trim_start();
    }
    Ok(total)
}

/// Formats a duration so that [`duration`] parses it to the same value.
#[must_use]
pub fn show_duration(d: Duration) -> String {
    time::duration::format(d.into())
}

/// Formats a size for [`size`], in the largest binary unit that divides it exactly.
#[must_use]
pub fn show_size(bytes: u64) -> String {
    let binary = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let is_whole = |(_, shift): &(&str, u32)| bytes > 0 && bytes.trailing_zeros() >= *shift;
    match binary.into_iter().find(is_whole) {
        Some((unit, shift)) => format!("{}{unit}", bytes >> shift),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_and_written_back() {
        for text in ["250ms", "30s", "1h30m", "2d", "0s"] {
            assert_eq!(duration(text).map(show_duration).as_deref(), Ok(text));
        }
        let err = duration("30").expect_err("a number alone");
        assert!(err.contains("\"30\" is not a duration"), "{err}");
    }

    #[test]
    fn sizes_know_binary_and_decimal_units() {
        assert_eq!(size("64MiB"), Ok(67_108_864));
        assert_eq!(size("1 GB"), Err("\"1\" has no unit (B, KiB, MiB, GiB, kB, MB, GB, TiB); write a size such as \"64MiB\" or \"1GiB\"".into()));
        assert_eq!(size("1GB"), Ok(1_000_000_000));
        assert!(size("20000000TiB").is_err());
        for text in ["64MiB", "3TiB", "1025KiB", "1000000B", "0B"] {
            assert_eq!(size(text).map(show_size).as_deref(), Ok(text));
        }
    }
}
