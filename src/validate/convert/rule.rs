//! Converts schedule rules between JSON and the model.

use std::collections::BTreeSet;

use crate::deadline::is_out_of_time;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::date::CivilDate;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::{self as calendar, CalendarLookup, CompiledRule, RuleError, ZoneData};
use punctual_wire::{self as wire, limits};

/// The inputs needed to validate and compile a rule.
#[derive(Clone, Copy)]
pub struct RuleContext<'a> {
    /// The time zone database that the cluster uses.
    pub zones: &'a ZoneData,
    /// Looks up the tenant's calendars.
    pub calendars: &'a CalendarLookup<'a>,
    /// The cluster's current time. An `every` rule counts its intervals from here unless it sets `anchor`.
    pub now: Timestamp,
    /// The stored rule that is being replaced. If the new rule has the same interval and sets no `anchor`, it counts
    /// its intervals from the same time.
    pub previous: Option<&'a RuleSpec>,
    /// The text `tenant/schedule`, from which jitter and cron `H` values are hashed.
    pub identity: &'a str,
}

/// Validates a rule, converts it to the model and compiles it; `None` if it is invalid.
pub fn rule(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: wire::Rule,
    context: RuleContext<'_>,
) -> Option<(RuleSpec, CompiledRule)> {
    rule_or_parents(issues, at, wire, None, context)
}

/// Like [`rule`], but also for a schedule that runs after other schedules. `after` names them, and replaces the rule's
/// own times.
pub fn rule_or_parents(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: wire::Rule,
    after: Option<When>,
    context: RuleContext<'_>,
) -> Option<(RuleSpec, CompiledRule)> {
    let before = issues.is_empty();
    if wire.cron.is_none() {
        reject_cron_options(issues, at, &wire);
    }
    let mut spec = RuleSpec::new(after.or_else(|| when(issues, at, &wire, context))?);
    spec.dialect = wire.dialect.unwrap_or_default();
    spec.day_match = wire.day_match;
    spec.dst_gap = wire.dst_gap.unwrap_or_default();
    spec.dst_overlap = wire.dst_overlap.unwrap_or_default();
    spec.time_zone = wire.time_zone;
    spec.start_at = wire.start_at.map(|i| i.0);
    spec.end_at = wire.end_at.map(|i| i.0);
    if let (Some(start), Some(end)) = (spec.start_at, spec.end_at)
        && end < start
    {
        issues.add(&at.key("end_at"), "out_of_range", "is before start_at");
    }
    spec.max_occurrences = wire
        .max_occurrences
        .map(|n| issues.number(&at.key("max_occurrences"), n, &limits::MAX_OCCURRENCES));
    spec.jitter = wire.jitter.map_or(Millis::ZERO, |v| {
        issues.span(&at.key("jitter"), v, &limits::JITTER_MS)
    });
    spec.calendars = wire.calendars.unwrap_or_default();
    check_calendars(issues, &at.key("calendars"), &spec.calendars);
    spec.exclude_dates = dates(
        issues,
        &at.key("exclude_dates"),
        wire.exclude_dates,
        &limits::EXCLUDE_DATES,
    );
    spec.roll = wire.roll;
    if before && !issues.is_empty() {
        return None;
    }
    if (matches!(spec.when, When::Rrule(_)) || !spec.calendars.is_empty()) && is_out_of_time() {
        let detail = "was not checked, because the request has used up its computing time (request_computing_ms in \
                      /v1/limits); send fewer schedules in one request";
        issues.add(at, "too_long", detail);
        return None;
    }
    match CompiledRule::with_calendars(&spec, context.zones, context.identity, context.calendars) {
        Ok(compiled) => Some((spec, compiled)),
        Err(errors) => {
            for error in errors {
                add_rule_error(issues, at, error);
            }
            None
        }
    }
}

