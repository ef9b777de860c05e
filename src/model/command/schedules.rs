//! Defines the commands that change schedules and fire their occurrences.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::executions::CancelMode;
use crate::command::{Expect, Idempotency};
use crate::execution::Cause;
use crate::policy::Overlap;
use crate::schedule::{CatchingUp, Planned, Schedule, ScheduleSpec, ScheduleStatus, SkipRecord};
use punctual_base::ids::{CalendarId, QueueId, QueueNo, Revision, ScheduleId, TenantId, TenantNo};
use punctual_base::rule::{CalendarSpec, When, ZoneRelease};
use punctual_base::time::Timestamp;

/// Maximum number of occurrences and skip records in one [`FireOccurrences`].
pub const STEPS_MAX: usize = 100;

/// A command for schedules, calendars or time zone data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleCommand {
    /// Creates or replaces a schedule.
    Put(Box<PutSchedule>),
    /// Creates many schedules.
    Create(CreateSchedules),
    /// Deletes a schedule. Its open executions stay unless `cancel_open` is set.
    Delete(DeleteSchedule),
    /// Stops firing until resumed.
    Pause(PauseSchedule),
    /// Resumes firing, and catches up only the missed occurrences listed in `steps`.
    Resume(ResumeSchedule),
    /// Adjusts a schedule to a clock correction.
    Retime(RetimeSchedule),
    /// Triggers a run manually.
    Trigger(TriggerSchedule),
    /// Runs or skips a schedule's due times, and records them as handled.
    Fire(FireOccurrences),
    /// Removes a completed schedule after its `keep_for` period.
    Remove(RemoveSchedule),
    /// Creates, replaces or deletes a named calendar.
    PutCalendar(PutCalendar),
    /// Activates a release of the time zone database.
    PutZones(PutZones),
    /// Recomputes schedules' next runs after a change of calendars or time zone data.
    Replan(ReplanSchedules),
}

/// The time up to which a schedule's runs are handled (`cursor`) and its next run, computed from the replicated time
/// zone data. The cursor must not move back, and `next` must be later than the cursor; otherwise the command returns
/// `Superseded`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// All scheduled times up to and including this one have been handled, or precede the schedule's start.
    pub cursor: Timestamp,
    /// The next occurrence. If there is none, the schedule completes once it has no open executions.
    pub next: Option<Planned>,
}

/// The state of a schedule when a command for it was built. If the state has changed since, the command is rejected as
/// `Superseded`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    pub incarnation: u64,
    pub generation: u64,
    pub cursor: Timestamp,
    pub basis: Revision,
}

/// Captures the schedule's current version and how far it has fired, so that a command can detect later changes.
#[must_use]
pub const fn seen(schedule: &Schedule, status: &ScheduleStatus) -> Seen {
    Seen {
        incarnation: schedule.incarnation,
        generation: schedule.generation,
        cursor: status.cursor,
        basis: status.basis,
    }
}

/// Creates or replaces a schedule. Identical content returns `unchanged`. Unless the request has `pending=drop`, an
/// earlier command in the same batch fires the occurrences that were already due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSchedule {
    /// The owning tenant, which must exist.
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// Queue of its executions; created if it does not exist.
    pub queue: QueueId,
    pub spec: ScheduleSpec,
    pub plan: Plan,
    /// The schedule's state when this command was built, to detect concurrent changes; `None` if the schedule did not
    /// exist.
    pub seen: Option<Seen>,
    /// The client's precondition on the schedule's revision, such as `If-Match`.
    pub expect: Expect,
    /// Occurrences of the previous definition that will not run: dropped by the edit, or missed while paused under the
    /// previous rule.
    pub dropped: Vec<SkipRecord>,
    /// An occurrence of the previous rule that is not yet due because of jitter. Its execution uses the previous
    /// definition, and the new rule starts immediately.
    pub kept: Option<Planned>,
    /// The revision of the calendars and time zone data used for `plan`: the latest, or the revision that the schedule
    /// already uses if the rule is unchanged.
    pub basis: Revision,
    /// Whether a new schedule starts paused. An existing one keeps its state.
    pub create_paused: bool,
}

/// Creates schedules in order, each as a [`PutSchedule`] would. It stops before the first that exists, would be
/// rejected, or has an idempotency key that was used. The sender writes the remaining ones individually.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateSchedules {
    pub tenant: TenantId,
    pub groups: Vec<SimilarSchedules>,
    /// See [`PutSchedule::create_paused`].
    pub create_paused: bool,
}

impl CreateSchedules {
    pub fn items(&self) -> impl Iterator<Item = &NewSchedule> {
        self.groups.iter().flat_map(|group| &group.items)
    }
}

/// A compact form for consecutive new schedules in a command, which differ only in their names, keys, payloads and
/// times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SimilarSchedules {
    pub queue: QueueId,
    /// The definition that all these schedules share. Its payload and key are ignored, because each schedule has its
    /// own.
    pub spec: ScheduleSpec,
    /// See [`PutSchedule::basis`].
    pub basis: Revision,
    pub items: Vec<NewSchedule>,
}

/// One schedule of a [`SimilarSchedules`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSchedule {
    pub id: ScheduleId,
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
    pub plan: Plan,
    /// The rule's times, if they differ from the shared definition's.
    pub when: Option<When>,
    pub idempotency: Option<Idempotency>,
    /// See [`ScheduleSpec::key`].
    pub key: Option<String>,
}

