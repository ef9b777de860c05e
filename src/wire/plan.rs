//! Defines the API types for manifests, plans and managed resources.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{
    ChangeAction, DriftClass, Instant, Json, PlanStatus, PolicyFinding, ResourceKind, Span,
};

/// The desired state of one object, such as a schedule or a queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, from = "crate::manifest_kinds::Written")]
pub struct Manifest {
    /// The kind of object. A request can also use `Channel`, `ConcurrencyKey` or `JobKind`. In responses, objects of
    /// these three kinds have no `kind`. Instead, their `name` starts with the kind, as in `Channel/tenant/name`.
    /// Requests can use that form too.
    #[schema(required)]
    pub kind: Option<ResourceKind>,
    /// The object's name. For a schedule, a calendar, a channel or a concurrency key, write `tenant/name`.
    #[schema(required)]
    pub name: String,
    /// The object's definition: the body of its `PUT` request, a `PolicySpec`, a `ProviderSpec`, or an external job in its
    /// provider's format.
    pub spec: Json,
    /// The `Provider` that runs a schedule. Default: `native`, this scheduler. Changing it moves the schedule.
    pub provider: Option<String>,
    /// Free text by which policies can select the resource, such as `prod`.
    pub class: Option<String>,
    /// The resource's region: free text by which policies can select it.
    pub region: Option<String>,
    /// Never delete the resource, even if its manifest is removed and the plan uses `prune`.
    pub protect: Option<bool>,
    /// When the resource is pruned, keep the object and stop managing it, instead of deleting it.
    pub orphan: Option<bool>,
    /// Change the resource only if it has this version. 0 means that it must not be managed yet.
    pub expected_version: Option<u64>,
    /// For an external job: its name at the provider. By default, it is derived from `name`.
    pub external_name: Option<String>,
    /// Only for a schedule. If true, the schedule is kept but does not run: Punctual pauses it, or disables it at its
    /// external provider. A paused schedule is listed as a problem, unless it has the label `punctual.disabled-reason`.
    pub disabled: Option<bool>,
    /// For an external job: what to do when someone changes it at the provider. The default is `approval` if the job was deleted
    /// or its `class` begins with `prod`, and otherwise `automatic`.
    pub drift: Option<DriftClass>,
    /// For an external job: fields of `spec` that may differ at the provider without counting as drift.
    pub ignore_fields: Option<Vec<String>>,
}

/// A request for the changes that would make a collection match its manifests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CreatePlan {
    /// Name of the set of manifests. A resource belongs to one collection.
    #[schema(required)]
    pub collection: String,
    /// The collection's manifests, in any order.
    pub manifests: Vec<Manifest>,
    /// Delete the resources of the collection that have no manifest.
    pub prune: Option<bool>,
    /// Allow the plan to delete more than half of the collection, or to prune when there are no manifests.
    pub allow_mass_prune: Option<bool>,
    /// How long to wait before a pruned resource is permanently deleted. Default: 24 h.
    pub hold: Option<Span>,
    /// Take over objects that exist and are not managed.
    pub adopt: Option<bool>,
    /// Allow a version that was rolled back to be applied again.
    pub unpin: Option<bool>,
    /// Where the manifests came from, such as a commit. It does not affect the plan's hash.
    pub source_ref: Option<String>,
}

/// A request for a plan that restores earlier versions. Give exactly one of `plan` and `resource`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CreateRollback {
    /// Id or hash of the plan whose applied changes are undone.
    pub plan: Option<String>,
    /// One resource, such as `Schedule/billing/close-day`.
    pub resource: Option<String>,
    /// The version of `resource` to go back to. Default: the previous one.
    pub version: Option<u64>,
}

/// Request body of an approval, a rejection or an apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanDecision {
    /// The whole hash of the plan that was reviewed.
    #[schema(required)]
    pub plan_hash: String,
    /// A reason for the audit log.
    pub reason: Option<String>,
}

/// Who performed an action, when and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Attribution {
    /// The name of the token that was used.
    pub by: String,
    /// When the action was taken.
    pub at: Instant,
    /// The reason that the user gave.
    pub reason: Option<String>,
}

