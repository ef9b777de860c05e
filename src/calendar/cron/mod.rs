//! Parses, matches and describes cron expressions in three dialects. This module works only with local times;
//! `clock_changes` applies the time zone.
//!
//! Reading order: `parse` (text to [`CronExpr`]), `matcher` (matching times), `render` (back to text), `describe` (to
//! English).

pub(crate) mod describe;
pub(crate) mod field;
pub(crate) mod matcher;
pub(crate) mod parse;
mod parse_item;
pub(crate) mod render;

use punctual_base::rule::{DayMatch, Dialect};

use field::FieldExpr;

/// A parsed cron expression. Each `H` is already replaced with a value hashed from the schedule's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CronExpr {
    pub(crate) dialect: Dialect,
    /// Zone of a `CRON_TZ=` or `TZ=` prefix.
    pub(crate) zone_prefix: Option<String>,
    /// `None` if the expression has no seconds field, in which case it fires at second 0.
    pub(crate) second: Option<FieldExpr>,
    pub(crate) minute: FieldExpr,
    pub(crate) hour: FieldExpr,
    pub(crate) day_of_month: FieldExpr,
    pub(crate) month: FieldExpr,
    pub(crate) day_of_week: FieldExpr,
    /// `None` if the expression has no year field, in which case every year matches.
    pub(crate) year: Option<FieldExpr>,
}

/// How the day-of-month and day-of-week fields are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DayFieldCombination {
    /// A day must match both fields (one of which is often `*`).
    Both,
    /// A day must match at least one of the fields.
    Either,
    /// Only the day of the month counts.
    MonthDayOnly,
    /// Only the day of the week counts.
    WeekdayOnly,
}

impl CronExpr {
    /// Whether the second, minute or hour field starts with `*`. Such a rule follows elapsed time through clock
    /// changes.
    pub(crate) fn is_wildcard(&self) -> bool {
        self.second.as_ref().is_some_and(|f| f.starts_with_star)
            || self.minute.starts_with_star
            || self.hour.starts_with_star
    }

    /// Whether both the day of the month and the weekday are restricted, so that it matters whether they combine with
    /// AND or OR.
    pub(crate) const fn restricts_both_day_fields(&self) -> bool {
        !self.day_of_month.is_bare && !self.day_of_week.is_bare
    }

    /// How the day fields combine, given the rule's optional `day_match` setting.
    pub(crate) fn day_rule(&self, wish: Option<DayMatch>) -> DayFieldCombination {
        let star = self.day_of_month.starts_with_star || self.day_of_week.starts_with_star;
        match wish {
            Some(DayMatch::And) => DayFieldCombination::Both,
            None if star || !self.restricts_both_day_fields() => DayFieldCombination::Both,
            // Ignore a bare `*`: combined with OR it would match every day, which users never intend.
            Some(DayMatch::Or) if self.day_of_month.is_bare => DayFieldCombination::WeekdayOnly,
            Some(DayMatch::Or) if self.day_of_week.is_bare => DayFieldCombination::MonthDayOnly,
            Some(DayMatch::Or) | None => DayFieldCombination::Either,
        }
    }
}
