//! Handles the endpoints for tenants and their concurrency keys.

use std::sync::Arc;

use crate::{pauses, precondition, written_reply};
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::actions::{self, WriteResult, unexpected};
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::{Revision, TenantId, TenantNo};
use punctual_model::command::admin::{AdminCommand, PauseScope, PutKey, PutTenant};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::execution::ExecutionState;
use punctual_model::queue::KeyState;
use punctual_model::tenant::TenantSpec;
use punctual_state::memory::MemoryState;
use punctual_state::reader::lists::{ListReader, PageLimits};
use punctual_validate::convert::queue::{key_limits, key_out, tenant_out, tenant_spec, usage_out};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

const ITEM: &str = "/v1/tenants/{tenant}";
const KEY: &str = "/v1/tenants/{tenant}/keys/{key}";

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let mut rows = tenants();
    rows.extend(keys());
    rows
}

fn tenants() -> Vec<Route> {
    const NONE: &[Code] = &[Code::TenantNotFound];
    let act = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("tenants", summary)
            .writes()
            .optional_request::<wire::Pause>()
            .response::<wire::Tenant>(200, "The tenant.")
            .errors(&[Code::TenantNotFound, Code::QuotaReached])
    };
    vec![
        Route::new("PUT", ITEM, "putTenant", handler!(put, Small))
            .summary(
                "tenants",
                "Creates or replaces a tenant; sending the same content again changes nothing.",
            )
            .needs(Permission::Administer)
            .writes()
            .conditional()
            .takes_force()
            .request::<wire::Tenant>()
            .response::<wire::Tenant>(201, "Created.")
            .response::<wire::Tenant>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::RevisionMismatch, Code::QuotaReached]),
        Route::new("GET", ITEM, "getTenant", handler!(get, Small))
            .summary("tenants", "Reads a tenant.")
            .reads()
            .response::<wire::Tenant>(200, "The tenant.")
            .errors(NONE),
        Route::new("GET", "/v1/tenants", "listTenants", handler!(list, List))
            .summary("tenants", "Lists tenants by name.")
            .reads()
            .scoped()
            .page_response::<wire::Tenant>("A page.")
            .errors(&[Code::InvalidCursor]),
        act(
            "/v1/tenants/{tenant}:pause",
            "pauseTenant",
            handler!(pause, Small),
            "Pauses a tenant: its schedules do not fire and its executions are not leased until it is resumed.",
        ),
        act(
            "/v1/tenants/{tenant}:resume",
            "resumeTenant",
            handler!(resume, Small),
            "Resumes firing schedules and granting leases.",
        ),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/usage",
            "tenantUsage",
            handler!(usage, Small),
        )
        .summary("tenants", "Shows a tenant's usage and quotas.")
        .reads()
        .response::<wire::TenantUsage>(200, "The usage.")
        .errors(NONE),
    ]
}

fn keys() -> Vec<Route> {
    let act = |pattern, id, handler, summary| {
        Route::new("POST", pattern, id, handler)
            .summary("keys", summary)
            .writes()
            .optional_request::<wire::Pause>()
            .response::<wire::KeyLimits>(200, "The key.")
            .errors(&[Code::TenantNotFound, Code::QuotaReached])
    };
    vec![
        act(
            "/v1/tenants/{tenant}/keys/{key}:pause",
            "pauseKey",
            handler!(pause_key, Small),
            "Pauses a concurrency key: none of its executions is leased, in any queue, until it is resumed.",
        ),
        act(
            "/v1/tenants/{tenant}/keys/{key}:resume",
            "resumeKey",
            handler!(resume_key, Small),
            "Resumes a paused concurrency key, so that workers can claim its executions again.",
        ),
        Route::new(
            "GET",
            "/v1/tenants/{tenant}/keys",
            "listKeys",
            handler!(list_keys, List),
        )
        .summary(
            "keys",
            "Lists the keys that have limits or are paused, by name.",
        )
        .reads()
        .page_response::<wire::KeyLimits>("A page.")
        .errors(&[Code::TenantNotFound, Code::InvalidCursor]),
        Route::new("PUT", KEY, "putKey", handler!(put_key, Small))
            .summary(
                "keys",
                "Sets the limits of a concurrency key, over all queues of the tenant.",
            )
            .writes()
            .takes_force()
            .request::<wire::KeyLimits>()
            .response::<wire::KeyLimits>(200, "The key.")
            .errors(&[Code::TenantNotFound, Code::QuotaReached]),
        Route::new("GET", KEY, "getKey", handler!(get_key, Small))
            .summary("keys", "Limits and usage of a concurrency key.")
            .reads()
            .response::<wire::KeyLimits>(200, "The key.")
            .errors(&[Code::TenantNotFound, Code::KeyNotFound]),
    ]
}

