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

/// Time between two refreshes of anybody's, and the longest wait for one's turn.
const TURN: Duration = Duration::from_millis(100);
const TURN_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Recent {
    /// By rights and address; each with when its reads began.
    pages: Mutex<BTreeMap<String, (Instant, Bytes)>>,
    /// The latest turn that a browser was given.
    turn: Mutex<Option<Instant>>,
}

impl Recent {
    /// How long a browser is to wait at least before it asks again: beyond fifty open pages they take turns.
    pub(crate) fn next_turn(&self) -> Duration {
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
