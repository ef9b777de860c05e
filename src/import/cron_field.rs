//! Formats a set of values as a field of a cron expression.
//!
//! Each importer parses its own syntax into such sets, so none of that syntax's quirks reach the `calendar` crate.

use std::collections::BTreeSet;

pub(super) type FieldValues = BTreeSet<u16>;
/// The minimum and maximum values of a cron field.
pub(super) type FieldRange = (u16, u16);

/// Parses a number that consists only of digits.
pub(super) fn number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Returns every `step`th value of a range. Returns `None` if the range is reversed or outside the field's limits, or
/// `step` is zero.
pub(super) fn range(
    first: u16,
    last: u16,
    step: u16,
    (min, max): FieldRange,
) -> Option<FieldValues> {
    let fits = min <= first && first <= last && last <= max && step > 0;
    fits.then(|| (first..=last).step_by(step.into()).collect())
}

/// Formats values as a range with an optional step, or else as a list. It uses `*` only if `star` gives the field's
/// limits.
pub(super) fn write(values: &FieldValues, star: Option<FieldRange>) -> String {
    let list: Vec<u16> = values.iter().copied().collect();
    if let [first, second, .., last] = list[..] {
        let step = second - first;
        if list.iter().copied().eq((first..=last).step_by(step.into())) {
            let range = match star {
                Some((min, max)) if first == min && last + step > max => "*".to_owned(),
                _ => format!("{first}-{last}"),
            };
            return if step == 1 {
                range
            } else {
                format!("{range}/{step}")
            };
        }
    }
    list.iter()
        .map(u16::to_string)
        .collect::<Vec<_>>()
        .join(",")
}
