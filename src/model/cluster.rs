//! The cluster's singleton state.
//!
//! Callers: `state`, `leader`, `api`. One row in the meta family, written when it changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::due::Level;
use crate::policy::PauseInfo;
use crate::retention::RetentionClass;
use punctual_base::fault::Fault;
use punctual_base::feature::{self, Feature};
use punctual_base::ids::{Kind, Revision, ScheduleId, TenantNo};
use punctual_base::record;
use punctual_base::time::Timestamp;
use punctual_base::time::corrections::Corrections;

/// What the whole cluster shares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// Term in office; only its batches change anything. Moved by `TakeOffice`.
    pub office_term: u64,
    /// Node that leads it.
    pub office_node: u64,
    /// Log time of the last taking or renewal of office: the grace of every live lease starts here.
    pub took_office_at: Timestamp,
    /// Added to log indexes wherever they leave the node.
    pub index_base: u64,
    /// Next number for a tenant.
    pub next_tenant: u32,
    /// Next number for a queue.
    pub next_queue: u32,
    /// Per level of the due index: no live entry is earlier.
    pub due_from: [Timestamp; Level::ALL.len()],
    /// Per retention class: first bucket kept; rows of earlier ones are absent, bytes present or not.
    pub history_from: [u32; RetentionClass::SPANS.len()],
    /// First idempotency bucket kept.
    pub idempotency_from: u32,
    /// Everything is paused.
    pub paused: Option<PauseInfo>,
    /// Kinds that are paused.
    pub paused_kinds: BTreeMap<Kind, PauseInfo>,
    /// Zone data release used for planning.
    pub zone_release: String,
    /// The last change by a person.
    pub revision: Revision,
    /// Feature level that the cluster was raised to; 0: never raised. See [`ClusterState::level`].
    pub raised_to: u16,
    /// The cluster's own number, drawn at random when its level first rose; 0: none yet. Tells it from others of its name.
    pub id: u64,
    /// The latest schedules that paused themselves or whose alarm sounded, oldest first: where the overview looks, so that it
    /// needs no scan. They may be well again, or gone.
    pub troubled: Vec<(TenantNo, ScheduleId)>,
    /// How calendar time follows from log time.
    pub corrections: Corrections,
    /// Some schedules or executions may still go by the offset before the latest correction.
    pub retiming: bool,
    /// The latest change of a calendar or of zone data that schedules have to follow.
    pub replan_to: Revision,
    /// Every schedule follows the changes up to this one.
    pub replanned: Revision,
    /// The leader has added the dead letters from before feature level 2 to their groups.
    pub dead_letters_grouped: bool,
    /// The members as the audit log last recorded them, each with whether it votes. Raft never reads this.
    pub recorded_members: BTreeMap<u64, bool>,
    /// The last scheduled backup that succeeded.
    pub last_backup: Option<BackupAttempt>,
    /// The latest scheduled backup, if it failed.
    pub failed_backup: Option<BackupAttempt>,
}

/// One scheduled backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupAttempt {
    /// Log time at which it started.
    pub started_at: Timestamp,
    /// The node that took it.
    pub node: u64,
    /// The backup's name; empty if it failed.
    pub name: String,
    /// Why it failed.
    pub error: Option<String>,
}

impl ClusterState {
    /// Bound of [`ClusterState::troubled`].
    pub const TROUBLED_MAX: usize = 100;

    /// Makes a schedule the latest of [`ClusterState::troubled`].
    pub fn note_trouble(&mut self, tenant: TenantNo, id: &ScheduleId) {
        if !self.has(feature::TROUBLED_SCHEDULES) {
            return;
        }
        self.troubled.retain(|(t, s)| (*t, s) != (tenant, id));
        if self.troubled.len() >= Self::TROUBLED_MAX {
            self.troubled.remove(0);
        }
        self.troubled.push((tenant, id.clone()));
    }

    /// The feature level of the cluster: what its log and state may hold, because every member reads it. Never falls.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.raised_to.max(record::FIRST_LEVEL)
    }

    /// Whether the cluster's level includes a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.level())
    }

    /// Whether this build may go on with what a cluster of feature level `level` writes.
    ///
    /// # Errors
    /// [`Fault::UnknownFormat`] when it may not.
    pub fn check_level(level: u16) -> Result<(), Fault> {
        let reads = record::level();
        if level > reads {
            let why = format!(
                "the cluster has feature level {level}, but this version supports only levels up to {reads}"
            );
            return Err(Fault::UnknownFormat(why));
        }
        Ok(())
    }
}

impl Default for ClusterState {
    fn default() -> Self {
        Self {
            office_term: 0,
            office_node: 0,
            took_office_at: Timestamp::EPOCH,
            index_base: 0,
            next_tenant: 2,
            next_queue: 2,
            due_from: [Timestamp::MIN; Level::ALL.len()],
            history_from: [0; RetentionClass::SPANS.len()],
            idempotency_from: 0,
            paused: None,
            paused_kinds: BTreeMap::new(),
            zone_release: String::new(),
            replan_to: Revision::default(),
            replanned: Revision::default(),
            revision: Revision::default(),
            raised_to: 0,
            id: 0,
            troubled: Vec::new(),
            corrections: Corrections::default(),
            retiming: false,
            dead_letters_grouped: false,
            recorded_members: BTreeMap::new(),
            last_backup: None,
            failed_backup: None,
        }
    }
}

/// Where an entry stands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Raft term in which the entry was proposed.
    pub term: u64,
    /// Node that led that term.
    pub leader: u64,
    /// Index in the log, from 1 (0 is the entry that initialises the cluster).
    pub index: u64,
}

/// The row written by every entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedRow {
    /// Last entry in the state.
    pub position: Option<Position>,
    /// Replicated time: the largest `proposed_at` applied.
    pub now: Timestamp,
}
