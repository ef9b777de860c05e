//! Computes a queue's backlog metrics: how many worker slots the queue could use now, and how long its jobs have waited
//! for earlier jobs of their sequence.

use std::collections::BTreeMap;

use punctual_base::fault::Fault;
use punctual_base::ids::QueueNo;
use punctual_base::time::Timestamp;
use punctual_model::policy::PauseInfo;
use punctual_state::memory::MemoryState;
use punctual_state::reader::lists::ListReader;
use punctual_state::replica::Replica;

/// Counts a queue's running executions, plus the ready ones that could start now. Takes into account the pauses and
/// `max_leased` limits of the queue, its tenants and the cluster.
pub(super) fn slots_wanted(memory: &MemoryState, no: QueueNo, now: Timestamp) -> u64 {
    let Some(queue) = memory.queues.get(&no) else {
        return 0;
    };
    let is_paused = |pause: Option<&PauseInfo>| pause.is_some_and(|pause| pause.is_active_at(now));
    let is_stopped = is_paused(memory.cluster.paused.as_ref()) || is_paused(queue.paused.as_ref());
    let (mut running, mut wanted) = (0_u64, 0_u64);
    for (tenant, counts) in memory.tenant_counts(no) {
        let limit = match memory.tenants.get(&tenant) {
            Some(row) if !is_stopped && !is_paused(row.paused.as_ref()) => {
                row.spec.max_leased.unwrap_or(u64::MAX)
            }
            _ => 0,
        };
        let open = counts.leased.saturating_add(counts.ready);
        running = running.saturating_add(counts.leased);
        wanted = wanted.saturating_add(open.min(limit).max(counts.leased));
    }
    let limit = queue.spec.max_leased.unwrap_or(u64::MAX);
    wanted.min(limit).max(running)
}

/// For each queue, finds the jobs that are due and next in their sequence, but blocked by the job before them. Returns
/// the time at which the longest such wait began.
pub(super) fn oldest_in_sequences(
    replica: &Replica,
    now: Timestamp,
) -> Result<BTreeMap<QueueNo, Timestamp>, Fault> {
    let tenants = replica.memory().waiting_tenants();
    let (listing, mut oldest) = (ListReader::of(replica), BTreeMap::new());
    for tenant in tenants {
        for backlog in listing.sequence_backlogs(tenant, now)? {
            let since = oldest.entry(backlog.queue).or_insert(backlog.since);
            *since = backlog.since.min(*since);
        }
    }
    Ok(oldest)
}
