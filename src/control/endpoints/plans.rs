//! Implements the endpoints for plans. `control::grants` defines the permissions of tokens that are limited to some
//! tenants.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply_plan::PlanActionRequest;
use crate::native_resources::active_zones;
use crate::planning::{PlanSource, create_plan};
use crate::summary::with_outcomes;
use crate::{grants, responses};
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::downgrade_warnings::DowngradeObstacles;
use punctual_api::http_jobs::manifest_warnings;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Handler, Route, handler};
use punctual_model::command::control::PlanReview;
use punctual_model::control::ResourceKind;
use punctual_state::control::ResourceRegistry;
use punctual_validate::convert::json::is_small_enough_to_parse;
use punctual_validate::convert::rule_warnings::{self, Surroundings};
use punctual_validate::convert::short_history::stored_retention;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, v1};

/// Creates a `POST` route for plans. It needs no idempotency key, because the plan's hash identifies a repeated
/// request.
fn write(
    pattern: &'static str,
    id: &'static str,
    handler: Handler,
    summary: &'static str,
) -> Route {
    Route {
        keyed: false,
        ..Route::new("POST", pattern, id, handler)
            .summary("plans", summary)
            .writes()
            .takes_grants()
            .needs(Permission::Produce)
    }
}

pub(crate) fn routes() -> Vec<Route> {
    let plans = |route: Route| {
        route
            .response::<v1::Plan>(201, "The plan was stored; no object has changed.")
            .response::<v1::Plan>(
                200,
                "The plan is empty or this is a dry run, so it was not stored.",
            )
    };
    let read = |pattern, id, handler, summary| {
        Route::new("GET", pattern, id, handler)
            .summary("plans", summary)
            .reads()
            .takes_grants()
    };
    let mut rows = vec![
        plans(write("/v1/plans", "createPlan", handler!(create, NewPlan), "Plans the changes that make a collection match its manifests, and checks them against policies."))
            .request::<wire::CreatePlan>()
            .errors(&[Code::AlreadyExists, Code::ManagedByManifest, Code::BaseMoved, Code::Pinned, Code::PruneGuard, Code::ResourceBusy, Code::PolicyMoved, Code::PlanRejected]),
        plans(write("/v1/plans:rollback", "createRollback", handler!(rollback, NewPlan), "Creates a plan that restores earlier versions. To apply a rolled-back change again later, a plan must set `unpin`."))
            .request::<wire::CreateRollback>()
            .errors(&[Code::PlanNotFound, Code::ResourceNotFound, Code::ResourceBusy, Code::BaseMoved]),
        plans(write("/v1/resources/{resource}:accept", "acceptDrift", handler!(accept, SmallPlan), "Creates a plan that accepts the drift: the job as it is now at its provider becomes the desired state."))
            .errors(&[Code::ResourceNotFound, Code::ResourceBusy]),
        plans(write("/v1/drift:fix", "fixDrift", handler!(fix, NewPlan), "Creates a plan that repairs the drifted and failed resources of a collection. Quarantined resources are left out."))
            .request::<wire::FixDrift>()
            .errors(&[Code::ResourceBusy, Code::PolicyMoved, Code::PlanRejected]),
        read("/v1/plans", "listPlans", handler!(list, List), "Lists plans, newest first.")
            .param("collection", "string", "Only items of this collection.")
            .page_response::<v1::Plan>("A page."),
        read("/v1/plans/{plan}", "getPlan", handler!(get, LargeRead), "Reads a plan by its id or hash.")
            .response::<v1::Plan>(200, "The plan, without its changes.")
            .errors(&[Code::PlanNotFound]),
        read("/v1/plans/{plan}/changes", "listPlanChanges", handler!(changes, List), "Lists the changes of a plan, in the order in which they are applied.")
            .page_response::<wire::PlanChange>("A page.")
            .errors(&[Code::PlanNotFound]),
    ];
    rows.extend(decisions());
    rows
}

fn reopening() -> Route {
    let summary = "Reopens a plan that was rejected, or whose rollout stopped because too many changes failed.";
    write(
        "/v1/plans/{plan}:reopen",
        "reopenPlan",
        handler!(reopen, Cpu),
        summary,
    )
    .needs(Permission::Operate)
    .errors(&[Code::PlanNotFound, Code::PlanHashMismatch])
}

