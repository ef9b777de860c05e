//! Converts calendars between JSON and the model.

use crate::convert::rule::dates;
use crate::convert::same_as_path;
use crate::field_errors::{FieldPath, ValidationErrors};
use crate::problem::Error;
use punctual_base::ids::CalendarId;
use punctual_base::rule::CalendarSpec;
use punctual_base::time::date::CivilDate;
use punctual_calendar::CalendarDays;
use punctual_wire::{limits, v1};

pub fn spec(body: v1::Calendar, id: &CalendarId) -> Result<CalendarSpec, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    same_as_path(
        &mut issues,
        &root.key("calendar"),
        body.calendar.as_deref(),
        id.as_str(),
    );
    let mut dates = |field, texts| {
        dates(
            &mut issues,
            &root.key(field),
            texts,
            &limits::CALENDAR_DATES,
        )
    };
    let spec = CalendarSpec {
        description: body.description.unwrap_or_default(),
        exclude_rules: body.exclude_rules.unwrap_or_default(),
        include_rules: body.include_rules.unwrap_or_default(),
        exclude_dates: dates("exclude_dates", body.exclude_dates),
        include_dates: dates("include_dates", body.include_dates),
    };
    issues.length(
        &root.key("description"),
        spec.description.len(),
        &limits::DESCRIPTION_BYTES,
    );
    for (field, rules) in [
        ("exclude_rules", &spec.exclude_rules),
        ("include_rules", &spec.include_rules),
    ] {
        let at = root.key(field);
        issues.length(&at, rules.len(), &limits::CALENDAR_RULES);
        for (i, rule) in rules.iter().enumerate() {
            issues.length(&at.index(i), rule.len(), &limits::CALENDAR_RULE_BYTES);
        }
    }
    if issues.is_empty()
        && let Err(error) = CalendarDays::new(&spec)
    {
        issues.add_at(error.pointer, error.code, error.detail);
    }
    issues.finish_with(Some(spec))
}

/// Converts a calendar's definition for a response.
pub fn spec_out(spec: &CalendarSpec) -> v1::Calendar {
    let texts = |dates: &[CivilDate]| Some(dates.iter().map(ToString::to_string).collect());
    let mut out = v1::Calendar::default();
    out.description = Some(spec.description.clone());
    out.exclude_rules = Some(spec.exclude_rules.clone());
    out.include_rules = Some(spec.include_rules.clone());
    out.exclude_dates = texts(&spec.exclude_dates);
    out.include_dates = texts(&spec.include_dates);
    out
}
