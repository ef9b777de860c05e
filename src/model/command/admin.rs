//! Defines the administrative commands for the cluster, tenants, queues, concurrency keys, tokens and pauses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::TokenSpec;
pub use crate::channel::{PutChannel, PutSubscription};
use crate::circuit_breaker::{BrakeScope, BrakeSpec};
use crate::cluster::{BackupAttempt, StateLimits};
use crate::command::Expect;
use crate::due::Level;
pub use crate::host::{NoteHosts, RestrictQueue, RetireHost};
pub use crate::label_index::{AdvanceLabelIndex, PutIndexedLabels};
pub use crate::notification::SetMute;
use crate::policy::{PauseInfo, RateLimit};
use crate::queue::QueueSpec;
pub use crate::repair::PermitRepair;
use crate::tenant::TenantSpec;
use crate::throttle::ThrottleSpec;
use punctual_base::ids::{
    ExecutionId, Kind, QueueId, QueueNo, TenantId, TenantNo, TokenId, WorkerId,
};
use punctual_base::time::{Millis, Timestamp};

/// A command that administers the cluster or its configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// Records a new leader, or renews leadership after a stall.
    TakeOffice(TakeOffice),
    /// Records a correction of the wall clock.
    CorrectClock(CorrectClock),
    /// Records the times before which no stored timers remain, so that scans can start there.
    AdvanceWatermarks(AdvanceWatermarks),
    /// Expires old history and idempotency keys.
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
    /// Sets how much of each job's output a queue keeps.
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
    /// Marks a queue as that of an invited host.
    RestrictQueue(RestrictQueue),
    /// Acknowledges a problem.
    AcknowledgeProblem(crate::problem::AcknowledgeProblem),
    /// Announces problems that began or ended.
    ReviewProblems(crate::problem::ReviewProblems),
    /// Sets the limits of a concurrency key.
    PutKey(PutKey),
    /// Moves executions that wait for a concurrency key to the ready queue, once the key has free slots.
    PromoteParked(PromoteParked),
    /// Sets or removes a throttle.
    PutThrottle(PutThrottle),
    /// Sets or removes a circuit breaker.
    PutBrake(Box<PutBrake>),
    /// Creates, replaces or deletes a channel.
    PutChannel(PutChannel),
    /// Sets the channels of a tenant or queue.
    PutSubscription(PutSubscription),
    /// Mutes or unmutes a schedule or channel.
    SetMute(SetMute),
    /// Pauses or resumes the cluster, a tenant, a queue, a kind or a key.
    SetPause(SetPause),
    /// Sets the time zone database release, or the offset added to externally visible Raft log indexes.
    PutSettings(PutSettings),
    /// Raises the cluster's data version (feature level), which enables newer features.
    RaiseLevel(RaiseLevel),
    /// Deletes objects that were removed from their manifests, once their grace period has ended.
    EndHolds(super::control::EndHolds),
    /// Removes an old plan, the versions of a deleted resource, or the error in a problem.
    PurgeRecord(super::purge::PurgeRecord),
    /// Creates a token, or gives it another secret.
    PutToken(PutToken),
    /// Revokes a token and the tokens derived from it.
    RevokeToken(RevokeToken),
    /// Records token usage and denied requests.
    NoteAccess(NoteAccess),
    /// Writes audit records for membership changes.
    RecordMembers(RecordMembers),
    /// Permits a damaged node to repair itself.
    PermitRepair(PermitRepair),
    /// Stores the result of a scheduled backup.
    RecordBackup(RecordBackup),
    /// Records whether the cluster expects scheduled backups.
    ExpectBackups(ExpectBackups),
    /// Records an admin's choice to run or skip the work restored from a backup, while the cluster is on hold.
    ContinueRestore(crate::restore::ContinueRestore),
    /// Runs or skips the next part of the work restored from a backup, as the admin chose with `ContinueRestore`.
    StepRestore(crate::restore::StepRestore),
    /// Records that an admin has reviewed the latest restore.
    AcknowledgeRestore(crate::restore::AcknowledgeRestore),
    /// Asks the leader for a backup now.
    RequestBackup(RequestBackup),
    /// Records that an admin has switched off backup uploads on purpose.
    ConfirmUploadsOff(ConfirmUploadsOff),
    /// Sets the limits on the in-memory state.
    PutStateLimits(PutStateLimits),
    /// Records that a client has abandoned its earlier writes.
    StartWriteEpoch(StartWriteEpoch),
}

