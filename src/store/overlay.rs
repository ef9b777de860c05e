//! Merges pending writes into the results of reads from a base view.

use std::ops::ControlFlow;

use crate::{Direction, Family, InlineKey, KeyRange, Row, ScanVisitor, View};
use punctual_base::fault::Fault;

/// A key with its pending value. `None` is a delete.
pub(crate) type PendingRow<'a> = (&'a InlineKey, Option<&'a Row>);

/// [`View::rows`] that reads from `base` only the keys for which `pending` returns `None`.
pub(crate) fn rows<'a>(
    base: &dyn View,
    family: Family,
    keys: &[&[u8]],
    pending: impl Fn(&[u8]) -> Option<Option<&'a Row>>,
) -> Result<Vec<Option<Row>>, Fault> {
    let known: Vec<_> = keys.iter().map(|key| pending(key)).collect();
    let missing = keys.iter().zip(&known).filter(|(_, it)| it.is_none());
    let missing: Vec<&[u8]> = missing.map(|(key, _)| *key).collect();
    let mut read = base.rows(family, &missing)?.into_iter();
    let values = known.into_iter().map(|known| match known {
        Some(value) => Ok(value.cloned()),
        None => read
            .next()
            .ok_or_else(|| Fault::invariant("multi_get answers each key")),
    });
    values.collect()
}

pub(crate) fn encode_all(rows: &[Option<Row>]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
    rows.iter()
        .map(|row| row.as_ref().map(Row::to_vec).transpose())
        .collect()
}

/// [`View::scan`] that merges `pending`, the pending rows of `range` in ascending order, into the rows of `base`.
pub(crate) fn scan<'a>(
    base: &dyn View,
    family: Family,
    range: &KeyRange,
    direction: Direction,
    mut pending: impl DoubleEndedIterator<Item = PendingRow<'a>>,
    visit: &mut ScanVisitor<'_>,
) -> Result<(), Fault> {
    let mut pending = std::iter::from_fn(|| match direction {
        Direction::Forward => pending.next(),
        Direction::Backward => pending.next_back(),
    })
    .peekable();
    if pending.peek().is_none() {
        return base.scan(family, range, direction, visit);
    }
    let mut result = Ok(());
    let mut visit_pending =
        |(key, row): PendingRow<'_>, visit: &mut ScanVisitor<'_>| match row.map(Row::encoded) {
            None => ControlFlow::Continue(()),
            Some(Ok(value)) => visit(key, &value),
            Some(Err(fault)) => {
                result = Err(fault);
                ControlFlow::Break(())
            }
        };
    let mut visit_through = |key: &[u8], value: &[u8]| {
        let is_reached = |row: &PendingRow<'_>| match direction {
            Direction::Forward => **row.0 <= *key,
            Direction::Backward => **row.0 >= *key,
        };
        while let Some(row) = pending.next_if(is_reached) {
            visit_pending(row, visit)?;
            if **row.0 == *key {
                return ControlFlow::Continue(());
            }
        }
        visit(key, value)
    };
    let mut flow = ControlFlow::Continue(());
    base.scan(family, range, direction, &mut |key, value| {
        flow = visit_through(key, value);
        flow
    })?;
    if flow.is_continue() {
        let _stopped_early = pending.try_for_each(|row| visit_pending(row, visit));
    }
    result
}
