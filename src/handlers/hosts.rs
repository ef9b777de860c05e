//! Handles the endpoints that list and retire the hosts on which a tenant's schedules can run.
//!
//! A host has one stored record for the tenant's own workers, and one for workers that serve all tenants. Responses
//! merge the two.

mod activity;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::deleted_reply;
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::actions::WriteResult;
use punctual_api::cursor::{ListQuery, page_of};
use punctual_api::joined_hosts::joined_hosts;
use punctual_api::leases::EVERY_QUEUE;
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::command_job::{VERSION_LABEL, host_of, host_queue};
use punctual_base::ids::{QueueId, TenantId};
use punctual_model::host::{self, FORGET_AFTER, Host, HostWorker, RetireHost};
use punctual_problems::workers::{Contact, OFFLINE_AFTER, host_state};
use punctual_validate::problem::{Code, Error};
use punctual_wire as wire;

#[must_use]
pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/tenants/{tenant}/hosts", "listHosts", handler!(list, List))
            .summary("hosts", "Lists the known values of the worker label `host`, by name.")
            .reads()
            .param("activity", "boolean", "Also return each host's running jobs, last failure and next run.")
            .page_response::<wire::Host>("A page of hosts.")
            .errors(&[Code::TenantNotFound, Code::InvalidCursor]),
        Route::new("DELETE", "/v1/tenants/{tenant}/hosts/{host}", "retireHost", handler!(retire, Small))
            .summary(
                "hosts",
                "Retires a host, so that later runs do not wait for it. Stop its workers first, or it is recorded again.",
            )
            .writes()
            .raw_response(204, "Retired.", "")
            .errors(&[Code::TenantNotFound, Code::HostNotFound]),
    ]
}

/// Reads the stored host records, grouped by host name. Keeps only the workers that serve a queue that the caller can
/// access. Does blocking disk reads.
fn known(api: &Api, call: &Call, tenant: &TenantId) -> Result<BTreeMap<String, Vec<Host>>, Error> {
    let reader = api.state(call);
    let own = reader.hosts(Some(tenant_no(&reader, tenant)?))?;
    let shared = reader.hosts(None)?;
    drop(reader);
    let is_reached = |queue: &QueueId| call.rights.allows_queue(queue.as_str());
    let mut hosts: BTreeMap<String, Vec<Host>> = BTreeMap::new();
    for mut row in own.into_iter().chain(shared) {
        row.workers
            .retain(|(w, _)| w.queues.is_empty() || w.queues.iter().any(is_reached));
        if !row.workers.is_empty() {
            hosts.entry(row.name.clone()).or_default().push(row);
        }
    }
    Ok(hosts)
}

fn host_out(rights: &CallerPermissions, name: &str, rows: &[Host]) -> wire::Host {
    let described = rows
        .iter()
        .filter(|row| row.tenant.is_some() || rights.allows_all_tenants());
    let workers: Vec<&(HostWorker, _)> = described.flat_map(|row| &row.workers).collect();
    let versions = workers
        .iter()
        .filter_map(|(worker, seen_at)| Some((seen_at, worker.labels.get(VERSION_LABEL)?)));
    let version = versions.max().map(|(_, version)| version.clone());
    let mut labels: BTreeMap<&String, BTreeSet<&str>> = BTreeMap::new();
    let mut queues = BTreeSet::new();
    for (worker, _) in workers {
        for (label, value) in worker.labels.iter().filter(|it| it.0 != VERSION_LABEL) {
            labels.entry(label).or_default().insert(value);
        }
        let named = worker.queues.iter().map(QueueId::as_str);
        queues.extend(named.filter(|queue| rights.allows_queue(queue)));
        queues.extend(worker.queues.is_empty().then_some(EVERY_QUEUE));
    }
    let last_seen_at = rows.iter().map(Host::last_seen_at).max();
    let joined = |(label, values): (&String, BTreeSet<_>)| {
        (label.clone(), Vec::<&str>::from_iter(values).join(","))
    };
    wire::Fields::<wire::Host> {
        host: name.to_owned(),
        shared: rows.iter().any(|row| row.tenant.is_none()),
        labels: labels.into_iter().map(joined).collect(),
        queues: queues.into_iter().map(str::to_owned).collect(),
        first_seen_at: rows
            .iter()
            .map(|row| row.first_seen_at)
            .min()
            .map(Into::into),
        last_seen_at: last_seen_at.map(Into::into),
        forget_at: last_seen_at.map(|at| at.plus(FORGET_AFTER).into()),
        version,
        activity: None,
        state: None,
    }
    .into()
}

