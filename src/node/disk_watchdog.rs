//! Notices a disk that hangs, and takes the node out of service until the disk responds again.
//!
//! The disk hangs if a sync of the log, or a probe, does not finish in time. Other work can be slow for lack of CPU
//! time, so a delay there starts a probe. It counts as a hang by itself only after much longer, because a disk can
//! also hang on a single file. That work is applying entries, serving the API, and any thread's read of the store.
//!
//! Invariants:
//! 1. The watchdog has its own thread, which touches neither the disk nor the state's lock.
//! 2. Time is counted in ticks, so a pause of the whole process does not count.
//! 3. An idle node writes nothing after its first probe.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_blocking};

use punctual_api::Api;
use punctual_api::quorum::REPORT_MAX_AGE;
use punctual_base::ticks::next_tick;
use punctual_http::StandbyServer;
use punctual_raft::{ConsensusStatus, TokioNode};
use punctual_rocks::{ReadId, pending_reads};
use punctual_store::log::LogStore;
use punctual_store::log::high_water_mark::Witnessed;

const TICK: Duration = Duration::from_millis(500);
/// The shortest time after which the disk counts as hung.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a node that the cluster cannot do without. Serving slowly is better than not serving.
const LAST_NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// A probe starts when other work has made no progress for this long.
const SUSPICIOUS: Duration = Duration::from_secs(1);
/// Other work counts as hung when it has made no progress for this many timeouts.
const STUCK_TIMEOUTS: u32 = 4;
/// Interval between probes that only read. They find a hang that keeps the node from writing in the first place.
const READ_EVERY: Duration = Duration::from_secs(5);

pub(super) struct DiskWatchdog {
    pub(super) api: Arc<Api>,
    pub(super) raft: Arc<TokioNode>,
    pub(super) log: Weak<dyn LogStore>,
    pub(super) standby: StandbyServer,
    pub(super) directory: PathBuf,
    pub(super) election_max: Duration,
}

impl DiskWatchdog {
    /// Starts the thread, which ends when the node begins to stop.
    pub(super) fn start(self) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_name("disk-probe")
            .enable_all()
            .build()?;
        let watch = move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = self.api.stop_begun() => {}
                    () = self.watch() => {}
                }
            });
            runtime.shutdown_background();
        };
        std::thread::Builder::new()
            .name("disk-watchdog".into())
            .spawn(watch)
            .map(drop)
    }

    async fn watch(&self) {
        let file = Arc::new(ProbeFile {
            path: self.directory.join("disk-probe"),
            file: OnceLock::new(),
        });
        let (mut detector, mut probe) = (StallDetector::default(), None::<JoinHandle<_>>);
        let api_pulse = Arc::new(AtomicU64::new(0));
        let mut until_changed = async || {
            let before = detector.is_stalled;
            while detector.is_stalled == before {
                self.send_pulse(&api_pulse);
                next_tick(TICK).await;
                let is_probing = probe.as_ref().is_some_and(|it| !it.is_finished());
                if let Some(kind) = detector.tick(&self.observe(is_probing, &api_pulse)) {
                    let file = Arc::clone(&file);
                    // An error is a response too. The store reports the errors that matter.
                    probe = Some(spawn_blocking(move || file.probe(kind)));
                }
            }
        };
        loop {
            until_changed().await;
            self.announce(true);
            tokio::select! {
                biased;
                () = until_changed() => {}
                // If the standby server fails, this keeps waiting for the disk.
                Ok(()) = self.standby.serve() => {}
            }
            self.announce(false);
        }
    }

    /// Asks the API's threads to increase `pulse`, unless the previous request is still waiting.
    fn send_pulse(&self, pulse: &Arc<AtomicU64>) {
        if Arc::strong_count(pulse) == 1 {
            let pulse = Arc::clone(pulse);
            let task = async move {
                pulse.fetch_add(1, Ordering::Relaxed);
            };
            let _detached = self.api.runtime.spawn("pulse", Box::pin(task));
        }
    }

    fn announce(&self, is_stalled: bool) {
        self.api.disk_stall.set(is_stalled);
        self.raft.set_disk_stalled(is_stalled);
        let directory = self.directory.clone();
        // The log may be a file on the same disk.
        spawn_blocking(move || match is_stalled {
            true => {
                tracing::error!(data_dir = %directory.display(), "this node's disk is not responding; the node rejects requests until it does")
            }
            false => tracing::info!("this node's disk is responding again"),
        });
    }

    fn observe(&self, is_probing: bool, api_pulse: &AtomicU64) -> Observation {
        let status = self.api.consensus.status();
        let log = self
            .log
            .upgrade()
            .and_then(|log| Some((log.status().ok()?, log.durable())));
        let (written, durable) = log.unwrap_or_default();
        let last = written.last.map(|it| it.index);
        let is_dispensable = self.others_are_majority(&status);
        let timeout = if is_dispensable {
            TIMEOUT
        } else {
            LAST_NODE_TIMEOUT
        };
        // Raft reports the applied index only after a whole backlog, but these change with each entry.
        let replica = &self.api.replica;
        let applied = [
            status.applied.unwrap_or(0),
            replica.applied_time().millis().unsigned_abs(),
            replica.unflushed_weight(),
        ];
        Observation {
            syncing: (last > durable.last || written.vote > durable.vote).then_some(durable),
            applying: (status.committed > status.applied).then_some(applied),
            api_pulse: api_pulse.load(Ordering::Relaxed),
            reads: pending_reads(),
            is_probing,
            is_dispensable,
            timeout: timeout.max(self.election_max * 2),
        }
    }

    fn others_are_majority(&self, status: &ConsensusStatus) -> bool {
        let (voters, now) = (&status.members.voters, self.api.runtime.clock().monotonic());
        let mut others = self.api.consensus.peer_clocks();
        others.retain(|it| voters.contains_key(&it.node) && it.age(now) <= REPORT_MAX_AGE);
        others.len() * 2 > voters.len()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    Read,
    WriteAndRead,
}

