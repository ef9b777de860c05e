//! Defines command jobs, which run a program on a worker's machine.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Json;
pub use punctual_base::command_job::*;

/// A command that a worker with `--run-payload-commands` runs. It needs either `shell` or `argv`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, expecting = "an object, such as {\"shell\": \"ls -l\"}")]
#[non_exhaustive]
pub struct CommandJob {
    /// A program and its arguments, which run without a shell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub argv: Option<Vec<String>>,
    /// A shell line. It runs with `/bin/sh -c`, or with the shell in the variable `SHELL` of `env`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    /// Environment variables. Their values are stored in the cluster, so use `secrets` for passwords.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<BTreeMap<String, String>>,
    /// The command's standard input. Default: empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin: Option<String>,
    /// The user to run the command as. Default: the worker's own user, if the worker allows that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Whether a worker with `--mail-with` mails the output only if the command fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mail_only_on_failure: Option<bool>,
    /// The working directory, as an absolute path. Default: the user's home directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// Environment variables that come from secrets. Each value names a file in the worker's `--command-secrets` directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secrets: Option<BTreeMap<String, String>>,
    /// The host that runs the command. It sets the job's queue to `cron-HOST`, which that host's worker serves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Exit codes that count as success besides 0, such as 24 for rsync. Up to 32 codes, each at most 255.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub success_codes: Option<Vec<u32>>,
}

/// The fields that a payload can have. The host is not among them, because it only selects the queue.
const PAYLOAD_FIELDS: [&str; 9] = [
    "shell",
    "argv",
    "user",
    "directory",
    "env",
    "secrets",
    "stdin",
    "success_codes",
    "mail_only_on_failure",
];

impl CommandJob {
    /// Reads the payload of a job of the kind `command`.
    ///
    /// # Errors
    /// The reason why the payload is not a command. Unknown fields are rejected, so that a misunderstood command never runs.
    pub fn from_payload(payload: &Json) -> Result<Self, String> {
        // Workers also accept an array of the fields, so their order must not change.
        let fields: BTreeMap<String, IgnoredAny> = payload.parse().unwrap_or_default();
        let mut names = fields.keys();
        match names.find(|name| !PAYLOAD_FIELDS.contains(&name.as_str())) {
            Some(name) => Err(format!("unknown field `{name}`")),
            None => payload.parse().map_err(|why| why.to_string()),
        }
    }
}

/// Identifies a command without its arguments, which may be secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CommandSummary {
    /// The name of the program, such as `pg_dump`.
    pub program: String,
    /// The host that runs the command. Absent if the job does not name one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

impl fmt::Display for CommandSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Some(host) => write!(f, "{} on {host}", self.program),
            None => f.write_str(&self.program),
        }
    }
}
