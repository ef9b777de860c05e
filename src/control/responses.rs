//! Converts plans, resources and planning errors into API responses.

use serde_json::Value;

use punctual_api::access::CallerPermissions;
use punctual_base::time::Timestamp;
use punctual_model::command::control::ControlRefusal;
use punctual_model::control::{
    ChangePlan, PlanStatus, PlannedChange, PolicyFinding, ResourceKind, ResourceName, ResourceSpec,
    Signed, plan_id,
};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan::PlanError;
use punctual_state::desired_state::plan_hash::{size, spec_hash};
use punctual_state::desired_state::settings::Setting;
use punctual_state::desired_state::{document, plan_status};
use punctual_validate::convert::command_job::quotes_crontab_line;
use punctual_validate::problem::plans::{code, stale_plan_message};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, Json, limits, v1};

/// The fields that are hidden from tokens that may not read payloads.
const PAYLOADS: [&str; 6] = [
    "spec.brake.notify.http",
    "spec.command",
    "spec.breaker.notify.http",
    "spec.payload",
    "spec.http",
    "spec.notify.http",
];

/// Minimum length of an abbreviated plan id.
const PLAN_PREFIX_MIN: usize = 8;

/// Looks up a plan by its hash, or by an unambiguous prefix of it.
pub(crate) fn plan_row(registry: ResourceRegistry<'_>, id: &str) -> Result<ChangePlan, Error> {
    let mut found = match id.len() {
        ..PLAN_PREFIX_MIN => {
            let detail =
                format!("give at least the first {PLAN_PREFIX_MIN} digits of the plan's hash");
            return Err(Error::new(Code::PlanNotFound, detail));
        }
        _ if plan_id(id).len() < id.len() => Vec::from_iter(registry.plan(id)?),
        _ => registry.plans_starting_with(id, 2)?,
    };
    if found.len() > 1 {
        let detail = "the hashes of several plans start with these digits; give more of them";
        return Err(Error::new(Code::PlanNotFound, detail));
    }
    let found = found.pop().filter(|plan| plan.frozen.hash.starts_with(id));
    found.ok_or_else(|| ControlRefusal::PlanNotFound.into())
}

pub(crate) fn resource_row(
    registry: ResourceRegistry<'_>,
    name: &str,
) -> Result<ResourceSpec, Error> {
    let found = ResourceName::parse(name)
        .map(|name| registry.resource(&name))
        .transpose()?;
    found.flatten().ok_or_else(no_resource)
}

pub(crate) fn no_resource() -> Error {
    let detail = "no manifest manages a resource of this name; names look like Schedule/billing/close-day or Queue/mail";
    Error::new(Code::ResourceNotFound, detail)
}

/// Returns a message that says who rejected the plan, why, and how to reopen it.
pub(super) fn rejection(plan: &ChangePlan) -> String {
    let Signed { by, reason, .. } = plan.rejected.clone().unwrap_or_default();
    let reopen = format!("`punctual plans reopen {}`", plan_id(&plan.frozen.hash));
    match reason {
        Some(why) if plan_status::is_stopped(plan) => {
            format!("the rollout stopped because {why}; fix the cause, then run {reopen}")
        }
        Some(why) => format!("{by} rejected the plan ({why}); to allow it again, run {reopen}"),
        None => format!("{by} rejected the plan; to allow it again, run {reopen}"),
    }
}

/// Whether a change sets a field that the token cannot read.
pub(super) fn has_hidden_fields(rights: &CallerPermissions, change: &PlannedChange) -> bool {
    let is_hidden = |shown: &wire::PlanChange| shown.fields.iter().any(|field| field.hidden);
    change.after.is_some()
        && changes(rights, std::slice::from_ref(change), 1)
            .first()
            .is_none_or(is_hidden)
}

pub(super) fn attribution(signed: &Signed) -> wire::Attribution {
    wire::Attribution {
        by: signed.by.clone(),
        at: signed.at.into(),
        reason: signed.reason.clone(),
    }
}

pub(crate) fn finding(finding: &PolicyFinding) -> wire::PolicyFinding {
    wire::PolicyFinding {
        policy_id: finding.policy.clone(),
        version: finding.version,
        rule: finding.rule.clone(),
        effect: finding.effect,
        shadow: finding.is_shadow,
        resource: finding.resource.as_ref().map(ToString::to_string),
        detail: finding.detail.clone(),
    }
}

fn missing_approvals(plan: &ChangePlan, now: Timestamp) -> String {
    let owed = plan
        .evaluation
        .required
        .iter()
        .filter_map(|(policy, approvers)| {
            let count = match plan_status::missing(plan, approvers, now) {
                0 => return None,
                1 => "1 more approval".to_owned(),
                count => format!("{count} more approvals"),
            };
            let group = match approvers.group.is_empty() {
                true => "any operator".to_owned(),
                false => approvers.group.join(", "),
            };
            Some(format!("policy {policy} needs {count} from {group}"))
        });
    owed.collect::<Vec<_>>().join("; ")
}

