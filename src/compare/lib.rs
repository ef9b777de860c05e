//! Compares when a cron expression fires in Punctual and in a program that uses the `cron` and `chrono-tz` crates.
//! Users can then see each difference and its reason before they migrate.
//!
//! In names, "here" means Punctual, and "there" means the `cron` crate. This crate uses no clock, files or network.
//!
//! Invariants:
//! 1. Every time in the compared period at which only one side fires is counted, with one reason.
//! 2. At most [`STEPS_MAX`] run times are examined. [`Comparison::until`] says how far the comparison got.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

use std::collections::BTreeMap;

use serde::Serialize;

use punctual_base::rule::{DayMatch, RuleSpec, When};
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::{CompiledRule, FireReason, FireTime, ZoneData};
use punctual_wire::{Instant, Rule};

mod cron_crate;

use cron_crate::CronCrateScheduler;

/// Length of the compared period: one year.
const AHEAD: Millis = Millis(365 * 86_400_000);
/// Maximum number of run times to examine. It is enough for every minute of a year.
const STEPS_MAX: u64 = 1_000_000;
/// The last year that the `cron` crate supports.
const CRON_CRATE_LAST_YEAR: &str = "2100";

/// The input of a comparison: an expression, its time zone and the period.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The cron expression, in the syntax of the `cron` crate or of a crontab.
    pub cron: &'a str,
    /// The IANA name of the time zone.
    pub time_zone: &'a str,
    /// The comparison covers the year after this time.
    pub after: Timestamp,
    /// Maximum number of differences to list. All differences are counted.
    pub shown: usize,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Comparison {
    /// The end of the period that was compared.
    pub until: Instant,
    /// Whether the whole year was compared. It is false if the `cron` crate rejected the input, or there were too many
    /// run times to examine.
    pub complete: bool,
    /// Why Punctual rejects the expression as written. An equivalent rule is compared instead.
    pub refused_here: Option<String>,
    /// Why the `cron` crate rejects the expression or time zone. If set, nothing was compared.
    pub refused_there: Option<String>,
    /// The expression that was passed to the `cron` crate, if a seconds field had to be added.
    pub compared_as: Option<String>,
    /// Number of run times that differ.
    pub total: u64,
    /// Number of differences for each reason.
    pub reasons: Vec<Counted>,
    /// The first differences, up to [`Question::shown`].
    pub differences: Vec<Difference>,
    /// A Punctual rule with the same local times as the `cron` crate uses, if the original expression gives other
    /// times.
    pub rule_as_there: Option<serde_json::Value>,
}

/// A time at which only one of the two schedulers fires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub at: Instant,
    /// The local time in the compared time zone.
    pub local: String,
    /// The scheduler that fires at this time.
    pub fires: Side,
    /// Why the other scheduler does not fire.
    pub reason: Reason,
}

/// The number of differences that have one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Counted {
    pub reason: Reason,
    /// Number of run times that differ for this reason.
    pub count: u64,
    /// A human-readable explanation of the reason.
    pub detail: &'static str,
}

/// One of the two schedulers that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// Punctual.
    Here,
    /// A scheduler built on the `cron` crate.
    There,
}

macro_rules! reasons {
    ($($name:ident = $word:literal, $detail:literal;)*) => {
        /// Why Punctual and the `cron` crate fire at different times.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Reason { $(#[doc = $detail] $name,)* }

        impl Reason {
            /// The reason's short name, such as `day_numbers`.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $word,)* }
            }

            /// A human-readable explanation of the reason.
            #[must_use]
            pub const fn detail(self) -> &'static str {
                match self { $(Self::$name => $detail,)* }
            }
        }
    };
}

reasons! {
    DayNumbers = "day_numbers", "day of week 1 is Monday in Punctual and Sunday in the cron crate; write names, such as MON";
    DayFields = "day_fields",
        "day of month and day of week are both restricted: Punctual fires when either matches, the cron crate only when both do";
    LostTime = "lost_time",
        "a clock change skips this time of day: Punctual runs the job once, right after the change; the cron crate does not run it";
    RepeatedTime = "repeated_time",
        "a clock change repeats this time of day: Punctual runs the job once; the cron crate runs it twice";
    YearsEnd = "years_end", "the cron crate does not fire after the year 2100";
    ZoneData = "zone_data", "the time zone data in chrono-tz is older than Punctual's, and has a different offset for this time";
}

/// Compares the run times in the year after `question.after`.
///
/// # Errors
/// Punctual's error message, if neither scheduler can parse the expression, or the time zone is unknown.
pub fn compare(question: Question<'_>, zones: &ZoneData) -> Result<Comparison, String> {
    within(STEPS_MAX, question, zones)
}

