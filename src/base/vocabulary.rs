//! Defines the enums shared by requests, responses, commands and stored rows. A value is a string in JSON and a variant
//! index in records. `model` and `wire` re-export the enums that they use.
//!
//! Invariants: the enums follow the rules of [`crate::record`], so new values go last. A value's JSON string never
//! changes.

mod control;
pub mod managed;
mod problems;
mod providers;
mod words;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use control::{ChangeAction, PlanStatus, PolicyStatus, ResourceKind, RuleEffect};
pub use problems::ProblemCause;
pub use providers::{
    BlockedBy, DriftClass, DriftKind, ProviderType, QuarantineCause, ResourceAction, SendOutcome,
    StepKind, StepPurpose, StepStatus, SyncState,
};
use words::{Values, words};

words! {
    /// A set of permissions. A token can have several roles.
    enum Role = Viewer {
        /// Can read.
        Viewer: "viewer",
        /// Reads, submits and cancels work, and writes schedules.
        Producer: "producer",
        /// Claims work, and reports on it.
        Worker: "worker",
        /// Has a producer's permissions, and can also manage pauses, limits and other users' work.
        Operator: "operator",
        /// Has all permissions, including managing tokens, tenants and cluster members.
        Admin: "admin",
    }

    /// How a cron expression is read.
    enum Dialect = Unix {
        /// Five fields, six with leading seconds, or seven with a trailing year. Weekdays 0 and 7 are Sunday.
        Unix: "unix",
        /// Seconds first, optional year, weekday 1 is Sunday, exactly one day field is `?`.
        Quartz: "quartz",
        /// As Quartz without seconds, year required; `cron(…)` around it is accepted.
        EventBridge: "eventbridge",
    }

    /// If a cron expression restricts both the day of the month and the weekday: whether a day must match both or either.
    enum DayMatch {
        /// Both must match.
        And: "and",
        /// Either may match.
        Or: "or",
    }

    /// What happens to a run whose local time is skipped by a daylight saving change.
    enum DstGap = RunAfter {
        /// The job runs once at the end of the gap.
        RunAfter: "run_after",
        /// The run moves later by the length of the gap.
        Shift: "shift",
        /// The run is skipped, and the skip is recorded.
        Skip: "skip",
    }

    /// Which run fires when a daylight saving change makes a local time occur twice.
    enum DstOverlap = First {
        /// Fires the first time that the local time occurs.
        First: "first",
        /// Fires the second time that the local time occurs.
        Second: "second",
        /// Fires both times.
        Both: "both",
    }

    /// Where an occurrence on an excluded date moves.
    enum Roll {
        /// The job runs on the next included day, at the same local time.
        Next: "next",
        /// The job runs on the previous included day, at the same local time.
        Previous: "previous",
    }

    /// What to do with runs that were missed by more than the misfire threshold, for example in an outage.
    enum Misfire = FireLatest {
        /// No missed occurrence runs.
        Skip: "skip",
        /// Only the latest missed occurrence runs.
        FireLatest: "fire_latest",
        /// All missed occurrences run, up to a limit.
        FireAll: "fire_all",
    }

    /// What to do with a one-time instant that is already past.
    enum PastPolicy = Run {
        /// Run the job immediately.
        Run: "run",
        /// Reject the request.
        Reject: "reject",
    }

    /// Whether a queue first shares its workers fairly among tenants, or first serves the highest priority.
    enum QueueOrder = FairFirst {
        /// Tenants share the workers by weight; priority orders the jobs within each tenant.
        FairFirst: "fair_first",
        /// The highest priority goes first across all tenants; tenants share the workers within each priority.
        PriorityFirst: "priority_first",
    }

    /// What to do when the unique key is held by an open execution.
    enum OnConflict = Reject {
        /// Reject the submission and name the execution that has the key.
        Reject: "reject",
        /// Return the execution that has the key, with the outcome `existing`.
        ReturnExisting: "return_existing",
        /// Cancel and replace the execution that has the key. If it is leased, reject the submission.
        Replace: "replace",
        /// If the execution that has the key has started, let one more wait for it to finish. Further submissions return the one
        /// that has not started, as `existing`.
        BufferOne: "buffer_one",
    }

    /// What happens to the later executions of a sequence when one of its executions becomes a dead letter.
    enum OnFailure = Hold {
        /// Later executions wait until the dead letter is replayed or discarded.
        Hold: "hold",
        /// The next execution starts.
        Continue: "continue",
    }

    /// The action that a bulk operation applies to each matching object.
    enum OperationAction {
        /// Runs dead letters again.
        Replay: "replay",
        /// Deletes dead letters.
        Discard: "discard",
        /// Cancels open executions.
        Cancel: "cancel",
        /// Pauses active schedules.
        PauseSchedules: "pause_schedules",
        /// Resumes paused schedules.
        ResumeSchedules: "resume_schedules",
        /// Deletes schedules.
        DeleteSchedules: "delete_schedules",
        /// Runs a schedule's occurrences for a past period.
        Backfill: "backfill",
        /// Changes settings of schedules.
        UpdateSchedules: "update_schedules",
        /// Deletes a tenant and all its data.
        DeleteTenant: "delete_tenant",
    }

    /// How a leased execution is cancelled.
    enum CancelMode = Request {
        /// The worker is asked to stop when it next renews the lease.
        Request: "request",
        /// The lease ends at once.
        Now: "now",
    }

    /// States of an execution.
    enum ExecutionState = Ready {
        /// Due later.
        Waiting: "waiting",
        /// Due and waiting for a lease, in the ready queue or parked by its concurrency key.
        Ready: "ready",
        /// A worker holds a lease on the execution.
        Leased: "leased",
        /// Waits for its next attempt.
        BackingOff: "backing_off",
        /// Final: completed successfully.
        Succeeded: "succeeded",
        /// Final: cancelled.
        Cancelled: "cancelled",
        /// Final: out of attempts, or failed permanently.
        DeadLettered: "dead_lettered",
        /// Final: not started in time.
        Expired: "expired",
    }

    /// Why an execution was created.
    enum Cause = Submitted {
        /// A scheduled time arrived.
        Due: "due",
        /// A missed scheduled time was caught up.
        CatchUp: "catch_up",
        /// An operator requested runs for a past period.
        Backfill: "backfill",
        /// A user triggered the schedule manually.
        Triggered: "triggered",
        /// Submitted directly.
        Submitted: "submitted",
        /// Runs a dead letter again.
        Replay: "replay",
        /// A notification about an event.
        Notification: "notification",
        /// Submitted to run after others.
        Dependency: "dependency",
    }

    /// How the executions in `after` must end.
    enum RunIf = Succeeded {
        /// All succeeded.
        Succeeded: "succeeded",
        /// All ended, and at least one was dead-lettered or expired.
        Failed: "failed",
        /// All ended, in whatever way.
        Ended: "ended",
    }

    /// What happens to an execution whose `run_if` can no longer be met.
    enum Otherwise = Cancel {
        /// The execution is cancelled.
        Cancel: "cancel",
        /// The execution becomes a dead letter, which can be replayed.
        DeadLetter: "dead_letter",
    }

    /// How a circuit breaker is controlled.
    enum BrakeMode = Automatic {
        /// The circuit breaker engages and releases according to the outcomes of attempts.
        Automatic: "automatic",
        /// The circuit breaker stays engaged until a user sets another mode.
        Manual: "manual",
        /// The circuit breaker is disabled.
        Off: "off",
    }

    /// The state of a circuit breaker.
    enum BrakeState = Released {
        /// All executions can run.
        Released: "released",
        /// Only single probe attempts run.
        Engaged: "engaged",
        /// Recovering: the allowed rate doubles with each step.
        Opening: "opening",
    }

    /// The event that a notification reports.
    enum NoticeEvent {
        /// An execution succeeded.
        Succeeded: "succeeded",
        /// An execution became a dead letter.
        DeadLettered: "dead_lettered",
        /// An execution became a dead letter, or expired.
        Failed: "failed",
        /// Scheduled times were skipped because of an overlap, a misfire, a quota or a parent schedule.
        Skipped: "skipped",
        /// A schedule has paused itself.
        PausedItself: "paused_itself",
        /// A schedule has not succeeded for too long.
        NotSucceeded: "not_succeeded",
        /// A circuit breaker engaged automatically.
        BrakeEngaged: "brake_engaged",
        /// A circuit breaker was fully released.
        BrakeReleased: "brake_released",
        /// An execution succeeded after a notification about a problem.
        Recovered: "recovered",
        /// An attempt has been running for too long.
        RunningLong: "running_longer_than",
        /// An attempt failed, timed out or lost its lease.
        AttemptFailed: "attempt_failed",
        /// A schedule needs attention, whatever the cause.
        Problem: "problem",
        /// Subscribes to the tenant's list of problems. The messages have the events `problem` and `recovered`.
        Problems: "problems",
        /// Extends `problems` to the problems of the cluster.
        ClusterProblems: "cluster_problems",
        /// Extends `problems` with a daily reminder of each open problem.
        DailyReminder: "daily_reminder",
        /// Extends `problems` with the recommended rules, which include `daily_reminder`.
        Recommended: "recommended",
        /// Used together with `problems`: sends one daily message about all open problems, instead of a separate
        /// reminder for each problem.
        DailyDigest: "daily_digest",
    }

    /// How an attempt ended.
    enum AttemptOutcome {
        /// The worker reported success.
        Succeeded: "succeeded",
        /// The worker reported failure.
        Failed: "failed",
        /// Released by the worker; does not count as an attempt.
        Released: "released",
        /// Granted, but the response could not be delivered; does not count as an attempt.
        Undelivered: "undelivered",
        /// The lease ran out.
        LeaseExpired: "lease_expired",
        /// The start was not confirmed in time.
        StartUnconfirmed: "start_unconfirmed",
        /// `timeouts.attempt` was reached.
        AttemptTimeout: "attempt_timeout",
        /// `timeouts.total` was reached.
        TotalTimeout: "total_timeout",
        /// Cancelled with `mode: now`.
        Cancelled: "cancelled",
        /// An operator revoked the lease.
        Revoked: "revoked",
    }

    /// Why an execution finished.
    enum FinalReason {
        /// The worker reported success.
        Completed: "completed",
        /// The execution was cancelled: while not leased, with `mode: now`, or after its worker was asked to stop.
        CancelRequested: "cancel_requested",
        /// Attempts used up.
        AttemptsExhausted: "attempts_exhausted",
        /// `retry.max_elapsed` forbids another attempt.
        MaxElapsed: "max_elapsed",
        /// The failure is not to be retried.
        NonRetryable: "non_retryable",
        /// Too many lease losses in a row.
        Poison: "poison",
        /// Not leased within `timeouts.start`.
        StartTimeout: "start_timeout",
        /// `timeouts.total` was reached.
        TotalTimeout: "total_timeout",
        /// The execution was removed together with its tenant or schedule.
        Removed: "removed",
        /// The executions in its `after` did not end as `run_if` asks.
        DependencyUnmet: "dependency_unmet",
    }

    /// Why the lease named in a request has ended.
    enum LostReason {
        /// The lease expired, its start was not confirmed, or the claim response was not delivered.
        LeaseExpired: "lease_expired",
        /// `timeouts.attempt` was reached.
        AttemptTimeout: "attempt_timeout",
        /// `timeouts.total` was reached.
        TotalTimeout: "total_timeout",
        /// The execution was cancelled.
        Cancelled: "cancelled",
        /// An operator revoked the lease.
        Revoked: "revoked",
        /// The worker already released the lease.
        Released: "released",
        /// The worker already reported failure.
        Failed: "failed",
        /// The worker already reported success.
        Succeeded: "succeeded",
        /// No such lease is known.
        Unknown: "unknown",
    }

    /// Why a scheduled time did not run.
    enum SkipReason {
        /// The schedule, or a scope that contains it, was paused.
        Paused: "paused",
        /// An earlier execution of the schedule was still open.
        Overlap: "overlap",
        /// The time was missed, and the misfire policy dropped it.
        Misfire: "misfire",
        /// The local date is excluded.
        Calendar: "calendar",
        /// The wall time did not exist that day.
        DstGap: "dst_gap",
        /// A quota rejected the execution.
        Quota: "quota",
        /// An edit of the schedule dropped the time.
        Superseded: "superseded",
    }
}

impl ExecutionState {
    /// Whether this is a final state, which never changes again.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(
            self,
            Self::Succeeded | Self::Cancelled | Self::DeadLettered | Self::Expired
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{self, Format};

    #[test]
    fn enums_are_strings_in_json_and_numbers_in_records() {
        for (index, dialect) in Dialect::ALL.iter().enumerate() {
            let mut bytes = Vec::new();
            record::encode(dialect, &mut bytes).unwrap();
            assert_eq!(bytes, [index as u8]);
            let back: Dialect = record::decode(Format::Counted, &bytes).unwrap();
            assert_eq!(back, *dialect);
        }
        let mut bytes = Vec::new();
        record::encode(&(9_u8), &mut bytes).unwrap();
        assert!(record::decode::<Dialect>(Format::Counted, &bytes).is_err());
    }
}
