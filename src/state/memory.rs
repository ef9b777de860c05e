//! Holds the state that every node keeps in memory, such as tenants, queues, limits, counts and live leases, so that
//! checking them needs no disk reads. It is loaded from the store at startup and after installing a snapshot. Each
//! changed row is written back once per log entry.
//!
//! Invariants:
//! 1. The state equals what [`MemoryState::load`] would read from the store after the same entry.
//! 2. `key_leased`, `claims`, `suspects` and `leases_by_worker` are derived from `leases`, and change only in
//!    [`MemoryState::insert_lease`] and [`MemoryState::remove_lease`]. `queue_totals` is derived from `counts` and
//!    changes with it. `tokens_by_hash` is derived from `tokens`.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::channels::ChannelKey;
use crate::key_rates::KeyRates;
use crate::lease_table::LeaseTable;
use crate::state_machine::AppliedPosition;
use punctual_base::fault::Fault;
use punctual_base::ids::{
    ChannelId, ExecutionId, QueueId, QueueNo, Revision, ScheduleId, TenantId, TenantNo, TokenId,
    WorkerId,
};
use punctual_base::time::Timestamp;
use punctual_model::access::{SecretHash, Token};
use punctual_model::calendars::CalendarData;
use punctual_model::chain::Followers;
use punctual_model::channel::{Channel, Subscriber};
use punctual_model::circuit_breaker::{Brake, BrakeScope};
use punctual_model::cluster::{AppliedRow, ClusterState, Position};
use punctual_model::command::admin::PauseScope;
use punctual_model::feed::FeedState;
use punctual_model::lease::Lease;
use punctual_model::notification::Notify;
use punctual_model::operation::{Operation, OperationId};
use punctual_model::queue::{DeletedQueue, KeyState, LineCounts, Queue, QueueSpec};
use punctual_model::suspicion::process_of;
use punctual_model::tenant::{Tenant, TenantSpec, TenantUsage};
use punctual_model::throttle::Throttle;
use punctual_store::keys;
use punctual_store::value::{self, StoredRow};
use punctual_store::{Direction, Family, KeyRange, View};

/// Sums over the tenants of a queue, for limits that concern the whole queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// Number of executions that are ready or waiting, including those that wait for a concurrency key. `max_pending`
    /// limits it. Executions in backoff are excluded, because retries are never rejected.
    pub pending: u64,
    /// Number of live leases, which `max_leased` limits.
    pub leased: u64,
}

