//! Defines the HTTP response that handlers return, with builders for its body and headers.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::mpsc;

use punctual_base::ids::Revision;
use punctual_model::command::outcome::Written;
use punctual_validate::problem::{Code, Error, serialisation_error};

/// The media type of almost every response.
pub const JSON: &str = "application/json";
/// The media type of error responses.
pub const PROBLEM: &str = "application/problem+json";

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    pub content_type: Cow<'static, str>,
    /// Further headers, by lower-case name.
    pub headers: Vec<(Cow<'static, str>, String)>,
    pub body: Bytes,
    /// The streamed rest of the body, for responses that do not fit in memory. It cannot be forwarded between nodes.
    pub stream: Option<StreamedBody>,
}

/// A response body that is produced while it is sent. Clones share one stream, which can be taken only once.
#[derive(Clone, Debug)]
pub struct StreamedBody {
    /// The total length in bytes, if known. After an error fewer bytes are sent, so the client detects the failure.
    pub total: Option<u64>,
    source: Arc<Mutex<Option<mpsc::Receiver<io::Result<Bytes>>>>>,
}

impl StreamedBody {
    #[must_use]
    pub fn new(total: Option<u64>, source: mpsc::Receiver<io::Result<Bytes>>) -> Self {
        Self {
            total,
            source: Arc::new(Mutex::new(Some(source))),
        }
    }

    /// Takes the stream. Returns `None` if it was already taken.
    #[must_use]
    pub fn take(&self) -> Option<mpsc::Receiver<io::Result<Bytes>>> {
        self.source.lock().take()
    }
}

impl PartialEq for StreamedBody {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.source, &other.source)
    }
}

impl Eq for StreamedBody {}

impl Reply {
    /// A response with `value` as its JSON body.
    ///
    /// # Errors
    /// `internal` if serialisation fails, which does not happen for the types in `wire`.
    pub fn json<T: Serialize>(status: u16, value: &T) -> Result<Self, Error> {
        // 2 KiB fits most responses that are not lists.
        let mut body = Vec::with_capacity(2_048);
        serde_json::to_writer(&mut body, value).map_err(|error| serialisation_error(&error))?;
        Ok(Self::raw(status, JSON, body))
    }

    /// A response with the given media type and body.
    pub fn raw(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            content_type: content_type.into(),
            headers: Vec::new(),
            body: body.into(),
            stream: None,
        }
    }

    /// A response with a streamed body.
    #[must_use]
    pub fn stream(content_type: &'static str, pieces: StreamedBody) -> Self {
        let total = pieces.total;
        let reply = Self {
            stream: Some(pieces),
            ..Self::raw(200, content_type, Bytes::new())
        };
        match total {
            Some(total) => reply.with("content-length", total.to_string()),
            None => reply,
        }
    }

    /// A 204 response without a body.
    #[must_use]
    pub fn empty() -> Self {
        Self::raw(204, "", Bytes::new())
    }

    #[must_use]
    pub fn problem(error: &Error, request_id: &str) -> Self {
        let body = serde_json::to_vec(&error.to_wire(request_id)).unwrap_or_default();
        let mut reply = Self::raw(error.code.status(), PROBLEM, body);
        if let Some(secs) = error.retry_after_secs() {
            reply = reply.with("retry-after", secs.to_string());
        }
        if error.code == Code::Unauthenticated {
            reply = reply.with("www-authenticate", "Bearer");
        }
        if let Some(methods) = &error.allow {
            reply = reply.with("allow", methods.clone());
        }
        if let Some(revision) = error.current_revision.filter(|r| !r.is_none()) {
            reply = reply.with("etag", revision.etag());
        }
        reply
    }

    /// Adds a header.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        if self.headers.is_empty() {
            // Six headers are enough for the response to a write, so the list is allocated only
            // once.
            self.headers.reserve(6);
        }
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Adds the field `warnings` to the body, if there are any. The body must be a non-empty JSON object.
    #[must_use]
    pub fn with_warnings(mut self, warnings: &[punctual_wire::Warning]) -> Self {
        if !warnings.is_empty()
            && let Some(open) = self.body.strip_suffix(b"}")
            && let Ok(list) = serde_json::to_vec(warnings)
        {
            self.body = [open, b",\"warnings\":", &list, b"}"].concat().into();
        }
        self
    }

    /// Adds the revision as the `ETag` header.
    #[must_use]
    pub fn etag(self, revision: Revision) -> Self {
        self.with("etag", revision.etag())
    }

    /// Adds the `X-Log-Index` header.
    #[must_use]
    pub fn at_index(self, index: u64) -> Self {
        self.with("x-log-index", index.to_string())
    }

    /// Adds the `X-Outcome` header, which says what a write did, such as `created` or `unchanged`.
    #[must_use]
    pub fn outcome(self, written: Written) -> Self {
        self.with("x-outcome", outcome_name(written))
    }

    /// Adds the `Location` header if the status is 201.
    #[must_use]
    pub fn created_at(self, path: impl std::fmt::Display) -> Self {
        match self.status {
            201 => self.with("location", path.to_string()),
            _ => self,
        }
    }

    /// Adds the `Idempotency-Replayed` header if `replayed` is true.
    #[must_use]
    pub fn replayed(self, replayed: bool) -> Self {
        if replayed {
            self.with("idempotency-replayed", "true")
        } else {
            self
        }
    }

    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(n, _)| n == name)
            .map(|(_, v)| v.as_str())
    }
}

/// The value of the `X-Outcome` header.
#[must_use]
pub const fn outcome_name(written: Written) -> &'static str {
    match written {
        Written::Created => "created",
        Written::Updated => "updated",
        Written::Unchanged => "unchanged",
        Written::Existing => "existing",
        Written::Replaced => "replaced",
        Written::Deleted => "deleted",
    }
}
