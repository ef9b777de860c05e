//! Keeps the types of earlier releases for the cluster's status.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::each;
use crate::{Activity, ClusterLimits, Concern, Figure, Instant, LeaderClock, Paused, v1};

released! {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Cluster: from Cluster {
        pub node: u64,
        pub version: String,
        pub feature_level: u16,
        pub leader: Option<u64>,
        pub term: u64,
        pub in_office: Option<bool>,
        pub members: Vec<Member> => each,
        pub joint: bool,
        pub last_log_index: Option<u64>,
        pub committed_index: Option<u64>,
        pub applied_index: Option<u64>,
        pub snapshot_index: Option<u64>,
        pub purged_index: Option<u64>,
        pub quorum_ack_age_ms: Option<u64>,
        pub tzdata: Option<String>,
        pub paused: Option<Paused>,
        pub log_time: Option<Instant>,
        pub clock: Option<LeaderClock>,
        pub totals: ClusterLimits,
        pub figures: Vec<Figure>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Member: from Member {
        pub node: u64,
        pub name: u64,
        pub peer: String,
        pub api: String,
        pub voter: bool,
        pub leader: bool,
        pub replicated_index: Option<u64>,
        pub clock_ahead_ms: Option<i64>,
        pub feature_level: Option<u16>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Overview: from Overview {
        pub concerns: Vec<Concern>,
        pub more: u64,
        pub hour: Option<Activity>,
        pub minutes: Vec<Activity>,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Worker: from Worker {
        pub worker_id: String,
        pub queues: Vec<String>,
        pub first_seen_at: Option<Instant>,
        pub last_seen_at: Option<Instant>,
        pub leased: u32,
        pub polling: u32,
        pub draining: bool,
        pub labels: BTreeMap<String, String>,
        pub kinds: Option<Vec<String>>,
    }
}
