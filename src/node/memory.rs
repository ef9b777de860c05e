//! Fits the store into the memory budget, and measures the parts that no request accounts for.

use std::sync::{Arc, Weak};

use punctual_api::Api;
use punctual_base::rt::{AbortOnDrop, blocking};
use punctual_base::ticks::next_tick;
use punctual_base::width::to_usize;
use punctual_budget::{MEASURE_INTERVAL, MemoryLimit, Part};
use punctual_config::ServeConfig;
use punctual_rocks::log::RocksLog;
use punctual_rocks::{RocksResourceLimits, RocksStore};
use punctual_store::WriteBackStore;

/// The replicated state is measured once in this many intervals, because the state machine waits meanwhile.
const STATE_INTERVALS: u32 = 100;

pub(super) fn limit(config: &ServeConfig) -> MemoryLimit {
    let total = config.memory_budget;
    total.map_or(MemoryLimit::UNLIMITED, |total| MemoryLimit {
        total: to_usize(total),
        minimum: to_usize(punctual_config::MEMORY_MIN),
        store_cache: to_usize(config.store.cache_bytes),
        write_buffer: to_usize(config.store.write_buffer_bytes),
    })
}

/// The size of each of the two write-back buffers.
pub(super) fn write_back_bytes(config: &ServeConfig) -> usize {
    to_usize(config.store.write_buffer_bytes / 8).min(32 << 20)
}

pub(super) fn read_ahead_bytes(config: &ServeConfig) -> usize {
    to_usize(config.store.cache_bytes / 8 * 3).min(512 << 20)
}

/// With a memory limit, the rows that are read ahead count as part of `store.cache_bytes`.
fn block_cache_bytes(config: &ServeConfig) -> usize {
    to_usize(config.store.cache_bytes)
        - config.memory_budget.map_or(0, |_| read_ahead_bytes(config))
}

pub(super) fn store_limits(config: &ServeConfig) -> RocksResourceLimits {
    RocksResourceLimits::new(
        block_cache_bytes(config),
        to_usize(config.store.write_buffer_bytes),
    )
    .with_late_stalls(config.memory_budget.is_some())
}

/// Starts the task that measures the parts, and shrinks the block cache by what other parts borrow from it.
pub(super) fn watch(
    config: &ServeConfig,
    api: &Arc<Api>,
    store: RocksResourceLimits,
    (state, rows): (Weak<RocksStore>, Weak<WriteBackStore<RocksStore>>),
    log: Weak<RocksLog>,
) -> AbortOnDrop {
    let (node, cache_bytes) = (Arc::clone(api), block_cache_bytes(config));
    let task = async move {
        let budget = node.budget();
        if !budget.is_limited() {
            return;
        }
        let (mut cache, mut is_lending) = (store.cache().clone(), false);
        for round in (0..STATE_INTERVALS).cycle() {
            if round == 0
                && let Some(log) = log.upgrade()
            {
                let api = Arc::clone(&node);
                blocking(node.runtime.as_ref(), move || measure(&api, &log)).await;
            }
            if round % 4 == 0
                && let Some((state, log)) = state.upgrade().zip(log.upgrade())
            {
                let backlog = move || state.compaction_backlog().max(log.compaction_backlog());
                let files = blocking(node.runtime.as_ref(), backlog).await;
                budget.set_compaction_backlog(files.unwrap_or(0));
            }
            budget.set_resident(crate::platform::anonymous_bytes().unwrap_or(0));
            cache.set_capacity(budget.cache_capacity(cache_bytes, cache.get_usage()));
            budget.set_measured(Part::Store, cache.get_usage() + store.memtable_usage());
            if (is_lending || node.leader.is_burst_near())
                && let Some(rows) = rows.upgrade()
            {
                let api = Arc::clone(&node);
                let lend = move || lend_to_burst(&api, &rows, is_lending);
                is_lending = blocking(node.runtime.as_ref(), lend).await == Some(true);
            }
            next_tick(MEASURE_INTERVAL).await;
        }
    };
    api.runtime.spawn("memory", Box::pin(task)).into()
}

/// Lends unused memory to the rows of a burst, or takes it back. Returns whether they have a loan now.
fn lend_to_burst(api: &Api, rows: &WriteBackStore<RocksStore>, is_lending: bool) -> bool {
    let loan = api.budget().burst_loan(rows.memory_bytes());
    if let Some(bytes) = loan.filter(|_| api.leader.is_burst_near()) {
        rows.set_loan(bytes);
        return true;
    }
    if is_lending {
        rows.end_loan()
            .unwrap_or_else(|fault| crate::stop::end_process_of_state(&fault));
    }
    false
}

fn measure(api: &Api, log: &RocksLog) {
    let budget = api.budget();
    budget.set_measured(Part::Raft, to_usize(log.memory_bytes()));
    let state = api.replica.memory();
    budget.set_measured(Part::Leases, budget.state.lease_bytes(&state));
    budget.set_measured(Part::Definitions, budget.state.definition_bytes(&state));
}
