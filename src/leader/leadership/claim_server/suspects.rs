//! Tracks which crash suspects each worker process holds or is about to get. [`punctual_model::suspicion`] has the rule.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::ClaimServer;
use crate::Claim;
use crate::ready_queue::ClaimFilter;
use punctual_base::ids::{QueueNo, TenantNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::ReadyItem;
use punctual_model::suspicion::{Suspicion, process_of};
use punctual_state::memory::MemoryState;

/// How long a busy process gets no new jobs, so that it becomes idle for an isolated job.
const PAUSE: Millis = Millis::secs(30);
/// Minimum time between the pauses for one queue, if they do not help. It limits the cost to workers with long jobs.
const PAUSE_EVERY: Millis = Millis::secs(300);

struct Pause {
    process: String,
    tenants: Option<BTreeSet<TenantNo>>,
    since: Timestamp,
}

#[derive(Default)]
pub(super) struct Suspects {
    /// For each claim whose grant is in flight and has suspects: the process, and the strongest suspicion.
    granting: BTreeMap<u64, (String, Suspicion)>,
    /// For each process that had to pass over jobs, the queues in which those may be waiting for it.
    skipped: BTreeMap<String, BTreeSet<QueueNo>>,
    /// The latest pause for each queue in which an isolated job waits.
    pauses: BTreeMap<QueueNo, Pause>,
}

/// Whether a lease of `tenant` can belong to the claim's worker. Another tenant's worker can have the same id.
fn serves(claim: &Claim, tenant: TenantNo) -> bool {
    claim
        .tenants
        .as_ref()
        .is_none_or(|own| own.contains(&tenant))
}

impl ClaimServer {
    fn is_process_busy(&self, memory: &MemoryState, claim: &Claim) -> bool {
        let process = process_of(&claim.worker);
        memory
            .leases_of_process(&claim.worker)
            .any(|(_, tenant)| serves(claim, *tenant))
            || self.granting.keys().any(|to| process_of(to) == process)
    }

    /// Narrows a claim's filter for a search of `queues`. Returns `None` if its process may get no job at all.
    pub(super) fn narrow<'a>(
        &mut self,
        filter: &'a ClaimFilter,
        memory: &MemoryState,
        now: Timestamp,
        id: u64,
        queues: &[QueueNo],
    ) -> Option<Cow<'a, ClaimFilter>> {
        self.suspects
            .pauses
            .retain(|_, it| now < it.since.plus(PAUSE_EVERY));
        let claim = &self.claims.get(id)?.claim;
        let process = process_of(&claim.worker);
        let leased = memory
            .suspects_of(&claim.worker)
            .filter(|lease| serves(claim, lease.tenant))
            .filter_map(|lease| lease.suspicion);
        let granting = self
            .suspects
            .granting
            .values()
            .filter(|(to, _)| to == process);
        let holds = leased.chain(granting.map(|(_, it)| *it)).max();
        let pauses = &self.suspects.pauses;
        let paused_until = pauses
            .values()
            .filter(|it| it.process == process && it.tenants == claim.tenants)
            .map(|it| it.since.plus(PAUSE))
            .find(|end| now < *end);
        let skips_isolated = (paused_until.is_some()
            || queues.iter().any(|queue| pauses.contains_key(queue)))
            && self.is_process_busy(memory, claim);
        if holds.is_none() && !skips_isolated {
            return Some(Cow::Borrowed(filter));
        }
        self.suspects
            .skipped
            .entry(process.into())
            .or_default()
            .extend(queues);
        if let Some(end) = paused_until {
            for queue in queues {
                self.admission.wake_at(*queue, end);
            }
            return None;
        }
        (holds != Some(Suspicion::Isolated)).then(|| {
            Cow::Owned(ClaimFilter {
                holds,
                skips_isolated,
                ..filter.clone()
            })
        })
    }

    /// If `items` has an isolated job, puts all others back. If the claim's process is busy, puts that job back too, and
    /// pauses the process.
    pub(super) fn isolate(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        id: u64,
        items: &mut Vec<ReadyItem>,
    ) {
        let is_isolated = |item: &ReadyItem| item.hint.suspicion == Some(Suspicion::Isolated);
        let Some(queue) = items.iter().find(|it| is_isolated(it)).map(|it| it.queue) else {
            return;
        };
        let Some(claim) = self.claims.get(id).map(|waiter| &waiter.claim) else {
            return;
        };
        let is_busy = self.is_process_busy(memory, claim);
        if is_busy {
            let pause = Pause {
                process: process_of(&claim.worker).into(),
                tenants: claim.tenants.clone(),
                since: now,
            };
            self.suspects.pauses.insert(queue, pause);
        } else if let Some(pause) = self.suspects.pauses.remove(&queue) {
            self.dirty.extend(
                self.suspects
                    .skipped
                    .remove(&pause.process)
                    .unwrap_or_default(),
            );
        }
        for item in items.extract_if(.., |it| is_busy || !is_isolated(it)) {
            self.dirty.extend(self.admission.grant_finished(&item));
            self.dirty
                .extend(self.admission.rejected(memory, now, item, None));
        }
    }
}

impl Suspects {
    pub(super) fn grant_started(&mut self, claim: u64, worker: &WorkerId, items: &[ReadyItem]) {
        if let Some(strongest) = items.iter().filter_map(|it| it.hint.suspicion).max() {
            self.granting
                .insert(claim, (process_of(worker).into(), strongest));
        }
    }

    /// Returns the queues to serve again, because the grant may have been rejected.
    pub(super) fn grant_finished(&mut self, claim: u64, worker: &WorkerId) -> BTreeSet<QueueNo> {
        self.granting.remove(&claim);
        self.lease_ended(worker)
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
