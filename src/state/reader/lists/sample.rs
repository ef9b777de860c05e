//! Names of schedules without their rows, for whoever reads only a sample of them.

use std::ops::ControlFlow;

use super::{Listing, named_prefix};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_store::{Direction, Family, KeyRange, keys};

impl Listing {
    /// Shows `visit` the first `most` names of a tenant's schedules.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
    pub fn schedule_names(
        &self,
        tenant: TenantNo,
        mut most: u64,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), Fault> {
        // Status rows hold no payloads.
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
