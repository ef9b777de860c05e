//! Finds the items of a batch whose execution need not be read or sent, because it equals the previous item's.
//!
//! A response does not show the payload. So submissions that differ only in their payload, and that one log entry created,
//! get executions that differ only in id and revision. Reading, encoding and decoding each would cost as much as storing it.

use super::ItemResult;
use crate::actions::Done;
use punctual_base::ids::Revision;
use punctual_base::width;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_wire as wire;

/// For each item, whether only its payload differs from the previous item. The items are the same afterwards.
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
        // These make the execution depend on other executions.
        if item.execution_id.is_some() || item.unique.is_some() || item.after.is_some() {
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

/// Consecutive items that are alike, and were created by one log entry.
pub(super) struct Run {
    first: usize,
    last: usize,
    /// The log index, and the first item's place in that entry. `None` if every item must be read.
    start: Option<(u64, u64)>,
}

impl Run {
    /// The run that begins with item `first`, whose execution has `revision`. `read` gives the revision of another item.
    pub(super) fn starting_at(
        (first, revision): (usize, Revision),
        results: &[ItemResult],
        alike: &[bool],
        read: impl Fn(&Done) -> Option<Revision>,
    ) -> Option<Self> {
        let index = created(results.get(first)?)?.index;
        let followers = results.iter().zip(alike).enumerate().skip(first + 1);
        let (last, done) = followers
            .map_while(|(at, (result, is_alike))| {
                let done = created(result).filter(|done| *is_alike && done.index == index)?;
                Some((at, done))
            })
            .last()?;
        // Commands keep their order. If the revisions at both ends are as far apart as the items, those between are
        // consecutive. They are not if a worker has already changed one of the two executions.
        let place = revision
            .number()
            .checked_sub(Revision::new(index, 0).number())?;
        let expected = revision.number().checked_add(width::to_u64(last - first));
        let is_consecutive = read(done).map(Revision::number) == expected;
        let start = is_consecutive.then_some((index, place));
        Some(Self { first, last, start })
    }

    pub(super) const fn ends_before(&self, at: usize) -> bool {
        self.last < at
    }

    /// The revision of item `at`, if it follows the run's first item.
    pub(super) fn revision_of(&self, at: usize) -> Option<Revision> {
        let (index, place) = self.start.filter(|_| self.first < at && at <= self.last)?;
        let place = u32::try_from(place + width::to_u64(at - self.first)).ok()?;
        Some(Revision::new(index, place))
    }
}

/// The outcome of an item that this request created.
fn created(result: &ItemResult) -> Option<&Done> {
    let done = result.as_ref().ok()?.as_ref()?;
    let is_created = matches!(
        done.outcome,
        Outcome::Submitted {
            written: Written::Created,
            ..
        }
    );
    (is_created && !done.is_replayed).then_some(done)
}
