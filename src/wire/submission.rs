//! Defines the request that submits an execution.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::{
    CommandJob, HttpCall, Instant, Json, Notify, OnConflict, OnFailure, Otherwise, PastPolicy,
    Preference, RetryPolicy, RunIf, Span, Timeouts, View,
};

/// The entry of [`SubmitExecution::requires`] that holds the command as JSON. No label can have this name.
const COMMAND_ENTRY: &str = "punctual=command";
/// Like [`COMMAND_ENTRY`], for `payload_types`.
const TYPES_ENTRY: &str = "punctual=payload-types";
/// Like [`COMMAND_ENTRY`], for [`Sequence::key`].
const SEQUENCE_ENTRY: &str = "punctual=sequence";
/// Like [`COMMAND_ENTRY`], for [`Sequence::on_failure`].
const ON_FAILURE_ENTRY: &str = "punctual=on-failure";

/// A key that only one open execution of the tenant may hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unique {
    /// Any text of 1 to 256 bytes.
    pub key: String,
    /// What to do if an open execution already has this key.
    #[serde(default)]
    pub on_conflict: Option<OnConflict>,
}

/// Runs a tenant's executions with the same key one at a time, in the order in which they were submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Sequence {
    /// Names the sequence: any text of 1 to 256 bytes.
    pub key: String,
    /// What happens to the later executions of the sequence if this execution becomes a dead letter. Default: `hold`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
}

impl Sequence {
    /// The sequence with this key.
    #[must_use]
    pub fn new(key: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            on_failure: None,
        }
    }

    /// Sets what the sequence does if the execution becomes a dead letter.
    #[must_use]
    pub fn with_on_failure(self, on_failure: OnFailure) -> Self {
        Self {
            on_failure: Some(on_failure),
            ..self
        }
    }
}

