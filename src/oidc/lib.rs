//! Implements single sign-on: turns an authorization code or a machine's JWT into a verified name with permissions.
//!
//! Invariants:
//! 1. An issuer is contacted only during a sign-in, so a node starts and serves while the issuer is down.
//! 2. URLs come only from the configuration and the issuer's discovery document, never from a JWT.
//! 3. Nodes keep no state for a sign-in in progress, so any node can finish it.

mod claims;
mod http;
mod issuer;
mod machine_sign_in;
mod settings;
mod sign_in_attempt;
#[cfg(test)]
mod tests;
mod user_sign_in;

use std::sync::Arc;
use std::time::Duration;

use punctual_base::ids::TokenId;

pub use machine_sign_in::MachineSignIn;
pub use settings::{CALLBACK_PATH, Grant, GroupRule, MachineRule, Settings};
pub use sign_in_attempt::{SignInAttempt, loopback_port};
pub use user_sign_in::UserSignIn;

/// A verified person or machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name in the audit log and in approvals.
    pub name: TokenId,
    pub grant: Grant,
    /// The grants of a person's groups, if there are several and they add up. `grant` is then only a part of them.
    pub groups: Vec<Grant>,
    /// How long the token issued to this person or machine is valid.
    pub lifetime: Duration,
}

/// Why a sign-in failed. The text never contains a code, a token or a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The code or JWT is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The identity is verified, but no rule gives it access.
    #[error("{detail}")]
    NoAccess { name: TokenId, detail: String },
    /// The issuer cannot be reached, or its response is unusable.
    #[error("{0}")]
    Unavailable(String),
    /// Too many sign-ins are in progress.
    #[error("too many sign-ins are in progress (sign_ins_at_once in /v1/limits); retry shortly")]
    Busy,
}

/// The issuers that a node trusts.
#[derive(Default)]
pub struct Sso {
    /// Handles sign-in for people. `None` if `oidc.issuer` is not set.
    pub people: Option<Arc<UserSignIn>>,
    /// Handles sign-in for machines. `None` if `oidc.machines` is empty.
    pub machines: Option<Arc<MachineSignIn>>,
}

impl Sso {
    /// Prepares the issuers of checked `settings`, without contacting them.
    ///
    /// # Errors
    /// The configuration key whose file cannot be used, and why.
    pub fn new(settings: &Settings) -> Result<Self, (&'static str, String)> {
        Ok(Self {
            people: UserSignIn::new(settings)?.map(Arc::new),
            machines: MachineSignIn::new(settings)
                .map_err(|why| ("oidc.machines", why))?
                .map(Arc::new),
        })
    }
}
