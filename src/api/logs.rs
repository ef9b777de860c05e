//! The logs of jobs: how output gets from a request into the state, and from there into pages.
//!
//! Callers: `handlers::logs` and `handlers::leases`. Logs have the lowest priority: [`rates`] sheds them and [`write`]
//! compresses them before anything is proposed.

pub mod rates;
pub mod read;
pub mod write;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::shares::Pool;
use punctual_wire::limits;

/// What a node keeps in memory for logs.
#[derive(Debug)]
pub struct Logs {
    rates: Mutex<rates::Rates>,
    /// Limits the bytes that wait in front of other writes.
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
