//! Caches recently rendered pages for browsers that refresh automatically, so that hundreds of open copies of a page
//! cause no more reads than one.
//!
//! Invariants:
//! 1. A page is shared only among visitors with the same permissions, and each request's token is still checked.
//! 2. A page expires sooner than a browser's first refresh, so a refresh never shows older data than the visitor has
//!    seen.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

const KEPT: Duration = Duration::from_millis(4_900);
/// Maximum number of cached pages. Together with `BYTES_MAX`, this limits the cache to 16 MiB.
const PAGES_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 10;

/// Minimum time between two automatic page refreshes, across all browsers.
const TURN: Duration = Duration::from_millis(100);
const TURN_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct PageCache {
    /// Cached pages by permissions and URL, each with the time at which its reads began.
    pages: Mutex<BTreeMap<String, (Instant, Bytes)>>,
    /// The time of the last refresh scheduled so far. The next browser's refresh is scheduled after it.
    turn: Mutex<Option<Instant>>,
}

impl PageCache {
    /// Returns the minimum delay before a browser's next refresh. With more than 50 open pages, refreshes slow down.
    pub(crate) fn next_refresh_delay(&self) -> Duration {
        let (mut turn, now) = (self.turn.lock(), Instant::now());
        let ahead = turn.map_or(Duration::ZERO, |turn| turn.saturating_duration_since(now));
        let wait = (ahead + TURN).min(TURN_WAIT_MAX);
        *turn = Some(now + wait);
        wait
    }

    pub(crate) fn get(&self, key: &str) -> Option<Bytes> {
        let pages = self.pages.lock();
        let (began, page) = pages.get(key)?;
        (began.elapsed() < KEPT).then(|| page.clone())
    }

    pub(crate) fn keep(&self, key: String, began: Instant, page: &Bytes) {
        let mut pages = self.pages.lock();
        pages.retain(|_, (began, _)| began.elapsed() < KEPT);
        if pages.len() < PAGES_MAX && key.len() + page.len() <= BYTES_MAX {
            pages.insert(key, (began, page.clone()));
        }
    }
}
