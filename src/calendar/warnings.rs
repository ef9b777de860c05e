//! Produces warnings for rules that are valid but may not do what the user expects.
//!
//! Invariants: a warning never changes when a rule fires, and its code is one of [`WARNINGS`].

use super::clock_changes::FireReason;
use super::compiled_rule::{CompiledRule, CronRule, RuleKind};
use super::cron::field::{CronField, CronItem};
use super::cron::{CronExpr, DayFieldCombination, render};
use super::interval::Interval;
use super::local_time::WallTime;
use punctual_base::rule::Dialect;
use punctual_base::time::date::days_in_month;
use punctual_base::time::{Millis, Timestamp};

/// How far ahead to check for clock changes.
const LOOK_AHEAD: Millis = Millis(3 * 366 * 86_400_000);

/// Codes that a [`Warning`] can carry.
pub const WARNINGS: &[&str] = &[
    "clock_change",
    "day_rule_and",
    "day_rule_or",
    "depends_on_executions",
    "every_minute",
    "every_second",
    "fixed_offset_zone",
    "interval_phase",
    "no_time_zone",
    "short_months",
    "uneven_step",
    "weekday_numbers",
];

/// A warning about a valid but possibly surprising rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// One of [`WARNINGS`].
    pub code: &'static str,
    /// A message for users.
    pub detail: String,
}

impl CompiledRule {
    /// The rule's warnings, considering clock changes in the three years after `from`.
    #[must_use]
    pub fn warnings_from(&self, from: Timestamp) -> Vec<Warning> {
        let mut out = Vec::new();
        match &self.kind {
            RuleKind::Cron(rule) => {
                if !self.zone_is_named {
                    out.push(warning(
                        "no_time_zone",
                        "no time_zone is given: read as UTC",
                    ));
                }
                if let Some(expr) = rule.expr(self.seed) {
                    days(rule, &expr, &mut out);
                    numbers(&expr, &mut out);
                    every_minute(&expr, &mut out);
                    steps(&expr, &mut out);
                }
                out.extend(self.clock_change(rule, from));
            }
            RuleKind::AfterEnd(_) => out.push(warning(
                "depends_on_executions",
                "times follow the end of each execution and cannot be listed ahead",
            )),
            RuleKind::Every(grid) => out.extend(self.phase(grid)),
            RuleKind::Rrule(_) if !self.zone_is_named => out.push(warning(
                "no_time_zone",
                "no time_zone is given, so the recurrence takes its days and times from UTC, whatever the zone of start_at",
            )),
            RuleKind::After(_) | RuleKind::At(_) | RuleKind::Repeat(_) | RuleKind::Rrule(_) => {}
        }
        out.extend(fixed_offset_zone(self.zone.name()));
        out.sort_by_key(|w| w.code);
        out
    }

    /// Warns if an interval's first run is not at `start_at`. Users may expect that, but intervals are counted from the
    /// rule's `anchor` time.
    fn phase(&self, grid: &Interval) -> Option<Warning> {
        let start = Timestamp::from_millis(self.from);
        let first = self.next(start.minus(Millis(1)))?.nominal;
        let is_bound = self.from != i64::MIN && self.from > grid.anchor && first != start;
        let anchor = Timestamp::from_millis(grid.anchor);
        let is_earlier = self.from != i64::MIN && self.from < grid.anchor;
        if is_earlier
            && !self
                .from
                .abs_diff(grid.anchor)
                .is_multiple_of(grid.every.unsigned_abs())
        {
            let detail = format!(
                "the interval is counted from the anchor, {anchor}, not from start_at; to count it from start_at, set the \
                 anchor to the same time"
            );
            return Some(warning("interval_phase", detail));
        }
        let detail = format!(
            "the first run is at {first}, not at start_at, because the interval is counted from the anchor, {anchor}; to \
             run first at start_at, set the anchor to the same time"
        );
        is_bound.then(|| warning("interval_phase", detail))
    }

    /// Warns about the first clock change that moves, drops or repeats an occurrence of a fixed-time rule.
    fn clock_change(&self, rule: &CronRule, from: Timestamp) -> Option<Warning> {
        if rule.policy.wildcard {
            return None;
        }
        let until = from.plus(LOOK_AHEAD);
        let (low, high) = (from.millis() / 1_000, until.millis() / 1_000);
        let spans = self.zone.spans().iter();
        let mut changes = spans.filter(|s| (low..high).contains(&s.start));
        changes.find_map(|s| {
            let at = Timestamp::from_millis(s.start * 1_000);
            let hour = Millis::hours(1);
            let label = rule
                .matcher
                .next(s.seen_until.min(s.local_start()), &self.excluded)?;
            if label >= s.seen_until.max(s.local_start()) {
                return None;
            }
            let day = WallTime(label);
            if s.local_start() < s.seen_until {
                let detail = format!(
                    "{day} occurs twice in {} because of a clock change; dst_overlap chooses when the rule fires",
                    self.zone.name()
                );
                return Some(warning("clock_change", detail));
            }
            let became = self
                .next(at.minus(Millis(1)))
                .filter(|f| f.nominal.since(at) < hour);
            let now = match became.map(|f| (f.reason, f.nominal)) {
                Some((FireReason::GapEnd | FireReason::Shifted, t)) => {
                    format!("it runs at {}", self.local(t))
                }
                _ => "it is skipped".to_owned(),
            };
            let zone = self.zone.name();
            let detail = format!("{day} does not exist in {zone}: {now} (dst_gap)");
            Some(warning("clock_change", detail))
        })
    }
}

