//! Keeps a copy of the parts of the state that nearly every request or job needs, so that reading them does not wait
//! while a log entry is applied.
//!
//! Invariant: the copy is updated before an entry's rows and outcomes can be read, so a revoked token fails the next
//! request.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::memory::{MemoryState, hash_prefix, number};
use punctual_base::ids::{QueueId, QueueNo, TenantId, TenantNo, TokenId};
use punctual_base::time::Timestamp;
use punctual_base::time::corrections::Corrections;
use punctual_model::access::{SecretHash, Token};
use punctual_model::calendars::CalendarData;
use punctual_model::policy::PauseInfo;
use punctual_model::queue::{Queue, QueueDefaults};
use punctual_store::{Family, WriteBatch, keys};

#[derive(Debug, PartialEq, Eq)]
pub struct PublishedTenant {
    pub id: TenantId,
    pub paused: Option<PauseInfo>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct PublishedState {
    pub cluster_id: u64,
    /// The cluster's feature level.
    pub level: u16,
    /// The Raft term of the latest leader.
    pub office_term: u64,
    /// When the leader of `office_term` became leader, on the replicated clock.
    pub took_office_at: Timestamp,
    pub corrections: Corrections,
    /// Set while the whole cluster is paused.
    pub paused: Option<PauseInfo>,
    pub calendar_data: Arc<CalendarData>,
    pub tenants: BTreeMap<TenantNo, PublishedTenant>,
    /// The names of the queues, without deleted ones.
    pub queue_names: BTreeMap<QueueNo, QueueId>,
    pub tokens: BTreeMap<TokenId, Arc<Token>>,
    tokens_by_hash: BTreeMap<u64, Arc<Token>>,
    pub queue_defaults: BTreeMap<QueueId, Box<QueueDefaults>>,
    /// The queues of invited hosts, each with the tenant that its host serves.
    pub invited_hosts: Arc<BTreeMap<QueueId, TenantId>>,
}

impl PublishedState {
    #[must_use]
    pub fn of(memory: &MemoryState) -> Self {
        let mut copy = Self::default();
        copy.update(memory, &WriteBatch::default());
        memory
            .tokens
            .values()
            .for_each(|row| copy.insert_token(row));
        for (no, row) in &memory.queues {
            copy.set_queue(*no, row);
        }
        for no in memory.tenants.keys() {
            copy.copy_tenant(memory, *no);
        }
        copy
    }

    /// Copies what an entry has changed. `writes` is the entry's batch, which is sorted by column family.
    pub(crate) fn update(&mut self, memory: &MemoryState, writes: &WriteBatch) {
        self.cluster_id = memory.cluster.id;
        self.level = memory.cluster.level();
        self.office_term = memory.cluster.office_term;
        self.took_office_at = memory.cluster.took_office_at;
        if self.corrections != memory.cluster.corrections {
            self.corrections = memory.cluster.corrections.clone();
        }
        self.paused.clone_from(&memory.cluster.paused);
        if !Arc::ptr_eq(&self.calendar_data, &memory.calendar_data) {
            self.calendar_data = Arc::clone(&memory.calendar_data);
        }
        let changed = |tag: u8| {
            let rows = writes
                .ops
                .iter()
                .take_while(|(family, ..)| *family == Family::Meta);
            rows.filter_map(move |(_, key, _)| key.strip_prefix(&[tag]))
        };
        let tokens = || changed(keys::TOKEN).flat_map(str::from_utf8);
        // Remove all first, because a secret may have moved from one token to another.
        for old in tokens().filter_map(|id| self.tokens.remove(id)) {
            for secret in &old.spec.secrets {
                self.tokens_by_hash.remove(&hash_prefix(&secret.hash));
            }
        }
        for row in tokens().filter_map(|id| memory.tokens.get(id)) {
            self.insert_token(row);
        }
        for no in changed(keys::TENANT).flat_map(|key| number(key, 0)) {
            self.copy_tenant(memory, TenantNo(no));
        }
        for no in changed(keys::QUEUE).flat_map(|key| number(key, 0)) {
            match memory.queues.get(&QueueNo(no)) {
                Some(row) => self.set_queue(QueueNo(no), row),
                None => {
                    self.queue_names.remove(&QueueNo(no));
                    self.queue_defaults
                        .retain(|id, _| memory.queue_numbers.contains_key(id));
                    Arc::make_mut(&mut self.invited_hosts)
                        .retain(|id, _| memory.invited_for(id.as_str()).is_some());
                }
            }
        }
    }

    fn insert_token(&mut self, row: &Arc<Token>) {
        for secret in &row.spec.secrets {
            self.tokens_by_hash
                .insert(hash_prefix(&secret.hash), Arc::clone(row));
        }
        self.tokens.insert(row.id.clone(), Arc::clone(row));
    }

    fn copy_tenant(&mut self, memory: &MemoryState, no: TenantNo) {
        match memory.tenants.get(&no) {
            Some(row) => {
                let (id, paused) = (row.id.clone(), row.paused.clone());
                self.tenants.insert(no, PublishedTenant { id, paused })
            }
            None => self.tenants.remove(&no),
        };
    }

    fn set_queue(&mut self, no: QueueNo, row: &Queue) {
        self.queue_names.insert(no, row.id.clone());
        if let Some(tenant) = &row.invited_for
            && self.invited_hosts.get(&row.id) != Some(tenant)
        {
            Arc::make_mut(&mut self.invited_hosts).insert(row.id.clone(), tenant.clone());
        }
        match row.spec.defaults.clone() {
            Some(defaults) => self.queue_defaults.insert(row.id.clone(), defaults),
            None => self.queue_defaults.remove(&row.id),
        };
    }

    /// See [`MemoryState::token_by_hash_prefix`].
    #[must_use]
    pub fn token_by_hash_prefix(&self, hash: &SecretHash) -> Option<&Arc<Token>> {
        self.tokens_by_hash.get(&hash_prefix(hash))
    }
}
