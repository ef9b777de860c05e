//! Finds the failed jobs that have no schedule.

use super::{Finder, Problem, concern};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_model::problem::FailedJobs;
use punctual_state::problems::{ProblemRow, error_line};
use punctual_state::reader::lists::ListReader;
use punctual_validate::convert::filters::group_name;
use punctual_wire::ConcernObject as About;

/// Maximum number of tenants, and of each tenant's groups, checked for dead letters from below feature level 4.
const UNTRACKED_MAX: usize = 50;
/// Nothing records whether such dead letters were dealt with, so they are reported for this long.
const UNTRACKED_FOR: Millis = Millis::days(1);

impl Finder<'_> {
    pub(super) fn failed_jobs(&mut self, tenant: TenantNo) -> Result<(), Fault> {
        for name in self.indexed(tenant, ProblemRow::FailedJobs)? {
            let row = self
                .api
                .replica
                .read()
                .problem_row(tenant, ProblemRow::FailedJobs, &name)?;
            if let Some(mut problem) = row.and_then(|row| self.describe(tenant, &name, &row)) {
                problem.failed_jobs = Some(name);
                self.add(problem);
            }
        }
        Ok(())
    }

    /// Finds the dead letters from before the cluster reached feature level 4.
    pub(super) fn untracked_dead_letters(&mut self) -> Result<(), Fault> {
        let listing = ListReader::of(&self.api.replica);
        for tenant in Vec::from_iter(self.tenants.keys().copied().take(UNTRACKED_MAX)) {
            let mut groups = listing.dead_groups(tenant)?.0;
            groups.retain(|(_, row)| !row.is_tracked);
            groups.sort_by_key(|(_, row)| row.last_at);
            for (group, row) in groups.into_iter().rev().take(UNTRACKED_MAX) {
                let last = row
                    .last
                    .as_ref()
                    .map(|id| self.api.replica.read().execution(tenant, id));
                let last = last.transpose()?.flatten();
                let last = last.as_ref().map(|found| found.execution());
                if let Some(of) = last.and_then(|job| job.occurrence.as_ref()) {
                    self.suspects.insert((tenant, of.schedule.clone()));
                    continue;
                }
                let jobs = FailedJobs {
                    queue: row.queue,
                    error_group: Some(group),
                    count: row.count,
                    since: row.first_at,
                    job: row
                        .kind
                        .map_or_else(|| "A job".to_owned(), |kind| kind.to_string()),
                    execution: row.last,
                    error: last.map_or(row.message, |job| error_line(job, &[])),
                };
                if self.now.since(row.last_at) <= UNTRACKED_FOR
                    && let Some(problem) = self.describe(tenant, &group_name(group), &jobs)
                {
                    self.add(problem);
                }
            }
        }
        Ok(())
    }

    /// Returns `None` if the caller may not see the jobs.
    fn describe(&self, tenant: TenantNo, name: &str, jobs: &FailedJobs) -> Option<Problem> {
        let memory = self.api.replica.memory();
        if !self.sees(&memory, tenant, jobs.queue) {
            return None;
        }
        let (object, cause, what, noun) = match jobs.error_group {
            Some(_) => (About::DeadLetters, "failed", "failed", "dead letter"),
            None => (
                About::Schedule,
                "removed",
                "completed without a successful last run",
                "removed schedule",
            ),
        };
        let error = (self.sees_payloads(&memory, tenant, jobs.queue) && !jobs.error.is_empty())
            .then(|| format!(": {}", jobs.error));
        let count = match jobs.count {
            1 => format!("1 {noun}"),
            count => format!("latest of {count} {noun}s"),
        };
        let queue = memory
            .queue_name(jobs.queue)
            .map(|queue| format!(" in {queue}"));
        let detail = format!(
            "{} {what}{} ({count}{})",
            jobs.job,
            error.unwrap_or_default(),
            queue.unwrap_or_default()
        );
        let mut about = concern(
            object,
            &jobs.error_group.map(group_name).unwrap_or_default(),
            cause,
            detail,
        );
        (about.tenant, about.count) = (
            self.tenants.get(&tenant).map(ToString::to_string),
            jobs.count,
        );
        let mut problem = Problem::new(tenant, &format!("{} failed {name}", tenant.0), about);
        let shown = &mut problem.shown;
        shown.next_step = match jobs.error_group {
            Some(_) => format!("{}, then replay or discard the jobs", shown.next_step),
            None => "submit the work again if it is still needed, then acknowledge this problem"
                .to_owned(),
        };
        (shown.since, shown.execution_id) = (
            Some(jobs.since.into()),
            jobs.execution.as_ref().map(ToString::to_string),
        );
        Some(problem)
    }
}
