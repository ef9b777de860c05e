//! Defines the enums used by manifests, plans and policies.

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
        /// A schedule; named `tenant/name`.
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
        /// The object gets a new definition, or its managed definition is restored after a forced edit.
        Update: "update",
        /// A pending deletion is cancelled during its hold period.
        Restore: "restore",
        /// The object is deleted after a hold period.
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
        /// The plan cannot be applied.
        Deny: "deny",
        /// The plan can be applied when a change window opens.
        Wait: "wait",
        /// The plan needs approval.
        Approval: "approval",
    }

    /// The status of a plan.
    enum PlanStatus = Draft {
        /// The plan's upload was interrupted; create the plan again.
        Draft: "draft",
        /// The plan has no changes, and is not stored.
        Empty: "empty",
        /// A policy forbids the plan.
        Denied: "denied",
        /// Approvals are missing.
        AwaitingApproval: "awaiting_approval",
        /// No change window is open.
        AwaitingWindow: "awaiting_window",
        /// The plan may be applied.
        Approved: "approved",
        /// Some changes are applied; apply the plan again for the rest.
        Applying: "applying",
        /// All changes are applied.
        Succeeded: "succeeded",
        /// A resource in the plan has changed since the plan was created.
        Stale: "stale",
        /// The plan was not applied in time.
        Expired: "expired",
        /// A user rejected the plan.
        Rejected: "rejected",
    }
}
