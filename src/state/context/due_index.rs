//! Sets and removes timers. They are stored in the due index, which has one entry for each object that waits for a
//! point in time.

use super::Context;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Effect;
use punctual_model::due::{DueEntry, DueKey, DueKind};
use punctual_store::due_keys;

impl Context<'_> {
    /// Stores a timer for an object, and notifies the leader. The caller must have removed the object's previous timer,
    /// and must store the returned key.
    pub fn arm(&mut self, tenant: TenantNo, kind: DueKind, id: &str, due_at: Timestamp) -> DueKey {
        let key = DueKey::new(self.now, due_at);
        let entry = DueEntry {
            key,
            tenant,
            kind,
            id: id.to_owned(),
        };
        self.txn.insert(
            due_keys::family(key.level),
            due_keys::encode(&entry),
            Vec::new(),
        );
        self.effects.push(Effect::ArmDue(entry));
        key
    }

    /// Moves an object's timer to `at`, or removes it if `at` is `None`. The timer is unchanged if its old and new
    /// times have both been reached.
    pub fn rearm(
        &mut self,
        tenant: TenantNo,
        kind: DueKind,
        id: &str,
        key: &mut Option<DueKey>,
        at: Option<Timestamp>,
    ) {
        if key.map(|key| key.at.max(self.now)) == at.map(|at| at.max(self.now)) {
            return;
        }
        if let Some(key) = *key {
            self.disarm(tenant, kind, id, key);
        }
        *key = at.map(|at| self.arm(tenant, kind, id, at));
    }

    /// Removes a stored timer. Notifies the leader if the timer was not due yet.
    pub fn disarm(&mut self, tenant: TenantNo, kind: DueKind, id: &str, key: DueKey) {
        let entry = DueEntry {
            key,
            tenant,
            kind,
            id: id.to_owned(),
        };
        self.txn
            .delete(due_keys::family(key.level), due_keys::encode(&entry));
        if key.at > self.now {
            self.effects.push(Effect::DisarmDue(entry));
        }
    }
}
