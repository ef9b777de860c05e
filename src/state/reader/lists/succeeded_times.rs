//! Finds the scheduled times that a backfill with `skip_succeeded` leaves out.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use super::{ListReader, NAMED_CHUNK};
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::execution::ExecutionState;
use punctual_model::history::LedgerRow;
use punctual_model::schedule::ScheduleStatus;
use punctual_store::{Direction, Family, KeyRange, keys, value};

impl ListReader {
    /// Returns the scheduled times in `times` that have a successful or still open execution.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn succeeded_or_open(
        &self,
        tenant: TenantNo,
        schedule: &ScheduleId,
        times: &Range<Timestamp>,
    ) -> Result<BTreeSet<Timestamp>, Fault> {
        let (mut found, mut fault) = (BTreeSet::new(), None);
        for one in self.buckets(|_, _| Vec::new()) {
            let (class, bucket) = one.place;
            let key = |at| keys::occurrence(class, bucket, tenant, schedule, at, 0);
            let range = KeyRange::new(key(times.start), key(times.end));
            self.view.scan(
                Family::History,
                &range,
                Direction::Forward,
                &mut |_, bytes| {
                    match value::decode(bytes) {
                        Ok(LedgerRow::Ran {
                            nominal_at,
                            state: ExecutionState::Succeeded,
                            ..
                        }) => drop(found.insert(nominal_at)),
                        Ok(_) => {}
                        Err(why) => fault = Some(why),
                    }
                    ControlFlow::Continue(())
                },
            )?;
        }
        let status: Option<ScheduleStatus> =
            self.row(Family::Live, &keys::status(tenant, schedule))?;
        for ids in status
            .map(|status| status.open)
            .unwrap_or_default()
            .chunks(NAMED_CHUNK)
        {
            for (_, open) in self.stored_by_id(tenant, ids)? {
                let at = open
                    .execution()
                    .occurrence
                    .as_ref()
                    .and_then(|it| it.nominal_at);
                found.extend(at.filter(|at| times.contains(at)));
            }
        }
        fault.map_or(Ok(found), Err)
    }
}