/// Rejects cron-only options on other kinds of rule. Default values are accepted, because responses include them.
fn reject_cron_options(issues: &mut ValidationErrors, at: &FieldPath<'_>, wire: &wire::Rule) {
    let given = [
        (
            "dialect",
            wire.dialect.unwrap_or_default() != wire::Dialect::default(),
        ),
        ("day_match", wire.day_match.is_some()),
        (
            "dst_gap",
            wire.dst_gap.unwrap_or_default() != wire::DstGap::default(),
        ),
        (
            "dst_overlap",
            wire.dst_overlap.unwrap_or_default() != wire::DstOverlap::default(),
        ),
    ];
    for (name, _) in given.iter().filter(|(_, given)| *given) {
        let detail = "is valid only for a cron rule; remove it, or set it to null";
        issues.add(&at.key(name), "invalid", detail);
    }
}

/// Adds a rule error to `issues`, with its JSON pointer placed under `at`.
fn add_rule_error(issues: &mut ValidationErrors, at: &FieldPath<'_>, error: RuleError) {
    let code = match error.code {
        "rule_unsupported" => "not_supported",
        other => other,
    };
    issues.add_at(
        format!("{}{}", at.pointer(), error.pointer),
        code,
        error.detail,
    );
}

fn when(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: &wire::Rule,
    context: RuleContext<'_>,
) -> Option<When> {
    let given: Vec<&str> = [
        ("at", wire.at.is_some()),
        ("cron", wire.cron.is_some()),
        ("every", wire.every.is_some()),
        ("after_end", wire.after_end.is_some()),
        ("rrule", wire.rrule.is_some()),
        ("iso8601", wire.iso8601.is_some()),
    ]
    .iter()
    .filter(|(_, given)| *given)
    .map(|(name, _)| *name)
    .collect();
    let [only] = given.as_slice() else {
        let detail = match given.is_empty() {
            true => "the rule needs one of the fields at, cron, every, after_end, rrule, iso8601"
                .to_owned(),
            false => format!("has {}: give exactly one of them", given.join(" and ")),
        };
        issues.add(at, "one_rule", detail);
        return None;
    };
    if wire.anchor.is_some() && *only != "every" {
        let detail = format!("is valid only with every; this rule has {only}");
        issues.add(&at.key("anchor"), "invalid", detail);
    }
    if let Some(text) = &wire.at {
        return match calendar::parse_at(text, wire.time_zone.as_deref(), context.zones) {
            Ok(instant) => Some(When::At(instant)),
            Err(error) => {
                add_rule_error(issues, at, error);
                None
            }
        };
    }
    if let Some(text) = &wire.cron {
        return Some(When::Cron(text.clone()));
    }
    if let Some(every) = wire.every {
        let every = issues.span(&at.key("every"), every, &limits::EVERY_MS);
        let anchor = match wire.anchor {
            Some(anchor) => anchor.0,
            None => kept_anchor(every, context.previous).unwrap_or(whole_second(context.now)),
        };
        return Some(When::Every { every, anchor });
    }
    if let Some(delay) = wire.after_end {
        if wire.jitter.is_some_and(|jitter| jitter.0 > Millis::ZERO) {
            let detail =
                "cannot be used with after_end, whose times depend on when executions finish";
            issues.add(&at.key("jitter"), "invalid", detail);
        }
        let delay = issues.span(&at.key("after_end"), delay, &limits::EVERY_MS);
        return Some(When::AfterEnd(delay));
    }
    if let Some(text) = &wire.rrule {
        return Some(When::Rrule(punctual_calendar::stored_rrule(text)));
    }
    wire.iso8601.clone().map(When::Iso8601)
}

/// The time from which the previous rule counted its intervals, if its interval equals `wanted`.
fn kept_anchor(wanted: Millis, previous: Option<&RuleSpec>) -> Option<Timestamp> {
    match previous?.when {
        When::Every { every, anchor } if every == wanted => Some(anchor),
        _ => None,
    }
}

fn whole_second(at: Timestamp) -> Timestamp {
    Timestamp::from_millis(at.millis().div_euclid(1_000) * 1_000)
}

