//! Logs the overlaps that release 0.3.0 reported after five minutes, and that now become a problem only after an hour.

use std::collections::BTreeSet;

use punctual_api::Api;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::Millis;
use punctual_model::problem::{Miss, MissCause, REPEATED};
use punctual_model::schedule::ScheduleStatus;
use punctual_state::reader::StoredExecution;
use punctual_state::wants_problems;

const FORMER_DELAY: Millis = Millis::minutes(5);
/// A tolerated overlap is in no index, so it is found through its running job. These limits keep that search cheap.
const RUNNING_MIN: Millis = Millis::secs(10);
const LEASES_MAX: usize = 1_000;

fn is_delayed(status: &ScheduleStatus) -> bool {
    let lasts = |it: &Miss| {
        it.cause == MissCause::Overlap
            && it.count >= u64::from(REPEATED)
            && it.due_at.since(it.since) >= FORMER_DELAY
    };
    let unreported = status.evidence.as_ref().filter(|it| it.miss.is_none());
    status.succeeded == 0 && unreported.is_some_and(|it| it.tolerated.as_ref().is_some_and(lasts))
}

pub(super) fn log(api: &Api, logged: &mut BTreeSet<(TenantNo, ScheduleId)>) -> Result<(), Fault> {
    let now = api.leader.now();
    let running: Vec<_> = {
        let memory = api.replica.memory();
        let long = memory
            .leases
            .ordered(|it| now.since(it.granted_at) >= RUNNING_MIN);
        long.take(LEASES_MAX)
            .map(|it| (it.tenant, it.execution.clone()))
            .collect()
    };
    for (number, id) in running {
        let reader = api.replica.read();
        if logged.len() < super::LOGGED_WAITS_MAX
            && let Some(StoredExecution::Open(job, _)) = reader.execution(number, &id)?
            && let Some(of) = &job.occurrence
            && let Some((row, status)) = reader.schedule(number, &of.schedule)?
            && is_delayed(&status)
            && wants_problems(&reader, &row)
            && let Some(tenant) = reader.tenants.get(&number)
            && logged.insert((number, row.id.clone()))
        {
            tracing::warn!(
                tenant = %tenant.id,
                schedule = %row.id,
                "runs are lost to the overlap policy, but since 0.4.0 the event `problem` waits an hour if the job has never succeeded; to be notified sooner, add not_succeeded_within to the schedule"
            );
        }
    }
    Ok(())
}
