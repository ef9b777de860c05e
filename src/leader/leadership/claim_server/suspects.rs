//! Tracks which crash suspects each worker process holds or is about to get. [`punctual_model::suspicion`] has the rule.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::ready_queue::ClaimFilter;
use punctual_base::ids::{QueueNo, WorkerId};
use punctual_model::command::outcome::ReadyItem;
use punctual_model::suspicion::{Suspicion, process_of};
use punctual_state::memory::MemoryState;

#[derive(Default)]
pub(super) struct Suspects {
    /// For each claim whose grant is in flight and has suspects: the process, and the strongest suspicion.
    granting: BTreeMap<u64, (String, Suspicion)>,
    /// For each process that holds a suspect, the queues in which other suspects may be waiting for it.
    skipped: BTreeMap<String, BTreeSet<QueueNo>>,
}

impl Suspects {
    /// Narrows a worker's filter for a search of `queues`, if its process holds suspects.
    pub(super) fn narrow<'a>(
        &mut self,
        filter: &'a ClaimFilter,
        memory: &MemoryState,
        worker: &WorkerId,
        queues: &[QueueNo],
    ) -> Cow<'a, ClaimFilter> {
        let process = process_of(worker);
        // Another tenant's worker can have the same id.
        let leased = memory
            .suspects_of(worker)
            .filter(|lease| {
                filter
                    .tenants
                    .as_ref()
                    .is_none_or(|own| own.contains(&lease.tenant))
            })
            .filter_map(|lease| lease.suspicion);
        let granting = self.granting.values().filter(|(to, _)| to == process);
        let holds = leased.chain(granting.map(|(_, it)| *it)).max();
        let mut filter = Cow::Borrowed(filter);
        if holds.is_some() {
            filter.to_mut().holds = holds;
            self.skipped
                .entry(process.into())
                .or_default()
                .extend(queues);
        }
        filter
    }

    pub(super) fn grant_started(&mut self, claim: u64, worker: &WorkerId, items: &[ReadyItem]) {
        if let Some(strongest) = items.iter().filter_map(|it| it.hint.suspicion).max() {
            self.granting
                .insert(claim, (process_of(worker).into(), strongest));
        }
    }

    /// Returns the queues to serve again, because the grant may have been rejected.
    pub(super) fn grant_finished(&mut self, claim: u64) -> BTreeSet<QueueNo> {
        let ended = self.granting.remove(&claim);
        ended
            .and_then(|(process, _)| self.skipped.remove(&process))
            .unwrap_or_default()
    }

    /// Returns the queues to serve again.
    pub(super) fn lease_ended(&mut self, worker: &WorkerId) -> BTreeSet<QueueNo> {
        // This runs for every job, so the id is parsed only if necessary.
        if self.skipped.is_empty() {
            return BTreeSet::new();
        }
        self.skipped.remove(process_of(worker)).unwrap_or_default()
    }
}
