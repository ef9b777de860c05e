//! What is held in memory, changed here and written to the store once an entry.
//!
//! Invariant: every way to change a row marks it, so that [`Context::finish`] writes it.

use std::collections::BTreeSet;

use super::Context;
use crate::channels::ChannelKey;
use crate::resident::QueueTotals;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::{QueueId, QueueNo, TenantId, TenantNo, TokenId};
use punctual_model::access::Token;
use punctual_model::brake::{Brake, BrakeScope};
use punctual_model::channel::Channel;
use punctual_model::cluster::ClusterState;
use punctual_model::command::admin::PauseScope;
use punctual_model::command::outcome::Refusal;
use punctual_model::operation::{Operation, OperationId};
use punctual_model::queue::{DeletedQueue, KeyState, LineCounts, Queue, QueueSpec};
use punctual_model::tenant::{Tenant, TenantUsage};
use punctual_model::throttle::Throttle;
use punctual_store::txn::Txn;
use punctual_store::value::{self, Stored};
use punctual_store::{Family, keys};

/// Most queues in a cluster.
pub const QUEUES_MAX: u64 = punctual_base::limits::QUEUES_MAX.max;
/// Names of deleted queues that are kept; one more, and the queue that was created first is forgotten.
pub const DELETED_QUEUES_MAX: usize = 10_000;
/// Most tenants in a cluster.
pub const TENANTS_MAX: u64 = punctual_base::limits::TENANTS_MAX.max;

/// Rows of memory that the entry changed.
#[derive(Debug, Default)]
pub(super) struct Dirty {
    cluster: bool,
    tenants: BTreeSet<TenantNo>,
    usage: BTreeSet<TenantNo>,
    queues: BTreeSet<QueueNo>,
    deleted_queues: BTreeSet<QueueNo>,
    tokens: BTreeSet<TokenId>,
    operations: BTreeSet<OperationId>,
    brakes: BTreeSet<BrakeScope>,
    channels: BTreeSet<ChannelKey>,
    counts: BTreeSet<(QueueNo, TenantNo)>,
    keys: BTreeSet<(TenantNo, String)>,
    throttles: BTreeSet<PauseScope>,
}

