//! Workers that the leader has seen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// A worker seen since the current leader was elected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Worker {
    /// Id that it claims under.
    pub worker_id: String,
    /// Queues of its last claim; `*`: every queue.
    pub queues: Vec<String>,
    /// When it first called this leader.
    pub first_seen_at: Option<Instant>,
    /// When it last called.
    pub last_seen_at: Option<Instant>,
    /// Live leases it holds.
    pub leased: u32,
    /// Number of the worker's claims that are waiting for work.
    pub polling: u32,
    /// Whether the worker was asked to stop claiming.
    pub draining: bool,
    /// Labels of its last claim.
    pub labels: BTreeMap<String, String>,
    /// Kinds of its last claim; `null`: all.
    pub kinds: Option<Vec<String>>,
}

/// The response to a worker's sign-off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedOff {
    /// Id of the worker.
    pub worker_id: String,
    /// Number of leases released. They do not count as attempts.
    pub released: u32,
}
