//! What was added to stored and logged types since the first release, and from which feature level on it is written.
//!
//! Callers: [`super::encode`] (levels), [`super::decode`] (how many fields format 1 had).
//! Invariant: a row never changes or goes, also when every node in the world is newer: old bytes are read by it.

/// The feature level of everything that has no row in [`ADDED`].
pub const FIRST_LEVEL: u16 = 1;
/// The highest feature level that this build reads and writes.
pub const LEVEL: u16 = highest(ADDED);

/// One addition: new fields, a new variant, or a new type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Added {
    /// The struct or enum, by its Rust name.
    pub to: &'static str,
    /// The variant of the enum; empty for a struct.
    pub variant: &'static str,
    /// Index of the first new field; 0 if the whole struct or variant is new.
    pub from: u8,
    /// Feature level of the cluster from which on it may be written.
    pub level: u16,
}

/// Every addition, in any order.
pub const ADDED: &[Added] = &[
    row("ClusterState", "", 13, 2),
    row("RaiseLevel", "", 0, 2),
    row("CorrectClock", "", 0, 2),
    row("RetimeSchedule", "", 0, 2),
    row("Attempt", "", 8, 2),
    row("PutSchedule", "", 8, 2),
    row("Outcome", "Schedule", 4, 2),
    row("GrantRefusal", "Namesake", 0, 2),
    row("ReplayExecution", "", 0, 2),
    row("RescheduleExecution", "", 0, 2),
    row("DeleteExecution", "", 2, 2),
    row("FinalExecution", "", 5, 2),
    row("Refusal", "NotDeadLettered", 0, 2),
    row("Refusal", "AlreadyFinal", 0, 2),
    row("Refusal", "Leased", 0, 2),
    row("Overlap", "BufferOne", 0, 2),
    row("Overlap", "Buffer", 0, 2),
    row("Overlap", "CancelRunning", 0, 2),
    row("OverlapPolicy", "", 2, 2),
    row("Execution", "", 29, 2),
    row("ScheduleStatus", "", 14, 2),
    row("CatchingUp", "", 0, 2),
    row("RuleSpec", "", 12, 2),
    row("Seen", "", 3, 2),
    row("Roll", "Next", 0, 2),
    row("Roll", "Previous", 0, 2),
    row("CalendarSpec", "", 0, 2),
    row("ZoneTable", "", 0, 2),
    row("ZoneRelease", "", 0, 2),
    row("Calendar", "", 0, 2),
    row("CalendarVersion", "", 0, 2),
    row("CalendarUse", "", 0, 2),
    row("Zones", "", 0, 2),
    row("ZonesVersion", "", 0, 2),
    row("PutCalendar", "", 0, 2),
    row("PutZones", "", 0, 2),
    row("Replan", "", 0, 2),
    row("ReplanSchedules", "", 0, 2),
    row("Refusal", "CalendarNotFound", 0, 2),
    row("Refusal", "CalendarInUse", 0, 2),
    row("Quota", "Calendars", 0, 2),
    row("Quota", "TenantCalendars", 0, 2),
    row("FireOccurrences", "", 5, 2),
    row("Quota", "Tokens", 0, 2),
    row("Role", "Viewer", 0, 2),
    row("Role", "Producer", 0, 2),
    row("Role", "Worker", 0, 2),
    row("Role", "Operator", 0, 2),
    row("Role", "Admin", 0, 2),
    row("TokenSecret", "", 0, 2),
    row("TokenSpec", "", 0, 2),
    row("Token", "", 0, 2),
    row("PutToken", "", 0, 2),
    row("RevokeToken", "", 0, 2),
    row("NoteAccess", "", 0, 2),
    row("ResourceName", "", 0, 2),
    row("DesiredState", "", 0, 2),
    row("Signed", "", 0, 2),
    row("ResourceSpec", "", 0, 2),
    row("PlannedChange", "", 0, 2),
    row("PlanPart", "", 0, 2),
    row("FrozenPlan", "", 0, 2),
    row("ChangePlan", "", 0, 2),
    row("Evaluation", "", 0, 2),
    row("PolicyFinding", "", 0, 2),
    row("ControlState", "", 0, 2),
    row("PolicyVersion", "", 0, 2),
    row("PolicyScope", "", 0, 2),
    row("PolicyRules", "", 0, 2),
    row("ChangeWindow", "", 0, 2),
    row("Approvers", "", 0, 2),
    row("PutPlan", "", 0, 2),
    row("PutPlanPart", "", 0, 2),
    row("ReviewPlan", "", 0, 2),
    row("StepPlan", "", 0, 2),
    row("PlanItem", "", 0, 2),
    row("ForceWrite", "", 0, 2),
    row("EndHolds", "", 0, 2),
    row("ResourceKind", "Tenant", 0, 2),
    row("ResourceKind", "Queue", 0, 2),
    row("ResourceKind", "Calendar", 0, 2),
    row("ResourceKind", "Schedule", 0, 2),
    row("ResourceKind", "Policy", 0, 2),
    row("ChangeAction", "Create", 0, 2),
    row("ChangeAction", "Adopt", 0, 2),
    row("ChangeAction", "Update", 0, 2),
    row("ChangeAction", "Restore", 0, 2),
    row("ChangeAction", "Delete", 0, 2),
    row("ChangeAction", "Release", 0, 2),
    row("PolicyStatus", "Draft", 0, 2),
    row("PolicyStatus", "Shadow", 0, 2),
    row("PolicyStatus", "Active", 0, 2),
    row("PolicyStatus", "Retired", 0, 2),
    row("RuleEffect", "Deny", 0, 2),
    row("RuleEffect", "Wait", 0, 2),
    row("RuleEffect", "Approval", 0, 2),
    row("PlanStatus", "Draft", 0, 2),
    row("PlanStatus", "Empty", 0, 2),
    row("PlanStatus", "Denied", 0, 2),
    row("PlanStatus", "AwaitingApproval", 0, 2),
    row("PlanStatus", "AwaitingWindow", 0, 2),
    row("PlanStatus", "Approved", 0, 2),
    row("PlanStatus", "Applying", 0, 2),
    row("PlanStatus", "Succeeded", 0, 2),
    row("PlanStatus", "Stale", 0, 2),
    row("PlanStatus", "Expired", 0, 2),
    row("PlanStatus", "Rejected", 0, 2),
    row("ChangeBase", "Absent", 0, 2),
    row("ChangeBase", "Unmanaged", 0, 2),
    row("ChangeBase", "Managed", 0, 2),
    row("PlanReview", "Approve", 0, 2),
    row("PlanReview", "Reject", 0, 2),
    row("PlanReview", "Stale", 0, 2),
    row("PlanReview", "Evaluate", 0, 2),
    row("ObjectWrite", "PutTenant", 0, 2),
    row("ObjectWrite", "PutQueue", 0, 2),
    row("ObjectWrite", "DeleteQueue", 0, 2),
    row("ObjectWrite", "PutSchedule", 0, 2),
    row("ObjectWrite", "DeleteSchedule", 0, 2),
    row("ObjectWrite", "Pause", 0, 2),
    row("ObjectWrite", "Resume", 0, 2),
    row("ObjectWrite", "PutCalendar", 0, 2),
    row("ControlRefusal", "Managed", 0, 2),
    row("ControlRefusal", "PlanNotFound", 0, 2),
    row("ControlRefusal", "Status", 0, 2),
    row("ControlRefusal", "PolicyMoved", 0, 2),
    row("ControlRefusal", "BaseMoved", 0, 2),
    row("ControlRefusal", "TenantManaged", 0, 2),
    row("ControlRefusal", "OwnPlan", 0, 2),
    row("ControlRefusal", "NoApprover", 0, 2),
    row("Refusal", "Control", 0, 2),
    row("Quota", "Resources", 0, 2),
    row("Quota", "Policies", 0, 2),
    row("DeadGroup", "", 0, 2),
    row("FeedState", "", 0, 2),
    row("FeedStretch", "", 0, 2),
    row("FeedRow", "", 0, 2),
    row("FeedEvent", "", 0, 2),
    row("EventWork", "", 0, 2),
    row("PutFeed", "", 0, 2),
    row("ChainPoint", "", 0, 2),
    row("AuditLink", "", 0, 2),
    row("DeleteTenant", "", 0, 2),
    row("TenantDeletion", "", 0, 2),
    row("DeletedTenant", "", 0, 2),
    row("Tenant", "", 6, 2),
    row("TenantSpec", "", 5, 2),
    row("Refusal", "TenantDeleting", 0, 2),
    row("OperationAction", "DeleteTenant", 0, 2),
    row("DayTally", "", 0, 2),
    row("JobTemplate", "", 8, 2),
    row("Notify", "", 0, 2),
    row("NoticeEvent", "Succeeded", 0, 2),
    row("NoticeEvent", "DeadLettered", 0, 2),
    row("NoticeEvent", "Failed", 0, 2),
    row("NoticeEvent", "Skipped", 0, 2),
    row("NoticeEvent", "PausedItself", 0, 2),
    row("NoticeEvent", "NotSucceeded", 0, 2),
    row("Cause", "Notification", 0, 2),
    row("Told", "", 0, 2),
    row("Alarm", "", 0, 2),
    row("DueKind", "Alarm", 0, 2),
    row("Execution", "", 30, 2),
    row("Refusal", "OperationNotFound", 0, 2),
    row("Refusal", "OperationEnded", 0, 2),
    row("Quota", "Operations", 0, 2),
    row("Selection", "", 0, 2),
    row("OperationSpec", "", 0, 2),
    row("OperationAction", "Replay", 0, 2),
    row("OperationAction", "Discard", 0, 2),
    row("OperationAction", "Cancel", 0, 2),
    row("OperationAction", "PauseSchedules", 0, 2),
    row("OperationAction", "ResumeSchedules", 0, 2),
    row("OperationAction", "DeleteSchedules", 0, 2),
    row("OperationAction", "Backfill", 0, 2),
    row("BackfillRange", "", 0, 2),
    row("BackfillOccurrence", "", 0, 2),
    row("OperationState", "Running", 0, 2),
    row("OperationState", "Paused", 0, 2),
    row("OperationState", "Done", 0, 2),
    row("OperationState", "Aborted", 0, 2),
    row("Tally", "", 0, 2),
    row("Operation", "", 0, 2),
    row("CreateOperation", "", 0, 2),
    row("Steer", "Pause", 0, 2),
    row("Steer", "Resume", 0, 2),
    row("Steer", "Abort", 0, 2),
    row("SteerOperation", "", 0, 2),
    row("OperationItem", "Replay", 0, 2),
    row("OperationItem", "Discard", 0, 2),
    row("OperationItem", "Cancel", 0, 2),
    row("OperationItem", "Pause", 0, 2),
    row("OperationItem", "Resume", 0, 2),
    row("OperationItem", "Delete", 0, 2),
    row("OperationItem", "Backfill", 0, 2),
    row("StepOperation", "", 0, 2),
    row("Execution", "", 31, 2),
    row("SubmitExecution", "", 9, 2),
    row("After", "", 0, 2),
    row("Awaited", "", 0, 2),
    row("Brake", "", 0, 2),
    row("BrakeSpec", "", 0, 2),
    row("Slowed", "", 0, 2),
    row("PutBrake", "", 0, 2),
    row("ScheduleChanges", "", 0, 2),
    row("UpdateSchedule", "", 0, 2),
    row("RunIf", "Succeeded", 0, 2),
    row("RunIf", "Failed", 0, 2),
    row("RunIf", "Ended", 0, 2),
    row("Otherwise", "Cancel", 0, 2),
    row("Otherwise", "DeadLetter", 0, 2),
    row("Cause", "Dependency", 0, 2),
    row("FinalReason", "DependencyUnmet", 0, 2),
    row("Refusal", "DependencyNotFound", 0, 2),
    row("Refusal", "DependencyUnmet", 0, 2),
    row("Quota", "Dependents", 0, 2),
    row("Quota", "Brakes", 0, 2),
    row("BrakeScope", "Queue", 0, 2),
    row("BrakeScope", "Kind", 0, 2),
    row("BrakeScope", "Key", 0, 2),
    row("GrantRefusal", "Braked", 0, 2),
    row("NoticeEvent", "BrakeEngaged", 0, 2),
    row("NoticeEvent", "BrakeReleased", 0, 2),
    row("OperationAction", "UpdateSchedules", 0, 2),
    row("OperationItem", "Update", 0, 2),
    row("OperationSpec", "", 7, 2),
    row("Operation", "", 17, 2),
];