fn within(steps_max: u64, question: Question<'_>, zones: &ZoneData) -> Result<Comparison, String> {
    let compiled = |cron: &str, day_match| {
        let mut spec = RuleSpec::new(When::Cron(cron.to_owned()));
        spec.time_zone = Some(question.time_zone.to_owned());
        spec.day_match = day_match;
        CompiledRule::new(&spec, zones, "default/compare").map_err(|errors| {
            let details: Vec<_> = errors.into_iter().map(|e| e.detail).collect();
            details.join("; ")
        })
    };
    let ours = compiled(question.cron, None);
    let (schedule, compared_as) = match cron_crate::read(question.cron) {
        Ok(read) => read,
        // The `cron` crate rejects the expression, so there is nothing to compare.
        Err(refused) => return ours.map(|_| Comparison::refused_there(question.after, refused)),
    };
    let rule = Rule::from(&schedule);
    let text = rule.cron.clone().unwrap_or_default();
    let as_there = compiled(&text, rule.day_match.map(|_| DayMatch::And));
    let (here, refused_here) = match (ours, &as_there) {
        (Ok(ours), _) => (ours, None),
        (Err(refused), Ok(as_there)) => (as_there.clone(), Some(refused)),
        (Err(refused), Err(_)) => return Err(refused),
    };
    let zone = here.time_zone().to_owned();
    let Some(process) = CronCrateScheduler::new(schedule, &zone, question.after) else {
        let refused = format!("chrono-tz does not know the time zone {zone}");
        return Ok(Comparison::refused_there(question.after, refused));
    };
    let sides = RuleInterpretations {
        here,
        as_there: as_there.ok(),
        by_name: compiled(&text, None).ok(),
    };
    let mut comparison = sides.walk(process, question, steps_max);
    comparison.refused_here = refused_here;
    comparison.compared_as = compared_as;
    let reads_otherwise = |c: &Counted| matches!(c.reason, Reason::DayNumbers | Reason::DayFields);
    if comparison.refused_here.is_some() || comparison.reasons.iter().any(reads_otherwise) {
        comparison.rule_as_there = Some(short(&rule, &zone));
    }
    Ok(comparison)
}

impl Comparison {
    const fn refused_there(after: Timestamp, refused: String) -> Self {
        Self {
            until: Instant(after),
            complete: false,
            refused_here: None,
            refused_there: Some(refused),
            compared_as: None,
            total: 0,
            reasons: Vec::new(),
            differences: Vec::new(),
            rule_as_there: None,
        }
    }
}

/// Builds a rule's JSON with only the relevant fields.
fn short(rule: &Rule, zone: &str) -> serde_json::Value {
    let mut fields = serde_json::Map::new();
    fields.insert("cron".into(), rule.cron.as_deref().into());
    fields.insert("time_zone".into(), zone.into());
    if rule.day_match.is_some() {
        fields.insert("day_match".into(), "and".into());
    }
    fields.into()
}

/// Three interpretations of an expression, going step by step from Punctual's to the `cron` crate's. The step at which
/// a run time changes identifies the reason for a difference.
struct RuleInterpretations {
    /// The expression as Punctual interprets it.
    here: CompiledRule,
    /// The expression with the `cron` crate's weekday numbering.
    by_name: Option<CompiledRule>,
    /// Like `by_name`, but both day fields must match, which gives exactly the `cron` crate's local times. `None` if
    /// there are no such times.
    as_there: Option<CompiledRule>,
}

impl RuleInterpretations {
    fn walk(
        &self,
        mut process: CronCrateScheduler,
        question: Question<'_>,
        steps_max: u64,
    ) -> Comparison {
        let end = question.after.plus(AHEAD);
        let (mut until, mut last) = (end, question.after);
        let mut differences = Vec::new();
        let mut counts = BTreeMap::new();
        let mut ours = self.here.next(question.after);
        let mut theirs = process.next();
        for step in 0.. {
            let mine = ours.map(|f| f.nominal).filter(|at| *at <= end);
            let other = theirs.filter(|at| *at <= end);
            let Some(at) = mine.into_iter().chain(other).min() else {
                break;
            };
            if step == steps_max {
                until = last;
                break;
            }
            last = at;
            let fire = ours.filter(|f| f.nominal == at);
            let start = theirs.filter(|start| *start == at);
            let found = match (fire, start) {
                (Some(fire), None) => Some((Side::Here, self.reason(at, Some(fire), &process))),
                (None, Some(_)) => Some((Side::There, self.reason(at, None, &process))),
                _ => None,
            };
            if let Some((fires, reason)) = found {
                *counts.entry(reason).or_insert(0) += 1;
                if differences.len() < question.shown {
                    differences.push(Difference {
                        at: Instant(at),
                        local: self.here.local(at),
                        fires,
                        reason,
                    });
                }
            }
            if fire.is_some() {
                ours = self.here.next(at);
            }
            if start.is_some() {
                theirs = process.next();
            }
        }
        let counted = |(reason, count): (Reason, u64)| Counted {
            reason,
            count,
            detail: reason.detail(),
        };
        Comparison {
            until: Instant(until),
            complete: until == end,
            refused_here: None,
            refused_there: None,
            compared_as: None,
            total: counts.values().sum(),
            reasons: counts.into_iter().map(counted).collect(),
            differences,
            rule_as_there: None,
        }
    }

    /// Finds why only one scheduler fires at `at`. `fire` is Punctual's run at that time, if any.
    fn reason(
        &self,
        at: Timestamp,
        fire: Option<FireTime>,
        process: &CronCrateScheduler,
    ) -> Reason {
        let names = |rule: &CompiledRule| {
            let next = rule.next(at.minus(Millis(1)));
            next.is_some_and(|f| f.nominal == at)
        };
        let here = fire.is_some();
        if self.as_there.as_ref().is_some_and(names) != here {
            let same_days = self.by_name.as_ref().is_some_and(names) == here;
            return if same_days {
                Reason::DayFields
            } else {
                Reason::DayNumbers
            };
        }
        // Both schedulers interpret the expression alike here, so the difference comes from how they handle time.
        let local = self.here.local(at);
        if !local.starts_with(&process.local(at)) {
            return Reason::ZoneData;
        }
        match fire.map(|f| f.reason) {
            Some(FireReason::GapEnd | FireReason::Shifted) => Reason::LostTime,
            Some(_) if local.get(..4) > Some(CRON_CRATE_LAST_YEAR) => Reason::YearsEnd,
            _ => Reason::RepeatedTime,
        }
    }
}

#[cfg(test)]
mod tests;
