//! Prefetches the rows of a burst (many timers that are due close together) shortly before they fire.
//!
//! Among millions of schedules, each row of a burst is in a different disk block. Reading these blocks delays firing,
//! and together they exceed the block cache. Every node prefetches, because a follower applies the same commands and
//! may have to take over. A burst with jitter is read in windows of a few seconds, for as long as it lasts. If a window's
//! rows do not all fit in memory, planning reads the rest when they are due.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use crate::Leader;
use crate::due_index::{DueScan, count_timers};
use crate::handle::{LeaderSettings, SharedLeaderState};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId};
use punctual_base::rt::blocking;
use punctual_base::ticks::next_tick;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::due::{DueEntry, DueKind, Level};
use punctual_store::{Family, StateStore, keys};

/// Counting a burst's timers stops here. So many rows need over a gigabyte when they are decoded.
const COUNTED_MAX: usize = 250_000;
/// A burst lasts this long after its timers have fired, because its jobs must still be claimed and completed.
const BURST_TIME: Millis = Millis::secs(20);
/// The clock is polled because it can jump.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The rows that one thread reads in turn.
const READ_KEYS: usize = 64;
/// If a read takes longer, the next starts beside it. So a slow disk delivers about 9,000 rows a second, while a fast
/// one occupies a single thread and leaves the other cores to the jobs.
const READ_INTERVAL: Duration = Duration::from_millis(6);
const READS_IN_FLIGHT_MAX: usize = 32;

impl Leader {
    /// Whether many jobs become due soon, or have just become due.
    #[must_use]
    pub fn is_burst_near(&self) -> bool {
        let end = *self.shared.burst_end.lock();
        self.now() < end
    }
}

/// Records that many timers fire at the time `at`.
pub(crate) fn extend_burst(shared: &SharedLeaderState, at: Timestamp) {
    let mut end = shared.burst_end.lock();
    *end = at.plus(BURST_TIME).max(*end);
}

/// Prefetches for the life of the node.
pub(crate) async fn run(shared: Arc<SharedLeaderState>) {
    let mut read_until = Timestamp::MIN;
    while shared.consensus.status().running {
        if let Some(window) = next_window(read_until, shared.now(), &shared.settings) {
            read_until = window.end;
            read_window(&shared, window).await;
        } else {
            next_tick(LOOK_EVERY).await;
        }
    }
}

/// The due times to read next, once they are within [`LeaderSettings::burst_lead`].
fn next_window(
    read_until: Timestamp,
    now: Timestamp,
    settings: &LeaderSettings,
) -> Option<Range<Timestamp>> {
    let (horizon, width) = (
        now.plus(settings.burst_lead),
        Millis(settings.burst_lead.0 / 4),
    );
    // Start again after a step of the clock in either direction. Firing reads the rows that are already due.
    let is_continued = now < read_until && read_until <= horizon.plus(settings.burst_lead);
    let from = if is_continued {
        read_until
    } else {
        now.plus(Millis(1))
    };
    (from <= horizon).then(|| from..from.plus(width))
}

/// Returns `None` if it stopped early.
async fn read_window(shared: &SharedLeaderState, due: Range<Timestamp>) -> Option<()> {
    let count = |span, max| {
        read(shared, move |store| {
            count_timers(store.snapshot().as_ref(), span, max)
        })
    };
    let settings = &shared.settings;
    if count(due.clone(), settings.burst_timers_min).await? < settings.burst_timers_min {
        return None;
    }
    extend_burst(shared, due.end);
    // The windows of one lead time share the memory. A follower's rows stay encoded, because the store learns that a
    // follower has used a row only when the state machine decodes it.
    let rows = if shared.is_leading.load(Ordering::Relaxed) {
        2 * count(shared.now()..due.end.plus(settings.burst_lead), COUNTED_MAX).await?
    } else {
        usize::MAX
    };
    let mut reads = OverlappedReads(FuturesUnordered::new());
    for level in Level::ALL {
        let mut rest = Some(DueScan::new(level, due.start, due.end));
        while let Some(scan) = rest.take().filter(|_| shared.now() < due.end) {
            let keys;
            (keys, rest) = read(shared, move |store| {
                let page = scan.read(store.snapshot().as_ref())?;
                Ok((keys_of(&page.entries), page.rest))
            })
            .await?;
            for keys in keys.chunks(READ_KEYS).map(<[_]>::to_vec) {
                reads
                    .start(keep_rows(shared, keys, rows, due.start))
                    .await?;
            }
        }
    }
    reads.wait_until_at_most(0).await
}

