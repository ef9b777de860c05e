//! One call: what is sent, how its answer is judged, what the caller gets.
//!
//! Callers: `client`. Invariant: whether a call may be repeated is decided here and nowhere else.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::Error;
use super::foreign::is_foreign;
use super::lenient::{self, UnknownValue};
use super::retry::random_id;
use super::segment;
use super::transport::{Request, Response, TransportError};
use punctual_wire::{Problem, Warning};

/// The methods of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Reads.
    Get,
    /// Creates or replaces.
    Put,
    /// Changes the fields that it names.
    Patch,
    /// Creates or acts.
    Post,
    /// Deletes.
    Delete,
}

impl Method {
    /// The word on the wire.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Post => "POST",
            Self::Delete => "DELETE",
        }
    }
}

/// A call to send. The idempotency key of a POST is drawn when it is made, so every repeat carries the same.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) method: Method,
    path: String,
    query: Vec<(&'static str, String)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Option<Vec<u8>>,
    /// A single submission that may travel in a batch with concurrent ones.
    pub(super) is_batchable: bool,
    /// How long the server was asked to wait before it answers.
    pub wait: Duration,
    /// Longest time for one try beside the wait, when shorter than the client's own.
    pub limit: Option<Duration>,
}

impl Call {
    /// A call; a POST gets an idempotency key.
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        let mut headers = Vec::new();
        if method == Method::Post {
            headers.push(("idempotency-key", random_id()));
        }
        Self {
            method,
            path: path.into(),
            query: Vec::new(),
            headers,
            body: None,
            is_batchable: false,
            wait: Duration::ZERO,
            limit: None,
        }
    }

    /// A POST that is repeatable without a key: the worker's calls.
    #[must_use]
    pub fn repeatable_post(path: impl Into<String>) -> Self {
        let mut call = Self::new(Method::Post, path);
        call.headers.clear();
        call
    }

    /// Adds a JSON body.
    ///
    /// # Errors
    /// [`Error::Settings`] when the value cannot be JSON.
    pub fn json<B: Serialize + ?Sized>(mut self, body: &B) -> Result<Self, Error> {
        let bytes = serde_json::to_vec(body).map_err(|e| {
            Error::Settings(format!(
                "the request body cannot be serialised as JSON: {e}"
            ))
        })?;
        self.body = Some(bytes);
        Ok(self)
    }

    /// Adds a query parameter when there is a value.
    #[must_use]
    pub fn query(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            self.query.push((name, value.to_string()));
        }
        self
    }

    /// Adds a header when there is a value.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            self.headers.retain(|(n, _)| *n != name);
            self.headers.push((name, value.to_string()));
        }
        self
    }

    /// Says how long the server is asked to wait.
    #[must_use]
    pub const fn waiting(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Bounds one try, beside the wait.
    #[must_use]
    pub const fn within(mut self, limit: Duration) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Whether it is job traffic, which every node would forward to the leader. Other requests may be about the node that
    /// the caller named.
    pub(super) fn is_for_leader(&self) -> bool {
        const PATHS: [&str; 3] = ["/v1/tenants/", "/v1/queues/", "/v1/leases"];
        PATHS.iter().any(|path| self.path.starts_with(path))
            && !self.query.iter().any(|(name, _)| *name == "consistency")
    }

    pub(super) fn request(&self, server: &str, timeout: Duration) -> Request {
        let mut url = format!("{server}{}", self.path);
        for (i, (name, value)) in self.query.iter().enumerate() {
            url.push(if i == 0 { '?' } else { '&' });
            url.push_str(&format!("{name}={}", segment(value)));
        }
        Request {
            method: self.method,
            url,
            headers: self.headers.clone(),
            token: None,
            body: self.body.clone(),
            timeout,
        }
    }

    pub(super) fn judge(&self, server: &str, answer: Result<Response, TransportError>) -> Verdict {
        let response = match answer {
            Ok(response) => response,
            Err(cause) => {
                return Verdict::Again {
                    error: Error::Unavailable {
                        server: server.to_owned(),
                        cause: cause.to_string(),
                        retry_after: None,
                    },
                    retry_after: None,
                    elsewhere: true,
                };
            }
        };
        match response.status {
            200..300 => return Verdict::Done(response),
            ..200 | 300..400 => return Verdict::Refused(redirected(server, &response)),
            _ => {}
        }
        let problem = problem_of(server, &response);
        let busy = matches!(response.status, 429 | 502 | 503 | 504);
        // The first sending of the same key is still at work: its answer will be there in a moment.
        let under_way = response.status == 409 && problem.code.starts_with("idempotency");
        if !busy && !under_way {
            return Verdict::Refused(Error::Problem(Box::new(problem)));
        }
        // A change of leader is over long before the one second that is the least a header can say.
        let is_brief = matches!(
            problem.code.as_str(),
            "stopping" | "no_leader" | "outcome_unknown"
        );
        let retry_after = response.retry_after().filter(|_| !is_brief);
        Verdict::Again {
            error: if busy {
                Error::Unavailable {
                    server: server.to_owned(),
                    cause: describe(&problem),
                    retry_after,
                }
            } else {
                Error::Problem(Box::new(problem))
            },
            retry_after,
            // Too much load is the leader's; another way in does not help.
            elsewhere: busy && response.status != 429,
        }
    }
}

