//! Faults beyond those that Raft bears, one in a run.
//!
//! Purpose: the guards against them promise something only while the other nodes are well, so they take the place of the drawn
//! faults. The seed still decides whom they hit, when, and everything else. Callers: [`super::run`].

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;

use super::chaos::with_slot;
use super::world::World;

/// How long a node may take to find out that it has to stop.
const NOTICE: Duration = Duration::from_secs(12);

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Ill {
    /// A node's store gets a row that no entry wrote. It must stop.
    Rot,
    /// A node is started from an old copy of its disk. It must stop.
    OldCopy,
    /// The leader dies while the others' clocks are days ahead, each differently. Time must not follow them.
    SkewedElection,
}

pub(super) async fn strike(world: &World, ill: Ill) {
    let mut rng = world.rng("ill", 0);
    let node = rng.random_range(1..=world.options().nodes);
    let workload = &world.inner.workload;
    acknowledge(world, rng.random_range(30..60)).await;
    world.trace().event("ill", node, &[]);
    match ill {
        Ill::Rot => {
            with_slot(world, node, |slot| {
                slot.must_stop = Some("its state differs")
            });
            workload.rot(node);
        }
        Ill::OldCopy => {
            let log = world.inner.nodes.lock()[&node].disk.log.copied();
            workload.back_up(node);
            acknowledge(world, 20).await;
            // The others ask once a second how far its log goes, and questions get lost.
            sleep(Duration::from_secs(4)).await;
            world.crash(node);
            workload.restore(node);
            with_slot(world, node, |slot| {
                slot.disk.log = log;
                slot.must_stop = Some("old copy");
            });
            world.start(node).await;
        }
        Ill::SkewedElection => {
            world.crash(world.leader().unwrap_or(node));
            for (days, node) in (1..).zip(world.running()) {
                with_slot(world, node, |slot| slot.clock.jump(days * 86_400_000));
            }
            return acknowledge(world, 50).await;
        }
    }
    sleep(NOTICE).await;
    if world.running().contains(&node) {
        world
            .observer()
            .violation(format!("node {node} goes on after {ill:?}"));
        world.destroy(node);
    }
}

/// Waits until clients were told of `more` writes.
async fn acknowledge(world: &World, more: u64) {
    let wanted = world.counters().get("acked") + more;
    for _ in 0..600 {
        if world.counters().get("acked") >= wanted {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
    world
        .observer()
        .violation("too few writes for a minute".to_owned());
}