const fn row(to: &'static str, variant: &'static str, from: u8, level: u16) -> Added {
    Added {
        to,
        variant,
        from,
        level,
    }
}

const fn highest(mut rows: &[Added]) -> u16 {
    let mut level = FIRST_LEVEL;
    while let [row, rest @ ..] = rows {
        if row.level > level {
            level = row.level;
        }
        rows = rest;
    }
    level
}

/// The rows of one struct or variant.
#[inline]
pub(super) fn of<'a>(
    rows: &'a [Added],
    to: &'a str,
    variant: &'a str,
) -> impl Iterator<Item = &'a Added> {
    rows.iter()
        .filter(move |row| row.to == to && row.variant == variant)
}

/// The level that `count` fields of a struct or variant need.
#[inline]
pub(super) fn level(rows: &[Added], to: &str, variant: &str, count: u8) -> u16 {
    of(rows, to, variant)
        .filter(|row| row.from == 0 || row.from < count)
        .fold(FIRST_LEVEL, |level, row| level.max(row.level))
}

/// How many of its `known` fields a struct or variant had in format 1.
#[inline]
pub(super) fn fields_at_first(rows: &[Added], to: &str, variant: &str, known: usize) -> usize {
    of(rows, to, variant).fold(known, |known, row| known.min(usize::from(row.from)))
}