/// Deletes a schedule. Returns `Superseded` if the same log entry created the schedule, because schedules with the same
/// name are told apart by the entry that created them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// The client's precondition on the schedule's revision, such as `If-Match`.
    pub expect: Expect,
    /// If set, also cancels the schedule's open executions, using this mode for leased ones.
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

/// Pauses a schedule. If it is already paused, only `until` changes; the pause keeps its start time, author and reason.
/// If a bulk operation made that pause, it counts as an individual pause from then on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// The client's precondition on the schedule's revision, such as `If-Match`.
    pub expect: Expect,
    /// When the pause ends automatically.
    pub until: Option<Timestamp>,
}

/// Resumes a schedule; an active schedule is unchanged. When the leader sends this to end a timed pause, it returns
/// `Superseded` unless `until` has passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// The client's precondition on the schedule's revision, such as `If-Match`.
    pub expect: Expect,
    /// The schedule's state when this command was built, to detect concurrent changes.
    pub seen: Seen,
    /// The time up to which runs are handled after this command, and the schedule's next run.
    pub plan: Plan,
    /// The runs and skips for the times missed during the pause, oldest first; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
}

/// Adjusts a schedule after a clock correction. No other command may move back the time up to which its runs count as
/// handled. Returns `Superseded` if the schedule is already adjusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetimeSchedule {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    /// The schedule's state when this command was built, to detect concurrent changes.
    pub seen: Seen,
    /// The schedule's next run when this command was built. It is checked separately, because a resume or the end of an
    /// execution can change it without changing `seen`.
    pub seen_next: Option<Planned>,
    /// The time up to which runs are handled after this command, and the schedule's next run.
    pub plan: Plan,
    /// For a rule that keeps its interval across the correction, the milliseconds by which its times and anchor move.
    pub shift: Option<i64>,
}

/// Creates an extra execution of a schedule now, independently of its rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// JSON text that overrides the template's payload.
    pub payload: Option<Vec<u8>>,
    /// Overrides the schedule's overlap policy.
    pub overlap: Option<Overlap>,
    /// W3C trace context of the caller.
    pub traceparent: Option<String>,
    /// Overrides the labels that a worker must have, because a changed command may need another worker.
    pub requires: Option<crate::execution::Labels>,
    /// The queue for which the caller's rights were checked. The outcome is `Superseded` if the schedule has left it.
    pub seen_queue: Option<QueueNo>,
    /// The schedule's unfinished runs to cancel, oldest first. They are cancelled only if the new run is created.
    pub cancels: Vec<punctual_base::ids::ExecutionId>,
}

/// A decision to run one scheduled time, or to skip a range of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Create an execution. The state machine may still skip it because of an overlap or a quota, but not because the
    /// tenant is paused.
    Create {
        planned: Planned,
        /// `Due` or `CatchUp`.
        cause: Cause,
    },
    /// Record a skip.
    Skip(SkipRecord),
}

/// Runs or skips one schedule's occurrences up to `plan.cursor`, oldest first. Returns `Superseded` and changes nothing
/// if the schedule no longer matches `seen`, or is paused or completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FireOccurrences {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    /// The schedule's state when this command was built, to detect concurrent changes.
    pub seen: Seen,
    /// The runs and skips; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// The time up to which runs are handled after this command, and the schedule's next run.
    pub plan: Plan,
    /// The missed times that remain to be caught up after this command.
    pub catching_up: Option<CatchingUp>,
}

/// Removes a completed schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveSchedule {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    /// Distinguishes the schedule from a deleted one with the same name.
    pub incarnation: u64,
    /// Whether somebody has acknowledged the problem that this schedule has. `None` if the schedule has no problem, or
    /// if the cluster's feature level is below 8.
    pub is_acknowledged: Option<bool>,
}

/// Creates, replaces or deletes a calendar. A calendar that a schedule uses cannot be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutCalendar {
    pub tenant: TenantId,
    pub id: CalendarId,
    /// `None` deletes the calendar.
    pub spec: Option<Arc<CalendarSpec>>,
    pub expect: Expect,
}

/// Activates a release of the time zone database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutZones {
    /// The new release, which contains every zone of the active release.
    pub release: Arc<ZoneRelease>,
    /// The expected revision of the active release. A mismatch returns `Superseded`.
    pub seen: Revision,
}

/// Updates schedules' next runs after a change of calendars or time zone data. Returns the number of schedules updated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplanSchedules {
    pub items: Vec<Replan>,
    /// The leader has confirmed that all schedules reflect the calendar and time zone changes up to this revision.
    pub through: Revision,
}

/// The recomputed next run of one schedule. It is ignored unless the schedule still matches `seen` and `revision`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replan {
    pub tenant: TenantNo,
    pub id: ScheduleId,
    pub seen: Seen,
    /// The schedule's expected revision. It detects a pause or resume, which `seen` does not.
    pub revision: Revision,
    /// The revision of the calendars and time zone data used for the new plan.
    pub basis: Revision,
    /// The runs and skips that are still outstanding under the previous calendars and time zone data; at most
    /// [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// The schedule's new progress and next run; `None` if they stay the same and only `basis` is updated.
    pub plan: Option<Plan>,
}
