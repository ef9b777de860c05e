//! The control plane: from manifests to a stored plan, and from a plan to commands.
//!
//! Callers: `handlers::plans`, `handlers::resources`; the command line checks manifests offline with [`manifest`] and [`schema`].
//! Reading order: [`manifest`], `planning`, `applying`, `native` (all that knows this scheduler's own objects); for schedules
//! that run elsewhere `provider`, `foreign`, `reporting`, `scanning`, `health`. Invariants:
//! 1. Whatever reads a whole collection or plan does so on a copy of the state, away from the async threads.
//! 2. Nothing here is a gate: apply checks each step again (`state::control`). Checks here make refusals come before the first change.

pub(crate) mod applying;
mod chains;
mod channels;
mod expressions;
mod foreign;
pub(crate) mod grants;
pub(crate) mod health;
pub mod inherited;
pub mod manifest;
pub(crate) mod native;
pub(crate) mod planning;
pub(crate) mod policy;
mod provider;
mod quota;
pub(crate) mod repairs;
pub(crate) mod reporting;
mod retrying;
mod rollout;
mod runs;
pub(crate) mod scanning;
pub mod schema;
pub(crate) mod shown;
pub(crate) mod summary;

use std::sync::Arc;

use crate::access::{Right, Rights};
use crate::call::Call;
use crate::handlers::{plans, providers, resources};
use crate::problem::{Code, Error};
use crate::routes::Route;
use punctual_model::command::Actor;
use punctual_model::control::ResourceKind;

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
                crate::access::may_define(&call.rights)?;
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
pub(crate) fn with_force(route: Route) -> Route {
    let about = "For admins: changes the object even if a manifest manages it, and records the change as drift. Without it, the response is 409 `managed_by_manifest`.";
    match EDITS.contains(&route.id) {
        true => route.param("force", "boolean", about),
        false => route,
    }
}

/// The endpoints of the control plane.
#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let all = [plans::routes(), resources::routes(), providers::routes()];
    all.into_iter().flatten().map(grants::guarded).collect()
}
