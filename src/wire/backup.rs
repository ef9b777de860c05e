//! Defines the API type for the status of scheduled backups.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Response body of `GET /v1/cluster/backup/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// Whether the responding node's configuration has a backup schedule.
    pub scheduled: bool,
    /// Whether the cluster expects scheduled backups. If so, it reports a missing backup as a problem.
    pub expected: bool,
    /// When the last good scheduled backup was taken; `null` if there is none.
    pub succeeded_at: Option<Instant>,
    /// The age of that backup in milliseconds.
    pub age_ms: Option<u64>,
    /// The node that took that backup.
    pub node: Option<u64>,
    /// The name of that backup.
    pub name: Option<String>,
    /// Why the latest attempt failed; `null` if it succeeded.
    pub error: Option<String>,
    /// Whether `backup.command` uploaded the last good backup; `null` if that is not known.
    pub uploaded: Option<bool>,
    /// The directory that contains the last good backup, on the node that took it. `null` if that node keeps no copy,
    /// or if the directory is not known.
    pub directory: Option<String>,
    /// When the next backup is due under the responding node's schedule. While a backup runs, this is in the past.
    pub next_at: Option<Instant>,
    /// When an admin requested a backup that has not yet succeeded or failed; `null` if there is no such request.
    pub requested_at: Option<Instant>,
}
