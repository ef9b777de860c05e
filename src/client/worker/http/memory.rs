//! Limits the memory that the size of a payload does not predict: filled secrets, many headers and idle connections.
//! Only a node with a memory limit uses this.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Request;
use reqwest::header::{CONNECTION, HeaderValue};
use tokio::time::Instant;

use super::{BUSY_HOST_DELAY, HttpHandler};
use crate::worker::Outcome;
use punctual_wire::Lease;

/// How long the HTTP library keeps an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Memory of a header besides its text, in the parsed payload and in the request.
const HEADER_BYTES: usize = 256;
/// A request may exceed its payload by this much without a reservation.
const ORDINARY_BYTES: usize = 32 * 1024;

/// Holds memory until dropped.
type Reservation = Box<dyn Send>;
type Reserve = dyn Fn(&str, usize) -> Option<Reservation> + Send + Sync;

pub(super) struct RequestMemory {
    reserve: Box<Reserve>,
    origins_max: usize,
    /// The origins whose connections stay open, and when each was last used.
    origins: Mutex<BTreeMap<String, Instant>>,
}

impl HttpHandler {
    /// Keeps idle connections to at most `origins_max` origins. A request that is much larger than its payload is sent
    /// only if `reserve` grants its tenant the difference.
    #[doc(hidden)]
    #[must_use]
    pub fn within_memory(
        mut self,
        origins_max: usize,
        reserve: impl Fn(&str, usize) -> Option<Reservation> + Send + Sync + 'static,
    ) -> Self {
        self.memory = Some(RequestMemory {
            reserve: Box::new(reserve),
            origins_max,
            origins: Mutex::default(),
        });
        self
    }
}

impl RequestMemory {
    pub(super) fn admit(
        &self,
        lease: &Lease,
        request: &mut Request,
    ) -> Result<Reservation, Outcome> {
        // The URL and headers are copied into the connection's buffer, which never shrinks.
        let headers = request.headers().iter();
        let headers =
            headers.map(|(name, value)| HEADER_BYTES + 2 * (name.as_str().len() + value.len()));
        let head = 3 * request.url().as_str().len() + headers.sum::<usize>();
        if head > ORDINARY_BYTES || !self.keeps_open(request.url().origin().ascii_serialization()) {
            request
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let body = request
            .body()
            .and_then(reqwest::Body::as_bytes)
            .unwrap_or_default();
        match (head + body.len()).saturating_sub(lease.payload.text().len() + ORDINARY_BYTES) {
            0 => Ok(Box::new(())),
            excess => (self.reserve)(&lease.tenant, excess).ok_or_else(|| Outcome::Release {
                delay: BUSY_HOST_DELAY,
                reason: "requeued, because the node's memory for large HTTP requests is used up; raise memory_limit".into(),
            }),
        }
    }

    fn keeps_open(&self, origin: String) -> bool {
        let (mut origins, now) = (self.origins.lock(), Instant::now());
        if origins.remove(&origin).is_none() {
            origins.retain(|_, used| *used + IDLE_TIMEOUT > now);
        }
        let has_room = origins.len() < self.origins_max;
        if has_room {
            origins.insert(origin, now);
        }
        has_room
    }
}
