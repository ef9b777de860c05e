//! A copy of the state for a dry run.
//!
//! Purpose: commands are applied to it as the next entries of the log would be, and read back, while the real state knows
//! nothing of them. Callers: `api`. Invariants:
//! 1. Nothing of it reaches the store, the log or the leader: it has no way there. Dropping it forgets everything.
//! 2. What apply makes of it (fencing tokens, minted ids, revisions) is sound inside the copy and belongs to nobody outside.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::apply::apply_batch;
use crate::held::Held;
use crate::reader::Reader;
use crate::replica::{BatchAnswer, token_of};
use crate::resident::Resident;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, Revision, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::command::{Batch, Envelope};
use punctual_store::log::Position;
use punctual_store::txn::Txn;
use punctual_store::{Direction, Family, KeyRange, View, Visit};

pub struct Rehearsal {
    /// Token of the first entry that only the copy has.
    first: u64,
    resident: RwLock<Resident>,
    store: Overlay,
}

impl fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").finish_non_exhaustive()
    }
}

impl Rehearsal {
    /// Over memory and a view of the store at the same entry.
    pub(crate) fn new(resident: Resident, view: Arc<dyn View>) -> Self {
        Self {
            first: token_of(&resident).saturating_add(1),
            resident: RwLock::new(resident),
            store: Overlay(RwLock::new(Txn::keeping(view))),
        }
    }

    /// Applies `commands` as the next entry, stamped `now`.
    ///
    /// # Errors
    /// Any [`Fault`] of reading, or of a command that breaks an invariant. The copy is of no use then.
    pub fn apply(&self, commands: Vec<Envelope>, now: Timestamp) -> Result<BatchAnswer, Fault> {
        let mut resident = self.resident.write();
        let last = resident.applied.position;
        let term = resident.cluster.office_term;
        let position = Position {
            term,
            leader: last.map_or(0, |p| p.leader),
            index: last.map_or(0, |p| p.index).saturating_add(1),
        };
        let batch = Batch {
            proposed_at: now,
            term,
            commands,
        };
        let applied = apply_batch(&mut resident, &self.store, position, &batch)?;
        self.store.0.write().write(applied.writes);
        Ok(BatchAnswer {
            token: token_of(&resident),
            now: applied.now,
            outcomes: applied.outcomes,
        })
    }

    /// Whether this revision was made here, so that nobody can ever ask for it.
    #[must_use]
    pub fn made(&self, revision: Revision) -> bool {
        revision >= Revision::new(self.first, 0)
    }

    /// Whether this id was minted here, so that the real one will be another.
    #[must_use]
    pub fn minted(&self, id: &ExecutionId) -> bool {
        id.minted_tenant().is_some() && *id >= ExecutionId::mint(self.first, 0, TenantNo(0))
    }

    /// Reads the copy.
    #[must_use]
    pub fn read(&self) -> Reader<'_> {
        Reader::new(Held::take(&self.resident), &self.store)
    }
}

/// A view of the store with what was applied since. Nobody ever waits for its lock: who reads holds that of the memory too.
struct Overlay(RwLock<Txn<'static>>);

impl View for Overlay {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        View::get(&*self.0.read(), family, key)
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        self.0.read().multi_get(family, keys)
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Fault> {
        self.0.read().scan(family, range, direction, visit)
    }
}
