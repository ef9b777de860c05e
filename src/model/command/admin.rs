//! Commands about the cluster, tenants, queues, keys and pauses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::TokenSpec;
use crate::brake::{BrakeScope, BrakeSpec};
pub use crate::channel::{PutChannel, PutSubscription};
use crate::cluster::BackupAttempt;
use crate::command::Expect;
use crate::due::Level;
pub use crate::host::{NoteHosts, RetireHost};
pub use crate::label_index::{AdvanceLabelIndex, PutIndexedLabels};
use crate::policy::{PauseInfo, RateLimit};
use crate::queue::QueueSpec;
use crate::tenant::TenantSpec;
use crate::throttle::ThrottleSpec;
use punctual_base::ids::{
    ExecutionId, Kind, QueueId, QueueNo, TenantId, TenantNo, TokenId, WorkerId,
};
use punctual_base::time::{Millis, Timestamp};

/// See each variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// A leader takes office, or renews it after a stall.
    TakeOffice(TakeOffice),
    /// The wall clock was set.
    CorrectClock(CorrectClock),
    /// Nothing is due earlier than these times.
    AdvanceWatermarks(AdvanceWatermarks),
    /// History and idempotency buckets whose time has passed.
    AdvanceRetention(AdvanceRetention),
    /// Creates or replaces a tenant.
    PutTenant(PutTenant),
    /// Begins the deletion of a tenant.
    DeleteTenant(DeleteTenant),
    /// Turns the change feed on or off.
    PutFeed(PutFeed),
    /// Creates or replaces a queue.
    PutQueue(PutQueue),
    /// Deletes an empty queue.
    DeleteQueue(DeleteQueue),
    /// Sets or removes the dead letter limit of a queue.
    PutDeadLetterLimit(PutDeadLetterLimit),
    /// Counts, drops or groups dead letters.
    MaintainDeadLetters(MaintainDeadLetters),
    /// Sets the log limit of a queue.
    PutLogLimit(crate::log::PutLogLimit),
    /// Deletes expired logs.
    DeleteLogs(crate::log::DeleteLogs),
    /// Sets the labels that a tenant indexes.
    PutIndexedLabels(PutIndexedLabels),
    /// Continues to build or drop a tenant's label indexes.
    AdvanceLabelIndex(AdvanceLabelIndex),
    /// Records the hosts of polling workers.
    NoteHosts(NoteHosts),
    /// Forgets a host.
    RetireHost(RetireHost),
    /// Sets the limits of a concurrency key.
    PutKey(PutKey),
    /// Lets parked work take the free slots of its key.
    PromoteParked(PromoteParked),
    /// Sets or removes a throttle.
    PutThrottle(PutThrottle),
    /// Sets or removes a brake.
    PutBrake(Box<PutBrake>),
    /// Creates, replaces or deletes a channel.
    PutChannel(PutChannel),
    /// Sets the channels of a tenant or queue.
    PutSubscription(PutSubscription),
    /// Pauses or resumes the cluster, a tenant, a queue, a kind or a key.
    SetPause(SetPause),
    /// Sets the zone data release in use, or the index base.
    PutSettings(PutSettings),
    /// Lets the cluster use what newer versions brought.
    RaiseLevel(RaiseLevel),
    /// Makes deletions by plans final.
    EndHolds(super::control::EndHolds),
    /// Creates a token, or gives it another secret.
    PutToken(PutToken),
    /// Ends a token and those that it minted.
    RevokeToken(RevokeToken),
    /// Notes which tokens were used, and what was denied.
    NoteAccess(NoteAccess),
    /// Writes audit records for membership changes.
    RecordMembers(RecordMembers),
    /// Stores the result of a scheduled backup.
    RecordBackup(RecordBackup),
}

/// Puts the batch's term in office: `took_office_at` becomes log time, and every live lease lasts at least its
/// duration from there. Refused when a later term is in office already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOffice {
    /// Node that leads the term.
    pub node: u64,
}

/// Moves calendar time, either way. The present offset once more says that everything goes by it now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorrectClock {
    /// Log time minus calendar time, in milliseconds.
    pub offset: i64,
}

/// Raises watermarks. A time above log time is cut to it; a lower one than the present changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceWatermarks {
    /// Per level: a view whose log time was at least this held no earlier entry.
    pub levels: Vec<(Level, Timestamp)>,
}

/// Raises the first kept bucket of retention classes (to what log time allows), after which their rows are absent.
/// `forget` deletes pointers of chosen ids whose final executions go with them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceRetention {
    /// Class number and first bucket kept.
    pub classes: Vec<(u8, u32)>,
    /// First idempotency bucket kept.
    pub idempotency_from: Option<u32>,
    /// Chosen ids to forget, at most 900.
    pub forget: Vec<(TenantId, String)>,
}

/// Creates or replaces a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutTenant {
    pub tenant: TenantId,
    pub spec: TenantSpec,
    /// What must hold.
    pub expect: Expect,
}

/// Closes a tenant and begins the operation that removes it. A repeat answers that operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTenant {
    pub tenant: TenantId,
    /// How long everything stays, so that an abort loses nothing.
    pub hold: Millis,
    /// Rows removed in a second, at most.
    pub rate: u32,
    /// What must hold.
    pub expect: Expect,
}

