//! Verifies open executions and live leases.

use super::schedules::{alarm_entry, due_entry};
use super::{StateVerifier, row_name};
use crate::context::payload_len;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_model::dependency::DependencyStatus;
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::{Execution, ExecutionState, StoredPayload};
use punctual_model::history::{ChosenId, UniqueHolder};
use punctual_model::lease::Lease;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_store::{Family, keys};

/// Returns the timer that an open execution should have.
pub(super) fn due_of(execution: &Execution) -> Option<DueEntry> {
    let kind = match execution.state {
        ExecutionState::Ready => DueKind::StartDeadline,
        _ => DueKind::Execution,
    };
    execution.due_key.map(|key| DueEntry {
        key,
        tenant: execution.tenant,
        kind,
        id: execution.id.as_str().to_owned(),
    })
}

/// Returns the key that a ready execution should have in its ready queue or its concurrency key's waiting list.
pub(super) fn queue_key_of(execution: &Execution) -> Option<Vec<u8>> {
    let at = execution.line_at?;
    let (tenant, priority, id) = (execution.tenant, execution.template.priority, &execution.id);
    if !execution.parked {
        return Some(keys::ready(execution.queue, tenant, priority, at, id));
    }
    let name = execution.template.concurrency_key.as_deref()?;
    Some(keys::parked(tenant, name, priority, at, id))
}

fn name(execution: &Execution) -> String {
    format!("execution {}/{}", execution.tenant.0, execution.id)
}

