//! Manifests, plans and managed resources.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    ChangeAction, DriftClass, Instant, Json, PlanStatus, PolicyFinding, ResourceKind, Span,
};

/// What one object should be.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, from = "crate::manifest_kinds::Written")]
pub struct Manifest {
    /// What it describes. A request may also say `Channel`. In responses, a channel has no `kind`, and its `name` is
    /// `Channel/tenant/name`; requests may use that form too.
    #[schema(required)]
    pub kind: Option<ResourceKind>,
    /// `tenant/name` for a schedule, a calendar or a channel.
    #[schema(required)]
    pub name: String,
    /// The body of the object's `PUT`, a `PolicySpec`, a `ProviderSpec`, or a job in the form of its provider.
    pub spec: Json,
    /// The `Provider` that runs a schedule. Default: `native`, this scheduler. Changing it moves the schedule.
    pub provider: Option<String>,
    /// A name by which policies select it, such as `prod`.
    pub class: Option<String>,
    /// Another name by which policies select it.
    pub region: Option<String>,
    /// A prune leaves it as it is.
    pub protect: Option<bool>,
    /// A prune stops managing it instead of deleting it.
    pub orphan: Option<bool>,
    /// It is changed only if it has this version; 0: only if it is not managed yet.
    pub expected_version: Option<u64>,
    /// At a provider: the job's name there. Default: one is made from `name`.
    pub external_name: Option<String>,
    /// At a provider: the job is there and disabled.
    pub disabled: Option<bool>,
    /// At a provider: what is done about drift. Left out: `approval` for a missing job and for classes that begin with `prod`,
    /// otherwise `automatic`.
    pub drift: Option<DriftClass>,
    /// At a provider: members of `spec` in which a difference is no drift.
    pub ignore_fields: Option<Vec<String>>,
}

/// A request for the changes that would make a collection match its manifests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CreatePlan {
    /// Name of the set of manifests. A resource belongs to one collection.
    #[schema(required)]
    pub collection: String,
    /// In any order.
    pub manifests: Vec<Manifest>,
    /// Delete the resources of the collection that have no manifest.
    pub prune: Option<bool>,
    /// Prune even without manifests, or more than half of the collection.
    pub allow_mass_prune: Option<bool>,
    /// How long a deletion is held before it is final. Default: 24 h.
    pub hold: Option<Span>,
    /// Take over objects that exist and are not managed.
    pub adopt: Option<bool>,
    /// Allow a version that was rolled back to be applied again.
    pub unpin: Option<bool>,
    /// Where the manifests came from, such as a commit. Not part of the hash.
    pub source_ref: Option<String>,
}

/// Asks for a plan that goes back: exactly one of `plan` and `resource`.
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
    /// Why, for the audit log.
    pub reason: Option<String>,
}

/// Who did something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Attribution {
    /// Name of their token.
    pub by: String,
    /// When the action was taken.
    pub at: Instant,
    /// The reason that the user gave.
    pub reason: Option<String>,
}

/// A frozen list of changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Plan {
    /// The first 16 digits of its hash.
    pub plan_id: String,
    /// SHA-256 of what it does.
    pub plan_hash: String,
    /// The collection that the plan changes.
    pub collection: String,
    /// The plan's status at its latest evaluation.
    pub status: PlanStatus,
    /// That status in a sentence, with what to do.
    pub detail: String,
    /// Who planned it first.
    pub author: Attribution,
    /// Where the manifests came from.
    pub source_ref: Option<String>,
    /// It cannot be applied from then on.
    pub expires_at: Instant,
    /// How long its deletions are held.
    pub hold: Span,
    /// Changes by action.
    pub counts: BTreeMap<String, u32>,
    /// Changes in all.
    pub change_count: u32,
    /// Changes that are carried out.
    pub applied_count: u32,
    /// The parts of a plan with more than 1,000 changes. They share its approvals and are applied in order.
    pub children: Vec<ChildPlan>,
    /// Version of the set of policies by which it was evaluated.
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
}

/// Up to 1,000 changes of a larger plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ChildPlan {
    /// SHA-256 of its changes; the parent's hash covers it.
    pub hash: String,
    /// Changes in it.
    pub change_count: u64,
    /// Those that are carried out.
    pub applied_count: u64,
}

/// What a plan does to one resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanChange {
    /// Kind and name, such as `Schedule/billing/close-day`.
    pub resource: String,
    /// What is done.
    pub action: ChangeAction,
    /// The version that it was planned from; 0: none.
    pub base_version: u64,
    /// What differs.
    pub fields: Vec<PlanField>,
}

/// One field that a plan changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanField {
    /// Its place in the manifest, such as `spec.rule.cron`.
    pub path: String,
    /// Its old value; `null`: the default.
    pub before: Json,
    /// Its new value; `null`: the default.
    pub after: Json,
    /// Both are left out, because the token does not see payloads.
    pub hidden: bool,
}

/// One version of a managed resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ResourceSpec {
    /// Kind and name, such as `Schedule/billing/close-day`.
    pub resource: String,
    /// A unique id that is never reused.
    pub resource_id: String,
    /// Its owner; `null` for queues and policies.
    pub tenant: Option<String>,
    /// The collection that manages it.
    pub collection: String,
    /// Its manifest, without defaults. `spec` is `null` for a schedule or a provider if the token does not see payloads.
    pub desired_state: Manifest,
    /// The version, from 1. It increases when a plan changes the resource.
    pub version: u64,
    /// SHA-256 of `desired_state`.
    pub spec_hash: String,
    /// The plan that wrote this version.
    pub plan_id: String,
    /// Version of the set of policies that allowed it.
    pub policy_version: u64,
    /// Who applied it.
    pub updated: Attribution,
    /// When this pruned resource will be deleted.
    pub held_until: Option<Instant>,
    /// The first forced edit of this version; `null`: there was none.
    pub drift: Option<Attribution>,
    /// Hashes that were rolled back; `deleted` for a deletion.
    pub pinned: Vec<String>,
}
