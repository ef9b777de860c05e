//! Defines the API types for the policies that plans must satisfy. In their patterns, `*` matches any text, and no
//! other character is special.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{
    ChangeAction, Instant, PolicyStatus, PolicyWaves, ResourceKind, RuleEffect, Span, StepPurpose,
};

object! {
    /// The `spec` of a manifest of kind `Policy`.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct PolicySpec {
        /// Whether the policy is enforced. Default: `active`.
        pub status: Option<PolicyStatus>,
        /// When this version takes effect; the previous version applies until then. Default: at once.
        pub effective_at: Option<Instant>,
        /// The changes that the policy applies to. Default: all.
        pub scope: Option<PolicyScope>,
        /// The rules that changes in scope must satisfy.
        pub rules: Option<PolicyRules>,
    }
}

object! {
    /// A change is in scope if every selector matches the resource, before or after the change.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct PolicyScope {
        /// Glob patterns for the name of the collection.
        pub collections: Option<Vec<String>>,
        /// Glob patterns for the name of the resource's tenant. Queues and policies have no tenant.
        pub tenants: Option<Vec<String>>,
        /// Kinds of manifests.
        pub kinds: Option<Vec<ResourceKind>>,
        /// Glob patterns for the manifest's `class`.
        pub classes: Option<Vec<String>>,
        /// Glob patterns for the manifest's `region`.
        pub regions: Option<Vec<String>>,
        /// Glob patterns for the manifest's `provider`.
        pub providers: Option<Vec<String>>,
        /// Labels that a schedule must have, each with a glob pattern for its value.
        pub labels: Option<BTreeMap<String, String>>,
        /// Types of changes, such as `create` or `delete`.
        pub actions: Option<Vec<ChangeAction>>,
        /// Kinds of changes: `delete`, `move`, `repair` (restores the stored version), or `apply` (any other change).
        #[serde(skip_serializing_if = "Option::is_none")]
        pub operations: Option<Vec<StepPurpose>>,
    }
}

object! {
    /// The conditions that the changes in a policy's scope must meet.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct PolicyRules {
        /// Fields that must be set to something other than their default, such as `spec.labels.team`.
        pub require: Option<Vec<String>>,
        /// The shortest allowed time between two runs of a schedule. Its next 1,000 runs are checked.
        pub min_interval: Option<Span>,
        /// Glob patterns. The manifest's provider must match one of them.
        pub allowed_providers: Option<Vec<String>>,
        /// Glob patterns. The manifest's `name` must match one of them.
        pub allowed_names: Option<Vec<String>>,
        /// Glob patterns. The job's `payload.shell`, `payload.argv` (joined by spaces), `http.url`, `sql` or `command` must match one
        /// of them.
        pub allowed_commands: Option<Vec<String>>,
        /// Glob patterns that the job's command, SQL or URL must not match.
        pub denied_commands: Option<Vec<String>>,
        /// Change windows. Changes can be applied only while one of them is open.
        pub windows: Option<Vec<ChangeWindow>>,
        /// Maximum number of resources in scope that one collection may have.
        pub max_resources: Option<u64>,
        /// Maximum number of changes of one plan.
        pub max_changes: Option<u64>,
        /// Maximum number of resources that one plan deletes or stops managing.
        pub max_deletes: Option<u64>,
        /// Maximum percentage of the collection's resources in scope that one plan can update or prune, if there are ten or more.
        pub max_percent: Option<u64>,
        /// Who has to approve.
        pub approvers: Option<Approvers>,
        /// Maximum number of concurrent calls to providers for each `tenant`, `region`, `cluster` or `class`, or in `total`.
        pub max_in_flight: Option<BTreeMap<String, u32>>,
        /// Applies a plan's changes at providers in waves, and stops the plan when too many fail.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub waves: Option<PolicyWaves>,
        /// Schedules in scope cannot be paused directly, and a plan that disables or removes one needs approval.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub approve_pauses: Option<bool>,
    }
}

/// A recurring time in which changes may be applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeWindow {
    /// A cron expression for the times at which the window opens.
    pub cron: String,
    /// The time zone for `cron`. Default: UTC.
    #[serde(default)]
    pub time_zone: Option<String>,
    /// How long the window stays open.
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
    /// Whether the plan's author may approve it.
    pub allow_author: Option<bool>,
    /// How long an approval stays valid. Default: 24 h.
    pub expires_after: Option<Span>,
    /// Require approval only for plans that exceed `max_changes`, `max_deletes` or `max_percent`, instead of denying such plans.
    pub only_over_limits: Option<bool>,
}

object! {
    /// A version of a policy that is in effect, or will be.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct PolicyVersion {
        /// The policy's name, from its manifest.
        pub policy_id: String,
        /// The policy's version.
        pub version: u64,
        /// The status from the manifest, or `retired` if a later version has taken effect.
        pub status: PolicyStatus,
        /// When this version took effect, or will take effect.
        pub effective_at: Instant,
        /// The changes that the policy applies to.
        pub scope: PolicyScope,
        /// The rules that changes in scope must satisfy.
        pub rules: PolicyRules,
    }
}

/// The result of checking a plan against one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PolicyFinding {
    /// Name of the policy.
    pub policy_id: String,
    /// The policy's version.
    pub version: u64,
    /// The rule that was not met: a field of `PolicyRules`, or `engine_error` if a rule could not be evaluated.
    pub rule: String,
    /// Whether the plan is denied, must wait for a change window, or needs approval.
    pub effect: RuleEffect,
    /// Whether the policy is in shadow mode, so that this finding is reported but not enforced.
    pub shadow: bool,
    /// The resource that breaks the rule. `null` if the rule concerns the whole plan.
    pub resource: Option<String>,
    /// A human-readable explanation.
    pub detail: String,
}

object! {
    /// A request to check the latest plans against a policy, without storing the policy.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct TestPolicy {
        /// The policy to test. It is treated as active, whatever its status.
        pub spec: PolicySpec,
        /// Number of recent plans to check. Default: 20.
        pub last: Option<u32>,
    }
}

/// Response body of a test of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TestedPlans {
    /// The results for each plan, newest first.
    pub plans: Vec<TestedPlan>,
}

/// The result of checking one plan against the tested policy.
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
