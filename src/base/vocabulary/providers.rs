//! Defines the enums for external providers, the steps that change their jobs, and drift.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::words::{Values, words};

words! {
    /// The type of an external scheduler. It determines the fields that `spec` has in the manifests of its jobs.
    enum ProviderType = Worker {
        /// A custom adapter program. `spec` is any JSON object.
        Worker: "worker",
        /// A service that implements the HTTP provider contract. `spec` is any JSON object.
        Http: "http",
        /// PostgreSQL's `pg_cron`. `spec` has `cron` and `sql`.
        PgCron: "pg_cron",
        /// System cron. `spec` has `cron`, `user`, `command`, and optionally `env`.
        Crontab: "crontab",
    }

    /// What one step of an operation does.
    enum StepKind = Put {
        /// Creates or replaces the job.
        Put: "put",
        /// Disables the job during the hold period before its deletion.
        Disable: "disable",
        /// Deletes the job when the hold period ends.
        Delete: "delete",
        /// In a move between providers, creates the new job in a disabled state.
        CreateTarget: "create_target",
        /// In a move, reads the new job back to verify it.
        VerifyTarget: "verify_target",
        /// In a move, disables the old job between two due times.
        DisableSource: "disable_source",
        /// In a move, enables the new job.
        EnableTarget: "enable_target",
        /// In a move, waits for the soak period and checks the new job.
        Soak: "soak",
        /// In a move, deletes the old job.
        DeleteSource: "delete_source",
    }

    /// Why an operation on an external job was started.
    enum StepPurpose = Apply {
        /// A plan created or changed the resource.
        Apply: "apply",
        /// A plan pruned the resource.
        Delete: "delete",
        /// The job has drifted from its manifest.
        Repair: "repair",
        /// A plan changed the resource's provider.
        Move: "move",
        /// A move is being undone, with source and target swapped.
        Undo: "undo",
    }

    /// The status of an operation on a resource.
    enum StepStatus = Queued {
        /// The current step waits for a worker or for its due time.
        Queued: "queued",
        /// The current step cannot start; see [`BlockedBy`].
        Blocked: "blocked",
        /// A worker is calling the provider.
        Sending: "sending",
        /// A request may have taken effect; the next observation will show whether it did.
        Unknown: "unknown",
        /// Every step is verified.
        Succeeded: "succeeded",
        /// The provider rejected the change, or the attempts are used up.
        Failed: "failed",
        /// A user abandoned the operation.
        Cancelled: "cancelled",
    }

    /// Why the next step of an operation on an external job cannot start.
    enum BlockedBy {
        /// A cap on concurrent mutations, or the provider's own rate limit.
        Limit: "limit",
        /// The provider's circuit breaker.
        Breaker: "breaker",
        /// The provider cannot be read.
        Connection: "connection",
        /// No change window is open.
        Window: "window",
        /// The policies have changed and now forbid the operation.
        PolicyRecheck: "policy_recheck",
        /// The policies have changed, and ask for approvals.
        Approval: "approval",
        /// The resource, or the provider's queue, is paused.
        Paused: "paused",
        /// A move waits until a due time has passed.
        DueTime: "due_time",
    }

    /// The outcome of a request to a provider.
    enum SendOutcome = Unknown {
        /// The result is uncertain, for example after a timeout, a connection reset, a 5xx status or a lost COMMIT.
        Unknown: "unknown",
        /// The provider confirmed the change.
        Applied: "applied",
        /// The request changed nothing, and a retry would be rejected too.
        Rejected: "rejected",
        /// The request changed nothing, and may be retried later.
        Throttled: "throttled",
        /// The provider has seen a higher fencing number.
        Superseded: "superseded",
    }

    /// How a job differs from its manifest.
    enum DriftKind = Modified {
        /// The job's definition differs, or the job is enabled but should be disabled.
        Modified: "modified",
        /// The job is disabled but should be enabled.
        Disabled: "disabled",
        /// The job exists, but the provider will not run it.
        Ineffective: "ineffective",
        /// The job no longer exists.
        Missing: "missing",
        /// Another job has the same name.
        Duplicate: "duplicate",
    }

    /// How Punctual responds when an external job differs from its manifest.
    enum DriftClass = Approval {
        /// The drift is repaired immediately.
        Automatic: "automatic",
        /// The drift is repaired when an operator or a plan requests it.
        Approval: "approval",
        /// The drift is reported but not repaired.
        Ignore: "ignore",
        /// Writes to the job stop until an operator ends the quarantine.
        Quarantine: "quarantine",
    }

    /// Why Punctual has stopped writing to an external job.
    enum QuarantineCause {
        /// The job belongs to somebody else.
        Conflict: "conflict",
        /// The job drifted again after three repairs within an hour.
        Flapping: "flapping",
        /// The outcome of a request to the provider stayed unknown for too long.
        Unresolved: "unresolved",
        /// The job drifted, and its manifest says `drift: quarantine`.
        Drift: "drift",
    }

    /// Whether a resource matches its manifest.
    enum SyncState = InSync {
        /// The resource matches its manifest.
        InSync: "in_sync",
        /// An operation is under way.
        Pending: "pending",
        /// The resource was pruned, but its deletion is not yet confirmed.
        Deleting: "deleting",
        /// A request to the provider may or may not have taken effect.
        Unknown: "unknown",
        /// The latest operation failed or was abandoned.
        Failed: "failed",
        /// The resource was changed outside its manifest.
        Drifted: "drifted",
        /// The job was deleted outside Punctual.
        Missing: "missing",
        /// Another job has the same name.
        Duplicate: "duplicate",
        /// Writes to the job have stopped until an operator intervenes.
        Quarantined: "quarantined",
        /// The job has not been observed for three scan periods.
        Stale: "stale",
    }

    /// An action that an operator can request for an external job.
    enum ResourceAction = Reconcile {
        /// Read the job's current state now. Use this when the provider reports a change.
        Reconcile: "reconcile",
        /// Repair the job's drift, retry a failed operation, or end a quarantine.
        Repair: "repair",
        /// Approve an operation that newer policies hold back.
        Approve: "approve",
        /// Undo the move that is in progress.
        Undo: "undo",
        /// Abandon the current operation, and leave the provider as it is.
        Abandon: "abandon",
        /// Stop writing to the job; drift is still recorded.
        Pause: "pause",
        /// End the pause.
        Resume: "resume",
    }
}
