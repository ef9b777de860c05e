//! Records a run's events as a hash, for comparing two runs of a seed, and optionally as text, for debugging.
//!
//! Invariant: the trace contains only values determined by the seed: virtual times, ids, indexes and content hashes. It
//! never contains `Debug` output of library types, addresses or real time.

use std::sync::Arc;

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

struct TraceState {
    start: tokio::time::Instant,
    events: u64,
    polls: u64,
    lines: Option<Vec<String>>,
    ended_ms: Option<u64>,
}

/// The event trace of one run. Clones share it.
#[derive(Clone)]
pub struct Trace {
    inner: Arc<Mutex<TraceState>>,
}

impl Trace {
    /// Starts a trace at the current simulated time. With `verbose`, it also keeps each event as a line of text.
    #[must_use]
    pub fn new(verbose: bool) -> Self {
        Self {
            inner: Arc::new(Mutex::new(TraceState {
                start: tokio::time::Instant::now(),
                events: 0,
                polls: 0,
                lines: verbose.then(Vec::new),
                ended_ms: None,
            })),
        }
    }

    /// Virtual milliseconds since the start.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        let start = self.inner.lock().start;
        u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Records the run's end time, because the virtual clock cannot be read after the runtime is dropped.
    pub fn stop(&self) {
        let now = self.now_ms();
        self.inner.lock().ended_ms = Some(now);
    }

    /// Virtual milliseconds from start to [`Self::stop`].
    #[must_use]
    pub fn now_ms_at_end(&self) -> u64 {
        self.inner.lock().ended_ms.unwrap_or(0)
    }

    /// Records an event with its name, its node (0 for the harness), and numbers that describe it.
    pub fn event(&self, what: &str, node: u64, numbers: &[u64]) {
        let now = self.now_ms();
        let mut inner = self.inner.lock();
        let mut hash = xxh3_64_with_seed(what.as_bytes(), inner.events);
        for number in [now, node].iter().chain(numbers) {
            hash = xxh3_64_with_seed(&number.to_le_bytes(), hash);
        }
        inner.events = hash;
        if let Some(lines) = &mut inner.lines {
            lines.push(format!("{now:>7} n{node} {what} {numbers:?}"));
        }
    }

    /// Records that task number `task` was polled, so that the trace's hash covers the order in which tasks run.
    pub fn poll(&self, task: u64) {
        let mut inner = self.inner.lock();
        inner.polls = xxh3_64_with_seed(&task.to_le_bytes(), inner.polls);
    }

    /// Hash of the run's events and of the order in which tasks were polled.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let inner = self.inner.lock();
        xxh3_64_with_seed(&inner.polls.to_le_bytes(), inner.events)
    }

    /// The events so far, as lines of text. Empty unless the trace is verbose.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.inner.lock().lines.clone().unwrap_or_default()
    }
}
