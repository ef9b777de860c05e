//! Defines the fields of a cron expression and the items in them.
//!
//! Invariant: a [`CronItem`] is already validated against its field, so expanding it cannot fail.

use crate::local_time::{FIRST_YEAR, LAST_YEAR};

/// Identifies a field of a cron expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CronField {
    Second,
    Minute,
    Hour,
    DayOfMonth,
    Month,
    DayOfWeek,
    Year,
}

/// Names of months, from January.
pub(crate) const MONTHS: [&str; 12] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];
/// Names of weekdays, from Sunday.
pub(crate) const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

impl CronField {
    /// The field's name in messages. It is also hashed to choose the value that cron's `H` stands for, so it must never
    /// change.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Second => "second",
            Self::Minute => "minute",
            Self::Hour => "hour",
            Self::DayOfMonth => "day of month",
            Self::Month => "month",
            Self::DayOfWeek => "day of week",
            Self::Year => "year",
        }
    }

    /// Smallest value.
    pub(crate) const fn min(self) -> u16 {
        match self {
            Self::Second | Self::Minute | Self::Hour | Self::DayOfWeek => 0,
            Self::DayOfMonth | Self::Month => 1,
            Self::Year => FIRST_YEAR,
        }
    }

    /// The largest value that `*` covers. For weekdays it is 6, although Sunday may also be written as 7.
    pub(crate) const fn max(self) -> u16 {
        match self {
            Self::Second | Self::Minute => 59,
            Self::Hour => 23,
            Self::DayOfMonth => 31,
            Self::Month => 12,
            Self::DayOfWeek => 6,
            Self::Year => LAST_YEAR,
        }
    }

    /// The number of distinct values in the field.
    pub(crate) const fn size(self) -> u16 {
        self.max() - self.min() + 1
    }

    /// The names of the field's values in ascending order; empty for purely numeric fields.
    pub(crate) const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Month => &MONTHS,
            Self::DayOfWeek => &WEEKDAYS,
            _ => &[],
        }
    }
}

/// One parsed field of a cron expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldExpr {
    /// The comma-separated items; never empty.
    pub(crate) items: Vec<CronItem>,
    /// Whether the text starts with `*` or is `?`. In a time field this makes the rule follow elapsed time through
    /// clock changes; in a day field it makes both day fields combine with AND.
    pub(crate) starts_with_star: bool,
    /// The text is exactly `*` or `?`: no restriction at all.
    pub(crate) is_bare: bool,
}

/// One comma-separated item of a cron field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CronItem {
    /// `*` or `*/step`.
    Star { step: u16 },
    /// `?`: any day.
    Question,
    /// Values from `from` to `to` by `step`. `to` beyond the field's maximum wraps around
    /// (`FRI-MON` is 5 to 8).
    Range { from: u16, to: u16, step: u16 },
    /// `L`, `L-n`: the last day of the month, or `before` days before it.
    LastDay { before: u8 },
    /// `LW`: the last Monday-to-Friday day of the month.
    LastWorkday,
    /// `nW`: the Monday-to-Friday day nearest to this one, within the month.
    NearestWorkday(u8),
    /// `d#n`: the n-th such weekday of the month.
    Nth { weekday: u8, n: u8 },
    /// `dL`: the last such weekday of the month.
    LastOf { weekday: u8 },
}

impl CronItem {
    /// An item that matches only the value `v`.
    pub(crate) const fn value(v: u16) -> Self {
        Self::Range {
            from: v,
            to: v,
            step: 1,
        }
    }

    /// The item's values, wrapped into the field's range. Empty for items that depend on the month (`L`, `W` and `#`).
    pub(crate) fn values(self, field: CronField) -> impl Iterator<Item = u16> {
        let (from, to, step) = match self {
            Self::Star { step } => (field.min(), field.max(), step),
            Self::Question => (field.min(), field.max(), 1),
            Self::Range { from, to, step } => (from, to, step),
            // An empty range.
            _ => (1, 0, 1),
        };
        let (min, size) = (field.min(), field.size());
        (from..=to)
            .step_by(usize::from(step.max(1)))
            .map(move |v| (v - min) % size + min)
    }
}