fn warning(code: &'static str, detail: impl Into<String>) -> Warning {
    Warning {
        code,
        detail: detail.into(),
    }
}

/// Warns about zones whose names people use for a region, although they keep its winter time all year.
fn fixed_offset_zone(name: &str) -> Option<Warning> {
    let (region, fixed) = match name {
        "EST" => ("America/New_York", "America/Panama"),
        "MST" => ("America/Denver", "America/Phoenix"),
        "HST" => ("America/Adak", "Pacific/Honolulu"),
        "GMT" => ("Europe/London", "UTC"),
        _ => return None,
    };
    let detail = format!(
        "the time zone {name} has no daylight saving time; to follow the clock changes, use a zone such as {region}, or use \
         {fixed} to keep the same offset all year"
    );
    Some(warning("fixed_offset_zone", detail))
}

fn days(rule: &CronRule, e: &CronExpr, out: &mut Vec<Warning>) {
    let (dom, dow) = (
        render::field(&e.day_of_month, CronField::DayOfMonth),
        render::field(&e.day_of_week, CronField::DayOfWeek),
    );
    if e.restricts_both_day_fields() && rule.day_match.is_none() {
        if e.day_rule(None) == DayFieldCombination::Either {
            let detail = format!(
                "both day fields are set, so the rule fires on days that match either (day of month {dom}, day of week \
                 {dow}); to fire only on days that match both, set day_match to \"and\""
            );
            out.push(warning("day_rule_or", detail));
        } else {
            let detail = format!(
                "a day field starts with *, so a day must match both (day of month {dom}, day of week {dow}); to fire on \
                 days that match either, set day_match to \"or\""
            );
            out.push(warning("day_rule_and", detail));
        }
    }
    let bits = rule.matcher.month_day_bits();
    // Whether an item selects particular days of the month. `1/1` and `1-31` do not: like `*`, they cover every day.
    let names_days = |item: &CronItem| matches!(item, CronItem::Range { from, to, .. } if (*from, *to) != (1, 31));
    let plain = e.day_of_month.items.iter().any(names_days);
    let last = 63 - bits.leading_zeros().min(63);
    let months = (1..=12u8).filter(|m| rule.matcher.month_bits() >> m & 1 == 1);
    // Use a non-leap year, so that 29 February counts as a day that is sometimes missing.
    let lacking = months
        .filter(|m| u32::from(days_in_month(2_027, *m)) < last)
        .count();
    if plain && !e.day_of_month.starts_with_star && last >= 29 && lacking > 0 {
        let detail = format!(
            "the rule does not fire on day {last} in months that are shorter; to fire on the last day of every month, write L"
        );
        out.push(warning("short_months", detail));
    }
}

fn numbers(e: &CronExpr, out: &mut Vec<Warning>) {
    if e.dialect != Dialect::Unix && !e.day_of_week.is_bare {
        let detail = format!(
            "weekdays are read as {} (in this dialect 1 is Sunday)",
            render::field(&e.day_of_week, CronField::DayOfWeek)
        );
        out.push(warning("weekday_numbers", detail));
    }
    let every_second = e.second.as_ref().is_some_and(|s| s.is_bare);
    if every_second && !e.minute.is_bare {
        out.push(warning(
            "every_second",
            "the first field is seconds, so * there fires sixty times in each matching minute; write 0 to fire once",
        ));
    }
}

/// Warns about rules like `* 3 * * *`, which is usually meant as "at 03:00" but fires sixty times.
fn every_minute(e: &CronExpr, out: &mut Vec<Warning>) {
    let one_hour =
        matches!(e.hour.items.as_slice(), [CronItem::Range { from, to, .. }] if from == to);
    let stepped = e.hour.starts_with_star && !e.hour.is_bare;
    // A bare `*` in the seconds field is handled by a separate warning.
    let at_second = e.second.as_ref().is_none_or(|s| !s.is_bare);
    if at_second && e.minute.is_bare && (one_hour || stepped) {
        let detail = "the minute is *, so the rule fires sixty times in each matching hour; write 0 to fire once";
        out.push(warning("every_minute", detail));
    }
}

fn steps(e: &CronExpr, out: &mut Vec<Warning>) {
    let fields = [
        (e.second.as_ref(), CronField::Second),
        (Some(&e.minute), CronField::Minute),
        (Some(&e.hour), CronField::Hour),
    ];
    for (field, kind) in fields {
        let Some(CronItem::Star { step }) = field.and_then(|f| f.items.first()) else {
            continue;
        };
        if kind.size() % step != 0 {
            let (name, size) = (kind.name(), kind.size());
            let detail = format!(
                "*/{step} starts again at {name} 0, so the interval before that restart is shorter ({size} is not a \
                 multiple of {step}); for equal intervals, use an `every` rule instead"
            );
            out.push(warning("uneven_step", detail));
        }
    }
}
