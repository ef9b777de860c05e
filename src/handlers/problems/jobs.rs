//! Finds the schedules and open jobs that may have a problem, and has [`Diagnosis`] examine each.

use super::{CLUSTER_PAUSE, EXAMINED_MAX, Finder, Problem, concern};
use punctual_api::problems::{Diagnosis, Finding, HUNG_MIN, LATE_IF_BUSY, SharedCause};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantNo};
use punctual_base::limits::EXPLAIN_READY;
use punctual_base::width;
use punctual_model::execution::Execution;
use punctual_model::problem::ProblemChange;
use punctual_model::schedule::ScheduleState;
use punctual_state::problems::{ProblemRow, schedule_subject};
use punctual_state::reader::{StateReader, StoredExecution};
use punctual_state::wants_problems;
use punctual_wire::ConcernObject as About;

impl Finder<'_> {
    /// Reads an open execution that the caller may see, and marks its schedule for examination.
    fn suspect(
        &mut self,
        reader: &StateReader<'_>,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<(Box<Execution>, bool)>, Fault> {
        let Some(StoredExecution::Open(job, lease)) = reader.execution(tenant, id)? else {
            return Ok(None);
        };
        self.suspects.extend(
            job.occurrence
                .as_ref()
                .map(|of| (tenant, of.schedule.clone())),
        );
        Ok(self
            .sees(reader, tenant, job.queue)
            .then_some((job, lease.is_some())))
    }

    pub(super) fn indexed_work(&mut self, tenant: TenantNo) -> Result<(), Fault> {
        let names = self.indexed(tenant, ProblemRow::Schedule)?;
        self.suspects.extend(
            names
                .iter()
                .filter_map(|name| Some((tenant, ScheduleId::new(name).ok()?))),
        );
        let names = [
            self.indexed(tenant, ProblemRow::Run)?,
            self.indexed(tenant, ProblemRow::Job)?,
        ];
        for id in names
            .iter()
            .flatten()
            .filter_map(|name| ExecutionId::new(name).ok())
        {
            let reader = &self.api.replica.read();
            if let Some((job, _)) = self.suspect(reader, tenant, &id)?
                && job.occurrence.is_none()
                // A failing channel is a problem of its own.
                && job.template.kind.as_str() != punctual_model::channel::KIND
                && let Some(mut found) = (Diagnosis { reader, now: self.now }).retrying(&job)
            {
                let queue = reader
                    .queue_name(job.queue)
                    .map(ToString::to_string)
                    .unwrap_or_default();
                found.what = format!("in queue {queue} failed repeatedly and will be retried");
                found.shared = Some(SharedCause::Waiting(
                    job.queue,
                    format!("retrying {}", tenant.0),
                ));
                self.add(self.problem(reader, tenant, job.queue, None, found));
            }
        }
        Ok(())
    }

    /// Finds ready jobs that have waited for too long.
    pub(super) fn late_jobs(&mut self) -> Result<(), Fault> {
        let replica = &self.api.replica;
        let (mut lines, keys): (Vec<_>, Vec<_>) = {
            let memory = replica.memory();
            let lines = memory.counts.iter().filter(|((queue, tenant), counts)| {
                counts.ready > 0 && self.sees(&memory, *tenant, *queue)
            });
            let keys = memory
                .keys
                .iter()
                .filter(|((tenant, _), key)| key.parked > 0 && self.tenants.contains_key(tenant));
            (
                lines.map(|(line, counts)| (*line, counts.ready)).collect(),
                keys.map(|(name, _)| name.clone()).collect(),
            )
        };
        lines.sort_by_key(|(_, ready)| std::cmp::Reverse(*ready));
        // Many queues share the work. Each is examined, longest first, until its tenant's list is full.
        let share = |parts: usize| (EXAMINED_MAX / parts.max(1)).clamp(1, EXPLAIN_READY.longest());
        for ((queue, tenant), ready) in &lines {
            if !self.full_tenants.contains(tenant) {
                self.late_in_queue(*queue, *tenant, *ready, share(lines.len()))?;
            }
        }
        for (tenant, key) in &keys {
            let ids = replica.read().parked_since(
                *tenant,
                key,
                self.now.minus(LATE_IF_BUSY),
                share(keys.len()),
            )?;
            ids.iter()
                .try_for_each(|id| self.late_job(*tenant, id, 1))?;
        }
        Ok(())
    }

    fn late_in_queue(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        ready: u64,
        max: usize,
    ) -> Result<(), Fault> {
        let ids = {
            let reader = &self.api.replica.read();
            let limit = Diagnosis {
                reader,
                now: self.now,
            }
            .late_after(queue);
            reader.ready_since(queue, tenant, self.now.minus(limit), max)?
        };
        for (place, id) in ids.iter().enumerate() {
            // The last job examined stands for those behind it.
            let count = if place + 1 == max {
                ready.saturating_sub(width::to_u64(place))
            } else {
                1
            };
            self.late_job(tenant, id, count)?;
        }
        Ok(())
    }

    fn late_job(&mut self, tenant: TenantNo, id: &ExecutionId, count: u64) -> Result<(), Fault> {
        let reader = &self.api.replica.read();
        if let Some((job, is_leased)) = self.suspect(reader, tenant, id)?
            && !is_leased
            && !job.template.labels.contains_key(crate::UNLISTED_LABEL)
            && let Some(found) = (Diagnosis {
                reader,
                now: self.now,
            })
            .waiting(&job)
        {
            let mut problem = self.problem(
                reader,
                tenant,
                job.queue,
                job.occurrence.as_ref().map(|of| &of.schedule),
                found,
            );
            problem.shown.count = count;
            self.add_late(problem);
        }
        Ok(())
    }

    /// Marks the schedules with old leases or stopped parents, and those that the cluster noted below feature level 4.
    pub(super) fn unindexed_suspects(&mut self) -> Result<(), Fault> {
        let replica = &self.api.replica;
        let (leases, parents): (Vec<_>, Vec<_>) = {
            let (memory, is_examined) = (replica.memory(), |no: &TenantNo| {
                self.tenants.contains_key(no)
            });
            let noted = memory
                .cluster
                .troubled
                .iter()
                .filter(|(no, _)| is_examined(no));
            self.suspects.extend(noted.cloned());
            let old = memory
                .leases
                .values()
                .filter(|it| self.now.since(it.granted_at) >= HUNG_MIN && is_examined(&it.tenant));
            let parents = memory.followers.keys().filter(|(no, _)| is_examined(no));
            (
                old.map(|it| (it.tenant, it.execution.clone())).collect(),
                parents.cloned().collect(),
            )
        };
        for (tenant, id) in leases {
            self.suspect(&replica.read(), tenant, &id)?;
        }
        for (tenant, parent) in parents {
            let reader = replica.read();
            if reader
                .schedule(tenant, &parent)?
                .is_none_or(|(_, status)| status.state != ScheduleState::Active)
            {
                self.suspects.extend(
                    reader
                        .followers_of(tenant, &parent)
                        .into_iter()
                        .map(|id| (tenant, id)),
                );
            }
        }
        Ok(())
    }

    /// Examines one schedule.
    pub(super) fn schedule(&mut self, tenant: TenantNo, id: &ScheduleId) -> Result<(), Fault> {
        let reader = &self.api.replica.read();
        let rows = reader.schedule(tenant, id)?;
        let Some((row, status)) = rows.filter(|(row, _)| self.sees(reader, tenant, row.queue))
        else {
            return Ok(());
        };
        let found = Diagnosis {
            reader,
            now: self.now,
        }
        .schedule(&row, &status)?;
        let announced = status
            .evidence
            .as_ref()
            .and_then(|it| it.announced.as_deref());
        let is_news = match &found {
            Some(it) => {
                announced != Some(it.cause)
                    && !it.is_minor(self.now)
                    && wants_problems(reader, &row)
            }
            // While a run is open, wait for its outcome.
            None => announced.is_some() && status.open.is_empty(),
        };
        if is_news {
            let text = |it: &Finding| {
                (
                    it.cause.to_owned(),
                    format!("{}. Next: {}", it.sentence("it", true), it.next_step),
                )
            };
            self.changes.push(ProblemChange {
                tenant,
                schedule: id.clone(),
                succeeded: status.succeeded,
                problem: found.as_ref().map(text),
            });
        }
        if let Some(found) = found {
            self.suspects.extend(
                reader
                    .followers_of(tenant, id)
                    .into_iter()
                    .map(|id| (tenant, id)),
            );
            let grew_at = found.paused_at.max(Some(found.since));
            let mut problem = self.problem(reader, tenant, row.queue, Some(id), found);
            problem.grew_at = grew_at;
            // Waiting jobs were counted with their queue.
            if problem.shown.object == About::Queue
                && self.found.contains_key(&(tenant, problem.shown.id.clone()))
            {
                problem.shown.count = 0;
            }
            self.add(problem);
        }
        Ok(())
    }

    fn problem(
        &self,
        reader: &StateReader<'_>,
        tenant: TenantNo,
        queue: QueueNo,
        schedule: Option<&ScheduleId>,
        found: Finding,
    ) -> Problem {
        let found = found.with_memory_shortage(self.api, tenant);
        let own = schedule.map(ScheduleId::as_str).unwrap_or_default();
        let (object, name, subject, counted) = match &found.shared {
            None => (
                About::Schedule,
                own,
                schedule
                    .map(|id| schedule_subject(tenant, id))
                    .unwrap_or_default(),
                None,
            ),
            Some(SharedCause::Waiting(queue, blocker)) => {
                let name = reader
                    .queue_name(*queue)
                    .map(|name| name.as_str())
                    .unwrap_or_default();
                (
                    About::Queue,
                    name,
                    format!("queue {name} {blocker}"),
                    Some("job"),
                )
            }
            Some(SharedCause::Tenant(cause)) => (
                About::Schedule,
                own,
                format!("{} {cause}", tenant.0),
                Some("schedule"),
            ),
            Some(SharedCause::ClusterPause) => (
                About::Cluster,
                "",
                CLUSTER_PAUSE.to_owned(),
                Some("schedule"),
            ),
        };
        let detail = found.sentence(
            if counted.is_some() { "" } else { own },
            self.sees_payloads(reader, tenant, queue),
        );
        let mut problem = Problem::new(
            tenant,
            &subject,
            concern(object, name, found.cause, detail.trim_start().to_owned()),
        );
        let shown = &mut problem.shown;
        shown.execution_id = found.execution.as_ref().map(ToString::to_string);
        problem.incident = format!(
            "{} {} {}",
            found.cause,
            found.since.millis(),
            shown.execution_id.as_deref().unwrap_or_default()
        );
        (shown.count, shown.next_step, shown.since) =
            (1, found.next_step, Some(found.since.into()));
        shown.schedules.extend(schedule.map(ToString::to_string));
        // A cause that spans queues includes schedules that a token for some queues cannot see.
        shown.can_acknowledge = counted != Some("schedule") || self.rights.allows_all_queues();
        (problem.counted, problem.error_group) = (counted, found.error_group);
        problem
    }
}
