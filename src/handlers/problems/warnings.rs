//! Collects the warnings that `status` and the console show below the problems.

use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::joined_hosts::never_connected_warning;
use punctual_api::reads::sees_jobs;
use punctual_base::command_job::ALL_HOSTS_QUEUE;
use punctual_base::ids::TenantId;
use punctual_problems::EXAMINED_MAX;
use punctual_problems::facts::{Access, Viewer};
use punctual_state::problems::{ProblemRow, has_recommended_rules};
use punctual_wire::Warning;

/// Maximum number of queues or tenants that are named for one kind of warning.
const NAMED_MAX: usize = 10;

/// Returns the warnings that the caller may see, for `tenant` or, if that is `None`, for all tenants. It does blocking
/// reads from the store.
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
    all.extend(super::restore_record::warning(api, rights));
    all.extend(omitted_queues(api, rights));
    all.extend(unexamined_pauses(api, rights, tenant));
    all
}

/// Warns about tenants that have more than [`EXAMINED_MAX`] paused schedules. Problem detection reads only that many,
/// so it may miss a schedule that somebody forgot to resume.
fn unexamined_pauses(api: &Api, rights: &CallerPermissions, only: Option<&str>) -> Option<Warning> {
    let tenants = {
        let memory = api.replica.memory();
        let wanted = memory.tenants.iter().filter(|(no, row)| {
            let name = row.id.as_str();
            only.is_none_or(|it| it == name)
                && has_recommended_rules(&memory, **no)
                && Viewer::may(rights, Access::WholeTenant(name))
        });
        Vec::from_iter(wanted.map(|(no, row)| (*no, row.id.clone())))
    };
    let full = tenants.iter().filter(|(no, _)| {
        let reader = api.replica.read();
        let paused = reader.problem_names(*no, ProblemRow::Paused, EXAMINED_MAX + 1);
        paused.is_ok_and(|it| it.len() > EXAMINED_MAX)
    });
    let names = Vec::from_iter(full.map(|(_, name)| name.as_str()).take(NAMED_MAX));
    (!names.is_empty()).then(|| Warning {
        code: "pauses_not_examined".to_owned(),
        detail: format!(
            "these tenants have more than {EXAMINED_MAX} paused schedules, so a forgotten pause may not be reported: {}; \
             resume or delete some of the schedules",
            names.join(", ")
        ),
    })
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

/// Warns about busy queues that the metrics report only under `_other`. For a restricted token, it names only the
/// queues that hold jobs which the token can access.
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
