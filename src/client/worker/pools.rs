//! Runs one main loop for each pool of slots. The pools share the health check, and drain together.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use tokio::task::JoinSet;

use super::active_leases::LeaseTable;
use super::predecessors::{LeaseDirectories, settle_all};
use super::shutdown::{ShutdownLevel, next_level, shutdown};
use super::{Drain, Handler, Settings, Summary, Worker, fresh_worker_id, health, main_loop};
use crate::Error;

/// Returns the settings of each pool. The first keeps the worker's id.
pub(super) fn split(
    settings: &Settings,
    queue_slots: &BTreeMap<String, u32>,
) -> Result<Vec<Settings>, Error> {
    let mut shared = settings.clone();
    shared.queues.retain(|it| !queue_slots.contains_key(it));
    let is_needed = queue_slots.is_empty() || !shared.queues.is_empty();
    let mut pools = Vec::from_iter(is_needed.then_some(shared));
    for (queue, slots) in queue_slots {
        if !settings.queues.contains(queue) {
            return Err(Error::Settings(format!(
                "the queue {queue} has its own slots, but the worker does not serve it; add it to the worker's queues"
            )));
        }
        let mut pool = settings.clone();
        (pool.queues, pool.slots) = (vec![queue.clone()], *slots);
        if !pools.is_empty() {
            pool.worker_id = fresh_worker_id();
        }
        pools.push(pool);
    }
    Ok(pools)
}

pub(super) async fn run<H: Handler>(
    worker: &Worker<H>,
    pools: Vec<Settings>,
    mut drain: Drain,
) -> Result<Summary, Error> {
    let (all, _) = shutdown();
    let (mut loops, mut checks) = (Vec::new(), Vec::new());
    for settings in pools {
        let (table, all) = (Arc::new(LeaseTable::default()), &all);
        checks.push((Arc::clone(&table.health), settings.slots));
        loops.push(async move {
            let ended = main_loop::run(worker, settings, table, all.subscribe()).await;
            // After an error or an operator's drain, the process must not go on with only some of its queues.
            if !all.subscribe().is_requested() {
                all.drain();
            }
            ended
        });
    }
    // The background tasks: the health check server, and the cleanup of dead workers' lease files. Dropping the
    // `JoinSet` stops them.
    let mut background = JoinSet::new();
    if let Some(address) = &worker.health_listen {
        background.spawn(health::serve(health::listen(address).await?, checks));
    }
    if let Some(directories) = LeaseDirectories::of(worker) {
        background.spawn(settle_all(Arc::clone(&worker.calls), directories));
    }
    let (mut loops, mut level) = (std::pin::pin!(join_all(loops)), ShutdownLevel::Work);
    let summaries = loop {
        level = tokio::select! {
            biased;
            next = next_level(&mut drain, level) => next,
            summaries = &mut loops => break summaries,
        };
        all.raise(level);
        if level == ShutdownLevel::Replaced {
            background.abort_all();
        }
    };
    let mut total = Summary::default();
    for summary in summaries {
        let Summary {
            claimed,
            succeeded,
            failed,
            released,
            lost,
        } = summary?;
        total.claimed += claimed;
        total.succeeded += succeeded;
        total.failed += failed;
        total.released += released;
        total.lost += lost;
    }
    Ok(total)
}