/// The key of a live lease. The execution id comes first, because workers' requests do not name the tenant.
pub type LeaseKey = (ExecutionId, TenantNo);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryState {
    /// The position and timestamp of the last applied log entry.
    pub applied: AppliedRow,
    /// The encoded Raft membership, with the position of its log entry.
    pub membership: Option<(Position, Bytes)>,
    pub cluster: ClusterState,
    pub feed: FeedState,
    /// Calendars and time zone data. They are shared, so that planning need not hold the state lock.
    pub calendar_data: Arc<CalendarData>,
    pub tenants: BTreeMap<TenantNo, Tenant>,
    /// Tenant numbers by name.
    pub tenant_numbers: BTreeMap<TenantId, TenantNo>,
    /// Each tenant's usage of its quotas.
    pub usage: BTreeMap<TenantNo, TenantUsage>,
    pub queues: BTreeMap<QueueNo, Queue>,
    /// Queue numbers by name.
    pub queue_numbers: BTreeMap<QueueId, QueueNo>,
    /// Names of queues that were deleted, by number.
    pub deleted_queues: BTreeMap<QueueNo, DeletedQueue>,
    /// API tokens by name.
    pub tokens: BTreeMap<TokenId, Arc<Token>>,
    /// Running and ended bulk operations, in order of creation.
    pub operations: BTreeMap<OperationId, Operation>,
    /// All configured circuit breakers, including those that are not engaged.
    pub breakers: BTreeMap<BrakeScope, Brake>,
    /// Channels by tenant and name.
    pub channels: BTreeMap<ChannelKey, Channel>,
    /// The schedules that run after each parent, keyed by tenant and parent.
    pub followers: BTreeMap<(TenantNo, ScheduleId), Followers>,
    /// Derived: API tokens by the first eight bytes of each secret's hash.
    pub tokens_by_hash: BTreeMap<u64, TokenId>,
    /// Execution and schedule counts by queue and tenant.
    pub counts: BTreeMap<(QueueNo, TenantNo), LineCounts>,
    /// Concurrency keys that have a limit, a pause or executions waiting for a slot.
    pub keys: BTreeMap<(TenantNo, String), KeyState>,
    /// The limiters of concurrency keys under their queues' `rate_per_key`.
    pub key_rates: KeyRates,
    /// Throttles (extra limits) and ramps (rate limits that rise after a pause), including expired ones that have not
    /// been removed yet.
    pub throttles: BTreeMap<PauseScope, Throttle>,
    /// Derived: how many queues each tenant has created. Tenants with none have no entry.
    pub queues_created: BTreeMap<TenantNo, u64>,
    /// Derived: each tenant's number of rows in `counts`. Tenants with none have no entry.
    pub queues_in_use: BTreeMap<TenantNo, u64>,
    /// Live leases.
    pub leases: LeaseTable,
    /// Derived: the sums of `counts` for each queue. Queues whose sums are all zero have no entry.
    pub queue_totals: BTreeMap<QueueNo, QueueTotals>,
    /// Derived: the number of live leases for each concurrency key.
    pub key_leased: BTreeMap<(TenantNo, String), u32>,
    /// Derived: the number of live leases for each hash of a claim's worker and request id.
    pub(crate) claims: foldhash::HashMap<u64, u32>,
    /// Derived: live leases by worker.
    pub leases_by_worker: BTreeMap<WorkerId, BTreeSet<LeaseKey>>,
    /// Derived: the live leases of jobs that may have crashed an earlier worker, by worker process.
    pub(crate) suspects: BTreeMap<String, BTreeSet<LeaseKey>>,
}

impl MemoryState {
    /// Loads the in-memory state from `view`. An empty store gives the initial state. The `default` tenant and queue
    /// exist only in memory until an entry changes them.
    ///
    /// # Errors
    /// Any [`Fault`] from reading or decoding; [`Fault::UnknownFormat`] if the cluster is too new for this build.
    pub fn load(view: &dyn View) -> Result<Self, Fault> {
        let mut state = Self::load_cluster(view)?;
        each(view, Family::Meta, keys::TENANT, |key, row: Tenant| {
            state.insert_tenant(TenantNo(number(key, 0)?), row);
            Ok(())
        })?;
        each(view, Family::Meta, keys::QUEUE, |key, row: Queue| {
            state.insert_queue(QueueNo(number(key, 0)?), row);
            Ok(())
        })?;
        let deleted = keys::DELETED_QUEUE;
        each(view, Family::Meta, deleted, |key, row: DeletedQueue| {
            state.deleted_queues.insert(QueueNo(number(key, 0)?), row);
            Ok(())
        })?;
        each(view, Family::Meta, keys::TOKEN, |_, row: Token| {
            state.insert_token(row);
            Ok(())
        })?;
        each(view, Family::Meta, keys::OPERATION, |_, row: Operation| {
            state.operations.insert(row.id, row);
            Ok(())
        })?;
        each(
            view,
            Family::Meta,
            keys::CIRCUIT_BREAKER,
            |_, row: Brake| {
                state.breakers.insert(row.scope.clone(), row);
                Ok(())
            },
        )?;
        each(view, Family::Meta, keys::CHANNEL, |_, row: Channel| {
            state.channels.insert((row.tenant, row.id.clone()), row);
            Ok(())
        })?;
        each(view, Family::Meta, keys::USAGE, |key, row: TenantUsage| {
            state.usage.insert(TenantNo(number(key, 0)?), row);
            Ok(())
        })?;
        each(view, Family::Meta, keys::COUNTS, |key, row: LineCounts| {
            let pair = (QueueNo(number(key, 0)?), TenantNo(number(key, 4)?));
            state.add_to_totals(pair.0, &row);
            state.counts.insert(pair, row);
            *state.queues_in_use.entry(pair.1).or_default() += 1;
            Ok(())
        })?;
        each(view, Family::Meta, keys::FOLLOWERS, |_, row: Followers| {
            state
                .followers
                .insert((row.tenant, row.parent.clone()), row);
            Ok(())
        })?;
        state.load_limits(view)?;
        state.key_rates = KeyRates::load(view)?;
        each(view, Family::Live, keys::LEASE, |_, row: Lease| {
            state.insert_lease(&Arc::new(row));
            Ok(())
        })?;
        state.ensure_defaults();
        Ok(state)
    }

