//! Validates a [`RuleSpec`] and compiles it into the form that `query` uses to find occurrences.
//!
//! Invariants:
//! 1. Compilation is pure: the same spec, time zone data and identity give an equal rule.
//! 2. A validated rule has at least one occurrence, past or future, unless its times depend on other executions.

use std::sync::Arc;

use super::clock_changes::DstPolicy;
use super::cron::matcher::CronMatcher;
use super::cron::{CronExpr, parse};
use super::error::{Code, RuleError};
use super::excluded_days::{CalendarDays, DayExclusions, NONE};
use super::instant;
use super::interval::Interval;
use super::iso_repeat::{CalendarRepeat, IsoRepeat};
use super::local_time::WallTime;
use super::rrule::{self, Rrule};
use super::stable_hash::HashSeed;
use super::zone::Zone;
use super::zone_data::ZoneData;
use punctual_base::ids::ScheduleId;
use punctual_base::limits;
use punctual_base::rule::{DayMatch, Dialect, Roll, RuleSpec, When};
use punctual_base::time::{Millis, Timestamp, duration};
use punctual_base::vocabulary::RunIf;

/// A validated schedule rule, with its time zone and a per-schedule seed for jitter and cron's hashed `H` values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompiledRule {
    pub(super) kind: RuleKind,
    pub(super) zone: Arc<Zone>,
    /// Whether the rule names a time zone, rather than defaulting to UTC.
    pub(super) zone_is_named: bool,
    /// No occurrence before this instant, in milliseconds.
    pub(super) from: i64,
    /// No occurrence after this instant, in milliseconds.
    pub(super) until: i64,
    pub(super) excluded: DayExclusions,
    pub(super) roll: Option<Roll>,
    pub(super) jitter: i64,
    pub(super) seed: HashSeed,
    pub(super) max_occurrences: Option<u64>,
}

/// The compiled form of each kind of rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RuleKind {
    At(i64),
    Cron(Box<CronRule>),
    Every(Interval),
    Repeat(Box<CalendarRepeat>),
    Rrule(Box<Rrule>),
    /// Milliseconds after the previous execution ended.
    AfterEnd(i64),
    /// Runs after other schedules and has no times of its own. The text is the rule's description.
    After(Box<str>),
}

/// A cron expression with its clock-change policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CronRule {
    pub(super) matcher: CronMatcher,
    pub(super) policy: DstPolicy,
    /// The expression's source. It is reparsed for descriptions and warnings, to save memory when many compiled rules
    /// are cached.
    text: Box<str>,
    dialect: Dialect,
    pub(super) day_match: Option<DayMatch>,
}

impl CronRule {
    /// Reparses the expression, which was valid when the rule was compiled.
    pub(super) fn expr(&self, seed: HashSeed) -> Option<CronExpr> {
        parse::parse(&self.text, self.dialect, seed).ok()
    }
}

/// A function that looks up a tenant's calendar by name and returns its excluded days.
pub type CalendarLookup<'a> = dyn Fn(&str) -> Option<Arc<CalendarDays>> + Sync + 'a;

impl CompiledRule {
    /// Validates and compiles a rule. `identity` is `tenant/schedule`, and seeds jitter and cron's hashed `H` values.
    ///
    /// # Errors
    /// All problems found; the list is never empty. A rule whose occurrences are all in the past is valid, but a rule
    /// without any occurrence is rejected with `no_future_occurrence`.
    pub fn new(spec: &RuleSpec, zones: &ZoneData, identity: &str) -> Result<Self, Vec<RuleError>> {
        Self::with_calendars(spec, zones, identity, &|_| None)
    }

