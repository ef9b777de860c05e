//! Checks from the in-memory state whether pauses and limits allow another lease, and looks up fairness settings. The
//! state machine checks the same grant conditions again when it applies the grant.

use std::collections::BTreeMap;

use crate::admission::Admission;
use crate::ready_queue::JobClassBlocker;
use punctual_base::ids::{Kind, QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::channel;
use punctual_model::circuit_breaker::BrakeScope;
use punctual_model::command::outcome::{LineValue, ReadyItem};
use punctual_model::queue::QueueOrder;
use punctual_state::circuit_breakers;
use punctual_state::grant_conditions::{self, GrantSubject};
use punctual_state::memory::MemoryState;

/// Whether a queue or tenant may get another lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrantCheck {
    Allowed,
    /// Blocked until a lease ends or a setting changes.
    Blocked,
    /// Blocked until this time.
    BlockedUntil(Timestamp),
}

impl Admission {
    /// Checks whether the queue's and the cluster's limits allow another lease in `queue`.
    pub(super) fn check_queue(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        queue: QueueNo,
    ) -> GrantCheck {
        let Some(state) = self.queues.get_mut(&queue) else {
            return GrantCheck::Blocked;
        };
        if let Some(until) = state.blocked_until {
            if until > now {
                return GrantCheck::BlockedUntil(until);
            }
            state.blocked_until = None;
        }
        if !memory.queues.contains_key(&queue) {
            return GrantCheck::Blocked;
        }
        let subject = GrantSubject {
            queue: Some(queue),
            ..GrantSubject::default()
        };
        let of_cluster = grant_conditions::GrantCondition::ClusterThrottle;
        if of_cluster.throttle(memory, subject).is_some() {
            let granting = self.tenant_granting.values().sum();
            let condition = check_conditions(&[of_cluster], memory, now, subject, granting);
            if condition != GrantCheck::Allowed {
                self.behind_cluster.insert(queue);
                return condition;
            }
        }
        check_conditions(
            grant_conditions::GrantCondition::OF_QUEUE,
            memory,
            now,
            subject,
            state.granting,
        )
    }

    /// Whether `tenant` may take one more lease in `queue`.
    pub(super) fn check_tenant(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        queue: QueueNo,
        tenant: TenantNo,
    ) -> GrantCheck {
        if let Some(until) = self.tenant_blocked_until.get(&tenant).copied() {
            if until > now {
                return GrantCheck::BlockedUntil(until);
            }
            self.tenant_blocked_until.remove(&tenant);
        }
        let is_known = memory.tenants.contains_key(&tenant) && memory.queues.contains_key(&queue);
        if !is_known {
            return GrantCheck::Blocked;
        }
        // A paused tenant may still send notifications. If it has channels, do not block the whole tenant here;
        // `held_by` blocks its other job kinds.
        let is_paused = memory
            .tenants
            .get(&tenant)
            .is_some_and(|row| row.paused.is_some());
        let may_notify = is_paused && memory.channels.keys().any(|key| key.0 == tenant);
        let exempt = may_notify.then(|| Kind::new(channel::KIND).ok()).flatten();
        let subject = GrantSubject {
            tenant: Some(tenant),
            queue: Some(queue),
            kind: exempt.as_ref(),
            ..GrantSubject::default()
        };
        let granting = self.tenant_granting.get(&tenant).copied().unwrap_or(0);
        check_conditions(
            grant_conditions::GrantCondition::OF_TENANT,
            memory,
            now,
            subject,
            granting,
        )
    }
}

/// Evaluates pauses and limits in order. The first one that blocks decides the result.
fn check_conditions(
    conditions: &[grant_conditions::GrantCondition],
    memory: &MemoryState,
    now: Timestamp,
    subject: GrantSubject<'_>,
    under_way: u64,
) -> GrantCheck {
    match grant_conditions::first_blocking(conditions, memory, now, subject, under_way) {
        None => GrantCheck::Allowed,
        Some((_, hold)) => hold
            .until()
            .map_or(GrantCheck::Blocked, GrantCheck::BlockedUntil),
    }
}

/// How much of each circuit breaker's rate the picked jobs have used, for breakers on kinds and keys. Without this,
/// whenever a breaker allowed one trial job, the leader would pick a full batch for every waiting worker, which the
/// state machine would reject.
#[derive(Debug, Default)]
pub(super) struct CircuitBreakerUsage(BTreeMap<BrakeScope, u64>);

