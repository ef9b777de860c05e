//! Checks the control plane permissions of tokens that are limited to some tenants. Such a token can use the schedules,
//! calendars and channels of its tenants and queues, within the collections and providers that it was granted.
//!
//! Invariant: only routes that declare [`Route::takes_grants()`] accept such a token, so a new route rejects it by default.

use serde_json::Value;

use super::responses;
use punctual_api::Api;
use punctual_api::access::{CallerPermissions, covers};
use punctual_api::request::Call;
use punctual_api::routes::Route;
use punctual_base::excerpt::excerpt;
use punctual_model::access::TokenSpec;
use punctual_model::command::control::ControlRefusal;
use punctual_model::control::{
    ChangePlan, DesiredState, NATIVE, PlannedChange, ResourceKind, ResourceName, ResourceSpec,
};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan::PlannerInput;
use punctual_validate::problem::{Code, Error};

/// Makes the route check a token's access to the plan or resource in its path.
pub(crate) fn guarded(route: Route) -> Route {
    Route {
        guard: Some(check_granted),
        ..route
    }
}

fn is_granted(rights: &CallerPermissions, name: &str, list: fn(&TokenSpec) -> &[String]) -> bool {
    let mut granted = rights.token.iter().flat_map(|token| list(&token.spec));
    rights.is_unscoped() || granted.any(|pattern| covers(pattern, name))
}

fn can_access_collection(rights: &CallerPermissions, name: &str) -> bool {
    is_granted(rights, name, |spec| &spec.collections)
}

pub(crate) fn can_access_provider(rights: &CallerPermissions, name: &str) -> bool {
    rights.any(|it| has_provider(it, name))
}

fn has_provider(rights: &CallerPermissions, name: &str) -> bool {
    name == NATIVE || is_granted(rights, name, |spec| &spec.providers)
}

/// The queue of one of Punctual's own schedules.
pub(crate) fn queue_of(state: &DesiredState) -> String {
    let spec: Value = serde_json::from_str(&state.spec).unwrap_or_default();
    spec["queue"].as_str().unwrap_or("default").to_owned()
}

/// Returns the reason why the token may not use a resource with this desired state, or `None` if it may.
fn denial_reason(
    rights: &CallerPermissions,
    name: &ResourceName,
    state: &DesiredState,
) -> Option<&'static str> {
    if rights.is_unscoped() {
        return None;
    }
    let reaches_queue = || {
        name.kind == ResourceKind::Schedule
            && (state.foreign.is_some() || rights.allows_queue(&queue_of(state)))
    };
    if !matches!(
        name.kind,
        ResourceKind::Schedule | ResourceKind::Calendar | ResourceKind::Channel
    ) {
        Some(
            "a token that is limited to some tenants can manage only schedules, calendars and channels",
        )
    } else if !name.tenant().is_some_and(|it| rights.allows_tenant(it)) {
        Some("the token cannot access this tenant")
    } else if !has_provider(rights, &state.provider) {
        Some("the token was not granted this provider (--for-provider)")
    } else if !rights.allows_all_queues() && !reaches_queue() {
        Some("the token cannot access all queues that this resource affects")
    } else {
        None
    }
}

pub(crate) fn can_access_resource(rights: &CallerPermissions, row: &ResourceSpec) -> bool {
    rights.any(|it| {
        can_access_collection(it, &row.collection)
            && denial_reason(it, &row.name, &row.desired).is_none()
    })
}

fn change_denial_reason(
    rights: &CallerPermissions,
    change: &PlannedChange,
) -> Option<&'static str> {
    let mut sides = change.before.iter().chain(&change.after);
    sides.find_map(|side| denial_reason(rights, &change.name, side))
}

