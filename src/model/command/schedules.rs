//! Commands about schedules and their occurrences.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::Expect;
use crate::command::executions::CancelMode;
use crate::execution::Cause;
use crate::policy::Overlap;
use crate::schedule::{CatchingUp, Planned, ScheduleSpec, SkipRecord};
use punctual_base::ids::{CalendarId, QueueId, Revision, ScheduleId, TenantId, TenantNo};
use punctual_base::rule::{CalendarSpec, ZoneRelease};
use punctual_base::time::Timestamp;

/// Most occurrences and skip records in one [`FireOccurrences`].
pub const STEPS_MAX: usize = 100;

/// See each variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleCommand {
    /// Creates or replaces.
    Put(Box<PutSchedule>),
    /// Deletes. Open executions stay.
    Delete(DeleteSchedule),
    /// Stops firing until resumed.
    Pause(PauseSchedule),
    /// Fires again from now, catching up only what `steps` say.
    Resume(ResumeSchedule),
    /// Follows a correction of the clock.
    Retime(RetimeSchedule),
    /// Creates an execution by hand.
    Trigger(TriggerSchedule),
    /// Decides occurrences that are due and moves the cursor.
    Fire(FireOccurrences),
    /// Removes a completed schedule whose time to be kept has passed.
    Remove(RemoveSchedule),
    /// Creates, replaces or deletes a named calendar.
    PutCalendar(PutCalendar),
    /// Activates zone data.
    PutZones(PutZones),
    /// Lets schedules follow such changes.
    Replan(ReplanSchedules),
}

/// What the action planned, from the replicated zone data. The cursor is never earlier than the present one and `next`
/// is later than the cursor: a plan that leads back answers `Superseded`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Nominal times up to here (included) are decided or lie before the schedule's time.
    pub cursor: Timestamp,
    /// The next occurrence; `None`: there is none (the schedule completes when nothing of it is open).
    pub next: Option<Planned>,
}

/// What the action read of the schedule before it planned: a change since then answers `Superseded`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    pub incarnation: u64,
    pub generation: u64,
    pub cursor: Timestamp,
    pub basis: Revision,
}

/// Creates or replaces a schedule. Equal content answers `unchanged` and changes nothing. Occurrences already due
/// were fired by a command before this one in the same batch, unless `drop_pending`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSchedule {
    /// Owner; must exist.
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// Queue of its executions; created if it does not exist.
    pub queue: QueueId,
    pub spec: ScheduleSpec,
    pub plan: Plan,
    /// `None`: the action saw no schedule of that name.
    pub seen: Option<Seen>,
    /// What must hold.
    pub expect: Expect,
    /// Occurrences of the former definition that will not run: given up, or those of a pause under another rule.
    pub dropped: Vec<SkipRecord>,
    /// The occurrence of the former rule whose jittered due time lies ahead: it is created by the former definition, and the
    /// new rule begins at once.
    pub kept: Option<Planned>,
    /// What `plan` was made with: the latest calendars and zone data or, if the rule stays, the schedule's own basis.
    pub basis: Revision,
}

/// Deletes a schedule. One created by the same entry answers `Superseded`: its successor would have its incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// What must hold.
    pub expect: Expect,
    /// Cancel its open executions too, leased ones in this mode. `None`: they stay.
    pub cancel_open: Option<CancelMode>,
}

impl DeleteSchedule {
    /// Deletes the schedule and leaves its open executions.
    #[must_use]
    pub const fn new(tenant: TenantId, id: ScheduleId, expect: Expect) -> Self {
        Self {
            tenant,
            id,
            expect,
            cancel_open: None,
        }
    }
}

/// Pauses a schedule; a paused one keeps its `since`, name and reason, and another `until` takes effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// What must hold.
    pub expect: Expect,
    /// Ends by itself then.
    pub until: Option<Timestamp>,
}

/// Resumes a schedule; an active one stays as it is. By the leader (the end of a timed pause): `Superseded` unless
/// `until` has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// What must hold.
    pub expect: Expect,
    /// What the action read.
    pub seen: Seen,
    /// Where it goes on.
    pub plan: Plan,
    /// Decisions about the pause span, oldest first; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
}

/// Brings a schedule to the cluster's offset; the only command that may move a cursor back. `Superseded` if it is there already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetimeSchedule {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    /// What the leader read.
    pub seen: Seen,
    /// The next occurrence that it read: the end of an execution, or a resume, changes that without moving the cursor.
    pub seen_next: Option<Planned>,
    /// Where it goes on.
    pub plan: Plan,
    /// The rule keeps its spacing: its times, and its anchor if it has one, move by so many milliseconds.
    pub shift: Option<i64>,
}

/// Creates an execution of a schedule now, beside its rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// JSON text instead of the template's payload.
    pub payload: Option<Vec<u8>>,
    /// Instead of the schedule's own overlap policy.
    pub overlap: Option<Overlap>,
    /// W3C trace context of the caller.
    pub traceparent: Option<String>,
}

/// One decision about nominal times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Create an execution (apply may still turn it into a skip: overlap, quota, pause of the tenant is not one).
    Create {
        /// The occurrence.
        planned: Planned,
        /// `Due` or `CatchUp`.
        cause: Cause,
    },
    /// Record a skip.
    Skip(SkipRecord),
}

/// Decides the occurrences of one schedule up to `plan.cursor`, oldest first. Compared and swapped on `seen`;
/// otherwise `Superseded` and nothing moved. A paused or completed schedule answers `Superseded` too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FireOccurrences {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    /// What the leader read.
    pub seen: Seen,
    /// Decisions; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// Where it goes on.
    pub plan: Plan,
    /// What is left of the gap that it catches up.
    pub catching_up: Option<CatchingUp>,
}

/// Removes a completed schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveSchedule {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    /// Which schedule of that name.
    pub incarnation: u64,
}

/// Creates, replaces or deletes a calendar. One that a schedule names is not deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutCalendar {
    pub tenant: TenantId,
    pub id: CalendarId,
    /// `None` deletes it.
    pub spec: Option<Arc<CalendarSpec>>,
    pub expect: Expect,
}

/// Activates zone data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutZones {
    /// It has every zone of the active one.
    pub release: Arc<ZoneRelease>,
    /// Revision of the active one, as the action read it; another one answers `Superseded`.
    pub seen: Revision,
}

/// Gives schedules plans by newer calendars and zone data. Answers how many took theirs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplanSchedules {
    pub items: Vec<Replan>,
    /// The leader has seen that every schedule follows the changes up to this one.
    pub through: Revision,
}

/// The new plan of one schedule; passed over unless `seen` and `revision` still hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replan {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    pub seen: Seen,
    /// A pause or a resume changes only this.
    pub revision: Revision,
    /// The new one.
    pub basis: Revision,
    /// What the former basis leaves to decide; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// `None`: only the basis changes.
    pub plan: Option<Plan>,
}
