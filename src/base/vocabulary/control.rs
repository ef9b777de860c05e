//! The words of manifests, plans and policies.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::words::{Values, words};

words! {
    /// The kind of object that a manifest describes.
    enum ResourceKind = Schedule {
        /// Weight and quotas of a tenant.
        Tenant: "Tenant",
        /// Limits of a queue.
        Queue: "Queue",
        /// Dates on which schedules do not fire; named `tenant/name`.
        Calendar: "Calendar",
        /// Named `tenant/name`.
        Schedule: "Schedule",
        /// Rules for plans.
        Policy: "Policy",
        /// Another system that runs schedules.
        Provider: "Provider",
    }

    /// What a plan does to one resource.
    enum ChangeAction = Create {
        /// The object does not exist yet.
        Create: "create",
        /// The object exists, and is managed from now on.
        Adopt: "adopt",
        /// It gets another definition, or gets its definition back after a forced edit.
        Update: "update",
        /// A deletion that is still held is taken back.
        Restore: "restore",
        /// It is held, and deleted when the hold ends.
        Delete: "delete",
        /// The object stays, and is no longer managed.
        Release: "release",
    }

    /// Whether a policy is evaluated and enforced.
    enum PolicyStatus = Active {
        /// Stored, not evaluated.
        Draft: "draft",
        /// Evaluated and recorded, never enforced.
        Shadow: "shadow",
        /// Enforced.
        Active: "active",
        /// No longer evaluated.
        Retired: "retired",
    }

    /// The effect of a rule on a plan, most severe first.
    enum RuleEffect = Deny {
        /// It cannot be applied.
        Deny: "deny",
        /// It can be applied when a change window opens.
        Wait: "wait",
        /// People have to approve it.
        Approval: "approval",
    }

    /// The status of a plan.
    enum PlanStatus = Draft {
        /// Its upload was interrupted; plan again.
        Draft: "draft",
        /// It has no changes, and is not stored.
        Empty: "empty",
        /// A policy forbids it.
        Denied: "denied",
        /// Approvals are missing.
        AwaitingApproval: "awaiting_approval",
        /// No change window is open.
        AwaitingWindow: "awaiting_window",
        /// It may be applied.
        Approved: "approved",
        /// Some of its changes are applied; apply it again for the rest.
        Applying: "applying",
        /// All of its changes are applied.
        Succeeded: "succeeded",
        /// A resource in the plan has changed since the plan was created.
        Stale: "stale",
        /// It was not applied in time.
        Expired: "expired",
        /// A user rejected the plan.
        Rejected: "rejected",
    }
}
