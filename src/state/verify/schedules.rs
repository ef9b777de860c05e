//! Verifies schedules, their status rows and their earlier definitions.

use super::StateVerifier;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_model::calendars::CalendarUse;
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::Execution;
use punctual_model::schedule::{
    GENERATIONS_MAX, GroupCount, RECENT_MAX, Schedule, ScheduleState, ScheduleStatus,
};
use punctual_store::{Family, keys};

/// The timer that a schedule must have, given its status.
pub(super) fn due_entry(
    schedule: (TenantNo, &ScheduleId),
    status: &ScheduleStatus,
) -> Option<DueEntry> {
    let kind = match status.state {
        ScheduleState::Active => DueKind::Occurrence,
        ScheduleState::Paused(_) => DueKind::PauseEnd,
        ScheduleState::Completed { .. } => DueKind::Removal,
    };
    status.due_key.map(|key| DueEntry {
        key,
        tenant: schedule.0,
        kind,
        id: schedule.1.as_str().to_owned(),
    })
}

/// Returns a schedule's `not_succeeded_within` timer, if it is set.
pub(super) fn alarm_entry(
    schedule: (TenantNo, &ScheduleId),
    status: &ScheduleStatus,
) -> Option<DueEntry> {
    let key = status.alarm?.due_key?;
    Some(DueEntry {
        key,
        tenant: schedule.0,
        kind: DueKind::Alarm,
        id: schedule.1.as_str().to_owned(),
    })
}

