//! Collects the warnings about the rules of many schedules, for manifests and batch requests.
//!
//! Schedules with the same warning share one entry, so that a common warning cannot hide a rare one.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::Display;

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::convert::json::is_small_enough_to_parse;
use crate::convert::rule::{self, RuleContext};
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::command_job::CRONTAB_LABEL;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::{CompiledRule, ZoneData};
use punctual_model::control::{NATIVE, PlannedChange};
use punctual_wire::{Manifest, ResourceKind, Rule, Warning, limits, v1};

/// Maximum number of different warnings with the same code.
const PER_CODE_MAX: usize = 100;
/// Maximum number of further schedules that one warning names.
const NAMED_MAX: usize = 5;
/// Maximum number of rules that are checked in a batch request, which would otherwise compile every rule twice.
const BATCH_RULES_MAX: usize = 100;
/// The warnings that recommend something that standard cron lacks.
const NATIVE_ADVICE: [&str; 4] = ["day_rule_and", "day_rule_or", "short_months", "uneven_step"];
/// The shortest gap of a monthly rule whose runs roll around holidays.
const MONTHLY: Millis = Millis::days(22);

/// Suggests `long_history` for a schedule that does not set it, if its rule fires monthly or less often.
#[must_use]
pub fn short_history(rule: &CompiledRule, now: Timestamp) -> Option<Warning> {
    let mut at = rule.next(now)?.nominal;
    for _ in 0..2 {
        let next = rule.next(at)?.nominal;
        at = Some(next).filter(|next| next.since(at) >= MONTHLY)?;
    }
    Some(Warning {
        code: "short_history".to_owned(),
        detail: "by default, a successful run and its log are deleted after 3 days, long before the next run; set \
            long_history (--long-history) to keep them, or set it to false to hide this warning"
            .to_owned(),
    })
}

/// Returns the warnings about the schedules in `manifests`.
#[must_use]
pub fn of_manifests(manifests: &[Manifest], zones: &ZoneData, now: Timestamp) -> Vec<Warning> {
    let schedules = manifests.iter().filter(|it| {
        it.kind == Some(ResourceKind::Schedule)
            // Validation rejects larger ones.
            && it.spec.text().len() <= 8 * limits::SPEC_BYTES.longest()
    });
    grouped(schedules.filter_map(|it| {
        let provider = it.provider.as_deref().unwrap_or(NATIVE);
        let spec = is_small_enough_to_parse(&it.spec).then(|| it.spec.text())?;
        Some((
            it.name.as_str(),
            of_spec(spec, provider, &it.name, zones, now)?,
        ))
    }))
}

/// Returns the warnings about the schedules that the `changes` of a plan save.
#[must_use]
pub fn of_changes(
    changes: impl Iterator<Item = PlannedChange>,
    zones: &ZoneData,
    now: Timestamp,
) -> Vec<Warning> {
    let schedules =
        changes.filter(|it| it.name.kind == punctual_model::control::ResourceKind::Schedule);
    grouped(schedules.filter_map(|it| {
        let saved = it.after?;
        let warnings = of_spec(&saved.spec, &saved.provider, &it.name.name, zones, now)?;
        Some((it.name.name, warnings))
    }))
}

fn of_spec(
    spec: &str,
    provider: &str,
    identity: &str,
    zones: &ZoneData,
    now: Timestamp,
) -> Option<Vec<Warning>> {
    #[derive(Deserialize)]
    struct Native {
        rule: Rule,
        long_history: Option<IgnoredAny>,
        command: Option<IgnoredAny>,
    }
    #[derive(Deserialize)]
    struct External {
        cron: String,
    }
    if provider == NATIVE {
        let it: Native = serde_json::from_str(spec).ok()?;
        let checks_history = it.long_history.is_none() && it.command.is_none();
        return of_rule(it.rule, identity, zones, now, checks_history);
    }
    // The provider decides the default time zone and what happens at a clock change, so neither gets a warning.
    let rule = Rule {
        cron: Some(serde_json::from_str::<External>(spec).ok()?.cron),
        time_zone: Some("UTC".to_owned()),
        ..Rule::default()
    };
    let mut warnings = of_rule(rule, identity, zones, now, false)?;
    for warning in &mut warnings {
        if NATIVE_ADVICE.contains(&warning.code.as_str()) {
            warning
                .detail
                .push_str(" (this needs the provider `native`)");
        }
    }
    Some(warnings)
}

