//! Renders the first line of an alert, which is all that a phone's lock screen shows: the job, its host and its error.

use super::jobs::predicate;
use super::{alert_detail, label_advice};
use crate::log_excerpt::cause_in;
use crate::stored_error::{essence, is_exit};
use crate::symptom::{Awaited, Lack, SystemSymptom, Workers};
use crate::{FoundProblem, Symptom};
use punctual_base::time::duration::rough;
use punctual_wire::ConcernObject;

const NAMED_MAX: usize = 3;

/// Returns a line such as `backup on db1 failed: no space left on device`. `log` is the end of the job's log.
#[must_use]
pub fn first_line(problem: &FoundProblem, log: &str) -> String {
    let it = &problem.description;
    let what = match &it.symptom {
        Symptom::System(SystemSymptom::Managed(group))
            if group.object != ConcernObject::Provider =>
        {
            return format!(
                "{} ({})",
                alert_detail(problem),
                group.condition.replace('_', " ")
            );
        }
        Symptom::System(_) => return alert_detail(problem),
        Symptom::Waiting {
            awaited: Awaited::Worker(workers, lack),
            lacks_memory: false,
            ..
        } => format!("cannot start: {}", missing(workers, lack)),
        Symptom::Expired(Awaited::Worker(workers, lack)) => {
            format!("did not run: {}", missing(workers, lack))
        }
        Symptom::Waiting {
            awaited: Awaited::Resume(scope),
            ..
        } => format!("cannot start: {scope} is paused"),
        Symptom::Waiting {
            awaited: Awaited::Slot(_) | Awaited::Turn(_),
            ..
        } => format!("fell behind, and {}", predicate(&it.symptom)),
        Symptom::LostContact { workers, age } if workers.host.is_some() => {
            format!(
                "has not finished: {workers} stopped responding {} ago",
                rough(*age)
            )
        }
        Symptom::Unreachable => "failed".to_owned(),
        Symptom::HungJobs { symptom, .. } => format!("may be stuck: a job {}", predicate(symptom)),
        Symptom::PostponedJobs { age, .. } => {
            format!("may be stuck, given back unfinished for {}", rough(*age))
        }
        Symptom::Hung(_) => format!("may be stuck: it {}", predicate(&it.symptom)),
        Symptom::RetryingJobs { .. } => "failed repeatedly and will be retried".to_owned(),
        Symptom::FailedJobs {
            count: count @ 2..,
            is_removed: false,
            ..
        } => format!("failed {count} times"),
        other => predicate(other),
    };
    let place = match (&it.failed_host, &problem.host, &it.target) {
        (Some(host), ..) if host.others > 0 => {
            format!(" on {} and {} more", host.name, host.others)
        }
        (Some(host), ..) => format!(" on {}", host.name),
        (_, Some(host), _) => format!(" on {host}"),
        (.., Some(target)) => format!(" ({target})"),
        _ => String::new(),
    };
    let who = who(problem);
    let stored = it
        .failed_host
        .as_ref()
        .map_or(&it.error, |host| &host.error);
    let error = essence(stored);
    match cause_in(log, error).filter(|_| is_exit(stored)) {
        Some(cause) => format!("{who}{place} {what}: {cause} ... {error}"),
        None if error.is_empty() => format!("{who}{place} {what}"),
        None => format!("{who}{place} {what}: {error}"),
    }
}

fn who(problem: &FoundProblem) -> String {
    let shown = &problem.shown;
    if let Some(group) = &problem.group {
        return super::groups::who(group, shown.count, false);
    }
    if let Symptom::FailedJobs { job, .. } = &problem.description.symptom {
        return problem.job.as_ref().unwrap_or(job).clone();
    }
    let names =
        Vec::from_iter(shown.schedules.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
    match (shown.schedules.len(), &problem.job, shown.count) {
        // The other schedules only run after this one.
        _ if problem.counted.is_none() => shown.name.clone(),
        (0, Some(job), 1) => job.clone(),
        (0, Some(job), count) => format!("{count} {job} jobs"),
        (0, None, count) => format!("{count} jobs"),
        _ if shown.schedules.len() > NAMED_MAX => format!("{names} and others"),
        _ => names,
    }
}

fn missing(workers: &Workers, lack: &Lack) -> String {
    match (lack, &workers.host) {
        (Lack::Worker(_), Some(_)) => format!("{workers} is not connected"),
        (Lack::Worker(_), None) => format!("{workers} has no worker"),
        (Lack::Ended, _) => format!("{workers} had no worker at the time"),
        (Lack::Kind(kind), _) => format!("no worker of {workers} handles the kind {kind}"),
        (Lack::Label(name, value), _) => label_advice(name, value),
    }
}
