//! Decides whether an unfinished execution is running or waiting as usual.

use super::waits::workers_subject;
use super::{Diagnosis, Finding, SharedCause, latest_time};
use punctual_base::command_job::HEARTBEAT_PREFIX;
use punctual_base::fault::Fault;
use punctual_base::time::duration::rough;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::lease::Lease;
use punctual_model::problem::{ProblemCause, REPEATED};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::memory::MemoryState;
use punctual_state::overlap;
use punctual_state::problems::{error_line, twice_usual};
use punctual_state::reader::StoredExecution;

/// No attempt counts as hung before it has run for this long.
pub const HUNG_MIN: Millis = Millis::hours(1);
/// The same, for a job that has no usual duration.
pub const HUNG_IF_NEW: Millis = Millis::hours(6);
/// Every attempt counts as hung after this long.
pub const HUNG_MAX: Millis = Millis::days(1);
/// A run that was retried or postponed should have succeeded after this long.
const DELAY_MAX: Millis = Millis::hours(1);
/// How many of a schedule's oldest runs, and of each run's hosts, are examined.
const EXAMINED_MAX: usize = 20;
/// A worker that has promised frequent renewals counts as missing after this long without one.
const SILENT_AFTER: Millis = Millis::minutes(2);

/// If the worker of a long lease is missing, returns the time of its last renewal, or of a later election.
#[must_use]
pub fn silent_since(state: &MemoryState, lease: &Lease, now: Timestamp) -> Option<Timestamp> {
    let is_promised = lease.request_id.as_ref()?.starts_with(HEARTBEAT_PREFIX);
    let since = lease
        .effective_deadline(state.cluster.took_office_at)
        .minus(lease.duration);
    (is_promised && now.since(since) >= SILENT_AFTER).then_some(since)
}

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

fn hung_after(run: &Execution, status: Option<&ScheduleStatus>) -> Millis {
    let timeouts = &run.template.timeouts;
    match status.filter(|it| it.succeeded > 0) {
        // The user has said how long it may take.
        _ if timeouts.attempt.or(timeouts.total).is_some() => HUNG_MAX,
        None => HUNG_IF_NEW,
        Some(status) => twice_usual(status).clamp(HUNG_MIN, HUNG_MAX),
    }
}

impl Diagnosis<'_> {
    /// Examines a schedule's open runs. A problem of the job itself comes before a wait.
    pub(super) fn open_runs(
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
                        .open_host_jobs(&run)?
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
        if let Some(found) = lease.and_then(|lease| self.lost_contact(run, lease)) {
            return Ok(Some(found));
        }
        let own = match lease {
            Some(lease) => self
                .hung(run, lease, Some(status))
                .or_else(|| self.retrying(run)),
            None => self.retrying(run),
        };
        let own = match own.or_else(|| self.hung_before(run, status)) {
            None if lease.is_none() => self.waiting(run, Some(status))?,
            own => own,
        };
        let Some(mut own) = own.or_else(|| self.delayed(run)) else {
            return Ok(None);
        };
        own.is_overtaken = is_overtaken(run, status);
        own.missed_at = latest_time(status).filter(|_| !own.is_overtaken);
        if !own.is_waiting {
            own.what.insert_str(0, &self.command_of(row));
        }
        let generation = run
            .occurrence
            .as_ref()
            .map_or(row.generation, |of| of.generation);
        let again = self.trigger_instead(row);
        let is_stopped = own.is_waiting && own.cause != ProblemCause::NoWorker;
        if !is_stopped && self.is_outdated(row, generation)? {
            own.next_step = format!(
                "the run has an earlier definition of {}; to replace it, run {again}",
                row.id
            );
        } else if own.cause == ProblemCause::Retrying {
            own.next_step = format!("fix the job; if that changes its definition, run {again}");
        }
        Ok(Some(own))
    }

    fn about(&self, run: &Execution, cause: ProblemCause, what: &str, verb: &str) -> Finding {
        let host = run
            .host()
            .map(|host| format!(" on host {host}"))
            .unwrap_or_default();
        let command = self.command(run.tenant, &format!("execution {verb} {}", run.id));
        let since = run.started_at.unwrap_or(run.created_at);
        Finding {
            execution: Some(run.id.clone()),
            ..Finding::new(
                cause,
                since,
                format!("{what}{host}"),
                format!("run {command}"),
            )
        }
    }

    /// Reports a running job whose worker is missing, long before its lease expires.
    #[must_use]
    pub fn lost_contact(&self, run: &Execution, lease: &Lease) -> Option<Finding> {
        let since = silent_since(self.reader, lease, self.now)?;
        let queue = self.reader.queue_name(run.queue)?;
        let what = format!(
            "lost contact with a worker of queue {queue} {} ago",
            rough(self.now.since(since))
        );
        let cancel = self.command(run.tenant, &format!("execution cancel {} --now", run.id));
        let next_step = format!(
            "check the worker's host and network; if the host will not return, run {cancel}"
        );
        Some(Finding {
            execution: Some(run.id.clone()),
            shared: Some(SharedCause::Queue(
                run.queue,
                workers_subject(queue.as_str()),
            )),
            missed_at: Some(since),
            ..Finding::new(ProblemCause::NoWorker, since, what, next_step)
        })
    }

    /// Reports an attempt that takes much longer than usual. `status` is that of the job's schedule.
    #[must_use]
    pub fn hung(
        &self,
        run: &Execution,
        lease: &Lease,
        status: Option<&ScheduleStatus>,
    ) -> Option<Finding> {
        let limit = hung_after(run, status);
        let age = self.now.since(lease.granted_at);
        (age >= limit).then(|| {
            let mut found = self.about(
                run,
                ProblemCause::Hung,
                &format!("has been running for {}", rough(age)),
                "cancel",
            );
            found
                .next_step
                .insert_str(0, "check its log; if it is stuck, ");
            found
        })
    }

    /// Losing its worker does not repair a run that hung.
    fn hung_before(&self, run: &Execution, status: &ScheduleStatus) -> Option<Finding> {
        let longest = run
            .attempts
            .iter()
            .map(|it| it.ended_at.since(it.leased_at))
            .max()?;
        (run.is_watched && longest >= hung_after(run, Some(status))).then(|| {
            let what = format!(
                "hung for {}, and its retry has not finished",
                rough(longest)
            );
            self.about(run, ProblemCause::Hung, &what, "explain")
        })
    }

    /// Reports an execution whose attempts have failed repeatedly.
    #[must_use]
    pub fn retrying(&self, run: &Execution) -> Option<Finding> {
        let failures = run.attempts_started.saturating_add(run.spared);
        (failures >= REPEATED).then(|| Finding {
            error: error_line(run, &[]),
            ..self.about(
                run,
                ProblemCause::Retrying,
                &format!("is retrying after {failures} failed attempts"),
                "get",
            )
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
            (0, 0) => (ProblemCause::Postponed, "was rescheduled"),
            (0, _) => (ProblemCause::Postponed, "workers give back unfinished"),
            _ => (ProblemCause::Retrying, "waits for a retry"),
        };
        let what = format!("is {} late with a run that {how}", rough(age));
        Some(Finding {
            error: error_line(run, &[]),
            ..self.about(run, cause, &what, "explain")
        })
    }
}
