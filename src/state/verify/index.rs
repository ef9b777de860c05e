//! Verifies that every timer, and every entry in a ready queue or concurrency key's waiting list, belongs to an object.

use super::executions::queue_key_of;
use super::{StateVerifier, row_name};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::command::outcome::LineValue;
use punctual_model::due::Level;
use punctual_model::execution::{Execution, ExecutionState};
use punctual_store::{Family, due_keys, keys};

impl StateVerifier<'_> {
    /// Checks that each entry in a ready queue or concurrency key's waiting list matches a ready, unleased execution.
    pub(super) fn queue_entries(&mut self) -> Result<(), Fault> {
        self.each(Family::Queues, |check, key, bytes| {
            let is_ready = key.first() == Some(&keys::READY);
            check.count(if is_ready {
                "ready places"
            } else {
                "parked places"
            });
            if is_ready {
                check.decode::<LineValue>(Family::Queues, key, bytes)?;
            }
            let owner = owner_of_queue_entry(key);
            let row: Option<Execution> = match &owner {
                Some((tenant, id)) => check.read(Family::Live, &keys::execution(*tenant, id))?,
                None => None,
            };
            let belongs = row.is_some_and(|row| {
                row.state == ExecutionState::Ready
                    && check.memory.lease(row.tenant, &row.id).is_none()
                    && queue_key_of(&row).as_deref() == Some(key)
            });
            if !belongs {
                let what = "the queue entry belongs to no ready execution";
                check.problem(|| row_name(Family::Queues, key), what);
            }
            Ok(())
        })
    }

    /// Checks that each stored timer is its object's current timer. Timers before the deletion cutoff are skipped.
    pub(super) fn due_index(&mut self) -> Result<(), Fault> {
        for level in Level::ALL {
            let from = self.memory.cluster.due_from.get(level.index()).copied();
            self.each(due_keys::family(level), |check, key, _| {
                check.count("due entries");
                let name = || row_name(due_keys::family(level), key);
                let entry = due_keys::decode(level, key);
                let Some(entry) = entry.filter(|entry| due_keys::encode(entry) == key) else {
                    check.problem(name, "a key in the due index cannot be decoded");
                    return Ok(());
                };
                let is_live = from.is_none_or(|from| entry.key.at >= from);
                if is_live && !check.is_wanted(&entry)? {
                    check.problem(
                        name,
                        format!(
                            "the due index entry belongs to no schedule or execution: {entry:?}"
                        ),
                    );
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Parses the tenant and execution id from the key of a ready queue entry (`R queue tenant order`) or of an entry that
/// waits for a concurrency key (`P tenant name 0 order`).
fn owner_of_queue_entry(key: &[u8]) -> Option<(TenantNo, ExecutionId)> {
    let (tag, rest) = key.split_first()?;
    let (first, rest) = rest.split_at_checked(4)?;
    let (tenant, order) = match *tag {
        keys::READY => rest.split_at_checked(4)?,
        keys::PARKED => {
            let end = rest.iter().position(|byte| *byte == 0)?;
            (first, rest.get(end + 1..)?)
        }
        _ => return None,
    };
    let (_, _, id) = keys::decode_queue_order(order)?;
    Some((TenantNo(u32::from_be_bytes(tenant.try_into().ok()?)), id))
}
