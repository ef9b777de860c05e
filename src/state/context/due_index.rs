//! The due index: what has to happen at which time.

use super::Context;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Effect;
use punctual_model::due::{DueEntry, DueKey, DueKind};
use punctual_store::due;

impl Context<'_> {
    /// Puts an entry into the due index and tells the leader. The owner has removed its former entry, and stores the result.
    pub fn arm(&mut self, tenant: TenantNo, kind: DueKind, id: &str, due_at: Timestamp) -> DueKey {
        let key = DueKey::new(self.now, due_at);
        let entry = DueEntry {
            key,
            tenant,
            kind,
            id: id.to_owned(),
        };
        self.txn
            .insert(due::family(key.level), due::encode(&entry), Vec::new());
        self.effects.push(Effect::ArmDue(entry));
        key
    }

    /// Moves an owner's entry to `at`, or removes it. An entry that is due already stays if `at` is due too.
    pub fn rearm(
        &mut self,
        (tenant, kind, id): (TenantNo, DueKind, &str),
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

    /// Takes an entry out of the due index. `early`: before its time, so the leader must be told.
    pub fn disarm(&mut self, tenant: TenantNo, kind: DueKind, id: &str, key: DueKey) {
        let entry = DueEntry {
            key,
            tenant,
            kind,
            id: id.to_owned(),
        };
        self.txn.delete(due::family(key.level), due::encode(&entry));
        if key.at > self.now {
            self.effects.push(Effect::DisarmDue(entry));
        }
    }
}