impl CircuitBreakerUsage {
    /// For each active circuit breaker, returns its usage after one more pick, or the time until which it blocks.
    fn take<'a>(
        &self,
        memory: &'a MemoryState,
        now: Timestamp,
        subject: GrantSubject<'_>,
    ) -> impl Iterator<
        Item = (
            grant_conditions::GrantCondition,
            &'a BrakeScope,
            Result<u64, Timestamp>,
        ),
    > {
        grant_conditions::GrantCondition::BREAKERS
            .iter()
            .filter_map(move |condition| {
                let brake = condition.breaker(memory, subject)?;
                let spent = self.0.get(&brake.scope).copied().unwrap_or(0);
                Some((
                    *condition,
                    &brake.scope,
                    circuit_breakers::take(brake, spent, 0, now)?,
                ))
            })
    }

    /// Counts a picked job against its circuit breakers.
    pub(super) fn add(&mut self, memory: &MemoryState, now: Timestamp, item: &ReadyItem) {
        if memory.breakers.is_empty() {
            return;
        }
        let taken = self.take(memory, now, subject_of(item.tenant, &item.hint));
        let spent: Vec<_> = taken
            .filter_map(|(_, scope, taken)| Some((scope.clone(), taken.ok()?)))
            .collect();
        self.0.extend(spent);
    }

    /// Returns the kind or concurrency key that blocks this job, if any, and the time when the block ends, if known.
    pub(super) fn held_by(
        &self,
        memory: &MemoryState,
        now: Timestamp,
        queue: QueueNo,
        tenant: TenantNo,
        item: &LineValue,
    ) -> Option<(JobClassBlocker, Option<Timestamp>)> {
        use grant_conditions::GrantCondition::{KindBreaker, KindPause, KindThrottle, TenantPause};
        let subject = subject_of(tenant, item);
        if let Some(pause) = TenantPause.check(memory, now, subject, 0) {
            return Some((JobClassBlocker::Kind(item.kind.clone()), pause.until()));
        }
        let in_queue = GrantSubject {
            queue: Some(queue),
            ..subject
        };
        let whole_queue = GrantSubject {
            kind: None,
            ..in_queue
        };
        let waived = grant_conditions::GrantCondition::WAIVED_FOR_ALERTS;
        // These conditions were not checked for the queue of alerts, but a user's job in that queue must obey them.
        if whole_queue.is_alert(memory)
            && grant_conditions::first_blocking(waived, memory, now, in_queue, 0).is_some()
        {
            let look_again_at = Some(now.plus(Millis::secs(1)));
            return Some((JobClassBlocker::Kind(item.kind.clone()), look_again_at));
        }
        let (condition, hold) = grant_conditions::first_blocking(
            grant_conditions::GrantCondition::OF_ITEM,
            memory,
            now,
            in_queue,
            0,
        )
        .or_else(|| {
            let mut taken = self.take(memory, now, subject);
            taken.find_map(|(condition, _, taken)| {
                Some((
                    condition,
                    grant_conditions::BlockReason::Until(taken.err()?),
                ))
            })
        })?;
        let by = match (condition, &item.concurrency_key) {
            (KindPause | KindBreaker | KindThrottle, _) | (_, None) => {
                JobClassBlocker::Kind(item.kind.clone())
            }
            (_, Some(key)) => JobClassBlocker::Key(key.clone()),
        };
        Some((by, hold.until()))
    }
}

pub(super) fn subject_of(tenant: TenantNo, item: &LineValue) -> GrantSubject<'_> {
    GrantSubject {
        tenant: Some(tenant),
        queue: None,
        kind: Some(&item.kind),
        key: item.concurrency_key.as_deref(),
    }
}

/// Whether the job's concurrency key has a limit or a circuit breaker.
pub(super) fn is_limited(memory: &MemoryState, tenant: TenantNo, item: &LineValue) -> bool {
    let Some(key) = &item.concurrency_key else {
        return false;
    };
    let state = memory.keys.get(&(tenant, key.clone()));
    state.is_some_and(|state| state.max_leased.is_some() || state.rate.is_some())
        || grant_conditions::GrantCondition::KeyBreaker
            .breaker(memory, subject_of(tenant, item))
            .is_some()
}

pub(super) fn weight(memory: &MemoryState, queue: QueueNo, tenant: TenantNo) -> u64 {
    let Some(row) = memory.tenants.get(&tenant) else {
        return 1;
    };
    let own = memory
        .queues
        .get(&queue)
        .and_then(|q| q.spec.weights.get(&row.id));
    u64::from(own.copied().unwrap_or(row.spec.weight)).max(1)
}

pub(super) fn ageing(memory: &MemoryState, queue: QueueNo) -> Option<Millis> {
    memory.queues.get(&queue)?.spec.ageing
}

pub(super) fn has_fair_keys(memory: &MemoryState, queue: QueueNo) -> bool {
    memory.queues.get(&queue).is_some_and(|q| q.spec.fair_keys)
}

pub(super) fn is_priority_first(memory: &MemoryState, queue: QueueNo) -> bool {
    let order = memory.queues.get(&queue).map(|q| q.spec.order);
    order == Some(QueueOrder::PriorityFirst)
}
