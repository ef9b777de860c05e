//! Defines the control plane's stored data: managed resources, the plans that change them, and the policies that check
//! plans. None of it is kept in memory.
//!
//! Invariants:
//! 1. An object is managed exactly when it has a [`ResourceSpec`]; the object's own rows do not record this.
//! 2. Definitions of every kind are canonical JSON, and hashes are hexadecimal SHA-256.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::circuit_breaker::BrakeScope;
use punctual_base::ids::{CalendarId, ChannelId, Kind, QueueId, Revision, ScheduleId, TenantId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::managed::ResourceKind;
pub use punctual_base::vocabulary::{
    ChangeAction, PlanStatus, PolicyStatus, RuleEffect, StepPurpose,
};

/// The provider name of objects that live in Punctual itself.
pub const NATIVE: &str = "native";
/// Maximum number of changes in a [`PlanPart`], and so in one command.
pub const PART_CHANGES: usize = 100;

/// The kind and name of a managed resource, written as `Schedule/billing/close-day`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourceName {
    pub kind: ResourceKind,
    /// The name, which has the form `tenant/name` if the resource belongs to a tenant.
    pub name: String,
}

impl ResourceName {
    #[must_use]
    pub fn new(kind: ResourceKind, name: impl fmt::Display) -> Self {
        let name = name.to_string();
        Self { kind, name }
    }

    /// Parses the `Display` form, `Kind/name`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('/')?;
        Some(Self::new(ResourceKind::from_word(kind)?, name))
    }

    /// The tenant that owns the resource or, for a tenant resource, that tenant.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        match self.kind {
            ResourceKind::Tenant => Some(&self.name),
            ResourceKind::JobKind => None,
            _ => self.name.split_once('/').map(|(tenant, _)| tenant),
        }
    }

    /// The tenant and calendar id, if the resource is a calendar.
    #[must_use]
    pub fn calendar(&self) -> Option<(TenantId, CalendarId)> {
        let (tenant, id) = self
            .name
            .split_once('/')
            .filter(|_| self.kind == ResourceKind::Calendar)?;
        TenantId::new(tenant).ok().zip(CalendarId::new(id).ok())
    }

    /// The tenant and channel id, if the resource is a channel.
    #[must_use]
    pub fn channel(&self) -> Option<(TenantId, ChannelId)> {
        let (tenant, id) = self
            .name
            .split_once('/')
            .filter(|_| self.kind == ResourceKind::Channel)?;
        TenantId::new(tenant).ok().zip(ChannelId::new(id).ok())
    }

    /// The tenant and key, if the resource is a concurrency key.
    #[must_use]
    pub fn concurrency_key(&self) -> Option<(TenantId, String)> {
        let (tenant, key) = self
            .name
            .split_once('/')
            .filter(|_| self.kind == ResourceKind::ConcurrencyKey)?;
        Some((TenantId::new(tenant).ok()?, key.to_owned()))
    }

    /// Identifies the jobs that this resource's circuit breaker monitors. `None` if the resource cannot have a circuit
    /// breaker.
    #[must_use]
    pub fn brake_scope(&self) -> Option<BrakeScope> {
        match self.kind {
            ResourceKind::Queue => QueueId::new(&self.name).ok().map(BrakeScope::Queue),
            ResourceKind::JobKind => Kind::new(&self.name).ok().map(BrakeScope::Kind),
            _ => self
                .concurrency_key()
                .map(|(tenant, key)| BrakeScope::Key { tenant, key }),
        }
    }

    /// Returns the resource whose manifest configures the circuit breaker for `scope`.
    #[must_use]
    pub fn of_brake(scope: &BrakeScope) -> Self {
        let kind = match scope {
            BrakeScope::Queue(_) => ResourceKind::Queue,
            BrakeScope::Kind(_) => ResourceKind::JobKind,
            BrakeScope::Key { .. } => ResourceKind::ConcurrencyKey,
        };
        Self::new(kind, scope.name())
    }

    /// The tenant and schedule id, if the resource is a schedule.
    #[must_use]
    pub fn schedule(&self) -> Option<(TenantId, ScheduleId)> {
        let (tenant, id) = self
            .name
            .split_once('/')
            .filter(|_| self.kind == ResourceKind::Schedule)?;
        TenantId::new(tenant).ok().zip(ScheduleId::new(id).ok())
    }
}

impl fmt::Display for ResourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.as_str(), self.name)
    }
}

/// The state that a manifest declares for a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredState {
    /// JSON with sorted members and without defaults.
    pub spec: String,
    pub provider: String,
    pub class: Option<String>,
    pub region: Option<String>,
    /// Prevents the object from being deleted when its manifest is removed.
    pub protect: bool,
    /// When the manifest is removed, keeps the object as an unmanaged one instead of deleting it.
    pub orphan: bool,
    /// Options for an external provider; `None` exactly when the provider is [`NATIVE`].
    pub foreign: Option<crate::provider::ForeignOptions>,
    /// Whether the manifest of one of Punctual's own schedules says `disabled`.
    pub paused: bool,
}