    /// Like [`CompiledRule::new`], but can use the tenant's named calendars.
    ///
    /// # Errors
    /// The errors of [`CompiledRule::new`], and `calendar_unknown`.
    pub fn with_calendars(
        spec: &RuleSpec,
        zones: &ZoneData,
        identity: &str,
        calendars: &CalendarLookup<'_>,
    ) -> Result<Self, Vec<RuleError>> {
        let compiled = Self::stored(spec, zones, identity, calendars)?;
        compiled.check_prefix(zones).map_err(|e| vec![e])?;
        compiled.check_it_rolls().map_err(|e| vec![e])?;
        compiled.check_it_fires().map_err(|e| vec![e])?;
        Ok(compiled)
    }

    /// Compiles a stored rule, which was validated earlier. It may have no occurrences, if calendars or time zone data
    /// have changed since.
    ///
    /// # Errors
    /// A time zone or calendar is missing.
    pub fn stored(
        spec: &RuleSpec,
        zones: &ZoneData,
        identity: &str,
        calendars: &CalendarLookup<'_>,
    ) -> Result<Self, Vec<RuleError>> {
        let mut errors = check_limits(spec);
        let excluded = excluded_days(spec, calendars).unwrap_or_else(|e| {
            errors.push(e);
            NONE.clone()
        });
        let seed = HashSeed::of(identity);
        let named = spec.time_zone.as_deref();
        let zone = named.map(|name| zones.zone(name, "/time_zone")).transpose();
        let zone = zone.unwrap_or_else(|e| {
            errors.push(e);
            None
        });
        let kind = match build(spec, zones, zone.as_ref(), seed) {
            Ok(built) if errors.is_empty() => built,
            Ok(_) => return Err(errors),
            Err(more) => {
                errors.extend(more);
                return Err(errors);
            }
        };
        let (kind, zone) = kind;
        // An rrule with a `DTSTART` always names its time zone: either explicitly, or as UTC with a
        // final `Z`.
        let has_start = |text: &str| text.to_ascii_uppercase().contains("DTSTART");
        let zone_is_named =
            zone.is_some() || matches!(&spec.when, When::Rrule(text) if has_start(text));
        let zone = match zone {
            Some(zone) => zone,
            None => zones.zone("UTC", "/time_zone").map_err(|e| vec![e])?,
        };
        let bound = |t: Option<Timestamp>, none| t.map_or(none, Timestamp::millis);
        Ok(Self {
            kind,
            zone,
            zone_is_named,
            from: bound(spec.start_at, i64::MIN),
            until: bound(spec.end_at, i64::MAX),
            excluded,
            roll: spec.roll,
            jitter: i64::try_from(spec.jitter.0).unwrap_or(0),
            seed,
            max_occurrences: spec.max_occurrences,
        })
    }

    /// Whether two schedules with this rule may have different scheduled times, because of hashed cron fields.
    #[must_use]
    pub fn may_use_identity(spec: &RuleSpec) -> bool {
        matches!(&spec.when, When::Cron(text) if text.contains(['H', 'h', '@']))
    }

    /// The same scheduled times, with the jitter of the schedule `identity`.
    #[must_use]
    pub fn jittered_for(&self, identity: &str) -> Self {
        Self {
            seed: HashSeed::of(identity),
            ..self.clone()
        }
    }

    /// The delay of an `after_end` rule; `None` for other rules.
    #[must_use]
    pub const fn after_end(&self) -> Option<Millis> {
        match self.kind {
            RuleKind::AfterEnd(delay) => Some(Millis(delay.unsigned_abs())),
            _ => None,
        }
    }

    /// The name of the rule's time zone.
    #[must_use]
    pub fn time_zone(&self) -> &str {
        self.zone.name()
    }

