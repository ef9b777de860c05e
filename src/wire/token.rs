//! Defines the request and response types for API tokens.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{Instant, Role, Span};

object! {
    /// An API token, without its secret.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Token {
        /// The token's name, which identifies its holder in the audit log.
        pub token: String,
        /// The token's roles.
        pub roles: Vec<Role>,
        /// Tenants that the token can access, by name or by a prefix ending in `*`; `null` means all.
        pub tenants: Option<Vec<String>>,
        /// Queues that the token can access, in the same format as `tenants`; `null` means all.
        pub queues: Option<Vec<String>>,
        /// Whether the token can read payloads, results, progress and errors.
        pub payloads: bool,
        /// The token that this one was derived from. This token ends when its parent does.
        pub parent: Option<String>,
        /// When it was created.
        pub created_at: Option<Instant>,
        /// When the token expires. `null` if it does not.
        pub expires_at: Option<Instant>,
        /// When the token was last used, to the hour. `null` if it was never used.
        pub last_used_at: Option<Instant>,
        /// For a token with `tenants`: collections in which it can use plans and drift, by name or by a prefix ending in `*`.
        /// `null` means none, or the parent's collections.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub collections: Option<Vec<String>>,
        /// External providers that the token can use in those collections, in the same format.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub providers: Option<Vec<String>>,
        /// For a person whose groups add up: the permissions of each group. The other fields then show only a part of them.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub grants: Option<Vec<TokenGrant>>,
        /// The name of the token or person that created this token, or that created the invitation for it. Absent if
        /// that is not known.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub created_by: Option<String>,
        /// `true` if the token represents an invited person. That person's sessions are tokens derived from this one.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub person: Option<bool>,
    }
}

object! {
    /// The permissions that one group gives to a single sign-on session.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct TokenGrant {
        /// The group's roles.
        pub roles: Vec<Role>,
        /// The tenants in which the roles apply; `null` means all.
        pub tenants: Option<Vec<String>>,
        /// The queues in which the roles apply; `null` means all.
        pub queues: Option<Vec<String>>,
        /// Whether the group can read payloads, results, progress and errors there.
        pub payloads: bool,
        /// The collections in which a group with `tenants` can use plans and drift.
        pub collections: Vec<String>,
        /// The external providers that it can use in those collections.
        pub providers: Vec<String>,
    }
}

object! {
    /// Request body of `POST /v1/tokens` and of `:mint`.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct CreateToken {
        /// The token's name. Optional for `:mint`, which generates a name that starts with the parent's name.
        pub token: Option<String>,
        /// The token's roles. For `:mint`, the default is the parent's roles.
        pub roles: Option<Vec<Role>>,
        /// Tenants that the token can access, by name or by a prefix ending in `*`; `null` means all, or the parent's tenants.
        pub tenants: Option<Vec<String>>,
        /// Queues that the token can access, in the same format as `tenants`.
        pub queues: Option<Vec<String>>,
        /// Show payloads, results, progress and errors to its holder (default: no).
        pub payloads: Option<bool>,
        /// How long the token is valid; `null` means until it is revoked. For `:mint`, the default is 12 hours, and the token never
        /// outlives its parent.
        pub expires_in: Option<Span>,
        /// For a token with `tenants`: collections in which it can use plans and drift, by name or by a prefix ending in `*`.
        /// `null` means none, or the parent's collections.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub collections: Option<Vec<String>>,
        /// External providers that the token can use in those collections, in the same format.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub providers: Option<Vec<String>>,
    }
}

/// Request body of `:rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RotateToken {
    /// How long the old secret stays valid, so that clients can switch. Default: one hour.
    pub keep_old: Option<Span>,
    /// How long the token is valid from now on. If `null`, its expiry does not change. A token that was derived from
    /// another token stops working when that parent token does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Span>,
}

object! {
    /// A token with its secret. The secret is shown only once.
    #[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[non_exhaustive]
    pub struct NewToken {
        /// The secret, to be sent as `Authorization: Bearer …`. It cannot be read again later.
        pub secret: String,
        /// The token's name and permissions.
        pub token: Token,
    }
}

impl std::fmt::Debug for NewToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewToken")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
