//! What apply works with while one entry is applied.
//!
//! Purpose: the primitives that every command is made of: typed rows (`rows`), what memory holds (`memory`), the due index
//! (`due_index`), lines (`lines`), effects. Callers: the command modules beside it, only.
//! Invariants:
//! 1. Whatever changes memory ([`Resident`]) is written to the store by [`Context::finish`], once an entry.
//! 2. A command validates before it changes anything, so that a refusal changes nothing.
//! 3. Nothing here reads a clock or draws a number: time is [`Context::now`], identity is the log position.

mod due_index;
mod lines;
mod memory;
mod rows;

pub use lines::{payload_len, ready_item};
pub use memory::{Counted, DELETED_QUEUES_MAX, QUEUES_MAX, TENANTS_MAX, shift};

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::resident::Resident;
use crate::{audit, feed};
use memory::Dirty;
use punctual_base::fault::Fault;
use punctual_base::feature::Feature;
use punctual_base::ids::{ExecutionId, OperationId, Revision, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::cluster::AppliedRow;
use punctual_model::command::outcome::Effect;
use punctual_model::command::{Actor, Batch, Envelope};
use punctual_model::feed::FeedEvent;
use punctual_model::history::AuditRecord;
use punctual_store::log::Position;
use punctual_store::txn::Txn;
use punctual_store::{Family, WriteBatch, keys};

/// Who wants the present command.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    pub actor: Actor,
    pub reason: Option<String>,
    /// For which request.
    pub request_id: Option<String>,
    /// When it arrived, for workers' calls; at most [`Context::now`].
    pub received_at: Timestamp,
}

pub struct Context<'a> {
    pub state: &'a mut Resident,
    /// The overlay.
    pub txn: Txn<'a>,
    /// Replicated time of this entry.
    pub now: Timestamp,
    /// The term whose leader decided this entry.
    pub term: u64,
    /// Log index plus index base: token and incarnation of what this entry makes.
    pub token: u64,
    /// The present command's caller.
    pub caller: Caller,
    /// The operation whose step is being carried out.
    pub operation: Option<OperationId>,
    /// For the leader.
    pub effects: Vec<Effect>,
    /// Executions that this entry has granted, in any tenant: their leases have one token.
    pub granted: BTreeSet<ExecutionId>,
    /// For the change feed; empty while that is off.
    pub(crate) events: Vec<FeedEvent>,
    /// For the audit chain: owner and slot of each record.
    pub(crate) audited: Vec<((TenantNo, u32), AuditRecord)>,
    /// Where this entry found final executions, the latest first: a hint for the next.
    found_in: RefCell<Vec<crate::history::Place>>,
    position: Position,
    place: u32,
    slot: u32,
    dirty: Dirty,
}

impl<'a> Context<'a> {
    /// For `batch`, the entry at `position`.
    pub fn new(state: &'a mut Resident, txn: Txn<'a>, position: Position, batch: &Batch) -> Self {
        let now = state.applied.now.max(batch.proposed_at);
        let token = position.index.saturating_add(state.cluster.index_base);
        Self {
            state,
            txn,
            now,
            term: batch.term,
            token,
            caller: Caller::default(),
            operation: None,
            effects: Vec::new(),
            granted: BTreeSet::new(),
            events: Vec::new(),
            audited: Vec::new(),
            found_in: RefCell::default(),
            position,
            place: 0,
            slot: 0,
            dirty: Dirty::default(),
        }
    }

    /// Turns to the next command, the one at `place` of the batch.
    pub fn begin(&mut self, place: u32, envelope: &Envelope) {
        self.place = place;
        self.caller = Caller {
            actor: envelope.actor.clone(),
            reason: envelope.reason.clone(),
            request_id: envelope.request_id.clone(),
            received_at: envelope.received_at.map_or(self.now, |at| at.min(self.now)),
        };
    }

    /// The revision of what the present command changes.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        Revision::new(self.token, self.place)
    }

    /// Whether the cluster's feature level includes a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.state.cluster.has(feature)
    }

    /// A number that no other object of this entry has.
    pub fn next_slot(&mut self) -> u32 {
        let slot = self.slot;
        self.slot = self.slot.saturating_add(1);
        slot
    }

    /// A new execution id.
    pub fn mint(&mut self, tenant: TenantNo) -> ExecutionId {
        let slot = self.next_slot();
        ExecutionId::mint(self.token, slot, tenant)
    }

    /// Writes what memory changed and the applied position. Answers the batch for the store and the effects.
    ///
    /// # Errors
    /// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
    pub fn finish(mut self) -> Result<(WriteBatch, Vec<Effect>), Fault> {
        let row = AppliedRow {
            position: Some(self.position),
            now: self.now,
        };
        self.state.applied = row;
        self.put(Family::Meta, keys::APPLIED.to_vec(), &row)?;
        audit::write_link(&mut self)?;
        feed::write(&mut self)?;
        self.write_dirty()?;
        Ok((self.txn.into_batch(), self.effects))
    }
}
