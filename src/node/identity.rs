//! Determines this node's Raft id, and joins or founds its cluster. The id is the configured `node_id`, or a generated
//! one if that `node_id` belongs to a lost data directory.
//!
//! Invariants:
//! 1. The id is on disk before Raft starts, and never changes once the log has any content.
//! 2. A node with a generated id never founds a cluster.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::sync::{Arc, Weak};

use crate::certificates::Certificates;
use crate::settings::{configured_addresses, members, own_address};
use crate::stop::{end_process_duplicate_id, end_process_rejected, own_command};
use crate::{DataDir, NodeError};
use punctual_base::rt::{AbortOnDrop, Runtime};
use punctual_config::ServeConfig;
use punctual_raft::net::{
    CopyMeetings, LocalPeer, MembershipView, PeerRejection, PeerRejections, TcpTransport,
    handshake_with_all,
};
use punctual_raft::{Consensus, NodeAddress, TokioNode, configured_id, replacement_id};
use punctual_state::replica::Replica;
use punctual_store::log::LogStore;
use punctual_store::log::directory_ids::DirectoryIds;
use punctual_store::log::identity::NodeIdentity;

/// How many invitations a node with `[[peers]]` ignores. An invitation is the leader's request that a voter without
/// data rejoin under a new Raft id. The first few prove nothing: the node may only be starting late in a new cluster,
/// and must then keep its id. Further invitations mean that it has lost its data and its `[[peers]]` are outdated.
const INVITATIONS_IGNORED: u32 = 10;

pub(super) const fn has_generated_id(config: &ServeConfig) -> bool {
    config.node_id != configured_id(config.node_id)
}

/// Determines the node's Raft id and records it in the data directory. Returns `config` with that id as its `node_id`.
pub(super) async fn identify(
    mut config: ServeConfig,
    data: &DataDir,
    replica: &Arc<Replica>,
    tls: &Certificates,
    rt: &Arc<dyn Runtime>,
) -> Result<ServeConfig, NodeError> {
    let name = config.node_id;
    let can_prove = config.peer_secrets.are_set() || tls.peers.is_some();
    match NodeIdentity::read(data.path())? {
        Some(own) if configured_id(own.node) == name => config.node_id = own.node,
        None if can_prove => {
            let mut asking = presence(&config, data, replica, tls, rt.as_ref())?;
            asking.on_rejected = Arc::new(|_, _| {});
            let refusals = Arc::clone(&asking.rejections);
            handshake_with_all(
                &TcpTransport::new(asking, Arc::clone(rt)),
                name,
                &members(&config),
            )
            .await;
            // Generate a new Raft id if any peer says that this `node_id` belongs to a lost data directory. One peer is
            // enough, because a generated id is always safe.
            if refusals
                .lock()
                .values()
                .any(|said| *said == PeerRejection::Replaced)
            {
                config.node_id = replacement_id(name, rt.random_u64());
                tracing::warn!(
                    id = config.node_id,
                    "node {name} had a different data directory when it joined the cluster; asking to rejoin under a new id, in place of the old member"
                );
            }
        }
        _ => {}
    }
    for own in config.peers.iter_mut().filter(|peer| peer.id == name) {
        own.id = config.node_id;
    }
    let identity = NodeIdentity {
        cluster: config.cluster_name.clone(),
        node: config.node_id,
    };
    identity.claim(data.path())?;
    Ok(config)
}

/// Makes an empty node restart if it learns later that its `node_id` belongs to a lost data directory. This happens if
/// the other nodes were down when it started. After the restart, [`identify`] generates a new id.
pub(super) fn restart_if_replaced(
    mut own: LocalPeer,
    config: &ServeConfig,
    log: Weak<dyn LogStore>,
) -> LocalPeer {
    if has_generated_id(config) || !is_authenticated(&own) {
        return own;
    }
    let (stop, directory) = (Arc::clone(&own.on_rejected), config.data_dir.clone());
    let one_at_a_time = parking_lot::Mutex::new(());
    own.on_rejected = Arc::new(move |why, by| {
        let _turn = one_at_a_time.lock();
        let held = log.upgrade().and_then(|log| log.status().ok());
        let is_empty = held.is_some_and(|held| held.vote.is_none() && held.last.is_none());
        if why == PeerRejection::Replaced && is_empty && NodeIdentity::give_up(&directory).is_ok() {
            let error = own_command().exec();
            tracing::error!(%error, "this node needs a new Raft id to rejoin the cluster, but failed to restart with one");
        }
        stop(why, by);
    });
    own
}

pub(super) fn is_authenticated(own: &LocalPeer) -> bool {
    own.secrets.are_set() || own.tls.is_some()
}

