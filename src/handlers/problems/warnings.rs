//! Collects the warnings that `status` and the console show below the problems.

use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::joined_hosts::never_connected_warning;
use punctual_api::reads::sees_jobs;
use punctual_base::command_job::ALL_HOSTS_QUEUE;
use punctual_base::ids::TenantId;
use punctual_wire::Warning;

/// Maximum number of queues that a warning names, and of tenants that get a warning about their hosts.
const NAMED_MAX: usize = 10;

/// The warnings that the caller may see, for one tenant or all. Blocks on the store.
pub(crate) fn warnings(
    api: &Api,
    rights: &CallerPermissions,
    tenant: Option<&str>,
) -> Vec<Warning> {
    let tenants = tenants_with_host_runs(api, rights).into_iter();
    let wanted = tenants.filter(|it| tenant.is_none_or(|name| it.as_str() == name));
    let mut hosts = wanted.filter_map(|it| {
        let mut warning = never_connected_warning(api, it.as_str())?;
        if it != TenantId::default_tenant() {
            warning.detail = format!("in tenant {it}, {}", warning.detail);
        }
        Some(warning)
    });
    let mut all = Vec::from_iter(hosts.by_ref().take(NAMED_MAX));
    if let (more @ 1.., Some(last)) = (hosts.count(), all.last_mut()) {
        last.detail = format!("{}; further tenants with such hosts: {more}", last.detail);
    }
    all.extend(omitted_queues(api, rights));
    all
}

fn tenants_with_host_runs(api: &Api, rights: &CallerPermissions) -> Vec<TenantId> {
    let memory = api.replica.memory();
    let Some(queue) = memory.queue_numbers.get(ALL_HOSTS_QUEUE) else {
        return Vec::new();
    };
    memory
        .tenant_counts(*queue)
        .filter(|(no, counts)| counts.schedules > 0 && sees_jobs(&memory, rights, *queue, *no))
        .filter_map(|(no, _)| Some(memory.tenants.get(&no)?.id.clone()))
        .collect()
}

/// Names the queues that have work but no metric series. A token with limits hears only of queues in which it has work.
fn omitted_queues(api: &Api, rights: &CallerPermissions) -> Option<Warning> {
    let (mut busy, memory) = (api.leader.busy_queues(), api.replica.memory());
    busy.omitted.retain(|no| {
        let mut tenants = memory.tenant_counts(*no);
        rights.is_unscoped()
            || tenants.any(|(tenant, counts)| {
                counts.open() > 0 && sees_jobs(&memory, rights, *no, tenant)
            })
    });
    let names = busy
        .omitted
        .iter()
        .filter_map(|no| Some(memory.queues.get(no)?.id.as_str()));
    let names = Vec::from_iter(names.take(NAMED_MAX));
    let more = match busy.omitted.len().saturating_sub(names.len()) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!names.is_empty()).then(|| Warning {
        code: "queue_metrics_omitted".to_owned(),
        detail: format!(
            "metrics count these busy queues as _other, so autoscalers and alerts do not see them: {}{more}; raise \
             metrics_busy_queues_max, which is {}",
            names.join(", "),
            busy.limit
        ),
    })
}
