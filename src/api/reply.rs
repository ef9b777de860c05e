//! Answers on their way out.
//!
//! Callers: handlers make them, `server` and `forward` carry them.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::mpsc;

use punctual_base::ids::Revision;
use punctual_model::command::outcome::Written;
use punctual_validate::problem::{Code, Error, unwritable};

/// The media type of almost every answer.
pub const JSON: &str = "application/json";
/// The media type of problem answers.
pub const PROBLEM: &str = "application/problem+json";

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body.
    pub content_type: Cow<'static, str>,
    /// Further headers, by lower-case name.
    pub headers: Vec<(Cow<'static, str>, String)>,
    pub body: Bytes,
    /// What follows it, for answers that do not fit into memory. Only the node that was asked can give them.
    pub pieces: Option<Pieces>,
}

/// The rest of a body, made while it is sent. Clones are the same one; whoever takes it first has it.
#[derive(Clone, Debug)]
pub struct Pieces {
    /// Bytes in all, if it has an end. Fewer come when something goes wrong on the way, and whoever reads notices.
    pub total: Option<u64>,
    source: Arc<Mutex<Option<mpsc::Receiver<io::Result<Bytes>>>>>,
}

impl Pieces {
    /// `total` bytes that come out of `source`.
    #[must_use]
    pub fn new(total: Option<u64>, source: mpsc::Receiver<io::Result<Bytes>>) -> Self {
        Self {
            total,
            source: Arc::new(Mutex::new(Some(source))),
        }
    }

    /// Takes them.
    #[must_use]
    pub fn take(&self) -> Option<mpsc::Receiver<io::Result<Bytes>>> {
        self.source.lock().take()
    }
}

impl PartialEq for Pieces {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.source, &other.source)
    }
}

impl Eq for Pieces {}

impl Reply {
    /// `value` as JSON.
    ///
    /// # Errors
    /// `internal`, when it does not serialise (no type of `wire` does that).
    pub fn json<T: Serialize>(status: u16, value: &T) -> Result<Self, Error> {
        // Room for an execution or a lease, which most answers are.
        let mut body = Vec::with_capacity(1_024);
        serde_json::to_writer(&mut body, value).map_err(|error| unwritable(&error))?;
        Ok(Self::raw(status, JSON, body))
    }

    /// Bytes of some media type.
    pub fn raw(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            content_type: content_type.into(),
            headers: Vec::new(),
            body: body.into(),
            pieces: None,
        }
    }

    /// A long body.
    #[must_use]
    pub fn pieces(content_type: &'static str, pieces: Pieces) -> Self {
        let total = pieces.total;
        let reply = Self {
            pieces: Some(pieces),
            ..Self::raw(200, content_type, Bytes::new())
        };
        match total {
            Some(total) => reply.with("content-length", total.to_string()),
            None => reply,
        }
    }

    /// No body (204).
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
            reply = reply.with("etag", format!("\"{revision}\""));
        }
        reply
    }

    /// With one more header.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Adds the member `warnings` to a body that is a JSON object with members, if there are any warnings.
    #[must_use]
    pub fn warning_of(mut self, warnings: &[punctual_wire::Warning]) -> Self {
        if !warnings.is_empty()
            && let Some(open) = self.body.strip_suffix(b"}")
            && let Ok(list) = serde_json::to_vec(warnings)
        {
            self.body = [open, b",\"warnings\":", &list, b"}"].concat().into();
        }
        self
    }

    /// With the revision as `ETag`.
    #[must_use]
    pub fn etag(self, revision: Revision) -> Self {
        self.with("etag", format!("\"{revision}\""))
    }

    /// With `X-Log-Index`.
    #[must_use]
    pub fn at_index(self, index: u64) -> Self {
        self.with("x-log-index", index.to_string())
    }

    /// With `X-Outcome`.
    #[must_use]
    pub fn outcome(self, written: Written) -> Self {
        self.with("x-outcome", written_word(written))
    }

    /// With `Idempotency-Replayed`, when it is one.
    #[must_use]
    pub fn replayed(self, replayed: bool) -> Self {
        if replayed {
            self.with("idempotency-replayed", "true")
        } else {
            self
        }
    }

    /// The value of a header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(n, _)| n == name)
            .map(|(_, v)| v.as_str())
    }
}

/// The word of `X-Outcome`.
#[must_use]
pub const fn written_word(written: Written) -> &'static str {
    match written {
        Written::Created => "created",
        Written::Updated => "updated",
        Written::Unchanged => "unchanged",
        Written::Existing => "existing",
        Written::Replaced => "replaced",
        Written::Deleted => "deleted",
    }
}
