//! Defines the stored, normalised form of a rule, which says when a schedule fires. `calendar` compiles rules, and
//! `wire` defines their JSON form.
//!
//! Invariant: the types follow the rules of [`crate::record`], so new fields and variants go last.

use serde::{Deserialize, Serialize};

use crate::ids::ScheduleId;
use crate::time::date::CivilDate;
use crate::time::{Millis, Timestamp};
use crate::vocabulary::RunIf;
pub use crate::vocabulary::{DayMatch, Dialect, DstGap, DstOverlap, Roll};

/// When a schedule fires. Fields that do not apply to a kind of rule keep their default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSpec {
    /// The kind of rule, with its expression or interval.
    pub when: When,
    /// The IANA time zone name as the user wrote it. `None` means UTC, and causes a warning if the rule depends on
    /// local time.
    pub time_zone: Option<String>,
    /// The syntax variant of a cron expression.
    pub dialect: Dialect,
    /// Whether a day must match both or either of cron's day-of-month and weekday fields; `None`: the dialect's
    /// default.
    pub day_match: Option<DayMatch>,
    /// What happens to a local time that a clock change removes.
    pub dst_gap: DstGap,
    /// Which occurrence fires when a clock change repeats a local time.
    pub dst_overlap: DstOverlap,
    /// Earliest allowed occurrence (inclusive).
    pub start_at: Option<Timestamp>,
    /// Latest allowed occurrence (inclusive).
    pub end_at: Option<Timestamp>,
    /// Maximum number of executions to create, at least 1. The state machine counts them, and previews apply the limit
    /// too.
    pub max_occurrences: Option<u64>,
    /// Maximum delay added to each scheduled time, so that schedules with the same time do not all start at once.
    pub jitter: Millis,
    /// Names of calendars whose dates are excluded.
    pub calendars: Vec<String>,
    /// Local dates without occurrences, in the rule's zone.
    pub exclude_dates: Vec<CivilDate>,
    /// Where occurrences on excluded dates move; `None`: they are skipped.
    pub roll: Option<Roll>,
}

impl RuleSpec {
    /// Creates a rule with default options: UTC, Unix dialect, no start or end, and no jitter.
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

    /// Whether the rule can have jitter. A rule whose times depend on other runs cannot.
    #[must_use]
    pub const fn accepts_jitter(&self) -> bool {
        !matches!(self.when, When::AfterEnd(_) | When::After { .. })
    }

    /// The parent schedules and how their runs must end; `None` if the rule is not chained.
    #[must_use]
    pub fn parents(&self) -> Option<(&[ScheduleId], RunIf)> {
        match &self.when {
            When::After {
                schedules, run_if, ..
            } => Some((schedules, *run_if)),
            _ => None,
        }
    }

    /// The parent schedules; empty if the rule is not chained.
    #[must_use]
    pub fn parent_ids(&self) -> &[ScheduleId] {
        self.parents().map_or(&[], |(parents, _)| parents)
    }

    /// For a rule that runs after several schedules, how far their scheduled times may be from the first one's.
    #[must_use]
    pub const fn parents_within(&self) -> Option<Millis> {
        match self.when {
            When::After { within, .. } => within,
            _ => None,
        }
    }

    /// Maximum distance between this schedule's time and the matching run of the parent at `position`. It is zero for
    /// the first parent, which defines the schedule's times.
    #[must_use]
    pub fn parent_window(&self, position: usize) -> Millis {
        let within = self.parents_within().filter(|_| position > 0);
        within.unwrap_or_default()
    }

    /// Whether `run_if` also considers the runs of the parents' ancestors.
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

    /// Whether the rule may depend on time zone data. A cron prefix or a `TZID` can also name a zone.
    #[must_use]
    pub fn may_name_zone(&self) -> bool {
        self.time_zone.is_some()
            || matches!(&self.when, When::Cron(text) | When::Rrule(text) if text.contains('='))
    }
}

/// The local dates that a named calendar excludes. If the exclude and include lists below disagree, the later field
/// wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarSpec {
    pub description: String,
    /// Recurring days to exclude, such as `25 DEC *` or `easter+1`.
    pub exclude_rules: Vec<String>,
    pub include_rules: Vec<String>,
    pub exclude_dates: Vec<CivilDate>,
    pub include_dates: Vec<CivilDate>,
}

/// The UTC offsets of one time zone, in a form so compact that the whole time zone database fits into one Raft command.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ZoneTable {
    /// Local time minus UTC at the end of 1969, in seconds.
    pub first: i64,
    /// Offset changes in time order, as (Unix time, new offset), both in seconds.
    pub changes: Vec<(i64, i64)>,
    /// The POSIX TZ rule that applies after the last entry of `changes`; empty if the offset never changes again.
    pub tail: String,
}

/// A release of the IANA time zone database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRelease {
    /// The release name, such as `2026f`.
    pub name: String,
    /// Each distinct table, with the zone names that share it.
    pub zones: Vec<(ZoneTable, Vec<String>)>,
}

/// The kind of a rule. In JSON, each kind has its own field, and exactly one is set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// Once, at this instant.
    At(Timestamp),
    /// A cron expression in the rule's dialect.
    Cron(String),
    /// At a fixed interval of elapsed time, starting at `anchor`.
    Every {
        /// Distance between occurrences.
        every: Millis,
        /// The first occurrence. All later ones are whole intervals after it.
        anchor: Timestamp,
    },
    /// A fixed delay after the previous execution ended.
    AfterEnd(Millis),
    /// RFC 5545 recurrence text (`DTSTART`, `RRULE`, `RDATE`, `EXDATE` lines).
    Rrule(String),
    /// ISO 8601 repeating interval, such as `R5/2026-01-31T09:00:00Z/P1M`.
    Iso8601(String),
    /// After other schedules (the parents) have run. Each run takes its scheduled time from the first parent's run.
    After {
        /// The schedules to run after. This rule has the same scheduled times as the first of them.
        schedules: Vec<ScheduleId>,
        /// How the parents' runs must end for this schedule to run.
        run_if: RunIf,
        /// Allows parents with different times: the run waits for each other parent's latest run that is scheduled at
        /// most this long before or after the first parent's.
        within: Option<Millis>,
        /// `run_if` also considers the runs of the parents' ancestors, and a skipped parent does not prevent the run.
        include_upstream: bool,
    },
}

impl When {
    /// Creates a rule that runs after `schedules`, with default options.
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
