//! Provides typed point reads of the in-memory state and the store, for the API and the leader.
//!
//! Invariant: all reads through one [`StateReader`] see the state after the same log entry.

mod batches_and_chains;
pub mod lists;
mod lost_leases;
mod problems;
mod upcoming;

pub use batches_and_chains::ParentResult;

use std::ops::{ControlFlow, Deref};
use std::sync::Arc;

use crate::apply::{idempotency_buckets, idempotency_expires_at};
use crate::history;
use crate::memory::{MemoryState, read};
use crate::read_guard::MemoryReadGuard;
use crate::replica::log_index_of;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::calendars::CalendarUse;
use punctual_model::command::outcome::{IdempotencyRecord, LineValue};
use punctual_model::due::Level;
use punctual_model::execution::{Execution, ExecutionState, FinalExecution, StoredPayload};
use punctual_model::history::UniqueHolder;
use punctual_model::lease::Lease;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_model::sequence::Sequence;
use punctual_store::{Direction, Family, KeyRange, View, due_keys, keys, value};

/// A row of a ready queue or a concurrency key's waiting list: the time it was queued, the execution's id, and the
/// encoded value.
type QueuedRow = (Timestamp, ExecutionId, Vec<u8>);

/// Maximum number of tenants that are searched for a queue's oldest ready execution.
const HEAD_TENANTS_MAX: usize = 2_000;

/// Reads a consistent view of the state. It holds the read lock on the in-memory state, and dereferences to that state.
pub struct StateReader<'a> {
    memory: MemoryReadGuard<'a>,
    store: &'a dyn View,
}

/// An execution read from the store, either open or finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredExecution {
    /// An unfinished execution, with its live lease if it has one.
    Open(Box<Execution>, Option<Box<Lease>>),
    Final(Box<FinalExecution>),
}

impl StoredExecution {
    #[must_use]
    pub fn execution(&self) -> &Execution {
        match self {
            Self::Open(execution, _) => execution,
            Self::Final(done) => &done.execution,
        }
    }

    /// The execution's state as shown to clients, which is `Leased` while it has a live lease.
    #[must_use]
    pub fn state(&self) -> ExecutionState {
        match self {
            Self::Open(_, Some(_)) => ExecutionState::Leased,
            Self::Open(execution, None) => execution.state,
            Self::Final(done) => done.execution.state,
        }
    }

    /// Reconstructs, from its retained attempts, the state that an unfinished execution had at `at` on the replicated
    /// clock.
    #[must_use]
    pub fn state_at(&self, at: Timestamp) -> ExecutionState {
        let row = self.execution();
        if matches!(self, Self::Open(_, Some(lease)) if lease.granted_at <= at) {
            return ExecutionState::Leased;
        }
        if row.state_since <= at {
            return row.state;
        }
        match row.attempts.iter().rfind(|last| last.leased_at <= at) {
            Some(last) if last.ended_at > at => ExecutionState::Leased,
            Some(last) if last.ended_at.plus(last.delay.unwrap_or_default()) > at => {
                ExecutionState::BackingOff
            }
            None if row.attempts.is_empty() || row.due_at > at => ExecutionState::Waiting,
            _ => ExecutionState::Ready,
        }
    }
}

impl Deref for StateReader<'_> {
    type Target = MemoryState;

    fn deref(&self) -> &MemoryState {
        &self.memory
    }
}

impl<'a> StateReader<'a> {
    #[must_use]
    pub fn new(memory: MemoryReadGuard<'a>, store: &'a dyn View) -> Self {
        Self { memory, store }
    }

