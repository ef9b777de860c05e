//! Holds the rows of all column families in copy-on-write maps. A [`MemStore`](super::MemStore) uses such images for
//! its visible and durable content, snapshots and checkpoints, because they are cheap to clone.
//!
//! Invariant: changing a clone never changes the original image.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::{Direction, Family, KeyRange, PerColumnFamily, ScanVisitor, View, WriteBatch};
use punctual_base::fault::Fault;

/// Reference-counted bytes, so that copying a map node does not copy its keys and values.
pub(super) type Bytes = Arc<[u8]>;

/// The rows of one family.
pub(super) type Rows = OrdMap<Bytes, Bytes>;

/// One put (`Some`) or delete (`None`).
pub(super) type WriteOp = (Family, Bytes, Option<Bytes>);

/// Converts `batch` into operations whose bytes can be shared between the pending list and the image.
pub(super) fn share(batch: WriteBatch) -> Result<Vec<WriteOp>, Fault> {
    batch
        .ops
        .into_iter()
        .map(|(family, key, value)| {
            let value = value.map(crate::Row::into_checked_bytes).transpose()?;
            Ok((family, Bytes::from(&*key), value))
        })
        .collect()
}

/// All rows of a store at one moment.
#[derive(Clone, Default)]
pub(super) struct StoreImage {
    rows: PerColumnFamily<Rows>,
}

impl StoreImage {
    /// Writes `ops` in order.
    pub(super) fn apply(&mut self, ops: &[WriteOp]) {
        for (family, key, value) in ops {
            let rows = self.rows.get_mut(*family);
            match value {
                Some(value) => rows.insert(Arc::clone(key), Arc::clone(value)),
                None => rows.remove(&**key),
            };
        }
    }

    pub(super) fn rows(&self, family: Family) -> &Rows {
        self.rows.get(family)
    }

    pub(super) fn rows_mut(&mut self, family: Family) -> &mut Rows {
        self.rows.get_mut(family)
    }
}

/// Visits the pairs of `rows` that lie in `range`.
pub(super) fn scan(
    rows: &Rows,
    range: &KeyRange,
    direction: Direction,
    visit: &mut ScanVisitor<'_>,
) {
    if range.is_empty() {
        return;
    }
    let from = Bound::Included(range.from.as_slice());
    let to = match &range.to {
        Some(to) => Bound::Excluded(to.as_slice()),
        None => Bound::Unbounded,
    };
    let mut found = rows.range::<_, [u8]>((from, to));
    loop {
        let next = match direction {
            Direction::Forward => found.next(),
            Direction::Backward => found.next_back(),
        };
        let Some((key, value)) = next else { return };
        if visit(key, value).is_break() {
            return;
        }
    }
}

impl View for StoreImage {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.rows.get(family).get(key).map(|value| value.to_vec()))
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        // RocksDB relies on this order without checking it.
        if !keys.is_sorted() {
            return Err(Fault::invariant("multi_get needs sorted keys"));
        }
        let rows = self.rows.get(family);
        let found = keys.iter().map(|key| rows.get(*key).map(|v| v.to_vec()));
        Ok(found.collect())
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        scan(self.rows.get(family), range, direction, visit);
        Ok(())
    }
}
