//! The words of providers, steps and drift.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::words::{Values, words};

words! {
    /// The type of an external scheduler. It determines the fields that `spec` has in the manifests of its jobs.
    enum ProviderType = Worker {
        /// A program of your own: any JSON object.
        Worker: "worker",
        /// A service with the HTTP contract: any JSON object.
        Http: "http",
        /// `cron` and `sql`.
        PgCron: "pg_cron",
        /// `cron`, `user`, `command`, and optionally `env`.
        Crontab: "crontab",
    }

    /// What one step of an operation does.
    enum StepKind = Put {
        /// Creates or replaces the job.
        Put: "put",
        /// Disables it for the hold of a deletion.
        Disable: "disable",
        /// Deletes it when the hold ends.
        Delete: "delete",
        /// A move creates the new job, disabled.
        CreateTarget: "create_target",
        /// It reads the new job again.
        VerifyTarget: "verify_target",
        /// It disables the old job between two due times.
        DisableSource: "disable_source",
        /// It enables the new job.
        EnableTarget: "enable_target",
        /// It waits, and checks the new job.
        Soak: "soak",
        /// It deletes the old job.
        DeleteSource: "delete_source",
    }

    /// Why an operation on an external job was started.
    enum StepPurpose = Apply {
        /// A plan created or changed the resource.
        Apply: "apply",
        /// A plan pruned it.
        Delete: "delete",
        /// It has drifted.
        Repair: "repair",
        /// A plan changed its provider.
        Move: "move",
        /// A move is taken back: source and target have changed places.
        Undo: "undo",
    }

    /// The status of an operation on a resource.
    enum StepStatus = Queued {
        /// Its step waits for a worker, or for its time.
        Queued: "queued",
        /// A gate holds its step back.
        Blocked: "blocked",
        /// A worker is calling the provider.
        Sending: "sending",
        /// A request may have taken effect; the next observation will show whether it did.
        Unknown: "unknown",
        /// Every step is verified.
        Succeeded: "succeeded",
        /// The provider refused, or the attempts are used up.
        Failed: "failed",
        /// Somebody abandoned it.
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
        /// The policies have changed, and do not allow it.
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
        /// Anything but the others: a time-out, a reset, a 5xx, a lost COMMIT.
        Unknown: "unknown",
        /// The provider confirmed it.
        Applied: "applied",
        /// It certainly changed nothing, and would be refused again.
        Rejected: "rejected",
        /// It certainly changed nothing, and may be tried later.
        Throttled: "throttled",
        /// The provider has seen a higher fence.
        Superseded: "superseded",
    }

    /// How a job differs from its manifest.
    enum DriftKind = Modified {
        /// Its definition differs, or it is enabled and should not be.
        Modified: "modified",
        /// Somebody disabled it.
        Disabled: "disabled",
        /// It is there, and the provider will not run it.
        Ineffective: "ineffective",
        /// It is gone.
        Missing: "missing",
        /// Another job has the same name.
        Duplicate: "duplicate",
    }

    /// How Punctual responds when an external job differs from its manifest.
    enum DriftClass = Approval {
        /// It is repaired at once.
        Automatic: "automatic",
        /// It is repaired when an operator or a plan says so.
        Approval: "approval",
        /// It is only shown.
        Ignore: "ignore",
        /// Nothing more is sent until an operator says so.
        Quarantine: "quarantine",
    }

    /// Why Punctual has stopped writing to an external job.
    enum QuarantineCause {
        /// The job belongs to somebody else.
        Conflict: "conflict",
        /// It drifted again after three repairs within an hour.
        Flapping: "flapping",
        /// The outcome of a call stayed unknown for too long.
        Unresolved: "unresolved",
        /// It drifted, and its manifest says `drift: quarantine`.
        Drift: "drift",
    }

    /// Whether a resource matches its manifest.
    enum SyncState = InSync {
        /// The resource matches its manifest.
        InSync: "in_sync",
        /// An operation is under way.
        Pending: "pending",
        /// It was pruned, and is not yet seen to be gone.
        Deleting: "deleting",
        /// A call may have taken effect.
        Unknown: "unknown",
        /// Its operation failed, or was abandoned.
        Failed: "failed",
        /// It was changed by others.
        Drifted: "drifted",
        /// It was deleted by others.
        Missing: "missing",
        /// Another job has the same name.
        Duplicate: "duplicate",
        /// It waits for an operator.
        Quarantined: "quarantined",
        /// It has not been observed for three scan periods.
        Stale: "stale",
    }

    /// An action that an operator can request for an external job.
    enum ResourceAction = Reconcile {
        /// Observe it now. Send this when the provider reports a change.
        Reconcile: "reconcile",
        /// Repair its drift, try a failed operation again, or end its quarantine.
        Repair: "repair",
        /// Approve an operation that newer policies hold back.
        Approve: "approve",
        /// Take back the move that is under way.
        Undo: "undo",
        /// Give its operation up, and leave the provider as it is.
        Abandon: "abandon",
        /// Send nothing; drift is still recorded.
        Pause: "pause",
        /// End the pause.
        Resume: "resume",
    }
}
