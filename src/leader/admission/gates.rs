//! Checks from the in-memory state whether pauses and limits allow another lease, and looks up fairness settings. The
//! state machine checks the same grant conditions again when it applies the grant.

use std::collections::BTreeMap;

use crate::admission::Admission;
use crate::lines::HeldBy;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::brake::BrakeScope;
use punctual_model::command::outcome::{LineValue, ReadyItem};
use punctual_model::queue::QueueOrder;
use punctual_state::brakes;
use punctual_state::gates::{self, Subject};
use punctual_state::resident::Resident;

/// Whether a queue or tenant may get another lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    Open,
    /// Blocked until a lease ends or a setting changes.
    Shut,
    /// Blocked until this time.
    Until(Timestamp),
}

impl Admission {
    /// Checks whether the queue's and the cluster's limits allow another lease in `queue`.
    pub(super) fn queue_gate(
        &mut self,
        resident: &Resident,
        now: Timestamp,
        queue: QueueNo,
    ) -> Gate {
        let Some(lines) = self.queues.get_mut(&queue) else {
            return Gate::Shut;
        };
        if let Some(until) = lines.shut_until {
            if until > now {
                return Gate::Until(until);
            }
            lines.shut_until = None;
        }
        if !resident.queues.contains_key(&queue) {
            return Gate::Shut;
        }
        let subject = Subject {
            queue: Some(queue),
            ..Subject::default()
        };
        let of_cluster = gates::Gate::ClusterThrottle;
        if of_cluster.throttle(resident, subject).is_some() {
            let granting = self.tenant_granting.values().sum();
            let gate = judge(&[of_cluster], resident, now, subject, granting);
            if gate != Gate::Open {
                self.behind_cluster.insert(queue);
                return gate;
            }
        }
        judge(
            gates::Gate::OF_QUEUE,
            resident,
            now,
            subject,
            lines.granting,
        )
    }

    /// Whether `tenant` may take one more lease in `queue`.
    pub(super) fn tenant_gate(
        &mut self,
        resident: &Resident,
        now: Timestamp,
        queue: QueueNo,
        tenant: TenantNo,
    ) -> Gate {
        if let Some(until) = self.tenant_shut_until.get(&tenant).copied() {
            if until > now {
                return Gate::Until(until);
            }
            self.tenant_shut_until.remove(&tenant);
        }
        let is_known =
            resident.tenants.contains_key(&tenant) && resident.queues.contains_key(&queue);
        if !is_known {
            return Gate::Shut;
        }
        let subject = Subject {
            tenant: Some(tenant),
            queue: Some(queue),
            ..Subject::default()
        };
        let granting = self.tenant_granting.get(&tenant).copied().unwrap_or(0);
        judge(gates::Gate::OF_TENANT, resident, now, subject, granting)
    }
}

/// Evaluates grant conditions in order. The first one that blocks decides the result.
fn judge(
    gates: &[gates::Gate],
    resident: &Resident,
    now: Timestamp,
    subject: Subject<'_>,
    under_way: u64,
) -> Gate {
    match gates::first(gates, resident, now, subject, under_way) {
        None => Gate::Open,
        Some((_, hold)) => hold.until().map_or(Gate::Shut, Gate::Until),
    }
}

/// How much of each circuit breaker's rate the picked jobs have used, for breakers on kinds and keys. Without this,
/// each trial slot would make the leader pick a full batch for every waiting worker, which the state machine would
/// reject.
#[derive(Debug, Default)]
pub(super) struct Picked(BTreeMap<BrakeScope, u64>);

impl Picked {
    /// For each active circuit breaker, returns its usage after one more pick, or the time until which it blocks.
    fn take<'a>(
        &self,
        resident: &'a Resident,
        now: Timestamp,
        subject: Subject<'_>,
    ) -> impl Iterator<Item = (gates::Gate, &'a BrakeScope, Result<u64, Timestamp>)> {
        gates::Gate::BRAKES.iter().filter_map(move |gate| {
            let brake = gate.brake(resident, subject)?;
            let spent = self.0.get(&brake.scope).copied().unwrap_or(0);
            Some((*gate, &brake.scope, brakes::take(brake, spent, 0, now)?))
        })
    }

    /// Counts a picked job against its circuit breakers.
    pub(super) fn add(&mut self, resident: &Resident, now: Timestamp, item: &ReadyItem) {
        let taken = self.take(resident, now, subject_of(item.tenant, &item.hint));
        let spent: Vec<_> = taken
            .filter_map(|(_, scope, taken)| Some((scope.clone(), taken.ok()?)))
            .collect();
        self.0.extend(spent);
    }

    /// Returns the kind or concurrency key that blocks this job, if any, and the time when the block ends, if known.
    pub(super) fn held_by(
        &self,
        resident: &Resident,
        now: Timestamp,
        (queue, tenant): (QueueNo, TenantNo),
        item: &LineValue,
    ) -> Option<(HeldBy, Option<Timestamp>)> {
        use gates::Gate::{KindBrake, KindPause, KindThrottle};
        let subject = subject_of(tenant, item);
        let in_queue = Subject {
            queue: Some(queue),
            ..subject
        };
        let (gate, hold) =
            gates::first(gates::Gate::OF_ITEM, resident, now, in_queue, 0).or_else(|| {
                let mut taken = self.take(resident, now, subject);
                taken.find_map(|(gate, _, taken)| Some((gate, gates::Hold::Until(taken.err()?))))
            })?;
        let by = match (gate, &item.concurrency_key) {
            (KindPause | KindBrake | KindThrottle, _) | (_, None) => {
                HeldBy::Kind(item.kind.clone())
            }
            (_, Some(key)) => HeldBy::Key(key.clone()),
        };
        Some((by, hold.until()))
    }
}

pub(super) fn subject_of(tenant: TenantNo, item: &LineValue) -> Subject<'_> {
    Subject {
        tenant: Some(tenant),
        queue: None,
        kind: Some(&item.kind),
        key: item.concurrency_key.as_deref(),
    }
}

/// Whether the job's concurrency key has a limit or a circuit breaker.
pub(super) fn is_limited(resident: &Resident, tenant: TenantNo, item: &LineValue) -> bool {
    let Some(key) = &item.concurrency_key else {
        return false;
    };
    let state = resident.keys.get(&(tenant, key.clone()));
    state.is_some_and(|state| state.max_leased.is_some() || state.rate.is_some())
        || gates::Gate::KeyBrake
            .brake(resident, subject_of(tenant, item))
            .is_some()
}

pub(super) fn weight(resident: &Resident, queue: QueueNo, tenant: TenantNo) -> u64 {
    let Some(row) = resident.tenants.get(&tenant) else {
        return 1;
    };
    let own = resident
        .queues
        .get(&queue)
        .and_then(|q| q.spec.weights.get(&row.id));
    u64::from(own.copied().unwrap_or(row.spec.weight)).max(1)
}

pub(super) fn ageing(resident: &Resident, queue: QueueNo) -> Option<Millis> {
    resident.queues.get(&queue)?.spec.ageing
}

pub(super) fn is_priority_first(resident: &Resident, queue: QueueNo) -> bool {
    let order = resident.queues.get(&queue).map(|q| q.spec.order);
    order == Some(QueueOrder::PriorityFirst)
}
