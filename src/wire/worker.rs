//! Defines the API types that describe the workers known to the leader.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;
use crate::object::object;

object! {
    /// A worker seen since the current leader was elected.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Worker {
        /// The id that the worker sends in its claims.
        pub worker_id: String,
        /// The queues named in the worker's last claim. `*` means every queue.
        pub queues: Vec<String>,
        /// When the current leader first received a request from the worker.
        pub first_seen_at: Option<Instant>,
        /// When the leader last received a request from the worker.
        pub last_seen_at: Option<Instant>,
        /// Number of executions that the worker is running.
        pub leased: u32,
        /// Number of the worker's claims that are waiting for work.
        pub polling: u32,
        /// Whether the worker was asked to stop claiming.
        pub draining: bool,
        /// The labels sent in the worker's last claim.
        pub labels: BTreeMap<String, String>,
        /// The job kinds named in the worker's last claim. `null` means all.
        pub kinds: Option<Vec<String>>,
        /// `active`, `draining`, or `silent` if the worker has stopped making requests. More may be added.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub state: Option<String>,
    }
}

/// The response to a worker's sign-off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedOff {
    /// Id of the worker.
    pub worker_id: String,
    /// Number of leases released. They do not count as attempts.
    pub released: u32,
}
