//! Injects faults that last until the cluster has shown that it works in spite of them.

use std::time::Duration;

use punctual_raft::Consensus;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use super::{FaultScenario, narrow_link, sick_nodes, wait_for_writes};
use crate::sim::chaos::with_node;
use crate::sim::world::World;

pub(super) async fn inject(world: &World, fault: FaultScenario, rng: &mut SmallRng) {
    let finished = match fault {
        FaultScenario::ClosedPort => close_leaders_port(world, rng).await,
        FaultScenario::HungDisk => stall_disks(world, rng).await,
        FaultScenario::NarrowLink => narrow_link::inject(world, rng).await,
        FaultScenario::LowSpace => sick_nodes::low_space(world, rng).await,
        FaultScenario::Damage | FaultScenario::DamageWithoutRepair => {
            sick_nodes::damage(world, rng).await
        }
        _ => partition_partly(world, rng).await,
    };
    if finished.is_none() {
        world
            .observer()
            .violation(format!("{fault:?} left no leader that all nodes follow"));
    }
}

/// Ends all network faults and waits until every node has caught up. Returns the leader, and the others in random order.
pub(super) async fn settle(world: &World, rng: &mut SmallRng) -> Option<(u64, Vec<u64>)> {
    world.inner.network.heal_for_good();
    sleep(election_timeouts(world, 3)).await;
    for _ in 0..600 {
        let leader = world
            .leader()
            .and_then(|id| world.raft(id))
            .map(|raft| raft.status());
        sleep(Duration::from_millis(100)).await;
        let Some(leader) = leader else { continue };
        let mut others = world.running();
        others.retain(|id| *id != leader.id);
        let mut nodes = others.iter().filter_map(|id| world.raft(*id));
        if nodes.all(|raft| raft.status().last_log >= leader.last_log) {
            others.shuffle(rng);
            return Some((leader.id, others));
        }
    }
    None
}

fn election_timeouts(world: &World, count: u64) -> Duration {
    Duration::from_millis(count * world.options().raft.election_max_ms)
}

pub(super) fn term(world: &World) -> Option<u64> {
    Some(world.raft(world.leader()?)?.status().term)
}

/// Checks that a majority soon serves reads, and that writes then succeed without further elections.
pub(super) async fn expect_progress(world: &World, fault: &str) {
    sleep(Duration::from_secs(6) + election_timeouts(world, 8)).await;
    let (nodes, before) = (world.running(), term(world));
    let reads = nodes
        .iter()
        .filter_map(|id| Some(world.raft(*id)?.read_barrier()));
    let serving = futures::future::join_all(reads)
        .await
        .iter()
        .flatten()
        .count();
    if serving * 2 <= nodes.len() {
        return world
            .observer()
            .violation(format!("only {serving} nodes serve while {fault}"));
    }
    wait_for_writes(world, 5).await;
    if term(world) != before {
        world
            .observer()
            .violation(format!("elections continue while {fault}"));
    }
}

fn separate(world: &World, node: u64, others: &[u64]) {
    for other in others {
        world.inner.network.set_cut(node, *other, true);
        world.inner.network.set_cut(*other, node, true);
    }
}

async fn partition_partly(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, others) = settle(world, rng).await?;
    separate(world, leader, others.get(1..)?);
    if let Some(down) = others.get(3) {
        separate(world, *down, &others);
    }
    expect_progress(world, "the leader reaches only one follower").await;

    let (leader, others) = settle(world, rng).await?;
    for other in others {
        world.inner.network.set_cut(other, leader, true);
    }
    expect_progress(world, "the leader sends but receives nothing").await;
    settle(world, rng).await.map(drop)
}

async fn close_leaders_port(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, _) = settle(world, rng).await?;
    world.inner.network.close_port(leader);
    expect_progress(world, "the leader's port is closed").await;
    settle(world, rng).await.map(drop)
}

async fn stall_disks(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, _) = settle(world, rng).await?;
    let before = term(world);
    for node in world.running() {
        with_node(world, node, |slot| {
            slot.disk.slow(2 * world.options().raft.election_max_ms)
        });
    }
    sleep(election_timeouts(world, 10)).await;
    for node in world.running() {
        with_node(world, node, |slot| slot.disk.heal());
    }
    settle(world, rng).await?;
    if term(world) != before {
        world
            .observer()
            .violation("slow disks caused an election".to_owned());
    }

    // The watchdog needs real threads, so the scenario reports the stall in its place.
    with_node(world, leader, |slot| slot.disk.slow(10_000));
    world.raft(leader)?.set_disk_stalled(true);
    expect_progress(world, "the leader's disk hangs").await;
    world
        .raft(world.leader()?)?
        .transfer_leader(Some(leader))
        .await;
    if world.leader() == Some(leader) {
        world
            .observer()
            .violation("a node with a hung disk leads".to_owned());
    }
    with_node(world, leader, |slot| slot.disk.heal());
    world.raft(leader)?.set_disk_stalled(false);
    stall_followers(world, rng).await?;
    elect_with_slow_disks(world, rng).await?;
    stall_leader_of_late_followers(world, rng).await
}

/// The largest minority lags, so the leader's log is on no majority of the other nodes.
async fn stall_leader_of_late_followers(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, mut late) = settle(world, rng).await?;
    late.truncate(late.len() / 2);
    for node in &late {
        with_node(world, *node, |slot| slot.disk.slow(10_000));
    }
    wait_for_writes(world, 5).await;
    let raft = world.raft(leader)?;
    raft.set_disk_stalled(true);
    sleep(Duration::from_secs(5)).await;
    if raft.status().is_leader() && !raft.is_isolated() {
        let what = "a leader with a hung disk waits for a late follower";
        world.observer().violation(what.to_owned());
    }
    for node in late {
        with_node(world, node, |slot| slot.disk.heal());
    }
    // A sync that has begun stays slow.
    sleep(Duration::from_secs(15)).await;
    expect_progress(world, "the leader's disk hangs and a follower is late").await;
    raft.set_disk_stalled(false);
    settle(world, rng).await.map(drop)
}

async fn stall_followers(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, others) = settle(world, rng).await?;
    for is_stalled in [true, false] {
        for node in &others {
            world.raft(*node)?.set_disk_stalled(is_stalled);
        }
        sleep(Duration::from_secs(5)).await;
        if world.raft(leader)?.is_majority_stalled() != is_stalled {
            let what = "the leader is wrong about its followers' disks";
            world.observer().violation(what.to_owned());
        }
    }
    Some(())
}

async fn elect_with_slow_disks(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, others) = settle(world, rng).await?;
    let before = term(world)?;
    let mut syncs_ms = [400, 700, 1_400, 1_400];
    syncs_ms.shuffle(rng);
    for (node, sync_ms) in others.iter().zip(syncs_ms) {
        with_node(world, *node, |slot| slot.disk.slow(sync_ms));
    }
    separate(world, leader, &others);
    sleep(Duration::from_secs(25)).await;
    let leads = |id: &u64| {
        let status = world.raft(*id).map(|raft| raft.status());
        status.is_some_and(|it| it.quorum_ack_age_ms.is_some() && it.term <= before + 3)
    };
    if !others.iter().any(leads) {
        let what = "nodes with slow disks elected no leader within three terms";
        world.observer().violation(what.to_owned());
    }
    for node in others {
        with_node(world, node, |slot| slot.disk.heal());
    }
    settle(world, rng).await.map(drop)
}
