//! Distinguishes a file in a newer format from a damaged one. It applies to the small text files that begin with a
//! format line and end with a checksum.

use xxhash_rust::xxh3::xxh3_64;

/// Whether the file content `text` is in a newer format than this release knows. `head` is the first line that this
/// release writes to such a file. It ends with the format number, 1.
#[must_use]
pub fn is_newer_format(text: &str, head: &str) -> bool {
    let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
    let number = first.strip_prefix(head.trim_end_matches('1'));
    let number = number.and_then(|it| it.parse::<u32>().ok());
    // One flipped bit can turn the format number 1 into 3, 5 or 9. If the checksum matches once the 1 is put back, the
    // file is damaged and not newer.
    let is_flipped = matches!(number, Some(3 | 5 | 9)) && is_intact(&format!("{head}\n{rest}"));
    number > Some(1) && !is_flipped
}

fn is_intact(text: &str) -> bool {
    let parts = text.trim_end().rsplit_once('\n');
    parts.is_some_and(|(body, last)| {
        let sum = xxh3_64(format!("{body}\n").as_bytes());
        last.ends_with(&format!(" {sum:016x}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_looks_like_a_newer_format() {
        let sealed = |number: u32| {
            let body = format!("punctual file {number}\nnode 4\n");
            format!("{body}sum {:016x}\n", xxh3_64(body.as_bytes()))
        };
        let is_newer = |text: &str| is_newer_format(text, "punctual file 1");
        assert!([2, 3, 5, 12].into_iter().all(|it| is_newer(&sealed(it))));
        let good = sealed(1).into_bytes();
        for place in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[place] ^= 1 << bit;
                assert!(!is_newer(&String::from_utf8_lossy(&bad)), "{place} {bit}");
            }
        }
    }
}
