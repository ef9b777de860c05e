//! Expands the recurrence rules of an iCalendar file, and limits the work that one file can cause.

use std::cell::Cell;

use super::DaySet;

/// Maximum total number of days in all events, including their repetitions up to 2199.
const DAYS_MAX: usize = 1_000_000;
/// Maximum number of recurrence rules in a file, because each is compared with every day up to 2199.
const RULES_MAX: usize = 500;

/// The value of a rule's `UNTIL` part.
pub(super) fn until(rule: &str) -> Option<&str> {
    rule.split(';').find_map(|part| part.strip_prefix("UNTIL="))
}

/// Limits the work that one iCalendar file can cause, by counting the days and recurrence rules expanded so far.
#[derive(Default)]
pub(super) struct ExpansionBudget {
    days: Cell<usize>,
    rules: Cell<usize>,
}

impl ExpansionBudget {
    pub(super) fn spend(&self, days: impl TryInto<usize>) -> Result<(), String> {
        let days = days.try_into().unwrap_or(usize::MAX);
        self.days.set(self.days.get().saturating_add(days));
        match self.days.get() <= DAYS_MAX {
            true => Ok(()),
            false => Err(format!("the events cover more than {DAYS_MAX} days")),
        }
    }

    /// Lists the days from `first` to `last` that the recurrence rule matches. The caller converts `UNTIL` to `last`,
    /// because that needs a time zone.
    pub(super) fn expand(&self, rule: &str, first: i64, last: i64) -> Result<DaySet, String> {
        self.rules.set(self.rules.get() + 1);
        if self.rules.get() > RULES_MAX {
            return Err(format!("more than {RULES_MAX} events repeat"));
        }
        let parts = rule
            .split(';')
            .filter(|it| !it.is_empty() && !it.starts_with("UNTIL="));
        let days = punctual_calendar::rrule_days(&parts.collect::<Vec<_>>().join(";"), first, last);
        let days = days.map_err(|error| format!("RRULE: {}", error.detail))?;
        days.map(|day| self.spend(1_usize).map(|()| day)).collect()
    }
}
