//! Lists a tenant's dead letter counts, grouped by error and summed over the whole retained history.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::ListReader;
use crate::dead_letter_groups::{OVERFLOW_GROUP, join};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::limits;
use punctual_model::history::DeadGroup;
use punctual_store::{Direction, Family, KeyRange, keys, value};

impl ListReader {
    /// Returns a tenant's dead letter groups, largest first, and whether the list is complete.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn dead_groups(&self, tenant: TenantNo) -> Result<(Vec<(u64, DeadGroup)>, bool), Fault> {
        let mut rows: Vec<(u64, DeadGroup)> = Vec::new();
        let (mut fault, mut is_whole) = (None, true);
        for bucket in self.buckets(|class, bucket| keys::dead_groups(class, bucket, tenant)) {
            let prefix = bucket.prefix;
            let range = KeyRange::prefix(&prefix);
            self.view.scan(
                Family::History,
                &range,
                Direction::Forward,
                &mut |key, bytes| {
                    if rows.len() >= limits::DEAD_LETTER_GROUP_ROWS.longest() {
                        is_whole = false;
                        return ControlFlow::Break(());
                    }
                    let group = key.get(prefix.len()..).and_then(|end| end.try_into().ok());
                    match value::decode(bytes) {
                        Ok(row) => {
                            rows.push((group.map_or(OVERFLOW_GROUP, u64::from_be_bytes), row))
                        }
                        Err(why) => {
                            fault = Some(why);
                            return ControlFlow::Break(());
                        }
                    }
                    ControlFlow::Continue(())
                },
            )?;
        }
        if let Some(fault) = fault {
            return Err(fault);
        }
        rows.retain(|(_, row)| row.count > 0);
        rows.sort_by_key(|(_, row)| row.last_at);
        let mut groups: BTreeMap<u64, DeadGroup> = BTreeMap::new();
        for (group, row) in rows {
            join(groups.entry(group).or_default(), row);
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, row)| std::cmp::Reverse((row.count, row.last_at)));
        Ok((groups, is_whole))
    }
}
