//! Schedules at providers, in manifests and plans: their canonical form, and what a provider cannot do.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::expressions::{is_classic, never_runs};
use super::manifest::{Checker, check_name, wrong};
use super::{policy, provider, shown};
use crate::issues::{At, Issues};
use crate::problem::{Code, Error};
use punctual_calendar::Compiled;
use punctual_model::command::control::ControlRefusal;
use punctual_model::command::outcome::Refusal;
use punctual_model::control::{
    ChangeAction, ChangeWindow, DesiredState, NATIVE, PlannedChange, ResourceKind, ResourceName,
};
use punctual_model::provider::{ForeignOptions, ObservedJob, ProviderType};
use punctual_state::control::Registry;
use punctual_state::desired::freeze::hash;
use punctual_state::desired::plan::Request;
use punctual_state::reader::Reader;
use punctual_wire::{self as wire, limits};

const HERE: &str = "or remove the field provider to run it on this scheduler instead";
/// PostgreSQL cuts longer names without a word.
const PG_NAME_BYTES: usize = 63;

/// `None`: it is no object.
pub(super) fn canonical(spec: &Value) -> Option<String> {
    let mut members = spec.as_object()?.clone();
    members.retain(|name, member| {
        !(member.is_null() || (name == "env" && member.as_object().is_some_and(Map::is_empty)))
    });
    Some(Value::Object(members).to_string())
}

const fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-')
}

