//! Defines the API types for the cluster's status, members and health, and for the development clock.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{Instant, Paused, Span};

object! {
    /// The cluster as the responding node sees it.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Cluster {
        /// Id of the responding node.
        pub node: u64,
        /// The node's Punctual version.
        pub version: String,
        /// The cluster's feature level. It rises automatically once every member supports a higher level, and never falls.
        pub feature_level: u16,
        /// Id of the leader, as far as the node knows.
        pub leader: Option<u64>,
        /// The Raft term, a number that increases with every election.
        pub term: u64,
        /// Whether the leader is ready to fire schedules and grant leases.
        pub in_office: Option<bool>,
        /// The members of the cluster.
        pub members: Vec<Member>,
        /// Whether a membership change is in progress.
        pub joint: bool,
        /// Last index in this node's log.
        pub last_log_index: Option<u64>,
        /// The last Raft log index that this node knows to be committed.
        pub committed_index: Option<u64>,
        /// The last Raft log index that this node has applied.
        pub applied_index: Option<u64>,
        /// The last Raft log index that this node's snapshot includes.
        pub snapshot_index: Option<u64>,
        /// Last index purged from the log.
        pub purged_index: Option<u64>,
        /// Milliseconds since a majority of the nodes last confirmed the leader. Only the leader reports it.
        pub quorum_ack_age_ms: Option<u64>,
        /// The release of the IANA time zone database that schedules use.
        pub tzdata: Option<String>,
        /// Who paused the whole cluster, when and why. `null` if it is not paused.
        pub paused: Option<Paused>,
        /// The timestamp of the last write that this node applied. `null` until the cluster is first used.
        pub log_time: Option<Instant>,
        /// The leader's clock, when this node leads.
        pub clock: Option<LeaderClock>,
        /// Totals over all tenants.
        pub totals: ClusterLimits,
        /// The leader's metrics, if this node is the leader.
        pub figures: Vec<Figure>,
    }
}

/// The state of the cluster's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LeaderClock {
    /// Whether cluster time follows the leader's wall clock. If `false`, no node confirms that clock, and cluster time advances
    /// at normal speed without it.
    pub confirmed: bool,
    /// Milliseconds by which the leader's wall clock is ahead of the cluster's time; negative: behind.
    pub ahead_ms: i64,
    /// When the cluster last accepted a clock change larger than `max_clock_leap`; `null`: never.
    pub corrected_at: Option<Instant>,
    /// The sum of all such corrections, in milliseconds; negative: set back.
    pub corrected_ms: i64,
    /// Whether schedules and due times are still being recalculated after the last correction.
    pub replanning: bool,
}

/// Totals over all tenants and queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ClusterLimits {
    /// How many tenants there are.
    pub tenants: u64,
    /// How many queues there are.
    pub queues: u64,
    /// Number of schedules, including completed ones.
    pub schedules: u64,
    /// Number of executions that have not finished.
    pub open_executions: u64,
    /// Number of executions that workers are running.
    pub leased: u64,
}

/// One metric of the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Figure {
    /// The metric's name and labels, as in `/metrics` but without the prefix.
    pub name: String,
    /// The metric's value, in the unit that its name ends with.
    pub value: f64,
}

object! {
    /// A node of the cluster.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Member {
        /// The node's id: its `node_id`, or an id generated when it replaced a lost disk.
        pub node: u64,
        /// The `node_id` in the node's configuration.
        pub name: u64,
        /// The host and port on which the node listens for other nodes.
        pub peer: String,
        /// Base URL of the node's API.
        pub api: String,
        /// Whether the node votes in elections and counts towards the majority.
        pub voter: bool,
        /// Whether the node is the leader, as far as the responding node knows.
        pub leader: bool,
        /// Last log index known to be replicated to this node. Only the leader reports it.
        pub replicated_index: Option<u64>,
        /// Milliseconds by which its wall clock is ahead of the responding node's, measured within the last seconds.
        pub clock_ahead_ms: Option<i64>,
        /// The highest feature level that the node supports, as reported within the last few seconds.
        pub feature_level: Option<u16>,
        /// `up`, `unreachable`, `disk_stalled` or `cannot_reach_leader`. Only the leader reports the last one.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub status: Option<String>,
        /// Why the node avoids being the leader: `low_space`, `no_space`, `clock`, `damaged` or `disk_stalled`. Absent
        /// if there is no such reason.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unfit: Option<String>,
    }
}

/// Request body of `POST /v1/cluster/members`, which adds an empty node to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AddMember {
    /// The new node's `node_id`. It must never have been used in this cluster.
    #[schema(required)]
    pub node: u64,
    /// The host and port on which the new node listens for other nodes, such as `10.0.0.4:7170`.
    #[schema(required)]
    pub peer: String,
    /// Base URL of the new node's API, such as `http://10.0.0.4:7070`.
    #[schema(required)]
    pub api: String,
    /// Whether the node becomes a voter once it has copied the log. With `false`, it stays a non-voting learner.
    pub voter: Option<bool>,
}

/// Request body of `:transfer-leadership`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TransferLeadership {
    /// Member id or `node_id` of the new leader. With `null`, the most up-to-date voter is chosen.
    pub to: Option<u64>,
}

/// Response body of `:transfer-leadership`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Transferred {
    /// Whether another node is now the leader.
    pub transferred: bool,
    /// Id of the leader, as far as the responding node knows.
    #[serde(default)]
    pub leader: Option<u64>,
}

/// Response body of `/healthz` and `/readyz`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// `ok` if all checks passed, otherwise a word for the problem.
    pub status: String,
    /// The checks that were run.
    #[serde(default)]
    pub checks: Vec<HealthCheck>,
}

/// One health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthCheck {
    /// Name of the check.
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// A human-readable result.
    pub detail: String,
}

/// Request body of `POST /v1/dev/clock:advance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdvanceClock {
    /// How far to move the clock, at most 400 days.
    pub by: Span,
    /// With `false` (default), the clock jumps, like an outage of that length. With `true`, it steps from one due time to the
    /// next and waits at each until all workers are idle. It does not wait for a worker that has been silent for a lease duration
    /// in real time. One request waits at most 50 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_idle: Option<bool>,
}

/// Response body of `POST /v1/dev/clock:advance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClockNow {
    /// The manual clock's new time.
    pub now: Instant,
    /// The part of `by` that remains if `until_idle` did not finish within one request. Send it as `by` in the next request.
    pub left_ms: u64,
}
