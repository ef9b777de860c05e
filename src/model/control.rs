//! Desired state: managed resources, the plans that change them, and the policies that judge plans.
//!
//! Callers: `state::desired`, `state::control`, `control`. None of it is held in memory. Invariants:
//! 1. An object is managed exactly when it has a [`ResourceSpec`]; the object's own rows know nothing of that.
//! 2. Definitions are canonical JSON, whatever their kind, and hashes are SHA-256 in hexadecimal digits.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use punctual_base::ids::{CalendarId, ChannelId, Revision, ScheduleId, TenantId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::managed::ResourceKind;
pub use punctual_base::vocabulary::{
    ChangeAction, PlanStatus, PolicyStatus, RuleEffect, StepPurpose,
};

/// The provider of this scheduler's own objects.
pub const NATIVE: &str = "native";
/// Most changes of a [`PlanPart`], and so of one command.
pub const PART_CHANGES: usize = 100;

/// Written `Schedule/billing/close-day`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourceName {
    pub kind: ResourceKind,
    /// `tenant/name` for what belongs to a tenant.
    pub name: String,
}

impl ResourceName {
    #[must_use]
    pub fn new(kind: ResourceKind, name: impl fmt::Display) -> Self {
        let name = name.to_string();
        Self { kind, name }
    }

    /// Reads what `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('/')?;
        Some(Self::new(ResourceKind::from_word(kind)?, name))
    }

    /// Its owner, or the tenant itself.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        match self.kind {
            ResourceKind::Tenant => Some(&self.name),
            _ => self.name.split_once('/').map(|(tenant, _)| tenant),
        }
    }

    /// `None` for other kinds.
    #[must_use]
    pub fn calendar(&self) -> Option<(TenantId, CalendarId)> {
        let (tenant, id) = self
            .name
            .split_once('/')
            .filter(|_| self.kind == ResourceKind::Calendar)?;
        TenantId::new(tenant).ok().zip(CalendarId::new(id).ok())
    }

    /// `None` for other kinds.
    #[must_use]
    pub fn channel(&self) -> Option<(TenantId, ChannelId)> {
        let (tenant, id) = self
            .name
            .split_once('/')
            .filter(|_| self.kind == ResourceKind::Channel)?;
        TenantId::new(tenant).ok().zip(ChannelId::new(id).ok())
    }

    /// `None` for other kinds.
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

/// What a manifest says of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredState {
    /// JSON with sorted members and without defaults.
    pub spec: String,
    pub provider: String,
    pub class: Option<String>,
    pub region: Option<String>,
    /// A prune passes it by.
    pub protect: bool,
    /// A prune releases it instead of deleting it.
    pub orphan: bool,
    /// `None` exactly at [`NATIVE`].
    pub foreign: Option<crate::provider::ForeignOptions>,
}

/// Who did something, and when in log time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    pub by: String,
    pub at: Timestamp,
    pub reason: Option<String>,
}

/// One version of a managed resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceSpec {
    /// Never used again: what is deleted and created anew has another.
    pub resource_id: String,
    pub name: ResourceName,
    /// The set of manifests that owns it.
    pub collection: String,
    pub desired: DesiredState,
    /// Changes by plans, from 1.
    pub version: u64,
    /// The last change by a plan or by force: what plans compare and swap on.
    pub revision: Revision,
    /// Hash of the plan that wrote this version.
    pub plan: String,
    /// [`ControlState::policy_version`] under which it was written.
    pub policy_version: u64,
    pub updated: Signed,
    /// It was pruned, and goes then.
    pub held_until: Option<Timestamp>,
    /// The hold paused it, so a restore resumes it.
    pub paused_by_hold: bool,
    /// The first forced edit of this version.
    pub drift: Option<Signed>,
    /// Hashes of what was rolled back, oldest first.
    pub pinned: Vec<String>,
}

impl ResourceSpec {
    /// When the leader ends its hold. At a provider the operation of the deletion does that.
    #[must_use]
    pub fn swept_at(&self) -> Option<Timestamp> {
        self.held_until.filter(|_| self.desired.foreign.is_none())
    }
}

/// What a change was planned from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeBase {
    #[default]
    Absent,
    /// The revision of the object.
    Unmanaged(Revision),
    /// [`ResourceSpec::revision`], which a pause of the object does not move.
    Managed(Revision),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub name: ResourceName,
    pub action: ChangeAction,
    pub base: ChangeBase,
    /// The version that it changes; 0: none.
    pub version: u64,
    /// What is there, forced edits included.
    pub before: Option<DesiredState>,
    /// `None` for a deletion or a release.
    pub after: Option<DesiredState>,
    /// [`ResourceSpec::pinned`] afterwards.
    pub pinned: Vec<String>,
    /// It restores the stored version, which has drifted or failed. Not part of the hash.
    pub is_repair: bool,
    /// The resource that gets `name`. `base`, `version` and `before` are those of this resource.
    pub renamed_from: Option<ResourceName>,
}