impl StateVerifier<'_> {
    /// Verifies every row of the `live` column family.
    pub(super) fn live(&mut self) -> Result<(), Fault> {
        self.each(Family::Live, |check, key, bytes| {
            let family = Family::Live;
            match key.first() {
                Some(&keys::EXECUTION) => match check.decode(family, key, bytes)? {
                    Some(row) => check.execution(key, &row),
                    None => Ok(()),
                },
                Some(&keys::LEASE) => match check.decode(family, key, bytes)? {
                    Some(row) => check.lease(key, &row),
                    None => Ok(()),
                },
                Some(&keys::SCHEDULE) => match check.decode(family, key, bytes)? {
                    Some(row) => check.schedule(key, &row),
                    None => Ok(()),
                },
                Some(tag) if super::control::TAGS.contains(tag) => check.control(key, bytes),
                Some(&keys::GENERATION) => match check.decode(family, key, bytes)? {
                    Some(row) => check.generation(key, &row),
                    None => Ok(()),
                },
                Some(&keys::LABEL) => check.label_entry(family, key),
                Some(&keys::STATUS) => check.status(key),
                Some(&keys::GROUP_MEMBER) => check.group_member(key),
                Some(&keys::GROUP_COUNT) => check.group_count(key, bytes),
                Some(&keys::SEQUENCE) => check.sequence(key, bytes),
                Some(&keys::SEQUENCE_MEMBER) => check.sequence_member(key, bytes),
                Some(&keys::PROBLEM) => check.problem_row(key, bytes),
                Some(tag) if super::batches_and_chains::TAGS.contains(tag) => {
                    check.group_row(key, bytes)
                }
                _ => {
                    check.problem(
                        || row_name(family, key),
                        "the row's key has an unknown type",
                    );
                    Ok(())
                }
            }
        })
    }

    fn execution(&mut self, key: &[u8], execution: &Execution) -> Result<(), Fault> {
        if execution.is_watched {
            self.require_watched(execution)?;
        }
        self.count("open executions");
        self.is_indexed(Family::Live, key, execution)?;
        let name = || name(execution);
        if key != keys::execution(execution.tenant, &execution.id) {
            self.problem(
                name,
                "the row is stored under a key that does not match its content",
            );
        }
        self.usage.entry(execution.tenant).or_default().open += 1;
        if self.memory.lease(execution.tenant, &execution.id).is_some() {
            self.leased(execution)?;
        } else {
            self.waits_somewhere(execution)?;
        }
        self.side_rows(execution)?;
        self.dependencies(execution)?;
        self.is_in_its_sequence(execution)?;
        self.is_known(execution)
    }

    /// Checks that a leased execution has no timer and is in no queue.
    fn leased(&mut self, execution: &Execution) -> Result<(), Fault> {
        let name = || name(execution);
        let pair = (execution.queue, execution.tenant);
        self.counts.entry(pair).or_default().leased += 1;
        self.usage.entry(execution.tenant).or_default().leased += 1;
        if let Some(entry) = due_of(execution)
            && self.has_due(&entry)?
        {
            self.problem(
                name,
                "the execution is running, but still has a timer in the due index",
            );
        }
        if let Some(key) = queue_key_of(execution)
            && self.view.get(Family::Queues, &key)?.is_some()
        {
            self.problem(
                name,
                "the execution is running, but is still in a ready queue",
            );
        }
        Ok(())
    }

    /// Checks that an unleased execution is in a ready queue, is in a concurrency key's waiting list, or has a timer,
    /// as its state requires.
    fn waits_somewhere(&mut self, execution: &Execution) -> Result<(), Fault> {
        let name = || name(execution);
        let counts = self
            .counts
            .entry((execution.queue, execution.tenant))
            .or_default();
        match (execution.state, execution.parked) {
            (ExecutionState::Waiting, false) => counts.waiting += 1,
            (ExecutionState::BackingOff, false) => counts.backing_off += 1,
            (ExecutionState::Ready, true) => counts.parked += 1,
            (ExecutionState::Ready, false) => counts.ready += 1,
            (state, parked) => {
                let parked = if parked { " and parked" } else { "" };
                self.problem(
                    name,
                    format!(
                        "the execution is stored as waiting to run, but its state is {}{parked}",
                        state.as_str()
                    ),
                );
                return Ok(());
            }
        }
        if execution.state == ExecutionState::Ready {
            if execution.parked {
                let key = execution
                    .template
                    .concurrency_key
                    .clone()
                    .unwrap_or_default();
                *self.parked.entry((execution.tenant, key)).or_default() += 1;
            }
            let queue_key = queue_key_of(execution);
            let there = match queue_key {
                Some(key) => self.view.get(Family::Queues, &key)?.is_some(),
                None => false,
            };
            if !there {
                self.problem(name, "the execution is ready, but is missing from its queue, so no worker can claim it");
            }
        }
        match due_of(execution) {
            Some(entry) if !self.has_due(&entry)? => {
                self.problem(name, format!("the execution will not become due, because its due index entry is missing: {entry:?}"));
            }
            None if execution.dependency_status() == DependencyStatus::Pending => {}
            None if execution.waits_in_sequence() => {}
            None if execution.is_host_run() && execution.started_at.is_some() => {
                self.has_batch(execution)?
            }
            None if execution.state != ExecutionState::Ready && !execution.buffered => {
                self.problem(name, "the execution will never become ready, because it has no timer in the due index");
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that an execution with unmet dependencies is waiting, and that each dependency lists it as a dependent.
    fn dependencies(&mut self, execution: &Execution) -> Result<(), Fault> {
        let name = || name(execution);
        if execution.dependency_status() != DependencyStatus::Met
            && execution.state != ExecutionState::Waiting
        {
            self.problem(
                name,
                "the execution is not waiting, although its dependencies are not met",
            );
        }
        let awaited = execution
            .awaited
            .iter()
            .filter(|a| a.status() == DependencyStatus::Pending);
        for id in awaited.flat_map(|awaited| &awaited.open) {
            let first: Option<Execution> =
                self.read(Family::Live, &keys::execution(execution.tenant, id))?;
            if first.is_none_or(|first| !first.dependents.contains(&execution.id)) {
                self.problem(
                    name,
                    format!(
                        "the execution waits for {id}, but {id} does not list it as a dependent"
                    ),
                );
            }
        }
        Ok(())
    }

    fn side_rows(&mut self, execution: &Execution) -> Result<(), Fault> {
        let name = || name(execution);
        let tenant = execution.tenant;
        if execution.payload != StoredPayload::Inline {
            let body = self
                .view
                .get(Family::Body, &keys::body(tenant, &execution.id))?;
            let len = body.map(|body| body.len() as u64);
            if len != Some(u64::from(payload_len(execution))) {
                self.problem(
                    name,
                    "the execution's payload is missing or has the wrong size",
                );
            }
        }
        if let Some(key) = &execution.unique_key {
            let holder: Option<UniqueHolder> =
                self.read(Family::Keys, &keys::unique(tenant, key))?;
            if holder.is_none_or(|row| {
                row.execution != execution.id && row.next.as_ref() != Some(&execution.id)
            }) {
                self.problem(
                    name,
                    "the execution has a unique key, but is not recorded as that key's holder",
                );
            }
        }
        if execution.chosen_id {
            let key = keys::pointer(&execution.id, tenant);
            let pointer: Option<ChosenId> = self.read(Family::Keys, &key)?;
            if pointer.is_none_or(|pointer| pointer.history.is_some()) {
                self.problem(
                    name,
                    "the execution has a client-chosen id, but the id index does not list it as open",
                );
            }
        }
        Ok(())
    }

    /// Checks that the execution's schedule, if it still exists, lists the execution as open.
    fn is_known(&mut self, execution: &Execution) -> Result<(), Fault> {
        let Some(occurrence) = execution.run_of() else {
            return Ok(());
        };
        let (tenant, id) = (execution.tenant, &occurrence.schedule);
        let schedule: Option<Schedule> = self.read(Family::Live, &keys::schedule(tenant, id))?;
        if schedule.is_none_or(|row| row.incarnation != occurrence.incarnation) {
            if execution.buffered {
                self.problem(
                    || name(execution),
                    "the execution waits for earlier runs of a schedule that no longer exists",
                );
            }
            return Ok(());
        }
        let status: Option<ScheduleStatus> = self.read(Family::Live, &keys::status(tenant, id))?;
        let (is_open, is_buffered) = status.map_or((false, false), |status| {
            let holds = |ids: &[ExecutionId]| ids.contains(&execution.id);
            (holds(&status.open), holds(&status.buffered))
        });
        if !is_open {
            self.problem(
                || name(execution),
                "the execution is missing from its schedule's list of open executions",
            );
        }
        if is_buffered != execution.buffered {
            self.problem(|| name(execution), "the execution and its schedule disagree on whether it is waiting for an earlier run");
        }
        Ok(())
    }

    fn lease(&mut self, key: &[u8], lease: &Lease) -> Result<(), Fault> {
        self.count("live leases");
        let name = || format!("lease on {}/{}", lease.tenant.0, lease.execution);
        let row: Option<Execution> = self.read(
            Family::Live,
            &keys::execution(lease.tenant, &lease.execution),
        )?;
        match row {
            None => self.problem(
                name,
                "the lease belongs to an execution that has finished or does not exist",
            ),
            Some(row) if row.queue != lease.queue => {
                self.problem(name, "the lease and its execution name different queues");
            }
            Some(_) => {}
        }
        if key != keys::lease(lease.tenant, &lease.execution) {
            self.problem(
                name,
                "the row is stored under a key that does not match its content",
            );
        }
        if lease.fencing_token > crate::replica::log_index_of(self.memory) {
            self.problem(
                name,
                "the lease's fencing token is higher than any that the cluster has issued",
            );
        }
        Ok(())
    }

    /// Whether `entry` is the current timer of the object that it names.
    pub(super) fn is_wanted(&mut self, entry: &DueEntry) -> Result<bool, Fault> {
        let tenant: TenantNo = entry.tenant;
        match entry.kind {
            DueKind::Execution | DueKind::StartDeadline => {
                let key = [
                    &[keys::EXECUTION],
                    &tenant.0.to_be_bytes()[..],
                    entry.id.as_bytes(),
                ];
                let row: Option<Execution> = self.read(Family::Live, &key.concat())?;
                Ok(row.as_ref().and_then(due_of).as_ref() == Some(entry))
            }
            DueKind::Notification => Ok(self.channel_wants(entry)),
            DueKind::Batch | DueKind::Join => self.group_wants(entry),
            DueKind::Occurrence | DueKind::Removal | DueKind::PauseEnd | DueKind::Alarm => {
                let Ok(id) = ScheduleId::new(&entry.id) else {
                    return Ok(false);
                };
                let row: Option<ScheduleStatus> =
                    self.read(Family::Live, &keys::status(tenant, &id))?;
                let wanted = row.and_then(|status| match entry.kind {
                    DueKind::Alarm => alarm_entry((tenant, &id), &status),
                    _ => due_entry((tenant, &id), &status),
                });
                Ok(wanted.as_ref() == Some(entry))
            }
        }
    }
}
