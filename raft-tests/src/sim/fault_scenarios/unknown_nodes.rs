//! Simulates nodes that are not cluster members: a replacement for a node that lost its disk, and a hostile peer.

use std::sync::Arc;
use std::time::Duration;

use punctual_base::record;
use punctual_raft::{ConnectionKind, Consensus, replacement_id};
use punctual_store::log::directory_ids::DirectoryIds;
use punctual_store::log::{LogVote, Position};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::{sleep, timeout};

use crate::sim::handshakes::{HandshakeEndpoint, secret};
use crate::sim::runtime::{scoped, spawn_in};
use crate::sim::world::{World, address};

/// Starts an empty node, which asks to replace the voter with the same name. Returns `None` on a timeout.
async fn start_replacement(world: &World, id: u64) -> Option<Result<(), u64>> {
    world.add_node(id);
    world.start(id).await;
    let (raft, scope) = (world.raft(id)?, world.scope_of(id)?);
    let others = world
        .inner
        .founders
        .values()
        .map(|at| at.peer.clone())
        .collect();
    let asking = scoped(scope, async move {
        raft.join_as_voter(address(id), others).await
    });
    timeout(Duration::from_secs(120), asking).await.ok()
}

pub(super) async fn replace(world: &World, name: u64, rng: &mut SmallRng) {
    let [early, new] = [(); 2].map(|()| replacement_id(name, rng.random()));
    let answer = start_replacement(world, early).await;
    if answer != Some(Err(name)) {
        return world
            .observer()
            .violation(format!("the name of living node {name}: {answer:?}"));
    }
    world.destroy(early);
    world.destroy(name);
    let (later, pause) = (world.clone(), rng.random_range(2_000..7_000));
    world.spawn(async move {
        sleep(Duration::from_millis(pause)).await;
        if let Some(leader) = later.leader().filter(|id| *id != new) {
            later.crash(leader);
            later.start(leader).await;
        }
    });
    let answer = start_replacement(world, new).await;
    super::wait_for_writes(world, 20).await;
    let mut wanted: Vec<u64> = world
        .inner
        .founders
        .keys()
        .copied()
        .filter(|id| *id != name)
        .collect();
    wanted.push(new);
    for _ in 0..100 {
        let voters = world.raft(new).map(|raft| raft.status().members.voters);
        if answer == Some(Ok(())) && voters.is_some_and(|voters| voters.keys().eq(&wanted)) {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
    world
        .observer()
        .violation(format!("node {name} was not replaced: {answer:?}"));
}

/// Checks that `host` rejects a peer that claims to be a member, but has the wrong cluster id or secret.
fn impersonate(world: &World, host: &HandshakeEndpoint, from: u64, rng: &mut SmallRng) {
    let mut caller = host.presence.clone();
    let mut standing = (caller.membership)();
    if standing.cluster_id != 0 && rng.random() {
        standing.cluster_id = rng.random();
    } else {
        caller.secrets = secret(rng.random());
    }
    caller.id = from;
    caller.directory_ids = Arc::new(DirectoryIds::in_memory(if rng.random() {
        from
    } else {
        rng.random()
    }));
    caller.membership = Arc::new(move || standing.clone());
    (caller.rejections, caller.on_rejected) = (Arc::default(), Arc::new(|_, _| {}));
    if host.handshake(&caller, host.scope.node).1 {
        world
            .observer()
            .violation(format!("a stranger was let in as node {from}"));
    }
}

/// Sends one forged handshake and one request with random fields. It uses only implausibly high terms, because nodes
/// accept a plausible term from any peer that knows the secret.
pub(in crate::sim) fn send_forged_request(world: &World, rng: &mut SmallRng) {
    let nodes = world.options().nodes;
    let (from, term) = match rng.random() {
        true => (99, rng.random_range(1 << 21..1 << 53)),
        false => (
            rng.random_range(1..=nodes),
            u64::MAX >> rng.random_range(0..11),
        ),
    };
    let vote = LogVote {
        term,
        leader: from,
        committed: rng.random(),
    };
    let at = Position {
        term,
        leader: from,
        index: rng.random::<u64>() >> rng.random_range(0..64),
    };
    // Append, vote and snapshot requests all begin with a vote and a log position, so one encoding serves all three.
    let variant: u32 = [0, 1, 4][rng.random_range(0..3)];
    let mut request = Vec::new();
    record::encode(&(variant, 2_u8, vote, Some(at)), &mut request).expect("plain numbers");
    request.truncate(rng.random_range(0..request.len() * 4));
    if let Some((host, handler)) = world.inner.network.handler(rng.random_range(1..=nodes)) {
        impersonate(world, &host, from, rng);
        // A node that does not know the membership yet follows any peer that has the secret.
        if (host.presence.membership)().members_at.is_none() {
            return;
        }
        drop(spawn_in(
            host.scope,
            handler.handle(from, ConnectionKind::Control, request.into()),
        ));
    }
}

pub(super) async fn run_hostile_peer(world: &World, rng: &mut SmallRng) {
    for _ in 0..300 {
        send_forged_request(world, rng);
        sleep(Duration::from_millis(20)).await;
    }
    let rafts = world.running().into_iter().filter_map(|id| world.raft(id));
    if let Some(term) = rafts
        .map(|raft| raft.status().term)
        .find(|term| *term > 1_000)
    {
        world
            .observer()
            .violation(format!("a stranger moved the term to {term}"));
    }
}
