//! Defines the API types of the audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;
use crate::object::object;

object! {
    /// An entry in the audit log: one change that a user made, or that the server made for a user.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct AuditRecord {
        /// When the change was made, by the cluster's clock.
        pub at: Instant,
        /// Position of the change in the Raft log. The write's response had the same value in `X-Log-Index`.
        pub log_index: u64,
        /// Who made the change: a token or user name, `anonymous`, or `leader` for the server itself.
        pub actor: String,
        /// What was done: object and verb, such as `schedule.pause`.
        pub action: String,
        /// The type of the object, which is the first part of `action`.
        pub object: String,
        /// The tenant that owns the object, or is the object. `null` if the object belongs to no tenant.
        pub tenant: Option<String>,
        /// Name of the object.
        pub id: String,
        /// The reason that the user gave, or `null`.
        pub reason: Option<String>,
        /// Id of the request, for finding it in logs and audit records.
        pub request_id: Option<String>,
        /// For `operation.create`: the bulk operation's action and filter, such as `replay kind="mail"`. Otherwise `null`.
        pub filter: Option<String>,
        /// Further information about the action, such as an external provider's error, the fields that a write to an
        /// external job replaces, or a schedule's new generation and changed fields. `null` if there is none, or if the
        /// token cannot read payloads.
        pub detail: Option<String>,
    }
}

/// The audit records of one log entry, as a link of the hash chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AuditLink {
    /// The link's position in the chain, from 1. `null` if this item holds records outside the chain, or only reports a problem.
    pub link: Option<u64>,
    /// Position of the change in the Raft log. The write's response had the same value in `X-Log-Index`.
    pub log_index: u64,
    /// Hash of the previous link.
    pub previous: Option<String>,
    /// SHA-256 over `previous`, `link`, `log_index` and the records, in hexadecimal digits.
    pub hash: Option<String>,
    /// The audit records, in the order in which they are hashed.
    pub records: Vec<LinkedRecord>,
    /// The integrity problem that the responding node found here; `null` if there is none.
    pub problem: Option<String>,
}

/// The fields of an audit record that are hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LinkedRecord {
    /// When the change was made, by the cluster's clock.
    pub at: Instant,
    /// Who made the change.
    pub actor: String,
    /// Object and verb, such as `schedule.pause`.
    pub action: String,
    /// Name of the object; `tenant/name` if a tenant owns it.
    pub target: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// Id of the request.
    pub request_id: Option<String>,
}
