//! A field of a cron expression, written from the values that it holds.
//!
//! Callers: `on_calendar`, `kubernetes`, `eventbridge`. They read their own notation into values, so none of its quirks reaches the calendar.

use std::collections::BTreeSet;

pub(super) type Values = BTreeSet<u16>;
/// Least and greatest value of a field.
pub(super) type Bounds = (u16, u16);

/// Digits and nothing else.
pub(super) fn number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Every `step`th value of a range; `None` when it runs backwards, leaves the field or stands still.
pub(super) fn range(first: u16, last: u16, step: u16, (min, max): Bounds) -> Option<Values> {
    let fits = min <= first && first <= last && last <= max && step > 0;
    fits.then(|| (first..=last).step_by(step.into()).collect())
}

/// The shortest usual form; with `*` only when the field's bounds are given.
pub(super) fn write(values: &Values, star: Option<Bounds>) -> String {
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
