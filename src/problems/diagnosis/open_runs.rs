//! Decides whether an unfinished execution is running or waiting as usual.

use super::{Diagnosis, Finding, LeftOut, SharedCause, latest_time};
use crate::symptom::Delay;
use crate::workers::silent_since;
use crate::{NextStep, Subject, Symptom};
use punctual_base::fault::Fault;
use punctual_base::ids::ExecutionId;
use punctual_base::time::Millis;
use punctual_model::execution::{Execution, ExecutionState, UNLISTED_LABEL};
use punctual_model::lease::Lease;
use punctual_model::problem::{ProblemCause, REPEATED};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::overlap;
use punctual_state::problems::given_back::{GIVEN_BACK_MAX, given_back_since};
use punctual_state::problems::hangs::{hung_after, longest_attempt};
use punctual_state::problems::{error_line, has_recommended_rules};
use punctual_state::reader::StoredExecution;

/// A run that was retried or postponed should have succeeded after this long.
const DELAY_MAX: Millis = Millis::hours(1);
/// How many of a schedule's oldest runs, and of each run's hosts, are examined.
const EXAMINED_MAX: usize = 20;

/// Whether a later run has succeeded. A triggered run has no scheduled time, so its end stands in.
fn is_overtaken(run: &Execution, status: &ScheduleStatus) -> bool {
    let own = run.occurrence.as_ref().and_then(|of| of.nominal_at);
    let own = own.unwrap_or(run.created_at.shifted(-status.offset));
    let mut successes = status
        .recent
        .iter()
        .filter(|it| it.state == ExecutionState::Succeeded);
    successes.any(|it| {
        it.nominal_at
            .unwrap_or(it.finished_at.shifted(-status.offset))
            > own
    })
}

