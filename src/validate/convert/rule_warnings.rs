//! Collects the warnings about the rules of many schedules, for manifests and batch requests.
//!
//! Schedules with the same warning share one entry, so that a common warning cannot hide a rare one.

use serde::Deserialize;

use crate::convert::rule::{self, RuleContext};
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::time::Timestamp;
use punctual_calendar::ZoneData;
use punctual_model::control::NATIVE;
use punctual_wire::{Manifest, ResourceKind, Rule, Warning, limits, v1};

/// Maximum number of different warnings with the same code.
const PER_CODE_MAX: usize = 100;
/// Maximum number of further schedules that one warning names.
const NAMED_MAX: usize = 5;
/// Maximum number of rules that are checked in a batch request, which would otherwise compile every rule twice.
const BATCH_RULES_MAX: usize = 100;

/// Returns the warnings about the schedules in `manifests` that Punctual runs itself.
#[must_use]
pub fn of_manifests(manifests: &[Manifest], zones: &ZoneData, now: Timestamp) -> Vec<Warning> {
    #[derive(Deserialize)]
    struct Spec {
        rule: Rule,
    }
    let schedules = manifests.iter().filter(|it| {
        it.kind == Some(ResourceKind::Schedule)
            && it.provider.as_deref().is_none_or(|name| name == NATIVE)
            // Validation rejects larger ones.
            && it.spec.text().len() <= 8 * limits::SPEC_BYTES.longest()
    });
    grouped(schedules.filter_map(|it| {
        let rule = it.spec.parse::<Spec>().ok()?.rule;
        Some((it.name.as_str(), of_rule(rule, &it.name, zones, now)?))
    }))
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
        Some((
            name,
            of_rule(it.rule.clone(), &format!("{tenant}/{name}"), zones, now)?,
        ))
    }))
}

/// Returns `None` for an invalid rule, which gets an error elsewhere.
fn of_rule(
    mut rule: Rule,
    identity: &str,
    zones: &ZoneData,
    now: Timestamp,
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
    Some(rule::warnings(&compiled, now))
}

fn grouped<'a>(schedules: impl Iterator<Item = (&'a str, Vec<Warning>)>) -> Vec<Warning> {
    let mut groups: Vec<(Warning, &str, Vec<&str>)> = Vec::new();
    for (name, warnings) in schedules {
        for warning in warnings {
            if let Some((_, _, others)) = groups.iter_mut().find(|it| it.0 == warning) {
                others.push(name);
            } else if groups.iter().filter(|it| it.0.code == warning.code).count() < PER_CODE_MAX {
                groups.push((warning, name, Vec::new()));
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
    named.collect()
}
