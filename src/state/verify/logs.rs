//! Verifies that every chunk of a job's log is readable, and will eventually be deleted.

use std::collections::BTreeSet;

use super::{StateVerifier, row_name};
use crate::logs::read::decompress;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::execution::Execution;
use punctual_model::log::{LogChunk, LogExpiry};
use punctual_store::{Family, keys};

impl StateVerifier<'_> {
    /// Checks all log chunks. It loads all expiry rows into memory first, because they are sorted by time rather than
    /// by execution.
    pub(super) fn logs(&mut self) -> Result<(), Fault> {
        let mut expiring = BTreeSet::new();
        self.each_with(Family::Body, &[keys::LOG_EXPIRY], |check, key, bytes| {
            if let Some(row) = check.decode::<LogExpiry>(Family::Body, key, bytes)? {
                if keys::log_expiry(&row) != key {
                    check.problem(
                        || row_name(Family::Body, key),
                        "the row is stored under a key that does not match its content",
                    );
                }
                expiring.insert((row.tenant, row.execution, row.tokens));
            }
            Ok(())
        })?;
        self.each_with(Family::Body, &[keys::LOG_CHUNK], |check, key, bytes| {
            check.count("log chunks");
            let name = || row_name(Family::Body, key);
            let Some(chunk) = check.decode::<LogChunk>(Family::Body, key, bytes)? else {
                return Ok(());
            };
            let owner = owner_of(key).filter(|(tenant, id, token)| {
                keys::log_chunk(*tenant, id, *token, chunk.end()) == key
            });
            let Some((tenant, id, token)) = owner.filter(|_| decompress(&chunk).is_ok()) else {
                check.problem(name, "a chunk of a job's log cannot be read");
                return Ok(());
            };
            let earlier = (tenant, id.clone(), (0, 0))..=(tenant, id.clone(), (token, u64::MAX));
            let expires = expiring
                .range(earlier)
                .any(|(_, _, tokens)| token <= tokens.1);
            if !expires && !check.is_of_open_execution(tenant, &id, token)? {
                check.problem(
                    name,
                    "a chunk of a job's log has no expiry record, so it would never be deleted",
                );
            }
            Ok(())
        })
    }

    fn is_of_open_execution(
        &mut self,
        tenant: TenantNo,
        id: &ExecutionId,
        token: u64,
    ) -> Result<bool, Fault> {
        let lease = self.memory.lease(tenant, id);
        if lease.is_some_and(|lease| lease.fencing_token == token && lease.log.is_some()) {
            return Ok(true);
        }
        let row: Option<Execution> = self.read(Family::Live, &keys::execution(tenant, id))?;
        let mut attempts = row.iter().flat_map(|row| &row.attempts);
        Ok(attempts.any(|attempt| attempt.fencing_token == token && attempt.log_bytes > 0))
    }
}

/// Parses the tenant, execution id and fencing token from a log chunk's key: `L tenant id 0 token end`.
fn owner_of(key: &[u8]) -> Option<(TenantNo, ExecutionId, u64)> {
    let (tenant, rest) = key.get(1..)?.split_first_chunk()?;
    let (rest, _end) = rest.split_last_chunk::<8>()?;
    let (id, token) = rest.split_last_chunk()?;
    let id = ExecutionId::new(std::str::from_utf8(id.strip_suffix(&[0])?).ok()?).ok()?;
    Some((
        TenantNo(u32::from_be_bytes(*tenant)),
        id,
        u64::from_be_bytes(*token),
    ))
}
