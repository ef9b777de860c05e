//! Handles the endpoints for throttles, which are temporary limits. A throttle's URL is nested under that of the object
//! that it limits, so it needs no name or permissions of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::kinds::kind_name;
use super::tenants::key_name;
use punctual_api::Api;
use punctual_api::actions::{self, unexpected};
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reads::{queue_no, tenant_no};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::time::Timestamp;
use punctual_model::command::admin::{AdminCommand, PauseScope, PutThrottle};
use punctual_model::command::outcome::Outcome;
use punctual_model::throttle::ThrottleSpec;
use punctual_state::memory::MemoryState;
use punctual_validate::convert::policy;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

const OF_CLUSTER: &str = "/v1/cluster/throttle";
const OF_TENANT: &str = "/v1/tenants/{tenant}/throttle";
const OF_QUEUE: &str = "/v1/queues/{queue}/throttle";
const OF_KIND: &str = "/v1/kinds/{kind}/throttle";
const OF_KEY: &str = "/v1/tenants/{tenant}/keys/{key}/throttle";

pub(super) fn routes() -> Vec<Route> {
    let puts = |pattern, id| {
        Route::new("PUT", pattern, id, handler!(put, Small))
            .summary(
                "throttles",
                "Sets a throttle: extra limits that can expire automatically. `{}` removes them.",
            )
            .writes()
            .request::<wire::Throttle>()
            .response::<wire::Throttle>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
    };
    let gets = |pattern, id| {
        Route::new("GET", pattern, id, handler!(get, Small))
            .summary(
                "throttles",
                "Reads the throttle. If none is set, it has no limits.",
            )
            .reads()
            .response::<wire::Throttle>(200, "The throttle.")
    };
    vec![
        Route::new(
            "GET",
            "/v1/throttles",
            "listThrottles",
            handler!(list, List),
        )
        .summary(
            "throttles",
            "Lists the throttles and ramps that have not ended.",
        )
        .reads()
        .page_response::<wire::Throttle>("A page.")
        .errors(&[Code::InvalidCursor]),
        puts(OF_CLUSTER, "putClusterThrottle").errors(&[Code::QuotaReached]),
        gets(OF_CLUSTER, "getClusterThrottle"),
        puts(OF_TENANT, "putTenantThrottle").errors(&[Code::TenantNotFound, Code::QuotaReached]),
        gets(OF_TENANT, "getTenantThrottle").errors(&[Code::TenantNotFound]),
        puts(OF_QUEUE, "putQueueThrottle").errors(&[Code::QueueNotFound, Code::QuotaReached]),
        gets(OF_QUEUE, "getQueueThrottle")
            .scoped()
            .errors(&[Code::QueueNotFound]),
        puts(OF_KIND, "putKindThrottle").errors(&[Code::QuotaReached]),
        gets(OF_KIND, "getKindThrottle"),
        puts(OF_KEY, "putKeyThrottle").errors(&[Code::TenantNotFound, Code::QuotaReached]),
        gets(OF_KEY, "getKeyThrottle").errors(&[Code::TenantNotFound]),
    ]
}

/// The cluster, tenant, queue, kind or concurrency key that the path names.
fn scope_of(call: &Call) -> Result<PauseScope, Error> {
    if call.path.contains_key("kind") {
        return kind_name(call).map(PauseScope::Kind);
    }
    if call.path.contains_key("queue") {
        return call.queue().map(PauseScope::Queue);
    }
    if !call.path.contains_key("tenant") {
        return Ok(PauseScope::Cluster);
    }
    let tenant = call.tenant()?;
    Ok(match call.path.contains_key("key") {
        true => PauseScope::Key {
            tenant,
            key: key_name(call)?,
        },
        false => PauseScope::Tenant(tenant),
    })
}

