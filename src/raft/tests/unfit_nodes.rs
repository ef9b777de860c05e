//! Tests who leads when a node lacks space or is damaged, and when a damaged node may repair itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::loopback::LoopbackCluster;
use crate::damage::{diagnose, of_state};
use crate::repair::{Permission, Remedy};
use crate::{Consensus, RaftSettings, Unfit};
use punctual_base::fault::Fault;

const RESERVE: u64 = 1_000;

async fn until(what: &str, is_true: impl Fn() -> bool) {
    let waiting = async {
        while !is_true() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), waiting).await;
    assert!(waited.is_ok(), "timed out: {what}");
}

/// Starts three nodes, and returns them with the leader's id first.
async fn start(settings: RaftSettings) -> Result<(LoopbackCluster, [u64; 3]), Fault> {
    let cluster = LoopbackCluster::new(3, settings).await?;
    cluster.write(5).await?;
    cluster.settle().await?;
    let leader = cluster.leader().await?;
    Ok((cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1]))
}

fn repairing() -> RaftSettings {
    RaftSettings {
        auto_repair: true,
        ..RaftSettings::default()
    }
}

/// Restarts a node without its state.
async fn lose_state(cluster: &mut LoopbackCluster, id: u64) -> Result<(), Fault> {
    cluster.kill(id).await;
    let storage = cluster.storage.get_mut(&id).expect("it ran");
    let damage = diagnose(&of_state(Fault::corrupt("a table"))).expect("damage");
    storage.recovery.note_damage(&damage)?;
    storage.lacks_state = true;
    cluster.restart(id).await
}

/// Lets every running node commit permits, as the `leader` crate does.
fn grant_permits(cluster: &LoopbackCluster) {
    for running in cluster.running.values() {
        let proposals = running.node.proposals.clone();
        let shared = Arc::downgrade(&running.node.shared);
        running.node.set_permit_writer(Arc::new(move |_, is_trial| {
            let term = shared.upgrade().map_or(0, |it| it.status().term);
            let entry = (!is_trial).then(|| proposals.propose(term, Bytes::from_static(b"permit")));
            Box::pin(async move {
                if let Some(entry) = entry
                    && let Err(error) = entry.await
                {
                    return Permission::Wait(error.to_string());
                }
                Permission::Granted
            })
        }));
    }
}

