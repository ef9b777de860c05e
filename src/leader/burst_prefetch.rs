//! Prefetches the rows of a burst (many timers that are due close together) shortly before they fire.
//!
//! Among millions of schedules, each row of a burst is in a different disk block. Reading these blocks delays firing,
//! and together they exceed the block cache. Every node prefetches, because a follower applies the same commands and
//! may have to take over. A burst with jitter is read in windows of a few seconds, for as long as it lasts. If a window's
//! rows do not all fit in memory, planning reads the rest when they are due.
//!
//! With jitter, the rows of one disk block are due in different windows, and each window would decompress it again. So
//! while time and memory are to spare, a tenant's rows for the next minute are read together with those of the window.

mod early_timers;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use self::early_timers::{EarlyTimers, shard_of};
use crate::Leader;
use crate::due_index::{DuePage, DueScan, count_timers};
use crate::handle::{LeaderSettings, SharedLeaderState};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId};
use punctual_base::rt::blocking;
use punctual_base::ticks::next_tick;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width::{to_u64, to_usize};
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
/// The timers whose rows a slow disk delivers in a millisecond.
const SLOW_TIMERS_PER_MS: usize = 4;
/// A schedule has a definition and a status.
const ROWS_PER_TIMER: usize = 2;
const WINDOWS_PER_LEAD: usize = 4;
/// How many lead times after a window's end the rows may be due that are read with it.
const EARLY_LEADS: u64 = 3;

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
    let (mut read_until, mut early) = (Timestamp::MIN, EarlyTimers::default());
    while shared.consensus.status().running {
        if let Some(window) = next_window(read_until, shared.now(), &shared.settings) {
            if window.start != read_until {
                early = EarlyTimers::default();
            }
            read_until = window.end;
            if read_window(&shared, window, &mut early).await.is_none() {
                // Some rows were not read, or the burst has ended and the store may drop them.
                early = EarlyTimers::default();
            }
            early.forget_before(read_until);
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
        Millis(settings.burst_lead.0 / to_u64(WINDOWS_PER_LEAD)),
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
async fn read_window(
    shared: &SharedLeaderState,
    due: Range<Timestamp>,
    early: &mut EarlyTimers,
) -> Option<()> {
    let count = |span| {
        read(shared, move |store| {
            count_timers(store.snapshot().as_ref(), span, COUNTED_MAX)
        })
    };
    let settings = &shared.settings;
    let all = count(due.clone()).await?;
    if all < settings.burst_timers_min {
        return None;
    }
    extend_burst(shared, due.end);
    let store = shared.replica.store();
    if store.read_ahead_usage().rows < early.count_before(Timestamp::MAX) {
        // The store has dropped them, because memory was short.
        *early = EarlyTimers::default();
    }
    let in_window = all.saturating_sub(early.count_before(due.end));
    if in_window < settings.burst_timers_min {
        return Some(());
    }
    let (width, mut lead_end) = (due.end.since(due.start), due.end);
    let mut following = [0; WINDOWS_PER_LEAD];
    for timers in &mut following {
        *timers = count(lead_end..lead_end.plus(width)).await?;
        lead_end = lead_end.plus(width);
    }
    let is_stream = following[0] >= settings.burst_timers_min;
    let in_lead = all + following.iter().sum::<usize>();
    let mut unread = UnreadTimers {
        urgent: in_window + needing_a_head_start(&following, width),
        in_lead: in_lead.saturating_sub(early.count_before(lead_end)),
    };
    let later = due.end..due.end.plus(Millis(settings.burst_lead.0 * EARLY_LEADS));
    // The neighbouring windows share the memory. A follower's rows stay encoded, because the store learns that a
    // follower has used a row only when the state machine decodes it.
    let rows = if shared.is_leading.load(Ordering::Relaxed) {
        ROWS_PER_TIMER * (count(shared.now()..due.start).await? + in_lead)
    } else {
        usize::MAX
    };
    let mut reads = OverlappedReads(FuturesUnordered::new());
    for level in Level::ALL {
        let mut rest = Some(DueScan::new(level, due.start, due.end));
        while let Some(scan) = rest.take().filter(|_| shared.now() < due.end) {
            let mut page = read_page(shared, scan).await?;
            rest = page.rest;
            page.entries.retain(|timer| !early.contains(timer));
            for timers in page.entries.chunk_by(|a, b| shard_of(a) == shard_of(b)) {
                let (shard, mut timers) = (shard_of(timers.first()?), timers.to_vec());
                let space = store.read_ahead_usage().free_rows;
                let spare = unread.spare(due.start.since(shared.now()), space);
                unread.urgent = unread.urgent.saturating_sub(timers.len());
                let mut rows = rows;
                if is_stream && spare > timers.len() && !early.has_scanned(shard, due.end) {
                    let scan = DueScan::of_shard(level, shard.1, later.clone(), spare);
                    timers.extend(early.add(shard, read_page(shared, scan).await?, later.end));
                    // Decoded, a whole minute of rows would not fit.
                    rows = usize::MAX;
                }
                let in_lead = timers.partition_point(|timer| timer.key.at < lead_end);
                unread.in_lead = unread.in_lead.saturating_sub(in_lead);
                let keys = read(shared, move |_| Ok(keys_of(&timers))).await?;
                for keys in keys.chunks(READ_KEYS).map(<[_]>::to_vec) {
                    reads
                        .start(keep_rows(shared, keys, rows, due.start))
                        .await?;
                }
            }
        }
    }
    reads.wait_until_at_most(0).await
}

/// The timers that later ones must not displace.
struct UnreadTimers {
    /// These must be read before the window starts.
    urgent: usize,
    /// These need memory. They are due in the window, or within a lead time after it.
    in_lead: usize,
}

impl UnreadTimers {
    /// How many later timers may be read, if the store has `space` for that many rows.
    fn spare(&self, time_left: Millis, space: usize) -> usize {
        // Half the time is a margin for a busy node.
        let in_time = to_usize(time_left.0 / 2).saturating_mul(SLOW_TIMERS_PER_MS);
        let in_memory = (space / ROWS_PER_TIMER).saturating_sub(self.in_lead);
        in_time.saturating_sub(self.urgent).min(in_memory)
    }
}

/// How many timers of the `following` windows are left over, if a slow disk has one `width` of time for each window.
fn needing_a_head_start(following: &[usize], width: Millis) -> usize {
    let per_window = to_usize(width.0) * SLOW_TIMERS_PER_MS;
    (following.iter().rev()).fold(0, |left, timers| (left + timers).saturating_sub(per_window))
}

async fn read_page(shared: &SharedLeaderState, scan: DueScan) -> Option<DuePage> {
    read(shared, move |store| scan.read(store.snapshot().as_ref())).await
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

    #[test]
    fn later_timers_get_only_the_time_and_memory_that_a_window_leaves() {
        let unread = UnreadTimers {
            urgent: 15_000,
            in_lead: 75_000,
        };
        assert_eq!(unread.spare(Millis::secs(20), usize::MAX), 25_000);
        assert_eq!(unread.spare(Millis::secs(7), usize::MAX), 0);
        assert_eq!(unread.spare(Millis::secs(20), 160_000), 5_000);
        assert_eq!(unread.spare(Millis::secs(20), 100_000), 0);
    }

    #[test]
    fn a_large_burst_in_a_later_window_keeps_its_lead_time() {
        let urgent = |following: [usize; 4]| needing_a_head_start(&following, Millis::secs(5));
        assert_eq!(urgent([17_500; 4]), 0);
        assert_eq!(urgent([60_000, 0, 0, 0]), 40_000);
        assert_eq!(urgent([15_000, 60_000, 0, 0]), 35_000);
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