impl Context<'_> {
    /// The number of a tenant.
    ///
    /// # Errors
    /// [`Refusal::TenantNotFound`].
    pub fn tenant(&self, id: &TenantId) -> Result<TenantNo, Refusal> {
        self.state
            .tenant_numbers
            .get(id)
            .copied()
            .ok_or(Refusal::TenantNotFound)
    }

    /// The number of a queue, if it exists.
    #[must_use]
    pub fn queue(&self, id: &QueueId) -> Option<QueueNo> {
        self.state.queue_numbers.get(id).copied()
    }

    /// The number of a queue, which is created if it does not exist. Call [`Context::queue_admits`] first.
    pub fn ensure_queue(&mut self, id: &QueueId, by: Option<TenantNo>) -> QueueNo {
        if let Some(no) = self.queue(id) {
            return no;
        }
        let no = QueueNo(self.state.cluster.next_queue);
        self.cluster_mut().next_queue = no.0.saturating_add(1);
        let row = Queue {
            id: id.clone(),
            spec: QueueSpec::default(),
            paused: None,
            created_at: self.now,
            revision: self.revision(),
            rate_tat_ns: 0,
            dead_letters: None,
            created_by: by.filter(|_| self.state.cluster.has(feature::TENANT_SHARES)),
            notify: None,
            log_max_bytes: None,
        };
        self.state.insert_queue(no, row);
        self.dirty.queues.insert(no);
        no
    }

    /// The singleton, to be changed.
    pub fn cluster_mut(&mut self) -> &mut ClusterState {
        self.dirty.cluster = true;
        &mut self.state.cluster
    }

    /// A tenant, to be changed.
    pub fn tenant_mut(&mut self, no: TenantNo) -> Option<&mut Tenant> {
        self.dirty.tenants.insert(no);
        self.state.tenants.get_mut(&no)
    }

    /// Marks a tenant that was inserted whole.
    pub fn touch_tenant(&mut self, no: TenantNo) {
        self.dirty.tenants.insert(no);
    }

    /// Removes a tenant that has nothing left.
    pub fn remove_tenant(&mut self, no: TenantNo) {
        self.dirty.tenants.insert(no);
        self.dirty.usage.insert(no);
        self.state.usage.remove(&no);
        if let Some(row) = self.state.tenants.remove(&no) {
            self.state.tenant_numbers.remove(&row.id);
        }
    }

    /// A queue, to be changed.
    pub fn queue_mut(&mut self, no: QueueNo) -> Option<&mut Queue> {
        self.dirty.queues.insert(no);
        self.state.queues.get_mut(&no)
    }

    /// Removes a queue's row from memory and store; its name stays known to what ran in it.
    pub fn remove_queue(&mut self, no: QueueNo) {
        self.dirty.queues.insert(no);
        let Some(row) = self.state.queues.remove(&no) else {
            return;
        };
        self.state.queue_numbers.remove(&row.id);
        if let Some(tenant) = row.created_by
            && let Some(count) = self.state.queues_created.get_mut(&tenant)
        {
            *count = count.saturating_sub(1);
            self.state.queues_created.retain(|_, count| *count > 0);
        }
        self.remove_brake(&BrakeScope::Queue(row.id.clone()));
        self.remove_throttle(&PauseScope::Queue(row.id.clone()));
        self.state.with_defaults.remove(&no);
        let left = DeletedQueue {
            id: row.id,
            deleted_at: self.now,
        };
        self.state.deleted_queues.insert(no, left);
        self.dirty.deleted_queues.insert(no);
        if self.state.deleted_queues.len() > DELETED_QUEUES_MAX
            && let Some((oldest, _)) = self.state.deleted_queues.pop_first()
        {
            self.dirty.deleted_queues.insert(oldest);
        }
    }

    /// Writes a token.
    pub fn put_token(&mut self, row: Token) {
        self.dirty.tokens.insert(row.id.clone());
        self.state.insert_token(row);
    }

    /// Removes a token.
    pub fn remove_token(&mut self, id: &TokenId) {
        self.dirty.tokens.insert(id.clone());
        self.state.remove_token(id);
    }

    /// Writes a brake.
    pub fn put_brake(&mut self, row: Brake) {
        self.dirty.brakes.insert(row.scope.clone());
        self.state.brakes.insert(row.scope.clone(), row);
    }

    /// Removes a brake, if there is one.
    pub fn remove_brake(&mut self, scope: &BrakeScope) {
        if let Some(row) = self.state.brakes.remove(scope) {
            self.dirty.brakes.insert(row.scope);
        }
    }

    /// A channel, to be changed.
    pub fn channel_mut(&mut self, key: &ChannelKey) -> Option<&mut Channel> {
        let row = self.state.channels.get_mut(key)?;
        self.dirty.channels.insert(key.clone());
        Some(row)
    }

    /// Removes a channel.
    pub fn remove_channel(&mut self, key: &ChannelKey) {
        self.dirty.channels.insert(key.clone());
        self.state.channels.remove(key);
    }

    /// Writes an operation.
    pub fn put_operation(&mut self, row: Operation) {
        self.dirty.operations.insert(row.id);
        self.state.operations.insert(row.id, row);
    }

    /// An operation, to be changed.
    pub fn operation_mut(&mut self, id: OperationId) -> Option<&mut Operation> {
        self.dirty.operations.insert(id);
        self.state.operations.get_mut(&id)
    }

    /// Removes an operation.
    pub fn remove_operation(&mut self, id: OperationId) {
        self.dirty.operations.insert(id);
        self.state.operations.remove(&id);
    }

    /// A tenant's usage, to be changed.
    pub fn usage_mut(&mut self, no: TenantNo) -> &mut TenantUsage {
        self.dirty.usage.insert(no);
        self.state.usage.entry(no).or_default()
    }

    /// A concurrency key's state, to be changed.
    pub fn key_mut(&mut self, tenant: TenantNo, key: &str) -> &mut KeyState {
        let name = (tenant, key.to_owned());
        self.dirty.keys.insert(name.clone());
        self.state.keys.entry(name).or_default()
    }

    /// Writes a throttle; one that is over goes.
    pub fn put_throttle(&mut self, row: Throttle) {
        if row.is_over(self.now) {
            return self.remove_throttle(&row.scope);
        }
        self.dirty.throttles.insert(row.scope.clone());
        self.state.throttles.insert(row.scope.clone(), row);
    }

    /// Removes a throttle, if there is one.
    pub fn remove_throttle(&mut self, scope: &PauseScope) {
        if let Some(row) = self.state.throttles.remove(scope) {
            self.dirty.throttles.insert(row.scope);
        }
    }

    /// The counts of one line, to be changed.
    pub fn counts_mut(&mut self, queue: QueueNo, tenant: TenantNo) -> &mut LineCounts {
        self.dirty.counts.insert((queue, tenant));
        self.state.counts.entry((queue, tenant)).or_default()
    }

    /// Counts an execution into `to` or out of it (`by` is 1 or −1): the line and, for leased, the tenant's usage.
    ///
    /// # Errors
    /// [`Fault::Invariant`] when a count would fall below zero: something was counted twice.
    pub fn count(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        to: Counted,
        by: i64,
    ) -> Result<(), Fault> {
        shift(to.field(self.counts_mut(queue, tenant)), by)?;
        let totals = self.state.queue_totals.entry(queue).or_default();
        match to {
            Counted::Waiting | Counted::Ready | Counted::Parked => shift(&mut totals.pending, by)?,
            Counted::Leased => shift(&mut totals.leased, by)?,
            Counted::BackingOff => {}
        }
        if to == Counted::Leased {
            shift(&mut self.usage_mut(tenant).leased, by)?;
        }
        Ok(())
    }

    /// Writes the rows that the entry changed.
    pub(super) fn write_dirty(&mut self) -> Result<(), Fault> {
        let dirty = std::mem::take(&mut self.dirty);
        if dirty.cluster {
            let row = value::encode(&self.state.cluster)?;
            self.txn.put(Family::Meta, keys::CLUSTER.to_vec(), row);
        }
        for no in dirty.tenants {
            write_or_delete(&mut self.txn, keys::tenant(no), self.state.tenants.get(&no))?;
        }
        for no in dirty.usage {
            write_or_delete(&mut self.txn, keys::usage(no), self.state.usage.get(&no))?;
        }
        for no in dirty.queues {
            write_or_delete(&mut self.txn, keys::queue(no), self.state.queues.get(&no))?;
        }
        for no in dirty.deleted_queues {
            let row = self.state.deleted_queues.get(&no);
            write_or_delete(&mut self.txn, keys::deleted_queue(no), row)?;
        }
        for id in dirty.tokens {
            let row = self.state.tokens.get(&id);
            write_or_delete(&mut self.txn, keys::token(&id), row)?;
        }
        for scope in dirty.brakes {
            let row = self.state.brakes.get(&scope);
            write_or_delete(&mut self.txn, keys::brake(&scope), row)?;
        }
        for key in dirty.channels {
            let row = self.state.channels.get(&key);
            write_or_delete(&mut self.txn, keys::channel(key.0, key.1.as_str()), row)?;
        }
        for id in dirty.operations {
            let row = self.state.operations.get(&id);
            write_or_delete(&mut self.txn, keys::operation(id), row)?;
        }
        for (queue, tenant) in dirty.counts {
            let counts = self
                .state
                .counts
                .get(&(queue, tenant))
                .copied()
                .unwrap_or_default();
            if counts == LineCounts::default() {
                self.state.counts.remove(&(queue, tenant));
            }
            let row = self.state.counts.get(&(queue, tenant));
            write_or_delete(&mut self.txn, keys::counts(queue, tenant), row)?;
            if self.state.queue_totals.get(&queue) == Some(&QueueTotals::default()) {
                self.state.queue_totals.remove(&queue);
            }
        }
        self.write_limits(dirty.keys, dirty.throttles)
    }

    fn write_limits(
        &mut self,
        names: BTreeSet<(TenantNo, String)>,
        scopes: BTreeSet<PauseScope>,
    ) -> Result<(), Fault> {
        for scope in scopes {
            let row = self.state.throttles.get(&scope);
            write_or_delete(&mut self.txn, keys::throttle(&scope), row)?;
        }
        for name in names {
            if self.state.keys.get(&name) == Some(&KeyState::default()) {
                self.state.keys.remove(&name);
            }
            let key = keys::key_state(name.0, &name.1);
            write_or_delete(&mut self.txn, key, self.state.keys.get(&name))?;
        }
        Ok(())
    }
}

fn write_or_delete<T: Stored>(
    txn: &mut Txn<'_>,
    key: Vec<u8>,
    row: Option<&T>,
) -> Result<(), Fault> {
    match row {
        Some(row) => txn.put(Family::Meta, key, value::encode(row)?),
        None => txn.delete(Family::Meta, key),
    }
    Ok(())
}

/// Where an open execution is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// Due later.
    Waiting,
    /// In the ready line.
    Ready,
    /// Parked at its key.
    Parked,
    Leased,
    BackingOff,
}

impl Counted {
    fn field(self, counts: &mut LineCounts) -> &mut u64 {
        match self {
            Self::Waiting => &mut counts.waiting,
            Self::Ready => &mut counts.ready,
            Self::Parked => &mut counts.parked,
            Self::Leased => &mut counts.leased,
            Self::BackingOff => &mut counts.backing_off,
        }
    }
}

/// Adds `by` to a count.
///
/// # Errors
/// [`Fault::Invariant`] below zero.
pub fn shift(count: &mut u64, by: i64) -> Result<(), Fault> {
    *count = count
        .checked_add_signed(by)
        .ok_or_else(|| Fault::invariant(format!("a count of {count} cannot move by {by}")))?;
    Ok(())
}