async fn remedy(cluster: &LoopbackCluster, id: u64, seconds: u64) -> Result<Option<Remedy>, Fault> {
    let (node, no_obstacle) = (cluster.node(id)?, || None);
    let deciding = node.await_remedy(&no_obstacle);
    Ok(tokio::time::timeout(Duration::from_secs(seconds), deciding)
        .await
        .ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_low_on_space_hands_over_once_a_majority_has_space() -> Result<(), Fault> {
    let (cluster, [leader, low, roomy]) = start(RaftSettings::default()).await?;
    let [leading, follower, third] = [leader, low, roomy].map(|id| cluster.node(id).expect("up"));
    follower.set_free_space(RESERVE - 1, RESERVE);
    leading.set_free_space(RESERVE - 1, RESERVE);
    until("both reports", || {
        [leader, low].map(|id| third.unfit(id)) == [Some(Unfit::LowSpace); 2]
    })
    .await;
    let fitness = &leading.shared.gate.fitness;
    assert_eq!(fitness.own(), Some(Unfit::LowSpace));
    follower.set_free_space(2 * RESERVE, RESERVE);
    until("another leader", || {
        leading.status().leader.is_some_and(|id| id != leader)
    })
    .await;
    cluster.write(5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_gets_entries_only_while_it_is_needed() -> Result<(), Fault> {
    let (mut cluster, [_, full, _]) = start(RaftSettings::default()).await?;
    cluster.node(full)?.set_free_space(0, RESERVE);
    until("the pause", || {
        let mut nodes = cluster.running.values();
        nodes.any(|it| it.node.shared.gate.fitness.is_paused(full))
    })
    .await;
    let before = cluster.node(full)?.status().last_log;
    cluster.write(3).await?;
    assert_eq!(cluster.node(full)?.status().last_log, before);
    let leader = cluster.leader().await?;
    cluster.kill(6 - leader - full).await;
    cluster.write(3).await?;
    assert!(cluster.node(full)?.status().last_log > before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_damaged_snapshot_lets_an_intact_node_send_one() -> Result<(), Fault> {
    let (mut cluster, [_, behind, _]) = start(RaftSettings::default()).await?;
    cluster.kill(behind).await;
    cluster.write(20).await?;
    cluster.settle().await?;
    let damaged = cluster.leader().await?;
    let machine = &cluster.running[&damaged].machine;
    machine.is_damaged.store(true, Ordering::SeqCst);
    for running in cluster.running.values() {
        running.node.snapshot_and_purge(20).await?;
    }
    cluster.restart(behind).await?;
    let receiver = cluster.node(behind)?;
    until("a snapshot", || receiver.installed_snapshots() > 0).await;
    cluster.write(5).await?;
    assert_ne!(cluster.leader().await?, damaged);
    assert!(cluster.storage[&damaged].recovery.damage().is_some());
    assert!(!cluster.node(damaged)?.shared.stop.is_stopping());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_state_passes_on_the_entries_that_only_it_has() -> Result<(), Fault> {
    let (mut cluster, [leader, damaged, behind]) = start(RaftSettings::default()).await?;
    cluster.kill(behind).await;
    cluster.write(20).await?;
    cluster.kill(leader).await;
    lose_state(&mut cluster, damaged).await?;
    cluster.restart(behind).await?;
    let intact = cluster.node(behind)?;
    until("the intact node leads", || intact.status().is_leader()).await;
    cluster.write(5).await?;
    assert!(cluster.running[&behind].machine.batches()? >= 30);
    assert_eq!(remedy(&cluster, damaged, 2).await?, None, "it is needed");
    cluster.restart(leader).await?;
    let stop = remedy(&cluster, damaged, 30).await?;
    let is_advised = |why: &String| why.contains("empty its") && why.contains("auto_repair is off");
    assert!(
        matches!(&stop, Some(Remedy::Stop(why)) if is_advised(why)),
        "{stop:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_state_votes_even_if_it_has_missed_purged_entries() -> Result<(), Fault>
{
    let (mut cluster, [leader, damaged, other]) = start(RaftSettings::default()).await?;
    cluster.kill(damaged).await;
    cluster.write(20).await?;
    cluster.settle().await?;
    for id in [leader, other] {
        cluster.node(id)?.snapshot_and_purge(20).await?;
    }
    cluster.kill(other).await;
    lose_state(&mut cluster, damaged).await?;
    cluster.write(5).await?;
    assert!(cluster.node(damaged)?.installed_snapshots() >= 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_needs_a_majority_without_the_damaged_node() -> Result<(), Fault> {
    let (mut cluster, [leader, damaged, other]) = start(repairing()).await?;
    cluster.kill(other).await;
    lose_state(&mut cluster, damaged).await?;
    grant_permits(&cluster);
    cluster.write(5).await?;
    assert_eq!(remedy(&cluster, damaged, 3).await?, None);
    cluster.write(5).await?;
    cluster.restart(other).await?;
    grant_permits(&cluster);
    assert_eq!(remedy(&cluster, damaged, 30).await?, Some(Remedy::Repair));
    let given_up = cluster.node(damaged)?.status().last_log;
    for id in [leader, other] {
        assert!(cluster.node(id)?.shared.log.durable().last > given_up);
    }
    cluster.write(5).await?;
    assert_eq!(cluster.node(damaged)?.status().last_log, given_up);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_repairs_itself_while_auto_replace_is_off() -> Result<(), Fault> {
    let settings = RaftSettings {
        auto_replace: false,
        ..repairing()
    };
    let (mut cluster, [_, damaged, _]) = start(settings).await?;
    lose_state(&mut cluster, damaged).await?;
    grant_permits(&cluster);
    let stop = remedy(&cluster, damaged, 30).await?;
    let is_named = |why: &String| why.contains("auto_replace is off");
    assert!(
        matches!(&stop, Some(Remedy::Stop(why)) if is_named(why)),
        "{stop:?}"
    );
    Ok(())
}