/// Who performed an action, when (on the cluster's replicated clock) and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    pub by: String,
    pub at: Timestamp,
    pub reason: Option<String>,
}

/// One version of a managed resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceSpec {
    /// A unique id. A resource that is deleted and recreated gets a new one.
    pub resource_id: String,
    pub name: ResourceName,
    /// The set of manifests that owns the resource.
    pub collection: String,
    pub desired: DesiredState,
    /// Counts the changes made by plans, starting at 1.
    pub version: u64,
    /// Revision of the last change by a plan or a forced edit. Plans use it for compare-and-swap.
    pub revision: Revision,
    /// Hash of the plan that wrote this version.
    pub plan: String,
    /// The [`ControlState::policy_version`] in force when this version of the resource was written.
    pub policy_version: u64,
    pub updated: Signed,
    /// If the resource's manifest was removed, the end of the grace period after which the resource is deleted.
    pub held_until: Option<Timestamp>,
    /// Whether the object was paused because its deletion is pending. If so, cancelling the deletion must resume it.
    pub paused_by_hold: bool,
    /// The first edit of this version that bypassed the manifest: who made it, when and why.
    pub drift: Option<Signed>,
    /// Hashes of the definitions that were rolled back, oldest first.
    pub pinned: Vec<String>,
}

impl ResourceSpec {
    /// When the leader's cleanup deletes this resource, if its manifest was removed. `None` for an external job, which
    /// its delete operation removes instead.
    #[must_use]
    pub fn cleanup_at(&self) -> Option<Timestamp> {
        self.held_until.filter(|_| self.desired.foreign.is_none())
    }
}

/// The state of a resource at the time when a change to it was planned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeBase {
    #[default]
    Absent,
    /// The object was unmanaged and had this revision.
    Unmanaged(Revision),
    /// The object was managed and had this [`ResourceSpec::revision`], which pausing the object does not change.
    Managed(Revision),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub name: ResourceName,
    pub action: ChangeAction,
    pub base: ChangeBase,
    /// The resource version before the change; 0 if there is none.
    pub version: u64,
    /// The definition before the change; `None` for a new resource. For a planned update or adoption, `spec` includes
    /// edits made outside the manifest.
    pub before: Option<DesiredState>,
    /// The resource's state after the change; `None` if it is deleted or no longer managed.
    pub after: Option<DesiredState>,
    /// Hashes of the resource's rolled-back definitions ([`ResourceSpec::pinned`]) after the change.
    pub pinned: Vec<String>,
    /// Whether the change restores the stored version after drift or a failure. Not part of the plan's hash.
    pub is_repair: bool,
    /// For a rename, the resource's old name. `base`, `version` and `before` refer to the old name.
    pub renamed_from: Option<ResourceName>,
}

impl PlannedChange {
    /// Whether the change starts an operation at an external provider.
    #[must_use]
    pub fn reaches_provider(&self) -> bool {
        let mut sides = self.before.iter().chain(&self.after);
        self.action != ChangeAction::Release && sides.any(|side| side.foreign.is_some())
    }

    /// The kind of operation, as the `operations` selector of a policy names it.
    #[must_use]
    pub fn purpose(&self) -> StepPurpose {
        match self.before.as_ref().zip(self.after.as_ref()) {
            _ if self.action == ChangeAction::Delete => StepPurpose::Delete,
            Some((before, after)) if before.provider != after.provider => StepPurpose::Move,
            _ if self.is_repair => StepPurpose::Repair,
            _ => StepPurpose::Apply,
        }
    }

    /// Whether the resource is at an external provider after the change or, for a removal, before it.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        self.after
            .as_ref()
            .or(self.before.as_ref())
            .is_some_and(|state| state.foreign.is_some())
    }
}

/// Consecutive changes of one kind in a plan. Each part is stored in one row, by one command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanPart {
    pub changes: Vec<PlannedChange>,
}

/// The immutable part of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenPlan {
    /// Hash of the plan's content: `collection`, `hold` and `children`. Approvals apply to this hash.
    pub hash: String,
    /// Hash of the [`ChangeBase`] of every change. It can differ between plans with the same `hash`.
    pub base_hash: String,
    pub collection: String,
    /// How long resources whose manifests were removed are kept before they are deleted.
    pub hold: Millis,
    /// One hash for each group of 1,000 changes.
    pub children: Vec<String>,
    /// Number of changes in each of the rows ([`PlanPart`]) in which the plan is stored.
    pub parts: Vec<u32>,
    pub counts: BTreeMap<ChangeAction, u32>,
    /// The resource kinds that the plan changes. They determine who may apply it.
    pub kinds: Vec<ResourceKind>,
}

impl FrozenPlan {
    #[must_use]
    pub fn change_count(&self) -> u32 {
        self.parts.iter().sum()
    }

    /// The part that contains change number `change`, and the change's index in that part.
    #[must_use]
    pub fn position_of(&self, mut change: u32) -> Option<(u32, usize)> {
        for (part, count) in (0..).zip(&self.parts) {
            if change < *count {
                return Some((part, change as usize));
            }
            change -= count;
        }
        None
    }
}

