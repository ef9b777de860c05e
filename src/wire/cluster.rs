//! The cluster: members, health, the development clock.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Paused, Span};

/// The cluster as the answering node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Cluster {
    /// Id of the node that answered.
    pub node: u64,
    /// Version of its program.
    pub version: String,
    /// What the cluster may use: rises by itself once every member reads a higher level, and never falls.
    pub feature_level: u16,
    /// Id of the leader, as far as the node knows.
    pub leader: Option<u64>,
    /// Raft term: grows with every election.
    pub term: u64,
    /// The leader is in office: it fires and grants.
    pub in_office: Option<bool>,
    /// Everybody who belongs to it.
    pub members: Vec<Member>,
    /// A change of members is under way.
    pub joint: bool,
    /// Last index in this node's log.
    pub last_log_index: Option<u64>,
    /// Last index known to be committed.
    pub committed_index: Option<u64>,
    /// Last index applied here.
    pub applied_index: Option<u64>,
    /// Last index of the snapshot kept for sending.
    pub snapshot_index: Option<u64>,
    /// Last index purged from the log.
    pub purged_index: Option<u64>,
    /// Milliseconds since a majority last confirmed the leader (on the leader).
    pub quorum_ack_age_ms: Option<u64>,
    /// Zone data release used for planning.
    pub tzdata: Option<String>,
    /// The cluster's pause.
    pub paused: Option<Paused>,
    /// Time of the replicated state on this node; `null` until somebody uses the cluster.
    pub log_time: Option<Instant>,
    /// The leader's clock, when this node leads.
    pub clock: Option<LeaderClock>,
    /// Totals over all tenants.
    pub totals: ClusterLimits,
    /// Figures of the leader, when this node leads.
    pub figures: Vec<Figure>,
}

/// What the cluster's time goes by.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LeaderClock {
    /// Time follows the leader's wall clock. `false`: nobody confirms that clock, and time goes on without it, at its
    /// ordinary speed.
    pub confirmed: bool,
    /// Milliseconds by which the leader's wall clock is ahead of the cluster's time; negative: behind.
    pub ahead_ms: i64,
    /// When the cluster last followed a clock that was set by more than `max_clock_leap`; `null`: never.
    pub corrected_at: Option<Instant>,
    /// The sum of all such corrections, in milliseconds; negative: set back.
    pub corrected_ms: i64,
    /// Schedules and due times are still being planned anew after the last one.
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
    /// Schedules, completed ones too.
    pub schedules: u64,
    /// Executions that are not final.
    pub open_executions: u64,
    /// Leases that are live now.
    pub leased: u64,
}

/// One figure of the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Figure {
    /// Its name, as in `/metrics` without the prefix, with its labels.
    pub name: String,
    /// Its value, in the unit that its name says.
    pub value: f64,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Member {
    /// Its id: its `node_id`, or the number that it drew when it replaced a lost disk.
    pub node: u64,
    /// The `node_id` in its configuration.
    pub name: u64,
    /// Host and port of its peer listener.
    pub peer: String,
    /// Base URL of its API.
    pub api: String,
    /// It votes, and counts for a majority.
    pub voter: bool,
    /// It leads, as far as the answering node knows.
    pub leader: bool,
    /// Last index known to be on it (told by the leader only).
    pub replicated_index: Option<u64>,
    /// Milliseconds by which its wall clock is ahead of the answering node's, measured within the last seconds.
    pub clock_ahead_ms: Option<i64>,
    /// The highest feature level that its version reads, as it said within the last seconds.
    pub feature_level: Option<u16>,
}

/// Body of `POST /v1/cluster/members`: an empty node joins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AddMember {
    /// Its `node_id`; never one that was used before.
    #[schema(required)]
    pub node: u64,
    /// Host and port of its peer listener, such as `10.0.0.4:7170`.
    #[schema(required)]
    pub peer: String,
    /// Base URL of its API, such as `http://10.0.0.4:7070`.
    #[schema(required)]
    pub api: String,
    /// Make it a voter as soon as it has the log; `false`: it stays a learner.
    pub voter: Option<bool>,
}

/// Body of `:transfer-leadership`: which node shall lead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TransferLeadership {
    /// Id of the voter that shall lead; `null`: the most advanced one.
    pub to: Option<u64>,
}

/// Answer of `:transfer-leadership`: who leads now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Transferred {
    /// Another node leads now.
    pub transferred: bool,
    /// Who leads, as far as the answering node knows.
    #[serde(default)]
    pub leader: Option<u64>,
}

/// Answer of `/healthz` and `/readyz`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// `ok`, or why not.
    pub status: String,
    /// What was looked at.
    #[serde(default)]
    pub checks: Vec<HealthCheck>,
}

/// One thing that was looked at.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthCheck {
    /// Name of the check.
    pub name: String,
    /// Whether it is well.
    pub ok: bool,
    /// What was found, for people.
    pub detail: String,
}

/// Body of `POST /v1/dev/clock:advance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdvanceClock {
    /// How far to move the clock, at most 400 days.
    pub by: Span,
    /// `false` (default): at once, which is like an outage of that length. `true`: from one due time to the next, as time passes;
    /// at each the clock stands still until no worker has anything left to do. Workers that are silent for the length of a lease,
    /// in real time, are not waited for; one call waits 50 s at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_idle: Option<bool>,
}

/// Answer of `POST /v1/dev/clock:advance`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClockNow {
    /// What the clock shows now.
    pub now: Instant,
    /// What is left of `by`, when `until_idle` took too long for one answer: ask for that next.
    pub left_ms: u64,
}
