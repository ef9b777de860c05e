//! Describes a schedule's due work that ended without success.

use super::{Diagnosis, Finding, SharedCause};
use punctual_model::command::outcome::Refusal;
use punctual_model::execution::ExecutionState;
use punctual_model::problem::{Miss, MissCause};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::problems::{has_run_out, single_miss};
use punctual_state::quotas;
use punctual_validate::convert::command_job::summary;

/// The latest miss that no success has made up for.
pub(super) fn latest(status: &ScheduleStatus) -> Option<Miss> {
    if let Some(miss) = status.evidence.as_ref().and_then(|it| it.miss.as_ref()) {
        // The misfire policy dropped older times, and a newer one is under way.
        let is_catching_up = miss.cause == MissCause::Misfire
            && status.cursor > miss.due_at
            && !status.open.is_empty();
        if !is_catching_up {
            return Some(miss.clone());
        }
    }
    // Runs that ended below feature level 4 left only their outcome.
    let last = status
        .recent
        .iter()
        .rfind(|run| run.state != ExecutionState::Cancelled)?;
    let cause = match last.state {
        ExecutionState::DeadLettered => MissCause::Failed,
        ExecutionState::Expired => MissCause::Expired,
        _ => return None,
    };
    Some(Miss {
        execution: Some(last.execution.clone()),
        ..single_miss(cause, last.finished_at.shifted(-status.offset))
    })
}

impl Diagnosis<'_> {
    pub(super) fn missed(&self, row: &Schedule, status: &ScheduleStatus, miss: &Miss) -> Finding {
        let command = |words: String| self.command(row.tenant, &words);
        let (id, count, at) = (&row.id, miss.count, miss.due_at);
        let again = self.rerun_command(row, miss);
        let (cause, what, next_step) = match &miss.cause {
            MissCause::Failed => {
                let times = (count > 1).then(|| format!(" {count} times in a row"));
                let what = self.command_of(row) + "failed" + &times.unwrap_or_default();
                ("failed", what, format!("fix the job, then run {again}"))
            }
            MissCause::Expired if row.spec.each.is_some() => (
                "missed_host",
                format!("did not run on every host for {at}"),
                format!("start the hosts' workers or retire the hosts, then run {again}"),
            ),
            MissCause::Expired => (
                "expired",
                format!("did not start its run for {at} within timeouts.start"),
                format!("check the queue's workers and limits, then run {again}"),
            ),
            MissCause::Cancelled => (
                "cancelled",
                format!("did not finish its run for {at}, which was cancelled"),
                format!("if the run is still needed, run {again}"),
            ),
            MissCause::Overlap => (
                "overlap",
                format!("lost {count} runs in a row to its overlap policy"),
                format!(
                    "make the job faster or run it less often; see {}",
                    command(format!("schedule explain {id}"))
                ),
            ),
            MissCause::Calendar => (
                "calendar",
                match has_run_out(status) {
                    true => {
                        "cannot run, because its calendars exclude every future time".to_owned()
                    }
                    false => format!(
                        "has not run since {}, because all its times were excluded",
                        miss.since
                    ),
                },
                format!("correct its calendars, then run {again}"),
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
    fn command_of(&self, row: &Schedule) -> String {
        let job = &row.spec.template;
        let queue = self.reader.queue_name(row.queue);
        let found = queue.and_then(|queue| summary(job, &job.payload, queue.as_str()));
        found.map(|it| format!("({it}) ")).unwrap_or_default()
    }

    fn rerun_command(&self, row: &Schedule, miss: &Miss) -> String {
        let is_kept = |run: &&_| matches!(self.reader.execution(row.tenant, run), Ok(Some(_)));
        let words = match miss.execution.as_ref().filter(is_kept) {
            Some(run) if miss.cause == MissCause::Failed => format!("execution replay {run}"),
            Some(run) => format!("execution replay {run} --force"),
            None => format!("schedule trigger {}", row.id),
        };
        self.command(row.tenant, &words)
    }

    /// Returns the cause, reason and next step for a skip with the reason `quota`.
    fn full_quota(
        &self,
        row: &Schedule,
        name: &str,
        catch_up: String,
    ) -> (&'static str, String, String) {
        match quotas::check_new_execution(self.reader, row.tenant, Some(row.queue), None) {
            Ok(()) => (
                "quota",
                "a quota was full, or the queue was closed to the tenant".to_owned(),
                catch_up,
            ),
            Err(Refusal::QuotaExceeded { quota, .. }) => (
                "quota",
                format!("the quota {} is full", quota.as_str()),
                "raise the quota, or finish or cancel open executions".to_owned(),
            ),
            Err(_) => (
                "not_allowed",
                format!("tenant {name} may not use the queue"),
                "add the tenant to the queue's allowed_tenants".to_owned(),
            ),
        }
    }

    /// Describes skips whose cause lies outside the schedule.
    fn skipped(&self, row: &Schedule, status: &ScheduleStatus, miss: &Miss) -> Finding {
        let tenant = self.reader.tenants.get(&row.tenant);
        let name = tenant.map(|it| it.id.as_str()).unwrap_or_default();
        let catch_up = "wait for the next run, or trigger or backfill the schedules".to_owned();
        let is_all_paused = miss.cause == MissCause::Paused && self.reader.cluster.paused.is_some();
        let (cause, why, next_step) = match &miss.cause {
            MissCause::Parent(parent) => (
                "parent",
                format!("the parent {parent} had no successful run for the same time"),
                format!(
                    "run {}",
                    self.command(row.tenant, &format!("schedule explain {}", row.id))
                ),
            ),
            _ if is_all_paused => (
                "paused",
                "the cluster is paused".to_owned(),
                "run `punctual cluster resume`".to_owned(),
            ),
            MissCause::Paused if tenant.is_some_and(|it| it.deletion.is_some()) => (
                "paused",
                format!("tenant {name} is being deleted"),
                "to keep it, abort its deletion; see `punctual operation list`".to_owned(),
            ),
            MissCause::Paused if tenant.is_some_and(|it| it.paused.is_some()) => (
                "paused",
                format!("tenant {name} is paused"),
                format!("run `punctual tenant resume {name}`"),
            ),
            MissCause::Paused => (
                "paused",
                format!("tenant {name} or the cluster was paused"),
                catch_up,
            ),
            MissCause::Quota => self.full_quota(row, name, catch_up),
            _ => (
                "misfire",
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
            shared: Some(match &miss.cause {
                _ if is_all_paused => SharedCause::ClusterPause,
                MissCause::Parent(parent) => SharedCause::Tenant(format!("parent {parent}")),
                _ => SharedCause::Tenant(cause.to_owned()),
            }),
            ..Finding::new(cause, miss.since.shifted(status.offset), what, next_step)
        }
    }
}
