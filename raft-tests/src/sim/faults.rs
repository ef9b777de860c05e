//! Generates a run's random faults in advance, as a list of timed events that [`super::chaos`] injects. A failing list
//! can be reduced by hand.
//!
//! Invariant: the list depends only on the seed, never on the cluster's behaviour. Targets such as "the leader" are
//! resolved when the event happens.

use rand::RngExt;
use rand::rngs::SmallRng;

use super::options::Options;
use super::recovery::DamagedFile;
use super::seed::Seed;
use super::world::DISK_RESERVE;

/// Selects the node that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    /// The current leader, or any node if there is no leader.
    Leader,
    /// The n-th running node, modulo the number of running nodes.
    Nth(u64),
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEvent {
    /// Power loss, and a restart after `down_ms`.
    Crash { target: FaultTarget, down_ms: u64 },
    /// The leader's disk slows down. The leader then loses power, and restarts well before an election begins.
    FastReturn { slow_ms: u64, down_ms: u64 },
    /// Every node loses power at once.
    CrashAll { down_ms: u64 },
    /// The node can neither send nor receive messages.
    Isolate { target: FaultTarget, for_ms: u64 },
    /// The node's outgoing messages are dropped if `outward` is set, otherwise its incoming messages.
    OneWay {
        target: FaultTarget,
        outward: bool,
        for_ms: u64,
    },
    /// A network partition into two random groups of nodes.
    Split { mask: u64, for_ms: u64 },
    /// All of a node's links become slow.
    SlowLinks {
        target: FaultTarget,
        delay_ms: u64,
        for_ms: u64,
    },
    /// The bandwidth into the node is limited.
    NarrowLink {
        target: FaultTarget,
        bytes_per_second: u64,
        for_ms: u64,
    },
    /// Syncs become slow.
    SlowDisk {
        target: FaultTarget,
        sync_ms: u64,
        for_ms: u64,
    },
    /// A sync fails; the node stops by itself and is restarted.
    DiskError { target: FaultTarget },
    /// Another program leaves only `free` bytes on the node's disk.
    LowSpace {
        target: FaultTarget,
        free: u64,
        for_ms: u64,
    },
    /// A file is damaged, and the node must repair itself. A read meets a damaged table after `found_ms`.
    Damage {
        target: FaultTarget,
        file: DamagedFile,
        found_ms: u64,
    },
    /// The wall clock jumps.
    ClockJump { target: FaultTarget, by_ms: i64 },
    /// The wall clock runs too fast or too slow from now on.
    ClockDrift { target: FaultTarget, ppm: i64 },
    /// A snapshot is built and the log purged as far as allowed.
    Snapshot { target: FaultTarget },
    /// The node is down for so long that it needs a snapshot to catch up.
    LongOutage { target: FaultTarget, down_ms: u64 },
    /// The leader transfers leadership to another node.
    Transfer,
    /// A follower loses its disk, is removed, and an empty node joins under a new id.
    Replace { target: FaultTarget },
    /// The node's process is suspended, which delays its messages and timers.
    Pause { target: FaultTarget, for_ms: u64 },
}

impl FaultEvent {
    /// The fault's name in counters and traces.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Crash { .. } => "crash",
            Self::FastReturn { .. } => "fast_return",
            Self::CrashAll { .. } => "crash_all",
            Self::Isolate { .. } => "isolate",
            Self::OneWay { .. } => "one_way",
            Self::Split { .. } => "split",
            Self::SlowLinks { .. } => "slow_links",
            Self::NarrowLink { .. } => "narrow_link",
            Self::SlowDisk { .. } => "slow_disk",
            Self::DiskError { .. } => "disk_error",
            Self::LowSpace { .. } => "low_space",
            Self::Damage { .. } => "damage",
            Self::ClockJump { .. } => "clock_jump",
            Self::ClockDrift { .. } => "clock_drift",
            Self::Snapshot { .. } => "snapshot",
            Self::LongOutage { .. } => "long_outage",
            Self::Transfer => "transfer",
            Self::Replace { .. } => "replace",
            Self::Pause { .. } => "pause",
        }
    }
}

/// A fault, and the simulated time at which to inject it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedFault {
    /// Milliseconds since the start.
    pub at_ms: u64,
    pub event: FaultEvent,
}