/// Whether the token may see the plan, which requires access to all of its changes.
pub(crate) fn can_access_plan(
    rights: &CallerPermissions,
    registry: ResourceRegistry<'_>,
    plan: &ChangePlan,
) -> Result<bool, Error> {
    let has_collection =
        |it: &CallerPermissions| can_access_collection(it, &plan.frozen.collection);
    if rights.is_unscoped() || !rights.any(has_collection) {
        return Ok(rights.is_unscoped());
    }
    let fault = std::cell::Cell::new(None);
    let has_access = rights.any(|it| {
        has_collection(it)
            && crate::stored_resources::changes(registry, plan, 0).all(|change| {
                let change = change.map_err(|why| fault.set(Some(why)));
                change.is_ok_and(|change| change_denial_reason(it, &change).is_none())
            })
    });
    fault.take().map_or(Ok(has_access), |why| Err(why.into()))
}

fn forbidden(name: &ResourceName, why: &str) -> Error {
    Error::new(
        Code::Forbidden,
        format!("{name}: {why}; remove its manifest, or use another token"),
    )
}

pub(super) fn check_collection(rights: &CallerPermissions, collection: &str) -> Result<(), Error> {
    if can_access_collection(rights, collection) {
        return Ok(());
    }
    let detail = format!(
        "the token was not granted the collection {:?}; use a token with --for-collection",
        excerpt(collection)
    );
    Err(Error::new(Code::Forbidden, detail))
}

/// Checks that the token may access everything in a plan request. It runs before planning, so that no planning error
/// reveals another team's resources.
pub(super) fn check_request(
    rights: &CallerPermissions,
    registry: ResourceRegistry<'_>,
    request: &PlannerInput,
) -> Result<(), Error> {
    if rights.is_unscoped() {
        return Ok(());
    }
    check_collection(rights, &request.collection)?;
    for (name, wanted) in &request.wanted {
        if let Some(why) = wanted
            .as_ref()
            .and_then(|it| denial_reason(rights, name, it))
        {
            return Err(forbidden(name, why));
        }
        let job = wanted
            .as_ref()
            .map(|it| registry.external(it))
            .transpose()?;
        for holder in job
            .flatten()
            .and_then(|job| job.resource)
            .iter()
            .chain([name])
        {
            if registry
                .resource(holder)?
                .is_some_and(|row| !can_access_resource(rights, &row))
            {
                return Err(forbidden(
                    name,
                    "its name or external_name belongs to a resource that the token cannot access",
                ));
            }
        }
    }
    Ok(())
}

/// Checks that the token may access each object before and after its change. Checking the manifests is not enough,
/// because a plan can take over an existing object that no manifest describes.
pub(super) fn check_changes(
    rights: &CallerPermissions,
    changes: &[PlannedChange],
) -> Result<(), Error> {
    changes.iter().try_for_each(|change| {
        change_denial_reason(rights, change).map_or(Ok(()), |why| Err(forbidden(&change.name, why)))
    })
}

/// A plan or resource that the token cannot access is reported as not found.
pub(super) fn check_names(
    rights: &CallerPermissions,
    registry: ResourceRegistry<'_>,
    plan: Option<&String>,
    resource: Option<&String>,
) -> Result<(), Error> {
    if let Some(id) = plan
        && !can_access_plan(rights, registry, &responses::plan_row(registry, id)?)?
    {
        return Err(ControlRefusal::PlanNotFound.into());
    }
    let name = resource.and_then(|name| ResourceName::parse(name));
    match name
        .map(|name| registry.resource(&name))
        .transpose()?
        .flatten()
    {
        Some(row) if !can_access_resource(rights, &row) => Err(responses::no_resource()),
        _ => Ok(()),
    }
}

/// Checks that the caller may access the plan or resource named in the request's path.
pub(crate) fn check_granted(api: &Api, call: &Call) -> Result<(), Error> {
    let (plan, resource) = (call.path.get("plan"), call.path.get("resource"));
    if call.rights.is_unscoped() || plan.or(resource).is_none() {
        return Ok(());
    }
    let (view, ..) = api.replica.view();
    check_names(
        &call.rights,
        ResourceRegistry(view.as_ref()),
        plan,
        resource,
    )
}