/// What to do after one try.
pub(super) enum Verdict {
    Done(Response),
    Refused(Error),
    Again {
        error: Error,
        retry_after: Option<Duration>,
        /// Try another server next.
        elsewhere: bool,
    },
}

/// Redirects are not followed, because they would carry the token elsewhere. The request has not been carried out.
fn redirected(server: &str, response: &Response) -> Error {
    let to = response.header("location").unwrap_or("another address");
    let to: String = to.chars().take_while(|c| *c != '?').take(200).collect();
    Error::Problem(Box::new(Problem {
        status: response.status,
        code: "redirected".into(),
        title: format!("{server} responded with {}", response.status),
        detail: format!(
            "{server} redirects to {to}, and redirects are not followed; use the server's final URL"
        ),
        ..Problem::default()
    }))
}

fn problem_of(server: &str, response: &Response) -> Problem {
    match serde_json::from_slice::<Problem>(&response.body) {
        Ok(problem) if !problem.code.is_empty() => problem,
        _ => {
            let text = String::from_utf8_lossy(&response.body);
            let shown: String = text.trim().chars().take(200).collect();
            Problem {
                status: response.status,
                code: "not_punctual".into(),
                title: format!("{server} responded with {}", response.status),
                detail: format!(
                    "the error response is not in Punctual's format; is this a Punctual server? {shown}"
                ),
                ..Problem::default()
            }
        }
    }
}

fn describe(problem: &Problem) -> String {
    let what = if problem.detail.is_empty() {
        &problem.title
    } else {
        &problem.detail
    };
    format!("{} {}: {what}", problem.status, problem.code)
}

/// What the server answered to a call that it did not refuse.
#[derive(Clone, Debug)]
pub struct Answer<T> {
    /// The body, as the type that was asked for.
    pub value: T,
    /// The body as it was sent, for programs that want all of it.
    pub text: String,
    /// The HTTP status, 200 to 299.
    pub status: u16,
    /// Revision of the object (`ETag`), for a condition of a later write.
    pub revision: Option<String>,
    /// What a write did: `created`, `updated`, `unchanged`, `existing`, `replaced` or `deleted`.
    pub outcome: Option<String>,
    /// Log index of the write, or the one that the read has seen.
    pub log_index: Option<u64>,
    /// The answer is that of an earlier sending with the same idempotency key.
    pub replayed: bool,
}

impl<T> Answer<T> {
    /// Warnings that came with a saved execution or circuit breaker, such as an HTTP job that cannot be delivered. Those of a
    /// schedule are in its status.
    #[must_use]
    pub fn warnings(&self) -> Vec<Warning> {
        #[derive(serde::Deserialize)]
        struct Warned {
            warnings: Vec<Warning>,
        }
        serde_json::from_str::<Warned>(&self.text).map_or_else(|_| Vec::new(), |body| body.warnings)
    }

    /// The same response with its body converted.
    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Answer<U> {
        Answer {
            value: convert(self.value),
            text: self.text,
            status: self.status,
            revision: self.revision,
            outcome: self.outcome,
            log_index: self.log_index,
            replayed: self.replayed,
        }
    }

    /// Most fields have defaults, so any JSON object parses. This rejects one that lacks what Punctual always sends.
    pub(super) fn require(self, is_there: bool, what: &str) -> Result<Self, Error> {
        match is_there {
            true => Ok(self),
            false => Err(Error::Unreadable {
                status: self.status,
                detail: format!("it does not contain {what}; is this a Punctual server?"),
            }),
        }
    }
}

impl<T: DeserializeOwned> Answer<T> {
    /// Adds the enum values that this version does not know to `unknown`.
    pub(super) fn read(
        response: &Response,
        unknown: &Mutex<BTreeSet<UnknownValue>>,
    ) -> Result<Self, Error> {
        let unreadable = |what: String| Error::Unreadable {
            status: response.status,
            detail: what,
        };
        let text = String::from_utf8(response.body.clone())
            .map_err(|e| unreadable(format!("it is not valid UTF-8: {e}")))?;
        // 204 and an empty 200 read as null, which `()` and `Option` take.
        let source = if text.trim().is_empty() {
            "null"
        } else {
            &text
        };
        let value = serde_json::from_str(source).or_else(|strict| {
            let (value, left_out) =
                lenient::read(source).map_err(|_| unreadable(strict.to_string()))?;
            let mut unknown = unknown.lock();
            for one in left_out {
                if unknown.len() < lenient::REPORTED_MAX && !unknown.contains(&one) {
                    tracing::warn!(
                        one.field,
                        one.value,
                        "the server sent an enum value that this client does not know; upgrade the client"
                    );
                    unknown.insert(one);
                }
            }
            Ok(value)
        })?;
        if is_foreign::<T>(source) {
            return Err(unreadable(
                "it has none of the expected fields; is this a Punctual server?".into(),
            ));
        }
        Ok(Self {
            value,
            status: response.status,
            revision: response
                .header("etag")
                .map(|t| t.trim_matches('"').to_owned()),
            outcome: response.header("x-outcome").map(str::to_owned),
            log_index: response.header("x-log-index").and_then(|t| t.parse().ok()),
            replayed: response.header("idempotency-replayed") == Some("true"),
            text,
        })
    }
}
