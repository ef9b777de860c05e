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
    /// Whether the cluster expects scheduled backups. If so, a backup that does not happen is a problem.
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
    /// The directory in which its node keeps that backup; `null` if it keeps no copy, or if that is not known.
    pub directory: Option<String>,
    /// When the next backup is due under the responding node's schedule. While a backup runs, this is in the past.
    pub next_at: Option<Instant>,
    /// When an admin asked for a backup that has no result yet.
    pub requested_at: Option<Instant>,
}
