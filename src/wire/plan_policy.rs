//! Policies that judge plans. In a glob `*` stands for any text, and nothing else is special.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ChangeAction, Instant, PolicyStatus, ResourceKind, RuleEffect, Span};

/// The `spec` of a manifest of kind `Policy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PolicySpec {
    /// Default: `active`.
    pub status: Option<PolicyStatus>,
    /// When this version takes effect; the previous version applies until then. Default: at once.
    pub effective_at: Option<Instant>,
    /// The changes that the policy applies to. Default: all.
    pub scope: Option<PolicyScope>,
    /// The rules that changes in scope must satisfy.
    pub rules: Option<PolicyRules>,
}

/// A change is in scope if every selector matches the resource, before or after the change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PolicyScope {
    /// Globs of collections.
    pub collections: Option<Vec<String>>,
    /// Globs of tenants. Queues and policies have none.
    pub tenants: Option<Vec<String>>,
    /// Kinds of manifests.
    pub kinds: Option<Vec<ResourceKind>>,
    /// Globs of a manifest's `class`.
    pub classes: Option<Vec<String>>,
    /// Globs of a manifest's `region`.
    pub regions: Option<Vec<String>>,
    /// Globs of a manifest's `provider`.
    pub providers: Option<Vec<String>>,
    /// Labels of a schedule, each with a glob of its value.
    pub labels: Option<BTreeMap<String, String>>,
    /// What the change does.
    pub actions: Option<Vec<ChangeAction>>,
}

/// What must be true of the changes in scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PolicyRules {
    /// Fields that must be set to something other than their default, such as `spec.labels.team`.
    pub require: Option<Vec<String>>,
    /// Shortest time between two of the next 1,000 occurrences of a schedule.
    pub min_interval: Option<Span>,
    /// Globs, one of which the provider must match.
    pub allowed_providers: Option<Vec<String>>,
    /// Globs, one of which the manifest's `name` must match.
    pub allowed_names: Option<Vec<String>>,
    /// Globs, one of which `payload.shell`, `payload.argv` (joined by blanks), `http.url`, `sql` or `command` must match.
    pub allowed_commands: Option<Vec<String>>,
    /// Globs that none of these may match.
    pub denied_commands: Option<Vec<String>>,
    /// Changes are applied only while one of them is open.
    pub windows: Option<Vec<ChangeWindow>>,
    /// Maximum number of resources in scope that one collection may have.
    pub max_resources: Option<u64>,
    /// Maximum number of changes of one plan.
    pub max_changes: Option<u64>,
    /// Maximum number of deletions and releases of one plan.
    pub max_deletes: Option<u64>,
    /// Maximum percentage of the collection's resources in scope that one plan can update or prune, if there are ten or more.
    pub max_percent: Option<u64>,
    /// Who has to approve.
    pub approvers: Option<Approvers>,
    /// Maximum number of concurrent calls to providers for each `tenant`, `region`, `cluster` or `class`, or in `total`.
    pub max_in_flight: Option<BTreeMap<String, u32>>,
}

/// A recurring time in which changes may be applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeWindow {
    /// When it opens.
    pub cron: String,
    /// The time zone for `cron`. Default: UTC.
    #[serde(default)]
    pub time_zone: Option<String>,
    /// How long it stays open.
    pub duration: Span,
}

/// Who has to approve a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Approvers {
    /// Globs that match the approvers' token names. Default: every operator and admin. A derived token counts as its parent.
    pub group: Option<Vec<String>>,
    /// Number of approvals required. Default: 1.
    pub count: Option<u32>,
    /// The plan's author may be one of them.
    pub allow_author: Option<bool>,
    /// How long an approval counts. Default: 24 h.
    pub expires_after: Option<Span>,
    /// Ask them only for plans over `max_changes`, `max_deletes` or `max_percent`, which are then not denied.
    pub only_over_limits: Option<bool>,
}

/// A version of a policy that is in effect, or will be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PolicyVersion {
    /// The `name` of its manifest.
    pub policy_id: String,
    /// The version of its resource.
    pub version: u64,
    /// Also `retired` when a later version has taken effect.
    pub status: PolicyStatus,
    /// When it took effect, or will.
    pub effective_at: Instant,
    /// The changes that it is about.
    pub scope: PolicyScope,
    /// The rules that changes in scope must satisfy.
    pub rules: PolicyRules,
}

/// The result of checking a plan against one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PolicyFinding {
    /// Name of the policy.
    pub policy_id: String,
    /// Its version.
    pub version: u64,
    /// A field of `PolicyRules`, or `engine_error`.
    pub rule: String,
    /// What it means for the plan.
    pub effect: RuleEffect,
    /// It is recorded and not enforced.
    pub shadow: bool,
    /// `null`: the plan as a whole.
    pub resource: Option<String>,
    /// What is wrong.
    pub detail: String,
}

/// Asks what a policy would have said of the latest plans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TestPolicy {
    /// It is taken as active, whatever its status.
    pub spec: PolicySpec,
    /// How many plans. Default: 20.
    pub last: Option<u32>,
}

/// Response body of a test of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TestedPlans {
    /// Newest first.
    pub plans: Vec<TestedPlan>,
}

/// What a policy would have said of one plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TestedPlan {
    /// Id of the plan.
    pub plan_id: String,
    /// The collection that the plan changes.
    pub collection: String,
    /// Findings, most severe first. Empty if the plan would have passed.
    pub findings: Vec<PolicyFinding>,
}