    /// The replicated clock's time: the largest timestamp of any applied log entry.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.memory.applied.now
    }

    /// Log index of the last applied entry, as used by `X-Log-Index` and `min_index`.
    #[must_use]
    pub fn log_index(&self) -> u64 {
        log_index_of(&self.memory)
    }

    /// Returns a reader for plans, managed resources and policies.
    #[must_use]
    pub fn registry(&self) -> crate::control::ResourceRegistry<'_> {
        crate::control::ResourceRegistry(self.store)
    }

    /// A schedule with its status.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn schedule(
        &self,
        tenant: TenantNo,
        id: &ScheduleId,
    ) -> Result<Option<(Schedule, ScheduleStatus)>, Fault> {
        let Some(schedule) = read(self.store, Family::Live, &keys::schedule(tenant, id))? else {
            return Ok(None);
        };
        let status = read(self.store, Family::Live, &keys::status(tenant, id))?
            .ok_or_else(|| Fault::invariant(format!("schedule {id} has no status row")))?;
        Ok(Some((schedule, status)))
    }

    /// Reads an earlier definition of a schedule. Returns `None` if that version (`generation`) is no longer retained.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn former_schedule(
        &self,
        present: &Schedule,
        generation: u64,
    ) -> Result<Option<Schedule>, Fault> {
        let (tenant, id) = (present.tenant, &present.id);
        let row = keys::generation(tenant, id, present.incarnation, generation);
        read(self.store, Family::Live, &row)
    }

    /// Number of schedules that use a calendar.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn calendar_use(&self, tenant: TenantNo, name: &str) -> Result<u64, Fault> {
        let row: Option<CalendarUse> =
            read(self.store, Family::Meta, &keys::calendar_use(tenant, name))?;
        Ok(row.unwrap_or_default().schedules)
    }

    /// Reads an unfinished execution, without its lease. If the store has a decoded copy in memory, this returns that
    /// copy without cloning it.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn open_execution(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<Arc<Execution>>, Fault> {
        let key = keys::inline::execution(tenant, id);
        let row = self.store.row(Family::Live, &key)?;
        row.map(|row| row.share()).transpose()
    }

    /// Reads an open or finished execution.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn execution(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<StoredExecution>, Fault> {
        let open: Option<Execution> = read(self.store, Family::Live, &keys::execution(tenant, id))?;
        if let Some(execution) = open {
            let lease = self.memory.lease(tenant, id).cloned().map(Box::new);
            return Ok(Some(StoredExecution::Open(Box::new(execution), lease)));
        }
        let found = history::find_final(
            &mut |family, key| self.store.get(family, key),
            &self.memory.cluster,
            self.now(),
            &[],
            tenant,
            id,
        )?;
        Ok(found.map(|(_, _, done)| StoredExecution::Final(Box::new(done))))
    }

    /// The last lines of an attempt's log (`None`: the latest attempt), as plain text. Empty if there is no such log.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn log_tail(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
        attempt: Option<u32>,
        lines: usize,
    ) -> Result<String, Fault> {
        match self.execution(tenant, id)? {
            Some(found) => crate::logs::read::last_lines(self.store, &found, attempt, lines),
            None => Ok(String::new()),
        }
    }

    /// The open execution that holds a unique key, and the one that waits for it.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn unique_holders(&self, tenant: TenantNo, key: &str) -> Result<Vec<ExecutionId>, Fault> {
        let found: Option<UniqueHolder> =
            read(self.store, Family::Keys, &keys::unique(tenant, key))?;
        let both = |row: UniqueHolder| std::iter::once(row.execution).chain(row.next);
        Ok(found.into_iter().flat_map(both).collect())
    }

    /// Reads a sequence. Returns `None` if it has no unfinished job and no dead letter blocks it.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn sequence(&self, tenant: TenantNo, key: &str) -> Result<Option<Sequence>, Fault> {
        read(self.store, Family::Live, &keys::sequence(tenant, key))
    }

    /// Finds the sequence that the dead letter `id` blocks, even if retention has removed that dead letter.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn sequence_held_by(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<Sequence>, Fault> {
        crate::sequences::held_by_id(self.store, tenant, id)
    }

    /// Returns the highest priority among a tenant's ready executions in a queue.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn top_priority(&self, queue: QueueNo, tenant: TenantNo) -> Result<Option<u8>, Fault> {
        let prefix = keys::ready_prefix(queue, tenant);
        let (range, mut first) = (KeyRange::prefix(&prefix), None);
        self.store
            .scan(Family::Queues, &range, Direction::Forward, &mut |key, _| {
                first = key.get(prefix.len()..).and_then(keys::decode_queue_order);
                ControlFlow::Break(())
            })?;
        Ok(first.map(|(priority, ..)| priority))
    }

    /// Returns the outcome stored under an idempotency key, and the time at which it expires.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn stored_outcome(
        &self,
        tenant: TenantNo,
        hash: &[u8; 16],
    ) -> Result<Option<(IdempotencyRecord, Timestamp)>, Fault> {
        let newest = keys::idempotency_bucket(self.now());
        for bucket in idempotency_buckets(&self.memory, newest) {
            let row = keys::idempotency(bucket, tenant, hash);
            if let Some(found) = read(self.store, Family::Keys, &row)? {
                return Ok(Some((found, idempotency_expires_at(bucket))));
            }
        }
        Ok(None)
    }

    /// Returns when a queue's oldest ready execution was queued. Makes about one seek per tenant and priority in
    /// use, for up to [`HEAD_TENANTS_MAX`] tenants.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn oldest_ready(&self, queue: QueueNo) -> Result<Option<Timestamp>, Fault> {
        self.oldest_ready_among(queue, |_| true)
    }

    /// Like [`Self::oldest_ready`], for some tenants only.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn oldest_ready_among(
        &self,
        queue: QueueNo,
        is_wanted: impl Fn(TenantNo) -> bool,
    ) -> Result<Option<Timestamp>, Fault> {
        let waiting = self
            .tenant_counts(queue)
            .filter(|(tenant, counts)| counts.ready > 0 && is_wanted(*tenant));
        let mut oldest: Option<Timestamp> = None;
        for (tenant, _) in waiting.take(HEAD_TENANTS_MAX) {
            let prefix = keys::ready_prefix(queue, tenant);
            let mut range = KeyRange::prefix(&prefix);
            loop {
                let mut head = None;
                self.store
                    .scan(Family::Queues, &range, Direction::Forward, &mut |key, _| {
                        head = key.get(prefix.len()..).and_then(keys::decode_queue_order);
                        ControlFlow::Break(())
                    })?;
                let Some((priority, at, _)) = head else { break };
                oldest = Some(oldest.map_or(at, |oldest| oldest.min(at)));
                // Seek to the next lower priority, `priority - 1`. Keys store a priority `p` as the byte `9 - p`, so
                // the byte to seek to is `10 - priority`.
                range.from = [prefix.as_slice(), &[10 - priority]].concat();
            }
        }
        Ok(oldest)
    }

    /// Returns when the first stored timer after `now` is due. This seeks in every partition of the timer index, so use
    /// it only for the manual clock in development.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn next_due_after(&self, now: Timestamp) -> Result<Option<Timestamp>, Fault> {
        let mut next = None;
        for level in Level::ALL {
            let mut from = now.plus(Millis(1));
            // Timer keys sort by time bucket, then shard, then time. So to find a bucket's earliest timer, compare the
            // first timer of each shard.
            loop {
                let bucket = level.bucket(from);
                let mut first = None;
                for shard in 0..due_keys::SHARDS {
                    let end = [due_keys::bucket_start(bucket), vec![shard + 1]].concat();
                    let range = KeyRange::new(due_keys::seek(level, shard, from), end);
                    first = first
                        .into_iter()
                        .chain(self.first_due(level, &range)?)
                        .min();
                }
                match first {
                    None => match self.next_bucket(level, from)? {
                        None => break,
                        Some(at) => from = at,
                    },
                    Some(at) => {
                        next = Some(next.map_or(at, |next: Timestamp| next.min(at)));
                        break;
                    }
                }
            }
        }
        Ok(next)
    }

    /// Returns the start of the next time bucket that has any timers, after the bucket that contains `at`.
    fn next_bucket(&self, level: Level, at: Timestamp) -> Result<Option<Timestamp>, Fault> {
        let later = KeyRange::new(
            due_keys::bucket_start(level.bucket(at).saturating_add(1)),
            due_keys::bucket_start(u32::MAX),
        );
        let first = self.first_due(level, &later)?;
        Ok(first.map(|at| level.bucket_start(at)))
    }

    fn first_due(&self, level: Level, range: &KeyRange) -> Result<Option<Timestamp>, Fault> {
        let mut first = None;
        let mut take = |key: &[u8], _: &[u8]| {
            first = due_keys::decode(level, key).map(|entry| entry.key.at);
            ControlFlow::Break(())
        };
        self.store.scan(
            due_keys::family(level),
            range,
            Direction::Forward,
            &mut take,
        )?;
        Ok(first)
    }

    /// Returns the first `max` entries of a tenant's ready queue, each with the time it was queued.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn head_of_ready_queue(
        &self,
        queue: QueueNo,
        tenant: TenantNo,
        max: usize,
    ) -> Result<Vec<(Timestamp, LineValue)>, Fault> {
        let rows = self.head(&keys::ready_prefix(queue, tenant), max)?;
        let decoded = rows.into_iter();
        let decoded = decoded.map(|(at, _, bytes)| Ok((at, value::decode(&bytes)?)));
        decoded.collect()
    }

    /// Returns the first `max` executions that wait for a concurrency key, from any queue, each with the time it was
    /// queued.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn head_of_parked(
        &self,
        tenant: TenantNo,
        concurrency_key: &str,
        max: usize,
    ) -> Result<Vec<(Timestamp, Execution)>, Fault> {
        let rows = self.head(&keys::parked_prefix(tenant, concurrency_key), max)?;
        let mut found = Vec::with_capacity(rows.len());
        for (at, id, _) in rows {
            let row = keys::execution(tenant, &id);
            let execution = read(self.store, Family::Live, &row)?;
            found.extend(execution.map(|execution| (at, execution)));
        }
        Ok(found)
    }

    /// Reads the first `max` rows of a ready queue or a concurrency key's waiting list.
    fn head(&self, prefix: &[u8], max: usize) -> Result<Vec<QueuedRow>, Fault> {
        let mut rows = Vec::new();
        let range = KeyRange::prefix(prefix);
        self.store.scan(
            Family::Queues,
            &range,
            Direction::Forward,
            &mut |key, bytes| {
                if rows.len() >= max {
                    return ControlFlow::Break(());
                }
                let order = key.get(prefix.len()..).unwrap_or_default();
                let order = keys::decode_queue_order(order);
                rows.extend(order.map(|(_, at, id)| (at, id, bytes.to_vec())));
                ControlFlow::Continue(())
            },
        )?;
        Ok(rows)
    }

    /// The payload of an execution (JSON text; empty means `null`).
    ///
    /// # Errors
    /// Any [`Fault`]; [`Fault::Invariant`] when a stored body is missing.
    pub fn payload(&self, execution: &Execution) -> Result<Vec<u8>, Fault> {
        match execution.payload {
            StoredPayload::Inline => Ok(execution.template.payload.clone()),
            StoredPayload::Body { .. } => {
                let key = keys::body(execution.tenant, &execution.id);
                self.store.get(Family::Body, &key)?.ok_or_else(|| {
                    Fault::invariant(format!("execution {} has no body", execution.id))
                })
            }
        }
    }
}
