//! Defines HTTP jobs, which are executions that send one HTTP request. It has the request field `http`, the payload
//! that workers receive, and the kind and label that identify these jobs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Json, Span};

/// The execution kind of HTTP jobs.
pub const KIND: &str = punctual_base::http_job::KIND;
/// The worker label that HTTP jobs require, so that only HTTP workers receive them.
pub const LABEL: (&str, &str) = punctual_base::http_job::LABEL;
/// In the lease of an HTTP job, this label holds the value for `Idempotency-Key` and `webhook-id`; without it, the value is
/// the execution id. Users cannot set it, because their label names cannot contain `=`.
pub const DELIVERY_ID_LABEL: &str = "punctual=delivery-id";

/// Headers that only the worker may set. A name that ends in `-` is a prefix.
const RESERVED_HEADERS: [&str; 8] = [
    "punctual-",
    "webhook-",
    "host",
    "content-length",
    "transfer-encoding",
    "connection",
    "traceparent",
    "upgrade",
];

/// Whether this header is reserved for the worker, so that users may not set it.
#[must_use]
pub fn is_own_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    RESERVED_HEADERS.iter().any(|own| match own.ends_with('-') {
        true => name.starts_with(own),
        false => name == *own,
    })
}

/// The request that an HTTP job sends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HttpCall {
    /// Required: an http or https URL without a password. `${NAME}` in the path or query is replaced by the secret of that
    /// name, percent-encoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Default: POST with a body, GET without.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Request headers. `${NAME}` in a value is replaced by the secret of that name, which only the sending process knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// The request body: a string is sent as text, anything else as JSON. `${NAME}` is replaced by the secret of that name
    /// if there is one. Escape the dollar sign in the JSON source (code point 0024) to keep such text as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Json>,
    /// Time limit for receiving the whole response. Default: 30 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// Statuses that count as success. Default: 200 to 299.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<Vec<u16>>,
    /// Statuses to retry, in addition to 408, 425, 429 and 500 to 599.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_on: Option<Vec<u16>>,
    /// Name of the secret that signs the request (Standard Webhooks). A secret that starts with `whsec_` is decoded as
    /// Base64; any other is used as raw bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sign: Option<String>,
}

/// The payload of an HTTP job's execution.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HttpPayload {
    /// The request to make.
    pub http: HttpCall,
}
