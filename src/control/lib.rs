//! The control plane: turns manifests into a stored plan, and a plan into commands.
//!
//! It is optional reading: the scheduler works without it. Its other parts are the crate `manifest` (checks of files),
//! `state::desired` and `state::control` (planning and apply), the crate `provider` (workers for external jobs) and
//! `cli::control`.
//!
//! Reading order: `endpoints`, `planning`, `applying`, then `native` for this scheduler's own objects. For jobs at providers:
//! `review`, `reporting`, `scanning` and `health`.
//! Invariants:
//! 1. Reads of a whole collection or plan use a snapshot of the state, off the async threads.
//! 2. Apply checks each step again (`state::control`). The checks here only make a plan fail before its first change.

mod applying;
mod chains;
mod endpoints;
mod grants;
mod health;
pub mod metrics;
mod native;
mod planning;
mod provider_plan;
mod quota;
mod repairs;
mod reporting;
mod retrying;
mod review;
mod rollout;
mod runs;
mod scanning;
mod shown;
mod summary;

use std::sync::Arc;

use crate::endpoints::{plans, providers, resources};
use punctual_api::access::{Right, Rights};
use punctual_api::call::Call;
use punctual_api::routes::Route;
use punctual_model::command::Actor;
use punctual_model::control::ResourceKind;
use punctual_validate::problem::{Code, Error};

/// `call`, for a decision that the cluster makes itself while it handles that request.
fn as_leader(call: &Call) -> Call {
    Call {
        actor: Actor::Leader,
        rights: Arc::new(Rights::everything()),
        query: Vec::new(),
        ..call.clone()
    }
}

/// The error for an approver who cannot see what the change would run.
pub(crate) fn hidden_from_approver(name: &punctual_model::control::ResourceName) -> Error {
    let detail = format!(
        "the change of {name} has fields that this token cannot read; approve it with a token that has --payloads"
    );
    Error::new(Code::Forbidden, detail)
}

/// A plan lets nobody change what they could not change by its own call.
fn may_change(call: &Call, kinds: &[ResourceKind]) -> Result<(), Error> {
    for kind in kinds {
        let (right, role) = match kind {
            ResourceKind::Schedule => (Right::Produce, "producer"),
            ResourceKind::Queue | ResourceKind::Calendar => (Right::Operate, "operator"),
            ResourceKind::Channel => {
                punctual_api::access::may_define(&call.rights)?;
                (Right::Operate, "operator")
            }
            ResourceKind::Tenant | ResourceKind::Policy | ResourceKind::Provider => {
                (Right::Administer, "admin")
            }
        };
        if !call.rights.may(right) {
            let detail = format!(
                "the plan changes a {}; applying it needs a token with the role {role}",
                kind.as_str()
            );
            return Err(Error::new(Code::Forbidden, detail));
        }
    }
    Ok(())
}

/// Calls that edit what a manifest may manage.
const EDITS: &[&str] = &[
    "putSchedule",
    "patchSchedule",
    "deleteSchedule",
    "putQueue",
    "deleteQueue",
    "putTenant",
    "putCalendar",
    "deleteCalendar",
    "putChannel",
    "deleteChannel",
    "putTenantNotify",
    "putQueueNotify",
];

/// Adds the parameter `force` to a route that edits objects which a manifest may manage.
pub fn with_force(route: Route) -> Route {
    let about = "For admins: changes the object even if a manifest manages it, and records the change as drift. Without it, the response is 409 `managed_by_manifest`.";
    match EDITS.contains(&route.id) {
        true => route.param("force", "boolean", about),
        false => route,
    }
}

/// The endpoints of the control plane.
#[must_use]
pub fn routes() -> Vec<Route> {
    let all = [plans::routes(), resources::routes(), providers::routes()];
    all.into_iter().flatten().map(grants::guarded).collect()
}
