//! Merges the history's time buckets into one list, ordered by the part of each key that follows the bucket's prefix.

use std::collections::VecDeque;

use super::prefix_scan::ScanStart;
use crate::history::kept_buckets;
use crate::reader::lists::page::{PageBuilder, SizedItem};
use crate::reader::lists::{HistoryBucket, ListPage, ListReader, PageLimits};
use punctual_base::fault::Fault;
use punctual_model::retention::RetentionClass;
use punctual_store::Family;

/// Rows fetched at a time from one bucket.
const BUCKET_CHUNK: usize = 32;
/// Maximum size of a buffered history row. Larger rows are read on demand, because a merge buffers rows from hundreds
/// of buckets.
const BUFFERED_ROW_BYTES: usize = 2_048;

impl ListReader {
    pub(super) fn buckets(
        &self,
        prefix: impl Fn(RetentionClass, u32) -> Vec<u8>,
    ) -> Vec<BucketCursor> {
        RetentionClass::all()
            .flat_map(|class| {
                kept_buckets(&self.cluster, class, self.now).map(move |bucket| (class, bucket))
            })
            .map(|(class, bucket)| BucketCursor::new((class, bucket), prefix(class, bucket)))
            .collect()
    }

    /// Merges history buckets by key suffix, in descending order. `convert` receives each row's bucket, key suffix and
    /// value.
    pub(super) fn merged<T>(
        &self,
        mut buckets: Vec<BucketCursor>,
        before: Option<&[u8]>,
        size: PageLimits,
        mut convert: impl FnMut(HistoryBucket, &[u8], &[u8]) -> Result<Option<SizedItem<T>>, Fault>,
    ) -> Result<ListPage<T>, Fault> {
        for bucket in buckets.iter_mut().filter(|bucket| !bucket.is_done) {
            self.refill(bucket, before, 1)?;
        }
        buckets.retain(|bucket| !bucket.rows.is_empty());
        let mut page = PageBuilder::new(size);
        let mut last = before.map(<[u8]>::to_vec);
        let mut examined = 0;
        loop {
            let newest = buckets
                .iter_mut()
                .filter(|bucket| !bucket.rows.is_empty())
                .max_by(|a, b| a.head().cmp(b.head()));
            let Some(bucket) = newest else {
                return Ok(page.ends_at(None));
            };
            if examined >= size.examined || page.is_full() {
                return Ok(page.ends_at(last));
            }
            let Some((end, held)) = bucket.rows.pop_front() else {
                continue;
            };
            let bytes = match held {
                Some(bytes) => Some(bytes),
                None => {
                    let key = [bucket.prefix.as_slice(), &end].concat();
                    self.view.get(Family::History, &key)?
                }
            };
            let item = convert(bucket.place, &end, &bytes.unwrap_or_default())?;
            if item.is_some_and(|item| !page.try_push(item)) {
                return Ok(page.ends_at(last));
            }
            examined += 1;
            if bucket.rows.is_empty() && !bucket.is_done {
                self.refill(bucket, Some(&end), BUCKET_CHUNK)?;
            }
            last = Some(end);
        }
    }

    fn refill(
        &self,
        bucket: &mut BucketCursor,
        before: Option<&[u8]>,
        want: usize,
    ) -> Result<(), Fault> {
        let from = ScanStart::before(before);
        let short = |bytes: &[u8]| (bytes.len() <= BUFFERED_ROW_BYTES).then(|| bytes.to_vec());
        let (rows, is_last) = self.chunk(Family::History, &bucket.prefix, from, want, short)?;
        bucket.is_done = is_last;
        bucket.rows.extend(rows);
        Ok(())
    }
}

/// The read position and buffered rows of one history bucket during a merge.
pub(super) struct BucketCursor {
    pub place: HistoryBucket,
    pub prefix: Vec<u8>,
    /// The buffered rows: each key suffix, with its value if that is small.
    pub rows: VecDeque<(Vec<u8>, Option<Vec<u8>>)>,
    /// Whether all of the bucket's rows have been fetched.
    pub is_done: bool,
}

impl BucketCursor {
    pub(super) const fn new(place: HistoryBucket, prefix: Vec<u8>) -> Self {
        Self {
            place,
            prefix,
            rows: VecDeque::new(),
            is_done: false,
        }
    }

    fn head(&self) -> &[u8] {
        self.rows.front().map_or(&[], |(end, _)| end.as_slice())
    }
}