/// Returns the warnings about a batch request. In a large one, only the first schedule with each rule is named.
#[must_use]
pub fn of_batch(
    tenant: &str,
    items: &[v1::Schedule],
    zones: &ZoneData,
    now: Timestamp,
) -> Vec<Warning> {
    let mut checked: Vec<&v1::Schedule> = Vec::new();
    for item in items {
        if items.len() <= BATCH_RULES_MAX
            || checked.len() < BATCH_RULES_MAX && checked.iter().all(|it| it.rule != item.rule)
        {
            checked.push(item);
        }
    }
    grouped(checked.into_iter().filter_map(|it| {
        let name = it.schedule_id.as_deref()?;
        let mut required = it.requires.iter().flatten();
        let checks_history = it.long_history.is_none()
            && it.command.is_none()
            && it.schedule_key.is_none()
            && required.all(|(label, _)| label != CRONTAB_LABEL);
        let identity = format!("{tenant}/{name}");
        Some((
            name,
            of_rule(it.rule.clone(), &identity, zones, now, checks_history)?,
        ))
    }))
}

/// Returns `None` for an invalid rule, which gets an error elsewhere.
fn of_rule(
    mut rule: Rule,
    identity: &str,
    zones: &ZoneData,
    now: Timestamp,
    checks_history: bool,
) -> Option<Vec<Warning>> {
    // A calendar may not exist yet.
    (rule.calendars, rule.roll) = (None, None);
    if rule.rrule.is_some() {
        // A recurrence rule is slow to compile, and only its time zone can cause a warning.
        rule = Rule {
            cron: Some("0 * * * *".to_owned()),
            time_zone: Some(rule.time_zone?),
            ..Rule::default()
        };
    }
    let context = RuleContext {
        zones,
        calendars: &|_| None,
        now,
        previous: None,
        identity,
    };
    let (_, compiled) = rule::rule(
        &mut ValidationErrors::default(),
        &FieldPath::Root,
        rule,
        context,
    )?;
    let mut warnings = rule::warnings(&compiled, now);
    if checks_history {
        warnings.extend(short_history(&compiled, now));
    }
    Some(warnings)
}

fn grouped<N: Borrow<str> + Clone + Display>(
    schedules: impl Iterator<Item = (N, Vec<Warning>)>,
) -> Vec<Warning> {
    let mut groups: Vec<(Warning, N, Vec<N>)> = Vec::new();
    let mut left_out = BTreeMap::<String, u64>::new();
    for (name, warnings) in schedules {
        for warning in warnings {
            if let Some((_, _, others)) = groups.iter_mut().find(|it| it.0 == warning) {
                others.push(name.clone());
            } else if groups.iter().filter(|it| it.0.code == warning.code).count() < PER_CODE_MAX {
                groups.push((warning, name.clone(), Vec::new()));
            } else {
                *left_out.entry(warning.code).or_default() += 1;
            }
        }
    }
    let named = groups
        .into_iter()
        .map(|(Warning { code, detail }, first, others)| {
            let also = match others.split_at(others.len().min(NAMED_MAX)) {
                ([], _) => String::new(),
                (all, []) => format!(" (also {})", all.join(", ")),
                (some, more) => format!(" (also {} and {} more)", some.join(", "), more.len()),
            };
            Warning {
                code,
                detail: format!("{first}: {detail}{also}"),
            }
        });
    let counted = left_out.into_iter().map(|(code, count)| Warning {
        detail: format!("further warnings with the code {code} are not listed: {count}"),
        code,
    });
    named.chain(counted).collect()
}
