//! Defines the commands for plans and managed resources. They identify a plan by its full hash.

use serde::{Deserialize, Serialize};

use crate::channel::{PutChannel, PutSubscription};
use crate::command::Command;
use crate::command::admin::{
    AdminCommand, DeleteQueue, PutBrake, PutDeadLetterLimit, PutIndexedLabels, PutKey, PutQueue,
    PutTenant,
};
use crate::command::provider::{RecordScan, ReportStep, SteerResource};
use crate::command::schedules::{
    DeleteSchedule, PauseSchedule, PutCalendar, PutSchedule, ResumeSchedule, ScheduleCommand,
};
use crate::control::{Evaluation, FrozenPlan, PlanPart, PolicyVersion, ResourceName};
use crate::log::PutLogLimit;
use crate::provider::ProviderSettings;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlCommand {
    PutPlan(Box<PutPlan>),
    PutPart(PutPlanPart),
    Review(ReviewPlan),
    Step(StepPlan),
    Force(Box<ForceWrite>),
    ReportStep(Box<ReportStep>),
    RecordScan(Box<RecordScan>),
    Steer(SteerResource),
}

/// Stores the header of a plan of manifest changes; later commands upload the changes in parts. The plan inherits the
/// approvals of an existing plan with the same hash, if that plan has neither started nor ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPlan {
    pub frozen: FrozenPlan,
    /// The caller's token, or its parent if it is a derived token.
    pub author: String,
    pub source_ref: Option<String>,
    pub evaluation: Evaluation,
}

/// Stores the next part of a plan. Repeating a stored part changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPlanPart {
    pub hash: String,
    /// Hash of the state that the plan was computed against. It prevents parts of two different uploads from being
    /// mixed.
    pub base_hash: String,
    pub number: u32,
    pub part: PlanPart,
}

/// Records an approval, rejection or other review result for a plan that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewPlan {
    pub hash: String,
    pub review: PlanReview,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanReview {
    /// Approves the plan on behalf of this token. A derived token counts as its parent.
    Approve(String),
    Reject,
    /// Marks the plan as stale, because this resource has changed since planning.
    Stale(ResourceName),
    Evaluate(Evaluation),
    /// Withdraws the plan's rejection on behalf of this user.
    Reopen(String),
}

/// Applies a plan's next manifest changes, all from one stored `PlanPart`. It stops at the first change that is
/// rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepPlan {
    pub hash: String,
    /// The expected number of changes already applied. A mismatch returns `Superseded`.
    pub seen: u32,
    /// One item for each change.
    pub items: Vec<PlanItem>,
}

/// The writes that carry out one planned change. They are built when the plan is applied, because a schedule's next
/// occurrence depends on that time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanItem {
    pub writes: Vec<ObjectWrite>,
    /// The policy to store. The state machine assigns its version.
    pub policy: Option<PolicyVersion>,
    pub provider: Option<ProviderSettings>,
}

/// Edits an object directly although a manifest manages it, and records that it now differs from the manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceWrite {
    pub write: ObjectWrite,
}

/// Deletes objects that were removed from their manifests, once their grace period has ended. An object that is still
/// in use is kept, but is no longer managed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndHolds {
    pub names: Vec<ResourceName>,
}

macro_rules! writes {
    ($($name:ident($body:ty): $area:ident($variant:path);)*) => {
        /// An ordinary write command, embedded in a control plane command.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum ObjectWrite { $($name($body),)* }

        impl ObjectWrite {
            /// Wraps `command`; `None` if it does not write anything that a manifest can manage.
            #[must_use]
            pub fn of(command: &Command) -> Option<Self> {
                match command {
                    $(Command::$area($variant(body)) => Some(Self::$name(body.clone())),)*
                    _ => None,
                }
            }

            #[must_use]
            pub fn command(&self) -> Command {
                match self {
                    $(Self::$name(body) => Command::$area($variant(body.clone())),)*
                }
            }
        }
    };
}

writes! {
    PutTenant(PutTenant): Admin(AdminCommand::PutTenant);
    PutQueue(PutQueue): Admin(AdminCommand::PutQueue);
    DeleteQueue(DeleteQueue): Admin(AdminCommand::DeleteQueue);
    PutSchedule(Box<PutSchedule>): Schedule(ScheduleCommand::Put);
    DeleteSchedule(DeleteSchedule): Schedule(ScheduleCommand::Delete);
    Pause(PauseSchedule): Schedule(ScheduleCommand::Pause);
    Resume(ResumeSchedule): Schedule(ScheduleCommand::Resume);
    PutCalendar(PutCalendar): Schedule(ScheduleCommand::PutCalendar);
    PutBrake(Box<PutBrake>): Admin(AdminCommand::PutBrake);
    PutChannel(PutChannel): Admin(AdminCommand::PutChannel);
    PutSubscription(PutSubscription): Admin(AdminCommand::PutSubscription);
    PutKey(PutKey): Admin(AdminCommand::PutKey);
    PutLogLimit(PutLogLimit): Admin(AdminCommand::PutLogLimit);
    PutDeadLetterLimit(PutDeadLetterLimit): Admin(AdminCommand::PutDeadLetterLimit);
    PutIndexedLabels(PutIndexedLabels): Admin(AdminCommand::PutIndexedLabels);
}

/// Why a command about a plan or a managed object changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlRefusal {
    /// The object cannot be edited directly, because the named set of manifests manages it.
    Managed(String),
    PlanNotFound,
    /// The plan's status does not allow the command.
    Status(crate::control::PlanStatus),
    /// The policies have changed since the plan was evaluated.
    PolicyMoved,
    BaseMoved(ResourceName),
    OwnPlan,
    NoApprover,
    /// The tenant cannot be deleted, because it owns this managed resource.
    TenantManaged(ResourceName),
    /// An operation in progress at a provider prevents the command. The message says why, and what to do.
    Busy(String),
    NotAtProvider,
    /// The named policy allows the schedule to be paused only by an approved plan.
    PauseNeedsApproval(String),
    /// The schedule's manifest, in the named collection, keeps it paused.
    Disabled(String),
}

impl From<ControlRefusal> for super::outcome::Refusal {
    fn from(refusal: ControlRefusal) -> Self {
        Self::Control(refusal)
    }
}
