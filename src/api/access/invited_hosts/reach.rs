//! Follows a command to every queue in which it can start, change or end a job, and checks each.
//!
//! The matches list every command, so that a new one does not compile until it has a rule here.

use std::collections::BTreeSet;

use super::HostGuard;
use super::waiting_work::followed_batches;
use crate::Api;
use crate::access::covers;
use crate::request::Call;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueId, QueueNo, ScheduleId, TenantId, TenantNo};
use punctual_base::vocabulary::OperationAction;
use punctual_model::batch::BatchId;
use punctual_model::command::Command;
use punctual_model::command::control::ControlCommand;
use punctual_model::command::executions::{ExecutionCommand, OnConflict, SubmitExecution};
use punctual_model::command::operations::OperationCommand;
use punctual_model::command::outcome::Refusal;
use punctual_model::command::schedules::{PutSchedule, ScheduleCommand};
use punctual_model::operation::OperationSpec;
use punctual_model::schedule::{JobTemplate, Schedule};
use punctual_state::reader::StateReader;

/// Why a check ended early.
pub(super) enum Denial {
    Refused(Refusal),
    Failed(Fault),
}

type Checked = Result<(), Denial>;

impl Denial {
    pub(super) fn split(checked: Checked) -> Result<Result<(), Refusal>, Fault> {
        match checked {
            Ok(()) => Ok(Ok(())),
            Err(Self::Refused(refusal)) => Ok(Err(refusal)),
            Err(Self::Failed(fault)) => Err(fault),
        }
    }
}

impl From<Fault> for Denial {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

pub(super) struct Reach<'a> {
    pub(super) guard: &'a HostGuard,
    pub(super) api: &'a Api,
    pub(super) call: &'a Call,
}

