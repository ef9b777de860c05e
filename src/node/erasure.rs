//! Runs the daily pass that erases expired and deleted data from this node's state, snapshot and Raft log.
//!
//! Invariants:
//! 1. A pass erases the rows that were gone when it began, and the log entries from before the previous pass.
//! 2. Only a finished pass is recorded, so a restart neither skips nor postpones one.
//! 3. A pass removes only rows that already count as deleted, so its timing cannot make replicas differ.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::resource_limits::free_bytes;
use punctual_api::Api;
use punctual_base::fault::Fault;
use punctual_base::rt::{AbortOnDrop, blocking};
use punctual_base::ticks::next_tick;
use punctual_base::time::{Millis, Timestamp};
use punctual_leader::cleanup::chosen_ids;
use punctual_leader::due_index::count_timers;
use punctual_model::command::Envelope;
use punctual_raft::TokioNode;
use punctual_rocks::RocksStore;
use punctual_rocks::log::RocksLog;
use punctual_state::digest::below_watermarks;
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::View;

const FILE: &str = "erased";
const EVERY: Millis = Millis::days(1);
/// The clock is polled because it can jump.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// After each step, a pass rests for this many times as long as the step took.
const REST_FACTOR: u32 = 3;
/// A node is busy if this many changes are not yet flushed, or this many timers are due within [`BURST_WINDOW`].
const BUSY_COUNT: u16 = 5_000;
const BURST_WINDOW: Millis = Millis::secs(30);
const BUSY_PAUSE: Duration = Duration::from_secs(20);
/// A pass waits for at most an hour in total, because some nodes are always busy.
const PAUSES_MAX: u32 = 180;

/// The time and the last log index at which a pass began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PassStart {
    at: Timestamp,
    index: u64,
}

impl PassStart {
    /// Returns `None` if there is no record. A damaged record makes a pass due at once.
    fn read(data_dir: &Path) -> Option<Self> {
        let text = match fs::read_to_string(data_dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            read => read.unwrap_or_default(),
        };
        let (at, index) = text.trim().split_once(' ').unwrap_or_default();
        Some(Self {
            at: at.parse().map_or(Timestamp::EPOCH, Timestamp::from_millis),
            index: index.parse().unwrap_or(0),
        })
    }

    fn write(self, data_dir: &Path) -> Result<Self, Fault> {
        let path = data_dir.join(FILE);
        fs::write(&path, format!("{} {}\n", self.at.millis(), self.index))
            .map_err(|error| Fault::storage(format!("write {}", path.display()), error))?;
        Ok(self)
    }

    /// A time far in the future counts too, because it came from a wrong clock.
    fn is_old(self, now: Timestamp) -> bool {
        now.millis().abs_diff(self.at.millis()) >= EVERY.0
    }
}

/// The parts of a node that a pass uses.
pub(super) struct Eraser {
    pub(super) api: Arc<Api>,
    pub(super) raft: Arc<TokioNode>,
    pub(super) state: Weak<RocksStore>,
    pub(super) log: Weak<RocksLog>,
    pub(super) data_dir: PathBuf,
}

impl Eraser {
    /// Starts the task. Drop it only after the last flush.
    pub(super) fn start(self) -> AbortOnDrop {
        let runtime = Arc::clone(&self.api.runtime);
        let mut last = PassStart::read(&self.data_dir);
        let task = async move {
            loop {
                let at = self.api.runtime.clock().wall();
                if last.is_none_or(|last| last.is_old(at)) {
                    match self.run(last, at).await {
                        Ok(start) => last = Some(start),
                        Err(fault) => {
                            tracing::warn!(%fault, "cannot erase deleted data; trying again in 10 minutes");
                            sleep(RETRY_AFTER).await;
                        }
                    }
                }
                next_tick(LOOK_EVERY).await;
            }
        };
        runtime.spawn("erasure", Box::pin(task)).into()
    }

    async fn run(&self, last: Option<PassStart>, at: Timestamp) -> Result<PassStart, Fault> {
        let index = self.api.consensus.status().last_log.unwrap_or(0);
        if let Some(last) = last {
            let began = Instant::now();
            let mut pass = Pass {
                node: self,
                state: self.state.upgrade().ok_or_else(stopping)?,
                log: self.log.upgrade().ok_or_else(stopping)?,
                quiet_until: began,
                pauses: 0,
                is_in_step: false,
            };
            pass.forget_chosen_ids().await?;
            pass.erase(last.index).await?;
            let seconds = began.elapsed().as_secs();
            tracing::info!(seconds, "erased expired and deleted data from the disk");
        }
        let data_dir = self.data_dir.clone();
        self.blocking(move || PassStart { at, index }.write(&data_dir))
            .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        blocking(self.api.runtime.as_ref(), work)
            .await
            .ok_or_else(stopping)?
    }

    /// Whether a pass should wait. Fails if a compaction could fill the disk.
    async fn is_busy(&self) -> Result<bool, Fault> {
        let (api, data_dir) = (Arc::clone(&self.api), self.data_dir.clone());
        self.blocking(move || {
            if free_bytes(&data_dir).is_some_and(|free| free < api.config.disk_reserve / 2) {
                let why = std::io::Error::other("less than half of disk_reserve is free");
                return Err(Fault::storage("rewrite files", why));
            }
            Ok(api.replica.unflushed_weight() >= u64::from(BUSY_COUNT)
                || is_burst_near(api.replica.store().snapshot().as_ref(), api.leader.now())?)
        })
        .await
    }
}

