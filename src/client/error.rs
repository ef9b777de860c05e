//! Defines the error type for failed API requests.

use std::time::Duration;

use punctual_wire::{FieldError, Problem};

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
        /// The server tried last.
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

/// Builds the `cause` of [`Error::Unavailable`] from a response. That variant cannot gain a field without breaking
/// programs, so the response's status and codes go in front of its message, where [`Error::unavailable_code`] finds them.
pub(crate) fn describe(problem: &Problem) -> String {
    let message = if problem.detail.is_empty() {
        &problem.title
    } else {
        &problem.detail
    };
    let mut fields = format!("{} {}", problem.status, problem.code);
    if let Some(cause) = problem
        .errors
        .iter()
        .find(|it| it.code == FieldError::DISK_STALLED)
    {
        fields = format!("{fields} {}", cause.code);
    }
    format!("{fields}: {message}")
}

impl Error {
    /// For [`Error::Unavailable`], the HTTP status and the most specific code of the last response, such as `no_leader` or
    /// `disk_stalled`. `None` if no server responded.
    #[must_use]
    pub fn unavailable_code(&self) -> Option<(u16, &str)> {
        let Self::Unavailable { cause, .. } = self else {
            return None;
        };
        let mut fields = cause.split(':').next()?.split(' ');
        Some((fields.next()?.parse().ok()?, fields.next_back()?))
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
