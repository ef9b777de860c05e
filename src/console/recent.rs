//! Pages that were drawn a moment ago, for browsers that refresh themselves.
//!
//! Purpose: three hundred open pages cost the cluster as many reads as one. Callers: `answer`. Invariants:
//! 1. A page is shared only among visitors with the same rights, and each one's token is looked up every time.
//! 2. It is kept for less time than a browser waits before its first refresh, so nobody sees a state older than they saw.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

const KEPT: Duration = Duration::from_millis(4_900);
/// At most 16 MiB in all.
const PAGES_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 10;

/// By rights and address; each with when its reads began.
#[derive(Debug, Default)]
pub(crate) struct Recent(Mutex<BTreeMap<String, (Instant, Bytes)>>);

impl Recent {
    pub(crate) fn get(&self, key: &str) -> Option<Bytes> {
        let pages = self.0.lock();
        let (began, page) = pages.get(key)?;
        (began.elapsed() < KEPT).then(|| page.clone())
    }

    pub(crate) fn keep(&self, key: String, began: Instant, page: &Bytes) {
        let mut pages = self.0.lock();
        pages.retain(|_, (began, _)| began.elapsed() < KEPT);
        if pages.len() < PAGES_MAX && key.len() + page.len() <= BYTES_MAX {
            pages.insert(key, (began, page.clone()));
        }
    }
}
