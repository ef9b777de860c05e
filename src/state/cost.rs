//! Declares what each command costs: its items of work, the stored [`rows`] that it loads, and the definitions that it
//! adds to every node's memory. The leader uses these to admit commands and to fill log entries.

#![deny(clippy::wildcard_enum_match_arm)]

mod growth;
pub mod rows;

use crate::memory::MemoryState;
use crate::reader::StateReader;
use crate::replica::Replica;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_base::rule::When;
use punctual_model::batch::STEP_MEMBERS;
use punctual_model::command::Command;
use punctual_model::command::admin::AdminCommand as Admin;
use punctual_model::command::control::{ControlCommand as Control, ObjectWrite};
use punctual_model::command::executions::ExecutionCommand as Execution;
use punctual_model::command::leases::LeaseCommand as Lease;
use punctual_model::command::operations::{OperationCommand as Operation, OperationItem};
use punctual_model::command::schedules::ScheduleCommand as Schedule;
use punctual_model::due::DueKind;

/// Estimated work of a deletion that also cancels open executions. There may be 1,000 of them, but the estimate must
/// fit in the part of a log entry that is reserved for API requests. Otherwise the command could wait forever on a busy
/// leader.
const OPEN_WEIGHT: usize = 250;

/// Whose definitions grow (`None`: the operators'), and by how many encoded bytes.
pub type Growth = (Option<TenantNo>, usize);
type ReadState<'a> = &'a dyn Fn() -> StateReader<'a>;

/// Estimates a command's work as a number of items, each of which touches a few rows.
#[must_use]
pub fn weight(command: &Command) -> usize {
    Cost::default().of(command).items.unwrap_or(1)
}

/// The weight of the large rows that a request's command names. The leader weighs its own commands as it builds them.
#[must_use]
pub fn row_weight(replica: &Replica, command: &Command) -> usize {
    Cost::new(Some(replica), None).of(command).rows
}

/// Whether the command is small, but creates a copy of a stored job.
#[must_use]
pub fn copies_job(command: &Command) -> bool {
    Cost::default().of(command).copies_job
}

/// The definitions that a command adds. Ordinary jobs and schedules do not call `state`, so they never wait for its lock.
#[must_use]
pub fn growth(state: ReadState<'_>, command: &Command) -> Vec<Growth> {
    Cost::new(None, Some(state)).of(command).growth
}

/// The cost of a command. Rows are measured only if `replica` is set, and growth only if `state` is.
#[derive(Default)]
struct Cost<'a> {
    replica: Option<&'a Replica>,
    state: Option<ReadState<'a>>,
    items: Option<usize>,
    rows: usize,
    copies_job: bool,
    growth: Vec<Growth>,
}

impl<'a> Cost<'a> {
    fn new(replica: Option<&'a Replica>, state: Option<ReadState<'a>>) -> Self {
        Self {
            replica,
            state,
            ..Self::default()
        }
    }

    /// Measures `command`. An arm that returns plain `self` declares one item of work, and nothing else.
    fn of(self, command: &Command) -> Self {
        match command {
            Command::Admin(it) => self.admin(it),
            Command::Schedule(it) => self.schedule(it),
            Command::Execution(it) => self.execution(it),
            Command::Control(it) => self.control(it),
            Command::Lease(Lease::Grant(it)) => self.items(it.items.len()),
            Command::Lease(Lease::Report(it)) => self.items(it.items.len()),
            Command::Lease(Lease::Expire(it)) => self.items(it.items.len()),
            Command::Lease(Lease::Revoke(it)) => self.items(it.items.len()),
            Command::Operation(Operation::Create(_) | Operation::Steer(_)) => self,
            Command::Operation(Operation::Step(it)) => {
                let mut items = 1 + it.items.len();
                for item in &it.items {
                    if let OperationItem::BackfillChain(chain) = item {
                        items += chain.runs.len();
                    }
                }
                self.items(items)
            }
        }
    }

    fn admin(self, command: &Admin) -> Self {
        match command {
            Admin::PutTenant(it) => self.grows(|state| growth::tenant(state, it)),
            Admin::PutQueue(it) => self.grows(|state| growth::queue(state, it)),
            Admin::PutSubscription(it) => self.grows(|state| growth::subscription(state, it)),
            Admin::PutChannel(it) => self.grows(|state| growth::channel(state, it)),
            Admin::PutBrake(it) => self.grows(|state| growth::circuit_breaker(state, it)),
            Admin::PutKey(it) => self.grows(|state| growth::key(state, it)),
            Admin::SetPause(it) => self.grows(|state| growth::pause(state, it)),
            Admin::AdvanceLabelIndex(_) => self.items(crate::label_index::STEP_ROWS),
            Admin::DeleteLogs(it) => self.items(1 + it.logs.len()),
            Admin::EndHolds(it) => self.items(1 + 2 * it.names.len()),
            Admin::RestrictQueue(it) => self.grows(|state| growth::host_queue(state, it)),
            Admin::ContinueRestore(_) | Admin::AcknowledgeRestore(_) => self,
            Admin::StepRestore(it) => self.items(it.rows as usize),
            Admin::PurgeRecord(_) => self.items(10),
            Admin::NoteHosts(it) => self.items(it.workers.len()),
            Admin::NoteAccess(it) => {
                self.items(1 + it.used.len() + it.denied.len() + it.drained.len())
            }
            Admin::MaintainDeadLetters(it) => {
                self.items(1 + it.expired.len() + it.over_limit.len() + it.ungrouped.len())
            }
            Admin::ReviewProblems(it) => {
                let alerts = it.alerts.len() + it.heard.len();
                self.items(1 + it.changes.len() + it.ended.len() + alerts + it.evidence.len())
            }
            // Signing in uses this command too, and must always work. So the routes that create tokens declare the growth.
            Admin::PutToken(_) => self,
            Admin::DeleteTenant(_) | Admin::DeleteQueue(_) | Admin::RevokeToken(_) => self,
            Admin::TakeOffice(_) | Admin::CorrectClock(_) | Admin::RaiseLevel(_) => self,
            Admin::AdvanceWatermarks(_) | Admin::AdvanceRetention(_) => self,
            Admin::RecordMembers(_) | Admin::RecordBackup(_) | Admin::RetireHost(_) => self,
            Admin::PutSettings(_) | Admin::PutFeed(_) | Admin::PutIndexedLabels(_) => self,
            Admin::PutDeadLetterLimit(_)
            | Admin::PutLogLimit(_)
            | Admin::PutStateLimits(_)
            | Admin::ExpectBackups(_)
            | Admin::RequestBackup(_)
            | Admin::ConfirmUploadsOff(_)
            | Admin::PermitRepair(_)
            | Admin::StartWriteEpoch(_) => self,
            Admin::PutThrottle(_) | Admin::PromoteParked(_) => self,
            Admin::SetMute(_) | Admin::AcknowledgeProblem(_) => self,
        }
    }

