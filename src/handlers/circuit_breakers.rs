//! Handles the endpoints for circuit breakers, which the API calls brakes. A breaker's URL is nested under that of its
//! queue, job kind or concurrency key, so it needs no name or permissions of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::kinds::kind_name;
use super::tenants::key_name;
use super::written_reply;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::http_jobs::notification_warnings;
use punctual_api::reads::{queue_no, tenant_no};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_api::{Api, actions};
use punctual_base::ids::Revision;
use punctual_model::circuit_breaker::{Brake, BrakeScope};
use punctual_model::command::admin::{AdminCommand, PutBrake};
use punctual_validate::convert::circuit_breaker::{breaker_out, spec};
use punctual_validate::field_errors::ValidationErrors;
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

const OF_QUEUE: &str = "/v1/queues/{queue}/brake";
const OF_KIND: &str = "/v1/kinds/{kind}/brake";
const OF_KEY: &str = "/v1/tenants/{tenant}/keys/{key}/brake";

pub(super) fn routes() -> Vec<Route> {
    let puts = |pattern, id| {
        Route::new("PUT", pattern, id, handler!(put, Small))
            .summary("brakes", "Sets the circuit breaker; mode `off` removes it.")
            .writes()
            .takes_force()
            .request::<wire::Brake>()
            .response::<wire::Brake>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
    };
    let gets = |pattern, id| {
        Route::new("GET", pattern, id, handler!(get, Small))
            .summary(
                "brakes",
                "Reads the circuit breaker. If none is set, the mode is `off`.",
            )
            .reads()
            .response::<wire::Brake>(200, "The brake.")
    };
    vec![
        Route::new("GET", "/v1/brakes", "listBrakes", handler!(list, List))
            .summary("brakes", "Lists the circuit breakers that are not off.")
            .reads()
            .page_response::<wire::Brake>("A page.")
            .errors(&[Code::InvalidCursor]),
        puts(OF_QUEUE, "putQueueBrake").errors(&[Code::QueueNotFound, Code::QuotaReached]),
        gets(OF_QUEUE, "getQueueBrake")
            .scoped()
            .errors(&[Code::QueueNotFound]),
        puts(OF_KIND, "putKindBrake").errors(&[Code::QuotaReached]),
        gets(OF_KIND, "getKindBrake"),
        puts(OF_KEY, "putKeyBrake").errors(&[Code::TenantNotFound, Code::QuotaReached]),
        gets(OF_KEY, "getKeyBrake").errors(&[Code::TenantNotFound]),
    ]
}

/// The queue, kind or concurrency key that the path names.
fn scope_of(call: &Call) -> Result<BrakeScope, Error> {
    if call.path.contains_key("kind") {
        return kind_name(call).map(BrakeScope::Kind);
    }
    if call.path.contains_key("queue") {
        return call.queue().map(BrakeScope::Queue);
    }
    let (tenant, key) = (call.tenant()?, key_name(call)?);
    Ok(BrakeScope::Key { tenant, key })
}

fn shown(api: &Api, call: &Call, scope: &BrakeScope) -> (wire::Brake, Revision) {
    shown_of(call, scope, api.state(call).breakers.get(scope))
}

fn shown_of(call: &Call, scope: &BrakeScope, row: Option<&Brake>) -> (wire::Brake, Revision) {
    let rights = &call.rights;
    // Hide the webhook of a queue's circuit breaker from the tenants that use the queue.
    let is_own = match scope {
        BrakeScope::Key { .. } => rights.allows_all_queues(),
        _ => rights.is_unscoped(),
    };
    let shown = breaker_out(scope, row, !(is_own && rights.sees_payloads()));
    (shown, row.map(|row| row.revision).unwrap_or_default())
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Brake = call.body()?;
    let scope = scope_of(&call)?;
    let mut issues = ValidationErrors::default();
    let spec = spec(&mut issues, &scope, body);
    issues.finish()?;
    let command = AdminCommand::PutBrake(Box::new(PutBrake {
        scope: scope.clone(),
        spec: spec.clone(),
    }));
    let purpose = api.write_context(&call, None)?;
    let done = actions::admin::administer(&api, &call, format!("brake {scope}"), &purpose, command)
        .await?;
    let owner = match &scope {
        BrakeScope::Key { tenant, .. } => tenant.as_str(),
        _ => "default",
    };
    let notify = spec.as_ref().and_then(|spec| spec.notify.as_ref());
    let warnings = notification_warnings(&api, owner, notify);
    let Some((spec, revision)) = super::first_written(&done, spec) else {
        return Ok(written_reply(&done, &shown(&api, &call, &scope))?.with_warnings(&warnings));
    };
    let slowed = api
        .state(&call)
        .breakers
        .get(&scope)
        .and_then(|row| row.slowed);
    let first = spec.map(|spec| Brake {
        scope: scope.clone(),
        spec,
        revision,
        failures: 0,
        slowed,
        told: BTreeMap::new(),
    });
    written_reply(&done, &shown_of(&call, &scope, first.as_ref()))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let scope = scope_of(&call)?;
    match &scope {
        BrakeScope::Queue(queue) => _ = queue_no(&api.state(&call), queue)?,
        BrakeScope::Key { tenant, .. } => _ = tenant_no(&api.state(&call), tenant)?,
        BrakeScope::Kind(_) => {}
    }
    Reply::json(200, &shown(&api, &call, &scope).0)
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let memory = api.replica.memory();
    let is_basic = !call.rights.sees_payloads();
    let by_name: BTreeMap<_, _> = memory
        .breakers
        .values()
        .map(|row| (row.scope.to_string(), row))
        .collect();
    page_of(
        &query,
        by_name
            .into_iter()
            .map(|(name, row)| (name, breaker_out(&row.scope, Some(row), is_basic))),
    )
}
