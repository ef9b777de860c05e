//! Defines a case: one job's part of a problem. A problem can gain cases that its first message did not describe.
//!
//! Invariant: channels store the hashes that this file computes. A change makes them report known jobs once more.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::symptom::{Awaited, FailedHost, Lack, SystemSymptom};
use crate::{FoundProblem, Symptom, stored_error, text};
use punctual_base::command_job;
use punctual_base::ids::{Kind, QueueNo};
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
    /// For a one-off job, the hash of its kind. The channel then needs no case for the kind alone.
    kind: Option<u64>,
    /// Whether it is the one-off job that describes its problem.
    is_latest: bool,
}

/// A one-off job that has failed.
#[derive(Clone, Debug)]
pub(crate) struct FailedJob {
    pub(crate) kind: String,
    pub(crate) program: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) error: String,
    pub(crate) ended_at: Timestamp,
}

/// Marks a one-off job by its program or kind, and by the part of its error that can differ within its problem.
fn one_off_mark(name: &str, error: &str, has_mixed_errors: bool, level: u16) -> u64 {
    let variant = match has_mixed_errors {
        // The program is unknown once the dead letter has expired. That must not look like another job.
        _ if name == command_job::KIND => String::new(),
        true => stored_error::pattern(error, level),
        false => stored_error::statuses(error, level),
    };
    job_mark(format!("{name} {variant}").trim_end())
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
        _ => stored_error::pattern(
            it.failed_host.as_ref().map_or(&it.error, |it| &it.error),
            problem.level,
        ),
    };
    Some(fingerprint(&format!("error {error}")))
}

/// The marks of the kinds of one-off jobs that the row `name` counts.
pub(crate) fn marks_of<'a>(name: &str, jobs: &'a FailedJobs) -> impl Iterator<Item = u64> + 'a {
    let has_kinds = !counts_runs(name);
    let kinds = jobs.earlier_kinds.iter().chain([&jobs.job]);
    kinds.map(|it| job_mark(it)).filter(move |_| has_kinds)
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
            kind: None,
            is_latest: false,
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

    /// The only case of a schedule group's problem.
    pub(crate) fn of_group(problem: &FoundProblem, group: &Kind) -> Self {
        Self {
            error: None,
            ..Self::of(problem).named(group.as_str())
        }
    }

    /// The case of the one-off job that describes `problem`.
    pub(crate) fn of_one_off(problem: &FoundProblem, kind: &str, has_mixed_errors: bool) -> Self {
        let name = problem.job.as_deref().unwrap_or(kind);
        let mark = one_off_mark(
            name,
            &problem.description.error,
            has_mixed_errors,
            problem.level,
        );
        Self {
            job: mark,
            error: Some(mark),
            name: name.to_owned(),
            kind: Some(job_mark(kind)),
            ..Self::of(problem)
        }
    }

    /// Describes `job` as if it were the only one in `problem`.
    fn of_failed_job(problem: &FoundProblem, job: FailedJob, has_mixed_errors: bool) -> Self {
        let mut own = problem.clone();
        if let Symptom::FailedJobs { count, .. } = &mut own.description.symptom {
            *count = 1;
        }
        own.job = Some(job.program.unwrap_or_else(|| job.kind.clone()));
        (own.host, own.description.error) = (job.host, job.error);
        own.shown.since = Some(job.ended_at.into());
        Self::of_one_off(&own, &job.kind, has_mixed_errors)
    }

    /// One case for each kind, program and status of the one-off jobs in the row `name`. `recent` are some of those jobs.
    pub(crate) fn of_failed_jobs(
        problem: &FoundProblem,
        (name, jobs): (&str, &FailedJobs),
        mut recent: Vec<FailedJob>,
    ) -> Vec<Self> {
        let is_mixed = has_mixed_errors(jobs);
        let latest = FailedJob {
            kind: jobs.job.clone(),
            program: problem.job.clone(),
            host: problem.host.clone(),
            error: problem.description.error.clone(),
            ended_at: jobs.last_at.unwrap_or(jobs.since),
        };
        let mut first = Self::of_failed_job(problem, latest.clone(), is_mixed);
        first.is_latest = true;
        // Former schedules were reported while they existed.
        if counts_runs(name) {
            first.error = None;
            first.line = text::first_line(problem, "");
            return vec![first];
        }
        let mut marks = BTreeSet::from([first.job]);
        recent.sort_by_key(|it| Reverse(it.ended_at));
        recent.retain(|it| {
            let name = it.program.as_ref().unwrap_or(&it.kind);
            marks.insert(one_off_mark(name, &it.error, is_mixed, problem.level))
        });
        let is_unseen =
            |kind: &&String| **kind != jobs.job && recent.iter().all(|it| it.kind != **kind);
        let earlier = jobs.earlier_kinds.iter().filter(is_unseen).map(|kind| {
            let job = FailedJob {
                kind: kind.clone(),
                program: None,
                host: None,
                error: if is_mixed {
                    String::new()
                } else {
                    latest.error.clone()
                },
                ended_at: latest.ended_at,
            };
            Self::of_failed_job(problem, job, is_mixed).named(kind)
        });
        let mut all = Vec::from_iter(earlier);
        let recent = recent.into_iter();
        all.extend(recent.map(|job| Self::of_failed_job(problem, job, is_mixed)));
        // All programs share the kind of a command, so their count is not that of the latest one.
        if all.is_empty() && jobs.job != command_job::KIND {
            first.line = text::first_line(problem, "");
        }
        all.push(first);
        all
    }

    /// The case of one host in a failed run on every host.
    pub(crate) fn of_host(problem: &FoundProblem, host: FailedHost) -> Self {
        let name = format!("{} on {}", problem.shown.name, host.name);
        let mut own = problem.clone();
        own.description.failed_host = Some(host);
        // The count is that of the whole schedule.
        if let Symptom::Failed { count } = &mut own.description.symptom {
            *count = 1;
        }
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
            Symptom::FailedJobs { .. } => case.is_latest,
            // The first message names no more than one kind, but it counts all the jobs.
            Symptom::RetryingJobs { .. } => true,
            Symptom::System(SystemSymptom::Managed(group)) => group.names.contains(&case.name),
            _ => case.error == error,
        };
        problem.cases.iter().filter(is_described)
    }

    pub(crate) fn marks(&self) -> impl Iterator<Item = u64> + use<> {
        [self.job].into_iter().chain(self.error).chain(self.kind)
    }
}
