//! Copies the parts of the state that nearly every request needs, so that requests do not wait while a log entry is
//! applied.
//!
//! Invariant: the copy is updated before an entry's outcomes are returned, so a revoked token fails the next request.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::memory::{MemoryState, hash_prefix, number};
use punctual_base::ids::{QueueId, QueueNo, TenantId, TokenId};
use punctual_model::access::{SecretHash, Token};
use punctual_model::queue::{Queue, QueueDefaults};
use punctual_store::{Family, WriteBatch, keys};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct PublishedState {
    /// The cluster's feature level.
    pub level: u16,
    /// The Raft term of the latest leader.
    pub office_term: u64,
    /// The current clock correction, in milliseconds.
    pub clock_offset: i64,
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
        memory.queues.values().for_each(|row| copy.set_queue(row));
        copy
    }

    /// Copies what an entry has changed. `writes` is the entry's batch, which is sorted by column family.
    pub(crate) fn update(&mut self, memory: &MemoryState, writes: &WriteBatch) {
        self.level = memory.cluster.level();
        self.office_term = memory.cluster.office_term;
        self.clock_offset = memory.cluster.corrections.offset();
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
        for no in changed(keys::QUEUE).flat_map(|key| number(key, 0)) {
            match memory.queues.get(&QueueNo(no)) {
                Some(row) => self.set_queue(row),
                None => {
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

    fn set_queue(&mut self, row: &Queue) {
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