fn stopping() -> Fault {
    Fault::invariant("the node is stopping")
}

fn is_burst_near(view: &dyn View, now: Timestamp) -> Result<bool, Fault> {
    let (span, many) = (
        now.minus(BURST_WINDOW)..now.plus(BURST_WINDOW),
        BUSY_COUNT.into(),
    );
    Ok(count_timers(view, span, many)? == many)
}

struct Pass<'a> {
    node: &'a Eraser,
    state: Arc<RocksStore>,
    log: Arc<RocksLog>,
    /// Steps that start before this time need no new check of the load.
    quiet_until: Instant,
    pauses: u32,
    is_in_step: bool,
}

impl Pass<'_> {
    async fn forget_chosen_ids(&mut self) -> Result<(), Fault> {
        let (api, mut page) = (&self.node.api, Some(Vec::new()));
        while let Some(from) = page.filter(|_| api.leader.is_leading()) {
            let replica = Arc::clone(&api.replica);
            let (command, next) = self
                .step(move |_| chosen_ids::check(&replica, from))
                .await?;
            if !command.forget.is_empty() {
                let _found_again_tomorrow = api
                    .leader
                    .submit(vec![Envelope::leader(command.into())])
                    .await;
            }
            page = next;
        }
        Ok(())
    }

    async fn erase(&mut self, log_index: u64) -> Result<(), Fault> {
        let replica = Arc::clone(&self.node.api.replica);
        let delete_expired = move |state: &RocksStore| {
            let expired = below_watermarks(&replica.memory().cluster);
            // Otherwise a crash could bring back an older watermark whose rows are gone.
            replica.flush()?;
            for (family, range) in expired {
                state.delete_expired(family, &range)?;
            }
            state.slices()
        };
        for (family, range) in self.step(delete_expired).await? {
            self.step(move |state| state.compact(family, &range))
                .await?;
        }
        self.step(RocksStore::renew_manifest).await?;
        // The old snapshot has hard links to the files that were just replaced.
        self.node.raft.snapshot_and_purge(log_index).await?;
        let log = Arc::clone(&self.log);
        self.step(move |state| {
            state.finish_removals();
            log.erase_purged()
        })
        .await
    }

    /// Waits until the node is not busy, runs `work`, and rests.
    async fn step<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&RocksStore) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        if Instant::now() >= self.quiet_until {
            while self.node.is_busy().await? && self.pauses < PAUSES_MAX {
                self.pauses += 1;
                sleep(BUSY_PAUSE).await;
            }
            self.quiet_until = Instant::now() + LOOK_EVERY;
        }
        let (state, began) = (Arc::clone(&self.state), Instant::now());
        self.is_in_step = true;
        let result = self.node.blocking(move || work(&state)).await;
        self.is_in_step = false;
        sleep(began.elapsed() * REST_FACTOR).await;
        result
    }
}

impl Drop for Pass<'_> {
    /// Only a shutdown ends a pass during a step. The process could not exit while a compaction runs.
    fn drop(&mut self) {
        if self.is_in_step {
            self.state.stop_compacting();
            self.log.stop_compacting();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_base::ids::TenantNo;
    use punctual_model::due::{DueEntry, DueKey, DueKind};
    use punctual_store::{MemStore, StateStore, WriteBatch, due_keys};

    const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

    #[test]
    fn a_pass_is_due_after_a_day_a_wrong_clock_or_a_damaged_record() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(PassStart::read(dir.path()), None);
        let start = PassStart { at: NOW, index: 7 }.write(dir.path()).unwrap();
        assert_eq!(PassStart::read(dir.path()), Some(start));
        assert!(!start.is_old(NOW.plus(Millis::hours(23))));
        assert!(start.is_old(NOW.plus(EVERY)) && start.is_old(NOW.minus(EVERY)));
        for damaged in [&b""[..], b"18000", b"\xff 7", b"9223372036854775807 x"] {
            fs::write(dir.path().join(FILE), damaged).unwrap();
            let read = PassStart::read(dir.path()).unwrap();
            assert!(read.is_old(NOW) && read.index == 0);
        }
    }

    #[test]
    fn a_burst_is_seen_in_the_store_half_a_minute_ahead() {
        let (store, mut rows) = (MemStore::new(), WriteBatch::default());
        let key = DueKey::new(NOW.minus(EVERY), NOW);
        for n in 0..BUSY_COUNT {
            let timer = DueEntry {
                key,
                tenant: TenantNo(n.into()),
                kind: DueKind::Occurrence,
                id: "a".into(),
            };
            rows.put(
                due_keys::family(key.level),
                due_keys::encode(&timer),
                Vec::new(),
            );
        }
        store.write(rows).unwrap();
        let before = |seconds| is_burst_near(&store, NOW.minus(Millis::secs(seconds))).unwrap();
        assert_eq!([31, 29, 0].map(before), [false, true, true]);
    }
}
