//! Injects the planned faults. When a fault is due, this module picks its target node, applies the fault, and later
//! undoes it.
//!
//! Invariant: the undo step is scheduled together with the fault, so it does not depend on which nodes are running
//! later.

use std::sync::atomic::Ordering;
use std::time::Duration;

use punctual_raft::{Consensus, MembershipError, RaftNode, configured_id};
use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};

use super::faults::{FaultEvent, FaultTarget, PlannedFault};
use super::network::LinkQuality;
use super::recovery::DamagedFile;
use super::runtime::{SimRuntime, pause, resume};
use super::world::{World, address};

/// Injects each of the `planned` faults at its planned time.
pub async fn drive(world: &World, planned: Vec<PlannedFault>) {
    let start = Instant::now();
    for PlannedFault { at_ms, event } in planned {
        sleep_until(start + Duration::from_millis(at_ms)).await;
        let counters = world.counters();
        if inject(world, event) {
            counters.add("faults", 1);
            super::fault_scenarios::send_forged_request(
                world,
                &mut world.rng("intruder", counters.get("faults")),
            );
            counters.add(&format!("fault_{}", event.name()), 1);
        } else {
            counters.add("faults_without_target", 1);
        }
    }
}

fn resolve(world: &World, target: FaultTarget) -> Option<u64> {
    let running = world.running();
    match target {
        FaultTarget::Leader => world.leader().or_else(|| running.first().copied()),
        FaultTarget::Nth(n) => {
            let len = u64::try_from(running.len()).ok().filter(|len| *len > 0)?;
            running.get(usize::try_from(n % len).ok()?).copied()
        }
    }
}

fn after(world: &World, ms: u64, what: impl FnOnce(World) + Send + 'static) {
    let later = world.clone();
    world.spawn(async move {
        sleep(Duration::from_millis(ms)).await;
        what(later);
    });
}

fn restart_after(world: &World, node: u64, ms: u64) {
    let later = world.clone();
    world.spawn(async move {
        sleep(Duration::from_millis(ms)).await;
        later.start(node).await;
    });
}

/// Cuts or restores the network links between `node` and all other nodes.
fn cut(world: &World, node: u64, outward: bool, inward: bool, cut: bool) {
    let ids: Vec<u64> = world.inner.nodes.lock().keys().copied().collect();
    for other in ids.into_iter().filter(|id| *id != node) {
        if outward {
            world.inner.network.set_cut(node, other, cut);
        }
        if inward {
            world.inner.network.set_cut(other, node, cut);
        }
    }
}

/// Injects the fault `event`. Returns `false` if there is no suitable target node.
fn inject(world: &World, event: FaultEvent) -> bool {
    world.trace().event(event.name(), 0, &[]);
    match event {
        FaultEvent::CrashAll { down_ms } => {
            for node in world.running() {
                world.crash(node);
                restart_after(world, node, down_ms + node);
            }
            true
        }
        FaultEvent::Split { mask, for_ms } => {
            split(world, mask, true);
            after(world, for_ms, move |world| split(&world, mask, false));
            true
        }
        FaultEvent::Transfer => {
            let Some(raft) = world.leader().and_then(|id| world.raft(id)) else {
                return false;
            };
            world.spawn(async move {
                let _moved_or_not = raft.transfer_leader(None).await;
            });
            true
        }
        FaultEvent::Replace { target } => replace(world, target),
        FaultEvent::Damage {
            target,
            file,
            found_ms,
        } => damage(world, target, file, found_ms),
        FaultEvent::Crash { target, .. }
        | FaultEvent::LowSpace { target, .. }
        | FaultEvent::Isolate { target, .. }
        | FaultEvent::OneWay { target, .. }
        | FaultEvent::SlowLinks { target, .. }
        | FaultEvent::NarrowLink { target, .. }
        | FaultEvent::SlowDisk { target, .. }
        | FaultEvent::DiskError { target }
        | FaultEvent::ClockJump { target, .. }
        | FaultEvent::ClockDrift { target, .. }
        | FaultEvent::Snapshot { target }
        | FaultEvent::LongOutage { target, .. }
        | FaultEvent::Pause { target, .. } => {
            let Some(node) = resolve(world, target) else {
                return false;
            };
            inject_on_node(world, node, event);
            true
        }
        FaultEvent::FastReturn { slow_ms, down_ms } => fast_return(world, slow_ms, down_ms),
    }
}