/// One block in a file that is deleted as soon as it is open.
struct ProbeFile {
    path: PathBuf,
    file: OnceLock<File>,
}

impl ProbeFile {
    fn probe(&self, kind: Probe) -> io::Result<()> {
        let Some(file) = self.file.get() else {
            let file = File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(true)
                .open(&self.path)?;
            std::fs::remove_file(&self.path)?;
            self.file.get_or_init(|| file);
            return self.probe(Probe::WriteAndRead);
        };
        let mut block = [1; 4_096];
        if kind == Probe::WriteAndRead {
            file.write_all_at(&block, 0)?;
            file.sync_data()?;
        }
        // The page cache would answer for a dead disk.
        crate::platform::drop_cached_pages(file)?;
        file.read_exact_at(&mut block, 0)
    }
}

#[derive(Default)]
struct Observation {
    /// The durable end of the log, if later writes are waiting.
    syncing: Option<Witnessed>,
    /// The progress of the state machine, if committed entries are waiting.
    applying: Option<[u64; 3]>,
    api_pulse: u64,
    reads: Vec<ReadId>,
    is_probing: bool,
    is_dispensable: bool,
    timeout: Duration,
}

/// Measures how long unfinished work has stayed at the same position.
#[derive(Default)]
struct Standstill<T>(Option<T>, Duration);

impl<T: PartialEq> Standstill<T> {
    fn tick(&mut self, position: Option<T>) -> Duration {
        let is_stuck = position.is_some() && position == self.0;
        *self = Self(
            position,
            if is_stuck {
                self.1 + TICK
            } else {
                Duration::ZERO
            },
        );
        self.1
    }
}

#[derive(Default)]
struct StallDetector {
    sync: Standstill<Witnessed>,
    apply: Standstill<[u64; 3]>,
    api: Standstill<u64>,
    /// The reads in progress, each with its age.
    reads: Vec<(ReadId, Duration)>,
    since_probe_began: Duration,
    is_stalled: bool,
}

impl StallDetector {
    /// Returns the age of the oldest read.
    fn tick_reads(&mut self, pending: &[ReadId]) -> Duration {
        let age = |id: &ReadId| {
            let known = self.reads.iter().find(|(other, _)| other == id);
            known.map_or(Duration::ZERO, |(_, age)| *age + TICK)
        };
        self.reads = pending.iter().map(|id| (*id, age(id))).collect();
        self.reads.iter().map(|it| it.1).max().unwrap_or_default()
    }