fn detail(plan: &ChangePlan, now: Timestamp) -> String {
    let gravest = plan.evaluation.findings.first().map(|finding| {
        let of = finding
            .resource
            .as_ref()
            .map(|name| format!("{name}: "))
            .unwrap_or_default();
        format!(
            "{of}{} (policy {}, rule {})",
            finding.detail, finding.policy, finding.rule
        )
    });
    let text = match plan_status::status(plan, now) {
        PlanStatus::Denied | PlanStatus::AwaitingWindow => gravest.unwrap_or_default(),
        PlanStatus::AwaitingApproval => missing_approvals(plan, now),
        PlanStatus::Stale => plan.stale.as_ref().map(stale_plan_message).unwrap_or_default(),
        PlanStatus::Rejected => rejection(plan),
        PlanStatus::Draft => "the plan was not stored completely; plan again".to_owned(),
        PlanStatus::Expired => "the plan has expired; plan again".to_owned(),
        PlanStatus::Empty => "nothing changes".to_owned(),
        PlanStatus::Approved => "the plan can be applied".to_owned(),
        PlanStatus::Applying if plan.evaluation.waves.is_some() => {
            "apply the plan again to continue; a policy rolls it out in waves, and the providers must finish each wave before you can start the next".to_owned()
        }
        PlanStatus::Applying => "apply the plan again to continue".to_owned(),
        PlanStatus::Succeeded => return "all changes were saved".to_owned(),
    };
    match plan.applied {
        0 => text,
        applied => format!(
            "{applied} of {} changes are applied; {text}",
            plan.frozen.change_count()
        ),
    }
}

pub(super) fn planning_error(objection: PlanError) -> Error {
    let (code, detail) = match objection {
        PlanError::OtherCollection(name, owner) => (
            Code::ManagedByManifest,
            format!(
                "{name} belongs to the collection {owner}; change the resource in that collection. To move it to another collection, first apply its manifest with `orphan: true`, then delete that manifest and apply with --prune"
            ),
        ),
        PlanError::Unmanaged(name) => (
            Code::AlreadyExists,
            format!(
                "{name} exists and is not managed by a manifest; to take it over, plan with --adopt"
            ),
        ),
        PlanError::Version(name, version) => (
            Code::BaseMoved,
            format!(
                "{name} has version {version}, which is not the manifest's expected_version; check its history, and update expected_version"
            ),
        ),
        PlanError::Pinned(name) => (
            Code::Pinned,
            format!(
                "this change of {name} was rolled back earlier, so it is blocked; fix its manifest, or pass --unpin to apply it anyway"
            ),
        ),
        PlanError::MassPrune { missing, of } => (
            Code::PruneGuard,
            format!(
                "the prune would remove {missing} of {of} resources; check the directory and the collection, or confirm with --allow-mass-prune"
            ),
        ),
    };
    Error::new(code, detail)
}

/// Builds the error that explains why a plan cannot proceed in its current status.
pub(super) fn plan_status_error(plan: &ChangePlan, now: Timestamp) -> Error {
    Error::new(code(plan_status::status(plan, now)), detail(plan, now))
}

/// Converts a plan to its API type, without the list of changes.
pub(crate) fn plan(plan: &ChangePlan, now: Timestamp) -> v1::Plan {
    let (frozen, each) = (&plan.frozen, limits::CHILD_PLAN_CHANGES.max);
    let children = (0..)
        .zip(&frozen.children)
        .filter(|_| frozen.children.len() > 1)
        .map(|(number, hash): (u64, _)| {
            let share = |count: u32| u64::from(count).saturating_sub(number * each).min(each);
            wire::ChildPlan {
                hash: String::clone(hash),
                change_count: share(frozen.change_count()),
                applied_count: share(plan.applied),
            }
        });
    wire::Fields::<v1::Plan> {
        plan_id: plan_id(&frozen.hash).to_owned(),
        plan_hash: frozen.hash.clone(),
        collection: frozen.collection.clone(),
        status: plan_status::status(plan, now),
        detail: detail(plan, now),
        author: attribution(&plan.author),
        source_ref: plan.source_ref.clone(),
        expires_at: plan.expires_at.into(),
        hold: frozen.hold.into(),
        counts: frozen
            .counts
            .iter()
            .map(|(action, count)| (action.as_str().to_owned(), *count))
            .collect(),
        change_count: frozen.change_count(),
        applied_count: plan.applied,
        children: children.collect(),
        policy_version: plan.evaluation.policy_version,
        findings: plan.evaluation.findings.iter().map(finding).collect(),
        approvals: plan.approvals.iter().map(attribution).collect(),
        rejected: plan.rejected.as_ref().map(attribution),
        changes: Vec::new(),
        kept: Vec::new(),
        outcome: None,
        schedule_warnings: Vec::new(),
    }
    .into()
}

