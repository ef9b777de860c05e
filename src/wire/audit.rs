//! The audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// One change by a person, or by the server on a person's behalf.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AuditRecord {
    /// When it was done, on the cluster's clock.
    pub at: Instant,
    /// The `X-Log-Index` of the write.
    pub log_index: u64,
    /// Who: a name, `anonymous`, or `leader` for the server itself.
    pub actor: String,
    /// What was done: object and verb, such as `schedule.pause`.
    pub action: String,
    /// Kind of the object: the first half of `action`.
    pub object: String,
    /// Owner of the object, or the tenant itself; `null`: it belongs to none.
    pub tenant: Option<String>,
    /// Name of the object.
    pub id: String,
    /// Why, in their words; `null`: they gave none.
    pub reason: Option<String>,
    /// Id of the request, for support.
    pub request_id: Option<String>,
}

/// The audit records of one log entry, as a link of the hash chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AuditLink {
    /// Its number, from 1; `null`: a record that is in no link, or only a problem.
    pub link: Option<u64>,
    /// The `X-Log-Index` of the write.
    pub log_index: u64,
    /// Hash of the link before it.
    pub previous: Option<String>,
    /// SHA-256 over `previous`, `link`, `log_index` and the records, in hexadecimal digits.
    pub hash: Option<String>,
    /// In the order in which they are hashed.
    pub records: Vec<LinkedRecord>,
    /// The integrity problem that the responding node found here; `null` if there is none.
    pub problem: Option<String>,
}

/// The fields of an audit record that are hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LinkedRecord {
    /// When it was done, on the cluster's clock.
    pub at: Instant,
    /// Who did it.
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
