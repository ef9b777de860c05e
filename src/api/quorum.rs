//! Decides whether this node has a leader that a majority follows, for `/readyz`, the metrics and the console.
//!
//! Raft's own status is not enough. It names the last leader until another is elected, and no election succeeds without
//! a majority.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Api;
use punctual_base::time::Millis;
use punctual_raft::{MemberFault, Unfit};

/// Members report their clocks every second. One whose latest report is older than this counts as unreachable.
pub const REPORT_MAX_AGE: Millis = Millis::secs(10);
/// If no majority has acknowledged the leader for this long, its leadership must be confirmed again.
const ACK_MAX_AGE: Millis = Millis::secs(2);
/// How long to wait for the leader to confirm its leadership. It is shorter than the timeout of the Helm chart's
/// readiness probe.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) const MAJORITY_STALLED: &str = "no majority of the nodes has a working disk";

fn cannot_connect(leader: u64) -> String {
    format!(
        "this node cannot connect to the leader, node {leader}; check the leader's peer address and firewall"
    )
}

/// Says why this node has no working leader, or returns `None` if it has one.
pub async fn leader_problem(api: &Api) -> Option<String> {
    let (status, now) = (api.consensus.status(), api.runtime.clock().monotonic());
    let reports = api.consensus.peer_clocks();
    let recent = reports.iter().filter(|it| it.age(now) <= REPORT_MAX_AGE);
    let reachable: BTreeSet<u64> = recent.map(|it| it.node).chain([status.id]).collect();
    let voters = &status.members.voters;
    let up = voters.keys().filter(|id| reachable.contains(*id)).count();
    let reaches_most = voters.is_empty() || up * 2 > voters.len();
    let is_confirmed = status
        .quorum_ack_age_ms
        .is_none_or(|age| age <= ACK_MAX_AGE.0);
    let problem = match status.leader {
        _ if api.consensus.is_majority_stalled() => MAJORITY_STALLED.to_owned(),
        None => format!("no leader is known in term {}", status.term),
        Some(id) if id == status.id && api.consensus.is_isolated() => {
            format!("node {id} reaches no majority, so it has stopped leading")
        }
        Some(id) if api.consensus.is_isolated() => format!(
            "this node has lost contact with the leader, node {id}; check the network, and that this node is still a member"
        ),
        Some(id) if api.consensus.is_unreachable(id) => cannot_connect(id),
        Some(id) if id != status.id && api.consensus.unfit(status.id) == Some(Unfit::NoSpace) => {
            match tokio::time::timeout(CONFIRM_TIMEOUT, api.consensus.read_barrier()).await {
                Ok(Ok(_)) => return None,
                _ => "this node's disk is almost full, so it gets no new data from the leader"
                    .to_owned(),
            }
        }
        Some(id) if reaches_most && is_confirmed && api.consensus.member_fault(id).is_none() => {
            return None;
        }
        // The leader may reach nodes that this node cannot, so ask it.
        Some(id) => match tokio::time::timeout(CONFIRM_TIMEOUT, api.consensus.read_barrier()).await
        {
            Ok(Ok(_)) => return None,
            _ if api.consensus.member_fault(id) == Some(MemberFault::Silent) => cannot_connect(id),
            _ => format!("node {id} cannot confirm that it is still the leader"),
        },
    };
    Some(match reaches_most {
        true => problem,
        false => format!(
            "this node reaches no majority, only {up} of {} voting nodes, and {problem}",
            voters.len()
        ),
    })
}
