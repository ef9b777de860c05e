//! Why a command failed, for people and for the exit code.

use std::ffi::OsString;

use punctual_client::Error;
use punctual_config::ConfigError;

use super::exit::Code;

/// Fields whose flags have names of their own.
const RENAMED: &[(&str, &str)] = &[
    ("/timeouts/attempt", "attempt-timeout"),
    ("/timeouts/start", "start-timeout"),
    ("/after_schedules", "after-schedule"),
    ("/execution_id", "id"),
    ("/labels", "label"),
    ("/filter/due_from", "since"),
    ("query:due_from", "since"),
    ("/http/url", "post"),
    ("/http/url", "get"),
    ("/http/url", "call"),
    ("/http/headers", "header"),
    ("/notify/http", "notify-post"),
];

/// A command that failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// What the user gave is wrong.
    Usage(String),
    /// The configuration of a node is wrong.
    Config(ConfigError),
    /// A call failed.
    Call(Error),
    /// Anything else.
    Other(String),
    /// One of these, from a command that has exit codes of its own.
    Coded(Code, Box<Self>),
}

impl Failure {
    pub(super) fn usage(text: impl Into<String>) -> Self {
        Self::Usage(text.into())
    }

    pub(super) fn other(text: impl Into<String>) -> Self {
        Self::Other(text.into())
    }

    pub(super) fn code(&self) -> Code {
        match self {
            Self::Usage(_) | Self::Config(_) | Self::Call(Error::Settings(_)) => Code::Usage,
            Self::Call(Error::Unavailable { .. }) => Code::Unavailable,
            Self::Call(error) => match error.status() {
                Some(404) => Code::NotFound,
                Some(409 | 412) => Code::Conflict,
                Some(408 | 429 | 503 | 507) => Code::Unavailable,
                _ => Code::Failed,
            },
            Self::Other(_) => Code::Failed,
            Self::Coded(code, _) => *code,
        }
    }

    /// With the flags among `words` in the place of the fields that they filled.
    pub(super) fn with_flags(mut self, words: &[OsString]) -> Self {
        let Self::Call(Error::Problem(problem)) = &mut self else {
            return self;
        };
        let is_given = |flag: &String| {
            words
                .iter()
                .any(|word| word.to_str().and_then(|word| word.split('=').next()) == Some(flag))
        };
        for place in &mut problem.errors {
            let pointer = place.pointer.as_str();
            let renamed = RENAMED
                .iter()
                .filter(|(field, _)| pointer.starts_with(field))
                .map(|(_, flag)| (*flag).to_owned());
            // `/notify/queue` is --notify-queue, `/rule/cron` is --cron, `/overlap/policy` is --overlap.
            let parts: Vec<&str> = pointer.split(['/', ':']).skip(1).take(2).collect();
            let names = renamed
                .chain([parts.join("-")])
                .chain(parts.iter().rev().map(|part| (*part).to_owned()));
            let found = names
                .map(|name| format!("--{}", name.replace('_', "-")))
                .find(is_given);
            if let Some(flag) = found {
                problem.detail = problem
                    .detail
                    .replace(&format!("{pointer}:"), &format!("{flag}:"));
                place.pointer = flag;
            }
        }
        self
    }

    /// For programs: the exit code, the message, and what the server answered.
    pub(super) fn to_json(&self) -> serde_json::Value {
        let mut told = serde_json::json!({
            "exit_code": self.code().number(),
            "detail": self.lines().join("\n"),
        });
        let cause = match self {
            Self::Coded(_, cause) => cause,
            _ => self,
        };
        if let Self::Call(Error::Problem(problem)) = cause {
            told["problem"] = serde_json::to_value(problem).unwrap_or_default();
        }
        told
    }

    /// The message, in lines: what, then where and how to mend it.
    pub(super) fn lines(&self) -> Vec<String> {
        match self {
            Self::Usage(text) | Self::Other(text) => text.lines().map(str::to_owned).collect(),
            Self::Coded(_, failure) => failure.lines(),
            Self::Config(error) => error.to_string().lines().map(str::to_owned).collect(),
            Self::Call(Error::Problem(problem)) => {
                let what = if problem.detail.is_empty() {
                    &problem.title
                } else {
                    &problem.detail
                };
                let mut lines = vec![format!("{what} ({} {})", problem.status, problem.code)];
                // With one place the detail usually is the place's own.
                for place in problem.errors.iter().filter(|p| !what.contains(&p.detail)) {
                    lines.push(format!("  at {}: {}", place.pointer, place.detail));
                }
                if let Some(revision) = &problem.current_revision {
                    lines.push(format!("  the current revision is {revision}"));
                }
                if let Some(blocker) = &problem.blocker {
                    lines.push(format!("  blocked by execution {blocker}"));
                }
                if !problem.request_id.is_empty() {
                    lines.push(format!("  request {}", problem.request_id));
                }
                lines
            }
            Self::Call(error @ Error::Unavailable { .. }) => vec![
                format!("no server is available: {error}"),
                "  check that the server is running and that --server or PUNCTUAL_SERVER is correct; a write that timed out may still have been applied"
                    .into(),
            ],
            Self::Call(error) => vec![error.to_string()],
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Call(error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}
