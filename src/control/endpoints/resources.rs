//! Implements the endpoints that read managed resources and policies. Only plans can change these objects.

use std::sync::Arc;

use super::plans::descending;
use crate::health::HealthReader;
use crate::native_resources::{self, active_zones};
use crate::{grants, repairs, responses, stored_resources};
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_manifest::policy;
use punctual_model::control::{ControlState, PolicyStatus, ResourceName, plan_id};
use punctual_model::provider::{PastOperation, StepStatus};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::rules::in_effect;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

const TESTED_PLANS: u32 = 20;
/// Maximum number of versions from before a resource's deletion that its history shows.
const ARCHIVED_SHOWN: usize = 100;

pub(crate) fn routes() -> Vec<Route> {
    let read = |pattern, id, handler, summary| {
        Route::new("GET", pattern, id, handler)
            .summary("plans", summary)
            .reads()
    };
    vec![
        read(
            "/v1/resources",
            "listResources",
            handler!(list, List),
            "Lists the resources that manifests manage, by kind and name.",
        )
        .param("collection", "string", "Only items of this collection.")
        .takes_grants()
        .page_response::<wire::ResourceSpec>("A page."),
        read(
            "/v1/resources/{resource}",
            "getResource",
            handler!(get, Cpu),
            "Reads a managed resource, such as `Queue%2Fmail`.",
        )
        .takes_grants()
        .response::<wire::ResourceSpec>(200, "The resource's newest version.")
        .errors(&[Code::ResourceNotFound]),
        read(
            "/v1/resources/{resource}/history",
            "listResourceVersions",
            handler!(history, List),
            "Lists the kept versions of a resource, newest first, also after it was deleted.",
        )
        .takes_grants()
        .page_response::<wire::ResourceSpec>("A page.")
        .errors(&[Code::ResourceNotFound]),
        operations_route(),
        read(
            "/v1/policies",
            "listPolicies",
            handler!(policies, List),
            "Lists policies, including versions that take effect later.",
        )
        .page_response::<v1::PolicyVersion>("A page."),
        // Only admins may test policies, because command patterns would let other users guess payloads.
        Route::new(
            "POST",
            "/v1/policies:test",
            "testPolicy",
            handler!(test, PlanScan),
        )
        .summary(
            "plans",
            "Tests a policy against the latest plans, without storing anything.",
        )
        .reads()
        .needs(Permission::Administer)
        .request::<v1::TestPolicy>()
        .response::<wire::TestedPlans>(200, "The policy's findings for each plan."),
    ]
}

fn operations_route() -> Route {
    Route::new(
        "GET",
        "/v1/resources/{resource}/operations",
        "listResourceOperations",
        handler!(operations, List),
    )
    .summary(
        "plans",
        "Lists the latest operations of a schedule at a provider, newest first.",
    )
    .reads()
    .takes_grants()
    .page_response::<wire::OperationRecord>("A page.")
    .errors(&[Code::ResourceNotFound])
}

/// Prefixes a name with its kind's number, so that names sort in the same order as their storage keys.
pub(super) fn sortable(name: &ResourceName) -> String {
    format!("{}{name}", name.kind as u8)
}

pub(super) fn position(query: &ListQuery) -> Option<ResourceName> {
    ResourceName::parse(
        std::str::from_utf8(query.position.as_deref()?)
            .ok()?
            .get(1..)?,
    )
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    api.long_read(move |api| {
        let (view, ..) = api.replica.view();
        let (registry, mut fault) = (ResourceRegistry(view.as_ref()), None);
        let rows = stored_resources::each(registry, query.filter("collection"), position(&query))
            .map_while(|row| row.map_err(|why| fault = Some(why)).ok())
            .filter(|row| grants::can_access_resource(&call.rights, row))
            .map(|row| (sortable(&row.name), responses::resource(&call.rights, &row)));
        let page = page_of(&query, rows);
        fault.map_or(page, |fault| Err(fault.into()))
    })
    .await
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let row = responses::resource_row(api.state(&call).registry(), call.part("resource"))?;
    Reply::json(200, &responses::resource(&call.rights, &row))
}

