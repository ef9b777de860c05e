//! Adds methods to [`StateFixture`] that build and apply schedule commands, as the leader and the API would.

use super::{START, StateFixture, TENANT, template};
use crate::memory::read;
use punctual_base::ids::{ExecutionId, QueueId, ScheduleId, TenantId};
use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::Outcome;
use punctual_model::command::schedules::{
    DeleteSchedule, FireOccurrences, PauseSchedule, Plan, PutSchedule, ResumeSchedule,
    ScheduleCommand, Seen, Step, TriggerSchedule,
};
use punctual_model::command::{Command, Expect};
use punctual_model::execution::Cause;
use punctual_model::history::{AuditRecord, LedgerRow};
use punctual_model::schedule::{
    Planned, Schedule, ScheduleSpec, ScheduleStatus, SkipReason, SkipRecord,
};
use punctual_store::{Family, keys, value};

/// The `n`-th whole minute after the start of the test.
pub(crate) const fn minute(n: u64) -> Timestamp {
    START.plus(Millis::minutes(n))
}

/// Builds a plan in which occurrences up to `cursor` are handled and the next one is at `next`, without jitter.
pub(crate) fn plan(cursor: Timestamp, next: Option<Timestamp>) -> Plan {
    Plan {
        cursor,
        next: next.map(planned),
    }
}

/// An occurrence without jitter.
fn planned(nominal_at: Timestamp) -> Planned {
    Planned {
        nominal_at,
        due_at: nominal_at,
    }
}

/// Builds a step that creates the occurrence at `nominal_at`.
pub(crate) fn create(nominal_at: Timestamp) -> Step {
    Step::Create {
        planned: planned(nominal_at),
        cause: Cause::Due,
    }
}

/// Builds a record of `count` skipped scheduled times.
pub(crate) fn skip(from: Timestamp, to: Timestamp, count: u64, reason: SkipReason) -> SkipRecord {
    SkipRecord {
        from,
        to,
        count,
        at_least: false,
        reason,
        blocker: None,
        local: None,
        parent: None,
    }
}

/// Builds a command that creates a schedule in the `default` tenant and queue, firing every minute from the start of
/// the test.
pub(crate) fn a_put(id: &str) -> PutSchedule {
    let every = When::Every {
        every: Millis::minutes(1),
        anchor: START,
    };
    PutSchedule {
        tenant: TenantId::default_tenant(),
        id: schedule_id(id),
        queue: QueueId::default_queue(),
        spec: ScheduleSpec::new(template(), RuleSpec::new(every)),
        plan: plan(START, Some(minute(1))),
        seen: None,
        expect: Expect::Any,
        dropped: Vec::new(),
        kept: None,
        create_paused: false,
        basis: Default::default(),
    }
}

fn schedule_id(id: &str) -> ScheduleId {
    ScheduleId::new(id).expect("a schedule id")
}

impl StateFixture {
    /// A schedule of tenant `default`, if there is one.
    pub(crate) fn find_schedule(&self, id: &str) -> Option<(Schedule, ScheduleStatus)> {
        let id = schedule_id(id);
        let row = read(&self.store, Family::Live, &keys::schedule(TENANT, &id));
        let status = read(&self.store, Family::Live, &keys::status(TENANT, &id));
        row.expect("reads").zip(status.expect("reads"))
    }

    /// Reads a schedule of tenant `default`, and panics if there is none.
    pub(crate) fn schedule(&self, id: &str) -> (Schedule, ScheduleStatus) {
        self.find_schedule(id)
            .unwrap_or_else(|| panic!("there is no schedule {id}"))
    }

    /// Reads a schedule's status, and panics if there is none.
    pub(crate) fn status(&self, id: &str) -> ScheduleStatus {
        self.schedule(id).1
    }

    /// Returns the schedule's current versions and progress, which commands carry as their precondition.
    pub(crate) fn seen(&self, id: &str) -> Seen {
        let (schedule, status) = self.schedule(id);
        Seen {
            basis: status.basis,
            incarnation: schedule.incarnation,
            generation: schedule.generation,
            cursor: status.cursor,
        }
    }

    /// Creates or replaces a schedule, using its current state as the command's precondition.
    pub(crate) fn put_seen(&mut self, mut put: PutSchedule) -> Outcome {
        put.seen = self
            .find_schedule(put.id.as_str())
            .map(|_| self.seen(put.id.as_str()));
        self.one(Command::Schedule(ScheduleCommand::Put(Box::new(put))))
    }

