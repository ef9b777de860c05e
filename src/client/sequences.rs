//! Sends the submissions to a sequence in the order in which they started, although the client batches and retries.
//!
//! Invariants:
//! 1. A call takes its place when its future is first polled. Taking it when the future is created would block a caller
//!    that awaits its futures in another order.
//! 2. Only the first call of a sequence is sent, and it keeps its place through all retries. Calls of different
//!    sequences do not wait for each other, so they still share batch requests.
//! 3. A call that fails or is dropped ends its write epoch before it gives up its place. The server therefore stores
//!    its job before the next one, or never.
//! 4. A call takes its places in all its sequences at once, so two calls never wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::{Answer, Call, Client, Error};

/// The unfinished submissions to each sequence, shared by a client and its clones.
#[derive(Default)]
pub(super) struct Sequences(Mutex<State>);

#[derive(Default)]
struct State {
    next_number: u64,
    /// The calls of each sequence by number, each with the sender that wakes it. A sequence without calls has no entry.
    calls: BTreeMap<String, BTreeMap<u64, Option<oneshot::Sender<()>>>>,
}

/// A call's place in its sequences. Dropping it lets the next calls proceed.
pub(super) struct Place {
    sequences: Arc<Sequences>,
    keys: BTreeSet<String>,
    number: u64,
}

impl Place {
    /// Also returns a receiver for each sequence that has earlier calls.
    fn take(
        sequences: &Arc<Sequences>,
        keys: BTreeSet<String>,
    ) -> (Self, Vec<(String, oneshot::Receiver<()>)>) {
        let mut state = sequences.0.lock();
        let number = state.next_number;
        state.next_number += 1;
        let mut turns = Vec::new();
        for key in &keys {
            let calls = state.calls.entry(key.clone()).or_default();
            let (wake, turn) = (!calls.is_empty()).then(oneshot::channel).unzip();
            calls.insert(number, wake);
            turns.extend(turn.map(|turn| (key.clone(), turn)));
        }
        let place = Self {
            sequences: Arc::clone(sequences),
            keys,
            number,
        };
        (place, turns)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.sequences.0.lock();
        for key in &self.keys {
            let Some(calls) = state.calls.get_mut(key) else {
                continue;
            };
            calls.remove(&self.number);
            if calls.is_empty() {
                state.calls.remove(key);
            } else if let Some(wake) = calls.values_mut().next().and_then(Option::take) {
                // If that call is being dropped, its own place wakes the one after it.
                let _caller_gone = wake.send(());
            }
        }
    }
}

impl Client {
    /// Waits until the earlier submissions to these sequences have ended. Returns the place to keep while submitting, and
    /// the client to submit with, which has the rest of the deadline and takes no second place.
    pub(super) async fn wait_for_turn(
        &self,
        keys: BTreeSet<String>,
    ) -> Result<Option<(Place, Box<Self>)>, Error> {
        let Some(sequences) = self.sequences.as_ref().filter(|_| !keys.is_empty()) else {
            return Ok(None);
        };
        let (place, turns) = Place::take(sequences, keys);
        let started = Instant::now();
        let left = || self.options.deadline.saturating_sub(started.elapsed());
        for (key, turn) in turns {
            if timeout(left(), turn).await.is_err() || left().is_zero() {
                return Err(Error::Unavailable {
                    server: self.servers.current().1.to_owned(),
                    cause: format!(
                        "nothing was sent, because earlier submissions to the sequence {key:?} took the whole deadline; \
                         to submit many jobs of one sequence, use submit_executions"
                    ),
                    retry_after: None,
                });
            }
        }
        let mut client = Box::new(self.clone());
        client.sequences = None;
        client.options.deadline = left();
        Ok(Some((place, client)))
    }

    /// Like [`Client::call`], for a request that submits one job or a list of `items`.
    pub(super) async fn call_in_order<T: DeserializeOwned>(
        &self,
        call: Call,
    ) -> Result<Answer<T>, Error> {
        let turn = match &call.body {
            Some(body) if self.sequences.is_some() => self.wait_for_turn(keys_in(body)).await?,
            _ => None,
        };
        let client = turn.as_ref().map_or(self, |(_, client)| client.as_ref());
        client.call(call).await
    }
}

/// Reads the sequences from a request's JSON, because callers may submit any type. A malformed body has none, and the
/// server rejects it.
fn keys_in(body: &[u8]) -> BTreeSet<String> {
    #[derive(Deserialize)]
    struct Named {
        key: String,
    }
    #[derive(Deserialize)]
    struct Submission {
        sequence: Option<Named>,
        #[serde(default)]
        items: Vec<Submission>,
    }
    // Searching is much cheaper than parsing, and most jobs have no sequence.
    let text = std::str::from_utf8(body).ok();
    let text = text.filter(|text| text.contains("\"sequence\""));
    let Some(whole) = text.and_then(|text| serde_json::from_str::<Submission>(text).ok()) else {
        return BTreeSet::new();
    };
    let of_items = whole.items.into_iter().filter_map(|item| item.sequence);
    of_items.chain(whole.sequence).map(|it| it.key).collect()
}

#[cfg(test)]
mod tests;
