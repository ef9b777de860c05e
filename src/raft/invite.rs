//! Sends the members' addresses to an empty node that runs at an unresponsive voter's address.
//!
//! A node that loses its disk knows no member to contact if it has no `[[peers]]`, or if they are outdated. So
//! the leader sends an invitation to each voter that does not respond, and the receiver continues as described in
//! [`super::replace`].
//!
//! An invitation changes no membership, so a stale or repeated one is harmless.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::NodeAddress;
use super::message::{Reply, Request};
use super::node::{RaftNode, SharedRaftState};
use super::replace::{ANY_NODE, configured_id, responded_recently};
use super::runtime::NodeRuntime;
use super::transport::ConnectionKind;
use punctual_base::ticks::next_tick;

const PAUSE: Duration = Duration::from_secs(1);

/// The information that an empty node needs to replace a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The voter that does not respond.
    pub voter: u64,
    /// The unresponsive voter's peer address, to which the invitation was sent.
    pub peer: String,
    /// The peer addresses of the other voters.
    pub others: Vec<String>,
}

/// Keeps an invitation that is meant for this node's `node_id`.
pub(super) fn receive<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    invitation: Invitation,
) -> Reply {
    if configured_id(invitation.voter) != configured_id(shared.id) {
        return Reply::Failed(
            "this node cannot replace that voter, because it has a different node_id".into(),
        );
    }
    *shared.invitation.lock() = Some(invitation);
    Reply::Invited
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Sends invitations whenever this node is the leader. Never returns.
    pub async fn invite_replacements(&self) {
        let shared = &self.shared;
        loop {
            next_tick(PAUSE).await;
            let status = shared.status();
            if !status.is_leader() {
                continue;
            }
            let voters = &status.members.voters;
            for (&voter, address) in voters {
                if voter != shared.id && !responded_recently(shared, voter) {
                    let others = voters.iter().filter(|(id, _)| **id != voter);
                    let others = others.map(|(_, at)| at.peer.clone()).collect();
                    send(shared, voter, address, others).await;
                }
            }
        }
    }

    /// Waits for the next invitation.
    pub async fn invitation(&self) -> Invitation {
        loop {
            if let Some(invitation) = self.shared.invitation.lock().take() {
                return invitation;
            }
            next_tick(PAUSE).await;
        }
    }
}

async fn send<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    voter: u64,
    address: &NodeAddress,
    others: Vec<String>,
) {
    let request = Request::Invite(Invitation {
        voter,
        peer: address.peer.clone(),
        others,
    });
    let transport = &shared.transport;
    let call = transport.call(
        ANY_NODE,
        address,
        ConnectionKind::Control,
        request.encode(),
        PAUSE,
    );
    // Usually the voter is simply down, and nothing listens there.
    let _unanswered = call.await;
}
