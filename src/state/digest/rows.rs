//! Scans a store snapshot incrementally in key order, producing the same rows on every replica. It skips expired rows
//! and converts older record formats.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use punctual_base::fault::Fault;
use punctual_model::cluster::ClusterState;
use punctual_model::due::Level;
use punctual_model::retention::RetentionClass;
use punctual_store::keys::{self, history_bucket, idempotency_bucket_start};
use punctual_store::{Direction, Family, KeyRange, View, due_keys, value};

/// Returns the key ranges that count as deleted even if a node still stores them, in ascending order within each
/// family.
#[must_use]
pub fn below_watermarks(cluster: &ClusterState) -> Vec<(Family, KeyRange)> {
    let mut ranges = Vec::new();
    for (level, from) in Level::ALL.into_iter().zip(cluster.due_from) {
        let to = due_keys::bucket_start(level.bucket(from));
        ranges.push((due_keys::family(level), KeyRange::new(Vec::new(), to)));
    }
    for (class, from) in RetentionClass::all().zip(cluster.history_from) {
        let range = KeyRange::new(history_bucket(class, 0), history_bucket(class, from));
        ranges.push((Family::History, range));
    }
    let to = idempotency_bucket_start(cluster.idempotency_from);
    ranges.push((Family::Keys, KeyRange::new(idempotency_bucket_start(0), to)));
    ranges
}

/// Converts a row from an older format to the current one, or returns `None` if that is not needed. After an upgrade,
/// nodes may store the same row in different formats.
pub(super) fn rewritten(family: Family, key: &[u8], bytes: &[u8]) -> Option<Vec<u8>> {
    let is_raw = family == Family::Body || (family == Family::Meta && key == keys::MEMBERSHIP);
    if is_raw {
        None
    } else {
        value::rewritten(bytes)
    }
}

pub(super) struct RowScanner {
    view: Arc<dyn View>,
    left: VecDeque<(Family, KeyRange)>,
}

impl RowScanner {
    pub(super) fn new(view: Arc<dyn View>, cluster: &ClusterState, families: &[Family]) -> Self {
        let absent = below_watermarks(cluster);
        let mut left = VecDeque::new();
        for family in families {
            let mut from = Vec::new();
            for (_, gap) in absent.iter().filter(|(of, _)| of == family) {
                left.push_back((*family, KeyRange::new(from, gap.from.clone())));
                from = gap.to.clone().unwrap_or_default();
            }
            left.push_back((*family, KeyRange { from, to: None }));
        }
        left.retain(|(_, range)| !range.is_empty());
        Self { view, left }
    }

    /// Passes about `bytes` more bytes of rows to `visit`. Returns whether rows remain.
    pub(super) fn read(
        &mut self,
        mut bytes: usize,
        visit: &mut impl FnMut(Family, &[u8], &[u8]),
    ) -> Result<bool, Fault> {
        while let Some((family, range)) = self.left.pop_front() {
            let mut unread = None;
            self.view
                .scan(family, &range, Direction::Forward, &mut |key, value| {
                    if bytes == 0 {
                        unread = Some(key.to_vec());
                        return ControlFlow::Break(());
                    }
                    bytes = bytes.saturating_sub(key.len() + value.len());
                    visit(
                        family,
                        key,
                        rewritten(family, key, value).as_deref().unwrap_or(value),
                    );
                    ControlFlow::Continue(())
                })?;
            if let Some(from) = unread {
                self.left.push_front((family, KeyRange { from, ..range }));
                return Ok(true);
            }
        }
        Ok(false)
    }
}