    fn schedule(mut self, command: &Schedule) -> Self {
        match command {
            Schedule::Put(it) => self.loads(|replica| rows::of_edit(replica, it)).follows(
                &it.tenant,
                &it.id,
                &it.spec.rule.when,
            ),
            Schedule::Create(it) => {
                for group in &it.groups {
                    for item in &group.items {
                        let when = item.when.as_ref().unwrap_or(&group.spec.rule.when);
                        self = self.follows(&it.tenant, &item.id, when);
                    }
                }
                self.items(it.items().count())
            }
            Schedule::Delete(it) => self
                .items(it.cancel_open.map_or(1, |_| OPEN_WEIGHT))
                .loads(|replica| rows::of_deletion(replica, it)),
            Schedule::Pause(it) => self.loads(rows::schedule(&it.tenant, &it.id)),
            Schedule::Resume(it) => self
                .items(1 + it.steps.len())
                .loads(rows::schedule(&it.tenant, &it.id)),
            Schedule::Trigger(it) => self
                .items(1 + it.cancels.len().min(OPEN_WEIGHT))
                .copies(|replica| rows::of_trigger(replica, it)),
            Schedule::Fire(it) => self.items(1 + it.steps.len()),
            Schedule::Replan(it) => self.items(1 + it.items.len()),
            Schedule::PutCalendar(it) => self.grows(|state| growth::calendar(state, it)),
            Schedule::Retime(_) | Schedule::Remove(_) | Schedule::PutZones(_) => self,
        }
    }

    fn execution(self, command: &Execution) -> Self {
        match command {
            Execution::Submit(it) => self
                .items(1 + it.after.as_ref().map_or(0, |after| after.executions.len()))
                .loads(|replica| rows::of_submission(replica, it)),
            Execution::Cancel(it) => self.loads(rows::execution(&it.tenant, &it.id)),
            Execution::Reschedule(it) => self.loads(rows::execution(&it.tenant, &it.id)),
            Execution::Replay(it) => self.copies(|replica| rows::of_replay(replica, it)),
            Execution::ProcessDue(it) => {
                let batches = it.items.iter().filter(|due| due.kind == DueKind::Batch);
                self.items(it.items.len() + batches.count() * (STEP_MEMBERS - 1))
            }
            Execution::Delete(_) | Execution::CreateBatch(_) | Execution::SteerBatch(_) => self,
        }
    }

    fn control(self, command: &Control) -> Self {
        match command {
            Control::PutPlan(_) => self.items(100),
            Control::PutPart(_) => self.items(10),
            Control::Review(_) => self,
            Control::Step(it) => {
                let writes = it.items.iter().flat_map(|item| &item.writes);
                writes.fold(self.items(1 + 2 * it.items.len()), Self::grows_like)
            }
            Control::Force(it) => self.grows_like(&it.write),
            Control::ReportStep(_) => self.items(4),
            Control::RecordScan(it) => self.items(2 + 2 * it.suspects.len() + it.unmanaged.len()),
            Control::Steer(_) => self.items(3),
        }
    }

    fn items(mut self, count: usize) -> Self {
        self.items = Some(count);
        self
    }

    fn loads(mut self, weigh: impl FnOnce(&Replica) -> Result<usize, Fault>) -> Self {
        // Applying the command reads the rows again, and reports any fault.
        self.rows += self.replica.and_then(|it| weigh(it).ok()).unwrap_or(0);
        self
    }

    fn copies(mut self, weigh: impl FnOnce(&Replica) -> Result<usize, Fault>) -> Self {
        self.copies_job = true;
        self.loads(weigh)
    }

    fn grows(mut self, by: impl FnOnce(&MemoryState) -> Option<Growth>) -> Self {
        self.growth.extend(self.state.and_then(|read| by(&read())));
        self
    }

    fn grows_like(mut self, write: &ObjectWrite) -> Self {
        if let Some(state) = self.state {
            self.growth.extend(growth(state, &write.command()));
        }
        self
    }

    fn follows(self, tenant: &TenantId, id: &ScheduleId, when: &When) -> Self {
        let When::After { schedules, .. } = when else {
            return self;
        };
        self.grows(|state| growth::follower(state, tenant, id, schedules))
    }
}
