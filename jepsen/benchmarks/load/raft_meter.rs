//! Measures the CPU time of a node's Raft thread, which applies all writes.
//!
//! That role moves to another thread named `raft` whenever it blocks. So the meter adds up all threads of that name,
//! which gives an upper limit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::procfs;

struct Threads {
    pids: Vec<u32>,
    /// The latest CPU time of every thread that was seen, by thread id.
    seen_ms: Mutex<BTreeMap<u32, u64>>,
}

impl Threads {
    fn total_ms(&self) -> u64 {
        let mut seen = self.seen_ms.lock().unwrap_or_else(PoisonError::into_inner);
        seen.extend(
            self.pids
                .iter()
                .flat_map(|pid| procfs::threads_cpu_ms(*pid, "raft")),
        );
        seen.values().sum()
    }
}

pub(super) struct RaftMeter {
    threads: Arc<Threads>,
    before_ms: u64,
    _sampler: JoinSet<()>,
}

impl RaftMeter {
    pub(super) fn start(pids: Vec<u32>) -> Self {
        let threads = Arc::new(Threads {
            pids,
            seen_ms: Mutex::default(),
        });
        let (sampled, mut sampler) = (Arc::clone(&threads), JoinSet::new());
        // A thread leaves `/proc` after ten idle seconds.
        sampler.spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_secs(2)).await;
                sampled.total_ms();
            }
        });
        Self {
            before_ms: threads.total_ms(),
            threads,
            _sampler: sampler,
        }
    }

    pub(super) fn used_ms(&self) -> u64 {
        self.threads.total_ms().saturating_sub(self.before_ms)
    }
}
