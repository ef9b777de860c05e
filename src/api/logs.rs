//! Stores the output of jobs, and reads it back in pages.
//!
//! Logs have the lowest priority. [`rates`] limits them and [`write`] compresses them before anything is replicated.

pub mod rates;
pub mod read;
pub mod write;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::tenant_shares::CapacityPool;
use punctual_wire::limits;

/// A node's limits on writing and reading job logs.
#[derive(Debug)]
pub struct JobLogLimits {
    rates: Mutex<rates::LogRateLimiter>,
    /// Limits the bytes of job output that can be queued ahead of other writes.
    in_flight: Semaphore,
    pub readers: Arc<CapacityPool>,
}

impl Default for JobLogLimits {
    fn default() -> Self {
        Self {
            rates: Mutex::default(),
            in_flight: Semaphore::new(write::IN_FLIGHT_BYTES),
            readers: CapacityPool::new("log readers", limits::LOG_READERS.longest()),
        }
    }
}