fn decisions() -> [Route; 4] {
    use Code::{
        ApprovalRequired, ApprovalSelf, BaseMoved, PlanEnded, PlanHashMismatch, PlanNotFound,
        PlanRejected, PolicyDenied,
    };
    let rows = [
        write(
            "/v1/plans/{plan}:approve",
            "approvePlan",
            handler!(approve, PlanCheck),
            "Adds the caller's approval of the plan's hash.",
        )
        .needs(Permission::Operate)
        .errors(&[
            PlanNotFound,
            PlanHashMismatch,
            PlanEnded,
            PlanRejected,
            BaseMoved,
            ApprovalSelf,
        ]),
        write(
            "/v1/plans/{plan}:reject",
            "rejectPlan",
            handler!(reject, Cpu),
            "Rejects a plan. New plans with the same changes are rejected too, until somebody reopens this one. Changes already applied are not undone.",
        )
        .needs(Permission::Operate)
        .errors(&[PlanNotFound, PlanHashMismatch, PlanEnded]),
        reopening(),
        write(
            "/v1/plans/{plan}:apply",
            "applyPlan",
            handler!(apply, PlanApply),
            "Applies changes for up to five seconds. Repeat the request while the status is `applying`.",
        )
        .errors(&[
            PlanNotFound,
            PlanHashMismatch,
            PlanEnded,
            PlanRejected,
            BaseMoved,
            ApprovalRequired,
            PolicyDenied,
            Code::ResourceBusy,
        ]),
    ];
    rows.map(|row| {
        row.request::<wire::PlanDecision>()
            .response::<v1::Plan>(200, "The plan.")
    })
}

async fn create(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::CreatePlan = call.body()?;
    let mut warnings = manifest_warnings(&api, &body.manifests);
    let mut of_schedules =
        with_surroundings(&api, |it| rule_warnings::of_manifests(&body.manifests, it));
    let mut obstacles = DowngradeObstacles::default();
    for manifest in &body.manifests {
        if manifest.kind == Some(wire::ResourceKind::Schedule)
            && is_small_enough_to_parse(&manifest.spec)
        {
            obstacles.check_spec(&manifest.name, manifest.spec.text());
        }
    }
    let has_children =
        |manifest: &wire::Manifest| manifest.spec.text().contains("\"after_schedules\"");
    let chained = body
        .manifests
        .iter()
        .any(has_children)
        .then(|| body.manifests.clone());
    let plan = create_plan(&api, &call, PlanSource::Manifests(body)).await?;
    // Otherwise every plan of the collection would repeat the hint.
    let (hinted, hash) = (
        std::mem::take(&mut of_schedules.short_history),
        plan.plan_hash.clone(),
    );
    if plan.change_count > 0 && !hinted.is_empty() {
        of_schedules.short_history =
            read_registry(&api, &call, move |it| saved_by_plan(it, &hash, &hinted)).await?;
    }
    warnings.extend(of_schedules.into_list());
    warnings.extend(obstacles.warning(&api));
    if plan.counts.contains_key("adopt") {
        let hash = plan.plan_hash.clone();
        warnings.extend(
            read_registry(&api, &call, move |it| {
                crate::adoption_warnings::of_plan(it, &hash)
            })
            .await?,
        );
    }
    // Compute these warnings after planning, which has checked the size of each manifest.
    if let Some(manifests) = chained {
        let look = move |api: &Api| crate::chains::warnings(api, &call.rights, &manifests);
        warnings.extend(api.long_read(look).await?);
    }
    Ok(created(&plan)?.with_warnings(&warnings))
}