/// Records that a node leads the Raft term in which this command was proposed. Every lease then lasts at least its full
/// duration from now (`took_office_at`). Rejected if a later term is already recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOffice {
    /// Node that leads the term.
    pub node: u64,
}

/// Moves the time that users see and schedules follow, forwards or backwards. Repeating the current offset signals that
/// all schedules and executions have been adjusted to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorrectClock {
    /// How many milliseconds the cluster's replicated clock is ahead of the corrected time that users see.
    pub offset: i64,
}

/// Advances the *watermarks*: the times before which no stored timers remain. A watermark never moves back, nor past
/// the cluster's replicated clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceWatermarks {
    /// For each section of the timer index, the time before which it is empty. The leader checked this in a view of the
    /// store from that time or later.
    pub levels: Vec<(Level, Timestamp)>,
}

/// Expires history by advancing the oldest kept time bucket of each retention period, as far as the cluster's
/// replicated clock allows. Rows in earlier buckets then count as deleted. `forget` deletes the lookup rows of
/// client-chosen ids whose executions expire with those buckets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceRetention {
    /// Pairs of a retention period's number and its oldest time bucket to keep.
    pub classes: Vec<(u8, u32)>,
    /// The oldest time bucket of idempotency keys to keep.
    pub idempotency_from: Option<u32>,
    /// Client-chosen execution ids whose lookup rows are deleted; at most 900.
    pub forget: Vec<(TenantId, String)>,
}

/// Creates or replaces a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutTenant {
    pub tenant: TenantId,
    pub spec: TenantSpec,
    /// Precondition on the tenant's current revision.
    pub expect: Expect,
}

/// Closes a tenant and starts the bulk operation that deletes it. Repeating the command returns the same operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTenant {
    pub tenant: TenantId,
    /// Grace period before any data is removed, during which an abort loses nothing.
    pub hold: Millis,
    /// Maximum number of rows removed per second.
    pub rate: u32,
    /// Precondition on the tenant's current revision.
    pub expect: Expect,
}

/// Turns the change feed on or off, starting with the next log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutFeed {
    /// How long events are kept; `None` turns the feed off.
    pub retention: Option<Millis>,
}

/// Creates or replaces a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutQueue {
    pub queue: QueueId,
    pub spec: QueueSpec,
    /// Precondition on the queue's current revision.
    pub expect: Expect,
}

/// Deletes a queue. Rejected with `queue_in_use` if the queue has open executions or a schedule uses it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteQueue {
    pub queue: QueueId,
    /// Precondition on the queue's current revision.
    pub expect: Expect,
}

/// Sets or removes the dead letter limit of an existing queue. The leader enforces it with [`MaintainDeadLetters`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutDeadLetterLimit {
    pub queue: QueueId,
    /// Maximum number of dead letters that each tenant keeps in the queue; `None`: no limit.
    pub max: Option<u64>,
}

/// Where a dead letter is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeadLetterRef {
    pub tenant: TenantNo,
    pub id: ExecutionId,
    /// The number of the retention period under which the dead letter is stored.
    pub class: u8,
    /// The time bucket of history in which the dead letter is stored.
    pub bucket: u32,
}

/// Applies the result of the leader's dead letter cleanup. A reference to anything but an existing dead letter is
/// ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintainDeadLetters {
    /// How many dead letters of each queue reached the end of their retention.
    pub expired: Vec<(QueueNo, u64)>,
    /// Dead letters to delete, each with the limit that it exceeds. A dead letter is kept if its queue's limit has
    /// changed since.
    pub over_limit: Vec<(DeadLetterRef, u64)>,
    /// Dead letters to group by error now, because they were stored before grouping existed (feature level 2).
    pub ungrouped: Vec<DeadLetterRef>,
    /// Whether all dead letters are grouped by error after this command.
    pub all_grouped: bool,
}