/// Says whether events are recorded from the next entry on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutFeed {
    /// How long they are kept; `None` turns the feed off.
    pub retention: Option<Millis>,
}

/// Creates or replaces a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutQueue {
    pub queue: QueueId,
    pub spec: QueueSpec,
    /// What must hold.
    pub expect: Expect,
}

/// Deletes a queue that holds no open execution and that no schedule names (else refused `queue_in_use`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteQueue {
    pub queue: QueueId,
    /// What must hold.
    pub expect: Expect,
}

/// Sets or removes the dead letter limit of an existing queue. The leader enforces it with [`MaintainDeadLetters`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutDeadLetterLimit {
    pub queue: QueueId,
    /// Most dead letters that each tenant keeps in the queue; `None`: no limit.
    pub max: Option<u64>,
}

/// Where a dead letter is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeadLetterRef {
    pub tenant: TenantNo,
    pub id: ExecutionId,
    /// Retention class of its history row.
    pub class: u8,
    /// Bucket of its history row.
    pub bucket: u32,
}

/// The result of a leader's sweep over dead letters. A reference to anything but a kept dead letter is ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintainDeadLetters {
    /// How many dead letters of each queue reached the end of their retention.
    pub expired: Vec<(QueueNo, u64)>,
    /// Dead letters to delete, each with the limit that it exceeds. It stays if its queue has another limit by now.
    pub over_limit: Vec<(DeadLetterRef, u64)>,
    /// Dead letters from before feature level 2, to add to their groups.
    pub ungrouped: Vec<DeadLetterRef>,
    /// No other dead letter lacks a group.
    pub all_grouped: bool,
}

/// Sets the limits of a concurrency key; promotes what a higher limit admits (bounded; [`PromoteParked`] goes on).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutKey {
    pub tenant: TenantId,
    pub key: String,
    /// Most live leases; `None`: no bound.
    pub max_leased: Option<u32>,
    /// Grants per span.
    pub rate: Option<RateLimit>,
}

/// Promotes parked executions as far as the limits that hold then allow (bounded; the leader repeats it).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromoteParked {
    pub tenant: TenantId,
    pub key: String,
}

/// Sets the limits of a throttle; its ramp goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutThrottle {
    /// A queue or tenant must exist.
    pub scope: PauseScope,
    /// `None` removes the throttle, with its ramp.
    pub spec: Option<ThrottleSpec>,
}

/// Sets or removes a brake. One that is not released stays so under a new definition, and begins again with probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutBrake {
    /// What it watches; a queue or tenant must exist.
    pub scope: BrakeScope,
    /// `None` removes it.
    pub spec: Option<BrakeSpec>,
}

/// What a pause or a throttle holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PauseScope {
    /// Everything.
    Cluster,
    /// One tenant.
    Tenant(TenantId),
    /// One queue.
    Queue(QueueId),
    /// One kind, in every queue.
    Kind(Kind),
    /// One concurrency key, in every queue.
    Key { tenant: TenantId, key: String },
}

impl PauseScope {
    /// What it is and which one, as the audit log and stored keys say it.
    #[must_use]
    pub fn words(&self) -> (&'static str, String) {
        match self {
            Self::Cluster => ("cluster", "cluster".to_owned()),
            Self::Tenant(id) => ("tenant", id.to_string()),
            Self::Queue(id) => ("queue", id.to_string()),
            Self::Kind(kind) => ("kind", kind.to_string()),
            Self::Key { tenant, key } => ("key", format!("{tenant}/{key}")),
        }
    }
}

/// Sets (`Some`) or lifts (`None`) a pause. A repeat of the present state changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPause {
    pub scope: PauseScope,
    /// The pause (`since` is set by apply), or `None` to resume.
    pub pause: Option<PauseInfo>,
    /// Time in which grants come up to full speed, from this resume or from `until` of this pause.
    pub ramp: Option<Millis>,
}

/// Settings of the cluster; `None` leaves one as it is. Nothing proposes it now, but a number of the format is read for ever.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSettings {
    /// Zone data release used for planning.
    pub zone_release: Option<String>,
    /// Added to log indexes wherever they leave the node; only grows (a multiple of 2^40, set by a restore).
    pub index_base: Option<u64>,
}

/// Raises the feature level of the cluster, once every member reads it; a level that is not higher changes nothing. A node
/// that cannot read it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The new level.
    pub to: u16,
    /// A random number, which the cluster takes as its own if it has none.
    pub cluster_id: u64,
}

/// Creates or replaces a token. A secret belongs to one token only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutToken {
    pub token: TokenId,
    pub spec: TokenSpec,
    /// What must hold.
    pub expect: Expect,
}

/// Ends a token and those that it minted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeToken {
    pub token: TokenId,
}

/// What nodes saw of callers since they told last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteAccess {
    /// Tokens that were used.
    pub used: Vec<TokenId>,
    /// Calls that were denied to the one who sends the command, for the audit log.
    pub denied: Vec<String>,
    /// Workers that the sender of the command drained, for the audit log.
    pub drained: Vec<WorkerId>,
}

/// The cluster's members as the leader sees them. Apply audits the difference from the list before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordMembers {
    /// Each member, with whether it votes.
    pub members: BTreeMap<u64, bool>,
}

/// The result of a scheduled backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordBackup {
    pub attempt: BackupAttempt,
}
