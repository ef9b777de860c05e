//! Finds the failed jobs that have no schedule.

use super::{Finder, FoundProblem, concern};
use punctual_api::problems::{Finding, Wait};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_model::problem::{EvidenceChange, FailedJobs, ProblemCause};
use punctual_state::grant_conditions::GrantSubject;
use punctual_state::problems::failed_jobs::{name_of_expired, target_in};
use punctual_state::problems::{ProblemRow, error_line};
use punctual_state::reader::lists::ListReader;
use punctual_validate::convert::filters::group_name;
use punctual_wire::ConcernObject as About;

/// Maximum number of tenants, and of each tenant's groups, checked for dead letters from below feature level 4.
const UNTRACKED_MAX: usize = 50;
/// Nothing records whether such dead letters were dealt with, so they are reported for this long.
const UNTRACKED_FOR: Millis = Millis::days(1);

/// The subject of the problem of the failed jobs that are counted under `name`.
pub(super) fn failed_subject(tenant: TenantNo, name: &str) -> String {
    format!("{} failed {name}", tenant.0)
}

/// Names the target of those jobs after their error, if they are HTTP jobs.
pub(super) fn target_note(name: &str) -> String {
    target_in(name)
        .map(|host| format!(" (target {host})"))
        .unwrap_or_default()
}

impl Finder<'_> {
    pub(super) fn failed_jobs(&mut self, tenant: TenantNo) -> Result<(), Fault> {
        for name in self.indexed(tenant, ProblemRow::FailedJobs)? {
            let row: Option<FailedJobs> =
                self.api
                    .replica
                    .read()
                    .problem_row(tenant, ProblemRow::FailedJobs, &name)?;
            let problem = match row {
                Some(row) if name == name_of_expired(row.queue) => {
                    self.expired_jobs(tenant, row)?
                }
                Some(row) => self.describe_tracked(tenant, &name, &row)?,
                None => None,
            };
            if let Some(mut problem) = problem {
                problem.failed_jobs = Some(name);
                self.add(problem);
            }
        }
        Ok(())
    }

    /// Such a problem stays open after retention has removed its dead letters, which then cannot be replayed.
    fn describe_tracked(
        &self,
        tenant: TenantNo,
        name: &str,
        jobs: &FailedJobs,
    ) -> Result<Option<FoundProblem>, Fault> {
        let mut problem = self.describe(tenant, name, jobs);
        if let Some(problem) = &mut problem
            && let (Some(_), Some(latest)) = (jobs.error_group, &jobs.execution)
            && self.api.replica.read().execution(tenant, latest)?.is_none()
        {
            problem.shown.next_step +=
                "; if they have expired, submit the work again and acknowledge this problem";
        }
        Ok(problem)
    }

    /// Describes the one-off jobs that expired without a worker, unless their queue has one again.
    fn expired_jobs(
        &mut self,
        tenant: TenantNo,
        jobs: FailedJobs,
    ) -> Result<Option<FoundProblem>, Fault> {
        let reader = &self.api.replica.read();
        let queue = jobs.queue;
        let diagnosis = self.diagnosis(reader);
        let latest = jobs
            .execution
            .as_ref()
            .map(|id| reader.execution(tenant, id));
        let is_over = match (reader.queues.get(&queue), latest.transpose()?.flatten()) {
            (None, _) => true,
            (_, Some(job)) => diagnosis.has_worker(job.execution()),
            (Some(row), None) => self.workers.serving(tenant, &row.id).any(|it| {
                it.filter
                    .kinds
                    .as_ref()
                    .is_none_or(|all| all.iter().any(|kind| kind.as_str() == jobs.job))
            }),
        };
        if is_over {
            self.outdated
                .push(EvidenceChange::WorkerReturned { tenant, queue });
            return Ok(None);
        }
        let obstacle = diagnosis.obstacle(tenant, queue, GrantSubject::default(), Wait::NoWorker);
        let what = format!("expired while waiting for {}", obstacle.awaited);
        let mut found = Finding::new(obstacle.cause, jobs.since, what, obstacle.fix);
        found.shared = Some(obstacle.shared);
        found.execution = jobs.execution;
        let mut problem = self.problem(reader, tenant, queue, None, found);
        problem.shown.count = jobs.count;
        Ok(self.sees(reader, tenant, queue).then_some(problem))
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
    fn describe(&self, tenant: TenantNo, name: &str, jobs: &FailedJobs) -> Option<FoundProblem> {
        let memory = self.api.replica.memory();
        if !self.sees(&memory, tenant, jobs.queue) {
            return None;
        }
        let (object, cause, what, noun) = match jobs.error_group {
            Some(_) => (
                About::DeadLetters,
                ProblemCause::Failed,
                "failed",
                "dead letter",
            ),
            None => (
                About::Schedule,
                ProblemCause::Removed,
                "completed without a successful last run",
                "removed schedule",
            ),
        };
        let error = (self.sees_payloads(&memory, tenant, jobs.queue) && !jobs.error.is_empty())
            .then(|| format!(": {}{}", jobs.error, target_note(name)));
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
        let mut problem = FoundProblem::new(tenant, &failed_subject(tenant, name), about);
        problem.title = Some(target_in(name).unwrap_or(&jobs.job).to_owned());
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