/// Sets the limits of a concurrency key. Raising a limit unblocks a limited number of the executions that wait for the
/// key, and [`PromoteParked`] unblocks the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutKey {
    pub tenant: TenantId,
    pub key: String,
    /// Maximum number of live leases; `None`: no limit.
    pub max_leased: Option<u32>,
    /// Limits how fast jobs are handed to workers.
    pub rate: Option<RateLimit>,
}

/// Moves executions that wait for a concurrency key to the ready queue, as far as the key's current limits allow. One
/// command moves a limited number, so the leader repeats it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromoteParked {
    pub tenant: TenantId,
    pub key: String,
}

/// Sets a throttle: an extra limit on top of the configured ones. A gradual speed-up after a pause continues unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutThrottle {
    /// The jobs to throttle. A queue or tenant named here must exist.
    pub scope: PauseScope,
    /// The new limits. `None` removes the throttle, and ends any gradual speed-up after a pause.
    pub spec: Option<ThrottleSpec>,
}

/// Sets or removes a circuit breaker. If it is engaged or recovering, a new definition restarts the recovery with trial
/// jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutBrake {
    /// The jobs to monitor. A queue or tenant named here must exist.
    pub scope: BrakeScope,
    /// `None` removes the circuit breaker.
    pub spec: Option<BrakeSpec>,
}

/// The jobs that a pause or throttle applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PauseScope {
    /// All jobs in the cluster.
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
    /// The scope's type and name, as written in the audit log and in storage keys.
    #[must_use]
    pub fn type_and_name(&self) -> (&'static str, String) {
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
    /// The pause, or `None` to resume. The state machine sets `since`.
    pub pause: Option<PauseInfo>,
    /// Time over which the rate of job starts rises to full speed, starting at this resume or at this pause's `until`.
    pub ramp: Option<Millis>,
}

/// Changes cluster settings; `None` leaves a setting unchanged. This command is no longer proposed, but old logs that
/// contain it must stay readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSettings {
    /// The release of the time zone database used to compute scheduled times.
    pub zone_release: Option<String>,
    /// Offset added to externally visible log indexes. It only grows, and is a multiple of 2^40 set by a restore.
    pub index_base: Option<u64>,
}

/// Raises the cluster's data version (feature level) once every member supports the new level. An equal or lower level
/// changes nothing. A node that does not support the level stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The data version (feature level) to upgrade to.
    pub to: u16,
    /// A random number that becomes the cluster's id if it has none yet.
    pub cluster_id: u64,
}

/// Creates or replaces a token. A secret belongs to one token only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutToken {
    pub token: TokenId,
    pub spec: TokenSpec,
    /// Precondition on the token's current revision.
    pub expect: Expect,
}

/// Revokes a token and the tokens derived from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeToken {
    pub token: TokenId,
}

/// Records the token usage, denied requests and worker drains that a node has seen since its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteAccess {
    /// Tokens that were used.
    pub used: Vec<TokenId>,
    /// Requests that the sender of this command was not allowed to make, for the audit log.
    pub denied: Vec<String>,
    /// Workers that the sender of the command drained, for the audit log.
    pub drained: Vec<WorkerId>,
}

/// Stores a client's write epoch. Leaders reject that client's requests with a lower one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartWriteEpoch {
    /// A hash of the client's id.
    pub client: [u8; 16],
    pub epoch: u64,
}

/// Records the cluster's members as the leader sees them. The state machine writes audit records for the differences
/// from the previous list.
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

/// Records that scheduled backups are expected from now on, or that they were switched off on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectBackups {
    pub is_expected: bool,
}

/// Requests a new backup. The request is replicated, so it survives a change of leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestBackup {}

/// Records that backup uploads were switched off on purpose. If a later backup is uploaded, the cluster expects uploads
/// again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmUploadsOff {}

/// Sets or removes the limits on the in-memory state. Existing executions and schedules are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutStateLimits {
    pub limits: Option<StateLimits>,
}
