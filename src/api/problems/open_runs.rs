//! Decides whether an unfinished execution is running or waiting as usual.

use super::{Diagnosis, Finding, SharedCause};
use crate::Api;
use crate::explain::object_name;
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::Millis;
use punctual_base::time::duration::rough;
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::lease::Lease;
use punctual_model::problem::REPEATED;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::grant_conditions::{BlockReason, GrantCondition, GrantSubject, first_blocking};
use punctual_state::overlap;
use punctual_state::problems::{error_line, twice_usual};
use punctual_state::reader::StoredExecution;

/// A ready job is late after this long if nothing runs in its queue.
const LATE_IF_IDLE: Millis = Millis::secs(10);
/// Any ready job is late after this long.
pub const LATE_IF_BUSY: Millis = Millis::minutes(5);
/// No attempt counts as hung before it has run for this long.
pub const HUNG_MIN: Millis = Millis::hours(1);
/// The same, for a schedule that has never succeeded and so has no usual duration.
const HUNG_IF_NEW: Millis = Millis::hours(6);
/// Every attempt counts as hung after this long.
const HUNG_MAX: Millis = Millis::days(1);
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

fn is_given_back_for_long(run: &Execution) -> bool {
    let ends = run.attempts.first().zip(run.attempts.last());
    run.releases >= REPEATED
        && ends.is_some_and(|(first, last)| last.ended_at.since(first.ended_at) >= DELAY_MAX)
}

impl Finding {
    /// Names memory as the cause of a wait for a worker, if the leader is withholding the tenant's leases. Only the
    /// leader knows this, so it is not part of the diagnosis.
    #[must_use]
    pub fn with_memory_shortage(mut self, api: &Api, tenant: TenantNo) -> Self {
        if self.cause == "no_worker" && api.lease_shortage(tenant).is_some() {
            self.cause = "memory";
            self.what += ", and the tenant's share of the memory for running jobs is used up";
            self.next_step = format!(
                "run fewer jobs at once, or raise memory_limit; if the jobs still wait, {}",
                self.next_step
            );
        }
        self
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
            let own = match &lease {
                Some(lease) => {
                    let looping = self.delayed(&run).filter(|_| is_given_back_for_long(&run));
                    self.hung(&run, lease, status)
                        .or_else(|| self.retrying(&run))
                        .or(looping)
                }
                None => self
                    .retrying(&run)
                    .or_else(|| self.waiting(&run))
                    .or_else(|| self.delayed(&run)),
            };
            let is_overtaken = is_overtaken(&run, status);
            found.extend(own.map(|own| Finding {
                is_overtaken,
                ..own
            }));
        }
        Ok(found
            .into_iter()
            .min_by_key(|it| (it.is_overtaken, it.shared.is_some())))
    }

    fn about(&self, run: &Execution, cause: &'static str, what: &str, verb: &str) -> Finding {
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

    fn hung(&self, run: &Execution, lease: &Lease, status: &ScheduleStatus) -> Option<Finding> {
        let limit = match status.succeeded {
            // The user has said how long it may take.
            _ if lease
                .attempt_deadline_at
                .or(lease.total_deadline_at)
                .is_some() =>
            {
                HUNG_MAX
            }
            0 => HUNG_IF_NEW,
            _ => twice_usual(status).clamp(HUNG_MIN, HUNG_MAX),
        };
        let age = self.now.since(lease.granted_at);
        (age >= limit).then(|| {
            let mut found = self.about(
                run,
                "hung",
                &format!("has been running for {}", rough(age)),
                "cancel",
            );
            found
                .next_step
                .insert_str(0, "check its log; if it is stuck, ");
            found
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
                "retrying",
                &format!("is retrying after {failures} failed attempts"),
                "get",
            )
        })
    }

    fn delayed(&self, run: &Execution) -> Option<Finding> {
        let first_end = run.attempts.first().map(|first| first.ended_at);
        let age = self.now.since(first_end.unwrap_or(run.created_at));
        if !run.is_watched || age < DELAY_MAX {
            return None;
        }
        let (cause, how) = match (
            run.attempts_started.saturating_add(run.spared),
            run.releases,
        ) {
            (0, 0) => ("postponed", "was rescheduled"),
            (0, _) => ("postponed", "workers give back unfinished"),
            _ => ("retrying", "waits for a retry"),
        };
        let what = format!("is {} late with a run that {how}", rough(age));
        Some(Finding {
            error: error_line(run, &[]),
            ..self.about(run, cause, &what, "explain")
        })
    }

    fn is_idle(&self, queue: QueueNo) -> bool {
        self.reader.queue_leased(queue) == 0
    }

    /// The shortest wait after which a ready job of `queue` can be late.
    #[must_use]
    pub fn late_after(&self, queue: QueueNo) -> Millis {
        match self.reader.queues.get(&queue) {
            Some(row) if row.paused.is_some() => Millis::ZERO,
            _ if self.is_idle(queue) => LATE_IF_IDLE,
            _ => LATE_IF_BUSY,
        }
    }

    /// Reports an execution without a lease that is ready and has waited for too long.
    #[must_use]
    pub fn waiting(&self, run: &Execution) -> Option<Finding> {
        let since = run.due_at.max(run.state_since);
        let limit = if run.parked {
            LATE_IF_BUSY
        } else {
            self.late_after(run.queue)
        };
        if run.state != ExecutionState::Ready || self.now.since(since) < limit {
            return None;
        }
        let (queue, subject) = (self.reader.queue_name(run.queue)?, GrantSubject::of(run));
        let blocked = first_blocking(GrantCondition::ALL, self.reader, self.now, subject, 0);
        let object = blocked.map(|(condition, _)| object_name(self.reader, condition, subject));
        let object = object.unwrap_or_else(|| format!("queue {queue}"));
        let tenant = self.reader.tenants.get(&run.tenant);
        let (cause, why, fix) = match blocked {
            Some((GrantCondition::TenantPause, _))
                if tenant.is_some_and(|it| it.deletion.is_some()) =>
            {
                (
                    "paused",
                    "the deletion of",
                    "to keep these jobs, abort the operation that deletes",
                )
            }
            Some((_, BlockReason::Paused(_))) => ("paused", "the end of the pause of", "resume"),
            Some((_, BlockReason::Closed)) => (
                "not_allowed",
                "access to",
                "add the tenant to the allowed_tenants of",
            ),
            Some((condition, _)) if condition.breaker(self.reader, subject).is_some() => (
                "brake",
                "the circuit breaker of",
                "fix the failing jobs, or release the circuit breaker of",
            ),
            Some(_) => (
                "limit",
                "a limit of",
                "check the running jobs, or raise the limit of",
            ),
            None => (
                "no_worker",
                "a worker of",
                "start a worker that can take these jobs of",
            ),
        };
        // Keys are one cause, because a queue can have thousands of them.
        let blocker = match blocked {
            Some((condition, _)) if cause == "limit" => condition.as_str().to_owned(),
            _ => format!("{cause} {object}"),
        };
        let what = format!(
            "waited {} so far for {why} {object}",
            rough(self.now.since(since))
        );
        let explain = self.command(run.tenant, &format!("execution explain {}", run.id));
        Some(Finding {
            execution: Some(run.id.clone()),
            shared: Some(SharedCause::Waiting(run.queue, blocker)),
            ..Finding::new(cause, since, what, format!("{fix} {object}; see {explain}"))
        })
    }
}
