//! Counts connections and bodies against the node's memory budget, and disconnects clients that hold memory which others
//! need.

use super::{ActiveRequest, Connection, Connections, SCAN_INTERVAL, SLOW_AFTER};
use punctual_api::memory::{briefly, exhausted};
use punctual_api::reply::Reply;
use punctual_budget::thresholds::{SMALL_BODY, SMALL_MESSAGE};
use punctual_budget::{MemoryBudget, Part, Permit, Share};
use punctual_validate::problem::Error;

/// Memory of a connection whose requests are small. TLS doubles it.
const CONNECTION_BYTES: usize = 16 * 1024;
/// Average memory of a streamed response. Most streams are idle, and hold no page.
const STREAM_BYTES: usize = 128 * 1024;

/// What one connection holds of the budget.
#[derive(Debug, Default)]
pub(super) struct ConnectionMemory {
    base: Option<Permit>,
    /// Hyper's read buffer grows with the largest request.
    read_buffer: Option<Permit>,
    /// The current request's body, and later its response.
    pub(super) body: Option<Permit>,
    share: Share,
}

fn bytes_of(permit: &Option<Permit>) -> usize {
    permit.as_ref().map_or(0, Permit::amount)
}

impl Connection {
    pub(crate) fn charge(&self, budget: &MemoryBudget, has_tls: bool) {
        let bytes = CONNECTION_BYTES << u8::from(has_tls);
        self.memory.lock().base = Some(budget.pool(Part::Connections).charge(&None, bytes));
    }
}

impl Connections {
    /// Keeps closing idle connections and slow transfers while their parts are full.
    pub(crate) async fn enforce(&self, budget: &MemoryBudget) {
        let (open, bodies) = (budget.pool(Part::Connections), budget.pool(Part::Bodies));
        while budget.is_limited() {
            tokio::time::sleep(SCAN_INTERVAL).await;
            let excess = open.used().saturating_sub(open.size());
            self.reclaim(excess, |held| match held.body {
                None => bytes_of(&held.base) + bytes_of(&held.read_buffer),
                Some(_) => 0,
            });
            let excess = bodies.used().saturating_sub(bodies.size());
            self.reclaim(excess.max(bodies.has_waiters().into()), |held| {
                bytes_of(&held.body)
            });
        }
    }

    /// Closes connections that have kept the node waiting for [`SLOW_AFTER`], largest first, to free `excess` bytes.
    fn reclaim(&self, mut excess: usize, size: fn(&ConnectionMemory) -> usize) {
        if excess == 0 {
            return;
        }
        let open = self.open.lock();
        let sized = open.all.values().map(|it| (size(&it.memory.lock()), it));
        let mut holders: Vec<_> = sized
            .filter(|(bytes, it)| *bytes > 0 && it.quiet_for() >= SLOW_AFTER)
            .collect();
        holders.sort_by_cached_key(|(bytes, it)| std::cmp::Reverse((*bytes, it.quiet_for())));
        for (bytes, connection) in holders {
            if excess == 0 {
                break;
            }
            connection.cut(SLOW_AFTER);
            excess = excess.saturating_sub(bytes);
        }
    }
}

impl ActiveRequest {
    /// Reserves the memory for a whole body, so that partly read bodies never wait for each other.
    ///
    /// # Errors
    /// `too_many_requests`.
    pub(crate) async fn reserve_body(
        &self,
        budget: &MemoryBudget,
        share: &Share,
        length: usize,
    ) -> Result<(), Error> {
        {
            let mut held = self.connection.memory.lock();
            held.share.clone_from(share);
            let buffer = 2 * length.min(SMALL_BODY);
            if length > SMALL_MESSAGE && buffer > bytes_of(&held.read_buffer) {
                held.read_buffer = Some(budget.pool(Part::Connections).charge(&None, buffer));
            }
        }
        if length > SMALL_BODY {
            let taking = briefly(Part::Bodies, budget.pool(Part::Bodies).take(share, length));
            let permit = Box::pin(taking).await?;
            // The time spent waiting does not make this client slow.
            self.connection.change(|_| {});
            self.connection.memory.lock().body = Some(permit);
        }
        Ok(())
    }

    /// Counts a response in place of its request, until it is sent.
    ///
    /// # Errors
    /// `too_many_requests` if there is no memory for another stream.
    pub(crate) fn charge_response(
        &self,
        budget: &MemoryBudget,
        reply: &Reply,
    ) -> Result<(), Error> {
        let mut held = self.connection.memory.lock();
        let (length, waiting) = (reply.body.len(), budget.pool(Part::Waiting));
        held.body = match &reply.stream {
            // Only a backup has a known length. Backups are few, and must not fail because workers are waiting.
            Some(stream) if stream.total.is_some() => {
                Some(waiting.charge(&held.share, STREAM_BYTES))
            }
            Some(_) => Some(
                waiting
                    .try_take(&held.share, STREAM_BYTES)
                    .ok_or_else(|| exhausted(Part::Waiting))?,
            ),
            None => (length > SMALL_MESSAGE)
                .then(|| budget.pool(Part::Bodies).charge(&held.share, length)),
        };
        Ok(())
    }
}
