//! Lists the disk reads that are in progress in this process, so that a watchdog can notice one that never returns.
//!
//! Invariant: a read changes only its own thread's counter, so readers do not slow each other down.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};

use parking_lot::Mutex;

/// Identifies a read by its thread and its number in that thread.
pub type ReadId = (ThreadId, u64);

static COUNTERS: Mutex<Vec<(ThreadId, Weak<AtomicU64>)>> = Mutex::new(Vec::new());

thread_local! {
    /// Counts the starts and ends of this thread's reads, so it is odd during a read.
    static COUNTER: Arc<AtomicU64> = {
        let (counter, mut all) = (Arc::default(), COUNTERS.lock());
        all.retain(|(_, other)| other.strong_count() > 0);
        all.push((thread::current().id(), Arc::downgrade(&counter)));
        counter
    };
}

fn count() {
    let _thread_is_ending = COUNTER.try_with(|it| {
        it.store(
            it.load(Ordering::Relaxed).wrapping_add(1),
            Ordering::Relaxed,
        )
    });
}

/// Lists `read` while it runs. Calls must not be nested. Track each step of a scan by itself, because a long scan is no hang.
pub(crate) fn tracked<T>(read: impl FnOnce() -> T) -> T {
    count();
    let result = read();
    count();
    result
}

/// Returns the reads that are in progress. It never waits for the disk.
#[must_use]
pub fn pending_reads() -> Vec<ReadId> {
    let all = COUNTERS.lock();
    all.iter()
        .filter_map(|(thread, counter)| Some((*thread, counter.upgrade()?.load(Ordering::Relaxed))))
        .filter(|(_, number)| number % 2 == 1)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::{RocksResourceLimits, RocksStore};
    use punctual_store::conformance::puts;
    use punctual_store::{Direction, Family, KeyRange, StateStore, View};

    fn own_read() -> Option<u64> {
        let mut all = pending_reads().into_iter();
        Some(all.find(|it| it.0 == thread::current().id())?.1)
    }

    fn reads_in<T>(work: impl FnOnce() -> T) -> u64 {
        let before = tracked(own_read).unwrap();
        work();
        (tracked(own_read).unwrap() - before) / 2 - 1
    }

    #[test]
    fn each_read_of_the_store_is_listed_but_not_the_work_between_two_rows() {
        let dir = tempfile::tempdir().unwrap();
        let store =
            RocksStore::open(dir.path(), &RocksResourceLimits::new(4 << 20, 8 << 20)).unwrap();
        store
            .write(puts(Family::Live, &[(b"a", b"1"), (b"b", b"2")]))
            .unwrap();
        assert_eq!(reads_in(|| store.get(Family::Live, b"a")), 1);
        assert_eq!(reads_in(|| store.multi_get(Family::Live, &[b"a", b"b"])), 1);
        let mut visit = |_: &[u8], _: &[u8]| {
            assert_eq!(own_read(), None);
            ControlFlow::Continue(())
        };
        let (view, all) = (store.snapshot(), KeyRange::prefix(b""));
        let scan = || view.scan(Family::Live, &all, Direction::Forward, &mut visit);
        // The scan opens its iterator, seeks, and steps past both rows.
        assert_eq!(reads_in(scan), 4);
    }
}