fn shown(api: &Api, call: &Call, id: &TenantId) -> Result<(wire::Tenant, Revision), Error> {
    shown_as(api, call, id, None)
}

fn shown_as(
    api: &Api,
    call: &Call,
    id: &TenantId,
    first: Option<(TenantSpec, Revision)>,
) -> Result<(wire::Tenant, Revision), Error> {
    let reader = api.state(call);
    let no = tenant_no(&reader, id)?;
    let mut row = reader
        .tenants
        .get(&no)
        .ok_or(Refusal::TenantNotFound)?
        .clone();
    if let Some(first) = first {
        (row.spec, row.revision) = first;
    }
    let shown = wire::Tenant {
        revision: call.shown_revision(row.revision),
        ..tenant_out(&row)
    };
    Ok((shown, row.revision))
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Tenant = call.body()?;
    let tenant = TenantId::new(call.part("tenant"))
        .map_err(|why| Error::parameter("path:tenant", format!("the name {why}")))?;
    let expect = call.expect(body.revision.as_deref())?;
    let mut issues = ValidationErrors::default();
    let spec = tenant_spec(&mut issues, &body, &tenant);
    issues.finish()?;
    let purpose = api.write_context(&call, None)?;
    let command = AdminCommand::PutTenant(PutTenant {
        tenant: tenant.clone(),
        spec: spec.clone(),
        expect,
    });
    let object = format!("tenant {tenant}");
    let done = actions::admin::administer(&api, &call, object, &purpose, command).await;
    let done = done.map_err(|e| precondition(&call, e))?;
    let first = super::first_written(&done, spec);
    written_reply(&done, &shown_as(&api, &call, &tenant, first)?)
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (shown, revision) = shown(&api, &call, &call.tenant()?)?;
    Ok(Reply::json(200, &shown)?.etag(revision))
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let memory = api.replica.memory();
    let reached = memory.tenant_numbers.iter();
    let reached = reached.filter(|(id, _)| call.rights.any(|it| it.allows_tenant(id.as_str())));
    let all = reached.filter_map(|(id, no)| {
        let row = memory.tenants.get(no)?;
        Some((id.as_str(), tenant_out(row)))
    });
    page_of(&query, all)
}

async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, true).await
}

async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, false).await
}

async fn set_pause(api: Arc<Api>, call: Call, is_paused: bool) -> Result<Reply, Error> {
    let tenant = call.tenant()?;
    let scope = PauseScope::Tenant(tenant.clone());
    let shown = || shown(&api, &call, &tenant);
    pauses::set_pause(&api, &call, scope, is_paused, shown).await
}

async fn usage(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let memory = api.replica.memory();
    let no = tenant_no(&memory, &call.tenant()?)?;
    let row = memory.tenants.get(&no).ok_or(Refusal::TenantNotFound)?;
    let used = memory.usage.get(&no).cloned().unwrap_or_default();
    Reply::json(200, &usage_out(row, &used))
}

pub(super) fn key_name(call: &Call) -> Result<String, Error> {
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    let key = punctual_validate::convert::concurrency_key(&mut issues, &root, call.part("key"));
    issues
        .finish()
        .map_err(|error| Error::parameter("path:key", error.detail))?;
    Ok(key)
}