fn check_calendars(issues: &mut ValidationErrors, at: &FieldPath<'_>, names: &[String]) {
    issues.length(at, names.len(), &limits::RULE_CALENDARS);
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        issues.add(at, "invalid", "names a calendar twice");
    }
}

/// Parses a list of local dates, and returns them sorted and deduplicated.
pub fn dates(
    issues: &mut ValidationErrors,
    place: &FieldPath<'_>,
    texts: Option<Vec<String>>,
    bound: &limits::Bound,
) -> Vec<CivilDate> {
    let texts = texts.unwrap_or_default();
    issues.length(place, texts.len(), bound);
    let mut dates = Vec::with_capacity(texts.len());
    for (i, text) in texts.iter().enumerate() {
        match text.parse() {
            Ok(date) => dates.push(date),
            Err(why) => issues.add(&place.index(i), "invalid", format!("{why}")),
        }
    }
    dates.sort_unstable();
    dates.dedup();
    dates
}

#[must_use]
pub fn rule_out(model: &RuleSpec) -> wire::Rule {
    let mut out = wire::Rule {
        time_zone: model.time_zone.clone(),
        dialect: Some(model.dialect),
        day_match: model.day_match,
        dst_gap: Some(model.dst_gap),
        dst_overlap: Some(model.dst_overlap),
        start_at: model.start_at.map(wire::Instant),
        end_at: model.end_at.map(wire::Instant),
        max_occurrences: model.max_occurrences,
        jitter: Some(model.jitter.into()),
        roll: model.roll,
        calendars: Some(model.calendars.clone()),
        exclude_dates: Some(
            model
                .exclude_dates
                .iter()
                .map(ToString::to_string)
                .collect(),
        ),
        ..wire::Rule::default()
    };
    match &model.when {
        When::At(at) => out.at = Some(at.to_rfc3339()),
        When::Cron(text) => out.cron = Some(text.clone()),
        When::Every { every, anchor } => {
            out.every = Some((*every).into());
            out.anchor = Some(wire::Instant(*anchor));
        }
        When::AfterEnd(delay) => out.after_end = Some((*delay).into()),
        When::Rrule(text) => out.rrule = Some(text.clone()),
        When::Iso8601(text) => out.iso8601 = Some(text.clone()),
        // In JSON, the schedules to run after are a field of the schedule, not of its rule.
        When::After { .. } => {}
    }
    out
}

#[must_use]
pub fn warnings(compiled: &CompiledRule, now: Timestamp) -> Vec<wire::Warning> {
    compiled
        .warnings_from(now)
        .into_iter()
        .map(|w| wire::Warning {
            code: w.code.to_owned(),
            detail: w.detail,
        })
        .collect()
}

