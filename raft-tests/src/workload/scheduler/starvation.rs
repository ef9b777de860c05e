//! Checks that ready executions are not left waiting while workers' claims return nothing.
//!
//! The check runs after each empty claim. The drain at the end of a run would miss such a bug, because each new leader
//! reloads the ready queues.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use punctual_base::ids::{ExecutionId, TenantNo, WorkerId};
use punctual_leader::ready_queue::{ReadBoundary, page};
use punctual_state::replica::Replica;

use super::clients::{SLOTS, queue};
use super::entry_checker::EntryChecker;
use crate::sim::World;

/// Maximum time that claims may skip a ready execution, in milliseconds: normally, and with delayed background reads.
const PASSED_OVER_MAX: [u64; 2] = [1_000, 10_000];
/// Number of log entries after which a lease that is being granted must have been applied, however slow the disks are.
const ENTRIES: u64 = 10;

/// The leader's term, an execution's id, and the fencing token of its last lease.
type WaitingExecution = (u64, ExecutionId, Option<u64>);

/// A claim during which the worker disconnected.
pub(super) struct AbandonedClaim {
    /// The leader's log index at that moment.
    pub(super) index: u64,
    /// The number of leases that the claim asked for.
    pub(super) max: u32,
}

/// The executions that were ready at the last empty claim, each with the time and log index at which it was first
/// skipped.
#[derive(Default)]
pub(super) struct StarvationChecker(Mutex<BTreeMap<WaitingExecution, (u64, u64)>>);

impl StarvationChecker {
    /// Checks for starved executions after a claim by `worker` returned nothing. `replica` is the leader's state.
    pub(super) fn check(
        &self,
        world: &World,
        witness: &EntryChecker,
        replica: &Replica,
        worker: &WorkerId,
        abandoned: &[AbandonedClaim],
    ) {
        let (view, _, index) = replica.view();
        // The leases for an abandoned claim take up the worker's slots before the state shows them.
        let recent = abandoned.iter().filter(|it| index < it.index + ENTRIES);
        let being_granted: usize = recent.map(|it| it.max as usize).sum();
        let memory = replica.memory();
        let held = memory
            .leases_by_worker
            .get(worker)
            .map_or(0, |held| held.len());
        let no = memory.queue_numbers.get(&queue());
        let Some(no) = no.filter(|_| held + being_granted < SLOTS as usize) else {
            return;
        };
        let wanted = page::ReadyPageRequest {
            from: ReadBoundary::Start,
            rows: 100,
        };
        let ready = page::read(view.as_ref(), *no, TenantNo::DEFAULT, &wanted, usize::MAX)
            .unwrap_or_default();
        let now = world.trace().now_ms();
        let bound = PASSED_OVER_MAX[usize::from(world.options().reads_late)];
        let mut seen = self.0.lock();
        let before = std::mem::take(&mut *seen);
        for (_, _, id) in ready.items.into_iter().map(|item| item.order) {
            let waiting = (memory.cluster.office_term, id.clone(), witness.token(&id));
            let (since, at) = before.get(&waiting).copied().unwrap_or((now, index));
            if now - since > bound && index >= at + ENTRIES {
                let what = format!("{id} is ready since {since} ms, and {worker} got nothing");
                world.observer().violation(what);
            }
            seen.insert(waiting, (since, at));
        }
        world.counters().add("empty_answers", 1);
    }
}
