//! Reads the runs that the pages of schedules show: the latest ones with their durations and errors, and whether one is
//! running.

use futures::future::join_all;
use punctual_wire::v1::{Execution, OccurrenceRecord};
use punctual_wire::{ExecutionState, Instant, Json, Page};

use super::of_tenant;
use crate::formatting::encoded;
use crate::job_report::ErrorLine;
use crate::run_chart::duration_ms;
use crate::visitor::{PageError, RequestContext};

/// Number of recent runs on a schedule's page.
const HISTORY: &str = "10";

/// A run, or consecutive skipped runs. The details are empty if the execution is no longer stored.
#[derive(Default)]
pub(super) struct RecentRun {
    pub(super) record: OccurrenceRecord,
    pub(super) duration_ms: Option<u64>,
    /// When the attempt that is running now started.
    pub(super) running_since: Option<Instant>,
    pub(super) attempts: u32,
    /// The latest error, unless a later attempt succeeded.
    pub(super) error: Option<ErrorLine>,
}

impl RecentRun {
    async fn of(visitor: &RequestContext, tenant: &str, record: OccurrenceRecord) -> Self {
        let mut run = Self {
            record,
            ..Self::default()
        };
        let Some(id) = &run.record.execution_id else {
            return run;
        };
        let path = of_tenant(tenant, &format!("executions/{}", encoded(id)));
        let found: Option<Execution> = visitor.look_up(&path, &[("view", "basic")]).await;
        let Some(execution) = found else {
            return run;
        };
        run.attempts = execution.attempts_started;
        match execution.state {
            ExecutionState::Leased => {
                run.running_since = execution.attempts.last().and_then(|it| it.leased_at);
            }
            _ => run.duration_ms = duration_ms(&execution),
        }
        if execution.state != ExecutionState::Succeeded {
            let mut errors = execution.attempts.iter().rev();
            run.error = errors.find_map(|it| ErrorLine::of(&it.error));
        }
        run
    }
}

/// The latest runs of the schedule at the API path `schedule`, newest first.
pub(super) async fn read(
    visitor: &RequestContext,
    tenant: &str,
    schedule: &str,
) -> Result<Vec<RecentRun>, PageError> {
    let page: Page<OccurrenceRecord> = visitor
        .get(
            &format!("{schedule}/occurrences"),
            &[("page_size", HISTORY)],
        )
        .await?;
    let records = page.items.into_iter();
    Ok(join_all(records.map(|it| RecentRun::of(visitor, tenant, it))).await)
}

/// Whether a worker is running a job of the schedule. The list of schedules has only the number of unfinished runs.
pub(super) async fn is_running(visitor: &RequestContext, tenant: &str, schedule: &str) -> bool {
    let query = [
        ("schedule", schedule),
        ("state", "leased"),
        ("page_size", "1"),
    ];
    let path = of_tenant(tenant, "executions");
    let found: Option<Page<Json>> = visitor.look_up(&path, &query).await;
    found.is_some_and(|page| !page.items.is_empty())
}