/// The latest request of each of the tenant's live workers, grouped by host name. Only the leader tracks these
/// requests, so the result is empty on other nodes.
fn contacts(api: &Api, tenant: &TenantId) -> BTreeMap<String, Vec<Contact>> {
    let (workers, now) = (api.leader.recent_workers(), api.leader.now());
    let memory = api.replica.memory();
    let no = memory.tenant_numbers.get(tenant);
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for worker in workers.iter().filter(|it| Contact::of(it).is_live(now)) {
        let tenants = worker.filter.tenants.as_ref();
        let labelled = host::name_in(&worker.filter.labels)
            .filter(|_| tenants.is_none_or(|all| no.is_some_and(|no| all.contains(no))));
        // Workers send their labels, which include the host name, when they claim jobs. If a worker has not claimed
        // since this leader was elected, take its host name from the name of the queue whose job it is running.
        let keys = memory
            .leases_by_worker
            .get(&worker.worker)
            .filter(|_| !worker.has_claimed);
        let leases = keys
            .into_iter()
            .flatten()
            .filter_map(|key| memory.leases.get(key));
        let own = leases.filter(|lease| Some(&lease.tenant) == no);
        let busy = own.filter_map(|lease| host_of(memory.queues.get(&lease.queue)?.id.as_str()));
        for name in labelled.into_iter().chain(busy.take(1)) {
            all.entry(name.to_owned())
                .or_default()
                .push(Contact::of(worker));
        }
    }
    all
}

/// Whether the host `name` was invited to serve `tenant`. Revoking the host's token does not change the answer, which
/// matters because the token is revoked before the host is retired.
fn is_invited(api: &Api, call: &Call, tenant: &TenantId, name: &str) -> bool {
    let state = api.replica.published();
    state.invited_hosts.iter().any(|(queue, served)| {
        served == tenant
            && host_of(queue.as_str()) == Some(name)
            && call.rights.allows_queue(queue.as_str())
    })
}

async fn list(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (query, tenant) = (ListQuery::of(&call)?, call.tenant()?);
    let page = api.long_read(move |api| {
        let mut hosts = known(api, &call, &tenant)?;
        for name in joined_hosts(api, tenant.as_str()) {
            if call.rights.allows_queue(&host_queue(&name)) {
                hosts.entry(name).or_default();
            }
        }
        let (contacts, now) = (contacts(api, &tenant), api.leader.now());
        let is_wanted = call.flag("activity")? || query.filter("activity") == Some("true");
        let work = is_wanted
            .then(|| activity::TenantWork::read(api, &call.rights, &tenant))
            .transpose()?;
        let all = hosts.iter().map(|(name, rows)| {
            let mut host = host_out(&call.rights, name, rows);
            let recorded_at = rows.iter().map(Host::last_seen_at).max();
            let workers = contacts.get(name).into_iter().flatten().copied();
            host.state = Some(
                host_state(recorded_at, workers, OFFLINE_AFTER, now)
                    .as_str()
                    .to_owned(),
            );
            host.activity = work.as_ref().map(|work| work.on(rows));
            (name, host)
        });
        page_of(&query, all)
    });
    page.await
}

async fn retire(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (tenant, name) = (call.tenant()?, call.part("host").to_owned());
    let purpose = api.write_context(&call, None)?;
    // Look for a retried request's outcome under both this tenant and no tenant, because a host that serves all tenants
    // belongs to none.
    for owner in [tenant.as_str(), ""] {
        if let Some(answer) = api.stored_outcome(purpose.key, owner)? {
            return Ok(deleted_reply(&WriteResult::of(answer)?));
        }
    }
    let (asking, owner) = (call.clone(), tenant.clone());
    let mut hosts = api
        .long_read(move |api| known(api, &asking, &owner))
        .await?;
    let rows = hosts.remove(&name).unwrap_or_default();
    let may_retire = |row: &&Host| row.tenant.is_some() || call.rights.allows_all_tenants();
    let mut last = None;
    // Only the last command has the idempotency key, so that a retry after a partial failure finishes the work.
    let mut retired = rows.iter().filter(may_retire).peekable();
    while let Some(row) = retired.next() {
        let command = RetireHost {
            tenant: row.tenant.map(|_| tenant.clone()),
            name: name.clone(),
        };
        let purpose = purpose.with_key(purpose.key.filter(|_| retired.peek().is_none()));
        last = Some(api.submit_or_fail(&call, &purpose, command.into()).await?);
    }
    // A host that has been forgotten can still be the cause of a problem.
    let is_missed = rows.is_empty() && {
        let reader = api.state(&call);
        reader.is_missed_host(punctual_api::reads::tenant_no(&reader, &tenant)?, &name)?
    };
    if is_missed || (rows.is_empty() && is_invited(&api, &call, &tenant, &name)) {
        let command = RetireHost {
            tenant: Some(tenant),
            name,
        };
        last = Some(api.submit_or_fail(&call, &purpose, command.into()).await?);
    }
    match last {
        Some(done) => Ok(deleted_reply(&done)),
        None if rows.is_empty() => Err(Error::new(
            Code::HostNotFound,
            "the host is not known; list hosts with GET /v1/tenants/{tenant}/hosts",
        )),
        None => Err(Error::new(
            Code::Forbidden,
            "the host serves all tenants; retire it with an operator token that can access all tenants",
        )),
    }
}
