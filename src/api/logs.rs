//! Stores the output of jobs, and reads it back in pages.
//!
//! Logs have the lowest priority. [`rates`] limits them and [`write`] compresses them before anything is replicated.

pub mod rates;
pub mod read;
pub mod write;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::shares::Pool;
use punctual_wire::limits;

/// A node's limits on writing and reading job logs.
#[derive(Debug)]
pub struct Logs {
    rates: Mutex<rates::Rates>,
    /// Limits the bytes of job output that can be queued ahead of other writes.
    in_flight: Semaphore,
    pub readers: Arc<Pool>,
}

impl Default for Logs {
    fn default() -> Self {
        Self {
            rates: Mutex::default(),
            in_flight: Semaphore::new(write::IN_FLIGHT_BYTES),
            readers: Pool::new("log readers", limits::LOG_READERS.longest()),
        }
    }
}
