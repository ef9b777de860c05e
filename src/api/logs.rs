//! Stores the output of jobs, and reads it back in pages.
//!
//! Logs have the lowest priority. [`rates`] limits them and [`write`] compresses them before anything is replicated.

pub mod rates;
pub mod read;
pub mod write;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::tenant_shares::RequestLimit;
use punctual_budget::{Pool, Sharing};
use punctual_wire::limits;

/// A node's limits on writing and reading job logs.
#[derive(Debug)]
pub struct JobLogLimits {
    rates: Mutex<rates::LogRateLimiter>,
    /// Limits the bytes of job output that can be queued ahead of other writes.
    in_flight: Arc<Pool>,
    pub readers: RequestLimit,
}

impl Default for JobLogLimits {
    fn default() -> Self {
        Self {
            rates: Mutex::default(),
            in_flight: Pool::new(write::IN_FLIGHT_BYTES, 0, Sharing::Separate),
            readers: RequestLimit::shared("log readers", limits::LOG_READERS.longest()),
        }
    }
}