    /// Loads only what describes a snapshot: its position, members, cluster settings and calendar data.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn load_cluster(view: &dyn View) -> Result<Self, Fault> {
        let mut state = Self {
            applied: read(view, Family::Meta, keys::APPLIED)?.unwrap_or_default(),
            ..Self::default()
        };
        if let Some(bytes) = view.get(Family::Meta, keys::MEMBERSHIP)? {
            state.membership = Some(decode_membership(&bytes)?);
        }
        state.cluster = read(view, Family::Meta, keys::CLUSTER)?.unwrap_or_default();
        ClusterState::check_level(state.cluster.level())?;
        state.feed = read(view, Family::Meta, keys::FEED)?.unwrap_or_default();
        state.calendar_data = Arc::new(crate::calendars::load(view)?);
        Ok(state)
    }

    fn load_limits(&mut self, view: &dyn View) -> Result<(), Fault> {
        each(view, Family::Meta, keys::KEY_STATE, |key, row: KeyState| {
            let name = key.get(4..).and_then(|n| std::str::from_utf8(n).ok());
            let name = name.ok_or_else(|| {
                Fault::corrupt("the stored name of a concurrency key cannot be decoded")
            })?;
            self.keys
                .insert((TenantNo(number(key, 0)?), name.to_owned()), row);
            Ok(())
        })?;
        each(view, Family::Meta, keys::THROTTLE, |_, row: Throttle| {
            self.throttles.insert(row.scope.clone(), row);
            Ok(())
        })
    }

    /// Adds the built-in `default` tenant and queue if they are not stored.
    fn ensure_defaults(&mut self) {
        if !self.tenants.contains_key(&TenantNo::DEFAULT) {
            let row = Tenant {
                id: TenantId::default_tenant(),
                spec: TenantSpec::default(),
                paused: None,
                created_at: Timestamp::EPOCH,
                revision: Revision::default(),
                rate_tat_ns: 0,
                deletion: None,
                notify: None,
                label_index: None,
            };
            self.insert_tenant(TenantNo::DEFAULT, row);
        }
        if !self.queues.contains_key(&QueueNo::DEFAULT) {
            let row = Queue {
                id: QueueId::default_queue(),
                spec: QueueSpec::default(),
                paused: None,
                created_at: Timestamp::EPOCH,
                revision: Revision::default(),
                rate_tat_ns: 0,
                dead_letters: None,
                created_by: None,
                notify: None,
                log_max_bytes: None,
                invited_for: None,
            };
            self.insert_queue(QueueNo::DEFAULT, row);
        }
    }

    /// Adds or replaces a tenant.
    pub fn insert_tenant(&mut self, no: TenantNo, row: Tenant) {
        self.tenant_numbers.insert(row.id.clone(), no);
        self.tenants.insert(no, row);
    }

    /// Adds or replaces a queue.
    pub fn insert_queue(&mut self, no: QueueNo, row: Queue) {
        self.queue_numbers.insert(row.id.clone(), no);

        let creator = row.created_by;
        if self.queues.insert(no, row).is_none()
            && let Some(tenant) = creator
        {
            *self.queues_created.entry(tenant).or_default() += 1;
        }
    }

    /// Adds or replaces a token, and updates the index of secret hashes.
    pub fn insert_token(&mut self, row: Token) {
        self.remove_token(&row.id);
        for secret in &row.spec.secrets {
            self.tokens_by_hash
                .insert(hash_prefix(&secret.hash), row.id.clone());
        }
        self.tokens.insert(row.id.clone(), Arc::new(row));
    }

    /// Removes a token and its entries in the index of secret hashes.
    pub fn remove_token(&mut self, id: &TokenId) -> Option<Arc<Token>> {
        let row = self.tokens.remove(id)?;
        for secret in &row.spec.secrets {
            self.tokens_by_hash.remove(&hash_prefix(&secret.hash));
        }
        Some(row)
    }

    /// Finds the token whose secret's hash has the same first eight bytes as `hash`. The caller must compare the full
    /// hash.
    #[must_use]
    pub fn token_by_hash_prefix(&self, hash: &SecretHash) -> Option<&Arc<Token>> {
        self.tokens
            .get(self.tokens_by_hash.get(&hash_prefix(hash))?)
    }

    /// Returns the name of an existing or deleted queue, or `None` if the deleted queue's name is no longer kept.
    #[must_use]
    pub fn queue_name(&self, no: QueueNo) -> Option<&QueueId> {
        let present = self.queues.get(&no).map(|row| &row.id);
        present.or_else(|| self.deleted_queues.get(&no).map(|row| &row.id))
    }

    /// Returns the numbers of the current queue and all deleted queues with this name.
    #[must_use]
    pub fn queues_named(&self, name: &str) -> BTreeSet<QueueNo> {
        let deleted = self.deleted_queues.iter();
        let deleted = deleted.filter(|(_, row)| row.id.as_str() == name);
        let present = self.queue_numbers.get(name);
        deleted.map(|(no, _)| no).chain(present).copied().collect()
    }

    fn add_to_totals(&mut self, queue: QueueNo, row: &LineCounts) {
        let totals = self.queue_totals.entry(queue).or_default();
        totals.pending += row.waiting + row.ready + row.parked;
        totals.leased += row.leased;
        if *totals == QueueTotals::default() {
            self.queue_totals.remove(&queue);
        }
    }

    /// Adds or replaces a live lease, and updates the derived indexes.
    pub fn insert_lease(&mut self, lease: &Arc<Lease>) {
        let key = (lease.execution.clone(), lease.tenant);
        if let Some(replaced) = self.leases.insert(Arc::clone(lease)) {
            self.unindex_lease(&key, &replaced);
        }
        if let Some(name) = &lease.concurrency_key {
            *self
                .key_leased
                .entry((lease.tenant, name.clone()))
                .or_default() += lease.key_slots.unwrap_or(1);
        }
        if let Some(request) = &lease.request_id {
            *self
                .claims
                .entry(claim_hash(&lease.worker, request))
                .or_default() += 1;
        }
        if lease.suspicion.is_some() {
            let held = self.suspects.entry(process_of(&lease.worker).into());
            held.or_default().insert(key.clone());
        }
        self.leases_by_worker
            .entry(lease.worker.clone())
            .or_default()
            .insert(key);
    }

    /// Removes a live lease, and updates the derived indexes.
    pub fn remove_lease(&mut self, key: &LeaseKey) -> Option<Arc<Lease>> {
        let lease = self.leases.remove(key)?;
        self.unindex_lease(key, &lease);
        Some(lease)
    }

    fn unindex_lease(&mut self, key: &LeaseKey, lease: &Lease) {
        if let Some(name) = &lease.concurrency_key {
            let slot = (lease.tenant, name.clone());
            if let Some(count) = self.key_leased.get_mut(&slot) {
                *count = count.saturating_sub(lease.key_slots.unwrap_or(1));
                if *count == 0 {
                    self.key_leased.remove(&slot);
                }
            }
        }
        if let Some(request) = &lease.request_id
            && let Entry::Occupied(mut count) =
                self.claims.entry(claim_hash(&lease.worker, request))
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        remove_from(&mut self.leases_by_worker, &lease.worker, key);
        if lease.suspicion.is_some() {
            remove_from(&mut self.suspects, &process_of(&lease.worker).into(), key);
        }
    }

    /// The leases that a worker's process holds on jobs that may have crashed an earlier worker.
    pub fn suspects_of(&self, worker: &WorkerId) -> impl Iterator<Item = &Lease> {
        let keys = self.suspects.get(process_of(worker)).into_iter().flatten();
        keys.filter_map(|key| self.leases.get(key).map(AsRef::as_ref))
    }

    /// All leases that a worker's process holds.
    pub fn leases_of_process(&self, worker: &WorkerId) -> impl Iterator<Item = &LeaseKey> {
        use std::ops::Bound::{Included, Unbounded};
        let process = process_of(worker);
        self.leases_by_worker
            .range::<str, _>((Included(process), Unbounded))
            .take_while(move |(id, _)| id.as_str().starts_with(process))
            .filter(move |(id, _)| process_of(id) == process)
            .flat_map(|(_, keys)| keys)
    }

    /// Returns a live lease for changing fields that no index depends on, such as deadlines and progress. The caller
    /// writes the row.
    pub fn lease_mut(&mut self, key: &LeaseKey) -> Option<&mut Lease> {
        self.leases.get_mut(key).map(Arc::make_mut)
    }

    /// The live leases that a worker obtained with the claim that had this request id.
    pub fn leases_of_claim<'a>(
        &'a self,
        worker: &WorkerId,
        request: &'a str,
    ) -> impl Iterator<Item = &'a LeaseKey> + use<'a> {
        // Nearly every claim is new, and then the worker's leases are not searched.
        let may_have_any = self.claims.contains_key(&claim_hash(worker, request));
        let held = self.leases_by_worker.get(worker).filter(|_| may_have_any);
        held.into_iter().flatten().filter(move |key| {
            self.leases
                .get(key)
                .is_some_and(|lease| lease.request_id.as_deref() == Some(request))
        })
    }

    /// The live lease on an execution.
    #[must_use]
    pub fn lease(&self, tenant: TenantNo, id: &ExecutionId) -> Option<&Lease> {
        self.leases.find(id, tenant).map(Arc::as_ref)
    }

    /// Returns the live leases on executions with this id in any tenant. There is almost never more than one.
    pub fn leases_on<'a>(&'a self, id: &'a ExecutionId) -> impl Iterator<Item = &'a Lease> {
        self.leases.on(id).map(Arc::as_ref)
    }

    /// Returns when `lease` expires or times out, on the replicated clock.
    #[must_use]
    pub fn lease_ends_at(&self, lease: &Lease) -> Timestamp {
        lease.ends_at(self.cluster.took_office_at)
    }

    /// Returns when the leader must next check `lease`: when it ends, or earlier if a long-running job notification is
    /// due.
    #[must_use]
    pub fn lease_wakes_at(&self, lease: &Lease) -> Timestamp {
        let ends_at = self.lease_ends_at(lease);
        lease.overdue_at.map_or(ends_at, |at| at.min(ends_at))
    }

    #[must_use]
    pub fn channel(&self, tenant: &TenantId, id: &ChannelId) -> Option<&Channel> {
        let no = self.tenant_numbers.get(tenant)?;
        self.channels.get(&(*no, id.clone()))
    }

    /// The notification settings of a tenant or queue.
    #[must_use]
    pub fn subscription(&self, subscriber: &Subscriber) -> Option<&Notify> {
        let settings = match subscriber {
            Subscriber::Tenant(id) => &self.tenants.get(self.tenant_numbers.get(id)?)?.notify,
            Subscriber::Queue(id) => &self.queues.get(self.queue_numbers.get(id)?)?.notify,
        };
        settings.as_deref()
    }

    /// The tenants that have an execution in the state `Waiting`, such as a delayed job or a job that waits for its
    /// turn in a sequence.
    #[must_use]
    pub fn waiting_tenants(&self) -> BTreeSet<TenantNo> {
        let waiting = self.counts.iter().filter(|(_, it)| it.waiting > 0);
        waiting.map(|((_, tenant), _)| *tenant).collect()
    }

    /// Number of live leases in a queue, across all tenants.
    #[must_use]
    pub fn queue_leased(&self, queue: QueueNo) -> u64 {
        self.queue_totals.get(&queue).map_or(0, |t| t.leased)
    }

    /// Number of a queue's executions that are ready or waiting, across all tenants. It includes those that wait for a
    /// concurrency key, but not those in backoff.
    #[must_use]
    pub fn queue_pending(&self, queue: QueueNo) -> u64 {
        self.queue_totals.get(&queue).map_or(0, |t| t.pending)
    }

    /// Returns each tenant's execution and schedule counts in a queue.
    pub fn tenant_counts(&self, queue: QueueNo) -> impl Iterator<Item = (TenantNo, &LineCounts)> {
        let range = (queue, TenantNo(0))..=(queue, TenantNo(u32::MAX));
        self.counts
            .range(range)
            .map(|((_, tenant), counts)| (*tenant, counts))
    }

    /// Returns the last applied position and membership, in the form that Raft needs.
    #[must_use]
    pub fn as_applied(&self) -> AppliedPosition {
        AppliedPosition {
            position: self.applied.position,
            membership: self.membership.clone(),
        }
    }
}