fn target(rng: &mut SmallRng) -> FaultTarget {
    if rng.random_range(0..3) == 0 {
        FaultTarget::Leader
    } else {
        FaultTarget::Nth(rng.random_range(0..8))
    }
}

fn event(rng: &mut SmallRng, options: &Options) -> FaultEvent {
    let lease = options.raft.election_max_ms;
    let short = options.raft.election_min_ms;
    let for_ms = rng.random_range(lease / 2..lease * 4);
    // Narrow links, low space and damage need other nodes.
    let has_peers = options.nodes > 1;
    match rng.random_range(0..if has_peers { 116 } else { 100 }) {
        0..=17 => FaultEvent::Crash {
            target: target(rng),
            down_ms: rng.random_range(1..lease * 4),
        },
        18..=32 => fast_return(rng, short),
        33..=35 => FaultEvent::CrashAll {
            down_ms: rng.random_range(1..lease * 2),
        },
        36..=44 => FaultEvent::Isolate {
            target: target(rng),
            for_ms,
        },
        45..=53 => FaultEvent::OneWay {
            target: target(rng),
            outward: rng.random(),
            for_ms,
        },
        54..=58 => FaultEvent::Split {
            mask: rng.random(),
            for_ms,
        },
        59..=64 => FaultEvent::SlowLinks {
            target: target(rng),
            delay_ms: rng.random_range(5..lease),
            for_ms,
        },
        65..=70 => FaultEvent::SlowDisk {
            target: target(rng),
            sync_ms: rng.random_range(5..lease),
            for_ms,
        },
        71..=73 => FaultEvent::DiskError {
            target: target(rng),
        },
        74..=79 => FaultEvent::ClockJump {
            target: target(rng),
            by_ms: rng.random_range(-3_600_000..3_600_000),
        },
        80..=82 => FaultEvent::ClockDrift {
            target: target(rng),
            ppm: rng.random_range(-100_000..100_000),
        },
        83..=87 => FaultEvent::Snapshot {
            target: target(rng),
        },
        88..=91 => FaultEvent::LongOutage {
            target: target(rng),
            down_ms: rng.random_range(4_000..9_000),
        },
        92..=94 => FaultEvent::Transfer,
        95..=96 => FaultEvent::Replace {
            target: target(rng),
        },
        97..=101 if has_peers => FaultEvent::NarrowLink {
            target: target(rng),
            bytes_per_second: 1 << rng.random_range(9..15),
            for_ms: 2 * for_ms,
        },
        102..=106 => FaultEvent::LowSpace {
            target: target(rng),
            free: rng.random_range(0..DISK_RESERVE / 2),
            for_ms: 3 * for_ms,
        },
        107..=112 => FaultEvent::Damage {
            target: target(rng),
            file: DamagedFile::ALL[rng.random_range(0..DamagedFile::ALL.len())],
            found_ms: for_ms,
        },
        _ => FaultEvent::Pause {
            target: target(rng),
            for_ms,
        },
    }
}

fn fast_return(rng: &mut SmallRng, short: u64) -> FaultEvent {
    FaultEvent::FastReturn {
        slow_ms: rng.random_range(20..short / 2),
        down_ms: rng.random_range(1..short / 3),
    }
}

/// Generates the list of faults for `seed`.
#[must_use]
pub fn plan(seed: Seed, options: &Options) -> Vec<PlannedFault> {
    let rng = &mut seed.stream("faults", 0);
    let mut planned = Vec::new();
    let mut at_ms = rng.random_range(500..2_000);
    while at_ms < options.chaos_ms {
        let event = if options.only_fast_returns {
            fast_return(rng, options.raft.election_min_ms)
        } else {
            event(rng, options)
        };
        planned.push(PlannedFault { at_ms, event });
        let pause = options.fault_pause_ms;
        at_ms += rng.random_range(pause / 3..pause * 2);
    }
    planned
}

#[cfg(test)]
mod tests {
    use super::super::options::Overrides;
    use super::*;

    #[test]
    fn plan_follows_from_the_seed_and_has_at_least_five_faults() {
        for n in 0..200 {
            let options = Options::draw(Seed(n), &Overrides::default());
            let first = plan(Seed(n), &options);
            assert_eq!(first, plan(Seed(n), &options));
            assert!(first.len() >= 5, "seed {n} has {} faults", first.len());
        }
    }
}
