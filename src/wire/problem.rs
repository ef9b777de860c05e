//! Defines the body of error responses: RFC 9457 problem details, with a fixed list of codes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An error response (`application/problem+json`).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// A link to the description of the error code, under `/docs`.
    #[serde(default, rename = "type")]
    pub kind: String,
    /// What the code means, in a few words.
    #[serde(default)]
    pub title: String,
    /// The HTTP status.
    #[serde(default)]
    pub status: u16,
    /// What is wrong with this request, and what to do.
    #[serde(default)]
    pub detail: String,
    /// One of the documented codes.
    #[serde(default)]
    pub code: String,
    /// The invalid fields, parameters or headers of the request.
    #[serde(default)]
    pub errors: Vec<FieldError>,
    /// Whether the same request may succeed later without a change.
    #[serde(default)]
    pub retryable: bool,
    /// Id of the request, for finding it in logs and audit records.
    #[serde(default)]
    pub request_id: String,
    /// Revision of the object now, for `revision_mismatch` and `already_exists`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_revision: Option<String>,
    /// The blocking execution, for `overlap` and `unique_key_held`. For `idempotency_conflict`, the execution that the key's
    /// first request returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocker: Option<String>,
    /// The quota that is used up, for `quota_exceeded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<String>,
    /// The value of the limit that was reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The current usage, or the value sent, when a limit was reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<u64>,
    /// What the limit belongs to: `cluster`, `tenant`, `queue` or `request`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}

/// An error in one field of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldError {
    /// JSON pointer into the body (`/rule/cron`), `query:NAME`, `header:NAME` or `path:NAME`. `node` means the
    /// responding node.
    pub pointer: String,
    /// A code for the check that failed, in `snake_case`.
    pub code: String,
    /// What is wrong and what to write instead.
    pub detail: String,
}

impl FieldError {
    /// The `code` with which a 503 response says that the node's disk hangs.
    pub const DISK_STALLED: &str = "disk_stalled";
}
