//! Reads of managed resources and policies. Both are written by plans only.

use std::sync::Arc;

use super::page_of;
use super::plans::descending;
use crate::Api;
use crate::access::Right;
use crate::call::Call;
use crate::control::{policy, shown};
use crate::cursor::ListQuery;
use crate::issues::{At, Issues};
use crate::problem::{Code, Error};
use crate::reply::Reply;
use crate::routes::{Handler, Route, handler};
use punctual_model::control::{ControlState, PolicyStatus, ResourceName, plan_id};
use punctual_state::control::Registry;
use punctual_state::desired::rules::in_effect;
use punctual_wire::{self as wire, limits};

const TESTED_PLANS: u32 = 20;

pub(super) fn routes() -> Vec<Route> {
    let read = |pattern, id, handler: Handler, summary| {
        Route::new("GET", pattern, id, handler)
            .says("plans", summary)
            .reads()
    };
    vec![
        read(
            "/v1/resources",
            "listResources",
            handler!(list),
            "Lists the resources that manifests manage, by kind and name.",
        )
        .lists()
        .param("collection", "string", "Only this collection.")
        .gives_page::<wire::ResourceSpec>("A page."),
        read(
            "/v1/resources/{resource}",
            "getResource",
            handler!(get),
            "Reads a managed resource, such as `Queue%2Fmail`.",
        )
        .gives::<wire::ResourceSpec>(200, "Its newest version.")
        .refuses(&[Code::ResourceNotFound]),
        read(
            "/v1/resources/{resource}/history",
            "listResourceVersions",
            handler!(history),
            "Lists the kept versions of a resource, newest first.",
        )
        .lists()
        .gives_page::<wire::ResourceSpec>("A page.")
        .refuses(&[Code::ResourceNotFound]),
        read(
            "/v1/policies",
            "listPolicies",
            handler!(policies),
            "Lists policies, with versions that take effect later.",
        )
        .lists()
        .gives_page::<wire::PolicyVersion>("A page."),
        // For admins, who write policies: globs of commands would let others guess payloads.
        Route::new("POST", "/v1/policies:test", "testPolicy", handler!(test))
            .says(
                "plans",
                "Tests a policy against the latest plans, without storing anything.",
            )
            .reads()
            .needs(Right::Administer)
            .takes::<wire::TestPolicy>()
            .gives::<wire::TestedPlans>(200, "Its findings, by plan."),
    ]
}

/// The kind's number stands in front of a name, so that names sort as their keys do.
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
        let after = position(&query);
        let rows = Registry(view.as_ref()).resources(
            query.filter("collection"),
            after.as_ref(),
            query.page_size + 1,
        )?;
        page_of(
            &query,
            rows.iter()
                .map(|row| (sortable(&row.name), shown::resource(&call.rights, row))),
        )
    })
    .await
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let row = shown::resource_row(api.state(&call).registry(), call.part("resource"))?;
    Reply::json(200, &shown::resource(&call.rights, &row))
}

async fn history(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let (view, ..) = api.replica.view();
    let registry = Registry(view.as_ref());
    let row = shown::resource_row(registry, call.part("resource"))?;
    let earlier = registry.history(&row)?;
    let all = [row].into_iter().chain(earlier);
    page_of(
        &query,
        all.map(|row| (descending(row.version), shown::resource(&call.rights, &row))),
    )
}

async fn policies(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, now) = (ListQuery::of(&call)?, api.leader.now());
    let state = api.state(&call).registry().state()?;
    let all = state.policies.values().flat_map(|versions| {
        versions.iter().rev().map(move |row| {
            let spec: wire::PolicySpec = serde_json::from_str(&row.spec).unwrap_or_default();
            let is_replaced =
                in_effect(versions, now).is_some_and(|other| other.version > row.version);
            let shown = wire::PolicyVersion {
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
            };
            (
                format!("{} {}", row.policy_id, descending(row.version)),
                shown,
            )
        })
    });
    page_of(&query, all)
}

/// Each plan is judged at the time when it was made, and against its collection as that is now.
async fn test(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::TestPolicy = call.body()?;
    let mut issues = Issues::default();
    let last = issues.count(
        &At::Root.key("last"),
        body.last.unwrap_or(TESTED_PLANS),
        &limits::TESTED_PLANS,
    );
    issues.finish()?;
    let spec = wire::PolicySpec {
        status: None,
        effective_at: None,
        ..body.spec
    };
    let version = policy::version(&At::Root.key("spec"), "", spec, &api.active_zones())?;
    let state = ControlState {
        policies: [(String::new(), vec![version])].into(),
        ..ControlState::default()
    };
    api.long_read(move |api| {
        let (view, ..) = api.replica.view();
        let (registry, mut plans) = (Registry(view.as_ref()), Vec::new());
        for plan in registry.plans()?.iter().rev().take(last as usize) {
            let collection = plan.frozen.collection.clone();
            let evaluation = api.checker(plan.author.at)?.evaluate(
                registry,
                &state,
                &collection,
                &registry.changes(plan)?,
            )?;
            let findings = evaluation.findings.iter().map(shown::finding).collect();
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
