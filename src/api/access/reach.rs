//! Applies a token's tenant and queue limits to stored objects: executions, schedules, leases, workers and audit
//! records.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Right, Rights, is_subset};
use crate::Api;
use crate::access::notes::note_denial;
use crate::call::Call;
use crate::reads::tenant_no;
use crate::routes::Route;
use punctual_base::ids::{ExecutionId, QueueNo, TenantId, TenantNo, WorkerId};
use punctual_leader::WorkerSeen;
use punctual_leader::workers::{Owner, TokenScope};
use punctual_model::command::leases::LeaseRef;
use punctual_model::command::outcome::Refusal;
use punctual_model::lease::Lease;
use punctual_model::schedule::Schedule;
use punctual_state::resident::Resident;
use punctual_validate::convert::audit::Parts;
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, v1};

impl Rights {
    /// The tenants whose jobs the caller may claim. `None` means all tenants.
    #[must_use]
    pub fn tenants_of(&self, resident: &Resident) -> Option<BTreeSet<TenantNo>> {
        self.token.as_ref()?.spec.tenants.as_ref()?;
        let all = resident.tenants.iter();
        let reached = all.filter(|(_, row)| self.reaches_tenant(row.id.as_str()));
        Some(reached.map(|(no, _)| *no).collect())
    }

    /// The queues whose jobs the caller may see, including deleted queues. `None` means all queues.
    #[must_use]
    pub fn queues_of(&self, resident: &Resident) -> Option<BTreeSet<QueueNo>> {
        self.token.as_ref()?.spec.queues.as_ref()?;
        let present = resident.queues.iter().map(|(no, row)| (no, &row.id));
        let deleted = resident.deleted_queues.iter();
        let all = present.chain(deleted.map(|(no, row)| (no, &row.id)));
        let reached = all.filter(|(_, id)| self.reaches_queue(id.as_str()));
        Some(reached.map(|(no, _)| *no).collect())
    }

    /// Whether the caller can access the jobs of a queue, which may have been deleted.
    #[must_use]
    pub fn reaches_work_in(&self, resident: &Resident, queue: QueueNo) -> bool {
        let name = || resident.queue_name(queue);
        self.reaches_all_queues() || name().is_some_and(|id| self.reaches_queue(id.as_str()))
    }

    /// Whether the caller can access a lease's tenant and queue.
    #[must_use]
    pub fn reaches_lease(&self, resident: &Resident, lease: &Lease) -> bool {
        let tenant = resident.tenants.get(&lease.tenant);
        let queue = resident.queues.get(&lease.queue);
        tenant.is_none_or(|row| self.reaches_tenant(row.id.as_str()))
            && queue.is_none_or(|row| self.reaches_queue(row.id.as_str()))
    }

    /// Whether the caller may report on the lease that `item` names. Ended leases need no check: only the holder knows
    /// the fencing token, attempt and worker, and without those the result is `unknown`.
    #[must_use]
    pub fn reaches_named(&self, resident: &Resident, item: &LeaseRef) -> bool {
        if self.is_whole() {
            return true;
        }
        // Another tenant may run an execution with the same id.
        let live = resident.leases_on(&item.execution);
        let mut meant = live.filter(|lease| lease.fencing_token == item.fencing_token);
        meant.all(|lease| self.reaches_lease(resident, lease))
    }

    /// The owner of the workers that use this token.
    #[must_use]
    pub fn owner(&self) -> Owner {
        let spec = &self.token.as_ref()?.spec;
        Some(Arc::new(TokenScope {
            share: self.share.clone(),
            tenants: spec.tenants.clone(),
            queues: spec.queues.clone(),
        }))
    }

    /// A worker belongs to the tenants of its token. A node's built-in worker has no token and belongs to the whole cluster.
    fn reaches_owner(&self, owner: &Owner) -> bool {
        let own = self.token.as_ref().and_then(|t| t.spec.tenants.as_deref());
        match owner {
            Some(scope) => is_subset(scope.tenants.as_deref(), own),
            None => own.is_none() && self.may(Right::Read),
        }
    }

    fn reaches_queues_of(&self, seen: &WorkerSeen) -> bool {
        if !seen.queues.is_empty() {
            let mut queues = seen.queues.iter();
            return queues.all(|queue| self.reaches_queue(queue.as_str()));
        }
        let own = self.token.as_ref().and_then(|t| t.spec.queues.as_deref());
        is_subset(seen.owner.as_ref().and_then(|o| o.queues.as_deref()), own)
    }

