//! Commands about plans and managed resources. A plan is named by its whole hash.

use serde::{Deserialize, Serialize};

use crate::channel::{PutChannel, PutSubscription};
use crate::command::Command;
use crate::command::admin::{AdminCommand, DeleteQueue, PutBrake, PutQueue, PutTenant};
use crate::command::provider::{RecordScan, ReportStep, SteerResource};
use crate::command::schedules::{
    DeleteSchedule, PauseSchedule, PutCalendar, PutSchedule, ResumeSchedule, ScheduleCommand,
};
use crate::control::{Evaluation, FrozenPlan, PlanPart, PolicyVersion, ResourceName};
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

/// Stores a plan; its parts follow. It takes over the approvals of one with the same hash that is neither begun nor ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPlan {
    pub frozen: FrozenPlan,
    /// The caller's token, or the one that minted it.
    pub author: String,
    pub source_ref: Option<String>,
    pub evaluation: Evaluation,
}

/// Stores the next part of a plan. One that is there changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPlanPart {
    pub hash: String,
    /// Keeps two uploads from mixing.
    pub base_hash: String,
    pub number: u32,
    pub part: PlanPart,
}

/// Records something about a plan that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewPlan {
    pub hash: String,
    pub review: PlanReview,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanReview {
    /// By this token, or one that it minted.
    Approve(String),
    Reject,
    /// The base of this resource has moved.
    Stale(ResourceName),
    Evaluate(Evaluation),
    /// This person lifts the rejection.
    Reopen(String),
}

/// Carries out the next changes of a plan, all of one part. It ends in front of the first that is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepPlan {
    pub hash: String,
    /// How many changes were applied when it was made; otherwise `Superseded`.
    pub seen: u32,
    /// One for each change.
    pub items: Vec<PlanItem>,
}

/// How one change is carried out. Made when it is applied, not when it is planned: a schedule's next occurrence depends on that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanItem {
    pub writes: Vec<ObjectWrite>,
    /// Apply gives it its version.
    pub policy: Option<PolicyVersion>,
    pub provider: Option<ProviderSettings>,
}

/// Edits an object although it is managed, and records that as drift.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceWrite {
    pub write: ObjectWrite,
}

/// Deletes pruned resources whose hold has ended. What is in use is released instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndHolds {
    pub names: Vec<ResourceName>,
}

macro_rules! writes {
    ($($name:ident($body:ty): $area:ident($variant:path);)*) => {
        /// An ordinary command inside one of these.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum ObjectWrite { $($name($body),)* }

        impl ObjectWrite {
            /// `None`: no manifest has a say in `command`.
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
}

/// Why a command about a plan or a managed object changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlRefusal {
    /// By this collection.
    Managed(String),
    PlanNotFound,
    /// The plan's status does not allow it.
    Status(crate::control::PlanStatus),
    /// The evaluation is not that of the policies as they are now.
    PolicyMoved,
    BaseMoved(ResourceName),
    OwnPlan,
    NoApprover,
    /// A tenant cannot be deleted while this resource of it is managed.
    TenantManaged(ResourceName),
    /// What is under way at a provider does not allow it; says why, and what to do.
    Busy(String),
    NotAtProvider,
}

impl From<ControlRefusal> for super::outcome::Refusal {
    fn from(refusal: ControlRefusal) -> Self {
        Self::Control(refusal)
    }
}