    /// Checks that a `TZ=` or `CRON_TZ=` prefix in the expression agrees with `time_zone`.
    fn check_prefix(&self, zones: &ZoneData) -> Result<(), RuleError> {
        let name = match &self.kind {
            RuleKind::Cron(rule) if rule.text.contains('=') => {
                rule.expr(self.seed).and_then(|expr| expr.zone_prefix)
            }
            _ => None,
        };
        let Some(name) = name else { return Ok(()) };
        let prefixed = zones.zone(&name, parse::POINTER)?;
        if self.zone.same_time(&prefixed) {
            return Ok(());
        }
        let (a, b) = (prefixed.name(), self.zone.name());
        let detail = format!(
            "the expression's prefix names the time zone {a} but time_zone is {b}: keep one of them, or make them agree"
        );
        Err(RuleError::new(parse::POINTER, Code::ZoneConflict, detail))
    }

    /// Rejects a rule without any occurrence, and points to the field that causes this.
    fn check_it_fires(&self) -> Result<(), RuleError> {
        if matches!(self.kind, RuleKind::After(_)) || self.next(Timestamp::MIN).is_some() {
            return Ok(());
        }
        let refuse =
            |pointer: &str, why: &str| Err(RuleError::new(pointer, Code::NoFutureOccurrence, why));
        if let RuleKind::Cron(rule) = &self.kind
            && rule.matcher.next(0, &NONE).is_none()
        {
            let why = "the rule never fires between 1970 and 2199: it names a day that does not exist, such as 30 February, or a \
             date that never falls on the given weekday";
            return refuse("/cron", why);
        }
        if let RuleKind::Rrule(rule) = &self.kind
            && rule.next(0, &NONE).is_none()
        {
            let why = "the recurrence has no date between DTSTART and 2199";
            return refuse("/rrule", why);
        }
        if self.from != i64::MIN || self.until != i64::MAX {
            let why = "no occurrence lies between start_at and end_at; rules fire only in the years 1970 to 2199";
            let pointer = if self.until == i64::MAX {
                "/start_at"
            } else {
                "/end_at"
            };
            return refuse(pointer, why);
        }
        if self.excluded.is_empty() {
            let why = "the rule never fires: daylight saving changes skip all of its times, and dst_gap is skip";
            return refuse("/dst_gap", why);
        }
        refuse(
            if self.excluded.named.is_empty() {
                "/exclude_dates"
            } else {
                "/calendars"
            },
            "every occurrence falls on an excluded date",
        )
    }
}

/// Compiles the rule's `when`, and returns it with the time zone, which the expression itself may name.
fn build(
    spec: &RuleSpec,
    zones: &ZoneData,
    zone: Option<&Arc<Zone>>,
    seed: HashSeed,
) -> Result<(RuleKind, Option<Arc<Zone>>), Vec<RuleError>> {
    let keep = |kind| Ok((kind, zone.cloned()));
    let one = |e| vec![e];
    match &spec.when {
        When::At(at) if !instant::within_horizon(at.millis()) => {
            Err(one(instant::outside_horizon("/at")))
        }
        When::At(at) => keep(RuleKind::At(at.millis())),
        When::After {
            schedules, run_if, ..
        } => keep(RuleKind::After(after(schedules, *run_if).into())),
        When::Cron(text) => {
            let expr = parse::parse(text, spec.dialect, seed)?;
            let prefixed = expr
                .zone_prefix
                .as_ref()
                .map(|name| zones.zone(name, parse::POINTER));
            let zone = zone.cloned().or(prefixed.transpose().map_err(one)?);
            let policy = DstPolicy {
                wildcard: expr.is_wildcard(),
                gap: spec.dst_gap,
                overlap: spec.dst_overlap,
            };
            let rule = CronRule {
                matcher: CronMatcher::of(&expr, spec.day_match),
                policy,
                text: text.as_str().into(),
                dialect: spec.dialect,
                day_match: spec.day_match,
            };
            Ok((RuleKind::Cron(Box::new(rule)), zone))
        }
        When::Every { every, anchor } => {
            if !instant::within_horizon(anchor.millis()) {
                return Err(one(instant::outside_horizon("/anchor")));
            }
            keep(RuleKind::Every(Interval {
                anchor: anchor.millis(),
                every: length(*every, "/every").map_err(one)?,
                times: None,
            }))
        }
        When::AfterEnd(delay) => keep(RuleKind::AfterEnd(
            length(*delay, "/after_end").map_err(one)?,
        )),
        When::Iso8601(text) => match IsoRepeat::parse(text, zone).map_err(one)? {
            IsoRepeat::Elapsed(interval) => keep(RuleKind::Every(interval)),
            IsoRepeat::Calendar(repeat) => keep(RuleKind::Repeat(Box::new(repeat))),
        },
        When::Rrule(text) => {
            let given = rrule::parse::ParseContext {
                zones,
                zone,
                start: spec.start_at.map(|t| t.millis().div_euclid(1_000)),
            };
            let parsed = rrule::parse::parse(text, given).map_err(one)?;
            parsed.rule.check_reachable().map_err(one)?;
            Ok((RuleKind::Rrule(Box::new(parsed.rule)), parsed.zone))
        }
    }
}

