//! Writes decimal numbers without `std::fmt`, which is several times slower. Every response has about twenty numbers.

/// The number of decimal digits of `number`.
pub(crate) fn count(number: u64) -> usize {
    number.checked_ilog10().map_or(1, |log| log as usize + 1)
}

/// Fills `digits` with the last decimal digits of `number`, padded with zeros.
#[inline]
pub(crate) fn fill(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Appends `number` to `text`.
pub(crate) fn push(text: &mut String, number: u64) {
    let mut space = [0; 20];
    let digits = &mut space[..count(number)];
    fill(digits, number);
    for digit in digits {
        text.push(char::from(*digit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_the_standard_library_writes_them() {
        let powers = (0..20).map(|exponent| 10_u64.pow(exponent));
        for number in powers.flat_map(|it| [it - 1, it]).chain([u64::MAX]) {
            let mut text = String::new();
            push(&mut text, number);
            assert_eq!(text, number.to_string());
        }
    }
}
