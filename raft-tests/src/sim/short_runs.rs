//! Implements short runs, which have few writes and faults in quick succession. Writes dominate a run's cost, and
//! overlapping faults reveal bugs, so short runs test more faults in the same CPU time.
//!
//! Invariant: in every run, writes are acknowledged before the first fault and after the last, [`FAULTS`] faults are
//! injected, and one of them crashes the leader.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;

use super::chaos::drive;
use super::faults::{FaultEvent, FaultTarget, PlannedFault, plan};
use super::options::Options;
use super::world::World;

const FAULTS: u64 = 6;

/// Lowers timeouts and sizes, so that elections and snapshots fit between faults that are only a few writes apart.
pub(super) fn shorten(options: &mut Options) {
    options.chaos_ms = 0;
    options.acked_min = 20;
    options.clients = 1;
    let raft = &mut options.raft;
    raft.heartbeat_ms = 100;
    (raft.election_min_ms, raft.election_max_ms) = (300, 450);
    raft.append_ms = 500;
    raft.snapshot_log_bytes /= 4;
    raft.log_tail_bytes /= 8;
}

pub(super) async fn inject(world: &World) {
    let mut rng = world.rng("short", 0);
    let long = Options {
        chaos_ms: 200_000,
        ..world.options().clone()
    };
    let mut drawn = plan(world.inner.seed, &long).into_iter();
    let leaders_turn = rng.random_range(0..FAULTS);
    while let hit @ ..FAULTS = world.counters().get("faults") {
        // Only some faults wait for the cluster to recover from the previous fault.
        if hit == 0 || hit == leaders_turn || rng.random_range(0..3) == 0 {
            next_write(world).await;
        }
        let event = match drawn.next().map(|planned| planned.event) {
            _ if hit == leaders_turn => FaultEvent::Crash {
                target: FaultTarget::Leader,
                down_ms: rng.random_range(1..1_000),
            },
            Some(FaultEvent::LongOutage { target, down_ms }) => FaultEvent::LongOutage {
                target,
                down_ms: down_ms / 5,
            },
            Some(event) => event,
            None => return,
        };
        let at_ms = rng.random_range(0..250);
        drive(world, vec![PlannedFault { at_ms, event }]).await;
    }
    next_write(world).await;
}

/// Waits for the next acknowledged write. All faults are temporary, so a timeout is a violation.
async fn next_write(world: &World) {
    let before = world.counters().get("acked");
    for _ in 0..world.options().recovery_ms / 20 {
        sleep(Duration::from_millis(20)).await;
        if world.counters().get("acked") > before {
            return;
        }
    }
    let stuck = "no write was acknowledged between two faults";
    world.observer().violation(stuck.to_owned());
}
