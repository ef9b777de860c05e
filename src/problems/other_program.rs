//! Names what ran, if a run was triggered with another command than its schedule's.

use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_state::reader::StateReader;
use punctual_validate::convert::command_job::summary;
use punctual_wire::CommandSummary;

/// Returns `None` for an ordinary run, and for one that cannot be read.
#[must_use]
pub fn other_program(
    reader: &StateReader<'_>,
    tenant: TenantNo,
    run: &str,
) -> Option<CommandSummary> {
    let found = reader
        .execution(tenant, &ExecutionId::new(run).ok()?)
        .ok()??;
    let run = found.execution();
    if !reader.has_other_command(run).ok()? {
        return None;
    }
    summary(
        &run.template,
        &reader.payload(run).ok()?,
        reader.queue_name(run.queue)?.as_str(),
    )
}