    /// Fires a schedule, using its current state as the command's precondition.
    pub(crate) fn fire(&mut self, id: &str, steps: Vec<Step>, plan: Plan) -> Outcome {
        let seen = self.seen(id);
        self.fire_seen(id, seen, steps, plan)
    }

    /// Fires a schedule with the given precondition `seen`, which may be outdated.
    pub(crate) fn fire_seen(
        &mut self,
        id: &str,
        seen: Seen,
        steps: Vec<Step>,
        plan: Plan,
    ) -> Outcome {
        self.one(Command::Schedule(ScheduleCommand::Fire(FireOccurrences {
            tenant: TENANT,
            id: schedule_id(id),
            seen,
            steps,
            plan,
            catching_up: None,
        })))
    }

    /// Fires a schedule and returns the executions created.
    pub(crate) fn fired(&mut self, id: &str, steps: Vec<Step>, plan: Plan) -> Vec<ExecutionId> {
        match self.fire(id, steps, plan) {
            Outcome::Fired { created, .. } => created,
            other => panic!("fire answered {other:?}"),
        }
    }

    pub(crate) fn pause(&mut self, id: &str, until: Option<Timestamp>) -> Outcome {
        self.one(Command::Schedule(ScheduleCommand::Pause(PauseSchedule {
            tenant: TenantId::default_tenant(),
            id: schedule_id(id),
            expect: Expect::Any,
            until,
        })))
    }

    /// Resumes a schedule, using its current state as the command's precondition.
    pub(crate) fn resume(&mut self, id: &str, steps: Vec<Step>, plan: Plan) -> Outcome {
        let command = self.a_resume(id, steps, plan);
        self.one(command)
    }

    /// Builds a resume command, using the schedule's current state as its precondition.
    pub(crate) fn a_resume(&self, id: &str, steps: Vec<Step>, plan: Plan) -> Command {
        Command::Schedule(ScheduleCommand::Resume(ResumeSchedule {
            tenant: TenantId::default_tenant(),
            id: schedule_id(id),
            expect: Expect::Any,
            seen: self.seen(id),
            plan,
            steps,
        }))
    }

    pub(crate) fn delete_schedule(&mut self, id: &str) -> Outcome {
        self.one(Command::Schedule(ScheduleCommand::Delete(DeleteSchedule {
            tenant: TenantId::default_tenant(),
            id: schedule_id(id),
            expect: Expect::Any,
            cancel_open: None,
        })))
    }

    /// Triggers a schedule manually, with its own policies and payload.
    pub(crate) fn trigger(&mut self, id: &str) -> Outcome {
        let command = Self::a_trigger(id);
        self.one(Command::Schedule(ScheduleCommand::Trigger(command)))
    }

    /// Builds a trigger command without overrides.
    pub(crate) fn a_trigger(id: &str) -> TriggerSchedule {
        TriggerSchedule {
            tenant: TenantId::default_tenant(),
            id: schedule_id(id),
            payload: None,
            overlap: None,
            traceparent: None,
            requires: None,
            seen_queue: None,
            cancels: Vec::new(),
        }
    }

    /// Returns the skip records of all schedules, starting with the oldest time bucket of the history.
    pub(crate) fn skips(&self) -> Vec<SkipRecord> {
        let tagged = |key: &[u8]| key.get(9) == Some(&keys::OCCURRENCE);
        let rows = self.rows(Family::History, &[]).into_iter();
        rows.filter(|(key, _)| tagged(key))
            .filter_map(|(_, bytes)| match value::decode(&bytes) {
                Ok(LedgerRow::Skipped { record, .. }) => Some(record),
                Ok(LedgerRow::Ran { .. }) => None,
                Err(fault) => panic!("a ledger row: {fault}"),
            })
            .collect()
    }

    /// The actions of all audit records, by log position.
    pub(crate) fn audited(&self) -> Vec<String> {
        let mut found: Vec<(Vec<u8>, String)> = Vec::new();
        for (key, bytes) in self.rows(Family::History, &[]) {
            if key.get(9) == Some(&keys::AUDIT) {
                let record: AuditRecord = value::decode(&bytes).expect("an audit record");
                let place = key.get(10..).expect("an audit key").to_vec();
                found.push((place, format!("{} {}", record.action, record.target)));
            }
        }
        found.sort();
        found.into_iter().map(|(_, what)| what).collect()
    }
}
