//! Chooses the `X-Write-Epoch` header of each attempt at a write, so that a delayed request cannot undo a later one.
//! The epoch is a counter that the client raises when it gives up on a write. Once the server has seen an epoch, it
//! rejects the client's writes from earlier epochs. `docs/reference/http-api.md` has the protocol.
//!
//! Invariants:
//! 1. An [`Attempt`] ends its epoch when it is dropped, unless it got a response with a definite outcome.
//! 2. A write that was rejected for its epoch is resent with priority: writes of later epochs wait for it, for a
//!    limited time. Otherwise, other callers that keep giving up could keep raising the epoch, and the write would
//!    never succeed.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::repeat::is_stale;
use super::{Response, TransportError, random_id};

mod directory;

pub(super) use directory::FindDirectory;
use directory::Marker;

/// While a write that was rejected with `stale_epoch` is being resent, newer writes wait for it. They wait at most this
/// duration plus twice the time that the rejected attempt took.
const PRIORITY_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Epoch {
    client: u128,
    number: u64,
}

impl Epoch {
    fn of_new_client() -> Self {
        Self {
            client: u128::from_str_radix(&random_id(), 16).unwrap_or_default(),
            number: 0,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (client, number) = text.split_once('.').filter(|(id, _)| id.len() == 32)?;
        Some(Self {
            client: u128::from_str_radix(client, 16).ok()?,
            number: number.parse().ok()?,
        })
    }

    /// Moves to the next epoch if `ended` is still the current one.
    fn end(&mut self, ended: &Self) {
        if self == ended {
            match self.number.checked_add(1) {
                Some(next) => self.number = next,
                None => *self = Self::of_new_client(),
            }
        }
    }

    /// Switches to a new client id if `rejection` says that this client's current epoch is stale. A client's newest
    /// epoch can only be stale if another client uses the same id and has a later epoch, for example because both were
    /// restored from one machine snapshot.
    fn replace_if_rejected(&mut self, rejection: Option<&Rejection>) {
        if rejection.is_some_and(|it| it.epoch == *self) {
            *self = Self::of_new_client();
        }
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}.{}", self.client, self.number)
    }
}

/// The server's `stale_epoch` rejection of a write, which means that it has already seen a later epoch.
pub(super) struct Rejection {
    epoch: Epoch,
    /// How long writes of later epochs wait for the rejected write to be sent again.
    priority: Duration,
}

/// Tracks the writes that are being resent in one epoch after a `stale_epoch` rejection. Writes of later epochs wait
/// for them to end.
struct Repeats {
    epoch: Epoch,
    until: Instant,
    /// Each resent write holds a receiver of this channel, so the channel closes when all of them have ended.
    in_flight: watch::Sender<()>,
}

struct State {
    current: Epoch,
    repeats: Option<Repeats>,
}

/// The write epoch of a client and its clones.
pub(super) struct WriteEpoch {
    state: Mutex<State>,
    directory: Option<FindDirectory>,
}

impl WriteEpoch {
    pub(super) fn new(directory: Option<FindDirectory>) -> Arc<Self> {
        let state = Mutex::new(State {
            current: Epoch::of_new_client(),
            repeats: None,
        });
        Arc::new(Self { state, directory })
    }

    /// Starts an attempt at a write in the current epoch. When resending a write that the server rejected as stale,
    /// pass its `rejection`, which makes the writes of later epochs wait for this one. If writes of an earlier epoch
    /// are being resent, this call first waits for them, for at most half of the time left until `deadline`.
    pub(super) async fn begin(
        self: &Arc<Self>,
        rejection: Option<&Rejection>,
        deadline: Instant,
    ) -> Attempt {
        let now = Instant::now();
        let limit = now + deadline.saturating_duration_since(now) / 2;
        if let Some(find) = &self.directory {
            let known = self.state.lock().current.clone();
            match directory::begin(find, &known, rejection, limit).await {
                Ok((epoch, marker)) => {
                    self.state.lock().current = epoch.clone();
                    return self.attempt(epoch, None, Some(marker));
                }
                Err(error) => {
                    tracing::debug!(%error, "the write epoch cannot be shared with other processes");
                }
            }
        }
        loop {
            match self.try_begin(rejection, limit) {
                Ok(attempt) => return attempt,
                Err((in_flight, until)) => drop(timeout_at(until, in_flight.closed()).await),
            }
        }
    }

