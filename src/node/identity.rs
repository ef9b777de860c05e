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
use crate::settings::{members, own_address};
use crate::stop::{end_process_refused, end_process_taken, own_command};
use crate::{DataDir, NodeError};
use punctual_base::rt::{AbortOnDrop, Runtime};
use punctual_config::ServeConfig;
use punctual_raft::net::{Presence, Refusal, Refusals, Standing, TcpTransport, introduce};
use punctual_raft::{Consensus, NodeAddress, TokioNode, drawn_id, name_of};
use punctual_state::replica::Replica;
use punctual_store::log::LogStore;
use punctual_store::log::births::Births;
use punctual_store::log::identity::Identity;

pub(super) const fn is_drawn(config: &ServeConfig) -> bool {
    config.node_id != name_of(config.node_id)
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
    match Identity::read(data.path())? {
        Some(own) if name_of(own.node) == name => config.node_id = own.node,
        None if can_prove => {
            let mut asking = presence(&config, data, replica, tls, rt.as_ref())?;
            asking.on_refused = Arc::new(|_, _| {});
            let refusals = Arc::clone(&asking.refusals);
            introduce(
                &TcpTransport::new(asking, Arc::clone(rt)),
                name,
                &members(&config),
            )
            .await;
            // One peer's report is enough, because using a generated id is always safe.
            if refusals
                .lock()
                .values()
                .any(|said| *said == Refusal::Replaced)
            {
                config.node_id = drawn_id(name, rt.random_u64());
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
    let identity = Identity {
        cluster: config.cluster_name.clone(),
        node: config.node_id,
    };
    identity.claim(data.path())?;
    Ok(config)
}

/// Makes an empty node restart if it learns later that its `node_id` belongs to a lost data directory. This happens if
/// the other nodes were down when it started. After the restart, [`identify`] generates a new id.
pub(super) fn or_begin_anew(
    mut own: Presence,
    config: &ServeConfig,
    log: Weak<dyn LogStore>,
) -> Presence {
    if is_drawn(config) || !is_authenticated(&own) {
        return own;
    }
    let (stop, directory) = (Arc::clone(&own.on_refused), config.data_dir.clone());
    let one_at_a_time = parking_lot::Mutex::new(());
    own.on_refused = Arc::new(move |why, by| {
        let _turn = one_at_a_time.lock();
        let held = log.upgrade().and_then(|log| log.status().ok());
        let is_empty = held.is_some_and(|held| held.vote.is_none() && held.last.is_none());
        if why == Refusal::Replaced && is_empty && Identity::give_up(&directory).is_ok() {
            let error = own_command().exec();
            tracing::error!(%error, "this node needs a new Raft id to rejoin the cluster, but failed to restart with one");
        }
        stop(why, by);
    });
    own
}

fn is_authenticated(own: &Presence) -> bool {
    own.secrets.are_set() || own.tls.is_some()
}

/// Starts the task that joins this node to its cluster. On the leader, it also invites replacements for unresponsive
/// voters.
pub(super) fn enter(
    config: &ServeConfig,
    node: &Arc<TokioNode>,
    own: &Presence,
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
                enter_by_peers(&config, &node).await;
            } else if config.join && is_authenticated {
                enter_by_invitation(&config, &node, draw).await;
            }
        };
        futures::future::join(inviting, entering).await;
    };
    rt.spawn("entrance", Box::pin(task)).into()
}

/// Founds a cluster with the nodes in `[[peers]]`, or asks to join them as a new member or a lost voter's replacement.
///
/// With `auto_join` it tries both, because an empty node cannot know whether the cluster exists.
async fn enter_by_peers(config: &ServeConfig, node: &TokioNode) {
    let asking = async {
        if is_drawn(config) || config.auto_join {
            let others = config.peers.iter().filter(|peer| peer.id != config.node_id);
            let others = others.map(|peer| peer.peer_addr.clone()).collect();
            if let Err(holder) = node.take_place(own_address(config), others).await {
                end_process_taken(holder);
            }
        }
    };
    let founding = async {
        if !is_drawn(config) && !config.join {
            node.found_with(members(config)).await;
        }
    };
    futures::future::join(asking, founding).await;
}

/// Joins a node without `[[peers]]` as the replacement of a voter with the same `node_id`. On the leader's first
/// invitation, it restarts with a generated id. On the next, it asks to replace the voter.
async fn enter_by_invitation(config: &ServeConfig, node: &TokioNode, draw: u64) {
    loop {
        let invitation = node.invitation().await;
        let status = node.status();
        if is_drawn(config) && invitation.voter != config.node_id {
            let own = NodeAddress {
                peer: invitation.peer,
                api: config.own_api_url(),
            };
            if let Err(holder) = node.take_place(own, invitation.others).await {
                end_process_taken(holder);
            }
        } else if !is_drawn(config) && status.last_log.is_none() && status.term == 0 {
            let id = drawn_id(config.node_id, draw);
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

/// Returns only if the restart fails.
fn restart_as(config: &ServeConfig, id: u64) -> String {
    let identity = Identity {
        cluster: config.cluster_name.clone(),
        node: id,
    };
    if let Err(error) = Identity::give_up(&config.data_dir) {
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
) -> Result<Presence, NodeError> {
    let births = Arc::new(Births::open(data.path(), rt.random_u64())?);
    let (told, known) = (config.clone(), Arc::clone(&births));
    let (state, auto_join) = (Arc::clone(replica), config.auto_join);
    let founders: BTreeSet<u64> = match is_drawn(config) || (config.join && config.peers.is_empty())
    {
        true => BTreeSet::new(),
        false => members(config).into_keys().collect(),
    };
    Ok(Presence {
        id: config.node_id,
        cluster: config.cluster_name.clone(),
        births,
        secrets: config.peer_secrets.clone(),
        tls: tls.peers.clone().map(|tls| tls as _),
        standing: Arc::new(move || {
            let state = state.resident();
            Standing {
                level: state.cluster.level(),
                cluster_id: state.cluster.id,
                is_tentative: auto_join && state.membership.is_none(),
                ..Standing::of(&state.as_applied(), &founders)
            }
        }),
        refusals: Refusals::default(),
        on_refused: Arc::new(move |why, by| end_process_refused(&told, why, by, known.last_node())),
    })
}
