//! Defines a case: one job's part of a problem. A problem can gain cases that its first message did not describe.
//!
//! Invariant: channels store the hashes that this file computes. A change makes them report known jobs once more.

use crate::symptom::{Awaited, FailedHost, Lack, SystemSymptom};
use crate::{FoundProblem, Symptom, stored_error, text};
use punctual_base::ids::QueueNo;
use punctual_base::time::Timestamp;
use punctual_model::problem::FailedJobs;
use punctual_state::problems::failed_jobs::{counts_runs, has_mixed_errors};
use punctual_state::problems::fingerprint;

#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// The hash of the job's name.
    pub(crate) job: u64,
    /// The hash of its error. `None` if the problem's cause explains the case, as a pause does.
    pub(crate) error: Option<u64>,
    /// Cases that failed in the same way have the same hash, even in different problems.
    pub(crate) fault: u64,
    pub(crate) name: String,
    /// Describes the case in one line.
    pub(crate) line: String,
    pub(crate) queue: Option<QueueNo>,
    /// When it began; the latest possible time if that is unknown.
    pub(crate) since: Timestamp,
    /// Whether it is pending or muted.
    pub(crate) is_held: bool,
}

fn job_mark(name: &str) -> u64 {
    fingerprint(&format!("job {name}"))
}

/// Tells the errors of a problem's jobs apart. For a job that cannot start, the error is what its workers lack.
fn error_mark(problem: &FoundProblem) -> Option<u64> {
    let it = &problem.description;
    let error = match &it.symptom {
        Symptom::Waiting {
            awaited: Awaited::Worker(_, lack),
            ..
        }
        | Symptom::Expired(Awaited::Worker(_, lack)) => match lack {
            Lack::Worker(_) => "no worker".to_owned(),
            Lack::Kind(kind) => format!("no kind {kind}"),
            Lack::Label(name, value) => format!("no label {name}={value}"),
            Lack::Ended => return None,
        },
        Symptom::LostContact { .. } | Symptom::MissedHost(_) => "no worker".to_owned(),
        _ if it.error.is_empty() => return None,
        _ => stored_error::pattern(it.failed_host.as_ref().map_or(&it.error, |it| &it.error)),
    };
    Some(fingerprint(&format!("error {error}")))
}

/// The mark of the latest error, if the jobs are not grouped by their error.
fn mixed_error_mark(jobs: &FailedJobs) -> Option<u64> {
    let pattern = || format!("{} {}", jobs.job, stored_error::pattern(&jobs.error));
    (has_mixed_errors(jobs) && !jobs.error.is_empty()).then(|| job_mark(&pattern()))
}

/// The marks of the cases that [`Case::of_failed_jobs`] would return, and that can be news in a known problem.
pub(crate) fn marks_of<'a>(name: &str, jobs: &'a FailedJobs) -> impl Iterator<Item = u64> + 'a {
    let has_kinds = !counts_runs(name);
    let kinds = jobs.earlier_kinds.iter().chain([&jobs.job]);
    let marks = kinds.map(|it| job_mark(it)).chain(mixed_error_mark(jobs));
    marks.filter(move |_| has_kinds)
}

impl Case {
    /// The case that describes `problem`.
    pub(crate) fn of(problem: &FoundProblem) -> Self {
        let shown = &problem.shown;
        let name = shown.schedules.first().or(problem.job.as_ref());
        let name = name.cloned().unwrap_or_else(|| text::alert_name(problem));
        let error = error_mark(problem);
        let target = problem.description.target.as_deref().unwrap_or_default();
        Self {
            job: job_mark(&name),
            error,
            fault: fingerprint(&format!("{} {error:?} {target}", shown.cause)),
            name,
            line: text::first_line(problem, ""),
            queue: problem.queue,
            since: shown.since.map_or(Timestamp::MAX, |it| it.0),
            is_held: shown.pending || problem.is_muted,
        }
    }

    /// A case that is news until the channel has heard of `name`, whatever its error is.
    pub(crate) fn named(self, name: &str) -> Self {
        Self {
            job: job_mark(name),
            error: Some(job_mark(name)),
            name: name.to_owned(),
            ..self
        }
    }

    /// One case for each kind of one-off job in the row `name`. Former schedules were reported while they existed.
    pub(crate) fn of_failed_jobs(
        problem: &FoundProblem,
        name: &str,
        jobs: &FailedJobs,
    ) -> Vec<Self> {
        let mut latest = Self::of(problem).named(&jobs.job);
        latest.since = jobs
            .last_at
            .map_or(latest.since, |it| punctual_wire::Instant::from(it).0);
        if counts_runs(name) {
            latest.error = None;
            return vec![latest];
        }
        let error = match has_mixed_errors(jobs) {
            true => "",
            false => &problem.description.error,
        };
        let earlier = jobs.earlier_kinds.iter().filter(|it| **it != jobs.job);
        let mut all = Vec::from_iter(earlier.map(|kind| Self {
            line: text::failed_kind(kind, error),
            ..latest.clone().named(kind)
        }));
        all.extend(mixed_error_mark(jobs).map(|mark| Self {
            job: mark,
            error: Some(mark),
            ..latest.clone()
        }));
        all.push(latest);
        all
    }

    /// The case of one host in a failed run on every host.
    pub(crate) fn of_host(problem: &FoundProblem, host: FailedHost) -> Self {
        let name = format!("{} on {}", problem.shown.name, host.name);
        let mut own = problem.clone();
        own.description.failed_host = Some(host);
        Self {
            job: job_mark(&name),
            name,
            ..Self::of(&own)
        }
    }

    /// Selects the cases that the problem's own message describes.
    pub(crate) fn described_by(problem: &FoundProblem) -> impl Iterator<Item = &Self> {
        let error = error_mark(problem);
        let is_described = move |case: &&Self| match &problem.description.symptom {
            _ if case.error.is_none() || problem.may_name_other_tenants => true,
            Symptom::FailedJobs { job, .. } => case.name == *job,
            // The first message names no more than one kind, but it counts all the jobs.
            Symptom::RetryingJobs { .. } => true,
            Symptom::System(SystemSymptom::Managed(group)) => group.names.contains(&case.name),
            _ => case.error == error,
        };
        problem.cases.iter().filter(is_described)
    }

    pub(crate) fn marks(&self) -> impl Iterator<Item = u64> + use<> {
        [self.job].into_iter().chain(self.error)
    }
}