fn with_surroundings<T>(api: &Api, check: impl FnOnce(Surroundings<'_>) -> T) -> T {
    check(Surroundings {
        zones: &active_zones(api),
        now: api.leader.now().shown(),
        retention_of: &|name| stored_retention(&api.replica.memory(), name),
    })
}

/// Reads the registry that holds the plan of `call`. A dry run has its own.
async fn read_registry<T: Send + 'static>(
    api: &Arc<Api>,
    call: &Call,
    read: impl Fn(ResourceRegistry<'_>) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let copy = call.dry_run.clone();
    let look = move |api: &Api| match &copy {
        Some(copy) => read(copy.read().registry()),
        None => read(ResourceRegistry(api.replica.view().0.as_ref())),
    };
    api.long_read(look).await
}

/// Those of the `schedules` that the plan creates or changes.
fn saved_by_plan(
    registry: ResourceRegistry<'_>,
    hash: &str,
    schedules: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let (plan, mut saved) = (responses::plan_row(registry, hash)?, BTreeSet::new());
    for change in crate::stored_resources::changes(registry, &plan, 0) {
        let name = change?.name;
        if name.kind == ResourceKind::Schedule && schedules.contains(&name.name) {
            saved.insert(name.name);
        }
    }
    Ok(saved)
}

async fn rollback(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    created(&create_plan(&api, &call, PlanSource::History(call.body()?)).await?)
}

async fn accept(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let source = PlanSource::Drift(call.part("resource").to_owned());
    created(&create_plan(&api, &call, source).await?)
}

async fn fix(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let source = PlanSource::Repairs(call.body()?);
    created(&create_plan(&api, &call, source).await?)
}

fn created(plan: &v1::Plan) -> Result<Reply, Error> {
    let reply = Reply::json(if plan.change_count == 0 { 200 } else { 201 }, plan)?;
    Ok(reply.created_at(format_args!("/v1/plans/{}", plan.plan_id)))
}

async fn approve(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    PlanActionRequest::of(&api, &call)?.approve().await?;
    get(api, call).await
}

async fn reopen(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    PlanActionRequest::of(&api, &call)?.reopen().await?;
    get(api, call).await
}

async fn reject(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let decision = PlanActionRequest::of(&api, &call)?;
    if decision.plan()?.rejected.is_none() {
        decision.record(PlanReview::Reject).await?;
    }
    get(api, call).await
}

async fn apply(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let request = PlanActionRequest::of(&api, &call)?;
    let from = request.plan()?.applied;
    request.apply().await?;
    let id = call.part("plan").to_owned();
    let warnings = api
        .long_read(move |api| applied_warnings(api, &id, from))
        .await?;
    Ok(get(api, call).await?.with_warnings(&warnings))
}

/// Returns the warnings about the schedules in a plan's applied changes, starting at the position `from`.
fn applied_warnings(api: &Api, id: &str, from: u32) -> Result<Vec<wire::Warning>, Error> {
    let (view, ..) = api.replica.view();
    let registry = ResourceRegistry(view.as_ref());
    let plan = responses::plan_row(registry, id)?;
    // Only one part of the plan is in memory at a time.
    let mut part = Vec::new().into_iter();
    let changes = (from..plan.applied).map_while(|position| {
        if part.as_slice().is_empty() {
            part = registry.part_from(&plan, position).ok()?.into_iter();
        }
        part.next()
    });
    let mut obstacles = DowngradeObstacles::default();
    let changes = changes.inspect(|change| {
        if let (ResourceKind::Schedule, Some(saved)) = (change.name.kind, &change.after) {
            obstacles.check_spec(&change.name.name, &saved.spec);
        }
    });
    let mut warnings = with_surroundings(api, |it| rule_warnings::of_changes(changes, it));
    warnings.extend(obstacles.warning(api));
    Ok(warnings)
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let plan = responses::plan_row(api.state(&call).registry(), call.part("plan"))?;
    let plan = responses::plan(&plan, api.leader.now());
    let shown = api.long_read(move |api| with_outcomes(api, &call, vec![plan]));
    Reply::json(200, &shown.await?.first())
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let rights = Arc::clone(&call.rights);
    let plans = api.long_read(move |api| {
        let (view, ..) = api.replica.view();
        let (registry, mut plans) = (ResourceRegistry(view.as_ref()), Vec::new());
        for plan in registry.plans()? {
            plans.extend(grants::can_access_plan(&rights, registry, &plan)?.then_some(plan));
        }
        Ok(plans)
    });
    let plans = plans.await?;
    let (wanted, now) = (query.filter("collection"), api.leader.now());
    let plans = plans
        .iter()
        .rev()
        .filter(|plan| wanted.is_none_or(|name| name == plan.frozen.collection));
    let keyed = plans.map(|plan| (descending(plan.revision.number()), plan));
    // Compute the health outcome only for the plans on this page, because that reads all resources in each plan's set
    // of manifests.
    let start = query.position.as_deref().unwrap_or_default();
    let (keys, page): (Vec<_>, Vec<_>) = keyed
        .filter(|(key, _)| key.as_bytes() > start)
        .take(query.page_size + 1)
        .map(|(key, plan)| (key, responses::plan(plan, now)))
        .unzip();
    let page = api.long_read(move |api| with_outcomes(api, &call, page));
    page_of(&query, keys.into_iter().zip(page.await?))
}

/// Returns a sort key that puts larger numbers first.
pub(super) fn descending(number: u64) -> String {
    format!("{:020}", u64::MAX - number)
}

/// Lists the changes of a plan. Plans are stored in parts, and a page never spans two parts.
async fn changes(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let from = query
        .position
        .as_deref()
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |bytes| u32::from_be_bytes(*bytes));
    let (view, ..) = api.replica.view();
    let registry = ResourceRegistry(view.as_ref());
    let plan = responses::plan_row(registry, call.part("plan"))?;
    let items = responses::changes(
        &call.rights,
        &registry.part_from(&plan, from)?,
        query.page_size,
    );
    let next = from.saturating_add(u32::try_from(items.len()).unwrap_or(u32::MAX));
    let next_cursor = query.next(
        (from < next && next < plan.frozen.change_count()).then(|| next.to_be_bytes().to_vec()),
    );
    Reply::json(200, &wire::Page { items, next_cursor })
}
