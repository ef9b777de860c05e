//! Scans the rows under a key prefix in chunks of limited size.

use std::ops::ControlFlow;

use super::page::{PageBuilder, SizedItem};
use super::{CHUNK, CHUNK_BYTES, ListPage, ListReader, Row, Rows};
use punctual_base::fault::Fault;
use punctual_store::{Direction, Family, KeyRange};

/// Where a scan starts, and its direction.
#[derive(Clone, Copy)]
pub(super) struct ScanStart<'a> {
    /// The previous page's last key, without the prefix. `None` for the first page.
    start: Option<&'a [u8]>,
    direction: Direction,
}

impl<'a> ScanStart<'a> {
    pub(super) fn after(start: Option<&'a [u8]>) -> Self {
        Self {
            start,
            direction: Direction::Forward,
        }
    }

    pub(super) fn before(start: Option<&'a [u8]>) -> Self {
        Self {
            start,
            direction: Direction::Backward,
        }
    }
}

impl ListReader {
    /// Scans a prefix of the `live` column family until the page is full or the limit on examined rows is reached.
    pub(super) fn filtered<T>(
        &self,
        prefix: &[u8],
        ScanStart { start, direction }: ScanStart<'_>,
        mut page: PageBuilder<T>,
        mut convert: impl FnMut(&[Row]) -> Result<Vec<Option<SizedItem<T>>>, Fault>,
    ) -> Result<ListPage<T>, Fault> {
        let most = page.size.examined;
        let mut at = start.map(<[u8]>::to_vec);
        let mut examined = 0;
        loop {
            let want = CHUNK.min(most.saturating_sub(examined)).max(1);
            let from = ScanStart {
                start: at.as_deref(),
                direction,
            };
            let (rows, is_last) = self.chunk(Family::Live, prefix, from, want, <[u8]>::to_vec)?;
            for (row, item) in rows.iter().zip(convert(&rows)?) {
                if page.is_full() || item.is_some_and(|item| !page.try_push(item)) {
                    return Ok(page.ends_at(at));
                }
                at = Some(row.0.clone());
                examined += 1;
            }
            if is_last {
                return Ok(page.ends_at(None));
            }
            if examined >= most || page.is_full() {
                return Ok(page.ends_at(at));
            }
        }
    }

    /// Reads up to `want` rows under `prefix` after `start`, converting each value with `take`. Also returns whether
    /// the end was reached.
    pub(super) fn chunk<V>(
        &self,
        family: Family,
        prefix: &[u8],
        ScanStart { start, direction }: ScanStart<'_>,
        want: usize,
        take: impl Fn(&[u8]) -> V,
    ) -> Result<(Rows<V>, bool), Fault> {
        let mut range = KeyRange::prefix(prefix);
        match (start, direction) {
            (None, _) => {}
            (Some(start), Direction::Forward) => {
                // Appending a zero byte gives the first key after `start`. Names never contain that byte.
                range.from = [prefix, start, &[0]].concat();
            }
            (Some(start), Direction::Backward) => range.to = Some([prefix, start].concat()),
        }
        let mut rows = Vec::new();
        let mut read = 0;
        let mut is_last = true;
        self.view
            .scan(family, &range, direction, &mut |key, bytes| {
                read += bytes.len();
                let end = key.get(prefix.len()..).unwrap_or_default();
                rows.push((end.to_vec(), take(bytes)));
                is_last = rows.len() < want && read < CHUNK_BYTES;
                match is_last {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            })?;
        Ok((rows, is_last))
    }
}
