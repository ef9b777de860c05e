//! Restarts a follower behind a link that carries only a few times the average load. The follower must catch up.

use std::time::Duration;

use punctual_raft::{Consensus, RaftSettings};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep};

use super::lasting_faults::settle;
use crate::sim::world::World;

const MEASURED_SECONDS: u64 = 4;
const OUTAGE: Duration = Duration::from_secs(12);
const CATCH_UP: Duration = Duration::from_secs(90);

/// Raft settings under which the whole backlog or snapshot could fit in one request, although the
/// workload is small. Such a request would time out on the narrow link.
pub(super) fn settings() -> RaftSettings {
    RaftSettings {
        append_entries_max: 4_096,
        first_piece_bytes: 1_024,
        snapshot_idle_ms: 2_000,
        ..RaftSettings::default()
    }
}

pub(super) async fn inject(world: &World, rng: &mut SmallRng) -> Option<()> {
    let network = &world.inner.network;
    let (_, followers) = settle(world, rng).await?;
    let slow = *followers.first()?;
    let before = network.bytes_sent_to(slow);
    sleep(Duration::from_secs(MEASURED_SECONDS)).await;
    let load = (network.bytes_sent_to(slow) - before) / MEASURED_SECONDS;
    world.crash(slow);
    sleep(OUTAGE).await;
    let by_snapshot = rng.random();
    if by_snapshot {
        for raft in world.running().into_iter().filter_map(|id| world.raft(id)) {
            raft.snapshot_and_purge(raft.status().applied?).await.ok()?;
        }
    }
    let (rate, end) = (load * rng.random_range(2..4), Instant::now() + CATCH_UP);
    network.limit_bandwidth(slow, rate, end);
    world.start(slow).await;
    while Instant::now() < end {
        let leader = world.leader().and_then(|id| world.raft(id));
        let wanted = leader.map(|raft| raft.status().committed);
        sleep(Duration::from_secs(1)).await;
        let raft = world.raft(slow)?;
        if wanted.is_some_and(|wanted| raft.status().applied >= wanted) {
            let by = ["caught_up_by_log", "caught_up_by_snapshot"];
            let name = by[usize::from(raft.installed_snapshots() > 0)];
            world.counters().add(name, 1);
            return Some(());
        }
    }
    world.observer().violation(format!(
        "node {slow} did not catch up at {rate} bytes per second, with a load of {load}"
    ));
    Some(())
}
