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
//! 5. With strict sequences, a place that is given up without success takes all places behind it along.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::try_join_all;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::{Answer, Call, Client, Error};
use punctual_wire::Problem;
use punctual_wire::v1::SubmitBatchResult;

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
    /// Whether the later calls of the same sequences fail with `sequence_gap` when this `Place` is dropped.
    leaves_gap: bool,
}

impl Place {
    /// Gives up the place after the call has ended.
    pub(super) async fn leave(mut self, has_succeeded: bool) {
        self.leaves_gap &= !has_succeeded;
        if self.leaves_gap {
            // Let calls that started together with this one, as in `join_all`, queue behind it, so
            // that they fail too. A call with invalid arguments fails at its first poll, before
            // they have run.
            tokio::task::yield_now().await;
        }
    }

    /// Queues a call in the sequences `keys`. Returns its place, and a receiver to wait on for each
    /// sequence that has earlier calls.
    fn take(
        sequences: &Arc<Sequences>,
        keys: BTreeSet<String>,
        is_strict: bool,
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
            leaves_gap: is_strict,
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
            if calls.remove(&self.number).is_some() && self.leaves_gap {
                // Fail the later calls of the sequence, by dropping the senders that they wait on.
                drop(calls.split_off(&self.number));
            }
            if calls.is_empty() {
                state.calls.remove(key);
            } else if let Some(wake) = calls.values_mut().next().and_then(Option::take) {
                // Wake the next call. If it is being dropped, dropping its `Place` wakes the call
                // after it.
                let _caller_gone = wake.send(());
            }
        }
    }
}

impl Client {
    /// Returns a clone in which a submission that fails, times out or is dropped also fails the calls of its sequence that
    /// wait behind it. They are not sent, and get an [`Error::Problem`] with the code `sequence_gap`. A list fails in this
    /// sense if any of its jobs is rejected.
    #[must_use]
    pub fn with_strict_sequences(&self) -> Self {
        Self {
            has_strict_sequences: true,
            ..self.clone()
        }
    }

    /// Waits until the earlier submissions to these sequences have ended. Returns a `Place`, which blocks later
    /// submissions until it is dropped, and a client to submit with. That client's deadline is the time that remains,
    /// and it does not queue the submission again.
    pub(super) async fn wait_for_turn(
        &self,
        keys: BTreeSet<String>,
    ) -> Result<Option<(Place, Box<Self>)>, Error> {
        let Some(sequences) = self.sequences.as_ref().filter(|_| !keys.is_empty()) else {
            return Ok(None);
        };
        let (place, turns) = Place::take(sequences, keys, self.has_strict_sequences);
        let started = Instant::now();
        let left = || self.options.deadline.saturating_sub(started.elapsed());
        let waits = turns.into_iter().map(|(key, turn)| async move {
            match timeout(left(), turn).await {
                Ok(Err(_)) => Err(gap(&key)),
                Ok(Ok(())) if !left().is_zero() => Ok(()),
                _ => Err(Error::Unavailable {
                    server: self.servers.current().1.to_owned(),
                    cause: format!(
                        "nothing was sent, because earlier submissions to the sequence {key:?} took the whole deadline; \
                         to submit many jobs of one sequence, use submit_executions"
                    ),
                    retry_after: None,
                }),
            }
        });
        try_join_all(waits).await?;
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
        let result: Result<Answer<T>, Error> = client.call(call).await;
        if let Some((place, _)) = turn {
            let is_whole = |it: &Answer<T>| !place.leaves_gap || !rejects_an_item(&it.text);
            let has_succeeded = result.as_ref().is_ok_and(is_whole);
            place.leave(has_succeeded).await;
        }
        result
    }
}

fn gap(key: &str) -> Error {
    Error::Problem(Box::new(Problem {
        status: 409,
        code: "sequence_gap".into(),
        title: "An earlier job of the sequence was not accepted.".into(),
        detail: format!(
            "nothing was sent, because an earlier submission to the sequence {key:?} failed; submit that job first"
        ),
        ..Problem::default()
    }))
}

/// Whether `response` is the result of a batch submission in which at least one job was rejected.
fn rejects_an_item(response: &str) -> bool {
    let list = serde_json::from_str::<SubmitBatchResult>(response);
    list.is_ok_and(|list| list.items.iter().any(|it| it.result.problem.is_some()))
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
    // Search the text before parsing it, which is much cheaper, because most jobs have no sequence.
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
