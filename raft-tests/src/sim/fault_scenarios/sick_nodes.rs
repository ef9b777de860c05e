//! Makes one node short of space, or damages it. The cluster must recover without a command wherever it can.
//!
//! [`crate::sim::recovery`] checks each repair, and the advice of a node that stops.

use std::collections::BTreeSet;
use std::time::Duration;

use punctual_raft::{Consensus, configured_id};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::lasting_faults::{expect_progress, settle, term};
use super::wait_for_writes;
use crate::sim::chaos::with_node;
use crate::sim::recovery::DamagedFile;
use crate::sim::world::{DISK_RESERVE, World};

/// How long the other voters stay too few.
const WITHOUT_MAJORITY: Duration = Duration::from_secs(8);

fn expect(world: &World, holds: bool, otherwise: &str) {
    if !holds {
        world.observer().violation(otherwise.to_owned());
    }
}

pub(super) async fn low_space(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (low, _) = settle(world, rng).await?;
    world.set_free_space(low, DISK_RESERVE - 1);
    expect_progress(world, "the leader is low on space").await;
    expect(
        world,
        world.leader() != Some(low),
        "a node that is low on space still leads",
    );

    let before = term(world);
    for step in 0..8 {
        world.set_free_space(low, DISK_RESERVE + 1 - step % 2 * 2);
        sleep(Duration::from_millis(500)).await;
    }
    expect(
        world,
        term(world) == before,
        "leadership flaps around disk_reserve",
    );

    world.set_free_space(low, 0);
    sleep(Duration::from_secs(3)).await;
    let stored = world.raft(low)?.status().last_log;
    wait_for_writes(world, 20).await;
    let is_spared = world.raft(low)?.status().last_log == stored;
    expect(
        world,
        is_spared,
        "a full node gets entries that the others can commit alone",
    );

    // Crash so many nodes that the rest are a majority only together with the node whose disk is
    // full.
    let leader = world.leader()?;
    let mut down = world.running();
    down.sort_by_key(|id| (*id == low, *id != leader));
    down.truncate(down.len() / 2);
    for id in down {
        world.crash(id);
    }
    expect_progress(world, "a full node is needed for the majority").await;
    expect(
        world,
        world.leader() != Some(low),
        "a full node has taken leadership back",
    );
    Some(())
}

/// Damages a file of one node. Other nodes may be down or in the middle of a replacement.
pub(super) async fn damage(world: &World, rng: &mut SmallRng) -> Option<()> {
    let (leader, mut others) = settle(world, rng).await?;
    let mut node = leader;
    if rng.random() {
        std::mem::swap(&mut node, others.first_mut()?);
    }
    let file = *DamagedFile::ALL.choose(rng)?;
    // The nodes to take down, so that the rest are no majority without the damaged node.
    let minority = others.get(..others.len() / 2)?;
    match rng.random_range(0..3) {
        0 => world.damage(node, file),
        1 => damage_during_outage(world, node, file, minority).await,
        _ => {
            world.restart_empty(*others.first()?).await;
            sleep(Duration::from_millis(rng.random_range(0..6_000))).await;
            damage_during_replacement(world, node, file).await;
        }
    }
    for _ in 0..900 {
        if world.recovering_node().is_none() {
            wait_for_writes(world, 20).await;
            let voters = world.newest_members().voters.into_keys();
            let names = BTreeSet::from_iter(voters.map(configured_id));
            let is_whole = names.iter().eq(world.inner.founders.keys());
            expect(world, is_whole, "the cluster has lost a voter");
            return Some(());
        }
        world.read_bad_table(node);
        let has_given_up = world.condition(node).has_given_up;
        // If the node has stopped instead of repairing itself, act as the operator: restart it
        // empty once the other nodes are healthy.
        if has_given_up && !world.condition(node).has_successor && is_only_one_missing(world) {
            world.restart_empty(node).await;
        }
        sleep(Duration::from_millis(100)).await;
    }
    let late = world.recovering_node();
    expect(
        world,
        false,
        &format!("node {late:?} has not recovered from {file:?} on node {node}"),
    );
    Some(())
}

fn is_only_one_missing(world: &World) -> bool {
    let (members, running) = (world.newest_members(), world.running());
    !members.joint
        && members
            .voters
            .keys()
            .filter(|id| !running.contains(id))
            .count()
            == 1
}

/// Checks that the damaged node keeps its data while the others are too few, and that it helps them if it can.
async fn expect_patience(world: &World, node: u64, file: DamagedFile) {
    world.counters().add("damaged_without_majority", 1);
    world.read_bad_table(node);
    sleep(WITHOUT_MAJORITY).await;
    let is_kept = !world.condition(node).has_successor;
    expect(
        world,
        is_kept,
        "a node has repaired itself without a majority",
    );
    if !file.ends_voting() {
        expect(
            world,
            world.raft(node).is_some(),
            "a node whose vote is needed has stopped",
        );
        wait_for_writes(world, 10).await;
    }
}

async fn damage_during_outage(world: &World, node: u64, file: DamagedFile, down: &[u64]) {
    for id in down {
        world.crash(*id);
    }
    // Commit writes that only a majority including `node` has stored, before damaging that node.
    wait_for_writes(world, 10).await;
    world.damage(node, file);
    expect_patience(world, node, file).await;
    for id in down {
        world.start(*id).await;
    }
}

async fn damage_during_replacement(world: &World, node: u64, file: DamagedFile) {
    world.counters().add("damaged_during_replacement", 1);
    let members = world.newest_members();
    let is_intact = |id: &&u64| **id != node && world.raft(**id).is_some();
    let has_majority = members.voters.keys().filter(is_intact).count() * 2 > members.voters.len();
    let is_changing = members.joint;
    world.damage(node, file);
    if !file.ends_voting() || (has_majority && !is_changing) {
        return;
    }
    if is_changing {
        // The replacement may or may not finish without the damaged node.
        sleep(WITHOUT_MAJORITY).await;
    } else {
        expect_patience(world, node, file).await;
    }
    // If the node has not repaired itself, act as an operator who restores the damaged file. No
    // acknowledged write may then be missing.
    if !world.condition(node).has_successor {
        world.crash(node);
        with_node(world, node, |slot| {
            (slot.condition.unreadable, slot.condition.has_given_up) = (None, false);
        });
        world.start(node).await;
    }
}
