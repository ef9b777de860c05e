//! API tokens: who may call, and what.
//!
//! Callers: `state`, `api`. Held whole in memory on every node. Invariants:
//! 1. Of a secret only its SHA-256 is ever stored, logged or sent between nodes.
//! 2. A token that was minted by another ends with it, and with its expiry at the latest.

use serde::{Deserialize, Serialize};

use punctual_base::ids::{Revision, TokenId};
use punctual_base::time::Timestamp;
pub use punctual_base::vocabulary::Role;

/// SHA-256 of a secret.
pub type SecretHash = [u8; 32];

/// What a token is known by.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSecret {
    /// Of the whole text that callers send.
    pub hash: SecretHash,
    /// Log time from which on it is not known any more; `None`: as long as the token.
    pub until: Option<Timestamp>,
}

/// What a person defines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpec {
    /// The present secret first; one more while it is changed.
    pub secrets: Vec<TokenSecret>,
    /// What it is for.
    pub roles: Vec<Role>,
    /// Tenants that it reaches, by name, or by prefix with `*` at the end; `None`: all.
    pub tenants: Option<Vec<String>>,
    /// Queues that it reaches, in the same way.
    pub queues: Option<Vec<String>>,
    /// Whether it may read payloads, results, progress and errors.
    pub sees_payloads: bool,
    /// The token that minted it, and ends it.
    pub parent: Option<TokenId>,
    /// Log time of its end; `None`: when it is revoked.
    pub expires_at: Option<Timestamp>,
    /// Collections in which a token with `tenants` may use the control plane, by name or prefix; empty: none.
    pub collections: Vec<String>,
    /// External providers that it may use in those collections, in the same format.
    pub providers: Vec<String>,
}

/// A token's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    /// What a person defined.
    pub spec: TokenSpec,
    /// Log time of creation.
    pub created_at: Timestamp,
    /// About when it was used last.
    pub last_used_at: Option<Timestamp>,
    /// The last change by a person.
    pub revision: Revision,
}

impl Token {
    /// Whether it still holds at `now`.
    #[must_use]
    pub fn holds(&self, now: Timestamp) -> bool {
        self.spec.expires_at.is_none_or(|end| now < end)
    }
}
