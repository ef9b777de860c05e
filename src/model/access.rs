//! Defines API tokens and their permissions. Every node keeps all tokens in memory.
//!
//! Invariants:
//! 1. Only the SHA-256 hash of a secret is ever stored, logged or sent between nodes.
//! 2. A derived token is revoked with its parent, and expires no later than its parent.

use serde::{Deserialize, Serialize};

use punctual_base::ids::{QueueId, Revision, TenantId, TokenId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::Role;

/// Users are warned of a token's expiry only if the token was used within this time before the expiry. The time is long
/// enough that a token used once a month still gets the full two weeks of warning.
const IN_USE_WITHIN: Millis = Millis::days(49);
/// The minimum time for which the warning about an expired token is shown. The warning lasts as long as the token's
/// lifetime did, but at least this long and at most `REPORTED_MAX`.
const REPORTED_MIN: Millis = Millis::hours(1);
const REPORTED_MAX: Millis = Millis::days(14);

/// SHA-256 of a secret.
pub type SecretHash = [u8; 32];

/// A hashed secret that authenticates a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSecret {
    /// Hash of the complete secret that clients send.
    pub hash: SecretHash,
    /// When the secret stops being valid, on the cluster's replicated clock; `None`: valid as long as the token.
    pub until: Option<Timestamp>,
}

/// The user-defined settings of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpec {
    /// The current secret, followed by any whose response was lost, and by the previous one during a rotation.
    pub secrets: Vec<TokenSecret>,
    pub roles: Vec<Role>,
    /// Tenants that the token may access, by name or by a prefix ending in `*`; `None`: all.
    pub tenants: Option<Vec<String>>,
    /// Queues that the token may access, in the same format as `tenants`.
    pub queues: Option<Vec<String>>,
    /// Whether the token may read payloads, results, progress and errors.
    pub sees_payloads: bool,
    /// The token from which this one was derived. Revoking the parent revokes this token too.
    pub parent: Option<TokenId>,
    /// When the token expires, on the cluster's replicated clock; `None`: valid until revoked.
    pub expires_at: Option<Timestamp>,
    /// The sets of manifests that this token may manage if it is limited to certain tenants, by name or prefix; empty:
    /// none.
    pub collections: Vec<String>,
    /// The external schedulers that this token's manifests may use, by name or prefix.
    pub providers: Vec<String>,
    /// For a person whose groups add up, the permissions of each group. The fields above then allow only a part of them.
    pub grants: Vec<TokenGrant>,
    /// Set if this row is an invitation. It then has no roles and no `secrets`.
    pub invitation: Option<Box<Invitation>>,
    /// Who created this token: the [holder](Token::holder) of the token that made the request. For a token that came
    /// from an invitation, this is whoever created the invitation.
    pub created_by: Option<TokenId>,
    /// Whether this token stands for an invited person. It needs no secret, because the person uses tokens derived from it.
    pub is_person: bool,
}

impl TokenSpec {
    /// A token with all permissions.
    #[must_use]
    pub fn admin(hash: SecretHash) -> Self {
        Self {
            secrets: vec![TokenSecret { hash, until: None }],
            roles: vec![Role::Admin],
            sees_payloads: true,
            ..Self::default()
        }
    }
}

/// The permission for one machine to join the cluster, or for a person to sign in on one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub secret: SecretHash,
    /// The secret of the creator's token. The invitation ends when that secret does.
    pub creator: SecretHash,
    /// A hash of the cluster's id and its certificate authority. The invitation ends when either changes.
    pub issuer: SecretHash,
    /// Set if a host is invited. If neither this nor `person` is set, the invitation is for a cluster node.
    pub host: Option<InvitedHost>,
    /// The secret of the token of the machine that uses the invitation.
    pub used_by: Option<SecretHash>,
    /// The `node_id` that was reserved for that machine.
    pub node: Option<u64>,
    pub has_issued_token: bool,
    /// If a person is invited, the token that represents that person. The invitation is stored as a child of that
    /// token, so revoking the token revokes the invitation too.
    pub person: Option<TokenId>,
}

impl Invitation {
    /// Whether this invites a cluster node, which receives the key of the cluster's certificate authority.
    #[must_use]
    pub const fn is_for_node(&self) -> bool {
        self.host.is_none() && self.person.is_none()
    }
}

/// The scope of an invited host's token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitedHost {
    pub queue: QueueId,
    pub tenant: TenantId,
}

/// The permissions that one group gives to a session. The fields are as in [`TokenSpec`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGrant {
    pub roles: Vec<Role>,
    pub tenants: Option<Vec<String>>,
    pub queues: Option<Vec<String>>,
    pub sees_payloads: bool,
    pub collections: Vec<String>,
    pub providers: Vec<String>,
}

/// A stored API token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    pub spec: TokenSpec,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    /// Approximate time of the token's last use.
    pub last_used_at: Option<Timestamp>,
    /// Revision of the last change by a user.
    pub revision: Revision,
}

impl Token {
    /// Whether the token has not yet expired at `now`.
    #[must_use]
    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        self.spec.expires_at.is_none_or(|end| now < end)
    }

    /// The name to which this token's actions are attributed. For a session or a derived token, it is the parent
    /// token's id. For any other token, it is the token's own id.
    #[must_use]
    pub fn holder(&self) -> &TokenId {
        self.spec.parent.as_ref().unwrap_or(&self.id)
    }

    /// The token's expiry, if somebody must renew the token by then. `None` for sessions, derived tokens and
    /// invitations, which are meant to expire.
    #[must_use]
    pub fn manual_expiry(&self) -> Option<Timestamp> {
        let is_temporary =
            self.spec.parent.is_some() || self.spec.invitation.is_some() || self.id.is_identity();
        self.spec.expires_at.filter(|_| !is_temporary)
    }

    /// The token's expiry, if it is worth reporting: the token needs manual renewal, is in use, and
    /// has not expired long ago.
    #[must_use]
    pub fn deadline(&self, now: Timestamp) -> Option<Timestamp> {
        let end = self.manual_expiry()?;
        let reported_for = end.since(self.created_at).clamp(REPORTED_MIN, REPORTED_MAX);
        let is_in_use = end.since(self.last_used_at?) <= IN_USE_WITHIN;
        (is_in_use && now < end.plus(reported_for)).then_some(end)
    }
}