/// Reads rows into the store's memory. If that is full, waits until `due` for earlier jobs to free some.
async fn keep_rows(
    shared: &SharedLeaderState,
    keys: Vec<Vec<u8>>,
    total: usize,
    due: Timestamp,
) -> Option<()> {
    loop {
        let keys = keys.clone();
        if read(shared, move |store| {
            store.read_ahead(Family::Live, keys, total)
        })
        .await?
        {
            return Some(());
        }
        next_tick(LOOK_EVERY).await;
        if shared.now() >= due {
            return None;
        }
    }
}

/// Runs `work` on another thread. A fault only ends the prefetch, because firing meets and reports it again.
async fn read<T: Send + 'static>(
    shared: &SharedLeaderState,
    work: impl FnOnce(&dyn StateStore) -> Result<T, Fault> + Send + 'static,
) -> Option<T> {
    let store = Arc::clone(shared.replica.store());
    blocking(shared.runtime.as_ref(), move || work(store.as_ref()))
        .await?
        .ok()
}

/// The reads in flight. Each method returns `None` as soon as a read does.
struct OverlappedReads<F>(FuturesUnordered<F>);

impl<F: Future<Output = Option<()>>> OverlappedReads<F> {
    /// Starts `read`, and returns when the next one may start.
    async fn start(&mut self, read: F) -> Option<()> {
        self.0.push(read);
        match timeout_at(Instant::now() + READ_INTERVAL, self.wait_until_at_most(0)).await {
            Ok(ended) => ended,
            Err(_) => self.wait_until_at_most(READS_IN_FLIGHT_MAX - 1).await,
        }
    }

    async fn wait_until_at_most(&mut self, reads: usize) -> Option<()> {
        while self.0.len() > reads {
            self.0.next().await??;
        }
        Some(())
    }
}

/// The keys of the timers' rows, sorted so that neighbours share their disk blocks.
fn keys_of(timers: &[DueEntry]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for timer in timers {
        if let (DueKind::Occurrence, Ok(id)) = (timer.kind, ScheduleId::new(&timer.id)) {
            all.extend([
                keys::schedule(timer.tenant, &id),
                keys::status(timer.tenant, &id),
            ]);
        } else if let (DueKind::Execution, Ok(id)) = (timer.kind, ExecutionId::new(&timer.id)) {
            all.push(keys::execution(timer.tenant, &id));
        }
    }
    all.sort_unstable();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::START;

    #[test]
    fn windows_adjoin_within_the_lead_time_and_follow_a_clock_step() {
        let at = |ms| START.plus(Millis(ms));
        let next = |read_until, now| next_window(at(read_until), at(now), &LeaderSettings::new(1));
        assert_eq!(next(60_000, 39_999), None);
        assert_eq!(next(60_000, 40_000), Some(at(60_000)..at(65_000)));
        assert_eq!(next(60_000, 59_000), Some(at(60_000)..at(65_000)));
        assert_eq!(next(60_000, 90_000), Some(at(90_001)..at(95_001)));
        assert_eq!(next(60_000, 0), Some(at(1)..at(5_001)));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_overlap_only_as_far_as_the_disk_is_slow() {
        for (read_ms, expected) in [(2, 1), (57, 10), (5_000, READS_IN_FLIGHT_MAX)] {
            let (mut reads, mut most) = (OverlappedReads(FuturesUnordered::new()), 0);
            for _ in 0..100 {
                most = most.max(reads.0.len() + 1);
                let read = async move {
                    tokio::time::sleep(Duration::from_millis(read_ms)).await;
                    Some(())
                };
                reads.start(read).await.unwrap();
            }
            assert_eq!(most, expected, "{read_ms} ms");
        }
    }
}
