//! Validates the manifests of schedules that run at external providers, and converts them to canonical form.

use serde_json::{Map, Value};

use super::cron_expressions::{is_classic, never_runs};
use super::policy;
use crate::{ManifestChecker, check_name, field_error};
use punctual_calendar::CompiledRule;
use punctual_model::control::{ChangeWindow, DesiredState, NATIVE, ResourceKind};
use punctual_model::provider::{ForeignOptions, ProviderType};
use punctual_state::desired_state::plan_hash::hash;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, limits, v1};

const HERE: &str = "or remove the field provider to run it on this scheduler instead";
/// PostgreSQL silently truncates longer names.
const PG_NAME_BYTES: usize = 63;

/// Returns the canonical JSON of an external job's `spec`, or `None` if it is not an object.
pub fn canonical(spec: &Value) -> Option<String> {
    let mut members = spec.as_object()?.clone();
    members.retain(|name, member| {
        !(member.is_null() || (name == "env" && member.as_object().is_some_and(Map::is_empty)))
    });
    Some(Value::Object(members).to_string())
}

const fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-')
}

/// Validates a manifest's options for an external provider. Returns `None` for Punctual's own objects.
pub fn options(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    manifest: &wire::Manifest,
) -> Option<ForeignOptions> {
    let Some(provider) = manifest.provider.as_deref().filter(|name| *name != NATIVE) else {
        if manifest.disabled.is_some() && manifest.kind != ResourceKind::Schedule.released() {
            issues.add(
                &at.key("disabled"),
                "invalid",
                "is valid only for a schedule; remove it",
            );
        }
        let given = [
            ("external_name", manifest.external_name.is_some()),
            ("drift", manifest.drift.is_some()),
            ("ignore_fields", manifest.ignore_fields.is_some()),
        ];
        for (field, _) in given.into_iter().filter(|(_, is_given)| *is_given) {
            issues.add(
                &at.key(field),
                "invalid",
                "is valid only for a schedule that has a provider; remove it",
            );
        }
        return None;
    };
    check_name(issues, &at.key("provider"), provider);
    if manifest.kind != ResourceKind::Schedule.released() {
        issues.add(
            &at.key("provider"),
            "not_supported",
            "only a schedule can have a provider; leave it out",
        );
    }
    let external_name = manifest.external_name.clone().unwrap_or_else(|| {
        let slug = manifest.name.replace(|letter| !is_plain(letter), "-");
        format!("punctual-{slug:.40}-{:.8}", hash([&manifest.name]))
    });
    issues.length(
        &at.key("external_name"),
        external_name.len(),
        &limits::JOB_NAME_BYTES,
    );
    if external_name.contains(char::is_control) {
        issues.add(
            &at.key("external_name"),
            "invalid",
            "must not contain control characters",
        );
    }
    let mut ignore_fields = policy::globs(
        issues,
        &at.key("ignore_fields"),
        manifest.ignore_fields.clone(),
    );
    ignore_fields.sort();
    Some(ForeignOptions {
        external_name,
        disabled: manifest.disabled.unwrap_or_default(),
        drift: manifest.drift,
        ignore_fields,
    })
}