    /// Starts an attempt, unless resent writes of an earlier epoch are still in flight. In that case, the error holds a
    /// channel that closes when they end, and the time at which to stop waiting for them.
    fn try_begin(
        self: &Arc<Self>,
        rejection: Option<&Rejection>,
        limit: Instant,
    ) -> Result<Attempt, (watch::Sender<()>, Instant)> {
        let now = Instant::now();
        let State { current, repeats } = &mut *self.state.lock();
        current.replace_if_rejected(rejection);
        if let Some(earlier) = repeats.as_ref().filter(|it| it.epoch != *current) {
            let until = earlier.until.min(limit);
            if now < until && !earlier.in_flight.is_closed() {
                return Err((earlier.in_flight.clone(), until));
            }
            *repeats = None;
        }
        let priority = rejection.map(|rejection| {
            let repeats = repeats.get_or_insert_with(|| Repeats {
                epoch: current.clone(),
                until: now,
                in_flight: watch::Sender::new(()),
            });
            repeats.until = repeats.until.max(now + rejection.priority);
            repeats.in_flight.subscribe()
        });
        Ok(self.attempt(current.clone(), priority, None))
    }

    fn attempt(
        self: &Arc<Self>,
        epoch: Epoch,
        priority: Option<watch::Receiver<()>>,
        marker: Option<Marker>,
    ) -> Attempt {
        Attempt {
            client: Arc::clone(self),
            epoch,
            began: Instant::now(),
            is_settled: AtomicBool::new(false),
            _priority: priority,
            marker,
        }
    }
}

/// One try at sending a write. It lasts from just before the request is sent until the response arrives or the caller
/// gives up.
pub(super) struct Attempt {
    client: Arc<WriteEpoch>,
    epoch: Epoch,
    began: Instant,
    /// True once the request has a definite response or is known not to have been sent, so that it cannot reach the
    /// server later.
    is_settled: AtomicBool,
    _priority: Option<watch::Receiver<()>>,
    marker: Option<Marker>,
}

impl Attempt {
    pub(super) fn header(&self) -> String {
        self.epoch.to_string()
    }

    /// Handles the result of this attempt's request. After a transport error, a 408 or a 5xx, it starts a new epoch,
    /// because the request may still reach the server. Returns a `Rejection` if the server rejected the epoch as stale,
    /// in which case the write must be sent again.
    pub(super) fn observe(&self, result: &Result<Response, TransportError>) -> Option<Rejection> {
        let is_definite = |it: &&Response| it.status < 500 && it.status != 408;
        let Some(response) = result.as_ref().ok().filter(is_definite) else {
            self.abandon();
            return None;
        };
        self.settle();
        is_stale(response).then(|| Rejection {
            epoch: self.epoch.clone(),
            priority: PRIORITY_MIN + self.began.elapsed() * 2,
        })
    }

    /// Records that the request got its response or was never sent, so it cannot reach the server later. Dropping the
    /// attempt then does not start a new epoch.
    pub(super) fn settle(&self) {
        if let Some(marker) = &self.marker {
            marker.remove();
        }
        self.is_settled.store(true, Ordering::Release);
    }

    /// Gives up on this attempt. If its request may still reach the server, the client moves to a new epoch, so that
    /// the late request cannot undo a later write.
    pub(super) fn abandon(&self) {
        if !self.is_settled.load(Ordering::Acquire) {
            self.client.state.lock().current.end(&self.epoch);
            if let Some(marker) = &self.marker {
                marker.abandon();
            }
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.abandon();
    }
}

#[cfg(test)]
mod tests;
