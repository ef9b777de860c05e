//! Tracks ready jobs that are blocked by their kind or concurrency key, and unblocks them.
//!
//! Invariant: a block ends when its timer fires, a lease with its key ends, a proposed lease that counted against the
//! limit is granted or rejected, or limits change. Ending a block too early only costs another check.

use std::collections::{BTreeMap, BTreeSet};

use crate::admission::grant_conditions::{is_limited, subject_of};
use crate::admission::{Admission, QueueAdmission, WakeTarget};
use crate::ready_queue::{JobClassBlocker, ReadyQueue};
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::command::outcome::{LineValue, ReadyItem};
use punctual_state::grant_conditions::{self, GrantCondition, GrantSubject};
use punctual_state::memory::MemoryState;

/// How often a ready queue that is served in turns may start its next turn.
const TURN_INTERVAL: Millis = Millis(1_000);
/// How much memory a block may add: a job class, and the records of when to release it.
const HOLD_BYTES: usize = 2_048;

/// The limits that count the leases of a concurrency key.
const KEY_CONDITIONS: &[GrantCondition] = &[
    GrantCondition::KeyLimit,
    GrantCondition::QueueKeyLimit,
    GrantCondition::QueueKeyRate,
    GrantCondition::KeyThrottle,
    GrantCondition::KeyRate,
];

/// Identifies what a limit counts: a job kind, or a concurrency key with its tenant.
type LimitKey = (Option<TenantNo>, JobClassBlocker);

#[derive(Debug, Default)]
struct PendingGrants {
    items: BTreeSet<(TenantNo, ExecutionId)>,
    /// Ready queues that are blocked until one of these proposed leases is granted or rejected.
    blocked_queues: BTreeSet<(QueueNo, TenantNo)>,
}

/// Proposed leases that await their outcome, for each kind and concurrency key that has a limit. Without this, a
/// worker's request would be filled with jobs that the state machine rejects, and would return too few although other
/// jobs are ready.
#[derive(Debug, Default)]
pub(super) struct GrantsInFlight(BTreeMap<LimitKey, PendingGrants>);

fn counted(tenant: TenantNo, item: &LineValue) -> impl Iterator<Item = LimitKey> + use<> {
    let key = item
        .concurrency_key
        .clone()
        .map(|key| (Some(tenant), JobClassBlocker::Key(key)));
    key.into_iter()
        .chain([(None, JobClassBlocker::Kind(item.kind.clone()))])
}

impl GrantsInFlight {
    pub(super) fn add(&mut self, memory: &MemoryState, item: &ReadyItem) {
        let queue = item
            .hint
            .concurrency_key
            .as_ref()
            .and_then(|_| memory.queues.get(&item.queue));
        let is_not_parked = queue.is_some_and(|row| {
            row.spec.max_leased_per_key.is_some()
                || row.spec.rate_per_key.is_some()
                || row.spec.ageing.is_some()
        });
        let is_counted = is_not_parked || is_limited(memory, item.tenant, &item.hint);
        if is_counted || !memory.throttles.is_empty() {
            for name in counted(item.tenant, &item.hint) {
                self.0
                    .entry(name)
                    .or_default()
                    .items
                    .insert((item.tenant, item.execution.clone()));
            }
        }
    }

    /// Returns the job's kind or concurrency key if grants in flight have used up its limit.
    pub(super) fn held_by(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        queue: QueueNo,
        tenant: TenantNo,
        item: &LineValue,
    ) -> Option<(JobClassBlocker, Option<Timestamp>)> {
        if self.0.is_empty() {
            return None;
        }
        let subject = GrantSubject {
            queue: Some(queue),
            ..subject_of(tenant, item)
        };
        counted(tenant, item).find_map(|name| {
            let picks = self.0.get_mut(&name)?;
            let asked = match name.1 {
                JobClassBlocker::Kind(_) => &[GrantCondition::KindThrottle],
                JobClassBlocker::Key(_) => KEY_CONDITIONS,
            };
            grant_conditions::first_blocking(
                asked,
                memory,
                now,
                subject,
                width::to_u64(picks.items.len()),
            )?;
            picks.blocked_queues.insert((queue, tenant));
            Some((name.1, None))
        })
    }
}