impl StateVerifier<'_> {
    /// Checks a schedule's definition row and its status row.
    pub(super) fn schedule(&mut self, key: &[u8], schedule: &Schedule) -> Result<(), Fault> {
        self.count("schedules");
        self.is_listed_as_follower(schedule);
        let (tenant, id) = (schedule.tenant, &schedule.id);
        let name = || format!("schedule {}/{id}", tenant.0);
        if key != keys::schedule(tenant, id) {
            self.problem(name, "the row is stored under the key of another schedule");
        }
        if !self.memory.tenants.contains_key(&tenant) {
            self.problem(name, "the row refers to a tenant that does not exist");
        }
        if !self.memory.queues.contains_key(&schedule.queue) {
            self.problem(name, "the schedule's queue does not exist");
        }
        self.counts
            .entry((schedule.queue, tenant))
            .or_default()
            .schedules += 1;
        self.usage.entry(tenant).or_default().schedules += 1;
        if let Some(group) = &schedule.spec.group {
            let counter = keys::group_count(tenant, group, schedule.queue);
            *self.group_counts.entry(counter).or_default() += 1;
            let entry = keys::group_member(tenant, group, id.as_str());
            if self.view.get(Family::Live, &entry)?.is_none() {
                self.problem(name, "the schedule is not listed in its schedule group");
            }
        }
        for calendar in &schedule.spec.rule.calendars {
            *self
                .calendar_use
                .entry((tenant, calendar.clone()))
                .or_default() += 1;
            if self
                .memory
                .calendar_data
                .versions(tenant, calendar)
                .is_empty()
            {
                self.problem(
                    name,
                    format!("the schedule's calendar {calendar} does not exist"),
                );
            }
        }
        match self.read::<ScheduleStatus>(Family::Live, &keys::status(tenant, id))? {
            None => self.problem(name, "the schedule has no status row"),
            Some(status) => {
                self.next_event(schedule, &status)?;
                if status.evidence.as_ref().is_some_and(|it| it.is_indexed) {
                    self.require_problem_entry(&keys::problem(
                        tenant,
                        keys::ProblemRow::Schedule,
                        id.as_str(),
                    ))?;
                }
                if let Some(member) = status.evidence.as_ref().and_then(|it| it.member.as_ref()) {
                    let key = crate::problems::groups::member_key(tenant, id.as_str(), member);
                    self.require_problem_entry(&key)?;
                }
                for execution in &status.open {
                    self.check_open_execution(schedule, execution)?;
                }
                if !status.buffered.is_empty() && status.buffered.len() >= status.open.len() {
                    self.problem(
                        name,
                        "the schedule has executions waiting for an earlier run, but no earlier run is open",
                    );
                }
                if status.recent.len() > RECENT_MAX {
                    self.problem(name, "the schedule stores too many recent outcomes");
                }
            }
        }
        Ok(())
    }

    /// Checks that the entry `key` in a schedule group's index refers to a schedule that is in that group.
    pub(super) fn group_member(&mut self, key: &[u8]) -> Result<(), Fault> {
        if let Some((tenant, group, name)) = keys::split_group_key(key) {
            let row = [&keys::of_tenant(keys::SCHEDULE, tenant), name].concat();
            let row: Option<Schedule> = self.read(Family::Live, &row)?;
            if row.is_some_and(|row| row.spec.group == Some(group)) {
                return Ok(());
            }
        }
        let what = "the entry belongs to no schedule of this schedule group";
        self.problem(|| super::row_name(Family::Live, key), what);
        Ok(())
    }

    pub(super) fn group_count(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        if let Some(row) = self.decode::<GroupCount>(Family::Live, key, bytes)? {
            *self.group_counts.entry(key.to_vec()).or_default() -= i128::from(row.schedules);
        }
        Ok(())
    }

    /// Reports each schedule group whose stored count differs from the number of schedules found. Call this after all
    /// schedules have been read.
    pub(super) fn recount_groups(&mut self) {
        for (key, more) in std::mem::take(&mut self.group_counts) {
            if more != 0 {
                let what =
                    format!("the schedule group has {more} more schedules than its counter says");
                self.problem(|| super::row_name(Family::Live, &key), what);
            }
        }
    }

    /// Checks each calendar's usage counter against the number of schedules that refer to it.
    pub(super) fn calendars(&mut self) -> Result<(), Fault> {
        let memory = self.memory;
        for row in memory
            .calendar_data
            .calendars
            .values()
            .flat_map(|own| own.values())
        {
            let name = || format!("calendar {}/{}", row.tenant.0, row.id);
            let key = keys::calendar_use(row.tenant, row.id.as_str());
            let kept = self
                .read::<CalendarUse>(Family::Meta, &key)?
                .unwrap_or_default()
                .schedules;
            let found = self
                .calendar_use
                .remove(&(row.tenant, row.id.to_string()))
                .unwrap_or(0);
            if kept != found {
                self.problem(name, format!("the stored counter says that {kept} schedules use the calendar, but a recount gives {found}"));
            }
            if !memory.tenants.contains_key(&row.tenant) {
                self.problem(name, "the row refers to a tenant that does not exist");
            }
        }
        Ok(())
    }

    /// Checks that a schedule's next occurrence and timers match its state.
    fn next_event(&mut self, schedule: &Schedule, status: &ScheduleStatus) -> Result<(), Fault> {
        let (tenant, id) = (schedule.tenant, &schedule.id);
        let name = || format!("schedule {}/{id}", tenant.0);
        let wanted = match &status.state {
            ScheduleState::Active => {
                if crate::schedules::is_over(schedule, status) {
                    self.problem(
                        name,
                        "the schedule is active, but has no next occurrence and no open execution",
                    );
                }
                status.next.is_some()
            }
            ScheduleState::Paused(pause) => pause.until.is_some(),
            ScheduleState::Completed { .. } => {
                if !status.open.is_empty() {
                    self.problem(name, "the schedule is completed, but has open executions");
                }
                true
            }
        };
        let is_active = status.state == ScheduleState::Active;
        if !is_active && status.next.is_some() {
            self.problem(
                name,
                "the schedule is not active, but has a next occurrence",
            );
        }
        if status
            .next
            .is_some_and(|next| next.nominal_at <= status.cursor)
        {
            self.problem(
                name,
                "the schedule's next occurrence has already been fired or skipped",
            );
        }
        match due_entry((tenant, id), status) {
            None if wanted => self.problem(
                name,
                "the schedule will never fire, because it has no due index entry",
            ),
            Some(_) if !wanted => self.problem(name, "the schedule has a timer, but no next run"),
            Some(entry) if !self.has_due(&entry)? => {
                self.problem(
                    name,
                    format!("the schedule's due index entry is missing: {entry:?}"),
                );
            }
            None | Some(_) => {}
        }
        if let Some(entry) = alarm_entry((tenant, id), status)
            && !self.has_due(&entry)?
        {
            self.problem(
                name,
                format!("the timer for the schedule's not_succeeded_within notification is missing: {entry:?}"),
            );
        }
        Ok(())
    }

    /// Checks that an execution in the schedule's open list is open and belongs to that schedule.
    fn check_open_execution(&mut self, schedule: &Schedule, id: &ExecutionId) -> Result<(), Fault> {
        let tenant = schedule.tenant;
        let row: Option<Execution> = self.read(Family::Live, &keys::execution(tenant, id))?;
        let is_own = row
            .and_then(|row| row.occurrence)
            .is_some_and(|o| o.schedule == schedule.id && o.incarnation == schedule.incarnation);
        if !is_own {
            let name = || format!("schedule {}/{}", tenant.0, schedule.id);
            self.problem(
                name,
                format!("the schedule lists {id} as one of its open executions, but has no such open execution"),
            );
        }
        Ok(())
    }

    /// Checks that a status row has a matching schedule definition.
    pub(super) fn status(&mut self, key: &[u8]) -> Result<(), Fault> {
        let definition = [&[keys::SCHEDULE], key.get(1..).unwrap_or_default()].concat();
        if self.view.get(Family::Live, &definition)?.is_none() {
            self.problem(
                || super::row_name(Family::Live, key),
                "the status row belongs to no schedule",
            );
        }
        Ok(())
    }

    /// Checks that an earlier definition belongs to the existing schedule rather than a deleted one with the same name,
    /// and is recent enough to be kept.
    pub(super) fn generation(&mut self, key: &[u8], former: &Schedule) -> Result<(), Fault> {
        self.count("earlier definitions");
        let (tenant, id) = (former.tenant, &former.id);
        let own = keys::generation(tenant, id, former.incarnation, former.generation);
        let now: Option<Schedule> = self.read(Family::Live, &keys::schedule(tenant, id))?;
        let belongs = now.is_some_and(|now| {
            now.incarnation == former.incarnation
                && former.generation < now.generation
                && former.generation + GENERATIONS_MAX > now.generation
        });
        if !belongs || key != own {
            let name = || format!("definition {} of {}/{id}", former.generation, tenant.0);
            self.problem(name, "the row belongs to no schedule");
        }
        Ok(())
    }
}