/// Describes a rule that follows other schedules.
fn after(schedules: &[ScheduleId], run_if: RunIf) -> String {
    let names: Vec<&str> = schedules.iter().map(ScheduleId::as_str).collect();
    let (joined_by, one, several) = match run_if {
        RunIf::Succeeded => (" and ", "succeeds", "succeed"),
        RunIf::Failed => (" or ", "fails", "fails"),
        RunIf::Ended => (" and ", "ends", "end"),
    };
    let verb = if names.len() == 1 { one } else { several };
    format!("After {} {verb}", names.join(joined_by))
}

fn check_limits(spec: &RuleSpec) -> Vec<RuleError> {
    let mut errors = Vec::new();
    let mut refuse = |pointer: &str, code, why: &str| {
        errors.push(RuleError::new(pointer, code, why));
    };
    let jitter_max = Millis(limits::JITTER_MS.max);
    if spec.jitter > jitter_max {
        let detail = format!("jitter must be at most {}", duration::format(jitter_max));
        refuse("/jitter", Code::Length, &detail);
    }
    if spec.max_occurrences == Some(0) {
        refuse(
            "/max_occurrences",
            Code::OutOfRange,
            "max_occurrences must be at least 1, or null",
        );
    }
    if let (Some(start), Some(end)) = (spec.start_at, spec.end_at)
        && end < start
    {
        let why = "end_at is before start_at: swap them, or remove one";
        refuse("/end_at", Code::NoFutureOccurrence, why);
    }
    errors
}

fn excluded_days(
    spec: &RuleSpec,
    calendars: &CalendarLookup<'_>,
) -> Result<DayExclusions, RuleError> {
    let mut days = DayExclusions::of_dates(&spec.exclude_dates);
    for (i, name) in spec.calendars.iter().enumerate() {
        let Some(dates) = calendars(name) else {
            let shown: String = name
                .chars()
                .take(80)
                .flat_map(char::escape_default)
                .collect();
            let detail = format!("there is no calendar \"{shown}\": create it first");
            return Err(RuleError::new(
                format!("/calendars/{i}"),
                Code::UnknownCalendar,
                detail,
            ));
        };
        days.named.push((name.clone(), dates));
    }
    Ok(days)
}

fn length(d: Millis, pointer: &str) -> Result<i64, RuleError> {
    let (min, max) = (Millis(limits::EVERY_MS.min), Millis(limits::EVERY_MS.max));
    match i64::try_from(d.0) {
        Ok(ms) if (min..=max).contains(&d) => Ok(ms),
        _ => {
            let [min, max] = [min, max].map(duration::format);
            let detail = format!("at least {min} and at most {max}");
            Err(RuleError::new(pointer, Code::Length, detail))
        }
    }
}

/// Converts an instant in milliseconds to local time in `zone`.
pub(super) fn wall_at(zone: &Zone, ms: i64) -> WallTime {
    WallTime(zone.local_time_at(ms.div_euclid(1_000)))
}