/// Validates a throttle. Returns `None` if the body sets no limit.
fn spec(
    body: &wire::Throttle,
    scope: &PauseScope,
    now: Timestamp,
) -> Result<Option<ThrottleSpec>, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let place = root.key("max_leased");
    if body.max_leased.is_some() && matches!(scope, PauseScope::Kind(_)) {
        let detail =
            "is not supported for a job kind; set a rate instead, or use a concurrency key";
        issues.add(&place, "invalid", detail);
    }
    let spec = ThrottleSpec {
        max_leased: body
            .max_leased
            .map(|max| issues.number(&place, max, &limits::LIMIT_VALUE)),
        rate: policy::rate(&mut issues, &root.key("rate"), body.rate.as_ref()),
        until: body.until.map(|until| until.0.logged()),
    };
    let has_limit = spec.max_leased.is_some() || spec.rate.is_some();
    match spec.until {
        Some(_) if !has_limit => {
            issues.add(&root.key("until"), "invalid", "needs max_leased or rate")
        }
        Some(until) if until <= now => {
            let (until, now) = (until.shown(), now.shown());
            let detail = format!("{until} is in the past: it is {now} now");
            issues.add(&root.key("until"), "in_the_past", detail);
        }
        _ => {}
    }
    issues.finish()?;
    Ok(has_limit.then_some(spec))
}

fn shown(now: Timestamp, memory: &MemoryState, scope: &PauseScope) -> wire::Throttle {
    let row = memory.throttles.get(scope);
    let spec = row.and_then(|row| row.spec_at(now));
    let (noun, name) = scope.type_and_name();
    wire::Throttle {
        status: Some(wire::ThrottleStatus {
            scope: noun.to_owned(),
            name,
            ramp_ends_at: row.and_then(|row| Some(row.ramp_at(now)?.until.into())),
        }),
        ..spec_out(spec.as_ref())
    }
}

fn spec_out(spec: Option<&ThrottleSpec>) -> wire::Throttle {
    wire::Throttle {
        max_leased: spec.and_then(|spec| spec.max_leased),
        rate: spec.and_then(|spec| spec.rate.as_ref().map(policy::rate_out)),
        until: spec.and_then(|spec| spec.until.map(Into::into)),
        status: None,
    }
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Throttle = call.body()?;
    let (scope, now) = (scope_of(&call)?, api.leader.now());
    let purpose = api.write_context(&call, None)?;
    // Do not check `until` in a retried request, because that time may have passed since.
    let is_repeat = api.stored_outcome(purpose.key, "")?.is_some();
    let spec = spec(&body, &scope, if is_repeat { Timestamp::MIN } else { now })?;
    let command = AdminCommand::PutThrottle(PutThrottle {
        spec,
        scope: scope.clone(),
    });
    let done = actions::admin::administer(
        &api,
        &call,
        format!("throttle {scope:?}"),
        &purpose,
        command,
    )
    .await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    let mut shown = shown(now, &api.state(&call), &scope);
    if done.is_replayed {
        shown = wire::Throttle {
            status: shown.status,
            ..spec_out(spec.as_ref())
        };
    }
    Ok(Reply::json(200, &shown)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let scope = scope_of(&call)?;
    match &scope {
        PauseScope::Queue(queue) => _ = queue_no(&api.state(&call), queue)?,
        PauseScope::Tenant(tenant) | PauseScope::Key { tenant, .. } => {
            tenant_no(&api.state(&call), tenant)?;
        }
        PauseScope::Cluster | PauseScope::Kind(_) => {}
    }
    Reply::json(200, &shown(api.leader.now(), &api.state(&call), &scope))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let now = api.leader.now();
    let memory = api.replica.memory();
    let rows = memory.throttles.values().filter(|row| !row.is_over(now));
    let by_name: BTreeMap<_, _> = rows
        .map(|row| (row.scope.type_and_name(), &row.scope))
        .collect();
    let all = by_name
        .into_iter()
        .map(|((noun, name), scope)| (format!("{noun} {name}"), shown(now, &memory, scope)));
    page_of(&query, all)
}
