//! Verifies stored payloads, unique keys, the index of client-chosen ids, idempotency records and history.

use super::{StateVerifier, row_name};
use crate::audit;
use crate::history::is_kept;
use crate::reader::lists::PageLimits;
use crate::replica::log_index_of;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::command::outcome::IdempotencyRecord;
use punctual_model::execution::{Execution, FinalExecution, StoredPayload};
use punctual_model::feed::FeedRow;
use punctual_model::history::{
    AuditRecord, ChosenId, DeadGroup, DeletedTenant, LedgerRow, UniqueHolder,
};
use punctual_model::retention::RetentionClass;
use punctual_store::{Family, keys};

/// Length of a history key's prefix (retention class, bucket and tenant), which precedes its tag.
const HISTORY_PREFIX: usize = 1 + 4 + 4;

impl StateVerifier<'_> {
    /// Checks that each separately stored payload belongs to an open execution whose payload is not inline.
    pub(super) fn bodies(&mut self) -> Result<(), Fault> {
        self.each(Family::Body, |check, key, _| {
            if matches!(key.first(), Some(&(keys::LOG_CHUNK | keys::LOG_EXPIRY))) {
                return Ok(());
            }
            check.count("bodies");
            // A payload has the same key as its execution.
            let row: Option<Execution> = check.read(Family::Live, key)?;
            if row.is_none_or(|row| row.payload == StoredPayload::Inline) {
                check.problem(
                    || row_name(Family::Body, key),
                    "the stored payload belongs to no open execution",
                );
            }
            Ok(())
        })
    }

    pub(super) fn keys(&mut self) -> Result<(), Fault> {
        self.each(Family::Keys, |check, key, bytes| match key.first() {
            Some(&keys::UNIQUE) => check.unique(key, bytes),
            Some(&keys::POINTER) => check.pointer(key, bytes),
            Some(&keys::IDEMPOTENCY) => {
                check.count("idempotency answers");
                check
                    .decode::<IdempotencyRecord>(Family::Keys, key, bytes)
                    .map(drop)
            }
            _ => {
                let what = "the row's key has an unknown type";
                check.problem(|| row_name(Family::Keys, key), what);
                Ok(())
            }
        })
    }

    fn unique(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        self.count("unique keys");
        let Some(holder) = self.decode::<UniqueHolder>(Family::Keys, key, bytes)? else {
            return Ok(());
        };
        let tenant = number(key, 1);
        for id in std::iter::once(holder.execution).chain(holder.next) {
            let row = keys::execution(TenantNo(tenant), &id);
            let row: Option<Execution> = self.read(Family::Live, &row)?;
            let holds = row
                .and_then(|row| row.unique_key)
                .is_some_and(|name| keys::unique(TenantNo(tenant), &name) == key);
            if !holds {
                let what = format!(
                    "the unique key is held by {id}, which is not an open execution with that key"
                );
                self.problem(|| row_name(Family::Keys, key), what);
            }
        }
        Ok(())
    }

    fn pointer(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        self.count("chosen ids");
        let Some(chosen) = self.decode::<ChosenId>(Family::Keys, key, bytes)? else {
            return Ok(());
        };
        let Some((tenant, id)) = owner_of_pointer(key) else {
            self.problem(
                || row_name(Family::Keys, key),
                "a key in the index of client-chosen ids cannot be decoded",
            );
            return Ok(());
        };
        let there = match chosen.history {
            None => {
                let row: Option<Execution> =
                    self.read(Family::Live, &keys::execution(tenant, &id))?;
                row.is_some_and(|row| row.chosen_id)
            }
            Some((class, bucket)) => {
                let class = RetentionClass(class);
                let row = keys::final_execution(class, bucket, tenant, &id);
                !is_kept(&self.memory.cluster, class, bucket)
                    || self.view.get(Family::History, &row)?.is_some()
            }
        };
        if !there {
            let name = || format!("chosen id {}/{id}", tenant.0);
            self.problem(
                name,
                "the id index points to an execution that does not exist",
            );
        }
        Ok(())
    }

    /// Checks that an execution in the history has finished, and that the id index points to it if its id is
    /// client-chosen.
    fn final_execution(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        self.count("final executions");
        let Some(row) = self.decode::<FinalExecution>(Family::History, key, bytes)? else {
            return Ok(());
        };
        let execution = &row.execution;
        self.is_indexed(Family::History, key, execution)?;
        let name = || row_name(Family::History, key);
        if !execution.state.is_final() {
            self.problem(
                name,
                "the execution is stored in the history, but has not finished",
            );
        }
        if let Some(group) = row.error_group {
            let place = (
                RetentionClass(key.first().copied().unwrap_or(u8::MAX)),
                number(key, 1),
            );
            let group = keys::dead_group(place.0, place.1, execution.tenant, group);
            *self.dead_groups.entry(group).or_default() += 1;
        }
        if execution.chosen_id {
            let pointer = keys::pointer(&execution.id, execution.tenant);
            let pointer: Option<ChosenId> = self.read(Family::Keys, &pointer)?;
            let place = key.first().map(|class| (*class, number(key, 1)));
            if pointer.is_none_or(|pointer| pointer.history != place) {
                self.problem(
                    name,
                    "the execution has a client-chosen id, but the id index does not point to it",
                );
            }
        }
        Ok(())
    }

    fn dead_group(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        self.count("groups of dead letters");
        if let Some(row) = self.decode::<DeadGroup>(Family::History, key, bytes)? {
            let kept = i64::try_from(row.count).unwrap_or(i64::MAX);
            *self.dead_groups.entry(key.to_vec()).or_default() -= kept;
        }
        Ok(())
    }

    pub(super) fn audit_chain(&mut self) {
        let log_index = log_index_of(self.memory);
        let mut position = None::<Vec<u8>>;
        while let Some(page) = audit::check(
            self.view,
            &self.memory.cluster,
            log_index,
            position.as_deref(),
            PageLimits::of(super::PAGE_ROWS),
        ) {
            for found in page.items {
                if let Some(what) = found.problem {
                    self.problem(|| format!("audit log at index {}", found.log_index), what);
                }
            }
            position = page.next;
            if position.is_none() {
                break;
            }
        }
    }

    /// Checks that every unexpired history row has a known type and valid content.
    pub(super) fn history(&mut self) -> Result<(), Fault> {
        self.each(Family::History, |check, key, bytes| {
            let class = RetentionClass(key.first().copied().unwrap_or(u8::MAX));
            if !is_kept(&check.memory.cluster, class, number(key, 1)) {
                return Ok(());
            }
            match key.get(HISTORY_PREFIX) {
                Some(&keys::FINAL) => check.final_execution(key, bytes),
                Some(&keys::OCCURRENCE) => {
                    check.count("ledger rows");
                    check
                        .decode::<LedgerRow>(Family::History, key, bytes)
                        .map(drop)
                }
                Some(&keys::LABEL) => check.label_entry(Family::History, key),
                Some(&keys::DEAD_GROUP) => check.dead_group(key, bytes),
                Some(&keys::EVENTS) => check
                    .decode::<FeedRow>(Family::History, key, bytes)
                    .map(drop),
                Some(&keys::DELETED_TENANT) => check
                    .decode::<DeletedTenant>(Family::History, key, bytes)
                    .map(drop),
                Some(&keys::CHAIN_LINK) => {
                    check.count("audit links");
                    Ok(())
                }
                Some(&keys::AUDIT) => {
                    check.count("audit records");
                    check
                        .decode::<AuditRecord>(Family::History, key, bytes)
                        .map(drop)
                }
                _ => {
                    let what = "the row's key has an unknown type";
                    check.problem(|| row_name(Family::History, key), what);
                    Ok(())
                }
            }
        })
    }
}

fn number(key: &[u8], at: usize) -> u32 {
    let bytes = key.get(at..at + 4).and_then(|bytes| bytes.try_into().ok());
    bytes.map_or(0, u32::from_be_bytes)
}

/// Parses the tenant and execution id from a key in the index of client-chosen ids: `X id 0 tenant`.
fn owner_of_pointer(key: &[u8]) -> Option<(TenantNo, ExecutionId)> {
    let (name, tenant) = key.split_at_checked(key.len().checked_sub(4)?)?;
    let id = name.strip_suffix(&[0])?.get(1..)?;
    let id = ExecutionId::new(std::str::from_utf8(id).ok()?).ok()?;
    Some((TenantNo(u32::from_be_bytes(tenant.try_into().ok()?)), id))
}
