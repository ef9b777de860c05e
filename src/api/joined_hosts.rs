//! Lists the invited hosts that have joined. Warns about those whose worker has never connected, because commands that
//! run on every host skip them.

use crate::Api;
use punctual_base::command_job::{host_of, host_queue};
use punctual_wire::Warning;

/// Maximum number of hosts that a warning lists by name. For any further hosts, it gives only their number.
const NAMED_MAX: usize = 10;

/// The names of the tenant's invited hosts that have joined and so hold a valid token, whether or not their worker has
/// connected.
#[must_use]
pub fn joined_hosts(api: &Api, tenant: &str) -> Vec<String> {
    let (now, state) = (api.leader.now(), api.replica.published());
    let joined = state.invited_hosts.iter().filter(|(queue, served)| {
        let token = state.tokens.get(queue.as_str());
        served.as_str() == tenant && token.is_some_and(|it| it.is_valid_at(now))
    });
    joined
        .filter_map(|(queue, _)| host_of(queue.as_str()).map(str::to_owned))
        .collect()
}

/// Returns a warning that names the tenant's hosts that have joined, but whose worker has never connected. The caller
/// must not hold the state lock.
#[must_use]
pub fn never_connected_warning(api: &Api, tenant: &str) -> Option<Warning> {
    let no = api.replica.memory().tenant_numbers.get(tenant).copied()?;
    let mut hosts = joined_hosts(api, tenant);
    hosts.retain(|name| {
        api.replica
            .read()
            .host_workers(no, name)
            .is_ok_and(|all| all.is_empty())
    });
    let more = hosts.len().saturating_sub(NAMED_MAX);
    hosts.truncate(NAMED_MAX);
    let detail = match hosts.as_slice() {
        [] => return None,
        [host] => format!(
            "runs on every host leave out {host}, which has joined but has not connected; start its worker, or remove it with \
             `punctual token revoke {}`",
            host_queue(host)
        ),
        _ => format!(
            "runs on every host leave out {}{}, which have joined but have not connected; start their workers, or remove them \
             with `punctual token revoke cron-HOST`",
            hosts.join(", "),
            if more > 0 {
                format!(" and {more} more (see `punctual host list`)")
            } else {
                String::new()
            }
        ),
    };
    Some(Warning {
        code: "host_never_connected".to_owned(),
        detail,
    })
}