/// `None` for this scheduler's own objects.
pub(super) fn options(
    issues: &mut Issues,
    at: &At<'_>,
    manifest: &wire::Manifest,
) -> Option<ForeignOptions> {
    let Some(provider) = manifest.provider.as_deref().filter(|name| *name != NATIVE) else {
        let given = [
            ("external_name", manifest.external_name.is_some()),
            ("disabled", manifest.disabled.is_some()),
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

/// Refuses what a provider of this type would reject, or accept and get wrong.
pub(super) fn check_abilities(kind: ProviderType, desired: &DesiredState) -> Result<(), Error> {
    let (required, optional): (&[&str], _) = match kind {
        ProviderType::PgCron => (&["cron", "sql"], None),
        ProviderType::Crontab => (&["cron", "user", "command"], Some("env")),
        ProviderType::Http | ProviderType::Worker => return Ok(()),
    };
    let spec: Map<String, Value> = serde_json::from_str(&desired.spec).unwrap_or_default();
    let (mut issues, what) = (Issues::default(), kind.as_str());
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
        issues.add(&At::Root.key(field), "not_supported", detail);
    }
    for field in required.iter().filter(|field| {
        spec.get(**field)
            .and_then(Value::as_str)
            .is_none_or(str::is_empty)
    }) {
        issues.add(
            &At::Root.key(field),
            "required",
            format!("is required for {what}, and must be a string"),
        );
    }
    check_job_name(&mut issues, kind, desired);
    issues.finish()
}

fn check_job_name(issues: &mut Issues, kind: ProviderType, desired: &DesiredState) {
    let name = desired
        .foreign
        .as_ref()
        .map_or("", |options| &options.external_name);
    if kind == ProviderType::PgCron && name.len() > PG_NAME_BYTES {
        issues.add(
            &At::Root,
            "not_supported",
            "pg_cron truncates job names to 63 bytes; shorten external_name",
        );
    }
    if kind == ProviderType::Crontab && !name.chars().all(is_plain) {
        issues.add(
            &At::Root,
            "not_supported",
            "cron ignores files with such a name; use only letters, digits, '_' and '-' in external_name",
        );
    }
}

impl Checker {
    /// When a job at a provider fires; `None`: its `spec` has no `cron`. `zone` is the provider's.
    ///
    /// # Errors
    /// `invalid_request`, with places inside `spec`.
    pub fn job_rule(&self, spec: &str, zone: Option<&str>) -> Result<Option<Compiled>, Error> {
        let spec: Value = serde_json::from_str(spec).unwrap_or_default();
        let time_zone = spec["time_zone"].as_str().or(zone).map(str::to_owned);
        let rule = spec["cron"].as_str().map(|cron| ChangeWindow {
            cron: cron.to_owned(),
            time_zone,
            ..ChangeWindow::default()
        });
        rule.map(|rule| policy::openings(&rule, &self.zones))
            .transpose()
    }

    /// Checks a job that a provider has, as a plan would check its manifest.
    ///
    /// # Errors
    /// `invalid_request`, with places inside `spec`.
    pub fn job_at(&self, kind: ProviderType, job: &wire::ProviderJob) -> Result<(), Error> {
        let desired = DesiredState {
            spec: self.job(&job.spec.parse().unwrap_or_default())?,
            foreign: Some(ForeignOptions {
                external_name: job.name.clone(),
                ..ForeignOptions::default()
            }),
            ..DesiredState::default()
        };
        check_abilities(kind, &desired)
    }

    pub(super) fn job(&self, spec: &Value) -> Result<String, Error> {
        let text = canonical(spec).ok_or_else(|| {
            wrong(
                "",
                "invalid",
                "must be an object that defines the job in its provider's format",
            )
        })?;
        let mut issues = Issues::default();
        issues.length(&At::Root, text.len(), &limits::JOB_BYTES);
        if self
            .job_rule(&text, None)?
            .is_some_and(|rule| rule.next(self.now.shown()).is_none())
        {
            issues.add(
                &At::Root.key("cron"),
                "no_future_occurrence",
                "the cron expression would never fire; check its day and month",
            );
        }
        issues.finish().map(|()| text)
    }
}

/// The job of a resource as last seen, or the unmanaged one whose name `wanted` asks for.
pub(super) fn observe(
    registry: Registry<'_>,
    name: &ResourceName,
    wanted: &DesiredState,
) -> Result<Option<ObservedJob>, Error> {
    Ok(match registry.reconciliation(name)? {
        Some(row) => row.checkpoint.observed.filter(|_| row.drift.is_some()),
        None => registry.external(wanted)?.and_then(|entry| entry.unmanaged),
    })
}

/// Asks that what was observed of a resource becomes its next version.
pub(super) fn acceptance(
    registry: Registry<'_>,
    checker: &Checker,
    name: &str,
) -> Result<Request, Error> {
    let row = shown::resource_row(registry, name)?;
    let mut desired = row.desired.clone();
    let options = desired
        .foreign
        .as_mut()
        .ok_or(ControlRefusal::NotAtProvider)?;
    let Some(job) = observe(registry, &row.name, &row.desired)? else {
        return Err(Error::new(
            Code::ResourceBusy,
            "there is no change to accept: the job matches its manifest, or was deleted. To accept a deletion, remove the manifest and apply with --prune",
        ));
    };
    options.disabled = !job.enabled;
    desired.spec = checker.job(&serde_json::from_str(&job.spec).unwrap_or_default())?;
    Ok(Request {
        collection: row.collection,
        wanted: [(row.name, Some(desired))].into(),
        unpin: true,
        is_partial: true,
        ..Request::default()
    })
}

/// Looks at the changes of one plan, in their order.
#[derive(Default)]
pub(super) struct Review {
    /// What earlier changes bring.
    providers: BTreeMap<String, ProviderType>,
    tenants: BTreeSet<String>,
    names: BTreeSet<(String, String)>,
}

impl Review {
    /// A pruned provider takes no more schedules, or it could never be deleted.
    fn check_not_pruned(&self, registry: Registry<'_>, provider: &str) -> Result<(), Error> {
        let row = registry.resource(&ResourceName::new(ResourceKind::Provider, provider))?;
        if row.is_some_and(|row| row.held_until.is_some()) && !self.providers.contains_key(provider)
        {
            let detail = format!(
                "the provider {provider} was pruned and is being deleted; restore its manifest, or use another provider"
            );
            return Err(wrong("", "provider_not_found", detail));
        }
        Ok(())
    }

    /// Also lets `before` say whether the job is disabled.
    pub(super) fn check(
        &mut self,
        reader: &Reader<'_>,
        change: &mut PlannedChange,
    ) -> Result<(), Error> {
        let (registry, name) = (reader.registry(), &change.name);
        if let Some(why) = registry.obstacle(reader, change)? {
            return Err(ControlRefusal::Busy(why).into());
        }
        let Some(after) = &change.after else {
            return Ok(());
        };
        if name.kind == ResourceKind::Tenant {
            self.tenants.insert(name.name.clone());
        }
        if name.kind == ResourceKind::Provider {
            let kind = provider::kind_of(after);
            if change
                .before
                .as_ref()
                .is_some_and(|before| provider::kind_of(before) != kind)
            {
                let detail = "cannot change once the provider exists; add a new provider, and move the schedules to it";
                return Err(wrong("/type", "invalid", detail));
            }
            self.providers.insert(name.name.clone(), kind);
        }
        let Some(options) = &after.foreign else {
            return Ok(());
        };
        if name.tenant().is_some_and(|tenant| {
            !self.tenants.contains(tenant) && !reader.tenant_numbers.contains_key(tenant)
        }) {
            return Err(Refusal::TenantNotFound.into());
        }
        let stored = registry
            .provider(&after.provider)?
            .map(|row| row.settings.kind);
        let Some(kind) = stored.or(self.providers.get(&after.provider).copied()) else {
            return Err(wrong(
                "",
                "provider_not_found",
                format!(
                    "there is no provider {}; add a manifest of kind Provider",
                    after.provider
                ),
            ));
        };
        if !self
            .names
            .insert((after.provider.clone(), options.external_name.clone()))
        {
            return Err(wrong(
                "",
                "duplicate",
                "another manifest has the same provider and external_name; change one",
            ));
        }
        let stays = (change.before.as_ref()).is_some_and(|it| it.provider == after.provider);
        if !stays || change.action != ChangeAction::Update {
            self.check_not_pruned(registry, &after.provider)?;
        }
        check_abilities(kind, after)?;
        complete_before(registry, change)
    }
}

fn complete_before(registry: Registry<'_>, change: &mut PlannedChange) -> Result<(), Error> {
    if let Some(before) = change
        .before
        .as_mut()
        .and_then(|before| before.foreign.as_mut())
        && let Some(after) = &change.after
        && let Some(job) = observe(registry, &change.name, after)?
    {
        before.disabled = !job.enabled;
    }
    // Drift is accepted. Compared with the job, reviewers would be shown no difference.
    if change.before == change.after
        && let Some(row) = registry.resource(&change.name)?
    {
        change.before = Some(row.desired);
    }
    Ok(())
}
