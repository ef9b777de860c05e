//! Defines the API types for inviting nodes, hosts and people. Types that hold a secret do not implement `Debug`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;
use crate::token::{CreateToken, Token};

/// Request body of `POST /v1/invitations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CreateInvitation {
    /// `node`, `host` or `person`. An invitation for a node grants full control of the cluster.
    pub purpose: String,
    /// For a host: its name.
    pub host: Option<String>,
    /// For a host: the tenant whose commands it runs. Default: `default`.
    pub tenant: Option<String>,
    /// For a host: invites it even if existing jobs or schedules would run there.
    pub accept_existing_jobs: Option<bool>,
    /// For a person: their name, their permissions, and when their access expires. To invite the same person again,
    /// give only the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<CreateToken>,
}

/// An invitation, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Invitation {
    /// The name in the audit log. `DELETE /v1/tokens/{token}` with this name revokes the invitation.
    pub id: String,
    /// `node`, `host` or `person`.
    pub purpose: String,
    /// The name of the invited host.
    pub host: Option<String>,
    /// The tenant of the invited host.
    pub tenant: Option<String>,
    /// The token that created the invitation.
    pub created_by: String,
    /// When the invitation expires.
    pub expires_at: Option<Instant>,
    /// Whether the invitation has been used.
    pub used: bool,
    /// The name of the invited person.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
}

/// An invitation with its secret, which is shown only once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct NewInvitation {
    /// The argument of `punctual join`.
    pub secret: String,
    /// The invitation's name and purpose.
    pub invitation: Invitation,
    /// For a person's invitation: a link that signs the person in to the console. The link contains the invitation's
    /// secret, and can also be passed to `punctual join`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
}

/// Request body of `POST /v1/invitations:redeem`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RedeemInvitation {
    /// The argument of `punctual join`.
    pub invitation: String,
    /// A random secret that becomes the machine's API token. A request with the same secret counts as a repeat.
    /// With an existing token, the request uses the invitation up and grants nothing.
    pub token: String,
    /// Checks the invitation without using it.
    pub check_only: Option<bool>,
    /// For a node's check: its API port and its peer port, as `host:port`. The leader connects to both.
    pub addresses: Option<Vec<String>>,
    /// Only for a person's invitation. If true, the secret in `token` becomes the token of a browser session, which
    /// expires after at most 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<bool>,
}

/// The settings of a machine that joins.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct JoinSettings {
    /// The URLs of the nodes.
    pub servers: Vec<String>,
    /// The time of the leader's system clock.
    pub server_time: Option<Instant>,
    /// For a node: the peer addresses of the running members.
    pub peers: Vec<String>,
    /// For a node, except in a check: its `node_id`.
    pub node: Option<u64>,
    /// The `cluster_name` setting for the new node's configuration. Set only if `node` is set.
    pub cluster_name: Option<String>,
    /// The certificate authority's certificate and private key, in PEM. Set only if `node` is set.
    pub authority: Option<String>,
    /// The `[http_calls]` settings for the new node's configuration, in TOML. Set only if `node` is set.
    pub http_calls: Option<String>,
    /// The `[backup]` table for the new node's configuration, in TOML. Set only if `node` is set and the cluster has
    /// backup settings to pass on. If the table has no `directory`, the new node uses its default backup directory.
    pub backup: Option<String>,
    /// The configuration keys that have non-default values on the leader, but are not copied to the new node. Empty
    /// unless `node` is set.
    pub left_out_settings: Vec<String>,
    /// The paths of files that the new node's settings refer to. You must copy these files to the new node yourself.
    /// Empty unless `node` is set.
    pub left_out_files: Vec<String>,
    /// For a person: the name and permissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<Token>,
}

/// The settings that a client needs to connect, besides a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterConnection {
    /// The URLs of the nodes.
    pub servers: Vec<String>,
    /// The certificate of the cluster's certificate authority, in PEM.
    pub certificate: String,
}