pub(crate) fn hash_prefix(hash: &SecretHash) -> u64 {
    hash.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

fn claim_hash(worker: &WorkerId, request: &str) -> u64 {
    xxh3_64_with_seed(request.as_bytes(), xxh3_64(worker.as_str().as_bytes()))
}

fn remove_from<K: Ord, V: Ord>(map: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = map.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            map.remove(key);
        }
    }
}

/// Reads and decodes one row.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`].
pub fn read<T: StoredRow>(view: &dyn View, family: Family, key: &[u8]) -> Result<Option<T>, Fault> {
    view.row(family, key)?.map(|row| row.decode()).transpose()
}

pub(crate) fn each<T: StoredRow>(
    view: &dyn View,
    family: Family,
    tag: u8,
    mut visit: impl FnMut(&[u8], T) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let mut failed = None;
    view.scan(
        family,
        &KeyRange::prefix(&[tag]),
        Direction::Forward,
        &mut |key, bytes| {
            let rest = key.get(1..).unwrap_or_default();
            match value::decode(bytes).and_then(|row| visit(rest, row)) {
                Ok(()) => ControlFlow::Continue(()),
                Err(fault) => {
                    failed = Some(fault);
                    ControlFlow::Break(())
                }
            }
        },
    )?;
    failed.map_or(Ok(()), Err)
}

pub(crate) fn number(key: &[u8], at: usize) -> Result<u32, Fault> {
    let bytes = key.get(at..at + 4).and_then(|b| b.try_into().ok());
    bytes
        .map(u32::from_be_bytes)
        .ok_or_else(|| Fault::corrupt("a key in the cluster's metadata is too short"))
}

/// Encodes the membership row: the position as three little-endian `u64`s, then the encoded Raft membership.
#[must_use]
pub fn encode_membership(position: Position, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(24 + bytes.len());
    for part in [position.term, position.leader, position.index] {
        out.extend_from_slice(&part.to_le_bytes());
    }
    out.extend_from_slice(bytes);
    out
}

fn decode_membership(row: &[u8]) -> Result<(Position, Bytes), Fault> {
    let part = |at: usize| {
        let bytes = row.get(at..at + 8).and_then(|b| b.try_into().ok());
        bytes
            .map(u64::from_le_bytes)
            .ok_or_else(|| Fault::corrupt("the stored list of cluster members cannot be decoded"))
    };
    let position = Position {
        term: part(0)?,
        leader: part(8)?,
        index: part(16)?,
    };
    Ok((
        position,
        Bytes::copy_from_slice(row.get(24..).unwrap_or_default()),
    ))
}
