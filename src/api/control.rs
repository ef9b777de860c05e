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
mod native;
pub(crate) mod planning;
pub(crate) mod policy;
mod provider;
mod quota;
pub(crate) mod repairs;
mod reporting;
mod retrying;
mod rollout;
mod runs;
mod scanning;
pub mod schema;
pub(crate) mod shown;
pub(crate) mod summary;

use std::sync::Arc;

use crate::access::{Right, Rights};
use crate::call::Call;
use crate::problem::{Code, Error};
use punctual_model::command::control::{ForceWrite, ObjectWrite};
use punctual_model::command::{Actor, Command};
use punctual_model::control::ResourceKind;

/// Who authors or approves. A token chooses the names of those that it mints, so they count as itself.
pub(crate) fn person(call: &Call) -> String {
    let parent = call
        .rights
        .token
        .as_ref()
        .and_then(|token| token.spec.parent.as_ref());
    parent
        .map_or(call.actor.as_str(), |parent| parent.as_str())
        .to_owned()
}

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
                crate::handlers::channels::may_define(&call.rights)?;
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

/// `command`, past the guard of managed objects if the call says `force`.
pub(crate) fn forced(call: &Call, command: Command) -> Result<Command, Error> {
    if !call.flag("force")? {
        return Ok(command);
    }
    match ObjectWrite::of(&command) {
        None => Ok(command),
        Some(write) if call.rights.may(Right::Administer) => Ok(ForceWrite { write }.into()),
        Some(_) => Err(Error::new(
            Code::Forbidden,
            "force bypasses policies and approvals, so it needs a token with the role admin",
        )),
    }
}
