//! Computes a rule's next occurrences with explanations, for `POST /v1/schedules:preview` and `punctual preview`. The
//! computation is pure, and its cost is limited.
//!
//! Invariant: the occurrences are exactly those that a schedule with this rule and identity would have.

use super::clock_changes::FireReason;
use super::compiled_rule::{CompiledRule, RuleKind};
use super::cron::{describe, render};
use super::error::RuleError;
use super::local_time::WallTime;
use super::warnings::Warning;
use super::zone::offset_text;
use super::zone_data::ZoneData;
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp, duration};
use punctual_base::width;

/// Maximum number of occurrences in a preview.
pub const COUNT_MAX: usize = 1_000;
/// Maximum number of clock changes in a preview.
const CHANGES_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The occurrences in time order.
    pub occurrences: Vec<Occurrence>,
    /// There is no further occurrence after these.
    pub exhausted: bool,
    /// The rule in plain English.
    pub description: String,
    /// The normalised cron expression, with weekday names and with `H` replaced by its hashed value; `None` for other
    /// rules.
    pub expression: Option<String>,
    /// Warnings, sorted by code. They cover clock changes after the preview's start; use
    /// [`CompiledRule::warnings_from`] for another start time.
    pub warnings: Vec<Warning>,
    /// The zone's clock changes between the preview's start and its last occurrence; at most 20.
    pub zone_changes: Vec<ZoneChange>,
    /// The release of the time zone database that the preview used.
    pub tzdata: String,
}

/// One occurrence of a preview.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occurrence {
    /// The scheduled time, without jitter.
    pub nominal_at: Timestamp,
    /// The scheduled time plus jitter.
    pub due_at: Timestamp,
    /// The scheduled time in the rule's time zone.
    pub local: String,
    /// Whether a clock change or an excluded date affected the time.
    pub reason: FireReason,
}

/// A clock change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneChange {
    /// First instant of the new offset.
    pub at: Timestamp,
    /// The local time with the old offset, such as `2026-03-29T02:00:00+01:00`.
    pub from: String,
    /// The local time with the new offset.
    pub to: String,
}

/// Previews the first `count` (at most 1,000) occurrences strictly later than `after`.
///
/// # Errors
/// The same as [`CompiledRule::new`].
pub fn preview(
    spec: &RuleSpec,
    zones: &ZoneData,
    identity: &str,
    after: Timestamp,
    count: usize,
) -> Result<Preview, Vec<RuleError>> {
    Ok(CompiledRule::new(spec, zones, identity)?.preview(zones.release(), after, count))
}

impl CompiledRule {
    /// As [`preview`], for a rule that is compiled already. `release` is the zone data it was
    /// compiled with.
    #[must_use]
    pub fn preview(&self, release: &str, after: Timestamp, count: usize) -> Preview {
        let most = self.max_occurrences.map(width::to_usize);
        let count = count.min(COUNT_MAX);
        let limit = most.map_or(count, |m| m.min(count));
        let mut occurrences = Vec::new();
        let mut at = after;
        let mut exhausted = false;
        // Rules that run after a previous execution or after other schedules have no times of their own to list.
        let listable = !matches!(self.kind, RuleKind::AfterEnd(_) | RuleKind::After(_));
        while listable && occurrences.len() < limit {
            let Some(fire) = self.next(at) else {
                exhausted = true;
                break;
            };
            at = fire.nominal;
            occurrences.push(Occurrence {
                nominal_at: at,
                due_at: self.due_at(at),
                local: self.local(at),
                reason: fire.reason,
            });
        }
        let spent = most.is_some_and(|m| occurrences.len() >= m);
        exhausted |= listable && (spent || self.next(at).is_none());
        Preview {
            occurrences,
            exhausted,
            description: self.describe(),
            expression: self.expression(),
            warnings: self.warnings_from(after),
            zone_changes: self.zone_changes(after, at),
            tzdata: release.to_owned(),
        }
    }

    /// The normalised cron expression, with weekday names and with `H` replaced by its hashed value; `None` for other
    /// rules.
    #[must_use]
    pub fn expression(&self) -> Option<String> {
        match &self.kind {
            RuleKind::Cron(rule) => rule.expr(self.seed).map(|e| render::expr(&e)),
            _ => None,
        }
    }

    /// The rule in plain English, with its zone.
    #[must_use]
    pub fn describe(&self) -> String {
        let zone = self.zone.name();
        let mut text = match &self.kind {
            RuleKind::At(at) => format!("Once, at {}", self.local(Timestamp::from_millis(*at))),
            RuleKind::Cron(rule) => {
                let expr = rule.expr(self.seed);
                let text = expr.map(|e| describe::expr(&e, rule.day_match));
                format!("{} ({zone})", text.unwrap_or_default())
            }
            RuleKind::Every(grid) => {
                let every = duration::format(Millis(grid.every.unsigned_abs()));
                let anchor = Timestamp::from_millis(grid.anchor);
                let times = grid.times.map_or(String::new(), |n| format!(", {n} times"));
                format!("Every {every}, counted from {anchor}{times}")
            }
            RuleKind::Repeat(repeat) => format!("{} ({zone})", repeat.describe()),
            RuleKind::Rrule(rule) => {
                let (text, start) = (&rule.text, WallTime(rule.start));
                format!("By the recurrence {text}, counted from {start} ({zone})")
            }
            RuleKind::After(text) => text.to_string(),
            RuleKind::AfterEnd(delay) => {
                let delay = duration::format(Millis(delay.unsigned_abs()));
                format!("{delay} after the previous execution ended")
            }
        };
        if self.from != i64::MIN {
            text.push_str(&format!(", from {}", Timestamp::from_millis(self.from)));
        }
        if self.until != i64::MAX {
            text.push_str(&format!(", until {}", Timestamp::from_millis(self.until)));
        }
        match self.excluded.own.len() {
            0 => {}
            1 => text.push_str(", except on 1 date"),
            n => text.push_str(&format!(", except on {n} dates")),
        }
        for (name, _) in &self.excluded.named {
            text.push_str(&format!(", by the calendar {name}"));
        }
        if let Some(roll) = self.roll {
            text.push_str(&format!(", rolled to the {} included day", roll.as_str()));
        }
        text
    }

    /// The zone's clock changes in `from..=to`.
    fn zone_changes(&self, from: Timestamp, to: Timestamp) -> Vec<ZoneChange> {
        let (low, high) = (
            from.millis().div_euclid(1_000),
            to.millis().div_euclid(1_000),
        );
        let spans = self.zone.spans().iter();
        let within = spans.filter(|s| (low..=high).contains(&s.start));
        let side = |label: i64, offset: i64| format!("{}{}", WallTime(label), offset_text(offset));
        within
            .take(CHANGES_MAX)
            .map(|s| ZoneChange {
                at: Timestamp::from_millis(s.start * 1_000),
                from: side(s.start + s.offset_before, s.offset_before),
                to: side(s.local_start(), s.offset),
            })
            .collect()
    }
}
