//! Defines commands: the state changes that are replicated through the Raft log. The API and the leader create them,
//! `state` applies them, and [`codec`] defines their stable encoding.
//!
//! Invariants:
//! 1. A command carries everything that the state machine needs: timestamps, results of time zone calculations, random
//!    numbers, and the expected state (revision, cursor) for compare-and-swap.
//! 2. A command touches at most 1,000 rows and encodes to at most [`codec::COMMAND_MAX`] bytes.
//! 3. Kinds and versions are explicit numbers ([`codec`]), never the order of a Rust enum.

pub mod admin;
pub mod codec;
pub mod control;
pub mod executions;
pub mod leases;
pub mod operations;
pub mod outcome;
pub mod provider;
pub mod purge;
pub mod schedules;

use serde::{Deserialize, Serialize};

pub use crate::history::Actor;
use punctual_base::ids::Revision;
use punctual_base::time::Timestamp;

/// Commands of one log entry, applied in order, atomically together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandBatch {
    /// The leader's timestamp for the Raft log entry. The cluster's replicated clock advances to it, but never goes
    /// back.
    pub proposed_at: Timestamp,
    /// The Raft term in which the leader built the commands. Unless it is the recorded leadership term, every command
    /// but [`admin::TakeOffice`] returns `NotInOffice` and changes nothing.
    pub term: u64,
    pub commands: Vec<Envelope>,
}

/// A hashed idempotency key, scoped by tenant, method and path, with a fingerprint of the request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// First 16 bytes of SHA-256 over scope and key.
    pub hash: [u8; 16],
    /// First 8 bytes of SHA-256 over the body's canonical JSON. A different fingerprint under the same key is a
    /// conflict.
    pub fingerprint: u64,
}

/// A command with its metadata: the actor, the reason and the originating request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub actor: Actor,
    /// The reason that the user gave; at most 1 KiB.
    pub reason: Option<String>,
    /// Id of the request, for troubleshooting.
    pub request_id: Option<String>,
    /// When the leader received the request (≤ `proposed_at`). Lease deadlines are checked against this time, or
    /// against `proposed_at` if it is `None`.
    pub received_at: Option<Timestamp>,
    /// If set, a repeated command returns the outcome of the first one.
    pub idempotency: Option<Idempotency>,
    pub command: Command,
}

impl Envelope {
    /// Wraps a command that the leader issues itself.
    #[must_use]
    pub const fn leader(command: Command) -> Self {
        Self {
            actor: Actor::Leader,
            reason: None,
            request_id: None,
            received_at: None,
            idempotency: None,
            command,
        }
    }
}

/// Any command that the state machine can apply, grouped by area.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Admin(admin::AdminCommand),
    Schedule(schedules::ScheduleCommand),
    Control(control::ControlCommand),
    Execution(executions::ExecutionCommand),
    Lease(leases::LeaseCommand),
    Operation(operations::OperationCommand),
}

/// The precondition of a conditional write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// No precondition.
    #[default]
    Any,
    /// The object must not exist (`If-None-Match: *`).
    Absent,
    /// The object must exist.
    Present,
    /// The object must exist with this revision (`If-Match`).
    Revision(Revision),
}