#[must_use]
pub fn preview_out(preview: calendar::Preview) -> wire::PreviewResult {
    wire::PreviewResult {
        occurrences: preview
            .occurrences
            .into_iter()
            .map(|o| wire::PreviewedOccurrence {
                nominal_at: wire::Instant(o.nominal_at),
                due_at: wire::Instant(o.due_at),
                local: o.local,
                reason: o.reason.as_str().to_owned(),
            })
            .collect(),
        exhausted: preview.exhausted,
        description: preview.description,
        expression: preview.expression,
        warnings: preview
            .warnings
            .into_iter()
            .map(|w| wire::Warning {
                code: w.code.to_owned(),
                detail: w.detail,
            })
            .collect(),
        zone_changes: preview
            .zone_changes
            .into_iter()
            .map(|c| wire::ZoneChange {
                at: wire::Instant(c.at),
                from: c.from,
                to: c.to,
            })
            .collect(),
        tzdata: preview.tzdata,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_772_000_000_123);

    fn read(text: &str) -> Result<RuleSpec, crate::problem::Error> {
        let zones = ZoneData::bundled();
        let mut issues = ValidationErrors::default();
        let root = FieldPath::Root;
        let context = RuleContext {
            zones: &zones,
            calendars: &|_| None,
            now: NOW,
            previous: None,
            identity: "default/x",
        };
        let wire = serde_json::from_str(text).unwrap();
        let found = rule(&mut issues, &root.key("rule"), wire, context);
        issues.finish()?;
        Ok(found.expect("a rule without issues").0)
    }

    #[test]
    fn rule_errors_point_to_the_invalid_field() {
        for (text, pointer, code) in [
            ("{}", "/rule", "one_rule"),
            (r#"{"cron":"* * * * *","every":"5s"}"#, "/rule", "one_rule"),
            (
                r#"{"cron":"61 * * * *"}"#,
                "/rule/cron",
                "cron_out_of_range",
            ),
            (
                r#"{"cron":"0 0 30 2 *"}"#,
                "/rule/cron",
                "no_future_occurrence",
            ),
            (
                r#"{"cron":"0 0 * * *","time_zone":"Mars/Base"}"#,
                "/rule/time_zone",
                "time_zone_unknown",
            ),
            (
                r#"{"every":"1h","dialect":"quartz"}"#,
                "/rule/dialect",
                "invalid",
            ),
            (
                r#"{"rrule":"DTSTART:20260101T000000Z\nRRULE:FREQ=DAILY","dst_gap":"skip"}"#,
                "/rule/dst_gap",
                "invalid",
            ),
            (
                r#"{"iso8601":"R/2026-01-31T09:00:00Z/P1M","dst_overlap":"both"}"#,
                "/rule/dst_overlap",
                "invalid",
            ),
            (
                r#"{"at":"2027-01-01T00:00:00Z","day_match":"and"}"#,
                "/rule/day_match",
                "invalid",
            ),
            (r#"{"every":"10ms"}"#, "/rule/every", "out_of_range"),
            (r#"{"after_end":"5ms"}"#, "/rule/after_end", "out_of_range"),
            (
                r#"{"after_end":"5s","jitter":"1s"}"#,
                "/rule/jitter",
                "invalid",
            ),
            (r#"{"at":"soon"}"#, "/rule/at", "instant_syntax"),
            (
                r#"{"cron":"0 0 * * *","anchor":"2026-01-01T00:00:00Z"}"#,
                "/rule/anchor",
                "invalid",
            ),
            (
                r#"{"every":"5s","calendars":["holidays"]}"#,
                "/rule/calendars/0",
                "calendar_unknown",
            ),
            (
                r#"{"every":"1d","exclude_dates":["2026-02-30"]}"#,
                "/rule/exclude_dates/0",
                "invalid",
            ),
        ] {
            let error = read(text).expect_err(text);
            assert_eq!(error.errors[0].pointer, pointer, "{text}: {error:?}");
            assert_eq!(error.errors[0].code, code, "{text}: {error:?}");
        }
    }

    #[test]
    fn an_interval_is_anchored_at_the_whole_second_and_keeps_a_stored_anchor() {
        let first = read(r#"{"every":"10s"}"#).unwrap();
        let anchor = Timestamp::from_millis(1_772_000_000_000);
        let every = Millis::secs(10);
        assert_eq!(first.when, When::Every { every, anchor });
        assert_eq!(kept_anchor(every, Some(&first)), Some(anchor));
        assert_eq!(kept_anchor(Millis::secs(11), Some(&first)), None);
    }

    #[test]
    fn rules_round_trip_through_responses() {
        for text in [
            r#"{"cron":"0 9 * * MON-FRI","time_zone":"Europe/Berlin","day_match":"and","dst_gap":"shift"}"#,
            r#"{"at":"2027-01-01T00:00:00Z"}"#,
            r#"{"after_end":"90s","exclude_dates":["2026-12-24"],"time_zone":"Europe/Berlin"}"#,
            r#"{"every":"90m","jitter":"1m","end_at":"2028-01-01T00:00:00Z","max_occurrences":5}"#,
        ] {
            let spec = read(text).unwrap();
            let again = serde_json::to_string(&rule_out(&spec)).unwrap();
            assert_eq!(read(&again).unwrap(), spec, "{again}");
        }
    }
}
