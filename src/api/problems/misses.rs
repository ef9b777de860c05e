//! Describes a schedule's due work that ended without success.

use super::waits::workers_subject;
use super::{CLUSTER_PAUSE, Diagnosis, Finding, SharedCause, Wait, is_plain, latest_time};
use punctual_base::command_job::host_queue;
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::Refusal;
use punctual_model::problem::{Blocker, Miss, MissCause, ProblemCause};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::grant_conditions::{GrantCondition, GrantSubject};
use punctual_state::problems::{has_run_out, miss_of_outcome, stoppage};
use punctual_state::quotas;
use punctual_validate::convert::command_job::summary;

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
    pub(super) fn misses(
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
            let mut found =
                self.missed(row, status, &miss, &self.rerun_command(row, status, &miss)?);
            found.missed_at = Some(miss.due_at.shifted(status.offset));
            if let Some(run) = running.filter(|_| miss.cause != MissCause::Overlap) {
                found.next_step = format!(
                    "wait for {} to finish the run {run}, which is running now",
                    row.id
                );
            }
            if found.is_consequence && !status.open.is_empty() {
                // The parent has been repaired, and the chain is catching up.
                found.notify_at = Timestamp::MAX;
                found.next_step = format!("wait for the open run of {}", row.id);
            }
            all.push(found);
        }
        for (host, since) in status.evidence.iter().flat_map(|it| &it.missed_hosts) {
            all.push(self.missed_host(row, status, host, *since));
        }
        Ok(all)
    }

    fn missed_host(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        host: &str,
        since: Timestamp,
    ) -> Finding {
        let retire = self.command(
            row.tenant,
            &format!("host retire {}", if is_plain(host) { host } else { "NAME" }),
        );
        let miss = status.evidence.as_ref().and_then(|it| it.miss.as_ref());
        let run = miss.and_then(|it| it.execution.clone());
        // A replay leaves out the hosts that succeeded.
        let again = match run
            .as_ref()
            .filter(|id| matches!(self.reader.execution(row.tenant, id), Ok(Some(_))))
        {
            Some(run) => self.command(row.tenant, &format!("execution replay {run} --force")),
            None => self.trigger(row),
        };
        let next_step = format!(
            "start the host's worker, then run {again}; if the host is gone for good, run {retire}"
        );
        Finding {
            execution: run,
            shared: Some(SharedCause::Schedules(workers_subject(&host_queue(host)))),
            missed_at: latest_time(status),
            title: Some(format!("host {host}")),
            ..Finding::new(
                ProblemCause::MissedHost,
                since,
                format!("did not run on host {host}"),
                next_step,
            )
        }
    }

    /// Describes a run that expired as part of the problem that kept it waiting.
    fn not_started(
        &self,
        row: &Schedule,
        since: Timestamp,
        blocker: &Blocker,
        again: &str,
    ) -> Finding {
        let jobs = jobs_of(row, blocker);
        let wait = condition_of(blocker).map_or(Wait::NoWorker, Wait::Stopped);
        let obstacle = self.obstacle(row.tenant, blocker.queue, jobs, wait);
        let (cause, next_step) = match wait {
            Wait::NoWorker if blocker.was_busy => (
                ProblemCause::Expired,
                format!(
                    "check the queue's workers and limits, or raise timeouts.start, then run {again}"
                ),
            ),
            Wait::Stopped(_) if stoppage(self.reader, self.now, jobs).is_none() => (
                obstacle.cause,
                format!("wait for the next run, or run {again}"),
            ),
            _ => (
                obstacle.cause,
                format!("{}, then run {again}", obstacle.fix),
            ),
        };
        let what = format!("expired while waiting for {}", obstacle.awaited);
        Finding {
            shared: Some(obstacle.shared),
            title: obstacle.object,
            ..Finding::new(cause, since, what, next_step)
        }
    }

    fn missed(&self, row: &Schedule, status: &ScheduleStatus, miss: &Miss, again: &str) -> Finding {
        if let (MissCause::Expired, Some(blocker)) = (&miss.cause, &miss.blocker) {
            return Finding {
                execution: miss.execution.clone(),
                ..self.not_started(row, miss.since.shifted(status.offset), blocker, again)
            };
        }
        let command = |words: String| self.command(row.tenant, &words);
        let (id, count, at) = (&row.id, miss.count, miss.due_at);
        let (cause, what, next_step) = match &miss.cause {
            MissCause::Failed => {
                let times = (count > 1).then(|| format!(" {count} times in a row"));
                let what = self.command_of(row) + "failed" + &times.unwrap_or_default();
                (
                    ProblemCause::Failed,
                    what,
                    format!("fix the job, then run {again}"),
                )
            }
            MissCause::Expired if row.spec.each.is_some() => (
                ProblemCause::MissedHost,
                format!("did not run on every host for {at}"),
                format!("start the hosts' workers or retire the hosts, then run {again}"),
            ),
            MissCause::Expired => (
                ProblemCause::Expired,
                format!("did not start its run for {at} within timeouts.start"),
                format!("check the queue's workers and limits, then run {again}"),
            ),
            MissCause::Cancelled => (
                ProblemCause::Cancelled,
                format!("did not finish its run for {at}, which was cancelled"),
                format!("if the run is still needed, run {again}"),
            ),
            MissCause::Overlap => (
                ProblemCause::Overlap,
                format!("lost {count} runs in a row to its overlap policy"),
                format!(
                    "make the job faster or run it less often; see {}",
                    command(format!("schedule explain {id}"))
                ),
            ),
            MissCause::Calendar => (
                ProblemCause::Calendar,
                "cannot run, because its calendars exclude every future time".to_owned(),
                "correct its calendars".to_owned(),
            ),
            _ => return self.skipped(row, status, miss),
        };
        let has_error = matches!(miss.cause, MissCause::Failed | MissCause::Expired);
        Finding {
            error: if has_error {
                miss.error.clone()
            } else {
                String::new()
            },
            execution: miss
                .execution
                .clone()
                .filter(|_| miss.cause != MissCause::Overlap),
            error_group: miss.error_group,
            ..Finding::new(cause, miss.since.shifted(status.offset), what, next_step)
        }
    }

    /// Names a schedule's program and host, such as `(pg_dump on db1) `. Empty for other jobs.
    pub(super) fn command_of(&self, row: &Schedule) -> String {
        let job = &row.spec.template;
        let queue = self.reader.queue_name(row.queue);
        let found = queue.and_then(|queue| summary(job, &job.payload, queue.as_str()));
        found.map(|it| format!("({it}) ")).unwrap_or_default()
    }

    /// A replay would repeat the old job after a fix, so it is only the second choice.
    fn rerun_command(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
        miss: &Miss,
    ) -> Result<String, Fault> {
        let trigger = if status.open.is_empty() {
            self.trigger(row)
        } else {
            self.trigger_instead(row)
        };
        let run = miss
            .execution
            .as_ref()
            .filter(|_| miss.cause == MissCause::Failed);
        let Some(run) = run
            .map(|id| self.reader.execution(row.tenant, id))
            .transpose()?
            .flatten()
        else {
            return Ok(trigger);
        };
        let run = run.execution();
        if self.is_outdated(row, run.occurrence.as_ref().map_or(0, |of| of.generation))? {
            return Ok(trigger);
        }
        let replay = self.command(row.tenant, &format!("execution replay {}", run.id));
        Ok(format!(
            "{trigger}; to repeat the failed run unchanged, run {replay}"
        ))
    }

    /// Returns the cause, reason and next step for a skip with the reason `quota`.
    fn full_quota(
        &self,
        row: &Schedule,
        name: &str,
        catch_up: String,
    ) -> (ProblemCause, String, String) {
        match quotas::check_new_execution(self.reader, row.tenant, Some(row.queue), None) {
            Ok(()) => (
                ProblemCause::Quota,
                "a quota was full, or the queue was closed to the tenant".to_owned(),
                catch_up,
            ),
            Err(Refusal::QuotaExceeded { quota, .. }) => (
                ProblemCause::Quota,
                format!("the quota {} is full", quota.as_str()),
                "raise the quota, or finish or cancel open executions".to_owned(),
            ),
            Err(_) => (
                ProblemCause::NotAllowed,
                format!("tenant {name} may not use the queue"),
                "add the tenant to the queue's allowed_tenants".to_owned(),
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
            _ if is_all_paused => CLUSTER_PAUSE.to_owned(),
            _ => format!("{} {}", row.tenant.0, cause.as_str()),
        })
    }

    /// Describes skips whose cause lies outside the schedule.
    fn skipped(&self, row: &Schedule, status: &ScheduleStatus, miss: &Miss) -> Finding {
        let tenant = self.reader.tenants.get(&row.tenant);
        let name = tenant.map(|it| it.id.as_str()).unwrap_or_default();
        let catch_up = format!("wait for the next run, or run {}", self.trigger(row));
        let is_all_paused = miss.cause == MissCause::Paused && self.reader.cluster.paused.is_some();
        let (cause, why, next_step) = match &miss.cause {
            MissCause::Parent(parent) => (
                ProblemCause::Parent,
                format!("the parent {parent} had no successful run for the same time"),
                format!("check {parent}, then {catch_up}"),
            ),
            _ if is_all_paused => (
                ProblemCause::Paused,
                "the cluster is paused".to_owned(),
                "run `punctual cluster resume`".to_owned(),
            ),
            MissCause::Paused if tenant.is_some_and(|it| it.deletion.is_some()) => (
                ProblemCause::Paused,
                format!("tenant {name} is being deleted"),
                "to keep it, abort its deletion; see `punctual operation list`".to_owned(),
            ),
            MissCause::Paused if tenant.is_some_and(|it| it.paused.is_some()) => (
                ProblemCause::Paused,
                format!("tenant {name} is paused"),
                format!("run `punctual tenant resume {name}`"),
            ),
            MissCause::Paused => (
                ProblemCause::Paused,
                format!("tenant {name} or the cluster was paused"),
                catch_up,
            ),
            MissCause::Quota => self.full_quota(row, name, catch_up),
            _ => (
                ProblemCause::Misfire,
                "the time was missed and the misfire policy dropped it".to_owned(),
                catch_up,
            ),
        };
        let pauses = self
            .reader
            .cluster
            .paused
            .iter()
            .chain(tenant.and_then(|it| it.paused.as_ref()));
        let what = format!("did not run, because {why}");
        Finding {
            paused_at: pauses.map(|pause| pause.since).max(),
            shared: Some(self.cause_of_skip(row, miss, cause, is_all_paused)),
            is_consequence: cause == ProblemCause::Parent,
            ..Finding::new(cause, miss.since.shifted(status.offset), what, next_step)
        }
    }
}
