//! Lists schedule names without reading the definitions, for callers that only need a sample of the schedules.

use std::ops::ControlFlow;

use super::{ListReader, named_prefix};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_store::{Direction, Family, KeyRange, keys};

impl ListReader {
    /// Calls `visit` with the names of a tenant's first `most` schedules.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn schedule_names(
        &self,
        tenant: TenantNo,
        mut most: u64,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), Fault> {
        // Scan the status rows, which are small because they have no payloads.
        let prefix = named_prefix(keys::STATUS, tenant);
        let mut take = |key: &[u8], _: &[u8]| {
            if most == 0 {
                return ControlFlow::Break(());
            }
            most -= 1;
            visit(key.get(prefix.len()..).unwrap_or_default());
            ControlFlow::Continue(())
        };
        self.view.scan(
            Family::Live,
            &KeyRange::prefix(&prefix),
            Direction::Forward,
            &mut take,
        )
    }
}
