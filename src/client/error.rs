//! Defines the error type for failed API requests.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

use punctual_wire::Problem;

/// The reason why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The caller's settings or arguments are invalid. Nothing was sent.
    #[error("{0}")]
    Settings(String),
    /// The server rejected the request. The `Problem` gives the cause and the fix.
    #[error("{}: {}", .0.code, .0.detail)]
    Problem(Box<Problem>),
    /// No server responded, or every response was 429 or 503. A write may or may not have happened. The same request
    /// can be retried.
    #[error("{server}: {cause}")]
    Unavailable {
        /// The server tried last, or a server that reported that the cluster has no leader.
        server: String,
        /// The connection error, or the message of the last response.
        cause: String,
        /// How long the server asked the client to wait before retrying.
        retry_after: Option<Duration>,
    },
    /// The response does not have the expected format.
    #[error("the server's response (HTTP {status}) cannot be read: {detail}")]
    Unreadable {
        /// The response's HTTP status.
        status: u16,
        /// Why the response could not be parsed.
        detail: String,
    },
}

/// The latest distinct responses behind [`Error::Unavailable`], by its `cause`. They are kept here because a further field in
/// that variant would break programs that build or match it.
static RESPONSES: Mutex<VecDeque<(String, Problem)>> = Mutex::new(VecDeque::new());
const RESPONSES_MAX: usize = 64;

impl Error {
    pub(crate) fn unavailable(
        server: &str,
        problem: Problem,
        retry_after: Option<Duration>,
    ) -> Self {
        let message = if problem.detail.is_empty() {
            &problem.title
        } else {
            &problem.detail
        };
        let cause = format!("{} {}: {message}", problem.status, problem.code);
        let mut responses = RESPONSES.lock();
        responses.retain(|(known, _)| *known != cause);
        responses.push_front((cause.clone(), problem));
        responses.truncate(RESPONSES_MAX);
        Self::Unavailable {
            server: server.to_owned(),
            cause,
            retry_after,
        }
    }

    /// For [`Error::Unavailable`], the latest response with this error's status, code and message. `None` if no server
    /// responded, or if this process has since had 64 other such errors.
    #[must_use]
    pub fn last_response(&self) -> Option<Problem> {
        let Self::Unavailable { cause, .. } = self else {
            return None;
        };
        let responses = RESPONSES.lock();
        let found = responses.iter().find(|(known, _)| known == cause);
        found.map(|(_, problem)| problem.clone())
    }

    /// Whether a node responded that the cluster has no leader or no majority.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.last_response()
            .is_some_and(|it| matches!(it.code.as_str(), "no_leader" | "no_quorum"))
    }

    /// Whether the server did not respond at all.
    pub(crate) fn is_unanswered(&self) -> bool {
        matches!(self, Self::Unavailable { .. }) && self.last_response().is_none()
    }

    /// Whether the same request may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable { .. } => true,
            Self::Problem(problem) => problem.retryable,
            Self::Settings(_) | Self::Unreadable { .. } => false,
        }
    }

    /// Whether the response came from something other than Punctual, such as a proxy or a login page.
    pub(crate) fn is_foreign(&self) -> bool {
        match self {
            // A gateway's JSON error may also have a `code`, but Punctual's errors always have a `status` field too.
            Self::Problem(problem) => {
                problem.status == 0
                    || matches!(problem.code.as_str(), "not_punctual" | "redirected")
            }
            Self::Unreadable { .. } => true,
            Self::Settings(_) | Self::Unavailable { .. } => false,
        }
    }

    /// How long the server asked the client to wait before retrying.
    #[must_use]
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unavailable { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// The HTTP status, if the request was rejected or its response was unreadable.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Problem(problem) => Some(problem.status),
            Self::Unreadable { status, .. } => Some(*status),
            _ => None,
        }
    }
}
