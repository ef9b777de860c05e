//! Defines the inputs of the diagnosis that are not in the stored state.

use std::collections::{BTreeMap, BTreeSet};

use crate::ConnectedWorkers;
use punctual_base::ids::{QueueNo, TenantNo, TokenId};
use punctual_base::time::{Millis, Timestamp};
use punctual_budget::Part;
use punctual_leader::KnownWorker;
use punctual_model::policy::PauseInfo;
use punctual_model::problem::ProblemCause;
use punctual_raft::MemberFault;
use punctual_state::memory::MemoryState;
use punctual_wire::ConcernObject;

/// The permissions of the caller for whom problems are listed.
pub trait Viewer {
    fn may(&self, access: Access<'_>) -> bool;
}

/// A permission that the list depends on. The first string is the name of a tenant.
#[derive(Clone, Copy)]
pub enum Access<'a> {
    Tenant(&'a str),
    /// The tenant's work in every queue.
    WholeTenant(&'a str),
    AllQueues,
    /// Permission to see this token. The caller has it if it authenticated with this token, or with one derived from
    /// it.
    OwnToken(&'a TokenId),
    Queue(&'a str, &'a str),
    Jobs(&'a str, &'a MemoryState, QueueNo),
    Payloads(&'a str, &'a MemoryState, QueueNo),
    /// Acknowledge the problems of a tenant, or those of the cluster.
    Acknowledge(Option<&'a str>),
}

/// What the leader knows about jobs and their workers.
#[derive(Debug, Default)]
pub struct JobFacts {
    pub workers: ConnectedWorkers,
    /// The memory that the list of problems may use.
    pub list_bytes: usize,
    /// The parts of the memory budget that each tenant has used up.
    pub shortages: BTreeMap<TenantNo, Vec<Part>>,
    /// When the leader first saw each condition that is reported only if it persists, such as a missing backup. This
    /// field, `excused` and `fully_indexed` are copied from [`Observations`](crate::observations::Observations).
    pub first_seen: BTreeMap<(TenantNo, String), Timestamp>,
    pub excused: BTreeSet<(TenantNo, QueueNo)>,
    pub fully_indexed: BTreeSet<TenantNo>,
}

/// The other facts, as far as the caller may see them.
#[derive(Debug, Default)]
pub struct SystemFacts {
    pub cluster: Option<ClusterFacts>,
    pub workers: Vec<KnownWorker>,
    pub operations: Vec<PausedOperation>,
    pub managed: Vec<ManagedGroup>,
}

#[derive(Debug, Default)]
pub struct ClusterFacts {
    /// The due time of the oldest timer that has not fired.
    pub oldest_due: Option<Timestamp>,
    pub is_clock_unconfirmed: bool,
    pub lacks_memory_for_definitions: bool,
    pub backup_error: Option<String>,
    pub missing_backup: Option<MissingBackup>,
    /// The number of files that wait for compaction.
    pub compaction_backlog: u64,
    /// Why `punctual cron` rejected the latest edit of its file.
    pub crontab_error: Option<String>,
    pub active_zone_data: String,
    pub bundled_zone_data: String,
    pub nodes: Vec<NodeFacts>,
    /// Each member's address for other nodes.
    pub peer_addresses: Vec<(u64, String)>,
}

/// Why the cluster lacks a backup that it expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingBackup {
    /// The leader, which has this node id, has no backup schedule.
    NoSchedule(u64),
    /// A backup has been due for this long, and has neither succeeded nor failed.
    Overdue(Millis),
    /// The only copy of the newest backup was on a node that is no longer a member.
    OnRemovedNode { name: String, node: u64 },
    /// Backups were uploaded before, but the leader, which has this node id, has no `backup.command` to upload them.
    NoUpload(u64),
}

#[derive(Debug, Default)]
pub struct NodeFacts {
    pub id: u64,
    pub is_learner: bool,
    pub fault: Option<MemberFault>,
    pub is_damaged: bool,
    pub missing_entries: u64,
    /// The last log entry that the node is known to have.
    pub replicated_index: Option<u64>,
    /// The node's reports about its disk and certificates.
    pub warnings: Vec<(ProblemCause, String)>,
}

#[derive(Clone, Debug)]
pub struct PausedOperation {
    pub tenant: String,
    pub id: String,
    pub action: String,
    pub items_left: u64,
    pub pause: PauseInfo,
}

/// A provider, or managed resources or plans that are in the same condition.
#[derive(Clone, Debug, Default)]
pub struct ManagedGroup {
    pub object: ConcernObject,
    pub tenant: Option<String>,
    pub id: String,
    pub condition: String,
    pub count: usize,
    /// The names of the first few.
    pub names: Vec<String>,
    /// The names of all the managed resources or plans that are in this condition.
    pub members: Vec<String>,
    /// For a plan that is only partly applied, its collection.
    pub unfinished_in: Option<String>,
}
