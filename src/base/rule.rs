//! The rule of a schedule in its stored, normalised form.
//!
//! Purpose: say *when* a schedule fires, as plain data; `calendar` compiles it, commands and stored
//! schedules carry it. The HTTP form of the same thing lives in `wire`.
//! Callers: `model`, `calendar`, and `api`, which makes it.
//! Invariants: those of [`crate::record`]; new fields and variants go last.

use serde::{Deserialize, Serialize};

use crate::ids::ScheduleId;
use crate::time::date::CivilDate;
use crate::time::{Millis, Timestamp};
use crate::vocabulary::RunIf;
pub use crate::vocabulary::{DayMatch, Dialect, DstGap, DstOverlap, Roll};

/// When a schedule fires. Fields that do not apply to a kind of rule keep their default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSpec {
    /// What names the instants.
    pub when: When,
    /// IANA zone name as the caller wrote it; `None` is UTC, with a warning for rules that read a
    /// wall clock.
    pub time_zone: Option<String>,
    /// How a cron expression counts and reads its fields.
    pub dialect: Dialect,
    /// How the two day fields of a cron expression combine; `None` is the rule of the dialect.
    pub day_match: Option<DayMatch>,
    /// What happens to a local time that a clock change removes.
    pub dst_gap: DstGap,
    /// Which pass of a local time that a clock change repeats fires.
    pub dst_overlap: DstOverlap,
    /// No occurrence before this instant (inclusive).
    pub start_at: Option<Timestamp>,
    /// No occurrence after this instant (inclusive).
    pub end_at: Option<Timestamp>,
    /// Executions to create at most, at least 1; counted in the state, shown by a preview.
    pub max_occurrences: Option<u64>,
    /// Window after the nominal time over which due times are spread.
    pub jitter: Millis,
    /// Names of calendars whose dates are excluded.
    pub calendars: Vec<String>,
    /// Local dates without occurrences, in the rule's zone.
    pub exclude_dates: Vec<CivilDate>,
    /// Where occurrences on excluded dates move; `None`: they are skipped.
    pub roll: Option<Roll>,
}

impl RuleSpec {
    /// A rule with every default: UTC, Unix dialect, no bounds, no jitter.
    #[must_use]
    pub const fn new(when: When) -> Self {
        Self {
            when,
            time_zone: None,
            dialect: Dialect::Unix,
            day_match: None,
            dst_gap: DstGap::RunAfter,
            dst_overlap: DstOverlap::First,
            start_at: None,
            end_at: None,
            max_occurrences: None,
            jitter: Millis::ZERO,
            calendars: Vec::new(),
            exclude_dates: Vec::new(),
            roll: None,
        }
    }

    /// The schedules that it follows and how they must end; `None` for a rule with its own times.
    #[must_use]
    pub fn parents(&self) -> Option<(&[ScheduleId], RunIf)> {
        match &self.when {
            When::After {
                schedules, run_if, ..
            } => Some((schedules, *run_if)),
            _ => None,
        }
    }

    /// The schedules that it follows; empty for a rule with its own times.
    #[must_use]
    pub fn parent_ids(&self) -> &[ScheduleId] {
        self.parents().map_or(&[], |(parents, _)| parents)
    }

    /// Its option `within`, if it follows other schedules.
    #[must_use]
    pub const fn parents_within(&self) -> Option<Millis> {
        match self.when {
            When::After { within, .. } => within,
            _ => None,
        }
    }

    /// How far the times of the parent at `position` may lie from the schedule's own. The first parent defines those times.
    #[must_use]
    pub fn parent_window(&self, position: usize) -> Millis {
        let within = self.parents_within().filter(|_| position > 0);
        within.unwrap_or_default()
    }

    /// Whether its `run_if` also counts the runs above its parents.
    #[must_use]
    pub const fn includes_upstream(&self) -> bool {
        matches!(
            self.when,
            When::After {
                include_upstream: true,
                ..
            }
        )
    }

    /// Whether zone data may move its times. A cron prefix or a `TZID` names a zone too.
    #[must_use]
    pub fn may_name_zone(&self) -> bool {
        self.time_zone.is_some()
            || matches!(&self.when, When::Cron(text) | When::Rrule(text) if text.contains('='))
    }
}

/// The local dates that a named calendar excludes. Of its four lists, a later one overrides an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarSpec {
    pub description: String,
    /// Days of every year, as `25 DEC *` or `easter+1`.
    pub exclude_rules: Vec<String>,
    pub include_rules: Vec<String>,
    pub exclude_dates: Vec<CivilDate>,
    pub include_dates: Vec<CivilDate>,
}

/// One time zone as it is replicated: small enough that a whole release fits into one command.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ZoneTable {
    /// Local time minus UTC at the end of 1969, in seconds.
    pub first: i64,
    /// Instant and new offset, in seconds and in order.
    pub changes: Vec<(i64, i64)>,
    /// The POSIX rule that gives the changes after those; empty: there are none.
    pub tail: String,
}

/// A release of the IANA time zone database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRelease {
    /// Such as `2026f`.
    pub name: String,
    /// Each table with the names that have it.
    pub zones: Vec<(ZoneTable, Vec<String>)>,
}

/// The kinds of rule. Exactly one field of the HTTP form names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// Once, at this instant.
    At(Timestamp),
    /// A cron expression in the rule's dialect.
    Cron(String),
    /// Every so often, in elapsed time from a stored anchor that is itself an occurrence.
    Every {
        /// Distance between occurrences.
        every: Millis,
        /// The first occurrence; keeps the phase for ever.
        anchor: Timestamp,
    },
    /// So long after the previous execution ended.
    AfterEnd(Millis),
    /// RFC 5545 recurrence text (`DTSTART`, `RRULE`, `RDATE`, `EXDATE` lines).
    Rrule(String),
    /// ISO 8601 repeating interval, such as `R5/2026-01-31T09:00:00Z/P1M`.
    Iso8601(String),
    /// After the runs of other schedules, with their nominal times.
    After {
        /// The parents. Every nominal time of the first one is a nominal time of this rule.
        schedules: Vec<ScheduleId>,
        /// How their runs must end.
        run_if: RunIf,
        /// Each parent but the first contributes its latest run within this time before or after the nominal time.
        within: Option<Millis>,
        /// `run_if` also counts the runs above the parents, and a skipped parent does not prevent the run.
        include_upstream: bool,
    },
}

impl When {
    /// After `schedules`, without options.
    #[must_use]
    pub const fn after(schedules: Vec<ScheduleId>, run_if: RunIf) -> Self {
        Self::After {
            schedules,
            run_if,
            within: None,
            include_upstream: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{self, Format};

    #[test]
    fn a_rule_round_trips_through_the_stored_form() {
        let mut rule = RuleSpec::new(When::Cron("0 9 * * MON-FRI".into()));
        rule.time_zone = Some("Europe/Berlin".into());
        rule.day_match = Some(DayMatch::And);
        rule.end_at = Some(Timestamp::from_millis(1_800_000_000_000));
        rule.exclude_dates = vec![CivilDate::new(2026, 12, 24).unwrap()];
        let mut bytes = Vec::new();
        record::encode(&rule, &mut bytes).unwrap();
        let back: RuleSpec = record::decode(Format::Counted, &bytes).unwrap();
        assert_eq!(back, rule);
    }
}
