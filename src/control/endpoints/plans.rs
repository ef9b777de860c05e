//! Implements the endpoints for plans. `control::grants` defines the permissions of tokens that are limited to some
//! tenants.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply_plan::PlanActionRequest;
use crate::planning::{PlanSource, create_plan};
use crate::schedule_warnings::{Changes, PlanWarnings, of_plan};
use crate::summary::with_outcomes;
use crate::{adoption_warnings, grants, responses};
use punctual_api::Api;
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::http_jobs::manifest_warnings;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Handler, Route, handler};
use punctual_model::command::control::PlanReview;
use punctual_model::control::ResourceName;
use punctual_state::control::ResourceRegistry;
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
    let source = PlanSource::Manifests(call.body()?);
    planned(api, call, source).await
}

/// Creates a plan, and responds with it and with the warnings about its changes.
async fn planned(api: Arc<Api>, call: Call, source: PlanSource) -> Result<Reply, Error> {
    let source = Arc::new(source);
    let mut plan = create_plan(&api, &call, Arc::clone(&source)).await?;
    let mut warnings = Vec::new();
    if plan.change_count > 0 {
        let found = schedule_warnings(&api, &call, &plan.plan_hash, Changes::Pending).await?;
        plan.schedule_warnings = found.of_schedules;
        let (rights, saved) = (Arc::clone(&call.rights), found.saved);
        let look = move |api: &Api| match &*source {
            PlanSource::Manifests(body) => of_manifests(api, &rights, &body.manifests, &saved),
            _ => Ok(Vec::new()),
        };
        warnings = api.long_read(look).await?;
        warnings.extend(found.general);
    }
    if plan.counts.contains_key("adopt") {
        let hash = plan.plan_hash.clone();
        let read = move |_: &Api, it: ResourceRegistry<'_>| adoption_warnings::of_plan(it, &hash);
        warnings.extend(read_registry(&api, &call, read).await?);
    }
    let reply = Reply::json(if plan.change_count == 0 { 200 } else { 201 }, &plan)?;
    let reply = reply.created_at(format_args!("/v1/plans/{}", plan.plan_id));
    Ok(reply.with_warnings(&warnings))
}

/// Returns the warnings about jobs, channels and schedule chains in `manifests`. It covers only the resources in
/// `saved`, which the plan creates or changes.
fn of_manifests(
    api: &Api,
    rights: &CallerPermissions,
    manifests: &[wire::Manifest],
    saved: &BTreeSet<ResourceName>,
) -> Result<Vec<wire::Warning>, Error> {
    let is_saved = |manifest: &&wire::Manifest| {
        let resource = manifest.resource();
        resource.is_some_and(|(kind, name)| saved.contains(&ResourceName::new(kind, name)))
    };
    let mut warnings = manifest_warnings(api, &Vec::from_iter(manifests.iter().filter(is_saved)));
    if (manifests.iter()).any(|it| it.spec.text().contains("\"after_schedules\"")) {
        warnings.extend(crate::chains::warnings(api, rights, manifests, saved)?);
    }
    Ok(warnings)
}

async fn schedule_warnings(
    api: &Arc<Api>,
    call: &Call,
    plan: &str,
    which: Changes,
) -> Result<PlanWarnings, Error> {
    // A dry run keeps its plan in a private copy of the state, which is locked while the plan is read. So read the
    // schedules from the live state instead. They are the same in both, because making a plan changes no schedule.
    let live = Call {
        dry_run: None,
        ..call.clone()
    };
    let plan = plan.to_owned();
    read_registry(api, call, move |api, it| {
        of_plan(api, &live, it, &plan, which)
    })
    .await
}

/// Calls `read` with the resource registry that holds this request's plan: the live one, or the
/// private copy of a dry run.
async fn read_registry<T: Send + 'static>(
    api: &Arc<Api>,
    call: &Call,
    read: impl Fn(&Api, ResourceRegistry<'_>) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let copy = call.dry_run.clone();
    let look = move |api: &Api| match &copy {
        Some(copy) => read(api, copy.read().registry()),
        None => read(api, ResourceRegistry(api.replica.view().0.as_ref())),
    };
    api.long_read(look).await
}

async fn rollback(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let source = PlanSource::History(call.body()?);
    planned(api, call, source).await
}

async fn accept(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let source = PlanSource::Drift(call.part("resource").to_owned());
    planned(api, call, source).await
}

async fn fix(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let source = PlanSource::Repairs(call.body()?);
    planned(api, call, source).await
}

async fn approve(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    PlanActionRequest::of(&api, &call)?.approve().await?;
    Reply::json(200, &read_plan(&api, &call).await?)
}

async fn reopen(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    PlanActionRequest::of(&api, &call)?.reopen().await?;
    Reply::json(200, &read_plan(&api, &call).await?)
}

async fn reject(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let decision = PlanActionRequest::of(&api, &call)?;
    if decision.plan()?.rejected.is_none() {
        decision.record(PlanReview::Reject).await?;
    }
    Reply::json(200, &read_plan(&api, &call).await?)
}

async fn apply(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let request = PlanActionRequest::of(&api, &call)?;
    let from = request.plan()?.applied;
    request.apply().await?;
    // A dry run saves no schedule, so compute its warnings from the live state, where the plan's changes are still
    // pending.
    let live = Call {
        dry_run: None,
        ..call.clone()
    };
    let which = match call.dry_run {
        Some(_) => Changes::Pending,
        None => Changes::AppliedFrom(from),
    };
    let found = schedule_warnings(&api, &live, call.part("plan"), which).await?;
    let mut plan = read_plan(&api, &call).await?;
    plan.schedule_warnings = found.of_schedules;
    Ok(Reply::json(200, &plan)?.with_warnings(&found.general))
}

async fn read_plan(api: &Arc<Api>, call: &Call) -> Result<v1::Plan, Error> {
    let plan = responses::plan_row(api.state(call).registry(), call.part("plan"))?;
    let (plan, call) = (responses::plan(&plan, api.leader.now()), call.clone());
    let shown = api.long_read(move |api| with_outcomes(api, &call, vec![plan]));
    Ok(shown.await?.pop().unwrap_or_default())
}

/// Returns a plan. A pending plan includes its schedule warnings, so that a reviewer sees them too.
async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    use wire::PlanStatus::{Approved, AwaitingApproval, AwaitingWindow};
    let mut plan = read_plan(&api, &call).await?;
    if matches!(plan.status, Approved | AwaitingApproval | AwaitingWindow) {
        let found = schedule_warnings(&api, &call, &plan.plan_hash, Changes::Pending).await?;
        plan.schedule_warnings = found.of_schedules;
    }
    Reply::json(200, &plan)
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