/// Rejects a job that a provider of this type would not accept, or would run incorrectly.
pub fn check_provider_support(kind: ProviderType, desired: &DesiredState) -> Result<(), Error> {
    let (required, optional): (&[&str], _) = match kind {
        ProviderType::PgCron => (&["cron", "sql"], None),
        ProviderType::Crontab => (&["cron", "user", "command"], Some("env")),
        ProviderType::Http | ProviderType::Worker => return Ok(()),
    };
    let spec: Map<String, Value> = serde_json::from_str(&desired.spec).unwrap_or_default();
    let (mut issues, what) = (ValidationErrors::default(), kind.as_str());
    let is_line = |value: &Value| {
        value
            .as_str()
            .is_some_and(|text| !text.contains(['\n', '\r', '\0']))
    };
    for (field, value) in &spec {
        let detail = match field.as_str() {
            "time_zone" | "timezone" => format!(
                "{what} has no time zone setting for a job; write the cron expression in the provider's time zone, {HERE}"
            ),
            other if !required.contains(&other) && Some(other) != optional => format!(
                "{what} does not have this field, only {}; remove it, {HERE}",
                required.join(", ")
            ),
            "cron" if !is_line(value) || !value.as_str().is_some_and(is_classic) => {
                format!(
                    "{what} supports only the five fields of standard cron, without seconds or extensions; rewrite the expression, {HERE}"
                )
            }
            "cron" => match value.as_str().and_then(|cron| never_runs(kind, cron)) {
                Some(why) => why,
                None => continue,
            },
            "user" | "command" if !is_line(value) => {
                "must be one line of text; put a longer command into a script".to_owned()
            }
            "env"
                if !value.as_object().is_some_and(|all| {
                    all.iter()
                        .all(|(name, value)| name.chars().all(is_plain) && is_line(value))
                }) =>
            {
                "must be a map from variable names to single-line strings".to_owned()
            }
            _ => continue,
        };
        issues.add(&FieldPath::Root.key(field), "not_supported", detail);
    }
    for field in required.iter().filter(|field| {
        spec.get(**field)
            .and_then(Value::as_str)
            .is_none_or(str::is_empty)
    }) {
        issues.add(
            &FieldPath::Root.key(field),
            "required",
            format!("is required for {what}, and must be a string"),
        );
    }
    check_job_name(&mut issues, kind, desired);
    issues.finish()
}

fn check_job_name(issues: &mut ValidationErrors, kind: ProviderType, desired: &DesiredState) {
    let name = desired
        .foreign
        .as_ref()
        .map_or("", |options| &options.external_name);
    if kind == ProviderType::PgCron && name.len() > PG_NAME_BYTES {
        issues.add(
            &FieldPath::Root,
            "not_supported",
            "pg_cron truncates job names to 63 bytes; shorten external_name",
        );
    }
    if kind == ProviderType::Crontab && !name.chars().all(is_plain) {
        issues.add(
            &FieldPath::Root,
            "not_supported",
            "cron ignores files with such a name; use only letters, digits, '_' and '-' in external_name",
        );
    }
}

impl ManifestChecker {
    /// Compiles the rule of an external job, or returns `None` if its `spec` has no `cron`. `zone` is the provider's
    /// time zone.
    ///
    /// # Errors
    /// `invalid_request`, with JSON pointers relative to `spec`.
    pub fn job_rule(&self, spec: &str, zone: Option<&str>) -> Result<Option<CompiledRule>, Error> {
        let spec: Value = serde_json::from_str(spec).unwrap_or_default();
        let time_zone = spec["time_zone"].as_str().or(zone).map(str::to_owned);
        let rule = spec["cron"].as_str().map(|cron| ChangeWindow {
            cron: cron.to_owned(),
            time_zone,
            ..ChangeWindow::default()
        });
        rule.map(|rule| policy::compile_window(&rule, &self.zones))
            .transpose()
    }

    /// Validates a job that exists at a provider, in the same way as a plan would validate its manifest.
    ///
    /// # Errors
    /// `invalid_request`, with JSON pointers relative to `spec`.
    pub fn job_at(&self, kind: ProviderType, job: &v1::ProviderJob) -> Result<(), Error> {
        let desired = DesiredState {
            spec: self.job(&job.spec.parse().unwrap_or_default())?,
            foreign: Some(ForeignOptions {
                external_name: job.name.clone(),
                ..ForeignOptions::default()
            }),
            ..DesiredState::default()
        };
        check_provider_support(kind, &desired)
    }

    pub fn job(&self, spec: &Value) -> Result<String, Error> {
        let text = canonical(spec).ok_or_else(|| {
            field_error(
                "",
                "invalid",
                "must be an object that defines the job in its provider's format",
            )
        })?;
        let mut issues = ValidationErrors::default();
        issues.length(&FieldPath::Root, text.len(), &limits::JOB_BYTES);
        if self
            .job_rule(&text, None)?
            .is_some_and(|rule| rule.next(self.now.shown()).is_none())
        {
            issues.add(
                &FieldPath::Root.key("cron"),
                "no_future_occurrence",
                "the cron expression would never fire; check its day and month",
            );
        }
        issues.finish().map(|()| text)
    }
}
