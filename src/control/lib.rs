//! The control plane turns manifests into a stored plan, and a plan into commands.
//!
//! The scheduler works without it. Its other parts are the crate `manifest` (validation of files),
//! `state::desired_state` and `state::control` (planning and applying), the crate `provider` (workers for external
//! jobs) and `cli::control`.
//!
//! Reading order: `endpoints`, `planning`, `apply_plan`, then `native_resources` for Punctual's own objects. For jobs
//! at providers: `provider_checks`, `step_reports`, `provider_scans` and `health`.
//!
//! Invariants:
//! 1. Reads of a whole collection or plan use a snapshot of the state, in a blocking thread.
//! 2. The state machine checks each step again (`state::control`). The checks here only make a plan fail before its
//!    first change.

mod adoption_warnings;
mod apply_plan;
mod chains;
pub mod concerns;
mod endpoints;
mod grants;
mod health;
mod inherited_times;
pub mod metrics;
mod native_resources;
mod planning;
mod provider_checks;
mod provider_plan;
mod provider_scans;
mod quota;
mod repairs;
mod responses;
mod rollout;
mod run_health;
mod schedule_warnings;
mod step_reports;
mod stored_resources;
mod summary;
mod unhealthy_jobs;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use crate::endpoints::{plans, providers, resources};
use punctual_api::access::{CallerPermissions, Permission};
use punctual_api::request::Call;
use punctual_api::routes::Route;
use punctual_model::command::Actor;
use punctual_model::control::ResourceKind;
use punctual_validate::problem::{Code, Error};

/// Copies a request, with the leader as its actor and full permissions. It is used for decisions that the cluster
/// itself makes while handling the request.
fn as_leader(call: &Call) -> Call {
    Call {
        actor: Actor::Leader,
        rights: Arc::new(CallerPermissions::everything()),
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

/// Checks that the caller could change these kinds of object directly, so that a plan gives no extra permissions.
fn may_change(call: &Call, kinds: &[ResourceKind]) -> Result<(), Error> {
    for kind in kinds {
        let (right, role) = match kind {
            ResourceKind::Schedule => (Permission::Produce, "producer"),
            ResourceKind::Queue
            | ResourceKind::Calendar
            | ResourceKind::ConcurrencyKey
            | ResourceKind::JobKind => (Permission::Operate, "operator"),
            ResourceKind::Channel => {
                punctual_api::access::may_define_channel(&call.rights)?;
                (Permission::Operate, "operator")
            }
            ResourceKind::Tenant | ResourceKind::Policy | ResourceKind::Provider => {
                (Permission::Administer, "admin")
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

/// The endpoints of the control plane.
#[must_use]
pub fn routes() -> Vec<Route> {
    let all = [plans::routes(), resources::routes(), providers::routes()];
    all.into_iter().flatten().map(grants::guarded).collect()
}