impl Reach<'_> {
    pub(super) fn command(&self, command: &Command) -> Checked {
        match command {
            Command::Execution(it) => self.execution_command(it),
            Command::Schedule(it) => self.schedule_command(it),
            Command::Operation(OperationCommand::Create(it)) => {
                self.operation(&it.tenant, &it.spec)
            }
            Command::Operation(OperationCommand::Steer(it)) => {
                let state = self.api.state(self.call);
                let found = state.operations.get(&it.operation).and_then(|row| {
                    Some((state.tenants.get(&row.tenant)?.id.clone(), row.spec.clone()))
                });
                drop(state);
                found.map_or(Ok(()), |(tenant, spec)| self.operation(&tenant, &spec))
            }
            Command::Control(ControlCommand::Force(it)) => self.command(&it.write.command()),
            Command::Control(ControlCommand::Step(it)) => {
                let mut writes = it.items.iter().flat_map(|item| &item.writes);
                writes.try_for_each(|write| self.command(&write.command()))
            }
            // These change no job, or need an operator of the queue, or carry out what was checked before.
            Command::Admin(_)
            | Command::Lease(_)
            | Command::Operation(OperationCommand::Step(_))
            | Command::Control(
                ControlCommand::PutPlan(_)
                | ControlCommand::PutPart(_)
                | ControlCommand::Review(_)
                | ControlCommand::ReportStep(_)
                | ControlCommand::RecordScan(_)
                | ControlCommand::Steer(_),
            ) => Ok(()),
        }
    }

    fn execution_command(&self, command: &ExecutionCommand) -> Checked {
        match command {
            ExecutionCommand::Submit(it) => self.submission(it),
            ExecutionCommand::Cancel(it) => self.execution(&it.tenant, &it.id),
            ExecutionCommand::Delete(it) => self.execution(&it.tenant, &it.id),
            ExecutionCommand::Replay(it) => self.execution(&it.tenant, &it.id),
            ExecutionCommand::Reschedule(it) => self.execution(&it.tenant, &it.id),
            ExecutionCommand::CreateBatch(it) => {
                self.queue(&it.tenant, Some(&it.queue))?;
                it.follow_ups
                    .iter()
                    .try_for_each(|job| self.job(&it.tenant, &job.queue, &job.template))
            }
            ExecutionCommand::SteerBatch(it) => self.batch(&it.tenant, &it.id),
            ExecutionCommand::ProcessDue(_) => Ok(()),
        }
    }

    fn schedule_command(&self, command: &ScheduleCommand) -> Checked {
        match command {
            ScheduleCommand::Put(it) => self.put(it),
            ScheduleCommand::Create(it) => it.groups.iter().try_for_each(|group| {
                self.job(&it.tenant, &group.queue, &group.spec.template)?;
                self.ancestors(&it.tenant, group.spec.rule.parent_ids().to_vec())?;
                let ids = group.items.iter().map(|item| item.id.clone());
                self.descendants(&it.tenant, ids.collect()).map(drop)
            }),
            ScheduleCommand::Delete(it) => self.schedule(&it.tenant, &it.id),
            ScheduleCommand::Pause(it) => self.schedule(&it.tenant, &it.id),
            ScheduleCommand::Resume(it) => self.schedule(&it.tenant, &it.id),
            ScheduleCommand::Trigger(it) => self.schedule(&it.tenant, &it.id),
            // Only the leader, or an operator of all queues, submits these.
            ScheduleCommand::Retime(_)
            | ScheduleCommand::Fire(_)
            | ScheduleCommand::Remove(_)
            | ScheduleCommand::PutCalendar(_)
            | ScheduleCommand::PutZones(_)
            | ScheduleCommand::Replan(_) => Ok(()),
        }
    }

    /// Reads from a tenant, which is empty if it does not exist. The state is locked for one read at a time.
    fn read<T: Default>(
        &self,
        tenant: &TenantId,
        read: impl FnOnce(&StateReader<'_>, TenantNo) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let state = self.api.state(self.call);
        state
            .tenant_numbers
            .get(tenant)
            .map_or_else(|| Ok(T::default()), |no| read(&state, *no))
    }

    fn stored_schedule(
        &self,
        tenant: &TenantId,
        id: &ScheduleId,
    ) -> Result<Option<Schedule>, Fault> {
        Ok(self
            .read(tenant, |state, no| state.schedule(no, id))?
            .map(|(row, _)| row))
    }

    fn queue_name(&self, queue: QueueNo) -> Option<QueueId> {
        self.api.state(self.call).queue_name(queue).cloned()
    }

    fn queue(&self, tenant: &TenantId, queue: Option<&QueueId>) -> Checked {
        self.guard
            .check_queue(tenant, queue)
            .map_err(Denial::Refused)
    }

    fn job(&self, tenant: &TenantId, queue: &QueueId, job: &JobTemplate) -> Checked {
        let notified = job.notify.iter().map(|notify| &notify.queue);
        notified
            .chain([queue])
            .try_for_each(|queue| self.queue(tenant, Some(queue)))
    }

    fn stored_job(&self, tenant: &TenantId, queue: QueueNo, job: &JobTemplate) -> Checked {
        self.queue_name(queue)
            .map_or(Ok(()), |queue| self.job(tenant, &queue, job))
    }

    fn submission(&self, command: &SubmitExecution) -> Checked {
        let tenant = &command.tenant;
        self.job(tenant, &command.queue, &command.template)?;
        if let Some(unique) = &command.unique
            && matches!(
                unique.on_conflict,
                OnConflict::Replace | OnConflict::BufferOne
            )
        {
            for holder in self.read(tenant, |state, no| state.unique_holders(no, &unique.key))? {
                self.execution(tenant, &holder)?;
            }
        }
        command
            .batch
            .iter()
            .try_for_each(|add| self.batch(tenant, &add.batch))
    }

    /// The end of an execution can start the schedules that follow its own, and its batch's follow-ups.
    fn execution(&self, tenant: &TenantId, id: &ExecutionId) -> Checked {
        let Some(found) = self.read(tenant, |state, no| state.execution(no, id))? else {
            return Ok(());
        };
        let row = found.execution();
        self.stored_job(tenant, row.queue, &row.template)?;
        if let Some(member) = row.links.as_ref().and_then(|links| links.member.as_ref()) {
            self.follow_ups(tenant, &member.batch)?;
        }
        row.occurrence
            .iter()
            .try_for_each(|run| self.schedule(tenant, &run.schedule))
    }

    fn batch(&self, tenant: &TenantId, id: &BatchId) -> Checked {
        let Some(batch) = self.read(tenant, |state, no| state.batch(no, id))? else {
            return Ok(());
        };
        self.queue(tenant, Some(&batch.queue))?;
        for pattern in &batch.other_queues {
            let mut hosts = self
                .guard
                .hosts
                .keys()
                .filter(|it| covers(pattern, it.as_str()));
            hosts.try_for_each(|queue| self.queue(tenant, Some(queue)))?;
        }
        if let Some((run, _)) = &batch.hosts {
            self.schedule(tenant, &run.schedule)?;
        }
        self.follow_ups(tenant, id)
    }

    fn follow_ups(&self, tenant: &TenantId, batch: &BatchId) -> Checked {
        let jobs = self.read(tenant, |state, no| state.follow_ups(no, batch))?;
        jobs.iter()
            .try_for_each(|job| self.job(tenant, &job.queue, &job.template))
    }

    fn put(&self, put: &PutSchedule) -> Checked {
        let tenant = &put.tenant;
        self.job(tenant, &put.queue, &put.spec.template)?;
        let mut parents = put.spec.rule.parent_ids().to_vec();
        if let Some(row) = self.stored_schedule(tenant, &put.id)? {
            // Applications declare their schedules at every start, also those that a host's command follows.
            if row.spec == put.spec && self.queue_name(row.queue).as_ref() == Some(&put.queue) {
                return Ok(());
            }
            parents.retain(|id| !row.spec.rule.parent_ids().contains(id));
        }
        let mut linked = self.descendants(tenant, vec![put.id.clone()])?;
        if parents.is_empty() {
            return Ok(());
        }
        // A backfill that is under way would also run the schedules that a new parent links to its chain.
        linked.append(&mut parents);
        self.ancestors(tenant, linked)
    }

    pub(super) fn schedule(&self, tenant: &TenantId, id: &ScheduleId) -> Checked {
        self.descendants(tenant, vec![id.clone()]).map(drop)
    }

    /// Checks the schedules in `left` and all that run after them, and returns their names.
    fn descendants(
        &self,
        tenant: &TenantId,
        mut left: Vec<ScheduleId>,
    ) -> Result<Vec<ScheduleId>, Denial> {
        let mut seen = BTreeSet::new();
        while let Some(id) = left.pop() {
            if !seen.insert(id.clone()) {
                continue;
            }
            if let Some(row) = self.stored_schedule(tenant, &id)? {
                self.stored_job(tenant, row.queue, &row.spec.template)?;
            }
            left.extend(self.read(tenant, |state, no| Ok(state.followers_of(no, &id)))?);
        }
        Ok(seen.into_iter().collect())
    }

    /// Checks the schedules in `left` and all that they run after.
    fn ancestors(&self, tenant: &TenantId, mut left: Vec<ScheduleId>) -> Checked {
        let mut seen = BTreeSet::new();
        while let Some(id) = left.pop() {
            if seen.insert(id.clone())
                && let Some(row) = self.stored_schedule(tenant, &id)?
            {
                self.stored_job(tenant, row.queue, &row.spec.template)?;
                left.extend_from_slice(row.spec.rule.parent_ids());
            }
        }
        Ok(())
    }

    /// The leader runs an operation's steps without a token, so its filter must rule out the hosts beforehand.
    fn operation(&self, tenant: &TenantId, spec: &OperationSpec) -> Checked {
        let served = self
            .guard
            .hosts
            .values()
            .filter(|_| spec.selection.all_tenants);
        let tenants: BTreeSet<&TenantId> = served.chain([tenant]).collect();
        tenants
            .into_iter()
            .try_for_each(|tenant| self.operation_in(tenant, spec))
    }

    fn operation_in(&self, tenant: &TenantId, spec: &OperationSpec) -> Checked {
        let queue = spec
            .selection
            .queue
            .as_deref()
            .and_then(|name| QueueId::new(name).ok());
        if let Some(target) = spec.changes.as_ref().and_then(|set| set.queue.as_ref()) {
            self.queue(tenant, Some(target))?;
        }
        self.queue(tenant, queue.as_ref())?;
        if let Some(queue) = &queue
            && matches!(
                spec.action,
                OperationAction::Cancel | OperationAction::Replay
            )
        {
            self.batches_in(tenant, queue)?;
        }
        let selected = match &spec.selection.schedule {
            Some(id) => vec![id.clone()],
            None => self.parents_in(tenant, queue.as_ref())?,
        };
        let chain = self.descendants(tenant, selected)?;
        match spec.range.is_some_and(|range| range.chain) {
            true => self.ancestors(tenant, chain),
            false => Ok(()),
        }
    }

    /// Checks the follow-ups of the batches that can have members in `queue`.
    fn batches_in(&self, tenant: &TenantId, queue: &QueueId) -> Checked {
        let Some(no) = self.read(tenant, |_, no| Ok(Some(no)))? else {
            return Ok(());
        };
        let (batches, _) = followed_batches(self.api, no, |batch| {
            let mut others = batch.other_queues.iter();
            batch.queue == *queue || others.any(|it| covers(it, queue.as_str()))
        })?;
        batches
            .iter()
            .try_for_each(|id| self.follow_ups(tenant, id))
    }

    /// The schedules in `queue` that others run after.
    fn parents_in(
        &self,
        tenant: &TenantId,
        queue: Option<&QueueId>,
    ) -> Result<Vec<ScheduleId>, Fault> {
        let all: Vec<ScheduleId> = self.read(tenant, |state, no| {
            let own = state.followers.keys().filter(|(owner, _)| *owner == no);
            Ok(own.map(|(_, id)| id.clone()).collect())
        })?;
        let mut found = Vec::new();
        for id in all {
            let row = self.stored_schedule(tenant, &id)?;
            if row.is_some_and(|row| self.queue_name(row.queue).as_ref() == queue) {
                found.push(id);
            }
        }
        Ok(found)
    }
}
