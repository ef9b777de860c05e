//! Gives cron expressions and RFC 5545 recurrences a common interface, so that both share the handling of clock
//! changes.
//!
//! Invariant: local times are returned in order, and none lies on an excluded day.

use super::cron::matcher::CronMatcher;
use super::rrule::Rrule;
use crate::excluded_days::DayExclusions;

/// The set of local times that a cron expression or a recurrence matches.
#[derive(Clone, Copy)]
pub(crate) enum LocalTimeSet<'a> {
    /// A cron expression.
    Cron(&'a CronMatcher),
    /// An RFC 5545 recurrence.
    Rrule(&'a Rrule),
}

impl LocalTimeSet<'_> {
    /// The first matching local time at or after `from`.
    pub(crate) fn next(self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        match self {
            Self::Cron(labels) => labels.next(from, excluded),
            Self::Rrule(rule) => rule.next(from, excluded),
        }
    }

    /// The last matching local time at or before `from`.
    pub(crate) fn prev(self, from: i64, excluded: &DayExclusions) -> Option<i64> {
        match self {
            Self::Cron(labels) => labels.prev(from, excluded),
            Self::Rrule(rule) => rule.prev(from, excluded),
        }
    }

    /// Whether the rule matches a local time.
    pub(crate) fn matches(self, label: i64, excluded: &DayExclusions) -> bool {
        self.next(label, excluded) == Some(label)
    }

    /// Counts the matching local times in `from..to`. A recurrence is counted one by one, so callers must keep the
    /// range small.
    pub(crate) fn count(self, from: i64, to: i64, excluded: &DayExclusions) -> u64 {
        match self {
            Self::Cron(labels) => labels.count(from, to, excluded),
            Self::Rrule(rule) => {
                let mut n = 0;
                let mut at = rule.next(from, excluded);
                while let Some(label) = at.filter(|l| *l < to) {
                    n += 1;
                    at = rule.next(label + 1, excluded);
                }
                n
            }
        }
    }

    /// Whether the rule matches in every hour of the day, so that a clock change does not alter its interval.
    pub(crate) const fn has_every_hour(self) -> bool {
        match self {
            Self::Cron(labels) => labels.has_every_hour(),
            Self::Rrule(_) => false,
        }
    }
}
