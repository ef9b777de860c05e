//! Finds the items of a batch whose execution need not be read or sent, because it equals the previous item's.
//!
//! A response does not show the payload. So submissions that differ only in their payload, and that one log entry created,
//! get executions that differ only in id and revision. Reading, encoding and decoding each would cost as much as storing it.

use super::ItemResult;
use punctual_api::actions::WriteResult;
use punctual_base::ids::{ExecutionId, Revision};
use punctual_base::width;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_wire as wire;

/// For each item, whether only its payload differs from the previous item. `items` is modified temporarily, and then
/// restored.
pub(super) fn alike(
    items: &mut [wire::SubmitExecution],
    traceparents: &[Option<String>],
) -> Vec<bool> {
    let mut alike = vec![false; items.len()];
    let mut payloads = [wire::Json::default(), wire::Json::default()];
    for (at, is_alike) in alike.iter_mut().enumerate().skip(1) {
        let Some([previous, item]) = items.get_mut(at - 1..=at) else {
            continue;
        };
        // These fields make the result depend on other executions.
        if item.execution_id.is_some()
            || item.unique.is_some()
            || item.after.is_some()
            || item.sequence_key().is_some()
        {
            continue;
        }
        swap_payloads([&mut *previous, &mut *item], &mut payloads);
        *is_alike = previous == item && traceparents.get(at - 1) == traceparents.get(at);
        swap_payloads([&mut *previous, &mut *item], &mut payloads);
    }
    alike
}

fn swap_payloads(items: [&mut wire::SubmitExecution; 2], payloads: &mut [wire::Json; 2]) {
    for (item, payload) in items.into_iter().zip(payloads) {
        std::mem::swap(&mut item.payload, payload);
    }
}

/// Finds groups of consecutive items in a batch request that differ only in payload and were created by one Raft entry.
pub(super) struct SimilarItemFinder<'a> {
    results: &'a [ItemResult],
    alike: &'a [bool],
    /// Items before this index have already been examined as part of a group of similar items.
    examined: usize,
}

impl<'a> SimilarItemFinder<'a> {
    pub(super) const fn new(results: &'a [ItemResult], alike: &'a [bool]) -> Self {
        Self {
            results,
            alike,
            examined: 0,
        }
    }

    /// Returns the execution ids and revisions of the similar items that directly follow item `first`, whose execution
    /// has `revision`. `read` looks up another item's revision. Returns `None` if the next item's execution must be
    /// read from the store.
    pub(super) fn after(
        &mut self,
        first: usize,
        revision: Revision,
        read: impl Fn(&WriteResult) -> Option<Revision>,
    ) -> Option<(Vec<String>, Vec<String>)> {
        let index = created(self.results.get(first).filter(|_| first >= self.examined)?)?
            .0
            .index;
        let rest = self.results.iter().zip(self.alike).skip(first + 1);
        let run: Vec<_> = rest
            .map_while(|(result, is_alike)| {
                created(result).filter(|(done, _)| *is_alike && done.index == index)
            })
            .collect();
        self.examined = first + 1 + run.len();
        let place = revision
            .number()
            .checked_sub(Revision::new(index, 0).number())?;
        let last = u32::try_from(place.checked_add(width::to_u64(run.len()))?).ok()?;
        // Revisions are assigned in command order. So if the first and last revisions differ by the distance between
        // their items, all revisions between them are consecutive. The check fails if a worker has already changed the
        // first or last execution.
        if read(run.last()?.0)? != Revision::new(index, last) {
            return None;
        }
        let places = u32::try_from(place).ok()? + 1..=last;
        let revisions = places.map(|place| Revision::new(index, place).to_string());
        Some((
            run.iter().map(|(_, id)| id.to_string()).collect(),
            revisions.collect(),
        ))
    }
}

/// The outcome and id of an item that this request created.
fn created(result: &ItemResult) -> Option<(&WriteResult, &ExecutionId)> {
    let done = result.as_ref().ok()?.as_ref()?;
    match &done.outcome {
        Outcome::Submitted {
            written: Written::Created,
            execution,
            ..
        } if !done.is_replayed => Some((done, execution)),
        _ => None,
    }
}