    /// Updates `is_stalled`, and returns the probe to start.
    fn tick(&mut self, seen: &Observation) -> Option<Probe> {
        let sync = self.sync.tick(seen.syncing);
        let other = self
            .apply
            .tick(seen.applying)
            .max(self.api.tick(Some(seen.api_pulse)))
            .max(self.tick_reads(&seen.reads));
        self.since_probe_began += TICK;
        let is_probe_late = self.since_probe_began >= seen.timeout;
        let waited = sync.max(other / STUCK_TIMEOUTS);
        self.is_stalled = match self.is_stalled {
            // Only a probe that is on time ends a stall, so that a very slow disk does not come and go.
            true => waited >= TIMEOUT || seen.is_probing || is_probe_late,
            false => waited >= seen.timeout || (seen.is_probing && is_probe_late),
        };
        let is_due = self.since_probe_began >= READ_EVERY;
        let probe = if seen.is_probing {
            return None;
        } else if self.is_stalled || other == SUSPICIOUS || (other > SUSPICIOUS && is_due) {
            Probe::WriteAndRead
        } else if is_due && seen.is_dispensable {
            Probe::Read
        } else {
            return None;
        };
        self.since_probe_began = Duration::ZERO;
        Some(probe)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 100 ticks, and returns those at which the verdict changed and the number of probes that wrote. `probe_end`
    /// maps the tick at which a probe begins to the one at which it ends.
    fn run(probe_end: fn(u64) -> u64, change: fn(u64, &mut Observation)) -> (Vec<u64>, usize) {
        let (mut detector, mut ends_at) = (StallDetector::default(), 0);
        let (mut changes, mut writes) = (Vec::new(), 0);
        for tick in 0..100 {
            let mut seen = Observation {
                api_pulse: tick,
                is_probing: tick < ends_at,
                is_dispensable: true,
                timeout: TIMEOUT,
                ..Observation::default()
            };
            change(tick, &mut seen);
            let before = detector.is_stalled;
            if let Some(probe) = detector.tick(&seen) {
                ends_at = probe_end(tick);
                writes += usize::from(probe == Probe::WriteAndRead);
            }
            changes.extend((detector.is_stalled != before).then_some(tick));
        }
        (changes, writes)
    }

    fn synced(last: u64) -> Witnessed {
        Witnessed {
            vote: None,
            last: Some(last),
        }
    }

    #[test]
    fn an_idle_node_writes_nothing() {
        assert_eq!(run(|at| at, |_, _| {}), (vec![], 0));
    }

    #[test]
    fn a_busy_machine_with_a_slow_disk_stays_in_service() {
        let (changes, _) = run(
            |at| at + 5,
            |tick, seen| {
                (seen.syncing, seen.applying, seen.api_pulse) =
                    (Some(synced(tick / 5)), Some([tick / 20; 3]), tick / 20);
            },
        );
        assert_eq!(changes, [0_u64; 0]);
    }

    #[test]
    fn a_hang_is_noticed_wherever_it_blocks_and_ends_with_it() {
        assert_eq!(
            run(
                |at| at,
                |tick, seen| seen.syncing = (tick < 50).then(|| synced(1))
            )
            .0,
            [6, 50]
        );
        assert_eq!(
            run(|_| 50, |tick, seen| seen.applying = Some([tick.max(50); 3])).0,
            [8, 51]
        );
        assert_eq!(
            run(|_| 50, |tick, seen| seen.api_pulse = tick.max(50)).0,
            [8, 51]
        );
        assert_eq!(
            run(|at| at, |tick, seen| seen.api_pulse = tick.max(50)).0,
            [24, 51]
        );
        assert_eq!(run(|_| 50, |_, _| {}).0, [15, 51]);
    }

    #[test]
    fn one_hung_read_is_noticed_among_reads_that_finish() {
        let reads = |tick: u64, seen: &mut Observation| {
            let thread = std::thread::current().id();
            seen.reads = vec![(thread, 1_000 + tick), (thread, tick.max(50))];
        };
        assert_eq!(run(|at| at, reads).0, [24, 51]);
    }

    #[test]
    fn a_disk_that_is_always_too_slow_stays_out_of_service() {
        assert_eq!(
            run(
                |at| at + 8,
                |tick, seen| seen.syncing = Some(synced(tick / 8))
            )
            .0,
            [6]
        );
    }

    #[test]
    fn probes_leave_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = ProbeFile {
            path: directory.path().join("probe"),
            file: OnceLock::new(),
        };
        file.probe(Probe::Read).unwrap();
        file.probe(Probe::WriteAndRead).unwrap();
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
