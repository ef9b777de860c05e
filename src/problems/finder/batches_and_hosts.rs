//! Finds problems with batches and hosts that do not show up as failed executions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::concern;
use crate::facts::{Access, Viewer};
use crate::symptom::SystemSymptom;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::{Millis, Timestamp};
use punctual_leader::KnownWorker;
use punctual_model::host;
use punctual_model::problem::ProblemCause;
use punctual_state::replica::Replica;
use punctual_validate::convert::batch::blocked;
use punctual_wire::{Concern, ConcernObject};

/// Maximum number of blocked batches listed for a tenant.
const BATCHES_MAX: usize = 200;
/// A worker counts as live for this long after its last request.
const LIVE_FOR: Millis = Millis::minutes(2);
/// The leader updates the time of a worker's last request at most this often.
const SEEN_EVERY: Millis = Millis::secs(1);
/// To detect machines that share a host name, this many of the host's most recently seen workers are compared with all
/// its other workers.
const WORKERS_COMPARED: usize = 8;

/// Lists the batches that are stuck because they cannot submit a follow-up job, rerun one of their jobs, or start the
/// job for a host. Adds the tenants that have more than [`BATCHES_MAX`] of them to `incomplete`.
pub(super) fn blocked_batches(
    replica: &Replica,
    viewer: &dyn Viewer,
    incomplete: &mut Vec<TenantNo>,
) -> Result<Vec<(Concern, SystemSymptom)>, Fault> {
    let tenants: Vec<_> = {
        let state = replica.memory();
        let busy = state.usage.iter().filter(|(_, usage)| usage.batches > 0);
        let named = busy.filter_map(|(no, _)| Some((*no, state.tenants.get(no)?.id.clone())));
        named
            .filter(|(_, name)| viewer.may(Access::Tenant(name.as_str())))
            .collect()
    };
    let mut all = Vec::new();
    for (no, tenant) in tenants {
        let is_visible = |queue: &str| viewer.may(Access::Queue(tenant.as_str(), queue));
        let batches = replica.read().blocked_batches(no, BATCHES_MAX + 1)?;
        incomplete.extend((batches.len() > BATCHES_MAX).then_some(no));
        for batch in batches.into_iter().take(BATCHES_MAX) {
            let Some(why) = blocked(&batch).filter(|_| is_visible(batch.queue.as_str())) else {
                continue;
            };
            let about = Concern {
                tenant: Some(tenant.to_string()),
                ..concern(
                    ConcernObject::Cluster,
                    batch.id.as_str(),
                    ProblemCause::Blocked,
                )
            };
            all.push((
                about,
                SystemSymptom::BatchBlocked {
                    batch: batch.id.to_string(),
                    error: why,
                },
            ));
        }
    }
    Ok(all)
}

/// Host names that live workers on several machines use. Only one of those machines gets the host's job.
pub(super) fn shared_host_names(
    workers: &[KnownWorker],
    now: Timestamp,
) -> Vec<(Concern, SystemSymptom)> {
    let mut hosts: BTreeMap<&str, Vec<&KnownWorker>> = BTreeMap::new();
    for seen in workers
        .iter()
        .filter(|seen| !seen.draining && now.since(seen.last_seen_at) <= LIVE_FOR)
    {
        if let Some(name) = host::name_in(&seen.filter.labels) {
            hosts.entry(name).or_default().push(seen);
        }
    }
    let conflict = |(name, mut live): (&str, Vec<&KnownWorker>)| {
        live.sort_by_key(|seen| Reverse(seen.last_seen_at));
        let (one, other) = live
            .iter()
            .take(WORKERS_COMPARED)
            .find_map(|one| Some((one, live.iter().find(|other| are_in_conflict(one, other))?)))?;
        Some((
            concern(ConcernObject::Cluster, name, ProblemCause::Host),
            SystemSymptom::SharedHostName(
                name.to_owned(),
                [one.worker.clone(), other.worker.clone()],
            ),
        ))
    };
    hosts.into_iter().filter_map(conflict).collect()
}

/// Whether two workers serve a common tenant from different machines at the same time. A restarted worker does not
/// overlap with its predecessor.
fn are_in_conflict(one: &KnownWorker, other: &KnownWorker) -> bool {
    let outlasts =
        |a: &KnownWorker, b: &KnownWorker| a.last_seen_at.plus(SEEN_EVERY) > b.first_seen_at;
    let tenants = one
        .filter
        .tenants
        .as_ref()
        .zip(other.filter.tenants.as_ref());
    outlasts(one, other)
        && outlasts(other, one)
        && tenants.is_none_or(|(a, b)| !a.is_disjoint(b))
        && !is_one_machine(one.worker.as_str(), other.worker.as_str())
}

/// Whether two worker ids come from the same machine. Ids have the form `HOSTNAME-PID-RANDOM`, with an optional suffix
/// `.BOOT_ID`. Clones of a machine share its host name, and its containers share its boot id. An id of another form
/// counts as a separate machine.
fn is_one_machine(one: &str, other: &str) -> bool {
    fn machine(id: &str) -> (&str, Option<&str>) {
        let parsed = id.rsplit_once('-').and_then(|(rest, random)| {
            let (name, pid) = rest.rsplit_once('-')?;
            pid.parse::<u32>().ok()?;
            Some((name, random.split_once('.').map(|(_, boot)| boot)))
        });
        parsed.unwrap_or((id, None))
    }
    match (machine(one), machine(other)) {
        ((_, Some(a)), (_, Some(b))) => a == b,
        ((a, _), (b, _)) => a == b,
    }
}

#[cfg(test)]
mod tests {
    use super::is_one_machine;

    #[test]
    fn a_worker_id_names_its_machine() {
        for (one, other, is_same) in [
            ("web-1-4711-9f3a", "web-1-88-07bc", true),
            ("web-1-4711-9f3a", "web-2-4711-9f3a", false),
            ("web-4711-9f3a.0b1c", "web-88-07bc.77de", false),
            ("pod-a-1-9f3a.0b1c", "pod-b-1-07bc.0b1c", true),
            ("web.example-4711-9f3a.0b1c", "web.example-88-07bc", true),
            ("one", "two", false),
        ] {
            assert_eq!(is_one_machine(one, other), is_same, "{one} {other}");
        }
    }
}