async fn history(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let (view, ..) = api.replica.view();
    let registry = ResourceRegistry(view.as_ref());
    let name = ResourceName::parse(call.part("resource")).ok_or_else(responses::no_resource)?;
    let mut all = Vec::from_iter(registry.resource(&name)?);
    if let Some(earlier) = all.first().map(|row| registry.history(row)) {
        all.extend(earlier?);
    }
    all.extend(registry.archived(&name, ARCHIVED_SHOWN)?);
    all.retain(|row| grants::can_access_resource(&call.rights, row));
    if all.is_empty() {
        return Err(responses::no_resource());
    }
    // A resource that was deleted and created again repeats its version numbers, but not its revisions.
    let keyed = all.iter().map(|row| {
        (
            descending(row.revision.number()),
            responses::resource(&call.rights, row),
        )
    });
    page_of(&query, keyed)
}

async fn operations(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, now, reader) = (ListQuery::of(&call)?, api.leader.now(), &api.state(&call));
    let spec = responses::resource_row(reader.registry(), call.part("resource"))?;
    let row = reader
        .registry()
        .reconciliation(&spec.name)?
        .unwrap_or_default();
    let onlooker = HealthReader {
        reader,
        rights: &call.rights,
        now,
    };
    let latest = onlooker
        .health(&spec)?
        .operation
        .map(|shown| PastOperation {
            number: row.operation.number,
            purpose: shown.purpose,
            resource_version: shown.resource_version,
            author: row.operation.author.clone(),
            created_at: row.operation.created_at,
            ended: Some(shown.status),
        });
    let all = latest
        .into_iter()
        .chain(row.earlier.into_iter().rev())
        .map(|it| {
            let mut shown = wire::OperationRecord::default();
            shown.operation_id = format!("{}.{}", spec.resource_id, it.number);
            (shown.purpose, shown.resource_version) = (it.purpose, it.resource_version);
            (shown.author, shown.created_at) = (it.author, it.created_at.into());
            shown.status = it.ended.unwrap_or(StepStatus::Cancelled);
            (descending(it.number), shown)
        });
    page_of(&query, all)
}

async fn policies(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, now) = (ListQuery::of(&call)?, api.leader.now());
    let state = api.state(&call).registry().state()?;
    let all = state.policies.values().flat_map(|versions| {
        versions.iter().rev().map(move |row| {
            let spec: v1::PolicySpec = serde_json::from_str(&row.spec).unwrap_or_default();
            let is_replaced =
                in_effect(versions, now).is_some_and(|other| other.version > row.version);
            let shown: v1::PolicyVersion = wire::Fields::<v1::PolicyVersion> {
                policy_id: row.policy_id.clone(),
                version: row.version,
                status: if is_replaced {
                    PolicyStatus::Retired
                } else {
                    row.status
                },
                effective_at: row.effective_at.into(),
                scope: spec.scope.unwrap_or_default(),
                rules: spec.rules.unwrap_or_default(),
            }
            .into();
            (
                format!("{} {}", row.policy_id, descending(row.version)),
                shown,
            )
        })
    });
    page_of(&query, all)
}

/// Tests a policy against recent plans. Each plan is evaluated as of its creation time, but against the resources that
/// its set of manifests has now.
async fn test(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: v1::TestPolicy = call.body()?;
    let mut issues = ValidationErrors::default();
    let last = issues.count(
        &FieldPath::Root.key("last"),
        body.last.unwrap_or(TESTED_PLANS),
        &limits::TESTED_PLANS,
    );
    issues.finish()?;
    let mut spec = body.spec;
    (spec.status, spec.effective_at) = (None, None);
    let version = policy::version(&FieldPath::Root.key("spec"), "", spec, &active_zones(&api))?;
    let state = ControlState {
        policies: [(String::new(), vec![version])].into(),
        ..ControlState::default()
    };
    api.long_read(move |api| {
        let copy = api.replica.dry_run()?;
        let reader = copy.read();
        let (registry, mut plans) = (reader.registry(), Vec::new());
        for plan in registry.plans()?.iter().rev().take(last as usize) {
            let collection = plan.frozen.collection.clone();
            let evaluation = repairs::evaluate(
                &native_resources::checker(api, plan.author.at)?,
                &reader,
                &state,
                &collection,
                &registry.changes(plan)?,
            )?;
            let findings = evaluation.findings.iter().map(responses::finding).collect();
            plans.push(wire::TestedPlan {
                plan_id: plan_id(&plan.frozen.hash).to_owned(),
                collection,
                findings,
            });
        }
        Reply::json(200, &wire::TestedPlans { plans })
    })
    .await
}
