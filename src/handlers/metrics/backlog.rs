//! Computes a queue's backlog for autoscalers: the number of worker slots that the queue could use now.

use punctual_base::ids::QueueNo;
use punctual_base::time::Timestamp;
use punctual_model::policy::PauseInfo;
use punctual_state::memory::MemoryState;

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
