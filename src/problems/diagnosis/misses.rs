//! Describes a schedule's due work that ended without success.

use super::lost_runs::is_done_elsewhere;
use super::{Diagnosis, Finding, LeftOut, SharedCause, Wait, latest_time};
use crate::symptom::{Awaited, FailedHost, Lack, Skip, Title};
use crate::{NextStep, Scope, Subject, Symptom};
use punctual_base::command_job::host_queue;
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Refusal;
use punctual_model::execution::ExecutionState;
use punctual_model::problem::{Blocker, Miss, MissCause, ProblemCause};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::grant_conditions::{GrantCondition, GrantSubject};
use punctual_state::problems::{error_line, has_run_out, miss_of_outcome, stoppage};
use punctual_state::quotas;
use punctual_validate::convert::command_job::summary;
use punctual_wire::CommandSummary;

/// The misses that no success has made up for, latest first.
fn unrepaired(status: &ScheduleStatus) -> Vec<Miss> {
    let Some(evidence) = status.evidence.as_ref().filter(|it| it.miss.is_some()) else {
        return Vec::from_iter(miss_of_outcome(status));
    };
    let counts = |miss: &&Miss| match miss.cause {
        // The misfire policy dropped older times, and a newer one is under way.
        MissCause::Misfire => status.cursor <= miss.due_at || status.open.is_empty(),
        MissCause::Calendar => has_run_out(status),
        // Each host has a finding of its own.
        MissCause::Expired => evidence.missed_hosts.is_empty(),
        _ => true,
    };
    evidence
        .miss
        .iter()
        .chain(&evidence.earlier)
        .filter(counts)
        .cloned()
        .collect()
}

/// Puts "wait for the next run, or" before the advice `again`, if the schedule has a next run and
/// `again` recommends repeating the missed one.
fn catch_up(status: &ScheduleStatus, again: NextStep) -> NextStep {
    match status.next.is_some() && !again.leaves_run() {
        true => NextStep::WaitOr(Box::new(again)),
        false => again,
    }
}

fn condition_of(blocker: &Blocker) -> Option<GrantCondition> {
    let name = blocker.condition.as_deref()?;
    GrantCondition::ALL
        .iter()
        .copied()
        .find(|it| it.as_str() == name)
}

fn jobs_of<'a>(row: &'a Schedule, blocker: &Blocker) -> GrantSubject<'a> {
    GrantSubject {
        tenant: Some(row.tenant),
        queue: Some(blocker.queue),
        kind: Some(&row.spec.template.kind),
        key: row.spec.template.concurrency_key.as_deref(),
    }
}

