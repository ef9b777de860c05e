//! Counts a queue's ready executions by the worker labels that they require.

use std::ops::ControlFlow;

use super::ListReader;
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::outcome::LineValue;
use punctual_model::execution::Labels;
use punctual_store::{Direction, Family, KeyRange, keys, value};

impl ListReader {
    /// Counts how many of a tenant's first `max` ready executions require exactly `labels`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn count_ready(
        &self,
        queue: QueueNo,
        tenant: TenantNo,
        labels: &Labels,
        max: u64,
    ) -> Result<u64, Fault> {
        let (mut examined, mut count, mut fault) = (0_u64, 0_u64, None);
        let range = KeyRange::prefix(&keys::ready_prefix(queue, tenant));
        self.view.scan(
            Family::Queues,
            &range,
            Direction::Forward,
            &mut |_, bytes| {
                match value::decode::<LineValue>(bytes) {
                    Ok(job) => count += u64::from(job.requires == *labels),
                    Err(why) => fault = Some(why),
                }
                examined += 1;
                match examined < max {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            },
        )?;
        fault.map_or(Ok(count), Err)
    }
}