fn inject_on_node(world: &World, node: u64, event: FaultEvent) {
    match event {
        FaultEvent::Crash { down_ms, .. } => {
            world.crash(node);
            restart_after(world, node, down_ms);
        }
        FaultEvent::LongOutage { down_ms, .. } => {
            world.crash(node);
            // The remaining nodes take a snapshot, so that the log entries that this node needs are purged before it
            // restarts.
            after(world, down_ms * 3 / 4, |world| {
                for raft in world.running().into_iter().filter_map(|id| world.raft(id)) {
                    world.spawn(async move { raft.trigger_snapshot().await });
                }
            });
            restart_after(world, node, down_ms);
        }
        FaultEvent::Isolate { for_ms, .. } => {
            cut(world, node, true, true, true);
            after(world, for_ms, move |w| cut(&w, node, true, true, false));
        }
        FaultEvent::OneWay {
            outward, for_ms, ..
        } => {
            cut(world, node, outward, !outward, true);
            after(world, for_ms, move |w| {
                cut(&w, node, outward, !outward, false);
            });
        }
        FaultEvent::SlowLinks {
            delay_ms, for_ms, ..
        } => {
            slow_links(world, node, delay_ms);
            after(world, for_ms, |w| w.inner.network.heal());
        }
        FaultEvent::NarrowLink {
            bytes_per_second,
            for_ms,
            ..
        } => {
            let (network, end) = (
                &world.inner.network,
                Instant::now() + Duration::from_millis(for_ms),
            );
            network.limit_bandwidth(node, bytes_per_second, end);
        }
        FaultEvent::SlowDisk {
            sync_ms, for_ms, ..
        } => {
            with_node(world, node, |slot| slot.disk.slow(sync_ms));
            after(world, for_ms, move |w| {
                with_node(&w, node, |slot| slot.disk.heal());
            });
        }
        FaultEvent::DiskError { .. } => with_node(world, node, |slot| {
            slot.may_stop = true;
            slot.disk.fail_next();
        }),
        FaultEvent::LowSpace { free, for_ms, .. } => {
            world.set_free_space(node, free);
            after(world, for_ms, move |w| w.set_free_space(node, u64::MAX));
        }
        FaultEvent::ClockJump { by_ms, .. } => {
            with_node(world, node, |slot| slot.clock.jump(by_ms))
        }
        FaultEvent::ClockDrift { ppm, .. } => with_node(world, node, |slot| slot.clock.drift(ppm)),
        FaultEvent::Snapshot { .. } => {
            if let Some(raft) = world.raft(node) {
                world.spawn(async move { raft.trigger_snapshot().await });
            }
        }
        FaultEvent::Pause { for_ms, .. } => {
            if let Some(scope) = world.scope_of(node) {
                pause(scope);
                after(world, for_ms, move |_| resume(scope));
            }
        }
        FaultEvent::FastReturn { .. }
        | FaultEvent::CrashAll { .. }
        | FaultEvent::Split { .. }
        | FaultEvent::Transfer
        | FaultEvent::Damage { .. }
        | FaultEvent::Replace { .. } => {}
    }
}

pub(super) fn with_node(world: &World, node: u64, f: impl FnOnce(&mut super::world::SimNode)) {
    if let Some(slot) = world.inner.nodes.lock().get_mut(&node) {
        f(slot);
    }
}

fn slow_links(world: &World, node: u64, delay_ms: u64) {
    let ids: Vec<u64> = world.inner.nodes.lock().keys().copied().collect();
    // The fault must not bring distant nodes closer.
    let (min, max) = world.options().link.delay_us;
    let quality = LinkQuality {
        delay_us: (min.max(delay_ms * 500), max.max(delay_ms * 1_500)),
        ..world.options().link
    };
    for other in ids.into_iter().filter(|id| *id != node) {
        world.inner.network.set_quality(node, other, quality);
        world.inner.network.set_quality(other, node, quality);
    }
}

fn split(world: &World, mask: u64, cut: bool) {
    let ids: Vec<u64> = world.inner.nodes.lock().keys().copied().collect();
    for a in &ids {
        for b in &ids {
            let apart = (mask >> (a % 64)) & 1 != (mask >> (b % 64)) & 1;
            if a != b && apart {
                world.inner.network.set_cut(*a, *b, cut);
            }
        }
    }
}

/// Slows the leader's disk, crashes the leader, and restarts it before an election begins. The crash loses unsynced log
/// entries that the followers may already have.
fn fast_return(world: &World, slow_ms: u64, down_ms: u64) -> bool {
    let Some(leader) = world.leader() else {
        return false;
    };
    with_node(world, leader, |slot| slot.disk.slow(slow_ms * 2));
    let world = world.clone();
    world.clone().spawn(async move {
        sleep(Duration::from_millis(slow_ms)).await;
        let led = world.leader() == Some(leader);
        with_node(&world, leader, |slot| slot.disk.heal());
        if !world.crash(leader) {
            return;
        }
        sleep(Duration::from_millis(down_ms)).await;
        let vacant = world.leader().is_none();
        world.start(leader).await;
        if led && vacant {
            world.counters().add("fast_leader_returns", 1);
        }
    });
    true
}

