//! Reads the latest dead letters of one-off jobs from the history. One [`FailedJobs`] row can count jobs with different
//! programs and status codes, but it has the details of only the latest job. Without this module, the other programs
//! and status codes would go unreported.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::Finder;
use crate::case::FailedJob;
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::FinalExecution;
use punctual_model::problem::FailedJobs;
use punctual_state::http_target::http_target;
use punctual_state::problems::error_line;
use punctual_state::problems::failed_jobs::{counts_runs, target_in};
use punctual_state::reader::StoredExecution;
use punctual_state::reader::lists::{ExecutionSearch, ListReader, PageLimits};
use punctual_validate::convert::command_job::summary;

/// How far back in time dead letters are read. This is much longer than the interval between a channel's messages about
/// new failures, so that no dead letter is missed.
const RECENT: Millis = Millis::hours(1);
/// Maximum number of a tenant's queues that are searched for recent dead letters.
const QUEUES_MAX: usize = 10;
/// Maximum number of dead letters that are read in the search of one queue.
const READ_MAX: usize = 1_000;

/// Whether the history may hold recent failures that the row `jobs` counts but does not describe. The row has the
/// details of only its latest failure. `name` is the row's key.
pub(crate) fn has_recent_failures(name: &str, jobs: &FailedJobs, now: Timestamp) -> bool {
    jobs.count > 1
        && jobs.error_group.is_some()
        && !counts_runs(name)
        && jobs.last_at.is_some_and(|at| now.since(at) <= RECENT)
}

/// Recently failed one-off jobs, by queue, error group and (for HTTP jobs) the host that they call.
#[derive(Default)]
pub(super) struct RecentFailures(BTreeMap<(QueueNo, Option<u64>, Option<String>), Vec<FailedJob>>);

impl RecentFailures {
    /// Removes and returns the recent failures that are counted in `jobs`. `name` is the storage key of `jobs`.
    pub(super) fn take(&mut self, name: &str, jobs: &FailedJobs) -> Vec<FailedJob> {
        let target = target_in(name).map(str::to_owned);
        let key = (jobs.queue, jobs.error_group, target);
        let own = (!counts_runs(name)).then(|| self.0.remove(&key));
        let mut all = own.flatten().unwrap_or_default();
        // Jobs that ended before `since` have already been acknowledged.
        all.retain(|it| it.ended_at >= jobs.since);
        all
    }

    fn add(&mut self, done: &FinalExecution, queue_name: &str) {
        let job = &done.execution;
        let command = summary(&job.template, &job.template.payload, queue_name);
        let target = http_target(&job.template, &job.template.payload);
        let own = self.0.entry((job.queue, done.error_group, target));
        own.or_default().push(FailedJob {
            kind: job.template.kind.to_string(),
            host: command.as_ref().and_then(|it| it.host.clone()),
            program: command.map(|it| it.program),
            error: error_line(job, &done.result),
            ended_at: done.finished_at,
        });
    }
}

impl Finder<'_> {
    pub(super) fn recent_failures(
        &self,
        tenant: TenantNo,
        rows: &[(String, FailedJobs)],
    ) -> Result<RecentFailures, Fault> {
        let mut found = RecentFailures::default();
        if !self.needs_cases(tenant) {
            return Ok(found);
        }
        let rows = rows.iter();
        let mut rows =
            Vec::from_iter(rows.filter(|it| has_recent_failures(&it.0, &it.1, self.now)));
        rows.sort_by_key(|it| Reverse(it.1.last_at));
        let mut queues = BTreeSet::new();
        rows.retain(|it| queues.insert(it.1.queue));
        let from = self.now.minus(RECENT);
        for (_, row) in rows.into_iter().take(QUEUES_MAX) {
            let name = self.replica.memory().queue_name(row.queue).cloned();
            let name = name.as_ref().map_or("", |it| it.as_str());
            // The search's `group` field does not filter the results by error. It only skips the parts of the history
            // that hold no dead letters of that error group.
            let search = ExecutionSearch {
                group: row.error_group,
                finished_from: Some(from),
                ..ExecutionSearch::default()
            };
            let size = PageLimits {
                examined: READ_MAX,
                ..PageLimits::of(1)
            };
            let visit = |it: &StoredExecution| {
                if let StoredExecution::Final(done) = it
                    && done.execution.queue == row.queue
                    && done.finished_at >= from
                    && done.error_group.is_some()
                    && done.replayed_as.is_none()
                    && done.execution.occurrence.is_none()
                    && done.execution.host().is_none()
                {
                    found.add(done, name);
                }
                false
            };
            ListReader::of(self.replica).search_final(tenant, &search, None, size, visit)?;
        }
        Ok(found)
    }
}
