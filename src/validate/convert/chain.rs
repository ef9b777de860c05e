//! Converts the fields that make a schedule run after other schedules or on every host.

use crate::convert::schedule_name;
use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::excerpt::excerpt;
use punctual_base::ids::ScheduleId;
use punctual_base::rule::When;
use punctual_model::host::{self, EachHost};
use punctual_wire::{self as wire, limits, v1};

/// The rule of a chained schedule; `None` if the schedule has no parents.
pub fn after(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    body: &v1::Schedule,
) -> Option<When> {
    let place = at.key("after_schedules");
    let Some(names) = &body.after_schedules else {
        let options = [
            ("run_if", body.run_if.is_some()),
            ("parents_within", body.parents_within.is_some()),
            ("include_upstream", body.include_upstream == Some(true)),
        ];
        for (name, _) in options.iter().filter(|(_, is_given)| *is_given) {
            let detail = format!(
                "is valid only with after_schedules; name the parent schedules there, or remove {name}"
            );
            issues.add(&at.key(name), "invalid", detail);
        }
        return None;
    };
    issues.length(&place, names.len(), &limits::PARENTS);
    let mut schedules: Vec<ScheduleId> = Vec::with_capacity(names.len());
    for (i, name) in names.iter().enumerate() {
        let place = place.index(i);
        if schedules.iter().any(|earlier| earlier.as_str() == name) {
            let detail = format!("{name} is listed twice; remove one");
            issues.add(&place, "duplicate", detail);
        }
        schedules.extend(schedule_name(issues, &place, name));
    }
    reject_times(issues, &at.key("rule"), &body.rule);
    let (run_if, include_upstream) = (
        body.run_if.unwrap_or_default(),
        body.include_upstream == Some(true),
    );
    if include_upstream && run_if == wire::RunIf::Succeeded {
        let detail =
            "needs run_if \"failed\" or \"ended\"; set one of them, or remove include_upstream";
        issues.add(&at.key("include_upstream"), "contradiction", detail);
    }
    let window = |span| issues.span(&at.key("parents_within"), span, &limits::PARENTS_WITHIN_MS);
    Some(When::After {
        schedules,
        run_if,
        within: body.parents_within.map(window),
        include_upstream,
    })
}

/// Rejects timing fields such as `cron` on a schedule that runs after others. Empty values are accepted, because
/// responses include them.
fn reject_times(issues: &mut ValidationErrors, at: &FieldPath<'_>, rule: &wire::Rule) {
    let has_items = |list: &Option<Vec<String>>| list.as_ref().is_some_and(|list| !list.is_empty());
    let given = [
        ("at", rule.at.is_some()),
        ("cron", rule.cron.is_some()),
        ("every", rule.every.is_some()),
        ("anchor", rule.anchor.is_some()),
        ("after_end", rule.after_end.is_some()),
        ("rrule", rule.rrule.is_some()),
        ("iso8601", rule.iso8601.is_some()),
        ("time_zone", rule.time_zone.is_some()),
        ("start_at", rule.start_at.is_some()),
        ("end_at", rule.end_at.is_some()),
        ("max_occurrences", rule.max_occurrences.is_some()),
        ("jitter", rule.jitter.is_some_and(|jitter| jitter.0.0 > 0)),
        ("calendars", has_items(&rule.calendars)),
        ("exclude_dates", has_items(&rule.exclude_dates)),
        ("roll", rule.roll.is_some()),
    ];
    for (name, _) in given.iter().filter(|(_, is_given)| *is_given) {
        let detail = "cannot be combined with after_schedules, because the schedule takes its times from its parents; remove \
            one of them (in a patch, set it to null)";
        issues.add(&at.key(name), "contradiction", detail);
    }
}

/// The settings of a schedule that runs on every host; `None` for other schedules.
pub fn each(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    body: &v1::Schedule,
) -> Option<EachHost> {
    let mut limit = |name: &str, value: Option<u32>, bound: &limits::Bound| {
        let place = at.key(name);
        let value = issues.count(&place, value?, bound);
        if body.each.is_none() {
            let detail =
                format!("is valid only with \"each\": \"host\"; add that, or remove {name}");
            issues.add(&place, "invalid", detail);
        }
        Some(value)
    };
    let settings = EachHost {
        max_parallel: limit("max_parallel", body.max_parallel, &limits::HOSTS_AT_ONCE),
        max_failures: limit("max_failures", body.max_failures, &limits::HOST_FAILURES),
    };
    let label = body.each.as_deref()?;
    if label != host::LABEL {
        let detail = format!(
            "{:?} is not supported; use \"host\", and start each worker with the label host=NAME",
            excerpt(label)
        );
        issues.add(&at.key("each"), "invalid", detail);
    }
    let requires = body.requires.as_ref();
    if requires.is_some_and(|labels| labels.contains_key(host::LABEL)) {
        let detail = "cannot be combined with the field `each`, which assigns one job to every host; select hosts by another label, such as role";
        issues.add(
            &at.key("requires").key(host::LABEL),
            "contradiction",
            detail,
        );
    }
    Some(settings)
}
