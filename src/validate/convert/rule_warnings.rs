//! Collects the warnings about the rules of many schedules, for manifests and batch requests.
//!
//! Schedules with the same warning share one entry, so that a common warning cannot hide a rare one.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use serde::Deserialize;

use crate::convert::json::is_small_enough_to_parse;
use crate::convert::rule::{self, RuleContext};
use crate::convert::short_history::{self, HistorySettings, RetentionOf};
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::{CompiledRule, ZoneData};
use punctual_model::control::{NATIVE, PlannedChange, ResourceName};
use punctual_model::execution::Labels;
use punctual_wire::{Manifest, ResourceKind, Rule, Span, Warning, limits, v1};

/// Maximum number of different warnings with the same code.
const PER_CODE_MAX: usize = 100;
/// Maximum number of further schedules that one warning names.
const NAMED_MAX: usize = 5;
/// Maximum number of rules that are checked in a batch request, which would otherwise compile every rule twice.
const BATCH_RULES_MAX: usize = 100;
/// The warnings that recommend something that standard cron lacks.
const NATIVE_ADVICE: [&str; 4] = ["day_rule_and", "day_rule_or", "short_months", "uneven_step"];
static NO_LABELS: Labels = Labels::new();

/// What the warnings about a schedule depend on, beside its definition.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    pub zones: &'a ZoneData,
    pub now: Timestamp,
    pub retention_of: RetentionOf<'a>,
}

/// The warnings about the schedules in a set of manifests.
#[derive(Debug)]
pub struct ManifestWarnings {
    of_rules: Vec<Warning>,
    /// The schedules that get `short_history` when they are saved.
    pub short_history: BTreeSet<String>,
}

impl ManifestWarnings {
    #[must_use]
    pub fn into_list(mut self) -> Vec<Warning> {
        let hinted = self.short_history.into_iter();
        self.of_rules.extend(grouped(
            hinted.map(|name| (name, vec![short_history::warning()])),
        ));
        self.of_rules
    }
}

/// Returns the warnings about the schedules in `manifests`. The manifest of a queue or tenant overrides its stored retention.
#[must_use]
pub fn of_manifests(manifests: &[Manifest], around: Surroundings<'_>) -> ManifestWarnings {
    // Validation rejects larger ones.
    let readable = manifests.iter().filter(|it| {
        it.spec.text().len() <= 8 * limits::SPEC_BYTES.longest()
            && is_small_enough_to_parse(&it.spec)
    });
    let planned: BTreeMap<_, _> = readable.clone().filter_map(retention_in).collect();
    let around = Surroundings {
        retention_of: &|name| {
            planned
                .get(name)
                .copied()
                .unwrap_or_else(|| (around.retention_of)(name))
        },
        ..around
    };
    let (hint, mut short_history) = (short_history::warning(), BTreeSet::new());
    let schedules = readable.filter(|it| it.kind == Some(ResourceKind::Schedule));
    let of_rules = grouped(schedules.filter_map(|it| {
        let provider = it.provider.as_deref().unwrap_or(NATIVE);
        let mut warnings = of_spec(it.spec.text(), provider, &it.name, around)?;
        if warnings.pop_if(|last| *last == hint).is_some() {
            short_history.insert(it.name.clone());
        }
        Some((it.name.as_str(), warnings))
    }));
    ManifestWarnings {
        of_rules,
        short_history,
    }
}

/// If the manifest is that of a queue or tenant: its name, and how long it keeps successful runs.
fn retention_in(manifest: &Manifest) -> Option<(ResourceName, Option<Millis>)> {
    use punctual_model::control::ResourceKind::{Queue, Tenant};
    #[derive(Deserialize)]
    struct Spec {
        retention: Retention,
    }
    #[derive(Deserialize)]
    struct Retention {
        succeeded: Span,
    }
    let (kind, name) = manifest
        .resource()
        .filter(|(kind, _)| matches!(kind, Queue | Tenant))?;
    let spec = manifest.spec.parse::<Spec>().ok();
    Some((
        ResourceName::new(kind, name),
        spec.map(|it| it.retention.succeeded.0),
    ))
}

/// Returns the warnings about the schedules that the `changes` of a plan save.
#[must_use]
pub fn of_changes(
    changes: impl Iterator<Item = PlannedChange>,
    around: Surroundings<'_>,
) -> Vec<Warning> {
    let schedules =
        changes.filter(|it| it.name.kind == punctual_model::control::ResourceKind::Schedule);
    grouped(schedules.filter_map(|it| {
        let saved = it.after?;
        let warnings = of_spec(&saved.spec, &saved.provider, &it.name.name, around)?;
        Some((it.name.name, warnings))
    }))
}

fn of_spec(
    spec: &str,
    provider: &str,
    identity: &str,
    around: Surroundings<'_>,
) -> Option<Vec<Warning>> {
    #[derive(Deserialize)]
    struct External {
        cron: String,
    }
    if provider == NATIVE {
        return of_schedule(&serde_json::from_str(spec).ok()?, identity, around);
    }
    // The provider decides the default time zone and what happens at a clock change, so neither gets a warning.
    let rule = Rule {
        cron: Some(serde_json::from_str::<External>(spec).ok()?.cron),
        time_zone: Some("UTC".to_owned()),
        ..Rule::default()
    };
    let mut warnings = of_rule(rule, identity, around)?.0;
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
pub fn of_batch(tenant: &str, items: &[v1::Schedule], around: Surroundings<'_>) -> Vec<Warning> {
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
        Some((name, of_schedule(it, &format!("{tenant}/{name}"), around)?))
    }))
}

/// `identity` is the schedule's name with its tenant. `short_history` comes last.
fn of_schedule(
    schedule: &v1::Schedule,
    identity: &str,
    around: Surroundings<'_>,
) -> Option<Vec<Warning>> {
    let (mut warnings, compiled) = of_rule(schedule.rule.clone(), identity, around)?;
    let settings = HistorySettings {
        tenant: identity.split('/').next().unwrap_or_default(),
        queue: schedule.queue.as_deref().unwrap_or("default"),
        sets_long_history: schedule.long_history.is_some(),
        is_command: schedule.command.is_some(),
        has_key: schedule.schedule_key.is_some(),
        labels: schedule.labels.as_ref().unwrap_or(&NO_LABELS),
        requires: schedule.requires.as_ref().unwrap_or(&NO_LABELS),
    };
    if short_history::is_rare(&compiled, around.now) && settings.may_surprise(around.retention_of) {
        warnings.push(short_history::warning());
    }
    Some(warnings)
}

/// Returns `None` for an invalid rule, which gets an error elsewhere.
fn of_rule(
    mut rule: Rule,
    identity: &str,
    Surroundings { zones, now, .. }: Surroundings<'_>,
) -> Option<(Vec<Warning>, CompiledRule)> {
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
    Some((rule::warnings(&compiled, now), compiled))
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