/// Declares the struct [`SubmitExecution`] and a second struct for its JSON form. Only the JSON form has the fields
/// `command`, `payload_types` and `sequence`. Adding a field to `SubmitExecution` would break existing programs that
/// build it with a struct literal.
macro_rules! submission {
    (@convert $($(#[$_meta:meta])* pub $field:ident: $_type:ty,)+) => {
        impl From<SubmissionJson> for SubmitExecution {
            fn from(json: SubmissionJson) -> Self {
                let mut plain = Self { $($field: json.$field,)+ };
                if let Some(sequence) = json.sequence {
                    plain.set_sequence(sequence);
                }
                let plain = json.payload_types.iter().fold(plain, Self::with_payload_types);
                json.command.iter().fold(plain, Self::with_command)
            }
        }

        impl From<SubmitExecution> for SubmissionJson {
            fn from(mut it: SubmitExecution) -> Self {
                Self {
                    command: it.take_command(),
                    payload_types: it.take_payload_types(),
                    sequence: it.take_sequence(),
                    $($field: it.$field,)+
                }
            }
        }
    };
    ($($fields:tt)+) => {
        /// A request to create an execution. Only `kind`, `http` or [a command](Self::with_command) is required.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(from = "SubmissionJson", into = "SubmissionJson")]
        pub struct SubmitExecution { $($fields)+ }

        /// A request to create an execution. Only `kind`, `http` or `command` is required.
        #[derive(Default, Serialize, Deserialize, ToSchema)]
        #[serde(default, rename = "SubmitExecution", expecting = "struct SubmitExecution")]
        struct SubmissionJson {
            $($fields)+
            /// A command for a worker to run, instead of `kind` and `payload`. By default, it gets one attempt.
            #[serde(skip_serializing_if = "Option::is_none")]
            command: Option<CommandJob>,
            /// A client library's type notes for `payload`: an object with one entry for each language. It counts towards the
            /// payload's size limit.
            #[serde(skip_serializing_if = "Option::is_none")]
            payload_types: Option<Json>,
            /// Starts the execution only after all earlier executions with the same sequence key have ended.
            #[serde(skip_serializing_if = "Option::is_none")]
            sequence: Option<Sequence>,
        }

        submission!(@convert $($fields)+);
    };
}

submission! {
    /// The execution's id, unique in the tenant. Generated if omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub execution_id: Option<String>,
    /// Name of the handler that a worker must have; 1 to 128 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Name of the queue. A queue is created on first use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The job's input, which the worker receives; at most 256 KiB.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub payload: Json,
    /// An HTTP request for a node to send, instead of `kind` and `payload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCall>,
    /// When the execution is due. Default: now. Cannot be combined with `delay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Instant>,
    /// Time from now until the execution is due, at most ten years. Cannot be combined with `due_at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Span>,
    /// What to do with a `due_at` in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past: Option<PastPolicy>,
    /// Allows at most one open execution with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<Unique>,
    /// Priority from 0 to 9. Higher priorities run first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Limits how many executions with the same key run together in the tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_key: Option<String>,
    /// Labels for filtering executions, at most 32.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Labels that a worker must have to claim the execution, at most 32.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requires: Option<BTreeMap<String, String>>,
    /// Number of slots of the concurrency key that one lease uses. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_slots: Option<u32>,
    /// Workers that get the first chance to claim the execution.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefers: Option<Preference>,
    /// How many times a failed attempt is retried, and how long to wait before each retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryPolicy>,
    /// Time limits for the execution.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeouts: Option<Timeouts>,
    /// Notifications to send when the execution finishes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notify>,
    /// Ids of executions in the same tenant that must finish first. They must already exist or come earlier in the same batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Vec<String>>,
    /// How the executions in `after` must finish: all `succeeded` (default), at least one `failed`, or all `ended` in any state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_if: Option<RunIf>,
    /// What happens to this execution if `run_if` is not met: `cancel` (default) or `dead_letter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otherwise: Option<Otherwise>,
    /// A request with `basic` here is rejected, because it was copied from a response without the payload. Read with `?view=full`
    /// instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub view: Option<View>,
}

impl SubmitExecution {
    /// Makes the job run a command. Call it after setting `requires`.
    #[must_use]
    pub fn with_command(mut self, command: &CommandJob) -> Self {
        // Strings, lists and maps always encode.
        let text = serde_json::to_string(command).unwrap_or_default();
        let requires = self.requires.get_or_insert_default();
        requires.insert(COMMAND_ENTRY.to_owned(), text);
        self
    }

    /// The command that the job runs, if it has one.
    #[must_use]
    pub fn command(&self) -> Option<CommandJob> {
        serde_json::from_str(self.requires.as_ref()?.get(COMMAND_ENTRY)?).ok()
    }

    /// Removes the command and returns it.
    pub fn take_command(&mut self) -> Option<CommandJob> {
        let command = self.command()?;
        self.requires
            .take_if(|all| all.remove(COMMAND_ENTRY).is_some() && all.is_empty());
        Some(command)
    }

    /// Adds a client library's type notes for the payload. Call it after setting `requires`.
    #[must_use]
    pub fn with_payload_types(mut self, types: &Json) -> Self {
        let requires = self.requires.get_or_insert_default();
        requires.insert(TYPES_ENTRY.to_owned(), types.text().to_owned());
        self
    }

    /// Removes the payload's type notes and returns them.
    pub fn take_payload_types(&mut self) -> Option<Json> {
        let types = Json::from_text(self.requires.as_ref()?.get(TYPES_ENTRY)?.clone()).ok()?;
        self.requires
            .take_if(|all| all.remove(TYPES_ENTRY).is_some() && all.is_empty());
        Some(types)
    }

    /// Makes the job a member of a sequence. The sequence is stored inside `requires`, so assigning to `requires` after
    /// this call would erase it.
    #[must_use]
    pub fn with_sequence(mut self, sequence: &Sequence) -> Self {
        self.set_sequence(sequence.clone());
        self
    }

    fn set_sequence(&mut self, sequence: Sequence) {
        let requires = self.requires.get_or_insert_default();
        requires.insert(SEQUENCE_ENTRY.to_owned(), sequence.key);
        match sequence.on_failure {
            Some(it) => requires.insert(ON_FAILURE_ENTRY.to_owned(), it.as_str().to_owned()),
            None => requires.remove(ON_FAILURE_ENTRY),
        };
    }

    /// The key of the job's sequence, if it has one.
    #[must_use]
    pub fn sequence_key(&self) -> Option<&str> {
        let key = self.requires.as_ref()?.get(SEQUENCE_ENTRY)?;
        Some(key.as_str())
    }

    /// The job's sequence, if it has one.
    #[must_use]
    pub fn sequence(&self) -> Option<Sequence> {
        let on_failure = self.requires.as_ref()?.get(ON_FAILURE_ENTRY);
        Some(Sequence {
            key: self.sequence_key()?.to_owned(),
            on_failure: on_failure.and_then(|word| OnFailure::from_word(word)),
        })
    }

    /// Removes the sequence and returns it.
    pub fn take_sequence(&mut self) -> Option<Sequence> {
        let requires = self.requires.as_mut()?;
        let key = requires.remove(SEQUENCE_ENTRY)?;
        let on_failure = requires.remove(ON_FAILURE_ENTRY);
        self.requires.take_if(|all| all.is_empty());
        Some(Sequence {
            key,
            on_failure: on_failure.and_then(|word| OnFailure::from_word(&word)),
        })
    }
}

impl PartialSchema for SubmitExecution {
    fn schema() -> RefOr<Schema> {
        SubmissionJson::schema()
    }
}

impl ToSchema for SubmitExecution {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        SubmissionJson::schemas(schemas);
    }
}