/// Damages a voter that may repair itself, unless another node has lost its data too.
fn damage(world: &World, target: FaultTarget, file: DamagedFile, found_ms: u64) -> bool {
    let members = world.newest_members();
    let has_disk = |id: &u64| !world.inner.nodes.lock()[id].gone;
    let is_whole = members.voters.len() >= 3
        && members.voters.keys().all(has_disk)
        && world.recovering_node().is_none()
        && !world.inner.changing_members.load(Ordering::SeqCst);
    // Choose only a voter that can repair itself. Its cluster must have an id, which it gets when
    // its feature level rises. A node with a generated Raft id has already had its one repair.
    let may_repair = |id: &u64| {
        members.voters.contains_key(id)
            && world.inner.workload.cluster_id(*id) != 0
            && *id == configured_id(*id)
    };
    let Some(node) = resolve(world, target).filter(|id| is_whole && may_repair(id)) else {
        return false;
    };
    world.damage(node, file);
    let world = world.clone();
    world.clone().spawn(async move {
        sleep(Duration::from_millis(found_ms)).await;
        while world.read_bad_table(node) {
            sleep(Duration::from_millis(found_ms)).await;
        }
    });
    true
}

/// Destroys a follower's disk, removes it, and lets an empty node join under a new id.
fn replace(world: &World, target: FaultTarget) -> bool {
    let Some(node) = resolve(world, target).filter(|node| world.leader() != Some(*node)) else {
        return false;
    };
    // Forming a cluster needs all its initial nodes, so no node may be destroyed before then.
    let has_log = |id: &u64| {
        world
            .raft(*id)
            .is_some_and(|raft| raft.status().last_log.is_some())
    };
    if world.running().into_iter().filter(has_log).count() < 3
        || world.recovering_node().is_some()
        || world.inner.changing_members.swap(true, Ordering::SeqCst)
    {
        return false;
    }
    world.destroy(node);
    let world = world.clone();
    world.clone().spawn(async move {
        let fresh = {
            let nodes = world.inner.nodes.lock();
            nodes.keys().copied().map(configured_id).max().unwrap_or(0) + 1
        };
        if remove(&world, node).await && join(&world, fresh).await {
            world.counters().add("nodes_replaced", 1);
        }
        world.inner.changing_members.store(false, Ordering::SeqCst);
    });
    true
}

/// A membership change that the harness requests.
#[derive(Clone, Copy)]
enum MembershipChange {
    Remove(u64),
    AddVoter(u64),
}

impl MembershipChange {
    async fn ask(self, raft: RaftNode<SimRuntime>) -> Result<(), MembershipError> {
        match self {
            Self::Remove(node) => raft.remove(node).await,
            Self::AddVoter(node) => {
                raft.add_learner(node, address(node)).await?;
                raft.promote(node).await
            }
        }
    }

    fn is_applied(self, raft: &RaftNode<SimRuntime>) -> bool {
        let members = raft.status().members;
        !members.joint
            && match self {
                Self::Remove(node) => {
                    !members.voters.contains_key(&node) && !members.learners.contains_key(&node)
                }
                Self::AddVoter(node) => members.voters.contains_key(&node),
            }
    }
}

/// Retries the membership change on the current leader until it takes effect. Returns `false` after 20 seconds.
async fn change_membership(world: &World, wish: MembershipChange) -> bool {
    let give_up = Instant::now() + Duration::from_secs(20);
    while Instant::now() < give_up {
        if let Some(raft) = world.leader().and_then(|id| world.raft(id)) {
            let asking = wish.ask(raft.clone());
            let asked = tokio::time::timeout(Duration::from_secs(3), asking).await;
            if matches!(asked, Ok(Ok(()))) && wish.is_applied(&raft) {
                return true;
            }
        }
        let pause = world.inner.rng.lock().random_range(50..200);
        sleep(Duration::from_millis(pause)).await;
    }
    false
}

pub(super) async fn remove(world: &World, node: u64) -> bool {
    change_membership(world, MembershipChange::Remove(node)).await
}

async fn join(world: &World, fresh: u64) -> bool {
    world.add_node(fresh);
    world.start(fresh).await;
    change_membership(world, MembershipChange::AddVoter(fresh)).await
}
