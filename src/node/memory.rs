//! Fits the store into the memory budget, and measures the parts that no request accounts for.

use std::sync::{Arc, Weak};
use std::time::Duration;

use punctual_api::Api;
use punctual_base::rt::{AbortOnDrop, blocking};
use punctual_base::width::to_usize;
use punctual_config::ServeConfig;
use punctual_leader::budget::{MemoryLimit, Part};
use punctual_rocks::RocksResourceLimits;
use punctual_rocks::log::RocksLog;

const INTERVAL: Duration = Duration::from_millis(100);
/// The replicated state is measured once in this many intervals, because the state machine waits meanwhile.
const STATE_INTERVALS: u32 = 50;

pub(super) fn limit(config: &ServeConfig) -> Option<MemoryLimit> {
    config.memory_budget.map(|total| MemoryLimit {
        total: to_usize(total),
        store_cache: to_usize(config.store.cache_bytes),
        write_buffer: to_usize(config.store.write_buffer_bytes),
    })
}

pub(super) fn read_ahead_bytes(config: &ServeConfig) -> usize {
    to_usize(config.store.cache_bytes / 3).min(64 << 20)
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
}

/// Starts the task that measures the parts, and shrinks the block cache by what other parts borrow from it.
pub(super) fn watch(
    config: &ServeConfig,
    api: &Arc<Api>,
    store: RocksResourceLimits,
    log: Weak<RocksLog>,
) -> AbortOnDrop {
    let (node, cache_bytes) = (Arc::clone(api), block_cache_bytes(config));
    let task = async move {
        let Some(budget) = node.leader.budget() else {
            return;
        };
        let mut cache = store.cache().clone();
        for round in (0..STATE_INTERVALS).cycle() {
            if round == 0
                && let Some(log) = log.upgrade()
            {
                let api = Arc::clone(&node);
                blocking(node.runtime.as_ref(), move || measure(&api, &log)).await;
            }
            cache.set_capacity(cache_bytes.saturating_sub(budget.borrowed()));
            budget
                .pool(Part::Store)
                .set_measured(cache.get_usage() + store.memtable_usage());
            tokio::time::sleep(INTERVAL).await;
        }
    };
    api.runtime.spawn("memory", Box::pin(task)).into()
}

fn measure(api: &Api, log: &RocksLog) {
    if let Some(budget) = api.leader.budget() {
        budget
            .pool(Part::Raft)
            .set_measured(to_usize(log.memory_bytes()));
        let state = api.replica.memory();
        budget
            .pool(Part::Leases)
            .set_measured(budget.state.lease_bytes(&state));
        budget
            .pool(Part::Definitions)
            .set_measured(budget.state.definition_bytes(&state));
    }
}