impl Diagnosis<'_> {
    pub(crate) fn misses(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Vec<Finding>, Fault> {
        let mut all = Vec::new();
        let running = status
            .open
            .last()
            .filter(|id| self.reader.lease(row.tenant, id).is_some());
        for miss in unrepaired(status) {
            let (lost, again) = self.lost_run(row, status, &miss, None)?;
            let mut found = self.missed(row, status, &miss, again.clone());
            // Offer no rerun for a time that the schedule's own overlap policy or calendar skipped.
            if !matches!(miss.cause, MissCause::Overlap | MissCause::Calendar) {
                if matches!(again, NextStep::WaitForChain(_)) {
                    found.next_step = again;
                }
                found.lost = Some(Box::new(lost));
            }
            found.missed_at = Some(miss.due_at.shifted(status.offset));
            if let Some(run) = running.filter(|_| miss.cause != MissCause::Overlap) {
                found.next_step = NextStep::WaitForRun(row.id.clone(), run.clone());
            }
            if miss.cause == MissCause::Overlap
                && miss.execution.is_none()
                && let Some(lease) = status
                    .open
                    .first()
                    .and_then(|id| self.reader.lease(row.tenant, id))
            {
                found.description.symptom = Symptom::BlocksRuns {
                    age: self.now.since(lease.granted_at),
                    skipped: miss.count,
                };
                found.next_step = NextStep::CancelIfStuck(lease.execution.clone());
            }
            if miss.cause == MissCause::Failed && row.spec.each.is_some() {
                found.description.failed_host = self.failed_host(row, &miss)?;
            }
            if found.is_consequence && !status.open.is_empty() {
                // The parent has been repaired, and the chain is catching up.
                found.notify_at = Timestamp::MAX;
                found.next_step = NextStep::WaitForChain(row.id.clone());
            }
            all.push(found);
        }
        for (host, since) in status.evidence.iter().flat_map(|it| &it.missed_hosts) {
            all.push(self.missed_host(row, status, host, *since)?);
        }
        if let Some(evidence) = &status.evidence
            && let Some(miss) = &evidence.miss
        {
            for host in self.reader.further_missed_hosts(row.tenant, evidence)? {
                all.push(self.missed_host(
                    row,
                    status,
                    &host,
                    miss.since.shifted(status.offset),
                )?);
            }
        }
        Ok(all)
    }

    /// The error of a run on every host only counts its hosts, so this reads the first one's own.
    fn failed_host(&self, row: &Schedule, miss: &Miss) -> Result<Option<FailedHost>, Fault> {
        let Some(run) = &miss.execution else {
            return Ok(None);
        };
        let failed = self
            .reader
            .host_jobs(row.tenant, run, Some(ExecutionState::DeadLettered))?;
        let Some((first, others)) = failed.split_first() else {
            return Ok(None);
        };
        Ok(self.reader.execution(row.tenant, first)?.and_then(|job| {
            Some(FailedHost {
                job: first.clone(),
                name: job.execution().host()?.to_owned(),
                error: error_line(job.execution(), &[]),
                others: others.len(),
            })
        }))
    }

    fn missed_host(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        host: &str,
        since: Timestamp,
    ) -> Result<Finding, Fault> {
        let evidence = status.evidence.iter();
        let mut misses = evidence.flat_map(|it| it.miss.iter().chain(&it.earlier));
        let miss = misses.find(|it| it.execution.is_some());
        let run = miss.and_then(|it| it.execution.clone());
        let lost = miss.map(|it| self.lost_run(row, status, it, Some(host)));
        let (lost, again) = lost.transpose()?.unzip();
        let again = again.unwrap_or(NextStep::LeaveRun(LeftOut::NotKept));
        let next_step = NextStep::StartHost(host.to_owned(), Box::new(again));
        Ok(Finding {
            lost: lost.map(Box::new),
            execution: run,
            shared: Some(SharedCause::Schedules(Subject::Workers(host_queue(host)))),
            missed_at: latest_time(status),
            title: Some(Title::Host(host.to_owned())),
            ..Finding::new(
                ProblemCause::MissedHost,
                since,
                Symptom::MissedHost(host.to_owned()),
                next_step,
            )
        })
    }

    /// Describes a run that expired as part of the problem that kept it waiting.
    fn not_started(
        &self,
        (row, status): (&Schedule, &ScheduleStatus),
        since: Timestamp,
        blocker: &Blocker,
        again: NextStep,
    ) -> Finding {
        let jobs = jobs_of(row, blocker);
        let wait = condition_of(blocker).map_or(Wait::NoWorker, Wait::Stopped);
        let mut obstacle = self.obstacle(row.tenant, blocker.queue, jobs, wait);
        if let Awaited::Worker(workers, _) = obstacle.awaited {
            obstacle.awaited = match self.lack(row.tenant, blocker.queue, &row.spec.template) {
                Lack::Ended if blocker.was_busy => Awaited::Slot(workers),
                lack => Awaited::Worker(workers, lack),
            };
        }
        let is_host_away = self.workers.is_some()
            && matches!(&obstacle.awaited, Awaited::Worker(workers, _) if workers.host.is_some());
        let (cause, next_step) = match wait {
            // The lease of a dead host makes its queue look busy.
            Wait::NoWorker if blocker.was_busy && is_host_away => (
                ProblemCause::Expired,
                NextStep::Unblock(obstacle.awaited.clone(), None).then(again),
            ),
            Wait::NoWorker if blocker.was_busy => (
                ProblemCause::Expired,
                NextStep::CheckQueueOrTimeout.then(again),
            ),
            _ if matches!(obstacle.awaited, Awaited::Worker(_, Lack::Ended)) => {
                (obstacle.cause, catch_up(status, again))
            }
            Wait::Stopped(_) if stoppage(self.reader, self.now, jobs).is_none() => {
                (obstacle.cause, catch_up(status, again))
            }
            _ => (
                obstacle.cause,
                NextStep::Unblock(obstacle.awaited.clone(), None).then(again),
            ),
        };
        let what = Symptom::Expired(obstacle.awaited);
        Finding {
            shared: Some(obstacle.shared),
            title: obstacle.object,
            ..Finding::new(cause, since, what, next_step)
        }
    }

    fn missed(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        miss: &Miss,
        again: NextStep,
    ) -> Finding {
        if let (MissCause::Expired, Some(blocker)) = (&miss.cause, &miss.blocker) {
            return Finding {
                execution: miss.execution.clone(),
                ..self.not_started(
                    (row, status),
                    miss.since.shifted(status.offset),
                    blocker,
                    again,
                )
            };
        }
        let (count, at) = (miss.count, miss.due_at);
        let (cause, what, next_step) = match &miss.cause {
            _ if is_done_elsewhere(miss) => (
                ProblemCause::Failed,
                Symptom::Failed { count },
                NextStep::SuspendCronJob,
            ),
            MissCause::Failed => (
                ProblemCause::Failed,
                Symptom::Failed { count },
                NextStep::FixJob.then(again),
            ),
            MissCause::Expired if row.spec.each.is_some() => (
                ProblemCause::MissedHost,
                Symptom::MissedHosts(at),
                NextStep::StartHosts.then(again),
            ),
            MissCause::Expired => (
                ProblemCause::Expired,
                Symptom::NotStarted(at),
                NextStep::CheckQueue.then(again),
            ),
            MissCause::Cancelled => (
                ProblemCause::Cancelled,
                Symptom::Cancelled(at),
                NextStep::IfStillNeeded(Box::new(again)),
            ),
            MissCause::Overlap => (
                ProblemCause::Overlap,
                Symptom::Overlaps { count },
                NextStep::SpeedUp(row.id.clone()),
            ),
            MissCause::Calendar => (
                ProblemCause::Calendar,
                Symptom::NoTimesLeft,
                NextStep::CorrectCalendars,
            ),
            _ => return self.skipped(row, status, miss, again),
        };
        let mut found = Finding::new(cause, miss.since.shifted(status.offset), what, next_step);
        if matches!(miss.cause, MissCause::Failed | MissCause::Expired) {
            found.description.error.clone_from(&miss.error);
        }
        if miss.cause == MissCause::Failed {
            found.description.command = self.command_of(row);
        }
        found.execution = miss
            .execution
            .clone()
            .filter(|_| miss.cause != MissCause::Overlap);
        found.error_group = miss.error_group;
        found
    }

    /// The schedule's program and host, if it runs a command.
    pub(crate) fn command_of(&self, row: &Schedule) -> Option<CommandSummary> {
        let job = &row.spec.template;
        summary(
            job,
            &job.payload,
            self.reader.queue_name(row.queue)?.as_str(),
        )
    }

    /// Returns the cause, reason and next step for a skip with the reason `quota`.
    fn full_quota(
        &self,
        row: &Schedule,
        name: &str,
        catch_up: NextStep,
        again: NextStep,
    ) -> (ProblemCause, Skip, NextStep) {
        match quotas::check_new_execution(self.reader, row.tenant, Some(row.queue), None) {
            Ok(()) => (ProblemCause::Quota, Skip::FreedQuota, catch_up),
            Err(Refusal::QuotaExceeded { quota, .. }) => (
                ProblemCause::Quota,
                Skip::FullQuota {
                    name: quota.as_str(),
                },
                NextStep::RaiseQuota.then(again),
            ),
            Err(_) => (
                ProblemCause::NotAllowed,
                Skip::ClosedQueue(name.to_owned()),
                NextStep::AllowTenant,
            ),
        }
    }

    fn cause_of_skip(
        &self,
        row: &Schedule,
        miss: &Miss,
        cause: ProblemCause,
        is_all_paused: bool,
    ) -> SharedCause {
        if let MissCause::Parent(parent) = &miss.cause {
            return SharedCause::Parent(parent.clone());
        }
        let recorded = miss.blocker.as_ref().and_then(|it| {
            let wait = Wait::Stopped(condition_of(it)?);
            Some(
                self.obstacle(row.tenant, it.queue, jobs_of(row, it), wait)
                    .shared,
            )
        });
        SharedCause::Schedules(match recorded {
            Some(SharedCause::Queue(_, subject) | SharedCause::Queues(_, subject)) => subject,
            _ if is_all_paused => Subject::ClusterPause,
            _ => Subject::Tenant(row.tenant, cause),
        })
    }

    /// Describes skips whose cause lies outside the schedule.
    fn skipped(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        miss: &Miss,
        again: NextStep,
    ) -> Finding {
        let tenant = self.reader.tenants.get(&row.tenant);
        let name = tenant.map(|it| it.id.as_str()).unwrap_or_default();
        let catch_up = catch_up(status, again.clone());
        let is_all_paused = miss.cause == MissCause::Paused && self.reader.cluster.paused.is_some();
        let (cause, why, next_step) = match &miss.cause {
            MissCause::Parent(parent) => (
                ProblemCause::Parent,
                Skip::Parent(parent.clone()),
                NextStep::CheckParent(parent.clone()).then(again),
            ),
            _ if is_all_paused => (
                ProblemCause::Paused,
                Skip::ClusterPaused,
                NextStep::Resume(Scope::Cluster),
            ),
            MissCause::Paused if tenant.is_some_and(|it| it.deletion.is_some()) => (
                ProblemCause::Paused,
                Skip::TenantDeleted(name.to_owned()),
                NextStep::AbortDeletion,
            ),
            MissCause::Paused if tenant.is_some_and(|it| it.paused.is_some()) => (
                ProblemCause::Paused,
                Skip::TenantPaused(name.to_owned()),
                NextStep::Resume(Scope::Tenant(name.to_owned())),
            ),
            MissCause::Paused => (
                ProblemCause::Paused,
                Skip::EndedPause(name.to_owned()),
                catch_up,
            ),
            MissCause::Quota => self.full_quota(row, name, catch_up, again),
            _ => (ProblemCause::Misfire, Skip::Misfire, catch_up),
        };
        let pauses = self
            .reader
            .cluster
            .paused
            .iter()
            .chain(tenant.and_then(|it| it.paused.as_ref()));
        let what = Symptom::Skipped(why);
        Finding {
            paused_at: pauses.map(|pause| pause.since).max(),
            shared: Some(self.cause_of_skip(row, miss, cause, is_all_paused)),
            is_consequence: cause == ProblemCause::Parent,
            ..Finding::new(cause, miss.since.shifted(status.offset), what, next_step)
        }
    }
}