/// Lists the fields that a change alters, with their old and new values. Removing an optional setting from a manifest
/// does not change the setting's value; the manifest only stops managing it. That is listed as the field `managed.NAME`
/// changing from true to false.
fn difference(change: &PlannedChange) -> Vec<(String, Value, Value)> {
    let mut found = document::difference(change.before.as_ref(), change.after.as_ref());
    if let Some((before, after)) = change.before.as_ref().zip(change.after.as_ref()) {
        let [before, after] =
            [before, after].map(|side| Setting::managed_by(change.name.kind, &side.spec));
        for setting in before.into_iter().filter(|it| !after.contains(it)) {
            let field = setting.field();
            found.retain(|(path, ..)| path.split('.').nth(1) != Some(field));
            found.push((format!("managed.{field}"), true.into(), false.into()));
        }
    }
    found
}

/// Whether a resource's `spec` may contain secrets. Such a `spec` is shown only to tokens that may read payloads.
fn may_hold_secrets(row: &ResourceSpec) -> bool {
    match row.name.kind {
        ResourceKind::Schedule | ResourceKind::Provider | ResourceKind::Channel => true,
        _ => !document::of(&row.desired)["spec"]["brake"]["notify"]["http"].is_null(),
    }
}

/// Converts as many of `changes` to their API type as fit on one page.
pub(crate) fn changes(
    rights: &CallerPermissions,
    changes: &[PlannedChange],
    max: usize,
) -> Vec<wire::PlanChange> {
    let field = |change: &PlannedChange, (path, before, after): (String, Value, Value)| {
        // Any field of an external job may contain a secret, except those that say when it runs.
        let is_of_job = path.starts_with("spec.")
            && path != "spec.cron"
            && !path.starts_with("spec.rule.")
            && change
                .before
                .iter()
                .chain(&change.after)
                .any(|side| side.foreign.is_some());
        let quotes_command = path == "spec.description"
            && [&before, &after]
                .into_iter()
                .filter_map(serde_json::Value::as_str)
                .any(quotes_crontab_line);
        let hidden = !rights.sees_payloads()
            && (is_of_job
                || quotes_command
                || change.name.kind == ResourceKind::Channel
                || PAYLOADS.iter().any(|secret| path.starts_with(secret)));
        let [before, after] = [before, after].map(|value| {
            Json::from_value(&value)
                .ok()
                .filter(|_| !hidden)
                .unwrap_or_default()
        });
        wire::PlanField {
            path,
            before,
            after,
            hidden,
        }
    };
    let mut bytes = 0;
    let fitting = changes.iter().take(max).take_while(|change| {
        bytes += size(change);
        // A change is several times larger in the response than in the store.
        bytes < limits::PAGE_BYTES.longest() / 8
    });
    let shown = fitting.map(|change| wire::PlanChange {
        resource: change.name.to_string(),
        action: change.action,
        base_version: change.version,
        fields: (change.renamed_from.iter())
            .map(|from| {
                (
                    "name".to_owned(),
                    from.name.as_str().into(),
                    change.name.name.as_str().into(),
                )
            })
            .chain(difference(change))
            .map(|found| field(change, found))
            .collect(),
    });
    shown.collect()
}

pub(crate) fn resource(rights: &CallerPermissions, row: &ResourceSpec) -> wire::ResourceSpec {
    let (desired, options) = (&row.desired, row.desired.foreign.as_ref());
    wire::ResourceSpec {
        resource: row.name.to_string(),
        resource_id: row.resource_id.clone(),
        tenant: row.name.tenant().map(str::to_owned),
        collection: row.collection.clone(),
        desired_state: wire::Manifest {
            kind: row.name.kind.released(),
            name: wire::Manifest::of(row.name.kind, &row.name.name).name,
            spec: match rights.sees_payloads() || !may_hold_secrets(row) {
                true => Json::from_stored(desired.spec.as_bytes()),
                false => Json::null(),
            },
            provider: Some(desired.provider.clone()),
            class: desired.class.clone(),
            region: desired.region.clone(),
            protect: Some(desired.protect),
            orphan: Some(desired.orphan),
            expected_version: None,
            external_name: options.map(|options| options.external_name.clone()),
            disabled: options
                .map(|options| options.disabled)
                .or(desired.paused.then_some(true)),
            drift: options.and_then(|options| options.drift),
            ignore_fields: options
                .map(|options| options.ignore_fields.clone())
                .filter(|fields| !fields.is_empty()),
        },
        version: row.version,
        spec_hash: spec_hash(Some(desired)),
        plan_id: plan_id(&row.plan).to_owned(),
        policy_version: row.policy_version,
        updated: attribution(&row.updated),
        held_until: row.held_until.map(Into::into),
        drift: row.drift.as_ref().map(attribution),
        pinned: row.pinned.clone(),
    }
}
