//! Builds the error responses for control plane commands that the state machine rejected.

use super::{Code, Error};
use punctual_model::command::control::ControlRefusal;
use punctual_model::control::{PlanStatus, ResourceName};

/// The error code for a plan that cannot be applied in this status.
#[must_use]
pub const fn code(status: PlanStatus) -> Code {
    match status {
        PlanStatus::Denied | PlanStatus::AwaitingWindow => Code::PolicyDenied,
        PlanStatus::AwaitingApproval => Code::ApprovalRequired,
        PlanStatus::Stale => Code::BaseMoved,
        PlanStatus::Rejected => Code::PlanRejected,
        _ => Code::PlanEnded,
    }
}

#[must_use]
pub fn stale_plan_message(name: &ResourceName) -> String {
    format!("{name} has changed since it was planned; plan again")
}

impl From<ControlRefusal> for Error {
    fn from(refusal: ControlRefusal) -> Self {
        match refusal {
            ControlRefusal::Managed(collection) => Self::new(
                Code::ManagedByManifest,
                format!(
                    "the collection {collection} manages this object: change its manifest; an admin can override this with force=true (--force-managed)"
                ),
            ),
            ControlRefusal::PauseNeedsApproval(policy) => Self::new(
                Code::ManagedByManifest,
                format!(
                    "policy {policy} requires approval to pause this schedule: add `disabled: true` to its manifest and apply it; in an emergency, pause its queue or tenant"
                ),
            ),
            ControlRefusal::Disabled(collection) => Self::new(
                Code::ManagedByManifest,
                format!(
                    "the collection {collection} keeps this schedule paused: to resume it, remove `disabled` from its manifest and apply it"
                ),
            ),
            ControlRefusal::TenantManaged(name) => Self::new(
                Code::ManagedByManifest,
                format!(
                    "a manifest manages {name}; first remove the tenant's manifests, apply with --prune, and wait until their resources are deleted"
                ),
            ),
            ControlRefusal::PlanNotFound => Self::new(
                Code::PlanNotFound,
                "there is no such plan, or it is no longer kept; plan again, or undo an old plan by applying older manifests",
            ),
            ControlRefusal::Status(status) => {
                Self::new(code(status), format!("the plan is {}", status.as_str()))
            }
            ControlRefusal::PolicyMoved => Self::new(
                Code::PolicyMoved,
                "policies kept changing while the plan was evaluated; try again",
            ),
            ControlRefusal::BaseMoved(name) => {
                Self::new(Code::BaseMoved, stale_plan_message(&name))
            }
            ControlRefusal::Busy(why) => Self::new(Code::ResourceBusy, why),
            ControlRefusal::NotAtProvider => Self::new(
                Code::ResourceBusy,
                "this action works only for jobs at an external provider; to change or repair other resources, apply their manifest",
            ),
            ControlRefusal::OwnPlan => Self::new(
                Code::ApprovalSelf,
                "you are the author of the plan; somebody else has to approve it",
            ),
            ControlRefusal::NoApprover => Self::new(
                Code::Forbidden,
                "the token is not in any group of approvers that the plan needs",
            ),
        }
    }
}
