//! Lists each failed host separately, for a schedule that runs on every host. Channels can then be told that a second
//! host has begun to fail while the alert about the first is still open.

use crate::FoundProblem;
use crate::case::Case;
use crate::diagnosis::Finding;
use crate::symptom::FailedHost;
use punctual_base::fault::Fault;
use punctual_model::execution::ExecutionState;
use punctual_state::problems::error_line;
use punctual_state::reader::StateReader;

/// If `found` is about a failed run that was sent to every host, returns one `Case` for each host that failed.
/// Otherwise returns an empty list.
pub(super) fn host_cases(
    reader: &StateReader<'_>,
    problem: &FoundProblem,
    found: &Finding,
) -> Result<Vec<Case>, Fault> {
    let run = found.execution.as_ref();
    let Some(run) = run.filter(|_| problem.description.failed_host.is_some()) else {
        return Ok(Vec::new());
    };
    let mut cases = Vec::new();
    for id in reader.host_jobs(problem.tenant, run, Some(ExecutionState::DeadLettered))? {
        if let Some(job) = reader.execution(problem.tenant, &id)?
            && let Some(name) = job.execution().host()
        {
            let host = FailedHost {
                name: name.to_owned(),
                error: error_line(job.execution(), &[]),
                job: id,
                others: 0,
            };
            cases.push(Case::of_host(problem, host));
        }
    }
    Ok(cases)
}