impl PlannedChange {
    /// Whether it starts an operation at a provider.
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

    /// Whether it leaves the resource at a provider, or removes it from one.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        self.after
            .as_ref()
            .or(self.before.as_ref())
            .is_some_and(|state| state.foreign.is_some())
    }
}

/// Neighbouring changes of one kind: one row, and one command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanPart {
    pub changes: Vec<PlannedChange>,
}

/// What never changes of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenPlan {
    /// Of what it does: collection, hold and `children`. Approvals are bound to it.
    pub hash: String,
    /// Of the bases of its changes. They may move while `hash` stays.
    pub base_hash: String,
    pub collection: String,
    /// How long its deletions are held.
    pub hold: Millis,
    /// Hash of each thousand changes.
    pub children: Vec<String>,
    /// Number of changes in each part.
    pub parts: Vec<u32>,
    pub counts: BTreeMap<ChangeAction, u32>,
    /// Those that it changes: they decide who may apply it.
    pub kinds: Vec<ResourceKind>,
}

impl FrozenPlan {
    #[must_use]
    pub fn change_count(&self) -> u32 {
        self.parts.iter().sum()
    }

    /// The part that holds change number `change`, and its place there.
    #[must_use]
    pub fn place_of(&self, mut change: u32) -> Option<(u32, usize)> {
        for (part, count) in (0..).zip(&self.parts) {
            if change < *count {
                return Some((part, change as usize));
            }
            change -= count;
        }
        None
    }
}

/// The name of the plan with this hash.
#[must_use]
pub fn plan_id(hash: &str) -> &str {
    hash.get(..16).unwrap_or(hash)
}

/// A plan, without its changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePlan {
    pub frozen: FrozenPlan,
    /// Of the command that stored it: the order of plans.
    pub revision: Revision,
    pub author: Signed,
    /// Where the manifests came from, such as a commit.
    pub source_ref: Option<String>,
    pub expires_at: Timestamp,
    /// The latest one.
    pub evaluation: Evaluation,
    /// One for each approver, oldest first.
    pub approvals: Vec<Signed>,
    pub rejected: Option<Signed>,
    /// The resource whose base has moved.
    pub stale: Option<ResourceName>,
    pub parts_stored: u32,
    /// So many of its first changes are carried out.
    pub applied: u32,
}

/// What the policies say of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evaluation {
    /// It holds for this [`ControlState::policy_version`] only,
    pub policy_version: u64,
    /// and only until a window opens or closes, or a policy takes effect. So apply needs no zone data.
    pub valid_until: Option<Timestamp>,
    /// Enforced ones first, by gravity; the first hundred.
    pub findings: Vec<PolicyFinding>,
    /// Who has to approve, by policy.
    pub required: BTreeMap<String, Approvers>,
    /// For the audit log: the active policies that cover a change and have no finding, each with its version and rules.
    pub allowed_by: Vec<String>,
    /// The strictest rollout that a policy requires, and the name of that policy.
    pub waves: Option<(Waves, String)>,
}

/// One rule that has something to say. Sorts as [`Evaluation::findings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PolicyFinding {
    pub is_shadow: bool,
    pub effect: RuleEffect,
    pub policy: String,
    pub version: u64,
    pub rule: String,
    /// `None`: the plan as a whole.
    pub resource: Option<ResourceName>,
    /// Never quotes a payload.
    pub detail: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlState {
    /// Counts changes of `policies`.
    pub policy_version: u64,
    /// Of each policy the newest version, behind the one that holds until that takes effect.
    pub policies: BTreeMap<String, Vec<PolicyVersion>>,
    pub resource_count: u64,
    /// Number of deleted resources whose versions were archived. It numbers the archives.
    pub deleted_count: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyVersion {
    pub policy_id: String,
    /// That of its resource.
    pub version: u64,
    pub status: PolicyStatus,
    /// Never before it was written.
    pub effective_at: Timestamp,
    pub scope: PolicyScope,
    pub rules: PolicyRules,
    /// Its [`DesiredState::spec`], for answers.
    pub spec: String,
}

/// The changes that a policy is about: all selectors must match, and an empty one matches everything. Texts are globs.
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

/// See the type of this name in `wire`. An empty list is no rule.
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
}

/// How a plan rolls out its changes at providers. The strictest sorts first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Waves {
    /// Changes in the first wave.
    pub first: u32,
    /// Changes in each later wave.
    pub size: u32,
    /// The plan stops when more of its changes than this have failed.
    pub max_failures: u32,
}

/// Opens at each occurrence of `cron`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeWindow {
    pub cron: String,
    pub time_zone: Option<String>,
    pub duration: Millis,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approvers {
    /// Globs of names of tokens.
    pub group: Vec<String>,
    pub count: u32,
    pub allow_author: bool,
    pub expires_after: Millis,
    /// They are asked only when the blast radius is exceeded, which is then not denied.
    pub only_over_limits: bool,
}
