//! API tokens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Role, Span};

/// A token as it is shown: never its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Token {
    /// Its name; the audit log knows its holder by it.
    pub token: String,
    /// What it is for.
    pub roles: Vec<Role>,
    /// Tenants that it reaches, by name, or by prefix with `*` at the end; `null`: all.
    pub tenants: Option<Vec<String>>,
    /// Queues that it reaches, in the same way; `null`: all.
    pub queues: Option<Vec<String>>,
    /// It shows payloads, results, progress and errors.
    pub payloads: bool,
    /// The token that minted it, and ends it.
    pub parent: Option<String>,
    /// When it was created.
    pub created_at: Option<Instant>,
    /// When it ends by itself; `null`: it does not.
    pub expires_at: Option<Instant>,
    /// When it was used last, to the hour; `null`: not yet.
    pub last_used_at: Option<Instant>,
}

/// Body of `POST /v1/tokens` and of `:mint`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CreateToken {
    /// Its name. `:mint` may leave it out, and draws one that begins with the name of the parent.
    pub token: Option<String>,
    /// What it is for. `:mint`: as the parent, if left out.
    pub roles: Option<Vec<Role>>,
    /// Tenants that it reaches, by name, or by prefix with `*` at the end; `null`: all, or those of the parent.
    pub tenants: Option<Vec<String>>,
    /// Queues that it reaches, in the same way.
    pub queues: Option<Vec<String>>,
    /// Show payloads, results, progress and errors to its holder (default: no).
    pub payloads: Option<bool>,
    /// How long it holds; `null`: until it is revoked. `:mint`: 12 hours, and never longer than the parent.
    pub expires_in: Option<Span>,
}

/// Body of `:rotate`: what becomes of the former secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RotateToken {
    /// How long it still holds, so that programs can change over (default: one hour).
    pub keep_old: Option<Span>,
}

/// A token with its secret, which is told this once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NewToken {
    /// What to send: `Authorization: Bearer …`. Nobody can read it again.
    pub secret: String,
    /// Its name and rights, as lists show them.
    pub token: Token,
}

impl std::fmt::Debug for NewToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewToken")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