/// Starts the task that joins this node to its cluster, and keeps its stored addresses current. On the leader, it also
/// invites replacements for unresponsive voters.
pub(super) fn join_cluster(
    config: &ServeConfig,
    node: &Arc<TokioNode>,
    own: &LocalPeer,
    rt: &dyn Runtime,
) -> AbortOnDrop {
    let (config, node) = (config.clone(), Arc::clone(node));
    let (is_authenticated, draw) = (is_authenticated(own), rt.random_u64());
    let task = async move {
        let inviting = async {
            if is_authenticated {
                node.invite_replacements().await;
            }
        };
        let entering = async {
            if config.peers.iter().any(|peer| peer.id != config.node_id) {
                let invited = async {
                    if is_authenticated && !has_generated_id(&config) {
                        for _ in 0..INVITATIONS_IGNORED {
                            node.invitation().await;
                        }
                        join_by_invitation(&config, &node, draw).await;
                    }
                };
                futures::future::join(join_by_peers(&config, &node), invited).await;
            } else if config.join && is_authenticated {
                join_by_invitation(&config, &node, draw).await;
            } else if !config.join {
                // A node that has repaired itself has a new, generated Raft id. It must wait for the leader's
                // invitation to rejoin, even if the setting `join` is off.
                if has_generated_id(&config) && is_authenticated {
                    let joining = join_by_invitation(&config, &node, draw);
                    futures::future::join(joining, warn_once_in_a_cluster(&node)).await;
                }
                warn_once_in_a_cluster(&node).await;
            }
        };
        let advertising = node.advertise(configured_addresses(&config));
        futures::future::join3(inviting, entering, advertising).await;
    };
    rt.spawn("entrance", Box::pin(task)).into()
}

/// Warns when a node that is configured as a single node has other members.
async fn warn_once_in_a_cluster(node: &TokioNode) {
    let mut status = node.status();
    while status.members.voters.len() < 2 {
        node.changed(status.revision).await;
        status = node.status();
    }
    tracing::warn!(
        "this node is a member of a cluster, but has neither `join` nor [[peers]]. With an empty data directory, it would start a second cluster. Add `join = true` to its configuration"
    );
}

/// Founds a cluster with the nodes in `[[peers]]`, or asks to join them as a new member or a lost voter's replacement.
///
/// With `auto_join` it tries both, because an empty node cannot know whether the cluster exists.
async fn join_by_peers(config: &ServeConfig, node: &TokioNode) {
    let asking = async {
        if has_generated_id(config) || config.auto_join {
            let others = config.peers.iter().filter(|peer| peer.id != config.node_id);
            let others = others.map(|peer| peer.peer_addr.clone()).collect();
            if let Err(holder) = node.join_as_voter(own_address(config), others).await {
                end_process_duplicate_id(holder);
            }
        }
    };
    let founding = async {
        if !has_generated_id(config) && !config.join {
            node.bootstrap_with(members(config)).await;
        }
    };
    futures::future::join(asking, founding).await;
}

/// Rejoins the cluster after this node has lost its data, by waiting for the leader's invitations. On the first
/// invitation, the node restarts with a generated Raft id. On the next, it asks to replace the old voter that has the
/// same `node_id`.
async fn join_by_invitation(config: &ServeConfig, node: &TokioNode, draw: u64) {
    loop {
        let invitation = node.invitation().await;
        let status = node.status();
        if has_generated_id(config) && invitation.voter != config.node_id {
            let own = NodeAddress {
                peer: invitation.peer,
                api: config.own_api_url(),
            };
            if let Err(holder) = node.join_as_voter(own, invitation.others).await {
                end_process_duplicate_id(holder);
            }
        } else if !has_generated_id(config) && status.last_log.is_none() && status.term == 0 {
            let id = replacement_id(config.node_id, draw);
            tracing::warn!(
                id,
                "node {} is a voter, but its data directory is empty: restarting under a new id to replace it",
                config.node_id
            );
            let error = restart_as(config, id);
            tracing::error!(%error, "this node needs a new Raft id to rejoin the cluster, but failed to restart with one");
        }
    }
}

/// Records `id` as this node's Raft id, and re-executes the process. Returns an error message only if that fails.
fn restart_as(config: &ServeConfig, id: u64) -> String {
    let identity = NodeIdentity {
        cluster: config.cluster_name.clone(),
        node: id,
    };
    if let Err(error) = NodeIdentity::give_up(&config.data_dir) {
        return error.to_string();
    }
    match identity.claim(&config.data_dir) {
        Ok(()) => own_command().exec().to_string(),
        Err(error) => error.to_string(),
    }
}

pub(super) fn presence(
    config: &ServeConfig,
    data: &DataDir,
    replica: &Arc<Replica>,
    tls: &Certificates,
    rt: &dyn Runtime,
) -> Result<LocalPeer, NodeError> {
    let directory_ids = Arc::new(DirectoryIds::open(data.path(), rt.random_u64())?);
    let (told, known) = (config.clone(), Arc::clone(&directory_ids));
    let (state, auto_join) = (Arc::clone(replica), config.auto_join);
    let founders: BTreeSet<u64> =
        match has_generated_id(config) || (config.join && config.peers.is_empty()) {
            true => BTreeSet::new(),
            false => members(config).into_keys().collect(),
        };
    Ok(LocalPeer {
        id: config.node_id,
        cluster: config.cluster_name.clone(),
        directory_ids,
        secrets: config.peer_secrets.clone(),
        tls: tls.peers.clone().map(|tls| tls as _),
        membership: Arc::new(move || {
            // Handshakes share a thread with heartbeats, and the lock's holder may be waiting for the disk.
            let state = tokio::task::block_in_place(|| state.memory());
            MembershipView {
                level: state.cluster.level(),
                cluster_id: state.cluster.id,
                is_tentative: auto_join && state.membership.is_none(),
                ..MembershipView::of(&state.as_applied(), &founders)
            }
        }),
        rejections: PeerRejections::default(),
        copies: CopyMeetings::default(),
        on_rejected: Arc::new(move |why, by| {
            end_process_rejected(&told, why, by, known.last_node())
        }),
    })
}
