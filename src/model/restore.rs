//! Defines the record of a cluster's latest restore, and the hold that keeps restored work from starting.
//!
//! Invariant: the restore itself writes the hold, so no leader ever sees the restored state without it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::policy::PauseInfo;
use punctual_base::ids::{QueueNo, Revision, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_base::time::corrections::Corrections;

/// Describes the cluster's latest restore from a backup. It is stored only at feature level 8 or later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// When the restore ran, on the cluster's replicated clock.
    pub restored_at: Timestamp,
    /// The time at which the backup captured the cluster's state, on the cluster's replicated clock.
    pub state_at: Timestamp,
    /// Writes between this time and `restored_at` are lost. This is normally `state_at`. It is earlier if the backed-up
    /// cluster had itself been restored, and nobody had acknowledged that earlier loss.
    pub lost_since: Timestamp,
    /// The Raft log index of the restore. Everything in the backup has a lower index, and every later write has a
    /// higher one.
    pub log_index: u64,
    /// Number of jobs that were running when the backup was taken.
    pub interrupted_jobs: u64,
    /// Number of restored jobs that were cancelled because an admin chose to skip them.
    pub skipped_jobs: u64,
    /// Set while the cluster is held.
    pub hold: Option<RestoreHold>,
    /// Whether an admin has acknowledged the restore.
    pub is_acknowledged: bool,
    /// Whether the restore has been written to the audit log. The first leader after the restore writes it, because
    /// only a Raft log entry can extend the audit log's hash chain.
    pub is_audited: bool,
    /// The id of the cluster that made the backup. It is used to detect that the old cluster is still running.
    pub old_cluster_id: u64,
    /// The peer addresses of the nodes of the cluster that made the backup.
    pub old_peers: Vec<String>,
}

impl Restore {
    /// Describes, for a message to users, the period whose writes the restore has lost.
    #[must_use]
    pub fn lost_period(&self, corrections: &Corrections) -> String {
        let [from, to] = [self.lost_since, self.restored_at].map(|at| corrections.shown(at));
        let lost = format!("writes between {from} and {to} are lost");
        match self.lost_since < self.state_at {
            true => {
                format!("{lost}, except those that the backup has from after an earlier restore")
            }
            false => lost,
        }
    }

    /// Whether `revision` predates the restore at `log_index`. If so, its object came from the backup, and no user has
    /// changed it since.
    #[must_use]
    pub fn precedes(revision: Revision, log_index: u64) -> bool {
        revision < Revision::new(log_index, 0)
    }
}

/// The hold on a restored cluster. Until an admin chooses to run or skip the restored work, no job starts, expires or
/// is skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreHold {
    /// A pause record that stands for the hold. With it, the code for ordinary pauses also blocks leases during the
    /// hold, and tells users why their jobs wait.
    pub pause: PauseInfo,
    /// The admin's choice to run or skip the restored work, or `None` before the admin has chosen. The hold ends once
    /// the choice has been applied to all restored work.
    pub choice: Option<RestoreChoice>,
    /// The key of the next stored row to apply `choice` to. Empty until the first row is processed.
    #[serde(with = "serde_bytes")]
    pub cursor: Vec<u8>,
}

impl RestoreHold {
    #[must_use]
    pub fn new(since: Timestamp) -> Self {
        let reason = "the cluster is held after a restore; see `punctual restore show`";
        Self {
            pause: PauseInfo {
                by: "restore".to_owned(),
                reason: Some(reason.to_owned()),
                since,
                until: None,
            },
            choice: None,
            cursor: Vec::new(),
        }
    }
}

/// Whether restored work runs or is skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreChoice {
    /// `true` skips the restored work, and `false` runs it. `except_schedules` and `except_queues` get the opposite.
    pub is_skip: bool,
    pub except_schedules: BTreeSet<(TenantNo, ScheduleId)>,
    pub except_queues: BTreeSet<QueueNo>,
    /// Whether jobs that were not yet due at the time of the restore are kept, even if the choice is to skip.
    pub keeps_future_jobs: bool,
}

impl RestoreChoice {
    /// Whether to skip work that belongs to this schedule and these queues.
    #[must_use]
    pub fn skips(
        &self,
        schedule: Option<(TenantNo, &ScheduleId)>,
        queues: impl IntoIterator<Item = QueueNo>,
    ) -> bool {
        let is_named =
            |(tenant, id): (_, &ScheduleId)| self.except_schedules.contains(&(tenant, id.clone()));
        let is_exception = schedule.is_some_and(is_named)
            || queues
                .into_iter()
                .any(|it| self.except_queues.contains(&it));
        self.is_skip != is_exception
    }
}

/// Records an admin's choice to run or skip the restored work. The command does nothing unless the cluster is on hold.
/// It returns `Superseded` if a different choice is already being applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContinueRestore {
    pub choice: RestoreChoice,
}

/// Applies the admin's choice (run or skip) to the next rows of restored work, and ends the hold after the last row.
///
/// This command does not skip schedules' missed times, because that requires evaluating their time rules. The leader
/// does that before the first `StepRestore`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRestore {
    /// Maximum number of rows to read.
    pub rows: u32,
}

/// Records that an admin has reviewed the latest restore. It changes nothing if there is none to review.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcknowledgeRestore {}