object! {
    /// A fixed list of the changes that make a collection match its manifests.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Plan {
        /// The plan's id: the first 16 digits of its hash.
        pub plan_id: String,
        /// SHA-256 of the plan's changes.
        pub plan_hash: String,
        /// The collection that the plan changes.
        pub collection: String,
        /// The plan's status at its latest evaluation.
        pub status: PlanStatus,
        /// A sentence that explains the status and the next step.
        pub detail: String,
        /// Who first created the plan.
        pub author: Attribution,
        /// Where the manifests came from.
        pub source_ref: Option<String>,
        /// When the plan expires and can no longer be applied.
        pub expires_at: Instant,
        /// How long the resources that the plan prunes are kept before they are deleted.
        pub hold: Span,
        /// Number of changes for each action.
        pub counts: BTreeMap<String, u32>,
        /// Total number of changes.
        pub change_count: u32,
        /// Number of changes that have been applied.
        pub applied_count: u32,
        /// The parts of a plan with more than 1,000 changes. They share its approvals and are applied in order.
        pub children: Vec<ChildPlan>,
        /// Version of the cluster's policies against which the plan was checked.
        pub policy_version: u64,
        /// Policy findings, most severe first.
        pub findings: Vec<PolicyFinding>,
        /// The latest approval of each approver.
        pub approvals: Vec<Attribution>,
        /// Who rejected the plan.
        pub rejected: Option<Attribution>,
        /// The first page of changes. Present only in the response that creates the plan.
        pub changes: Vec<PlanChange>,
        /// The first 1,000 resources that have no manifest but are kept, because they are protected or pruning is off. Present only
        /// in the response that creates the plan.
        pub kept: Vec<String>,
        /// For a plan whose `status` is `succeeded`, the state of the resources that it was the last to change: `healthy`,
        /// `pending` (providers are still being updated), `partial` (some are not healthy) or `failed` (none is healthy).
        /// `null` for other plans, and if later plans have changed all of its resources.
        pub outcome: Option<String>,
        /// Warnings about what the changes do to schedules, such as `past_time`. They are in addition to `warnings`. Present
        /// when a plan is created or applied, and when a pending plan is read, if there are any.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub schedule_warnings: Vec<crate::Warning>,
    }
}

impl Plan {
    /// The status to display. An applied plan with unhealthy resources shows their health instead of `succeeded`.
    #[doc(hidden)]
    #[must_use]
    pub fn shown_status(&self) -> &str {
        let outcome = self.outcome.as_deref().filter(|it| *it != "healthy");
        outcome.unwrap_or(self.status.as_str())
    }
}

/// Up to 1,000 changes of a larger plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ChildPlan {
    /// SHA-256 of the child plan's changes. The parent plan's hash includes it.
    pub hash: String,
    /// Number of changes in the child plan.
    pub change_count: u64,
    /// Number of changes that have been applied.
    pub applied_count: u64,
}

/// What a plan does to one resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanChange {
    /// The resource's kind and name, such as `Schedule/billing/close-day`.
    pub resource: String,
    /// The type of the change.
    pub action: ChangeAction,
    /// The resource's version when the plan was created. 0 if it had none.
    pub base_version: u64,
    /// The fields that change.
    pub fields: Vec<PlanField>,
}

/// One field that a plan changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanField {
    /// The field's path in the manifest, such as `spec.rule.cron`.
    pub path: String,
    /// The old value. `null` means the default.
    pub before: Json,
    /// The new value. `null` means the default.
    pub after: Json,
    /// Whether `before` and `after` are omitted, because the token cannot read payloads.
    pub hidden: bool,
}

/// One version of a managed resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ResourceSpec {
    /// The resource's kind and name, such as `Schedule/billing/close-day`.
    pub resource: String,
    /// A unique id that is never reused.
    pub resource_id: String,
    /// The tenant that owns the resource. `null` for queues and policies.
    pub tenant: Option<String>,
    /// The collection (named set of manifests) that manages the resource.
    pub collection: String,
    /// Its manifest, without defaults. `spec` is `null` for a schedule or a provider if the token does not see payloads.
    pub desired_state: Manifest,
    /// The version, from 1. It increases when a plan changes the resource.
    pub version: u64,
    /// SHA-256 of `desired_state`.
    pub spec_hash: String,
    /// The plan that wrote this version.
    pub plan_id: String,
    /// Version of the cluster's policies that allowed this change.
    pub policy_version: u64,
    /// Who applied this version, and when.
    pub updated: Attribution,
    /// When this pruned resource will be deleted.
    pub held_until: Option<Instant>,
    /// The first edit that an admin forced on this version without changing the manifest. `null` if there was none.
    pub drift: Option<Attribution>,
    /// Hashes of the versions that were rolled back, which a plan can apply again only with `unpin`. `deleted` stands for a
    /// deletion.
    pub pinned: Vec<String>,
}