fn ready_queue(
    queues: &BTreeMap<QueueNo, QueueAdmission>,
    queue: QueueNo,
    tenant: TenantNo,
) -> Option<&ReadyQueue> {
    Some(&queues.get(&queue)?.tenants.get(&tenant)?.ready)
}

impl Admission {
    /// Records that a picked job was granted or rejected. Returns the queues that may have jobs to grant again.
    pub fn grant_finished(&mut self, item: &ReadyItem) -> BTreeSet<QueueNo> {
        let mut queues = std::mem::take(&mut self.behind_cluster);
        if self.under_way.0.is_empty() {
            return queues;
        }
        for name in counted(item.tenant, &item.hint) {
            let mut picks = self.under_way.0.remove(&name).unwrap_or_default();
            picks.items.remove(&(item.tenant, item.execution.clone()));
            for blocked in std::mem::take(&mut picks.blocked_queues) {
                self.end_hold(blocked, name.1.clone());
                queues.insert(blocked.0);
            }
            if !picks.items.is_empty() {
                self.under_way.0.insert(name, picks);
            }
        }
        queues
    }

    /// Records when to unblock a kind or key: at `until`, or when a lease with the same key ends.
    pub(super) fn note_hold(
        &mut self,
        now: Timestamp,
        queue: QueueNo,
        tenant: TenantNo,
        by: JobClassBlocker,
        until: Option<Timestamp>,
    ) {
        self.bytes_added = self.bytes_added.saturating_add(HOLD_BYTES);
        if ready_queue(&self.queues, queue, tenant).is_some_and(ReadyQueue::takes_turns)
            && self.taking_turns.insert((queue, tenant))
            && self.taking_turns.len() == 1
        {
            tracing::warn!(
                "a queue has more blocked concurrency keys or kinds than fit in memory, so its jobs start late; raise memory_limit"
            );
            self.wakes
                .insert((now.plus(TURN_INTERVAL), WakeTarget::Turns));
        }
        if let Some(at) = until {
            self.wakes
                .insert((at, WakeTarget::Held(queue, tenant, by.clone())));
        }
        if let JobClassBlocker::Key(key) = by {
            self.key_holds
                .entry((tenant, key))
                .or_default()
                .insert(queue);
        }
    }

    /// Advances the ready queues that are served in turns, and returns them.
    pub(super) fn next_turns(&mut self, now: Timestamp) -> Vec<QueueNo> {
        self.taking_turns.retain(|(queue, tenant)| {
            ready_queue(&self.queues, *queue, *tenant).is_some_and(ReadyQueue::takes_turns)
        });
        for (queue, tenant) in self.taking_turns.clone() {
            self.with(queue, tenant, |state| state.ready.next_turn());
            self.wakes
                .insert((now.plus(TURN_INTERVAL), WakeTarget::Turns));
        }
        self.taking_turns.iter().map(|(queue, _)| *queue).collect()
    }

    /// Drops the records of blocks that a ready queue has evicted. The queue finds them again when it reads the jobs.
    pub(super) fn drop_evicted_holds(&mut self) {
        let is_held = |queue, tenant, by: &JobClassBlocker| {
            ready_queue(&self.queues, queue, tenant).is_some_and(|ready| ready.is_held(by))
        };
        self.wakes.retain(|(_, target)| match target {
            WakeTarget::Held(queue, tenant, by) => is_held(*queue, *tenant, by),
            WakeTarget::Queue(_) | WakeTarget::Tenant(_) | WakeTarget::Turns => true,
        });
        self.key_holds.retain(|(tenant, key), queues| {
            let by = JobClassBlocker::Key(key.clone());
            queues.retain(|queue| is_held(*queue, *tenant, &by));
            !queues.is_empty()
        });
    }

    pub(super) fn end_hold(&mut self, (queue, tenant): (QueueNo, TenantNo), by: JobClassBlocker) {
        self.with(queue, tenant, |sharer| sharer.ready.release(&by));
        if let JobClassBlocker::Key(key) = by
            && let Some((name, mut queues)) = self.key_holds.remove_entry(&(tenant, key))
        {
            queues.remove(&queue);
            if !queues.is_empty() {
                self.key_holds.insert(name, queues);
            }
        }
    }
}