/// The id of the plan with this hash: the first 16 characters.
#[must_use]
pub fn plan_id(hash: &str) -> &str {
    hash.get(..16).unwrap_or(hash)
}

/// A plan, without its changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePlan {
    pub frozen: FrozenPlan,
    /// Revision of the command that stored the plan. Plans are ordered by it.
    pub revision: Revision,
    pub author: Signed,
    /// Where the manifests came from, such as a commit.
    pub source_ref: Option<String>,
    pub expires_at: Timestamp,
    /// The latest policy evaluation.
    pub evaluation: Evaluation,
    /// One approval per approver, oldest first.
    pub approvals: Vec<Signed>,
    pub rejected: Option<Signed>,
    /// The resource that has changed since planning, if the plan is stale.
    pub stale: Option<ResourceName>,
    pub parts_stored: u32,
    /// Number of changes applied so far.
    pub applied: u32,
    /// When the latest change was applied. Not recorded below feature level 5.
    pub stepped_at: Option<Timestamp>,
}

/// The result of checking a plan against the policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evaluation {
    /// The only [`ControlState::policy_version`] for which the evaluation is valid.
    pub policy_version: u64,
    /// When a change window next opens or closes, or a policy takes effect. The evaluation expires then, so the state
    /// machine needs no time zone data.
    pub valid_until: Option<Timestamp>,
    /// The first 100 objections from policy rules, with enforced ones first, then by severity.
    pub findings: Vec<PolicyFinding>,
    /// The required approvers, by policy name.
    pub required: BTreeMap<String, Approvers>,
    /// For the audit log: the active policies that cover a change and do not object to it, each with its version and
    /// rules.
    pub allowed_by: Vec<String>,
    /// The strictest rollout that a policy requires, and the name of that policy.
    pub waves: Option<(Waves, String)>,
}

/// A policy rule that denies or delays a plan, or requires approval. Findings sort in the order of
/// [`Evaluation::findings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PolicyFinding {
    pub is_shadow: bool,
    pub effect: RuleEffect,
    pub policy: String,
    pub version: u64,
    pub rule: String,
    /// The affected resource; `None` if the finding concerns the whole plan.
    pub resource: Option<ResourceName>,
    /// An explanation for users, which never quotes a payload.
    pub detail: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlState {
    /// Counts changes of `policies`.
    pub policy_version: u64,
    /// The newest version of each policy, preceded by the version that applies until the newest takes effect.
    pub policies: BTreeMap<String, Vec<PolicyVersion>>,
    pub resource_count: u64,
    /// Number of deleted resources whose versions were archived. It numbers the archives.
    pub deleted_count: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyVersion {
    pub policy_id: String,
    /// The version of the policy's managed resource.
    pub version: u64,
    pub status: PolicyStatus,
    /// When this version takes effect, which is never before it was written.
    pub effective_at: Timestamp,
    pub scope: PolicyScope,
    pub rules: PolicyRules,
    /// The policy's [`DesiredState::spec`], kept for API responses.
    pub spec: String,
}

/// Selects the changes that a policy applies to. All selectors must match, and an empty selector matches everything.
/// Strings are glob patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyScope {
    pub collections: Vec<String>,
    pub tenants: Vec<String>,
    pub kinds: Vec<ResourceKind>,
    pub classes: Vec<String>,
    pub regions: Vec<String>,
    pub providers: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub actions: Vec<ChangeAction>,
    pub operations: Vec<StepPurpose>,
}

/// The stored rules of a policy; `wire::PolicyRules` documents the fields. An empty list disables its rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRules {
    pub require: Vec<String>,
    pub min_interval: Option<Millis>,
    pub allowed_providers: Vec<String>,
    pub allowed_names: Vec<String>,
    pub allowed_commands: Vec<String>,
    pub denied_commands: Vec<String>,
    pub windows: Vec<ChangeWindow>,
    pub max_resources: Option<u64>,
    pub max_changes: Option<u64>,
    pub max_deletes: Option<u64>,
    pub max_percent: Option<u64>,
    pub approvers: Option<Approvers>,
    pub max_in_flight: BTreeMap<String, u32>,
    pub waves: Option<Waves>,
    pub approve_pauses: bool,
}

/// How a plan's changes to external schedulers are rolled out in successive groups (waves). The strictest setting sorts
/// first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Waves {
    /// Changes in the first wave.
    pub first: u32,
    /// Changes in each later wave.
    pub size: u32,
    /// The plan stops when more of its changes than this have failed.
    pub max_failures: u32,
}

/// A recurring period in which changes are allowed. It opens at each occurrence of `cron`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeWindow {
    pub cron: String,
    pub time_zone: Option<String>,
    pub duration: Millis,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approvers {
    /// Glob patterns for the names of the tokens that may approve.
    pub group: Vec<String>,
    pub count: u32,
    pub allow_author: bool,
    pub expires_after: Millis,
    /// Requires approval only when a plan exceeds the policy's size limits. Such a plan is then not denied.
    pub only_over_limits: bool,
}