fn shown_key(
    memory: &MemoryState,
    tenant: &TenantId,
    key: &str,
) -> Result<Option<wire::KeyLimits>, Error> {
    let no = tenant_no(memory, tenant)?;
    let slot = (no, key.to_owned());
    let leased = memory.key_leased.get(&slot).copied();
    let state = memory.keys.get(&slot);
    if state.is_none() && leased.is_none() {
        return Ok(None);
    }
    let state = state.cloned().unwrap_or_default();
    Ok(Some(key_out(key, &state, leased.unwrap_or(0).into())))
}

async fn put_key(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::KeyLimits = call.body()?;
    let (tenant, key) = (call.tenant()?, key_name(&call)?);
    let mut issues = ValidationErrors::default();
    let (max_leased, rate) = key_limits(&mut issues, &body, &key);
    issues.finish()?;
    let command = AdminCommand::PutKey(PutKey {
        tenant: tenant.clone(),
        key: key.clone(),
        max_leased,
        rate,
    });
    let purpose = api.write_context(&call, None)?;
    let object = format!("key {tenant}/{key}");
    let done = actions::admin::administer(&api, &call, object, &purpose, command).await?;
    key_reply(&api, &call, &tenant, &key, &done)
}

async fn pause_key(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_key_pause(api, call, true).await
}

async fn resume_key(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_key_pause(api, call, false).await
}

async fn set_key_pause(api: Arc<Api>, call: Call, is_paused: bool) -> Result<Reply, Error> {
    let (tenant, key) = (call.tenant()?, key_name(&call)?);
    let scope = PauseScope::Key {
        tenant: tenant.clone(),
        key: key.clone(),
    };
    let done = pauses::submit_pause(&api, &call, scope, is_paused).await?;
    key_reply(&api, &call, &tenant, &key, &done)
}

async fn list_keys(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let query = ListQuery::of(&call)?;
    let memory = api.replica.memory();
    let no = tenant_no(&memory, &call.tenant()?)?;
    let from = String::from_utf8_lossy(query.position.as_deref().unwrap_or_default());
    let own = memory
        .keys
        .range((no, from.into_owned())..)
        .take_while(|(name, _)| name.0 == no);
    let all = own.map(|(name, state)| {
        let leased = memory.key_leased.get(name).copied().unwrap_or(0);
        (&name.1, key_out(&name.1, state, leased.into()))
    });
    page_of(&query, all)
}

/// Builds the response to a write to a concurrency key. Keys have no revision, so there is no ETag.
fn key_reply(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    key: &str,
    done: &WriteResult,
) -> Result<Reply, Error> {
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    let shown = shown_key(&api.state(call), tenant, key)?;
    let shown = shown.unwrap_or_else(|| key_out(key, &KeyState::default(), 0));
    Ok(Reply::json(200, &shown)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn get_key(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (tenant, key) = (call.tenant()?, key_name(&call)?);
    let found = api.long_read(move |api| {
        let shown = shown_key(&api.replica.memory(), &tenant, &key)?;
        let no = tenant_no(&api.replica.memory(), &tenant)?;
        let ready = ready_of_key(&ListReader::of(&api.replica), no, &key)?;
        if shown.is_none() && ready == 0 {
            return Ok(None);
        }
        Ok(Some(wire::KeyLimits {
            ready: Some(ready),
            ..shown.unwrap_or_else(|| key_out(&key, &KeyState::default(), 0))
        }))
    });
    match found.await? {
        Some(shown) => Reply::json(200, &shown),
        None => Err(Error::new(
            Code::KeyNotFound,
            "no such key: a concurrency key exists only while it has limits, or executions that are running or waiting to run",
        )),
    }
}

/// Counts the ready executions that have this concurrency key and are not on its waiting list. There is no index for
/// this, so the scan reads no more rows than one page of a list may.
fn ready_of_key(listing: &ListReader, tenant: TenantNo, key: &str) -> Result<u64, Error> {
    let mut ready = 0;
    listing.open_executions(tenant, None, PageLimits::of(1), |found| {
        let row = found.execution();
        let is_of_key = row.template.concurrency_key.as_deref() == Some(key);
        if is_of_key && found.state() == ExecutionState::Ready && !row.parked {
            ready += 1;
        }
        false
    })?;
    Ok(ready)
}