impl Diagnosis<'_> {
    /// Examines a schedule's open runs. A problem of the job itself comes before a wait.
    pub(crate) fn open_runs(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Option<Finding>, Fault> {
        let mut ids: Vec<_> = overlap::running(status)
            .take(EXAMINED_MAX)
            .cloned()
            .collect();
        ids.reverse();
        let mut found = Vec::new();
        while let Some(id) = ids.pop() {
            let Some(StoredExecution::Open(run, lease)) = self.reader.execution(row.tenant, &id)?
            else {
                continue;
            };
            if run.is_host_run() && run.started_at.is_some() {
                ids.extend(
                    self.reader
                        .host_jobs(run.tenant, &run.id, None)?
                        .into_iter()
                        .take(EXAMINED_MAX),
                );
                continue;
            }
            found.extend(self.open_run(row, status, &run, lease.as_deref())?);
        }
        Ok(found
            .into_iter()
            .min_by_key(|it| (it.is_overtaken, it.shared.is_some())))
    }

    fn open_run(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        run: &Execution,
        lease: Option<&Lease>,
    ) -> Result<Option<Finding>, Fault> {
        let own = match self.attempts(run, lease, Some(status)).next() {
            Some(lost) if lost.cause == ProblemCause::NoWorker => match self.delayed(run) {
                None => return Ok(Some(lost)),
                delayed => delayed,
            },
            None if lease.is_none() => self.waiting(run, Some(status))?,
            own => own,
        };
        let Some(mut own) = own.or_else(|| self.delayed(run)) else {
            return Ok(None);
        };
        own.is_overtaken = is_overtaken(run, status);
        own.missed_at = latest_time(status).filter(|_| !own.is_overtaken);
        if !own.is_waiting {
            own.description.command = self.command_of(row);
        }
        // Do not report that a run uses an outdated schedule definition while a pause or a limit blocks the run, or
        // while its worker is not responding. The user must fix that first.
        let is_stopped = match own.is_waiting {
            true => own.cause != ProblemCause::NoWorker,
            false => own.cause == ProblemCause::NoWorker,
        };
        let can_rerun = self.can_rerun(row.tenant);
        own.is_outdated = !is_stopped && run.cancel.is_none() && self.is_outdated_run(row, run)?;
        if own.is_outdated {
            own.next_step = match self.outdated_run(row, status, run, &own)?.verdict {
                Err(LeftOut::Running) => NextStep::WaitForRun(row.id.clone(), run.id.clone()),
                Err(why) => NextStep::LeaveRun(why),
                Ok(_) if can_rerun => {
                    NextStep::ReplaceOutdated(Box::new(NextStep::Rerun { resumes: false }))
                }
                Ok(_) => NextStep::ReplaceOutdated(Box::new(NextStep::RepeatByHand)),
            };
        } else if own.cause == ProblemCause::Retrying && own.is_overtaken && lease.is_none() {
            own.next_step = NextStep::RetryOvertaken(run.id.clone());
        } else if own.cause == ProblemCause::Retrying {
            own.next_step = match can_rerun {
                true => NextStep::FixRetrying,
                false => NextStep::FixJob.then(NextStep::WaitForRetries),
            };
        }
        Ok(Some(own))
    }

    /// Checks the attempts of any open job, and returns the most important finding first. `status` is that of the job's
    /// schedule.
    pub(crate) fn attempts(
        &self,
        run: &Execution,
        lease: Option<&Lease>,
        status: Option<&ScheduleStatus>,
    ) -> impl Iterator<Item = Finding> + use<> {
        let limit = hung_after(self.reader, run, status);
        let lost = lease.and_then(|it| {
            self.lost_contact(run, it)
                .filter(|lost| lost.since.since(it.granted_at) < limit)
        });
        let hung = lease
            .filter(|_| lost.is_none())
            .and_then(|it| self.hung(run, it, limit));
        let earlier = hung_before(run, limit).filter(|_| hung.is_none());
        // A silent worker comes last. If it replaced the job's own problem, the job would seem to have recovered.
        [hung, retrying(run), earlier, lost].into_iter().flatten()
    }

    /// Reports a running job whose worker is missing, long before its lease expires.
    fn lost_contact(&self, run: &Execution, lease: &Lease) -> Option<Finding> {
        let since = silent_since(self.reader, lease, self.now)?;
        let workers = self.workers_of(run.tenant, run.queue, Some(&run.template.kind));
        let subject = Subject::Workers(workers.queue.clone());
        let what = Symptom::LostContact {
            workers,
            age: self.now.since(since),
        };
        Some(Finding {
            execution: Some(run.id.clone()),
            shared: Some(SharedCause::Queue(run.queue, subject)),
            missed_at: Some(since),
            ..Finding::new(
                ProblemCause::NoWorker,
                since,
                what,
                NextStep::CheckLostWorker(lease.worker.clone()),
            )
        })
    }

    fn hung(&self, run: &Execution, lease: &Lease, limit: Millis) -> Option<Finding> {
        let age = self.now.since(lease.granted_at);
        let step = match run.occurrence {
            Some(_) => NextStep::CancelIfStuck,
            None => |id| NextStep::CancelIfStuck(id).then(NextStep::SubmitAgain),
        };
        (age >= limit).then(|| about(run, ProblemCause::Hung, Symptom::Hung(age), step))
    }

    /// Reports the one-off `job` if workers have kept returning it to the queue unfinished for too long. Only tenants
    /// that use the recommended alert rules get this report.
    pub(crate) fn given_back(&self, job: &Execution) -> Option<Finding> {
        let since = given_back_since(job)?;
        let age = self.now.since(since);
        let is_reported = age >= GIVEN_BACK_MAX
            && has_recommended_rules(self.reader, job.tenant)
            && !job.template.labels.contains_key(UNLISTED_LABEL)
            && retrying(job).is_none();
        is_reported.then(|| {
            let symptom = Symptom::PostponedJobs {
                kind: job.template.kind.to_string(),
                queue: self.queue_name(job.queue),
                example: job.id.clone(),
                age,
            };
            Finding {
                missed_at: Some(since.plus(GIVEN_BACK_MAX)),
                ..about(job, ProblemCause::Postponed, symptom, NextStep::ShowRun)
            }
        })
    }

    fn delayed(&self, run: &Execution) -> Option<Finding> {
        let first_end = run.attempts.first().map(|first| first.ended_at);
        let began = first_end.unwrap_or(run.created_at);
        // Once the delay is over, the run waits or runs like any other. The problem remains if it had become one by then.
        let ended = if run.state == ExecutionState::Ready {
            run.state_since
        } else {
            self.now
        };
        let age = self.now.since(began);
        if !run.is_watched || ended.since(began) < DELAY_MAX {
            return None;
        }
        let (cause, how) = match (
            run.attempts_started.saturating_add(run.spared),
            run.releases,
        ) {
            (0, 0) => (ProblemCause::Postponed, Delay::Rescheduled),
            (0, _) => (ProblemCause::Postponed, Delay::Released),
            _ => (ProblemCause::Retrying, Delay::Retried),
        };
        Some(about(
            run,
            cause,
            Symptom::Delayed(age, how),
            NextStep::ExplainRun,
        ))
    }
}

fn about(
    run: &Execution,
    cause: ProblemCause,
    symptom: Symptom,
    step: fn(ExecutionId) -> NextStep,
) -> Finding {
    let since = run.started_at.unwrap_or(run.created_at);
    let mut found = Finding::new(cause, since, symptom, step(run.id.clone()));
    found.execution = Some(run.id.clone());
    found.description.host = run.host().map(str::to_owned);
    if cause != ProblemCause::Hung {
        found.description.error = error_line(run, &[]);
    }
    found
}

/// Losing its worker does not repair a run that hung.
fn hung_before(run: &Execution, limit: Millis) -> Option<Finding> {
    let longest = longest_attempt(run);
    (run.is_watched && longest >= limit).then(|| {
        about(
            run,
            ProblemCause::Hung,
            Symptom::HungBefore(longest),
            NextStep::ExplainRun,
        )
    })
}

fn retrying(run: &Execution) -> Option<Finding> {
    let failures = run.attempts_started.saturating_add(run.spared);
    (failures >= REPEATED).then(|| {
        about(
            run,
            ProblemCause::Retrying,
            Symptom::Retrying { failures },
            NextStep::ShowRun,
        )
    })
}
