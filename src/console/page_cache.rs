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

use punctual_budget::{MemoryBudget, Part, Permit, Share};

const KEPT: Duration = Duration::from_millis(4_900);
/// A page counts as at least this size, which limits the number of pages.
const BYTES_MIN: usize = 8 << 10;
const BYTES_MAX: usize = 128 << 10;

/// Minimum time between two automatic page refreshes, across all browsers.
const TURN: Duration = Duration::from_millis(100);
const TURN_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct PageCache {
    /// Cached pages by permissions and URL, each with the time at which its reads began.
    pages: Mutex<BTreeMap<String, (Instant, Bytes, Permit)>>,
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
        let (began, page, _) = pages.get(key)?;
        (began.elapsed() < KEPT).then(|| page.clone())
    }

    /// Caches a page, if it fits in the `share` of the visitor's tenant.
    pub(crate) fn keep(
        &self,
        budget: &MemoryBudget,
        share: &Share,
        key: String,
        began: Instant,
        page: &[u8],
    ) {
        let mut pages = self.pages.lock();
        pages.retain(|_, (began, ..)| began.elapsed() < KEPT);
        let bytes = (key.len() + page.len()).max(BYTES_MIN);
        if bytes <= BYTES_MAX
            && let Some(permit) = budget.pool(Part::Pages).try_take(share, bytes)
        {
            pages.insert(key, (began, Bytes::copy_from_slice(page), permit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_tenant_cannot_fill_the_cache() {
        let (cache, page) = (PageCache::default(), vec![0; 60_000]);
        let budget = MemoryBudget::new(punctual_budget::MemoryLimit::UNLIMITED);
        for tenant in ["a", "b"] {
            for n in 0..300 {
                cache.keep(
                    &budget,
                    &Some(tenant.into()),
                    format!("{tenant}{n}"),
                    Instant::now(),
                    &page,
                );
            }
        }
        assert!(cache.get("a299").is_none() && cache.get("b0").is_some());
    }
}
