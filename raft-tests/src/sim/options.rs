//! Derives a run's options from its seed. Sizes, timeouts, rates and limits vary between seeds (swarm testing), and
//! [`Overrides`] sets fixed values.

use punctual_raft::RaftSettings;
use rand::RngExt;

use super::fault_scenarios::FaultScenario;
use super::network::{LinkQuality, PeerExitDetection};
use super::seed::Seed;

/// The parameters of one simulation run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Voters at the start: 1, 3 or 5.
    pub nodes: u64,
    /// Duration of the fault injection phase, in virtual milliseconds.
    pub chaos_ms: u64,
    /// Virtual milliseconds that recovery may take after the last fault.
    pub recovery_ms: u64,
    /// Mean pause between faults.
    pub fault_pause_ms: u64,
    /// Settings of every node.
    pub raft: RaftSettings,
    /// The delay and message loss of every network link while no fault affects it.
    pub link: LinkQuality,
    /// Whether the network reports a process's exit to its peers.
    pub ends: PeerExitDetection,
    /// Usual sync time, in microseconds.
    pub sync_us: std::ops::RangeInclusive<u64>,
    /// How many clients a workload should run.
    pub clients: u64,
    /// Minimum number of acknowledged writes before the clients stop.
    pub acked_min: u64,
    /// Whether this is a short run. See [`super::short_runs`].
    pub short: bool,
    /// Whether all nodes are 10 to 70 ms apart in each direction, as in different regions.
    pub distant: bool,
    /// Makes the log acknowledge writes before syncing them: a deliberate bug that the checks must find.
    pub acknowledge_early: bool,
    /// Injects only one kind of fault: slow the leader's disk, crash the leader and restart it at once. This exposes
    /// a leader that resumes its term after losing unsynced entries.
    pub only_fast_returns: bool,
    /// A fault scenario to run instead of the random faults.
    pub scenario: Option<FaultScenario>,
    /// Whether to delay the results of background reads, sometimes by seconds.
    pub reads_late: bool,
    /// Keep the trace as text.
    pub verbose: bool,
}

/// Options that are fixed for all seeds, instead of being chosen at random.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// Number of voters.
    pub nodes: Option<u64>,
    /// Duration of the fault injection phase, in virtual milliseconds.
    pub chaos_ms: Option<u64>,
    /// Whether to use short runs. See [`super::short_runs`].
    pub short: bool,
    /// See [`Options::distant`].
    pub distant: bool,
    /// See [`Options::acknowledge_early`].
    pub acknowledge_early: bool,
    /// See [`Options::only_fast_returns`].
    pub only_fast_returns: bool,
    /// A fault scenario to run instead of the random faults.
    pub scenario: Option<FaultScenario>,
    /// See [`Options::verbose`].
    pub verbose: bool,
}

impl Options {
    /// Generates the options for `seed`, and applies the overrides.
    #[must_use]
    pub fn draw(seed: Seed, over: &Overrides) -> Self {
        let rng = &mut seed.stream("options", 0);
        let nodes = match rng.random_range(0..10) {
            0 if over.scenario.is_none() => 1,
            0..=7 => 3,
            _ => 5,
        };
        // A quarter of the seeds use the real heartbeat interval. The rest use a longer one, which is faster to
        // simulate.
        let slow = rng.random_range(0..4) > 0;
        let (heartbeat, min, max) = if slow {
            (200, 1_000, 1_600)
        } else {
            (50, 250, 400)
        };
        let small = rng.random_range(0..3) > 0;
        let raft = RaftSettings {
            heartbeat_ms: heartbeat,
            election_min_ms: min,
            election_max_ms: max,
            append_ms: if slow { 1_000 } else { 500 },
            snapshot_idle_ms: 2_000,
            snapshot_install_ms: 4_000,
            snapshot_piece_bytes: 1 << rng.random_range(9..14),
            first_piece_bytes: 1 << seed.stream("pieces", 0).random_range(8..16),
            snapshot_log_bytes: if small { 4_000 } else { 40_000 },
            snapshot_interval_ms: rng.random_range(3_000..20_000),
            log_tail_bytes: if small { 2_000 } else { 20_000 },
            upkeep_ms: rng.random_range(200..1_500),
            append_entries_max: if rng.random() { 64 } else { 4 },
            barrier_ms: 2_000,
            auto_repair: true,
            ..RaftSettings::default()
        };
        let loss = if rng.random() {
            0
        } else {
            rng.random_range(0..20)
        };
        let ends = match seed.stream("ends", 0).random_range(0..4) {
            // The leader must restart before an election begins, so its peers must not learn of the crash.
            _ if over.only_fast_returns => PeerExitDetection::Silent,
            0 => PeerExitDetection::Silent,
            1 => PeerExitDetection::FalsePositives,
            _ => PeerExitDetection::Accurate,
        };
        let options = Self {
            nodes: over.nodes.unwrap_or(nodes),
            chaos_ms: over.chaos_ms.unwrap_or(22_000),
            recovery_ms: 30_000,
            fault_pause_ms: rng.random_range(500..2_000),
            raft,
            link: LinkQuality {
                cut: false,
                delay_us: (100, rng.random_range(500..5_000)),
                loss_permille: loss,
            },
            ends,
            sync_us: 200..=rng.random_range(1_000..8_000),
            clients: rng.random_range(2..6),
            acked_min: 220,
            short: over.short,
            distant: over.distant,
            acknowledge_early: over.acknowledge_early,
            only_fast_returns: over.only_fast_returns,
            scenario: over.scenario,
            reads_late: seed.stream("reads", 0).random_ratio(1, 8),
            verbose: over.verbose,
        };
        if over.distant {
            options.with_distance(seed)
        } else {
            options
        }
    }

    fn with_distance(mut self, seed: Seed) -> Self {
        let one_way_us = seed.stream("distance", 0).random_range(10_000..=70_000);
        self.link.delay_us = (one_way_us, one_way_us + self.link.delay_us.1);
        // Copying a snapshot in tiny chunks takes many round trips.
        self.raft.snapshot_piece_bytes *= 4;
        self.recovery_ms *= 4;
        self
    }
}