    /// Whether the caller may read an audit record.
    #[must_use]
    pub fn reads_about(&self, parts: &Parts<'_>) -> bool {
        match (parts.tenant, parts.object) {
            (Some(tenant), _) => self.reaches_tenant(tenant),
            (None, "queue") => self.reaches_queue(parts.id),
            _ => self.is_whole(),
        }
    }

    /// Removes the names of tenants that the caller cannot access from a queue.
    #[must_use]
    pub fn shown_queue(&self, mut queue: wire::Queue) -> wire::Queue {
        if let Some(weights) = &mut queue.weights {
            weights.retain(|name, _| self.reaches_tenant(name));
        }
        if let Some(names) = &mut queue.allowed_tenants {
            names.retain(|name| self.reaches_tenant(name));
        }
        queue
    }

    /// Removes an execution's payload, webhook, result, progress and errors, unless the caller may read payloads.
    #[must_use]
    pub fn shown_execution(&self, mut shown: v1::Execution) -> v1::Execution {
        if self.sees_payloads() {
            return shown;
        }
        shown.payload = None;
        if let Some(notify) = &mut shown.notify {
            notify.http = None;
        }
        shown.result = wire::Json::default();
        shown.progress = wire::Json::default();
        for attempt in &mut shown.attempts {
            attempt.error = wire::Json::default();
        }
        shown
    }
}

/// Checks that the caller can access the queue of the execution or schedule in the path. If not, the object is reported
/// as not found. A `PUT` creates missing objects, so its action reports the conflict instead.
///
/// # Errors
/// `execution_not_found`, `schedule_not_found`, and any storage fault.
pub(crate) fn check_named(api: &Api, route: &Route, call: &Call) -> Result<(), Error> {
    if let Some(guard) = route.guard {
        guard(api, call)?;
    }
    if call.rights.reaches_all_queues() || route.method == "PUT" {
        return Ok(());
    }
    let (is_reached, refusal) = if call.path.contains_key("execution") {
        let is_reached = reaches_execution(api, call, &call.tenant()?, &call.execution()?)?;
        (is_reached, Refusal::ExecutionNotFound)
    } else if call.path.contains_key("schedule") {
        let reader = api.state(call);
        let found = reader.schedule(tenant_no(&reader, &call.tenant()?)?, &call.schedule()?)?;
        let reaches = |(row, _): (Schedule, _)| call.rights.reaches_work_in(&reader, row.queue);
        (found.is_none_or(reaches), Refusal::ScheduleNotFound)
    } else {
        return Ok(());
    };
    if is_reached {
        return Ok(());
    }
    let error = Error::from(refusal);
    note_denial(api, route, &call.actor, error.code);
    Err(error)
}

/// Whether the caller can access an execution's queue. Returns `true` if the execution does not exist.
///
/// # Errors
/// `tenant_not_found`, and any storage fault.
pub(crate) fn reaches_execution(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    id: &ExecutionId,
) -> Result<bool, Error> {
    if call.rights.reaches_all_queues() {
        return Ok(true);
    }
    let reader = api.state(call);
    let found = reader.execution(tenant_no(&reader, tenant)?, id)?;
    let queue = found.map(|found| found.execution().queue);
    Ok(queue.is_none_or(|queue| call.rights.reaches_work_in(&reader, queue)))
}

/// Whether the caller can access all executions that hold a unique key. A caller must not cancel an inaccessible
/// execution by replacing it.
///
/// # Errors
/// `tenant_not_found`, and any storage fault.
pub(crate) fn reaches_holder(
    api: &Api,
    call: &Call,
    tenant: &TenantId,
    key: &str,
) -> Result<bool, Error> {
    if call.rights.reaches_all_queues() {
        return Ok(true);
    }
    let holders = {
        let reader = api.state(call);
        reader.unique_holders(tenant_no(&reader, tenant)?, key)?
    };
    holders.iter().try_fold(true, |all, id| {
        Ok(all && reaches_execution(api, call, tenant, id)?)
    })
}

/// The workers that the caller can see and stop, sorted by id. If `id` is given, only workers with that id.
#[must_use]
pub fn workers_of(api: &Api, rights: &Rights, id: Option<&WorkerId>) -> Vec<WorkerSeen> {
    let mut found = api
        .leader
        .find_workers(id, |owner| rights.reaches_owner(owner));
    found.retain(|seen| rights.reaches_queues_of(seen));
    found
}
